"""Runs a batch for a command: checks the host, opens the results directory, runs the suite and reports.

A batch is a set of runs with one combined verdict. A `Suite` is an object that decides which runs it contains.

A command builds its suite and calls `execute`. `acked nightly` calls the parts itself: `check`, `work`, `save`
and `show`. The batch's directory has a `BatchRecord`, which identifies the batch, and a journal of
the finished runs, so an interrupted batch can be resumed. With `--shard`, the suite is only one machine's part of
a batch, and a *bundle* carries its results to `acked merge`.
"""

import asyncio
import math
from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click
from msgspec.structs import replace

from harness import host
from harness.api import sharing
from harness.batch.conclude.conclusion import conclude
from harness.batch.conclude.verdict import exit_code_of, with_failure
from harness.batch.execute import full_disk, workers
from harness.batch.execute.attempts import Attempts
from harness.batch.execute.runner import Runner, RunnerSettings
from harness.batch.execute.workers import RemoteWorkers
from harness.batch.merge import bundles
from harness.batch.merge.bundles import BundleWriter
from harness.batch.plan.availability import require_host
from harness.batch.plan.concurrency import Concurrency
from harness.batch.plan.suite import ListedRuns, Suite
from harness.batch.record import batch_directory
from harness.batch.record.records import Batch, BatchRecord
from harness.batch.record.retention import KeepPolicy, Pruner
from harness.batch.record.shards import Shard
from harness.cli import batch_output, common, resuming
from harness.cli.batch_options import BatchOptions
from harness.cli.display import Display, print_json, say, short_path
from harness.cli.progress import BatchProgress
from harness.errors import UsageError
from harness.files import safe_io
from harness.record import formats
from harness.record.batch_result import BATCH_FILE, BatchResult
from harness.report import batch_report
from harness.scenario import assembly, plugin_checks, plugin_facts
from harness.scenario.scenario import Scenario
from harness.text import first_few, plural
lazy from harness.features.dask.workers import DaskWorkers


class SuiteDefaults(NamedTuple):
    """Describes a suite, and supplies defaults for the options that the user did not give."""

    name: str
    seed: int
    identity: object
    """The parameters that define the batch. It can be resumed only if they are unchanged."""
    runs: int | None = None
    """The number of runs, if it is known in advance."""
    jobs: int | None = None
    """The number of concurrent runs. By default, it depends on the load of the host."""
    shrink: bool = False
    subject: str = ""
    """What is tested, for the first line of the output. By default, it is derived from the scenarios."""
    outline: Sequence[str] = ()
    """Lines to print before the first run."""
    uncounted: Collection[str] = ()
    """The runs that `runs` does not include, because they will not be made or belong to no test case."""
    directory: Path | None = None
    """The directory of the batch. By default, a new directory is named after `name` and `seed`."""
    bundle: BundleWriter | None = None
    """If the suite is only a shard, the writer of its bundle."""


def execute(
    suite: Suite,
    options: BatchOptions,
    defaults: SuiteDefaults,
    result_of: Callable[[Batch], BatchResult] = conclude,
) -> int:
    """Run or resume a suite, print and save the result, and return the exit code."""
    given_directory = options.resume or defaults.directory
    remote = check(suite.scenarios, options, given_directory or options.results)
    default_jobs = remote.count if remote else defaults.jobs
    jobs = choose_jobs({scenario.backend for scenario in suite.scenarios}, options, default_jobs)
    bundle = defaults.bundle
    record = replace(
        _new_record(suite, options, defaults.seed, defaults.identity), shard=bundle and bundle.shard
    )
    _print_header(suite, options, defaults, record)
    if options.resume:
        full_disk.remove_failed_start(safe_io.resolve(options.resume))
    resumed = resuming.reopen(options.resume, record) if options.resume else None
    how_many = plural(defaults.runs, "run") if defaults.runs is not None else "the runs"
    at_a_time = jobs.fixed or f"up to {jobs.most(suite.scenarios)}"
    say(
        f"Starting {how_many}." if defaults.runs == 1 else f"Starting {how_many}, {at_a_time} at a time.",
        err=True,
    )
    common.provision(suite.scenarios)

    if resumed:
        directory, record = resumed
    else:
        directory = common.new_directory(
            options.results,
            defaults.name,
            defaults.seed,
            exactly=given_directory and safe_io.resolve(given_directory),
        )
    batch_directory.save_record(directory, replace(record, finished=False))

    pruner = None  # deletes the files of runs, to keep the batch within its size limit
    if options.max_size is not None:
        pruner = Pruner(directory, KeepPolicy(size_bytes=options.max_size), options.known)
        pruner.add_batch(batch_directory.read(directory))
    # `RunnerSettings.shrink` is the fraction of the budget that shrinking may use. Infinity allows all of it.
    settings = RunnerSettings(
        jobs=jobs,
        shrink=0.0 if options.shrink is False else math.inf,
        shrinks_only_rounds=not (options.shrink or defaults.shrink),
        pruner=pruner,
    )
    progress = BatchProgress(
        directory,
        record,
        total=defaults.runs,
        verbose=options.verbose,
        uncounted=defaults.uncounted,
        planned=suite.runs if isinstance(suite, ListedRuns) else (),
    )
    batch = work(suite, progress, with_bundle(settings, bundle, directory), options, remote)

    result = result_of(batch)
    if pruner:
        result = pruner.with_deletions(result)
    result, links = write_bundle(save(result), batch, bundle)
    if result.interrupted:
        links = (resuming.describe_command(result, by_option=not options.resume), *links)
    show(result, options, suite.scenarios, links)
    return exit_code_of(result, options.fail_on)


def _print_header(suite: Suite, options: BatchOptions, defaults: SuiteDefaults, record: BatchRecord) -> None:
    display = Display(stderr=options.as_json)
    parts = (defaults.subject or _subject(suite.scenarios), f"seed {defaults.seed}", record.shard)
    display.paragraph(common.header(", ".join(map(str, filter(None, parts)))))
    for line in defaults.outline:
        display.paragraph(line)


def _new_record(suite: Suite, options: BatchOptions, seed: int, identity: object) -> BatchRecord:
    command = click.get_current_context().info_name or ""
    record = batch_directory.new_record(
        command, suite.scenarios, identity, budget_s=options.budget_s, now=datetime.now(UTC)
    )
    return replace(
        record,
        known=options.known,
        allow_skipped=options.allow_skipped,
        test_cases=tuple(suite.test_cases),
        scope=suite.scope,
        seed=seed,
    )


def bundle_of(
    shard: Shard, whole: Suite, options: BatchOptions, *, seed: int, identity: object
) -> BundleWriter:
    """Return the writer of a shard's bundle. The other arguments describe the suite before it is divided."""
    record = _new_record(whole, options, seed, identity)
    description = bundles.describe_whole(record.command, record, whole.scenarios, identity=identity)
    return BundleWriter(options.results, shard, description)


def with_bundle(settings: RunnerSettings, bundle: BundleWriter | None, directory: Path) -> RunnerSettings:
    """For a shard, replace any older bundle now, and return settings that update it after violations."""
    if not bundle:
        return settings
    for path in bundle.remove_other_batches():
        say(
            f"Deleted {short_path(path)}, which showed a violation or a problem, but had another name, seed, plan "
            "or code. The results of that attempt remain in their directory.",
            err=True,
        )
    bundle.write_journal(directory)
    return replace(settings, after_violation=partial(bundle.write_journal, directory))


def write_bundle(
    result: BatchResult, batch: Batch, bundle: BundleWriter | None
) -> tuple[BatchResult, Sequence[str]]:
    """For a shard, write the final bundle. Return the result with any error, and a line that names the bundle."""
    if not bundle:
        return result, ()
    if failure := common.try_saving(partial(bundle.write, batch)):
        return save_failure(result, failure), ()
    line = f"This result of {bundle.shard} is provisional. Give {short_path(bundle.path)} to `acked merge`."
    return result, (line,)


def _subject(scenarios: Sequence[Scenario]) -> str:
    systems = list(dict.fromkeys(common.system_title(scenario.system) for scenario in scenarios))
    sizes = {plural(scenario.nodes, "node") for scenario in scenarios}
    backends = dict.fromkeys(f"{scenario.backend} backend" for scenario in scenarios)
    return ", ".join((first_few(systems, 2), *(sizes if len(sizes) == 1 else ()), *backends))


def check(scenarios: Sequence[Scenario], options: BatchOptions, results: Path) -> RemoteWorkers | None:
    """Raise an AckedError unless the scenarios can run here. With `--scheduler`, return the Dask workers."""
    backends = dict.fromkeys(scenario.backend for scenario in scenarios)
    for system, backend in dict.fromkeys((scenario.system, scenario.backend) for scenario in scenarios):
        plugin_checks.require_compatible(system, backend)
    if options.hosts and not any(map(plugin_facts.runs_on_hosts, backends)):
        raise UsageError("none of these backends uses remote hosts; leave out --nodes-file and --node")
    if options.scheduler and not all(map(plugin_facts.is_simulator, backends)):
        raise UsageError("--scheduler: Dask runs only simulations; choose another --backend")
    workers.require_setpriv()
    require_host(backends, results)
    for scenario in scenarios:
        assembly.backend(scenario, options.hosts_for(scenario))
    if options.scheduler:
        return DaskWorkers(options.scheduler)
    if warning := host.find_ignored_code():
        click.echo(f"acked: warning: {warning}", err=True)
    return None


def check_backend(backend: str, options: BatchOptions) -> None:
    """Raise an AckedError unless the backend works on this host with the given `--jobs`. Starts no machines."""
    require_host([backend], options.results)
    choose_jobs([backend], options, 1)


def choose_jobs(backends: Collection[str], options: BatchOptions, default_jobs: int | None) -> Concurrency:
    """Return the concurrency: `--jobs`, `default_jobs`, or what the load allows. Raises UsageError."""
    if not backends or not all(map(plugin_facts.is_exclusive, backends)):
        return Concurrency(options.jobs or default_jobs)
    if options.jobs and options.jobs > 1:
        raise UsageError(f"--jobs {options.jobs}: the selected backends allow only one run at a time")
    return Concurrency(1)


def work(
    suite: Suite,
    progress: BatchProgress,
    settings: RunnerSettings,
    options: BatchOptions,
    remote: RemoteWorkers | None,
) -> Batch:
    """Run the suite while showing its progress, and return the recorded batch."""
    hosts = options.hosts.arguments if options.hosts else ()
    executor = Attempts(common.catch_signals(), hosts=hosts, remote=remote)
    settings = replace(settings, fail_fast=options.fail_fast)
    if full_disk.take_note(progress.directory):
        say("The disk was full. The runs that it ended without a violation are repeated.", err=True)
    with progress.show(), sharing.share():
        runner = Runner(
            suite, progress.directory, progress.record, settings=settings, executor=executor, watcher=progress
        )
        return asyncio.run(runner.work())


def save(result: BatchResult, *, ends_now: bool = True) -> BatchResult:
    """Write the reports and return the result. If writing fails, the error is added to the result.

    `ends_now` is false if an earlier command finished the batch, so that its end time is kept.
    """
    directory = Path(result.directory)
    saved = result

    def write() -> None:
        nonlocal saved
        if ends_now:
            common.record_end(directory)
        saved = replace(result, failed_scenarios_directory=batch_directory.save_failed_scenarios(result))
        _write_reports(saved)

    failure = common.try_saving(write)
    return with_failure(saved, failure) if failure else saved


def save_failure(result: BatchResult, failure: str) -> BatchResult:
    """Add a later error to a result that was already saved, so that its reports agree with the exit code."""
    failed = with_failure(result, failure)
    second_failure = common.try_saving(partial(_write_reports, failed))
    return with_failure(failed, second_failure) if second_failure else failed


def _write_reports(result: BatchResult) -> None:
    directory = Path(result.directory)
    formats.write(directory / BATCH_FILE, result)
    batch_report.write(directory)


def show(
    result: BatchResult, options: BatchOptions, planned: Sequence[Scenario], links: Sequence[str] = ()
) -> None:
    """Print the result of the scenarios `planned`. `links` are lines that name further reports."""
    display = Display(stderr=options.as_json)
    batch_output.show(
        result, display, verbose=options.verbose, hosts=options.host_arguments, links=links, planned=planned
    )
    if options.as_json:
        print_json(result)
