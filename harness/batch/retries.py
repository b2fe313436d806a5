"""Retries a run on real machines once if it was inconclusive or ended with an error.

If the retry passes, the run is marked as flaky. Both attempts are kept. A run is never retried if it found a
violation, or if any lost write has no permitted cause, because the retry could hide a bug. A fuzzing run is
retried only after an error on a host that was starved of CPU, because otherwise the next seed is as useful.
"""

import asyncio
import math
from collections.abc import Callable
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
from harness.history.record.starvation import StarvationPeriod
from harness.history.record.summary import AGAIN, FirstAttempt
from harness.scenario import assembly
from harness.verdict import Verdict

BEFORE_NS = 5 * 10**9
"""CPU starvation may explain a problem in a run if it ended at most this long before the problem began."""


class Retries:
    """Executes runs and retries them where appropriate. `note` is called with a message for each retry."""

    def __init__(self, maker: Attempts, budget: Budget, note: Callable[[str], None]) -> None:
        self._executor, self._budget, self._note = maker, budget, note
        self._first_tries: set[asyncio.Task[JournalEntry]] = set()
        self.alone = asyncio.Lock()
        """Held by a retry that needs exclusive use of the host. No other run may start meanwhile."""

    async def make(self, planned: PlannedRun, directory: Path) -> JournalEntry:
        """Execute a run, and retry it if appropriate.

        The retry gets the host to itself if the first attempt was starved of CPU or the batch has no time limit.
        """
        task = asyncio.create_task(self._executor.make(planned, directory, self._budget.left_s))
        self._first_tries.add(task)
        task.add_done_callback(self._first_tries.discard)
        entry = await task
        if (first := first_attempt(entry, directory)) is None:
            return entry
        async with self.alone if first.starved or math.isinf(self._budget.left_s) else asyncio.Lock():
            if self.alone.locked() and self._first_tries:
                await asyncio.wait(self._first_tries)
            if self._executor.interrupts.stop.is_set() or self._budget.left_s <= 0:
                return entry
            self._note(f"{planned.name} will be retried, because its verdict was {first.verdict}")
            again = directory.with_name(directory.name + AGAIN)
            retry = replace(planned, scenario=assembly.for_retry(planned.scenario))
            return combine(entry, first, await self._executor.make(retry, again, self._budget.left_s))


def first_attempt(entry: JournalEntry, directory: Path) -> FirstAttempt | None:
    """Return a summary of the first attempt if the run should be retried, and otherwise None."""
    run = entry.summary
    if run.verdict not in (Verdict.INCONCLUSIVE, Verdict.ERROR) or run.skipped or run.interrupted:
        return None
    if entry.hung or assembly.is_simulator(run.backend):
        return None
    if (run.lost or 0) > (run.permitted or 0) or any(check.verdict is Verdict.FAILED for check in run.checks):
        return None
    shortage = _shortage(directory)
    if entry.generated and not (shortage and run.verdict is Verdict.ERROR):
        return None
    return FirstAttempt(
        verdict=run.verdict,
        why=run.headline,
        lost=run.lost,
        failovers=run.failovers,
        starved=None
        if shortage is None
        else f"the harness ran up to {shortage.late_s:.2f} s late, and processes waited for a CPU "
        f"up to {shortage.waiting:.0%} of the time",
        directory=run.directory or "",
    )


def was_starved(entry: JournalEntry, directory: Path) -> bool:
    """Return whether a run was inconclusive, and a lack of CPU time may be the reason."""
    return entry.summary.verdict is Verdict.INCONCLUSIVE and _shortage(directory) is not None


def combine(entry: JournalEntry, first: FirstAttempt, second: JournalEntry) -> JournalEntry:
    """Combine both attempts. An interrupted or skipped retry is ignored unless it found a violation."""
    run = second.summary
    if (run.interrupted or (run.skipped and run.applies)) and run.verdict is not Verdict.FAILED:
        return entry
    summary = replace(run, first_attempt=first, flaky=run.verdict is Verdict.PASSED)
    return replace(second, started=entry.started, seconds=entry.seconds + second.seconds, summary=summary)


def _shortage(directory: Path) -> StarvationPeriod | None:
    """Return the worst period of CPU starvation that coincided with a problem in the run, or None."""
    times = _problem_intervals(directory)
    periods = [
        period
        for period in starvation.read(directory)
        if any(
            period.until_ns >= from_ns - BEFORE_NS and period.from_ns <= until_ns
            for from_ns, until_ns in times
        )
    ]
    return max(periods, key=lambda period: (period.late_s, period.waiting), default=None)


def _problem_intervals(directory: Path) -> list[tuple[float, float]]:
    """Return the time span of each failed injection, heal or recovery. If none failed, return the whole run."""
    try:
        injections = json_lines.read_record(directory / RESULTS_FILE, RunResult).injections
        state = run_state.read(directory)
    except DamagedError:
        injections, state = (), None
    if state and (state.blocked or state.unexpected_exits):  # the cause is known, and it is not the host
        return []
    intervals: list[tuple[float, float]] = []
    for injection in injections:
        if injection.error or not (injection.injection_proven and injection.heal_proven):
            intervals.append((injection.from_ns, injection.until_ns or math.inf))
    if state and state.stopped_ns is not None and state.unsettled:
        intervals.append((state.stopped_ns, math.inf))
    return intervals or [(0, math.inf)]
