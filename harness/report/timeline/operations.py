"""Packs the operations of a history for the timeline, so that the size of the page is bounded.

The page describes some operations individually. All other operations are only counted by time, outcome, name and
latency. From both sets together, the page can compute throughput and quantiles for any period and any filter.

A *row* is the index of an operation in the history. A *single* is an operation that is described individually. A
*layer* is an outcome (see `LAYERS`), a *series* combines a name with a layer, a *level* is a latency bucket, and a
*slice* is a time bucket. The scripts in `templates/timeline/` decode these numbers, so change them together.
"""

import math
import zlib
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

import numpy as np
from msgspec import Struct

from harness.history import edn
from harness.history.columns import Ints
from harness.history.history import History
from harness.history.operation import OUTCOMES, Operation, Outcome
from harness.report.timeline.lanes import safe_label
from harness.text import quoted

LAYERS = {
    "ok": "acknowledged",
    "lost": "acknowledged and lost",
    "violation": "acknowledged and lost (violation)",
    "info": "unknown",
    "fail": "failed",
}
"""The label of each outcome, in the order in which the throughput chart stacks the outcomes."""

KEPT, LOST, VIOLATION, UNKNOWN, FAILED = range(len(LAYERS))

_LAYER_OF = {Outcome.OK: KEPT, Outcome.INFO: UNKNOWN, Outcome.FAIL: FAILED}

MOST_SINGLES = 20_000
MOST_TEXT_BYTES = 1_200_000
MOST_COUNTS = 1_000_000
MOST_COUNT_BYTES = 1_500_000
MOST_NAMES = 12

_LONGEST_TEXT = 32
_ROW_BYTES = 6

LEVELS_A_DECADE = 40
"""The number of latency buckets (levels) per power of ten. The rounding error is at most 3%."""

# `count_operations` packs a slice, a series and a level into one integer. The `(MOST_NAMES + 1) * len(LAYERS)`
# series must fit into `_SERIES_BITS`.
_LEVEL_BITS = 10
_SERIES_BITS = 7


class PlottedOperations(Struct, frozen=True, kw_only=True):
    """The plot coordinates of a history. Each array has one element per operation."""

    at_ns: Ints
    """The time of the response, or of the invocation if there was no response."""
    took_ns: Ints
    """The latency, or -1 if there was no response."""
    layer: Ints
    """The outcome, as an index into `LAYERS`."""
    name: Ints
    """The operation's name, as an index into `names`."""
    names: tuple[str, ...]

    @staticmethod
    def of(history: History, lost: Ints, violations: Ints) -> PlottedOperations:
        """Compute the coordinates. `lost` and its subset `violations` are the history indices of lost writes."""
        columns = history.columns
        layer = np.array([_LAYER_OF[outcome] for outcome in OUTCOMES])[columns.outcome]
        layer[lost[layer[lost] == KEPT]] = LOST
        layer[violations[layer[violations] == LOST]] = VIOLATION
        all_names, codes = columns.names
        by_frequency = np.argsort(-np.bincount(codes), kind="stable")
        names = [safe_label(all_names[code], 40) for code in by_frequency[:MOST_NAMES]]
        return PlottedOperations(
            at_ns=np.maximum(columns.call_ns, columns.return_ns),
            took_ns=np.where(columns.return_ns < 0, -1, columns.return_ns - columns.call_ns),
            layer=layer,
            name=np.minimum(np.argsort(by_frequency), MOST_NAMES)[codes],
            names=(*names, "other")[: len(all_names)],
        )

    @property
    def series(self) -> Ints:
        """For each operation, one number that encodes both its name and its outcome."""
        return self.name * len(LAYERS) + self.layer


def decades(plotted: PlottedOperations) -> tuple[int, int]:
    """Return the range of the latency axis as base-10 exponents. The fastest 0.1% of operations are ignored."""
    took_ns = plotted.took_ns[plotted.took_ns > 0]
    if not len(took_ns):
        return 0, 2
    low = math.floor(math.log10(np.quantile(took_ns, 0.001)))
    return low, max(low + 2, math.ceil(math.log10(took_ns.max())))


def select_detailed(
    history: History,
    plotted: PlottedOperations,
    *,
    named: Ints,
    findings_ns: Sequence[int],
    faults_ns: Sequence[int],
) -> tuple[Ints, list[str]]:
    """Choose the operations to describe individually. Return their indices and descriptions, sorted by time.

    Until a size limit is reached, operations are taken in turn from these groups: those that a violation refers to
    (`named`), the lost writes, those nearest to a violation or a fault, those that were not acknowledged, and the
    slowest.
    """
    nearest = _by_distance(plotted, faults_ns)
    slowest = np.argsort(-plotted.took_ns, kind="stable")
    # The i-th operation of a group gets the rank `i * stride`, and each operation keeps its lowest rank. A group
    # with a larger stride thus gets a smaller share. The layers up to `VIOLATION` are acknowledged operations.
    rank = np.full(len(history), np.iinfo(np.int64).max)
    for rows, stride in (
        (named, 1),
        (np.flatnonzero(np.isin(plotted.layer, (LOST, VIOLATION))), 1),
        (_by_distance(plotted, findings_ns or faults_ns), 1),
        (nearest, 1),
        (nearest[plotted.layer[nearest] != KEPT], 2),
        (slowest[plotted.layer[slowest] <= VIOLATION], 4),
        (slowest, 8),
    ):
        first = rows[:MOST_SINGLES]
        np.minimum.at(rank, first, np.arange(len(first)) * stride)
    chosen = np.argsort(rank, kind="stable")[:MOST_SINGLES]
    texts = list(map(_describe, history.columns.at(chosen)))
    chosen = chosen[np.cumsum([len(text.encode()) for text in texts]) <= MOST_TEXT_BYTES]
    by_time = np.argsort(plotted.at_ns[chosen], kind="stable")
    return chosen[by_time], [texts[place] for place in by_time]


def _by_distance(plotted: PlottedOperations, moments_ns: Sequence[int]) -> Ints:
    """Sort the operation indices by how many operations lie between each one and the nearest given time."""
    by_time = np.argsort(plotted.at_ns, kind="stable")
    moments = np.unique(np.searchsorted(plotted.at_ns, moments_ns or [0], sorter=by_time))
    # Each moment is the nearest one for the places up to halfway to the next.
    ends = np.append((moments[:-1] + moments[1:]) // 2 + 1, len(by_time)).clip(max=len(by_time))
    distance = abs(np.repeat(moments, np.diff(ends, prepend=0)) - np.arange(len(by_time)))
    return by_time[np.argsort(distance, kind="stable")]


def count_operations(plotted: PlottedOperations, without: Ints) -> tuple[int, int, bytes]:
    """Build a histogram that excludes the indices `without`. Time slices are as short as the size limit allows.

    Returns the start of the first slice, the slice length (a power of ten), and a zlib-compressed table. The table
    has four 32-bit columns: the number of slices since the previous row, the `series`, the latency level (0 for no
    response), and the count. To compress better, each column is stored as the lowest bytes of all its values, then
    the second-lowest bytes, and so on.
    """
    at_ns, took_ns, series = (
        np.delete(column, without) for column in (plotted.at_ns, plotted.took_ns, plotted.series)
    )
    if not len(at_ns):
        return 0, 1, zlib.compress(b"")
    level = np.rint(np.log10(np.maximum(took_ns, 1)) * LEVELS_A_DECADE).astype(np.int64)
    level[took_ns >= 0] += 1  # Level 0 stands for no response.
    # Start with a power of ten that divides the run into at most about 300,000 slices.
    slice_ns = 10 ** len(str(int(np.ptp(at_ns)) // 300_000))
    while True:
        first = int(at_ns.min()) // slice_ns
        bins = ((at_ns // slice_ns - first) << _SERIES_BITS | series) << _LEVEL_BITS | level
        keys, counts = np.unique(bins, return_counts=True)
        if len(keys) <= MOST_COUNTS:
            rest, levels = np.divmod(keys, 1 << _LEVEL_BITS)
            slices, kinds = np.divmod(rest, 1 << _SERIES_BITS)
            columns = np.stack((np.diff(slices, prepend=0), kinds, levels, counts)).astype("<u4")
            packed = zlib.compress(columns.view(np.uint8).reshape(4, -1, 4).transpose(0, 2, 1).tobytes(), 5)
            if len(packed) <= MOST_COUNT_BYTES:
                return first * slice_ns, slice_ns, packed
        slice_ns *= 10


def rows_by_key(described: Iterable[Operation]) -> dict[str, list[int]]:
    """Return the indices of the operations that name each key, until their size reaches a limit."""
    rows: dict[str, list[int]] = {}
    size_bytes = 0
    for row, op in enumerate(described):
        for key in dict.fromkeys(_keys(op.args)):
            size_bytes += _ROW_BYTES if key in rows else _ROW_BYTES + len(key)
            if size_bytes > MOST_TEXT_BYTES:
                return rows
            rows.setdefault(key, []).append(row)
    return rows


def _keys(arguments: Sequence[Any]) -> Iterator[str]:
    """Only a workload knows which arguments are keys, so yield every string, cut as a description cuts it."""
    for argument in arguments:
        if isinstance(argument, str):
            yield safe_label(argument, _LONGEST_TEXT)
        elif isinstance(argument, list | tuple):
            yield from _keys(argument)


def _describe(op: Operation) -> str:
    """Return four tab-separated fields: the operation and its result, its id, its process and its node."""
    return f"{describe_call(op)}\t{op.id}\t{op.process}\t{safe_label(op.node or '', 40)}"


def describe_call(op: Operation) -> str:
    """Return an operation with its arguments and its result, in at most one line."""
    words = [op.f, _values(op.args, 3)]
    if op.value is not None:
        words += ("→", _value(op.value, 3))
    if op.error is not None:
        words += ("→", op.error)
    if op.degraded:
        words.append("(degraded)")
    return safe_label(" ".join(filter(None, words)), 140)


def _values(values: Sequence[Any], depth: int) -> str:
    """Format only the first and last values of a long list, because a read may return millions of elements."""
    if len(values) > 4:
        return f"{_values(values[:2], depth)} …{len(values) - 4} more… {_values(values[-2:], depth)}"
    return " ".join([_value(value, depth) for value in values])


def _value(value: Any, depth: int) -> str:
    match value:
        case str():
            return quoted(safe_label(value, _LONGEST_TEXT))
        case list() | tuple():
            return f"[{_values(value, depth - 1) if depth else '…'}]"
        case dict():
            return f"{{{_values([*chain(*value.items())], depth - 1) if depth else '…'}}}"
    return edn.write(value)
