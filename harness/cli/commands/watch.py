"""Show a run, a verification or a night while it goes on.

RUN is its folder; the default is runs/latest. When the work has ended, Acked prints its result and exits with the
code of the verdict. Watching changes nothing, and Ctrl-C ends only the watching.
"""

import time
from collections.abc import Callable
from pathlib import Path

import click

from harness.cli import live, options, steps
from harness.cli.display import Coloured, Display, LiveView
from harness.errors import DamagedError, UsageError
from harness.history import json_lines
from harness.nights import night_folder, outcome, reports
from harness.nights.past import Past
from harness.nights.states import state_of
from harness.record import run_folder
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.record.run_folder import RESULTS_FILE, SCENARIO_FILE
from harness.record.summary import VERIFY_FILE, VerifyResult
from harness.report import markdown
from harness.text import brief, plural
from harness.verdict import ExitCode, Verdict, exit_code, merge

_LOOK_EVERY_S = 0.25
_START_S = 10.0


@click.command(help=__doc__)
@click.argument("path", metavar="[RUN]", type=options.PATH, default=Path("runs", run_folder.LATEST))
def command(*, path: Path) -> int:
    newest = path / run_folder.LATEST
    folder = run_folder.find(newest if newest.is_symlink() else path)
    display = Display(stderr=False)
    if night_folder.shards_in(folder):
        return _watch_night(folder, display)
    if not _watchable(folder):
        raise UsageError(f"{path}: not the folder of a run, a verification or a night")
    cells, verdicts = live.cells_view(folder), list[Verdict]()

    def look() -> LiveView:
        view = cells() if (folder / "cells").is_dir() else live.run_view(folder)
        verdicts.extend(_print_cell(cell, display) for cell in list(cells.ended)[len(verdicts) :])
        return view

    _follow(folder, look, display)
    if (folder / RESULTS_FILE).is_file():
        return steps.print_run(
            json_lines.read_record(folder / RESULTS_FILE, RunResult), Recording(folder), as_json=False
        )
    if (folder / SCENARIO_FILE).is_file():
        return _killed_run(Recording(folder), display)
    if (folder / VERIFY_FILE).is_file():
        result = json_lines.read_record(folder / VERIFY_FILE, VerifyResult)
        verdict, headline, interrupted = result.verdict, result.headline, result.interrupted
    else:
        (verdict, headline), interrupted = _sum_up(folder, verdicts), False
    display.say(f"{verdict.upper()}: {headline}")
    display.say(steps.last_line(folder))
    return exit_code(verdict, interrupted=interrupted)


def _watchable(folder: Path) -> bool:
    """Return whether a folder holds a run or cells. A command that has just started gets a moment to make them."""
    end_s = time.monotonic() + _START_S
    while not any((folder / name).exists() for name in (SCENARIO_FILE, "cells")):
        if not run_folder.in_progress(folder) or time.monotonic() > end_s:
            return False
        time.sleep(_LOOK_EVERY_S)
    return True


def _follow(folder: Path, look: Callable[[], LiveView], display: Display) -> None:
    """Show what `look` returns until the work in a folder has ended. The last call comes after that end."""
    shown = LiveView()
    with display:
        display.follow(lambda: shown, err=False)
        while run_folder.in_progress(folder):
            shown = look()
            time.sleep(_LOOK_EVERY_S)
    look()


def _watch_night(folder: Path, display: Display) -> int:
    """Print the runs that end from now on. They come from the journal, because a night prunes their folders."""
    cells, size = live.night_view(folder), 0
    printed = {(run.cell, run.started) for run in night_folder.read(folder).runs}

    def look() -> LiveView:
        nonlocal size
        before, size = size, sum(path.stat().st_size for path in folder.glob(night_folder.JOURNALS))
        if size != before:
            night = night_folder.read(folder)
            for run in [run for run in night.runs if (run.cell, run.started) not in printed]:
                printed.add((run.cell, run.started))
                state, head = state_of([run], night.known), f"{run.cell}, seed {run.summary.seed}: "
                display.say(head, Coloured(state, state.verdict), f": {run.summary.headline}")
        return cells()

    _follow(folder, look, display)
    night = night_folder.read(folder)
    if night.finished and (folder / reports.JSON_FILE).is_file():
        result = json_lines.read_record(folder / reports.JSON_FILE, outcome.NightResult)
        display.say(f"{result.verdict.upper()}: {result.headline}")
        display.say(f"summary: {folder / markdown.FILE}")
    else:
        result = outcome.conclude(night, Past())
        display.say(f"{result.verdict.upper()}: the night stopped early, after {plural(result.runs, 'run')}")
        display.say(steps.last_line(folder))
    for damage in night.damaged:
        display.say(damage)
    return exit_code(merge((result.verdict, *(Verdict.INCONCLUSIVE for _ in night.damaged))))


def _print_cell(cell: Path, display: Display) -> Verdict:
    verdict, headline = Verdict.INCONCLUSIVE, "the run ended before it could be judged"
    if (cell / RESULTS_FILE).is_file():
        try:
            result = json_lines.read_record(cell / RESULTS_FILE, RunResult)
            verdict, headline = result.verdict, brief(result.headline)
        except DamagedError as error:
            verdict, headline = Verdict.ERROR, str(error)
    display.say(f"{cell.name}: ", Coloured(verdict, verdict), f": {headline}")
    return verdict


def _killed_run(run: Recording, display: Display) -> int:
    display.say("INCONCLUSIVE: the run ended before it could be judged; this was its last state")
    for line in (*live.run_view(run.folder).screen, steps.check_hint(run), steps.last_line(run.folder)):
        display.say(line)
    return ExitCode.INCONCLUSIVE


def _sum_up(folder: Path, verdicts: list[Verdict]) -> tuple[Verdict, str]:
    """Return the verdict and the headline of cells that have no summary. An incomplete set never holds."""
    info, planned = run_folder.info_of(folder), sum(1 for _ in folder.glob("cells/*.yaml"))
    counts = "".join(f", {verdicts.count(each)} {each}" for each in reversed(Verdict) if each in verdicts)
    headline = f"{plural(len(verdicts), 'run')}{counts}"
    if info and info.ended and planned == len(verdicts):
        return merge(verdicts), headline
    return merge((*verdicts, Verdict.INCONCLUSIVE)), f"the command stopped early, after {headline}"
