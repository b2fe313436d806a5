"""Makes one run of a night, with its second try, within a time limit."""

import asyncio
import contextlib
import time
from collections.abc import Container, Iterator
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from harness.errors import DamagedError
from harness.history import json_lines
from harness.nights import keeping
from harness.nights.night_folder import CELLS
from harness.nights.plan import PlannedCell
from harness.nights.records import NightRun
from harness.nights.schedule import NextRun
from harness.record.result import RunResult
from harness.record.run_folder import RESULTS_FILE
from harness.record.summary import AGAIN
from harness.run.interrupts import Interrupts
from harness.verdict import Verdict, merge
from harness.verify import flaky
from harness.verify.matrix import Cell
from harness.verify.verification import CellResult, CellWatcher, Command

STOP_S = 20.0
"""A run that is asked to stop gets at most this long to heal its faults and judge its record."""


async def perform(
    turn: NextRun, night: Path, *, limit_s: float, left_s: float, interrupts: Interrupts, command: Command
) -> NightRun:
    """Make a run. After `limit_s` it has hung, which is an error. After `left_s` it is merely interrupted."""
    cell = _cell(turn.cell, turn.seed)
    own, hung = Interrupts(), False

    async def stop_in_time() -> None:
        nonlocal hung
        try:
            await asyncio.wait_for(interrupts.stop.wait(), min(limit_s, left_s))
        except TimeoutError:
            hung = limit_s <= left_s
        own.receive()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(interrupts.abort.wait(), min(STOP_S, limit_s / 4))
        own.receive()

    started, began_s = datetime.now(UTC), time.monotonic()
    timer = asyncio.create_task(stop_in_time())
    try:
        ended, _ = await flaky.run_cells(
            [cell], night, jobs=1, watcher=CellWatcher(), interrupts=own, command=command
        )
    finally:
        timer.cancel()
    unjudged = RunResult(
        name=cell.name,
        verdict=Verdict.INCONCLUSIVE,
        mode=cell.scenario.mode,
        seed=turn.seed,
        interrupted=True,
    )
    done = ended[0] if ended else CellResult(cell=cell, result=unjudged, folder=Path(cell.name), seconds=0.0)
    result, first = done.result, done.first_try
    if result.interrupted and (hung or not own.stop.is_set()):
        error = (
            f"the run had not ended after {limit_s:.0f} s (run_limit)" if hung else "a signal stopped the run"
        )
        result = replace(
            result, verdict=merge((result.verdict, Verdict.ERROR)), error=error, interrupted=False
        )
    if first:
        first = replace(first, folder=f"{CELLS}/{Path(first.folder).name}")
    done = replace(done, result=result, first_try=first, seconds=time.monotonic() - began_s)
    return replace(_night_run(turn.cell, done, started), hung=hung)


def left_behind(
    planned: PlannedCell, night: Path, recorded: Container[tuple[str, int]]
) -> Iterator[NightRun]:
    """Yield the runs of a cell that were judged just before a crash, and are not among the `recorded` ones."""
    for path in sorted((night / CELLS).glob(f"{planned.name}-s*/{RESULTS_FILE}")):
        seed = path.parent.name.removeprefix(f"{planned.name}-s").removesuffix(AGAIN)
        if seed.isdecimal() and (planned.name, int(seed)) not in recorded:
            with contextlib.suppress(DamagedError):
                result = json_lines.read_record(path, RunResult)
                seconds, cell = sum(result.seconds.values()), _cell(planned, int(seed))
                done = CellResult(cell=cell, result=result, folder=path.parent, seconds=seconds)
                yield _night_run(planned, done, datetime.fromtimestamp(path.stat().st_mtime - seconds, UTC))


def _cell(planned: PlannedCell, seed: int) -> Cell:
    name, scenario = keeping.run_name(planned.name, seed), replace(planned.scenario, seed=seed)
    return Cell(name=name, title=planned.name, fault=None, scenario=scenario)


def _night_run(planned: PlannedCell, done: CellResult, started: datetime) -> NightRun:
    return NightRun(
        cell=planned.name,
        fixed=done.cell.scenario.seed in planned.fixed_seeds,
        started=started,
        seconds=round(done.seconds, 3),
        commit=planned.commit,
        summary=replace(done, folder=Path(CELLS, done.folder.name)).summary(),
    )
