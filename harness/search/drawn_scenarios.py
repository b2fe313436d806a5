"""Draws the scenario of a seed: a mode, a set-up from the system's search space, and faults from `fault_plans`."""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import asdict, replace

from harness import plugins
from harness.api.contract import Failover, Mode
from harness.api.planning import Setup, Wanted
from harness.api.system import System
from harness.draws import Draws, derive
from harness.errors import SettingError, UsageError
from harness.scenario import assembly, defaults
from harness.scenario.planned_faults import in_search
from harness.scenario.scenario import Scenario
from harness.search.fault_plans import Planner
from harness.search.fault_steps import StepDraws, Timing, needs, possible, usual

SPAN_S = 10.0
"""How long the clients of one seed work, in simulated seconds."""

LAST_S = 2.0
"""No fault begins in the last seconds of a run, so that the clients see the effect of every fault."""

RATE = 40.0
NODES = 3

KEEP_CLIENTS = 0.4
"""The share of scenarios in which clients stay in use after an unknown outcome, if they allow it."""

TIMERS_S: tuple[float, ...] = (1.0, 2.0)
"""The time-outs that a search assumes of a system that declares none."""

PLANNED_S = 1.4
LONGEST_S = 60.0
"""Plans suit time-outs up to `PLANNED_S`, and are stretched for longer ones. No run waits beyond `LONGEST_S`."""


class Aim(Struct, frozen=True, kw_only=True):
    """The constraints on the scenarios of a search.

    The search draws from `modes` and `faults`; () means all. `settings`, `nodes` and `workload` are fixed if
    given. The clients work for `span_s` at `rate`, and no fault begins in the last `last_s`. `lacking` names the
    abilities that the machines lack. `kept` has the fields of a scenario that the user set.
    With `every_crash` the scenarios come from `harness.search.crashes` instead.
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
    kept: Mapping[str, Any] = {}
    every_crash: bool = False

    def applied_to(self, scenario: Scenario) -> Scenario:
        """Return the scenario with the `kept` fields. Kept settings are added to the scenario's own."""
        if not self.kept:
            return scenario
        settings = {**scenario.settings, **self.kept.get("settings", {})}
        return msgspec.convert({**msgspec.to_builtins(scenario), **self.kept, "settings": settings}, Scenario)


def scenario(seed: int, aim: Aim) -> Scenario:
    """Return the scenario of a seed; the same seed and aim always give the same one."""
    draws = Draws(derive(seed, "scenario"))
    mode = draws.choice(aim.modes or tuple(Mode))
    setup = asdict(_setup(draws, seed, mode, aim))
    setup["rate"] = setup.pop("pace") * aim.rate
    drawn = Scenario(
        name=f"seed-{seed}",
        system=aim.system,
        mode=mode,
        machines=aim.machines,
        seed=seed,
        keep_clients=draws.chance(KEEP_CLIENTS),
        drawn=True,
        **setup,
    )
    if "settings" in aim.kept:
        try:
            assembly.system(aim.applied_to(drawn))
        except SettingError:  # a drawn setting contradicts one of the user's
            drawn = replace(drawn, nodes=aim.nodes or NODES, settings=aim.settings)
    timing = _timing(aim.applied_to(drawn))
    drawn = aim.applied_to(replace(drawn, time_limit_s=round(aim.span_s * timing.scale, 3)))
    faults = _planner(draws, drawn, timing, aim, few=True).plan()
    if any(step.longest_wait_s for step in faults):
        # Waits prolong the run, so it ends soon after its last step.
        end_s = round(faults[-1].at_s + aim.last_s * timing.scale, 3)
        drawn = aim.applied_to(replace(drawn, time_limit_s=min(drawn.time_limit_s, end_s)))
    return replace(drawn, faults=faults)


def mutated(parent: Scenario, seed: int, aim: Aim) -> Scenario:
    """Return the parent scenario with one fault removed, moved or added."""
    draws = Draws(derive(seed, "mutation"))
    planner = _planner(draws, parent, _timing(parent), aim, few=False)
    return replace(parent, name=f"seed-{seed}", seed=seed, faults=planner.mutate(parent.faults))


def _setup(draws: Draws, seed: int, mode: Mode, aim: Aim) -> Setup:
    space = plugins.load(System, aim.system)
    if not plugins.implements(space, System.draw_setup):
        return Setup(nodes=aim.nodes or NODES, settings=aim.settings, workload=aim.workload or "append")
    faults = tuple(in_search()[kind] for kind in aim.faults)
    wanted = Wanted(
        seed=seed, mode=mode, nodes=aim.nodes, settings=aim.settings, workload=aim.workload, faults=faults
    )
    with plugins.blame(f"the search space of {aim.system}"):
        return space.draw_setup(draws, wanted)


def _timing(scenario: Scenario) -> Timing:
    """Ask the system for its time-outs and its failover. A search space has time-outs that suit the plans."""
    try:
        system = assembly.system(scenario)
        manual = assembly.contract(system).failover is Failover.MANUAL and plugins.implements(
            system, System.promote
        )
    except SettingError:  # the run reports it
        return Timing(timers_s=TIMERS_S)
    timers_s = tuple(each.seconds for each in system.timers if each.seconds <= LONGEST_S) or TIMERS_S
    scale = 1.0 if plugins.implements(system, System.draw_setup) else max(1.0, max(timers_s) / PLANNED_S)
    methods = (each for kind in in_search() for each in needs(kind).values() if not isinstance(each, type))
    lacking = tuple(each.__name__ for each in methods if not plugins.implements(system, each))
    # A careless promotion excuses the loss of all that the node lacked. Without reports, that can hide a bug.
    return Timing(
        timers_s=timers_s,
        scale=scale,
        manual=manual,
        careful=not plugins.implements(system, System.report),
        lacking=lacking,
    )


def _planner(draws: Draws, scenario: Scenario, timing: Timing, aim: Aim, *, few: bool) -> Planner:
    """Return a planner for the aim's kinds of fault, or else for all usual kinds or a `few` of them."""
    operates = timing.manual and (aim.faults or not timing.careful)
    kinds = [kind for kind in aim.faults or usual(aim.lacking) if operates or not in_search()[kind].operated]
    kinds = [kind for kind in kinds if kind in possible(timing.lacking)]
    if not kinds:
        raise UsageError(
            f"no fault can be drawn for {aim.system} on {aim.machines} machines with these options"
        )
    if few and not aim.faults:
        kinds = draws.shuffled(kinds)[: 1 + draws.below(5)]
    return Planner(StepDraws(draws, kinds, scenario, timing, last_s=aim.last_s, lacking=aim.lacking))
