"""Finds the *gaps* of a batch: the reasons why it cannot pass, even if every test case has passed."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from harness.batch.conclude import probes
from harness.batch.conclude.history import Nights
from harness.batch.conclude.mode_names import name_cluster
from harness.batch.record.records import Batch, BatchRecord, JournalEntry
from harness.batch.record.test_case import Concluded, Kind
from harness.record.batch_result import Omission, TestCaseResult, TestCaseState
from harness.scenario.builtin.probe import PROBE
from harness.verdict import Verdict


def of_records(batch: Batch) -> Iterator[str]:
    """Yield a gap for each record that is unfinished, damaged or inconsistent."""
    if batch.failure:
        yield f"the remaining runs were cancelled: {batch.failure}"
    if not batch.record.finished:
        yield "the batch has not finished"
    yield from batch.record.shard_gaps
    yield from batch.damaged
    if batch.record.shards:
        yield from (f"{name} differs between the shards" for name in _mixed_builds(batch))
        yield from _mixed_versions(batch)
    elif batch.record.starts > 1:
        yield from (f"{name} changed before the batch resumed" for name in _mixed_builds(batch))
    yield from dict.fromkeys(run.gap for run in batch.runs if run.gap)
    yield from _unrepeatable(batch.runs)


def of_selection(record: BatchRecord, results: Concluded) -> Iterator[str]:
    """Yield the reasons why the test cases did not test what the user asked for."""
    clusters = {case: result for case, result in results.items() if case.kind is not Kind.PROTOCOL}
    systems = dict.fromkeys(case.system for case in clusters)
    for system in systems:
        of_system = {case: result for case, result in clusters.items() if case.system == system}
        if gap := _why_nothing_was_tested(of_system, is_whole=not record.shard):
            yield f"{system}: {gap}" if len(systems) > 1 else gap
    tested = {case.scenario for case, result in clusters.items() if result.counts or _is_deferred(result)}
    untested = [name for name in record.scope.named if name not in tested]
    # Another shard may have the test cases that can run a scenario.
    if tested and untested and not (record.allow_skipped or record.shard):
        yield f"no selected mode can run {', '.join(untested)} (--allow-skipped accepts this)"


def of_history(record: BatchRecord, results: Concluded, nights: Nights) -> Iterator[str]:
    """Yield a gap for each test case that permits a pass, but did not rerun a seed that failed earlier."""
    omissions = (Omission.SKIPPED, Omission.UNSUPPORTED)
    passing = {
        result.name
        for result in results.values()
        if result.state.verdict is Verdict.PASSED or result.omission in omissions
    }
    advice = " (a shard in a new directory needs --history)" if record.shards else ""
    for (test_case, key), finding in nights.after.unresolved().items():
        if test_case in passing and not nights.after.repeats_of(test_case, finding):
            yield f"seed {finding.seed} of {test_case} failed earlier with {key}, and was not rerun{advice}"
    for problem in nights.before.damaged:
        yield f"the last nightly run is damaged, so a failing seed may be missing from this run: {problem}"


def _why_nothing_was_tested(results: Concluded, *, is_whole: bool) -> str:
    """Return a gap if no fault scenario could run, or if only probes ran and they could measure nothing."""
    if all(case.kind is Kind.MEASUREMENT and case.scenario == PROBE for case in results):
        states = {copy.state for probe in probes.measurements(results.values()) for copy in probe.copies}
        return "the probe cannot stall any copy on this backend" if states == {"impossible"} else ""
    with_faults = [result for case, result in results.items() if case.kind is not Kind.MEASUREMENT]
    in_matrix = [result for case, result in results.items() if case.kind is Kind.FAULT_SCENARIO]
    # Other test cases do not make up for a matrix that cannot run, unless it runs in another shard or night.
    if is_whole and in_matrix and not any(map(_is_deferred, in_matrix)):
        with_faults = in_matrix
    if {result.state for result in with_faults} == {TestCaseState.INAPPLICABLE}:
        return "no fault scenario is applicable"
    possible = [result for result in with_faults if result.counts and result.omission is not Omission.SKIPPED]
    return "no fault scenario can run here" if with_faults and not possible else ""


def _is_deferred(result: TestCaseResult) -> bool:
    return result.state is TestCaseState.WAITING


def _unrepeatable(runs: Sequence[JournalEntry]) -> Iterator[str]:
    """Yield a reason why the batch is inconclusive for each seed whose simulations differ."""
    digests: dict[tuple[str, int], set[str]] = {}
    for run in runs:
        if run.digest and not run.summary.interrupted:
            # One seed of `combinations` has several runs with different rounds.
            name = run.summary.name if run.table else run.test_case.name
            digests.setdefault((name, run.summary.seed), set()).add(run.digest)
    for (name, seed), seen in digests.items():
        if len(seen) > 1:
            yield f"seed {seed} of {name} gave different simulations, which is a bug in Acked"


def _mixed_builds(batch: Batch) -> Iterator[str]:
    """Yield the name of each server whose build differs between runs."""
    builds = defaultdict(set)
    for run in batch.runs:
        if server := run.summary.state.startup.server:
            builds[f"{server.program} on {run.summary.backend} machines"].add(server.sha256)
        if version := run.summary.state.startup.version:
            builds[f"the server of {run.test_case.name}"].add(version)
    yield from (name for name, seen in builds.items() if len(seen) > 1)


def _mixed_versions(batch: Batch) -> Iterator[str]:
    """Yield a gap for each system of which the shards tested different versions, wherever it was installed.

    Scenario files are left out, because each of them may select its own server.
    """
    versions: defaultdict[str, defaultdict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for run in batch.runs:
        summary = run.summary
        if summary.state.startup.version and run.kind is not Kind.FILE and not run.kind.has_planted_bug:
            versions[name_cluster(run.test_case)][summary.made_on].add(summary.state.startup.version)
    for subject, by_shard in versions.items():
        if not set.intersection(*by_shard.values()):
            names = sorted(set.union(*by_shard.values()))
            yield f"the shards tested different versions of {subject}: {', '.join(names)}"
