"""Draws *chains*: faults that wait for events, and so reach states that faults at random times seldom do.

The primary changes several times, a node is struck while it catches up, or the last holders of a write are struck
one after the other.
"""

import itertools
from collections.abc import Iterator

from msgspec.structs import replace

from harness.api.episode import Effect
from harness.api.runbook import PROMOTE
from harness.scenario.planned_faults import in_search
from harness.scenario.scenario import Condition, FaultStep
from harness.search.fault_steps import FAILOVER_S, NEAR_S, StepDraws, careful_promotion, effects, ends_at_s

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
        kinds = [kind for kind in self._steps.kinds if not in_search()[kind].own_target]
        for target in draws.shuffled((f"${name}", "primary"))[: 1 + draws.below(2)]:
            step = self._steps.step_of(draws.choice(kinds), at_s, self._steps.duration_s())
            yield self._link(step, target=target, when=draws.choice((None, Condition.CATCHING_UP)))
            at_s += draws.choice(BRIEF_S)

    def _last_holders(self, at_s: float, name: str) -> Iterator[FaultStep]:
        """Yield the absence of replicas, and then of the nodes that hold the writes which those replicas missed.

        The absent replicas return first.
        """
        draws = self._steps.draws
        lag_s = draws.choice((0.1, 0.5, self._steps.near_timer_s()))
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
        """Return a step with changed fields. Its waits outlast the system's time-outs."""
        step = replace(step, **changes)
        return replace(step, wait_s=1.5 * max(self._steps.timers_s)) if step.when or step.until else step
