"""Formats a sequence chart as text, with the violations below it."""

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

_TIME = 11
"""The width of the times on the left."""


def chart(folder: Path) -> str:
    """Judge a recorded run again, and return its chart as text."""
    recording = Recording(folder)
    return drawn(sequence.of(recording, runs.analyse(recording).causes))


def drawn(chart: Chart) -> str:
    """Return a chart as text."""
    return "\n".join([*_rows(chart), *_violations(chart)]) + "\n"


def _rows(chart: Chart) -> Iterator[str]:
    yield "   time s  " + _side_by_side(chart.columns)
    for row in chart.rows:
        match row:
            case Gap():
                yield f"{'…':>9}  ({row.text})"
                continue
            case Row(who=None, text=text):
                across = (WIDTH + 1) * len(chart.columns)
                yield f"{row.at_ns / 1e9:9.4f}  " + f"─── {text} ".ljust(across, "─")
            case Row(who=who, text=text):
                time = f"{row.at_ns / 1e9:9.4f}  "
                for part in textwrap.wrap(text, WIDTH) or [""]:
                    yield time + _side_by_side([part if name == who else "│" for name in chart.columns])
                    time = " " * _TIME
        yield from (f"{'':{_TIME}}▲ {mark}" for mark in row.marks)


def _side_by_side(cells: Sequence[str]) -> str:
    return " ".join(cell.ljust(WIDTH) for cell in cells).rstrip()


def _violations(chart: Chart) -> Iterator[str]:
    for cause in chart.violations[:MOST_STORIES]:
        yield ""
        yield f"VIOLATED, says {cause.checker}: {brief(cause.title)}"
        yield from (f"  {brief(line)}" for line in (cause.sentence, *cause.consequences) if line)
    if len(chart.violations) > MOST_STORIES:
        yield ""
        yield f"{plural(len(chart.violations) - MOST_STORIES, 'more violation')}; see the report"
