"""Computes the statistics of a run: the number of writes, their latency, the outages, and the recovery time.

A *gap* is the time between two consecutive acknowledgements, or between the last one and the end of the clients. A
gap is an *outage* in either of two cases:

- It is *long* (see `OUTAGE_NS` and `OUTAGE_GAPS`), and either the clients were waiting during it, or it began
  within `OUTAGE_NS` of an injection and ended with an acknowledgement.
- It lasted at least `OUTAGE_NS`, a fault was active, and `OUTAGE_WRITES` or more writes that were invoked in it
  were never acknowledged.

The clients were waiting if a write was, or if they *hung*: their latest call, even a read, did not return for a
long time, and no other call began. Clients that pause on purpose have no such call. A call that never returned was
pending until the clients were stopped.

The recovery time (`rto`) is the length of the longest outage since the first fault. A *stretch* has the statistics
of the writes during one named injection. Clients have process ids from 0 upward, and the harness has negative
ones. The harness's writes can end a gap, but do not count toward the latency.
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace
lazy import numpy as np

from harness.api.injection import Injection
from harness.api.run_state import RunState
from harness.api.workload import DELETED, Workload
from harness.history.history import History
from harness.history.operation import FAIL, INFO, OK, OUTCOMES
from harness.record.result import P99_WRITES, Disturbance, InjectionStatistics, Latency, Outage, Timing
from harness.record.starvation import StarvationPeriod
from harness.text import fault_of
lazy from harness.history.columns import Columns, Ints, Mask, Written

OUTAGE_NS = 250_000_000
"""A gap between acknowledgements is an outage only if it lasts at least this long."""

OUTAGE_GAPS = 10
"""A gap must also be at least this many times as long as the median gap to count as an outage."""

OUTAGE_WRITES = 3
"""During a fault, a gap of `OUTAGE_NS` is also an outage if this many writes in it went unacknowledged."""

PARTS = 5
"""The writes of a stretch are divided into this many parts, whose latencies show how much the whole may vary."""

_LEAST_PART_WRITES = 5

_BUSY_SHARE = 1 / PARTS
"""A stretch is disturbed if the host was busy for more than this share of it. Less shows in the spread."""


class Statistics(Struct, frozen=True, kw_only=True):
    """The statistics of a run's writes. `by_clients` and `latency` cover only the clients' writes."""

    acknowledged: int
    deletes: int
    failed_operations: int
    unknown: int
    by_clients: int
    latency: Latency
    rto: float | None
    outages: tuple[Outage, ...]
    stretches: tuple[InjectionStatistics, ...]


def measure(
    history: History, workload: Workload, injections: Sequence[Injection], state: RunState | None = None
) -> Statistics:
    """Compute the statistics of a history."""
    columns = history.columns
    is_write, is_delete = _kinds(history.written(workload.writes), len(history))
    is_acknowledged = is_write & columns.answered & (columns.return_ns >= 0)
    by_client = columns.process >= 0
    # `calls_ns`, `returns_ns` and `degraded` have one element for each acknowledged write of a client.
    calls_ns = columns.call_ns[is_acknowledged & by_client]
    returns_ns = columns.return_ns[is_acknowledged & by_client]
    degraded = columns.degraded[is_acknowledged & by_client]
    unanswered_ns = columns.call_ns[is_write & by_client & ~is_acknowledged]
    # The harness sends its own writes to detect recovery. Ignore those that follow a forced promotion,
    # which is an injection with `compared` set.
    harness_returns_ns = columns.return_ns[is_acknowledged & ~by_client]
    for injection in injections:
        if injection.compared:
            harness_returns_ns = harness_returns_ns[harness_returns_ns < injection.from_ns]
    counts = np.bincount(columns.outcome[is_write], minlength=len(OUTCOMES)).tolist()
    activity = _ClientActivity(columns)

    def stretch(name: str, from_ns: int, until_ns: int) -> InjectionStatistics:
        tried = np.concatenate((calls_ns, unanswered_ns))
        answered = (calls_ns >= from_ns) & (returns_ns <= until_ns)
        spans_ns = returns_ns[answered] - calls_ns[answered]
        in_order_ns = spans_ns[np.argsort(calls_ns[answered], kind="stable")]
        parts = np.array_split(in_order_ns, PARTS) if len(spans_ns) >= PARTS * _LEAST_PART_WRITES else []
        return InjectionStatistics(
            injection=name,
            seconds=max(0, until_ns - from_ns) / 1e9,
            called=int(((tried >= from_ns) & (tried <= until_ns)).sum()),
            acknowledged=int(answered.sum()),
            degraded=int(degraded[answered].sum()),
            latency=_latency(spans_ns),
            parts=tuple(map(_latency, parts)),
        )

    clients_stopped_ns = activity.stopped_ns(state, harness_returns_ns)
    hangs = activity.hangs(clients_stopped_ns)

    def waited(begin_ns: int, end_ns: int, least_ns: int) -> bool:
        """Return whether the clients waited for a write, or hung, for `least_ns` of a gap."""
        by_ns = end_ns - least_ns
        slow = (calls_ns <= by_ns) & (returns_ns > begin_ns)
        refused = (unanswered_ns >= begin_ns) & (unanswered_ns <= by_ns)
        hung_ns = (min(until_ns, end_ns) - max(from_ns, begin_ns) for from_ns, until_ns in hangs)
        return bool(slow.any() or refused.any()) or max(hung_ns, default=0) >= least_ns

    acks_ns = np.sort(np.concatenate((returns_ns, harness_returns_ns)))
    faults = [
        fault for fault in injections if fault.injected_ns is not None and not (fault.idle or fault.compared)
    ]
    outages = tuple(_outages(acks_ns, np.sort(unanswered_ns), clients_stopped_ns, faults, waited))
    return Statistics(
        acknowledged=counts[OK],
        deletes=int((is_acknowledged & is_delete).sum()),
        failed_operations=counts[FAIL],
        unknown=counts[INFO],
        stretches=tuple(stretch(*span) for span in _spans(injections, state)),
        by_clients=len(returns_ns),
        latency=_latency(returns_ns - calls_ns),
        rto=_rto(outages, faults),
        outages=outages,
    )


def with_disturbances(
    timing: Timing, injections: Sequence[Injection], state: RunState, busy: Sequence[StarvationPeriod]
) -> Timing:
    """Note in each stretch what has raised its latency. `busy` has the periods in which the host was busy."""
    spans = {name: (from_ns, until_ns) for name, from_ns, until_ns in _spans(injections, state)}
    stretches = []
    for stretch in timing.stretches:
        from_ns, until_ns = spans[stretch.injection]
        overlaps_ns = (min(period.until_ns, until_ns) - max(period.from_ns, from_ns) for period in busy)
        busy_ns = sum(overlap_ns for overlap_ns in overlaps_ns if overlap_ns > 0)
        applies = {
            Disturbance.BUSY_HOST: busy_ns > _BUSY_SHARE * max(0, until_ns - from_ns),
            Disturbance.EMULATED: state.preparation.emulated,
        }
        stretches.append(replace(stretch, disturbances=tuple(kind for kind in applies if applies[kind])))
    return replace(timing, stretches=tuple(stretches))


def _kinds(written: Written, operations: int) -> tuple[Mask, Mask]:
    """Return which operations are writes, and which of these are deletes."""
    elements = np.bincount(written.row, minlength=operations)
    deletes = np.bincount(written.row[written.value == DELETED], minlength=operations)
    return elements > 0, (elements == 1) & (deletes == 1)


class _ClientActivity:
    """When the clients made calls of any kind, and which of the calls were slow."""

    def __init__(self, columns: Columns) -> None:
        by_client = columns.process >= 0
        self._calls_ns = columns.call_ns[by_client]
        returns_ns = columns.return_ns[by_client]
        is_slow = (returns_ns < 0) | (returns_ns - self._calls_ns >= OUTAGE_NS)
        self._slow = list(zip(self._calls_ns[is_slow].tolist(), returns_ns[is_slow].tolist(), strict=True))
        """The invocation and the return of each call that took at least `OUTAGE_NS`. -1 stands for no return."""
        self._last_client_ns = int(columns.end_ns[by_client].max(initial=0))
        self._last_ns = int(columns.end_ns.max(initial=0))

    def stopped_ns(self, state: RunState | None, harness_returns_ns: Ints) -> int:
        """Return when the last call of a client returned or was abandoned."""
        if all(return_ns >= 0 for _, return_ns in self._slow):
            return self._last_client_ns
        if state is not None and state.workload.stopped_ns is not None:
            return max(self._last_client_ns, state.workload.stopped_ns)
        # The harness tests recovery only after it has stopped the clients.
        later_ns = harness_returns_ns[harness_returns_ns > self._last_client_ns].tolist()
        return min(later_ns, default=self._last_ns)

    def hangs(self, stopped_ns: int) -> list[tuple[int, int]]:
        """Return the periods of at least `OUTAGE_NS` in which a call was pending and no later one had begun."""
        calls_ns = np.append(np.sort(self._calls_ns), stopped_ns)
        periods = []
        for call_ns, return_ns in self._slow:
            next_call_ns = int(calls_ns[np.searchsorted(calls_ns[:-1], call_ns, side="right")])
            until_ns = min(next_call_ns, stopped_ns if return_ns < 0 else return_ns)
            if until_ns - call_ns >= OUTAGE_NS:
                periods.append((call_ns, until_ns))
        return periods


def _spans(injections: Sequence[Injection], state: RunState | None) -> Iterator[tuple[str, int, int]]:
    """Yield the name of each named injection that took effect, and the period in which it was surely active."""
    if state is None or state.workload.stopped_ns is None:
        return
    last_by_name = {
        injection.name: injection for injection in injections if injection.name and injection.injection_proven
    }
    for name, injection in last_by_name.items():
        if injection.injected_ns is not None and injection.healing_ns is not None:
            yield name, injection.injected_ns, min(injection.healing_ns, state.workload.stopped_ns)


def _latency(spans_ns: Ints) -> Latency:
    if not len(spans_ns):
        return Latency()
    p50, p99 = np.quantile(spans_ns, (0.5, 0.99)) / 1e9
    return Latency(p50=float(p50), p99=float(p99) if len(spans_ns) >= P99_WRITES else None)


def _outages(
    acks_ns: Ints,
    unanswered_ns: Ints,
    clients_stopped_ns: int,
    faults: Sequence[Injection],
    waited: Callable[[int, int, int], bool],
) -> Iterator[Outage]:
    """Yield the long gaps between acknowledgements, and the gap after the last acknowledgement.

    `clients_stopped_ns` is the time at which the clients stopped. `unanswered_ns` contains the sorted invocation
    times of the unacknowledged writes. A gap that did not start with a fault may be just a pause in the workload,
    so it counts only if the clients `waited` during the gap.
    """
    gaps_ns = np.diff(acks_ns)
    shortest_ns = max(OUTAGE_NS, OUTAGE_GAPS * int(np.median(gaps_ns)) if len(gaps_ns) else 0)
    # Gap i lasts from `acks_ns[i]` to `ends_ns[i]`. Only its part before the clients stopped counts as its span.
    ends_ns = np.append(acks_ns[1:], clients_stopped_ns)
    spans_ns = np.minimum(ends_ns, clients_stopped_ns) - acks_ns
    refusals = np.searchsorted(unanswered_ns, ends_ns) - np.searchsorted(unanswered_ns, acks_ns)
    long = spans_ns >= shortest_ns
    refused = (spans_ns >= OUTAGE_NS) & (refusals >= OUTAGE_WRITES)
    for index in np.flatnonzero(long | refused):
        begin_ns = int(acks_ns[index])
        end_ns = int(ends_ns[index])
        ended = bool(index < len(gaps_ns))
        begun = (fault for fault in faults if fault.from_ns < end_ns)
        active = [fault for fault in begun if fault.until_ns is None or fault.until_ns > begin_ns]
        injected_ns = [fault.from_ns for fault in active if abs(fault.from_ns - begin_ns) <= OUTAGE_NS]
        stalled = long[index] and ((injected_ns and ended) or waited(begin_ns, end_ns, shortest_ns))
        if stalled or (refused[index] and active):
            from_ns = max(injected_ns, default=begin_ns)
            # A fault cannot have caused a gap that was already long when the fault began.
            causes = [fault for fault in active if fault.from_ns <= begin_ns + shortest_ns]
            names = (fault_of(fault.fault, fault.targets) for fault in causes)
            seconds = (end_ns - from_ns) / 1e9
            yield Outage(from_ns=from_ns, seconds=seconds, faults=tuple(dict.fromkeys(names)), ended=ended)


def _rto(outages: Sequence[Outage], faults: Sequence[Injection]) -> float | None:
    """Return the length of the longest outage since the first fault, or None if any such outage never ended.

    Outages after healing count too, because a system may not replace its primary until the fault is healed.
    """
    since_first_fault = [
        outage
        for outage in outages
        if outage.faults or any(fault.from_ns < outage.from_ns + outage.seconds * 1e9 for fault in faults)
    ]
    if not all(outage.ended for outage in since_first_fault):
        return None
    return max((outage.seconds for outage in since_first_fault), default=None)
