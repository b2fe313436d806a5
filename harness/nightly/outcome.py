"""Concludes a night: its verdict, its findings, and what changed since the night before."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Literal

from msgspec import Struct
from msgspec.structs import asdict, replace

from harness.batch import conclusion
from harness.batch.known_findings import KnownFinding, entry_for
from harness.batch.records import Batch, JournalEntry, NightCell, by_cell, excuse, judged, violations
from harness.history.record.batch_result import BatchFinding, BatchResult, CellResult, CellState, Section
from harness.nightly.history import NightHistory, history_of, lost_in
from harness.report import confidence
from harness.text import plural
from harness.verdict import Verdict


class CellOutcome(CellResult, frozen=True, kw_only=True):
    """A cell in one night. Its `group` is the plan's name for the system, and `build` names what was tested."""

    rotation: int | None = None
    last_run: datetime | None = None
    """When the cell last ran: in this night or an earlier one."""
    missed_seeds: tuple[int, ...] = ()
    """The fixed seeds that had no run. A planted bug needs no more seeds once it is found."""
    build: str

    @property
    def last_ran(self) -> str:
        """When the cell last ran, in words."""
        return f"last ran on {self.last_run:%Y-%m-%d}" if self.last_run else "never ran"


class NightFinding(BatchFinding, frozen=True, kw_only=True):
    """A finding of one night, which has been open `since` that night or an earlier one."""

    since: str
    known: KnownFinding | None


class KnownOutcome(KnownFinding, frozen=True, kw_only=True):
    """An entry of the file of known findings, and what the night showed of it."""

    state: Literal["still occurs", "no longer occurs", "was not tested"]


class NightChange(Struct, frozen=True):
    """A difference from the nights before. `subject` is a finding's key, a cell, a system, or "acked"."""

    kind: Literal[
        "new finding",
        "first loss",
        "finding gone",
        "measurement",
        "worse",
        "better",
        "version",
        "cell added",
        "cell removed",
    ]
    subject: str
    sentence: str


class NightResult(BatchResult, frozen=True, kw_only=True):
    """The result of a night. Known findings don't count for the verdict.

    `certainty` has an entry for each cell that ran. `writes`, `lost` and `failovers` are the sums over those.
    """

    cells: tuple[CellOutcome, ...]
    findings: tuple[NightFinding, ...]
    night: str
    plan: str
    harness: str
    started: datetime
    writes: int
    lost: int
    failovers: int
    previous: str | None
    changes: tuple[NightChange, ...]
    known: tuple[KnownOutcome, ...]

    @property
    def tally(self) -> str:
        """The writes, the losses and the failovers of all cells. Different systems get no common bound."""
        return f"{self.lost:,} of {self.writes:,} writes lost over {plural(self.failovers, 'failover')}"


def conclude(night: Batch, before: NightHistory) -> NightResult:
    """Return the result of a nightly run, compared with the history `before` it."""
    after = before.then(history_of(night))
    runs = by_cell(night.runs)
    cells = [_cell(cell, runs[cell.name], night, after) for cell in night.record.cells]
    cells = list(_with_waiting(cells, before))
    gaps = (
        *_not_repeated(cells, after),
        *_nothing_asked(night, cells),
        *(f"the last night may have had a failing seed: {each}" for each in before.damaged),
    )
    findings = sorted(_findings(night, after), key=lambda each: (each.known is not None, -each.runs))
    sure = {
        name: confidence.of(run.summary for run in each)
        for name, each in runs.items()
        if each and not each[0].provoked
    }
    common = conclusion.conclude_batch(night, sorted(cells, key=lambda cell: cell.state.rank()), gaps=gaps)
    changes = (*_first_losses(night, before, after), *_changes(cells, findings, before, after))
    damaged = common.damaged or bool(before.damaged)
    result = NightResult(
        **asdict(replace(common, findings=tuple(findings), certainty=sure, damaged=damaged)),
        night=night.name,
        plan=night.record.plan,
        harness=night.record.harness,
        started=night.record.started,
        writes=sum(each.writes for each in sure.values()),
        lost=sum(each.lost for each in sure.values()),
        failovers=sum(each.failovers for each in sure.values()),
        previous=before.nights[-1] if before.nights else None,
        changes=changes if before.nights else (),
        known=tuple(_known(entry, night, after) for entry in night.record.known),
    )
    about = f"Night {night.name}: {result.about}; {result.tally}"
    return replace(result, about=about, sections=tuple(_sections(result)))


def _cell(cell: NightCell, runs: Sequence[JournalEntry], night: Batch, after: NightHistory) -> CellOutcome:
    seeds = {run.summary.seed for run in runs}
    fixed = () if any(run.provoked for run in runs) else night.record.fixed_seeds.get(cell.name, ())
    return CellOutcome(
        **asdict(conclusion.conclude_cell(cell.name, runs, night.record.known, group=cell.system)),
        rotation=cell.rotation,
        last_run=datetime.fromtimestamp(at, UTC) if (at := after.tested_at.get(cell.name)) else None,
        missed_seeds=tuple(seed for seed in fixed if seed not in seeds),
        build=after.builds[cell.name] if any(judged(run) or violations(run) for run in runs) else "",
    )


def _with_waiting(cells: Sequence[CellOutcome], before: NightHistory) -> Iterator[CellOutcome]:
    """Excuse the cells whose turn has not come. If no cell of a rotation ran, none of them is excused."""
    unmade = (CellState.SKIPPED, CellState.INAPPLICABLE)
    turning = {cell.rotation for cell in cells if cell.runs and cell.state not in unmade} - {None}
    for cell in cells:
        waits = not cell.runs and cell.rotation in turning and before.may_wait(cell.name)
        yield replace(cell, state=CellState.WAITING, headline=f"the cell {cell.last_ran}") if waits else cell


def _not_repeated(cells: Sequence[CellOutcome], after: NightHistory) -> Iterator[str]:
    """Name the earlier failures of the cells that pass only because the failing seed had no run."""
    passing = {cell.name for cell in cells if cell.state.verdict is Verdict.PASSED}
    for (cell, key), each in after.unresolved().items():
        if cell in passing:
            yield f"seed {each.seed} of {cell} had shown {key}, and did not run again"


def _nothing_asked(night: Batch, cells: Sequence[CellOutcome]) -> Iterator[str]:
    """Name the systems that would pass without a question."""
    scenarios = {cell.name: cell.scenario for cell in night.record.cells}
    for system in dict.fromkeys(cell.group for cell in cells):
        for gap in conclusion.nothing_asked(scenarios, [cell for cell in cells if cell.group == system]):
            yield f"{system}: {gap}"


def _findings(night: Batch, after: NightHistory) -> Iterator[NightFinding]:
    scenarios = {(each.system, each.key): (home, each) for home, each in after.shortest}
    groups = defaultdict(list)
    for run in night.runs:
        for cause in violations(run):
            entry = excuse(run, cause.key, night.record.known)
            groups[after.planned[run.cell], cause.key, entry].append((run, cause))
    for (system, key, entry), found in groups.items():
        home, saved = scenarios.get((system, key), ("", None))
        place = "" if home == night.name else f"../{home}"
        shortest = conclusion.describe_shortest(saved, night.folder, place) if saved else None
        finding = conclusion.describe_finding(system, found, shortest)
        since = min((after.open[cell, key].since for cell in finding.cells), key=after.nights.index)
        notes = [f"It has been open since the night {since}."]
        if entry:
            notes.append(f"It is known as {entry.issue}: {entry.reason}")
        elif finding.lost:
            notes.append("Only a known finding with `loses: true` excuses a loss.")
        yield NightFinding(**asdict(replace(finding, notes=tuple(notes))), since=since, known=entry)


def _known(entry: KnownFinding, night: Batch, after: NightHistory) -> KnownOutcome:
    """A finding no longer occurs only if all its cells were judged, including the seeds that had shown it."""
    if any(entry_for([entry], cause.key, run.cell) for run in night.runs for cause in violations(run)):
        return KnownOutcome(**asdict(entry), state="still occurs")
    cells = set(filter(entry.covers, after.planned))
    still_open = any(cell in cells and entry_for([entry], key, cell) for cell, key in after.open)
    tested = cells and cells <= {run.cell for run in night.runs if judged(run)} and not still_open
    return KnownOutcome(**asdict(entry), state="no longer occurs" if tested else "was not tested")


def _first_losses(night: Batch, before: NightHistory, after: NightHistory) -> Iterator[NightChange]:
    """A first loss is a change, even if it is permitted or known. So is the first loss that is not permitted."""
    for cell, runs in by_cell(night.runs).items():
        if after.lost.get(cell) != before.lost.get(cell):
            lost = plural(sum(map(lost_in, runs)), "acknowledged write")
            first = "beyond what the contract permits " if cell in before.lost else ""
            yield NightChange("first loss", cell, f"{cell} lost writes {first}for the first time: {lost}.")


def _changes(
    cells: Sequence[CellOutcome],
    findings: Sequence[NightFinding],
    before: NightHistory,
    after: NightHistory,
) -> Iterator[NightChange]:
    for each in findings:
        if new := [cell for cell in each.cells if (cell, each.key) not in before.open]:
            where = new[0] if len(new) == 1 else plural(len(new), "cell")
            where += f", but known as {each.known.issue}" if each.known else ""
            yield NightChange("new finding", each.key, f"New in {where}: {each.title} ({each.key}).")
    still_open = {key for cell, key in after.open if cell in after.planned}
    for key in sorted({key for _, key in before.open.keys() - after.open.keys()} - still_open):
        yield NightChange("finding gone", key, f"{key} did not occur again with the seeds that had shown it.")
    for (name, copy), count in after.measured.items():
        if (earlier := before.measured.get((name, copy), count)) != count:
            sentence = (
                f"In {name}, acknowledgements now wait for {copy} on {plural(count, 'node')}, not {earlier}."
            )
            yield NightChange("measurement", name, sentence)
    builds = {(cell.group, before.builds.get(cell.name), cell.build): None for cell in cells}
    for subject, old, build in (*builds, ("acked", f"Acked {before.harness}", f"Acked {after.harness}")):
        if old and build and old != build:
            yield NightChange("version", subject, f"{old} is now {build}.")
    for cell in cells:
        was = before.states.get(cell.name, CellState.WAITING if cell.rotation else CellState.NOT_RUN)
        only_its_turn = cell.state is CellState.WAITING or (
            was is CellState.WAITING and cell.state in (CellState.PASSING, CellState.INAPPLICABLE)
        )
        if cell.name not in before.planned:
            yield NightChange("cell added", cell.name, f"{cell.name} is new in the plan: {cell.state}.")
        elif cell.state is not was and not only_its_turn:
            sentence = f"{cell.name} went from {was} to {cell.state}."
            better = cell.state.rank() > was.rank() and cell.state.verdict is Verdict.PASSED
            yield NightChange("better" if better else "worse", cell.name, sentence)
    for name in before.planned:
        if name not in after.planned:
            yield NightChange("cell removed", name, f"{name} is no longer in the plan.")


def _sections(result: NightResult) -> Iterator[Section]:
    """Yield the changes since the night before, and what did not run or did not show."""
    if result.previous:
        changes = tuple(each.sentence for each in result.changes)
        yield Section(f"Changes since {result.previous}", changes or ("None.",))
    else:
        yield Section("Changes", ("This is the first night in this folder, so there is nothing to compare.",))
    absent = (each for each in result.known if each.state != "still occurs")
    yield Section(
        "Known findings that did not show", tuple(f"{k.finding} ({k.issue}) {k.state}." for k in absent)
    )
    ages = Counter(cell.last_ran for cell in result.cells if cell.state is CellState.WAITING)
    waiting = (f"{plural(count, 'cell')}: {age}" for age, count in sorted(ages.items()))
    yield Section("Cells that wait for their turn", tuple(waiting))
    missed = (cell for cell in result.cells if cell.missed_seeds and cell.state.verdict is Verdict.PASSED)
    seeds = (f"{cell.name}: {', '.join(map(str, cell.missed_seeds))}" for cell in missed)
    yield Section("Fixed seeds that did not run", tuple(seeds))
