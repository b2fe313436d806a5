"""What a verification came to, in the words that the page, the terminal, Markdown and JUnit share."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from harness.record.causes import RootCause
from harness.record.summary import Certainty, HistorySummary, RunSummary
from harness.text import brief
from harness.verdict import Verdict

MOST_NAMED = 3
"""A count in the headline names at most this many of its cells."""

_EXPECTATIONS = "expectations"


class CellCount(Struct, frozen=True):
    """One part of a verification's headline: a count in words, some of its cells, and the number of the others."""

    text: str
    named: tuple[str, ...] = ()
    more: int = 0

    def __str__(self) -> str:
        more = f" and {self.more} more" if self.more else ""
        return f"{self.text}: {', '.join(self.named)}{more}" if self.named else self.text


def counts(cells: Sequence[RunSummary], not_run: Sequence[str]) -> Iterator[CellCount]:
    """Yield the parts of "62 of 63 kept their promise; 1 could not be judged: sync-kill"."""
    held = [cell for cell in cells if cell.verdict is Verdict.HOLDS]
    violated = [cell for cell in cells if cell.verdict is Verdict.VIOLATED]
    undecided = [cell for cell in cells if cell.verdict is Verdict.INCONCLUSIVE]
    yield CellCount(
        f"{len(held)} of {len(cells) + len(not_run)} kept {'its' if len(held) == 1 else 'their'} promise"
    )
    for what, names in (
        ("broke {its} promise", [cell.name for cell in violated if not _only_unexpected(cell)]),
        ("missed an expectation", [cell.name for cell in violated if _only_unexpected(cell)]),
        ("ended in an error", [cell.name for cell in cells if cell.verdict is Verdict.ERROR]),
        ("could not be judged", [cell.name for cell in undecided if not cell.skipped]),
        ("{was} skipped", [cell.name for cell in undecided if cell.skipped]),
        ("{was} not run", not_run),
        ("held only at the second try (flaky)", [cell.name for cell in held if cell.flaky]),
    ):
        if names:
            its, was = ("its", "was") if len(names) == 1 else ("their", "were")
            text = f"{len(names)} {what.format(its=its, was=was)}"
            yield CellCount(text, tuple(names[:MOST_NAMED]), len(names[MOST_NAMED:]))


def _only_unexpected(cell: RunSummary) -> bool:
    return {check.checker for check in cell.checks if check.verdict is Verdict.VIOLATED} == {_EXPECTATIONS}


def to_look_at(cells: Sequence[RunSummary]) -> list[list[RunSummary]]:
    """Return the cells that did not simply hold, gravest first. Cells with the same cause form one group."""
    groups: dict[tuple[str, str], list[RunSummary]] = {}
    for verdict in (Verdict.VIOLATED, Verdict.ERROR, Verdict.INCONCLUSIVE, Verdict.HOLDS):
        for cell in sorted(cells, key=lambda cell: bool(cell.skipped)):
            if cell.verdict is verdict and (cell.flaky or verdict is not Verdict.HOLDS):
                same = cell.causes[0].key if verdict is Verdict.VIOLATED and cell.causes else cell.headline
                groups.setdefault((cell.outcome, cell.name if cell.flaky else same), []).append(cell)
    return list(groups.values())


def shared_weaknesses(by_mode: Mapping[str, Certainty]) -> list[str]:
    """Return what weakens the certainty of every mode, so that a report of several modes says it once."""
    lists = [sure.weaknesses for sure in by_mode.values()]
    return [each for each in lists[0] if all(each in other for other in lists)] if len(lists) > 1 else []


def shared_warnings(cells: Sequence[RunSummary]) -> list[str]:
    """Return the warnings that every judged cell has. They concern the host or the installation."""
    lists = [cell.warnings for cell in cells if cell.checks]
    return [each for first in lists[:1] for each in first if all(each in other for other in lists)]


def why(result: RunSummary | HistorySummary) -> str:
    """Return the cause of a headline in one sentence, or "" if none is known."""
    return next((brief(cause.sentence) for cause in result.causes if cause.verdict is result.verdict), "")


def headline(result: RunSummary | HistorySummary) -> str:
    """Return the headline that stands beside the outcome. Long values are shortened, except in an error."""
    if isinstance(result, RunSummary) and result.skipped:
        return result.skipped
    return result.headline if result.verdict is Verdict.ERROR else brief(result.headline)


def finding(result: RunSummary | HistorySummary) -> str:
    """Return the headline and its cause in one line."""
    return ". ".join(filter(None, (headline(result), why(result))))


def story(cause: RootCause) -> Iterator[str]:
    """Yield the steps of a cause with their times, and then its consequences."""
    for step in cause.steps:
        yield brief(step.text) if step.at_ns is None else f"{step.at_ns / 1e9:.3f} s: {brief(step.text)}"
    yield from (f"as a result, {brief(consequence)}" for consequence in cause.consequences)
