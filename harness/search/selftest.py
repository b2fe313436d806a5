"""The self-test: the harness must find the planted bugs, and must find nothing in the correct store.

A *hunt* is a search that ends at the first violation. The *canary* is the hunt for the first bug, with the bug
switched off. The canary must find nothing; otherwise the other hunts would prove nothing.
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, wait
from dataclasses import dataclass
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from harness.api.planted_bug import BUG, Bug
from harness.search import aims, loop
from harness.search.attempts import TryResult
from harness.search.drawn_scenarios import Aim
from harness.search.executors import Executor
from harness.search.fuzzing import SeedError
from harness.search.machines import SearchMachines
from harness.search.worker import counterexample
from harness.verdict import Verdict

SELFTEST_FILE: Final = "selftest.json"

CANARY: Final = "canary"

HOPELESS: Final = 20
"""A hunt gives up when this many runs from its start have all ended in an error."""


class Hunt(Struct, frozen=True, kw_only=True):
    """The result of one hunt. `seed`, `checker`, `key` and `title` identify the violation, or are None.

    The hunt tried `seeds` seeds. The harness failed in `errors` of them, most recently with `error`. `faults` and
    `operations` give the size of the counterexample, which is shrunk only in simulation.
    """

    name: str
    way: int
    summary: str
    seeds: int
    seconds: float
    errors: int
    error: str | None = None
    seed: int | None = None
    checker: str | None = None
    key: str | None = None
    title: str | None = None
    faults: int | None = None
    operations: int | None = None


class SkippedBug(Struct, frozen=True, kw_only=True):
    """A bug that the self-test skipped, because the machines lack the `fault` that exposes it."""

    name: str
    way: int
    summary: str
    fault: str


class Silence(Struct, frozen=True, kw_only=True):
    """The results of the correct store. `accused` lists false violations; `run_s` sums the times of all runs."""

    seeds: int = 0
    seconds: float = 0.0
    run_s: float = 0.0
    holds: int = 0
    inconclusive: int = 0
    accused: tuple[SeedError, ...] = ()
    errors: tuple[SeedError, ...] = ()


class SelfTest(Struct, frozen=True, kw_only=True):
    """The result that `acked selftest --json` prints, and the content of `selftest.json`.

    The test was to hunt `wanted` bugs and had to find `needed` of them. After an interrupt, `bugs` holds only the
    hunts that had finished.
    """

    passed: bool
    machines: str
    blind: tuple[str, ...]
    interrupted: bool
    wanted: int
    needed: int
    found: int
    bugs: tuple[Hunt, ...]
    waiting: tuple[SkippedBug, ...]
    canary: Hunt | None
    silence: Silence | None
    seconds: float

    @property
    def verdict(self) -> Verdict:
        """The verdict on Acked. A proven failure outranks an interrupt, and an interrupt outranks an error."""
        if self.passed:
            return Verdict.HOLDS
        silence, canary = self.silence, self.canary
        if (silence and silence.accused) or (canary and canary.seed is not None):
            return Verdict.VIOLATED
        missed = sum(hunt.seed is None for hunt in self.bugs)
        if self.interrupted and self.wanted - missed >= self.needed:
            return Verdict.INCONCLUSIVE
        if (silence and silence.errors) or (canary and canary.errors):
            return Verdict.ERROR
        return Verdict.VIOLATED if self.found < self.needed else Verdict.INCONCLUSIVE


class HuntWatcher(Protocol):
    """Receives the progress of a self-test."""

    def hunting(self, name: str, seeds: int) -> None:
        """The hunt called `name` has now tried this many seeds."""

    def hunted(self, hunt: Hunt) -> None:
        """A hunt has ended, or its counterexample has been shrunk."""


class SelfTestLimits(Struct, frozen=True, kw_only=True):
    """The limits of a self-test, in which every search starts at the seed `first`.

    Each bug gets `time_s` and `bug_seeds`, the canary `canary` seeds, and the correct store `silence` seeds and
    `silence_s`. The test must find `share` of the bugs.
    """

    time_s: float
    bug_seeds: int | None = None
    canary: int
    silence: int | None = None
    silence_s: float | None = None
    first: int = 1
    share: float = 1.0


@dataclass(frozen=True)
class Hunter:
    """Runs a self-test. It ignores the checkers in `blind`, which shows whether a bug depends on one checker."""

    executor: Executor
    limits: SelfTestLimits
    watcher: HuntWatcher
    machines: SearchMachines
    blind: Collection[str] = ()
    stop: Callable[[], bool] = lambda: False

    def run(self, bugs: Sequence[Bug]) -> SelfTest:
        """Hunt each bug that the machines can expose, then run the canary and the correct store."""
        began = time.monotonic()
        skipped = tuple(
            SkippedBug(name=bug.name, way=bug.way, summary=bug.summary, fault=fault)
            for bug in bugs
            if (fault := self.machines.missing_fault(bug))
        )
        bugs = [bug for bug in bugs if not self.machines.missing_fault(bug)]
        hunts: dict[str, Hunt] = {}
        violations: dict[str, TryResult] = {}
        for bug in bugs:
            hunt, violation = self._hunt(bug.name, aims.planted(bug), self.limits.bug_seeds)
            if hunt:
                hunts[bug.name] = replace(hunt, way=bug.way, summary=bug.summary)
            if violation:
                violations[bug.name] = violation
        aim = aims.planted(bugs[0]) if bugs else Aim()
        settings = {name: value for name, value in aim.settings.items() if name != BUG}
        canary, _ = self._hunt(CANARY, replace(aim, settings=settings), self.limits.canary)
        silence = None if self.stop() else self._silence()
        interrupted = self.stop()
        if self.machines.simulated and not interrupted:
            self._shrink(hunts, violations)  # last, so that every hunt has all workers
        needed = math.ceil(self.limits.share * len(bugs))
        clean = canary is not None and canary.seed is None and not canary.errors
        silent = silence is not None and silence.holds > 0 and not silence.accused and not silence.errors
        return SelfTest(
            passed=not interrupted and clean and silent and len(violations) >= needed,
            machines=self.machines.kind,
            blind=tuple(self.blind),
            interrupted=interrupted,
            wanted=len(bugs),
            needed=needed,
            found=len(violations),
            bugs=tuple(hunts.values()),
            waiting=skipped,
            canary=canary,
            silence=silence,
            seconds=round(time.monotonic() - began, 1),
        )

    def _results(self, name: str, aim: Aim, seeds: int | None, time_s: float | None) -> Iterator[TryResult]:
        search = self.machines.search(aim, first=self.limits.first, limit=seeds)
        expired = loop.deadline(time_s)
        results = loop.results(
            search, self.executor, stop=lambda: self.stop() or expired(), run=self.machines.run
        )
        for count, result in enumerate(results, 1):
            self.watcher.hunting(name, count)
            seeing = tuple(checker for checker in result.checkers if checker not in self.blind)
            yield replace(result, checkers=seeing, violations=result.violations if seeing else ())

    def _hunt(self, name: str, aim: Aim, seeds: int | None) -> tuple[Hunt | None, TryResult | None]:
        """Return the hunt and the violated run. A hunt that was interrupted before a violation is None."""
        began, violation = time.monotonic(), None
        hunt = Hunt(name=name, way=0, summary="", seeds=0, seconds=0.0, errors=0)
        for result in self._results(name, aim, seeds, self.limits.time_s):
            errors = hunt.errors + (result.verdict is Verdict.ERROR)
            hunt = replace(hunt, seeds=hunt.seeds + 1, errors=errors, error=result.error or hunt.error)
            if result.violations:
                violation, (key, title) = result, result.violations[0]
                hunt = replace(hunt, seed=result.seed, checker=result.checkers[0], key=key, title=title)
                if not self.machines.simulated:
                    hunt = replace(hunt, faults=len(result.scenario.faults), operations=result.operations)
            if violation or hunt.errors == hunt.seeds == HOPELESS:
                break
        if violation is None and self.stop():
            return None, None
        hunt = replace(hunt, seconds=round(time.monotonic() - began, 1))
        self.watcher.hunted(hunt)
        return hunt, violation

    def _silence(self) -> Silence:
        began, run_s, verdicts = time.monotonic(), 0.0, Counter[Verdict]()
        accused, errors = [], []
        for result in self._results("the correct store", Aim(), self.limits.silence, self.limits.silence_s):
            verdicts[result.verdict] += 1
            run_s += result.seconds
            if result.violations:
                accused.append(SeedError(seed=result.seed, error=": ".join(result.violations[0])))
            if result.verdict is Verdict.ERROR:
                errors.append(SeedError(seed=result.seed, error=result.error or "no message"))
        return Silence(
            seeds=verdicts.total(),
            seconds=round(time.monotonic() - began, 1),
            run_s=round(run_s, 1),
            holds=verdicts[Verdict.HOLDS],
            inconclusive=verdicts[Verdict.INCONCLUSIVE],
            accused=tuple(accused),
            errors=tuple(errors),
        )

    def _shrink(self, hunts: dict[str, Hunt], violations: Mapping[str, TryResult]) -> None:
        """Shrink the violations, and enter their sizes into `hunts`."""
        pending = {self.executor.submit(counterexample, result): name for name, result in violations.items()}
        while pending and not self.stop():
            for future in wait(pending, timeout=loop.POLL_S, return_when=FIRST_COMPLETED).done:
                name = pending.pop(future)
                if future.exception() is None:
                    shrunk = future.result().shrunk
                    hunts[name] = replace(hunts[name], faults=shrunk.faults, operations=shrunk.operations)
                    self.watcher.hunted(hunts[name])
        for future in pending:
            future.cancel()
