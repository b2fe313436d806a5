"""What a run or a batch came to, in the words that the page, the terminal, Markdown and JUnit share."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.history.record.batch_result import BatchResult, CellResult, CellState, Section
from harness.history.record.result import RootCause
from harness.history.record.summary import Certainty, RunSummary
from harness.text import brief, first_few, plural
from harness.verdict import Verdict

MOST_NAMED = 3
"""A count in the headline names at most this many of its cells."""

LONG_WAIT_S = 8.0
"""Only the page of its run mentions a shorter wait."""

EXPECTATIONS = "expectations"
"""The name of the check of a scenario's `expect`."""

_WHAT_HAPPENED = {
    CellState.FAILING: "broke {its} promise",
    CellState.ERROR: "ended in an error",
    CellState.INCONCLUSIVE: "could not be judged",
    CellState.NOT_RUN: "{was} not run",
    CellState.SKIPPED: "{was} skipped",
    CellState.KNOWN: "showed only known findings",
    CellState.FLAKY: "passed only at the second try (flaky)",
    CellState.WAITING: "must wait for {its} turn",
    CellState.INAPPLICABLE: "did not apply",
}


def kept(cells: Sequence[CellResult], what: str = "") -> str:
    """Return "62 of 63 kept their promise". `what` names what is counted."""
    cells = [cell for cell in cells if cell.state is not CellState.INAPPLICABLE]
    passed = sum(cell.state in (CellState.PASSING, CellState.FLAKY) for cell in cells)
    total = plural(len(cells), what) if what else len(cells)
    return f"{passed} of {total} kept {'its' if passed == 1 else 'their'} promise"


def troubles(cells: Sequence[CellResult], what: str = "") -> Iterator[str]:
    """Yield a part like "1 could not be judged: sync-kill" for each way in which cells did not simply pass."""
    groups: dict[str, list[str]] = {}
    for cell in sorted(cells, key=lambda cell: (cell.state.rank(), _only_unexpected(cell))):
        if how := "missed an expectation" if _only_unexpected(cell) else _WHAT_HAPPENED.get(cell.state):
            groups.setdefault(how, []).append(cell.name)
    unnamed = {how for state, how in _WHAT_HAPPENED.items() if not state.counts}
    for how, names in groups.items():
        its, was = ("its", "was") if len(names) == 1 else ("their", "were")
        named = "" if how in unnamed else f": {some(names)}"
        yield f"{plural(len(names), what) if what else len(names)} {how.format(its=its, was=was)}{named}"


def some(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the others."""
    return first_few(names, MOST_NAMED)


def _only_unexpected(cell: CellResult) -> bool:
    checks = cell.example.checks if cell.example and cell.state is CellState.FAILING else ()
    return {check.checker for check in checks if check.verdict is Verdict.FAILED} == {EXPECTATIONS}


def examples(cells: Sequence[CellResult]) -> list[RunSummary]:
    """Return the example of each cell that has one, under the name of the cell."""
    return [replace(cell.example, name=cell.name) for cell in cells if cell.example]


def to_look_at(result: BatchResult) -> list[list[CellResult]]:
    """Return the cells that did not simply pass and that no finding explains, in groups of equals."""
    explained = {name for finding in result.findings for name in finding.cells}
    groups: dict[tuple[CellState, str], list[CellResult]] = {}
    for cell in sorted(result.cells, key=lambda cell: cell.state.rank()):
        quiet = cell.state in (CellState.PASSING, CellState.KNOWN) or not cell.state.counts
        if not quiet and not (cell.state is CellState.FAILING and cell.name in explained):
            same = cell.name if cell.state is CellState.FLAKY else cell.headline
            groups.setdefault((cell.state, same), []).append(cell)
    return list(groups.values())


def inapplicable(result: BatchResult) -> Section:
    """Return the section that names every cell that does not apply, with its reason."""
    names: dict[str, list[str]] = {}
    for cell in result.cells:
        if cell.state is CellState.INAPPLICABLE:
            names.setdefault(cell.headline, []).append(cell.name)
    return Section("Does not apply", tuple(f"{', '.join(each)}: {why}" for why, each in names.items()))


def waits(result: BatchResult) -> Section:
    """Return the section on primaries that blocked for long. A later time-out would have stayed hidden."""
    lines = (
        f"{run.name}: {fact.text}"
        for run in examples(result.cells)
        for fact in run.premises
        if (fact.gave_up_s or fact.waited_s or 0) >= LONG_WAIT_S
    )
    return Section("How long Acked waited", tuple(lines))


def shared_weaknesses(by_mode: Mapping[str, Certainty]) -> list[str]:
    """Return what weakens the certainty of every mode, so that a report of several modes says it once."""
    lists = [sure.weaknesses for sure in by_mode.values()]
    return [each for each in lists[0] if all(each in other for other in lists)] if len(lists) > 1 else []


def why(result: RunSummary) -> str:
    """Return the cause of a headline in one sentence, or "" if none is known."""
    return next((brief(cause.sentence) for cause in result.causes if cause.verdict is result.verdict), "")


def headline(result: RunSummary) -> str:
    """Return the headline that stands beside the outcome. Long values are shortened, except in an error."""
    if result.skipped:
        return result.skipped
    return result.headline if result.verdict is Verdict.ERROR else brief(result.headline)


def finding(result: RunSummary) -> str:
    """Return the headline and its cause in one line."""
    return ". ".join(filter(None, (headline(result), why(result))))


def story(cause: RootCause) -> Iterator[str]:
    """Yield the steps of a cause with their times, and then its consequences."""
    for step in cause.steps:
        yield brief(step.text) if step.at_ns is None else f"{step.at_ns / 1e9:.3f} s: {brief(step.text)}"
    yield from (f"as a result, {brief(consequence)}" for consequence in cause.consequences)
