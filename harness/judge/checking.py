"""Chooses the checkers for a run, and runs them. An installed checker checks every run that it fits."""

from collections.abc import Sequence
from functools import cache, partial

from harness import plugins
from harness.api import undeclared
from harness.api.checker import Checker, CheckResult, RecordedRun, not_judged, undecided
from harness.errors import SettingError, UsageError
from harness.judge import folding
from harness.judge.guard import blaming_damage, guarded
from harness.scenario import assembly
from harness.scenario.scenario import Asked

GROUP = "acked.checkers"

CHOICE = "choice"
"""The name of the result which says that no checker applies."""


def third_party() -> tuple[str, ...]:
    """Return the names of the checkers that other packages have installed."""
    return plugins.third_party(GROUP)


def judge_run(run: RecordedRun, asked: Sequence[Asked], others: Sequence[str]) -> tuple[CheckResult, ...]:
    """Return the result of each checker of a run. `others` is what `third_party` returned during the run.

    The run is inconclusive if no checker applies, or if one that the scenario or the workload needs does not.
    """
    if run.workload.checkers is not None:
        usual = run.workload.checkers
    else:
        usual = tuple(checker.name for checker in _built_in() if _fits(checker, run))
    needed = [Asked(name=run.workload.needed_checker)] if run.workload.needed_checker else []
    wanted = {each.name: each for each in (*needed, *asked)}
    results = []
    for name in dict.fromkeys((*usual, *wanted, *others)):
        entry, chosen = wanted.get(name, Asked(name=name)), name in wanted or name in usual
        result = guarded(name, partial(_check_run, entry, run, chosen=chosen))
        if name in wanted and not result.applies:
            result = undecided(result.checker, f"asked for, but {result.summary}")
        results.append(result)
    if not any(result.applies for result in results):
        results.append(undecided(CHOICE, "no checker applies to this run"))
    return tuple(results)


def judge_reports(run: RecordedRun) -> tuple[CheckResult, ...]:
    """Return the results of the checkers that need only the nodes' reports, and nothing of the run's end."""
    chosen = (each for each in _built_in() if each.judges_reports)
    return tuple(guarded(each.name, partial(each.check, run)) for each in chosen)


def _check(checker: Checker, run: RecordedRun) -> CheckResult:
    """Run a checker, and weaken a verdict that the evidence does not support."""

    def check(assumed: RecordedRun) -> CheckResult:
        result = checker.check(assumed)
        if not isinstance(result, CheckResult):
            raise TypeError(
                f"{checker.name} returned {result!r:.100}; expected a harness.api.checker.CheckResult"
            )
        if not type(checker).__module__.startswith("checkers."):
            folding.refuse_malformed(result)
        return result

    with blaming_damage(run):
        return undeclared.judged(check, run)


def _check_run(asked: Asked, run: RecordedRun, *, chosen: bool) -> CheckResult:
    try:
        checker = assembly.checker(asked)
        if chosen or _fits(checker, run):
            return _check(checker, run)
    except SettingError as error:
        raise UsageError(f"{error.field}: {error}") from error
    operations = ", ".join(sorted(run.history.names)) or "none"
    return not_judged(checker.name, f"it is not for these operations: {operations}")


@cache
def _built_in() -> Sequence[Checker]:
    """Return Acked's own checkers, in the order of their results."""
    names = (name for name in plugins.installed(GROUP) if name not in third_party())
    checkers = (assembly.checker(Asked(name=name)) for name in names)
    return sorted(checkers, key=lambda checker: checker.position)


def _fits(checker: Checker, run: RecordedRun) -> bool:
    try:
        return checker.fits(run)
    except Exception:
        return True  # run the checker, so that the user sees how it fails
