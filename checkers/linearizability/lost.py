"""Finds a lost element of an object that only grows, in one pass.

Two operations prove the loss, whatever else happened: one wrote or saw the element, and a later read lacks it.
"""

from collections.abc import Hashable

import numpy as np

from checkers.linearizability.columns import CallTable
from checkers.linearizability.composed import OTHERS
from checkers.linearizability.model import GrowOnly, Model, Observing, start_of
from checkers.linearizability.models.formatting import shown
from checkers.linearizability.records import Window, WindowRole
from checkers.linearizability.story import operation


def loss(model: Model, calls: CallTable) -> Window | None:
    """Return the earliest loss, or None. The model must be `GrowOnly` and `Observing`. O(marks × reads)."""
    if not isinstance(model, GrowOnly) or not isinstance(model, Observing):
        return None
    done = list(calls)
    if not model.grows(done):
        return None
    reads = [row for row in np.argsort(calls.call_ns, kind="stable").tolist() if model.shows(done[row])]
    returned = [row for row in np.argsort(calls.return_ns, kind="stable").tolist() if done[row].known]
    keepers: dict[Hashable, int] = {}
    passed = 0
    for read in reads:
        while passed < len(returned) and calls.return_ns[returned[passed]] < calls.call_ns[read]:
            row = returned[passed]
            for mark in (*model.traces(done[row]), *model.sees(done[row])):
                keepers.setdefault(mark, row)
            passed += 1
        there = {*model.sees(done[read]), *model.traces(done[read])}
        for mark, row in keepers.items():
            if mark != OTHERS and mark not in there:
                return _window(model, calls, shown(mark), row, read)
    return None


def _window(model: Model, calls: CallTable, mark: str, keeper: int, read: int) -> Window:
    """Return the window of a `mark` that existed after the row `keeper`, and that a later `read` lacks."""
    story = f"{mark} was there when this operation returned, and no operation removes elements"
    kept = operation(model, calls, keeper, role=WindowRole.REQUIRED, story=story)
    story = f"this operation was called after {mark} was there, and does not show it"
    lacking = operation(model, calls, read, role=WindowRole.REQUIRED, story=story)
    return Window(
        key=calls.keys[calls.key[keeper]],
        model=model.name,
        start=start_of(model),
        from_ns=kept.call_ns,
        until_ns=int(calls.return_ns[read]),
        entry_states=(),
        entry_texts=(),
        any_state=True,
        operations=(kept, lacking),
        stuck=lacking.id,
    )
