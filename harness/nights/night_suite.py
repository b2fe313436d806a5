"""The suite of a night: the cells of its plan, in the order of the schedule."""

from collections.abc import Collection, Iterator

from harness.batch.journal import recover_violation
from harness.batch.known import entry_for
from harness.batch.records import Batch, JournalEntry
from harness.batch.suite import PlannedRun
from harness.nights import outcome
from harness.nights.history import NightHistory
from harness.nights.outcome import NightResult
from harness.nights.plan import NightPlan
from harness.nights.schedule import NextRun, NightSchedule
from harness.record.run_folder import CELLS, RESULTS_FILE
from harness.record.summary import AGAIN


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
        return PlannedRun(
            name=f"{cell.name}-s{turn.seed}",
            cell=cell.name,
            scenario=cell.scenario_of(turn.seed),
            subject=None if cell.provoked else cell.cell.system,
            provoked=cell.provoked,
            guards=cell.guards,
            due=turn.due,
            drawn=cell.aim is not None,
            commit=cell.commit,
            limit_s=self._plan.limit_s(cell),
            keep=cell.aim is None or fixed or turn.seed in self._earlier.open_seeds(cell.name),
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
