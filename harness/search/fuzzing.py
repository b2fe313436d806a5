"""The suite of `acked fuzz`: the seeds of a search."""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import asdict, replace

from harness.batch import conclusion
from harness.batch.records import Batch, JournalEntry
from harness.batch.states import by_cell
from harness.batch.suite import PlannedRun
from harness.record.batch_result import BatchResult, Section
from harness.search import drawn_scenarios
from harness.search.drawn_scenarios import Aim
from harness.search.search import ANY_MODE, Search
from harness.text import brief, plural
from harness.verdict import Verdict


class CoverageGroup(Struct, frozen=True, kw_only=True):
    """The number of features of one kind, and the newest feature with the seed that first showed it."""

    kind: str
    features: int
    newest: str
    seed: int


class FuzzResult(BatchResult, frozen=True, kw_only=True):
    """The result of a search that began at the seed `first`. `verdicts` counts the seeds."""

    first: int
    verdicts: Mapping[Verdict, int]
    acknowledged: int
    coverage: tuple[CoverageGroup, ...]


class Fuzzing:
    """A search over `limit` seeds from `first` on. None leaves the limit to the budget.

    Each of the `modes` that the user named is a cell, and must be judged. Otherwise all seeds are one cell.
    """

    def __init__(self, aim: Aim, *, first: int, limit: int | None, modes: Sequence[str] = ()) -> None:
        self._limit, self._modes = limit, modes
        self._search = Search(aim, first=first, limit=limit)
        self.scenarios = [drawn_scenarios.scenario(first, aim)]

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return the next seed."""
        planned = self._search.next()
        return replace(planned, cell=planned.scenario.mode.value) if planned and self._modes else planned

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Learn the coverage of a seed."""
        return self._search.take(planned, entry)

    def conclude(self, batch: Batch) -> FuzzResult:
        """Return the result. Inconclusive seeds count only if no seed of their cell was judged."""
        runs = by_cell(batch.runs)
        cells = [
            conclusion.conclude_cell(name, runs[name], group="search") for name in self._modes or [ANY_MODE]
        ]
        missing = self._limit and len(batch.runs) < self._limit
        gaps = [f"only {len(batch.runs)} of {self._limit} seeds ran"] if missing else []
        result = conclusion.conclude_batch(batch, cells, gaps=gaps)
        verdicts = Counter(run.summary.verdict for run in batch.runs)
        counts = ", ".join(
            f"{count} {'held' if verdict is Verdict.HOLDS else verdict}"
            for verdict, count in sorted(verdicts.items())
        )
        findings = f"{plural(len(result.findings), 'finding')} in " if result.findings else ""
        headline = f"{findings}{plural(len(batch.runs), 'seed')} from {self._search.first} on"
        coverage = _groups(self._search.coverage)
        result = replace(
            result,
            headline="; ".join((headline + (counts and f": {counts}"), *result.gaps[:1])),
            certainty={},  # the runs without a folder lack what would weaken it
            sections=(
                Section("Seeds with an error", tuple(_reasons(batch.runs, Verdict.ERROR))),
                Section("Inconclusive seeds", tuple(_reasons(batch.runs, Verdict.INCONCLUSIVE))),
                Section(
                    f"Coverage: {plural(len(self._search.coverage), 'feature')}",
                    columns=("kind", "features", "newest in seed", "newest"),
                    rows=tuple(
                        (each.kind, str(each.features), str(each.seed), each.newest) for each in coverage
                    ),
                ),
            ),
        )
        return FuzzResult(
            **asdict(result),
            first=self._search.first,
            verdicts=dict(verdicts),
            acknowledged=sum(run.summary.acknowledged for run in batch.runs),
            coverage=coverage,
        )


def _reasons(runs: Sequence[JournalEntry], verdict: Verdict) -> Iterator[str]:
    """Yield why seeds have this verdict, with one example of each cause. Those that lost writes come first."""
    groups: dict[tuple[bool, str], list[JournalEntry]] = {}
    for run in (each for each in runs if each.summary.verdict is verdict):
        summary = run.summary
        key = next((cause.key for cause in summary.causes if cause.verdict is verdict), "")
        if "/" not in key:  # without a clause, the key names only the check
            key = re.sub(r"\d+", "", summary.headline)
        groups.setdefault(((summary.lost or 0) <= (summary.permitted or 0), key), []).append(run)
    for (harmless, _), group in sorted(groups.items(), key=lambda each: (each[0][0], -len(each[1]))):
        first, lost = group[0].summary, "" if harmless else " that lost writes"
        yield f"{plural(len(group), 'seed')}{lost}, such as {first.name}: {brief(first.headline)}"


def _groups(coverage: Mapping[str, int]) -> tuple[CoverageGroup, ...]:
    """Group features by the first words of their text. `coverage` must be in the order of discovery."""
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
