"""Makes passing runs inconclusive if a known-bad configuration lost no writes in the same fault scenario.

A known-bad configuration is a replication mode that is expected to lose writes in a particular fault scenario. If
that mode loses no writes, the faults were too weak to test the other modes.
"""

from collections.abc import Hashable, Mapping

from msgspec.structs import replace

from harness.api.checker import Uncertainty
from harness.batch.records import Batch, JournalEntry
from harness.record.result import RootCause
from harness.verdict import Verdict


def check_known_bad_run(run: JournalEntry) -> JournalEntry:
    """Make a run inconclusive if it used a known-bad configuration but lost no writes."""
    return _make_inconclusive(run, run) if run.known_bad_for and not run.summary.lost else run


def apply_known_bad_results(batch: Batch, groups: Mapping[str, Hashable]) -> Batch:
    """Make passing runs inconclusive if the known-bad configuration in their group never lost a write.

    `groups` maps each test case's name to its group. A group consists of test cases that differ only in mode.
    """
    known_bad = [
        run for run in batch.runs if run.known_bad_for and run.summary.applies and run.test_case in groups
    ]
    cases_with_loss = {run.test_case for run in known_bad if run.summary.lost}
    finished = [run for run in known_bad if not run.summary.interrupted]
    lossless_by_group = {
        groups[run.test_case]: run for run in finished if run.test_case not in cases_with_loss
    }
    runs = (_make_inconclusive(run, lossless_by_group.get(groups.get(run.test_case))) for run in batch.runs)
    return replace(batch, runs=tuple(runs))


def _make_inconclusive(run: JournalEntry, known_bad: JournalEntry | None) -> JournalEntry:
    if known_bad is None or run.summary.verdict is not Verdict.PASSED:
        return run
    cause = RootCause(
        verdict=Verdict.INCONCLUSIVE,
        checker="controls",
        key=f"{Verdict.INCONCLUSIVE}/controls/{Uncertainty.UNTESTED}",
        uncertainty=Uncertainty.UNTESTED,
        title=f"the known-bad configuration for {known_bad.known_bad_for} lost no writes on the "
        f"{known_bad.summary.backend} backend",
        sentence=f"{known_bad.summary.mode} must lose writes in {known_bad.known_bad_for}, "
        f"but {known_bad.test_case} "
        "showed no loss. This fault scenario may therefore have been ineffective.",
    )
    causes = (cause, *run.summary.causes)
    summary = replace(run.summary, verdict=cause.verdict, headline=cause.title, causes=causes, flaky=False)
    return replace(run, summary=summary)
