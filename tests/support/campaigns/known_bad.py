"""Run each fault scenario of the matrix against the known-bad configurations of a system.

Each configuration runs as the test case that `acked verify` would run. If it passes, the scenario cannot detect
the problem that it is meant to test, and the exit code is 1. The other exit codes are those of `acked`.
"""

from collections import Counter
from collections.abc import Sequence

import click
from msgspec.structs import asdict, replace

from harness.batch import conclusion
from harness.batch.records import Batch, JournalEntry, by_test_case
from harness.batch.suite import ListedRuns
from harness.cli import batch_options, batches, options
from harness.cli.batch_options import BatchOptions
from harness.cli.batches import SuiteDefaults
from harness.errors import UsageError
from harness.history.record.batch_result import BatchResult, Section, TestCaseResult, TestCaseState
from harness.history.record.summary import RunSummary
from harness.scenario import assembly, overrides, scenario
from harness.scenario.builtin import matrix
from harness.scenario.builtin.fault_scenarios import CRASH_POINTS
from harness.scenario.builtin.matrix import Plan
from harness.scenario.overrides import Override
from harness.text import plural
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support.campaigns import suite_command
from tests.support.campaigns.known_bad_configurations import BY_SYSTEM, KnownBad
from tests.support.campaigns.provoked_run import ProvokedRun

COLUMNS = ("fault_scenario", "control", "caught", "inconclusive", "ticked")

_WORDS = {TestCaseState.PASSING: "caught", TestCaseState.FAILING: "wrongly passed"}


class ControlOutcome(TestCaseResult, frozen=True, kw_only=True):
    """The results of one known-bad configuration. Runs that were skipped or ended in an error are not counted."""

    fault_scenario: str
    control: str
    caught: int
    inconclusive: int
    ticked: int


class ControlsResult(BatchResult, frozen=True, kw_only=True):
    """The result for all known-bad configurations of a system. It passes if every run detected the problem."""

    test_cases: tuple[ControlOutcome, ...]


class ControlRuns(ListedRuns[ProvokedRun]):
    """Runs the known-bad configurations for the plan's system and scenarios `repeat` times. Raises UsageError."""

    def __init__(self, plan: Plan, changes: Sequence[Override] = (), *, repeat: int = 1) -> None:
        declared = BY_SYSTEM.get(plan.system)
        if not declared:
            raise UsageError(f"--system {plan.system}: it has no controls")
        if missing := set(plan.fault_scenarios) - {each.fault_scenario for each in declared}:
            raise UsageError(f"--scenario {min(missing)}: {plan.system} has no control for that")
        self._repeat = repeat
        self._controls = {
            f"{number:02}-{each.mode}-{each.fault_scenario}": each
            for number, each in enumerate(declared, 1)
            if each.fault_scenario in plan.fault_scenarios or not plan.fault_scenarios
        }
        super().__init__(
            _plan_run(name, control, replace(plan, seed=seed), changes)
            for seed in range(plan.seed, plan.seed + repeat)
            for name, control in self._controls.items()
        )

    def conclude(self, batch: Batch) -> ControlsResult:
        """Return the result of the campaign, which fails if a known-bad configuration passed."""
        runs = by_test_case(batch.runs)
        test_cases = [self._outcome(name, runs[name]) for name in self._controls]
        result = conclusion.conclude_batch(batch, test_cases)
        caught = sum(test_case.state is TestCaseState.PASSING for test_case in test_cases)
        headline = f"{caught} of {plural(len(test_cases), 'control')} caught in every run"
        rows = tuple(tuple(str(getattr(test_case, column)) for column in COLUMNS) for test_case in test_cases)
        result = replace(
            result,
            headline="; ".join((headline, *result.gaps[:1])),
            warnings=(),  # the weaknesses cause them
            sections=(Section("Controls", columns=COLUMNS, rows=rows),),
        )
        return ControlsResult(**asdict(result))

    def _outcome(self, name: str, runs: Sequence[JournalEntry]) -> ControlOutcome:
        control = self._controls[name]
        states = [(_state(control, run.summary), run.summary) for run in runs]
        unmade = [(TestCaseState.NOT_RUN, None)] * (self._repeat - len(runs))
        state, example = min((*states, *unmade), key=lambda each: each[0].rank())
        counts = Counter(each for each, _ in states)
        found = example and f"{_WORDS.get(state, 'not caught')}: {example.skipped or example.headline}"
        return ControlOutcome(
            name=name,
            group="controls",
            state=state,
            headline=found or f"only {len(runs)} of {plural(self._repeat, 'run')} were made",
            runs=len(runs),
            alike=counts[state],
            seconds=round(sum(run.seconds for run in runs), 1),
            example=example,
            fault_scenario=control.fault_scenario,
            control=str(control),
            caught=counts[TestCaseState.PASSING],
            inconclusive=counts[TestCaseState.INCONCLUSIVE],
            ticked=counts[TestCaseState.FAILING],
        )


@click.command("python -m tests.support.campaigns.known_bad", help=__doc__)
@click.option(
    "--scenario", "fault_scenarios", multiple=True, metavar="NAME", help="Only this scenario (repeatable)."
)
@click.option("--seed", type=options.SEED, default=1, help="The first seed.")
@options.repeat
@batch_options.add()
def command(*, batch: BatchOptions, fault_scenarios: tuple[str, ...], seed: int, repeat: int) -> int:
    matrix.refuse_changes(batch.changes)
    system = batch.system or scenario.DEFAULT_SYSTEM
    usual = scenario.SIMULATOR if assembly.can_simulate(system) else scenario.DEFAULT_BACKEND
    backend = batch.backend or (scenario.HOSTS_BACKEND if batch.hosts else usual)
    plan = matrix.Plan(system=system, backends=(backend,), fault_scenarios=fault_scenarios, seed=seed)
    suite = ControlRuns(plan, batch.changes, repeat=repeat)
    return batches.execute(suite, batch, SuiteDefaults("controls", seed, suite.runs, len(suite.runs)))


def _plan_run(name: str, control: KnownBad, plan: Plan, changes: Sequence[Override]) -> ProvokedRun:
    if control.fault_scenario == CRASH_POINTS and plan.backends == (scenario.SIMULATOR,):
        plan = replace(plan, backends=(scenario.DEFAULT_BACKEND,))  # the simulator has no tracer
    plan = replace(
        plan, modes=(control.mode,), fault_scenarios=(control.fault_scenario,), expect_no_loss=control.loses
    )
    plan, _ = matrix.fit_to_backends(plan, configured=False)
    weakness = overrides.of_value(f"the control {name}", "settings", control.settings)
    (test_case,) = Verification(plan, (weakness, *changes)).runs
    return ProvokedRun(
        name=f"{name}-s{plan.seed}",
        test_case=name,
        scenario=test_case.scenario,
        subject=None,
        skipped=test_case.skipped,
    )


def _state(control: KnownBad, run: RunSummary) -> TestCaseState:
    """Return PASSING if the expected problem was detected, and FAILING if the run passed."""
    if run.lost if control.loses else run.verdict is Verdict.FAILED:
        return TestCaseState.PASSING
    if run.skipped and run.applies:
        return TestCaseState.SKIPPED
    states = {Verdict.PASSED: TestCaseState.FAILING, Verdict.ERROR: TestCaseState.ERROR}
    return states.get(run.verdict, TestCaseState.INCONCLUSIVE)


if __name__ == "__main__":
    suite_command.main(command)
