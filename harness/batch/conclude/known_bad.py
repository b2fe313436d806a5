"""Checks that the known-bad configurations of a batch lost writes, and reports their results.

A known-bad configuration is expected to lose writes in a particular fault scenario. If it loses none, the faults
were too weak to test the other modes, or Acked is unable to notice a loss. A write that is lost only in the final
power cut says nothing about those faults, and does not count.

A run cannot know this by itself, so its own verdict remains `passed`, and `acked check` confirms that verdict.
The run is only marked as `ineffective`, which makes its test case inconclusive.

Most known-bad configurations are modes that permit the loss, and are ordinary test cases. One with a `defect` has
a planted bug instead, and must also fail. Its runs are planned and concluded like those of a test case in the
group `WITH_DEFECT`, but the result of the batch lists it only in `known_bad`.
"""

from collections.abc import Hashable, Iterator, Sequence

from msgspec.structs import replace

from harness.batch.record.records import Batch, Ineffective, JournalEntry, by_test_case
from harness.record.batch_result import KnownBadResult, Omission, TestCaseResult
from harness.report import overview
from harness.scenario.builtin.fault_scenarios import BUILT_IN
from harness.verdict import Verdict

WITH_DEFECT = "with a defect"


def missed_loss(run: JournalEntry) -> bool:
    """Return whether a run of a known-bad configuration passed without losing a write."""
    return bool(run.known_bad_for) and run.summary.verdict is Verdict.PASSED and not run.summary.lost_in_steps


def mark_ineffective(batch: Batch) -> Batch:
    """Mark two kinds of passing runs as ineffective.

    - A run of a known-bad configuration that lost no write.
    - The runs of the same fault scenario in every mode, if no run of a known-bad mode lost a write.
    """
    known_bad_runs = [
        run for run in batch.runs if run.known_bad_for and run.summary.applies and not run.defect
    ]
    cases_with_loss = {run.test_case for run in known_bad_runs if run.summary.lost_in_steps}
    finished = [run for run in known_bad_runs if not run.summary.interrupted]
    lossless_by_scenario = {
        _scenario_key(run): run for run in finished if run.test_case not in cases_with_loss
    }
    runs = []
    for run in batch.runs:
        lossless_run = run if missed_loss(run) else lossless_by_scenario.get(_scenario_key(run))
        if lossless_run and run.summary.verdict is Verdict.PASSED:
            runs.append(replace(run, ineffective=_explain(lossless_run)))
        else:
            runs.append(run)
    return replace(batch, runs=tuple(runs))


def results(batch: Batch, test_cases: Sequence[TestCaseResult]) -> list[KnownBadResult]:
    """Return the result of each known-bad configuration and of each planted bug. The planted bugs come first."""
    runs = by_test_case(batch.runs)
    has_several_backends = len({run.summary.backend for run in batch.runs if not run.protocol}) > 1
    described = []
    for case in test_cases:
        if case.group == WITH_DEFECT or any(
            run.known_bad_for or run.expects_violation for run in runs[case.name]
        ):
            result = _result(case, runs[case.name])
            if has_several_backends and case.example:
                result = replace(result, what=f"{result.what} on {case.example.backend}")
            described.append(result)
    return sorted(described, key=lambda result: (not result.has_defect, result.name))


def gaps(batch: Batch, test_cases: Sequence[TestCaseResult]) -> Iterator[str]:
    """Yield a gap for each configuration with a defect that was not caught, unless it need not run here."""
    runs = by_test_case(batch.runs)
    for case in test_cases:
        may_be_left_out = not case.counts or (
            case.omission is Omission.SKIPPED and batch.record.allow_skipped
        )
        if case.group == WITH_DEFECT and not may_be_left_out:
            result = _result(case, runs[case.name])
            if not result.caught:
                yield f"{result.what} must fail, but was {result.outcome}"


def _result(test_case: TestCaseResult, runs: Sequence[JournalEntry]) -> KnownBadResult:
    result = KnownBadResult(
        name=test_case.name,
        what=_describe(test_case, runs),
        caught=None,
        outcome="not checked",
        directory=test_case.example.directory if test_case.example else None,
        has_defect=test_case.group == WITH_DEFECT or any(run.expects_violation for run in runs),
    )
    caught_runs = [run for run in runs if _is_caught(run)]
    if caught_runs and any(map(missed_loss, runs)):
        return replace(result, caught=False, outcome=f"caught in only {len(caught_runs)} of {len(runs)} runs")
    if caught_runs:
        example = max(caught_runs, key=_rank_as_example).summary
        outcome = "caught on retry" if example.first_attempt else "caught"
        lost = example.lost_in_steps or 0
        return replace(result, caught=True, outcome=outcome, lost=lost, directory=example.directory)
    if not test_case.state.ran:
        return replace(result, outcome=test_case.state.outcome, why=test_case.headline)
    if any(run.summary.verdict is Verdict.PASSED for run in runs):
        return replace(result, caught=False, outcome="not caught")
    return replace(result, why=overview.headline(runs[0].summary))


def _is_caught(run: JournalEntry) -> bool:
    """A known-bad configuration must lose writes, and a system with a planted bug must fail."""
    summary = run.summary
    if run.known_bad_for and not summary.lost_in_steps:
        return False
    return summary.verdict is Verdict.FAILED or not run.expects_violation


def _rank_as_example(run: JournalEntry) -> tuple[bool, int, str]:
    return run.summary.directory is not None, run.summary.lost_in_steps or 0, run.summary.name


def _describe(test_case: TestCaseResult, runs: Sequence[JournalEntry]) -> str:
    if not runs:
        return f"the configuration {test_case.name}"
    run = runs[0]
    if run.known_bad_for and not run.defect:
        scenario = BUILT_IN.get(run.known_bad_for)
        faults = f"when {scenario.what}" if scenario else f"in {run.known_bad_for}"
        return f"the mode {run.summary.mode} {faults}"
    return run.defect or f"the planted bug {run.planned_as.scenario if run.planned_as else test_case.name}"


def _scenario_key(run: JournalEntry) -> Hashable:
    """Return a value that is equal for the runs of one fault scenario that differ only in their mode and seed."""
    if planned := run.planned_as:
        return planned.scenario, planned.system, planned.backend
    return run.summary.fault, run.summary.backend


def _explain(lossless_run: JournalEntry) -> Ineffective:
    scenario = lossless_run.known_bad_for
    summary = lossless_run.summary
    return Ineffective(
        headline=f"the known-bad configuration for {scenario} lost no writes on the {summary.backend} backend",
        why=f"{summary.mode} must lose writes in {scenario}, but {lossless_run.test_case} showed no loss. "
        "This fault scenario may therefore have been ineffective.",
    )
