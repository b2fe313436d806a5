"""Gives each test case of a batch its state, and chooses the run that represents it."""

from collections.abc import Sequence
from typing import Protocol

from msgspec.structs import replace

from harness.analysis import problems
from harness.batch.conclude import mode_names
from harness.batch.record.known_findings import KnownFinding
from harness.batch.record.records import (
    Batch,
    JournalEntry,
    by_test_case,
    causes_except_known,
    count_distinct,
    findings_in,
    has_unknown_problem,
    known_finding_for,
    problems_in,
    state_of,
)
from harness.batch.record.test_case import Concluded, TestCase
from harness.record.batch_result import Omission, TestCaseResult, TestCaseState, Totals
from harness.record.result import first_cause_title
from harness.record.summary import RunSummary
from harness.scenario.builtin.latency import LATENCY
from harness.text import plural
from harness.verdict import Verdict


class EarlierRuns(Protocol):
    """What a `NightlyHistory` knows about a test case that did not run. That class depends on this module."""

    def may_wait(self, test_case: str) -> bool:
        """Return whether the test case may be deferred."""

    def describe_last_run(self, test_case: str) -> str:
        """Say when the test case last ran."""


def conclude_test_cases(batch: Batch, history: EarlierRuns | None) -> Concluded:
    """Return the result of each test case. It passes only if all its planned runs have finished."""
    record = batch.record
    runs = by_test_case(batch.runs)
    columns = mode_names.columns(record.test_cases, batch.runs)
    results = {}
    for test_case in record.test_cases:
        own_runs = runs[test_case.name]
        planned_count = record.scope.run_counts.get(test_case.name, 1)
        if not (planned_count or own_runs):
            continue
        result = conclude_test_case(test_case, own_runs, record.known)
        finished_count = count_distinct(own_runs)
        if finished_count < planned_count and result.state.verdict is Verdict.PASSED:
            headline = f"only {finished_count} of {plural(planned_count, 'run')} finished"
            result = replace(
                result, state=TestCaseState.NOT_RUN, omission=Omission.UNFINISHED, headline=headline, why=""
            )
        results[test_case] = replace(result, column=columns.get(test_case.name, ""))
    return results | _deferred(results, history) if history else results


def _deferred(results: Concluded, history: EarlierRuns) -> dict[TestCase, TestCaseResult]:
    """Mark a test case as WAITING if its plan entry sets `rotate` and other test cases ran instead."""
    active_rotations = {case.rotation for case, result in results.items() if result.state.ran} - {None}
    deferred = {}
    for case, result in results.items():
        if not result.runs and case.rotation in active_rotations and history.may_wait(case.name):
            headline = f"the test case {history.describe_last_run(case.name)}"
            deferred[case] = replace(result, state=TestCaseState.WAITING, omission=None, headline=headline)
    return deferred


def conclude_test_case(
    test_case: TestCase, runs: Sequence[JournalEntry], known: Sequence[KnownFinding] = ()
) -> TestCaseResult:
    """Combine the runs of a test case into one result.

    The state is the most severe one among the runs (see `state_of`). One run in that state is the example.
    """
    state = state_of(runs, known)
    without_runs = TestCaseResult(
        name=test_case.name,
        title=test_case.title,
        group=test_case.group,
        row=test_case.row,
        is_generated=test_case.kind.is_generated,
        state=state,
        omission=Omission.UNFINISHED,
        headline="no run of this test case finished",
    )
    if not runs:
        return without_runs
    runs_in_state = [run for run in runs if state_of([run], known) is state]
    example_run = _choose_example(runs_in_state, state, known)
    example = hide_known(example_run, known)
    headline = example.brief_headline
    why = example.why
    if state is TestCaseState.KNOWN:
        entries = (known_finding_for(example_run, cause.key, known) for cause in findings_in(example_run))
        why = "; ".join(
            dict.fromkeys(f"known as {entry.issue}: {entry.reason}" for entry in entries if entry)
        )
    elif example_run.ineffective:
        headline = example_run.ineffective.headline
        why = example_run.ineffective.why
    elif example_run.kind.has_planted_bug and example.verdict is not Verdict.ERROR and not example.skipped:
        not_found = f"not found in {plural(len(runs), 'run')}"
        why = ""
        headline = f"the planted bug was found: {headline}" if state is TestCaseState.PASSING else not_found
    return replace(
        without_runs,
        omission=_omission(runs_in_state) if state is TestCaseState.NOT_RUN else None,
        headline=headline,
        why=why,
        runs=len(runs),
        alike=len(runs_in_state),
        seconds=round(sum(run.seconds for run in runs), 1),
        totals=Totals.of([run.summary for run in runs]),
        example=example,
    )


def _choose_example(
    runs: Sequence[JournalEntry], state: TestCaseState, known: Sequence[KnownFinding]
) -> JournalEntry:
    """Return the run that represents `runs`, which all have this state.

    Unless they fail, a run with a problem that is not known is preferred. Otherwise the run with the most
    permitted losses is chosen. In both cases, a run that still has its directory wins a tie.
    Among those, it is one whose latencies were disturbed least.
    """
    runs = sorted(runs, key=lambda run: run.summary.name)  # the order in which the runs ended must not matter
    with_problem = [run for run in runs if problems_in(run) and has_unknown_problem(run, known)]
    if with_problem and state is not TestCaseState.FAILING:
        return min(with_problem, key=lambda run: run.summary.directory is None)
    return min(
        runs,
        key=lambda run: (-(run.summary.permitted or 0), run.summary.directory is None, _disturbances(run)),
    )


def _disturbances(run: JournalEntry) -> int:
    """Count them only for the measurement of the latency, so that the load of the host decides nothing else."""
    stretches = run.summary.timing.stretches if run.test_case.row == LATENCY else ()
    return sum(len(stretch.disturbances) for stretch in stretches)


def _omission(skipped_runs: Sequence[JournalEntry]) -> Omission:
    if any(run.summary.interrupted for run in skipped_runs):
        return Omission.UNFINISHED
    is_unsupported = all(run.summary.unsupported and not run.test_case.is_named for run in skipped_runs)
    return Omission.UNSUPPORTED if is_unsupported else Omission.SKIPPED


def hide_known(run: JournalEntry, known: Sequence[KnownFinding]) -> RunSummary:
    """Return the summary of a run. If the run has both known findings and other problems, omit the known ones."""
    summary = run.summary
    other_causes = causes_except_known(run, known)
    other_verdict = state_of([run], known).verdict
    if other_verdict is Verdict.PASSED or len(other_causes) == len(problems.all_causes(summary)):
        return summary
    causes = tuple(cause for cause in other_causes if cause in summary.causes)
    return replace(
        summary, verdict=other_verdict, headline=first_cause_title(other_verdict, other_causes), causes=causes
    )
