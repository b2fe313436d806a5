"""A cell over all nights: whether it is failing, flaky or passing, and since when it has been bad."""

import itertools
from collections import defaultdict
from collections.abc import Container, Iterable, Sequence
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from harness.record.batch_result import CellState
from harness.site.batches import CellMark, RunBatch
from harness.text import plural

FLAKY_NIGHTS = 10
"""A cell stays flaky until it has been steady in this many of its nights."""

_GOOD = {CellState.PASSING, CellState.FLAKY}
_UNTESTED = {CellState.NOT_REACHED, CellState.SKIPPED, CellState.WAITING, CellState.INAPPLICABLE}
_UNJUDGED = {CellState.ERROR, CellState.INCONCLUSIVE}


class CellNight(NamedTuple):
    """A cell in one night."""

    night: RunBatch
    mark: CellMark

    @property
    def versions(self) -> tuple[str, str]:
        """The versions of the system and of Acked."""
        return self.mark.build, self.night.harness

    @property
    def keys(self) -> set[str]:
        """The keys of the cell's violations, known or not."""
        return {each.cause.key for each in self.night.sightings if each.cell == self.mark.cell}


class CellHistory(Struct, frozen=True, kw_only=True):
    """The `nights` of a cell, newest first. `note` explains a `state` that is not that of the newest night."""

    name: str
    nights: Sequence[CellNight]
    planned: bool
    state: CellState
    note: str = ""
    first_bad: CellNight | None = None
    last_good: CellNight | None = None

    @property
    def standing(self) -> str:
        """The word to show. The last state of a cell that has left the plan is out of date."""
        return self.state if self.planned else "not planned"

    @property
    def may_be_older(self) -> bool:
        """Whether the last good night ran none of the seeds that were bad in the first bad night."""
        good, bad = self.last_good, self.first_bad
        return bool(good and bad and set(good.mark.seeds).isdisjoint(bad.mark.seeds))


def histories(nights: Iterable[RunBatch], planned: Container[str]) -> list[CellHistory]:
    """Return all cells of the nights, which come newest first. The gravest of the `planned` cells come first."""
    cells = defaultdict(list)
    for night in nights:
        for mark in night.marks:
            cells[mark.cell].append(CellNight(night, mark))
    found = (_history(name, each, planned=name in planned) for name, each in cells.items())
    return sorted(found, key=lambda cell: (not cell.planned, cell.state.rank(), cell.name))


def _history(name: str, nights: Sequence[CellNight], *, planned: bool) -> CellHistory:
    tested = [each for each in nights if each.mark.state not in _UNTESTED]
    judged = [
        each
        for each in tested
        if each.mark.state is CellState.FAILING or not (each.mark.state in _UNJUDGED or each.mark.unresolved)
    ]
    state, note = nights[0].mark.state, ""
    if judged and judged[0].mark.state is CellState.FAILING and state is not CellState.FAILING:
        state, note = (
            CellState.FAILING,
            f"No night has judged the failing seed since {judged[0].night.label}.",
        )
    elif state in _GOOD and (note := _flakiness(tested[:FLAKY_NIGHTS])):
        state = CellState.FLAKY
    bad, evidence = (_UNJUDGED, tested) if state in _UNJUDGED else ({state, CellState.FAILING}, judged)
    # A night in which these findings were still known was not a good night.
    keys = judged[0].keys.intersection(judged[0].mark.unresolved) if state is CellState.FAILING else set()
    length = len(list(itertools.takewhile(lambda each: each.mark.state in bad or keys & each.keys, evidence)))
    cell = CellHistory(name=name, nights=nights, planned=planned, state=state, note=note)
    if state in _GOOD or not length:
        return cell
    good = (each for each in evidence[length:] if each.mark.state in {*_GOOD, CellState.KNOWN})
    return replace(cell, first_bad=evidence[length - 1], last_good=next(good, None))


def _flakiness(recent: Sequence[CellNight]) -> str:
    """Say why a cell that passes now is flaky. One recovery with a new version is a fix, not flakiness."""
    span = f"its last {plural(len(recent), 'night')}"
    if retried := sum(each.mark.state is CellState.FLAKY for each in recent):
        return f"The cell needed a second try in {retried} of {span}."
    recoveries = [
        (after, before)
        for after, before in itertools.pairwise(recent)
        if after.mark.state in _GOOD and before.mark.state not in _GOOD
    ]
    if len(recoveries) > 1:
        return f"The cell went from bad to good {len(recoveries)} times in {span}."
    for after, before in recoveries:
        if all(old in ("", new) for old, new in zip(before.versions, after.versions, strict=True)):
            return (
                f"The cell was bad in the night {before.night.label}, and then passed with the same versions."
            )
    return ""


def regressions(cells: Iterable[CellHistory]) -> list[list[CellHistory]]:
    """Group the bad cells by their first bad and last good night and versions. Known findings are left out."""
    groups = defaultdict(list)
    for cell in cells:
        if cell.planned and (bad := cell.first_bad) and cell.state is not CellState.KNOWN:
            good = (cell.last_good.night.id, cell.last_good.versions) if cell.last_good else ()
            newest_first = -bad.night.started.timestamp()
            groups[cell.state.rank(), newest_first, cell.may_be_older, bad.versions, good].append(cell)
    return [groups[key] for key in sorted(groups)]
