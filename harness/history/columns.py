"""Stores operations as one array for each field.

That takes half of the memory that objects would take, and lets NumPy search a long history. A *row* is the index
of an operation in these arrays, and a `Mask` selects rows.
"""

from array import array
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import asdict, astuple
from numpy.typing import NDArray

from harness.history.operation import INFO, OK, OUTCOMES, Operation

Ints = NDArray[np.int64]
Mask = NDArray[np.bool_]
Objects = NDArray[np.object_]

Fields = Mapping[str, Sequence[Any]]
"""The values that each field has in a number of records."""

_AT_ONCE = 4096
"""How many `Operation` objects an iteration prepares at a time."""

_OUTCOMES = np.array(OUTCOMES, np.object_)
_CODES = {None: INFO} | {outcome: code for code, outcome in enumerate(OUTCOMES)}


class Columns(Struct, frozen=True, kw_only=True, eq=False, dict=True):
    """The fields of `Operation`. Among integers, -1 stands for None. The arrays must not be modified."""

    id: Ints
    process: Ints
    f: Objects
    call_ns: Ints
    args: Objects
    node: Objects
    forwarded_by: Objects
    return_ns: Ints
    outcome: NDArray[np.int8]
    """An index into `OUTCOMES`."""
    value: Objects
    epoch: Ints
    offset: Ints
    degraded: Mask
    error: Objects

    @staticmethod
    def of(fields: Fields) -> Columns:
        """Convert the fields of operations. An outcome of None means INFO, and a negative position means None."""
        return Columns(
            id=_integers(fields["id"]),
            process=_integers(fields["process"]),
            f=_texts(fields["f"]),
            call_ns=_integers(fields["call_ns"]),
            args=objects(fields["args"]),
            node=_texts(fields["node"]),
            forwarded_by=_texts(fields["forwarded_by"]),
            return_ns=_optional_integers(fields["return_ns"]),
            outcome=np.array(bytearray(map(_CODES.__getitem__, fields["outcome"])), np.int8),
            value=objects(fields["value"]),
            epoch=_optional_integers(fields["epoch"]),
            offset=_optional_integers(fields["offset"]),
            degraded=np.array(bytearray(fields["degraded"]), np.bool_),
            error=_texts(fields["error"]),
        )

    @staticmethod
    def joined(parts: Iterable[Columns]) -> Columns:
        """Concatenate the parts. The arrays grow in place, so that the parts need not all be in memory."""
        whole = asdict(Columns.of(fields_of(Operation, ())))
        length = 0
        for part in parts:
            start = length
            length += len(part)
            for name, column in whole.items():
                if length > len(column):
                    column.resize(length + length // 4, refcheck=False)
                column[start:length] = getattr(part, name)
        for column in whole.values():
            column.resize(length, refcheck=False)
        return Columns(**whole)

    def take(self, rows: Ints | Mask | slice) -> Columns:
        """Return some of the rows."""
        return Columns(**{name: column[rows] for name, column in asdict(self).items()})

    def __len__(self) -> int:
        return len(self.id)

    def __iter__(self) -> Iterator[Operation]:
        return self.at(np.arange(len(self)))

    def at(self, rows: Ints) -> Iterator[Operation]:
        """Yield the operations in these rows."""
        parts = (self.take(rows[start : start + _AT_ONCE]) for start in range(0, len(rows), _AT_ONCE))
        return chain.from_iterable(map(_operations, parts))

    @property
    def end_ns(self) -> Ints:
        """When each operation returned, or when it was invoked if it never returned."""
        return np.where(self.return_ns < 0, self.call_ns, self.return_ns)

    @property
    def answered(self) -> Mask:
        """Whether the outcome is OK."""
        answered: Mask = self.outcome == OK
        return answered

    @cached_property
    def names(self) -> tuple[tuple[str, ...], Ints]:
        """The distinct values of `f` in the order of their first use, and the index of each operation's name."""
        return coded(self.f.tolist())

    def named(self, *wanted: str) -> Mask:
        """Return which operations have one of these names."""
        names, codes = self.names
        return np.array([name in wanted for name in names], np.bool_)[codes]

    def rows_of(self, ids: Iterable[int]) -> Ints:
        """Return the rows of the operations with these ids, in ascending order. Unknown ids are ignored."""
        wanted = np.fromiter(ids, np.int64)
        places = np.searchsorted(self.id, wanted, sorter=self._rows_by_id)
        exists = places < len(self)
        rows = self._rows_by_id[places[exists]]
        return np.unique(rows[self.id[rows] == wanted[exists]])

    @cached_property
    def _rows_by_id(self) -> Ints:
        return np.argsort(self.id, kind="stable")


class Written(Struct, frozen=True, kw_only=True):
    """One element for each value that an operation wrote or tried to write, in the order of the history."""

    keys: tuple[str, ...]
    row: Ints
    key: Ints
    """An index into `keys`."""
    value: Ints

    @staticmethod
    def of(elements_by_row: Iterable[Iterable[tuple[str, int]]]) -> Written:
        """Collect the results of `Workload.writes`. Values must fit into 64 bits."""
        rows = array("q")
        keys = []
        values = array("q")
        for row, elements in enumerate(elements_by_row):
            for key, value in elements:
                rows.append(row)
                keys.append(key)
                values.append(value)
        distinct_keys, codes = coded(keys)
        return Written(keys=distinct_keys, row=np.asarray(rows), key=codes, value=np.asarray(values))


def coded[T](values: Sequence[T]) -> tuple[tuple[T, ...], Ints]:
    """Return the distinct values in the order of their first occurrence, and each value's index among them."""
    codes = {value: code for code, value in enumerate(dict.fromkeys(values))}
    return tuple(codes), np.fromiter(map(codes.__getitem__, values), np.int64)


def fields_of[T: Struct](kind: type[T], records: Sequence[T]) -> Fields:
    """Transpose records into the values of each of their fields."""
    if not records:
        return dict.fromkeys(kind.__struct_fields__, ())
    return dict(zip(kind.__struct_fields__, zip(*map(astuple, records), strict=True), strict=True))


def objects(values: Sequence[Any]) -> Objects:
    """Return an array with one element for each value, even if the values are lists."""
    return np.fromiter(values, np.object_, len(values))


def _texts(values: Sequence[str | None]) -> Objects:
    """Equal strings become one object, to save memory."""
    shared = {value: value for value in set(values)}
    if len(shared) == 1:
        return np.repeat(objects(values[:1]), len(values))
    return np.fromiter(map(shared.__getitem__, values), np.object_, len(values))


def _integers(values: Sequence[int]) -> Ints:
    return np.array(array("q", values))  # much faster than a direct conversion


def _optional_integers(values: Sequence[int | None]) -> Ints:
    if values.count(None) == len(values):
        return np.full(len(values), -1)
    return np.maximum(_integers([-1 if value is None else value for value in values]), -1)


def _operations(columns: Columns) -> Iterator[Operation]:
    fields = asdict(columns)
    fields["outcome"] = _OUTCOMES[columns.outcome]
    for name in ("return_ns", "epoch", "offset"):
        fields[name] = fields[name].astype(np.object_)
        fields[name][getattr(columns, name) < 0] = None
    return map(Operation, *(fields[name].tolist() for name in Operation.__struct_fields__), strict=True)
