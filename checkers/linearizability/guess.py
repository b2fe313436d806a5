"""Shortcuts for `Observing` models, in which a read reveals which writes came before it.

`guess` builds an order in one pass. It places a write as late as possible, a read as soon as the read fits, and
every observed write before its observer. That usually works for collections, because an element that no read saw
obstructs nothing. A guessed order is always valid: each operation lies between its call and its return, and the
model allowed each step.
"""

from collections import Counter
from collections.abc import Hashable, Mapping
from typing import Any

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.arrays import Ints, Mask
from checkers.linearizability.columns import CallTable
from checkers.linearizability.model import Call, Model, Observing
from checkers.linearizability.problem import events_of


def guess(model: Model, calls: CallTable, return_ns: Ints) -> NDArray[np.int32] | None:
    """Return an order of one object's calls, which must be sorted by call time, or None.

    O(n) steps of the model.
    """
    if not isinstance(model, Observing):
        return None
    operations = list(calls)
    traces = [next(iter(model.traces(each)), None) for each in operations]
    seen = [model.sees(each) if each.known else () for each in operations]
    events = events_of(calls.call_ns, return_ns).tolist()
    longest = max(range(len(operations)), key=lambda row: len(seen[row]), default=None)
    shown = () if longest is None else (*seen[longest], *model.traces(operations[longest]))
    # The longest read gives the order of a list's elements, and usually of a set's too.
    for ranks in ({mark: rank for rank, mark in enumerate(shown)}, {}):
        order = _Guess(model, operations, traces, seen, ranks, model.init()).order(events)
        if order is not None:
            return np.array(order, dtype=np.int32)
    return None


def settle(model: Model, calls: CallTable) -> tuple[Mask, Ints]:
    """Resolve unknown outcomes by their traces. Return the rows to keep, and the latest time of each row's effect.

    A write that no operation saw can be dropped. A write that was seen took effect before its observer returned.
    """
    kept = np.ones(len(calls), dtype=np.bool_)
    if calls.known.all() or not isinstance(model, Observing):
        return kept, calls.return_ns
    by_ns: dict[Hashable, int] = {}
    left: Counter[Hashable] = Counter()
    alone: dict[int, Hashable] = {}
    for row, call in enumerate(calls):
        traces = model.traces(call)
        left.update(traces)
        if not call.known:
            if len(traces) == 1:
                alone[row] = traces[0]
            continue
        for seen in model.sees(call):
            returned = int(calls.return_ns[row])
            by_ns[seen] = min(by_ns.get(seen, returned), returned)
    return_ns = calls.return_ns.copy()
    for row, trace in alone.items():
        if left[trace] == 1:
            kept[row] = trace in by_ns
            # If a read saw the trace before the write was called, the search will reject that read.
            return_ns[row] = max(by_ns.get(trace, return_ns[row]), calls.call_ns[row])
    return kept, return_ns


class _Guess(Struct):
    """One attempt. `_ranks` gives the expected order of some traces."""

    _model: Model
    _calls: list[Call]
    _traces: list[Hashable | None]
    _seen: list[tuple[Hashable, ...]]
    _ranks: Mapping[Hashable, int]
    _state: Any
    _placed: list[int] = []
    _readers: dict[int, None] = {}
    _writers: dict[Hashable, int] = {}

    def order(self, events: list[int]) -> list[int] | None:
        """Return the rows in an order, or None."""
        placed = set[int]()
        for event in events:
            if event >= 0:
                self._called(event)
            elif ~event not in placed and not self._returned(~event):
                return None
            placed.update(self._placed[len(placed) :])
        return self._placed

    def _called(self, row: int) -> None:
        trace = self._traces[row]
        if trace is not None:
            self._writers[trace] = row
        elif self._calls[row].known:
            self._readers[row] = None
            self._try_read(row)

    def _returned(self, row: int) -> bool:
        """Place an operation that returns now, after the writes that it depends on."""
        trace = self._traces[row]
        before = list(self._seen[row])
        if trace is not None:
            rank = self._ranks.get(trace, len(self._ranks))  # a trace without a rank comes last
            before += [mark for mark in self._writers if self._ranks.get(mark, rank) < rank]
        before.sort(key=lambda mark: self._ranks.get(mark, -1))
        for mark in before:
            writer = self._writers.get(mark)
            if writer is not None and writer != row and not self._place(writer):
                return False
        if trace is None and row not in self._readers:
            return True  # the loop above placed the read
        return self._place(row)

    def _place(self, row: int) -> bool:
        after = self._model.step(self._state, self._calls[row])
        if len(after) != 1:
            return False
        moved = after[0] != self._state
        self._state = after[0]
        self._placed.append(row)
        self._readers.pop(row, None)
        self._writers.pop(self._traces[row], None)
        if moved:
            for reader in list(self._readers):
                self._try_read(reader)
        return True

    def _try_read(self, row: int) -> None:
        """Place a read if it fits now."""
        if self._model.step(self._state, self._calls[row]) == (self._state,):
            self._placed.append(row)
            del self._readers[row]
