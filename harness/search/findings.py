"""Groups the violations of a search by cause, and shrinks the first violation of each cause."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from harness.record.causes import checker_of
from harness.search.attempts import TryResult
from harness.search.executors import Executor
from harness.search.worker import REPEATS, Counterexample, counterexample

MOST_SEEDS: Final = 20
"""A finding lists at most this many seeds."""


class SearchFinding(Struct, frozen=True, kw_only=True):
    """All seeds whose gravest cause has this `key`, and the counterexample that was shrunk from the first.

    `title` is the cause's title in the counterexample. `faults` and `operations` give the size after `tries` runs
    of shrinking. They are None before that, and `problem` explains a failure to shrink. `file`, `run` and `chart`
    are the paths of the counterexample's scenario, run folder and sequence chart. On real machines the
    shrunk scenario showed the cause again in `repeated` of `repeats` runs.
    """

    seed: int
    checker: str
    key: str
    title: str
    count: int = 1
    seeds: tuple[int, ...]
    faults: int | None = None
    operations: int | None = None
    tries: int = 0
    repeated: int | None = None
    repeats: int | None = None
    problem: str | None = None
    file: str | None = None
    run: str | None = None
    chart: str | None = None


class Findings:
    """Collects violations in the order of discovery. A worker shrinks the first violation of each cause."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self.by_key: dict[str, SearchFinding] = {}
        self.shrinking: dict[Future[Counterexample], str] = {}

    def add(self, result: TryResult, saved: SearchFinding | None = None) -> SearchFinding | None:
        """Count a violated run. Return the finding if its cause is new. A `saved` finding is already shrunk."""
        (key, title), seed = result.violations[0], result.seed
        if known := self.by_key.get(key):
            self.by_key[key] = replace(known, count=known.count + 1, seeds=(*known.seeds, seed)[:MOST_SEEDS])
            return None
        if saved is None:
            saved = SearchFinding(seed=seed, checker=checker_of(key), key=key, title=title, seeds=())
            self.shrinking[self._executor.submit(counterexample, result)] = key
        self.by_key[key] = replace(saved, count=1, seeds=(seed,))
        return self.by_key[key]

    def collect_shrunk(
        self, save: Callable[[SearchFinding, Counterexample], SearchFinding]
    ) -> Iterator[SearchFinding]:
        """Save and yield the findings that the workers have shrunk since the last call."""
        for future in [future for future in self.shrinking if future.done()]:
            key = self.shrinking.pop(future)
            finding = self.by_key[key]
            try:
                example = future.result()
            except Exception as error:
                self.by_key[key] = replace(finding, problem=f"not shrunk: {type(error).__name__}: {error}")
                continue
            shrunk = example.shrunk
            finding = replace(
                finding,
                title=shrunk.title,
                faults=shrunk.faults,
                operations=shrunk.operations,
                tries=shrunk.tries,
                repeated=example.repeated,
                repeats=None if example.repeated is None else REPEATS,
            )
            self.by_key[key] = save(finding, example)
            yield self.by_key[key]

    def give_up(self, why: str) -> None:
        """Cancel all shrinking."""
        for future, key in self.shrinking.items():
            future.cancel()
            self.by_key[key] = replace(self.by_key[key], problem=why)
        self.shrinking.clear()
