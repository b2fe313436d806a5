"""Writes the short texts on the totals, the omissions and the confidence of a batch, and groups its test cases.

A *batch* is a set of runs with one combined verdict. It groups its runs into *test cases*, each with a `state` and
one representative run, `example`. A state `counts` if it affects the verdict, which deferred and inapplicable test
cases do not. A *finding* is a violation that one or more runs showed. The `causes` of a run are the root causes of
what its checkers reported. A cause with the verdict `passed` is a permitted loss.

`looked_for` is the number of acknowledged writes that the final reads covered. Each `lost` write is `permitted` by
the mode, `forbidden`, or else inconclusive.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.api.losses import describe_permission, with_restores
from harness.record.batch_result import (
    BatchResult,
    Omission,
    TestCaseResult,
    TestCaseState,
)
from harness.record.line_patterns import pattern_of
from harness.record.result import RootCause
from harness.record.summary import Confidence, RunSummary
from harness.report import next_steps
from harness.report.document import plain
from harness.text import brief, by_reason, first_few, listed, lost_of, plural, share_of, upper_first
from harness.verdict import Verdict

LONG_WAIT_S = 8.0
"""The report of a batch of runs mentions a blocked primary only if it was blocked for at least this long."""


def examples(test_cases: Sequence[TestCaseResult]) -> list[RunSummary]:
    """Return each test case's representative run, if it has one, renamed after the test case."""
    return [replace(case.example, name=case.name) for case in test_cases if case.example]


def describe_totals(result: BatchResult) -> str:
    """Return sentences with the totals of all runs, or "" if no write was checked."""
    totals = result.totals
    over = f" over {plural(totals.failovers, 'failover')}" if totals.failovers else ""
    sentences = []
    if qualified := describe_violation_without_loss(result):
        sentences.append(qualified)
    elif totals.looked_for:
        lost = f"{lost_of(totals.lost, totals.looked_for)}{over}{loss_statuses(result)}."
        sentences.append(after_restores(lost, result))
    if totals.deletes:
        sentences.append(f"The writes include {plural(totals.deletes, 'delete')}.")
    if totals.lost_in_final_cut:
        sentences.append(f"The final power cuts caused {totals.lost_in_final_cut:,} of the losses.")
    return " ".join(sentences)


def after_restores(sentence: str, result: BatchResult) -> str:
    """Begin a sentence about the lost writes with the result of the restores, which the totals do not include."""
    restores = result.totals.restores
    if not (restores and sentence):
        return sentence
    return upper_first(with_restores(sentence[0].lower() + sentence[1:], restores))


def describe_violation_without_loss(result: BatchResult) -> str:
    """Return a sentence for a batch in which no write counts as lost although a node had wrong data, or "".

    A write counts as lost only if the final state lacks it, and that state is read from the primary.
    """
    is_restore_incomplete = any(restore.missing for restore in result.totals.restores)
    if result.totals.lost or is_restore_incomplete or not result.totals.looked_for:
        return ""
    runs = examples([case for case in result.test_cases if case.state is TestCaseState.FAILING])
    violations = (cause for run in runs for cause in run.causes if cause.verdict is Verdict.FAILED)
    if (cause := next(filter(_concerns_data, violations), None)) is None:
        return ""
    writes = plural(result.totals.looked_for, "acknowledged write")
    return f"The cluster as a whole kept its {writes}, but {brief(cause.title)}."


def _concerns_data(cause: RootCause) -> bool:
    return cause.wrong_data or bool(cause.lost) or cause.checker == "convergence"


def limits_of_totals(result: BatchResult) -> Iterator[str]:
    """Yield a sentence for each kind of write that the totals do not cover."""
    totals = result.totals
    if (unchecked := totals.acknowledged - totals.looked_for) > 0:
        yield f"Acked did not check {share_of(unchecked, totals.acknowledged, 'acknowledged write')}."
        failed = (run for run in examples(result.test_cases) if run.verdict is Verdict.FAILED)
        if names := [run.name for run in failed if run.looked_for < run.acknowledged]:
            yield f"Unchecked writes may have been lost in {first_few(names)}."
    if totals.acknowledged and not totals.deletes:
        yield "No delete was tested."
    if totals.lost_before_retry:
        yield f"Retried runs also lost {plural(totals.lost_before_retry, 'write')} at first."


def describe_quick_run(result: BatchResult) -> str:
    """Return what a quick run left out, or "" for any other run. `complete_command` must follow this text."""
    if (quick_run := result.quick_run) is None:
        return ""
    advice = "run:" if quick_run.complete_command else "repeat the shards with --no-quick instead."
    return f"This quick run left out {listed(quick_run.left_out)}. For the complete matrix, {advice}"


def loss_statuses(result: BatchResult) -> str:
    """Return a suffix such as " (3 permitted, 1 forbidden)", or "" if the losses need no breakdown."""
    totals = result.totals
    if totals.lost in (0, totals.forbidden):
        return ""
    if totals.lost == totals.permitted:
        # A scenario may fail because it expects no loss, although the mode permits the loss.
        return f" (all {describe_permission(totals.assumed)})" if result.verdict is Verdict.PASSED else ""
    counts = {
        describe_permission(totals.assumed): totals.permitted,
        "forbidden": totals.forbidden,
        "inconclusive": totals.lost - totals.permitted - totals.forbidden,
    }
    return f" ({', '.join(f'{count:,} {status}' for status, count in counts.items() if count)})"


def needing_attention(result: BatchResult) -> list[list[TestCaseResult]]:
    """Group the test cases by their problem. Omit those that passed, cannot count, or have a finding."""
    explained = {name for finding in result.findings for name in finding.test_cases}
    groups: dict[tuple[TestCaseState, tuple[str, ...]], list[TestCaseResult]] = {}
    for test_case in sorted(result.test_cases, key=lambda test_case: test_case.state.rank()):
        quiet = test_case.state in (TestCaseState.PASSING, TestCaseState.KNOWN) or not test_case.counts
        if not quiet and not (test_case.state is TestCaseState.FAILING and test_case.name in explained):
            groups.setdefault((test_case.state, _identify_problem(test_case)), []).append(test_case)
    return list(groups.values())


def _identify_problem(test_case: TestCaseResult) -> tuple[str, ...]:
    """Return a value that is equal for test cases with the same problem, even on other nodes or at other times."""
    if test_case.state is TestCaseState.FLAKY:
        return (test_case.name,)
    causes = test_case.example.causes if test_case.example else ()
    if test_case.state is not TestCaseState.INCONCLUSIVE or not causes:
        return (test_case.headline,)
    errors = [quote.text for quote in causes[0].logged[:1]]
    parts = (*test_case.headline.split(": "), *errors)
    return (causes[0].key, *map(pattern_of, parts))


def inapplicable(result: BatchResult) -> tuple[str, ...]:
    """Name every test case that does not apply, with its reason."""
    reasons = {
        case.name: case.headline for case in result.test_cases if case.state is TestCaseState.INAPPLICABLE
    }
    return by_reason(reasons)


def unsupported(result: BatchResult) -> tuple[str, ...]:
    """Name every test case that the backend or the adapter can never run."""
    test_cases = [case for case in result.test_cases if case.omission is Omission.UNSUPPORTED]
    supported_rows = {case.row for case in result.test_cases if case.counts}
    # A scenario that ran in no mode is named once, instead of once for each mode.
    reasons = {
        case.row if case.row and case.row not in supported_rows else case.name: case.headline
        for case in test_cases
    }
    return by_reason(reasons)


def waits(result: BatchResult) -> list[str]:
    """Say how long Acked waited for each blocked primary."""
    return [
        f"{run.name}: {fact.text}"
        for run in examples(result.test_cases)
        for fact in run.preconditions
        if (fact.gave_up_s or fact.waited_s or 0) >= LONG_WAIT_S
    ]


def confidence(result: BatchResult) -> Iterator[str]:
    """Yield the statistical confidence for each mode."""
    shared = _shared_weaknesses(result.comparison.confidence)
    for name, estimate in result.comparison.confidence.items():
        own_weaknesses = (weakness for weakness in estimate.weaknesses if weakness not in shared)
        yield " ".join((f"{name}: {estimate.sentence or estimate.tally}.", *own_weaknesses))
    if shared:
        yield " ".join(("For all estimates:", *shared))


def _shared_weaknesses(by_mode: Mapping[str, Confidence]) -> list[str]:
    """Return the caveats that apply to the estimates of all modes, so that a report can list them only once."""
    lists = [estimate.weaknesses for estimate in by_mode.values()]
    return [item for item in lists[0] if all(item in other for other in lists)] if len(lists) > 1 else []


def explanation(cause: RootCause) -> Iterator[str]:
    """Yield the timed events that led to a violation, followed by its consequences."""
    for line in cause.lines:
        yield brief(line.text) if line.at_ns is None else f"{line.at_ns / 1e9:.3f} s: {brief(line.text)}"
    yield from (f"as a result, {brief(consequence)}" for consequence in cause.consequences)
    yield from map(str, cause.logged)
    yield from (plain(field.text) for field in next_steps.of_resemblances([cause]))


def logged(run: RunSummary, key: str | None = None) -> list[str]:
    """Return what the nodes logged near the cause `key`. The default is the first loss that is not permitted."""
    for cause in run.causes:
        if cause.logged and cause.verdict is not Verdict.PASSED and key in (None, cause.key):
            return list(map(str, cause.logged))
    return []
