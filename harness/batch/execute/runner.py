"""The main loop of a batch, which executes runs in parallel and shrinks the scenarios that find violations.

A batch is a set of runs with one combined verdict and an optional time budget. A *suite* is the object that
supplies the runs. A *finding* is a violation, identified by a *key* that names its root cause.

Each run and each shrinking of a finding is one asyncio task. `_fill_jobs` starts tasks whenever `Concurrency` has
room. A backend is *busy* if it supports only one run at a time and a task is using it.

The *journal* records each finished run. When a batch is resumed, the suite plans its runs from the beginning, and
receives the recorded results of those that are in the journal.

A simulated run may save no files. Because it is deterministic, it is run again to save them if it shows something
new: a finding, or a problem or tolerated crash as `harness.analysis.problems` defines them.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from harness.analysis import problems
from harness.batch.execute.attempts import Attempts
from harness.batch.execute.counterexamples import ShrinkQueue, ShrinkRequest
from harness.batch.execute.journal import Journal, is_violation, recover_problem
from harness.batch.execute.retries import Retries
from harness.batch.execute.setup_errors import SetupErrors
from harness.batch.plan.concurrency import MEASURE_EVERY_S, Concurrency
from harness.batch.plan.suite import Budget, PlannedRun, Purpose, RecordingPolicy, Suite
from harness.batch.record import batch_directory, retention
from harness.batch.record.records import Batch, BatchRecord, JournalEntry, findings_in, has_unknown_problem
from harness.batch.record.retention import Pruner
from harness.errors import AckedError
from harness.files.scratch import remove_abandoned
from harness.record.recording import check_command, why_refused
from harness.record.run_directory import HISTORY_FILE, RESULTS_FILE, TEST_CASES
from harness.scenario import assembly, plugin_facts
from harness.scenario.scenario import Scenario
from harness.scenario.trust import Trust
from harness.verdict import Verdict

SAVE_EVERY_S = 5.0
"""The interval at which the progress of a batch is saved."""


class Watcher(Protocol):
    """Receives the progress of a batch."""

    def started(self, planned: PlannedRun) -> None:
        """Called when a run has started."""

    def ended(self, planned: PlannedRun, entry: JournalEntry, spent_s: float) -> None:
        """Called when a run has ended. `spent_s` is the time that the batch has used so far."""

    def note(self, text: str) -> None:
        """Called with a message about any other event, such as a retry."""


class RunnerSettings(Struct, frozen=True, kw_only=True):
    """How to run a suite."""

    jobs: Concurrency
    shrink: float = 0.0
    """The fraction of the budget that shrinking may use."""
    shrunk: Collection[tuple[str, str]] = ()
    """The system and the key of each finding that does not need to be shrunk."""
    shrinks_only_rounds: bool = False
    """Whether only the scenarios that have rounds are shrunk."""
    pruner: Pruner | None = None
    """Deletes old runs. If it is None, nothing is pruned."""
    fail_fast: bool = False
    """Whether a violation interrupts the runs in progress, and prevents all others. Findings are still shrunk."""
    after_violation: Callable[[], None] = lambda: None
    """Called when the first violation of a test case has been written to the journal."""


class Runner:
    """Runs a batch in `directory`. Runs that are already in the journal are not repeated."""

    def __init__(
        self,
        suite: Suite,
        directory: Path,
        record: BatchRecord,
        *,
        settings: RunnerSettings,
        executor: Attempts,
        watcher: Watcher,
    ) -> None:
        self._suite = suite
        self._directory = directory
        self._record = record
        self._settings = settings
        self._executor = executor
        self._watcher = watcher
        before = batch_directory.read(directory)
        self._budget = Budget(record, settings.shrink)
        self._journal = Journal(before, record, self._budget)
        self._retries = Retries(executor, self._budget, watcher.note, self._clear_host)
        self._setup_errors = SetupErrors()
        self._findings = ShrinkQueue(before, settings.shrunk, only_rounds=settings.shrinks_only_rounds)
        self._recorded_keys: set[tuple[str, str]] = set()
        """The test case and the key of each problem and tolerated crash for which a run's files were saved."""
        self._failing: set[str] = set()
        """The test cases for which `after_violation` has been called."""
        self._next: PlannedRun | None = None
        """The run that the suite has supplied but that has not started yet."""
        self._stopped_early = False
        """Whether `fail_fast` has taken effect."""
        self._tasks: dict[asyncio.Task[None], Scenario] = {}
        """The tasks in progress, each with its scenario."""
        self._alone: set[asyncio.Task[None] | None] = set()
        """The tasks that must end before another may start."""
        self._candidates: list[Scenario] = []
        """The scenarios that the shrinking tasks are running in addition to one each."""
        self._simulated_seeds: set[asyncio.Task[None] | None] = set()
        """The tasks that simulate a fuzzing seed."""

    async def work(self) -> Batch:
        """Run until the suite ends, the budget is spent or the user interrupts. Return the batch's records."""
        try:
            self._fill_jobs()
            while self._tasks:
                done, _ = await asyncio.wait(
                    self._tasks, timeout=MEASURE_EVERY_S, return_when="FIRST_COMPLETED"
                )
                for task in done:
                    del self._tasks[task]
                    self._alone.discard(task)
                    try:
                        task.result()
                    except (AckedError, OSError) as error:  # let the other runs finish and heal their faults
                        self._journal.failure = self._journal.failure or str(error)
                if self._budget.spent_s - self._journal.saved_s >= SAVE_EVERY_S:
                    self._journal.save()
                self._fill_jobs()
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await self._executor.close()
            remove_abandoned(self._directory)
        return self._journal.close(interrupted=self._executor.interrupts.stop.is_set())

    def _fill_jobs(self) -> None:
        """Start tasks while there is room. Shrinking goes before the next run if the budget grants it time."""
        jobs = self._settings.jobs
        while self._has_room():
            backends_in_use = {scenario.backend for scenario in self._tasks.values()}
            busy = set(filter(plugin_facts.is_exclusive, backends_in_use))
            self._next = self._next or self._resume(busy)
            planned = None if self._stopped_early else self._next
            must_stop = (
                self._executor.interrupts.stop.is_set() or self._journal.failure or self._budget.left_s <= 0
            )
            if must_stop:
                return
            if planned and self._cannot_start(planned):
                self._suite.cancel(planned)
                self._next = None
                continue
            requests = [
                request for request in self._findings.requests if request.scenario.backend not in busy
            ]
            due = bool(planned and planned.due)
            more = bool(planned or self._tasks)
            most = jobs.most([request.scenario for request in requests])
            if slice_s := self._budget.slice_s(len(requests), jobs=most, run_is_due=due, more_runs=more):
                request = requests[0]
                self._findings.requests.remove(request)
                self._tasks[asyncio.create_task(self._shrink(request, slice_s))] = request.scenario
            elif planned and planned.scenario.backend not in busy and not (planned.alone and self._tasks):
                self._next = None
                task = asyncio.create_task(self._run(planned))
                self._tasks[task] = planned.scenario
                if planned.alone:
                    self._alone.add(task)
            else:
                return
            jobs.started()

    def _cannot_start(self, planned: PlannedRun) -> bool:
        needs_no_cluster = planned.is_ruled_out or planned.protocol
        return not needs_no_cluster and self._setup_errors.is_broken(planned.scenario)

    def _has_room(self) -> bool:
        if self._alone:
            return False
        return self._settings.jobs.has_room([*self._tasks.values(), *self._candidates])

    async def _clear_host(self, within_s: float) -> None:
        """Let no task start before the current one has ended, and wait a limited time for the other tasks."""
        self._alone.add(asyncio.current_task())
        if others := [task for task in self._tasks if task not in self._alone]:
            await asyncio.wait(others, timeout=within_s)

    @contextlib.contextmanager
    def _room_for(self, candidates: Sequence[Scenario]) -> Iterator[Sequence[Scenario]]:
        """Yield the candidates that a shrinking task may run now: the first, and more if nothing else waits."""
        run_waits = self._next is not None and not self._stopped_early
        others_wait = run_waits or self._findings.requests
        further = []
        if not others_wait and not plugin_facts.is_exclusive(candidates[0].backend):
            for candidate in candidates[1:]:
                if not self._has_room():
                    break
                further.append(candidate)
                self._candidates.append(candidate)
                self._settings.jobs.started()
        try:
            yield [candidates[0], *further]
        finally:
            for candidate in further:
                self._candidates.remove(candidate)

    def _resume(self, busy: Collection[str]) -> PlannedRun | None:
        """Return the next run to execute. Skip runs that have finished, and pass their results to the suite."""
        left_s = self._budget.left_s
        record = self._record
        while (planned := self._suite.next(left_s, busy)) is not None:
            if record.starts > 1:
                self._name_refused_records(planned)
            if entry := self._journal.replay(planned):
                self._suite.take(planned, entry)
                self._add_findings(planned, entry)
                continue
            entry = recover_problem(self._directory, planned, record.known) if record.starts > 1 else None
            if entry is None:
                break
            self._take_result(planned, entry)
        return planned

    def _name_refused_records(self, planned: PlannedRun) -> None:
        """Name the recordings of a run that `Recording` will refuse to load, because they differ from the plan."""
        for directory in retention.attempt_directories(self._directory, planned.name):
            if not directory.is_dir():
                continue
            trust = Trust([planned.scenario, assembly.for_retry(planned.scenario)])
            if reason := why_refused(directory, trust):
                self._watcher.note(f"Skipping the record {reason}")

    async def _run(self, planned: PlannedRun) -> None:
        """Execute a run, and record its result.

        An interrupted run is written to the journal only if it shows a violation or a problem that is not known.
        Otherwise it appears only in the reports, or is left out. Its files are discarded only if they are known
        to show no finding.
        """
        if self._stopped_early:  # a violation was found after this task was created
            return
        retention.discard_attempts(self._directory, planned.name)  # a killed batch may have left files
        if self._settings.pruner:
            self._settings.pruner.forget(self._directory, planned.name)
        self._watcher.started(planned)
        directory = self._directory / TEST_CASES / planned.name
        entry = await self._make(planned, directory)
        if not entry.summary.interrupted or has_unknown_problem(entry, self._record.known):
            self._take_result(planned, entry)
        elif planned.purpose is not Purpose.AUXILIARY and self._is_worth_keeping(entry, directory):
            self._journal.unsaved.append(entry)
            self._watcher.ended(planned, entry, self._budget.spent_s)
        elif _has_unchecked_operations(directory) or (findings_in(entry) and entry.summary.directory):
            command = check_command(directory)
            self._watcher.note(
                f"{planned.name} was stopped before its end; `{command}` checks what it recorded"
            )
        else:
            retention.discard_attempts(self._directory, planned.name)

    def _is_worth_keeping(self, interrupted: JournalEntry, directory: Path) -> bool:
        """Return whether to report a run. One that `fail_fast` had to kill is kept for `acked check`."""
        if interrupted.summary.checks:
            return self._stopped_early or self._executor.interrupts.stop.is_set()
        return self._stopped_early and _is_unchecked(directory)

    async def _make(self, planned: PlannedRun, directory: Path) -> JournalEntry:
        """Execute a run. If a simulation shows something new but saved no files, run it again to save them."""
        earlier = [task for task in self._tasks if task in self._simulated_seeds]
        is_seed = planned.test_case.kind.is_generated and planned.purpose is Purpose.TEST
        if is_seed and plugin_facts.is_simulator(planned.scenario.backend):
            self._simulated_seeds = {*earlier, asyncio.current_task()}
        entry = await self._retries.make(planned, directory)
        if entry.summary.flaky or (entry.summary.starved and entry.summary.verdict is Verdict.INCONCLUSIVE):
            self._settings.jobs.reduce()
        if earlier and self._needs_recording(planned, entry):
            # Wait for runs with lower seeds, so that a finding is attributed to the lowest seed that shows it.
            await asyncio.wait(earlier)
        if self._needs_recording(planned, entry):
            recorded = replace(planned, recording=RecordingPolicy.KEEP)
            rerun = await self._executor.make(recorded, directory, self._budget.left_s)
            entry = replace(entry, summary=replace(entry.summary, directory=rerun.summary.directory))
        return entry

    def _needs_recording(self, planned: PlannedRun, entry: JournalEntry) -> bool:
        """Return whether a run saved no files, but is the first to show a finding, a problem or a crash."""
        if entry.summary.directory is not None:
            return False
        if self._findings.new_causes(planned, entry):
            return True
        if planned.purpose is Purpose.AUXILIARY or not plugin_facts.is_simulator(planned.scenario.backend):
            return False
        if entry.summary.error or planned.protocol:  # it may hang again, and its saved scenario reproduces it
            return False
        return not _event_keys(entry) <= self._recorded_keys

    def _take_result(self, planned: PlannedRun, entry: JournalEntry) -> None:
        """Pass a result to the suite. Unless the run is auxiliary, also report it and write it to the journal."""
        entry = self._suite.take(planned, entry)
        if planned.purpose is Purpose.AUXILIARY:
            return
        self._watcher.ended(planned, entry, self._budget.spent_s)
        if planned.recording is not RecordingPolicy.KEEP and retention.is_uneventful(entry):
            retention.discard_attempts(self._directory, planned.name)
            # The checks classify the unexpected exits.
            checks = entry.summary.checks if entry.summary.state.incidents.unexpected_exits else ()
            entry = replace(entry, summary=replace(entry.summary, directory=None, checks=checks))
        self._journal.add(entry)
        self._note_setup(planned, entry)
        self._add_findings(planned, entry)
        if is_violation(entry, self._record.known) and entry.test_case.name not in self._failing:
            self._failing.add(entry.test_case.name)
            self._settings.after_violation()
        if self._settings.pruner:
            self._settings.pruner.add_and_prune(self._directory, entry, datetime.now(UTC))

    def _note_setup(self, planned: PlannedRun, entry: JournalEntry) -> None:
        """Record whether a run could start."""
        if planned.protocol:
            return
        was_broken = self._cannot_start(planned)
        self._setup_errors.add(planned.scenario, entry.summary)
        if self._cannot_start(planned) and not was_broken:
            self._watcher.note(
                f"the error of {planned.name} would recur, so its configuration is not run again"
            )

    def _add_findings(self, planned: PlannedRun, entry: JournalEntry) -> None:
        """Queue the new findings of a run for shrinking, note which keys have files, and apply `fail_fast`."""
        self._findings.add(planned, entry)
        if entry.summary.directory:
            self._recorded_keys |= _event_keys(entry)
        unexpected = is_violation(entry, self._record.known) and not entry.kind.has_planted_bug
        if unexpected and self._settings.fail_fast and not self._stopped_early:
            self._stopped_early = True
            self._retries.interrupted.set()
            self._watcher.note(f"{planned.name} found a violation, so --fail-fast stops the other runs")

    async def _shrink(self, request: ShrinkRequest, slice_s: float) -> None:
        limit = f", for at most {slice_s:.0f} s" if math.isfinite(slice_s) else ""
        self._watcher.note(f"shrinking {request.key} in {request.test_case.name}{limit}")
        with self._budget.reserve(slice_s):
            await request.shrink(self._executor, slice_s, self._room_for, self._watcher.note)


def _is_unchecked(directory: Path) -> bool:
    return (directory / HISTORY_FILE).exists() and not (directory / RESULTS_FILE).exists()


def _has_unchecked_operations(directory: Path) -> bool:
    return _is_unchecked(directory) and (directory / HISTORY_FILE).stat().st_size > 0


def _event_keys(entry: JournalEntry) -> set[tuple[str, str]]:
    causes = (*problems.problems_of(entry.summary), *problems.tolerated_crashes(entry.summary))
    return {(entry.test_case.name, cause.key) for cause in causes}
