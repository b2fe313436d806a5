"""The lag of the replicas, on one grid of times."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence

from msgspec import Struct

from harness.api.observer import StatusSample
from harness.report.timeline.lanes import DOWN
from harness.report.timeline.tracks import Track

MOST_TIMES = 4000


class LagLines(Struct, frozen=True, kw_only=True):
    """The lag of each node in nanoseconds at the times `at`. It is None while the node is no running replica."""

    at: Sequence[int]
    nodes: Sequence[str]
    lines: Sequence[Sequence[int | None]]


def of(
    samples: Sequence[StatusSample], lanes: Mapping[str, Track], start_ns: int, end_ns: int
) -> LagLines | None:
    """Return the lines, or None if no lag is known. A long run keeps the highest lag of each period."""
    measured = [sample for sample in samples if start_ns <= sample.at_ns <= end_ns and sample.node in lanes]
    times = sorted({sample.at_ns for sample in measured})
    times = times[:: -1 - len(times) // MOST_TIMES][::-1]
    highest: dict[str, dict[int, float]] = {node: {} for node in lanes}
    for sample in measured:
        place, found = bisect_left(times, sample.at_ns), highest[sample.node]
        found[place] = max(found.get(place, -1), -1 if sample.lag_s is None else sample.lag_s)
    lines = {}
    for node, found in highest.items():
        lag_s, line = -1.0, list[int | None]()
        for place in range(len(times)):
            lag_s = found.get(place, lag_s)
            line.append(round(lag_s * 1e4) * 100_000 if 0 <= lag_s < 1e9 else None)
        for period in lanes[node].periods:
            if period.look == DOWN:
                first, end = bisect_left(times, period.from_ns), bisect_left(times, period.until_ns)
                line[first:end] = [None] * (end - first)
        if any(lag is not None for lag in line):
            lines[lanes[node].name] = line
    return LagLines(at=times, nodes=list(lines), lines=list(lines.values())) if lines else None
