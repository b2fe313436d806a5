"""Shows the progress of a single run or of a batch of runs.

Progress goes to standard error. A terminal shows the matrix and the runs in progress. Those runs execute in other
processes, so this module reads their state from the files that they write.

A *batch* is a set of runs with one combined verdict, and its *matrix* has a row for each fault scenario and a
column for each mode. The batch's runner calls `BatchProgress.started`, `ended` and `note`. `record` describes the
batch when this command began, so `record.runs` counts the runs from before a resume. `record.known` lists the
findings that the user has accepted. A `JournalEntry` is a finished run.
"""

import contextlib
import math
import time
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import Path

from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.batch.conclude import mode_names
from harness.batch.conclude.test_cases import hide_known
from harness.batch.plan.suite import PlannedRun, Purpose
from harness.batch.plan.time_left import TimeLeft
from harness.batch.record import batch_directory
from harness.batch.record.records import UNSUCCESSFUL, BatchRecord, JournalEntry, state_of, violations
from harness.batch.record.retention import attempt_directories
from harness.batch.record.test_case import Kind
from harness.cli.display import Display, LiveView
from harness.record import run_directory, run_state
from harness.record.batch_result import TestCaseState
from harness.record.run_state import RunProgress
from harness.record.summary import RunSummary
from harness.report import summary_text, tables
from harness.report.document import Span
from harness.report.summary_text import latency
from harness.text import clock, duration, plural, share_of
from harness.verdict import Verdict

FEW_RUNS = 20
"""Without a terminal, a batch of at most this many runs logs each run. A larger batch logs only its problems."""

_WAITING = "waiting"

_MOST_DETAILS = 2
"""A terminal shows the nodes and the faults of each run only while at most this many runs are in progress."""

COUNT_EVERY_S = 30.0
"""Without a terminal, the number of finished runs is logged at this interval."""


class BatchProgress:
    """Shows the progress of the batch in `directory`. `total` is the number of runs, or None if it is unknown.

    `uncounted` names the runs that `total` does not include, because they will not be made or test no mode.
    `planned` has the runs that are known in advance.
    """

    def __init__(
        self,
        directory: Path,
        record: BatchRecord,
        *,
        total: int | None,
        verbose: bool,
        uncounted: Collection[str] = (),
        planned: Collection[PlannedRun] = (),
    ) -> None:
        self.directory = directory
        self.record = record
        self._display = Display(stderr=True)
        self._total = total
        columns = mode_names.columns(record.test_cases)
        # Without a fixed list of runs, a test case has no final state to show.
        self._matrix = {
            case.name: (case.row, columns[case.name]) for case in record.test_cases if case.row and total
        }
        self._uncounted = uncounted
        self._marks = dict.fromkeys(self._matrix, _WAITING)
        self._done_before = record.runs
        ignored = set(uncounted)
        if record.runs and (self._matrix or planned):
            for entry in batch_directory.read(directory).runs:
                self._marks[entry.test_case.name] = _mark(state_of([entry], record.known))
                self._done_before -= entry.summary.name in uncounted
                ignored.add(entry.summary.name)
        remaining = (run for run in planned if run.name not in ignored)
        self._estimate = TimeLeft((total or 0) - self._done_before, remaining)
        self._every_run = verbose or (not self._display.is_terminal and 0 < (total or 0) <= FEW_RUNS)
        self._counted_s = -math.inf
        self._origin_s = time.monotonic() - record.spent_s
        self._running: dict[str, None] = {}
        self._states = Counter[TestCaseState]()
        self._shown_violations: set[tuple[str, str]] = set()
        self._first_places: dict[str, str] = {}
        """Maps each error or reason for a skip to the label of the line that first showed it, such as [3/20]."""

    @contextlib.contextmanager
    def show(self) -> Iterator[None]:
        """If the output is a terminal, show the runs in progress until the `with` block ends."""
        with self._display:
            if self._display.is_terminal:
                self._display.follow(self._view)
            yield

    def started(self, planned: PlannedRun) -> None:
        """Note that a run is in progress."""
        if planned.purpose is not Purpose.AUXILIARY:
            self._running[planned.name] = None
            self._marks[planned.test_case.name] = "running"
            if self._total and planned.name not in self._uncounted:
                self._estimate.started(planned, time.monotonic())
        if planned.announcement:
            self.note(planned.announcement)

    def ended(self, planned: PlannedRun, entry: JournalEntry, spent_s: float) -> None:
        """Count a finished run. Print a line for it if it had a new problem and its files were kept."""
        self._running.pop(planned.name, None)
        state = state_of([entry], self.record.known)
        self._marks[planned.test_case.name] = _mark(state)
        if planned.name in self._uncounted:
            return
        self._states[state] += 1
        self._estimate.ended(planned.name, 0.0 if entry.summary.skipped else entry.seconds)
        has_files = entry.summary.directory or entry.kind is Kind.PROTOCOL
        if self._every_run or (state in UNSUCCESSFUL and has_files and self._is_new(entry)):
            place = f"[{self._done()}/{self._total}]" if self._total else f"[{clock(spent_s)}]"
            outcome = entry.summary.outcome if entry.kind.has_planted_bug else state.outcome
            details = self._details(planned, entry, place)
            time_left = "" if entry.summary.interrupted else self._time_left()
            line = f"{place} {_title(planned, entry.summary)}: {outcome}{details}{time_left}"
            self._display.say(Span(line, verdict=state.verdict))
        elif not self._display.is_terminal and spent_s >= self._counted_s + COUNT_EVERY_S:
            self._counted_s = spent_s
            self.note(self._count())

    def note(self, text: str) -> None:
        """Print a line."""
        self._display.say(text)

    def _is_new(self, entry: JournalEntry) -> bool:
        """Return False if earlier lines have shown all violations of a run, and remember its violations."""
        keys = {(entry.test_case.system, cause.key) for cause in violations(entry)}
        is_new = not keys or not keys <= self._shown_violations
        self._shown_violations |= keys
        return is_new

    def _done(self) -> int:
        return self._done_before + self._states.total()

    def _details(self, planned: PlannedRun, entry: JournalEntry, place: str) -> str:
        """Return the end of a run's line: its statistics, or why it was skipped or ended in an error."""
        run = hide_known(entry, self.record.known)
        why = run.skipped or run.error
        if why and run.verdict is not Verdict.FAILED:
            first = self._first_places.setdefault(why, place)
            return f": {why.splitlines()[0]}" if first == place else f": see {first}"
        # Maintenance is not expected to cause a failover.
        can_fail_over = planned.scenario.nodes > 1 and run.has_primary
        is_notable = run.failovers or run.switchovers or not run.impact.only_maintenance
        failovers = f", {summary_text.primary_changes(run)}" if can_fail_over and is_notable else ""
        statistics = f"{run.acknowledged:,} acknowledged, {summary_text.losses(run)}{failovers}"
        if entry.kind.in_matrix:
            parts = (statistics, summary_text.stop(run), summary_text.left_out(run))
            statistics = ", ".join(filter(None, parts))
        headline = "" if run.verdict is Verdict.PASSED else f": {run.brief_headline}"
        return f", {statistics}, {entry.seconds:.1f} s{headline}"

    def _time_left(self) -> str:
        """Describe the remaining time. Return "" if it is unknown, or at most a minute."""
        left_s = self._estimate.estimate_s(time.monotonic()) or 0.0
        return f"; about {left_s / 60:.0f} min left" if left_s > 60 else ""

    def _count(self) -> str:
        spent_s = time.monotonic() - self._origin_s
        budget_s = self.record.budget_s
        done = share_of(self._done(), self._total, "run") if self._total else plural(self._done(), "run")
        states = ", ".join(tables.describe_counts(self._states.copy()).values())
        left = f"; at most {duration(budget_s - spent_s)} left" if budget_s else self._time_left()
        if states:
            states = f": {states}"
        return f"{done} done after {duration(spent_s)}{states}{left}"

    def _view(self) -> LiveView:
        """Return the live screen: the count of runs, the matrix if it fits, and the runs in progress."""
        names = list(self._running)
        details = len(names) <= _MOST_DETAILS
        runs = (path for name in names for path in attempt_directories(self.directory, name))
        statuses = (line for run in runs for line in brief_status(run)[: None if details else 1])
        matrix = list(self._matrix_lines()) if len(self._matrix) > 1 else []
        if not matrix or len(matrix[0]) > self._display.width:
            return LiveView(screen=[self._count(), *statuses])
        return LiveView(screen=[self._count(), *matrix, *(statuses if details else ())])

    def _matrix_lines(self) -> Iterator[str]:
        marks = {position: self._marks[test_case] for test_case, position in self._matrix.items()}
        rows, columns = (dict.fromkeys(names) for names in zip(*marks, strict=True))
        for row in ("", *rows):
            texts = (marks.get((row, name), "-") if row else name for name in columns)
            entries = (text.rjust(max(len(name), 7)) for text, name in zip(texts, columns, strict=True))
            yield " ".join((row.ljust(max(map(len, rows))), *entries))


def _mark(state: TestCaseState) -> str:
    """Return the text, of at most seven characters, for a finished test case in the matrix."""
    if not state.counts:
        return "-"
    if state is TestCaseState.NOT_RUN:
        return state.outcome
    return {Verdict.FAILED: "FAILED", Verdict.INCONCLUSIVE: "inconc."}.get(state.verdict, str(state.verdict))


def _title(planned: PlannedRun, run: RunSummary) -> str:
    test_case = planned.test_case
    if test_case.is_named_in_full or not test_case.row:
        return run.name
    title = f"{run.mode} × {test_case.row}"
    return f"{title} ({planned.part})" if planned.part else title


_PHASES = {
    "up": "starting the machines",
    "start": "starting the system",
    "run": "running",
    "heal": "healing the faults",
    "recover": "waiting for recovery",
    "read": "reading the final state",
    "logs": "fetching the logs",
    "check": "checking",
    "down": "removing the machines",
}


def run_view(directory: Path) -> LiveView:
    """Return the current progress of the run that is being recorded in `directory`."""
    progress = run_state.latest(directory)
    if progress is None:
        return LiveView()
    others = f"{progress.failed_operations:,} failed, {progress.unknown:,} unknown"
    rows = [
        ("rate", f"{progress.rate:,.0f} operations/s"),
        ("acknowledged", f"{plural(progress.acknowledged, 'write')}; {others}"),
        ("latency", latency(progress.latency)),
        ("active faults", ", ".join(progress.faults) or "none"),
        *((node.node, _role(node, ", ")) for node in progress.nodes),
    ]
    return LiveView(
        screen=[_head(progress.name, progress), *(f"  {label:<13}  {text}" for label, text in rows)],
        log=["; ".join(_in_short(progress.name, progress))],
        state=(progress.phase, progress.faults, [node.role for node in progress.nodes]),
    )


def brief_status(directory: Path) -> list[str]:
    """Return a brief status of the run in a directory, or no lines if no run is in progress there."""
    running = (directory / "run.json").is_file() and run_directory.in_progress(directory)
    progress = run_state.latest(directory) if running else None
    if progress is None:
        return []
    first, *rest = _in_short(directory.name, progress)
    return [first, *(f"  {line}" for line in rest)]


def _in_short(name: str, progress: RunProgress) -> Iterator[str]:
    yield _head(name, progress)
    if progress.acknowledged:
        throughput = f"{progress.rate:,.0f} operations/s, {progress.acknowledged:,} acknowledged"
        yield f"{throughput}, latency {latency(progress.latency)}"
        yield f"active faults: {', '.join(progress.faults) or 'none'}"
    if progress.nodes:
        yield ", ".join(f"{node.node} {_role(node, ' ')}" for node in progress.nodes)


def _head(name: str, progress: RunProgress) -> str:
    left = "" if progress.left_s is None else f", {duration(progress.left_s)} left"
    return f"{name}: {_PHASES.get(progress.phase, progress.phase)}{left}"


def _role(node: StatusSample, between: str) -> str:
    if node.role is None:
        return "does not answer"
    words = ["role unknown" if node.role is Role.UNKNOWN else str(node.role)]
    if node.role is Role.PRIMARY and node.epoch:
        words.append(f"epoch {node.epoch}")
    if node.role is Role.REPLICA or node.lag_s:
        words.append("lag unknown" if node.lag_s is None else f"lag {node.lag_s:.1f} s")
    if node.degraded:
        words.append("degraded")
    return between.join(words)
