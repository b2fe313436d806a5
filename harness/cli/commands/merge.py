"""Combine the shards of a command that ran with --shard into one result.

Each SHARD is a bundle (shard-I-of-N.zip), or a directory that contains bundles. If a shard was repeated, give
the bundles of all its attempts. A violation in any of them counts.
"""

import contextlib
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

import click
from msgspec.structs import replace

from harness import host
from harness.batch.conclude.conclusion import conclude
from harness.batch.conclude.history import NightlyHistory
from harness.batch.conclude.verdict import exit_code_of
from harness.batch.merge.merging import Shards
from harness.batch.record import batch_directory
from harness.batch.record.records import NIGHTLY, Batch
from harness.batch.record.retention import NightlyKeepPolicy
from harness.cli import batch_output, batches, common, nightly_results, options, resuming
from harness.cli.display import Display, print_json
from harness.errors import AckedError, DamagedError, UsageError
from harness.files import locks, safe_io
from harness.nightly import directories, expiry, history_page, merged_runs
from harness.nightly.plan import NightlyPlan
from harness.record.batch_result import BatchResult
from harness.text import plural
from harness.verdict import FailOn


@click.command(help=__doc__)
@click.argument("paths", nargs=-1, required=True, metavar="SHARD...", type=options.PATH)
@click.option(
    "--results",
    type=options.DIRECTORY,
    help="The directory in which results are saved. [default: nightly for a nightly run, otherwise runs]",
)
@options.fail_on
@options.as_json
@options.verbose
@host.rare_garbage_collection()
def command(
    *, paths: Sequence[Path], results: Path | None, fail_on: FailOn, as_json: bool, verbose: bool
) -> int:
    shards = Shards(paths)
    if not shards.bundles:
        return common.give_up(f"there is no shard to merge: {'; '.join(shards.unusable)}", as_json=as_json)
    is_nightly = shards.whole.record.command == NIGHTLY
    root = safe_io.resolve(results or Path("nightly" if is_nightly else "runs")).absolute()
    if any(safe_io.resolve(path).absolute() == root for path in paths):
        raise UsageError(f"{root} is an input, and must not change; choose another directory with --results")
    display = Display(stderr=as_json)
    subject = f"merging {plural(len(shards.bundles), 'bundle')} of `acked {shards.whole.record.command}`"
    links: Sequence[str] = ()
    if is_nightly:
        with batch_directory.lock(root) as is_locked:
            if not is_locked:
                return nightly_results.give_up_on_busy(root, as_json=as_json)
            display.say(common.header(subject))
            directories.refuse_newer(root)
            with _withdrawing_reports_on_error(shards, root):
                result, links = _merge_nightly_run(shards, root, display)
    else:
        display.say(common.header(subject))
        result = _merge_batch(shards, root)
    batch_output.show(result, display, verbose=verbose, links=links)
    if as_json:
        print_json(result)
    return exit_code_of(result, fail_on)


def _merge_batch(shards: Shards, root: Path) -> BatchResult:
    merge = shards.combine(datetime.now(UTC))
    record = merge.batch.record
    directory = common.new_directory(root, shards.whole.name, record.seed or 0)
    return batches.save(conclude(merge.save(directory, record)))


@contextlib.contextmanager
def _withdrawing_reports_on_error(shards: Shards, root: Path) -> Iterator[None]:
    """If the block fails, keep a CI job from showing the summary of an earlier merge as the result of this one."""
    try:
        yield
    except AckedError:
        for name in {bundle.header.whole.name for bundle in shards.bundles}:
            merged_runs.withdraw_reports(root / name)
        raise


def _merge_nightly_run(shards: Shards, root: Path, display: Display) -> tuple[BatchResult, Sequence[str]]:
    """Add the nightly run to the history in `root`. Return its result, and the lines that name further reports."""
    requested = expiry.most_generous(
        [bundle.header.whole.keep or NightlyKeepPolicy() for bundle in shards.bundles]
    )
    # A bundle is untrusted, so it cannot lower the limits under which the latest nightly runs were saved.
    keep = expiry.most_generous([requested, *expiry.latest_policies(root)])
    if keep != requested:
        display.say(
            f"The lower limits of `keep` in these bundles apply once {expiry.LATEST_KEPT} earlier nightly runs "
            "in a row have had them."
        )
    place = merged_runs.find_place(root, shards)
    namesakes = merged_runs.problems_of_namesakes(root, shards, place)
    merge = shards.combine(datetime.now(UTC), place.earlier, place.previous_start, namesakes)
    _refuse_inconsistent(merge.batch)
    record = replace(merge.batch.record, namesake=place.namesake)
    plan = NightlyPlan(name=record.plan, budget_s=0, keep=keep, known=record.known, test_cases=())
    history_page.refuse_foreign_page(root)
    directory = place.directory
    if place.namesake:
        with safe_io.explain_write_errors(directory):
            safe_io.rename(directory, place.namesake)
    record = directories.open_merged_run(directory, record)
    locks.hold(directory)
    resuming.remove_reports(directory)
    common.record_start(directory, 0, record.started)
    expiry.save_policy(directory, requested)
    batch = merge.save(directory, record)
    earlier, pruner = nightly_results.recall(directory, plan, display)
    nightly_results.unlink_pruned_runs(pruner, directory)
    result = batches.save(pruner.with_deletions(conclude(batch, earlier)))
    return nightly_results.with_history(
        result, root, nightly_results.write_history(root, plan, link_runs=True)
    )


def _refuse_inconsistent(nightly_run: Batch) -> None:
    """Keep a nightly run that cannot be concluded out of the history, where it would break every later one."""
    try:
        history_page.column_of(nightly_run, NightlyHistory())
    except (LookupError, ValueError, ArithmeticError) as error:
        raise DamagedError(f"the records in the bundles contradict each other: {error!r}") from error
