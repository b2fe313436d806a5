"""Writes the reports of a run: a self-contained HTML page, JUnit XML and a Markdown summary."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from msgspec import Struct

from harness import files
from harness.api import runbook
from harness.api.contract import TEXTS, Contract
from harness.errors import AckedError, PluginError, UsageError
from harness.history import json_lines
from harness.record import summary
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.record.run_folder import RESULTS_FILE, RunInfo
from harness.report import certainty, junit, markdown, pages, sequence
from harness.report.links import PageLink, RunFiles, commands, files_of, to_batch
from harness.report.sequence import Chart
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

if TYPE_CHECKING:
    from harness.report.timeline.build import Timeline

T = TypeVar("T")

REPORT_FILE = "report.html"


class RunPage(Struct, frozen=True, kw_only=True):
    """The contents of a run's page. All times count from the history's origin."""

    result: RunResult
    scenario: Scenario | None
    info: RunInfo | None
    contract: Contract | None
    timeline: "Timeline | None"
    started_ns: int | None
    """When the clients started."""
    commands: tuple[tuple[str, str], ...]
    files: RunFiles = RunFiles()
    back: PageLink | None = None
    sequence: Chart | None = None
    """The sequence chart. Only a violated run has one."""
    sequence_error: str | None = None

    @property
    def elects(self) -> bool:
        """Whether Acked sees how a new primary is chosen. Behind an endpoint it does not."""
        return self.scenario is not None and not assembly.is_endpoints(self.scenario.machines)


def write_run(recording: Recording, result: RunResult | None = None) -> Path:
    """Write the reports of a run, and return the path of the page. By default they show the recorded result."""
    page, folder = load(recording, result), recording.folder
    run = summary.summarise(page.result, folder=folder)
    files.write(folder / junit.FILE, junit.of_run(run))
    files.write(folder / markdown.FILE, markdown.of_run(run))
    files.write(folder / REPORT_FILE, render_run(page).encode())
    return folder / REPORT_FILE


def render_run(page: RunPage) -> str:
    """Return the page of a run."""
    certain = certainty.of([summary.summarise(page.result, folder=None)])
    return pages.render(
        "run.html",
        page=page,
        timeline=page.timeline,
        result=page.result,
        certainty=certain,
        texts=TEXTS,
        runbook=runbook.STEPS,
    )


def load(recording: Recording, result: RunResult | None = None) -> RunPage:
    """Read the contents of a run's page; raises DamagedError for a damaged file."""
    folder, info = recording.folder, recording.folder / "run.json"
    result = result or json_lines.read_record(folder / RESULTS_FILE, RunResult)
    scenario = _available(lambda: recording.scenario)
    system = _available(lambda: recording.system)
    state = recording.state
    timeline = chart = sequence_error = None
    if recording.has_history:
        from harness.report.timeline import build

        timeline = build.of_run(recording, result, system)
        if system and result.verdict is Verdict.VIOLATED:
            try:
                chart = sequence.of(recording, result.causes)
            except (AckedError, OSError) as error:  # the page is useful without the chart
                sequence_error = str(error)
    return RunPage(
        result=result,
        scenario=recording.mask.record(scenario),
        info=json_lines.read_record(info, RunInfo) if info.is_file() else None,
        contract=system.contract() if system else None,
        timeline=timeline,
        started_ns=state.started_ns if state else None,
        commands=tuple(commands(folder, scenario)),
        files=files_of(folder),
        back=to_batch(folder),
        sequence=chart,
        sequence_error=sequence_error,
    )


def _available(part: Callable[[], T]) -> T | None:
    """Return a part of a recording, or None if the part is missing or not installed on this host."""
    try:
        return part()
    except (UsageError, PluginError):
        return None
