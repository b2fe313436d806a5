"""The primary's side of replication: sends the log to replicas, and tracks which replicas have each write.

`LogSender` sends entries and snapshots. Its replication session with one replica is called a *stream*.
`Protection` maintains the protection record (`rules.Record`), which lists the members and the nodes that are in
sync. It also decides when to *degrade*, that is, to acknowledge writes with fewer copies than the mode requires.

The primary proposes each change of the record to all members, which store it durably. The record is *stable* once
a quorum has stored it, because every later election then includes a member that knows it. The primary waits for a
change to become stable before it acknowledges any write that depends on the change.

The primary degrades if a write has waited for `degrade_after_ns`. It records the nodes that have that write as
`in_sync`, and from then on waits only for them. It leaves degraded mode in two steps:

1. Once enough replicas have reached the position at which the log ended one heartbeat ago, the primary waits for
   the full number of copies again. `_catch_up_until` is set during this attempt.
2. Once every committed entry has those copies, the primary clears `in_sync`. If that takes longer than
   `CATCH_UP_NS`, or a write times out, it returns to degraded mode and tries again later.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.core import BecomePrimary, NodeCore
from nodes.reference.rules import degraded_index, majority, protected_index
from nodes.reference.settings import Mode

LONG_AGO_NS = -1 << 62


@dataclass(slots=True)
class Feed:
    """The replication progress of one other member, as known to the primary."""

    identity: str = ""
    stream: int = 0
    """The number of the member's stream. No entries are sent while it is 0."""
    common: int = 0
    """The last index at which the member's log agreed with the primary's when the member requested its stream."""
    sent: int = 0
    flushed: int = 0
    written: int = 0
    lease_ns: int = LONG_AGO_NS
    """When the primary sent the newest heartbeat that the member answered."""
    clock: int = 0
    """The time on the member's own clock, from its last message."""
    record: tuple[int, int] = (0, 0)
    """The version of the member's protection record."""
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    in_flight_bytes: int = 0

    def start(self, stream: int, common: int, flushed: int) -> None:
        """Start a stream after index `common`. The replica has flushed its own log up to `flushed`."""
        self.stream = stream
        self.sent = self.written = common
        self.flushed = min(common, flushed)
        self.in_flight.clear()
        self.in_flight_bytes = 0

    def stop(self) -> None:
        """End the stream. The replica's progress is unknown until it requests a new stream."""
        self.start(0, 0, 0)

    def identify(self, identity: str) -> None:
        """Record the identity of the member's disk. A new disk invalidates the stream and the lease."""
        if self.identity != identity:
            self.identity = identity
            self.lease_ns = LONG_AGO_NS
            self.stop()

    def sending(self, upto: int, size_bytes: int) -> None:
        """Note that the entries up to `upto` are being sent."""
        self.sent = upto
        self.in_flight.append((upto, size_bytes))
        self.in_flight_bytes += size_bytes

    def acknowledged(self, flushed: int, written: int) -> None:
        """Note the replica's acknowledgement."""
        self.flushed = max(self.flushed, min(flushed, self.sent))
        self.written = max(self.written, min(written, self.sent))
        while self.in_flight and self.in_flight[0][0] <= self.written:
            self.in_flight_bytes -= self.in_flight.popleft()[1]


@dataclass(frozen=True, slots=True)
class LogSender:
    """Sends the log and snapshots to the replicas of one epoch."""

    core: NodeCore
    epoch: int
    feeds: Mapping[str, Feed]

    def open_stream(self, peer: str, message: ms.Follow) -> None:
        """Start a stream where the replica's log diverges. If that point has been compacted, offer a snapshot."""
        core = self.core
        feed = self.feeds[peer]
        feed.identify(message.identity)
        feed.stop()
        common = core.log.common(ms.ranges_of(message.ranges))
        feed.common = common
        if common >= message.base and common >= core.log.base:
            feed.start(message.stream, common, message.flushed)
            core.send(peer, ms.Accept(epoch=self.epoch, stream=message.stream, common=common))
        elif index := core.snapshots.current:
            core.send(peer, ms.Install(epoch=self.epoch, stream=message.stream, index=index, common=common))
        else:
            core.snapshots.wanted = True  # there is no snapshot to offer yet

    def send_entries(self, peer: str, upto: int, *, current: bool) -> None:
        """Send the entries up to `upto`, subject to flow control.

        `current` is true if the primary is certain that its commit index is up to date.

        An asynchronous replica in the mode `hybrid` (a *third site*) receives only committed entries.
        """
        core = self.core
        feed = self.feeds[peer]
        limit = min(upto, core.commit) if core.settings.third_site(peer) else upto
        if feed.sent < core.log.base:  # the next entry is compacted away, so the replica needs the snapshot
            feed.stop()
        while feed.stream and feed.in_flight_bytes < core.settings.window_bytes and feed.sent < limit:
            frames = core.log.slice(feed.sent + 1, limit, core.settings.batch_bytes)
            prev = feed.sent
            epoch = core.log.epoch_at(feed.sent)
            assert epoch is not None, "the log knows the epoch of every entry"
            blob = b"".join(frames)
            echo = feed.clock if current else 0
            feed.sending(prev + len(frames), len(blob))
            append = ms.Append(
                epoch=self.epoch,
                stream=feed.stream,
                prev=prev,
                prev_epoch=epoch,
                commit=core.commit,
                echo=echo,
            )
            core.send(peer, append, blob)

    def send_part(self, asked: fx.ReadPart, data: bytes, end: bool) -> None:
        """Send a part of the snapshot. After the last part, also send the later entries up to `Feed.common`."""
        core = self.core
        peer = asked.to
        index = asked.index
        if core.log.base > index:
            return  # a newer snapshot has replaced this one, and the entries between them are gone
        part = ms.Part(epoch=self.epoch, stream=asked.stream, index=index, offset=asked.offset, end=end)
        core.send(peer, part, data)
        sent = index
        common = self.feeds[peer].common
        while end and sent < common:
            frames = core.log.slice(sent + 1, common, core.settings.batch_bytes)
            sent += len(frames)
            core.send(peer, ms.Rest(epoch=self.epoch, stream=asked.stream, index=index), b"".join(frames))


CATCH_UP_NS = 1_000_000_000
"""The time limit for one attempt to leave degraded mode, and the pause between attempts."""


class Protection:
    """Maintains the protection record during one epoch, and determines which entries may be acknowledged.

    `start` is the index of the epoch's first entry. `electorate` maps each voting member to the ID of its disk.

    `_holders` are the members that have stored the current version of the record. `_degraded` is the list of
    in-sync nodes that the primary has last reported, or None if it is not degraded.
    """

    def __init__(
        self, core: NodeCore, feeds: Mapping[str, Feed], term: BecomePrimary, start: int, now: int
    ) -> None:
        self._core = core
        self._feeds = feeds
        self._start = start
        self._holders: set[str] = set()
        self._epoch_recorded = False
        """Whether a record from this epoch has become stable."""
        self._degraded: tuple[str, ...] | None = None
        self._catch_up_until = 0
        """While the primary tries to leave degraded mode, the deadline of that attempt. Otherwise 0."""
        self._next_catch_up_ns = now
        self._seen_end = 0
        """Where the log ended at the previous heartbeat."""
        # The previous primary's record may have reached only a minority, so the new primary proposes it again.
        self.record = replace(term.record, epoch=term.epoch, seq=0)
        self.propose(now)

    @property
    def stable(self) -> bool:
        """Whether a quorum has stored the current record. Always true with manual failover."""
        if not self._core.settings.leased:
            return True
        return len(self._holders - {self.record.joining}) >= self.record.need

    def propose(self, now: int, **changes: Any) -> None:
        """Store the next version of the record, and ask the other members to store it."""
        core = self._core
        record = replace(self.record, seq=self.record.seq + 1, **changes)
        self.record = record
        self.electorate = {name: disk for name, disk in record.members.items() if name != record.joining}
        core.save(record=record)
        self._holders = {core.name} if core.may_vote else set()
        for peer in self._feeds:
            self.send_record(peer)
        self._act_if_stable(now)

    def send_record(self, peer: str) -> None:
        """Send the record to `peer` unless the peer already holds it."""
        record = self.record
        if self._feeds[peer].record < record.version:
            self._core.send(peer, ms.Propose(epoch=record.epoch, record=ms.record_to_json(record) or {}))

    def recorded(self, peer: str, message: ms.Recorded | ms.HeartbeatReply, now: int) -> None:
        """Note which version of the record `peer` has on its disk."""
        version = (message.record_epoch, message.record_seq)
        self._feeds[peer].record = version
        if version == self.record.version and self.record.members.get(peer) == message.identity:
            self._holders.add(peer)
            self._act_if_stable(now)

    def _act_if_stable(self, now: int) -> None:
        """If a quorum has stored the record, report a change of degraded mode and finish admitting a member."""
        if not self.stable:
            return
        self._epoch_recorded = True
        core = self._core
        in_sync = self.record.in_sync
        if in_sync is not None and core.name in in_sync and self._degraded != in_sync:
            self._degraded = in_sync
            core.report("degraded", now, epoch=self.record.epoch, in_sync=list(in_sync))
        elif in_sync is None and self._degraded is not None:
            self._degraded = None
            self._catch_up_until = 0
            core.report("restored", now, epoch=self.record.epoch)
        if self.record.joining in self._holders:  # a new member needs a copy of the record before it can vote
            self.propose(now, joining=None, need=majority(len(self.record.members)))

    def admit(self, now: int) -> None:
        """Add a node with a new disk to the members once it has caught up. Nodes are added one at a time."""
        if not self.stable:
            return
        core = self._core
        record = self.record
        for peer, feed in self._feeds.items():
            if record.joining not in (None, peer) or feed.identity in ("", record.members.get(peer)):
                continue
            caught_up = feed.stream != 0 and feed.flushed >= max(core.commit, self._start)
            if caught_up or peer not in core.settings.data:
                self.propose(now, members={**record.members, peer: feed.identity}, joining=peer)
                return

    def confirmed(self) -> dict[str, int]:
        """Return the last index that each replica has confirmed. Omit replicas that are not yet members."""
        record = self.record
        memory = self._core.settings.mode is Mode.SEMI_SYNC_MEMORY
        return {
            peer: feed.written if memory else feed.flushed
            for peer, feed in self._feeds.items()
            if feed.stream
            and record.members.get(peer) == feed.identity
            and (record.joining != peer or self.stable)
        }

    def fully_copied(self, confirmed: Mapping[str, int]) -> int:
        """Return the last log index that is stored on enough nodes for the replication mode."""
        core = self._core
        return protected_index(core.settings, core.name, core.flushed, confirmed)

    def acknowledgeable(self, full: int, confirmed: Mapping[str, int]) -> int:
        """Return the last index that may be acknowledged. `full` is the result of `fully_copied`."""
        if not self._epoch_recorded:
            return 0
        core = self._core
        in_sync = self._degraded
        if in_sync is None or in_sync != self.record.in_sync or not self.stable or self._catch_up_until:
            return full
        return max(full, degraded_index(in_sync, core.name, core.flushed, confirmed))

    def degrade_or_restore(self, overdue: int | None, now: int) -> None:
        """Enter degraded mode if an entry has timed out, or leave that mode once the replicas have caught up.

        `overdue` is the index of the first entry that has waited too long for its copies, or None.
        """
        core = self._core
        if not core.settings.degrade_after_ns:
            return
        if overdue is not None and overdue <= core.flushed:
            self._degrade(overdue, now)
        elif self.record.in_sync is not None and now >= self._next_catch_up_ns:
            self._restore(now)
        self._seen_end = core.log.last

    def _degrade(self, overdue: int, now: int) -> None:
        """Abandon an attempt to leave degraded mode, or else record the nodes that have the entry `overdue`."""
        in_sync = (
            self._core.name,
            *sorted(peer for peer, upto in self.confirmed().items() if upto >= overdue),
        )
        if self._catch_up_until and self.record.in_sync is not None:
            self._postpone_catch_up(now)
        elif self.record.in_sync != in_sync:
            self._postpone_catch_up(now)
            self.propose(now, in_sync=in_sync)

    def _restore(self, now: int) -> None:
        """Take the next step out of degraded mode: wait for all copies again, and then record that fact."""
        full = self.fully_copied(self.confirmed())
        if not self._catch_up_until:
            if full >= max(self._seen_end, self._start):
                self._catch_up_until = now + CATCH_UP_NS
        elif full >= self._core.commit and self.stable:
            self.propose(now, in_sync=None)
        elif now >= self._catch_up_until:
            self._postpone_catch_up(now)

    def _postpone_catch_up(self, now: int) -> None:
        self._catch_up_until = 0
        self._next_catch_up_ns = now + CATCH_UP_NS
