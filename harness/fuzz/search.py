"""Chooses the scenarios of `acked fuzz` by a coverage-guided search, and summarizes their results.

Coverage is a set of *features*, which are strings that describe the cluster states that a run reached.

Each seed generates one scenario, and the seeds run in parallel in rounds of a fixed size. Round N starts when
rounds up to N - 2 have finished, and uses only their coverage. The search therefore does not depend on the order
in which the workers finish.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from harness.batch import conclusion
from harness.batch.records import Batch, JournalEntry, by_test_case
from harness.batch.suite import PlannedRun, Purpose, RecordingPolicy
from harness.history.record.batch_result import BatchResult, Section
from harness.randomness import Draws, derive
from harness.scenario.generated import scenarios
from harness.scenario.generated.scenarios import FuzzTarget
from harness.scenario.scenario import Scenario
from harness.text import brief, plural
from harness.verdict import Verdict


class CoverageGroup(Struct, frozen=True, kw_only=True):
    """The number of features of one kind. `newest` is the latest, first seen in the run with `seed`."""

    kind: str
    features: int
    newest: str
    seed: int


class FuzzResult(BatchResult, frozen=True, kw_only=True):
    """The result of fuzzing. `first` is the first seed."""

    first: int
    acknowledged: int
    coverage: tuple[CoverageGroup, ...]


class Fuzzing:
    """Supplies the runs for `limit` seeds, starting at `first`. If `limit` is None, there is no limit.

    If the user selected replication `modes`, each mode is reported as a separate test case, which needs at least
    one conclusive run to pass. Otherwise all seeds form one test case.
    """

    def __init__(
        self, fuzz_target: FuzzTarget, *, first: int, limit: int | None, modes: Sequence[str] = ()
    ) -> None:
        self._limit, self._modes = limit, modes
        self._search = Search(fuzz_target, first=first, limit=limit)
        self.scenarios = [scenarios.scenario(first, fuzz_target)]

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return the run for the next seed."""
        planned = self._search.next()
        return replace(planned, test_case=planned.scenario.mode.value) if planned and self._modes else planned

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Record the coverage of a run."""
        return self._search.take(planned, entry)

    def conclude(self, batch: Batch) -> FuzzResult:
        """Return the result. A test case is inconclusive only if none of its seeds was conclusive."""
        runs = by_test_case(batch.runs)
        test_cases = [
            conclusion.conclude_test_case(name, runs[name], group="search")
            for name in self._modes or [ANY_MODE]
        ]
        missing = self._limit and len(batch.runs) < self._limit
        gaps = [f"only {len(batch.runs)} of {self._limit} seeds ran"] if missing else []
        result = conclusion.conclude_batch(batch, test_cases, gaps=gaps)
        verdicts = Counter(run.summary.verdict for run in batch.runs)
        counts = ", ".join(f"{count} {verdict}" for verdict, count in sorted(verdicts.items()))
        findings = f"{plural(len(result.findings), 'finding')} in " if result.findings else ""
        headline = f"{findings}{plural(len(batch.runs), 'seed')} starting at {self._search.first}"
        coverage = _groups(self._search.coverage)
        result = replace(
            result,
            headline="; ".join((headline + (counts and f": {counts}"), *result.gaps[:1])),
            # Fuzzing keeps too little data to estimate the probability of write loss.
            confidence={},
            verdicts=dict(verdicts),
            sections=(
                Section("Seeds with an error", tuple(_reasons(batch.runs, Verdict.ERROR))),
                Section("Inconclusive seeds", tuple(_reasons(batch.runs, Verdict.INCONCLUSIVE))),
                Section(
                    f"Coverage: {plural(len(self._search.coverage), 'feature')}",
                    columns=("kind", "features", "seed of newest", "newest"),
                    rows=tuple(
                        (each.kind, str(each.features), str(each.seed), each.newest) for each in coverage
                    ),
                ),
            ),
        )
        return FuzzResult(
            **asdict(result),
            first=self._search.first,
            acknowledged=sum(run.summary.acknowledged for run in batch.runs),
            coverage=coverage,
        )


def _reasons(runs: Sequence[JournalEntry], verdict: Verdict) -> Iterator[str]:
    """Yield one line for each cause of this verdict, with an example seed. Lost writes are listed first."""
    groups: dict[tuple[bool, str], list[JournalEntry]] = {}
    for run in (each for each in runs if each.summary.verdict is verdict):
        summary = run.summary
        key = next((cause.key for cause in summary.causes if cause.verdict is verdict), "")
        if "/" not in key:  # the key names a checker but no specific cause, so group by the headline instead
            key = re.sub(r"\d+", "", summary.headline)
        groups.setdefault(((summary.lost or 0) <= (summary.permitted or 0), key), []).append(run)
    for (harmless, _), group in sorted(groups.items(), key=lambda each: (each[0][0], -len(each[1]))):
        first, lost = group[0].summary, "" if harmless else " that lost writes"
        yield f"{plural(len(group), 'seed')}{lost}, such as {first.name}: {brief(first.headline)}"


def _groups(coverage: Mapping[str, int]) -> tuple[CoverageGroup, ...]:
    newest: dict[str, tuple[str, int]] = {}
    counts: Counter[str] = Counter()
    for feature, seed in coverage.items():
        kind = feature.partition(";")[0].partition(",")[0]
        newest[kind] = (feature, seed)
        counts[kind] += 1
    return tuple(
        CoverageGroup(kind=kind, features=count, newest=newest[kind][0], seed=newest[kind][1])
        for kind, count in counts.most_common()
    )


ANY_MODE: Final = "any-mode"
"""The name of the only test case if the user named no modes."""

ROUND: Final = 40
"""The number of runs in a round."""

MUTATED: Final = 0.4
"""The fraction of runs that mutate an earlier scenario that produced a new feature."""

TWICE: Final = 20
"""A run is simulated twice with probability 1/TWICE, to check that the simulation is deterministic."""

MOST_FAULTS: Final = 8
"""A scenario with more faults than this is not mutated, because the result would be hard to understand."""


class Search:
    """A coverage-guided search over `limit` seeds, starting at `first`. `size` is the number of runs per round."""

    def __init__(
        self, fuzz_target: FuzzTarget, *, first: int, limit: int | None = None, size: int = ROUND
    ) -> None:
        self.first = first
        self.coverage: dict[str, int] = {}
        """The features seen, each with the first seed that showed it."""
        self._fuzz_target = fuzz_target
        self._limit = limit
        self._size = size
        self._handed = 0
        self._settled = 0
        self._early: dict[int, tuple[Scenario, tuple[str, ...]]] = {}
        self._parents: list[Scenario] = []

    def next(self) -> PlannedRun | None:
        """Return the next run, or None if the limit is reached or an earlier round must finish first."""
        index = self._handed
        if self._limit is not None and index >= self._limit:
            return None
        needed = max(0, index // self._size - 1) * self._size
        if self._settled < needed:
            return None
        self._handed += 1
        return self._plan(self.first + index, self.first + needed)

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Record a run's coverage, and return its entry without the features that were already seen.

        New features are added to `coverage` only after all lower seeds have finished.
        """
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
        recording = RecordingPolicy.DISCARD if draws.below(TWICE) else RecordingPolicy.COMPARE
        if parents and draws.chance(MUTATED):
            scenario = scenarios.mutate(draws.choice(parents), seed, self._fuzz_target)
        else:
            scenario = scenarios.scenario(
                seed, self._fuzz_target, lambda feature: self.coverage.get(feature, seed) < known_below
            )
        return PlannedRun(
            name=f"seed-{seed}",
            test_case=ANY_MODE,
            scenario=scenario,
            purpose=Purpose.FUZZING,
            recording=recording,
            due=False,
        )
