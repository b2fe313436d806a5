"""Chooses the next run of a search. This is a pure core.

The seeds run in rounds of a fixed size. The scenario of a seed depends only on the seed, the aim, and the results
of the rounds before the previous one. The number and speed of the workers therefore never change a search. The
previous round is left out so that workers need not wait for its slowest run.
"""

from typing import Final

from msgspec.structs import replace

from harness.batch.records import JournalEntry
from harness.batch.suite import PlannedRun
from harness.draws import Draws, derive
from harness.scenario.scenario import Scenario
from harness.search import drawn_scenarios
from harness.search.drawn_scenarios import Aim

ANY_MODE: Final = "any-mode"
"""The cell of a search's runs."""

ROUND: Final = 40
"""The number of runs in a round."""

MUTATED: Final = 0.4
"""The share of runs that mutate a scenario which showed a new feature."""

TWICE: Final = 20
"""One run in this many runs twice, to check that the simulation is deterministic."""

MOST_FAULTS: Final = 8
"""A scenario with more faults is not mutated, because the result would be hard to understand."""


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
        self._early: dict[int, tuple[Scenario, tuple[str, ...]]] = {}
        self._parents: list[Scenario] = []

    def next(self) -> PlannedRun | None:
        """Return the next run, or None at the limit and while an earlier round is unfinished."""
        index = self._handed
        if self._limit is not None and index >= self._limit:
            return None
        needed = max(0, index // self._size - 1) * self._size
        if self._settled < needed:
            return None
        self._handed += 1
        return self._plan(self.first + index, self.first + needed)

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Return a result without the known features. The others count once all earlier seeds have finished."""
        features = tuple(feature for feature in entry.features if feature not in self.coverage)
        self._early[int(planned.name.rpartition("-")[2]) - self.first] = planned.scenario, features
        while (early := self._early.pop(self._settled, None)) is not None:
            self._settle(*early)
        return replace(entry, features=features)

    def _settle(self, scenario: Scenario, features: tuple[str, ...]) -> None:
        new = [feature for feature in features if feature not in self.coverage]
        self.coverage.update(dict.fromkeys(new, self.first + self._settled))
        if new and len(scenario.faults) <= MOST_FAULTS:
            self._parents.append(scenario)
        self._settled += 1

    def _plan(self, seed: int, known_below: int) -> PlannedRun:
        parents = [each for each in self._parents if each.seed < known_below]
        draws = Draws(derive(seed, "search"))
        twice = not draws.below(TWICE)
        if parents and draws.chance(MUTATED):
            scenario = drawn_scenarios.mutated(draws.choice(parents), seed, self._aim)
        else:
            scenario = drawn_scenarios.scenario(
                seed, self._aim, lambda feature: self.coverage.get(feature, seed) < known_below
            )
        return PlannedRun(
            name=f"seed-{seed}",
            cell=ANY_MODE,
            scenario=scenario,
            drawn=True,
            due=False,
            keep=False,
            twice=twice,
        )
