"""What the runner asks of a suite, and the simplest suite: a list.

The time of a batch, and how much of it goes to shrinking.
"""

import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from harness.batch import conclusion
from harness.batch.records import Batch, BatchRecord, JournalEntry, by_cell
from harness.errors import UsageError
from harness.history.record.batch_result import BatchResult, CellResult, CellState
from harness.history.record.summary import AGAIN
from harness.scenario.scenario import Scenario
from harness.text import plural
from harness.verdict import Verdict


class PlannedRun(Struct, frozen=True, kw_only=True):
    """A run that a suite asks for. Within a batch, one `name` always means the same scenario."""

    name: str
    cell: str
    scenario: Scenario
    title: str = ""
    """Runs that differ only in their kind of machines share it."""
    fault: str | None = None
    variant: str = ""
    """With `fault`, the place in the matrix of modes and faults."""
    subject: str | None = ""
    """Each finding is shrunk once for a subject, by default the system. None shrinks nothing."""
    provoked: bool = False
    """Whether the suite wants a violation, to test Acked. Such a violation is no finding."""
    guards: str = ""
    """The failure that gets no tick on these machines unless this run loses writes."""
    due: bool = True
    """Whether the run goes before shrinking when time is short."""
    drawn: bool = False
    """Whether the run is one seed of a search."""
    commit: str = ""
    limit_s: float | None = None
    """After this time the run has hung. The default follows from the scenario."""
    keep: bool = True
    """If false, the folder stays only if it shows something that the scenario can't show again."""
    twice: bool = False
    """Whether to check that a simulation without a folder gives the same bytes twice."""
    counts: bool = True
    """If false, only the suite learns the result."""
    note: str = ""
    """A line for the user when the run starts."""
    skipped: str | None = None
    """Why the run can't be made."""


class Suite(Protocol):
    """A source of runs. To resume a batch, the runner answers a new suite's requests from the journal."""

    @property
    def scenarios(self) -> Sequence[Scenario]:
        """Scenarios that stand for all runs. They show the systems and the machines, and identify the suite."""

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return a run that needs none of the `busy` kinds of machines, or None if there is none for now.

        `left_s` is the rest of the budget. The suite has ended when it returns None while nothing runs.
        """

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Learn how a run ended, and return the entry for the journal. Runs end in any order."""

    def conclude(self, batch: Batch) -> BatchResult:
        """Return the result of the batch."""


class ListedRuns:
    """A suite that is known beforehand. With `until_violated`, a violation ends the runs of its cell.

    Raises UsageError if two runs need the same folder.
    """

    def __init__(self, runs: Iterable[PlannedRun], *, until_violated: bool = False) -> None:
        self.runs = tuple(runs)
        folders = Counter(each.name + suffix for each in self.runs for suffix in ("", AGAIN))
        if clash := next((name for name, count in folders.items() if count > 1), None):
            raise UsageError(f"two runs would be called {clash}: rename one of the scenarios")
        self.scenarios = [each.scenario for each in self.runs]
        self._waiting = list(self.runs)
        self._until_violated = until_violated

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return the first run whose machines are free."""
        at = next((at for at, each in enumerate(self._waiting) if each.scenario.machines not in busy), None)
        return None if at is None else self._waiting.pop(at)

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Learn how a run ended."""
        if self._until_violated and entry.summary.verdict is Verdict.VIOLATED:
            self._waiting = [each for each in self._waiting if each.cell != planned.cell]
        return entry

    def conclude(self, batch: Batch) -> BatchResult:
        """Return the result. A cell holds only if all its runs were made."""
        made, planned = by_cell(batch.runs), dict[str, list[PlannedRun]]()
        for each in self.runs:
            planned.setdefault(each.cell, []).append(each)
        cells = [_cell(name, runs, made[name]) for name, runs in planned.items()]
        return conclusion.conclude_batch(batch, cells, gaps=tuple(_unrepeatable(batch.runs)))


def _cell(name: str, planned: Sequence[PlannedRun], made: Sequence[JournalEntry]) -> CellResult:
    cell = conclusion.conclude_cell(name, made, group=planned[0].scenario.mode)
    if len(made) < len(planned) and cell.state.verdict is Verdict.HOLDS:
        headline = f"only {len(made)} of {plural(len(planned), 'run')} were made"
        return replace(cell, state=CellState.NOT_REACHED, headline=headline, why="")
    return cell


def _unrepeatable(made: Sequence[JournalEntry]) -> Iterable[str]:
    """Name the cells in which one seed gave two different simulations."""
    digests: dict[tuple[str, int], set[str]] = {}
    for run in made:
        if run.digest and not run.summary.interrupted:
            digests.setdefault((run.cell, run.summary.seed), set()).add(run.digest)
    for (cell, seed), seen in digests.items():
        if len(seen) > 1:
            yield f"seed {seed} of {cell} gave different simulations, which is a defect of the harness"


class Budget:
    """The time of a batch over all its starts. Shrinking may take the share `shrink` of it."""

    def __init__(
        self, record: BatchRecord, shrink: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._clock, self._origin_s = clock, clock() - record.spent_s
        self._total_s = record.budget_s or math.inf
        self._share_s = shrink and shrink * self._total_s
        self.shrinking_s = record.shrinking_s

    @property
    def spent_s(self) -> float:
        """The time that the batch has used."""
        return self._clock() - self._origin_s

    @property
    def left_s(self) -> float:
        """The rest of the time. It is infinite without a budget."""
        return self._total_s - self.spent_s

    def slice_s(self, findings: int, *, jobs: int, run_is_due: bool, more_runs: bool) -> float:
        """Return the time for shrinking the first of the waiting findings, or 0 if it is not their turn.

        A due run goes first, until shrinking needs all that is left. `more_runs` may show another finding, so they
        hold back one slice.
        """
        left_s = self.left_s
        allowed_s = min(left_s, self._share_s - self.shrinking_s)
        if not findings or allowed_s <= 1 or (run_is_due and allowed_s < left_s):
            return 0.0
        side_by_side = allowed_s == left_s and findings < jobs
        return allowed_s if side_by_side else allowed_s / (findings + more_runs)

    @contextlib.contextmanager
    def reserve(self, slice_s: float) -> Iterator[None]:
        """Set a slice aside while a finding is shrunk, and then charge only what it took."""
        began_s, reserved_s = self._clock(), slice_s if math.isfinite(slice_s) else 0.0
        self.shrinking_s += reserved_s
        try:
            yield
        finally:
            self.shrinking_s += self._clock() - began_s - reserved_s
