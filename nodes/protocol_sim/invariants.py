"""Checks the safety of the reference store, with full knowledge of every node, message and simulated disk.

The checks do not use the store's own rules, so that they detect mistakes in those rules. Some checks fail before a
write is lost, for example as soon as a node confirms an entry that is not on its disk.

The simulated cluster calls `Invariants` when a node restarts, carries out *effects* (its I/O requests), sends a
message or is elected. The clients call it when a write is acknowledged or a primary answers a read. Messages and
effects are recognized by the names of their classes, because a copy of the store with a planted bug has classes of
its own.

- An *epoch* is Raft's term. Its number determines the only node that can be its primary.
- A *holder* of an entry is a node whose copy of the entry counts toward an acknowledgment (see `_holders`).
- A *record* is the replicated metadata that lists the members. While the primary acknowledges writes with fewer
  copies (*degraded* mode), the record also lists the nodes that are in sync.
- A node *vouches* for its log if it knows that the log has every entry that the node has confirmed.
- `settings.leased` is false if failover is manual. A primary then needs no lease.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple, assert_never

from nodes.backends.sim.disk import SimulatedDisk
from nodes.backends.sim.reference_store import LogWatch
from nodes.reference.core import NodeCore
from nodes.reference.log import Range, command_in, position
from nodes.reference.settings import Mode, NodeSettings, Visibility

Json = dict[str, Any]

Place = tuple[int, int]
"""Identifies a log entry: (epoch, index)."""

TITLES = {
    "copies": "A write was committed with too few copies",
    "lost-write": "A primary lacks a committed write",
    "confirmation": "A node confirmed an entry that was not on its disk",
    "retention": "A node dropped data that it had to keep",
    "epoch": "A node went back to an earlier epoch",
    "election": "A primary was elected with too few votes",
    "lease": "Two primaries could have served at the same time",
    "log-matching": "Two logs disagree about the same entry",
    "state": "A node's state does not match its log",
    "outcome": "A client was told the wrong outcome",
    "stale-read": "A read missed an acknowledged write",
    "liveness": "The cluster did not recover",
    "crash": "A node crashed on its own",
}
"""The title of a violation of each invariant."""


class Violation(BaseException):
    """An invariant (a key of `TITLES`) does not hold. The store's `except Exception` cannot catch this."""

    def __init__(self, invariant: str, sentence: str) -> None:
        super().__init__(sentence)
        self.invariant = invariant


class DiskFacts:
    """What one disk has ever stored, and what its node must therefore still know after a restart."""

    def __init__(self, name: str, disk: SimulatedDisk) -> None:
        self.name = name
        self.identity = disk.identity
        self.durable: set[Place] = {(0, 0)}
        """The entries that have been durable on this disk at some time."""
        self.cached: set[Place] = set()
        """The entries that the node has written to its log, whether or not it has flushed them."""
        self.flushed = self.written = 0
        """The last index that the node has flushed, and the last index that it has written."""
        self.epoch = 0
        """The highest epoch in which the node has told another node that it takes part."""
        self.record = (0, 0)
        """The version of the newest membership record that the node has confirmed."""
        self.checked: object = None
        """The applied position and the state that were last compared, so that they are not compared again."""
        LogWatch(disk, self._became_durable)

    def _became_durable(self, entries: Range) -> None:
        epoch, first, last = entries
        self.durable.update((epoch, index) for index in range(first, last + 1))


class Entry(NamedTuple):
    """A log entry, with the lists and the sessions' sequence numbers that result from the log up to it."""

    frame: bytes
    previous: Place
    values: Mapping[str, list[int]]
    sessions: Mapping[str, int]


class Invariants:
    """Observes one cluster. Each method raises Violation if what it observes is not safe.

    `status` and `clock` return the current status and the monotonic time of the node with a given name.
    """

    def __init__(
        self, settings: NodeSettings, status: Callable[[str], Json], clock: Callable[[str], int]
    ) -> None:
        self._settings = settings
        self._status = status
        self._clock = clock
        self.disks: dict[str, DiskFacts] = {}
        self.entries: dict[Place, Entry] = {(0, 0): Entry(b"", (0, 0), {}, {})}
        self.logged: set[int] = set()
        """The field `attempt` of each request that has reached a log."""
        self.expect_no_loss = False
        """Whether to forbid the losses that the mode and the settings permit."""
        self.overridden = False
        """Whether an operator has promoted a node without an election. Any write may be lost after that."""
        self.rolled_back = False
        """Whether a permitted loss may have occurred."""
        self.newest = 0
        """The highest epoch for which a primary has been elected."""
        self._inherited: dict[int, dict[int, int]] = {}
        """For each epoch, the last index of each earlier epoch in its primary's log."""
        self._committed: dict[int, int] = {}
        """For each epoch, the last index that later primaries must have."""
        self._succeeds: dict[int, int] = {}
        """For each epoch, the epoch whose primary handed over to its candidate in a switchover, or 0."""
        self._asked: dict[int, int] = {}
        """For each epoch, when its candidate last asked for a vote, by the candidate's clock."""
        self._leases: defaultdict[int, dict[str, int]] = defaultdict(dict)
        """For each epoch, when the lease from each vote or answered heartbeat began, by the primary's clock."""
        self._voters: defaultdict[int, dict[str, Place]] = defaultdict(dict)
        """For each epoch, the end of each voter's log when it voted."""
        self._records: defaultdict[int, dict[Any, set[str]]] = defaultdict(dict)
        """For each epoch and list of nodes in sync, the nodes that have stored such a record."""
        self._degraded: Place | None = None
        """The last entry that was acknowledged in degraded mode."""

    def restarted(self, disk: DiskFacts, core: NodeCore) -> None:
        """Check what a node has recovered from its disk."""
        self.disks[disk.identity] = disk
        version = core.record.version if core.record else (0, 0)
        if core.meta.current_epoch < disk.epoch or version < disk.record:
            raise Violation(
                "epoch",
                f"{disk.name} restarted with epoch {core.meta.current_epoch} and membership record {version}, "
                f"after it had confirmed epoch {disk.epoch} and record {disk.record}.",
            )
        from_memory = self._settings.mode == Mode.SEMI_SYNC_MEMORY and core.vouches
        self._check_length(core, disk.written if from_memory else disk.flushed)
        self._check_frames(disk, core, core.log.after(core.log.base))
        disk.written = core.log.last

    def before_effects(self, disk: DiskFacts, core: NodeCore, effects: Iterable[Any]) -> None:
        """Check the effects that a node is about to carry out."""
        for effect in effects:
            kind = type(effect).__name__
            if kind == "WriteLog":
                self._check_frames(disk, core, effect.frames)
            elif kind == "SaveMeta" and effect.meta.record:
                record = effect.meta.record
                self._records[record.epoch].setdefault(record.in_sync, set()).add(disk.name)
            elif kind == "Report":
                self._check_event(disk, effect.event)

    def _check_event(self, disk: DiskFacts, event: Json) -> None:
        """Check a truncation or the end of degraded mode, and note an election that permits losses."""
        if event["event"] == "truncated":
            first = event["first"]
            disk.flushed = min(disk.flushed, first - 1)
            disk.written = min(disk.written, first - 1)
            if self._has(event["follows"], (event["epoch"], first)):
                raise Violation("retention", f"{disk.name} truncated entry {first}, which its primary has.")
        elif event["event"] == "elected":
            # Permit losses now, because the node may store its promotion and crash before it reports it.
            self.overridden |= event["cause"] == "operator"
            gave_up = event["gave_up_on"] and self._settings.give_up_after_ns
            if self.overridden or (gave_up and not self.expect_no_loss):
                self._committed = {}
                self.rolled_back = True
        elif event["event"] == "restored" and self._degraded:
            latest = event["epoch"] == self.newest and not self.rolled_back
            if latest and self._has(self.newest, self._degraded):
                self._check_copies(disk.name, "left degraded mode after", self._degraded)

    def after_effects(self, disk: DiskFacts, core: NodeCore) -> None:
        """Check a node's log and its readable state."""
        if core.reloading:
            return
        self._check_length(core, disk.flushed)
        disk.flushed = core.flushed
        disk.written = core.written
        place = _place(core, core.applied)
        settings = self._settings
        if disk.checked == (place, core.state):
            return
        disk.checked = place, core.state
        if place not in self.entries or core.state.values != self.entries[place].values:
            raise Violation("state", f"The values on {disk.name} differ from its log up to entry {place[1]}.")
        # With these settings, an entry becomes readable only once it is committed, so it must not be lost.
        safe = settings.visibility == Visibility.ON_ACK and settings.mode != Mode.ASYNC
        if safe and not self.rolled_back and place[1] > self._committed.get(place[0], 0):
            self._committed[place[0]] = place[1]
            if not settings.degrade_after_ns:
                self._check_copies(disk.name, "let clients read", place)

    def sent(self, disk: DiskFacts, core: NodeCore, peer: str, message: Any) -> None:
        """Check what a message asserts about its sender."""
        match type(message).__name__:
            case "Appended":
                if _place(core, message.flushed) not in disk.durable:
                    raise Violation(
                        "confirmation",
                        f"{disk.name} told {peer} that entry {message.flushed} was flushed, but it was not.",
                    )
                self._enter_epoch(disk, message.epoch)
            case "HeartbeatReply" if message.current_epoch <= message.epoch:
                self._enter_epoch(disk, message.epoch)
                self._leases[message.epoch][disk.name] = message.at
            case "Recorded":
                disk.record = max(disk.record, (message.record_epoch, message.record_seq))
            case "Heartbeat":
                self._enter_epoch(disk, message.epoch)
                if self._serves(message.epoch):
                    self.check_lease(disk.name, message.epoch)
            case "AskVote":
                self._succeeds[message.epoch] = message.succeeds
                self._asked[message.epoch] = self._clock(disk.name)
            case "VoteReply" if message.granted and not message.trial:
                self._enter_epoch(disk, message.epoch)
                self._leases[message.epoch][disk.name] = self._asked[message.epoch]
                self._voters[message.epoch][disk.name] = _place(core, core.log.last)
                if (
                    self._serves(self.newest)
                    and message.epoch > self.newest
                    and disk.name in self._grantors(self.newest)
                ):
                    raise Violation(
                        "lease", f"{disk.name} voted for {peer} during the lease of epoch {self.newest}."
                    )

    def elected(self, core: NodeCore, event: Json) -> None:
        """Check that a new primary is the only one, and has every write whose loss the mode does not permit."""
        epoch = event["epoch"]
        settings = self._settings
        previous = self.newest
        if epoch in self._inherited:
            raise Violation("epoch", f"{core.name} became the primary of epoch {epoch} for a second time.")
        log = {entry_epoch: last for entry_epoch, _, last in core.log.ranges()}
        self._inherited[epoch] = log
        self.newest = max(previous, epoch)
        log_ends = self._voters[epoch] | {core.name: (event["log_epoch"], event["log_offset"])}
        self._voters[epoch] = {name: end for name, end in log_ends.items() if name in event["heard"]}
        if self.overridden or epoch < previous:
            return
        if self._serves(previous):
            raise Violation("lease", f"{core.name} was elected while the primary of epoch {previous} served.")
        # It is not a failover if the previous primary is elected again, or has handed over in a switchover.
        failover = not settings.leads(core.name, previous) and self._succeeds.get(epoch) != previous
        for earlier, last in self._committed.items():
            if log.get(earlier, 0) < last:
                if self.expect_no_loss or not (failover and settings.mode == Mode.ASYNC):
                    raise Violation(
                        "lost-write",
                        f"{core.name} was elected without entry {last} of epoch {earlier}. {self._votes(epoch)}",
                    )
                self._committed[earlier] = log.get(earlier, 0)
                self.rolled_back = True
        if event["cause"] == "election":
            voters = {core.name, *self._leases[epoch]}
            # In `semi_sync_memory`, the last primary's vote can stand in for the others.
            non_voters = set(settings.data) - voters
            # The nodes that did not vote must be too few to have acknowledged a write by themselves.
            overlaps = settings.mode in (Mode.ASYNC, Mode.SEMI_SYNC_MEMORY) or not self._suffice(non_voters)
            if not overlaps or 2 * len(voters) <= len(settings.names):
                raise Violation(
                    "election",
                    f"{core.name} was elected with only the votes of {_list(voters)}. {self._votes(epoch)}",
                )

    def check_lease(self, name: str, epoch: int) -> None:
        """Check that a primary that serves clients has a lease from a majority."""
        settings = self._settings
        grantors = self._grantors(epoch)
        if settings.leased and not self.overridden and 2 * len(grantors) <= len(settings.names):
            raise Violation("lease", f"{name} served clients with a lease from only {_list(grantors)}.")

    def acknowledged(self, name: str, place: Place, *, degraded: bool) -> None:
        """Check the copies of a write at the moment when the primary `name` acknowledges it."""
        settings = self._settings
        epoch, index = place
        if degraded and settings.degrade_after_ns:
            self._degraded = place
            holders = self._holders(place, name)
            quorum = len(settings.names) // 2 + 1 if settings.leased and not self.overridden else 1
            if not any(
                in_sync and {name, *in_sync} <= holders and len(keepers) >= quorum
                for in_sync, keepers in self._records[epoch].items()
            ):
                raise Violation(
                    "copies",
                    f"{name} acknowledged entry {index} in degraded mode with copies on {_list(holders)}, "
                    "but no majority had recorded that these nodes suffice.",
                )
        else:
            self._check_copies(name, "acknowledged", place, name)
        self.check_lease(name, epoch)
        # The acknowledgment may arrive after later elections. If the newest primary lacks the write but an
        # intermediate one had it, a later failover dropped the write, and that is permitted unless
        # `expect_no_loss` is set.
        if self._has(self.newest, place):
            self._committed[epoch] = max(index, self._committed.get(epoch, 0))
        elif self.overridden or (
            not self.expect_no_loss
            and any(self._has(later, place) for later in self._inherited if later > epoch)
        ):
            self.rolled_back = True
        else:
            raise Violation(
                "lost-write",
                f"{name} acknowledged entry {index} after epoch {self.newest} began without it. "
                + self._votes(self.newest),
            )

    def _votes(self, epoch: int) -> str:
        """Return a sentence that names the voters of `epoch` and the ends of their logs."""
        ends = (
            f"{name} (up to entry {index} of epoch {of_epoch})" if index else f"{name} (empty log)"
            for name, (of_epoch, index) in sorted(self._voters[epoch].items())
        )
        return f"The voters of epoch {epoch} were {', '.join(ends)}."

    def _serves(self, epoch: int) -> bool:
        """Return whether the primary of `epoch` still relies on its lease."""
        status = self._status(self._settings.primary_of(epoch))
        exclusive = self._settings.leased and not self.overridden
        return exclusive and status.get("serving", False) and status["epoch"] == epoch

    def _grantors(self, epoch: int) -> set[str]:
        """Return the nodes whose lease for the primary of `epoch` has not expired, including that primary."""
        primary = self._settings.primary_of(epoch)
        since = self._clock(primary) - self._settings.lease_ns
        return {primary, *(name for name, began in self._leases[epoch].items() if began > since)}

    def _has(self, epoch: int, place: Place) -> bool:
        """Return whether the primary of `epoch` has an entry."""
        return place[0] == epoch or place[1] <= self._inherited.get(epoch, {}).get(place[0], 0)

    def _holders(self, place: Place, primary: str | None) -> set[str]:
        """Return the nodes whose copy counts. It must be durable, except on a replica in `semi_sync_memory`."""
        memory = self._settings.mode == Mode.SEMI_SYNC_MEMORY
        return {
            disk.name
            for disk in self.disks.values()
            if place in disk.durable or (memory and disk.name != primary and place in disk.cached)
        }

    def _suffice(self, holders: set[str]) -> bool:
        """Return whether copies on these nodes are enough for the mode to acknowledge a write."""
        settings = self._settings
        match settings.mode:
            case Mode.ASYNC:
                return bool(holders)
            case Mode.SEMI_SYNC | Mode.SEMI_SYNC_MEMORY:
                return len(holders) > settings.k
            case Mode.QUORUM:
                return 2 * len(holders) > len(settings.data)
            case Mode.SYNC | Mode.HYBRID:
                return holders.issuperset(settings.sync_set)
            case _:
                assert_never(settings.mode)

    def _check_copies(self, name: str, act: str, place: Place, primary: str | None = None) -> None:
        holders = self._holders(place, primary)
        if not self._suffice(holders) or (primary and primary not in holders):
            raise Violation("copies", f"{name} {act} entry {place[1]} with valid copies on {_list(holders)}.")

    def _check_length(self, core: NodeCore, least: int) -> None:
        if core.log.last < least:
            raise Violation(
                "retention", f"{core.name} had stored {least} entries, but now has only {core.log.last}."
            )

    def _enter_epoch(self, disk: DiskFacts, epoch: int) -> None:
        if epoch < disk.epoch:
            raise Violation("epoch", f"{disk.name} took part in epoch {epoch} after epoch {disk.epoch}.")
        disk.epoch = epoch

    def _check_frames(self, disk: DiskFacts, core: NodeCore, frames: Iterable[bytes]) -> None:
        """Check Raft's log matching property. A primary's new entries extend `entries`."""
        for frame in frames:
            index, epoch = position(frame)
            place = (epoch, index)
            previous = _place(core, index - 1)
            disk.cached.add(place)
            if _place(core, index) != place:
                continue  # the entry was truncated in the same batch
            if place not in self.entries and previous in self.entries:
                self.entries[place] = self._apply(frame, previous)
            if self.entries.get(place, ())[:2] != (frame, previous):
                raise Violation(
                    "log-matching", f"{disk.name} has a different log up to entry {index} of epoch {epoch}."
                )

    def _apply(self, frame: bytes, previous: Place) -> Entry:
        """Model the commands that `Clients` sends: appends, and transactions that a `cas` always aborts."""
        _, _, values, sessions = self.entries[previous]
        if (command := command_in(frame)) is None:
            return Entry(frame, previous, values, sessions)
        self.logged.add(command.get("attempt", 0))
        if session := command.get("session"):
            seq = command["seq"]
            # A retry is ignored. So is a write of a session that has expired.
            ignored = seq <= sessions[session] if session in sessions else seq != 1
            if ignored:
                return Entry(frame, previous, values, sessions)
            others = [item for item in sessions.items() if item[0] != session]
            sessions = dict([*others, (session, seq)][-self._settings.sessions :])
        operations = command.get("ops") or [[command["op"], command["key"], command["element"]]]
        if all(operation[0] == "append" for operation in operations):
            appended = {key: [*values.get(key, ()), element] for _, key, element in operations}
            values = {**values, **appended}
        return Entry(frame, previous, values, sessions)


def _place(core: NodeCore, index: int) -> Place:
    return core.log.epoch_at(index) or 0, index


def _list(names: set[str]) -> str:
    return ", ".join(sorted(names)) or "no node"
