"""A run that `acked verify` plans, with its position in the matrix."""

from msgspec.structs import replace

from harness.batch.records import JournalEntry
from harness.batch.suite import PlannedRun, Purpose


class VerifyRun(PlannedRun, frozen=True, kw_only=True):
    """A run of a verification. If its purpose is `AUXILIARY`, it repeats a test case with a suggested fix."""

    title: str = ""
    """The name without the backend. The default is the name of the test case."""
    fault: str | None = None
    """The fault scenario or the single fault that the run tests, or None for a run outside the matrix."""
    variant: str = ""
    """The label of the fault's variant, if the matrix has several."""
    known_bad_for: str = ""
    """The fault scenario that cannot pass on this backend unless this known-bad configuration loses writes."""

    def annotate(self, entry: JournalEntry) -> JournalEntry:
        """Add the run's position in the matrix to its journal entry."""
        run = replace(
            entry.summary, title=self.title or self.test_case, fault=self.fault, variant=self.variant
        )
        return replace(entry, known_bad_for=self.known_bad_for, summary=run)

    def announce(self) -> str:
        """Return the progress line for a run that tests a fix. Such a run prints no line when it ends."""
        return f"trying the fix in {self.fault}" if self.purpose is Purpose.AUXILIARY else ""
