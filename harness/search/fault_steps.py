"""Draws single fault steps that suit a system's timers and its machines. Plans and chains are made of them."""

import functools
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from harness import plugins
from harness.api.episode import Effect
from harness.api.fault import Fault
from harness.api.machine import Ability
from harness.api.runbook import PROMOTE
from harness.api.system import MOST_ADVANCED
from harness.draws import Draws
from harness.errors import SettingError
from harness.scenario import assembly
from harness.scenario.planned_faults import in_search, ours
from harness.scenario.scenario import FaultStep, Scenario

NEAR_S = 0.06
"""The maximum jitter around the time at which a fault should begin or end."""

FAILOVER_S = 1.0
"""How long the old primary stays down when a careful operator fails over."""


def usual(lacking: Collection[str] = ()) -> Sequence[str]:
    """Return the kinds of fault that a search uses by default, on machines that are `lacking` these abilities."""
    return tuple(kind for kind in possible(lacking) if ours(kind) and in_search()[kind].covered)


def possible(lacking: Collection[str]) -> Sequence[str]:
    """Return the kinds of fault that need none of the `lacking` abilities."""
    return tuple(kind for kind in in_search() if not lacking or needs(kind).keys().isdisjoint(lacking))


@functools.cache
def needs(kind: str) -> Mapping[str, Ability]:
    """Return the abilities that a fault needs without options, by name."""
    try:
        needed = assembly.fault(FaultStep(fault=kind, at_s=0)).needs
    except SettingError:  # it requires an option
        needed = plugins.load(Fault, kind).needs
    return {ability.__name__: ability for ability in needed}


def effects(*kinds: str) -> frozenset[Effect]:
    """Return the effects that the classes of these faults declare."""
    declared = (plugins.load(Fault, kind).effects for kind in kinds)
    return frozenset(effect for each in declared if isinstance(each, Collection) for effect in each)


class Timing(Struct, frozen=True, kw_only=True):
    """A system's time-outs, the factor by which they stretch a plan, and whether an operator fails over.

    A `careful` operator promotes only the most advanced replica, after a crash of the primary.
    """

    timers_s: tuple[float, ...]
    scale: float = 1.0
    manual: bool = False
    careful: bool = False
    final_cut: bool = False
    """The system and the machines allow a final power cut."""
    lacking: tuple[str, ...] = ()
    """The abilities that some fault needs, and that the system or the machines lack."""


class StepDraws:
    """Draws fault steps of the given `kinds` for a scenario. No step begins in the last `last_s`.

    All times are unstretched: `scale` stretches the finished plan. A step loses its options if they need an
    ability that is `lacking`. The kinds in `removing` can take a node away from the others.
    """

    def __init__(
        self, draws: Draws, kinds: Sequence[str], scenario: Scenario, timing: Timing, last_s: float
    ) -> None:
        self.draws, self.kinds, self.lacking = draws, kinds, timing.lacking
        self.manual, self.careful, self.scale = timing.manual, timing.careful, timing.scale
        self.isolating = {kind: cut for kind in kinds if (cut := in_search()[kind].isolating)}
        self.removing = [
            kind for kind in kinds if kind in self.isolating or effects(kind) & {Effect.KILLED, Effect.PAUSED}
        ]
        self.timers_s = [each / self.scale for each in timing.timers_s]
        self.nodes = scenario.nodes
        span_s = scenario.time_limit_s / self.scale
        self.end_s = max(span_s - last_s, span_s / 4)
        self.quiet_s = scenario.quiet_s / self.scale

    def step_of(self, kind: str, at_s: float, for_s: float) -> FaultStep:
        """Let the fault draw its target and options. The fault may also override the duration `for_s`."""
        with plugins.blame(f"the fault {kind} can't be drawn"):
            strike = in_search()[kind].strike(self.draws, self.nodes)
            step = FaultStep(
                fault=kind,
                target=strike.target,
                at_s=at_s,
                for_s=strike.for_s or for_s,
                options=strike.options,
            )
        if self.lacking and any(each.__name__ in self.lacking for each in assembly.fault(step).needs):
            return replace(step, options={})
        return step

    def failover(self, during: FaultStep) -> Iterator[FaultStep]:
        """Yield a crash of the primary late in another fault, and the promotion of the most advanced replica."""
        at_s = min(self.end_s, during.at_s + 0.8 * (during.for_s or 0.5))
        for crash in [kind for kind in usual(self.lacking) if in_search()[kind].crash][:1]:
            yield FaultStep(fault=crash, target="primary", at_s=at_s, for_s=FAILOVER_S)
        yield careful_promotion(at_s)

    def duration_s(self) -> float:
        """Draw how long a fault lasts."""
        if self.draws.chance(0.7):
            return self.draws.choice((0.05, 0.3, 0.8, 1.5, 3.0))
        return round(self.near_timer_s(), 3)

    def near_timer_s(self) -> float:
        """Return a time close to one of the system's timers."""
        near_s = (2 * self.draws.unit() - 1) * NEAR_S
        return max(0.02, self.draws.choice(self.timers_s) + near_s)


def careful_promotion(crash_s: float) -> FaultStep:
    """Return the promotion of the most advanced replica after the primary has crashed at `crash_s`."""
    return FaultStep(fault=PROMOTE, target=MOST_ADVANCED, at_s=crash_s + FAILOVER_S / 4, for_s=FAILOVER_S / 2)


def ends_at_s(step: FaultStep) -> float:
    """Return the planned end of a step."""
    return step.at_s + (step.for_s or 0)
