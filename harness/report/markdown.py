"""Markdown summaries, for the summary of a GitHub job or for a comment.

A summary has no links, because the pages are not at hand where it is shown. All text passes through `text`.
"""

import re
from collections.abc import Iterable, Iterator, Sequence

from harness.record.summary import Certainty, Comparison, HistorySummary, RunSummary, VerifyResult
from harness.report import certainty, overview, summary_text
from harness.report.pages import SYMBOLS
from harness.text import brief, escaped, plural
from harness.verdict import Verdict

FILE = "summary.md"

MOST_BYTES = 1_000_000
"""GitHub drops a job summary of more than 1 MiB."""

LONGEST_TEXT = 1_000
MOST_CAUSES = 10

_ACTIVE = re.compile(
    r"(?P<link>(?:\w*://|www\.|[\w.+-]*@|#\d|GH-\d|:[a-z_+][\w+-]*:)[\w.:/@#+-]*)"
    r"|(?P<tick>`)|[\\*\[\]<>|&~$#]|(?<![^\W_])_|_(?![^\W_])|^[-+=]|(?<=\d)[.)](?= |$)",
    re.IGNORECASE,
)
"""What Markdown would interpret. GitHub makes links and mentions even of escaped text, but never of code."""


def text(value: object) -> str:
    """Return a value as one line that Markdown shows literally, also in a table."""
    plain = escaped(str(value)).strip()
    return _ACTIVE.sub(_inert, plain if len(plain) <= LONGEST_TEXT else f"{plain[:LONGEST_TEXT]}…")


def _inert(found: re.Match[str]) -> str:
    if found["link"]:
        return f"`{found[0]}`"
    if found[0] in ".)" and not found.string[: found.start()].isdigit():  # no numbered list starts here
        return found[0]
    return "&#96;" if found["tick"] else f"\\{found[0]}"


def table(columns: Sequence[str], rows: Iterable[Iterable[object]]) -> str:
    """Return a table with all its text escaped."""
    head, *body = (f"| {' | '.join(map(text, row))} |" for row in (columns, *rows))
    return "\n".join((head, f"|{' --- |' * len(columns)}", *body))


def bullets(lines: Iterable[str]) -> str:
    """Return a list with all its text escaped."""
    return "\n".join(f"- {text(line)}" for line in lines)


def title(verdict: Verdict, headline: str) -> str:
    """Return the first line of a summary."""
    return f"## {SYMBOLS[verdict]} {verdict.upper()}: {text(headline)}"


def finding(result: RunSummary | HistorySummary) -> str:
    """Return the headline and its cause in one line."""
    return text(overview.finding(result))


def document(blocks: Iterable[str]) -> bytes:
    """Join blocks of Markdown. A summary that GitHub would drop is cut at the end of a line, and says so."""
    data = "\n\n".join(filter(None, blocks)).encode() + b"\n"
    if len(data) <= MOST_BYTES:
        return data
    return data[:MOST_BYTES].rpartition(b"\n")[0] + b"\n\nThe summary is cut here. The report has the rest.\n"


def of_run(run: RunSummary) -> bytes:
    """Return the summary of one run."""
    system = f"{run.system} {run.version}".strip()
    about = " · ".join(filter(None, (run.name, system, f"mode {run.mode}", run.machines, f"seed {run.seed}")))
    figures = table(_FIGURES, [_figures(run)]) if run.checks else ""
    sure = "### Certainty", *_certainty(certainty.of([run]))
    outages = bullets(summary_text.outages(run.outages))
    return document((*_causes(run, about), bullets(run.warnings), figures, outages, *sure, *_checks(run)))


def of_history(checked: HistorySummary) -> bytes:
    """Return the summary of `acked check` on a history."""
    about = f"{checked.file} · {plural(checked.operations, 'operation')}"
    return document((*_causes(checked, about), bullets(checked.notes), *_checks(checked)))


def of_verification(result: VerifyResult) -> bytes:
    """Return the summary of a verification."""
    return document(_verification(result))


def _verification(result: VerifyResult) -> Iterator[str]:
    yield title(result.verdict, result.headline)
    yield f"{plural(result.failovers, 'failover')} · {result.seconds:.0f} s · seed {result.seed}"
    yield bullets(overview.shared_warnings(result.cells))
    yield bullets(summary_text.without_failover(result.without_failover, expected=result.expect_no_loss))
    for cell, *others in overview.to_look_at(result.cells):
        yield f"### {_outcome(cell)}: {text(cell.name)}"
        yield finding(cell)
        yield text(summary_text.first_try(cell.first_try)) if cell.first_try else ""
        yield text(f"The same cause in {', '.join(other.name for other in others)}.") if others else ""
    if result.comparison:
        yield from _comparison(result.comparison)
    yield "### Certainty"
    yield table(
        ("Mode", "Evidence", "What weakens it"),
        (
            (mode, sure.sentence or sure.tally, " ".join(sure.weaknesses))
            for mode, sure in result.certainty.items()
        ),
    )
    rows = ((cell.name, _outcome(cell), *_figures(cell)) for cell in result.cells)
    yield from folded("All cells", table(("Cell", "Verdict", *_FIGURES), rows))


def _comparison(comparison: Comparison) -> Iterator[str]:
    yield "### What each mode costs"
    yield table(("", *comparison.modes), ((name, *values) for name, values in comparison.rows.items()))


def _causes(result: RunSummary | HistorySummary, about: str) -> Iterator[str]:
    yield title(result.verdict, result.headline)
    yield text(overview.why(result))
    yield text(about)
    for cause in result.causes[:MOST_CAUSES]:
        if len(result.causes) > 1 or cause.title != result.headline:
            yield f"### {SYMBOLS[cause.verdict]} {text(brief(cause.title))}"
        yield bullets(overview.story(cause))
    if others := result.causes[MOST_CAUSES:]:
        yield f"The report has {plural(len(others), 'more cause')}."


def _certainty(sure: Certainty) -> Iterator[str]:
    yield text(f"{sure.sentence or sure.tally}.")
    yield bullets(sure.weaknesses)


def _checks(result: RunSummary | HistorySummary) -> Sequence[str]:
    rows = [
        (check.checker, f"{SYMBOLS[check.verdict] if check.verdict else ''} {check.outcome}", check.reason)
        for check in result.checks
    ]
    return folded("Checks", table(("Check", "Verdict", "Summary"), rows)) if rows else ()


def folded(label: str, block: str) -> Sequence[str]:
    """Return blocks that show only the label until the reader opens them."""
    return f"<details><summary>{label}</summary>", block, "</details>"


def _outcome(cell: RunSummary) -> str:
    return cell.outcome if cell.skipped else f"{SYMBOLS[cell.verdict]} {cell.outcome}"


_FIGURES = ("Acknowledged", "Losses", "Failovers", "RTO", "p50", "p99")


def _figures(run: RunSummary) -> Iterator[object]:
    yield from (
        f"{run.acknowledged:,}",
        summary_text.losses(run),
        run.failovers,
        summary_text.seconds(run.rto),
    )
    yield from map(summary_text.milliseconds, (run.latency.p50, run.latency.p99))
