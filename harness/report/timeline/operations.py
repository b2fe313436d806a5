"""Packs the operations of a history into a page of bounded size.

The page describes some operations singly. All others are counted by time, outcome, name and latency, so that the
page can compute throughput and quantiles for any period and any filter. Each operation is in exactly one of the
two parts.
"""

import zlib
from collections.abc import Sequence

import numpy as np
from msgspec import Struct

from harness.history.columns.values import Ints, Kind, Values
from harness.history.history import FAIL, INFO, OK, History
from harness.history.reading import edn
from harness.report.timeline.tracks import shown
from harness.text import quoted

LAYERS = {"ok": "acknowledged", "lost": "acknowledged and lost", "info": "unknown", "fail": "failed"}
"""The outcomes in the order in which the bars stack them."""

KEPT, LOST, UNKNOWN, FAILED = range(len(LAYERS))

MOST_SINGLES = 20_000
MOST_TEXT_BYTES = 1_200_000
MOST_COUNTS = 1_000_000
MOST_COUNT_BYTES = 1_500_000
MOST_NAMES = 12

LEVELS_A_DECADE = 40
"""Counted latencies are rounded to this many logarithmic steps, which changes them by at most 3 %."""

_LEVEL_BITS, _SERIES_BITS = 10, 6


class Plotted(Struct, frozen=True, kw_only=True):
    """Where each row of a history is drawn: at its return, or at its call if `took_ns` is -1."""

    at_ns: Ints
    took_ns: Ints
    layer: Ints
    name: Ints
    names: tuple[str, ...]

    @staticmethod
    def of(history: History, lost: Ints) -> "Plotted":
        """Place the operations. `lost` has the rows of the lost writes."""
        layer = np.select([history.outcome == INFO, history.outcome == FAIL], [UNKNOWN, FAILED], KEPT)
        layer[lost[history.outcome[lost] == OK]] = LOST
        counts = np.bincount(history.f)
        frequent = np.argsort(-counts, kind="stable")[: np.count_nonzero(counts)]
        codes = np.zeros(len(counts), np.int64)
        codes[frequent] = np.minimum(np.arange(len(frequent)), MOST_NAMES)
        names = [shown(history.names[code], 40) for code in frequent[:MOST_NAMES]]
        return Plotted(
            at_ns=np.maximum(history.call_ns, history.return_ns),
            took_ns=np.where(history.return_ns < 0, -1, history.return_ns - history.call_ns),
            layer=layer,
            name=codes[history.f],
            names=(*names, "other")[: len(frequent)],
        )

    @property
    def series(self) -> Ints:
        """The name and the layer of each row as one number."""
        return self.name * len(LAYERS) + self.layer


def singles(
    history: History, plotted: Plotted, *, named: Ints, findings_ns: Sequence[int], faults_ns: Sequence[int]
) -> tuple[Ints, list[str]]:
    """Choose the rows that the page describes singly, and return them by time with their descriptions.

    The rows that findings name, the slowest operations, those without an acknowledgement, and those nearest to
    a finding or a fault take turns until the page is full.
    """
    nearest, slowest = _by_distance(plotted, faults_ns), np.argsort(-plotted.took_ns, kind="stable")
    rank = np.full(len(history), np.iinfo(np.int64).max)
    for rows, stride in (
        (named, 1),
        (_by_distance(plotted, findings_ns or faults_ns), 1),
        (nearest, 1),
        (nearest[plotted.layer[nearest] != KEPT], 2),
        (slowest[plotted.layer[slowest] <= LOST], 4),
        (slowest, 8),
    ):
        first = rows[:MOST_SINGLES]
        np.minimum.at(rank, first, np.arange(len(first)) * stride)
    chosen = np.argsort(rank, kind="stable")[:MOST_SINGLES]
    texts = [_describe(history, row) for row in chosen.tolist()]
    chosen = chosen[np.cumsum([len(text.encode()) for text in texts]) <= MOST_TEXT_BYTES]
    by_time = np.argsort(plotted.at_ns[chosen], kind="stable")
    return chosen[by_time], [texts[place] for place in by_time]


def _by_distance(plotted: Plotted, moments_ns: Sequence[int]) -> Ints:
    """Return all rows, sorted by how many operations lie between the row and the nearest of these moments."""
    by_time, places = np.argsort(plotted.at_ns, kind="stable"), np.arange(len(plotted.at_ns))
    moments = np.unique(np.searchsorted(plotted.at_ns[by_time], moments_ns or [0]))
    after = np.searchsorted(moments, places)
    distance: Ints = np.minimum(*(abs(moments.take(after - back, mode="clip") - places) for back in (0, 1)))
    return by_time[np.argsort(distance, kind="stable")]


def counted(plotted: Plotted, without: Ints) -> tuple[int, int, bytes]:
    """Count the operations in the shortest slices of time that fit on the page.

    Returns the start of the first slice, the length of a slice (a power of ten), and a zlib stream. The stream has
    four columns of 32 bits: slices since the previous row, series, level of latency (0: no answer), and count. It
    stores the lowest bytes of a column first, then the next bytes, because that compresses best.
    """
    at_ns, took_ns, series = (
        np.delete(each, without) for each in (plotted.at_ns, plotted.took_ns, plotted.series)
    )
    if not len(at_ns):
        return 0, 1, zlib.compress(b"")
    level = np.rint(np.log10(np.maximum(took_ns, 1)) * LEVELS_A_DECADE).astype(np.int64) + (took_ns >= 0)
    slice_ns = 10 ** len(str(int(np.ptp(at_ns)) // 300_000))
    while True:
        first = int(at_ns.min()) // slice_ns
        keys, counts = np.unique(
            ((at_ns // slice_ns - first) << _SERIES_BITS | series) << _LEVEL_BITS | level, return_counts=True
        )
        if len(keys) <= MOST_COUNTS:
            rest, levels = np.divmod(keys, 1 << _LEVEL_BITS)
            slices, kinds = np.divmod(rest, 1 << _SERIES_BITS)
            columns = np.stack((np.diff(slices, prepend=0), kinds, levels, counts)).astype("<u4")
            packed = zlib.compress(columns.view(np.uint8).reshape(4, -1, 4).transpose(0, 2, 1).tobytes(), 5)
            if len(packed) <= MOST_COUNT_BYTES:
                return first * slice_ns, slice_ns, packed
        slice_ns *= 10


def _describe(history: History, row: int) -> str:
    """Return the call with its result, the id, the process and the node, separated by tabs."""
    values, first, node = history.values, history.args.item(row), history.node.item(row)
    words = [history.names[history.f.item(row)], _cells(values, first, history.arity.item(row), 3)]
    if (value := history.value.item(row)) >= 0:
        words += ("→", _cell(values, value, 3))
    if (error := history.error.item(row)) >= 0:
        words += ("→", values.texts[error])
    if history.logged and history.logged.degraded[row]:
        words.append("(degraded)")
    call, where = (
        shown(" ".join(filter(None, words)), 140),
        shown(values.texts[node], 40) if node >= 0 else "",
    )
    return f"{call}\t{history.id.item(row)}\t{history.process.item(row)}\t{where}"


def _cells(values: Values, first: int, size: int, depth: int) -> str:
    """Describe consecutive cells in constant time, because one read may return millions of elements."""
    if size > 4:
        return f"{_cells(values, first, 2, depth)} …{size - 4} more… {_cells(values, first + size - 2, 2, depth)}"
    return " ".join([_cell(values, cell, depth) for cell in range(first, first + size)])


def _cell(values: Values, cell: int, depth: int) -> str:
    kind, payload = values.kind.item(cell), values.payload.item(cell)
    if kind == Kind.INT:
        return str(payload)
    if kind == Kind.NIL:
        return "nil"
    if Kind.TEXT <= kind <= Kind.WIDE:
        text = shown(values.texts[payload], 32)
        return text if kind == Kind.WIDE else quoted(text)
    if kind < Kind.LIST:
        return edn.write(values.get(cell))
    inner = _cells(values, payload, values.size.item(cell), depth - 1) if depth else "…"
    return f"[{inner}]" if kind == Kind.LIST else f"{{{inner}}}"
