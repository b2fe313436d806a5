"""Formats results as Markdown, for a GitHub job summary or comment."""

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from harness.record.batch_result import BatchResult, Section
from harness.record.summary import RunSummary
from harness.report import batch_text, confidence, next_steps, overview, summary_text
from harness.report.pages import SYMBOLS
from harness.text import brief, escape_invisible, plural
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
"""Matches Markdown syntax, links and mentions.

GitHub ignores backslash escapes in links and mentions, so those are wrapped in backticks instead.
"""


def text(value: object) -> str:
    """Escape a value so that Markdown shows it literally on one line, even inside a table."""
    plain = escape_invisible(str(value)).strip()
    return _ACTIVE.sub(_inert, plain if len(plain) <= LONGEST_TEXT else f"{plain[:LONGEST_TEXT]}…")


def _inert(match: re.Match[str]) -> str:
    if match["link"]:
        return f"`{match[0]}`"
    if match[0] in ".)" and not match.string[: match.start()].isdigit():  # no numbered list starts here
        return match[0]
    return "&#96;" if match["tick"] else f"\\{match[0]}"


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


def document(blocks: Iterable[str]) -> bytes:
    """Join blocks of Markdown. Output above `MOST_BYTES` is truncated at the end of a line, with a notice."""
    data = "\n\n".join(filter(None, blocks)).encode() + b"\n"
    if len(data) <= MOST_BYTES:
        return data
    whole_lines = data[:MOST_BYTES].rpartition(b"\n")[0]
    return whole_lines + b"\n\nThe summary is truncated. The report has the rest.\n"


def of_run(run: RunSummary) -> bytes:
    """Return the summary of one run."""
    system = f"{run.system} {run.version}".strip()
    about = " · ".join(filter(None, (run.name, system, f"mode {run.mode}", run.backend, f"seed {run.seed}")))
    headings = summary_text.statistics_headings(with_failovers=run.has_primary)
    row = summary_text.statistics(run, with_failovers=run.has_primary)
    statistics = table(headings, [row]) if run.checks else ""
    bound = confidence.from_runs([run])
    estimate = "### Confidence", text(f"{bound.sentence or bound.tally}."), bullets(bound.weaknesses)
    outages = bullets((*summary_text.outages(run.outages), *summary_text.preconditions(run)))
    remarks = bullets(filter(None, (*summary_text.notes(run), *run.warnings, summary_text.saturation(run))))
    return document((*_causes(run, about), remarks, statistics, outages, *estimate, *_checks(run)))


def of_batch(result: BatchResult) -> bytes:
    """Return the summary of a batch of runs. Paths in it start with the name of the batch's directory."""
    directory = Path(Path(result.directory).name)
    sections = (part for part in batch_text.sections(result, directory) if part.lines or part.rows)
    test_cases = batch_text.all_test_cases(result)
    blocks = [
        title(result.verdict, result.headline),
        bullets(f"Warning: {caveat}" for caveat in batch_text.caveats(result)),
        bullets(f"Note: {line}" for line in result.repairs),
        text(f"{overview.describe_quick_run(result)} {result.complete_command}"),
        text(result.about),
        text(overview.describe_totals(result)),
        text(result.protocol),
        *map(text, summary_text.disk_notes(overview.examples(result.test_cases))),
    ]
    for section in sections:
        blocks += _section(section)
    to_accept = next_steps.to_accept(result)
    code_block = "\n".join(f"    {escape_invisible(line)}" for line in to_accept.lines)
    blocks += (text(to_accept.title), code_block)
    blocks += collapsed(test_cases.title, table(test_cases.columns, test_cases.rows))
    return document(blocks)


def _section(section: Section) -> Iterator[str]:
    yield f"### {text(section.title)}"
    if section.rows:
        yield table(section.columns, section.rows)
    yield bullets(section.lines)


def _causes(result: RunSummary, about: str) -> Iterator[str]:
    yield title(result.verdict, result.headline)
    yield text(overview.why(result))
    yield text(about)
    yield from map(text, summary_text.disk_notes([result]))
    for cause in result.causes[:MOST_CAUSES]:
        if len(result.causes) > 1 or cause.title != result.headline:
            yield f"### {SYMBOLS[cause.verdict]} {text(brief(cause.title))}"
        yield bullets(overview.explanation(cause))
    if others := result.causes[MOST_CAUSES:]:
        yield f"The report has {plural(len(others), 'more cause')}."


def _checks(result: RunSummary) -> Sequence[str]:
    rows = [
        (check.checker, f"{SYMBOLS[check.verdict] if check.verdict else ''} {check.outcome}", check.reason)
        for check in result.checks
    ]
    return collapsed("Checks", table(("Check", "Verdict", "Summary"), rows)) if rows else ()


def collapsed(label: str, block: str) -> Sequence[str]:
    """Wrap a block in a collapsed `details` element with the given label."""
    return f"<details><summary>{label}</summary>", block, "</details>"
