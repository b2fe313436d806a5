"""Separates the key of each operation from its other arguments.

Our operations have the key as their first argument (`put k v`, `get k`). Jepsen's independent keys use pairs
(`:write [k v]`, or `:read [k nil]` with the answer `[k v]`). Other histories have one object and no key. One style
applies to a whole history, so that a compare-and-set's two values are never mistaken for a key and a value.
"""

import enum

import numpy as np
from msgspec import Struct

from checkers.arrays import Ints
from harness.history.columns.identity import identified, paired, ranked
from harness.history.columns.values import Kind, distinct
from harness.history.history import OK, History

NO_CELL = -1

OURS = frozenset({"get", "peek"})
"""Our names for reads. Their first argument is the key."""

OURS_WITH_VALUE = frozenset({"put", "append"})
"""Our names for writes with a key and a value. `increment` is missing, because Jepsen uses it without a key."""

LOCKS = frozenset({"acquire", "release"})
"""Operations whose only argument names either a lock or a client."""


class Keyed(enum.Enum):
    """How a history names the object of an operation."""

    NOT = enum.auto()
    BY_ARGUMENT = enum.auto()
    BY_PAIR = enum.auto()


class Objects(Struct, frozen=True, kw_only=True):
    """Operations with their objects. Every array except `names` has one entry for each of `rows`.

    `names[key]` is the cell of the object's name. `first` and `second` are the cells of the arguments after the
    key, and `result` is the answer without the key. NO_CELL stands for a missing cell.
    """

    rows: Ints
    key: Ints
    names: Ints
    first: Ints
    second: Ints
    result: Ints


def objects(history: History, rows: Ints) -> Objects:
    """Return these operations by object. O(n)."""
    way = keyed(history, rows)
    values, arity = history.values, history.arity[rows]
    args, result = history.args[rows], history.value[rows]
    first = np.where(arity > 0, args, NO_CELL)
    if way is Keyed.NOT:
        second, key = np.where(arity > 1, args + 1, NO_CELL), np.zeros(len(rows), np.int64)
        return Objects(
            rows=rows, key=key, names=np.array([NO_CELL]), first=first, second=second, result=result
        )
    if way is Keyed.BY_ARGUMENT:
        key = first
        first, second = np.where(arity > 1, args + 1, NO_CELL), np.where(arity > 2, args + 2, NO_CELL)
    else:
        inner = values.payload[first]
        key, first, second = inner, _unless_nil(history, inner + 1), np.full(len(rows), NO_CELL)
        pair = values.are_pairs(result)
        result[pair] = _unless_nil(history, values.payload[result[pair]] + 1)
    found = identified(values, key)
    return Objects(
        rows=rows, key=found.codes, names=key[found.first], first=first, second=second, result=result
    )


def keyed(history: History, rows: Ints) -> Keyed:
    """Return how these operations name their objects."""
    called = {history.names[code] for code in distinct(history.f[rows])}
    arity = history.arity[rows]
    if len(rows) and _pairs(history, rows) and _answers(history, rows[history.called("read", "get")[rows]]):
        return Keyed.BY_PAIR
    alone = history.called("cas")[rows] & (arity == 2)  # two values, and no key before them
    if not (arity > 0).all() or alone.any():  # with keys, every operation has one
        return Keyed.NOT
    ours = (arity > 1).any() or (called & OURS and not called & OURS_WITH_VALUE)
    return Keyed.BY_ARGUMENT if ours or (called <= LOCKS and _shared(history, rows)) else Keyed.NOT


def _shared(history: History, rows: Ints) -> bool:
    """Return whether several clients use the same argument. Then it names a lock, not a holder."""
    if (history.values.kind[history.args[rows]] >= Kind.LIST).any():
        return False
    names = identified(history.values, history.args[rows])
    return len(paired(names.codes, ranked(history.process[rows]).codes)) > len(names)


def _pairs(history: History, rows: Ints) -> bool:
    """Return whether every argument is a pair, and every compare-and-set is `[key [old new]]`."""
    values, cells = history.values, history.args[rows]
    if not (history.arity[rows] == 1).all() or not values.are_pairs(cells).all():
        return False
    sets = values.payload[cells[history.called("cas")[rows]]]
    return bool((values.kind[sets + 1] == Kind.LIST).all())


def _answers(history: History, reads: Ints) -> bool:
    """Return whether every read was called with `[key nil]` and answered with a pair."""
    values, answers = history.values, history.value[reads[history.outcome[reads] == OK]]
    asked = values.payload[history.args[reads]] + 1
    return bool(values.are_pairs(answers).all() and (values.kind[asked] == Kind.NIL).all())


def _unless_nil(history: History, cells: Ints) -> Ints:
    return np.where(history.values.kinds_at(cells) == Kind.NIL, NO_CELL, cells)
