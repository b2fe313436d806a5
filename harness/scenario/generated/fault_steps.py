"""Draws single fault steps that suit a system's timeouts and its machines. Plans and chains are made of them.

Draws *chains*: faults that wait for events, and so reach states that faults at random times seldom do.

The primary changes several times, a node is struck while it catches up, or the last holders of a write are struck
one after the other.
"""

import functools
import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from harness import plugins
from harness.api.fault import Fault
from harness.api.injection import Effect
from harness.api.machine import Capability
from harness.api.runbook import PROMOTE
from harness.api.system import MOST_ADVANCED
from harness.errors import SettingError
from harness.randomness import Draws
from harness.scenario import assembly
from harness.scenario.assembly import in_fuzzing, ours
from harness.scenario.scenario import Condition, FaultStep, Scenario

NEAR_S = 0.06
"""The maximum jitter around the time at which a fault should begin or end."""

FAILOVER_S = 1.0
"""How long the old primary stays down when a careful operator fails over."""


def usual(lacking: Collection[str] = ()) -> Sequence[str]:
    """Return the kinds of fault that a search uses by default, on machines that are `lacking` these capabilities."""
    return tuple(kind for kind in possible(lacking) if ours(kind) and in_fuzzing()[kind].covered)


def possible(lacking: Collection[str]) -> Sequence[str]:
    """Return the kinds of fault that need none of the `lacking` capabilities."""
    return tuple(kind for kind in in_fuzzing() if not lacking or needs(kind).keys().isdisjoint(lacking))


@functools.cache
def needs(kind: str) -> Mapping[str, Capability]:
    """Return the capabilities that a fault needs without options, by name."""
    try:
        needed = assembly.fault(FaultStep(fault=kind, at_s=0)).needs
    except SettingError:  # it requires an option
        needed = plugins.load(Fault, kind).needs
    return {capability.__name__: capability for capability in needed}


def effects(*kinds: str) -> frozenset[Effect]:
    """Return the effects that the classes of these faults declare."""
    declared = (plugins.load(Fault, kind).effects for kind in kinds)
    return frozenset(effect for each in declared if isinstance(each, Collection) for effect in each)


class Timing(Struct, frozen=True, kw_only=True):
    """A system's timeouts, the factor by which they stretch a plan, and whether an operator fails over.

    A `careful` operator promotes only the most advanced replica, after a crash of the primary.
    """

    timeouts_s: tuple[float, ...]
    scale: float = 1.0
    manual: bool = False
    careful: bool = False
    final_cut: bool = False
    """The system and the machines allow a final power cut."""
    lacking: tuple[str, ...] = ()
    """The capabilities that some fault needs, and that the system or the machines lack."""


class StepDraws:
    """Draws fault steps of the given `kinds` for a scenario. No step begins in the last `last_s`.

    All times are unstretched: `scale` stretches the finished plan. A step loses its options if they need an
    capability that is `lacking`. The kinds in `removing` can take a node away from the others.
    """

    def __init__(
        self, draws: Draws, kinds: Sequence[str], scenario: Scenario, timing: Timing, last_s: float
    ) -> None:
        self.draws, self.kinds, self.lacking = draws, kinds, timing.lacking
        self.manual, self.careful, self.scale = timing.manual, timing.careful, timing.scale
        self.isolating = {kind: cut for kind in kinds if (cut := in_fuzzing()[kind].isolating)}
        self.removing = [
            kind for kind in kinds if kind in self.isolating or effects(kind) & {Effect.KILLED, Effect.PAUSED}
        ]
        self.timeouts_s = [each / self.scale for each in timing.timeouts_s]
        self.nodes = scenario.nodes
        span_s = scenario.time_limit_s / self.scale
        self.end_s = max(span_s - last_s, span_s / 4)
        self.quiet_s = scenario.quiet_s / self.scale

    def step_of(self, kind: str, at_s: float, for_s: float) -> FaultStep:
        """Let the fault draw its target and options. The fault may also override the duration `for_s`."""
        with plugins.blame(f"the fault {kind} can't be generated"):
            injection = in_fuzzing()[kind].injection(self.draws, self.nodes)
            step = FaultStep(
                fault=kind,
                target=injection.target,
                at_s=at_s,
                for_s=injection.for_s or for_s,
                options=injection.options,
            )
        if self.lacking and any(each.__name__ in self.lacking for each in assembly.fault(step).needs):
            return replace(step, options={})
        return step

    def failover(self, during: FaultStep) -> Iterator[FaultStep]:
        """Yield a crash of the primary late in another fault, and the promotion of the most advanced replica."""
        at_s = min(self.end_s, during.at_s + 0.8 * (during.for_s or 0.5))
        for crash in [kind for kind in usual(self.lacking) if in_fuzzing()[kind].crash][:1]:
            yield FaultStep(fault=crash, target="primary", at_s=at_s, for_s=FAILOVER_S)
        yield careful_promotion(at_s)

    def duration_s(self) -> float:
        """Draw how long a fault lasts."""
        if self.draws.chance(0.7):
            return self.draws.choice((0.05, 0.3, 0.8, 1.5, 3.0))
        return round(self.near_timeout_s(), 3)

    def near_timeout_s(self) -> float:
        """Return a time close to one of the system's timeouts."""
        near_s = (2 * self.draws.unit() - 1) * NEAR_S
        return max(0.02, self.draws.choice(self.timeouts_s) + near_s)


def careful_promotion(crash_s: float) -> FaultStep:
    """Return the promotion of the most advanced replica after the primary has crashed at `crash_s`."""
    return FaultStep(fault=PROMOTE, target=MOST_ADVANCED, at_s=crash_s + FAILOVER_S / 4, for_s=FAILOVER_S / 2)


def ends_at_s(step: FaultStep) -> float:
    """Return the planned end of a step."""
    return step.at_s + (step.for_s or 0)


BRIEF_S = (0.005, 0.1, 0.5)
"""The times within a chain, apart from its waits."""


class Chains:
    """Draws chains from single steps. Some kind of fault must be able to take a node away."""

    def __init__(self, steps: StepDraws) -> None:
        self._steps, self._numbers = steps, itertools.count()

    def draw(self, at_s: float) -> list[FaultStep]:
        """Draw one or two chains. The second begins when the first has ended."""
        draws, steps = self._steps.draws, list[FaultStep]()
        for _ in range(1 + draws.below(2)):
            chain = draws.choice((self._successions, self._successions, self._catch_up, self._last_holders))
            steps += chain(at_s, f"c{next(self._numbers)}")
            at_s = max(map(ends_at_s, steps)) + draws.choice(BRIEF_S)
        return [step for step in steps if step.at_s < self._steps.end_s]

    def _successions(self, at_s: float, name: str) -> Iterator[FaultStep]:
        """Yield two or three removals of the primary, each until it has a successor.

        Each former primary returns and may lead again: before it has caught up, or afterwards.
        """
        draws = self._steps.draws
        for number in range(2 + draws.below(2)):
            when = draws.choice((None, Condition.ACKNOWLEDGED, Condition.CAUGHT_UP)) if number else None
            step = self._removal("primary", at_s, draws.choice(BRIEF_S))
            step = self._link(step, when=when, bind=f"{name}-{number}")
            if self._steps.manual:
                former = f"${name}-{number - 1}" if number and draws.chance(0.5) else None
                links = self._handover(step, former)
            else:
                links = [self._link(step, until=Condition.NEW_PRIMARY)]
            yield from links
            at_s = max(map(ends_at_s, links)) + draws.choice(BRIEF_S)

    def _handover(self, removal: FaultStep, successor: str | None) -> list[FaultStep]:
        """Return a removal of the primary with a promotion. Only a careless operator heeds `successor`."""
        if self._steps.careful and Effect.KILLED in effects(removal.fault):
            return [replace(removal, for_s=FAILOVER_S), careful_promotion(removal.at_s)]
        if self._steps.careful:
            return [removal, *self._steps.failover(removal)]
        promotion = self._steps.step_of(PROMOTE, removal.at_s + NEAR_S, NEAR_S)
        return [removal, replace(promotion, target=successor or promotion.target)]

    def _catch_up(self, at_s: float, name: str) -> Iterator[FaultStep]:
        """Yield the absence of a node, and faults of that node or of the primary while it catches up.

        After a long absence the node needs a snapshot. A crash at a step counts from the node's return.
        """
        draws = self._steps.draws
        away_s = draws.choice((0.5, 1.5, 3.0))
        yield replace(self._removal(draws.choice(("replica", "replica", "primary")), at_s, away_s), bind=name)
        at_s += away_s + BRIEF_S[0]
        kinds = [kind for kind in self._steps.kinds if not in_fuzzing()[kind].own_target]
        for target in draws.shuffled((f"${name}", "primary"))[: 1 + draws.below(2)]:
            step = self._steps.step_of(draws.choice(kinds), at_s, self._steps.duration_s())
            yield self._link(step, target=target, when=draws.choice((None, Condition.CATCHING_UP)))
            at_s += draws.choice(BRIEF_S)

    def _last_holders(self, at_s: float, name: str) -> Iterator[FaultStep]:
        """Yield the absence of replicas, and then of the nodes that hold the writes which those replicas missed.

        The absent replicas return first.
        """
        draws = self._steps.draws
        lag_s = draws.choice((0.1, 0.5, self._steps.near_timeout_s()))
        alone = self._steps.nodes < 3 or draws.chance(0.3)
        yield self._removal("replicas" if alone else "slowest", at_s, lag_s + 2 * NEAR_S)
        holders = ("primary",) if alone else draws.choice((("holder", "primary"), ("primary+holder",)))
        for number, target in enumerate(holders):
            step = self._removal(target, at_s + lag_s + number * NEAR_S, self._steps.duration_s())
            step = step if number else self._link(step, when=Condition.ACKNOWLEDGED, bind=name)
            yield from self._handover(step, None) if self._steps.manual and "primary" in target else (step,)

    def _removal(self, target: str, at_s: float, for_s: float) -> FaultStep:
        """Draw a fault that takes its target away from the other nodes."""
        kind = self._steps.draws.choice(self._steps.removing)
        step = self._steps.step_of(kind, at_s, for_s)
        return replace(
            step, target=target, for_s=for_s, options=self._steps.isolating.get(kind, step.options)
        )

    def _link(self, step: FaultStep, **changes: Condition | str | None) -> FaultStep:
        """Return a step with changed fields. Its waits outlast the system's timeouts."""
        step = replace(step, **changes)
        return replace(step, wait_s=1.5 * max(self._steps.timeouts_s)) if step.when or step.until else step
