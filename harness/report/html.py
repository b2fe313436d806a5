"""Writes the reports of a run: a self-contained HTML page, JUnit XML and a Markdown summary."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from msgspec import Struct

from harness import files
from harness.api import runbook
from harness.api.contract import TEXTS, Contract
from harness.api.events import NodeEvent
from harness.api.workload import Workload, is_final_read
from harness.errors import AckedError, PluginError, UsageError
from harness.history import json_lines
from harness.history.history import History
from harness.history.operation import Outcome
from harness.record import summary
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.record.run_folder import RESULTS_FILE, RunInfo
from harness.record.run_state import RunState
from harness.record.summary import VERIFY_FILE
from harness.report import certainty, charts, junit, markdown, node_events, pages, sequence
from harness.report.charts import Timeline
from harness.report.links import PageLink, RunFiles, commands, files_of, to_matrix
from harness.report.sequence import Chart
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

T = TypeVar("T")
Record = TypeVar("Record", bound=Struct)

REPORT_FILE = "report.html"


class RunPage(Struct, frozen=True, kw_only=True):
    """The contents of a run's page. All times count from the history's origin."""

    result: RunResult
    scenario: Scenario | None
    info: RunInfo | None
    contract: Contract | None
    timeline: Timeline | None
    started_ns: int | None
    """When the clients started."""
    commands: tuple[tuple[str, str], ...]
    files: RunFiles = RunFiles()
    back: PageLink | None = None
    sequence: Chart | None = None
    """The sequence chart. Only a violated run has one."""
    sequence_error: str | None = None


def write(folder: Path) -> Path:
    """Write the reports of a run again, and return the path of the page.

    Raises UsageError if the folder holds no finished run, and DamagedError if a file is damaged.
    """
    if (folder / RESULTS_FILE).is_file():
        return write_run(Recording(folder))
    raise UsageError(f"{folder}: not a finished run: it has neither {RESULTS_FILE} nor {VERIFY_FILE}")


def write_run(recording: Recording) -> Path:
    """Write the reports of a finished run."""
    page, folder = load(recording), recording.folder
    run = summary.summarise(page.result, folder=folder)
    files.write(folder / junit.FILE, junit.of_run(run))
    files.write(folder / markdown.FILE, markdown.of_run(run))
    files.write(folder / REPORT_FILE, render_run(page).encode())
    return folder / REPORT_FILE


def render_run(page: RunPage) -> str:
    """Return the page of a run."""
    certain = certainty.of([summary.summarise(page.result, folder=None)])
    return pages.render(
        "run.html", page=page, result=page.result, certainty=certain, texts=TEXTS, runbook=runbook.STEPS
    )


def load(recording: Recording) -> RunPage:
    """Read the contents of a run's page; raises DamagedError for a damaged file."""
    folder = recording.folder
    result = json_lines.read_record(folder / RESULTS_FILE, RunResult)
    scenario = _available(lambda: recording.scenario)
    system = _available(lambda: recording.system)
    state = recording.state
    started_ns = state.started_ns if state else None
    timeline = chart = sequence_error = None
    if recording.has_history:
        history = recording.history
        events: tuple[NodeEvent, ...] = ()
        if system:
            events = recording.reports.events
            if result.verdict is Verdict.VIOLATED:
                try:
                    chart = sequence.of(recording, result.causes)
                except (AckedError, OSError) as error:  # the page is useful without the chart
                    sequence_error = str(error)
        lost_ns: tuple[int, ...] = ()
        workload = _available(lambda: recording.workload)
        if workload and result.lost:
            lost_ns = lost_times_ns(history, workload, state, lost=result.lost)
        timeline = charts.timeline(
            history, result.episodes, node_events.marks(events), from_ns=started_ns, lost_ns=lost_ns
        )
    return RunPage(
        result=result,
        scenario=scenario,
        info=_read_if_there(folder / "run.json", RunInfo),
        contract=system.contract() if system else None,
        timeline=timeline,
        started_ns=started_ns,
        commands=tuple(commands(folder, scenario)),
        files=files_of(folder),
        back=to_matrix(folder),
        sequence=chart,
        sequence_error=sequence_error,
    )


def lost_times_ns(
    history: History, workload: Workload, state: RunState | None, *, lost: int
) -> tuple[int, ...]:
    """Return the acknowledgement times of the writes that the survivor's final reads lack, for the timeline.

    The durability checker is the authority on losses. If its count `lost` differs, the result is empty.
    """
    if state is None or state.survivor is None or state.stopped_ns is None:
        return ()
    present = {
        element
        for operation in history
        if is_final_read(operation, node=state.survivor, stopped_ns=state.stopped_ns)
        for element in workload.sees(operation)
    }
    times = tuple(
        operation.return_ns
        for operation in history
        if operation.outcome is Outcome.OK
        and operation.return_ns is not None
        and not present.issuperset(workload.writes(operation))
    )
    return times if len(times) == lost else ()


def _available(part: Callable[[], T]) -> T | None:
    """Return a part of a recording, or None if the part is missing or not installed on this host."""
    try:
        return part()
    except (UsageError, PluginError):
        return None


def _read_if_there(path: Path, kind: type[Record]) -> Record | None:
    return json_lines.read_record(path, kind) if path.is_file() else None
