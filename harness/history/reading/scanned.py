"""The fast path of reading: the compiled scanner turns text into columns without creating Python objects.

`_scan` is an optional extension that gives up on anything unusual. In that case, or if the extension is not
built, the Python parsers read the piece. Both paths produce the same events.
"""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from harness.history.columns.values import NONE, Ints, Kind, Mask, Values
from harness.history.history import OK, NemesisEvent
from harness.history.reading.events import CODES, CallEvents, Events, ReturnEvents
from harness.history.reading.jepsen import INVOKE, TRANSACTION

try:
    from harness.history.reading import _scan
except ImportError:
    COMPILED = False
else:
    COMPILED = True


OWN = (
    "id", "process", "f", "args", "call", "return", "outcome", "value", "node", "epoch", "offset", "degraded",
    "error", "final",
)  # fmt: skip
"""The fields of Acked's own lines."""

JEPSEN = ("type", "process", "f", "value", "key", "time", "node", "error", "final?")
"""The fields of Jepsen's operation maps."""


ABSENT = 255
"""The kind of a field that a map does not have."""

OWN_LINES, JSON, EDN = range(3)
"""The syntaxes that the scanner reads."""

_TEXTUAL = (Kind.TEXT, Kind.KEYWORD)
_NOTHING = (Kind.NIL, ABSENT)
_INVOKED = len(CODES)


class ScannedField(Struct, frozen=True):
    """One field of all maps in a piece, encoded like cells.

    The payload is NONE if the field is nil or absent. For the field `value`, the payload is the index of a cell.
    """

    kind: NDArray[np.uint8]
    payload: Ints
    size: NDArray[np.uint32]

    @property
    def given(self) -> Mask:
        """Whether each map has a value that is not nil."""
        return ~_among(self.kind, *_NOTHING)

    def numbers(self, *others: int) -> Ints:
        """Return the field as integers, with NONE where it is absent or has one of the kinds in `others`."""
        _expect(_among(self.kind, Kind.INT, ABSENT, *others))
        return self.payload

    def texts(self, among: Mask | None = None) -> NDArray[np.int32]:
        """Return the field as indices of texts, with NONE where it is nil, absent, or not selected by `among`."""
        valid = _among(self.kind, *_TEXTUAL, *_NOTHING)
        if among is None:
            _expect(valid)
            return self.payload.astype(np.int32)
        _expect(valid | ~among)
        return np.where(among, self.payload, NONE).astype(np.int32)


class ScannedMaps(Struct, frozen=True, kw_only=True):
    """The fields of the maps in a piece, by name, and the cells that the fields refer to."""

    fields: Mapping[str, ScannedField]
    values: Values


class _Unusual(Exception):
    """The piece contains something that only the Python parsers handle."""


def scan(syntax: int, piece: bytes) -> Events | None:
    """Return the events of a piece, or None if the Python parser has to read it. O(length)."""
    fields, convert = (OWN, _own_events) if syntax == OWN_LINES else (JEPSEN, _jepsen_events)
    found = maps(piece, fields, syntax)
    try:
        return None if found is None else convert(found)
    except _Unusual:
        return None


def maps(piece: bytes, names: tuple[str, ...], syntax: int = JSON) -> ScannedMaps | None:
    """Return the named fields of the maps in a piece, or None if the scanner is missing or gives up."""
    found = _scan.scan(piece, syntax, names, names.index("value")) if COMPILED else None
    if found is None:
        return None
    count, fields, cells, texts = found
    kind, payload, size = (column.reshape(len(names), count) for column in _columns(fields))
    by_name = {name: ScannedField(kind[i], payload[i], size[i]) for i, name in enumerate(names)}
    return ScannedMaps(fields=by_name, values=Values(*_columns(cells), texts))


def _expect(valid: Mask) -> None:
    if not valid.all():
        raise _Unusual


def _among(kinds: NDArray[np.uint8], *allowed: int) -> Mask:
    """Do what `np.isin` does, but faster for a few values."""
    found: Mask = kinds == allowed[0]
    for kind in allowed[1:]:
        found |= kinds == kind
    return found


def _columns(found: "_scan.Columns") -> tuple[NDArray[np.uint8], Ints, NDArray[np.uint32]]:
    payload, size, kind = found
    return np.frombuffer(kind, np.uint8), np.frombuffer(payload, np.int64), np.frombuffer(size, np.uint32)


def _own_events(found: ScannedMaps) -> Events:
    fields, texts = found.fields, found.values.texts
    ids, f = fields["id"].numbers(), fields["f"].texts()
    called, returned = fields["call"].numbers(Kind.NIL), fields["return"].numbers(Kind.NIL)
    outcome = _codes(fields["outcome"].texts(), texts, CODES)
    args, degraded, final = fields["args"], fields["degraded"].kind, fields["final"].kind
    is_call = f >= 0
    _expect(ids >= 0)
    _expect(np.where(is_call, called >= 0, (returned >= 0) & (outcome >= 0)))
    _expect(_among(args.kind, Kind.LIST, ABSENT))
    for flag in (degraded, final):
        _expect(_among(flag, Kind.TRUE, Kind.FALSE, ABSENT))
    calls, returns = np.flatnonzero(is_call), np.flatnonzero(~is_call)
    names, codes = _names(texts, f[calls])
    node = fields["node"].texts()
    arity = args.size[calls]
    return Events(
        calls=CallEvents(
            join_key=ids[calls],
            process=fields["process"].numbers()[calls],
            f=codes,
            args=np.where(arity > 0, args.payload[calls], 0),
            arity=arity.astype(np.uint16),
            time_ns=called[calls],
            node=node[calls],
            final=final[calls] == Kind.TRUE,
            order=calls,
        ),
        returns=ReturnEvents(
            join_key=ids[returns],
            f=np.zeros(len(returns), np.uint16),
            outcome=outcome[returns].astype(np.uint8),
            value=fields["value"].payload[returns],
            time_ns=returned[returns],
            node=node[returns],
            error=fields["error"].texts()[returns],
            epoch=fields["epoch"].numbers(Kind.NIL)[returns],
            offset=fields["offset"].numbers(Kind.NIL)[returns],
            degraded=degraded[returns] == Kind.TRUE,
            final=final[returns] == Kind.TRUE,
            order=returns,
        ),
        names=names,
        values=found.values,
    )


def _jepsen_events(found: ScannedMaps) -> Events:
    fields, texts = found.fields, found.values.texts
    absent = fields["process"].kind == ABSENT
    process = np.where(absent, 0, fields["process"].payload)
    client = absent | (fields["process"].kind == Kind.INT)
    _expect(client | _among(fields["process"].kind, *_TEXTUAL, Kind.NIL))
    _expect(process[client] >= 0)
    _expect(~fields["key"].given)
    type_ = _codes(fields["type"].texts(client), texts, {**CODES, INVOKE: _INVOKED})
    _expect(~client | (type_ >= 0))
    is_call, is_return = client & (type_ == _INVOKED), client & (type_ != _INVOKED)
    f = fields["f"].texts(client)
    _expect(np.array([*(text != "" for text in texts), True])[f])
    node = np.where(_among(fields["node"].kind, *_TEXTUAL), fields["node"].payload, NONE).astype(np.int32)
    error, time_ns = fields["error"].texts(is_return & (type_ != OK)), fields["time"].numbers(Kind.NIL)
    value = np.where(is_call | (is_return & (type_ == OK)), fields["value"].payload, NONE)
    order, final = np.cumsum(client) - 1, fields["final?"].kind == Kind.TRUE
    calls, returns = np.flatnonzero(is_call), np.flatnonzero(is_return)
    # An operation without a name is a transaction. That name gets the index after the last text.
    names, codes = _names((*texts, TRANSACTION), np.where(f < 0, len(texts), f), client)
    nothing = np.full(len(returns), NONE, np.int64)
    return Events(
        calls=CallEvents(
            join_key=process[calls],
            process=process[calls],
            f=codes[calls],
            args=np.where(value[calls] < 0, 0, value[calls]),
            arity=(value[calls] >= 0).astype(np.uint16),
            time_ns=time_ns[calls],
            node=node[calls],
            final=final[calls],
            order=order[calls],
        ),
        returns=ReturnEvents(
            join_key=process[returns],
            f=codes[returns],
            outcome=type_[returns].astype(np.uint8),
            value=value[returns],
            time_ns=time_ns[returns],
            node=node[returns],
            error=error[returns],
            epoch=nothing,
            offset=nothing,
            degraded=np.zeros(len(returns), np.bool_),
            final=final[returns],
            order=order[returns],
        ),
        names=names,
        values=found.values,
        skipped=int((~client).sum()),
        nemesis=_nemesis(found, client, order),
    )


def _nemesis(found: ScannedMaps, client: Mask, order: Ints) -> tuple[NemesisEvent, ...]:
    """Return the named operations that do not come from a client. `order` numbers the events of clients."""
    fields = found.fields
    rows = np.flatnonzero(~client & _among(fields["f"].kind, *_TEXTUAL))
    names = [found.values.texts[index] for index in fields["f"].payload[rows].tolist()]
    values = found.values.objects(fields["value"].payload[rows])
    return tuple(
        map(NemesisEvent, (order[rows] + 1).tolist(), fields["time"].payload[rows].tolist(), names, values)
    )


def _codes(found: NDArray[np.int32], texts: Sequence[str], codes: Mapping[str, int]) -> Ints:
    """Translate indices of texts with `codes`. Missing and unknown texts become NONE."""
    of_text = np.array([*(codes.get(text, NONE) for text in texts), NONE], np.int64)
    return of_text[found]


def _names(
    texts: Sequence[str], f: NDArray[np.int32] | Ints, among: Mask | slice = slice(None)
) -> tuple[tuple[str, ...], NDArray[np.uint16]]:
    """Return the names of the operations that `among` selects, and the code of every operation's name."""
    used = np.zeros(len(texts), np.bool_)
    used[f[among]] = True
    code = np.cumsum(used) - 1
    return tuple(texts[place] for place in np.flatnonzero(used).tolist()), code[f].astype(np.uint16)
