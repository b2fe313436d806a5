"""Decides which runs get a retry: real runs that were inconclusive or failed. If it passes, the run is flaky.

A retry can't hide a failure of the system. A run is never made again after a violation, or after a loss that
is not proved to be permitted. Both tries are kept. A search has other seeds, so it repeats only a starved run.
"""

import asyncio
import math
from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec.structs import replace

from harness.batch.attempts import Attempts
from harness.batch.records import JournalEntry
from harness.batch.suite import Budget, PlannedRun
from harness.errors import DamagedError
from harness.history import json_lines
from harness.history.record import run_state, starvation
from harness.history.record.result import RunResult
from harness.history.record.run_directory import RESULTS_FILE
from harness.history.record.starvation import Starved
from harness.history.record.summary import AGAIN, FirstTry
from harness.scenario import assembly
from harness.verdict import Verdict

BEFORE_NS = 5 * 10**9
"""Starvation up to this long before a problem counts too, because it may have delayed the start of a process."""


class Retries:
    """Makes runs, each with a retry if it deserves one. `note` tells the user of that."""

    def __init__(self, maker: Attempts, budget: Budget, note: Callable[[str], None]) -> None:
        self._maker, self._budget, self._note = maker, budget, note
        self._first_tries: set[asyncio.Task[JournalEntry]] = set()
        self.alone = asyncio.Lock()
        """A retry holds it while it needs the host to itself. Nothing else may start then."""

    async def make(self, planned: PlannedRun, directory: Path) -> JournalEntry:
        """Make a run. Its retry gets the host to itself, unless that would only waste the budget."""
        task = asyncio.create_task(self._maker.make(planned, directory, self._budget.left_s))
        self._first_tries.add(task)
        task.add_done_callback(self._first_tries.discard)
        entry = await task
        if (first := first_try(entry, directory)) is None:
            return entry
        async with self.alone if first.starved or math.isinf(self._budget.left_s) else asyncio.Lock():
            if self.alone.locked() and self._first_tries:
                await asyncio.wait(self._first_tries)
            if self._maker.interrupts.stop.is_set() or self._budget.left_s <= 0:
                return entry
            self._note(f"{planned.name} ended as {first.verdict}, and gets a retry")
            again = directory.with_name(directory.name + AGAIN)
            return combine(entry, first, await self._maker.make(planned, again, self._budget.left_s))


def first_try(entry: JournalEntry, directory: Path) -> FirstTry | None:
    """Summarize a run that deserves a retry. Return None if the run's verdict stands."""
    run = entry.summary
    if run.verdict not in (Verdict.INCONCLUSIVE, Verdict.ERROR) or run.skipped or run.interrupted:
        return None
    if entry.hung or assembly.is_simulator(run.backend):
        return None
    if (run.lost or 0) > (run.permitted or 0) or any(each.verdict is Verdict.FAILED for each in run.checks):
        return None
    shortage = _shortage(directory)
    if entry.generated and shortage is None:
        return None
    return FirstTry(
        verdict=run.verdict,
        why=run.headline,
        lost=run.lost,
        starved=None
        if shortage is None
        else f"the harness ran up to {shortage.late_s:.2f} s late, and processes waited for a CPU "
        f"up to {shortage.waiting:.0%} of the time",
        directory=run.directory or "",
    )


def combine(entry: JournalEntry, first: FirstTry, second: JournalEntry) -> JournalEntry:
    """Return the entry for both tries. The first stands if the second was cut short without a violation."""
    run = second.summary
    if (run.interrupted or (run.skipped and run.applies)) and run.verdict is not Verdict.FAILED:
        return entry
    summary = replace(run, first_try=first, flaky=run.verdict is Verdict.PASSED)
    return replace(second, started=entry.started, seconds=entry.seconds + second.seconds, summary=summary)


def _shortage(directory: Path) -> Starved | None:
    """Return the worst CPU starvation that overlaps a problem of the run, if any."""
    times = tuple(_problem_intervals(directory))
    found = [
        each
        for each in starvation.read(directory)
        if any(
            each.until_ns >= from_ns - BEFORE_NS and each.from_ns <= until_ns for from_ns, until_ns in times
        )
    ]
    return max(found, key=lambda each: (each.late_s, each.waiting), default=None)


def _problem_intervals(directory: Path) -> Iterator[tuple[float, float]]:
    """Yield the intervals of failed faults and of a failed recovery, or else the whole run."""
    try:
        injections = json_lines.read_record(directory / RESULTS_FILE, RunResult).injections
        state = run_state.read(directory)
    except DamagedError:
        injections, state = (), None
    known = False
    for injection in injections:
        if injection.error or not (injection.injection_proven and injection.heal_proven):
            known = True
            yield injection.from_ns, injection.until_ns or float("inf")
    if state and state.stopped_ns is not None and state.unsettled:
        known = True
        yield state.stopped_ns, float("inf")
    if not known:
        yield 0, float("inf")
