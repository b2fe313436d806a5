"""Computes the coverage of a run, which guides fuzzing toward cluster states that it has not yet seen.

Coverage is a set of strings called *features*. Most features have three parts: an event that a node reported (such
as an election), the approximate state of the cluster, and the active faults. There is also a feature for each pair
of fault types that were active at the same time.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import permutations

from harness.api.events import (
    Applied,
    Damaged,
    Degraded,
    Elected,
    NodeEvent,
    Restored,
    Started,
    SteppedDown,
    Stored,
    Truncated,
    Waiting,
)
from harness.api.injection import Injection
from harness.scenario.generated.fault_plans import overlap

_MANY = 4
_NUMBERED = re.compile(r"\w*\d\w*")


class _Cluster:
    """The state of the cluster, reconstructed from the events that its nodes have reported so far."""

    def __init__(self) -> None:
        self._ends: dict[str, tuple[int, int]] = {}
        self._epochs: set[int] = set()
        self._primaries: set[str] = set()
        self._degraded = False

    def record_stored(self, event: Stored) -> None:
        end = (event.epoch, event.last)
        if end > self._ends.get(event.node, (0, 0)):
            self._ends[event.node] = end

    def apply(self, event: NodeEvent) -> str:
        """Update the state, and return a description of the event."""
        match event:
            case Elected(node=node, epoch=epoch, cause=cause, heard=heard):
                rivals = len(self._primaries - {node})
                self._epochs.add(epoch)
                self._primaries.add(node)
                return f"elected by {cause}, {len(heard)} logs, {rivals} rivals, {self._rank(node)}"
            case SteppedDown(node=node):
                self._primaries.discard(node)
                return f"stepped down, {self._rank(node)}"
            case Truncated(node=node, first=first, last=last):
                self._ends[node] = min(self._ends.get(node, (0, 0)), (event.epoch, first - 1))
                return f"cut {_rough(last - first + 1)}"
            case Started(node=node, log_epoch=epoch, log_offset=last):
                known = self._ends.get(node, (0, 0))
                self._primaries.discard(node)
                self._ends[node] = (epoch, last)
                lost = "shorter" if (epoch, last) < known else "whole"
                return f"started {'blank' if not last else lost}, {self._rank(node)}"
            case Degraded(in_sync=in_sync):
                self._degraded = True
                return f"degraded to {len(in_sync)}"
            case Restored():
                self._degraded = False
                return "restored"
            case Waiting(reason=reason):
                return f"waits, {_NUMBERED.sub('#', reason.removeprefix('waits '))}"
            case Damaged():
                return "damaged"
        return type(event).__name__.lower()

    def describe(self) -> str:
        ends = sorted(self._ends.values(), reverse=True)
        epochs = len({epoch for epoch, _ in ends})
        behind = _rough(ends[0][1] - ends[-1][1]) if ends else "0"
        state = f"{min(len(self._epochs), _MANY)} epochs, logs of {epochs} behind by {behind}"
        return state + (", degraded" if self._degraded else "")

    def _rank(self, node: str) -> str:
        mine = self._ends.get(node, (0, 0))
        longer = sum(end > mine for name, end in self._ends.items() if name != node)
        return f"behind {longer}" if longer else "longest"


def features(events: Iterable[NodeEvent], injections: Sequence[Injection]) -> tuple[str, ...]:
    """Return the sorted features of a run. `events` must be sorted by time."""
    cluster = _Cluster()
    injections = [each for each in injections if not each.never_injected]
    found = set(_overlaps(injections))
    for event in events:
        if isinstance(event, Stored):
            cluster.record_stored(event)
        elif not isinstance(event, Applied):
            before, kind = cluster.describe(), cluster.apply(event)
            active = (
                "+".join(sorted({e.fault for e in injections if _is_active(e, event.at_ns)})) or "nothing"
            )
            found.add(f"{kind}; {before}; during {active}")
    return tuple(sorted(found))


def _overlaps(injections: Sequence[Injection]) -> Iterator[str]:
    for one, later in permutations((each for each in injections if each.injection_proven), 2):
        if one.fault != later.fault and (one.injected_ns or 0) <= (later.injected_ns or 0) < (
            one.healing_ns or 0
        ):
            yield from (overlap(one.fault, later.fault, a == b) for a in one.targets for b in later.targets)


def _is_active(injection: Injection, at_ns: int) -> bool:
    return injection.from_ns <= at_ns and (injection.until_ns is None or at_ns <= injection.until_ns)


def _rough(count: int) -> str:
    return "0" if count <= 0 else "1" if count == 1 else "few" if count < 10 else "many"
