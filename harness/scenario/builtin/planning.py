"""Builds the scenario of one test case of the matrix.

`plan_test_case` takes a *base scenario*, which describes a cluster in one mode and has no faults, and a fault
scenario. It returns either a scenario to run, with notes on what Acked has adjusted, or the reason why the test
case is omitted.

A fault scenario has the same seed in every mode, but not always the same faults. Its steps may depend on the
mode's guarantee, such as on the number of replicas that must have a write.

A *verbatim* fault scenario, such as a single fault from `--fault`, runs with its steps and the base scenario
unchanged. For any other, the module `adjustments` changes the timeouts, the settings and the load, and the
clients work without faults before and after the steps.

Except in a quick run, the base scenario has `final_power_cut: auto`, unless the user has chosen another value.
`_plan_final_cut` turns `auto` off for the test cases that do not need the cut, or whose guarantees do not cover
it. A run in which the cut turns out to be impossible, for example without root, omits it by itself.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto

from msgspec import Struct
from msgspec.structs import replace

from harness.api.builtin_interfaces import UnknownReplication
from harness.api.conditions import ALL, Condition, ConditionKind
from harness.api.contract import Failover, Mode
from harness.api.fault import effects_of
from harness.api.fault_scenario import (
    NEXT_WRITE,
    THIS_FAULT,
    Group,
    ScenarioTiming,
    sleep,
    writes_acknowledged,
)
from harness.api.injection import Effect
from harness.api.interfaces import ManualFailover, Switchover
from harness.api.planning import KnownBadConfiguration
from harness.api.replica_group import ReplicaGroup
from harness.api.steps import Block, Inject, Step, Steps, least_s, rewrite
from harness.api.system import System, shortest_timeout_s
from harness.scenario import assembly, plugin_facts
from harness.scenario.builtin import (
    adjustments,
    background_levels,
    fault_scenarios,
    leaderless,
    mixed_versions,
    timeouts,
)
from harness.scenario.builtin.adjustments import Notes
from harness.scenario.builtin.combinations import runs as combination_runs
from harness.scenario.builtin.combinations.covering import TableSize
from harness.scenario.builtin.fault_scenarios import COMBINATIONS
from harness.scenario.builtin.matrix import FaultScenarioId, seed_of
from harness.scenario.scenario import AUTO, Scenario

ENOUGH_WRITES = 50
"""How many writes must be acknowledged before the first fault, unless the user has chosen a low rate."""

_BRIEF_WARM_UP = 0.4
_BRIEF_AFTERMATH = 0.2
"""The shares of `calm_s` for which the clients of the reference store work before the first fault, and after the
recovery. Most of the processor time of a run would otherwise be spent in these two periods."""


class Runnable(Struct, frozen=True, kw_only=True):
    """A test case that can run."""

    scenario: Scenario
    notes: Notes | None = None
    known_bad_for: str = ""
    """The name of the fault scenario, if the mode is known to lose writes in it."""
    title: str = ""
    """Distinguishes the runs of a test case that has several."""
    table: TableSize | None = None
    """For `combinations`, what its rounds could cover."""


class Obstacle(Enum):
    """What keeps a test case from running."""

    NO_ELECTIONS = auto()
    """The fault scenario tests elections, but the cluster holds none."""
    TOO_FEW_NODES = auto()
    RULED_OUT = auto()
    """The fault scenario suits the system, but not this mode or this deployment."""
    ADAPTER = auto()
    """The fault scenario applies, but the adapter can never run it."""


class Omitted(Struct, frozen=True):
    """A test case that cannot run. `reason` describes the obstacle for the user."""

    obstacle: Obstacle
    reason: str

    @property
    def applies(self) -> bool:
        """Whether reports show the test case as not run. Otherwise it is not applicable."""
        return self.obstacle is Obstacle.ADAPTER


def plan_test_case(
    base_scenario: Scenario,
    scenario_id: FaultScenarioId,
    seed: int,
    *,
    least_timeout_s: float = 0.0,
    outlast_s: float = 0.0,
    round_trip_ms: float | None = None,
) -> Runnable | Omitted:
    """Add the faults of a fault scenario to `base_scenario`. Raises ScenarioError if the system refuses that.

    The times of the faults scale with the cluster's time limit. Unless the fault scenario is verbatim, it lasts
    longer than the cluster's timeouts, and longer than `outlast_s`. `least_timeout_s` is set on slow machines,
    where shorter timeouts would expire without a fault. `round_trip_ms` is for the scenario `latency`.
    """
    if omitted := why_omitted(base_scenario, scenario_id):
        return omitted
    if scenario_id.name == COMBINATIONS:
        return plan_combinations(base_scenario, seed, least_timeout_s=least_timeout_s, in_one_run=True)[0]
    fault_scenario = scenario_id.fault_scenario(base_scenario.system)
    scenario = replace(base_scenario, seed=seed_of(seed, scenario_id.title))
    is_known_bad = (
        KnownBadConfiguration(scenario_id.name, scenario.mode)
        in assembly.system(scenario).traits.known_bad_configurations
    )
    known_bad_for = scenario_id.name if is_known_bad else ""
    if fault_scenario.verbatim:
        return Runnable(
            scenario=_with_verbatim_steps(scenario, scenario_id, outlast_s), known_bad_for=known_bad_for
        )
    scenario, notes = adjustments.fit_timeouts(scenario, scenario_id.name, least_timeout_s)
    scenario = background_levels.choose(scenario, fault_scenario)
    timing = replace(timing_of(scenario, outlast_s), round_trip_ms=round_trip_ms)
    steps = _steps(scenario_id, scenario, timing)
    if mixed_versions.can_mix(assembly.system(scenario)):
        steps = (*mixed_versions.before(steps, fault_scenario, timing), *steps)
    scenario = _with_steps(scenario, steps, timing)
    planned = _adjusted(scenario, scenario_id, timing, notes, least_timeout_s=least_timeout_s)
    return replace(planned, known_bad_for=known_bad_for)


def plan_combinations(
    base_scenario: Scenario, seed: int, *, least_timeout_s: float = 0.0, in_one_run: bool = False
) -> list[Runnable]:
    """Return the runs among which `combinations` divides its time. See `plan_test_case` for the arguments."""
    scenario = replace(base_scenario, seed=seed_of(seed, COMBINATIONS))
    scenario, notes = adjustments.fit_timeouts(scenario, COMBINATIONS, least_timeout_s)
    timing = timing_of(scenario)
    table = combination_runs.table_of(scenario)
    runs = []
    for share in combination_runs.divide(scenario, table, timing, in_one_run=in_one_run):
        with_rounds = _with_steps(share.applied_to(scenario), share.rounds, timing)
        planned = _adjusted(
            with_rounds, FaultScenarioId(COMBINATIONS), timing, notes, least_timeout_s=least_timeout_s
        )
        runs.append(replace(planned, title=share.title, table=combination_runs.size_of(table)))
    return runs


def _adjusted(
    scenario: Scenario,
    scenario_id: FaultScenarioId,
    timing: ScenarioTiming,
    notes: Notes,
    *,
    least_timeout_s: float,
) -> Runnable:
    """Fit the load, the settings and the final power cut to a scenario that has its steps, and extend `notes`."""
    fault_scenario = scenario_id.fault_scenario(scenario.system)
    scenario = adjustments.fit_run(scenario, fault_scenario, timing)
    # The settings that Acked adds next would be mistaken for the user's.
    own_settings_notes = tuple(background_levels.describe_own_settings(scenario))
    scenario, changes = adjustments.fit_settings(scenario, scenario_id.name, fault_scenario)
    changes += background_levels.describe(scenario, scenario_id.name, fault_scenario)
    is_slow = timing.slow_backend or least_timeout_s > 0
    scenario, why_no_cut = _plan_final_cut(scenario, scenario_id.name, is_slow=is_slow)
    notes = replace(
        notes,
        setup=(*notes.setup, *changes, *adjustments.describe_failover(scenario, fault_scenario)),
        thresholds=own_settings_notes,
        final_cut_omitted=why_no_cut,
        round_trip_ms=timing.round_trip_ms,
    )
    description = f"Mode {scenario.mode_name}: {fault_scenario.what} ({fault_scenario.asks})"
    return Runnable(scenario=replace(scenario, description=description), notes=notes)


def why_omitted(base_scenario: Scenario, scenario_id: FaultScenarioId) -> Omitted | None:
    """Return what keeps a fault scenario from running on a cluster, or None if it can run."""
    fault_scenario = scenario_id.fault_scenario(base_scenario.system)
    if fault_scenario.verbatim:
        return None
    system = assembly.system(base_scenario)
    contract = system.contract()
    elects = Mode.QUORUM in system.modes and contract.holds_elections
    if fault_scenario.group is Group.ELECTIONS and (not elects or _is_operated(system)):
        return Omitted(Obstacle.NO_ELECTIONS, "it needs a quorum of nodes that elect their primary")
    has_too_few_nodes = len(contract.nodes) < fault_scenario.nodes
    if isinstance(system, UnknownReplication):
        # A deployment's nodes may not have been discovered yet, so its plan must remain valid with too few.
        if has_too_few_nodes:
            return Omitted(Obstacle.RULED_OUT, f"it needs {fault_scenario.nodes} database nodes")
        if reason := system.why_unsupported(scenario_id.name):
            return Omitted(Obstacle.ADAPTER, reason)
        if scenario_id.name == COMBINATIONS:
            return Omitted(Obstacle.ADAPTER, "the system does not declare which faults its guarantees cover")
    elif has_too_few_nodes:
        return Omitted(Obstacle.TOO_FEW_NODES, f"it needs {fault_scenario.nodes} nodes with data")
    elif reason := fault_scenario.ruled_out(contract):
        return Omitted(Obstacle.RULED_OUT, reason)
    needs_operator = fault_scenario.failover and contract.failover.kind is Failover.MANUAL
    if needs_operator and not isinstance(system, ManualFailover):
        reason = "the system needs an operator to fail over, but has no `promote` method"
        return Omitted(Obstacle.ADAPTER, reason)
    if fault_scenario.switchover and not isinstance(system, Switchover):
        return Omitted(Obstacle.ADAPTER, "the system has no `switch_over` method")
    if fault_scenario.interface and not isinstance(system, fault_scenario.interface):
        return Omitted(
            Obstacle.ADAPTER, f"the adapter lacks the interface `{fault_scenario.interface.__name__}`"
        )
    return None


def with_steps(base_scenario: Scenario, steps: Callable[[ScenarioTiming], Iterator[Step]]) -> Scenario:
    """Return `base_scenario` with these steps, timed as in a fault scenario. It keeps its settings and load."""
    timing = timing_of(base_scenario)
    return _with_steps(base_scenario, tuple(steps(timing)), timing)


def _plan_final_cut(scenario: Scenario, name: str, *, is_slow: bool) -> tuple[Scenario, str]:
    """Decide whether a scenario keeps `final_power_cut: auto`. Also return the reason to report if it does not."""
    if scenario.final_power_cut != AUTO:
        return scenario, ""
    without_cut = replace(scenario, final_power_cut=False)
    # These features cut the power after the steps anyway, and their checks cannot be made before the run ends.
    has_own_cuts = scenario.disk_log is True or scenario.crash_points_s
    if name in fault_scenarios.MEASUREMENTS or has_own_cuts:
        return without_cut, ""
    system = assembly.system(scenario)
    if isinstance(system, UnknownReplication):
        return without_cut, "the guarantees of this system are unknown"
    if reason := fault_scenarios.why_power_cut_is_not_covered(system.contract()):
        return without_cut, reason
    if is_slow and not _has_clean_shutdown(scenario, system):
        return without_cut, "on slow machines, it follows only the scenarios with a clean shutdown"
    return scenario, ""


def _has_clean_shutdown(scenario: Scenario, system: System) -> bool:
    faults = (assembly.fault(step, system) for step in scenario.injections)
    return any(Effect.SHUT_DOWN in (effects_of(fault) or ()) for fault in faults)


def _with_steps(base_scenario: Scenario, steps: Sequence[Step], timing: ScenarioTiming) -> Scenario:
    """Return the scenario with these steps, between two periods in which the clients work without faults."""
    # Require a quarter of the writes that fit into `calm_s`, up to `ENOUGH_WRITES`. A rate of 0 means no limit.
    least_writes = min(ENOUGH_WRITES, math.ceil(base_scenario.rate * timing.calm_s / 4) or ENOUGH_WRITES)
    warmed_up = timing.require(writes_acknowledged(count=least_writes), timing.bound_s + timing.start_s)
    # A run without faults keeps its length, and so does a run whose time is spent on its servers or machines.
    is_brief = bool(steps) and not (timing.real_database or timing.slow_backend)
    warm_up_s = _BRIEF_WARM_UP * timing.calm_s if is_brief else timing.calm_s
    writing_s = min(warm_up_s, least_writes / (base_scenario.rate or math.inf))
    aftermath = _until_recovered(timing) if is_brief else (sleep(1.5 * timing.calm_s),)
    all_steps = (warmed_up, sleep(warm_up_s - writing_s), *steps, *aftermath)
    time_limit_s = round(writing_s + least_s(Block(all_steps)), 3)
    return replace(base_scenario, steps=all_steps if steps else (), time_limit_s=time_limit_s)


def _until_recovered(timing: ScenarioTiming) -> Steps:
    """Return steps that let the clients work until shortly after the cluster has recovered from the last fault.

    A real database may act on a fault much later, when a timeout that Acked does not know expires. These steps
    therefore suit only a system whose timeouts are all known.
    """
    return (
        timing.prefer(NEXT_WRITE, 1.5 * timing.calm_s),
        timing.prefer(Condition(ConditionKind.CAUGHT_UP, (ALL,)), timing.calm_s),
        sleep(_BRIEF_AFTERMATH * timing.calm_s),
    )


def _with_verbatim_steps(base_scenario: Scenario, scenario_id: FaultScenarioId, outlast_s: float) -> Scenario:
    steps = _steps(scenario_id, base_scenario, timing_of(base_scenario, outlast_s))
    if not plugin_facts.has_primary(base_scenario.system):
        steps = rewrite(steps, leaderless.by_count)
    description = f"Mode {base_scenario.mode_name} under {scenario_id.title}."
    is_cut_requested = base_scenario.final_power_cut is True
    return replace(
        base_scenario,
        steps=steps,
        description=description,
        final_power_cut=is_cut_requested,
        combinations_s=0.0,
    )


def timing_of(base_scenario: Scenario, outlast_s: float = 0.0) -> ScenarioTiming:
    """Return the timing of a scenario without faults. The steps will last longer than `outlast_s`."""
    system = assembly.system(base_scenario)
    patience_s = assembly.patience_s(base_scenario)
    return ScenarioTiming(
        contract=system.contract(),
        seed=base_scenario.seed,
        time_limit_s=base_scenario.time_limit_s,
        longest_timeout_s=max(timeouts.longest_s(base_scenario), outlast_s),
        shortest_timeout_s=shortest_timeout_s(system),
        slow_backend=bool(patience_s),
        operated=_is_operated(system),
        start_s=base_scenario.ready_s + patience_s,
        real_database=not plugin_facts.can_simulate(base_scenario.system),
        deployment_failover_s=system.failover_deadline_s if isinstance(system, UnknownReplication) else 0.0,
        certain_work=background_levels.certain_work(base_scenario),
        overwritten_files=system.traits.overwritten_files,
    )


def _steps(scenario_id: FaultScenarioId, base_scenario: Scenario, timing: ScenarioTiming) -> Steps:
    """Return the fault scenario's steps, with `THIS_FAULT` replaced by the fault's name."""

    def name_fault(step: Step) -> Step:
        is_placeholder = isinstance(step, Inject) and step.fault == THIS_FAULT
        return replace(step, fault=scenario_id.name) if is_placeholder else step

    return rewrite(scenario_id.fault_scenario(base_scenario.system).steps(timing), name_fault)


def _is_operated(system: System) -> bool:
    """Return whether Acked's operator changes the primary, instead of the system itself."""
    return isinstance(system, Switchover) and system.switchover_by == ReplicaGroup.OPERATOR
