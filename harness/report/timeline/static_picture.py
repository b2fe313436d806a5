"""Draws the timeline that a run's page shows without JavaScript. Coordinates are percentages of a chart's size."""

import datetime
import math
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby

import numpy as np
from msgspec import Struct

from harness.report.timeline.lanes import LagLines, TrackSpan
from harness.report.timeline.operations import LAYERS, LOST, VIOLATION, PlottedOperations

_BARS = 150
_COLUMNS, _ROWS = 300, 50
"""The size of the picture's grid. Shapes of the same style in the same grid cell are drawn once."""

LEAST_LAG_NS = 300_000_000
"""The lag axis extends at least to this value, so that a healthy replica's line looks flat."""


class TimeAxis(Struct, frozen=True, kw_only=True):
    """The time range of the timeline. `unix_ms` is the wall-clock time at the start of the run, if known."""

    start_ns: int
    end_ns: int
    unix_ms: int | None

    def x(self, at_ns: float) -> float:
        """Return the horizontal position of a time, in percent."""
        return round(min(100.0, max(0.0, 100 * (at_ns - self.start_ns) / (self.end_ns - self.start_ns))), 2)

    def ticks(self) -> range:
        """Return the times of the axis labels, which are a few round numbers."""
        step = int(_round_step(max(1, (self.end_ns - self.start_ns) / 6)))
        return range(self.start_ns + -self.start_ns % step, self.end_ns + 1, step)

    def run_time(self, at_ns: int, step_ns: int = 1_000_000) -> str:
        """Format a time with enough digits to distinguish times that are `step_ns` apart."""
        digits = max(0, 10 - len(str(step_ns)))
        return f"{at_ns / 1e9:.{digits}f} s"

    def wall_time(self, at_ns: int) -> list[str]:
        """Return the date and the time of day in UTC."""
        since = datetime.timedelta(milliseconds=(self.unix_ms or 0) + at_ns // 1_000_000)
        return (datetime.datetime(1970, 1, 1) + since).isoformat(timespec="milliseconds").split("T")

    def duration(self, ns: float) -> str:
        """Return a length of time as a label."""
        if not ns:
            return "0"
        unit = min(3, int(math.log10(ns)) // 3)
        return f"{ns / 1000**unit:g} {('ns', 'µs', 'ms', 's')[unit]}"

    def visible(self, stretches: Iterable[TrackSpan], columns: int = _COLUMNS) -> list[TrackSpan]:
        """Return the spans to draw. If several spans of one style end in the same grid column, keep the first."""
        kept: dict[tuple[str, int], TrackSpan] = {}
        for each in stretches:
            if each.until_ns >= self.start_ns and each.from_ns <= self.end_ns:
                kept.setdefault((each.look, int(self.x(each.until_ns) * columns / 100)), each)
        return list(kept.values())


class Panel(Struct, frozen=True, kw_only=True):
    """One chart: the labels of its y-axis from the bottom up, and its shapes, keyed by CSS class."""

    labels: Sequence[str]
    polygons: Mapping[str, str] = {}
    paths: Mapping[str, str] = {}


def rates(plotted: PlottedOperations, axis: TimeAxis) -> Panel:
    """Return the stacked throughput chart, with one CSS polygon for each outcome."""
    edges = _edges(axis, len(plotted.at_ns))
    counts = np.array([np.histogram(plotted.at_ns[plotted.layer == n], edges)[0] for n in range(len(LAYERS))])
    unit = 1e9 / edges.step
    tops = counts.cumsum(axis=0) * (counts > 0) * float(unit)
    values = _scale(max(unit, 1.03 * tops.max()), 5)
    for number in range(LOST, len(LAYERS)):  # A minimum height keeps even a single lost write visible.
        tops[number] = np.maximum(tops[number], tops[:number].max(axis=0) + values[-1] / 50) * (
            counts[number] > 0
        )
    polygons = {}
    for layer, heights in reversed(list(zip(LAYERS, tops, strict=True))):
        if heights.any():
            corners = (
                f"{axis.x(at_ns):g}% {100 - 100 * height / values[-1]:.3g}%"
                for edge, height in zip(edges, heights, strict=False)
                for at_ns in (edge, edge + edges.step)
            )
            polygons[f"tl-{layer}"] = f"0 100%,{','.join(corners)},100% 100%"
    return Panel(labels=[f"{value:,g}" for value in values], polygons=polygons)


def decades(plotted: PlottedOperations) -> tuple[int, int]:
    """Return the range of the latency axis as base-10 exponents. The fastest 0.1% of operations are ignored."""
    took_ns = plotted.took_ns[plotted.took_ns > 0]
    if not len(took_ns):
        return 0, 2
    low = math.floor(math.log10(np.quantile(took_ns, 0.001)))
    return low, max(low + 2, math.ceil(math.log10(took_ns.max())))


def latency(plotted: PlottedOperations, axis: TimeAxis) -> Panel:
    """Return the latency chart: all operations as points, and the median and p99 of acknowledged operations."""
    (low, high), edges, paths = decades(plotted), _edges(axis, len(plotted.at_ns)), {}
    powers = np.where(plotted.took_ns < 0, high, np.log10(np.maximum(plotted.took_ns, 10**low)))
    x, height = (plotted.at_ns - axis.start_ns) / (axis.end_ns - axis.start_ns), (powers - low) / (high - low)
    buckets = (x * _COLUMNS).astype(np.int64) * (_ROWS + 1) + (height * _ROWS).astype(np.int64)
    for number, layer in enumerate(LAYERS):
        rows = np.flatnonzero((plotted.layer == number) & (x >= 0))
        rows = rows[np.unique(buckets[rows], return_index=True)[1]]
        points = zip((100 * x[rows]).tolist(), (100 - 100 * height[rows]).tolist(), strict=True)
        paths[f"tl-points tl-{layer}"] = "".join(f"M{left:.1f} {top:.0f}h0" for left, top in points)
    rows = np.flatnonzero(plotted.layer <= VIOLATION)
    rows = rows[np.argsort(plotted.at_ns[rows], kind="stable")]
    bars = [np.sort(bar) for bar in np.split(height[rows], np.searchsorted(plotted.at_ns[rows], edges))[1:-1]]
    for look, share in (("tl-high", 0.99), ("tl-median", 0.5)):
        heights = [bar[math.ceil(share * len(bar)) - 1] if len(bar) else None for bar in bars]
        paths[look] = _line([axis.x(edge + edges.step // 2) for edge in edges[:-1]], heights)
    return Panel(labels=[axis.duration(10**power) for power in range(low, high + 1)], paths=paths)


def lag(lags: LagLines, axis: TimeAxis) -> Panel:
    """Return the chart of replication lag, with one line for each node."""
    values = _scale(max(LEAST_LAG_NS, *(each or 0 for line in lags.lines for each in line)), 4)
    xs = [axis.x(at_ns) for at_ns in lags.at]
    paths = {
        f"tl-line-{number} tl-hue-{number % 5} tl-dash-{number % 3}": _line(
            xs, [each and each / values[-1] for each in line]
        )
        for number, line in enumerate(lags.lines)
    }
    return Panel(labels=[axis.duration(value) for value in values], paths=paths)


def _line(xs: Sequence[float], heights: Sequence[float | None]) -> str:
    """Return an SVG path through heights from 0 to 1, with a gap at each None."""
    tops = [None if height is None else round(100 - 100 * height) for height in heights]
    path, command = [], "M"
    for top, level in groupby(zip(xs, tops, strict=True), key=lambda point: point[1]):
        points = list(level)
        path.append("" if top is None else f"{command}{points[0][0]:g} {top}H{points[-1][0]:g}")
        command = "M" if top is None else "L"
    return "".join(path)


def _edges(axis: TimeAxis, operations: int) -> range:
    step = int(_round_step(max(1, (axis.end_ns - axis.start_ns) / min(_BARS, max(80, operations / 8)))))
    return range(axis.start_ns // step * step, axis.end_ns + step, step)


def _scale(most: float, steps: int) -> list[float]:
    step = _round_step(most / steps)
    return [step * number for number in range(math.ceil(most / step) + 1)]


def _round_step(least: float) -> float:
    """Round up to the next number in the series 1, 2, 5, 10, 20, 50, and so on."""
    power = 10.0 ** math.floor(math.log10(least))
    return next(factor * power for factor in (1, 2, 5, 10, 20) if factor * power >= least)
