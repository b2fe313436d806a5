"""Decides whether a run shows a problem. Retries, fuzzing, retention and the pytest plugin all use this decision.

A run without a verdict either tested nothing, or saw something go wrong that Acked cannot attribute. Only the
first kind may be retried, outweighed by another seed, or deleted as uneventful. The list of such cases is closed:

- A checker has marked each inconclusive finding as `Uncertainty.UNTESTED`, as when a fault had no effect.
- An error occurred before the clients started, and no server exited.
- Something timed out, and a measured shortage on the host explains that, but no known issue does.

Everything else is a *problem*, with a key that starts with "inconclusive/" or "error/". No violation has such a
key, so accepting a problem as a known finding never accepts a violation.

For example, suppose that a kill has no effect, and that n3 has not caught up when `recovery_s` ends. The first
finding is untested, and the second is a timeout. On an idle host, the run shows a problem. If the host was starved
of CPU time during the recovery, the run may be retried, unless it also lost a write without a permitted cause.
"""

import math
from pathlib import Path

from msgspec.structs import replace

from harness.analysis.servers import HOST_SHORTAGE, TOLERATED_CRASH
from harness.api import server_failures
from harness.api.checker import Uncertainty
from harness.api.run_state import RunState
from harness.errors import DamagedError
from harness.record import formats, run_state, starvation
from harness.record.result import RootCause, RunResult
from harness.record.run_directory import RESULTS_FILE
from harness.record.starvation import StarvationPeriod
from harness.record.summary import RunSummary
from harness.text import plural
from harness.verdict import Verdict

BEFORE_NS = 5 * 10**9
"""CPU starvation may explain a failed injection if it ended at most this long before the injection began."""

STARVED_SHARE = 0.25
"""CPU starvation explains a failed recovery only if it lasted for at least this fraction of the wait."""


def shows_problem(run: RunSummary) -> bool:
    """Return whether a run has a violation or a problem, so that it must not be retried, ignored or discarded."""
    return run.verdict is Verdict.FAILED or bool(problems_of(run))


def is_eventful(run: RunSummary) -> bool:
    """Return whether a run shows a problem or a tolerated crash, so that its files are worth keeping."""
    return shows_problem(run) or bool(tolerated_crashes(run))


def problems_of(run: RunSummary) -> list[RootCause]:
    """Return the problems of a run other than its violations, one for each key."""
    causes = [cause for cause in all_causes(run) if _is_problem(cause, run)]
    if any(cause.uncertainty is Uncertainty.TIMEOUT for cause in causes):
        # The timeout is the reason why the final state is missing, so its key stands for both.
        causes = [cause for cause in causes if cause.uncertainty is not Uncertainty.NO_FINAL_STATE]
    by_key: dict[str, RootCause] = {}
    for cause in causes:
        by_key.setdefault(cause.key, cause)
    return list(by_key.values())


def all_causes(run: RunSummary) -> list[RootCause]:
    """Return the recorded causes of a run, and a cause for an error, a loss or an exit that has none."""
    causes = list(run.causes)
    if run.error:
        causes.append(_error_cause(run, run.error))
    if _has_unreported_loss(run):
        lost = plural((run.lost or 0) - (run.permitted or 0), "acknowledged write")
        causes.append(
            _inconclusive_cause("durability", "unclassified-loss", f"{lost} lost for no known reason")
        )
    if _has_unchecked_exit(run):
        causes.append(
            _inconclusive_cause(
                server_failures.CHECK, "unchecked-exit", run.state.incidents.unexpected_exits[0].description
            )
        )
    return causes


def tolerated_crashes(run: RunSummary) -> list[RootCause]:
    """Return the crashes that the run's faults permit. They are not problems, but reports count them."""
    return [
        cause
        for cause in run.causes
        if (cause.checker, cause.clause) == (server_failures.CHECK, TOLERATED_CRASH)
    ]


def had_shortage(run: RunSummary) -> bool:
    """Return whether a measured shortage on the host explains the run's timeouts."""
    return run.starved is not None or any(map(_is_host_shortage, run.causes))


def with_starvation(run: RunSummary, directory: Path) -> RunSummary:
    """Return the summary with `starved` set, if the run in `directory` lacked CPU time when something failed."""
    if run.verdict is Verdict.PASSED:
        return run
    periods = _relevant_starvation(directory)
    if not periods:
        return run
    worst = max(periods, key=lambda period: (period.late_s, period.waiting))
    starved = (
        f"the harness ran up to {worst.late_s:.2f} s late, and processes waited for a CPU "
        f"up to {worst.waiting:.0%} of the time"
    )
    return replace(run, starved=starved)


def _is_problem(cause: RootCause, run: RunSummary) -> bool:
    if cause.verdict in (Verdict.PASSED, Verdict.FAILED) or _is_host_shortage(cause):
        return False
    if cause.lost_write is not None or cause.resembles or cause.uncertainty is Uncertainty.UNEXPLAINED:
        return True
    return cause.uncertainty is not Uncertainty.UNTESTED and not had_shortage(run)


def _is_host_shortage(cause: RootCause) -> bool:
    return (cause.checker, cause.clause) == (server_failures.CHECK, HOST_SHORTAGE)


def _error_cause(run: RunSummary, error: str) -> RootCause:
    if run.error_kind.in_setup and not run.state.incidents.unexpected_exits:
        uncertainty = Uncertainty.UNTESTED
    elif run.error_kind.in_setup or run.error_kind.name == TimeoutError.__name__:
        uncertainty = Uncertainty.TIMEOUT
    else:
        uncertainty = Uncertainty.UNEXPLAINED
    return RootCause(
        verdict=Verdict.ERROR,
        checker="run",
        key=f"{Verdict.ERROR}/run/{run.error_kind.name or 'other'}",
        title=error.strip().partition("\n")[0],
        uncertainty=uncertainty,
    )


def _has_unreported_loss(run: RunSummary) -> bool:
    if run.verdict is Verdict.FAILED or not run.has_unpermitted_loss:
        return False
    return all(cause.lost_write is None or cause.verdict is Verdict.PASSED for cause in run.causes)


def _has_unchecked_exit(run: RunSummary) -> bool:
    """Return whether a server exited in a run that ended before the exit could be classified."""
    unfinished = run.verdict in (Verdict.INCONCLUSIVE, Verdict.ERROR)
    return (
        unfinished
        and bool(run.state.incidents.unexpected_exits)
        and all(check.checker != server_failures.CHECK for check in run.checks)
    )


def _inconclusive_cause(checker: str, clause: str, title: str) -> RootCause:
    key = f"{Verdict.INCONCLUSIVE}/{checker}/{clause}"
    return RootCause(verdict=Verdict.INCONCLUSIVE, checker=checker, clause=clause, key=key, title=title)


def _relevant_starvation(directory: Path) -> list[StarvationPeriod]:
    """Return the periods of CPU starvation that coincided with a failed recovery, injection or heal.

    If none of those failed, all periods are relevant.
    """
    periods = starvation.read(directory)
    if not periods:
        return []
    try:
        injections = formats.read(directory / RESULTS_FILE, RunResult).injections
        state = run_state.read(directory) or RunState()
    except DamagedError:
        return periods
    if state.termination.blocked or state.incidents.unexpected_exits:
        return []  # the cause is known, and it is not the host
    needed_operator = any(injection.compared for injection in injections)
    if state.workload.stopped_ns is not None and (state.ending.unsettled or needed_operator):
        during = [period for period in periods if period.until_ns >= state.workload.stopped_ns]
        starved_s = sum(period.until_ns - period.from_ns for period in during) / 1e9
        return during if starved_s >= STARVED_SHARE * state.incidents.seconds.get("recover", 0.0) else []
    spans_ns = [
        (injection.from_ns - BEFORE_NS, injection.until_ns or math.inf)
        for injection in injections
        if injection.error or not (injection.injection_proven and injection.heal_proven)
    ]
    if not spans_ns:
        return periods
    return [
        period
        for period in periods
        if any(period.until_ns >= from_ns and period.from_ns <= until_ns for from_ns, until_ns in spans_ns)
    ]
