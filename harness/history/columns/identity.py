"""Assigns equal integer codes to equal values, so that checkers can compare keys and elements in bulk.

Equality is that of EDN, so `1` differs from `1.0`. The one exception is that a keyword equals the string with the
same characters, because JSON has no keywords.
"""

from itertools import pairwise

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from harness.history.columns.values import Ints, Kind, Members, Values

SPARE = 4
"""Integers use a lookup table if their range is at most this many times the length of the column."""


class Ranked(Struct, frozen=True, kw_only=True):
    """The code of each value in a column, counted from 0, and the first position of each code."""

    codes: Ints
    first: Ints

    def __len__(self) -> int:
        return len(self.first)


def ranked(numbers: Ints) -> Ranked:
    """Number the distinct integers in ascending order. O(n) if they are dense, otherwise O(n log n)."""
    if not len(numbers):
        return Ranked(codes=np.zeros(0, np.int64), first=np.zeros(0, np.int64))
    least, most = int(numbers.min()), int(numbers.max())
    if most - least > SPARE * len(numbers) + 1024:
        _, first, codes = np.unique(numbers, return_index=True, return_inverse=True)
        return Ranked(codes=codes, first=first)
    shifted = numbers - least
    seen = np.full(most - least + 1, -1, np.int64)
    seen[shifted[::-1]] = np.arange(len(numbers) - 1, -1, -1)
    codes = np.cumsum(seen >= 0) - 1
    return Ranked(codes=codes[shifted], first=seen[seen >= 0])


def identified(values: Values, cells: Ints) -> Ranked:
    """Return equal codes for cells with equal values. The cell -1 is nil."""
    if not len(cells) or not len(values):
        return ranked(np.zeros(len(cells), np.int64))
    kinds = values.kinds_at(cells)
    kinds[kinds == Kind.KEYWORD] = Kind.TEXT
    payloads = np.where(cells < 0, 0, values.payload[cells])
    if (kinds == kinds[0]).all() and kinds[0] < Kind.LIST:
        return ranked(payloads)
    containers = np.flatnonzero(kinds >= Kind.LIST)
    if len(containers):
        payloads[containers] = _by_content(values, cells[containers])
        kinds[containers] = Kind.LIST
    return paired(kinds.astype(np.int64), ranked(payloads).codes)


def paired(left: Ints, right: Ints) -> Ranked:
    """Return equal codes for equal pairs of codes."""
    return ranked(left * (int(right.max(initial=0)) + 1) + right)


def by_code(codes: Ints | NDArray[np.int32]) -> list[tuple[int, Ints]]:
    """Return each code that occurs with its positions, both in ascending order. O(n) for sorted codes."""
    places = np.arange(len(codes))
    if (codes[1:] < codes[:-1]).any():
        places = np.argsort(codes, kind="stable")
        codes = codes[places]
    bounds = [0, *(np.flatnonzero(codes[1:] != codes[:-1]) + 1).tolist(), len(codes)]
    return [(int(codes[first]), places[first:last]) for first, last in pairwise(bounds) if first < last]


def _by_content(values: Values, cells: Ints) -> Ints:
    found: dict[str, int] = {}
    return np.array(
        [found.setdefault(_canonical(each), len(found)) for each in values.objects(cells)], np.int64
    )


def _canonical(value: object) -> str:
    """Return the same text for equal values, regardless of the order inside maps and sets."""
    return repr(_ordered(value))


def _ordered(value: object) -> object:
    match value:
        case dict():
            return sorted((repr(key), _canonical(each)) for key, each in value.items())
        case Members():
            return tuple(sorted(map(_canonical, value)))
        case list() | tuple():
            return tuple(map(_ordered, value))
    return value
