"""The textbook comparison of async, semi-sync and sync, filled with the values that a verification measured.

Copies and losses come from the matrix. For the rest, each mode has one cell: its nodes are 2 ms apart, then 20 ms,
and then one replica is slow, and at last dead. Without those delays the modes would differ by less than the noise.
A value without evidence is "not measured": the contract never fills a gap.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.history.record.result import RunResult, Stretch
from harness.history.record.summary import Comparison, MeasuredValue
from harness.report.summary_text import milliseconds
from harness.scenario.builtin import fault_scenarios
from harness.scenario.builtin.matrix import Plan, seed_of
from harness.scenario.scenario import Condition, FaultStep, Scenario
from harness.verdict import Verdict
from harness.verify.verify_run import VerifyRun

MODES = (Mode.ASYNC, Mode.SEMI_SYNC_MEMORY, Mode.SEMI_SYNC, Mode.SYNC)

FEWEST_WRITES = 5
"""A median needs this many acknowledged writes."""

_PRIMARY_DESTROYED, _POWER_TOO = "primary-destroyed", "flush-pending"
_CELL = "latency"
# A plan with a condition keeps its order, so a slow injection can't make two measurements overlap.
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


def cells(plan: Plan) -> Iterator[VerifyRun]:
    """Yield the cells that only the comparison needs. A plan that names columns, cases or scenarios has none."""
    modes = [mode for mode in MODES if not plan.modes or mode in plan.modes]
    if len(modes) < 2 or not plan.by_default or plan.examples or plan.scenarios:
        return
    yield from (_cell(plan, mode) for mode in modes)


def _cell(plan: Plan, mode: Mode) -> VerifyRun:
    name = f"{mode}-{_CELL}"
    scenario = Scenario(
        name=name,
        description=f"Measures the latency of writes in mode {mode}, for the comparison of modes.",
        system=plan.system,
        mode=mode,
        nodes=plan.nodes,
        backend=plan.backends[0],
        clients=16,  # enough that a waiting write does not delay the next call
        rate=50.0,
        time_limit_s=3.5,
        seed=seed_of(plan.seed, _CELL),  # all modes get the same simulated hardware
        faults=(_NEAR, _FAR, _STILL_FAR, _SLOW, _DEAD),
        expect={"loss": "none"} if plan.expect_no_loss else {},
    )
    return VerifyRun(name=name, cell=name, scenario=scenario)


def of(done: Sequence[tuple[VerifyRun, RunResult]], backend: str) -> Comparison | None:
    """Return the comparison on one backend, or None if the matrix has fewer than two of its modes."""
    matrix = [(cell, result) for cell, result in done if cell.fault and cell.scenario.backend == backend]
    by_name = {cell.name: result for cell, result in done}
    columns = [
        _ModeRuns(mode, rows, by_name)
        for mode in MODES
        if (rows := [(cell, result) for cell, result in matrix if cell.scenario.mode is mode])
    ]
    if len(columns) < 2:
        return None
    return Comparison(
        modes=tuple(each.mode for each in columns),
        rows={name: tuple(_value(measure, each) for each in columns) for name, measure in _ROWS.items()},
    )


class _Unmeasured(Exception):
    """The runs don't show a value. The arguments are the reason and, optionally, the name of a cell."""


class _ModeRuns(Struct, frozen=True):
    """One mode's row of the matrix, and all results by the name of their cell."""

    mode: Mode
    matrix: Sequence[tuple[VerifyRun, RunResult]]
    by_name: Mapping[str, RunResult]

    def fault_scenario(self, name: str) -> tuple[str, RunResult]:
        """Return the name and the result of a failure's cell, if it lost writes or passed."""
        for cell, result in self.matrix:
            if cell.fault == name and (
                result.lost or (result.lost == 0 and result.verdict is Verdict.PASSED)
            ):
                return cell.name, result
        raise _Unmeasured(f"{name} was not judged")

    def stretch(self, step: FaultStep) -> tuple[str, Stretch]:
        """Return the name of a cell, and its writes during a step."""
        name = f"{self.mode}-{_CELL}"
        if (result := self.by_name.get(name)) is None:
            raise _Unmeasured("no such cell ran")
        if result.verdict is not Verdict.PASSED:
            raise _Unmeasured(
                "the cell was skipped" if result.skipped else f"the cell ended as {result.verdict}", name
            )
        if result.failovers:
            raise _Unmeasured("a failover disturbed the run", name)
        found = next((each for each in result.stretches if each.episode == step.bind), None)
        if found is None or found.called < FEWEST_WRITES:
            raise _Unmeasured("too few writes were called", name)
        return name, found


def _value(measure: Callable[[_ModeRuns], MeasuredValue], runs: _ModeRuns) -> MeasuredValue:
    try:
        return measure(runs)
    except _Unmeasured as why:
        return MeasuredValue("not measured", *why.args)


def _copies(runs: _ModeRuns) -> MeasuredValue:
    found = [
        (check.figures["fewest_disks"], check.figures["judged"], cell)
        for cell, result in runs.matrix
        for check in result.checks
        if "fewest_disks" in check.figures
    ]
    if not found:
        raise _Unmeasured("no node reported its copies")
    fewest, _, cell = min(found, key=lambda each: each[0])
    detail = f"the fewest among {sum(writes for _, writes, _ in found):,} writes"
    return MeasuredValue(f"{fewest} of {cell.scenario.nodes} disks", detail, cell.name)


def _loss(runs: _ModeRuns, fault_scenario: str) -> MeasuredValue:
    name, result = runs.fault_scenario(fault_scenario)
    detail = f"{result.lost:,} of {result.looked_for:,} in this run"
    return MeasuredValue("loses writes" if result.lost else "loses nothing", detail, name)


def _latency(runs: _ModeRuns, step: FaultStep) -> MeasuredValue:
    name, stretch = runs.stretch(step)
    detail = f"{stretch.acknowledged} of {stretch.called} writes acknowledged in {stretch.seconds:.1f} s"
    if _blocked(stretch):
        return MeasuredValue("writes stall" if stretch.acknowledged else "writes block", detail, name)
    detail += f", {stretch.degraded} of them degraded" if stretch.degraded else ""
    return MeasuredValue(milliseconds(stretch.latency.p50), detail, name)


def _blocked(stretch: Stretch) -> bool:
    """Return whether most writes got no answer, so that the median latency is unknown."""
    return 2 * stretch.acknowledged < stretch.called


def _best_for(runs: _ModeRuns) -> MeasuredValue:
    for cell, result in runs.matrix:
        if result.verdict is Verdict.FAILED:
            return MeasuredValue("no advice", "a cell of this mode fails", cell.name)
    if runs.fault_scenario(_PRIMARY_DESTROYED)[1].lost:
        return MeasuredValue("data that you can afford to lose", "caches, metrics, copies at a distant site")
    for cell, result in runs.matrix:
        if (
            result.lost
            and cell.fault != _POWER_TOO
            and cell.fault in fault_scenarios.of_system(cell.scenario.system)
        ):
            return MeasuredValue("no advice", f"it loses writes in {cell.fault}", cell.name)
    if runs.fault_scenario(_POWER_TOO)[1].lost:
        return MeasuredValue(
            "data that must survive one machine's loss", "replicas with separate power supplies"
        )
    if _blocked(runs.stretch(_DEAD)[1]):
        return MeasuredValue("data that matters more than uptime", "ledgers, payments")
    return MeasuredValue("data that must survive and stay writable", "most databases")


_ROWS: Mapping[str, Callable[[_ModeRuns], MeasuredValue]] = {
    "Copies at the acknowledgement": _copies,
    "The primary is lost": lambda runs: _loss(runs, _PRIMARY_DESTROYED),
    "The primary is lost, and replicas lose power as well": lambda runs: _loss(runs, _POWER_TOO),
    "Latency at a round trip of 2 ms": lambda runs: _latency(runs, _NEAR),
    "Latency at a round trip of 20 ms": lambda runs: _latency(runs, _FAR),
    "At 20 ms, with a slow replica": lambda runs: _latency(runs, _SLOW),
    "At 20 ms, with a dead replica": lambda runs: _latency(runs, _DEAD),
    "Best for": _best_for,
}
