"""Builds the record of a window, and explains for each required operation why it fits into no order."""

from collections.abc import Hashable, Sequence

import numpy as np

from checkers.linearizability.budget import Budget, OverBudget
from checkers.linearizability.columns import NEVER, CallTable
from checkers.linearizability.model import Call, Model, start_of
from checkers.linearizability.models.formatting import either, shown
from checkers.linearizability.records import Window, WindowOperation, WindowRole
from checkers.linearizability.window import Contradiction

MOST = 64
"""A window with more required operations gets no explanations. Such a window ran out of time while shrinking."""

NAMED = 4
"""A sentence names this many operations at each end of a long order."""


def explain(contradiction: Contradiction, budget: Budget) -> Window:
    """Return the record of a contradiction, with an explanation for each required operation."""
    calls, model = contradiction.calls, contradiction.model
    required = np.flatnonzero(contradiction.required).tolist()
    helpers = contradiction.helpers(budget).tolist()
    stuck = max(required, key=lambda row: int(contradiction.return_ns[row]))
    orders: dict[int, tuple[int, ...] | None] = {}
    try:
        for row in (stuck, *required) if len(required) <= MOST else ():
            others = np.array([each for each in required if each != row], dtype=np.intp)
            found = contradiction.requiring(others).without(row).order(budget).order
            orders[row] = None if found is None else tuple(found.tolist())
    except (OverBudget, MemoryError):
        pass  # the remaining operations get no explanation
    first = [] if contradiction.first is None else [contradiction.first]
    places = {row: place for place, row in enumerate((*first, *(orders.get(stuck) or ())), start=1)}
    stories = {row: _story(contradiction, row, order) for row, order in orders.items()}
    stories |= dict.fromkeys(first, "this operation determines the state, whatever happened before")
    roles = dict.fromkeys(first + required, WindowRole.REQUIRED) | dict.fromkeys(helpers, WindowRole.POSSIBLE)
    operations = [
        operation(model, calls, row, role=role, story=stories.get(row, ""), place=places.get(row))
        for row, role in roles.items()
    ]
    return Window(
        key=calls.keys[calls.key[required[0]]],
        model=model.name,
        start=start_of(model),
        from_ns=contradiction.from_ns,
        until_ns=contradiction.until_ns(),
        entry_states=contradiction.states,
        entry_texts=tuple(shown(state) for state in contradiction.states),
        any_state=contradiction.any_state,
        operations=tuple(sorted(operations, key=lambda each: (each.call_ns, each.id))),
        stuck=int(calls.id[stuck]),
    )


def operation(
    model: Model, calls: CallTable, row: int, *, role: WindowRole, story: str, place: int | None = None
) -> WindowOperation:
    """Return the record of one operation."""
    call = calls.call(row)
    return_ns = int(calls.return_ns[row])
    return WindowOperation(
        id=int(calls.id[row]),
        process=int(calls.process[row]),
        f=call.f,
        args=call.args,
        result=call.result if call.known else None,
        known=call.known,
        call_ns=int(calls.call_ns[row]),
        return_ns=None if return_ns == NEVER else return_ns,
        role=role,
        text=model.describe(call),
        story=story,
        place=place,
    )


def _story(contradiction: Contradiction, row: int, order: tuple[int, ...] | None) -> str:
    """Explain why an operation does not fit into an order of all the others."""
    if order is None:
        return "other operations saw its effect, but no instant between its call and its return fits"
    if not order and contradiction.first is None:
        return "the object can't have been in a state that gives this result"
    others = f"the others can be ordered: {_listed(contradiction, order)}; " if order else ""
    return others + _objection(contradiction, row, order)


def _objection(contradiction: Contradiction, row: int, order: Sequence[int]) -> str:
    calls, model, return_ns = contradiction.calls, contradiction.model, contradiction.return_ns
    call = calls.call(row)
    low = max(
        (place for place, each in enumerate(order, 1) if return_ns[each] < calls.call_ns[row]), default=0
    )
    high = min(
        (place for place, each in enumerate(order) if calls.call_ns[each] > return_ns[row]),
        default=len(order),
    )
    if low > high:
        return "in that order, an operation that must precede this one comes after one that must follow it"
    refused: dict[str, None] = {}
    broken: dict[str, None] = {}
    for state in contradiction.states:
        states = _replay(model, {state}, [calls.call(each) for each in order])
        for place in range(low, high + 1):
            if place >= len(states):
                break
            after = {next_ for each in states[place] for next_ in model.step(each, call)}
            if not after:
                refused.update((shown(each), None) for each in sorted(states[place], key=str))
                continue
            rest = [calls.call(each) for each in order[place:]]
            reached = _replay(model, after, rest)
            if len(reached) <= len(rest):
                other = order[place + len(reached) - 1]
                broken[f"{model.describe(calls.call(other))} (process {calls.process[other]})"] = None
    parts = []
    if refused:
        parts.append(f"this operation then finds {either(refused)}, which contradicts its result")
    if broken:
        parts.append(f"wherever this operation fits, {' and '.join(list(broken)[:NAMED])} can't follow")
    return "; ".join(parts) or "this operation fits nowhere in that order"


def _replay(model: Model, now: set[Hashable], calls: Sequence[Call]) -> list[set[Hashable]]:
    """Return the possible states before each call and after the last. The list ends at an impossible call."""
    seen = [now]
    for call in calls:
        now = {after for each in now for after in model.step(each, call)}
        if not now:
            break
        seen.append(now)
    return seen


def _listed(contradiction: Contradiction, order: Sequence[int]) -> str:
    names = [contradiction.model.describe(contradiction.calls.call(row)) for row in order]
    if len(names) <= 2 * NAMED:
        return ", ".join(names)
    return f"{', '.join(names[:NAMED])}, … {len(names) - 2 * NAMED} more …, {', '.join(names[-NAMED:])}"
