"""Reads one folder among the results as a batch. The folder may be unfinished, damaged, or from elsewhere."""

import contextlib
import os
import shlex
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from harness.batch import batch_folder, counterexamples
from harness.batch.records import NIGHTLY, JournalEntry
from harness.batch.states import by_cell, violations
from harness.errors import DamagedError
from harness.history import json_lines
from harness.nights import outcome
from harness.nights.history import FindingState, NightHistory, history_of
from harness.record.batch_result import BATCH_FILE, BatchResult, CellState
from harness.record.result import RunResult
from harness.record.run_folder import LATEST, RESULTS_FILE, SCENARIO_FILE, SHARDS, RunInfo
from harness.record.summary import summarise
from harness.scenario.scenario import Scenario
from harness.search.selftest import SelfTest
from harness.site import batches
from harness.site.batches import CellMark, RunBatch, run_id
from harness.text import escape_invisible
from harness.verdict import Verdict
from harness.verify.track_record import TrackRecord

T = TypeVar("T", bound=Struct)


def is_batch(folder: Path) -> bool:
    """Return whether Acked seems to have made a folder."""
    if folder.name == LATEST or folder.is_symlink():
        return False
    return any(folder.glob(f"{SHARDS}*")) or any(
        os.path.lexists(folder / name) for name in ("run.json", SCENARIO_FILE)
    )


def is_night(folder: Path) -> bool:
    """Return whether a batch is a night. The other batches say how they were started."""
    if shards := batch_folder.shards_in(folder):
        return shards[0].command == NIGHTLY
    return any(folder.glob(f"{SHARDS}*")) and not (folder / "run.json").exists()


def is_inside(folder: Path, path: Path) -> bool:
    """Return whether `path` is a regular file below `folder`, with no link and no `..` on the way."""
    with contextlib.suppress(OSError, ValueError):
        return path.is_file() and path.resolve() == folder.resolve() / path.relative_to(folder)
    return False


class BatchReader:
    """Reads one folder. Afterwards `runs` holds its runs, and `damaged` describes what was left out.

    After a night, `history` is that of all nights up to it.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.runs: Sequence[JournalEntry] = ()
        self.damaged: list[str] = []
        self.history = NightHistory()

    def night(self, earlier: NightHistory) -> RunBatch:
        """Read a night that follows the `earlier` ones. Raises DamagedError if nothing is readable."""
        night = batch_folder.read(self._folder)
        result = outcome.conclude(night, earlier)
        self.history = earlier.then(history_of(night))
        self.runs = night.runs
        self.damaged += night.damaged
        batch = RunBatch(
            id=batches.slug(night.name),
            name=night.name,
            kind=batches.NIGHT,
            about=result.plan,
            started=result.started.astimezone(UTC),
            seconds=result.seconds,
            harness=result.harness,
            verdict=result.verdict,
            headline=result.headline,
            tally=result.tally,
            warnings=result.warnings,
            gaps=result.gaps,
            missed_seeds={cell.name: cell.missed_seeds for cell in result.cells if cell.missed_seeds},
            shortest=night.shortest,
            previous=result.previous,
            changes=result.changes,
            known=result.known,
        )
        runs = by_cell(night.runs)
        waiting = {
            cell.name: CellMark(cell=cell.name, state=cell.state, headline=f"The cell {cell.last_ran}.")
            for cell in result.cells
            if cell.state is CellState.WAITING
        }
        others = [(cell.name, runs[cell.name]) for cell in result.cells if cell.name not in waiting]
        batch = self._with_runs(batch, others)
        return replace(batch, marks=(*batch.marks, *waiting.values()))

    def command(self) -> RunBatch:
        """Read the folder of any other command. Raises DamagedError if its `run.json` is not readable."""
        info = self._record(self._folder / "run.json", RunInfo)
        started = datetime.fromisoformat(info.started).astimezone(UTC)
        kind = info.command[1] if info.command[1:] else "run"
        hunts = kind == "selftest" and "--controls" not in info.command
        batch = RunBatch(
            id=batches.slug(self._folder.name),
            name=escape_invisible(self._folder.name),
            kind=kind,
            about=shlex.join(info.command),
            started=started,
            seconds=datetime.fromisoformat(info.ended).timestamp() - started.timestamp()
            if info.ended
            else None,
            harness=info.acked + (f" at {info.commit}" if info.commit else ""),
            verdict=Verdict.INCONCLUSIVE,
            headline="",
            selftest=self._optional(BATCH_FILE, SelfTest) if hunts else None,
            track_record=self._optional(BATCH_FILE, TrackRecord) if kind == "calibrate" else None,
        )
        batch = self._of_suite(batch) if any(self._folder.glob(SHARDS)) else self._of_one_run(batch)
        return self._with_runs(batch, by_cell(self.runs).items())

    def _of_suite(self, batch: RunBatch) -> RunBatch:
        """Take the verdict from the result. Without one, only a violation in the journal is certain."""
        records = batch_folder.read(self._folder)
        self.runs = records.runs
        self.damaged += records.damaged
        batch = replace(batch, shortest=records.shortest)
        result = self._optional(BATCH_FILE, BatchResult)
        if result and (records.finished or result.interrupted) and not self.damaged:
            return replace(batch, verdict=result.verdict, headline=result.headline, gaps=result.gaps)
        violated = any(map(violations, self.runs)) or (result and result.verdict is Verdict.VIOLATED)
        verdict = Verdict.VIOLATED if violated else Verdict.INCONCLUSIVE
        return replace(batch, verdict=verdict, headline=self._why_open())

    def _of_one_run(self, batch: RunBatch) -> RunBatch:
        if (result := self._optional(RESULTS_FILE, RunResult)) is None:
            return replace(
                batch, headline=self._why_open() if batch.seconds is None or self.damaged else "no run"
            )
        run = summarise(result, folder=Path())
        self.runs = [
            JournalEntry(cell=run.name, fixed=True, started=batch.started, seconds=run.seconds, summary=run)
        ]
        scenario = self._optional(SCENARIO_FILE, Scenario)
        as_it_ran = (
            counterexamples.measure(scenario, cause.key, system=scenario.system, cell=run_id(self.runs[0]))
            for cause in violations(self.runs[0])
            if scenario
        )
        return replace(batch, verdict=run.verdict, headline=run.headline, shortest=tuple(as_it_ran))

    def _why_open(self) -> str:
        return "a record is damaged" if self.damaged else "the command has not finished"

    def _with_runs(self, batch: RunBatch, cells: Iterable[tuple[str, Sequence[JournalEntry]]]) -> RunBatch:
        runs = {run_id(run): run for run in self.runs}
        kept = {
            name: folder
            for name, run in runs.items()
            if (folder := run.summary.folder)
            and is_inside(self._folder, self._folder / folder / RESULTS_FILE)
        }
        unresolved = [at for at in self.history.open if self.history.state(*at) is FindingState.OPEN]
        marks = [
            replace(
                batches.mark(cell, each, batch.known, kept),
                unresolved=tuple(key for name, key in unresolved if name == cell),
            )
            for cell, each in cells
        ]
        sightings = tuple(batches.sightings(self.runs, batch.known, kept))
        linked = {link.id for mark in marks for link in mark.examples} | {
            each.example.id for each in sightings
        }
        examined = (run.summary for run in self.runs if run.summary.system and not run.provoked)
        tested = {f"{each.system} on {each.machines}" for each in examined}
        return replace(
            batch,
            tested=", ".join(sorted(tested)),
            marks=tuple(sorted(marks, key=lambda mark: mark.state.rank())),
            sightings=sightings,
            kept={name: folder for name, folder in kept.items() if name in linked},
        )

    def _record(self, path: Path, kind: type[T]) -> T:
        if not is_inside(self._folder, path):
            raise DamagedError(f"{path}: missing, or not a regular file")
        return json_lines.read_record(path, kind)

    def _optional(self, name: Path | str, kind: type[T]) -> T | None:
        try:
            return self._record(self._folder / name, kind) if os.path.lexists(self._folder / name) else None
        except DamagedError as error:
            self.damaged.append(str(error))
            return None
