"""Numbers the elements of grow-only sets, so that a read of a million elements costs a few array operations.

Elements are numbered set by set, in the order of the calls that first added them. A read can miss only elements
whose add was called before the read ended, and those elements have consecutive numbers.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
from msgspec import Struct

from checkers.arrays import Ints, Mask
from checkers.histories.objects import Objects, objects
from harness.history.columns.identity import SPARE, Ranked, identified, paired, ranked
from harness.history.columns.values import Kind, spanned
from harness.history.history import FAIL, OK, History

NEVER = int(np.iinfo(np.int64).max)

_NOTHING = int(np.iinfo(np.int64).min)
"""The identity of a cell that can't be an element."""

_COLLECTIONS = (Kind.LIST, Kind.SET)


class Elements(Struct, frozen=True, kw_only=True):
    """The elements of all sets. Set k has the numbers `bounds[k]` to `bounds[k + 1]`, and is named `names[k]`.

    `cell` is the element's value, and `identity` matches it with the members of reads. `add` is the row of its
    first add, which was called at `call_ns`. `acknowledged_ns` is its first acknowledgement, or NEVER. `tried`
    counts its adds that may have happened. A failed add counts as the first add only if there is no other.
    """

    cell: Ints
    add: Ints
    call_ns: Ints
    acknowledged_ns: Ints
    tried: Ints
    identity: Ints
    bounds: Ints
    names: Ints

    def __len__(self) -> int:
        return len(self.cell)


class SetRead(Struct, frozen=True):
    """An answered read of a set. `shown` holds element numbers, and -1 for a value that nobody added."""

    row: int
    set: int
    call_ns: int
    return_ns: int
    shown: Ints


class ReadBatch(Struct, frozen=True):
    """Several reads of one set, by call. `shown` concatenates their elements, `sizes[i]` for read i."""

    set: int
    rows: Ints
    sizes: Ints
    shown: Ints


class SetIndex(Struct, frozen=True, kw_only=True):
    """The elements of a history's sets, and the cells that hold the members of each answered read."""

    history: History
    elements: Elements
    rows: Ints
    sets: Ints
    starts: Ints
    sizes: Ints
    identities: Ints
    """The identity of each cell."""

    def value(self, number: int) -> Any:
        """Return the value of an element."""
        return self.history.values.get(int(self.elements.cell[number]))

    def batches(self, most: int) -> Iterator[ReadBatch]:
        """Yield the answered reads set by set, in batches of about `most` elements and at least one read."""
        order = np.lexsort((self.history.call_ns[self.rows], self.sets))
        sets, sizes = self.sets[order], self.sizes[order]
        ends = np.cumsum(sizes)
        changes = np.flatnonzero(np.diff(sets)) + 1
        for start, last in zip([0, *changes.tolist()], [*changes.tolist(), len(order)], strict=True):
            first = start
            find = _Finder(self.elements, int(sets[start])) if start < last else None
            while find is not None and first < last:
                upto = int(np.searchsorted(ends[first:last], ends[first] - sizes[first] + most, "right"))
                some = order[first : first + max(1, upto)]
                cells = spanned(self.starts[some], self.sizes[some])
                yield ReadBatch(
                    int(sets[first]), self.rows[some], self.sizes[some], find(self.identities[cells])
                )
                first += len(some)

    def reads(self) -> Iterator[SetRead]:
        """Yield the answered reads, set by set, in the order of their calls."""
        history, current, find = self.history, -1, None
        for at in np.lexsort((history.call_ns[self.rows], self.sets)).tolist():
            set_, row = int(self.sets[at]), int(self.rows[at])
            if set_ != current or find is None:
                current, find = set_, _Finder(self.elements, set_)
            start = int(self.starts[at])
            shown = find(self.identities[start : start + int(self.sizes[at])])
            yield SetRead(row, set_, int(history.call_ns[row]), int(history.return_ns[row]), shown)


def index_sets(history: History, adds: tuple[str, ...], reads: tuple[str, ...]) -> SetIndex:
    """Index the sets that the operations `adds` and `reads` use. O(n log n), or O(n) for integers."""
    rows = history.rows(*adds, *reads)
    found = objects(history, rows)
    is_add = history.called(*adds)[rows]
    kinds = history.values.kinds_at(found.result)
    answered = ~is_add & (history.outcome[rows] == OK)
    is_read = answered & np.isin(kinds, _COLLECTIONS)
    if is_read.any():  # among collections, nil is the empty one
        is_read |= answered & (kinds == Kind.NIL)
    starts = history.values.payload[found.result[is_read]] if is_read.any() else np.zeros(0, np.int64)
    sizes = history.values.size[found.result[is_read]].astype(np.int64) if is_read.any() else starts
    sizes[kinds[is_read] == Kind.NIL] = 0
    starts = np.where(sizes > 0, starts, 0)
    added = found.first[is_add]
    identities = _identities(history, added, starts, sizes)
    return SetIndex(
        history=history,
        elements=_elements(history, found, is_add, identities[added]),
        rows=rows[is_read],
        sets=found.key[is_read],
        starts=starts,
        sizes=sizes,
        identities=identities,
    )


def _identities(history: History, added: Ints, starts: Ints, sizes: Ints) -> Ints:
    """Return a number for each cell. Equal elements get equal numbers."""
    values = history.values
    kinds = values.kinds_at(added)
    for alike in ((Kind.INT,), (Kind.TEXT, Kind.KEYWORD)):
        if len(kinds) and np.isin(kinds, alike).all() and values.payload.min() > _NOTHING:
            fits = values.kind == alike[0] if len(alike) == 1 else np.isin(values.kind, alike)
            return values.payload if fits.all() else np.where(fits, values.payload, _NOTHING)
    cells = np.concatenate((added, spanned(starts, sizes)))
    codes = np.full(len(values) + 1, _NOTHING, np.int64)
    codes[cells] = identified(values, cells).codes
    return codes


def _elements(history: History, found: Objects, is_add: Mask, identity: Ints) -> Elements:
    rows, sets, cells = found.rows[is_add], found.key[is_add], found.first[is_add]
    if (history.outcome[rows] == FAIL).any():
        kept = _tried(history.outcome[rows] != FAIL, paired(sets, ranked(identity).codes))
        rows, sets, cells, identity = rows[kept], sets[kept], cells[kept], identity[kept]
    calls, returns, outcomes = history.call_ns[rows], history.return_ns[rows], history.outcome[rows]
    order = _order(calls, sets)
    if order is not None:
        rows, sets, cells, identity = rows[order], sets[order], cells[order], identity[order]
        calls, returns, outcomes = calls[order], returns[order], outcomes[order]
    acknowledged, tried = np.where(outcomes == OK, returns, NEVER), (outcomes != FAIL).astype(np.int64)
    if len(found.names) > 1 or not distinct(identity):
        pairs = paired(sets, ranked(identity).codes)
        if len(pairs) < len(rows):
            first = np.sort(pairs.first)
            number = np.searchsorted(first, pairs.first)[pairs.codes]
            acknowledged = _least(acknowledged, number, len(first))
            tried = np.bincount(number, tried, len(first)).astype(np.int64)
            rows, sets, cells, identity = rows[first], sets[first], cells[first], identity[first]
            calls = calls[first]
    counts = np.bincount(sets, minlength=len(found.names))
    return Elements(
        cell=cells,
        add=rows,
        call_ns=calls,
        acknowledged_ns=acknowledged,
        tried=tried,
        identity=identity,
        bounds=np.concatenate(([0], np.cumsum(counts))),
        names=found.names,
    )


def _tried(tried: Mask, elements: Ranked) -> Mask:
    """Select the adds that may have happened, and the failed adds of elements that have no other."""
    kept: Mask = tried | (np.bincount(elements.codes, tried)[elements.codes] == 0)
    return kept


def _order(calls: Ints, sets: Ints) -> Ints | None:
    """Return the order of the adds by set and call, or None if they are already sorted."""
    if len(calls) < 2 or ((sets[1:] >= sets[:-1]).all() and (calls[1:] >= calls[:-1]).all()):
        return None
    return np.lexsort((calls, sets))


def distinct(numbers: Ints) -> bool:
    """Return whether all numbers differ. O(n) if they are dense."""
    least = int(numbers.min()) if len(numbers) else 0
    span = (int(numbers.max()) - least + 1) if len(numbers) else 0
    if span > SPARE * len(numbers) + 1024:
        ordered = np.sort(numbers)
        return bool((ordered[1:] != ordered[:-1]).all())
    seen = np.zeros(span, np.bool_)
    seen[numbers - least] = True
    return int(np.count_nonzero(seen)) == len(numbers)


def _least(numbers: Ints, group: Ints, groups: int) -> Ints:
    found = np.full(groups, NEVER, np.int64)
    np.minimum.at(found, group, numbers)
    return found


class _Finder:
    """Maps identities to the element numbers of one set. Dense identities use a lookup table."""

    def __init__(self, elements: Elements, set_: int) -> None:
        self._base = int(elements.bounds[set_])
        known = elements.identity[self._base : int(elements.bounds[set_ + 1])]
        self._least = int(known.min()) if len(known) else 0
        most = int(known.max()) if len(known) else -1
        self._lookup: Ints | None = None
        if most - self._least <= SPARE * len(known) + 1024:
            self._lookup = np.full(most - self._least + 1, -1, np.int64)
            self._lookup[known - self._least] = self._base + np.arange(len(known))
        else:
            self._order = np.argsort(known, kind="stable")
            self._sorted = known[self._order]

    def __call__(self, identities: Ints) -> Ints:
        """Return the number of each element, or -1 if the set lacks it."""
        if self._lookup is not None:
            places = identities - self._least
            inside = (places >= 0) & (places < len(self._lookup))
            if inside.all():
                return self._lookup[places]
            found = np.full(len(identities), -1, np.int64)
            found[inside] = self._lookup[places[inside]]
            return found
        places = np.searchsorted(self._sorted, identities)
        places[places == len(self._sorted)] = 0
        return np.where(self._sorted[places] == identities, self._base + self._order[places], -1)
