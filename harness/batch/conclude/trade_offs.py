"""Compares the replication modes of a batch: whether each kept its guarantee, what it costs, and what it lost.

The scenario `latency` supplies the latencies, because those of the other scenarios depend more on the load of the
host than on the mode. Two values of lost writes come from `primary-destroyed` and `flush-pending`, without those
that only the final power cut lost. The worst loss may come from any scenario.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.batch.conclude import noise
from harness.batch.conclude.mode_names import ModeNames
from harness.batch.record.known_findings import KnownFinding
from harness.batch.record.records import JournalEntry, state_of
from harness.batch.record.test_case import Kind
from harness.record.batch_result import MeasuredValue, ModeResult, TestCaseResult, TestCaseState, TradeOff
from harness.record.result import InjectionStatistics
from harness.scenario.builtin import latency
from harness.scenario.builtin.fault_scenarios import FLUSH_PENDING, MEASUREMENTS, PRIMARY_DESTROYED
from harness.text import milliseconds, plural
from harness.verdict import Verdict

FEWEST_WRITES = 5
"""The minimum number of attempted writes for which a median latency is reported."""

RunsByMode = Mapping[str, Sequence[JournalEntry]]


def group_by_mode(runs: Sequence[JournalEntry]) -> RunsByMode:
    """Group runs under names such as "sync". If there are several systems or backends, the names include them."""
    names = ModeNames(run.test_case for run in runs)
    by_mode = defaultdict(list)
    for run in runs:
        by_mode[names.of(run.test_case, run.summary.mode)].append(run)
    return by_mode


def results_of_modes(by_mode: RunsByMode, known: Sequence[KnownFinding]) -> Iterator[ModeResult]:
    """Yield the result of each mode of which a run was made."""
    for mode, runs in by_mode.items():
        if made := [run for run in runs if state_of([run], known).ran]:
            lost = sum(run.summary.lost or 0 for run in runs)
            has_clusters = not all(run.kind is Kind.PROTOCOL for run in runs)
            had_faults = any(run.kind not in (Kind.PROTOCOL, Kind.MEASUREMENT) for run in made)
            only_measured = has_clusters and not had_faults
            yield ModeResult(mode=mode, state=state_of(made, known), lost=lost, only_measured=only_measured)


def compare(by_mode: RunsByMode, test_cases: Sequence[TestCaseResult]) -> Iterator[TradeOff]:
    """Yield the trade-off of each mode of which a run was checked, and note which latencies are alike."""
    measured = list(_measure(by_mode, test_cases))
    for trade_off in measured:
        others = [other for other in measured if other is not trade_off]
        yield replace(
            trade_off,
            latency=_with_alike(trade_off.latency, {other.mode: other.latency for other in others}),
            p99=_with_alike(trade_off.p99, {other.mode: other.p99 for other in others}),
            with_slow_replica=_against_healthy(trade_off.with_slow_replica, trade_off.latency),
            with_dead_replica=_against_healthy(trade_off.with_dead_replica, trade_off.latency),
        )


def _with_alike(
    value: MeasuredValue | None, others: Mapping[str, MeasuredValue | None]
) -> MeasuredValue | None:
    if value is None:
        return None
    return replace(value, alike=tuple(mode for mode, other in others.items() if _are_alike(value, other)))


def _against_healthy(value: MeasuredValue | None, healthy: MeasuredValue | None) -> MeasuredValue | None:
    if value is None or value.number is None:
        return value
    # A median above the healthy range counts even if it is noisy, because the fault may as well be the cause.
    spread = value.spread and (value.number, value.spread[1])
    return replace(value, as_healthy=_are_alike(replace(value, spread=spread, disturbances=()), healthy))


def _are_alike(value: MeasuredValue, other: MeasuredValue | None) -> bool:
    if other is None or value.number is None or other.number is None:
        return False
    return not noise.latencies_differ(value, other)


def _measure(by_mode: RunsByMode, test_cases: Sequence[TestCaseResult]) -> Iterator[TradeOff]:
    """Yield the values of each mode.

    If a mode ran in the matrix, its other scenarios count only for the worst loss, because they may have other
    settings.
    """
    by_name = {case.name: case for case in test_cases}
    for mode, all_runs in by_mode.items():
        cluster_runs = [run for run in all_runs if run.kind is not Kind.PROTOCOL]
        runs = [run for run in cluster_runs if run.kind.in_matrix] or cluster_runs
        if not any(run.summary.acknowledged for run in runs):
            continue
        by_scenario = {run.test_case.row: by_name[run.test_case.name] for run in runs}
        timed = by_scenario.get(latency.LATENCY)
        with_faults = [run for run in runs if run.kind is not Kind.MEASUREMENT]
        had_faults = any(run.kind is not Kind.MEASUREMENT for run in cluster_runs)
        yield TradeOff(
            mode=mode,
            guarantee=_guarantee(runs),
            mode_settings=runs[0].summary.mode_settings,
            round_trip_ms=_round_trip_ms(runs),
            latency=_latency(timed, latency.HEALTHY, _median),
            p99=_latency(timed, latency.HEALTHY, _p99),
            with_slow_replica=_latency(timed, latency.SLOW, _median),
            with_dead_replica=_latency(timed, latency.DEAD, _median),
            lost_with_primary=_loss(by_scenario.get(PRIMARY_DESTROYED), runs),
            lost_with_power=_loss(by_scenario.get(FLUSH_PENDING), runs),
            worst_loss=_worst_loss(cluster_runs, by_name) if had_faults else None,
            rto=_rto(with_faults),
        )


def _guarantee(runs: Sequence[JournalEntry]) -> str:
    """Return the guarantee of the first run. Outside the matrix, all runs must have the same one."""
    stated = (run.summary.guarantees for run in runs if run.summary.acknowledged)
    first, *others = dict.fromkeys(guarantees.required_copies if guarantees else "" for guarantees in stated)
    return first if runs[0].kind.in_matrix or not others else ""


def _round_trip_ms(runs: Sequence[JournalEntry]) -> float:
    chosen = (run.notes.round_trip_ms for run in runs if run.notes)
    return next(filter(None, chosen), latency.ROUND_TRIP_MS)


def _latency(
    test_case: TestCaseResult | None,
    step: str,
    measure: Callable[[InjectionStatistics, str], MeasuredValue],
) -> MeasuredValue | None:
    """Return what `measure` says about the writes during a step, unless the run has not measured them."""
    if test_case is None:
        return None
    run = test_case.example
    if run is None or test_case.state.verdict is not Verdict.PASSED:
        return _without_result(test_case)
    if run.failovers:
        return _not_measured(test_case.name, "a failover disturbed the run")
    period = next((period for period in run.timing.stretches if period.injection == step), None)
    if period is None or period.called < FEWEST_WRITES:
        return _not_measured(test_case.name, "too few writes were attempted")
    value = measure(period, test_case.name)
    if period.degraded:
        detail = f"{value.detail}, {period.degraded} with too few copies"
        value = replace(value, text=f"{value.text}, degraded", detail=detail)
    return value if value.number is None else replace(value, disturbances=period.disturbances)


def _median(period: InjectionStatistics, test_case: str) -> MeasuredValue:
    """Return the median latency, or that the writes did not continue."""
    if 2 * period.acknowledged < period.called:  # most writes got no answer, so the median is unknown
        # Only the period with a dead replica outlasts all timeouts. In the others, the writes may just be slow.
        without_answer = "writes stop" if period.injection == latency.DEAD else "none in time"
        share = f"{period.acknowledged:,} of {period.called:,}" if period.acknowledged else "no"
        return MeasuredValue(
            text="few in time" if period.acknowledged else without_answer,
            detail=f"{share} writes were acknowledged in {period.seconds:.1f} s",
            test_case=test_case,
        )
    return _quantile(period, [period.latency.p50, *(part.p50 for part in period.parts)], test_case)


def _p99(period: InjectionStatistics, test_case: str) -> MeasuredValue:
    """Return the 99th percentile, if each part of the period has enough writes for one."""
    # Each client may have had one write in progress when the period ended.
    if period.called - period.acknowledged > period.called / 100 + latency.CLIENTS:
        return _not_measured(test_case, "over 1% of the writes were not acknowledged")
    quantiles_s = [period.latency.p99, *(part.p99 for part in period.parts)]
    if _spread(quantiles_s) is None:
        return _not_measured(test_case, f"only {plural(period.acknowledged, 'write')}")
    return _quantile(period, quantiles_s, test_case)


def _quantile(
    period: InjectionStatistics, quantiles_s: Sequence[float | None], test_case: str
) -> MeasuredValue:
    """`quantiles_s` has the quantile of the whole period, followed by that of each part."""
    return MeasuredValue(
        text=milliseconds(quantiles_s[0]),
        detail=plural(period.acknowledged, "write"),
        number=quantiles_s[0],
        spread=_spread(quantiles_s),
        test_case=test_case,
    )


def _spread(latencies_s: Sequence[float | None]) -> tuple[float, float] | None:
    """Return the range of the latencies of a period and its parts, unless it has no parts or one is unknown."""
    known_s = [latency_s for latency_s in latencies_s if latency_s is not None]
    return (min(known_s), max(known_s)) if 1 < len(known_s) == len(latencies_s) else None


def _loss(test_case: TestCaseResult | None, runs: Sequence[JournalEntry]) -> MeasuredValue | None:
    """Return the lost writes of all its runs. Only a test case that passed can show that nothing was lost."""
    if test_case is None:
        return None
    totals = test_case.totals
    lost_nothing = totals.looked_for and test_case.state.verdict is Verdict.PASSED
    lost = totals.lost - totals.lost_in_final_cut
    if not (lost or lost_nothing):
        return _without_result(test_case)
    rpos = (run.summary.rpo_in_steps for run in runs if run.test_case.name == test_case.name)
    return MeasuredValue(
        text=f"{lost:,} lost" if lost else "none lost",
        detail=f"of {totals.looked_for:,} writes",
        number=lost,
        rpo=max((rpo for rpo in rpos if rpo and rpo.operations), key=lambda rpo: rpo.seconds, default=None),
        test_case=test_case.name,
    )


def _worst_loss(runs: Sequence[JournalEntry], test_cases: Mapping[str, TestCaseResult]) -> MeasuredValue:
    """Return the loss with the highest RPO.

    Without a loss, only the test cases that passed count, and a failed run with unchecked writes makes it unknown.
    """
    if losing := [run for run in runs if run.summary.lost]:
        worst = max(losing, key=lambda run: run.summary.rpo.seconds if run.summary.rpo else 0.0)
        return MeasuredValue(
            text=f"{worst.summary.lost:,} lost",
            detail=f"in {worst.test_case.scenario}",
            number=worst.summary.lost,
            rpo=worst.summary.rpo,
            test_case=worst.test_case.name,
        )
    for run in runs:
        if run.summary.verdict is Verdict.FAILED and run.summary.looked_for < run.summary.acknowledged:
            detail = f"writes were not checked in {run.test_case.scenario}"
            return MeasuredValue(text="unknown", detail=detail, test_case=run.test_case.name)
    passed = {
        run.test_case.scenario
        for run in runs
        if run.summary.looked_for and test_cases[run.test_case.name].state.verdict is Verdict.PASSED
    }
    if count := len(passed - MEASUREMENTS):
        # Examples, single faults and files are not among the scenarios of the matrix.
        in_matrix = {run.test_case.scenario for run in runs if run.kind is Kind.FAULT_SCENARIO} & passed
        detail = f"in {plural(len(in_matrix) or count, 'scenario')}"
        if 0 < len(in_matrix) < count:
            detail += f" and {plural(count - len(in_matrix), 'other test')}"
        return MeasuredValue(text="none lost", detail=detail, number=0, test_case="")
    return MeasuredValue(text="not measured", detail="no scenario passed", test_case="")


def _rto(runs: Sequence[JournalEntry]) -> MeasuredValue | None:
    """Return the longest outage of `primary-destroyed`, or else of the runs with a failover, or else of any run.

    In many other scenarios, writes stop for as long as Acked chooses to keep the fault. The outage of a restore
    depends on the backup, and not on the mode.
    """
    runs = [run for run in runs if not run.summary.restores]
    checked = [run for run in runs if run.summary.verdict in (Verdict.PASSED, Verdict.FAILED)]
    destroyed = [run for run in checked if run.test_case.row == PRIMARY_DESTROYED]
    candidates = destroyed or [run for run in checked if run.summary.failovers] or checked
    if not candidates:
        return None
    run = max(candidates, key=_longest_outage)
    never_ended, length_s = _longest_outage(run)
    text = f"{length_s:.1f} s" if length_s else "no outage"
    return MeasuredValue(
        text=f"over {text}" if never_ended else text,
        detail=f"in {run.test_case.scenario}",
        number=None if never_ended else length_s,
        test_case=run.test_case.name,
    )


def _longest_outage(run: JournalEntry) -> tuple[bool, float]:
    """Return whether an outage never ended, and the length of that outage or else the RTO, in seconds."""
    unended_s = [outage.seconds for outage in run.summary.timing.outages if not outage.ended]
    return bool(unended_s), max(unended_s, default=run.summary.rto or 0.0)


def _without_result(test_case: TestCaseResult) -> MeasuredValue:
    if test_case.state in (TestCaseState.NOT_RUN, TestCaseState.INAPPLICABLE):
        return MeasuredValue(text=test_case.state.outcome, test_case=test_case.name)
    return _not_measured(test_case.name, f"test case: {test_case.state.outcome}")


def _not_measured(test_case: str, why: str) -> MeasuredValue:
    return MeasuredValue(text="not measured", detail=why, test_case=test_case)
