"""A *try* is one run within a search. This module simulates a try and summarizes the result."""

import contextlib
import gc
import hashlib
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from harness import files, ownership
from harness.errors import HarnessError
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import running
from harness.scenario import scenario_file
from harness.scenario.scenario import Scenario
from harness.scratch import Scratch, in_memory
from harness.search import coverage
from harness.verdict import Verdict


class Try(Struct, frozen=True, kw_only=True):
    """A request for one run. With `twice` the run is repeated, and both runs must record the same bytes."""

    seed: int
    scenario: Scenario
    twice: bool = False


class TrySummary(Struct, frozen=True, kw_only=True):
    """The part of a try's result that a search saves.

    `violations` holds the key and the title of each cause, and `checkers` names all checkers that were violated.
    `digest` is a hash of all files that the run wrote. `seconds` is real time and `simulated_s` is virtual.
    """

    seed: int
    verdict: Verdict
    error: str | None = None
    acknowledged: int = 0
    operations: int = 0
    violations: tuple[tuple[str, str], ...] = ()
    checkers: tuple[str, ...] = ()
    features: tuple[str, ...] = ()
    digest: str = ""
    seconds: float = 0.0
    simulated_s: float = 0.0


class TryResult(TrySummary, frozen=True, kw_only=True):
    """The result of a try, with its scenario."""

    scenario: Scenario


def attempt(request: Try, *, keep: Path | None = None, always: bool = False) -> TryResult:
    """Simulate a try in a temporary folder. A violated or failed run is copied to `keep`/seed-N.

    With `always`, any run is copied. An exception in the run, or a repetition that records different bytes, gives
    the verdict `error`.
    """
    began = time.perf_counter()
    with _deferred_gc(), Scratch(in_memory()) as scratch:
        folder = scratch / f"seed-{request.seed}"
        try:
            result = _simulate(request, folder)
            if request.twice:
                shutil.rmtree(folder)
                if (again := _simulate(request, folder).digest) != result.digest:
                    raise HarnessError(
                        f"seed {request.seed} gave two different runs: {result.digest} and {again}"
                    )
        except Exception as error:
            result = failed(request, error)
        wanted = always or result.verdict in (Verdict.VIOLATED, Verdict.ERROR)
        if keep is not None and wanted and folder.exists():
            target = keep / folder.name
            ownership.copy(folder, target)
            files.write(target / "scenario.yaml", scenario_file.dump(request.scenario).encode())
    return replace(result, seconds=time.perf_counter() - began)


def _simulate(request: Try, folder: Path) -> TryResult:
    folder.mkdir(parents=True)
    recording = Recording(folder, request.scenario)
    return result_of(request, running.perform(recording), recording)


def result_of(request: Try, result: RunResult, recording: Recording) -> TryResult:
    """Summarize a finished run as the result of a try."""
    operations, features = 0, tuple[str, ...]()
    if recording.has_history:
        operations = len(recording.history)
        features = coverage.features(recording.reports.events, recording.episodes)
    return TryResult(
        seed=request.seed,
        scenario=request.scenario,
        verdict=result.verdict,
        error=result.error,
        acknowledged=result.acknowledged,
        operations=operations,
        violations=violations(result),
        checkers=tuple(check.checker for check in result.checks if check.verdict is Verdict.VIOLATED),
        features=features,
        digest=digest(recording.folder),
        simulated_s=sum(result.seconds.values()),
    )


def failed(request: Try, error: Exception) -> TryResult:
    """Return the result of a try that raised an exception."""
    message = f"{type(error).__name__}: {error}"
    return TryResult(seed=request.seed, scenario=request.scenario, verdict=Verdict.ERROR, error=message)


def violations(result: RunResult) -> tuple[tuple[str, str], ...]:
    """Return the key and the title of each cause of a violation, the gravest first."""
    return tuple((cause.key, cause.title) for cause in result.causes if cause.verdict is Verdict.VIOLATED)


def digest(folder: Path) -> str:
    """Return a hash of every file below a folder, names included."""
    total = hashlib.sha256()
    for path in sorted(path for path in folder.rglob("*") if path.is_file()):
        total.update(f"{path.relative_to(folder)}\0".encode())
        total.update(hashlib.sha256(path.read_bytes()).digest())
    return total.hexdigest()[:16]


@contextlib.contextmanager
def _deferred_gc() -> Iterator[None]:
    """Save time by collecting garbage only once, after the block, and only among the new objects."""
    usual = gc.get_threshold()
    gc.set_threshold(500_000, *usual[1:])
    try:
        yield
    finally:
        gc.collect(0)
        gc.set_threshold(*usual)
