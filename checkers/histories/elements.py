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
from harness.history.columns.identity import SPARE, by_code, identified, paired, ranked
from harness.history.columns.values import COLLECTIONS, NEVER, Kind, spanned
from harness.history.history import FAIL, OK, History

_NOTHING = int(np.iinfo(np.int64).min)
"""The identity of a cell that can't be an element."""


class Elements:
    """The elements of all sets. Set k has the numbers `bounds[k]` to `bounds[k + 1]`, and is named `names[k]`.

    `cell` is the element's value, and `identity` matches it with the members of reads. `add` is the row of its
    first add, which was called at `call_ns`. `acknowledged_ns` is its first acknowledgement, or NEVER. `tried`
    counts its adds that may have happened. A failed add counts as the first add only if there is no other.
    """

    def __init__(self, history: History, found: Objects, is_add: Mask, identity: Ints) -> None:
        rows, sets, cells = found.rows[is_add], found.key[is_add], found.first[is_add]
        possible = history.outcome[rows] != FAIL
        if not possible.all():
            element = paired(sets, ranked(identity).codes).codes
            kept = possible | (np.bincount(element, possible)[element] == 0)
            rows, sets, cells, identity = rows[kept], sets[kept], cells[kept], identity[kept]
        calls = history.call_ns[rows]
        if (sets[1:] < sets[:-1]).any() or (calls[1:] < calls[:-1]).any():
            order = np.lexsort((calls, sets))
            rows, sets, cells, identity = rows[order], sets[order], cells[order], identity[order]
        outcomes = history.outcome[rows]
        self.acknowledged_ns = np.where(outcomes == OK, history.return_ns[rows], NEVER)
        self.tried: Ints = (outcomes != FAIL).astype(np.int64)
        if len(found.names) > 1 or not distinct(identity):
            pairs = paired(sets, ranked(identity).codes)
            if len(pairs) < len(rows):
                first = np.sort(pairs.first)
                number = np.searchsorted(first, pairs.first)[pairs.codes]
                each_ns, self.acknowledged_ns = self.acknowledged_ns, np.full(len(first), NEVER)
                np.minimum.at(self.acknowledged_ns, number, each_ns)
                self.tried = np.bincount(number, self.tried, len(first)).astype(np.int64)
                rows, sets, cells, identity = rows[first], sets[first], cells[first], identity[first]
        self.cell, self.identity, self.names = cells, identity, found.names
        self.add, self.call_ns = rows, history.call_ns[rows]
        self.bounds = np.concatenate(([0], np.cumsum(np.bincount(sets, minlength=len(found.names)))))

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


class SetIndex:
    """The elements of the sets that the operations `adds` and `reads` use. O(n log n), or O(n) for integers.

    `rows` are the answered reads, and `sets` has the set of each.
    """

    def __init__(self, history: History, adds: tuple[str, ...], reads: tuple[str, ...]) -> None:
        rows, values = history.rows(*adds, *reads), history.values
        found, is_add = objects(history, rows), history.called(*adds)[rows]
        kinds = values.kinds_at(found.result)
        answered = ~is_add & (history.outcome[rows] == OK)
        is_read = answered & np.isin(kinds, COLLECTIONS)
        if is_read.any():  # among collections, nil is the empty one
            is_read |= answered & (kinds == Kind.NIL)
        answers, added = found.result[is_read], found.first[is_add]
        self.history, self.rows = history, rows[is_read]
        self.sets: Ints = found.key[is_read]
        self._sizes = np.where(kinds[is_read] == Kind.NIL, 0, values.size[answers].astype(np.int64))
        self._starts = np.where(self._sizes > 0, values.payload[answers], 0)
        self._identities = _identities(history, added, self._starts, self._sizes)
        self.elements = Elements(history, found, is_add, self._identities[added])

    def value(self, number: int) -> Any:
        """Return the value of an element."""
        return self.history.values.get(int(self.elements.cell[number]))

    def batches(self, most: int) -> Iterator[ReadBatch]:
        """Yield the answered reads set by set, in batches of about `most` elements and at least one read."""
        for set_, reads, find in self._by_set():
            sizes = self._sizes[reads]
            ends, first = np.cumsum(sizes), 0
            while first < len(reads):
                last = max(first + 1, int(np.searchsorted(ends, ends[first] - sizes[first] + most, "right")))
                some, first = reads[first:last], last
                cells = spanned(self._starts[some], self._sizes[some])
                yield ReadBatch(set_, self.rows[some], self._sizes[some], find(self._identities[cells]))

    def reads(self) -> Iterator[SetRead]:
        """Yield the answered reads, set by set, in the order of their calls."""
        history = self.history
        for set_, reads, find in self._by_set():
            for at in reads.tolist():
                row, start = int(self.rows[at]), int(self._starts[at])
                shown = find(self._identities[start : start + int(self._sizes[at])])
                yield SetRead(row, set_, int(history.call_ns[row]), int(history.return_ns[row]), shown)

    def _by_set(self) -> Iterator[tuple[int, Ints, "_Finder"]]:
        by_call = np.argsort(self.history.call_ns[self.rows], kind="stable")
        for set_, reads in by_code(self.sets[by_call]):
            yield set_, by_call[reads], _Finder(self.elements, set_)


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
