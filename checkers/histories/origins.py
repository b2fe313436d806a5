"""Explains a value in a violation that no possible write produced.

Either the system reported the value's write as failed, or no client wrote the value. Then it may date from before
the test.
"""

from collections.abc import Hashable, Iterator

import numpy as np

from checkers.arrays import Mask
from checkers.histories.text import describe
from checkers.linearizability import ABSENT, Call, CallTable, Window
from checkers.linearizability.columns import identity, value_code
from checkers.linearizability.models.formatting import option_key, shown
from checkers.linearizability.models.registers import accesses
from harness.history.history import FAIL, History

WRITES = ("write", "cas", "add", "append", "enqueue")

SUMS = ("counter", "mutex", "reentrant-mutex", "kv-append")
"""Models whose reads return computed values instead of written ones."""

Held = tuple[Hashable, Hashable]
"""A value's identity, and the name of its register in a multi-register."""


def origins(history: History, calls: CallTable, window: Window) -> Iterator[str]:
    """Yield a line for each such value in a window. `calls` must include the failed ones. O(n) per value."""
    if window.model in SUMS:
        return
    here = calls.key == next((code for code, key in enumerate(calls.keys) if key == window.key), ABSENT)
    failed = np.isin(calls.id, history.id[history.outcome == FAIL])
    answers = (Call(f=each.f, args=each.args, result=each.result) for each in window.required if each.known)
    seen = ((name, value) for call in answers for name, value in _seen(call) if value is not None)
    for held, value in {(identity(value), name): value for name, value in seen}.items():
        alike = here if held[1] is not None else here & _named(calls, value)
        if next(_writers(calls, alike & ~failed, held), None) is not None:
            continue
        row = next(_writers(calls, alike & failed, held), None)
        if row is not None:
            by = describe(history, int(np.flatnonzero(history.id == calls.id[row])[0]))
            yield f"{shown(value)} was written only by a failed operation: {by}"
        elif window.start is None:
            start = "start" if window.key is None else f"start.{option_key(window.key)}"
            option = f"--set linearizable.{start}"
            yield f"nobody wrote {shown(value)}; if it was there before the test, use {option}"


def _named(calls: CallTable, value: Hashable) -> Mask:
    """Return which calls have the value as an argument."""
    code = value_code(calls.values, range(len(calls.values)), value)
    named: Mask = (calls.first == code) | (calls.second == code)
    return named


def _writers(calls: CallTable, rows: Mask, held: Held) -> Iterator[int]:
    """Yield the rows in the mask that write the value."""
    return (row for row in np.flatnonzero(rows).tolist() if held in _written(calls.call(row)))


def _written(call: Call) -> list[Held]:
    if several := accesses(call):
        return [(identity(value), name) for f, name, value in several if f == "write"]
    return [(identity(value), None) for value in call.args[-1:] if call.f in WRITES]


def _seen(call: Call) -> list[tuple[Hashable, Hashable]]:
    """Return the values that an answer shows, each after its register's name. A collection shows its elements."""
    if several := accesses(call):
        return [(name, value) for f, name, value in several if f == "read"]
    elements = call.result if isinstance(call.result, tuple | frozenset) else (call.result,)
    values = elements if call.f != "cas" else call.args[:1] if call.result is True else ()
    return [(None, value) for value in values]
