"""Recognizes the kind of lock in a history: plain, or reentrant and with fencing tokens.

A lock counts as reentrant if it is granted to a process that already holds it, because mutual exclusion still
holds. So no checker finds a lock that is reentrant by mistake.
"""

import numpy as np

from checkers.arrays import Ints
from checkers.evidence.keys import add_call
from checkers.histories.objects import NO_CELL, Objects, objects
from checkers.linearizability import CallsBuilder, CallTable
from checkers.linearizability.models.scalars import Mutex, ReentrantMutex
from harness.history.columns.identity import identified
from harness.history.columns.values import Kind, frozen
from harness.history.history import FAIL, OK, History

ACQUIRE, RELEASE = "acquire", "release"


def lock_model(history: History) -> str:
    """Return the model of a history's locks. O(n)."""
    found = _locks(history)
    granted = history.called(ACQUIRE)[found.rows] & (history.outcome[found.rows] == OK)
    if (_fences(history, found)[granted] != NO_CELL).any():
        return ReentrantMutex.name
    held: set[tuple[int, int]] = set()
    columns = (found.key, history.process[found.rows], history.called(RELEASE)[found.rows], granted)
    for key, process, release, grant in zip(*(column.tolist() for column in columns), strict=True):
        if release:
            held.discard((key, process))
        elif grant and (key, process) in held:
            return ReentrantMutex.name
        elif grant:
            held.add((key, process))
    return Mutex.name


def ambiguous(history: History) -> bool:
    """Return whether an argument could be the lock, its holder, or a number of permits. O(n)."""
    found = _locks(history)
    rows, named = found.rows, history.args[found.rows]
    if (history.arity[rows] != 1).any() or (history.values.kind[named] >= Kind.LIST).any():
        return False
    if (history.values.kind[named] == Kind.INT).any():
        return True
    return len(found.names) == 1 and len(identified(history.values, named)) > 1


def owned_calls(history: History) -> CallTable:
    """Return the operations on locks, each with its process as argument. O(n), some microseconds an operation."""
    found = _locks(history)
    names = [frozen(name) for name in history.values.objects(found.names)]
    fences = history.values.objects(_fences(history, found))
    builder = CallsBuilder()
    for key, fence, operation in zip(found.key.tolist(), fences, history.at(found.rows), strict=True):
        result = False if operation.value is False else fence
        add_call(builder, operation, operation.f, (operation.process,), result, key=names[key])
    return builder.build()


def _fences(history: History, found: Objects) -> Ints:
    """Return the cells of fencing tokens: integer answers that don't just repeat an argument."""
    fenced = (found.first == NO_CELL) & (history.values.kinds_at(found.result) == Kind.INT)
    return np.where(fenced, found.result, NO_CELL)


def _locks(history: History) -> Objects:
    rows = history.rows(ACQUIRE, RELEASE)
    return objects(history, rows[history.outcome[rows] != FAIL])
