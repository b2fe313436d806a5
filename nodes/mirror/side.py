"""The failover logic of the file mirror, as state machines without I/O.

Two servers, called *sides*, store the files, and each is the other's *peer*. A third server, the *witness*, stores
one record, which names the primary and states whether the secondary may take over. The secondary must update the
record by compare-and-set before it takes over. The primary must do the same before it continues *alone* (without
waiting for the secondary). If both try, only one succeeds.

There are never two primaries. A primary holds a lease, which the witness or the secondary can renew. The secondary
takes over only after both its own last renewal and the witness's last renewal have expired.

A counter, called the *mark*, prevents an old copy of the files from overwriting a newer one. The sides take turns
to increment it: each saves its peer's mark plus one, and sends that number only after it is on disk. Even after a
crash, the marks differ by at most one. A side that is further behind has an old copy, such as a restored snapshot.

The caller of `Side` supplies the time and the witness's replies. Whenever `Side.desired` changes, the caller
writes it to disk and then calls `Side.saved`.
"""

import enum
from dataclasses import dataclass
from typing import NamedTuple

from nodes.mirror.flush_rules import MirrorMode, PrimaryTerm, Rules


class WitnessRecord(NamedTuple):
    """The record that the witness stores."""

    version: int
    """Increases with every change of the record."""
    generation: int
    """Increases whenever a side becomes primary."""
    primary: str
    in_sync: bool
    """True if the primary has not continued alone since the other side was last resynchronized."""


class WitnessRequest(NamedTuple):
    """The request that a side sends to the witness at each heartbeat."""

    side: str
    leads: bool
    """Whether the side is primary. If so, the request renews its lease."""
    acted: WitnessRecord | None
    """The last record that the side has adopted, as primary or as secondary."""
    nonce: str
    """The nonce from the witness's last reply. The witness ignores proposals that carry an outdated nonce."""
    expected: WitnessRecord | None
    proposal: WitnessRecord | None
    """A new record, which is stored only if the current record equals `expected`."""
    force: bool
    """Whether to store the proposal without waiting for the primary's lease to expire."""


class WitnessReply(NamedTuple):
    """The witness's reply. `record` is None before the first start, and after the witness has lost its disk."""

    record: WitnessRecord | None
    nonce: str


class Witness:
    """The state machine of the witness, which allows a takeover once the primary has been silent for `takeover_s`.

    The caller must flush `record` before it sends a reply, and must supply a new `nonce` at each start.
    """

    def __init__(self, record: WitnessRecord | None, *, nonce: str, takeover_s: float, now_s: float) -> None:
        self.record = record
        self._nonce = nonce
        self._takeover_s = takeover_s
        self._renewed_s = now_s  # Assume that a lease was renewed just before this start.
        self._acted: dict[str, WitnessRecord] = {}

    def answer(self, request: WitnessRequest, now_s: float) -> WitnessReply:
        """Process a request, which may have been delayed for any length of time."""
        if request.nonce == self._nonce:
            if self.record is None:
                self._restore(request)
            if request.proposal and request.expected == self.record and self._is_due(request, now_s):
                self.record = request.proposal
        if self.record and self.record.primary == request.side and (request.leads or request.proposal):
            self._renewed_s = now_s
        return WitnessReply(self.record, self._nonce)

    def _is_due(self, request: WitnessRequest, now_s: float) -> bool:
        """Return whether a proposal may be stored now.

        A forced proposal is always due, and only a forced one is due while there is no record. The recorded
        primary may change the record at any time. The other side must wait until the primary has been silent for
        `takeover_s`.
        """
        if request.force or self.record is None:
            return request.force
        return self.record.primary == request.side or now_s >= self._renewed_s + self._takeover_s

    def _restore(self, request: WitnessRequest) -> None:
        """Recover a lost record. Wait for the records of both sides, because one of them may be outdated."""
        if request.acted is not None:
            self._acted[request.side] = request.acted
        if len(self._acted) == 2:
            self.record = max(self._acted.values())


MARK_S = 1.0
"""The minimum interval at which a primary increments its mark."""

_MARKS_PER_GENERATION = 1 << 32
"""`force` raises a side's mark to its generation times this number, so that the peer's copy counts as old."""


class CopyState(enum.StrEnum):
    """The condition of a side's copy of the files."""

    WHOLE = "whole"
    """The copy contains every change that this side has confirmed."""
    STALE = "stale"
    """A power cut may have destroyed changes that this side confirmed before it had flushed them."""
    OLD = "older than its peer's"
    """The copy was restored from a snapshot, or the peer was forced to become primary."""
    BLANK = "blank"
    """This side has never had a complete copy."""
    INCONSISTENT = "inconsistent"
    """Resynchronization is in progress, or a flush has failed. The application must not run on this copy."""


class SavedState(NamedTuple):
    """The state that a side saves. `volatile` is true if the side confirms changes before they are on disk."""

    copy: CopyState = CopyState.BLANK
    acted: WitnessRecord | None = None
    volatile: bool = False
    mark: int = 0

    def after_power_cut(self) -> "SavedState":
        """Return the state that applies after the page cache has been lost."""
        return self._replace(copy=CopyState.STALE) if self.volatile and self.copy is CopyState.WHOLE else self


class State(enum.StrEnum):
    """The current role of a side, as shown by the `status` command."""

    PRIMARY = "primary"
    ALONE = "alone"
    SECONDARY = "secondary"
    RESYNCHRONISING = "resynchronising"
    WAITING = "waiting"


@dataclass(eq=False)
class Stream:
    """A replication connection from a primary. `marked` is true once resynchronization has completed."""

    generation: int
    marked: bool = False


class Side:
    """The state machine of one side. It has a `term` while it is primary, and a `stream` while it is secondary."""

    def __init__(self, name: str, rules: Rules, saved: SavedState, now_s: float) -> None:
        self.name = name
        self.desired = saved
        self.durable: SavedState | None = None  # The loaded state may not have been flushed yet.
        self.stream: Stream | None = None
        self.attempts = 0
        """The number of streams that this side has accepted since it last completed a resynchronization."""
        self.saved_mark = 0
        """The last mark that was saved to disk. Only this mark may be sent to the peer."""
        self.forced = False
        """Whether an operator has asked this side to become primary, and the request is still pending."""
        self._may_erase = False
        self._mark_due_s = now_s
        self._rules = rules
        self._term: PrimaryTerm | None = None
        self._reply = WitnessReply(None, "")
        # Assume that this side renewed its peer's lease just before this start.
        self._peer_lease_until_s = now_s + rules.takeover_s
        self._alone: WitnessRecord | None = None
        """The record that allows this primary to continue alone. It takes effect once it is saved."""

    def term(self, now_s: float) -> PrimaryTerm | None:
        """Return the current term, or None if this side is not the primary."""
        return self._term if self._term and self._term.is_active(now_s) else None

    def request(self, now_s: float) -> WitnessRequest:
        """Return the next request for the witness. The caller must then discard replies to earlier requests.

        A side proposes a new record in three cases: to become primary, to continue alone (`in_sync` becomes
        false), and to record that its peer is in sync again.
        """
        known = self._reply.record
        term = self.term(now_s)
        proposal = None
        if term is None and self._may_lead(known, now_s):
            last = known or self.desired.acted or WitnessRecord(0, 0, self.name, False)
            in_sync = last.in_sync and not self.forced
            proposal = WitnessRecord(last.version + 1, last.generation + 1, self.name, in_sync)
        elif term and known and self._alone is None:
            if term.wants_to_be_alone(now_s):
                proposal = known._replace(version=known.version + 1, in_sync=False)
            elif term.in_sync and not known.in_sync:
                proposal = known._replace(version=known.version + 1, in_sync=True)
        acted = self.desired.acted
        nonce = self._reply.nonce
        return WitnessRequest(self.name, term is not None, acted, nonce, known, proposal, self.forced)

    def handle_reply(
        self, request: WitnessRequest, reply: WitnessReply, *, asked_s: float, now_s: float
    ) -> None:
        """Process the witness's reply to a request that was sent at `asked_s`.

        A proposal was granted if the reply contains it. A primary renews its lease, or steps down if the record
        names another term. Any other side begins a term if its proposal to become primary was granted and it may
        still lead.
        """
        self._reply = reply
        if (record := reply.record) is None:
            return
        if self.stream and self.stream.generation < record.generation:
            self.stream = None
        granted = record == request.proposal
        if term := self.term(now_s):
            if (record.generation, record.primary) != (term.generation, self.name):
                term.end()
                return
            term.renew(asked_s, now_s)
            if granted:
                self.desired = self.desired._replace(acted=record)
                self._alone = None if record.in_sync else record
        elif granted and not request.leads and self._may_lead(request.expected, now_s):
            self._term = PrimaryTerm(self._rules, record.generation, asked_s=asked_s)
            mark = max(self.desired.mark, record.generation * _MARKS_PER_GENERATION if self.forced else 0)
            self.desired = self.desired._replace(acted=record, mark=mark)
            self.forced = False
            self._alone = None
        elif self.refusal():  # The reply revealed a reason to refuse a pending `force`.
            self.forced = False

    def force(self, now_s: float, *, erase_peer: bool = False) -> None:
        """Become primary at an operator's request, even with a stale copy. See `refusal` for exceptions."""
        self._may_erase = erase_peer
        if not self.refusal():
            self.forced = self.term(now_s) is None
            self.stream = None

    def refusal(self) -> str | None:
        """Return why the last `force` cannot make this side the primary, or None."""
        if self.desired.copy is CopyState.BLANK and self._reply.record and not self._may_erase:
            return "its copy is blank, but the mirror has run before. To erase the peer's files, add --erase-peer"
        return f"its copy is {self.desired.copy}" if self.desired.copy is CopyState.INCONSISTENT else None

    def is_ahead_of(self, mark: int) -> bool:
        """Return whether the peer's `mark` shows that the peer's copy is old and must not replace this one."""
        return self.desired.mark > mark + 1

    def receive_mark(self, mark: int, now_s: float) -> None:
        """Advance this side's mark past the peer's `mark`. Step down if `mark` shows that this copy is old."""
        if mark > self.desired.mark + 1:
            if self.desired.copy is CopyState.WHOLE:
                self.desired = self.desired._replace(copy=CopyState.OLD)
            if self._term:
                self._term.end()
        if mark >= self.desired.mark and (now_s >= self._mark_due_s or not self.term(now_s)):
            self.desired = self.desired._replace(mark=mark + 1)
            self._mark_due_s = now_s + MARK_S

    def saved(self, state: SavedState) -> None:
        """Note that a state is on the disk."""
        self.durable = state
        self.saved_mark = state.mark
        if self._term and self._alone and state.acted == self._alone:
            self._term.go_alone()
            self._alone = None

    def flushed_for(self, term: PrimaryTerm, now_s: float) -> None:
        """Note that this new primary has flushed all its files. It may serve once `desired` has been saved."""
        if term.is_active(now_s):
            self.desired = self.desired._replace(copy=CopyState.WHOLE, volatile=False)

    def flush_failed(self) -> None:
        """Abandon the current role, because the page cache may now contain data that is not on disk."""
        self.desired = self.desired._replace(copy=CopyState.INCONSISTENT)
        self.stream = None
        self.forced = False
        if self._term:
            self._term.end()

    def accept(self, record: WitnessRecord, now_s: float) -> Stream | None:
        """Follow the primary in `record`. Return None if this side is primary or knows of a later generation."""
        known = self._reply.record or self.desired.acted
        if self.term(now_s) or self.forced or (known and record.generation < known.generation):
            return None
        self.desired = self.desired._replace(acted=record)
        self.stream = Stream(record.generation)
        self.attempts += 1
        return self.stream

    def renew_peer_lease(self, generation: int, now_s: float) -> bool:
        """Renew a primary's lease if this side follows that primary. Return whether the lease was renewed."""
        if self.stream is None or self.stream.generation != generation:
            return False
        self._peer_lease_until_s = now_s + self._rules.takeover_s
        return True

    def begin_repairs(self) -> None:
        """Record the copy as inconsistent before resynchronization. No file may change until this is saved."""
        self.desired = self.desired._replace(copy=CopyState.INCONSISTENT)

    def end_repairs(self) -> None:
        """Note that the copy is resynchronized and flushed. Tell the primary only after the state is saved."""
        assert self.stream is not None, "resynchronization can end only while a primary is connected"
        self.stream.marked = True
        self.attempts = 0
        self.desired = self.desired._replace(
            copy=CopyState.WHOLE, volatile=self._rules.mode is MirrorMode.SEMI_SYNC_MEMORY
        )

    def takeover_obstacle(self, record: WitnessRecord | None) -> str | None:
        """Return the reason why this side may lack acknowledged data and must not take over, or None."""
        if self.desired.copy is not CopyState.WHOLE:
            return f"its copy is {self.desired.copy}"
        if record is None:
            return "it has no record from the witness"
        if record.primary != self.name and not record.in_sync:
            return f"it is stale, because {record.primary} may have acknowledged writes without it"
        return None

    def state(self, now_s: float) -> tuple[State, str | None]:
        """Return the role of this side, and the reason why it could not take over, if there is one."""
        takeover_obstacle = self.takeover_obstacle(self._reply.record)
        if term := self.term(now_s):
            return State.ALONE if term.alone else State.PRIMARY, takeover_obstacle
        if self.stream:
            return State.SECONDARY if self.stream.marked else State.RESYNCHRONISING, takeover_obstacle
        return State.WAITING, takeover_obstacle

    def _may_lead(self, record: WitnessRecord | None, now_s: float) -> bool:
        """Return whether this side may propose itself as the primary, given the witness's `record`.

        Unless it is forced, it must follow no primary and have no `takeover_obstacle`. It must also wait for the
        lease that it last granted to its peer to expire, unless it was itself the primary of the record's
        generation.
        """
        if self.forced:
            return True
        if record is None or self.stream or self.takeover_obstacle(record):
            return False
        acted = self.desired.acted
        was_last_primary = acted is not None and (acted.generation, acted.primary) == (
            record.generation,
            self.name,
        )
        return (was_last_primary and record.primary == self.name) or now_s >= self._peer_lease_until_s
