"""Runs one shard of a night: starts the runs and the shrinking, watches the clock, and records what ends."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from harness import files, interpreter
from harness.nights import keeping, night_folder, opening, timed_run
from harness.nights.keeping import Keeper
from harness.nights.known import entry_for
from harness.nights.past import Past
from harness.nights.plan import NightPlan, PlannedCell
from harness.nights.records import NightRun, Shard
from harness.nights.schedule import NextRun, NightSchedule
from harness.nights.shrinking import ShrinkOrder
from harness.nights.states import CellState, state_of, violations
from harness.ownership import Manifest
from harness.run.interrupts import Interrupted, Interrupts, unless
from harness.scratch import Scratch, remove_abandoned
from harness.verify import processes, verification

SAVE_EVERY_S = 5.0
"""A killed night forgets at most this much of the time that it has used."""


class Shift:
    """The work of one start of `acked nightly`. `hosts` are the options for cells whose machines run on hosts."""

    def __init__(
        self,
        plan: NightPlan,
        folder: Path,
        shard: Shard,
        *,
        past: Past,
        keeper: Keeper,
        hosts: Sequence[str],
        interrupts: Interrupts,
        on_run: Callable[[NightRun, float], None],
        on_note: Callable[[str], None],
    ) -> None:
        self._plan, self._folder, self._shard, self._keeper = plan, folder, shard, keeper
        self._hosts, self._interrupts, self._on_run, self._on_note = hosts, interrupts, on_run, on_note
        self._origin_s = time.monotonic() - shard.spent_s
        self._shrinking_s = shard.shrinking_s
        self._cells = {cell.name: cell for cell in plan.cells_of(shard.number, shard.of)}
        self._schedule = NightSchedule(self._cells.values(), folder.name, past)
        self._tasks: dict[asyncio.Task[None], str] = {}
        """The work in progress, with its kind of machines."""
        night = night_folder.read(folder)
        self._seen = {(each.system, each.key) for each in night.shortest if each.complete}
        for finding, (_, each) in past.shortest.items():
            if each.complete or entry_for(plan.known, each.key, each.cell):
                self._seen.add(finding)
        self._to_shrink: list[ShrinkOrder] = []
        self._recorded: set[tuple[str, int]] = set()
        for run in night.runs:
            if run.cell in self._cells:
                self._count(run)

    async def work(self) -> None:
        """Work until the budget or the seeds are used up, or until an interrupt."""
        for cell in self._cells.values():
            if cell.least_s >= self._plan.budget_s:
                self._on_note(f"{cell.name} can't run: a run takes {cell.least_s:g} s, so raise the budget")
            for run in timed_run.left_behind(cell, self._folder, self._recorded):
                if state_of([run], self._plan.known) is CellState.FAILING:  # a second run might miss it
                    self._record(run)
        try:
            while True:
                while len(self._tasks) < self._plan.jobs and (chosen := self._choose()):
                    self._tasks[asyncio.create_task(chosen[0])] = chosen[1]
                if not self._tasks:
                    break
                done, _ = await asyncio.wait(self._tasks, timeout=SAVE_EVERY_S, return_when="FIRST_COMPLETED")
                for task in done:
                    del self._tasks[task]
                    task.result()
                self._save(finished=False)
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            remove_abandoned(self._folder)
        self._save(finished=not self._interrupts.stop.is_set())

    def _spent_s(self) -> float:
        return time.monotonic() - self._origin_s

    def _save(self, *, finished: bool) -> None:
        runs = max(self._shard.runs, len(self._recorded))
        shard = replace(self._shard, runs=runs, spent_s=self._spent_s(), shrinking_s=self._shrinking_s)
        night_folder.save_shard(self._folder, replace(shard, updated=datetime.now(UTC), finished=finished))

    def _choose(self) -> tuple[Coroutine[Any, Any, None], str] | None:
        """Return the next piece of work. Due seeds go before shrinking, while the time allows both."""
        if self._interrupts.stop.is_set():
            return None
        busy = set(filter(verification.is_exclusive, self._tasks.values()))
        left_s = self._plan.budget_s - self._spent_s()
        turn = self._schedule.next(left_s, busy)
        allowed_s = min(left_s, self._plan.shrink * self._plan.budget_s - self._shrinking_s)
        orders = [order for order in self._to_shrink if order.scenario.machines not in busy]
        if orders and allowed_s > 1 and (turn is None or not turn.due or allowed_s == left_s):
            self._to_shrink.remove(orders[0])
            more_runs = bool(turn or self._tasks)  # they may find more, so some time is held back
            slice_s = allowed_s / (len(orders) + more_runs)
            self._shrinking_s += slice_s
            return self._shrink(orders[0], slice_s), orders[0].scenario.machines
        if turn is None:
            return None
        self._schedule.start(turn)
        return self._run(turn, left_s), turn.cell.scenario.machines

    def _options(self, cell: PlannedCell) -> tuple[str, ...]:
        return tuple(self._hosts) if verification.runs_on_hosts(cell.scenario.machines) else ()

    async def _run(self, turn: NextRun, left_s: float) -> None:
        self._discard(turn)  # what a killed night left of this run
        run = await timed_run.perform(
            turn,
            self._folder,
            limit_s=self._plan.limit_s(turn.cell),
            left_s=left_s,
            interrupts=self._interrupts,
            command=partial(verification.worker, options=self._options(turn.cell)),
        )
        if run.summary.interrupted and state_of([run], self._plan.known) is not CellState.FAILING:
            self._discard(turn)
        else:
            self._record(run)

    def _record(self, run: NightRun) -> None:
        self._on_run(run, self._spent_s())
        night_folder.add_run(self._folder, self._shard, run)
        self._count(run)
        with opening.locked(self._folder.parent, "shared", wait=True):
            self._keeper.add_run(self._folder, run)
            self._keeper.prune(datetime.now(UTC))

    def _discard(self, turn: NextRun) -> None:
        for path in keeping.tries_of(self._folder, turn.cell.name, turn.seed):
            if (
                path.exists() or path.with_name(f"{path.name}.yaml").exists()
            ):  # a long night's manifest is large
                keeping.discard(Manifest(self._folder), path)

    def _count(self, run: NightRun) -> None:
        """Charge a run to its cell. Save its scenario for each new finding, and queue that for shrinking."""
        self._schedule.finish(run)
        self._recorded.add((run.cell, run.summary.seed))
        cell = self._cells[run.cell]
        for cause in violations(run):
            if (cell.cell.system, cause.key) not in self._seen:
                self._seen.add((cell.cell.system, cause.key))
                order = ShrinkOrder(
                    night=str(self._folder),
                    cell=cell.cell,
                    key=cause.key,
                    scenario=replace(cell.scenario, seed=run.summary.seed),
                    options=self._options(cell),
                )
                order.save(order.scenario)
                self._to_shrink.append(order)

    async def _shrink(self, order: ShrinkOrder, slice_s: float) -> None:
        async def perform(job: processes.Job) -> None:
            async for ended in processes.Pool(1).run([job]):
                if ended.failure or (ended.returncode and not ended.timed_out):
                    self._on_note(f"{order.key} could not be shrunk: {ended.failure or ended.tail()}")

        self._on_note(f"shrinking {order.key} in {order.cell.name}, for at most {slice_s:.0f} s")
        began_s = time.monotonic()
        with Scratch() as scratch, contextlib.suppress(Interrupted):
            files.write_json(scratch / "order.json", order)
            argv = tuple(interpreter.command("-m", ShrinkOrder.__module__, str(scratch / "order.json")))
            job = processes.Job(
                name="shrink", argv=argv, stdout=scratch / "out", stderr=scratch / "err", deadline_s=slice_s
            )
            await unless(self._interrupts.stop.wait(), perform(job))
        self._shrinking_s += time.monotonic() - began_s - slice_s
