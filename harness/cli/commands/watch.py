"""Show a run, a verification or a night while it goes on.

RUN is its folder; the default is runs/latest. When the work has ended, Acked prints its result and exits with the
code of the verdict. Watching changes nothing, and Ctrl-C ends only the watching.
"""

import time
from pathlib import Path

import click

from harness.cli import live, options, steps
from harness.cli.display import Coloured, Display, LiveView
from harness.errors import DamagedError, UsageError
from harness.history import json_lines
from harness.record import progress, run_folder
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.record.run_folder import RESULTS_FILE, SCENARIO_FILE
from harness.record.summary import VERIFY_FILE, VerifyResult
from harness.text import brief, plural
from harness.verdict import ExitCode, Verdict, exit_code, merge

_LOOK_EVERY_S = 0.25
_START_S = 10.0


@click.command(help=__doc__)
@click.argument("path", metavar="[RUN]", type=options.PATH, default=Path("runs", run_folder.LATEST))
def command(*, path: Path) -> int:
    newest = path / run_folder.LATEST
    folder = run_folder.find(newest if newest.is_symlink() else path)
    if not _watchable(folder):
        raise UsageError(f"{path}: not the folder of a run, a verification or a night")
    display = Display(stderr=False)
    verdicts = _follow(folder, live.cells_view(folder), display)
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


def _follow(folder: Path, cells: live.CellsView, display: Display) -> list[Verdict]:
    """Show the work in a folder until it ends. Print a line for each finished cell, and return their verdicts."""
    shown, verdicts = LiveView(), list[Verdict]()
    with display:
        display.follow(lambda: shown, err=False)
        while True:
            working = run_folder.in_progress(folder)
            shown = live.run_view(folder) if (folder / progress.FILE).exists() else cells()
            verdicts += (_print_cell(cell, display) for cell in list(cells.ended)[len(verdicts) :])
            if not working:
                return verdicts
            time.sleep(_LOOK_EVERY_S)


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
