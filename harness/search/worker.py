"""The functions that the workers of a search run.

A worker may be on another host, so these functions return file contents instead of paths.
"""

import contextlib
import faulthandler
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec import Struct

from harness import ownership
from harness.report import sequence_text
from harness.scenario import assembly
from harness.scratch import Scratch
from harness.search import real_runs
from harness.search.attempts import Try, TryResult, attempt
from harness.search.shrink import Shrunk, shrink

TRY_S = 120.0
"""The deadline of a simulated try, with room for a busy host. A try normally takes less than a second."""

SHRINK_S = 1800.0
"""The deadline for shrinking one finding."""

REAL_TRIES = 20
REPEATS = 5
"""A real finding gets at most `REAL_TRIES` runs for shrinking, and then `REPEATS` runs of the shrunk scenario."""


class Counterexample(Struct, frozen=True, kw_only=True):
    """A shrunk violation with its sequence chart, and the files of the shrunk and the original run, by path.

    A real violation has no chart and no original run here. It was `repeated` in this many of `REPEATS` runs, and
    `run` is the first of those.
    """

    shrunk: Shrunk
    chart: str = ""
    run: Mapping[str, bytes]
    first_run: Mapping[str, bytes] = {}
    repeated: int | None = None


def run(request: Try, *, folder: Path | None = None, keep: Path | None = None) -> TryResult:
    """Run a try. No seed repeats a real run, so a violated or failed one is copied to `keep`, inside `folder`."""
    if assembly.is_simulator(request.scenario.machines):
        with deadline(TRY_S):
            return attempt(request)
    if folder:
        ownership.resume(folder)
    return real_runs.attempt(request, keep=keep)


def counterexample(result: TryResult) -> Counterexample:
    """Shrink a violated run, and record the run before and after."""
    if not assembly.is_simulator(result.scenario.machines):
        return _real_counterexample(result)
    with deadline(SHRINK_S), Scratch() as scratch:
        shrunk = shrink(result)
        first = _run(Try(seed=result.seed, scenario=result.scenario), scratch / "first")
        last = _run(Try(seed=result.seed, scenario=shrunk.scenario), scratch / "shrunk")
        return Counterexample(
            shrunk=shrunk,
            chart=sequence_text.drawn(sequence_text.chart_of(last)),
            run=_files(last),
            first_run=_files(first),
        )


def _real_counterexample(result: TryResult) -> Counterexample:
    """Shrink a real run, and count how often the shrunk scenario shows the violation again."""
    shrunk = shrink(result, tries=REAL_TRIES, run=real_runs.attempt)
    request = Try(seed=result.seed, scenario=shrunk.scenario)
    with Scratch() as scratch:
        shown = [
            folder / f"seed-{result.seed}"
            for folder in (scratch / str(number) for number in range(REPEATS))
            if shrunk.key in dict(real_runs.attempt(request, keep=folder).violations)
        ]
        return Counterexample(shrunk=shrunk, run=_files(shown[0]) if shown else {}, repeated=len(shown))


def _run(request: Try, keep: Path) -> Path:
    attempt(request, keep=keep)
    return keep / f"seed-{request.seed}"


def _files(folder: Path) -> Mapping[str, bytes]:
    paths = sorted(path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths}


@contextlib.contextmanager
def deadline(seconds: float) -> Iterator[None]:
    """Exit the process if the block takes too long. Nothing milder would stop an endless loop."""
    faulthandler.dump_traceback_later(seconds, exit=True)
    try:
        yield
    finally:
        faulthandler.cancel_dump_traceback_later()
