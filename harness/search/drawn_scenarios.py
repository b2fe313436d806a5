"""Draws the scenario of a seed: a mode, a set-up from the system's search space, and faults from `fault_plans`."""

import contextlib
from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness import defaults, plugins
from harness.api.contract import Failover, Mode
from harness.api.planning import HasSearchSpace, Setup, Wanted
from harness.api.system import HasTimers, Promotes
from harness.draws import Draws, derive
from harness.errors import SettingError
from harness.scenario import assembly
from harness.scenario.planned_faults import in_search
from harness.scenario.scenario import Scenario
from harness.search.fault_plans import Planner, ordered, usual

SPAN_S = 10.0
"""How long the clients of one seed work, in simulated seconds."""

LAST_S = 2.0
"""No fault begins in the last seconds of a run, so that the clients see the effect of every fault."""

RATE = 40.0
NODES = 3

TIMERS_S: tuple[float, ...] = (1.0, 2.0)
"""The time-outs that a search assumes of a system that declares none."""


class Aim(Struct, frozen=True, kw_only=True):
    """The constraints on the scenarios of a search.

    The search draws from `modes` and `faults`; () means all. `settings`, `nodes` and `workload` are fixed if
    given. The clients work for `span_s` at `rate`, and no fault begins in the last `last_s`. `lacking` names the
    abilities that the machines lack. With `every_crash` the scenarios come from `harness.search.crashes` instead.
    """

    system: str = defaults.SYSTEM
    modes: tuple[Mode, ...] = ()
    faults: tuple[str, ...] = ()
    nodes: int | None = None
    settings: Mapping[str, Any] = {}
    workload: str | None = None
    span_s: float = SPAN_S
    last_s: float = LAST_S
    rate: float = RATE
    machines: str = defaults.SIMULATOR
    lacking: tuple[str, ...] = ()
    every_crash: bool = False


def scenario(seed: int, aim: Aim) -> Scenario:
    """Return the scenario of a seed; the same seed and aim always give the same one."""
    draws = Draws(derive(seed, "scenario"))
    mode = draws.choice(aim.modes or tuple(Mode))
    setup = _setup(draws, seed, mode, aim)
    drawn = Scenario(
        name=f"seed-{seed}",
        system=aim.system,
        mode=mode,
        nodes=setup.nodes,
        machines=aim.machines,
        settings=setup.settings,
        workload=setup.workload,
        workload_options=setup.workload_options,
        clients=setup.clients,
        rate=setup.pace * aim.rate,
        quiet_s=setup.quiet_s,
        time_limit_s=aim.span_s,
        operation_timeout_s=setup.operation_timeout_s,
        seed=seed,
        drawn=True,
    )
    return replace(drawn, faults=_planner(draws, drawn, aim, few=True).plan())


def mutated(parent: Scenario, seed: int, aim: Aim) -> Scenario:
    """Return the parent scenario with one fault removed, moved or added."""
    draws = Draws(derive(seed, "mutation"))
    end_s = aim.span_s - aim.last_s
    planner = _planner(draws, parent, aim, few=False)
    steps = list(parent.faults)
    match draws.below(4):
        case 0 if len(steps) > 1:
            steps.pop(draws.below(len(steps)))
        case 1 if steps:
            index = draws.below(len(steps))
            shifted = min(end_s, max(0.05, steps[index].at_s + draws.unit() - 0.5))
            steps[index] = replace(steps[index], at_s=round(shifted, 3))
        case _:
            steps.append(planner.another(steps))
    return replace(parent, name=f"seed-{seed}", seed=seed, faults=ordered(steps))


def _setup(draws: Draws, seed: int, mode: Mode, aim: Aim) -> Setup:
    space = plugins.load("acked.systems", aim.system)
    if not isinstance(space, HasSearchSpace):
        return Setup(nodes=aim.nodes or NODES, settings=aim.settings, workload=aim.workload or "append")
    faults = tuple(in_search()[kind] for kind in aim.faults)
    wanted = Wanted(
        seed=seed, mode=mode, nodes=aim.nodes, settings=aim.settings, workload=aim.workload, faults=faults
    )
    with plugins.blaming(f"the search space of {aim.system}"):
        return space.draw_setup(draws, wanted)


def _planner(draws: Draws, scenario: Scenario, aim: Aim, *, few: bool) -> Planner:
    """Return a planner for the aim's kinds of fault, or else for all usual kinds or a `few` of them."""
    timers_s, manual = TIMERS_S, False
    with contextlib.suppress(SettingError):  # the run reports it
        system = assembly.system(scenario)
        manual = assembly.contract(system).failover is Failover.MANUAL and isinstance(system, Promotes)
        timers_s = (isinstance(system, HasTimers) and system.timers_s) or timers_s
    kinds = [kind for kind in aim.faults or usual(aim.lacking) if manual or not in_search()[kind].operated]
    if few and not aim.faults:
        kinds = draws.shuffled(kinds)[: 1 + draws.below(5)]
    end_s = aim.span_s - aim.last_s
    return Planner(draws, kinds, scenario, end_s=end_s, timers_s=timers_s, manual=manual, lacking=aim.lacking)
