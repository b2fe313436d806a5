"""The primary's side of replication: how far each replica is, and which entries or snapshot it gets next."""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.core import NodeCore

LONG_AGO_NS = -1 << 62


@dataclass(slots=True)
class Feed:
    """The primary's view of one other member. While `stream` is 0, the member gets no entries.

    `common` is the last entry that both logs shared when the member last asked for a stream. `flushed` and
    `written` are what the member has acknowledged in this stream. `lease_ns` is when the primary sent the newest
    heartbeat that the member answered. `clock` is the member's own time in its last message. `record` is the
    version of the member's protection record.
    """

    identity: str = ""
    stream: int = 0
    common: int = 0
    sent: int = 0
    flushed: int = 0
    written: int = 0
    lease_ns: int = LONG_AGO_NS
    clock: int = 0
    record: tuple[int, int] = (0, 0)
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    in_flight_bytes: int = 0

    def start(self, stream: int, common: int, flushed: int) -> None:
        """Start a stream after `common`. The replica has flushed its own log up to `flushed`."""
        self.stream = stream
        self.sent = self.written = common
        self.flushed = min(common, flushed)
        self.in_flight.clear()
        self.in_flight_bytes = 0

    def stop(self) -> None:
        """End the stream. The replica's progress is unknown until the replica asks again."""
        self.start(0, 0, 0)

    def identify(self, identity: str) -> None:
        """Note the identity of the member's disk. A new disk voids the stream and the lease."""
        if self.identity != identity:
            self.identity, self.lease_ns = identity, LONG_AGO_NS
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
        """Start a stream where the two logs diverge. If that point is compacted away, offer the snapshot."""
        core, feed = self.core, self.feeds[peer]
        feed.identify(message.identity)
        feed.stop()
        common = feed.common = core.log.common(ms.ranges_of(message.ranges))
        if common >= message.base and common >= core.log.base:
            feed.start(message.stream, common, message.flushed)
            core.send(peer, ms.Accept(epoch=self.epoch, stream=message.stream, common=common))
        elif index := core.snapshots.current:
            core.send(peer, ms.Install(epoch=self.epoch, stream=message.stream, index=index, common=common))
        else:
            core.snapshots.wanted = True  # the replica asks again soon

    def send_entries(self, peer: str, upto: int, *, current: bool) -> None:
        """Send the entries up to `upto`, as far as the window allows. For `current`, see `Primary.is_current`."""
        core, feed = self.core, self.feeds[peer]
        limit = min(upto, core.commit) if core.settings.third_site(peer) else upto
        if feed.sent < core.log.base:  # the next entry is compacted away, so the replica needs the snapshot
            feed.stop()
        while feed.stream and feed.in_flight_bytes < core.settings.window_bytes and feed.sent < limit:
            frames = core.log.slice(feed.sent + 1, limit, core.settings.batch_bytes)
            prev, epoch = feed.sent, core.log.epoch_at(feed.sent)
            assert epoch is not None, "the log knows the epoch of every entry"
            blob, echo = b"".join(frames), feed.clock if current else 0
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
        """Send a part of the snapshot. After the last part, send the later entries that both logs share."""
        core, peer, index = self.core, asked.to, asked.index
        if core.log.base > index:
            return  # a newer snapshot has replaced this one, and the entries between them are gone
        part = ms.Part(epoch=self.epoch, stream=asked.stream, index=index, offset=asked.offset, end=end)
        core.send(peer, part, data)
        sent, common = index, self.feeds[peer].common
        while end and sent < common:
            frames = core.log.slice(sent + 1, common, core.settings.batch_bytes)
            sent += len(frames)
            core.send(peer, ms.Rest(epoch=self.epoch, stream=asked.stream, index=index), b"".join(frames))
