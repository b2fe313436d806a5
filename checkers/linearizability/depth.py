"""Drives the compiled depth-first search, for the models that `instructions` can translate."""

from array import array

import numpy as np
from msgspec.structs import replace

from checkers.arrays import Mask
from checkers.linearizability import _dive
from checkers.linearizability.budget import Budget
from checkers.linearizability.instructions import Code
from checkers.linearizability.problem import LIMITS, Rows, SearchResult

FIRST_STEPS = 64
"""The step limit of the first round, per operation."""

MORE_STEPS = 8
"""Each further round multiplies the step limit by this factor."""


def answer(
    code: Code, events: Rows, excused: Mask, budget: Budget, *, most: int | None = None, ends: int = 0
) -> SearchResult:
    """Alternate between eager and lazy dives with a growing step limit; see `engine.answer`.

    Each strategy is far faster than the other on some histories. The search gives up after `most` steps per
    operation.
    """
    per_operation, steps = FIRST_STEPS, 0
    while True:
        limit = per_operation * len(code.call)
        for eager in (True, False):
            found = dive(code, events, excused, budget, eager=eager, most=limit, ends=ends)
            steps += found.steps
            if found.order is not None:
                return replace(found, steps=steps)
            if not found.incomplete:
                stuck = _earliest(code, events, excused, budget, found, eager=eager, most=limit)
                return replace(found, stuck=stuck, steps=steps)
        per_operation *= MORE_STEPS
        if most is not None and per_operation > most:
            return replace(found, stuck=found.blamed, steps=steps)


def dive(
    code: Code,
    events: Rows,
    excused: Mask,
    budget: Budget,
    *,
    eager: bool = True,
    most: int = -1,
    ends: int = 0,
) -> SearchResult:
    """Search once, for at most `most` steps, and report up to `ends` final states.

    An `eager` dive tries operations in the order of their calls. A lazy one delays an operation until it is
    needed. No path got past the return of `stuck`, and `blamed` is the last operation that the dive used to prune
    paths. If the two differ, an order up to `stuck` may still exist.
    """
    status, stuck, blamed, order, stops, steps = _dive.dive(
        events, code.call, excused, code.first, code.source, code.instructions, code.data, code.cells,
        0, code.begun, eager, ends, most, *budget.for_c(),
    )  # fmt: skip
    match status:
        case 0:
            return SearchResult(order=np.frombuffer(order, dtype=np.int32), steps=steps)
        case 1:
            states = tuple(
                code.state(array("q", cells).tolist(), array("i", sequence).tolist())
                for cells, sequence in stops
            )
            return SearchResult(stuck=stuck, blamed=blamed, states=states, steps=steps)
        case 5:
            return SearchResult(stuck=stuck, blamed=blamed, incomplete=True, steps=steps)
    raise budget.over(LIMITS[status])


def _earliest(
    code: Code, events: Rows, excused: Mask, budget: Budget, found: SearchResult, *, eager: bool, most: int
) -> int:
    """Bisect for the first operation whose return leaves no valid order."""
    assert found.stuck is not None and found.blamed is not None
    low, high = (int(np.flatnonzero(events == ~each)[0]) for each in (found.stuck, found.blamed))
    while low < high:
        middle = (low + high) // 2
        prefix = dive(code, events[: middle + 1], excused, budget, eager=eager, most=most)
        if prefix.order is None and not prefix.incomplete:
            high = middle
        else:
            low = middle + 1
    return ~int(events[high])
