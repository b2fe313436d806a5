"""The small charts of a figure over the nights."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from harness.report import summary_text
from harness.site.batches import RunBatch


class TrendPoint(NamedTuple):
    """One night in a chart. `x` and `y` are percent from the top left; `y` is None if nothing was measured."""

    x: float
    y: float | None
    night: RunBatch
    text: str
    failing: bool


class Trend(NamedTuple):
    """A chart from zero up to the value `top`. The SVG `path` has a gap where a night has no value."""

    title: str
    top: str
    points: Sequence[TrendPoint]
    path: str


def of(rows: Sequence[tuple[RunBatch, bool, Sequence[float | None]]]) -> list[Trend]:
    """Chart nights, newest first. A row has the night, whether it is failing, and its duration, RTO and p99."""

    def trend(column: int, title: str, text: Callable[[float | None], str]) -> Trend:
        top = max((figures[column] or 0.0 for *_, figures in rows), default=0.0)
        points, path, pen = [], "", "M"
        for number, (night, failing, figures) in enumerate(reversed(rows)):
            value, x = figures[column], round(100 * (number + 0.5) / len(rows), 2)
            y = None if value is None else round(100 - 100 * value / (top or 1), 1)
            points.append(TrendPoint(x, y, night, text(value), failing))
            path += "" if y is None else f"{pen}{x} {y}h0"
            pen = "M" if y is None else "L"
        return Trend(title, text(top), points, path)

    return [
        trend(0, "Duration of a run", summary_text.seconds),
        trend(1, "RTO", summary_text.seconds),
        trend(2, "Write latency, p99", summary_text.milliseconds),
    ]
