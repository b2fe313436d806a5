"""A *guard* is a control within a matrix. If it loses no write, its failure gets no tick on those machines."""

from collections.abc import Hashable, Mapping

from msgspec.structs import replace

from harness.batch.records import Batch, JournalEntry
from harness.history.record.result import RootCause
from harness.verdict import Verdict


def heed_own(run: JournalEntry) -> JournalEntry:
    """Take the tick from a guard that has lost nothing, so that it gets a retry."""
    return _doubt(run, run) if run.guards and not run.summary.lost else run


def heed(batch: Batch, questions: Mapping[str, Hashable]) -> Batch:
    """Take the ticks from the test cases whose guard lost nothing in any run. Test cases of one question share a guard."""
    guards = [run for run in batch.runs if run.guards and run.summary.applies and run.test_case in questions]
    caught = {run.test_case for run in guards if run.summary.lost}
    missed = {questions[run.test_case]: run for run in guards if run.test_case not in caught}
    runs = (_doubt(run, missed.get(questions.get(run.test_case))) for run in batch.runs)
    return replace(batch, runs=tuple(runs))


def _doubt(run: JournalEntry, guard: JournalEntry | None) -> JournalEntry:
    if guard is None or run.summary.verdict is not Verdict.PASSED:
        return run
    inconclusive_finding = RootCause(
        verdict=Verdict.INCONCLUSIVE,
        checker="controls",
        key="controls",
        title=f"the control of {guard.guards} was not caught on {guard.summary.backend} machines",
        sentence=f"{guard.summary.mode} must lose writes in {guard.guards}, but {guard.test_case} showed no loss. "
        "So this failure may not have asked its question.",
    )
    causes = (inconclusive_finding, *run.summary.causes)
    summary = replace(
        run.summary,
        verdict=inconclusive_finding.verdict,
        headline=inconclusive_finding.title,
        causes=causes,
        flaky=False,
    )
    return replace(run, summary=summary)
