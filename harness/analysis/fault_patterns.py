"""Determines which `FaultPattern`s occurred in a run, so that a loss can be matched with a risky setting.

The patterns depend on the roles of the affected nodes. The primary at any time is the node that acknowledged the
latest write. Its *successor* after a fault is the node that acknowledged the next write, or else the final
primary.

For example, n1 acknowledges writes, n2 loses power at 2 s, n1 loses its power and its disk at 3 s, and n2
acknowledges writes from 5 s. That is a failover, before which a replica lost power. It is not a power cut of a
primary, because the cluster never depended on what n1 had flushed.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise

from msgspec.structs import replace
lazy import numpy as np

from harness.analysis import corruption
from harness.api.checker import RecordedRun
from harness.api.configuration import FaultPattern
from harness.api.injection import UNRELIABLE_DISK, Effect, Injection
from harness.history.operation import Operation
from harness.record.result import RootCause
from harness.verdict import Verdict
lazy from harness.history.columns import Ints

_ENDS_PROCESS = (Effect.KILLED, Effect.PARTLY_KILLED, Effect.MEMORY_LOST)
_STOPS_NODE = (*_ENDS_PROCESS, Effect.PAUSED)
_REINSTATES = (Effect.PROMOTED, Effect.SWITCHED_OVER, Effect.DISK_LOST)
"""After these effects, a former primary that leads again does not do so with stale data."""


def find(run: RecordedRun, causes: Sequence[RootCause], lost: int | None = None) -> tuple[FaultPattern, ...]:
    """Return the patterns that occurred. If the `causes` lost writes, ignore the faults after the last loss.

    `lost` is the number of lost writes, which shows whether the run's last ending lost any.
    """
    patterns = {FaultPattern.TORN_PAGE} if _has_torn_page(run, causes) else set()
    if lost:
        run = replace(run, injections=run.state.faults_until_loss(run.injections, lost))
    until_ns = max((cause.lost_ns for cause in causes if cause.lost_ns), default=math.inf)
    patterns.update(_Timeline(run).patterns(until_ns))
    return tuple(pattern for pattern in FaultPattern if pattern in patterns)


def _has_torn_page(run: RecordedRun, causes: Sequence[RootCause]) -> bool:
    """Return whether a run failed with corrupt files, and a power cut is the only fault that can explain them."""
    has_failed = any(cause.verdict is Verdict.FAILED for cause in causes)
    lost_power = any(injection.has_effect(Effect.MEMORY_LOST) for injection in run.injections)
    was_damaged = any(injection.has_effect(*UNRELIABLE_DISK) for injection in run.injections)
    return corruption.is_shown(run) and has_failed and lost_power and not was_damaged


class _Timeline:
    """The injections and the acknowledged writes of a run."""

    def __init__(self, run: RecordedRun) -> None:
        self._run = run
        self._injections = [injection for injection in run.injections if not injection.idle]
        self._columns = run.history.columns
        rows = np.flatnonzero(np.bincount(run.history.written(run.workload.writes).row))
        has_node = self._columns.node[rows].astype(np.bool_)
        self._writes = rows[self._columns.answered[rows] & has_node]
        """The rows of the acknowledged writes that name their node."""

    def patterns(self, until_ns: float) -> Iterator[FaultPattern]:
        """Yield each pattern of the injections up to a time, at least once."""
        for injection in self._injections:
            if injection.from_ns > until_ns:
                continue
            if injection.has_effect(Effect.DISK_FAILED):
                yield FaultPattern.DISK_ERROR
            if injection.has_effect(Effect.SWITCHED_OVER):
                yield FaultPattern.SWITCHOVER
            primary = self._primary_before(injection)
            if injection.has_effect(*_ENDS_PROCESS) and self._depends_on_restart(primary, injection):
                yield from _restart_patterns(injection)
            if primary and self._fails_over(primary, injection):
                yield from self._failover_patterns(primary, injection)

    def _failover_patterns(self, primary: str, injection: Injection) -> Iterator[FaultPattern]:
        """Yield the patterns of an injection after which the primary was replaced."""
        yield FaultPattern.FAILOVER
        if set(injection.targets) - {primary}:
            if injection.has_effect(Effect.SHUT_DOWN):
                yield FaultPattern.REPLICA_SHUTDOWN
            elif injection.has_effect(*_ENDS_PROCESS):
                yield FaultPattern.REPLICA_CRASH
            if injection.has_effect(Effect.MEMORY_LOST):
                yield FaultPattern.REPLICA_POWER_CUT
            if injection.has_effect(Effect.SLOWED, Effect.FLUSHES_STALLED):
                yield FaultPattern.SLOW_REPLICA
        later = self._writes_after(injection)
        unhealed = self._columns.at(
            later[self._columns.return_ns[later] <= (injection.healing_ns or math.inf)]
        )
        if any(self._had_no_replica(write) for write in unhealed if _is_during(write, injection)):
            yield FaultPattern.PRIMARY_ALONE
        resumed = any(old != primary == new for old, new in pairwise(self._primaries_after(injection)))
        reinstating = (other for other in self._injections if other.has_effect(*_REINSTATES))
        was_reinstated = any(
            primary in other.targets and other.from_ns > injection.from_ns for other in reinstating
        )
        if resumed and not was_reinstated:
            yield FaultPattern.STALE_PRIMARY

    def _primary_before(self, injection: Injection) -> str | None:
        earlier = self._writes[self._columns.return_ns[self._writes] < injection.from_ns]
        last_nodes: list[str] = self._columns.node[earlier[-1:]].tolist()
        return next(iter(last_nodes), injection.primary or self._run.state.startup.first_primary)

    def _writes_after(self, injection: Injection) -> Ints:
        return self._writes[
            self._columns.call_ns[self._writes] >= (injection.injected_ns or injection.from_ns)
        ]

    def _primaries_after(self, injection: Injection) -> Sequence[str]:
        """Return the nodes that acknowledged the later writes, in their order, and then the final primary."""
        nodes = self._columns.node[self._writes_after(injection)].tolist()
        return [node for node, _ in groupby((*nodes, self._run.final_primary)) if node]

    def _fails_over(self, primary: str, injection: Injection) -> bool:
        """Return whether the primary was replaced after the injection, other than by a switchover."""
        later = [other for other in self._injections if other.from_ns >= injection.from_ns]
        # A cluster that has lost its quorum may be restarted by promoting the same primary again.
        if any(other.has_effect(Effect.PROMOTED) and primary not in other.targets for other in later):
            return True
        planned = {
            node for other in later if other.has_effect(Effect.SWITCHED_OVER) for node in other.targets
        }
        return bool(set(self._primaries_after(injection)) - {primary, *planned})

    def _depends_on_restart(self, primary: str | None, injection: Injection) -> bool:
        """Return whether the injection ended all servers, or ended a primary that was its own successor."""
        if set(injection.targets) >= set(self._run.contract.nodes):
            return True
        if primary is None or primary not in injection.targets:
            return False
        successor = next(iter(self._primaries_after(injection)), primary)
        return successor == primary and not self._loses_disk(primary, injection)

    def _loses_disk(self, node: str, injection: Injection) -> bool:
        """Return whether the disk of a node was erased during the injection."""
        erasures = (other for other in self._injections if other.has_effect(Effect.DISK_LOST))
        until_ns = injection.until_ns or math.inf
        return any(
            node in other.targets and injection.from_ns <= other.from_ns <= until_ns for other in erasures
        )

    def _had_no_replica(self, write: Operation) -> bool:
        """Return whether each other node was down or unreachable throughout a write."""
        replicas = set(self._run.contract.nodes) - {write.node}
        for injection in self._injections:
            if not _is_during(write, injection):
                continue
            if injection.has_effect(*_STOPS_NODE):
                replicas -= set(injection.targets)
            for evidence in injection.injected:
                replicas -= {node for link in evidence.cut if write.node in link for node in link}
        return not replicas


def _is_during(write: Operation, injection: Injection) -> bool:
    if injection.injected_ns is None or write.call_ns < injection.injected_ns:
        return False
    return (write.return_ns or 0) <= (injection.healing_ns or math.inf)


def _restart_patterns(injection: Injection) -> Iterator[FaultPattern]:
    yield FaultPattern.SHUTDOWN if injection.has_effect(Effect.SHUT_DOWN) else FaultPattern.CRASH
    if injection.has_effect(Effect.MEMORY_LOST):
        yield FaultPattern.POWER_CUT
