"""Indexes the node events of a run, which are the nodes' own reports of what they stored, truncated and so on.

A server process emits an event before it tells anyone else what it did, and the harness receives these events in
order. So at the time of any event, the process had stored only the entries that it had already reported.
"""

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence

import numpy as np

from harness.api.checker import Degraded, Medium, NodeEvent, Started, Stored, Truncated
from harness.history.columns import Ints, Mask

NEVER = (1 << 62) - 1
"""The time of an event that was not reported."""


class NodeEventIndex:
    """The node events of a run, indexed by node. `events` must be sorted by time.

    The position of an event is its index in `events`. Positions also order events that have the same timestamp.
    """

    def __init__(self, events: Sequence[NodeEvent]) -> None:
        self._all_ns = [event.at_ns for event in events]
        self._stored: dict[tuple[str, Medium, int], list[Stored]] = defaultdict(list)
        self._positions: dict[tuple[str, Medium, int], array[int]] = defaultdict(lambda: array("q"))
        self.truncations: dict[str, list[tuple[int, Truncated]]] = defaultdict(list)
        """The truncations of each node, each with its position."""
        self.starts: dict[str, list[Started]] = defaultdict(list)
        """The starts of each node's process."""
        self._times: dict[str, list[int]] = defaultdict(list)
        self._start_indexes: dict[str, list[int]] = defaultdict(list)
        self._degraded: dict[tuple[str, int], list[Degraded]] = defaultdict(list)
        for position, event in enumerate(events):
            times = self._times[event.node]
            times.append(event.at_ns)
            if isinstance(event, Stored):
                self._stored[event.node, event.medium, event.epoch].append(event)
                self._positions[event.node, event.medium, event.epoch].append(position)
            elif isinstance(event, Started):
                self.starts[event.node].append(event)
                self._start_indexes[event.node].append(len(times) - 1)
            elif isinstance(event, Truncated):
                self.truncations[event.node].append((position, event))
            elif isinstance(event, Degraded):
                self._degraded[event.node, event.epoch].append(event)
        self.nodes = tuple(sorted(self._times))
        """The nodes that reported anything."""

    def epochs(self, node: str, medium: Medium) -> tuple[int, ...]:
        """Return the epochs of the entries that the node reported on `medium`, in ascending order."""
        return tuple(sorted(epoch for name, kind, epoch in self._stored if (name, kind) == (node, medium)))

    def position(self, time_ns: int) -> int:
        """Return the position of the last event at or before `time_ns`, or -1 if there is none."""
        return bisect_right(self._all_ns, time_ns) - 1

    def degraded_states(
        self, node: str | None, epoch: int | None, *, from_ns: int, until_ns: int
    ) -> tuple[tuple[str, ...], ...]:
        """Return the sets of in-sync replicas from the `Degraded` events that apply to an interval."""
        if node is None or epoch is None:
            return ()
        log = self._degraded.get((node, epoch), [])
        begin = bisect_right(log, from_ns, key=lambda event: event.at_ns)
        end = bisect_right(log, until_ns, key=lambda event: event.at_ns)
        return tuple(event.in_sync for event in log[max(0, begin - 1) : end])

    def degraded_by(self, time_ns: int) -> bool:
        """Return whether any primary had reported by `time_ns` that it ran with fewer copies than usual."""
        return any(log[0].at_ns <= time_ns for log in self._degraded.values())

    def when_stored(self, node: str, medium: Medium, epoch: int | None, offset: int | None) -> int | None:
        """Return when the node first reported an entry on `medium`, or None if it never did. O(events)."""
        if epoch is None or offset is None:
            return None
        stored = self._stored.get((node, medium, epoch), ())
        return next((event.at_ns for event in stored if event.first <= offset <= event.last), None)

    def first_stored(
        self, node: str, medium: Medium, epoch: int, offsets: Ints, *, after: int = -1, until: int = NEVER
    ) -> Ints:
        """Return when the node first reported each entry of `epoch` on `medium`, or NEVER if it never did.

        `offsets` must be sorted. Only events with after < position <= until are considered.
        """
        first_ns = np.full(len(offsets), NEVER, dtype=np.int64)
        log = node, medium, epoch
        positions = self._positions.get(log, ())
        events = self._stored.get(log, [])[bisect_right(positions, after) : bisect_right(positions, until)]
        if events and len(offsets):
            begins = np.searchsorted(offsets, [event.first for event in events], side="left").tolist()
            ends = np.searchsorted(offsets, [event.last for event in events], side="right").tolist()
            for event, begin, end in zip(reversed(events), reversed(begins), reversed(ends), strict=True):
                first_ns[begin:end] = event.at_ns
        return first_ns

    def silent_since(self, node: str, times_ns: Ints) -> Mask:
        """Return, for each time, whether some of the node's events up to that time may be missing.

        The events are known to be complete only if the same process emitted a later event.
        """
        at_ns = np.array(self._times.get(node, ()), dtype=np.int64)
        # Events may be missing before each start of a process, and after the last event.
        gap_before = np.zeros(len(at_ns) + 1, dtype=np.bool_)
        gap_before[[*self._start_indexes.get(node, ()), -1]] = True
        silent: Mask = gap_before[np.searchsorted(at_ns, times_ns, side="right")]
        return silent
