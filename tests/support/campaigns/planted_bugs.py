"""Search for each planted bug with its hints, and check that the correct store passes.

The search for a bug ends at the first violation. The canary repeats the search for the first bug without that bug,
and must find nothing. Finally, the correct store is searched without hints.

The exit code is 1 if a bug is missed or if there is a false positive. The other codes are those of `acked`.
"""

import math
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

import click
from msgspec import Struct
from msgspec.structs import asdict, replace

from harness import plugins
from harness.api.planning import BUG, Bug
from harness.batch.conclude import conclusion, gaps
from harness.batch.conclude.test_cases import conclude_test_case
from harness.batch.plan.suite import PlannedRun, Purpose
from harness.batch.record.records import Batch, JournalEntry, by_test_case
from harness.batch.record.scope import Scope
from harness.batch.record.test_case import Kind, TestCase
from harness.cli import batch_options, batches, options
from harness.cli.batch_options import BatchOptions
from harness.cli.batches import SuiteDefaults
from harness.errors import UsageError
from harness.features.fuzzing import fault_steps, scenarios, target
from harness.features.fuzzing.scenarios import FuzzTarget
from harness.record.batch_result import (
    BatchResult,
    Omission,
    Section,
    TestCaseResult,
    TestCaseState,
)
from harness.scenario import plugin_facts, scenario
from harness.text import plural
from harness.verdict import Verdict
from tests.support.campaigns import suite_command
from tests.support.campaigns.rehearsal import Rehearsal
from tests.support.fuzzing_runs import plan_runs

CANARY: Final = "canary"
CORRECT: Final = "correct-store"

HOPELESS: Final = 20
"""The search for a bug is abandoned if this many initial runs all end in an error."""

CANARY_SEEDS: Final = 40
REAL_CANARY_SEEDS: Final = 12

REAL_SHARE: Final = 0.9
"""The share of the bugs that Acked must find with real processes, where a seed does not determine the run."""

RATE: Final = 300.0
"""Operations per second in a real run. At a high rate, more operations meet a fault."""

LOST_NAME: Final = "lost-name"
"""A power cut that loses a file's new name although another file was flushed later.

Only simulated disks do this. On ext4, flushing any new file makes all earlier names durable.
"""

SPECIAL_FAULTS: Final = {
    "wall-clock-lease": "clock-jump",
    "segment-without-directory-fsync": LOST_NAME,
    "fsync-error-swallowed": "flush-error",
    "short-write-acknowledged": "disk-full",
    "log-trusted-after-a-failed-flush": "flush-error",
}
"""The bugs that need a fault which not every real backend can inject."""

_COLUMNS = ("bug", "found by", "seeds", "seconds", "faults", "operations")


class Hunt(TestCaseResult, frozen=True, kw_only=True):
    """The result of the search for one bug. `checker` found it after `seeds` seeds, or is None.

    The harness failed in `errors` runs. `faults` and `operations` give the size of the counterexample. If the
    search was skipped, `needs` names the fault that the backend lacks.
    """

    checker: str | None = None
    seeds: int = 0
    errors: int = 0
    faults: int | None = None
    operations: int | None = None
    needs: str | None = None


class SelfTest(BatchResult, frozen=True, kw_only=True):
    """The result of a self-test, which had to find `needed` of the `bugs`.

    The other test cases are the canary and the correct store. `false_positives` counts their failed runs.
    """

    backend: str
    blind: tuple[str, ...]
    needed: int
    found: int
    false_positives: int
    bugs: tuple[Hunt, ...]


class SelfTestPlan(Struct, frozen=True, kw_only=True):
    """The limits of a self-test, in which every search starts at the seed `first`.

    Each bug gets `time_s` and `bug_seeds`, the canary `canary` seeds, and the correct store `silence` seeds. The
    time is summed over the runs, so neither shrinking nor resuming changes how long a bug is searched for.

    The test must find `share` of the bugs. It ignores the checkers in `blind`, which shows whether a bug depends
    on one checker. With `bugs_only`, the canary and the correct store do not run.
    """

    fuzz_target: FuzzTarget
    bugs: tuple[str, ...]
    time_s: float
    bug_seeds: int | None = None
    canary: int
    silence: int
    first: int = 1
    share: float = 1.0
    blind: tuple[str, ...] = ()
    bugs_only: bool = False


class _Seeds:
    """The search of one test case, and what ends it."""

    def __init__(
        self, name: str, fuzz_target: FuzzTarget, first: int, seeds: int | None, time_s: float | None
    ) -> None:
        self.name, self.source = name, new_search(fuzz_target, first=first, limit=seeds)
        self.running = self.runs = self.errors = 0
        self.found = False
        self.left_s = time_s or math.inf

    def next(self) -> PlannedRun | None:
        return self.source.next() if isinstance(self.source, Rehearsal) else next(self.source, None)

    def is_over(self) -> bool:
        hopeless = self.errors == self.runs >= HOPELESS
        return self.found or hopeless or self.left_s <= 0


class SelfTesting:
    """Hunts each bug that the machines can expose, and then searches the canary and the correct store."""

    def __init__(self, plan: SelfTestPlan) -> None:
        self._plan = plan
        self._bugs = [target.bug_named(name, plan.fuzz_target.system) for name in plan.bugs]
        hunted = {
            bug.name: self._fuzz_target_for(bug)
            for bug in self._bugs
            if not missing_fault(bug, plan.fuzz_target)
        }
        first = next(iter(hunted.values()), plan.fuzz_target)
        canary = replace(
            first, settings={name: value for name, value in first.settings.items() if name != BUG}
        )
        searches = [
            _Seeds(name, fuzz_target, plan.first, plan.bug_seeds, plan.time_s)
            for name, fuzz_target in hunted.items()
        ]
        if not plan.bugs_only:
            searches.append(_Seeds(CANARY, canary, plan.first, plan.canary, plan.time_s))
            searches.append(_Seeds(CORRECT, plan.fuzz_target, plan.first, plan.silence, None))
        self._searches, self._left = {each.name: each for each in searches}, searches
        self.scenarios = [
            scenarios.scenario(plan.first, fuzz_target)
            for fuzz_target in (*hunted.values(), plan.fuzz_target)
        ]
        kinds = dict.fromkeys(plan.bugs, Kind.PLANTED_BUG) | dict.fromkeys((CANARY, CORRECT), Kind.GENERATED)
        self._test_cases = {
            name: TestCase.of_file(name, self.scenarios[-1], kind) for name, kind in kinds.items()
        }
        self.test_cases = list(self._test_cases.values())
        self.scope = Scope()

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return the next run of the first search that is not over."""
        while self._left:
            search = self._left[0]
            if not search.is_over():
                if planned := search.next():
                    search.running += 1
                    return replace(
                        planned,
                        name=f"{search.name}-{planned.name}",
                        test_case=self._test_cases[search.name],
                        subject=None if self._plan.blind else search.name,
                    )
                if search.running:
                    return None
            self._left.pop(0)
        return None

    def cancel(self, planned: PlannedRun) -> None:
        """End the run's search."""
        search = self._searches[planned.test_case.name]
        search.running -= 1
        search.left_s = 0

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Record the result of a run. A violation that only ignored checkers report becomes inconclusive."""
        search, summary = self._searches[planned.test_case.name], entry.summary
        if summary.verdict is Verdict.FAILED and self._plan.blind and not self._checker(entry):
            entry = replace(entry, summary=replace(summary, verdict=Verdict.INCONCLUSIVE, causes=()))
        search.running -= 1
        search.left_s -= entry.seconds
        if planned.purpose is not Purpose.AUXILIARY:
            search.runs += 1
            search.errors += entry.summary.verdict is Verdict.ERROR
            search.found |= entry.summary.verdict is Verdict.FAILED and search.name != CORRECT
        if isinstance(search.source, Rehearsal):
            search.source.take(planned, entry)
        return entry

    def conclude(self, batch: Batch) -> SelfTest:
        """Return the result, which fails if there is a false positive or too few bugs are found."""
        plan, runs = self._plan, by_test_case(batch.runs)
        hunts = [self._hunt(bug, runs[bug.name], batch) for bug in self._bugs]
        correct_store = [
            self._control(name, runs[name]) for name in (CANARY, CORRECT) if name in self._searches
        ]
        wanted = sum(hunt.omission is not Omission.SKIPPED for hunt in hunts)
        needed = max(1, math.ceil(plan.share * wanted))
        found = sum(hunt.state is TestCaseState.PASSING for hunt in hunts)
        false_positives = sum(
            run.summary.verdict is Verdict.FAILED for name in (CANARY, CORRECT) for run in runs[name]
        )
        silence = (
            f"{plural(false_positives, 'false positive')} in "
            f"{plural(sum(each.runs for each in correct_store), 'run')}"
        )
        result = conclusion.summarize(batch, [*hunts, *correct_store], tuple(gaps.of_records(batch)))
        result = replace(
            result,
            verdict=conclusion.summarize(
                batch, [*_deciding(hunts, needed), *correct_store], tuple(gaps.of_records(batch))
            ).verdict,
            headline="; ".join(
                (
                    f"{found} of {plural(wanted, 'planted bug')} found",
                    "the correct store was not run" if plan.bugs_only else f"{silence} without a bug",
                    *result.gaps[:1],
                )
            ),
            # The warnings are left out, because the bugs cause them.
            notes=replace(
                result.notes,
                warnings=(),
                sections=(Section("Planted bugs", columns=_COLUMNS, rows=tuple(_rows(hunts))),),
            ),
        )
        return SelfTest(
            **asdict(result),
            backend=plan.fuzz_target.backend,
            blind=plan.blind,
            needed=needed,
            found=found,
            false_positives=false_positives,
            bugs=tuple(hunts),
        )

    def _fuzz_target_for(self, bug: Bug) -> FuzzTarget:
        fuzz_target, hints = self._plan.fuzz_target, target.planted(bug)
        return replace(
            fuzz_target,
            modes=hints.modes,
            faults=hints.faults,
            nodes=hints.nodes,
            settings={**hints.settings, **fuzz_target.settings},
            workload=hints.workload,
            fault_scenario=hints.fault_scenario,
        )

    def _checker(self, run: JournalEntry) -> str | None:
        failed = (each.checker for each in run.summary.checks if each.verdict is Verdict.FAILED)
        return next((checker for checker in failed if checker not in self._plan.blind), None)

    def _control(self, name: str, runs: Sequence[JournalEntry]) -> TestCaseResult:
        test_case = replace(conclude_test_case(self._test_cases[name], runs), group="controls")
        if test_case.state.verdict is Verdict.PASSED and self._searches[name] in self._left:
            return replace(
                test_case,
                state=TestCaseState.NOT_RUN,
                omission=Omission.UNFINISHED,
                headline=f"cut short after {plural(len(runs), 'run')}",
            )
        return test_case

    def _hunt(self, bug: Bug, runs: Sequence[JournalEntry], batch: Batch) -> Hunt:
        test_case = replace(conclude_test_case(self._test_cases[bug.name], runs), group="planted bugs")
        errors = sum(run.summary.verdict is Verdict.ERROR for run in runs)
        hunt = Hunt(**asdict(test_case), seeds=len(runs), errors=errors)
        if fault := missing_fault(bug, self._plan.fuzz_target):
            return replace(
                hunt,
                state=TestCaseState.NOT_RUN,
                omission=Omission.SKIPPED,
                headline=f"it needs {fault}",
                needs=fault,
            )
        if test_case.state is not TestCaseState.PASSING:
            cut_short = self._searches[bug.name] in self._left or not runs
            return hunt if cut_short or errors == len(runs) else replace(hunt, state=TestCaseState.FAILING)
        first = min(
            (run for run in runs if run.summary.verdict is Verdict.FAILED), key=lambda run: run.summary.seed
        )
        if plugin_facts.is_simulator(
            self._plan.fuzz_target.backend
        ):  # later seeds ran only because workers were free
            hunt = replace(hunt, seeds=first.summary.seed - self._plan.first + 1)
        saved = [each for each in batch.shortest if each.test_case == bug.name]
        if shortest := min(saved, key=lambda each: each.size, default=None):
            hunt = replace(hunt, faults=shortest.faults, operations=shortest.operations)
        return replace(hunt, checker=self._checker(first))


@click.command("python -m tests.support.campaigns.planted_bugs", help=__doc__)
@click.option("--bug", "names", multiple=True, metavar="NAME", help="Only this planted bug (repeatable).")
@click.option(
    "--time", "time_s", type=options.SECONDS, default=600.0, metavar="S", help="Seconds of runs for each bug."
)
@click.option("--bug-seeds", type=options.RUNS, help="Number of seeds for each bug. [default: no limit]")
@click.option(
    "--seeds", "silence", type=options.RUNS, default=200, help="Number of seeds for the correct store."
)
@click.option("--bugs-only", is_flag=True, help="Do not run the canary and the correct store.")
@click.option("--seed", "first", type=options.SEED, default=1, help="The first seed.")
@click.option(
    "--blind", multiple=True, metavar="CHECKER", help="Ignore this checker's findings (repeatable)."
)
@batch_options.add()
def command(*, batch: BatchOptions, names: tuple[str, ...], **given: Any) -> int:
    system = batch.system or scenario.DEFAULT_SYSTEM
    bugs = tuple(target.bug_named(name, system).name for name in dict.fromkeys(names)) or tuple(
        target.bugs(system)
    )
    if not bugs:
        raise UsageError(f"--system {system}: it has no planted bugs")
    for checker in given["blind"]:
        target.one_of(checker, plugins.installed("acked.checkers"), "--blind")
    fuzz_target = target.fuzz_target(system=system, backend=batch.backend, changes=batch.changes)
    # Many bugs prevent recovery, so these runs do not get the long waits that `acked fuzz` gives real servers.
    usual_waits = {
        name: getattr(FuzzTarget().base_scenario, name)
        for name, long_s in target.REAL_PATIENCE.items()
        if getattr(fuzz_target.base_scenario, name) == long_s
    }
    base_scenario = replace(fuzz_target.base_scenario, **usual_waits)
    assigned = fuzz_target.assigned.difference(usual_waits)
    batches.check_backend(fuzz_target.backend, batch)
    simulated = plugin_facts.is_simulator(fuzz_target.backend)
    plan = SelfTestPlan(
        fuzz_target=target.fit(replace(fuzz_target, base_scenario=base_scenario, assigned=assigned)),
        bugs=bugs,
        canary=CANARY_SEEDS if simulated else REAL_CANARY_SEEDS,
        share=1.0 if simulated else REAL_SHARE,
        **given,
    )
    chosen = SuiteDefaults("planted-bugs", plan.first, plan, shrink=simulated)
    suite = SelfTesting(plan)
    return batches.execute(suite, batch, chosen, suite.conclude)


def missing_fault(bug: Bug, fuzz_target: FuzzTarget) -> str | None:
    """Return the fault that the bug needs and the fuzz target's machines lack, if there is one."""
    fault = SPECIAL_FAULTS.get(bug.name)
    return (
        None
        if plugin_facts.is_simulator(fuzz_target.backend)
        or fault in fault_steps.possible(fuzz_target.lacking)
        else fault
    )


def new_search(fuzz_target: FuzzTarget, *, first: int, limit: int | None) -> Iterator[PlannedRun] | Rehearsal:
    """Return the search of one test case. For real machines, simulation selects the scenarios of a bug."""
    if plugin_facts.is_simulator(fuzz_target.backend):
        return plan_runs(fuzz_target, first=first, limit=limit)
    faults = tuple(name for name in fuzz_target.faults if name in fault_steps.possible(fuzz_target.lacking))
    fuzz_target = replace(fuzz_target, faults=faults, rate=RATE)
    rehearsed = BUG in fuzz_target.settings and plugin_facts.can_simulate(fuzz_target.system)
    return (Rehearsal if rehearsed else plan_runs)(fuzz_target, first=first, limit=limit)


def _deciding(hunts: Sequence[Hunt], needed: int) -> Sequence[Hunt]:
    """Return the hunts that decide the verdict: the `needed` ones with the best results."""
    tried = [hunt for hunt in hunts if hunt.omission is not Omission.SKIPPED]
    return sorted(tried or hunts, key=lambda hunt: hunt.state.rank())[-needed:]


def _rows(hunts: Sequence[Hunt]) -> Iterator[tuple[str, ...]]:
    for hunt in hunts:
        found = hunt.checker or (f"waits for {hunt.needs}" if hunt.needs else "not found")
        statistics = (hunt.seeds, hunt.seconds, hunt.faults, hunt.operations)
        yield hunt.name, found, *("-" if each is None else str(each) for each in statistics)


if __name__ == "__main__":
    suite_command.main(command)
