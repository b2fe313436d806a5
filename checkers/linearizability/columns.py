"""The input of a linearizability check: operations as numpy columns, one operation a row.

Each value is stored as a code, its index in `values`. The fast paths therefore work on small integers, and ten
million operations fit into memory (46 bytes a row, plus the values).
"""

from array import array
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import NDArray

from checkers.arrays import Mask
from checkers.linearizability.model import UNKNOWN, Call
from harness.history.columns.values import distinct

NEVER = int(np.iinfo(np.int64).max)
"""The return time of an operation with an unknown outcome, which may take effect at any time after its call."""

NIL = 0
"""The code of None."""

_PLAIN = frozenset((int, str, float, type(None)))
"""The types whose values can serve as their own `identity`."""

ABSENT = -1
"""The code of a missing argument or result."""


class CallTable(Struct, frozen=True, kw_only=True):
    """Operations in any order, except those that definitely failed.

    Times are nanoseconds from any origin. Intervals are closed: if one operation returns in the nanosecond in
    which another is called, the two are concurrent. Where `known` is False, `return_ns` is `NEVER`.

    `key` indexes `keys`, the independent objects. `kind` indexes `kinds`, the model's names for operations
    (`read`, `write`, `cas`, …). `first`, `second` and `result` are the codes of the arguments and the result. An
    operation with more than two arguments has them all as one tuple in `first`. `id` and `process` identify the
    row in the recorded history.
    """

    key: NDArray[np.int32]
    keys: Sequence[Any]
    call_ns: NDArray[np.int64]
    return_ns: NDArray[np.int64]
    kind: NDArray[np.uint8]
    kinds: tuple[str, ...]
    first: NDArray[np.int32]
    second: NDArray[np.int32]
    result: NDArray[np.int32]
    known: Mask
    values: Sequence[Any]
    id: NDArray[np.int64]
    process: NDArray[np.int32]

    def __len__(self) -> int:
        return len(self.key)

    def __iter__(self) -> Iterator[Call]:
        return map(self.call, range(len(self)))

    def call(self, row: int) -> Call:
        """Return a row in the form that models take."""
        first, second, result = int(self.first[row]), int(self.second[row]), int(self.result[row])
        args = tuple(self.values[code] for code in (first, second) if code != ABSENT)
        answer = UNKNOWN if not self.known[row] else None if result == ABSENT else self.values[result]
        return Call(f=self.kinds[self.kind[row]], args=args, result=answer)

    def distinct(self) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
        """Return one row for each distinct call, and for every row the index of its call among those.

        O(n log n).
        """
        number = np.zeros(len(self), dtype=np.int64)
        most = 1
        for column in (self.kind, self.known, self.first, self.second, self.result):
            codes = column.astype(np.int64) - ABSENT
            span = int(codes.max(initial=0)) + 1
            if most * span > NEVER:
                number = np.unique(number, return_inverse=True)[1]
                most = len(self)
            number = number * span + codes
            most *= span
        _, rows, numbers = np.unique(number, return_index=True, return_inverse=True)
        return rows, numbers

    def take(self, rows: "NDArray[np.intp] | Mask") -> "CallTable":
        """Return a copy of the selected rows, which shares the keys and values."""
        return replace(self, **{name: getattr(self, name)[rows] for name in _COLUMNS})

    def answered(self, rows: Mask, answer: bool) -> Mask:
        """Return a mask of the rows whose result equals `answer`. The mask is valid only for the known `rows`."""
        mask = np.zeros(len(self), dtype=np.bool_)
        for code in distinct(self.result[rows & self.known]).tolist():
            if code != ABSENT and self.values[code] == answer:
                mask |= self.result == code
        return mask

    def code_of(self, kind: str) -> int:
        """Return the code of a kind of operation, or ABSENT if no row has that kind."""
        return self.kinds.index(kind) if kind in self.kinds else ABSENT


_COLUMNS = [name for name in CallTable.__struct_fields__ if name not in ("keys", "kinds", "values")]


class CallsBuilder:
    """Collects operations into columns, in a few microseconds each.

    Values compare as in Python, except that True and False differ from 1 and 0.
    """

    def __init__(self) -> None:
        self._keys: dict[Hashable, int] = {}
        self._kinds: dict[str, int] = {}
        self._values: dict[Hashable, int] = {identity(None): NIL}
        self._by_code: list[Any] = [None]
        self._call_ns, self._return_ns, self._id = (array("q") for _ in range(3))
        self._key, self._first, self._second, self._result, self._process = (array("i") for _ in range(5))
        self._kind, self._known = (array("B") for _ in range(2))

    def add(
        self,
        *,
        id: int,
        f: str,
        args: tuple[Any, ...] = (),
        result: Any = UNKNOWN,
        call_ns: int,
        return_ns: int | None = None,
        key: Hashable = None,
        process: int = 0,
    ) -> None:
        """Add an operation; its outcome is unknown when there is no `return_ns`, or no `result`."""
        known = result is not UNKNOWN and return_ns is not None
        codes = [self._code(arg) for arg in (args if len(args) <= 2 else (args,))]
        first, second = (*codes, ABSENT, ABSENT)[:2]
        self._call_ns.append(call_ns)
        self._return_ns.append(return_ns if known and return_ns is not None else NEVER)
        self._id.append(id)
        self._key.append(self._keys.setdefault(key, len(self._keys)))
        self._first.append(first)
        self._second.append(second)
        self._result.append(self._code(result) if known else ABSENT)
        self._process.append(process)
        self._kind.append(self._kinds.setdefault(f, len(self._kinds)))
        self._known.append(known)

    def build(self) -> CallTable:
        """Return the operations in the order in which they were added."""
        return CallTable(
            key=np.array(self._key),
            keys=tuple(self._keys),
            call_ns=np.array(self._call_ns),
            return_ns=np.array(self._return_ns),
            kind=np.array(self._kind),
            kinds=tuple(self._kinds),
            first=np.array(self._first),
            second=np.array(self._second),
            result=np.array(self._result),
            known=np.array(self._known, dtype=np.bool_),
            values=tuple(self._by_code),
            id=np.array(self._id),
            process=np.array(self._process),
        )

    def _code(self, value: Any) -> int:
        frozen = freeze(value)
        code = self._values.setdefault(identity(frozen), len(self._by_code))
        if code == len(self._by_code):
            self._by_code.append(frozen)
        return code


def freeze(value: Any) -> Any:
    """Make a value hashable: lists become tuples, sets become frozen sets, and mappings become sorted pairs."""
    match value:
        case list() | tuple():
            return tuple(freeze(each) for each in value)
        case set() | frozenset():
            return frozenset(freeze(each) for each in value)
        case dict():
            return in_order((freeze(key), freeze(each)) for key, each in value.items())
    return value


def in_order(rows: Iterable[tuple[Any, ...]]) -> tuple[Any, ...]:
    """Sort tuples. If Python can't compare their elements, sort them by `repr`."""
    found = tuple(rows)
    try:
        return tuple(sorted(found))
    except TypeError:
        return tuple(sorted(found, key=repr))


def unique(values: Iterable[Hashable]) -> tuple[Hashable, ...]:
    """Return the values without duplicates, in their original order."""
    return tuple({identity(value): value for value in values}.values())


def value_code(values: Sequence[Any], codes: Iterable[int], value: Hashable) -> int:
    """Return the code among `codes` that stands for a value, or else an unused code."""
    wanted = identity(value)
    alike = (code for code in codes if values[code] == value and identity(values[code]) == wanted)
    return next(alike, len(values))


def identity(value: Any) -> Hashable:
    """Return a key for comparing a value, under which True differs from 1."""
    if isinstance(value, bool):
        return (bool, value)
    if isinstance(value, tuple) and not _PLAIN.issuperset(map(type, value)):
        return tuple(map(identity, value))
    return value  # type: ignore[no-any-return]
