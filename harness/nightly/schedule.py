"""Chooses the next run of a night. The choice depends only on the records, so a resumed night simply goes on.

Every cell gets one run first, beginning with the cell that has been untested longest. The other seeds that are due
come next, and new seeds last. In both of these phases, the turn goes to the cell that has used the least time for
its share.

Cells in rotation get their first run after the other cells, unless they may not wait.

The suite of a night: the cells of its plan, in the order of the schedule.
"""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from harness.batch.journal import recover_violation
from harness.batch.known_findings import entry_for
from harness.batch.records import Batch, JournalEntry
from harness.batch.suite import PlannedRun, Purpose, RecordingPolicy
from harness.history.record.run_directory import CELLS, RESULTS_FILE
from harness.history.record.summary import AGAIN
from harness.nightly import outcome
from harness.nightly.history import NightHistory, new_seeds
from harness.nightly.outcome import NightResult
from harness.nightly.plan import NightPlan, PlannedCell
from harness.scenario.builtin.matrix import seed_of
from harness.verdict import Verdict

MOST_ERRORS = 3
"""After this many errors, a cell leaves the rest of its time to the other cells."""


class NextRun(NamedTuple):
    """A run to make. A seed is `due` if it is fixed, or if it showed a finding that is still open."""

    cell: PlannedCell
    seed: int
    due: bool


class _Account:
    """What a cell has used tonight."""

    def __init__(self, cell: PlannedCell, night: str, earlier: NightHistory) -> None:
        self.cell = cell
        self.due = (*earlier.open_seeds(cell.name), *cell.fixed_seeds)
        new = itertools.islice(new_seeds(night, cell.name), cell.new_seeds)
        self._seeds = itertools.chain(self.due, new)
        self._next = next(self._seeds, None)
        self.taken: set[int] = set()
        self.finished = self.errors = 0
        self.spent_s = 0.0
        self.retired = False
        self.suspect = False
        """Whether another cell of the same system has hung."""

    def next_seed(self) -> int | None:
        while self._next in self.taken:
            self._next = next(self._seeds, None)
        return None if self.retired else self._next

    def run_s(self) -> float:
        """Estimate the duration of a run."""
        if self.finished:
            return self.spent_s / self.finished
        return self.cell.least_s

    def rank(self) -> tuple[bool, bool, bool, float]:
        used_s = len(self.taken) * self.run_s()  # this includes the runs in progress
        return (
            bool(self.taken),
            bool(self.taken) and self.next_seed() not in self.due,
            self.suspect and not self.taken,
            used_s / self.cell.share,
        )


class NightSchedule:
    """Hands out the runs of some cells. The new seeds derive from the name of the `night`."""

    def __init__(self, cells: Iterable[PlannedCell], night: str, earlier: NightHistory) -> None:
        self._accounts = {
            cell.name: _Account(cell, night, earlier) for cell in _in_order(list(cells), earlier)
        }

    def next(self, left_s: float, busy: Collection[str] = ()) -> NextRun | None:
        """Return the next run that fits into the time left and needs none of the `busy` backends."""
        for account in sorted(self._accounts.values(), key=_Account.rank):
            seed = account.next_seed()
            if seed is not None and account.run_s() < left_s and account.cell.scenario.backend not in busy:
                return NextRun(account.cell, seed, due=seed in account.due or not account.taken)
        return None

    def start(self, turn: NextRun) -> None:
        """Note that a run has started."""
        self._accounts[turn.cell.name].taken.add(turn.seed)

    def finish(self, run: JournalEntry) -> None:
        """Charge a run to its cell. A hang, a skip or the planted bug ends the runs of a cell."""
        account = self._accounts[run.cell]
        account.taken.add(run.summary.seed)
        account.finished += 1
        account.spent_s += run.seconds
        account.errors += run.summary.verdict is Verdict.ERROR
        account.retired |= run.hung or bool(run.summary.skipped) or account.errors >= MOST_ERRORS
        account.retired |= run.provoked and run.summary.verdict is Verdict.FAILED
        if run.hung:
            for other in self._accounts.values():
                other.suspect |= other.cell.cell.system == account.cell.cell.system


def _in_order(cells: list[PlannedCell], earlier: NightHistory) -> list[PlannedCell]:
    """Order the first runs. In rotation the modes alternate, and a hash mixes the cells that have never run."""

    def tested_at(cell: PlannedCell) -> float:
        return earlier.tested_at.get(cell.name, 0.0)

    steady = sorted((each for each in cells if each.cell.rotation is None), key=tested_at)
    rotating = [each for each in cells if each.cell.rotation is not None]
    urgent, queues = [], defaultdict(list)
    for each in sorted(rotating, key=lambda cell: (tested_at(cell), seed_of(0, cell.name))):
        if earlier.may_wait(each.name):
            queues[each.cell.rotation, each.cell.mode].append(each)
        else:
            urgent.append(each)
    rounds = itertools.zip_longest(*queues.values())
    return [*urgent, *steady, *(cell for one in rounds for cell in one if cell)]


class ScheduledRun(PlannedRun, frozen=True, kw_only=True):
    """A run that the nightly schedule has chosen."""

    source: PlannedCell
    """The test case, as the nightly plan describes it."""

    def annotate(self, entry: JournalEntry) -> JournalEntry:
        """Add the tested commit and the expectations of the test case to the journal entry."""
        return replace(
            entry, commit=self.source.commit, provoked=self.source.provoked, guards=self.source.guards
        )


class NightSuite:
    """The runs of a plan. `night` has the records so far."""

    def __init__(self, plan: NightPlan, night: Batch, earlier: NightHistory) -> None:
        self._plan, self._earlier = plan, earlier
        self._cells = {cell.name: cell for cell in plan.cells}
        self.scenarios = [cell.scenario for cell in self._cells.values()]
        self._schedule = NightSchedule(self._cells.values(), night.folder.name, earlier)
        self._begun = list(dict.fromkeys(self._begun_in(night)))

    def shrunk_findings(self) -> set[tuple[str, str]]:
        """Return system and key of the findings that earlier nights have shrunk, or that are known."""
        return {
            (each.system, each.key)
            for _, each in self._earlier.shortest
            if each.complete or entry_for(self._plan.known, each.key, each.cell)
        }

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return the runs that an earlier start has made, and then those that the schedule chooses."""
        if self._begun:
            name, seed = self._begun.pop(0)
            turn = NextRun(self._cells[name], seed, due=True)
        elif (chosen := self._schedule.next(left_s, busy)) is None:
            return None
        else:
            turn = chosen
        self._schedule.start(turn)
        return self._planned(turn)

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Charge a run to its cell."""
        self._schedule.finish(entry)
        return entry

    def conclude(self, batch: Batch) -> NightResult:
        """Return the result of the nightly run."""
        return outcome.conclude(batch, self._earlier)

    def _planned(self, turn: NextRun) -> PlannedRun:
        cell, fixed = turn.cell, turn.seed in turn.cell.fixed_seeds
        keep = cell.fuzz_target is None or fixed or turn.seed in self._earlier.open_seeds(cell.name)
        return ScheduledRun(
            name=f"{cell.name}-s{turn.seed}",
            cell=cell.name,
            scenario=cell.scenario_of(turn.seed),
            purpose=Purpose.TEST if cell.fuzz_target is None else Purpose.FUZZING,
            recording=RecordingPolicy.KEEP if keep else RecordingPolicy.DISCARD,
            subject=None if cell.provoked else cell.cell.system,
            due=turn.due,
            limit_s=self._plan.limit_s(cell),
            source=cell,
        )

    def _begun_in(self, night: Batch) -> Iterator[tuple[str, int]]:
        """Yield cell and seed of the runs in the journal, and of the violations that just missed it."""
        yield from ((run.cell, run.summary.seed) for run in night.runs if run.cell in self._cells)
        recorded = {run.summary.name for run in night.runs}
        for path in sorted(night.folder.glob(f"{CELLS}/*/{RESULTS_FILE}")):
            run = path.parent.name.removesuffix(AGAIN)
            name, _, seed = run.rpartition("-s")
            if name in self._cells and seed.isdecimal() and run not in recorded:
                planned = self._planned(NextRun(self._cells[name], int(seed), due=True))
                if recover_violation(night.folder, planned, self._plan.known):
                    yield name, int(seed)
