"""The state that all roles of a reference store node share, and the interface that each role implements.

`NodeCore` contains the log, the key-value state and the durable metadata. It does no I/O, but queues requests for
I/O, called *effects*. `Snapshots` decides when to take a snapshot and compact the log. A `NodeRole` (primary,
replica or candidate) requests a change of role by returning a `RoleChange`, which the node then applies.
"""

import random
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.log import Log, command_in
from nodes.reference.rules import Record
from nodes.reference.settings import Mode, NodeSettings
from nodes.reference.state import CommandResult, KeyValueState


@dataclass(slots=True, kw_only=True)
class RecoveredState:
    """The state that a node reads from its disk at startup."""

    meta: fx.Meta
    log: Log = field(default_factory=Log)
    state: KeyValueState = field(default_factory=KeyValueState)
    snapshot: int = 0
    """The index of the last entry in the snapshot, or 0."""
    vouches: bool = False
    """Whether the log is known to contain every entry that this node has acknowledged."""


class NodeCore:
    """The state of a node that is kept when its role changes.

    Four indexes track the progress of the log. Entries up to `written` are in the page cache, entries up to
    `flushed` are on disk, entries up to `commit` are committed, and entries up to `applied` are readable.

    `out` collects the effects until the node returns them to the server. `reloading` is true while a snapshot is
    being installed or read again. No entries are applied meanwhile. `vouches` is true while the log is known to
    contain every entry that this node has acknowledged. It can be false only in the mode `semi_sync_memory`, in
    which a replica acknowledges entries before it flushes them.
    """

    def __init__(
        self,
        settings: NodeSettings,
        recovered: RecoveredState,
        now: int,
        rng: random.Random,
        wall_ns: Callable[[], int],
    ) -> None:
        self.settings = settings
        self.name = settings.name
        self.rng = rng
        self.wall_ns = wall_ns
        self.out: list[fx.Effect] = []
        self.connected: dict[str, ms.Hello] = {}
        self.meta = recovered.meta
        self.highest_epoch = recovered.meta.current_epoch
        self.heard_ns = now
        self.heard_of: str | None = None
        """The primary that this node last heard from, or the candidate that it voted for, at time `heard_ns`."""
        self.primary_known_ns = now
        """When this node last knew of a primary. The initial value is the start time of the process."""
        self.log = recovered.log
        self.written = self.flushed = recovered.log.last
        self.applied = self.commit = recovered.snapshot
        self.state = recovered.state
        self.snapshots = Snapshots(settings, self.out, recovered.snapshot)
        self.generation = 0
        """Increases whenever log entries are replaced. A flush that began in an older generation is ignored."""
        self.flushing = self.reloading = self.disk_full = self.stopping = False
        self.delayed: deque[tuple[int, int]] = deque()
        """The commit indexes that a replica will apply after its configured delay, as (due time, index)."""
        self.due_commit = self.commit
        self.backup = ""
        """The backup that a client is fetching in parts, if any."""
        self.vouches = recovered.vouches or settings.mode is not Mode.SEMI_SYNC_MEMORY
        if recovered.meta.record is None:  # a blank node has never acknowledged anything
            self.vouch()

    @property
    def record(self) -> Record | None:
        """The stored protection record, which lists the cluster's members and the nodes that are in sync."""
        return self.meta.record

    @property
    def may_vote(self) -> bool:
        """Whether this node may vote. After a disk loss, the primary must first admit the node again."""
        return self.record is not None and self.record.members.get(self.name) == self.meta.identity

    def is_removed(self, name: str) -> bool:
        """Return whether this node knows that an operator has removed the node `name`."""
        return self.record is not None and self.record.is_removed(name)

    def save(self, **changes: Any) -> None:
        """Change fields of `meta`, durably."""
        self.meta = replace(self.meta, **changes)
        self.saw_epoch(self.meta.current_epoch)
        self.out.append(fx.SaveMeta(self.meta))

    def saw_epoch(self, epoch: int) -> None:
        """Note that `epoch` is in use, so that this node's next epoch is higher."""
        self.highest_epoch = max(self.highest_epoch, epoch)

    def vouch(self) -> None:
        """Note that the log contains every entry that this node has ever acknowledged."""
        if not self.vouches:
            self.vouches = True
            self.out.append(fx.Vouch())

    def send(self, peer: str, message: ms.Message, blob: bytes = b"") -> None:
        """Send a message if `peer` is connected."""
        if peer in self.connected:
            self.out.append(fx.Send(peer, message, blob))

    def reply(self, request: int, body: dict[str, Any], until_ns: int = 0) -> None:
        """Answer a client's request; see `SendReply`."""
        self.out.append(fx.SendReply(request, body, until_ns))

    def report(self, event: fx.EventName, now: int, **details: Any) -> None:
        """Emit a node event: a JSON record of a state change, for the harness or for the node's text log."""
        self.out.append(fx.Report({"event": event, "at": now, **details}))

    def report_stored(self, first: int, last: int, medium: str, now: int) -> None:
        """Report that entries are now on this node's "disk" or in its "memory"."""
        for epoch, start, stop in self.log.ranges_between(first, last):
            self.report("stored", now, epoch=epoch, first=start, last=stop, medium=medium)

    def report_truncated(self, after: int, now: int, **how: bool) -> None:
        """Report that this node drops the entries after index `after` in order to match the primary's log."""
        for epoch, first, last in self.log.ranges_between(after + 1, self.log.last):
            self.report(
                "truncated", now, epoch=epoch, first=first, last=last, follows=self.meta.current_epoch, **how
            )

    def report_applied(self, now: int) -> None:
        """Report the applied index, but only if the node is configured to apply entries with a delay."""
        if self.settings.apply_delay_ns:
            self.report("applied", now, offset=self.applied)

    def write(self) -> None:
        """Write the log's new entries to its file."""
        if self.written < self.log.last:
            self.out.append(fx.WriteLog(tuple(self.log.after(self.written))))
            self.written = self.log.last

    def flush(self) -> None:
        """Start a flush unless one is running. Entries written during a flush are covered by the next flush."""
        if not self.flushing and self.flushed < self.written:
            self.flushing = True
            self.out.append(fx.FlushLog(self.written, self.generation))

    def flush_now(self, now: int) -> None:
        """Make the whole log durable before any later effect."""
        self.write()
        if self.flushed < self.written:
            self.out.append(fx.FlushNow(self.written))
            self.mark_flushed(self.written, now)

    def mark_flushed(self, upto: int, now: int) -> None:
        """Note that the entries up to `upto` are on disk."""
        if upto > self.flushed:
            self.report_stored(self.flushed + 1, upto, "disk", now)
            self.flushed = upto

    def apply(self, upto: int, now: int) -> dict[int, CommandResult]:
        """Apply the log entries up to index `upto` to the key-value state, and return their results by index."""
        results: dict[int, CommandResult] = {}
        if upto > self.applied and not self.reloading:
            for index in range(self.applied + 1, upto + 1):
                command = command_in(self.log.frame(index))
                if command is not None:
                    results[index] = self.state.apply(command)
            self.applied = upto
            self.report_applied(now)
        return results

    def truncate(self, after: int, now: int) -> None:
        """Remove the entries after index `after`, which the primary lacks, and save them for inspection."""
        assert after >= self.snapshots.floor, "entries in a snapshot cannot be truncated"
        self.report_truncated(after, now)
        self.out.append(fx.TruncateLog(after, tuple(self.log.truncate(after))))
        self.generation += 1
        self.written = min(self.written, after)
        self.flushed = min(self.flushed, after)
        self.commit = min(self.commit, after)
        if self.applied > after:
            self._roll_back()

    def install(self, index: int, frames: list[bytes], common: int, now: int) -> None:
        """Replace the log with the primary's snapshot up to `index`, followed by the entries in `frames`.

        The old log matches the primary's log up to index `common`. Dropped entries are reported as truncated.
        """
        self.report_truncated(min(common, index + len(frames)), now, by_snapshot=True)
        self.reloading = True
        self.generation += 1  # a running flush does not cover the new log
        self.out.append(fx.InstallSnapshot(index, tuple(frames)))

    def _roll_back(self) -> None:
        """Return to the state of the last snapshot. The log is then applied again from there."""
        self.applied = self.snapshots.current
        if self.applied == 0:
            self.state = KeyValueState(sessions=self.settings.sessions)
        else:
            self.reloading = True
            self.out.append(fx.Reload())


RETRY_NS = 1_000_000_000
"""How long to wait before retrying a snapshot that could not be written."""


class Snapshots:
    """Tracks a node's current snapshot and the snapshot being written. Effects are appended to `out`.

    `current` is the last log index that the current snapshot covers. Setting `wanted` requests a snapshot
    regardless of the size of the log. `busy` is true while rows of a snapshot remain to be written.
    """

    def __init__(self, settings: NodeSettings, out: list[fx.Effect], current: int) -> None:
        self._settings = settings
        self._out = out
        self.current = current
        self.wanted = self.busy = False
        self._limit_bytes = settings.snapshot_bytes + settings.retain_bytes
        self._rows: Iterator[list[Any]] = iter(())
        self._in_progress: int | None = None
        self._retry_ns = 0

    @property
    def floor(self) -> int:
        """The lowest index to which the log may be truncated. A snapshot in progress counts as already taken."""
        return max(self.current, self._in_progress or 0)

    def is_due(self, log: Log, applied: int, now: int) -> bool:
        """Return whether a snapshot should begin now."""
        needed = self.wanted or log.size_bytes > self._limit_bytes
        return needed and self._in_progress is None and applied > self.current and now >= self._retry_ns

    def begin(self, log: Log, state: KeyValueState, index: int) -> None:
        """Begin a snapshot of `state`, which holds the entries up to `index`."""
        self._in_progress = index
        self._rows = state.freeze()
        self.busy = True
        self.wanted = False
        self._out.append(fx.SnapshotBegin(index, tuple(log.ranges_between(1, index))))

    def write_rows(self, state: KeyValueState) -> None:
        """Write the next few rows, or finish the snapshot. Small steps keep the node responsive."""
        if rows := tuple(islice(self._rows, self._settings.snapshot_rows)):
            self._out.append(fx.SnapshotRows(rows))
        else:
            self.busy = False
            state.thaw()
            self._out.append(fx.SnapshotEnd())

    def saved(self, index: int, log: Log, applied: int) -> None:
        """Compact the log now that the snapshot is durable, but keep a tail for replicas that lag a little.

        Entries after `applied` are also kept, because they have yet to be applied.
        """
        if self._in_progress != index:
            return
        self.current = index
        self._in_progress = None
        size_bytes = 0
        upto = log.last
        while upto > log.base and (size_bytes < self._settings.retain_bytes or upto > min(index, applied)):
            size_bytes += len(log.frame(upto))
            upto -= 1
        if upto > log.base:
            log.compact(upto)
            self._out.append(fx.Compact(upto))

    def failed(self, now: int) -> None:
        """Schedule a retry of a snapshot that failed, for example on a full disk. The log is not compacted."""
        self._in_progress = None
        self._retry_ns = now + RETRY_NS

    def replaced(self, index: int) -> None:
        """Switch to the snapshot that was received from the primary, and discard any snapshot in progress."""
        self.current = index
        self.busy = False
        self._in_progress = None


@dataclass(frozen=True, slots=True)
class BecomeReplica:
    """Follow `primary`, or wait for a primary if it is None. `reason` explains why the previous role ended."""

    primary: str | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class BecomeCandidate:
    """Start an election. In a switchover, `succeeds` is the epoch of the primary that hands over its role."""

    succeeds: int = 0


@dataclass(frozen=True, slots=True)
class BecomePrimary:
    """Become the primary of `epoch`, with `record` as the protection record.

    `cause` is "election", "operator" or "bootstrap". After an election, `voters` maps the other voters to their
    disk identities. Their votes grant the first lease, which starts at `asked_ns`, the time of the vote request.
    """

    epoch: int
    record: Record
    cause: str
    voters: Mapping[str, str] = field(default_factory=dict)
    asked_ns: int = 0


RoleChange = BecomeReplica | BecomeCandidate | BecomePrimary


class NodeRole:
    """The base class of roles. Each role overrides the handlers that it needs."""

    def end_batch(self, now: int) -> None:
        """Perform the writes, flushes, sends and acknowledgments that the latest inputs have made possible."""

    def tick(self, now: int) -> RoleChange | None:
        """Handle expired timers."""

    def wake_at(self) -> int:
        """Return when the next `tick` is due."""
        raise NotImplementedError

    def connected(self, peer: str, now: int) -> None:
        """Handle a new connection to `peer`."""

    def disconnected(self, peer: str) -> None:
        """Handle the loss of the connection to `peer`."""
