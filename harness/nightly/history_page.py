"""The history page of a plan, with a row for each test case and a column for each nightly run.

The page is `index.html` in the results directory. It links only to reports, because the other files of a run
can contain secrets and must not be published with it.
"""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from msgspec import Struct

from harness import files
from harness.batch.records import Batch, by_cell, state_of
from harness.errors import UsageError
from harness.history.record.batch_result import CellState
from harness.history.record.run_directory import CELLS
from harness.nightly import directories, outcome
from harness.nightly.history import NightHistory
from harness.report import pages
from harness.report.run_page import REPORT_FILE
from harness.verdict import Verdict

FILE = "index.html"

_SIGNATURE = b'<meta name="generator" content="acked nightly">'
"""The head of every history page contains this line. Acked replaces no other file."""


class CaseResult(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A test case in one nightly run."""

    state: CellState
    headline: str
    commit: str = ""
    """The commit of the system under test. It is empty unless the plan names the system's `source`."""
    runs: tuple[str, ...] = ()
    """The directories of the runs that have this state. They may have been deleted."""


class NightColumn(Struct, frozen=True, kw_only=True):
    """The results of one nightly run, with its test cases by name."""

    started: datetime
    verdict: Verdict
    headline: str
    cases: Mapping[str, CaseResult]


class _Night(NamedTuple):
    """A nightly run on the page. `unresolved` has the test case and the key of each finding that it left open."""

    folder: Path
    history: NightHistory
    column: NightColumn
    unresolved: frozenset[tuple[str, str]]
    report: str | None
    links: Mapping[str, str | None]


class _Regression(NamedTuple):
    """Since when a test case fails. It `may_be_older` if the last good run did not use a failing seed."""

    last_good: _Night | None
    first_bad: _Night
    may_be_older: bool


def column_of(night: Batch, earlier: NightHistory) -> NightColumn:
    """Return the column of a nightly run, which need not have finished."""
    result, runs, cases = outcome.conclude(night, earlier), by_cell(night.runs), {}
    for cell in result.cells:
        alike = [run for run in runs[cell.name] if state_of([run], night.record.known) is cell.state]
        cases[cell.name] = CaseResult(
            state=cell.state,
            headline="" if cell.state is CellState.PASSING else cell.headline,
            commit=alike[0].commit if alike else "",
            runs=tuple(Path(run.summary.folder).name for run in alike if run.summary.folder),
        )
    started = result.started.astimezone(UTC)
    return NightColumn(started=started, verdict=result.verdict, headline=result.headline, cases=cases)


def refuse_foreign_page(root: Path) -> None:
    """Raise UsageError if the results directory has an `index.html` that Acked did not write."""
    path = root / FILE
    if not os.path.lexists(path):
        return
    if path.is_file() and not path.is_symlink():
        with files.explain_write_errors(path), path.open("rb") as file:
            if _SIGNATURE in file.read(1024):
                return
    raise UsageError(f"{path}: Acked did not write this file. Move it, or choose another --results.")


def write(
    root: Path, plan: str, recalled: Iterable[tuple[Path, NightHistory, NightColumn]], *, link_runs: bool
) -> None:
    """Write the page for the `recalled` nightly runs, which come oldest first. Raises UsageError or FolderError.

    A result links to the report of one of its runs. Without `link_runs`, or if these reports have been deleted,
    it links to the report of the nightly run.
    """
    nights = list(_nights(recalled, link_runs=link_runs))[::-1]
    if not nights:
        return
    planned = nights[0].column.cases
    regressions = {name: found for name in sorted(planned) if (found := _regression(name, nights))}
    names = sorted({name for night in nights for name in night.column.cases})
    names.sort(key=lambda name: planned[name].state.rank() if name in planned else len(CellState))
    page = pages.render(
        "history.html",
        plan=plan,
        nights=nights,
        names=sorted(names, key=lambda name: name not in regressions),
        regressions=regressions,
        unreadable=[path.parent.name for path in directories.unreadable_in(root)],
    )
    refuse_foreign_page(root)
    files.write(root / FILE, page.encode())


def _nights(
    recalled: Iterable[tuple[Path, NightHistory, NightColumn]], *, link_runs: bool
) -> Iterator[_Night]:
    so_far = NightHistory()
    for folder, history, column in recalled:
        so_far, report, links = so_far.then(history), _link(folder), {}
        for name, case in column.cases.items():
            of_runs = (_link(folder, CELLS, run) for run in case.runs if link_runs)
            links[name] = next(filter(None, of_runs), report)
        yield _Night(folder, history, column, frozenset(so_far.unresolved()), report, links)


def _link(night: Path, *below: str) -> str | None:
    """Return the relative address of a report, or None if it is missing or is reached by a symbolic link."""
    path = Path(night.name, *below, REPORT_FILE)
    file = night.parent.resolve() / path
    if os.path.realpath(file) == str(file) and os.access(file, os.R_OK) and file.is_file():
        return quote(os.fsencode(path))
    return None


def _regression(name: str, nights: Sequence[_Night]) -> _Regression | None:
    """Return since when a test case fails, or None if it does not fail. The `nights` come newest first.

    A nightly run is good only if it passed and left no violation open. So an error, or a pass without the failing
    seed, is neither good nor bad. A run that showed a current violation is bad, even if it was known then.
    """
    current = {finding for finding in nights[0].unresolved if finding[0] == name}
    if not current:
        return None
    good = bad = None
    for night in nights:
        if (case := night.column.cases.get(name)) is None:
            continue
        if case.state is CellState.FAILING or not current.isdisjoint(night.history.open):
            bad = night
        elif (
            bad and case.state.verdict is Verdict.PASSED and all(cell != name for cell, _ in night.unresolved)
        ):
            good = night
            break
    assert bad is not None, "some nightly run has shown each open finding"
    seeds = bad.history.open_seeds(name)
    return _Regression(good, bad, good is not None and good.history.repeated[name].isdisjoint(seeds))
