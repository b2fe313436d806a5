"""Makes one run of a night as a cell of a verification does, second try included, but within a time limit."""

import asyncio
import contextlib
import time
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from harness.nights import keeping
from harness.nights.night_folder import CELLS
from harness.nights.records import NightRun
from harness.nights.schedule import NextRun
from harness.record.result import RunResult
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
    scenario = replace(turn.cell.scenario, seed=turn.seed)
    cell = Cell(
        name=keeping.run_name(turn.cell.name, turn.seed), title=turn.cell.name, fault=None, scenario=scenario
    )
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
        name=scenario.name, verdict=Verdict.INCONCLUSIVE, mode=scenario.mode, seed=turn.seed, interrupted=True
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
    return NightRun(
        cell=turn.cell.name,
        fixed=turn.seed in turn.cell.fixed_seeds,
        started=started,
        seconds=round(time.monotonic() - began_s, 3),
        commit=turn.cell.commit,
        hung=hung,
        summary=replace(done, result=result, folder=Path(CELLS, done.folder.name), first_try=first).summary(),
    )
