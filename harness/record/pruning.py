"""Chooses and removes old runs in a folder of results.

A folder is removed only if it has its original name, holds a valid `run.json`, holds no foreign files, and is not
in use.
"""

import shutil
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from fnmatch import fnmatch
from pathlib import Path

from msgspec import Struct

from harness import files
from harness.errors import DamagedError
from harness.history import json_lines
from harness.record import run_folder
from harness.record.run_folder import RESULTS_FILE
from harness.scratch import unheld
from harness.verdict import Verdict, merge

_OUTCOMES = (RESULTS_FILE, "verify.json", "fuzz.json")
"""One of these files holds the verdict of the whole folder."""

_MADE = (
    *_OUTCOMES, "run.json", "scenario.yaml", "scenario.json", "history.jsonl", "episodes.jsonl", "course.json",
    "starvation.jsonl", "certificate-*.json", "report.html", "junit.xml", "error.txt", "evidence", "logs",
    "machines", "shrunk.yaml", "shrunk.txt", "cells", "campaign.json", "outcomes.jsonl", "findings", "errors",
    "selftest.json", "calibration.jsonl", "track-record.json",
    "status.jsonl", "progress.jsonl", "seed-*", "summary.md", ".*.part",
)  # fmt: skip
"""Everything that Acked creates in the folder of a run, verification, search, self-test or replay."""


class KeptRun(Struct, frozen=True, kw_only=True):
    """One folder of results. It is inconclusive if it has no verdict. `spared` says why it must stay."""

    folder: str
    started: datetime
    verdict: Verdict
    size_bytes: int
    spared: str | None = None


class _Outcome(Struct, frozen=True, kw_only=True):
    verdict: Verdict


def kept_in(root: Path) -> Sequence[KeptRun]:
    """Return the runs in a folder of results, oldest first."""
    return sorted(_kept_in(root), key=lambda run: (run.started, run.folder))


def _kept_in(root: Path) -> Iterator[KeptRun]:
    for folder in root.iterdir():
        started = _started(folder.name)
        if started is not None and not folder.is_symlink() and run_folder.info_of(folder) is not None:
            yield describe(folder, started)


def describe(folder: Path, started: datetime) -> KeptRun:
    """Measure a folder that Acked created."""
    return KeptRun(
        folder=folder.name,
        started=started,
        verdict=_verdict(folder),
        size_bytes=sum(status.st_blocks * 512 for _, status in run_folder.contents(folder)),
        spared=_spared(folder),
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


def _foreign(folder: Path) -> list[str]:
    return [path.name for path in folder.iterdir() if not any(fnmatch(path.name, made) for made in _MADE)]


def _spared(folder: Path) -> str | None:
    if others := _foreign(folder):
        return f"holds {', '.join(sorted(others))}, which Acked did not make"
    with unheld(folder) as free:
        return None if free else "in use"


def chosen(
    runs: Sequence[KeptRun],
    *,
    before: datetime,
    verdicts: Collection[str],
    most_bytes: int | None,
) -> Sequence[KeptRun]:
    """Return the removable runs that started by `before` and have one of `verdicts`, if any are given.

    With `most_bytes`, return only the oldest runs that must go to bring the total size down to that limit.
    """
    found = [
        run
        for run in runs
        if run.started <= before and (not verdicts or run.verdict in verdicts) and run.spared is None
    ]
    if most_bytes is None:
        return found
    excess = sum(run.size_bytes for run in runs) - most_bytes
    count = 0
    while excess > 0 and count < len(found):
        excess -= found[count].size_bytes
        count += 1
    return found[:count]


def remove(folder: Path) -> None:
    """Remove a run's folder unless it is in use or holds foreign files. Raises UsageError on failure."""
    with files.storing(folder), unheld(folder) as free:
        if not free or _foreign(folder):
            return
        info = folder / "run.json"  # removed last, so that an interrupted removal can be repeated
        for path in [path for path in folder.iterdir() if path != info]:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        info.unlink(missing_ok=True)
        folder.rmdir()


def point_latest(root: Path) -> None:
    """Repair the link `latest` if its target was removed."""
    latest = root / run_folder.LATEST
    if latest.is_symlink() and not latest.exists():
        left = kept_in(root)
        if left:
            run_folder.point_latest(root, root / left[-1].folder)
        else:
            latest.unlink()
