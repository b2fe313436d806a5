"""Plans the runs of `acked verify`. The module `outcome` combines their results.

Most runs belong to the matrix, which tests each replication mode in each fault scenario. Other runs execute
example scenarios or the user's scenario files, or are *searches* by the system's protocol simulator.

`Verification` plans all runs in its constructor. Its base class, `ListedRuns`, keeps them in `runs`. The runner
calls `next` to get a run, `take` with each result, and `conclude` at the end.

`VerifyRun.fault` names a run's fault scenario, and is None outside the matrix. The *probe* is the scenario that
measures which copies of a write an acknowledgement waits for. A *trial* repeats a test case with the suggested fix
for the user's configuration.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from harness import plugins
from harness.api.backend import Backend
from harness.api.contract import Mode
from harness.api.system import System
from harness.batch import conclusion
from harness.batch.concurrency import Concurrency
from harness.batch.records import Batch, JournalEntry
from harness.batch.suite import ListedRuns, PlannedRun
from harness.errors import AckedError, UsageError
from harness.masking import Mask
from harness.record.batch_result import ConfigAnswer, Section
from harness.record.summary import RunSummary
from harness.report import overview
from harness.scenario import assembly, scenario_file
from harness.scenario.builtin import examples, fault_scenarios, matrix, planning, quick, timeouts
from harness.scenario.builtin.fault_scenarios import CRASH_POINTS
from harness.scenario.builtin.latency import LATENCY
from harness.scenario.builtin.matrix import FaultScenarioId, Plan
from harness.scenario.builtin.planning import Obstacle, Runnable
from harness.scenario.builtin.probe import PROBE
from harness.scenario.overrides import Override
from harness.scenario.scenario import Scenario
from harness.scenario.yaml_document import ScenarioError
from harness.verify import crash_point_runs, explanation
from harness.verify.explanation import Explainer
from harness.verify.failover_watch import FailoverWatch
from harness.verify.outcome import OwnResults, VerifyOutline, VerifyResult
from harness.verify.verify_run import VerifyRun

PlanSearches = Callable[[Plan, Mapping[Mode, Mapping[str, Any]]], Iterable[PlannedRun]]
"""Takes a plan and the system's settings in each mode, and returns the searches."""


class Verification(ListedRuns[VerifyRun]):
    """Supplies the runs for a plan, with the user's `changes` applied. Raises UsageError or PluginError.

    If `changes` includes a server configuration, Acked proposes a fix for any lost writes, and then repeats the
    affected scenarios with that fix. With `fail_fast`, the runs that are likeliest to fail soon start first.
    `jobs` is the number of concurrent runs, if the user has chosen it. The result of a quick run names
    `complete_command` as the way to run the complete matrix.
    """

    def __init__(
        self,
        plan: Plan,
        changes: Sequence[Override] = (),
        *,
        fail_fast: bool = False,
        jobs: int | None = None,
        complete_command: str = "",
        plan_searches: PlanSearches | None = None,
    ) -> None:
        self._jobs = jobs
        self._complete_command = complete_command
        self._explainer: Explainer | None = None
        self._ended: dict[str, RunSummary] = {}
        self._trials: ListedRuns[VerifyRun] | None = None
        """The runs that test the suggested fix. They are planned once all other runs have ended."""
        _require_plugins(plan)
        self._plan = plan
        self._changes = changes
        self._rejections: list[ScenarioError] = []
        """The errors of the scenarios that are invalid with the user's changes."""
        self._not_applicable: dict[str, str] = {}
        """The reason for each mode and each fault scenario that the cluster cannot run."""
        self._left_out: list[str] = []
        """What a quick run leaves out of the complete matrix."""
        base_runs = self._base_runs() if plan.has_fault_scenarios else {}
        scenario_ids = matrix.scenario_ids(replace(plan, modes=tuple(base_runs) or plan.modes))
        in_matrix = [
            run for base_run in base_runs.values() for run in self._test_cases(base_run, scenario_ids)
        ]
        test_cases = [
            *map(self._apply_changes, _scenario_file_runs(plan)),
            *in_matrix,
            *map(self._apply_changes, _examples(plan)),
        ]
        tests = [
            _on_backend(backend, test_case, plan) for test_case in test_cases for backend in plan.backends
        ]
        self._undivided_runs = tests
        configured = [run.scenario for run in tests if run.scenario.config and run.scenario.config.answers]
        if configured and not self._explainer:
            self._explainer = Explainer(configured[0])
        runs = self._divide_crash_points(tests)
        self._require_runs(runs, scenario_ids)
        if plan_searches:
            settings = {mode: run.scenario.settings for mode, run in base_runs.items() if not run.skipped}
            searches = plan_searches(plan, settings)
            runs = [*runs, *(VerifyRun(**asdict(search)) for search in searches)]
        super().__init__(runs, rank=VerifyRun.rank_for_failure if fail_fast else VerifyRun.rank_for_speed)
        self._first_stage = {run.name for run in runs if bool(run.protocol) is fail_fast}
        """The unfinished runs for which all others wait. The searches would slow real servers, so they run after
        the scenarios. With `fail_fast`, they run before them."""
        self._watch = FailoverWatch(tests)

    @property
    def scenarios(self) -> Sequence[Scenario]:
        """The scenarios that are executed. A shard that has only searches returns their labels."""
        return [run.scenario for run in self._scenario_runs() or self.runs]

    def only_scenario(self) -> Scenario:
        """Return the scenario of the only test case. Raises UsageError if there are more, or if it cannot run."""
        run, *others = self._undivided_runs
        if others:
            raise UsageError(
                f"--print needs one test case, but {1 + len(others)} are selected. "
                f"Give one --scenario and one --mode, such as --mode {others[-1].scenario.mode}."
            )
        if why := run.skipped or run.scenario.does_not_apply:
            raise UsageError(f"{run.name} cannot run: {why}")
        return run.scenario

    def next(self, left_s: float, busy: Collection[str]) -> VerifyRun | None:
        """Return the next planned run. After all planned runs have ended, return the runs that test the fix."""
        if self._explainer and not self._trials and len(self._ended) == len(self.runs):
            self._trials = ListedRuns(self._plan_trials(self._explainer))
        if self._trials:
            return self._trials.next(left_s, busy)
        run = super().next(left_s, busy)
        if run and run.scenario.crash_point_share:
            jobs = Concurrency(self._jobs).least(run.scenario)
            run = crash_point_runs.fit_to_budget(run, left_s, waiting=len(self._waiting), jobs=jobs)
        return self._watch.start(run) if run else None

    def may_start(self, run: VerifyRun) -> bool:
        """Return False while the run must wait for the first stage, or to see whether a deployment fails over."""
        has_turn = run.name in self._first_stage or not self._first_stage
        return has_turn and self._watch.may_start(run)

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Record the result of a finished run."""
        entry = replace(entry, summary=self._watch.end(entry.summary))
        self._ended[planned.name] = entry.summary
        self._first_stage.discard(planned.name)
        return super().take(planned, entry)

    def cancel(self, planned: PlannedRun) -> None:
        """Stop waiting for a run that cannot start."""
        self._first_stage.discard(planned.name)

    def keep_only(self, names: Collection[str]) -> None:
        """Leave out the other runs, which other shards perform."""
        super().keep_only(names)
        self._first_stage.intersection_update(names)
        kept = {run.fault or run.title for run in self.runs}
        self._plan = replace(self._plan, named=tuple(name for name in self._plan.named if name in kept))

    def outline(self) -> VerifyOutline:
        """Return what the result needs to know about the planned runs."""
        plan = self._plan
        offered = fault_scenarios.of_system(plan.system)
        runs = self._scenario_runs()
        planned = {run.fault for run in runs}
        only_measures = planned <= {PROBE, LATENCY}
        alone = all(run.scenario.nodes == 1 for run in runs)
        can_fail_over = assembly.has_primary(plan.system) and not alone
        needs_failover = can_fail_over and not (only_measures or _preconditions_suffice(plan))
        tested = {name: scenario for name, scenario in offered.items() if name in planned}
        return VerifyOutline(
            runs=tuple(run.outline(offered) for run in runs),
            planned=self.planned,
            seed=plan.seed,
            expect_no_loss=plan.expect_no_loss,
            named=plan.named,
            excluded=tuple(dict.fromkeys(plan.excluded)),
            needs_failover=needs_failover,
            no_failover_planned=dict(_modes_without_failover(runs)) if needs_failover else {},
            descriptions=conclusion.describe_scenarios(tested),
            notes=self._sections(alone=alone),
            left_out=tuple(self._left_out),
        )

    def shared_outline(self) -> VerifyOutline:
        """Return the outline for a shard's bundle, which does not explain the results of a configuration."""
        outline = Mask(*self.scenarios).record(self.outline())
        if not self._explainer:
            return outline
        advice = (
            "Each shard's own report explains the losses of its test cases, and suggests a fix for them. "
            "To get one fix for all of them, repeat the failed scenarios without --shard."
        )
        return replace(outline, notes=(*outline.notes, Section("Your configuration", (advice,))))

    def conclude(self, batch: Batch) -> VerifyResult:
        """Return the result of the outline, with the explanation of a configuration and the trials of its fix."""
        outline = self.outline()
        trials = self._trials.runs if self._trials else ()
        own = OwnResults(
            gaps=[self._watch.advice] if self._watch.advice else [],
            configured=next((run.scenario for run in self.runs if run.fault and run.scenario.config), None),
            configuration=self._explain(self._explainer, outline, batch) if self._explainer else None,
            trials=[self._ended[run.name] for run in trials if run.name in self._ended],
            complete_command=self._complete_command,
        )
        return outline.conclude(batch, own)

    def _scenario_runs(self) -> list[VerifyRun]:
        return [run for run in self.runs if not run.protocol]

    def _sections(self, *, alone: bool) -> tuple[Section, ...]:
        omitted = overview.by_reason(self._not_applicable)
        if omitted and alone and self._plan.by_default:
            omitted = (f"Acked left out {len(self._not_applicable)} scenarios that need more than one node.",)
        return (
            Section("Excluded with --exclude", tuple(dict.fromkeys(self._plan.excluded))),
            Section("Not applicable to this cluster", omitted),
        )

    def _explain(self, explainer: Explainer, outline: VerifyOutline, batch: Batch) -> ConfigAnswer:
        """Return which settings of the user's server configuration lose writes."""
        descriptions = {run.name: _describe_faults(run) for run in self._explained_runs(explainer)}
        telling = (run for run in conclusion.relate_runs(batch).runs if run.shows_risk)
        runs = [summary for run, summary in outline.done(telling) if run.name in descriptions]
        return explainer.answer(runs, self._ended, descriptions, batch.directory)

    def _explained_runs(self, explainer: Explainer) -> list[VerifyRun]:
        return [run for run in self.runs if run.fault or explainer.can_explain(run.scenario)]

    def _plan_trials(self, explainer: Explainer) -> Iterator[VerifyRun]:
        """Yield runs that repeat the probe, and each test case that has a fix, with all those fixes applied."""
        test_cases = [
            run for run in self._explained_runs(explainer) if explainer.fix([self._ended[run.name]])
        ]
        if not test_cases:
            return
        fix = explainer.fix([self._ended[run.name] for run in test_cases])
        fixed = explainer.apply_fix(fix)
        if not fixed:
            return
        for test_case in self.runs:
            if test_case in test_cases and not test_case.fault:
                yield explanation.plan_trial(test_case, explanation.apply_fix(test_case.scenario, fix))
            elif test_case in test_cases or test_case.fault == PROBE:
                # The duration of a fault depends on the server's timeouts, and a fix may remove a timeout. Keep
                # the original duration, so that the run cannot pass merely because the fault is shorter.
                scenario_id = FaultScenarioId(str(test_case.fault), test_case.variant)
                before_s = timeouts.longest_s(test_case.scenario)
                planned = planning.plan_test_case(fixed, scenario_id, self._plan.seed, outlast_s=before_s)
                if isinstance(planned, Runnable):
                    yield explanation.plan_trial(test_case, planned.scenario)

    def _divide_crash_points(self, tests: list[VerifyRun]) -> list[VerifyRun]:
        """Return the runs of the test cases. If the user has named `crash-points`, it has a run for each share."""
        if CRASH_POINTS not in self._plan.named:
            return tests
        has_own_limit = any(change.path[0] == "crash_points_s" for change in self._changes)
        return [run for test in tests for run in crash_point_runs.divide(test, keep_limit=has_own_limit)]

    def _require_runs(self, runs: Sequence[VerifyRun], scenario_ids: Sequence[FaultScenarioId]) -> None:
        """Raise UsageError if the cluster, its adapter or the user's changes rule out every run."""
        if not all(run.skipped for run in runs):
            return
        reasons = self._not_applicable | {str(run.fault): str(run.skipped) for run in runs if run.unsupported}
        lacking = any(scenario_id.name in reasons for scenario_id in scenario_ids)
        if self._rejections and not lacking:
            raise self._rejections[0]
        if all(run.unsupported for run in runs):
            raise UsageError("; ".join(f"{name} cannot run: {why}" for name, why in reasons.items()))

    def _base_runs(self) -> Mapping[Mode, VerifyRun]:
        """Return a run without faults for each mode to test."""
        plan = self._plan
        scenario_file.system_defaults(plan.system)  # a mistake in them must not look like an unsupported mode
        base_runs = {mode: base_run for mode in plan.modes or Mode if (base_run := self._base_run(mode))}
        if not plan.quick:
            return base_runs
        chosen = plan.modes or quick.modes(plan.system, tuple(base_runs), slow_backend=plan.slow_backend)
        tested = matrix.scenario_ids(replace(plan, modes=tuple(chosen)))
        base_scenarios = [base_run.scenario for base_run in base_runs.values() if not base_run.skipped]
        omitted = [
            scenario_id.name
            for scenario_id in matrix.scenario_ids(replace(plan, quick=False))
            if scenario_id not in tested
            and any(_applies(base_scenario, scenario_id) for base_scenario in base_scenarios)
        ]
        other_modes = [mode for mode in base_runs if mode not in chosen]
        self._left_out = quick.describe_omissions(plan.system, scenarios=omitted, modes=other_modes)
        return {mode: base_runs[mode] for mode in chosen}

    def _base_run(self, mode: Mode) -> VerifyRun | None:
        """Return a mode's run without faults. Return None if it is unsupported, unless the user selected it."""
        plan = self._plan
        fields = {
            "name": mode.value,
            "system": plan.system,
            "mode": mode.value,
            "nodes": plan.nodes,
            "backend": plan.backends[0],
        }
        try:
            return VerifyRun(name=mode, test_case=mode, scenario=plan.base_scenario(fields, self._changes))
        except ScenarioError as error:
            rejection = error
        self._rejections.append(rejection)
        if plan.modes or _is_valid(plan, fields):
            label = msgspec.convert(fields, Scenario)  # this scenario never runs
            return VerifyRun(name=mode, test_case=mode, scenario=label, skipped=str(rejection))
        # The mode is invalid even without the user's changes, so this cluster does not support it.
        if plan.nodes > 1:  # It is obvious that a single node has no replication modes.
            why_not = "; ".join(problem.message for problem in rejection.problems)
            # Without the mode's name, all modes that the system lacks share one line of the report.
            self._not_applicable[mode] = why_not.replace(f"no mode {mode}", "no such mode")
        return None

    def _test_cases(
        self, base_run: VerifyRun, scenario_ids: Sequence[FaultScenarioId]
    ) -> Iterator[VerifyRun]:
        """Yield the test cases of one mode."""
        plan = self._plan
        if base_run.scenario.config:
            self._explainer = Explainer(base_run.scenario)
        knows_mode = assembly.knows_mode(plan.system)
        for scenario_id in scenario_ids:
            name = f"{base_run.name}-{scenario_id.title}" if knows_mode else scenario_id.title
            test_case = replace(
                base_run,
                name=name,
                fault=scenario_id.name,
                variant=scenario_id.label,
                row=f"{scenario_id.name} ({scenario_id.label})" if scenario_id.label else scenario_id.name,
                column=base_run.scenario.mode_name,
                optional=plan.by_default,
            )
            if base_run.skipped:
                yield test_case
                continue
            planned = planning.plan_test_case(
                base_run.scenario, scenario_id, plan.seed, least_timeout_s=plan.least_timeout_s
            )
            if isinstance(planned, Runnable):
                yield replace(
                    test_case,
                    scenario=planned.scenario,
                    notes=planned.notes,
                    known_bad_for=planned.known_bad_for,
                )
            elif planned.obstacle is Obstacle.ADAPTER:
                yield replace(test_case, skipped=planned.reason, unsupported=True)
            elif planned.obstacle is Obstacle.RULED_OUT:
                seed = matrix.seed_of(plan.seed, scenario_id.title)
                label = replace(base_run.scenario, seed=seed, does_not_apply=planned.reason)
                yield replace(test_case, scenario=label)
            # No mode has this test case. A lack of elections is not a gap, so it is usually not mentioned.
            elif planned.obstacle is Obstacle.TOO_FEW_NODES or scenario_id.name in plan.named:
                self._not_applicable[scenario_id.name] = planned.reason

    def _apply_changes(self, run: VerifyRun) -> VerifyRun:
        """Apply the user's changes. If they make the scenario invalid, mark the run as skipped."""
        try:
            return replace(run, scenario=scenario_file.change(run.scenario, self._changes))
        except ScenarioError as error:
            self._rejections.append(error)
            return replace(run, skipped=str(error))


def _applies(base_scenario: Scenario, scenario_id: FaultScenarioId) -> bool:
    omitted = planning.why_omitted(base_scenario, scenario_id)
    return omitted is None or omitted.applies


def _describe_faults(run: VerifyRun) -> str:
    if not run.fault:
        return "the faults of the scenario file"
    return FaultScenarioId(run.fault, run.variant).fault_scenario(run.scenario.system).what or run.title


def _is_valid(plan: Plan, fields: Mapping[str, Any]) -> bool:
    try:
        plan.base_scenario(fields)
    except ScenarioError:
        return False
    return True


def _require_plugins(plan: Plan) -> None:
    named: list[tuple[str, type[plugins.Plugin], str]] = [
        ("backend", Backend, name) for name in plan.backends
    ]
    named.append(("system", System, plan.system))
    for option, base, name in named:
        try:
            plugins.load(base, name)
        except UsageError as error:
            raise UsageError(f"--{option} {name}: {error}") from error


def _scenario_file_runs(plan: Plan) -> Iterator[VerifyRun]:
    seen: set[str] = set()
    for scenario in plan.scenarios:
        if scenario.name in seen:
            raise UsageError(f"two scenarios are named {scenario.name}: rename one of them")
        seen.add(scenario.name)
        yield VerifyRun(name=scenario.name, test_case=scenario.name, scenario=scenario)


def _examples(plan: Plan) -> Iterator[VerifyRun]:
    own = plugins.load(System, plan.system).traits.examples
    if not plan.examples and not (plan.full and plan.by_default and own):
        return
    offered = examples.load(plan.system)
    matrix.refuse_unknown("scenario", plan.examples, tuple(example.name for example in offered))
    for example in offered:
        in_selected_mode = not plan.modes or example.mode in plan.modes
        selected = example.name in plan.examples if plan.examples else in_selected_mode
        if selected:
            scenario = replace(example, seed=matrix.seed_of(plan.seed, example.name), system=plan.system)
            if example.system != plan.system:
                scenario = replace(scenario, **scenario_file.system_defaults(plan.system))
            yield VerifyRun(
                name=example.name, test_case=example.name, scenario=scenario, optional=not plan.examples
            )


def _on_backend(backend: str, test_case: VerifyRun, plan: Plan) -> VerifyRun:
    name = test_case.name
    column = test_case.column
    if len(plan.backends) > 1:
        name += f"-{backend}"
        column = column and f"{column} on {backend}"
    expect = {"loss": "none"} if plan.expect_no_loss else test_case.scenario.expect
    scenario = replace(test_case.scenario, name=name, backend=backend, expect=expect)
    return replace(
        test_case, name=name, test_case=name, title=test_case.name, column=column, scenario=scenario
    )


def _preconditions_suffice(plan: Plan) -> bool:
    """Return whether the plan selects only fault scenarios that can pass without a failover."""
    known = fault_scenarios.of_system(plan.system)
    named = [known[name] for name in plan.fault_scenarios if name not in fault_scenarios.MEASUREMENTS]
    only_these = named and not (plan.faults or plan.examples or plan.scenarios)
    return bool(only_these) and all(scenario.may_wait or not scenario.failover for scenario in named)


def _modes_without_failover(runs: Sequence[VerifyRun]) -> Iterator[tuple[str, str]]:
    """Yield each mode in which no planned run removes the primary, with the reason."""
    runnable = [run for run in runs if not run.is_ruled_out]
    for mode in dict.fromkeys(run.scenario.mode for run in runnable):
        scenario = next(run.scenario for run in runnable if run.scenario.mode is mode)
        offered = fault_scenarios.of_system(scenario.system)
        losing = [name for name, fault_scenario in offered.items() if fault_scenario.failover]
        if not any(run.fault in losing and run.scenario.mode is mode for run in runs if not run.unsupported):
            advice = f"no fault caused a failover: add --scenario {losing[0]}"
            try:
                omitted = planning.why_omitted(scenario, FaultScenarioId(losing[0]))
            except AckedError:  # the system cannot be built, which its runs report
                omitted = None
            yield mode, omitted.reason if omitted else advice
