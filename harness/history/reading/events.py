"""Calls and returns as columns, before they are joined into operations.

The parser of each format turns one piece of a file into `Events`, possibly in another process. `concatenate`
combines the pieces. A return belongs to the preceding call with the same `join_key`. That key is the id of the
operation in Acked's own format, and the process in Jepsen's formats.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import compress
from operator import attrgetter
from typing import Any, Literal

import numpy as np
from msgspec import Struct
from msgspec.structs import astuple, replace
from numpy.typing import NDArray

from harness.history.columns.building import Concatenation, GrowingColumn, ValuesBuilder, integers
from harness.history.columns.values import NONE, Ints, Mask, Values
from harness.history.history import OUTCOMES, NemesisEvent
from harness.history.operation import Whole

WIDE = 2**62
"""Join keys from this number on stand for processes whose own numbers do not fit into a column."""

CODES = {str(outcome): code for code, outcome in enumerate(OUTCOMES)}
"""The code of each outcome, by the name that all formats use for it."""


class MalformedError(Exception):
    """A piece cannot be parsed. `line` counts from 0 within it. `incomplete` means that it only ends too early."""

    def __init__(self, message: str, line: int, incomplete: bool = False) -> None:
        super().__init__(message, line, incomplete)
        self.message = message
        self.line = line
        self.incomplete = incomplete


class ParsedEvent(Struct, gc=False, rename={"join_key": "id", "call_ns": "call", "return_ns": "return"}):
    """A call or a return as a Python object. The lines of Acked's own format decode directly into this type."""

    join_key: Whole
    process: Whole = -1
    f: str | None = None
    args: Sequence[Any] = ()
    call_ns: Whole | None = None
    return_ns: Whole | None = None
    outcome: Literal["ok", "fail", "info"] | None = None
    value: Any = None
    node: str | None = None
    epoch: Whole | None = None
    offset: Whole | None = None
    degraded: bool = False
    error: str | None = None
    final: bool = False


class _EventColumns(Struct, frozen=True):
    join_key: Ints
    order: Ints
    """The position among all calls and returns."""
    time_ns: Ints
    f: NDArray[np.uint16]
    node: NDArray[np.int32]
    final: Mask


class CallEvents(_EventColumns, frozen=True):
    """Calls as columns. `History` documents the fields."""

    process: Ints
    args: Ints
    arity: NDArray[np.uint16]


class ReturnEvents(_EventColumns, frozen=True):
    """Returns as columns. `f` has no meaning in formats whose returns do not repeat the name."""

    outcome: NDArray[np.uint8]
    value: Ints
    error: NDArray[np.int32]
    epoch: Ints
    offset: Ints
    degraded: Mask


class Events(Struct, frozen=True):
    """The calls and returns of a history, or of one piece of it."""

    calls: CallEvents
    returns: ReturnEvents
    names: tuple[str, ...]
    values: Values
    skipped: int = 0
    """How many entries did not come from a client."""
    nemesis: tuple[NemesisEvent, ...] = ()
    """The skipped entries that name an operation."""


def events_of(events: Sequence[ParsedEvent], is_call: Sequence[bool]) -> Events:
    """Convert parsed events to columns. Raises TypeError for a value that a history cannot store."""
    mask, cells, names = np.array(is_call, np.bool_), ValuesBuilder(), dict[str, int]()
    calls, returns = list(compress(events, is_call)), list(compress(events, (~mask).tolist()))

    def column(some: list[ParsedEvent], field: str) -> list[Any]:
        return list(map(attrgetter(field), some))

    def common(some: list[ParsedEvent], where: Mask, time: str) -> dict[str, Any]:
        f = column(some, "f")
        codes = {name: 0 if name is None else names.setdefault(name, len(names)) for name in dict.fromkeys(f)}
        return {
            "join_key": integers(column(some, "join_key")),
            "order": np.flatnonzero(where),
            "time_ns": integers(column(some, time)),
            "f": np.array(list(map(codes.__getitem__, f)), np.uint16),
            "node": cells.texts(column(some, "node")),
            "final": np.array(column(some, "final"), np.bool_),
        }

    args, arity = cells.add_spans(column(calls, "args"))
    called = CallEvents(
        **common(calls, mask, "call_ns"),
        process=integers(column(calls, "process")),
        args=args,
        arity=arity.astype(np.uint16),
    )
    returned = ReturnEvents(
        **common(returns, ~mask, "return_ns"),
        outcome=np.array(list(map(CODES.__getitem__, column(returns, "outcome"))), np.uint8),
        value=cells.add_optional(column(returns, "value")),
        error=cells.texts(column(returns, "error")),
        epoch=integers(column(returns, "epoch")),
        offset=integers(column(returns, "offset")),
        degraded=np.array(column(returns, "degraded"), np.bool_),
    )
    return Events(called, returned, tuple(map(str, names)), cells.build())


_EMPTY = events_of((), ())


def concatenate(pieces: Iterable[Events], share: Callable[[], float] = lambda: 0) -> Events:
    """Combine the pieces of a history, holding only one at a time. `GrowingColumn` explains `share`."""
    values, names = Concatenation(share), dict[str, int]()
    calls = [GrowingColumn(column.dtype, share) for column in astuple(_EMPTY.calls)]
    returns = [GrowingColumn(column.dtype, share) for column in astuple(_EMPTY.returns)]
    count, skipped, nemesis = 0, 0, list[NemesisEvent]()
    for piece in pieces:
        base, texts = len(values), np.append(values.add(piece.values), NONE)  # index NONE maps to NONE
        codes = np.array([names.setdefault(name, len(names)) for name in piece.names] or [0], np.uint16)
        called = CallEvents(*map(GrowingColumn.extend, calls, astuple(piece.calls)))
        returned = ReturnEvents(*map(GrowingColumn.extend, returns, astuple(piece.returns)))
        for added in (called, returned):
            added.order[:] += count
            added.f[:] = codes[added.f]
        called.args[:] += base
        returned.value[returned.value >= 0] += base
        for column in (called.node, returned.node, returned.error):
            column[:] = texts[column]
        nemesis += (replace(event, order=count + event.order) for event in piece.nemesis)
        count += len(called.order) + len(returned.order)
        skipped += piece.skipped
    called = CallEvents(*map(GrowingColumn.whole, calls))
    returned = ReturnEvents(*map(GrowingColumn.whole, returns))
    return Events(called, returned, tuple(names), values.build(), skipped, tuple(nemesis))
