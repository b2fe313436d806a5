"""Joins calls and returns into the operations of a `History`."""

from bisect import bisect_left
from typing import Any

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from harness.errors import DamagedError
from harness.history.clock import Origin
from harness.history.columns.values import NEVER, NONE, Ints
from harness.history.history import INFO, History, LogPositions
from harness.history.reading.events import WIDE, CallEvents, Events, ReturnEvents
from harness.history.reading.jepsen import is_fault


def join_processes(events: Events) -> tuple[History, int]:
    """Join each return with the last call of its process, and count the returns without a call. O(n log n).

    A call normally never returned if another call of the same process follows it. The exception is a call for
    which a later return with the same name is left over: Jepsen's `drain` encloses its dequeues in this way.

    A return without a call gets a call at the earliest time in the history. The operation is then concurrent with
    everything before its return.
    """
    calls, returns = _renumber(events.calls, events.returns)
    matched = _last_call(calls, returns)
    if (matched < 0).any():
        _join_enclosing(calls, returns, matched)
    orphans = np.flatnonzero(matched < 0)
    if len(orphans):
        calls = _with_calls_for(calls, returns, orphans)
        matched = matched + len(orphans)
        matched[orphans] = np.arange(len(orphans))
    events = replace(events, calls=calls, returns=returns)
    return _history(events, matched, np.arange(len(calls.order))), len(orphans)


def join_ids(events: Events, path: str, origin: Origin) -> History:
    """Join each return with the call that has the same id.

    Raises DamagedError, with file and line, if a return has no earlier call or an id is used twice.
    """
    calls, returns = events.calls, events.returns
    by_id = np.argsort(calls.join_key, kind="stable")
    ids = calls.join_key[by_id]
    place = np.searchsorted(ids, returns.join_key)
    known = place < len(ids)
    known[known] = ids[place[known]] == returns.join_key[known]
    matched = np.full(len(returns.join_key), NONE, np.int64)
    matched[known] = by_id[place[known]]
    known[known] = calls.order[matched[known]] < returns.order[known]
    twice = np.concatenate(
        (_repeated(calls.join_key, calls.order), _repeated(returns.join_key, returns.order))
    )
    wrong = np.concatenate((returns.order[~known], twice))
    if len(wrong):
        line = int(wrong.min()) + 2  # lines count from 1, and the header comes first
        raise DamagedError(f"{path}:{line}: damaged line: neither a new call nor the return of an open one")
    return replace(_history(events, matched, calls.join_key), origin=origin, return_order=matched)


def _renumber(calls: CallEvents, returns: ReturnEvents) -> tuple[CallEvents, ReturnEvents]:
    """Give the next free numbers to processes whose own numbers are too large."""
    join_key = np.concatenate((calls.join_key, returns.join_key))
    wide = join_key >= WIDE
    if not wide.any():
        return calls, returns
    free = join_key[~wide].max(initial=-1) + 1
    join_key[wide] = free + np.unique(join_key[wide], return_inverse=True)[1]
    called, returned = np.split(join_key, [len(calls.join_key)])
    return replace(calls, join_key=called, process=called), replace(returns, join_key=returned)


def _last_call(calls: CallEvents, returns: ReturnEvents) -> Ints:
    """Return for each return the index of the call just before it in its process, or NONE."""
    join_key = np.concatenate((calls.join_key, returns.join_key))
    in_order = np.argsort(np.concatenate((calls.order, returns.order)), kind="stable")
    _, small = np.unique(join_key, return_inverse=True)
    if len(small) and small.max() < 2**16:
        small = small.astype(np.uint16)  # numpy uses radix sort for 16 bits
    by_process = in_order[np.argsort(small[in_order], kind="stable")]
    before = np.full(len(join_key), NONE, np.int64)
    before[by_process[1:]] = by_process[:-1]
    found = before[len(calls.join_key) :]
    is_call = (found >= 0) & (found < len(calls.join_key))
    is_call[is_call] = calls.join_key[found[is_call]] == returns.join_key[is_call]
    return np.where(is_call, found, NONE)


def _join_enclosing(calls: CallEvents, returns: ReturnEvents, matched: Ints) -> None:
    """Match leftover returns with leftover calls that enclose other operations of their process."""
    left = np.flatnonzero(matched < 0)
    by_process = np.lexsort((calls.order, calls.join_key))
    outer, inner = by_process[:-1], by_process[1:]
    around = (calls.join_key[outer] == calls.join_key[inner]) & (calls.f[outer] != calls.f[inner])
    waiting: dict[tuple[int, int], list[int]] = {}
    for call in np.setdiff1d(outer[around], matched).tolist():
        waiting.setdefault((int(calls.join_key[call]), int(calls.f[call])), []).append(call)
    for back in left.tolist() if waiting else ():
        some = waiting.get((int(returns.join_key[back]), int(returns.f[back])), [])
        place = bisect_left(some, int(returns.order[back]), key=calls.order.__getitem__)
        if place:
            matched[back] = some.pop(place - 1)


def _with_calls_for(calls: CallEvents, returns: ReturnEvents, orphans: Ints) -> CallEvents:
    """Prepend a call for each return that has none."""
    count = len(orphans)
    earliest = min((times.min() for times in (calls.time_ns, returns.time_ns) if len(times)), default=0)
    value = returns.value[orphans]
    return CallEvents(
        join_key=np.concatenate((returns.join_key[orphans], calls.join_key)),
        process=np.concatenate((returns.join_key[orphans], calls.process)),
        f=np.concatenate((returns.f[orphans], calls.f)),
        args=np.concatenate((value, calls.args)),
        arity=np.concatenate(((value >= 0).astype(np.uint16), calls.arity)),
        time_ns=np.concatenate((np.full(count, earliest), calls.time_ns)),
        node=np.concatenate((np.full(count, NONE, np.int32), calls.node)),
        final=np.pad(calls.final, (count, 0)),
        order=np.concatenate((np.zeros(count, np.int64), calls.order)),
    )


def _repeated(join_key: Ints, order: Ints) -> Ints:
    """Return the position of each event whose key already occurred."""
    by_key = np.argsort(join_key, kind="stable")
    again = np.flatnonzero(join_key[by_key[1:]] == join_key[by_key[:-1]]) + 1
    return order[by_key[again]]


def _history(events: Events, matched: Ints, ids: Ints) -> History:
    """Build the history, in which return i belongs to call `matched[i]`."""
    calls, returns = events.calls, events.returns
    timed = bool((calls.time_ns >= 0).all() and (returns.time_ns >= calls.time_ns[matched]).all())
    call_ns, return_ns = (calls.time_ns, returns.time_ns) if timed else (calls.order, returns.order)
    fault_ns, nemesis = None, events.nemesis
    if nemesis:
        order, times = np.concatenate((calls.order, returns.order)), np.concatenate((call_ns, return_ns))
        if fault := next((event for event in nemesis if is_fault(event.f)), None):
            fault_ns = int(times[order >= fault.order].min(initial=NEVER))
        next_ns = np.full(len(order) + 1, times.max(initial=0))
        next_ns[order] = times
        nemesis = tuple(
            event if timed and event.time_ns >= 0 else replace(event, time_ns=int(next_ns[event.order]))
            for event in nemesis
        )

    def of_return(column: NDArray[Any], missing: int) -> NDArray[Any]:
        found = np.full(len(ids), missing, column.dtype)
        found[matched] = column
        return found

    node, final = of_return(returns.node, NONE), calls.final | of_return(returns.final, False)
    epoch, offset = of_return(returns.epoch, NONE), of_return(returns.offset, NONE)
    return History(
        id=ids,
        process=calls.process,
        f=calls.f,
        names=events.names,
        call_ns=call_ns,
        return_ns=of_return(return_ns, NONE),
        outcome=of_return(returns.outcome, INFO),
        args=calls.args,
        arity=calls.arity,
        value=of_return(returns.value, NONE),
        node=np.where(node < 0, calls.node, node),
        error=of_return(returns.error, NONE),
        values=events.values,
        logged=LogPositions(epoch, offset, of_return(returns.degraded, False)).or_none(),
        final=final if final.any() else None,
        timed=timed,
        fault_ns=fault_ns,
        nemesis=nemesis,
    )
