"""Derives status samples from the nodes' reports, which are more exact than samples and exist in simulations."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from heapq import merge

from harness.api import events
from harness.api.observer import StatusSample
from harness.api.system import Role


def samples(
    reported: Sequence[events.NodeEvent], holders: Sequence[str], ticks_ns: range
) -> Iterator[StatusSample]:
    """Yield a sample of every node at each tick, and one whenever a node's role or epoch changes.

    A node that is not among the `holders` of data is a witness.
    """
    logs = _Logs(holders)
    both: tuple[Sequence[events.NodeEvent | int], ...] = (reported, ticks_ns)
    for each in merge(*both, key=lambda each: each if isinstance(each, int) else each.at_ns):
        if isinstance(each, int):
            yield from (logs.sample(each, node) for node in logs.states)
        elif logs.apply(each):
            yield logs.sample(each.at_ns, each.node)


class _Logs:
    """Follows the role of each node, and how much of the newest primary's log the node has."""

    def __init__(self, holders: Sequence[str]) -> None:
        self.states: dict[str, tuple[Role, int, bool]] = {}
        self._ends = dict.fromkeys(holders, 0)
        self._applied: dict[str, int] = {}
        """Only for nodes that report it. The others are taken to apply what they store."""
        self._epoch = self._inherited = 0
        self._written: list[tuple[int, int]] = []
        """Offsets of the newest primary's log, each with the time at which a node first had it."""

    def apply(self, event: events.NodeEvent) -> bool:
        """Take an event into account, and return whether it changed the node's state."""
        follower = Role.REPLICA if event.node in self._ends else Role.WITNESS
        before = self.states.get(event.node)
        role, epoch, degraded = before or (follower, 0, False)
        match event:
            case events.Stored():
                epoch = max(epoch, event.epoch)
                self._reach(event, event.epoch, max(event.last, self._ends.get(event.node, 0)))
            case events.Applied():
                self._applied[event.node] = event.offset
            case events.Started():
                self._applied.pop(event.node, None)
                role, epoch, degraded = follower, event.log_epoch, False
                self._reach(event, event.log_epoch, event.log_offset)
            case events.Truncated():
                epoch = event.follows or epoch
                self._reach(event, event.epoch, event.first - 1)
            case events.Elected():
                role, epoch = Role.PRIMARY, event.epoch
                self._epoch, self._inherited = event.epoch, event.log_offset
                self._ends = {node: min(end, event.log_offset) for node, end in self._ends.items()}
                del self._written[self._after(event.log_offset) :]
            case events.SteppedDown():
                role, degraded = follower, False
            case events.Degraded() | events.Restored():
                degraded = isinstance(event, events.Degraded)
        self.states[event.node] = (role, epoch, degraded)
        return self.states[event.node] != before

    def sample(self, at_ns: int, node: str) -> StatusSample:
        """Return a node's state. The lag runs from the first entry that the node lacks to the newest entry.

        A node also lacks the entries that it has stored but not applied, once another node has applied them.
        """
        (role, epoch, degraded), lag_s = self.states[node], None
        if role is Role.REPLICA:
            end, furthest = self._ends[node], max(self._applied.values(), default=0)
            if (applied := self._applied.get(node, furthest)) < furthest:
                end = min(end, applied)
            written, lacking = self._written, self._after(end)
            lag_s = (written[-1][1] - written[lacking][1]) / 1e9 if lacking < len(written) else 0.0
        return StatusSample(at_ns=at_ns, node=node, role=role, epoch=epoch, lag_s=lag_s, degraded=degraded)

    def _reach(self, event: events.NodeEvent, epoch: int, offset: int) -> None:
        if event.node in self._ends:
            end = self._ends[event.node] = offset if epoch >= self._epoch else min(offset, self._inherited)
            if not self._written or end > self._written[-1][0]:
                self._written.append((end, event.at_ns))

    def _after(self, offset: int) -> int:
        return bisect_right(self._written, offset, key=lambda written: written[0])
