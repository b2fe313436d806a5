"""Translates a history's operations into the calls of a model, with keys, kinds and values as small numbers.

The differences between sources end here. Our `put` and Jepsen's `write` both become `write`. A compare-and-set
always has two arguments. The value that Jepsen repeats in the answer to a write is dropped.

Failed operations are left out. On request, a failed compare-and-set stays as evidence that the value differed.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from checkers.arrays import Ints, Mask
from checkers.evidence.keys import add_call
from checkers.histories.locks import ambiguous, owned_calls
from checkers.histories.objects import NO_CELL, Objects, objects
from checkers.histories.text import describe
from checkers.linearizability.columns import ABSENT, NEVER, CallsBuilder, CallTable
from checkers.linearizability.models.formatting import QUERIES, described
from checkers.linearizability.models.registers import accesses
from harness.api import Outcome
from harness.history.columns.identity import identified
from harness.history.columns.values import Kind, frozen
from harness.history.history import FAIL, INFO, History

NIL, FALSE, TRUE = range(3)
"""The codes of None, False and True among the values."""

_READS = {"read": "read", "get": "read"}
_REGISTER = _READS | {"write": "write", "put": "write"}
_COUNTER = _READS | dict.fromkeys(("add", "increment", "inc"), "add")

OPERATION_NAMES: Mapping[str, Mapping[str, str]] = {
    "register": _REGISTER,
    "cas-register": _REGISTER | {"cas": "cas"},
    "mutex": {"acquire": "acquire", "release": "release"},
    "reentrant-mutex": {"acquire": "acquire", "release": "release"},
    "counter": _COUNTER | dict.fromkeys(("decrement", "dec", "sub"), "decrement"),
    "set": _READS | {"add": "add", "broadcast": "add", "remove": "remove", "contains": "contains"},
    "fifo-queue": {"enqueue": "enqueue", "dequeue": "dequeue"},
    "unordered-queue": {"enqueue": "enqueue", "dequeue": "dequeue"},
    "list-append": {"append": "append"} | _READS,
    "kv-append": {"put": "put", "append": "append", "get": "get", "read": "get", "write": "put"},
    "multi-register": {"read": "read", "write": "write", "txn": "txn"},
}
"""For each model: the names of operations in histories, and the model's name for each."""

_NUMBERS = (Kind.NIL, Kind.INT, Kind.WIDE, Kind.FLOAT)
"""The values that can be added to a counter. Nil adds one."""


class MalformedOperationError(ValueError):
    """An operation's arguments don't fit the model."""


def calls_for(history: History, model: str, *, failed_cas: bool = False) -> CallTable:
    """Return the operations that a model knows; `failed_cas` keeps failed compare-and-sets as observations.

    Raises MalformedOperationError for arguments that don't fit the model. O(n log n), or O(n) if keys and
    values are dense integers.
    """
    aliases = OPERATION_NAMES[model]
    if model == "multi-register":
        return _whole_calls(history.take(history.rows(*aliases)))
    if "acquire" in aliases and ambiguous(history):
        raise MalformedOperationError("an argument may be a lock, its holder, or a number of permits")
    if model == "reentrant-mutex":
        return owned_calls(history)
    kinds = tuple(dict.fromkeys(aliases.values()))
    kind_of = np.array(
        [kinds.index(aliases[name]) if name in aliases else len(kinds) for name in history.names], np.int64
    )
    kind = kind_of[history.f]
    is_cas = kind == (kinds.index("cas") if "cas" in kinds else -1)
    observed = is_cas & (history.error < 0) if failed_cas else np.zeros(len(history), np.bool_)
    rows = np.flatnonzero((kind < len(kinds)) & ((history.outcome != FAIL) | observed))
    found, kind, is_cas = objects(history, rows), kind[rows], is_cas[rows]
    first, second = _arguments(history, found, is_cas)
    answers = np.array([name in QUERIES for name in kinds], np.bool_)[kind]
    cells = np.concatenate((first, second, np.where(answers, found.result, NO_CELL)))
    codes, values = _coded(history, cells)
    first_code, second_code, answer = codes.reshape(3, len(rows))
    known = history.outcome[rows] != INFO
    result = np.where(answers, answer, NIL)
    refused = history.values.kinds_at(found.result) == Kind.FALSE
    # Our compare-and-sets answer true or false, and Jepsen's fail if they don't apply.
    result[is_cas] = np.where(refused | (history.outcome[rows] == FAIL), FALSE, TRUE)[is_cas]
    if model == "mutex":
        result = np.where(refused, FALSE, NIL)
    no_argument = np.isin(kinds, ("read", "get", "dequeue", "acquire", "release"))[kind]
    if model == "counter":
        added = history.values.kinds_at(np.where(no_argument, NO_CELL, first))
        _refuse(history, rows, ~np.isin(added, _NUMBERS), "a number")
        no_argument |= added == Kind.NIL  # by 1
    return CallTable(
        key=found.key.astype(np.int32),
        keys=[frozen(name) for name in history.values.objects(found.names)],
        call_ns=history.call_ns[rows],
        return_ns=np.where(known, history.return_ns[rows], NEVER),
        kind=kind.astype(np.uint8),
        kinds=kinds,
        first=np.where(no_argument, ABSENT, first_code).astype(np.int32),
        second=np.where(is_cas, second_code, ABSENT).astype(np.int32),
        result=np.where(known, result, ABSENT).astype(np.int32),
        known=known,
        values=values,
        id=history.id[rows],
        process=history.process[rows].astype(np.int32),
    )


def _whole_calls(history: History) -> CallTable:
    """Return the calls on a multi-register: one object whose registers are named in the arguments."""
    calls = plain_calls(history)
    for id_, call in zip(calls.id, calls, strict=True):
        if accesses(call) is None:
            raise MalformedOperationError(
                f"operation {id_}, {described(call)}, does not fit a multi-register"
            )
    return calls


def plain_calls(history: History) -> CallTable:
    """Return the operations unchanged, as calls on one object. Takes a few microseconds per operation."""
    builder = CallsBuilder()
    for operation in history.by_call():
        if operation.outcome is not Outcome.FAIL:
            add_call(builder, operation, operation.f, operation.args, operation.value)
    return builder.build()


def _arguments(history: History, found: Objects, is_cas: Mask) -> tuple[Ints, Ints]:
    """Return the cells of both arguments. A compare-and-set's pair of values is split."""
    alone = is_cas & (found.second == NO_CELL)
    paired = alone & history.values.are_pairs(found.first)
    _refuse(history, found.rows, alone & ~paired, "two values")
    if not paired.any():
        return found.first, found.second
    inside = history.values.payload[np.where(paired, found.first, 0)]
    return np.where(paired, inside, found.first), np.where(paired, inside + 1, found.second)


def _refuse(history: History, rows: Ints, wrong: Mask, expected: str) -> None:
    """Raise MalformedOperationError if the arguments in any of the rows are wrong."""
    if wrong.any():
        row = int(rows[np.flatnonzero(wrong)[0]])
        raise MalformedOperationError(f"{expected} was expected as arguments of {describe(history, row)}")


def _coded(history: History, cells: Ints) -> tuple[Ints, list[Any]]:
    """Return a code for each cell, and the table of values. The table starts with None, False and True."""
    found = identified(history.values, cells)
    distinct = cells[found.first]
    kinds = history.values.kinds_at(distinct)
    fixed = {Kind.NIL: NIL, Kind.FALSE: FALSE, Kind.TRUE: TRUE}
    others = ~np.isin(kinds, tuple(fixed))
    new = np.cumsum(others) - 1 + len(fixed)
    for kind, code in fixed.items():
        new[kinds == kind] = code
    values = [None, False, True, *map(frozen, history.values.objects(distinct[others]))]
    return new[found.codes], values
