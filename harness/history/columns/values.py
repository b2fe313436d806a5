"""Arguments and results of any shape, stored in flat arrays.

Each value is a cell of 13 bytes: a kind, a payload and a size. A scalar needs only kind and payload. The children
of a container are consecutive cells: the payload is the index of the first child, and the size is their number. A
checker can therefore read a million values with a few array operations and no Python objects.

The data model is that of EDN, which includes JSON. Keywords and strings have different kinds, but both are
indices into `texts`, so a checker can treat them alike.
"""

import enum
from collections.abc import Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

Ints = NDArray[np.int64]
Mask = NDArray[np.bool_]

NONE = -1
"""Stands for None in a column of cells, indices, times or log positions."""

NEVER = 2**63 - 1
"""Later than every time."""


class Kind(enum.IntEnum):
    """The type of a cell."""

    NIL = 0
    FALSE = 1
    TRUE = 2
    INT = 3
    """The payload is the number."""
    FLOAT = 4
    """The payload has the bits of a double."""
    TEXT = 5
    """The payload is an index into `texts`. The same holds for KEYWORD and WIDE."""
    KEYWORD = 6
    WIDE = 7
    """An integer of more than 64 bits, as decimal text."""
    LIST = 8
    SET = 9
    MAP = 10
    """The children alternate between keys and values. The size counts both."""
    TAGGED = 11
    """Two children: the tag as text, and the value."""


COLLECTIONS = (Kind.LIST, Kind.SET)


class Keyword(str):
    """An EDN keyword such as `:read`, without the colon. It equals the string with the same characters."""

    __slots__ = ()


class Members(tuple[Any, ...]):
    """An EDN set. The members keep the order in which they were written."""

    __slots__ = ()


class Tagged(NamedTuple):
    """An EDN value with a tag that Acked does not interpret, such as `#inst`."""

    tag: str
    value: Any


class Values(Struct, frozen=True):
    """An array of cells. The cell index -1 stands for nil."""

    kind: NDArray[np.uint8]
    payload: Ints
    size: NDArray[np.uint32]
    texts: Sequence[str]

    def __len__(self) -> int:
        return len(self.kind)

    def get(self, cell: int) -> Any:
        """Return one cell as a Python object."""
        return self.objects(np.array([cell]))[0]

    def objects(self, cells: Ints) -> list[Any]:
        """Return cells as Python objects. In bulk, each cell takes about 0.1 µs."""
        kinds, found = self.kinds_at(cells), [None] * len(cells)
        distinct = np.bincount(kinds).nonzero()[0].tolist()
        if len(distinct) == 1:
            return self._of_kind(Kind(distinct[0]), cells)
        for code in distinct:
            places = np.flatnonzero(kinds == code)
            for place, value in zip(places.tolist(), self._of_kind(Kind(code), cells[places]), strict=True):
                found[place] = value
        return found

    def lists(self, firsts: Ints, sizes: NDArray[np.integer[Any]]) -> list[list[Any]]:
        """Return ranges of cells as lists of objects: list i has `sizes[i]` cells from `firsts[i]` on."""
        inner = self.objects(spanned(firsts, sizes.astype(np.int64)))
        return [inner[start:end] for start, end in pairwise([0, *sizes.cumsum().tolist()])]

    def kinds_at(self, cells: Ints) -> NDArray[np.uint8]:
        """Return the kind of each cell; NIL for -1."""
        if not len(self.kind):
            return np.zeros(len(cells), np.uint8)
        return np.where(cells < 0, np.uint8(Kind.NIL), self.kind[cells])

    def are_texts(self, cells: Ints) -> Mask:
        """Return which cells are strings or keywords."""
        kinds = self.kinds_at(cells)
        texts: Mask = (kinds == Kind.TEXT) | (kinds == Kind.KEYWORD)
        return texts

    def are_pairs(self, cells: Ints) -> Mask:
        """Return which cells are lists of two values."""
        pairs: Mask = self.kinds_at(cells) == Kind.LIST
        pairs[pairs] = self.size[cells[pairs]] == 2
        return pairs

    def members(self, containers: Ints) -> Ints:
        """Return the children of all these cells."""
        return spanned(self.payload[containers], self.size[containers].astype(np.int64))

    def _of_kind(self, kind: Kind, cells: Ints) -> list[Any]:
        if kind in (Kind.NIL, Kind.FALSE, Kind.TRUE):
            return [{Kind.NIL: None, Kind.FALSE: False, Kind.TRUE: True}[kind]] * len(cells)
        payload = self.payload[cells]
        match kind:
            case Kind.INT:
                numbers: list[int] = payload.tolist()
                return numbers
            case Kind.FLOAT:
                return list(payload.view(np.float64).tolist())
            case Kind.TEXT | Kind.KEYWORD | Kind.WIDE:
                texts = list(map(self.texts.__getitem__, payload.tolist()))
                return texts if kind is Kind.TEXT else list(map(int if kind is Kind.WIDE else Keyword, texts))
        parts = self.lists(payload, self.size[cells])
        match kind:
            case Kind.SET:
                return [Members(part) for part in parts]
            case Kind.MAP:
                return [dict(zip(map(frozen, part[::2]), part[1::2], strict=True)) for part in parts]
            case Kind.TAGGED:
                return [Tagged(*part) for part in parts]
        return parts


def distinct(numbers: NDArray[Any]) -> NDArray[Any]:
    """Return the different numbers in ascending order. `np.unique` is slower, and imports `numpy.ma`."""
    ordered = np.sort(numbers)
    first = np.ones(len(ordered), np.bool_)
    first[1:] = ordered[1:] != ordered[:-1]
    return ordered[first]


def spanned(firsts: Ints, sizes: Ints) -> Ints:
    """Concatenate ranges of integers. Range i starts at `firsts[i]` and has `sizes[i]` elements."""
    starts = np.cumsum(sizes) - sizes
    found: Ints = np.arange(int(sizes.sum())) + np.repeat(firsts - starts, sizes)
    return found


def children(firsts: Ints, sizes: Ints) -> slice | Ints:
    """Return an index of the children of many containers. The index is a slice if they are consecutive."""
    some = sizes > 0
    begins = (np.cumsum(sizes) - sizes)[some]
    first = int(firsts[some][0]) if len(begins) else 0
    if (firsts[some] == first + begins).all():
        return slice(first, first + int(sizes.sum()))
    return spanned(firsts, sizes)


def frozen(value: Any) -> Any:
    """Return a hashable copy of a value. Lists become tuples, and maps become tuples of pairs."""
    if isinstance(value, list):
        return tuple(frozen(each) for each in value)
    if isinstance(value, dict):
        return tuple((key, frozen(each)) for key, each in value.items())
    if isinstance(value, Members):
        return Members(map(frozen, value))
    if isinstance(value, Tagged):
        return Tagged(value.tag, frozen(value.value))
    return value
