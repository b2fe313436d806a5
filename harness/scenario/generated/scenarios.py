"""Draws the scenario of a seed: a mode, kinds of fault, a set-up that suits them, and a plan (`fault_plans`)."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import asdict, replace

from harness import plugins
from harness.api.contract import Failover, Mode
from harness.api.injection import Effect
from harness.api.planning import Setup, Wanted
from harness.api.runbook import POWER_CUT
from harness.api.system import System
from harness.errors import SettingError, UsageError
from harness.randomness import Draws, derive
from harness.scenario import assembly
from harness.scenario.assembly import in_search
from harness.scenario.generated.fault_plans import Planner
from harness.scenario.generated.fault_steps import (
    StepDraws,
    Timing,
    effects,
    ends_at_s,
    needs,
    possible,
    usual,
)
from harness.scenario.scenario import DEFAULT_SYSTEM, SIMULATOR, Scenario

SPAN_S = 10.0
"""How long the clients of one seed work, in simulated seconds."""

LAST_S = 2.0
"""No fault begins in the last seconds of a run, so that the clients see the effect of every fault."""

RATE = 40.0
NODES = 3

KEEP_CLIENTS = 0.4
"""The share of scenarios in which clients stay in use after an unknown outcome, if they allow it."""

LONG = 0.05
LONG_FACTOR = 4
"""This share of simulated runs is so many times longer, and piles up epochs and snapshots."""

REMOVAL = 0.6
"""The chance that a plan may also isolate a node, and that it may end one. Few other faults cause a failover."""

REAL_FINAL_CUT = 0.3
"""The share of real runs with a final power cut, if the search may draw power cuts. All simulated runs have it."""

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
    """

    system: str = DEFAULT_SYSTEM
    modes: tuple[Mode, ...] = ()
    faults: tuple[str, ...] = ()
    nodes: int | None = None
    settings: Mapping[str, Any] = {}
    workload: str | None = None
    span_s: float = SPAN_S
    last_s: float = LAST_S
    rate: float = RATE
    machines: str = SIMULATOR
    lacking: tuple[str, ...] = ()
    kept: Mapping[str, Any] = {}

    def applied_to(self, scenario: Scenario) -> Scenario:
        """Return the scenario with the `kept` fields. Kept settings are added to the scenario's own."""
        if not self.kept:
            return scenario
        settings = {**scenario.settings, **self.kept.get("settings", {})}
        return msgspec.convert({**msgspec.to_builtins(scenario), **self.kept, "settings": settings}, Scenario)


def scenario(seed: int, aim: Aim, seen: Callable[[str], bool] = lambda feature: False) -> Scenario:
    """Return the scenario of a seed. It depends only on the seed, the aim, and the features that were `seen`."""
    draws, simulated = Draws(derive(seed, "scenario")), assembly.is_simulator(aim.machines)
    mode = draws.choice(aim.modes or tuple(Mode))
    kinds = aim.faults or _few_kinds(draws, mode, usual(aim.lacking))
    long = simulated and aim.span_s >= SPAN_S and "time_limit_s" not in aim.kept and draws.chance(LONG)
    cut = simulated or (POWER_CUT in (aim.faults or usual()) and draws.chance(REAL_FINAL_CUT))
    setup = asdict(_setup(draws, seed, mode, kinds, aim))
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
    timing = _timing(aim.applied_to(drawn), aim)
    span_s = round(aim.span_s * timing.scale * (LONG_FACTOR if long else 1), 3)
    drawn = aim.applied_to(replace(drawn, time_limit_s=span_s, final_power_cut=cut and timing.final_cut))
    faults = _planner(draws, drawn, timing, aim, kinds).plan(seen, long=long)
    if faults and (simulated or any(step.longest_wait_s for step in faults)):
        # Waits prolong a run, and calm seconds cost a simulation as much as others. So end soon after the faults.
        last_s = aim.last_s * timing.scale
        end_s = round(max(faults[-1].at_s + last_s, max(map(ends_at_s, faults)) + last_s / 4), 3)
        drawn = aim.applied_to(replace(drawn, time_limit_s=min(span_s, end_s)))
    return replace(drawn, faults=faults)


def mutated(parent: Scenario, seed: int, aim: Aim) -> Scenario:
    """Return the parent scenario with one fault removed, moved or added."""
    draws = Draws(derive(seed, "mutation"))
    planner = _planner(draws, parent, _timing(parent, aim), aim)
    return replace(parent, name=f"seed-{seed}", seed=seed, faults=planner.mutate(parent.faults))


def _few_kinds(draws: Draws, mode: Mode, kinds: Sequence[str]) -> Sequence[str]:
    """Draw the kinds of fault of one plan. Only a loss of power tests a copy in memory."""
    ending = Effect.MEMORY_LOST if mode is Mode.SEMI_SYNC_MEMORY else Effect.KILLED
    groups = (
        [each for each in kinds if in_search()[each].isolating],
        [each for each in kinds if ending in effects(each)],
    )
    removing = [draws.choice(group) for group in groups if group and draws.chance(REMOVAL)]
    return [*removing, *draws.shuffled(kinds)[: 2 + draws.below(4) - len(removing)]]


def _setup(draws: Draws, seed: int, mode: Mode, kinds: Sequence[str], aim: Aim) -> Setup:
    space = plugins.load(System, aim.system)
    if not plugins.implements(space, System.draw_setup):
        return Setup(nodes=aim.nodes or NODES, settings=aim.settings, workload=aim.workload or "append")
    wanted = Wanted(
        seed=seed,
        mode=mode,
        nodes=aim.nodes,
        settings=aim.settings,
        workload=aim.workload,
        faults=tuple(in_search()[kind] for kind in aim.faults),
        effects=effects(*kinds),
    )
    with plugins.blame(f"the search space of {aim.system}"):
        return space.draw_setup(draws, wanted)


def _timing(scenario: Scenario, aim: Aim) -> Timing:
    """Ask the system for its time-outs and its failover. A search space has time-outs that suit the plans."""
    try:
        system = assembly.system(scenario)
        manual = assembly.contract(system).failover.kind is Failover.MANUAL and plugins.implements(
            system, System.promote
        )
    except SettingError:  # the run reports it
        return Timing(timers_s=TIMERS_S, lacking=aim.lacking)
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
        final_cut=POWER_CUT in possible(aim.lacking) and not plugins.implements(system, System.open_copy),
        lacking=aim.lacking + lacking,
    )


def _planner(draws: Draws, scenario: Scenario, timing: Timing, aim: Aim, few: Sequence[str] = ()) -> Planner:
    """Return a planner for those of the `few` kinds of fault that are possible, or else for all of the aim's."""
    operates = timing.manual and (aim.faults or not timing.careful)
    kinds = [kind for kind in aim.faults or usual(aim.lacking) if operates or not in_search()[kind].operated]
    kinds = [kind for kind in kinds if kind in possible(timing.lacking)]
    if not kinds:
        raise UsageError(
            f"no fault can be drawn for {aim.system} on {aim.machines} machines with these options"
        )
    return Planner(
        StepDraws(draws, [kind for kind in kinds if kind in few] or kinds, scenario, timing, aim.last_s)
    )
