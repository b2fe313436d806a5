"""Shrinks a violation to the few operations that prove it.

A window begins at an instant, its *entry*, with every state that the object may have at that instant. An operation
that is pending at the entry may have taken effect already, or may do so inside the window. If the later operations
still have no order, the earlier history is irrelevant. This module finds the latest such entry. Then it makes
every operation optional that the contradiction does not need.

Each of these steps asks a search whether a smaller window still fails. A few such searches are far harder than the
verdict was. So each gets only a share of the time, and the window stays as it is if the search does not finish.
"""

from collections.abc import Callable, Hashable
from contextlib import suppress
from itertools import chain

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import NDArray

from checkers.arrays import Ints, Mask
from checkers.linearizability import engine
from checkers.linearizability.budget import Budget, OverBudget
from checkers.linearizability.columns import ABSENT, NEVER, CallsBuilder, CallTable, unique
from checkers.linearizability.instructions import code
from checkers.linearizability.model import PROBE, Divisible, FromState, Model
from checkers.linearizability.problem import SearchResult
from checkers.linearizability.program import program

ENTRIES = 16
"""The maximum number of states at an entry."""

SEARCH_SHARE = 0.125
"""The share of the remaining time that one search may take while a window shrinks."""


def narrow(window: "Contradiction", stuck: int | None, budget: Budget) -> "Contradiction":
    """Return an irreducible part of a failing window that ends at the return of `stuck`.

    Without `stuck`, the window keeps its entry. If the budget runs out, the result is still a valid proof, but is
    not minimal.
    """
    window = replace(window, search_share=SEARCH_SHARE)
    if stuck is not None:
        with suppress(OverBudget, MemoryError):
            window = _latest_entry(window, stuck, _share(budget, 0.5))
    return _needed(window, budget)


def refuted(window: "Contradiction", stuck: int, budget: Budget, *, back: int) -> "Contradiction | None":
    """Return a window of at most `back` rows before `stuck` that proves the violation by itself, or None.

    Such a window fails from every state, or from a state that its first operation determines. Finding it is much
    cheaper than searching the whole earlier history. May raise OverBudget.
    """
    calls, model = window.calls, window.model
    every = tuple(sorted(_all_states(model, calls, budget), key=str))
    if every:

        def from_any_state(part: Contradiction, row: int) -> Contradiction:
            return replace(part.since(int(calls.call_ns[row]), every), any_state=True)

        return _latest_of(window, stuck, _rows(calls, stuck)[-back - 1 :], from_any_state, budget)
    if isinstance(model, Divisible):
        for member in model.members(calls.call(stuck)):
            part, row = _of_member(window, stuck, member)
            if len(part.calls) < len(calls):
                found = refuted(part, row, budget, back=back)
                if found is not None:
                    return found
    encoded = code(model, calls)
    if encoded is None:
        return None
    before = window.required & calls.known & (window.return_ns < calls.call_ns[stuck])

    def from_known_state(part: Contradiction, row: int) -> Contradiction:
        return part.after(row, encoded.state_after(row))

    return _latest_of(
        window, stuck, np.flatnonzero(before & encoded.determining())[-back:], from_known_state, budget
    )


def until(model: Model, calls: CallTable, return_ns: Ints, stuck: int) -> "Contradiction":
    """Return the window from the beginning to the return of `stuck`. The rows must be sorted by call time."""
    end_ns = int(return_ns[stuck])
    involved = calls.call_ns <= end_ns
    required = involved & (return_ns <= end_ns)
    return Contradiction(model, calls, return_ns, required, involved & ~required, (model.init(),), None)


def _share(budget: Budget, share: float) -> Budget:
    """Return a share of the time that is left."""
    left_s = budget.left_s()
    return budget.within(None if left_s is None else share * left_s)


def _latest_entry(window: "Contradiction", stuck: int, budget: Budget) -> "Contradiction":
    """Return the failing window with the latest entry. Prefer a window that is a proof by itself."""
    calls, return_ns, model = window.calls, window.return_ns, window.model

    def reached(part: Contradiction, row: int) -> Contradiction | None:
        entry_ns = int(calls.call_ns[row])
        before = np.flatnonzero(calls.call_ns < entry_ns)
        past = _with_probe(calls, before, entry_ns)
        past_ns = np.append(np.where(return_ns[before] < entry_ns, return_ns[before], NEVER), entry_ns)
        limits = _share(budget, window.search_share)
        states = engine.answer(FromState(model, model.init()), past, past_ns, limits, ends=ENTRIES + 1).states
        return None if len(states) > ENTRIES else part.since(entry_ns, tuple(sorted(states, key=str)))

    found = refuted(window, stuck, budget, back=len(calls))
    return found or _latest_of(window, stuck, _rows(calls, stuck), reached, budget) or window


def _of_member(window: "Contradiction", stuck: int, member: Hashable) -> "tuple[Contradiction, int]":
    """Return the window of one member of the object, and the row of `stuck` in it."""
    model, calls = window.model, window.calls
    assert isinstance(model, Divisible)
    builder, rows = CallsBuilder(), []
    for row in np.flatnonzero(window.required | window.possible).tolist():
        call = model.only(calls.call(row), member)
        if call is not None:
            rows.append(row)
            builder.add(
                id=int(calls.id[row]),
                process=int(calls.process[row]),
                key=calls.keys[calls.key[row]],
                f=call.f,
                args=call.args,
                result=call.result,
                call_ns=int(calls.call_ns[row]),
                return_ns=int(calls.return_ns[row]),
            )
    part = replace(
        window,
        calls=builder.build(),
        return_ns=window.return_ns[rows],
        required=window.required[rows],
        possible=window.possible[rows],
    )
    return part, rows.index(stuck)


def _rows(calls: CallTable, stuck: int) -> NDArray[np.intp]:
    """Return the rows that were called no later than `stuck`."""
    return np.arange(np.searchsorted(calls.call_ns, calls.call_ns[stuck], side="right"))


def _all_states(model: Model, calls: CallTable, budget: Budget) -> tuple[Hashable, ...]:
    """Return every state that the object can reach, or () if there are too many."""
    found = program(model, calls, budget, states=ENTRIES)
    if found is None or found.n_states > ENTRIES:
        return ()
    return unique(chain.from_iterable(map(found.possible, range(found.n_states))))


Entry = Callable[["Contradiction", int], "Contradiction | None"]


def _latest_of(
    window: "Contradiction", stuck: int, rows: NDArray[np.intp], entry: Entry, budget: Budget
) -> "Contradiction | None":
    """Return a failing window with a late entry.

    First try with the operations that overlap `stuck` made optional. With many clients that search is much
    smaller.
    """
    before = window.required & (window.return_ns < window.calls.call_ns[stuck])
    before[stuck] = True
    light = window.requiring(np.flatnonzero(before))
    return _latest(light, rows, entry, budget) or _latest(window, rows, entry, budget)


def _latest(
    window: "Contradiction", rows: NDArray[np.intp], entry: Entry, budget: Budget
) -> "Contradiction | None":
    """Return the failing window that begins at the latest possible one of `rows`.

    An earlier entry only adds constraints, so an exponential search backwards and a bisection find the latest one.
    """

    def tried(place: int) -> "Contradiction | None":
        if budget.left_s() != 0:
            with suppress(OverBudget):
                part = entry(window, int(rows[place]))
                return part if part is not None and part.fails(budget) else None
        return None

    last, back = len(rows) - 1, 0
    if last < 0:
        return None
    good = tried(last)
    while good is None and back < last:
        back = min(last, 2 * back + 1)
        good = tried(last - back)
    low, high = last - back, last - back // 2
    while high - low > 1:
        middle = (low + high) // 2
        later = tried(middle)
        low, high = (middle, high) if later is not None else (low, middle)
        good = later or good
    return good


def _with_probe(calls: CallTable, rows: NDArray[np.intp], at_ns: int) -> CallTable:
    """Return the rows, followed by a PROBE at `at_ns`."""
    part = calls.take(np.append(rows, 0))
    part.kind[-1], part.known[-1], part.call_ns[-1] = len(calls.kinds), True, at_ns
    part.first[-1] = part.second[-1] = part.result[-1] = ABSENT
    return replace(part, kinds=(*calls.kinds, PROBE))


def _needed(window: "Contradiction", budget: Budget) -> "Contradiction":
    """Make the operations optional that the contradiction does not need, in ever smaller batches."""
    rows = np.flatnonzero(window.required)
    size = len(rows)
    while size:
        start = 0
        while start < len(rows) and budget.left_s() != 0 and not budget.stop[0]:
            fewer = np.delete(rows, slice(start, start + size))
            if len(fewer) and window.requiring(fewer).fails(budget):
                rows = fewer
            else:
                start += size
        size //= 2
    return window.requiring(rows)


class Contradiction(Struct, frozen=True):
    """A window during shrinking: `required` rows, `possible` rows, and entry `states`; see `Window`.

    The rows are sorted by call time. If set, the row `first` determines the entry state, and returned before any
    required row was called. `fails` may take `search_share` of the time that is left.
    """

    model: Model
    calls: CallTable
    return_ns: Ints
    required: Mask
    possible: Mask
    states: tuple[Hashable, ...]
    from_ns: int | None
    any_state: bool = False
    first: int | None = None
    search_share: float = 1.0

    def since(self, entry_ns: int, states: tuple[Hashable, ...]) -> "Contradiction":
        """Return the window with a later entry and its states."""
        later = self.calls.call_ns >= entry_ns
        involved = (self.required | self.possible) & (later | (self.return_ns >= entry_ns))
        required = self.required & later
        return replace(
            self, required=required, possible=involved & ~required, states=states, from_ns=entry_ns
        )

    def after(self, row: int, state: Hashable) -> "Contradiction":
        """Return the window that begins where a required operation takes effect and leaves `state`."""
        later = np.flatnonzero(self.required & (self.calls.call_ns > self.return_ns[row]))
        part = self.since(int(self.calls.call_ns[row]), (state,)).requiring(later).without(row)
        return replace(part, any_state=True, first=row)

    def requiring(self, rows: NDArray[np.intp]) -> "Contradiction":
        """Return the window in which only these rows are required, and the others are possible."""
        required = np.zeros(len(self.calls), dtype=np.bool_)
        required[rows] = True
        return replace(self, required=required, possible=self.possible | (self.required & ~required))

    def without(self, row: int) -> "Contradiction":
        """Return the window without a possible operation."""
        possible = self.possible.copy()
        possible[row] = False
        return replace(self, possible=possible)

    def order(self, budget: Budget) -> SearchResult:
        """Search for an order from any of the entry states."""
        rows = np.flatnonzero(self.required | self.possible)
        rows = rows[self.calls.call_ns[rows] <= self.until_ns()]
        part = self.calls.take(rows)
        excused = ~self.required[rows]
        found = engine.answer(
            self.model, part, self.return_ns[rows], budget, excused=excused, starts=self.states
        )
        return found if found.order is None else replace(found, order=rows[found.order].astype(np.int32))

    def fails(self, budget: Budget) -> bool:
        """Return whether a search proves in time that the window has no order."""
        try:
            return self.order(_share(budget, self.search_share)).order is None
        except (OverBudget, MemoryError):
            return False

    def until_ns(self) -> int:
        """Return when the last of the required operations returned."""
        return int(self.return_ns[self.required].max(initial=0))

    def helpers(self, budget: Budget) -> NDArray[np.intp]:
        """Return the possible rows that might change the state; all possible rows if the budget runs out."""
        rows = np.flatnonzero(self.possible & (self.calls.call_ns <= self.until_ns()))
        part = self.calls.take(rows)
        try:
            found = program(self.model, part, budget)
        except OverBudget:
            return rows
        return rows if found is None else rows[found.changes()]
