"""One direction of a connection.

Bytes arrive once and in order, even if the network loses or duplicates packets.

As in TCP, the first lost segment is retransmitted after a time-out, and the others follow once it has arrived.
There is no fast retransmit and no window.
"""

from bisect import insort
from collections import deque
from collections.abc import Callable
from typing import Any

from msgspec import Struct

from nodes.links import PacketLink
from nodes.simulated.scheduler import Scheduler

RETRANSMIT_NS = 200_000_000
"""The first retransmission time-out. It doubles with each attempt."""

MAX_RETRANSMIT_NS = 3_000_000_000
HEADER_BYTES = 60


class Station:
    """A machine, or the clients' host, on the network. Without power, a station does not answer."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.powered = True


def send_packet(
    scheduler: Scheduler, link: PacketLink, to: Station, then: Callable[[], None], *, probe: bool = False
) -> None:
    """Send a small packet without retransmission. Call `then` for each copy that arrives."""

    def arrive() -> None:
        if link.clogs:
            link.when_open(arrive, probe=probe)
        elif link.cuts:
            link.drop(probe=probe)
        elif to.powered:
            then()

    for at_ns in link.arrivals(scheduler.time_ns(), HEADER_BYTES, probe=probe):
        scheduler.at_ns(at_ns, arrive)


class _Segment(Struct, eq=False):
    """A segment in flight. Its `action` runs at the receiver after those of all earlier segments."""

    number: int
    action: Callable[..., None]
    args: tuple[Any, ...]
    size: int
    arrived: bool = False
    resent: bool = False


class Pipe:
    """The segments on their way to the station `to`. `unread` counts their bytes."""

    def __init__(self, scheduler: Scheduler, link: PacketLink, to: Station) -> None:
        self._scheduler = scheduler
        self._link = link
        self._to = to
        self._queue: deque[_Segment] = deque()
        self._missing: list[_Segment] = []
        self._sent = 0
        self._tries = 0
        self._timer_set = False
        self._dead = False
        self.unread = 0

    def send(self, action: Callable[..., None], *args: Any, size: int = 0) -> None:
        """Send a segment that runs `action` at the receiver."""
        self._sent += 1
        self.unread += size
        segment = _Segment(self._sent, action, args, size)
        self._queue.append(segment)
        self._transmit(segment)

    def forget(self) -> None:
        """Stop retransmitting, because the sender has lost power."""
        self._dead = True
        self._missing.clear()

    def _transmit(self, segment: _Segment) -> None:
        scheduler = self._scheduler
        times = self._link.arrivals(scheduler.time_ns(), segment.size + HEADER_BYTES)
        for at_ns in times:
            scheduler.at_ns(at_ns, self._arrive, segment)
        if not times:
            self._miss(segment)

    def _arrive(self, segment: _Segment) -> None:
        link = self._link
        if segment.arrived:
            return
        if link.clogs:
            link.when_open(lambda: self._scheduler.run_as(self._scheduler.owner, self._arrive, segment))
        elif link.cuts:
            link.drop()
            self._miss(segment)
        elif not self._to.powered:
            self._miss(segment)
        else:
            segment.arrived = True
            if segment.resent:
                self._send_rest()
            queue = self._queue
            while queue and queue[0].arrived:
                first = queue.popleft()
                self.unread -= first.size
                first.action(*first.args)

    def _miss(self, segment: _Segment) -> None:
        """Queue a lost segment for retransmission."""
        if self._dead or segment in self._missing:
            return
        insort(self._missing, segment, key=lambda each: each.number)
        if not self._timer_set:
            self._timer_set = True
            wait_ns = min(RETRANSMIT_NS << self._tries, MAX_RETRANSMIT_NS)
            self._scheduler.at_ns(self._scheduler.time_ns() + wait_ns, self._retransmit)

    def _retransmit(self) -> None:
        """Retransmit the first missing segment."""
        self._timer_set = False
        self._missing = [segment for segment in self._missing if not segment.arrived]
        if self._missing:
            self._tries = min(self._tries + 1, 10)
            segment = self._missing.pop(0)
            segment.resent = True
            self._transmit(segment)

    def _send_rest(self) -> None:
        """Retransmit all other missing segments, now that one has arrived."""
        self._tries = 0
        missing, self._missing = self._missing, []
        for other in missing:
            other.resent = True
            self._transmit(other)
