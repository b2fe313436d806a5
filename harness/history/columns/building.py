"""Builds `Values`, either from Python objects or from the pieces of a file."""

from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from typing import Any

import numpy as np
from numpy.typing import DTypeLike, NDArray

from harness.history.columns.values import NONE, Ints, Keyword, Kind, Members, Tagged, Values

_KINDS: Mapping[type, Kind] = {
    type(None): Kind.NIL,
    bool: Kind.TRUE,
    int: Kind.INT,
    float: Kind.FLOAT,
    str: Kind.TEXT,
    Keyword: Kind.KEYWORD,
    list: Kind.LIST,
    tuple: Kind.LIST,
    Members: Kind.SET,
    dict: Kind.MAP,
    Tagged: Kind.TAGGED,
}

_Cells = tuple[NDArray[np.uint8], Ints, NDArray[np.uint32]]


def integers(column: Sequence[int | None]) -> Ints:
    """Return integers as an array, with -1 for None."""
    try:
        return np.array(column, np.int64)
    except TypeError:
        if column.count(None) == len(column):
            return np.full(len(column), NONE)
        return np.array([NONE if number is None else number for number in column], np.int64)


class _Level:
    """Collects the contents of the containers at one nesting level. Their cells will start at `base`."""

    def __init__(self, base: int) -> None:
        self._base = base
        self.widths: set[int] = set()
        self.lists: list[Sequence[Any]] = []

    def take(self, lists: Sequence[Sequence[Any]]) -> tuple[Ints, Ints]:
        """Reserve cells for the contents of containers. Return the first cell and the size of each."""
        widths = list(map(len, lists))
        sizes = np.array(widths, np.int64)
        firsts = self._base + np.cumsum(sizes) - sizes
        self._base += int(sizes.sum())
        self.widths.update(widths)
        self.lists.extend(lists)
        return firsts, sizes


class ValuesBuilder:
    """Encodes values as cells, a whole column at a time. Each cell takes about 0.1 µs."""

    def __init__(self) -> None:
        self._parts: list[_Cells] = [(np.zeros(0, np.uint8), np.zeros(0, np.int64), np.zeros(0, np.uint32))]
        self._texts: dict[str, int] = {}
        self._length = 0

    def __len__(self) -> int:
        return self._length

    def text(self, text: str) -> int:
        """Return the index of a text."""
        return self._texts.setdefault(str(text), len(self._texts))

    def add(self, column: Sequence[Any]) -> int:
        """Add values as consecutive cells and return the first. Raises TypeError for an unsupported type."""
        first = self._length
        if column:
            self._length += len(column)
            inner = _Level(self._length)
            self._parts.append(self._encode(column, inner))
            self._add_level(inner)
        return first

    def texts(self, column: Sequence[str | None]) -> NDArray[np.int32]:
        """Return the index of each text, and -1 for None."""
        if column.count(None) == len(column):
            return np.full(len(column), NONE, np.int32)
        return np.array([NONE if text is None else self.text(text) for text in column], np.int32)

    def add_optional(self, column: Sequence[Any]) -> Ints:
        """Add values and return the cell of each. None takes no cell and becomes -1."""
        present = np.array([value is not None for value in column], np.bool_)
        first = self.add([value for value in column if value is not None])
        return np.where(present, first + present.cumsum() - 1, NONE)

    def add_spans(self, lists: Sequence[Sequence[Any]]) -> tuple[Ints, Ints]:
        """Add the elements of many lists. Return the first cell and the length of each list."""
        inner = _Level(self._length)
        spans = inner.take(lists)
        self._add_level(inner)
        return spans

    def build(self) -> Values:
        """Return all cells."""
        kind, payload, size = (np.concatenate(column) for column in zip(*self._parts, strict=True))
        return Values(kind, payload, size, tuple(self._texts))

    def _add_level(self, inner: _Level) -> None:
        """Add one level of children. Lists of equal length go by columns, which usually have one type each."""
        width = min(inner.widths, default=0)
        if len(inner.widths) > 1 or width < 2:
            self.add(list(chain.from_iterable(inner.lists)))
            return
        self._length += width * len(inner.lists)
        deeper = _Level(self._length)
        cells = [self._encode(column, deeper) for column in zip(*inner.lists, strict=True)]
        kind, payload, size = (np.column_stack(arrays).ravel() for arrays in zip(*cells, strict=True))
        self._parts.append((kind, payload, size))
        self._add_level(deeper)

    def _encode(self, column: Sequence[Any], inner: _Level) -> _Cells:
        """Return the cells of a column. The contents of its containers go to `inner`."""
        types = list(map(type, column))
        distinct = set(types)
        if len(distinct) == 1:
            return self._of_kind(column, _kind_of(types[0]), inner)
        codes = {type_: _kind_of(type_) for type_ in distinct}
        which = np.fromiter(map(codes.__getitem__, types), np.uint8, len(column))
        kind, payload = np.zeros(len(column), np.uint8), np.zeros(len(column), np.int64)
        size = np.zeros(len(column), np.uint32)
        for code in sorted(set(codes.values())):
            places = np.flatnonzero(which == code)
            picked = [column[place] for place in places.tolist()]
            kind[places], payload[places], size[places] = self._of_kind(picked, code, inner)
        return kind, payload, size

    def _of_kind(self, column: Sequence[Any], code: Kind, inner: _Level) -> _Cells:
        count = len(column)
        kind, size = np.full(count, code, np.uint8), np.zeros(count, np.uint32)
        payload = np.zeros(count, np.int64)
        match code:
            case Kind.INT:
                payload = self._integers(column, kind)
            case Kind.TEXT | Kind.KEYWORD:
                payload = self._indices(column)
            case Kind.FLOAT:
                payload = np.array(column, np.float64).view(np.int64)
            case Kind.TRUE:
                kind[~np.array(column, np.bool_)] = Kind.FALSE
            case Kind.MAP:
                payload, size[:] = inner.take([tuple(chain.from_iterable(each.items())) for each in column])
            case Kind.LIST | Kind.SET | Kind.TAGGED:
                payload, size[:] = inner.take(column)
        return kind, payload, size

    def _integers(self, column: Sequence[int], kind: NDArray[np.uint8]) -> Ints:
        """Return the payloads of integers, and set `kind` to WIDE for those beyond 64 bits."""
        try:
            return np.array(column, np.int64)
        except OverflowError:
            wide = [not -(2**63) <= number < 2**63 for number in column]
            kind[wide] = Kind.WIDE
            return integers([self.text(str(n)) if big else n for n, big in zip(column, wide, strict=True)])

    def _indices(self, column: Sequence[str]) -> Ints:
        texts = self._texts
        found = list(map(texts.get, column))
        if None in found:
            for text in dict.fromkeys(column):
                self.text(text)
            found = list(map(texts.get, column))
        return np.array(found, np.int64)


class GrowingColumn:
    """An array that can be extended in amortized O(1) per value.

    `share` returns the fraction of the input that has arrived, or 0 if that is unknown. The column reserves its
    expected final size, because untouched pages cost no memory while a reallocation doubles the memory in use.
    """

    def __init__(self, dtype: DTypeLike, share: Callable[[], float]) -> None:
        self._buffer = np.empty(0, dtype)
        self._used = 0
        self._share = share

    def __len__(self) -> int:
        return self._used

    def extend(self, more: NDArray[Any]) -> NDArray[Any]:
        """Append values and return a writable view of them, which is valid until the next call."""
        first, self._used = self._used, self._used + len(more)
        if self._used > len(self._buffer):
            share = self._share()
            expected = int(1.02 * self._used / share) if share else 0
            buffer = np.empty(max(expected, self._used + len(self._buffer) // 2), self._buffer.dtype)
            buffer[:first] = self._buffer[:first]
            self._buffer = buffer
        added = self._buffer[first : self._used]
        added[:] = more
        return added

    def whole(self) -> NDArray[Any]:
        """Return a view of all values."""
        return self._buffer[: self._used]


class Concatenation:
    """Appends several `Values` to each other. `GrowingColumn` explains `share`."""

    def __init__(self, share: Callable[[], float] = lambda: 0) -> None:
        self._texts: dict[str, int] = {}
        self._kind = GrowingColumn(np.uint8, share)
        self._payload = GrowingColumn(np.int64, share)
        self._size = GrowingColumn(np.uint32, share)

    def __len__(self) -> int:
        return len(self._kind)

    def add(self, part: Values) -> Ints:
        """Add the cells of a part, and return the new index of each of its texts."""
        texts, base = self._texts, len(self)
        renamed = integers([texts.setdefault(text, len(texts)) for text in part.texts])
        self._kind.extend(part.kind)
        self._size.extend(part.size)
        payload = self._payload.extend(part.payload)
        if (renamed != np.arange(len(renamed))).any():
            textual = np.flatnonzero((part.kind >= Kind.TEXT) & (part.kind <= Kind.WIDE))
            payload[textual] = renamed[payload[textual]]
        if base:
            payload[part.kind >= Kind.LIST] += base
        return renamed

    def build(self) -> Values:
        """Return all cells."""
        return Values(self._kind.whole(), self._payload.whole(), self._size.whole(), tuple(self._texts))


def _kind_of(type_: type) -> Kind:
    try:
        return _KINDS[type_]
    except KeyError:
        raise TypeError(f"a history cannot store values of type {type_.__name__}") from None
