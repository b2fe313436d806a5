"""The folders of nights: finds them, begins or resumes one, and removes an old one."""

import itertools
from datetime import datetime, timedelta
from pathlib import Path

from msgspec.structs import replace

from harness import files
from harness.batch import batch_directory, retention
from harness.batch.records import NIGHTLY, BatchRecord
from harness.errors import FolderError, UsageError
from harness.files import Manifest, lock_if_unused
from harness.history.record import run_directory
from harness.history.record.run_directory import CELLS, LATEST, PROGRESS_FILE
from harness.nightly.plan import NightPlan

RESUME_WITHIN = timedelta(hours=12)
"""An unnamed night resumes only within this time. Otherwise the rest of its budget would replace a whole night."""


def nights_in(root: Path) -> list[Path]:
    """Return the folders in `root` that have the readable record of a night, oldest first.

    `latest` never counts, although `scp -r` and artifact stores turn that link into a copy of the newest night.
    """
    found = [
        (record.started, folder)
        for folder in root.glob("*")
        if folder.name != LATEST and not folder.is_symlink() and (record := batch_directory.record_in(folder))
        if record.command == NIGHTLY
    ]
    return [folder for _, folder in sorted(found)]


def unreadable_in(root: Path) -> list[Path]:
    """Return the records in `root` that are damaged. Their nightly runs are neither compared nor deleted."""
    return [
        path
        for path in sorted(root.glob(f"*/{PROGRESS_FILE}"))
        if path.parent.name != LATEST and not batch_directory.record_in(path.parent)
    ]


def open_night(root: Path, plan: NightPlan, name: str | None, now: datetime) -> tuple[Path, BatchRecord]:
    """Begin or resume a nightly run, and return its directory and its record. The caller has locked `root`."""
    scenarios = [each.scenario for each in plan.cells]
    record = replace(
        batch_directory.new_record(NIGHTLY, scenarios, plan.cells, budget_s=plan.budget_s, now=now),
        plan=plan.name,
        cells=tuple(each.cell for each in plan.cells),
        fixed_seeds={each.name: each.fixed_seeds for each in plan.cells},
        known=plan.known,
        allow_skipped=plan.allow_skipped,
    )
    with files.explain_write_errors(root):
        folder = root / (name or _unfinished(root, record) or _new_name(root, now))
        if old := _make_room(folder):
            record = batch_directory.resume_record(folder, old, record, "name another --night")
            if old.finished:
                record = replace(old, known=plan.known, allow_skipped=plan.allow_skipped, updated=now)
        try:
            with files.explain_write_errors(folder):
                files.begin(folder)
            batch_directory.save_record(folder, record)
        except FolderError:
            if not old:
                Manifest(folder).remove(folder)
            raise
        run_directory.point_latest(root, nights_in(root)[-1])
    return folder, record


def remove_if_old(folder: Path, plan: NightPlan, now: datetime) -> None:
    """Remove a night of the plan if it is too old and not in use. Files that Acked did not make stay."""
    record = batch_directory.record_in(folder)
    if not record or not plan.made(record) or (now - record.updated).total_seconds() < plan.keep.nights_s:
        return
    with files.explain_write_errors(folder), lock_if_unused(folder) as over:
        if not over or not (manifest := Manifest(folder)).original:
            return
        for path in list(folder.glob(f"{CELLS}/*")):
            retention.discard(manifest, path if path.is_dir() else path.with_suffix(""))
        # The record is removed late, because without it no later start would continue the removal.
        for path in sorted(
            folder.iterdir(), key=lambda path: (path.name == files.FILE, path.name == PROGRESS_FILE)
        ):
            if path.name != CELLS or not any(path.glob("*")):
                manifest.remove(path)
        if not any(folder.iterdir()):
            folder.rmdir()


def _make_room(folder: Path) -> BatchRecord | None:
    """Create a night's folder if needed, and return its record. Raises UsageError if it holds something else."""
    record = batch_directory.record_in(folder)
    of_night = record is not None and record.command == NIGHTLY
    filled = any(path.name != files.FILE for path in folder.glob("[!.]*"))
    if folder.name == LATEST or folder.is_symlink() or (filled and not of_night):
        raise UsageError(f"{folder}: not the folder of a night, or damaged; name another --night")
    folder.mkdir(exist_ok=True)
    return record


def _unfinished(root: Path, new: BatchRecord) -> str | None:
    for folder in [each for each in nights_in(root) if Manifest(each).original][-1:]:
        if (old := batch_directory.record_in(folder)) and not old.finished:
            same = (old.digest, old.tested) == (new.digest, new.tested)
            if same and new.started - old.updated < RESUME_WITHIN:
                return folder.name
    return None


def _new_name(root: Path, now: datetime) -> str:
    """Return the time as a name. The date alone would give the same new seeds to two nights."""
    names = (f"{now + timedelta(seconds=later):%Y%m%dT%H%M%SZ}" for later in itertools.count())
    return next(name for name in names if not (root / name).exists())
