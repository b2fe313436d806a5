"""Run a plan of scenarios within a time budget, and report changes since the last nightly run.

PLAN is a YAML file that lists the test cases. If a nightly run was killed or interrupted, repeat the command to
resume it. The file index.html in the results directory shows the outcome of each test case in each nightly run.

--system and --backend replace the systems and backends of every entry in the plan. --set applies to all entries.
"""

import contextlib
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import click
from msgspec.structs import replace

from harness.batch import batch_directory
from harness.batch.records import BatchRecord
from harness.batch.retention import Pruner
from harness.batch.runner import RunnerSettings
from harness.batch.workers import DaskWorkers
from harness.cli import batch_options, batches, options, steps
from harness.cli.batch_options import BatchOptions
from harness.cli.display import Display, print_result, say, short_path
from harness.cli.progress import BatchProgress
from harness.errors import AckedError, DirectoryError, NodeError, UsageError
from harness.files import hold
from harness.history.record.batch_result import BatchResult
from harness.history.record.recording import why_refused
from harness.history.record.run_directory import SCENARIO_FILE
from harness.history.record.summary import CommandFailure
from harness.nightly import directories, history_cache, history_page
from harness.nightly.history import NightlyHistory
from harness.nightly.plan import USUAL_SHRINK, NightlyPlan, TestCaseList, load_plan
from harness.nightly.schedule import NightlySuite
from harness.report import batch_report
from harness.scenario import fields, overrides
from harness.scenario.overrides import Override
from harness.scenario.scenario import Scenario
from harness.scenario.trust import Trust
from harness.scenario.yaml_document import InvalidValue, YamlNode
from harness.text import duration, plural
from harness.verdict import ExitCode, Verdict

_MOST_NAMED = 3
"""How many refused records of a nightly run are named. After a change of the plan, all may be refused."""


def _name(text: str) -> str:
    try:
        return fields.name(YamlNode(text, ""))
    except InvalidValue as error:
        raise click.BadParameter(str(error)) from None


@click.command(help=__doc__)
@click.argument("path", metavar="PLAN", type=options.PATH)
@click.option(
    "--name", "name", type=_name, metavar="NAME", help="Name the nightly run. [default: its start time]"
)
@click.option(
    "--list", "only_list", is_flag=True, help="Run nothing; check the plan and list its test cases."
)
@batch_options.add(results="nightly")
def command(*, batch: BatchOptions, path: Path, name: str | None, only_list: bool) -> int:
    plan = _plan(path, batch, runs=not only_list)
    if only_list:
        test_cases = tuple(case.test_case for case in plan.test_cases)
        print_result(TestCaseList(test_cases), (case.name for case in test_cases), as_json=batch.as_json)
        return ExitCode.PASSED
    # `root` has one directory for each nightly run, and the page index.html that compares them.
    root = batch.results.resolve()
    if batch.resume and name:
        raise UsageError("--resume already selects a nightly run, so leave out --name")
    if batch.resume:
        if batch.resume.resolve() not in directories.nightly_runs_in(batch.resume.resolve().parent):
            raise UsageError(
                f"--resume {batch.resume}: not a nightly run; to start one there, use --results and --name"
            )
        root = batch.resume.resolve().parent
        name = batch.resume.resolve().name
    with batch_directory.lock(root) as is_locked:
        if not is_locked:
            error = f"a nightly run is already running in {root}, so this command does nothing"
            busy = CommandFailure(verdict=Verdict.INCONCLUSIVE, error=error, exit_code=ExitCode.INCONCLUSIVE)
            print_result(busy, [error], as_json=batch.as_json)
            return ExitCode.INCONCLUSIVE
        history_page.refuse_foreign_page(root)
        remote = batches.check([test_case.scenario for test_case in plan.test_cases], batch, root)
        fuzzed = (case.scenario for case in plan.test_cases if case.fuzz_target)
        steps.provision((scenario.backend, scenario.nodes) for scenario in fuzzed)
        plan = plan.fit_to_host()
        try:
            result = _run(root, plan, name, batch, remote)
        finally:
            failure = _write_history(root, plan, link_runs=True)
    if failure:
        result = batches.with_failure(result, failure)
    links = () if failure else [f"History: {short_path(root / history_page.FILE)}"]
    batches.show(result, batch, [test_case.scenario for test_case in plan.test_cases], links)
    return batches.exit_code_of(result, batch)


def _plan(path: Path, batch: BatchOptions, *, runs: bool) -> NightlyPlan:
    """Read the plan. If the argument `runs` is true, also start servers to query their settings."""
    asked: dict[str, Sequence[Override]] = {}

    def ask(scenario: Scenario) -> Sequence[Override]:
        # `supplied` is the user's own configuration or deployment. Start each distinct one only once.
        key = repr((scenario.system, scenario.backend, scenario.supplied, scenario.settings))
        if runs and key not in asked:
            asked[key] = batches.ask_server(scenario, batch)
        return asked.get(key, ())

    given = {"budget": batch.budget_s and f"{batch.budget_s}s", "jobs": batch.jobs}
    changes = [overrides.of_option(f"--{key}", key, value) for key, value in given.items() if value]
    plan = load_plan(path, changes, batch.all_changes(), ask)
    if batch.shrink is False:
        plan = replace(plan, shrink=0.0)
    elif batch.shrink and not plan.shrink:
        plan = replace(plan, shrink=USUAL_SHRINK)
    if batch.max_size is not None:
        plan = replace(plan, keep=replace(plan.keep, size_bytes=batch.max_size))
    return replace(plan, allow_skipped=batch.allow_skipped)


def _open(root: Path, plan: NightlyPlan, name: str | None) -> tuple[Path, BatchRecord]:
    """Create or resume the directory of a nightly run, and return it with the record of its progress."""
    now = datetime.now(UTC)
    try:
        return directories.open_nightly_run(root, plan, name, now)
    except DirectoryError:  # The disk may be full. Prune old runs and retry.
        if nightly_runs := directories.nightly_runs_in(root):
            history_cache.recall_and_prune(nightly_runs, plan, now)
        return directories.open_nightly_run(root, plan, name, now)


def _run(
    root: Path, plan: NightlyPlan, name: str | None, batch: BatchOptions, remote: DaskWorkers | None
) -> BatchResult:
    """Run what remains of a nightly run, and save its result. If it had already finished, run nothing.

    `remote` is the Dask cluster of `--scheduler`, if any.
    """
    directory, record = _open(root, plan, name)
    hold(directory)
    display = Display(stderr=batch.as_json)
    size = f"{plural(len(plan.test_cases), 'test case')}, budget {duration(plan.budget_s)}"
    display.say(steps.header(f"nightly run {directory.name}, {size}"))
    earlier, pruner = _recall(directory, plan, display)
    nightly_run = batch_directory.read(directory)
    suite = NightlySuite(plan, nightly_run, earlier)
    if not record.finished:
        steps.record_start(directory, 0, record.started)  # only the runs have seeds
        batches.remove_reports(directory)
        # Write index.html now, in case this process is killed. Omit links to runs, which may soon be pruned.
        _write_history(root, plan, link_runs=False)
        _provision(suite)
        jobs = batches.choose_jobs((), batch, remote.count if remote else plan.jobs)
        if record.starts > 1:
            display.say(f"This nightly run resumes with {duration(plan.budget_s - record.spent_s)} left.")
        for test_case in (case for case in plan.test_cases if case.least_s >= plan.budget_s):
            display.say(
                f"{test_case.name} cannot run: it needs {test_case.least_s:g} s, and the budget is too small"
            )
        shrunk = suite.shrunk_findings()
        settings = RunnerSettings(jobs=jobs, shrink=plan.shrink, shrunk=shrunk, pruner=pruner)
        progress = BatchProgress(directory, record, total=None, verbose=batch.verbose)
        nightly_run = batches.work(suite, progress, settings, batch, remote)
    for older in pruner.pruned_batches - {directory}:
        # Remove the links to deleted runs. A nightly run that was killed has no report to rewrite.
        with contextlib.suppress(AckedError):
            batch_report.write(older)
    return batches.save(suite.conclude(nightly_run), ends_now=not record.finished)


def _write_history(root: Path, plan: NightlyPlan, *, link_runs: bool) -> str | None:
    """Write index.html for all nightly runs in `root`. Return an error message if that fails."""
    nightly_runs = history_cache.recall_all(root, plan)
    return steps.try_saving(lambda: history_page.write(root, plan.name, nightly_runs, link_runs=link_runs))


def _recall(directory: Path, plan: NightlyPlan, display: Display) -> tuple[NightlyHistory, Pruner]:
    """Read the earlier nightly runs, and delete old runs. Return their history, and the `Pruner` that deletes."""
    nightly_runs = directories.nightly_runs_in(directory.parent)
    for path in directories.unreadable_in(directory.parent):
        display.say(f"{path} cannot be read, so it is neither compared nor pruned")
    if nightly_runs[-1] != directory:
        display.say(f"{nightly_runs[-1]} has a later start time than this run and remains the newest")
    until_now = nightly_runs[: nightly_runs.index(directory) + 1]
    recalled = history_cache.recall_and_prune(until_now, plan, datetime.now(UTC))
    _name_refused_records(until_now[:-1], plan, display)
    return recalled


def _name_refused_records(nightly_runs: Sequence[Path], plan: NightlyPlan, display: Display) -> None:
    """Name the recorded runs that will not be loaded. Their verdicts in the journal still count."""
    trust = Trust(test_case.scenario for test_case in plan.test_cases)
    for nightly_run in nightly_runs:
        runs = sorted(path.parent for path in nightly_run.glob(f"*/*/{SCENARIO_FILE}"))
        reasons = list(filter(None, (why_refused(run, trust) for run in runs)))
        for reason in reasons[:_MOST_NAMED]:
            display.say(f"Skipping the record {reason}")
        if further := reasons[_MOST_NAMED:]:
            display.say(f"Skipping {plural(len(further), 'more record')} of {nightly_run} for such reasons")


def _provision(suite: NightlySuite) -> None:
    """Create the machines that the runs share. If that fails, print the error and continue."""
    try:
        steps.provision((scenario.backend, scenario.nodes) for scenario in suite.scenarios)
    except NodeError as error:
        say(f"acked: {error}; each run will try to create its own machines", err=True)
