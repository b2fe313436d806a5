"""A whole `acked fuzz` search: tries the seeds, shrinks and saves the findings, and sums up."""

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import wait
from functools import partial
from typing import Final, Protocol

from msgspec import Struct

from harness import files
from harness.api.planted_bug import BUG
from harness.search import loop, worker
from harness.search.attempts import TryResult
from harness.search.executors import Executor
from harness.search.findings import Findings, SearchFinding
from harness.search.search import Search
from harness.search.search_folder import CELLS, RESULT, SearchFolder
from harness.verdict import Verdict, merge

MOST_ERRORS: Final = 20
"""The result lists at most this many errors of the harness."""


class SeedError(Struct, frozen=True, kw_only=True):
    """A seed, and what went wrong in its run."""

    seed: int
    error: str


class CoverageGroup(Struct, frozen=True, kw_only=True):
    """The number of features of one kind, and the newest feature with the seed that first showed it."""

    kind: str
    features: int
    newest: str
    seed: int


class FuzzResult(Struct, frozen=True, kw_only=True):
    """The result of a search, which `acked fuzz --json` prints and `fuzz.json` holds.

    In a resumed search, `tried`, `seconds`, `seeds_per_hour` and `speed` cover only the part since the resumption.
    `speed` is in simulated seconds per second.
    """

    verdict: Verdict
    interrupted: bool
    first: int
    seeds: int
    tried: int
    seconds: float
    simulated_seconds: float
    seeds_per_hour: float
    speed: float
    acknowledged: int
    operations: int
    verdicts: Mapping[str, int]
    features: int
    coverage: tuple[CoverageGroup, ...]
    findings: tuple[SearchFinding, ...]
    errors: tuple[SeedError, ...]
    bug: str | None
    folder: str


class FuzzWatcher(Protocol):
    """Receives the progress of a search."""

    def progressed(self, tally: "Tally", features: int) -> None:
        """Another seed has finished."""

    def found(self, finding: SearchFinding) -> None:
        """The search has found a new kind of violation, or has finished shrinking one."""

    def shrinking(self, count: int) -> None:
        """All seeds have finished, and the search waits for `count` findings to shrink."""


class Tally:
    """Totals over the finished seeds. The `fresh` totals leave out the seeds from before a resumption."""

    def __init__(self) -> None:
        self.verdicts: Counter[Verdict] = Counter()
        self.fresh = 0
        self.acknowledged = 0
        self.operations = 0
        self.simulated_s = 0.0
        self.fresh_simulated_s = 0.0
        self.errors: list[SeedError] = []

    @property
    def seeds(self) -> int:
        """The number of finished seeds."""
        return self.verdicts.total()

    def add(self, result: TryResult, *, fresh: bool) -> None:
        """Count a seed."""
        self.verdicts[result.verdict] += 1
        self.acknowledged += result.acknowledged
        self.operations += result.operations
        self.simulated_s += result.simulated_s
        if fresh:
            self.fresh += 1
            self.fresh_simulated_s += result.simulated_s
        if result.verdict is Verdict.ERROR and len(self.errors) < MOST_ERRORS:
            self.errors.append(SeedError(seed=result.seed, error=result.error or "no message"))


def fuzz(
    folder: SearchFolder,
    executor: Executor,
    *,
    watcher: FuzzWatcher,
    stop: Callable[[], bool] = lambda: False,
) -> FuzzResult:
    """Run or resume a search, and save its result.

    When `stop` returns True, the search abandons shrinking and waits only for the running seeds. KeyboardInterrupt
    abandons those too. The plan's time limit only prevents new seeds. The verdict ignores inconclusive seeds,
    unless all seeds are inconclusive.
    """
    began = time.monotonic()
    plan = folder.plan
    search = Search(plan.aim, first=plan.first, limit=plan.seeds)
    findings, tally = Findings(executor), Tally()
    expired = loop.deadline(None if plan.time_s is None else plan.time_s - folder.spent_s)

    def enough() -> bool:
        return stop() or (tally.seeds >= len(folder.recorded) and expired())

    run = partial(worker.run, folder=folder.path, keep=folder.path / CELLS)
    spent_s = None
    with contextlib.suppress(KeyboardInterrupt):
        for result in loop.results(search, executor, stop=enough, known=folder.known, run=run):
            if fresh := result.seed not in folder.recorded:
                folder.add(result)
            tally.add(result, fresh=fresh)
            if result.violations and (finding := findings.add(result, folder.saved(result.seed))):
                watcher.found(finding)
            for finding in findings.collect_shrunk(folder.save):
                watcher.found(finding)
            watcher.progressed(tally, len(search.coverage))
        spent_s = time.monotonic() - began
        while findings.shrinking and not stop():
            watcher.shrinking(len(findings.shrinking))
            wait(findings.shrinking, timeout=loop.POLL_S)
            for finding in findings.collect_shrunk(folder.save):
                watcher.found(finding)
    spent_s = spent_s or time.monotonic() - began
    findings.give_up("not shrunk: interrupted")
    summary = FuzzResult(
        verdict=merge(verdict for verdict in tally.verdicts if verdict is not Verdict.INCONCLUSIVE),
        interrupted=stop(),
        first=plan.first,
        seeds=tally.seeds,
        tried=tally.fresh,
        seconds=round(time.monotonic() - began, 1),
        simulated_seconds=round(tally.simulated_s, 1),
        seeds_per_hour=round(tally.fresh / spent_s * 3600),
        speed=round(tally.fresh_simulated_s / spent_s, 1),
        acknowledged=tally.acknowledged,
        operations=tally.operations,
        verdicts={str(verdict): tally.verdicts[verdict] for verdict in Verdict if tally.verdicts[verdict]},
        features=len(search.coverage),
        coverage=_groups(search.coverage),
        findings=tuple(findings.by_key.values()),
        errors=tuple(tally.errors),
        bug=plan.aim.settings.get(BUG),
        folder=str(folder.path),
    )
    files.write_json(folder.path / RESULT, summary)
    return summary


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
