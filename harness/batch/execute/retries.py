"""Retries a run once if its first attempt has no result.

An attempt *has a result* if it passed, or if it shows a violation or a problem (see `harness.analysis.problems`).
An attempt of a known-bad configuration that lost no writes does not count as passed (see `known_bad`).

Even without a result, these runs are not retried:

- A simulated run.
- A run that was skipped, was interrupted or hung, or whose setup error is permanent.
- A run that is inconclusive only because the user has not accepted an omitted setting.
- A fuzzing run, because the next seed is as useful. The exception is an error during a shortage on the host.

`Retries.make` executes the attempts, and `combine` turns them into one journal entry. If the retry passes, the run
is marked as flaky. Both attempts are kept.

A run also has several attempts if its shard (one machine's part of a batch) was repeated. `combine_repeated` then
treats those without a result as first attempts, and the others as their retries.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from harness.analysis import observers, omitted_settings, problems
from harness.batch.execute import setup_errors
from harness.batch.execute.attempts import Attempts
from harness.batch.plan.suite import Budget, PlannedRun
from harness.batch.record.records import JournalEntry, missed_loss
from harness.record.summary import AGAIN, FirstAttempt, RunSummary
from harness.scenario import assembly, plugin_facts
from harness.verdict import Verdict

_LOG_LIMIT_FACTOR = 4
"""The retry of a run with a truncated log may record this many times as much."""


class Retries:
    """Executes runs and retries them where appropriate.

    `note` is called with a message for each retry. `clear_host` waits at most the given number of seconds for
    the other runs to end, and lets none start until the calling task has ended.
    """

    def __init__(
        self,
        executor: Attempts,
        budget: Budget,
        note: Callable[[str], None],
        clear_host: Callable[[float], Awaitable[None]],
    ) -> None:
        self._executor = executor
        self._budget = budget
        self._note = note
        self._clear_host = clear_host
        self.interrupted = asyncio.Event()
        """Setting this interrupts the attempts in progress and prevents retries. It does not affect shrinking."""

    async def make(self, planned: PlannedRun, directory: Path) -> JournalEntry:
        """Execute a run, and retry it if appropriate."""
        entry = await self._attempt(planned, directory)
        first = first_attempt(entry)
        if first and first.starved:  # under the same load, the retry would probably end in the same way
            spare_s = max(0.0, self._budget.left_s - entry.seconds)
            await self._clear_host(min(entry.seconds, spare_s))
        is_stopping = self.interrupted.is_set() or self._executor.interrupts.stop.is_set()
        if first is None or is_stopping or self._budget.left_s <= 0:
            return entry
        reason = first.why if first.verdict is Verdict.PASSED else f"its verdict was {first.verdict}"
        self._note(f"{planned.name} will be retried, because {reason}")
        retry_directory = directory.with_name(directory.name + AGAIN)
        scenario = assembly.for_retry(planned.scenario)
        if observers.LOG_LIMIT in entry.summary.state.incidents.failed_observers:
            scenario = replace(scenario, log_limit_mb=_LOG_LIMIT_FACTOR * scenario.log_limit_mb)
        retry = replace(planned, scenario=scenario)
        return combine(entry, await self._attempt(retry, retry_directory))

    async def _attempt(self, planned: PlannedRun, directory: Path) -> JournalEntry:
        return await self._executor.make(planned, directory, self._budget.left_s, self.interrupted)


def first_attempt(entry: JournalEntry) -> FirstAttempt | None:
    """Return a summary of the first attempt if the run should be retried, and otherwise None."""
    run = entry.summary
    if _has_result(entry) or run.skipped or run.interrupted or omitted_settings.lacks_only_acceptance(run):
        return None
    if entry.hung or plugin_facts.is_simulator(run.backend) or setup_errors.is_permanent(run):
        return None
    if entry.kind.is_generated and not (problems.had_shortage(run) and run.verdict is Verdict.ERROR):
        return None
    return _as_first_attempt(entry)


def _as_first_attempt(entry: JournalEntry) -> FirstAttempt:
    run = entry.summary
    return FirstAttempt(
        verdict=run.verdict,
        why="the known-bad configuration lost no writes" if missed_loss(entry) else run.headline,
        lost=run.lost,
        failovers=run.failovers,
        starved=run.starved,
        directory=run.directory or "",
    )


def combine(entry: JournalEntry, second: JournalEntry) -> JournalEntry:
    """Combine both attempts. An interrupted or skipped retry is ignored unless it shows a problem."""
    retry_summary = second.summary
    if (
        retry_summary.interrupted or (retry_summary.skipped and retry_summary.applies)
    ) and not problems.shows_problem(retry_summary):
        return replace(entry, summary=_with_crashes_of(entry.summary, retry_summary))
    return replace(_as_retry_of(entry, second), started=entry.started, seconds=entry.seconds + second.seconds)


def combine_repeated(attempts: Sequence[JournalEntry]) -> Sequence[JournalEntry]:
    """Return the entries for the attempts of one run whose shard was repeated.

    Each attempt that passed or shows a problem remains an entry. If there is one, the other attempts count as
    having been retried. The order of the attempts in time is irrelevant, because the shards' clocks may be wrong.
    """
    with_result = [attempt for attempt in attempts if _has_result(attempt)]
    if not with_result:
        return attempts
    for attempt in attempts:
        if not _has_result(attempt):
            with_result = [_as_retry_of(attempt, retry) for retry in with_result]
    return with_result


def _passed(attempt: JournalEntry) -> bool:
    return attempt.summary.verdict is Verdict.PASSED and not missed_loss(attempt)


def _has_result(attempt: JournalEntry) -> bool:
    """Return whether an attempt passed or shows a problem, so that no other attempt may replace it."""
    return _passed(attempt) or problems.shows_problem(attempt.summary)


def _as_retry_of(first: JournalEntry, retry: JournalEntry) -> JournalEntry:
    run = _with_crashes_of(retry.summary, first.summary)
    if not (first.summary.interrupted or first.summary.skipped or run.first_attempt):
        run = replace(run, first_attempt=_as_first_attempt(first), flaky=_passed(retry))
    return replace(retry, summary=run)


def _with_crashes_of(run: RunSummary, other_attempt: RunSummary) -> RunSummary:
    """Return `run` with the tolerated crashes that only the other attempt shows."""
    keys = {cause.key for cause in run.causes}
    crashes = (crash for crash in problems.tolerated_crashes(other_attempt) if crash.key not in keys)
    return replace(run, causes=(*run.causes, *crashes))
