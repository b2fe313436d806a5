"""Generates a scenario from a seed: a replication mode, a few kinds of fault, settings, and a fault plan.

`scenario` proceeds in three stages:

1. It chooses the mode, the kinds of fault, and the *setup*, which is the nodes, the settings and the workload.
2. It builds the system to find its `Timing`: its timeouts, and how it replaces a primary. The run and the plan are
   stretched by `Timing.scale` if the timeouts are long.
3. It generates the fault plan. Real servers get rounds from `table_plans`. A simulation gets its plan from
   `Planner`, and so does a user's deployment, because the table's rules need guarantees that a deployment does not
   declare.

The fields that the user has set override generated ones, so `FuzzTarget.applied_to` is called again after each
change. All stages share one random stream, so adding or reordering a draw changes what a seed generates.
"""

from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from harness import plugins
from harness.api.builtin_interfaces import Simulated
from harness.api.capabilities import TracesFiles
from harness.api.contract import Failover, Mode
from harness.api.injection import Effect
from harness.api.interfaces import ColdStandby, ManualFailover, NodeEvents
from harness.api.planning import Setup, SetupConstraints
from harness.api.runbook import POWER_CUT
from harness.api.steps import Background, Block, Inject, Sleep, Step, rewrite
from harness.api.system import System
from harness.errors import SettingError, UsageError
from harness.features.fuzzing import table_plans
from harness.features.fuzzing.fault_plans import Planner
from harness.features.fuzzing.fault_steps import (
    FAILOVER_S,
    FaultGenerator,
    Timing,
    careful_promotion,
    effects,
    ends_at_s,
    needs,
    possible,
    usual,
)
from harness.randomness import Draws, derive
from harness.scenario import assembly, editing, plugin_facts, scenario_file
from harness.scenario.builtin import planning
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS
from harness.scenario.builtin.leaderless import by_count, injection_by_count
from harness.scenario.fault_catalog import in_fuzzing
from harness.scenario.scenario import DEFAULT_SYSTEM, SIMULATOR, Scenario
from harness.scenario.timed_faults import TimedFault

SPAN_S = 10.0
"""How long the clients work in one run, in simulated seconds."""

LAST_S = 2.0
"""The number of seconds at the end of a run in which no fault begins, so that clients see each fault's effect."""

RATE = 40.0
NODES = 3

REAL_LOADS = ((2.0, 8, 0.0), (3.0, 16, 0.0), (3.0, 16, 0.0), (4.0, 8, 0.7), (8.0, 16, 0.0))
"""The choices of `pace`, `clients` and `quiet_s` for real servers. They take snapshots only after many writes."""
REAL_TIMEOUTS_S = (0.3, 1.0, 1.0)
"""The choices of `operation_timeout_s`. Impatient clients send more writes to a primary that is isolated."""

KEEP_CLIENTS = 0.4
"""The fraction of scenarios that reuse a client, if possible, after one of its operations ends as `info`."""

LONG = 0.05
"""The fraction of simulated runs that last longer than usual, so that epochs and snapshots accumulate."""
LONG_FACTOR = 4

REMOVAL = 0.6
"""The probability of adding a partition to a plan's kinds of fault. A crash is added with the same probability."""

REAL_FINAL_CUT = 0.3
"""The fraction of runs on real servers that end with a power cut. In the simulator, every run does."""

TIMEOUTS_S: tuple[float, ...] = (1.0, 2.0)
"""The timeouts that the fuzzer assumes if a system declares none."""

PLANNED_S = 1.4
"""The longest timeout that plans are designed for. For a system with longer timeouts, plans are stretched."""
LONGEST_S = 60.0
"""Plans ignore any timeout that is longer than this."""


@cache
def _default_scenario() -> Scenario:
    return scenario_file.parse({"name": "fuzz", "mode": Mode.ASYNC.value, "backend": SIMULATOR}, "fuzz")


class FuzzTarget(Struct, frozen=True, kw_only=True):
    """The constraints on the scenarios that the fuzzer generates.

    The fuzzer chooses from `modes` and `faults`, where an empty tuple means all. `settings`, `nodes` and
    `workload` are fixed if given. The clients work for `span_s`, and no fault begins in the final `last_s`.
    """

    system: str = DEFAULT_SYSTEM
    modes: tuple[Mode, ...] = ()
    faults: tuple[str, ...] = ()
    nodes: int | None = None
    settings: Mapping[str, Any] = {}
    workload: str | None = None
    fault_scenario: str | None = None
    """A scenario of the matrix whose steps replace the generated plan, unless `faults` are given."""
    span_s: float = SPAN_S
    last_s: float = LAST_S
    rate: float = RATE
    backend: str = SIMULATOR
    lacking: tuple[str, ...] = ()
    """The capabilities that the backend lacks."""
    base_scenario: Scenario = field(default_factory=_default_scenario)
    """What `scenario_file` has made of the command's options. Each seed's scenario is a variation of it."""
    assigned: frozenset[str] = frozenset()
    """The fields of `base_scenario` that the user or the adapter set. They override the generated values."""

    def applied_to(self, scenario: Scenario) -> Scenario:
        """Return the scenario with the fields in `assigned` applied. `settings` are merged instead of replaced."""
        values = {name: getattr(self.base_scenario, name) for name in self.assigned}
        values["settings"] = {**scenario.settings, **values.get("settings", {})}
        return replace(scenario, **values)


def scenario(seed: int, fuzz_target: FuzzTarget) -> Scenario:
    """Generate the scenario for a seed."""
    draws = Draws(derive(seed, "scenario"))
    simulated = plugin_facts.is_simulator(fuzz_target.backend)
    mode = draws.choice(fuzz_target.modes or tuple(Mode))
    kinds = fuzz_target.faults or _few_kinds(draws, mode, usual(fuzz_target.lacking))
    may_be_long = simulated and fuzz_target.span_s >= SPAN_S and "time_limit_s" not in fuzz_target.assigned
    long = may_be_long and draws.chance(LONG)
    wants_final_cut = simulated or (
        POWER_CUT in (fuzz_target.faults or usual()) and draws.chance(REAL_FINAL_CUT)
    )
    setup = asdict(_setup(draws, seed, mode, kinds, fuzz_target))
    setup["rate"] = setup.pop("pace") * fuzz_target.rate
    generated = replace(
        fuzz_target.base_scenario,
        name=f"seed-{seed}",
        system=fuzz_target.system,
        mode=mode,
        backend=fuzz_target.backend,
        seed=seed,
        keep_clients=draws.chance(KEEP_CLIENTS),
        trace_files=not simulated and TracesFiles.__name__ not in fuzz_target.lacking,
        generated=True,
        **setup,
    )
    if "settings" in fuzz_target.assigned:
        try:
            assembly.system(fuzz_target.applied_to(generated))
        except SettingError:  # a generated setting contradicts one of the user's
            generated = replace(generated, nodes=fuzz_target.nodes or NODES, settings=fuzz_target.settings)
    timing = _timing(fuzz_target.applied_to(generated), fuzz_target)
    span_s = round(fuzz_target.span_s * timing.scale * (LONG_FACTOR if long else 1), 3)
    generated = replace(generated, time_limit_s=span_s, final_power_cut=wants_final_cut and timing.final_cut)
    generated = fuzz_target.applied_to(generated)
    if fuzz_target.fault_scenario and not fuzz_target.faults:
        return planning.with_steps(generated, FAULT_SCENARIOS[fuzz_target.fault_scenario].steps)
    if not simulated and plugin_facts.knows_mode(fuzz_target.system):
        return _from_table(draws, generated, timing, fuzz_target)
    # A real run is costly to start, so its plan fills it. Many careless promotions would make it inconclusive.
    long = long or (timing.careful and not simulated)
    planner = Planner(_generator(draws, generated, timing, fuzz_target, kinds))
    faults = planner.plan(long=long)
    if faults and simulated and not fuzz_target.faults:
        faults = Planner(_generator(draws, generated, timing, fuzz_target)).enrich(faults)
    if faults and (simulated or planner.has_waits):
        # End the run soon after its last fault, because the remaining time would test little.
        last_s = fuzz_target.last_s * timing.scale
        end_s = round(max(faults[-1].at_s + last_s, max(map(ends_at_s, faults)) + last_s / 4), 3)
        generated = fuzz_target.applied_to(replace(generated, time_limit_s=min(span_s, end_s)))
    steps = planner.as_steps(faults, generated.time_limit_s)
    generated = replace(generated, steps=steps, faults=() if steps else faults)
    return generated if plugin_facts.has_primary(fuzz_target.system) else _without_roles(generated)


def with_promotions(scenario: Scenario) -> Scenario:
    """If failover is manual, promote the most advanced replica during each long enough crash of the primary."""
    if not _timing(scenario, FuzzTarget()).manual:
        return scenario
    spans = iter(editing.spans(scenario))
    promotion = careful_promotion(0.0)

    def add_promotion(step: Step) -> Step:
        if not isinstance(step, Inject):
            return step
        span = next(spans)
        is_long = span.until_s - span.from_s >= FAILOVER_S
        if is_long and step.target == "primary" and Effect.KILLED in effects(step.fault):
            return Block((step, Background((Sleep(promotion.at_s), promotion.step))))
        return step

    return replace(scenario, steps=editing.simplified(rewrite(scenario.steps, add_promotion)))


def _without_roles(scenario: Scenario) -> Scenario:
    faults = (
        TimedFault.of(injection_by_count(fault.step), fault.at_s, fault.for_s) for fault in scenario.faults
    )
    return replace(scenario, steps=rewrite(scenario.steps, by_count), faults=tuple(faults))


def _from_table(draws: Draws, scenario: Scenario, timing: Timing, fuzz_target: FuzzTarget) -> Scenario:
    """Return the scenario with rounds from the table of choices."""
    generator = _generator(draws, scenario, timing, fuzz_target)
    try:
        planned = table_plans.with_rounds(
            scenario, generator, named=fuzz_target.faults, longest_timeout_s=max(timing.timeouts_s)
        )
    except SettingError:  # the invalid setting is reported when the scenario runs
        return scenario
    return fuzz_target.applied_to(planned)


def _few_kinds(draws: Draws, mode: Mode, kinds: Sequence[str]) -> Sequence[str]:
    """Choose the kinds of fault for one plan.

    If replicas confirm writes from memory, prefer crashes that erase memory, because only those lose such writes.
    """
    ending = Effect.MEMORY_LOST if mode is Mode.SEMI_SYNC_MEMORY else Effect.KILLED
    isolating = [kind for kind in kinds if in_fuzzing()[kind].isolating]
    ending_kinds = [kind for kind in kinds if ending in effects(kind)]
    removing = [draws.choice(group) for group in (isolating, ending_kinds) if group and draws.chance(REMOVAL)]
    return [*removing, *draws.shuffled(kinds)[: 2 + draws.below(4) - len(removing)]]


def _setup(draws: Draws, seed: int, mode: Mode, kinds: Sequence[str], fuzz_target: FuzzTarget) -> Setup:
    """Choose the nodes, settings and workload. A system that can be simulated chooses its own."""
    space = plugins.load(System, fuzz_target.system)
    if not issubclass(space, Simulated):
        workload = fuzz_target.workload or "append"
        setup = Setup(nodes=fuzz_target.nodes or NODES, settings=fuzz_target.settings, workload=workload)
        if plugin_facts.is_simulator(fuzz_target.backend):
            return setup
        pace, clients, quiet_s = draws.choice(REAL_LOADS)
        timeout_s = draws.choice(REAL_TIMEOUTS_S)
        return replace(setup, pace=pace, clients=clients, quiet_s=quiet_s, operation_timeout_s=timeout_s)
    wanted = SetupConstraints(
        seed=seed,
        mode=mode,
        nodes=fuzz_target.nodes,
        settings=fuzz_target.settings,
        workload=fuzz_target.workload,
        faults=tuple(in_fuzzing()[kind] for kind in fuzz_target.faults),
        effects=effects(*kinds),
    )
    with plugins.translate_errors(f"the search space of {fuzz_target.system}"):
        return space.draw_setup(draws, wanted)


def _timing(scenario: Scenario, fuzz_target: FuzzTarget) -> Timing:
    try:
        system = assembly.system(scenario)
        contract = system.contract()
    except SettingError:  # the invalid setting is reported when the scenario runs
        return Timing(timeouts_s=TIMEOUTS_S, lacking=fuzz_target.lacking)
    timeouts_s = (
        tuple(timeout.seconds for timeout in system.timeouts if timeout.seconds <= LONGEST_S) or TIMEOUTS_S
    )
    scale = 1.0 if isinstance(system, Simulated) else max(1.0, max(timeouts_s) / PLANNED_S)
    needed = [need for kind in in_fuzzing() for need in needs(kind).values()]
    interfaces = [need for need in needed if issubclass(need, plugins.Interface)]
    lacking = tuple(interface.__name__ for interface in interfaces if not isinstance(system, interface))
    final_cut = POWER_CUT in possible(fuzz_target.lacking) and not isinstance(system, ColdStandby)
    final_cut &= not scenario.workload_options.get("drain")
    # Promoting a stale replica loses writes even in a correct system. If the nodes do not report what they stored,
    # Acked cannot tell such a loss from a bug, so the plan always promotes the most advanced replica.
    return Timing(
        timeouts_s=timeouts_s,
        scale=scale,
        manual=contract.failover.kind is Failover.MANUAL and isinstance(system, ManualFailover),
        degrades=contract.copies.degrades,
        triggers=system.triggers if isinstance(system, Simulated) else (),
        careful=not isinstance(system, NodeEvents),
        final_cut=final_cut,
        lacking=fuzz_target.lacking + lacking,
    )


def _generator(
    draws: Draws, scenario: Scenario, timing: Timing, fuzz_target: FuzzTarget, preferred: Sequence[str] = ()
) -> FaultGenerator:
    """Return a generator for the `preferred` faults. If none is supported, use all faults of the fuzz target."""
    # An `operated` fault, such as `promote`, needs manual failover. A `careful` plan adds its own safe promotions,
    # so it gets random ones only if the user has named the faults.
    operates = timing.manual and (fuzz_target.faults or not timing.careful)
    candidates = fuzz_target.faults or usual(fuzz_target.lacking)
    kinds = [kind for kind in candidates if operates or not in_fuzzing()[kind].operated]
    kinds = [kind for kind in kinds if kind in possible(timing.lacking)]
    if not kinds:
        raise UsageError(
            f"no fault can be generated for {fuzz_target.system} on {fuzz_target.backend} machines "
            f"with these options"
        )
    chosen = [kind for kind in kinds if kind in preferred] or kinds
    return FaultGenerator(draws, chosen, scenario, timing, fuzz_target.last_s)
