"""The data that all roles of a node share: its log, its key-value state, its promises and its pending effects."""

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.compaction import Snapshots
from nodes.reference.log import Log
from nodes.reference.records import command_in
from nodes.reference.rules import Record
from nodes.reference.settings import Mode, NodeSettings
from nodes.reference.state import CommandResult, KeyValueState


@dataclass(slots=True, kw_only=True)
class Recovered:
    """What a node reads from its disk at start-up.

    `vouches` is true if the machine has kept its power since the log last vouched (see `rules`).
    """

    meta: fx.Meta
    log: Log = field(default_factory=Log)
    state: KeyValueState = field(default_factory=KeyValueState)
    snapshot: int = 0
    vouches: bool = False


class NodeCore:
    """The part of a node that outlives every change of role.

    Four indexes track the progress of the log. Entries up to `written` are in the page cache, entries up to
    `flushed` are on disk, entries up to `commit` have their copies, and entries up to `applied` are readable.
    """

    def __init__(
        self,
        settings: NodeSettings,
        found: Recovered,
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
        self.meta = found.meta
        self.highest_epoch = found.meta.promised
        self.heard_ns = now
        self.heard_of: str | None = None
        """The primary that this node last heard, or the candidate that it last voted for, at `heard_ns`."""
        self.led_ns = now
        """When this node last knew of a primary; at first, when its process started."""
        self.log = found.log
        self.written = self.flushed = found.log.last
        self.applied = self.commit = found.snapshot
        self.state = found.state
        self.snapshots = Snapshots(settings, self.out, found.snapshot)
        self.generation = 0
        """Increases whenever entries are replaced, so that a flush of the old ones counts for nothing."""
        self.flushing = self.reloading = self.disk_full = self.stopping = False
        self.delayed: deque[tuple[int, int]] = deque()
        """The commit indexes that a replica has learned and may not apply yet, as (due time, index)."""
        self.due_commit = self.commit
        self.vouches = found.vouches or settings.mode is not Mode.SEMI_SYNC_MEMORY
        if found.meta.record is None:  # a blank node has never acknowledged anything
            self.vouch()

    # Promises

    @property
    def record(self) -> Record | None:
        """The protection record that this node holds."""
        return self.meta.record

    @property
    def may_vote(self) -> bool:
        """Whether the record lists this node with its current disk."""
        return self.record is not None and self.record.members.get(self.name) == self.meta.identity

    def save(self, **changes: Any) -> None:
        """Change fields of `meta`, durably."""
        self.meta = replace(self.meta, **changes)
        self.saw_epoch(self.meta.promised)
        self.out.append(fx.SaveMeta(self.meta))

    def saw_epoch(self, epoch: int) -> None:
        """Note that `epoch` is in use, so that this node's next epoch is higher."""
        self.highest_epoch = max(self.highest_epoch, epoch)

    def vouch(self) -> None:
        """Note that the log holds everything that this node ever acknowledged."""
        if not self.vouches:
            self.vouches = True
            self.out.append(fx.Vouch())

    # Output

    def send(self, peer: str, message: ms.Message, blob: bytes = b"") -> None:
        """Send a message if `peer` is connected."""
        if peer in self.connected:
            self.out.append(fx.Send(peer, message, blob))

    def reply(self, request: int, body: dict[str, Any], until_ns: int = 0) -> None:
        """Answer a client's request; see `SendReply`."""
        self.out.append(fx.SendReply(request, body, until_ns))

    def report(self, event: str, now: int, **details: Any) -> None:
        """Report an event to the node's observer."""
        self.out.append(fx.Report({"event": event, "at": now, **details}))

    def report_stored(self, first: int, last: int, medium: str, now: int) -> None:
        """Report that entries are now on this node's "disk" or in its "memory"."""
        for epoch, start, stop in self.log.ranges_between(first, last):
            self.report("stored", now, epoch=epoch, first=start, last=stop, medium=medium)

    def report_truncated(self, after: int, now: int, **how: bool) -> None:
        """Report that this node drops the entries after `after`, to follow the current primary."""
        for epoch, first, last in self.log.ranges_between(after + 1, self.log.last):
            self.report(
                "truncated", now, epoch=epoch, first=first, last=last, follows=self.meta.promised, **how
            )

    def report_applied(self, now: int) -> None:
        """Report `applied` if it is configured to lag. Otherwise it equals the commit index."""
        if self.settings.apply_delay_ns:
            self.report("applied", now, offset=self.applied)

    # The log and the state

    def write(self) -> None:
        """Write the log's new entries to its file."""
        if self.written < self.log.last:
            self.out.append(fx.WriteLog(tuple(self.log.after(self.written))))
            self.written = self.log.last

    def flush(self) -> None:
        """Start a flush unless one is running. The next flush covers all that is written meanwhile."""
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
        """Apply the log to the state up to `upto`, and return the results by index.

        Every entry takes this path in every role, so a primary applies the same bytes as its replicas.
        """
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
        """Remove a suffix that the primary's log lacks. The removed entries are reported and kept aside."""
        assert after >= self.snapshots.floor, "entries in a snapshot can't be truncated"
        self.report_truncated(after, now)
        self.out.append(fx.TruncateLog(after, tuple(self.log.truncate(after))))
        self.generation += 1
        self.written = min(self.written, after)
        self.flushed = min(self.flushed, after)
        self.commit = min(self.commit, after)
        if self.applied > after:
            self._roll_back()

    def install(self, index: int, frames: list[bytes], common: int, now: int) -> None:
        """Replace the log by the primary's snapshot up to `index`, followed by `frames`.

        The two logs are equal up to `common`. Every entry that the new log lacks is reported as truncated.
        """
        self.report_truncated(min(common, index + len(frames)), now, by_snapshot=True)
        self.reloading = True
        self.generation += 1  # a running flush says nothing about the new log
        self.out.append(fx.InstallSnapshot(index, tuple(frames)))

    def _roll_back(self) -> None:
        """Return to the state of the last snapshot. The log is then applied again from there."""
        self.applied = self.snapshots.current
        if self.applied == 0:
            self.state = KeyValueState(sessions=self.settings.sessions)
        else:
            self.reloading = True
            self.out.append(fx.Reload())
