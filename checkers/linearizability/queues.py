"""Checks a FIFO queue without a search, provided that each element is enqueued only once.

Such a queue can fail in only a few ways, and a few operations prove each of them (Henzinger, Sezgin and Vafeiadis,
2013):

- An element is dequeued without having been enqueued, or is dequeued twice.
- An element overtakes an earlier element, which is dequeued later or never.
- A dequeue finds the queue empty although it held an element during the whole call.

Otherwise two sorts give an order of the elements. The order of the operations follows from it: each element enters
as late as possible and leaves as early as possible.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import accumulate

from msgspec import Struct

from checkers.linearizability.columns import NEVER, CallTable
from checkers.linearizability.model import Model
from checkers.linearizability.models.collections import FifoQueue, UnorderedQueue


class QueueOutcome(Struct, frozen=True):
    """The queue `holds`, or has `suspects` that have no order among themselves. With neither, it is undecided."""

    holds: bool = False
    suspects: tuple[int, ...] | None = None


class _Element(Struct):
    """The row and interval of an element's enqueue (`put`) and dequeue (`got`; row -1 if there was none)."""

    put: int
    put_ns: int
    put_by_ns: int
    got: int = -1
    got_ns: int = NEVER
    got_by_ns: int = NEVER


def is_queue(model: Model) -> bool:
    """Return whether the model is a built-in queue that starts empty."""
    return type(model) in (FifoQueue, UnorderedQueue) and not model.init()


def rule(calls: CallTable, *, ordered: bool = True) -> QueueOutcome:
    """Judge the calls of one queue. O(n log n).

    If the queue is not `ordered`, check only that each dequeued element was enqueued, and was dequeued once.
    """
    elements: dict[object, _Element] = {}
    taken, spare, empty = [], [], []
    for row in range(len(calls)):
        call, call_ns, return_ns = calls.call(row), int(calls.call_ns[row]), int(calls.return_ns[row])
        if call.f == "enqueue":
            if call.args[0] in elements or call.args[0] is None:
                return QueueOutcome()
            elements[call.args[0]] = _Element(row, call_ns, return_ns)
        elif not call.known:
            spare.append((call_ns, row))
        elif call.result is None:
            empty.append(row)
        else:
            taken.append((row, call.result, call_ns, return_ns))
    times = Counter(value for _, value, _, _ in taken)
    for row, value, call_ns, return_ns in taken:
        element = elements.get(value)
        if element is None:
            return QueueOutcome(suspects=(row,))
        if times[value] > 1:
            return QueueOutcome(
                suspects=(element.put, *(each for each, other, _, _ in taken if other == value))
            )
        if return_ns < element.put_ns:
            return QueueOutcome(suspects=(element.put, row))
        element.got, element.got_ns, element.got_by_ns = row, max(call_ns, element.put_ns), return_ns
        element.put_by_ns = min(element.put_by_ns, return_ns)
    if not ordered:
        return QueueOutcome()
    # Drop each enqueue with an unknown outcome whose element no dequeue returned.
    queued = [each for each in elements.values() if each.got >= 0 or each.put_by_ns != NEVER]
    spare.sort()
    sure = not spare
    if not _emptied(
        queued, spare, sorted((int(calls.call_ns[row]), int(calls.return_ns[row])) for row in empty)
    ):
        return QueueOutcome()
    order = _ordered(queued, spare)
    if isinstance(order, QueueOutcome):
        return order
    return _placed(order, empty, calls, sure=sure)


def _emptied(queued: list[_Element], spare: list[tuple[int, int]], empty: list[tuple[int, int]]) -> bool:
    """Assign unknown (`spare`) dequeues to the elements that vanished before the queue was found empty.

    Return False if there are spare dequeues, but too few.
    """
    if not spare:
        return True
    by_ns = list(accumulate((return_ns for _, return_ns in reversed(empty)), min))[::-1]
    for element in sorted((each for each in queued if each.got < 0), key=lambda each: each.put_by_ns):
        place = bisect_right(empty, (element.put_by_ns, NEVER))
        if place == len(empty):
            break
        if not spare or spare[0][0] > by_ns[place]:
            return False
        call_ns, element.got = spare.pop(0)
        element.got_ns, element.got_by_ns = max(call_ns, element.put_ns), by_ns[place]
    return True


def _ordered(queued: list[_Element], spare: list[tuple[int, int]]) -> "list[_Element] | QueueOutcome":
    """Return an order in which the elements can enter and leave, or two elements that have no such order.

    An element can be next if no other element had to enter or to leave before it. The earliest candidate wins, so
    that the queue is empty as often as possible. Unknown (`spare`) dequeues remove elements that are in the way.
    """
    by_put = sorted(queued, key=lambda each: each.put_by_ns)
    by_got = sorted(queued, key=lambda each: each.got_by_ns)
    puts = sorted(range(len(queued)), key=lambda i: queued[i].put_ns)
    gots = sorted(range(len(queued)), key=lambda i: queued[i].got_ns)
    free, ready = [0] * len(queued), list[tuple[int, int, int]]()
    done = set[int]()
    order: list[_Element] = []
    at = [0, 0, 0, 0]
    while len(order) < len(queued):
        while by_put[at[0]].put in done:
            at[0] += 1
        while by_got[at[1]].put in done:
            at[1] += 1
        first, next_ = by_put[at[0]], by_got[at[1]]
        while at[2] < len(queued) and queued[puts[at[2]]].put_ns <= first.put_by_ns:
            _free(queued, puts[at[2]], free, ready)
            at[2] += 1
        while at[3] < len(queued) and queued[gots[at[3]]].got_ns <= next_.got_by_ns:
            _free(queued, gots[at[3]], free, ready)
            at[3] += 1
        if ready:
            element = queued[heappop(ready)[2]]
            if element.put in done:
                continue
        elif first.got < 0 and spare and spare[0][0] <= next_.got_by_ns:
            call_ns, first.got = spare.pop(0)
            first.got_ns = max(call_ns, first.put_ns)
            element = first
        else:
            pair = [each for element in (first, next_) for each in (element.put, element.got) if each >= 0]
            return QueueOutcome() if spare else QueueOutcome(suspects=tuple(pair))
        order.append(element)
        done.add(element.put)
    return order


def _free(queued: list[_Element], index: int, free: list[int], ready: list[tuple[int, int, int]]) -> None:
    free[index] += 1
    if free[index] == 2:
        heappush(ready, (queued[index].put_by_ns, queued[index].got_by_ns, index))


def _placed(order: Sequence[_Element], empty: Sequence[int], calls: CallTable, *, sure: bool) -> QueueOutcome:
    """Check that this order of the elements leaves a gap for each dequeue that found the queue `empty`."""
    latest = list(accumulate((each.put_by_ns for each in reversed(order)), min))[::-1]
    placed: list[tuple[int, int, int]] = []
    got_ns = 0
    for place, element in enumerate(order):
        placed.append((latest[place], place, 0))
        if element.got >= 0:
            got_ns = max(got_ns, element.got_ns, latest[place])
            placed.append((got_ns, place, 1))
    placed.sort()
    # A gap is the time at which the queue becomes empty, and the index of the next operation.
    gaps = [(-1, 0)]
    held = 0
    for index, (at_ns, _, out) in enumerate(placed, start=1):
        held += -1 if out else 1
        if not held:
            gaps.append((at_ns, index))
    for row in empty:
        call_ns, return_ns = int(calls.call_ns[row]), int(calls.return_ns[row])
        gap = bisect_left(gaps, (return_ns, NEVER)) - 1
        index = gaps[gap][1]
        if index < len(placed) and placed[index][0] < call_ns:
            suspects = _always_held(order, call_ns, return_ns) if sure else None
            return QueueOutcome(suspects=None if suspects is None else (row, *suspects))
    return QueueOutcome(holds=True)


def _always_held(order: Sequence[_Element], from_ns: int, until_ns: int) -> list[int] | None:
    """Return the rows of elements that together keep the queue non-empty during an interval, or None."""
    rows: list[int] = []
    while from_ns <= until_ns:
        there = [each for each in order if each.put_by_ns < from_ns < each.got_ns]
        last = max(there, key=lambda each: each.got_ns, default=None)
        if last is None:
            return None
        rows += [last.put, *([last.got] if last.got >= 0 else [])]
        from_ns = last.got_ns
    return rows
