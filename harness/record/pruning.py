"""Chooses and removes old runs: for `acked prune`, and while a batch runs.

When room is short, runs that passed go first. Repetitions of a failure go next, then the examples of known
findings, and last the newest example of each other failure. Among equals, the oldest goes first.

A folder is removed only if its manifest (`harness.ownership`) covers the folder and all its files, and no command
works in it.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct

from harness import files, ownership
from harness.errors import DamagedError
from harness.history import json_lines
from harness.ownership import Manifest
from harness.record import run_folder
from harness.record.batch_result import BATCH_FILE
from harness.record.run_folder import RESULTS_FILE
from harness.scratch import lock_if_unused
from harness.verdict import Verdict, merge

_OUTCOMES = (RESULTS_FILE, BATCH_FILE)
"""One of these files holds the verdict of the whole folder."""


class KeptRun(Struct, frozen=True, kw_only=True):
    """One folder of results. It is inconclusive if it has no verdict. `spared` says why it must stay.

    Runs with the same `failure` repeat each other. An `excused` run shows only known findings.
    """

    folder: str
    started: datetime
    verdict: Verdict
    size_bytes: int
    spared: str | None = None
    failure: str = ""
    excused: bool = False


class _Outcome(Struct, frozen=True, kw_only=True):
    verdict: Verdict


def kept_in(root: Path) -> Sequence[KeptRun]:
    """Return the runs in a folder of results, oldest first."""
    runs = []
    for folder in root.iterdir():
        started = _started(folder.name)
        if started and not folder.is_symlink() and (Manifest(folder).original or run_folder.info_of(folder)):
            runs.append(describe(folder, started))
    return sorted(runs, key=lambda run: (run.started, run.folder))


def describe(folder: Path, started: datetime) -> KeptRun:
    """Measure a folder that Acked created."""
    return KeptRun(
        folder=folder.name,
        started=started,
        verdict=_verdict(folder),
        size_bytes=sum(status.st_blocks * 512 for _, status in run_folder.contents(folder)),
        spared=_spared(folder),
        failure=folder.name,
    )


def _started(name: str) -> datetime | None:
    """Return the start time in a folder's name, or None if Acked did not choose the name."""
    try:
        return datetime.strptime(name[:17], "%Y%m%dT%H%M%SZ-").replace(tzinfo=UTC)
    except ValueError:
        return None


def _verdict(folder: Path) -> Verdict:
    whole = [folder / name for name in _OUTCOMES if (folder / name).is_file()]
    return merge(map(_verdict_in, whole or folder.rglob(RESULTS_FILE)))


def _verdict_in(file: Path) -> Verdict:
    try:
        return json_lines.read_record(file, _Outcome).verdict
    except DamagedError:
        return Verdict.INCONCLUSIVE


def _spared(folder: Path) -> str | None:
    with lock_if_unused(folder) as free:
        return _not_ours(Manifest(folder)) if free else "in use"


def _not_ours(manifest: Manifest) -> str | None:
    if not manifest.original:
        return f"copied or renamed, or without its {ownership.FILE}"
    if others := sorted(str(path.relative_to(manifest.folder)) for path in manifest.foreign(manifest.folder)):
        return f"holds {', '.join(others)}, which Acked did not make"
    return None


def choose_surplus(
    runs: Iterable[KeptRun],
    *,
    expired: Callable[[KeptRun], bool],
    most_bytes: float,
    removable: Callable[[KeptRun], bool] = lambda run: True,
) -> Iterator[KeptRun]:
    """Yield the `removable` runs that have `expired`, and as many more as bring all runs down to `most_bytes`."""
    runs = sorted(runs, key=lambda run: run.started)
    examples = {run.failure: run for run in runs if run.verdict is not Verdict.HOLDS}

    def worth(run: KeptRun) -> tuple[bool, ...]:
        failed, example = run.verdict is not Verdict.HOLDS, examples.get(run.failure) is run
        return not expired(run), failed, example, not run.excused, run.verdict is Verdict.VIOLATED

    excess = sum(run.size_bytes for run in runs) - most_bytes
    for run in sorted(filter(removable, runs), key=worth):
        if excess <= 0 and not expired(run):
            return
        excess -= run.size_bytes
        yield run


def remove(folder: Path) -> None:
    """Remove a run's folder unless it is in use, a copy, or holds foreign files. Raises UsageError on failure."""
    with files.explain_write_errors(folder), lock_if_unused(folder) as free:
        if free and not _not_ours(manifest := Manifest(folder)):
            manifest.remove(folder)


def point_latest(root: Path) -> None:
    """Repair the link `latest` if its target was removed."""
    latest = root / run_folder.LATEST
    if latest.is_symlink() and not latest.exists():
        left = kept_in(root)
        if left:
            run_folder.point_latest(root, root / left[-1].folder)
        else:
            latest.unlink()
