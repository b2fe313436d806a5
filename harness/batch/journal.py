"""What a batch writes down while it runs, so that a later start can resume it."""

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from harness.batch import attempts, batch_directory, retention
from harness.batch.known_findings import KnownFinding
from harness.batch.records import Batch, BatchRecord, JournalEntry, state_of
from harness.batch.suite import Budget, PlannedRun
from harness.errors import AckedError
from harness.history.record.batch_result import TestCaseState
from harness.verdict import Verdict


class Journal:
    """The runs of a batch. `before` has the records of its earlier starts."""

    def __init__(self, before: Batch, record: BatchRecord, budget: Budget) -> None:
        self._directory, self._record, self._budget = before.directory, record, budget
        self._earlier = {entry.summary.name: entry for entry in before.runs}
        self._runs, self.saved_s = 0, budget.spent_s
        self.unsaved: list[JournalEntry] = []
        """The runs that the reports show, although a resumed batch makes them again."""
        self.failure: str | None = None
        """Why the batch can't go on, such as a full disk."""

    def replay(self, planned: PlannedRun) -> JournalEntry | None:
        """Return the entry of a run that an earlier start has made."""
        if entry := self._earlier.pop(planned.name, None):
            self._runs += 1
            if entry.test_case != planned.test_case:
                self.failure = (
                    f"{self._directory}: the journal is damaged: {planned.name} has the wrong test case"
                )
        return entry

    def add(self, entry: JournalEntry) -> None:
        """Write a run down. If that raises AckedError, the run stays among the `unsaved` ones."""
        self.unsaved.append(entry)
        batch_directory.add_run(self._directory, entry)
        self.unsaved.pop()
        self._runs += 1
        if entry.summary.directory:
            self.save()

    def save(self, *, finished: bool = False) -> None:
        """Save how far the batch has come."""
        runs, self.saved_s = max(self._record.runs, self._runs), self._budget.spent_s
        record = replace(self._record, runs=runs, spent_s=self.saved_s, shrinking_s=self._budget.shrinking_s)
        try:
            batch_directory.save_record(
                self._directory, replace(record, updated=datetime.now(UTC), finished=finished)
            )
        except AckedError as error:
            self.failure = self.failure or str(error)

    def close(self, *, interrupted: bool) -> Batch:
        """Save the progress a last time, and return all records of the batch."""
        self.save(finished=not (interrupted or self.failure))
        batch = batch_directory.read(self._directory)
        return replace(
            batch, runs=(*batch.runs, *self.unsaved), interrupted=interrupted, failure=self.failure
        )


def recover_violation(
    directory: Path, planned: PlannedRun, known: Sequence[KnownFinding]
) -> JournalEntry | None:
    """Return a violation that missed the journal in a crash, because a second run might not show it."""
    found = (attempts.recover_entry(planned, path) for path in retention.tries_of(directory, planned.name))
    return next((each for each in found if each and is_violation(each, known)), None)


def is_violation(entry: JournalEntry, known: Sequence[KnownFinding]) -> bool:
    """Return whether a run showed a violation that was provoked, or that no known finding excuses."""
    return entry.summary.verdict is Verdict.FAILED and (
        entry.provoked or state_of([entry], known) is TestCaseState.FAILING
    )
