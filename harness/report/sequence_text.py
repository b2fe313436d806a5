"""Formats a sequence chart as text, with the violations below it."""

import sys
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from harness.judge import runs
from harness.record.recording import Recording
from harness.report import sequence
from harness.report.sequence import Chart, Gap
from harness.report.sequence_rows import Row
from harness.text import brief, plural

WIDTH: Final = 24
MOST_STORIES: Final = 3
"""The text tells at most this many causes."""

_NARROWEST = 14

_TIME = 11
"""The width of the times on the left."""


def chart_of(folder: Path) -> Chart:
    """Judge a recorded run again, and return its chart."""
    recording = Recording(folder)
    return sequence.of(recording, runs.analyse(recording).causes)


def drawn(chart: Chart, width: int = sys.maxsize) -> str:
    """Return a chart as text."""
    return "\n".join([*rows(chart, width), *_violations(chart)]) + "\n"


def rows(chart: Chart, width: int) -> Iterator[str]:
    """Yield the rows of a chart within `width`. If narrow columns would break a word, each row names its node."""
    each = min(WIDTH, (width - _TIME) // len(chart.columns) - 1)
    words = (word for row in chart.rows if isinstance(row, Row) and row.who for word in row.text.split())
    listed = each < WIDTH and each < max((_NARROWEST, *map(len, words)))
    yield "   time s" + ("" if listed else "  " + _side_by_side(chart.columns, each))
    for row in chart.rows:
        if isinstance(row, Gap):
            yield f"{'…':>9}  ({row.text})"
            continue
        time = f"{row.at_ns / 1e9:9.4f}  "
        if row.who is None:
            yield time + f"─── {row.text} ".ljust((each + 1) * len(chart.columns), "─")
        elif listed:
            yield f"{time}{row.who:<7}  {row.text}"
        else:
            for part in textwrap.wrap(row.text, each, break_long_words=False, break_on_hyphens=False) or [""]:
                yield time + _side_by_side([part if name == row.who else "│" for name in chart.columns], each)
                time = " " * _TIME
        yield from (f"{'':{_TIME}}▲ {mark}" for mark in row.marks)


def _side_by_side(cells: Sequence[str], width: int) -> str:
    return " ".join(cell.ljust(width) for cell in cells).rstrip()


def _violations(chart: Chart) -> Iterator[str]:
    for cause in chart.violations[:MOST_STORIES]:
        yield ""
        yield f"VIOLATED, says {cause.checker}: {brief(cause.title)}"
        yield from (f"  {brief(line)}" for line in (cause.sentence, *cause.consequences) if line)
    if len(chart.violations) > MOST_STORIES:
        yield ""
        yield f"{plural(len(chart.violations) - MOST_STORIES, 'more violation')}; see the report"
