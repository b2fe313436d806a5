"""Deletes the directories of old runs, to keep a results directory within limits of age and size.

When space is short, runs that passed or tested nothing are deleted first. The next to go are runs that show the
same problem as a newer run, then runs with only tolerated crashes or known (accepted) findings, and finally all
others. Within each group, the oldest run is deleted first. In a history of nightly runs, the newest run that shows
each open finding is kept whatever the limits are.

Acked never deletes a directory that is in use, that is a copy made by the user, or that contains files that Acked
did not create. A *manifest* lists the files that Acked created.
"""

import functools
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from harness.analysis import problems
from harness.batch.record.known_findings import KnownFinding
from harness.batch.record.records import (
    Batch,
    BatchRecord,
    JournalEntry,
    findings_in,
    has_unknown_problem,
    known_finding_for,
)
from harness.errors import DamagedError
from harness.files import safe_io
from harness.files.locks import lock_if_unused
from harness.files.manifests import Manifest
from harness.files.scratch import remove_abandoned
from harness.record import formats, run_directory
from harness.record.batch_result import BatchResult, Section
from harness.record.run_directory import RESULTS_FILE, TEST_CASES
from harness.record.summary import AGAIN
from harness.text import first_few, plural
from harness.verdict import Verdict

DAY_S = 86_400

LONGEST_GAP = timedelta(days=10)
"""A longer time between two readings of the clock may be an error of the clock, and counts as one day."""


class KeptRun(Struct, frozen=True, kw_only=True):
    """The directory of one run, with the data needed to decide when to delete it."""

    directory: str
    started: datetime
    verdict: Verdict
    """The run's verdict, or `inconclusive` if the run recorded none."""
    size_bytes: int
    failure: str = ""
    """The test case's name and the keys of the findings. Runs with the same value show the same problem."""
    unaccepted: tuple[tuple[str, str], ...]
    """The test case and the key of each finding that the user had not accepted at the time of the run."""
    only_known: bool = False
    """Whether the run shows nothing but known findings and tolerated crashes."""
    eventful: bool
    """Whether the run shows a problem or a tolerated crash, or may show one."""

    @property
    def is_clean_pass(self) -> bool:
        """Whether the run passed without a crash."""
        return self.verdict is Verdict.PASSED and not self.eventful


class _Outcome(Struct, frozen=True, kw_only=True):
    verdict: Verdict


def describe(directory: Path, started: datetime) -> KeptRun:
    """Return the size and the verdict of a run's directory."""
    try:
        verdict = formats.read(directory / RESULTS_FILE, _Outcome).verdict
    except DamagedError:
        verdict = Verdict.INCONCLUSIVE
    size_bytes = sum(status.st_blocks * 512 for _, status in run_directory.contents(directory))
    eventful = verdict is not Verdict.PASSED
    return KeptRun(
        directory=directory.name,
        started=started,
        verdict=verdict,
        size_bytes=size_bytes,
        unaccepted=(),
        eventful=eventful,
    )


def choose_runs_to_delete(
    runs: Iterable[KeptRun],
    *,
    expired: Callable[[KeptRun], bool],
    most_bytes: float,
    spared: Collection[KeptRun] = (),
) -> Iterator[KeptRun]:
    """Yield the runs to delete: all that have `expired`, and then others until the rest fit in `most_bytes`.

    The runs in `spared` count toward the size, but are never deleted.
    """
    runs = sorted(runs, key=lambda run: run.started)
    examples = {run.failure: run for run in runs if run.eventful}

    def worth(run: KeptRun) -> tuple[bool, ...]:
        return (
            not expired(run),
            run.eventful,
            run.size_bytes <= most_bytes,  # deleting other runs cannot save a run that is too large by itself
            examples.get(run.failure) is run,
            not run.only_known,
            run.verdict is Verdict.FAILED,
            run.verdict is not Verdict.PASSED,
        )

    excess = sum(run.size_bytes for run in runs) - most_bytes
    for run in sorted(runs, key=worth):
        if excess <= 0 and not expired(run):
            return
        if run not in spared:
            excess -= run.size_bytes
            yield run


def remove(directory: Path) -> None:
    """Delete a run's directory, unless it is in use, is a copy, or contains files that Acked did not create.

    Raises UsageError if the deletion fails.
    """
    with safe_io.explain_write_errors(directory), lock_if_unused(directory) as free:
        manifest = Manifest(directory)
        if free and manifest.original and not manifest.foreign(directory):
            manifest.remove(directory)


class KeepPolicy(Struct, frozen=True, kw_only=True):
    """The maximum total size of the runs' directories, and how long passed and failed runs are kept."""

    size_bytes: int
    passed_s: float = math.inf
    failed_s: float = math.inf


class NightlyKeepPolicy(KeepPolicy, frozen=True, kw_only=True):
    """How long to keep results. After `nightly_runs_s`, the whole nightly run may be deleted."""

    size_bytes: int = 2 * 10**9
    passed_s: float = 2 * DAY_S
    failed_s: float = 30 * DAY_S
    nightly_runs_s: float = 180 * DAY_S


class SteadyClock:
    """Turns successive readings of a clock into times that never go back, and never jump by over `LONGEST_GAP`.

    For example, readings on the days 1, 2, 403 and 4 become the days 1, 2, 3 and 3.
    """

    def __init__(self) -> None:
        self._latest: tuple[datetime, datetime] | None = None
        """The latest reading and its steady time."""

    def advance(self, reading: datetime) -> datetime:
        """Take the next reading, and return its steady time."""
        steady = self._convert(reading, least=timedelta())
        self._latest = reading, steady
        return steady

    def convert(self, moment: datetime) -> datetime:
        """Return the steady time of a moment shortly before or after the latest reading."""
        return self._convert(moment, least=-LONGEST_GAP)

    def _convert(self, moment: datetime, least: timedelta) -> datetime:
        if self._latest is None:
            return moment
        reading, steady = self._latest
        gap = moment - reading
        if gap > LONGEST_GAP:
            gap = timedelta(days=1)
        return steady + max(gap, least)


class Pruner:
    """Tracks the runs below `root`, and deletes those that exceed the policy's limits."""

    def __init__(self, root: Path, policy: KeepPolicy, known: Sequence[KnownFinding] = ()) -> None:
        self._root = root
        self._policy = policy
        self._known = known
        self.clock = SteadyClock()
        """Measures the ages of the runs. Advance it to the start of a batch before adding the batch's runs."""
        self.kept: dict[str, KeptRun] = {}
        """Maps each run's directory, relative to `root`, to the run."""
        self.open_findings: set[tuple[str, str]] | None = None
        """If set, the newest run that shows each of these is kept. It gains the findings of each added run."""
        self.deleted_batches: list[str] = []
        """The names of the nightly runs that the caller has deleted entirely, for `describe_deletions`."""
        self._deleted: list[KeptRun] = []
        self.pruned_batches: set[Path] = set()
        """The directories of the batches from which runs were deleted."""
        self._batches: dict[Path, BatchRecord] = {}

    def track(self, run: KeptRun) -> None:
        """Track a run whose `directory` is relative to `root`."""
        self.kept[run.directory] = replace(run, started=self.clock.convert(run.started))

    def add_batch(self, batch: Batch) -> None:
        """Track the runs of a batch. If the batch has ended, also track directories that a crash left behind."""
        directory = batch.directory
        manifest = Manifest(directory)
        if not manifest.original:
            return
        self._batches[directory] = batch.record
        for run in batch.runs:
            self._add_run(directory, run)
        remove_abandoned(directory)
        with lock_if_unused(directory) as has_ended:
            if has_ended and (directory / TEST_CASES).is_dir() and directory / TEST_CASES in manifest:
                run_directory.remove_leftovers(directory / TEST_CASES)
                for path in (directory / TEST_CASES).iterdir():
                    if self._name(path) not in self.kept and path in manifest and path.is_dir():
                        self._add(path, batch.record.started)

    def forget(self, directory: Path, name: str) -> None:
        """Stop tracking the attempts of a batch's run, because new ones will take their directories."""
        for path in attempt_directories(directory, name):
            self.kept.pop(self._name(path), None)

    def add_and_prune(self, directory: Path, run: JournalEntry, now: datetime) -> None:
        """Track a run that has just ended, and prune to make room for it."""
        if run.summary.directory and directory in self._batches:
            self.clock.advance(now)
            self._add_run(directory, run)
            self.prune(now)

    def prune(self, now: datetime) -> None:
        """Delete the runs that are too old, and then more runs until the size limit is met."""
        policy = self._policy
        steady_now = self.clock.advance(now)
        manifest_of = functools.cache(Manifest)

        def too_old(run: KeptRun) -> bool:
            limit_s = policy.passed_s if run.is_clean_pass else policy.failed_s
            return (steady_now - run.started).total_seconds() >= limit_s

        to_delete = choose_runs_to_delete(
            self.kept.values(),
            expired=too_old,
            most_bytes=policy.size_bytes,
            spared=self._evidence_of_open_findings(),
        )
        for run in list(to_delete):
            path = self._root / self.kept.pop(run.directory).directory
            manifest = manifest_of(path.parents[1])
            if manifest.original:
                discard(manifest, path, scenario=run.is_clean_pass or too_old(run))
                self.pruned_batches.add(path.parents[1])
                if not path.exists():
                    self._deleted.append(run)

    def describe_deletions(self) -> Iterator[str]:
        """Yield sentences that say what has been deleted."""
        if self.deleted_batches:
            expired = plural(len(self.deleted_batches), "expired nightly run")
            yield f"Deleted {expired}: {', '.join(self.deleted_batches)}."
        if passed := sum(run.is_clean_pass for run in self._deleted):
            yield f"Deleted the files of {plural(passed, 'passed run')}, because of the limits on age and size."
        if others := [run.directory for run in self._deleted if not run.is_clean_pass]:
            yield (
                f"Deleted the files of {plural(len(others), 'run')} that did not pass cleanly, because of the "
                f"limits on age and size: {first_few(others, 5)}."
            )

    def with_deletions[ResultT: BatchResult](self, result: ResultT) -> ResultT:
        """Return the result of a batch with a section that says what has been deleted, if anything."""
        lines = tuple(self.describe_deletions())
        return replace(result, notes=result.notes.with_sections(Section("Deleted", lines)))

    def _evidence_of_open_findings(self) -> set[KeptRun]:
        """Return both attempts of the newest run that shows each open finding."""
        newest = {
            finding: run.directory.removesuffix(AGAIN)
            for run in self.kept.values()
            for finding in run.unaccepted
            if finding in (self.open_findings or ())
        }
        names = {name + suffix for name in newest.values() for suffix in ("", AGAIN)}
        return {self.kept[name] for name in names & self.kept.keys()}

    def _add_run(self, directory: Path, run: JournalEntry) -> None:
        known_then = self._batches[directory].known
        keys = (cause.key for cause in findings_in(run))
        unaccepted = tuple(
            (run.test_case.name, key) for key in keys if not known_finding_for(run, key, known_then)
        )
        if self.open_findings is not None:
            self.open_findings.update(unaccepted)
        causes = (*findings_in(run), *problems.tolerated_crashes(run.summary))
        failure = " ".join((run.test_case.name, *sorted(cause.key for cause in causes)))
        eventful = problems.is_eventful(run.summary)
        only_known = eventful and not has_unknown_problem(run, self._known)
        name = Path(run.summary.directory or "").name.removesuffix(AGAIN)
        for path in attempt_directories(directory, name):
            if run.summary.directory and path.is_dir() and not path.is_symlink():
                self._add(
                    path,
                    run.started,
                    failure=failure,
                    unaccepted=unaccepted,
                    only_known=only_known,
                    eventful=eventful,
                )

    def _add(self, path: Path, started: datetime, **facts: object) -> None:
        """Track a directory. `facts` sets the fields of its `KeptRun` that only the journal knows."""
        self.track(replace(describe(path, started), directory=self._name(path), **facts))

    def _name(self, path: Path) -> str:
        return str(path.relative_to(self._root))


def is_uneventful(run: JournalEntry) -> bool:
    """Return whether a run had no problem, tolerated crash, error or retry."""
    summary = run.summary
    return not (problems.is_eventful(summary) or summary.verdict is Verdict.ERROR or summary.first_attempt)


def attempt_directories(batch: Path, name: str) -> Iterator[Path]:
    """Yield the directories of a run's first attempt and of its retry."""
    for suffix in ("", AGAIN):
        yield batch / TEST_CASES / (name + suffix)


def discard_attempts(batch: Path, name: str) -> None:
    """Delete the files of a run's first attempt and of its retry."""
    for path in attempt_directories(batch, name):
        if path.exists() or path.with_name(f"{path.name}.yaml").exists():
            discard(Manifest(batch), path)


def discard(batch: Manifest, directory: Path, *, scenario: bool = True) -> None:
    """Delete an attempt's directory, scenario file and output files, with the same safety checks as `remove`.

    If `scenario` is false, the scenario file is kept, so that the run can be repeated.
    """
    if directory.parent not in batch or (directory.exists() and directory not in batch):
        return
    with safe_io.explain_write_errors(directory):
        if directory.is_dir() and any(directory.iterdir()):
            if Manifest(directory).original:
                remove(directory)
            elif not batch.foreign(directory):  # the batch's manifest lists the files of simulated runs
                batch.remove(directory)
        if not any(directory.glob("*")):
            suffixes = ["", ".stdout", ".stderr"]
            if scenario:
                suffixes.append(".yaml")
            for suffix in suffixes:
                batch.remove(directory.with_name(directory.name + suffix))
