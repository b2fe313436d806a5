"""The functions that the workers of a search run.

A worker may be on another host, so these functions return file contents instead of paths.
"""

import contextlib
import faulthandler
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec import Struct

from harness.report import sequence_text
from harness.scratch import Scratch
from harness.search.attempts import Try, TryResult, attempt
from harness.search.shrink import Shrunk, shrink

TRY_S = 120.0
"""The deadline of a try, with room for a busy host. A try normally takes less than a second."""

SHRINK_S = 1800.0
"""The deadline for shrinking one finding."""


class Counterexample(Struct, frozen=True, kw_only=True):
    """A shrunk violation with its sequence chart, and the files of the shrunk and the original run, by path."""

    shrunk: Shrunk
    chart: str
    run: Mapping[str, bytes]
    first_run: Mapping[str, bytes]


def simulate(request: Try) -> TryResult:
    """Simulate a try."""
    with deadline(TRY_S):
        return attempt(request)


def counterexample(result: TryResult) -> Counterexample:
    """Shrink a violated run, and record the run before and after."""
    with deadline(SHRINK_S), Scratch() as scratch:
        shrunk = shrink(result)
        first = _run(Try(seed=result.seed, scenario=result.scenario), scratch / "first")
        run = _run(Try(seed=result.seed, scenario=shrunk.scenario), scratch / "shrunk")
        return Counterexample(
            shrunk=shrunk,
            chart=sequence_text.drawn(sequence_text.chart_of(run)),
            run=_files(run),
            first_run=_files(first),
        )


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
