"""Chooses the fastest available search for one object.

The compiled searches and the one in Python give the same verdicts. `COMPILED` says whether the former were built.
"""

from collections.abc import Hashable, Sequence
from itertools import chain

import numpy as np

from checkers.arrays import Ints, Mask
from checkers.linearizability import search
from checkers.linearizability.automaton import Automaton
from checkers.linearizability.budget import Budget
from checkers.linearizability.columns import CallTable, unique
from checkers.linearizability.instructions import code
from checkers.linearizability.model import FromState, Model
from checkers.linearizability.problem import LIMITS, Question, Rows, SearchResult, events_of, showing
from checkers.linearizability.program import Program, is_register, numbered, program, register_programs

try:
    from checkers.linearizability import _sweep, depth
except ImportError:
    COMPILED = False
else:
    COMPILED = True

BRIEF_STEPS, BUSY = 64, 8
"""A brief search makes 64 steps per operation, or one for every 8 concurrent operations if that is more."""

STEPS = 4
"""Converts the `width` of a breadth-first search into depth-first steps per operation."""


def answer(
    model: Model,
    calls: CallTable,
    return_ns: Ints,
    budget: Budget,
    *,
    excused: Mask | None = None,
    width: int | None = None,
    ends: int = 0,
    starts: Sequence[Hashable] | None = None,
) -> SearchResult:
    """Search for an order of one object's calls, which must be sorted by call time; raises OverBudget.

    `return_ns` may be earlier than the recorded return if an operation is known to have taken effect by then. An
    `excused` operation need not take effect, but can do so only before its return. With a `width`, the compiled
    search follows only about that many configurations, and may be incomplete. The compiled depth-first search
    reports at most `ends` states; the other searches report all. With `starts`, the answer is the first order
    from one of these states, or else the failure from the last one.
    """
    try:
        events = events_of(calls.call_ns, return_ns)
        if excused is None:
            excused = np.zeros(len(calls), dtype=np.bool_)
        models = [model] if starts is None else [FromState(model, state) for state in starts]
        if COMPILED and is_register(model.model if isinstance(model, FromState) else model):
            programs = register_programs(calls, (each.init() for each in models))
            results = (compiled(each, events, excused, budget, width=width) for each in programs)
        else:
            results = (
                _search(each, calls, events, excused, budget, width=width, ends=ends) for each in models
            )
        found = SearchResult()
        for found in results:
            if found.order is not None:
                break
        return found
    except MemoryError as error:
        raise budget.over("memory") from error


def _search(
    model: Model,
    calls: CallTable,
    events: Rows,
    excused: Mask,
    budget: Budget,
    *,
    width: int | None,
    ends: int,
) -> SearchResult:
    if not COMPILED:
        return interpreted(model, calls, events, excused, budget)
    encoded = code(model, calls)
    encoded = None if encoded is None or encoded.partial else encoded
    found = program(model, calls, budget) if encoded is None or width is not None else None
    if found is not None:
        return compiled(found, events, excused, budget, width=width)
    if encoded is not None:
        most = None if width is None else STEPS * width
        return depth.answer(encoded, events, excused, budget, most=most, ends=ends)
    return interpreted(model, calls, events, excused, budget)


def brief(model: Model, calls: CallTable, return_ns: Ints, budget: Budget) -> SearchResult:
    """Run the compiled depth-first search for a few steps per operation. The answer may be incomplete."""
    encoded = code(model, calls) if COMPILED else None
    if encoded is None:
        return SearchResult(incomplete=True)
    events = events_of(calls.call_ns, return_ns)
    excused = np.zeros(len(calls), dtype=np.bool_)
    busy = int(np.cumsum(np.where(events < 0, -1, 1)).max(initial=0))
    found = depth.answer(encoded, events, excused, budget, most=max(BRIEF_STEPS, busy // BUSY))
    if encoded.partial and found.order is None:
        return SearchResult(incomplete=True, steps=found.steps)
    return found


def compiled(
    encoded: Program, events: Rows, excused: Mask, budget: Budget, *, width: int | None = None
) -> SearchResult:
    """Search in C, breadth first; see `answer`."""
    status, stuck, states, placed, steps, _ = _sweep.sweep(
        events, encoded.kind, encoded.a, encoded.b, excused, encoded.table, encoded.n_states, encoded.start,
        width or 0, *budget.for_c(),
    )  # fmt: skip
    match status:
        case 0:
            return SearchResult(order=np.frombuffer(placed, dtype=np.int32), steps=steps)
        case 1:
            possible = unique(chain.from_iterable(map(encoded.possible, states)))
            return SearchResult(stuck=stuck, states=possible, steps=steps)
        case 5:
            return SearchResult(stuck=stuck, incomplete=True, steps=steps)
    raise budget.over(LIMITS[status])


def interpreted(model: Model, calls: CallTable, events: Rows, excused: Mask, budget: Budget) -> SearchResult:
    """Search in Python, depth first."""
    automaton = Automaton(model, budget)
    numbers = numbered(automaton, calls).tolist()
    optional = frozenset(np.flatnonzero(excused).tolist())
    order_of_events = events.tolist()
    question = Question(
        automaton=automaton,
        start=automaton.start,
        events=order_of_events,
        numbers=numbers,
        excused=optional,
        showing=showing(automaton, order_of_events, numbers) - optional,
    )
    found = search.dive(question, budget)
    if found.stuck is None:
        placed = search.full_order(question, found.uses)
        return SearchResult(order=np.array(placed, dtype=np.int32), steps=found.steps)
    possible = unique(chain.from_iterable(automaton.states[state] for state in found.states))
    return SearchResult(stuck=found.stuck, states=possible, steps=found.steps)
