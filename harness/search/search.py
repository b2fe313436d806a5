"""Chooses the next try of a search. This is a pure core, which `harness.search.loop` drives.

The seeds run in rounds of a fixed size. The scenario of a seed depends only on the seed, the aim, and the results
of the rounds before the previous one. The number and speed of the workers therefore never change a search. The
previous round is left out so that workers need not wait for its slowest try.
"""

import bisect
from typing import Final, Protocol

from msgspec.structs import replace

from harness.draws import Draws, derive
from harness.scenario.scenario import Scenario
from harness.search import crashes, drawn_scenarios
from harness.search.attempts import Try, TryResult
from harness.search.drawn_scenarios import Aim

ROUND: Final = 40
"""The number of tries in a round."""

MUTATED: Final = 0.4
"""The share of tries that mutate a scenario which showed a new feature."""

TWICE: Final = 20
"""One try in this many runs twice, to check that the simulation is deterministic."""

MOST_FAULTS: Final = 8
"""A scenario with more faults is not mutated, because the result would be hard to understand."""


class TrySource(Protocol):
    """Hands out tries and takes their results, which may arrive in any order."""

    def next(self) -> Try | None:
        """Return the next try. None means that the search has ended, or that it needs more results first."""

    def take(self, result: TryResult) -> tuple[TryResult, ...]:
        """Take the result of a try, and return the results that are now ready to report."""


class Search:
    """A coverage-guided search over `limit` seeds from `first` on. None is no limit."""

    def __init__(self, aim: Aim, *, first: int, limit: int | None = None, size: int = ROUND) -> None:
        self.first = first
        self.coverage: dict[str, int] = {}
        """The features seen, each with the first seed that showed it."""
        self._aim = aim
        self._limit = limit
        self._size = size
        self._handed = 0
        self._settled = 0
        self._early: dict[int, TryResult] = {}
        self._parents: list[tuple[int, Scenario]] = []

    def next(self) -> Try | None:
        """Return the next try, or None at the limit and while an earlier round is unfinished."""
        index = self._handed
        if self._limit is not None and index >= self._limit:
            return None
        needed = max(0, index // self._size - 1) * self._size
        if self._settled < needed:
            return None
        self._handed += 1
        return self._try(self.first + index, self._parents_before(needed))

    def take(self, result: TryResult) -> tuple[TryResult, ...]:
        """Return the results whose predecessors have all finished. Each result keeps only its new features."""
        self._early[result.seed - self.first] = result
        settled = []
        while (each := self._early.pop(self._settled, None)) is not None:
            settled.append(self._settle(each))
        return tuple(settled)

    def _settle(self, result: TryResult) -> TryResult:
        new = tuple(feature for feature in result.features if feature not in self.coverage)
        self.coverage.update(dict.fromkeys(new, result.seed))
        if new and len(result.scenario.faults) <= MOST_FAULTS:
            self._parents.append((self._settled, result.scenario))
        self._settled += 1
        return replace(result, features=new)

    def _parents_before(self, index: int) -> list[Scenario]:
        end = bisect.bisect_left(self._parents, index, key=lambda parent: parent[0])
        return [scenario for _, scenario in self._parents[:end]]

    def _try(self, seed: int, parents: list[Scenario]) -> Try:
        draws = Draws(derive(seed, "search"))
        twice = not draws.below(TWICE)
        if self._aim.every_crash:
            scenario = self._aim.applied_to(crashes.crash(seed, self._aim))
        elif parents and draws.chance(MUTATED):
            scenario = drawn_scenarios.mutated(draws.choice(parents), seed, self._aim)
        else:
            scenario = drawn_scenarios.scenario(seed, self._aim)
        return Try(seed=seed, scenario=scenario, twice=twice)
