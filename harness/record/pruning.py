"""Chooses and removes old runs while a batch runs.

When room is short, runs that passed go first. Repetitions of a failure go next, then the examples of known
findings, and last the newest example of each other failure. Among equals, the oldest goes first.

A folder is removed only if its manifest (`harness.ownership`) covers the folder and all its files, and no command
works in it.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from pathlib import Path

from msgspec import Struct

from harness import files
from harness.errors import DamagedError
from harness.history import json_lines
from harness.ownership import Manifest
from harness.record import run_folder
from harness.record.run_folder import RESULTS_FILE
from harness.scratch import lock_if_unused
from harness.verdict import Verdict


class KeptRun(Struct, frozen=True, kw_only=True):
    """The directory of one run. It is inconclusive if it has no verdict.

    Runs with the same `failure` repeat each other. An `excused` run shows only known findings.
    """

    folder: str
    started: datetime
    verdict: Verdict
    size_bytes: int
    failure: str = ""
    excused: bool = False


class _Outcome(Struct, frozen=True, kw_only=True):
    verdict: Verdict


def describe(folder: Path, started: datetime) -> KeptRun:
    """Measure a folder that Acked created."""
    return KeptRun(
        folder=folder.name,
        started=started,
        verdict=_verdict(folder),
        size_bytes=sum(status.st_blocks * 512 for _, status in run_folder.contents(folder)),
    )


def _verdict(folder: Path) -> Verdict:
    if not (file := folder / RESULTS_FILE).is_file():
        return Verdict.INCONCLUSIVE
    try:
        return json_lines.read_record(file, _Outcome).verdict
    except DamagedError:
        return Verdict.INCONCLUSIVE


def choose_surplus(
    runs: Iterable[KeptRun], *, expired: Callable[[KeptRun], bool], most_bytes: float
) -> Iterator[KeptRun]:
    """Yield the runs that have `expired`, and as many more as bring all runs down to `most_bytes`."""
    runs = sorted(runs, key=lambda run: run.started)
    examples = {run.failure: run for run in runs if run.verdict is not Verdict.HOLDS}

    def worth(run: KeptRun) -> tuple[bool, ...]:
        failed, example = run.verdict is not Verdict.HOLDS, examples.get(run.failure) is run
        return not expired(run), failed, example, not run.excused, run.verdict is Verdict.VIOLATED

    excess = sum(run.size_bytes for run in runs) - most_bytes
    for run in sorted(runs, key=worth):
        if excess <= 0 and not expired(run):
            return
        excess -= run.size_bytes
        yield run


def remove(folder: Path) -> None:
    """Remove a run's folder unless it is in use, a copy, or holds foreign files. Raises UsageError on failure."""
    with files.explain_write_errors(folder), lock_if_unused(folder) as free:
        manifest = Manifest(folder)
        if free and manifest.original and not manifest.foreign(folder):
            manifest.remove(folder)
