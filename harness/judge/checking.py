"""Chooses the checkers for a run or for a bare history, and runs them.

An installed checker runs on all evidence that it accepts and fits. A checker that accepts only bare histories
doesn't know which losses a contract permits. So it judges a run's history only if the scenario asks for it, or if
another package than Acked installed it.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness import memory, plugins
from harness.api import undeclared
from harness.api.checker import (
    BareHistory,
    Checker,
    CheckResult,
    Evidence,
    RecordedRun,
    Request,
    not_judged,
    undecided,
)
from harness.errors import SettingError, UsageError
from harness.judge import folding
from harness.judge.guard import blaming_damage, guarded
from harness.record.causes import RootCause, gravest_title
from harness.scenario import assembly
from harness.scenario.scenario import Asked
from harness.text import suggest
from harness.verdict import Verdict, merge

GROUP = "acked.checkers"

CHOICE = "choice"
"""The name of the result which says that no checker applies."""

Checkers = Sequence[Checker[Any]]


class Judgement(Struct, frozen=True, kw_only=True):
    """The verdict on a bare history. `chosen` names the checkers that Acked chose if the user named none."""

    verdict: Verdict
    operations: int
    checks: tuple[CheckResult, ...]
    causes: tuple[RootCause, ...] = ()
    chosen: tuple[str, ...] = ()

    @classmethod
    def of(
        cls, results: Sequence[CheckResult], *, operations: int = 0, chosen: tuple[str, ...] = ()
    ) -> "Judgement":
        """Return the judgement that follows from these results."""
        checks, causes = folding.fold(results)
        verdict = merge(check.verdict for check in checks)
        return cls(verdict=verdict, operations=operations, checks=checks, causes=causes, chosen=chosen)

    @property
    def headline(self) -> str:
        """The finding in one line, without the verdict."""
        if self.verdict is Verdict.HOLDS:
            return (
                f"no check found a violation in {self.operations:,} operation{'s' * (self.operations != 1)}"
            )
        return gravest_title(self.verdict, self.causes)

    @property
    def anomalies(self) -> tuple[str, ...]:
        """The names of all anomalies, without duplicates."""
        return tuple(dict.fromkeys(name for check in self.checks for name in check.anomalies))

    def with_check(self, check: CheckResult) -> "Judgement":
        """Return the judgement with one more result."""
        checks, causes = folding.fold([check], self.checks, self.causes)
        return replace(self, checks=checks, causes=causes, verdict=merge((self.verdict, check.verdict)))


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


def judge_history(
    evidence: BareHistory,
    *,
    named: Checkers = (),
    available: Checkers = (),
    watch: Callable[[str], None] = lambda _: None,
) -> Judgement:
    """Judge a history with the `named` checkers, or else with the `available` ones that fit.

    Available checkers that are `descriptive` run in both cases. `watch` receives each checker's name before the
    checker starts. All checkers share the limits, and the history's own memory counts. Raises UsageError if a
    checker refuses the request.
    """
    began = time.monotonic()
    descriptive = [each for each in available if each.descriptive and _fits(each, evidence)]
    needs_folder = not named and _is_of_a_run(evidence)
    chosen = () if named or needs_folder else _choose(available, evidence)
    results: dict[str, CheckResult] = {}
    if needs_folder:
        why = "this is the history of a run, and only the run's folder says which losses are permitted"
        results[CHOICE] = undecided(CHOICE, f"{why}: check that folder, or name a checker with --checker")
    elif not named and not chosen:
        why = f"no checker is known for these operations ({_operations(evidence)})"
        results[CHOICE] = undecided(CHOICE, f"{why}: name one with --checker or --model")
    for name, checker in {each.name: each for each in (*named, *chosen, *descriptive)}.items():
        watch(name)
        limited = replace(evidence, request=_remaining(evidence.request, began))
        try:
            results[name] = guarded(name, partial(_check, checker, limited))
        except SettingError as error:
            raise _refusal(f"--{error.field}", error) from error
    names = tuple(each.name for each in chosen)
    judgement = Judgement.of(tuple(results.values()), operations=len(evidence.history), chosen=names)
    if evidence.history.timed:
        return judgement
    return replace(judgement, causes=tuple(map(_untimed, judgement.causes)))


def _untimed(cause: RootCause) -> RootCause:
    """Drop the times of a cause's steps, which are only line numbers."""
    return replace(cause, steps=tuple(replace(step, at_ns=None) for step in cause.steps))


def for_histories(
    names: Sequence[str], options: Mapping[str, Mapping[str, Any]]
) -> tuple[Checkers, Checkers]:
    """Make the `named` and the `available` checkers for `judge_history`.

    Raises UsageError for an unknown name or option, and for a named checker that needs a run.
    """
    classes = {name: plugins.load(Checker, name) for name in plugins.installed(GROUP)}
    others = [
        name for name, cls in classes.items() if BareHistory in cls.accepts and (not names or cls.descriptive)
    ]
    for name in options:
        if name not in (*names, *others):
            raise UsageError(f"--set {name}.…: no checker of that name is asked for")

    def make(name: str) -> Checker[Any]:
        try:
            checker = assembly.checker(Asked(name=name, options=options.get(name, {})))
        except SettingError as error:
            raise _refusal(f"--set {name}.{error.field}", error) from error
        if BareHistory not in checker.accepts:
            raise UsageError(f"--checker {name}: this checker needs a whole run, not only a history")
        return checker

    return tuple(map(make, names)), tuple(map(make, others))


def refuse_unknown_level(name: str | None, checkers: Checkers) -> None:
    """Raise UsageError if none of the checkers knows this consistency model."""
    known = dict.fromkeys(level for each in checkers for level in each.levels)
    if name is not None and name not in known:
        listing = ", ".join(known) or "none by these checkers"
        raise UsageError(
            f"--consistency: there is no model {name!r}; allowed: {listing}{suggest(name, known)}"
        )


def _check(checker: Checker[Any], evidence: Evidence) -> CheckResult:
    """Run a checker, and weaken a verdict that the evidence does not support."""
    from harness.judge import grounds  # loads numpy

    def check(part: Evidence) -> CheckResult:
        result = checker.check(part)
        if not isinstance(result, CheckResult):
            raise TypeError(
                f"{checker.name} returned {result!r:.100}; expected a harness.api.checker.CheckResult"
            )
        if not type(checker).__module__.startswith("checkers."):
            folding.refuse_malformed(result)
        return result

    if isinstance(evidence, RecordedRun):
        with blaming_damage(evidence):
            return undeclared.judged(check, evidence)
    if checker.descriptive:
        return grounds.unless_unacknowledged(check(evidence), evidence)
    return grounds.judged(check, evidence, checker.knows(evidence))


def _check_run(asked: Asked, run: RecordedRun, *, chosen: bool) -> CheckResult:
    try:
        checker = assembly.checker(asked)
        evidence = run if RecordedRun in checker.accepts else _bare(run)
        if (chosen and evidence is run) or _fits(checker, evidence):
            return _check(checker, evidence)
    except SettingError as error:
        raise UsageError(f"{error.field}: {error}") from error
    return not_judged(checker.name, f"it is not for these operations: {_operations(run)}")


def _bare(run: RecordedRun) -> BareHistory:
    request = Request(time_limit_s=run.limits.time_limit_s, memory_limit_mb=run.limits.memory_limit_mb)
    return BareHistory(run.history, _remaining(request, time.monotonic()))


@cache
def _built_in() -> Checkers:
    """Return Acked's own checkers of runs, in the order of their results."""
    ours = (name for name in plugins.installed(GROUP) if name not in third_party())
    names = (name for name in ours if RecordedRun in plugins.load(Checker, name).accepts)
    of_runs = (assembly.checker(Asked(name=name)) for name in names)
    return sorted(of_runs, key=lambda checker: checker.position)


def _is_of_a_run(evidence: BareHistory) -> bool:
    """Return whether one of Acked's runs recorded the history. It may have been exported since."""
    history = evidence.history
    by_harness = bool((history.process < 0).any())  # the harness's own clients have negative numbers
    return by_harness and (history.origin is not None or bool(history.called("peek").any()))


def _choose(available: Checkers, evidence: BareHistory) -> Checkers:
    """Return the checkers that fit. Prefer those that know every operation."""
    fitting = [each for each in available if not each.descriptive and _fits(each, evidence)]
    return [each for each in fitting if _knows_all(each, evidence)] or fitting


def _fits(checker: Checker[Any], evidence: Evidence) -> bool:
    try:
        return checker.fits(evidence)
    except Exception:
        return True  # run the checker, so that the user sees how it fails


def _knows_all(checker: Checker[Any], evidence: BareHistory) -> bool:
    from harness.judge import grounds  # loads numpy

    try:
        return not grounds.unknown(evidence.history, checker.knows(evidence))
    except Exception:
        return True  # run the checker, so that the user sees how it fails


def _remaining(request: Request, began: float) -> Request:
    """Return the request with the time and the memory that are left."""
    if request.time_limit_s is not None:
        request = replace(request, time_limit_s=max(0.0, request.time_limit_s - (time.monotonic() - began)))
    if request.memory_limit_mb is not None:
        request = replace(request, memory_limit_mb=max(1, request.memory_limit_mb - memory.used_mb()))
    return request


def _operations(evidence: Evidence) -> str:
    return ", ".join(sorted(evidence.history.names)) or "none"


def _refusal(option: str, error: SettingError) -> UsageError:
    allowed = f"; allowed: {', '.join(error.allowed)}" if error.allowed else ""
    return UsageError(f"{option}: {error}{allowed}")
