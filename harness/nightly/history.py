"""The history of nights: which findings are open, and how each cell last did.

The schedule, the verdict and the history page all use this history, so they cannot disagree about a finding.
"""

import itertools
from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

from harness.batch.known_findings import KnownFinding, entry_for
from harness.batch.records import Batch, JournalEntry, Shortest, by_cell, judged, loses, state_of, violations
from harness.history.record.batch_result import CellState
from harness.scenario.builtin.matrix import seed_of


class OpenFinding(Struct, frozen=True, kw_only=True):
    """A finding in one cell. It stays open until its `seed` is judged again in a night that does not show it.

    If the finding `loses` writes, the seed is one that lost some.
    """

    seed: int
    loses: bool
    since: str


class NightHistory(Struct, frozen=True, kw_only=True):
    """What some `nights` amount to. Each mapping has the name of a cell as its key, unless it says otherwise.

    `harness`, `planned`, `known`, `damaged` and `repeated` are those of the last night.
    """

    nights: tuple[str, ...] = ()
    harness: str = ""
    planned: dict[str, str] = {}
    """The system of each cell."""
    known: tuple[KnownFinding, ...] = ()
    damaged: tuple[str, ...] = ()
    repeated: dict[str, set[int]] = {}
    """The seeds that were judged, except the night's many new ones, which no earlier night can have had."""
    tested_at: dict[str, float] = {}
    states: dict[str, CellState] = {}
    builds: dict[str, str] = {}
    lost: dict[str, bool] = {}
    """The cells that have ever lost writes, each with whether the contract permitted all of these losses."""
    measured: dict[tuple[str, str], int] = {}
    """By cell and kind of copy: the fewest copies that an acknowledgement waited for, when last measured."""
    open: dict[tuple[str, str], OpenFinding] = {}
    """By cell and key."""
    shortest: tuple[tuple[str, Shortest], ...] = ()
    """Each with the name of its night."""

    def then(self, night: "NightHistory") -> "NightHistory":
        """Return this history, followed by that of one more night."""
        found = {at: each for at, each in self.open.items() if each.seed not in night.repeated.get(at[0], ())}
        for at, each in night.open.items():
            if at not in found or each.loses > found[at].loses:
                found[at] = replace(each, since=self.open.get(at, each).since)
        # A closed finding loses its scenario. If the finding returns, another bug may be behind it.
        wanted = {(night.planned.get(cell), key) for cell, key in found}
        shortest: dict[tuple[str, str], tuple[str, Shortest]] = {}
        for home, new in self.shortest + night.shortest:
            at = new.system, new.key
            if at in wanted and (at not in shortest or new.complete or new.size <= shortest[at][1].size):
                shortest[at] = home, new
        return replace(
            night,
            nights=self.nights + night.nights,
            tested_at=self.tested_at | night.tested_at,
            states=self.states | night.states,
            builds=self.builds | night.builds,
            lost=self.lost | {cell: each and self.lost.get(cell, True) for cell, each in night.lost.items()},
            measured=self.measured | night.measured,
            open=found,
            shortest=tuple(shortest.values()),
        )

    def unresolved(self) -> dict[tuple[str, str], OpenFinding]:
        """Return the open findings of the planned test cases, except those that are known."""
        return {
            (cell, key): each
            for (cell, key), each in self.open.items()
            if cell in self.planned and not entry_for(self.known, key, cell, loses=each.loses)
        }

    def may_wait(self, cell: str) -> bool:
        """Return whether a cell may sit out a night: it has no open finding, and its last run did not go wrong."""
        wrong = (CellState.FAILING, CellState.ERROR, CellState.INCONCLUSIVE)
        return not self.open_seeds(cell) and self.states.get(cell) not in wrong

    def open_seeds(self, cell: str) -> list[int]:
        """Return the seeds that showed the open findings of a cell."""
        return [each.seed for (name, _), each in self.open.items() if name == cell]


def history_of(night: Batch) -> NightHistory:
    """Return the history of one night alone."""
    facts = NightHistory(
        nights=(night.name,),
        harness=night.record.harness,
        planned={cell.name: cell.system for cell in night.record.cells},
        known=night.record.known,
        damaged=night.damaged,
        shortest=tuple((night.name, each) for each in night.shortest),
    )
    for cell, runs in by_cell(night.runs).items():
        facts.tested_at[cell] = runs[0].started.timestamp()
        facts.states[cell] = state_of(runs, night.record.known)
        facts.builds.update((cell, build_of(run)) for run in runs if judged(run) or violations(run))
        if losing := [run.summary for run in runs if lost_in(run)]:
            facts.lost[cell] = all((each.lost or 0) == (each.permitted or 0) for each in losing)
        new = set(itertools.islice(new_seeds(night.name, cell), len(runs)))
        facts.repeated[cell] = {run.summary.seed for run in runs if judged(run)} - new
    for run in night.runs:
        for each in run.summary.measurement.copies if run.summary.measurement else ():
            if (count := each.measured) is not None:
                facts.measured[run.cell, each.copy] = min(
                    count, facts.measured.get((run.cell, each.copy), count)
                )
        for at in ((run.cell, cause.key) for cause in violations(run)):
            found = OpenFinding(seed=run.summary.seed, loses=loses(run, at[1]), since=night.name)
            if at not in facts.open or found.loses > facts.open[at].loses:
                facts.open[at] = found
    return facts


def new_seeds(night: str, cell: str) -> Iterator[int]:
    """Yield the seeds that only the night of this name gives to a cell."""
    return (seed_of(number, f"{night}/{cell}") % 2**31 for number in itertools.count())


def lost_in(run: JournalEntry) -> int:
    """Return the number of writes that a run lost, in its first try too. A provoked loss does not count."""
    first = run.summary.first_try
    return 0 if run.provoked else (run.summary.lost or 0) + ((first.lost or 0) if first else 0)


def build_of(run: JournalEntry) -> str:
    """Name the system that a run tested, with its version and commit."""
    return " ".join(
        filter(None, (run.summary.system, run.summary.version, run.commit and f"at {run.commit}"))
    )
