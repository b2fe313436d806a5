"""Attaches the advice on a server configuration to `acked verify`.

If runs lose writes, Acked proposes a fix (see `explanation`). A *trial* then repeats a test case with that fix.

`acked verify` calls the methods of `Advice` in this order. `plan` notes which runs use the configuration, `end`
collects the results, `follow_up` plans the trials, and `add_to` writes the advice into the report.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from harness.batch.conclude import conclusion
from harness.batch.plan.suite import Purpose
from harness.features.advice.explanation import FIX, Explainer, accept_omissions, apply_fix
from harness.record.batch_result import Section, TestCaseResult
from harness.record.summary import RunSummary
from harness.scenario.builtin import planning, timeouts
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.builtin.planning import Runnable
from harness.scenario.builtin.probe import PROBE
from harness.scenario.scenario import Scenario
from harness.scenario.yaml_document import ScenarioError
from harness.verify.losses import count_losses, describe_outcomes
from harness.verify.outcome import worst_results
from harness.verify.selection import Selection
from harness.verify.verify_part import Draft, VerifyPart
from harness.verify.verify_run import RunOutline, VerifyRun

_AFTER_MERGE = (
    "Each shard's own report explains the losses of its test cases, and suggests a fix for them. "
    "To get one fix for all of them, repeat the failed scenarios without --shard."
)


class Advice(VerifyPart):
    """Explains the results of the first cluster that has a configuration from the user, and tests the fix."""

    def __init__(self) -> None:
        self._explainer: Explainer | None = None
        """Set by `plan`, unless no scenario has a configuration."""
        self._results: dict[str, RunSummary] = {}
        """The results of the finished runs, including the trials, by name."""
        self._trials: list[VerifyRun] = []

    def plan(self, runs: Sequence[VerifyRun], selection: Selection) -> Sequence[VerifyRun]:
        # The configuration can be that of the matrix, or else that of a scenario file.
        configured = [scenario for scenario in selection.base_scenarios.values() if scenario.config]
        self._matrix_is_configured = bool(configured)
        configured += (run.scenario for run in runs if run.scenario.config and run.scenario.config.answers)
        if not configured:
            return runs
        self._configured_scenario = configured[0]
        self._explainer = Explainer(self._configured_scenario)
        self._plan = selection.plan
        explained = (run for run in runs if run.fault or self._explainer.can_explain(run.scenario))
        # Only these test cases are explained, and can get a trial. Another feature may divide them into runs.
        self._fault_descriptions = {run.test_case: _describe_faults(run) for run in explained}
        return runs

    def end(self, run: RunSummary) -> RunSummary:
        self._results[run.name] = run
        return run

    def follow_up(self, runs: Sequence[VerifyRun]) -> Sequence[VerifyRun]:
        if self._explainer:
            self._trials = list(self._plan_trials(self._explainer, runs))
        return self._trials

    def add_to(self, draft: Draft) -> Draft:
        result = draft.result
        if draft.batch.record.shards:  # this is `acked merge`, which has not called `plan`
            sections = (*result.sections, Section("Your configuration", (_AFTER_MERGE,)))
            return replace(draft, result=replace(result, sections=sections))
        if not self._explainer:
            return draft
        named_by_test_case = (
            replace(run, summary=replace(run.summary, name=run.test_case)) for run in draft.batch.runs
        )
        worst = worst_results(run for run in named_by_test_case if run.shows_risk)
        explained = [worst[name] for name in self._fault_descriptions if name in worst]
        trials = [self._results[run.name] for run in self._trials if run.name in self._results]
        result = replace(
            result,
            configuration=self._explainer.answer(
                explained, self._results, self._fault_descriptions, draft.batch.directory
            ),
            probes=(*result.probes, *conclusion.probes(trials, " with the fix")),
        )
        # In the headline, one phrase stands for all fault scenarios.
        phrases = []
        matrix_runs = [run for run in draft.tests if run.is_fault_scenario and self._matrix_is_configured]
        if matrix_runs:
            phrases.append(_describe_configuration(self._configured_scenario, matrix_runs, result.test_cases))
        if not matrix_runs or len(matrix_runs) < len(result.test_cases):
            phrases += draft.phrases
        return replace(draft, result=result, phrases=phrases)

    def _plan_trials(self, explainer: Explainer, runs: Sequence[VerifyRun]) -> Iterator[VerifyRun]:
        """Yield runs that repeat the probe, and each test case that has a fix, with all those fixes applied."""
        fixable_runs = [
            run
            for run in runs
            if run.test_case in self._fault_descriptions and explainer.fix([self._results[run.name]])
        ]
        if not fixable_runs:
            return
        fix = explainer.fix([self._results[run.name] for run in fixable_runs])
        try:
            fixed_scenario = apply_fix(self._configured_scenario, fix)
        except ScenarioError:
            return
        one_per_test_case = {run.test_case: run for run in fixable_runs}.values()
        for run in runs:
            # A scenario file, and one of several runs of a test case, cannot be planned again.
            is_share = run.scenario.crash_point_share or run.scenario.combinations_s
            if run in one_per_test_case and (not run.fault or is_share):
                yield _plan_trial(run, apply_fix(run.scenario, fix))
            elif run in one_per_test_case or run.fault == PROBE:
                # The duration of a fault depends on the server's timeouts, and a fix may remove a timeout. Keep
                # the original duration, so that the run cannot pass merely because the fault is shorter.
                scenario_id = FaultScenarioId(str(run.fault), run.variant)
                original_timeout_s = timeouts.longest_s(run.scenario)
                # If the run failed before the final power cut, the fix does not address what that cut would lose.
                was_cut = bool(self._results[run.name].state.final_cut_ns)
                planned = planning.plan_test_case(
                    replace(fixed_scenario, final_power_cut=was_cut),
                    scenario_id,
                    self._plan.seed,
                    least_timeout_s=self._plan.least_timeout_s,
                    outlast_s=original_timeout_s,
                )
                if isinstance(planned, Runnable):
                    yield _plan_trial(run, planned.scenario)


def _describe_faults(run: VerifyRun) -> str:
    if not run.fault:
        return "the faults of the scenario file"
    return FaultScenarioId(run.fault, run.variant).fault_scenario(run.scenario.system).what or run.title


def _plan_trial(planned: VerifyRun, scenario: Scenario) -> VerifyRun:
    """Return a run that repeats a test case with the fixed `scenario`. It does not affect the overall verdict."""
    name = FIX + planned.test_case
    scenario = replace(scenario, name=name, backend=planned.scenario.backend, expect=planned.scenario.expect)
    trial = replace(
        planned, name=name, test_case=name, scenario=accept_omissions(scenario), purpose=Purpose.AUXILIARY
    )
    return replace(trial, announcement=f"testing the suggested fix in {planned.fault or planned.name}")


def _describe_configuration(
    configured: Scenario, planned: Sequence[RunOutline], test_cases: Sequence[TestCaseResult]
) -> str:
    """Return the one-line summary of the fault scenarios in `planned`, for the configuration of a scenario."""
    files = configured.config.label if configured.config else ""
    examples = (test_case.example for test_case in test_cases)
    versions = (f"{run.system} {run.version}" for run in examples if run and run.fault and run.version)
    system = next(versions, configured.system)
    if all(run.fault == PROBE for run in planned):
        return f"{system} with {files}: {'; '.join(count_losses(planned, test_cases))}"
    return f"{system} with {files} {describe_outcomes(planned, test_cases, counted=True)}"
