"""Runs a cell a second time if its first run was inconclusive or failed. The cell is flaky if it then holds.

A second run can't hide a failure of the system. A cell never runs again after a violation, or after a loss that is
not proved to be permitted. Both runs are kept.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from harness.errors import DamagedError
from harness.record import run_state, starvation
from harness.record.result import RunResult
from harness.record.starvation import Starved
from harness.record.summary import AGAIN, FirstTry
from harness.run.interrupts import Interrupts
from harness.verdict import Verdict
from harness.verify import verification
from harness.verify.matrix import Cell
from harness.verify.verification import CellResult, CellWatcher, Command

BEFORE_NS = 5 * 10**9
"""Starvation up to this long before a problem counts too, because it may have delayed the start of a process."""


async def run_cells(
    cells: Sequence[Cell],
    folder: Path,
    *,
    jobs: int,
    watcher: CellWatcher,
    interrupts: Interrupts,
    command: Command = verification.worker,
) -> tuple[list[CellResult], bool]:
    """Run cells like `verification.run_cells`, then run the cells without a verdict again, one at a time."""

    def as_before(scenario: Path, home: Path) -> Sequence[str]:
        return command(scenario.with_stem(scenario.stem.removesuffix(AGAIN)), home)

    done, cut_short = await verification.run_cells(
        cells, folder, jobs=jobs, watcher=watcher, interrupts=interrupts, command=command
    )
    doubtful = {each.cell.name: first for each in done if (first := first_try(each))}
    if interrupts.stop.is_set() or not doubtful:
        return done, cut_short
    again = [_again(each.cell) for each in done if each.cell.name in doubtful]
    second, cut_short = await verification.run_cells(
        again, folder, jobs=1, watcher=watcher, interrupts=interrupts, command=as_before
    )
    last = {each.cell.name: each for each in done}
    for each in second:
        if not (each.result.interrupted or each.result.skipped) or each.result.verdict is Verdict.VIOLATED:
            name = each.cell.name.removesuffix(AGAIN)
            last[name] = replace(each, cell=last[name].cell, first_try=doubtful[name])
    return list(last.values()), cut_short


def first_try(done: CellResult) -> FirstTry | None:
    """Summarize a run that deserves a second try. Return None if the run's verdict stands."""
    result = done.result
    if result.verdict not in (Verdict.INCONCLUSIVE, Verdict.ERROR) or result.skipped or result.interrupted:
        return None
    if (result.lost or 0) > (result.permitted or 0) or any(
        check.verdict is Verdict.VIOLATED for check in result.checks
    ):
        return None
    shortage = _shortage(result, done.folder)
    return FirstTry(
        verdict=result.verdict,
        why=result.headline,
        lost=result.lost,
        starved=None
        if shortage is None
        else f"the harness ran up to {shortage.late_s:.2f} s late, and processes waited for a CPU "
        f"up to {shortage.waiting:.0%} of the time",
        folder=str(done.folder),
    )


def _shortage(result: RunResult, folder: Path) -> Starved | None:
    """Return the worst CPU starvation that overlaps a problem of the run, if any."""
    times = tuple(_problem_intervals(result, folder))
    found = [
        each
        for each in starvation.read(folder)
        if any(
            each.until_ns >= from_ns - BEFORE_NS and each.from_ns <= until_ns for from_ns, until_ns in times
        )
    ]
    return max(found, key=lambda each: (each.late_s, each.waiting), default=None)


def _problem_intervals(result: RunResult, folder: Path) -> Iterator[tuple[float, float]]:
    """Yield the intervals of failed faults and of a failed recovery, or else the whole run."""
    known = False
    for episode in result.episodes:
        if episode.error or not (episode.bit and episode.mended):
            known = True
            yield episode.from_ns, episode.until_ns or float("inf")
    try:
        state = run_state.read(folder)
    except DamagedError:
        state = None
    if state and state.stopped_ns is not None and state.unsettled:
        known = True
        yield state.stopped_ns, float("inf")
    if not known:
        yield 0, float("inf")


def _again(cell: Cell) -> Cell:
    return replace(cell, name=cell.name + AGAIN, variant=f"{cell.variant} again".strip())
