"""The micro-operations of transactions (`[[:r 1 nil] [:w 2 3]]`) as columns.

The call says what a transaction does, and the answer says what its reads showed. A key with an unknown change is
left out, so that it causes no false accusation. A verdict must name such changes. A plain operation counts as a
transaction with one part.
"""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.arrays import Ints, Mask
from checkers.evidence.keys import NODE_READS
from checkers.histories.micro import CODES, OTHER, READ, IrregularParser
from harness.history.columns.identity import identified
from harness.history.columns.values import Kind, Values, spanned
from harness.history.history import FAIL, OK, History

Bytes = NDArray[np.uint8]

_CHUNK = 1 << 13
"""The number of transactions parsed at once. Their arrays fit into the processor's cache."""


class MicroOps(Struct, frozen=True, kw_only=True):
    """The micro-operations of all transactions. Row `rows[i]` owns those from `bounds[i]` to `bounds[i + 1]`.

    `f` is a code from `checkers.histories.micro`, and `keys[key]` is the key's cell. `value` is the cell written
    or read, or -1 for nil. A read that the answer leaves out is left out here, and an unanswered transaction
    reads nil.

    `called` holds all codes, even of keys that are left out. `unknown` maps the name of each unknown part to the
    ids of its operations.
    """

    rows: Ints
    bounds: Ints
    f: Bytes
    key: Ints
    keys: Ints
    value: Ints
    called: frozenset[int]
    unknown: Mapping[str, Sequence[int]]

    @property
    def of(self) -> Ints:
        """The index in `rows` of each micro-operation's transaction."""
        return np.repeat(np.arange(len(self.rows)), np.diff(self.bounds))


def has_micro_ops(history: History, *wanted: int) -> bool:
    """Return whether all these kinds of micro-operation occur. Stops as soon as they have."""
    values, text_codes = history.values, _text_codes(history)
    if not {*wanted} <= {*text_codes.tolist()}:
        return False
    mine, found = _transactions(history, text_codes), {OTHER}
    rows = np.flatnonzero(mine[history.f]) if mine.any() else np.zeros(0, np.int64)
    for first in range(0, len(rows), _CHUNK):
        some = rows[first : first + _CHUNK]
        for cells in (history.args[some[history.arity[some] == 1]], history.value[some]):
            lists = cells[values.kinds_at(cells) == Kind.LIST]
            name = _first(values, values.members(lists))
            found |= {*text_codes[values.payload[name[values.are_texts(name)]]].tolist()}
        if found >= {*wanted}:
            return True
    return False


def micro_ops(history: History) -> MicroOps:
    """Return a history's micro-operations, or none if no operation is a transaction.

    O(n), plus a few microseconds for each unusual transaction.
    """
    text_codes, irregular = _text_codes(history), IrregularParser(history)
    named = _transactions(history, text_codes)
    found = [np.zeros((4, 0), np.int64)]
    if named.any():
        mine = named[history.f]
        rows = np.flatnonzero(mine)
        for first in range(0, len(rows), _CHUNK):
            some = rows[first : first + _CHUNK]
            columns, odd = _regular(history, text_codes, some)
            found.append(columns)
            for row in some[odd].tolist():
                irregular.add(row)
        for row in np.flatnonzero(~mine & (history.outcome != FAIL) & ~history.called(*NODE_READS)).tolist():
            irregular.add_plain(row)
    return _assembled(history, irregular, np.concatenate(found, axis=1))


def _text_codes(history: History) -> Bytes:
    """Return the micro-operation code of each text in the history."""
    return np.array([CODES.get(text, OTHER) for text in history.values.texts] or [OTHER], np.uint8)


def _transactions(history: History, text_codes: Bytes) -> Mask:
    """Return which operation names are transactions: their lists begin with a known micro-operation."""
    values, named = history.values, np.zeros(len(history.names), np.bool_)
    for cells in (
        np.where(history.arity == 1, history.args, -1),
        np.where(history.outcome == OK, history.value, -1),
    ):
        name = _first(values, _first(values, cells))
        textual = np.flatnonzero(values.are_texts(name))
        named[history.f[textual[text_codes[values.payload[name[textual]]] != OTHER]]] = True
    return named


def _first(values: Values, cells: Ints) -> Ints:
    """Return the first child of each cell, or -1 if the cell is no list or is empty."""
    lists = np.flatnonzero(values.kinds_at(cells) == Kind.LIST)
    lists = lists[values.size[cells[lists]] > 0]
    first = np.full(len(cells), -1, np.int64)
    first[lists] = values.payload[cells[lists]]
    return first


def _regular(history: History, text_codes: Bytes, rows: Ints) -> tuple[Ints, Mask]:
    """Return the parts of the usual transactions, and a mask of the unusual transactions.

    A usual part has a name, a scalar key, and a value, which a read may lack. A usual answer has the same parts as
    the call. The columns are row, code, key and value.
    """
    values, answered = history.values, history.outcome[rows] == OK
    asked, replies = np.where(history.arity[rows] == 1, history.args[rows], -1), history.value[rows]
    regular = values.kinds_at(asked) == Kind.LIST
    regular &= ~answered | (values.kinds_at(replies) == Kind.LIST)
    regular &= ~answered | (values.size[asked] == values.size[replies])
    kept = np.flatnonzero(regular)
    sizes = values.size[asked[kept]].astype(np.int64)
    of = np.repeat(np.arange(len(kept)), sizes)
    part = spanned(values.payload[asked[kept]], sizes)
    width = np.where(values.kind[part] == Kind.LIST, values.size[part], 0)
    name = np.where(width > 1, values.payload[part], 0)
    textual = values.are_texts(name)
    f = np.where(textual, text_codes[np.where(textual, values.payload[name], 0)], OTHER)
    usual = ((width == 3) | ((width == 2) & (f == READ))) & (f != OTHER) & (values.kind[name + 1] < Kind.LIST)
    value = np.where(width == 3, name + 2, -1)
    known = answered[kept][of]
    at = np.flatnonzero(known)
    back = spanned(values.payload[replies[kept[answered[kept]]]], sizes[answered[kept]])
    whole = (values.kind[back] == Kind.LIST) & (values.size[back] == 3)
    other = np.where(whole, values.payload[back], 0)
    reads, answer = f[at] == READ, other + 2
    # The answer to a write repeats the value, or is nil or a boolean.
    same = _alike(values, value[at], answer) | (values.kind[answer] <= Kind.TRUE)
    usual[at] &= (
        whole & _alike(values, name[at], other) & _alike(values, name[at] + 1, other + 1) & (reads | same)
    )
    value[at] = np.where(reads, answer, value[at])
    regular[kept[of[~usual]]] = False
    columns = (rows[kept][of], f, name + 1, value)
    return np.stack(columns)[:, regular[kept][of]], ~regular


def _alike(values: Values, one: Ints, other: Ints) -> Mask:
    """Return which cells hold the same scalar. Containers never match."""
    kinds = values.kind[one]
    alike: Mask = (
        (kinds == values.kind[other]) & (kinds < Kind.LIST) & (values.payload[one] == values.payload[other])
    )
    return alike


def _assembled(history: History, irregular: IrregularParser, columns: Ints) -> MicroOps:
    """Sort all parts by row, and leave out the keys with unknown changes."""
    if irregular.parts:
        columns = np.concatenate((columns, np.array(irregular.parts, np.int64).T), axis=1)
        columns = columns[:, np.argsort(columns[0], kind="stable")]
    touched = np.array(irregular.touched, np.int64)
    cells = np.concatenate((columns[2], touched))
    keys = identified(history.values, cells)
    codes, called = keys.codes[: len(columns[2])], frozenset(np.unique(columns[1]).tolist())
    if len(touched) or irregular.everything:
        kept = ~np.isin(codes, keys.codes[len(codes) :]) & (not irregular.everything)
        columns, codes = columns[:, kept], codes[kept]
    of, f, _, value = columns
    first = np.ones(len(of), np.bool_)
    first[1:] = of[1:] != of[:-1]
    nil = (history.values.kinds_at(value) == Kind.NIL) | ((f == READ) & (history.outcome[of] != OK))
    return MicroOps(
        rows=of[first],
        bounds=np.append(np.flatnonzero(first), len(of)),
        f=f.astype(np.uint8),
        key=codes,
        keys=cells[keys.first],
        value=np.where(nil, -1, value),
        called=called,
        unknown=irregular.unknown,
    )
