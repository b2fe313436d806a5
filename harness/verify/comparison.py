"""Builds the table that compares the async, semi-sync and sync modes, from the measurements of `acked verify`.

The *matrix* runs each mode in each fault scenario. It shows how many copies a write has when it is acknowledged,
and how many writes are lost. Latency is measured in one extra test case per mode, which raises the round-trip time
to 2 ms and then to 20 ms, slows down one replica, and finally kills that replica. Without the added delay, the
differences between the modes would be smaller than the noise.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.api.steps import Condition, FaultStep
from harness.history.record.result import InjectionStatistics, RunResult
from harness.history.record.summary import Comparison, MeasuredValue
from harness.report.summary_text import milliseconds
from harness.scenario import assembly, scenario_file
from harness.scenario.builtin.matrix import Plan, seed_of
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from harness.verify.verify_run import RunOutline, VerifyRun

MODES = (Mode.ASYNC, Mode.SEMI_SYNC_MEMORY, Mode.SEMI_SYNC, Mode.SYNC)

FEWEST_WRITES = 5
"""The minimum number of attempted writes for which a median latency is reported."""

_PRIMARY_DESTROYED = "primary-destroyed"
_FLUSH_PENDING = "flush-pending"
_TEST_CASE = "latency"
# If any step has a `when` condition, all steps run strictly in order, even on a slow host.
_NEAR = FaultStep(
    fault="flaky",
    target="all",
    at_s=0,
    for_s=0.7,
    when=Condition.ACKNOWLEDGED,
    bind="near",
    options={"delay_ms": 1},
)
_FAR = FaultStep(fault="flaky", target="all", at_s=0.71, for_s=0.7, bind="far", options={"delay_ms": 10})
_STILL_FAR = replace(_FAR, at_s=1.42, for_s=None, bind=None)
_SLOW = FaultStep(
    fault="slow", target="replica", at_s=1.43, for_s=1, bind="slow", options={"share": 0.8, "period_s": 0.25}
)
_DEAD = FaultStep(fault="kill", target="$slow", at_s=2.6, for_s=0.8, bind="dead")


def plan_test_cases(plan: Plan) -> Iterator[VerifyRun]:
    """Yield the extra latency test cases. There are none if the user selected specific faults or scenarios."""
    modes = [mode for mode in MODES if not plan.modes or mode in plan.modes]
    if not assembly.has_primary(plan.system):
        return
    if len(modes) < 2 or not plan.by_default or plan.examples or plan.scenarios:
        return
    for mode in modes:
        name = f"{mode}-{_TEST_CASE}"
        scenario = Scenario(
            name=name,
            description=f"Measures the latency of writes in mode {mode}, for the comparison of modes.",
            system=plan.system,
            mode=mode,
            nodes=plan.nodes,
            backend=plan.backends[0],
            clients=16,  # With this many clients, a blocked write does not delay the next one.
            rate=50.0,
            time_limit_s=3.5,
            seed=seed_of(plan.seed, _TEST_CASE),  # all modes get the same simulated hardware
            faults=(_NEAR, _FAR, _STILL_FAR, _SLOW, _DEAD),
            expect={"loss": "none"} if plan.expect_no_loss else {},
        )
        scenario = replace(scenario, **scenario_file.system_defaults(plan.system))
        yield VerifyRun(name=name, test_case=name, scenario=scenario)


def compare_modes(done: Sequence[tuple[RunOutline, RunResult]], backend: str) -> Comparison | None:
    """Return the comparison for one backend, or None if fewer than two of `MODES` were tested on it."""
    matrix = [(run, result) for run, result in done if run.fault and run.backend == backend]
    by_name = {test_case.name: result for test_case, result in done}
    columns = []
    for mode in MODES:
        if of_mode := [(run, result) for run, result in matrix if run.mode is mode]:
            columns.append(_ModeRuns(mode, of_mode, by_name))
    if len(columns) < 2 or not all(result.has_primary for _, result in done):
        return None
    return Comparison(
        modes=tuple(column.mode for column in columns),
        rows={name: tuple(_value(measure, column) for column in columns) for name, measure in _ROWS.items()},
    )


class _Unmeasured(Exception):
    """The runs did not measure a value. The arguments are the reason and, optionally, the name of a test case."""


class _ModeRuns(Struct, frozen=True):
    """The matrix runs of one mode. `by_name` maps the name of every test case to its result."""

    mode: Mode
    matrix: Sequence[tuple[RunOutline, RunResult]]
    by_name: Mapping[str, RunResult]

    def fault_scenario(self, name: str) -> tuple[str, RunResult]:
        """Return the test case name and result for a fault scenario. It must have passed or lost writes."""
        for test_case, result in self.matrix:
            conclusive = result.lost or (result.lost == 0 and result.verdict is Verdict.PASSED)
            if test_case.fault == name and conclusive:
                return test_case.name, result
        raise _Unmeasured(f"{name} was not run, or did not pass")

    def statistics_during(self, step: FaultStep) -> tuple[str, InjectionStatistics]:
        """Return the name of the latency test case, and the statistics of its writes during one fault step."""
        name = f"{self.mode}-{_TEST_CASE}"
        if (result := self.by_name.get(name)) is None:
            raise _Unmeasured("no such test case ran")
        if result.verdict is not Verdict.PASSED:
            raise _Unmeasured(
                "the test case was skipped" if result.skipped else f"the test case ended as {result.verdict}",
                name,
            )
        if result.failovers:
            raise _Unmeasured("a failover disturbed the run", name)
        period = next((period for period in result.stretches if period.injection == step.bind), None)
        if period is None or period.called < FEWEST_WRITES:
            raise _Unmeasured("too few writes were attempted", name)
        return name, period


def _value(measure: Callable[[_ModeRuns], MeasuredValue], runs: _ModeRuns) -> MeasuredValue:
    try:
        return measure(runs)
    except _Unmeasured as why:
        return MeasuredValue("not measured", *why.args)


def _copies(runs: _ModeRuns) -> MeasuredValue:
    candidates = [
        (check.statistics["fewest_disks"], check.statistics["checked"], test_case)
        for test_case, result in runs.matrix
        for check in result.checks
        if "fewest_disks" in check.statistics
    ]
    if not candidates:
        raise _Unmeasured("no node reported its copies")
    fewest, _, test_case = min(candidates, key=lambda candidate: candidate[0])
    detail = f"the minimum over {sum(writes for _, writes, _ in candidates):,} writes"
    return MeasuredValue(f"{fewest} of {test_case.nodes} disks", detail, test_case.name)


def _loss(fault_scenario: str, runs: _ModeRuns) -> MeasuredValue:
    name, result = runs.fault_scenario(fault_scenario)
    detail = f"{result.lost:,} of {result.looked_for:,} in this run"
    return MeasuredValue("loses writes" if result.lost else "loses nothing", detail, name)


def _latency(step: FaultStep, runs: _ModeRuns) -> MeasuredValue:
    name, statistics = runs.statistics_during(step)
    detail = (
        f"{statistics.acknowledged} of {statistics.called} writes acknowledged in {statistics.seconds:.1f} s"
    )
    if _blocked(statistics):
        return MeasuredValue("writes stall" if statistics.acknowledged else "writes block", detail, name)
    if statistics.degraded:
        detail += f", {statistics.degraded} of them degraded"
    return MeasuredValue(milliseconds(statistics.latency.p50), detail, name)


def _blocked(statistics: InjectionStatistics) -> bool:
    """Return whether most writes got no answer, so that the median latency is unknown."""
    return 2 * statistics.acknowledged < statistics.called


def _best_for(runs: _ModeRuns) -> MeasuredValue:
    for test_case, result in runs.matrix:
        if result.verdict is Verdict.FAILED:
            return MeasuredValue("no advice", "a test case of this mode fails", test_case.name)
    if runs.fault_scenario(_PRIMARY_DESTROYED)[1].lost:
        return MeasuredValue("data that you can afford to lose", "caches, metrics, copies at a distant site")
    for test_case, result in runs.matrix:
        if result.lost and test_case.fault != _FLUSH_PENDING and test_case.is_fault_scenario:
            return MeasuredValue("no advice", f"it loses writes in {test_case.fault}", test_case.name)
    if runs.fault_scenario(_FLUSH_PENDING)[1].lost:
        return MeasuredValue(
            "data that must survive one machine's loss", "replicas with separate power supplies"
        )
    if _blocked(runs.statistics_during(_DEAD)[1]):
        return MeasuredValue("data that matters more than uptime", "ledgers, payments")
    return MeasuredValue("data that must survive and stay writable", "most databases")


_ROWS: Mapping[str, Callable[[_ModeRuns], MeasuredValue]] = {
    "Copies when a write is acknowledged": _copies,
    "The primary is destroyed": partial(_loss, _PRIMARY_DESTROYED),
    "The primary is destroyed, and replicas lose power as well": partial(_loss, _FLUSH_PENDING),
    "Latency at a round trip of 2 ms": partial(_latency, _NEAR),
    "Latency at a round trip of 20 ms": partial(_latency, _FAR),
    "At 20 ms, with a slow replica": partial(_latency, _SLOW),
    "At 20 ms, with a replica down": partial(_latency, _DEAD),
    "Best for": _best_for,
}
