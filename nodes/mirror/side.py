"""The role of one side: when it leads, follows, takes over or waits. This module does no I/O.

The caller passes the time and the witness's replies. It keeps the disk equal to `wanted`, and reports each flush
of that state with `saved`. Whatever must be on disk first waits for that report.

Two primaries never overlap. A primary holds a lease from the witness or from its peer. The peer takes over only
when both have heard nothing of the primary for longer than a lease.

Marks keep an old copy from overwriting a newer one. The sides count upwards in turns: each saves its peer's mark
plus one, and sends that number only once it is on the disk. So no crash leaves a side more than one behind, but a
snapshot does.

The witness keeps one record, and changes it by compare-and-set. This module does no I/O.

The record says who leads, and whether the other side may take over. A side changes the record *before* it takes
over or goes on alone, so only one of the two can happen.
"""

import enum
from dataclasses import dataclass
from typing import NamedTuple

from nodes.mirror.flush_rules import MirrorMode, PrimaryTerm, Rules


class WitnessRecord(NamedTuple):
    """`version` counts all changes. `generation` counts the starts of a primary.

    With `in_sync`, the primary has not gone on alone since the other side was last resynchronised.
    """

    version: int
    generation: int
    primary: str
    in_sync: bool


class WitnessRequest(NamedTuple):
    """What a side sends with each heartbeat. If it `leads`, the request renews its lease.

    `proposal` replaces the record if that is still `expected`. With `force`, the witness does not wait for the
    primary's lease. `acted` is the last record on which the side has acted. `nonce` repeats that of a reply.
    """

    side: str
    leads: bool
    acted: WitnessRecord | None
    nonce: str
    expected: WitnessRecord | None
    proposal: WitnessRecord | None
    force: bool


class WitnessReply(NamedTuple):
    """The record after a request. It is None before the first start, and after the witness lost its disk."""

    record: WitnessRecord | None
    nonce: str


class Witness:
    """The caller must flush `record` before it sends a reply. `nonce` must differ at each start.

    A side may take over once the primary has been silent for `takeover_s`.
    """

    def __init__(self, record: WitnessRecord | None, *, nonce: str, takeover_s: float, now_s: float) -> None:
        self.record = record
        self._nonce = nonce
        self._takeover_s = takeover_s
        self._renewed_s = now_s  # an earlier process may just have renewed a lease
        self._acted: dict[str, WitnessRecord] = {}

    def answer(self, request: WitnessRequest, now_s: float) -> WitnessReply:
        """Carry out a request, however late it comes."""
        if request.nonce == self._nonce:
            if self.record is None:
                self._restore(request)
            if request.proposal and request.expected == self.record and self._is_due(request, now_s):
                self.record = request.proposal
        if self.record and self.record.primary == request.side and (request.leads or request.proposal):
            self._renewed_s = now_s
        return WitnessReply(self.record, self._nonce)

    def _is_due(self, request: WitnessRequest, now_s: float) -> bool:
        if request.force or self.record is None:
            return request.force
        return self.record.primary == request.side or now_s >= self._renewed_s + self._takeover_s

    def _restore(self, request: WitnessRequest) -> None:
        """Recover a lost record from both sides. One side alone may have missed what the other did."""
        if request.acted is not None:
            self._acted[request.side] = request.acted
        if len(self._acted) == 2:
            self.record = max(self._acted.values())


MARK_S = 1.0
"""The time between two marks of a primary."""

_MARKS_PER_GENERATION = 1 << 32
"""A forced side skips to its generation times this, which is beyond any mark of its peer."""


class CopyState(enum.StrEnum):
    """What the files of a side are worth."""

    WHOLE = "whole"
    """They have every flush that this side has confirmed."""
    STALE = "stale"
    """A power cut may have taken what this side confirmed from memory."""
    OLD = "older than its peer's"
    """They were put back to a snapshot, or the peer was forced."""
    BLANK = "blank"
    """They have never been a copy."""
    INCONSISTENT = "inconsistent"
    """Repairs have begun, or a flush has failed. No application may ever run on them."""


class Saved(NamedTuple):
    """A side's state on its disk. A `volatile` side confirms from memory, so a power cut makes it stale."""

    copy: CopyState = CopyState.BLANK
    acted: WitnessRecord | None = None
    volatile: bool = False
    mark: int = 0

    def after_power_cut(self) -> "Saved":
        """Return what this state means once the page cache is lost."""
        return self._replace(copy=CopyState.STALE) if self.volatile and self.copy is CopyState.WHOLE else self


class State(enum.StrEnum):
    """What a side does."""

    PRIMARY = "primary"
    ALONE = "alone"
    SECONDARY = "secondary"
    RESYNCHRONISING = "resynchronising"
    WAITING = "waiting"


@dataclass(eq=False)
class Stream:
    """One connection from a primary. It is `marked` once this side has flushed all repairs."""

    generation: int
    marked: bool = False


class Side:
    """One of the two sides, from the start of its process. It has a `term` or a `stream`, or it waits."""

    def __init__(self, name: str, rules: Rules, saved: Saved, now_s: float) -> None:
        self.name = name
        self.wanted = saved
        self.durable: Saved | None = None  # the state may have come from the page cache
        self.stream: Stream | None = None
        self.attempts = 0
        """The number of streams that this side has accepted since the last marker."""
        self.saved_mark = 0
        """The mark that this side may send."""
        self.forced = self._may_erase = False
        self._mark_due_s = now_s
        self._rules = rules
        self._term: PrimaryTerm | None = None
        self._reply = WitnessReply(None, "")
        self._promised_s = now_s + rules.takeover_s  # an earlier process may just have renewed a lease
        self._alone: WitnessRecord | None = None
        """The record that lets this primary go on alone, until it is saved."""

    def term(self, now_s: float) -> PrimaryTerm | None:
        """Return the current term, if this side leads."""
        return self._term if self._term and self._term.lasts(now_s) else None

    def request(self, now_s: float) -> WitnessRequest:
        """Return the next request for the witness. Only the reply to the latest request may reach `hear`."""
        known, term = self._reply.record, self.term(now_s)
        proposal = None
        if term is None and self._may_lead(known, now_s):
            last = known or self.wanted.acted or WitnessRecord(0, 0, self.name, False)
            in_sync = last.in_sync and not self.forced
            proposal = WitnessRecord(last.version + 1, last.generation + 1, self.name, in_sync)
        elif term and known and self._alone is None:
            if term.wants_to_be_alone(now_s):
                proposal = known._replace(version=known.version + 1, in_sync=False)
            elif term.in_sync and not known.in_sync:
                proposal = known._replace(version=known.version + 1, in_sync=True)
        acted, nonce = self.wanted.acted, self._reply.nonce
        return WitnessRequest(self.name, term is not None, acted, nonce, known, proposal, self.forced)

    def hear(self, request: WitnessRequest, reply: WitnessReply, *, asked_s: float, now_s: float) -> None:
        """Take the witness's reply to a request that was sent at `asked_s`."""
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
                self.wanted = self.wanted._replace(acted=record)
                self._alone = None if record.in_sync else record
        elif granted and not request.leads and self._may_lead(request.expected, now_s):
            self._term = PrimaryTerm(self._rules, record.generation, asked_s=asked_s)
            mark = max(self.wanted.mark, record.generation * _MARKS_PER_GENERATION if self.forced else 0)
            self.wanted, self.forced, self._alone = self.wanted._replace(acted=record, mark=mark), False, None
        elif self.refusal():  # the side did not know of the record when it was forced
            self.forced = False

    def force(self, now_s: float, *, erase_peer: bool = False) -> None:
        """Lead on an operator's word, even with a copy that is not whole, unless there is a `refusal`."""
        self._may_erase = erase_peer
        if not self.refusal():
            self.forced, self.stream = self.term(now_s) is None, None

    def refusal(self) -> str | None:
        """Return why the last `force` can't make this side the primary, or None."""
        if self.wanted.copy is CopyState.BLANK and self._reply.record and not self._may_erase:
            return "its copy is blank, but the mirror has run before. To erase the peer's files, add --erase-peer"
        return f"its copy is {self.wanted.copy}" if self.wanted.copy is CopyState.INCONSISTENT else None

    def is_ahead_of(self, mark: int) -> bool:
        """Return whether a peer with this mark has an old copy. This side must not follow it."""
        return self.wanted.mark > mark + 1

    def hear_mark(self, mark: int, now_s: float) -> None:
        """Count on from the peer's mark. If that shows this side's copy to be old, the side stops leading."""
        if mark > self.wanted.mark + 1:
            if self.wanted.copy is CopyState.WHOLE:
                self.wanted = self.wanted._replace(copy=CopyState.OLD)
            if self._term:
                self._term.end()
        if mark >= self.wanted.mark and (now_s >= self._mark_due_s or not self.term(now_s)):
            self.wanted, self._mark_due_s = self.wanted._replace(mark=mark + 1), now_s + MARK_S

    def saved(self, state: Saved) -> None:
        """Note that a state is on the disk."""
        self.durable, self.saved_mark = state, state.mark
        if self._term and self._alone and state.acted == self._alone:
            self._term.go_alone()
            self._alone = None

    def flushed_for(self, term: PrimaryTerm, now_s: float) -> None:
        """Note that a new primary has flushed all its files. It may serve once that is saved."""
        if term.lasts(now_s):
            self.wanted = self.wanted._replace(copy=CopyState.WHOLE, volatile=False)

    def flush_failed(self) -> None:
        """Give up every role. The page cache may now show what the disk lacks."""
        self.wanted, self.stream, self.forced = self.wanted._replace(copy=CopyState.INCONSISTENT), None, False
        if self._term:
            self._term.end()

    def accept(self, record: WitnessRecord, now_s: float) -> Stream | None:
        """Begin to follow the primary of a record, unless this side knows better."""
        known = self._reply.record or self.wanted.acted
        if self.term(now_s) or self.forced or (known and record.generation < known.generation):
            return None
        self.wanted, self.stream = self.wanted._replace(acted=record), Stream(record.generation)
        self.attempts += 1
        return self.stream

    def promise(self, generation: int, now_s: float) -> bool:
        """Renew the lease of a primary if this side follows it. Return whether it does."""
        if self.stream is None or self.stream.generation != generation:
            return False
        self._promised_s = now_s + self._rules.takeover_s
        return True

    def begin_repairs(self) -> None:
        """Give up the copy. No file may change until that is saved."""
        self.wanted = self.wanted._replace(copy=CopyState.INCONSISTENT)

    def end_repairs(self) -> None:
        """Note that all files are flushed, up to the marker. It may be confirmed once that is saved."""
        assert self.stream is not None, "the marker came in a stream"
        self.stream.marked, self.attempts = True, 0
        self.wanted = self.wanted._replace(
            copy=CopyState.WHOLE, volatile=self._rules.mode is MirrorMode.SEMI_SYNC_MEMORY
        )

    def flaw(self, record: WitnessRecord | None) -> str | None:
        """Return why this side may lack an acknowledged flush, according to a record, or None."""
        if self.wanted.copy is not CopyState.WHOLE:
            return f"its copy is {self.wanted.copy}"
        if record is None:
            return "it has no record from the witness"
        if record.primary != self.name and not record.in_sync:
            return f"it is stale, because {record.primary} may have gone on alone"
        return None

    def state(self, now_s: float) -> tuple[State, str | None]:
        """Return what this side does, and why it could not take over."""
        flaw = self.flaw(self._reply.record)
        if term := self.term(now_s):
            return State.ALONE if term.alone else State.PRIMARY, flaw
        if self.stream:
            return State.SECONDARY if self.stream.marked else State.RESYNCHRONISING, flaw
        return State.WAITING, flaw

    def _may_lead(self, record: WitnessRecord | None, now_s: float) -> bool:
        if self.forced:
            return True
        if record is None or self.stream or self.flaw(record):
            return False
        acted = self.wanted.acted
        led_last = acted is not None and (acted.generation, acted.primary) == (record.generation, self.name)
        return (led_last and record.primary == self.name) or now_s >= self._promised_s
