"""The input and the result of a search for an order of one object's operations.

The input is a list of call and return events in time order. An operation that never returned has no return event,
so it may take effect late or never.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence, Set

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.arrays import Ints
from checkers.linearizability.automaton import Automaton
from checkers.linearizability.budget import Limit
from checkers.linearizability.columns import NEVER

LIMITS: Mapping[int, Limit] = {2: "time", 3: "memory", 4: "stop"}
"""The limit that each status code of the compiled searches stands for."""

Rows = NDArray[np.int32]


def events_of(call_ns: Ints, return_ns: Ints) -> NDArray[np.int32]:
    """Return the events in the order of time: i for the call of operation i, ~i for its return.

    At one instant calls come before returns, because closed intervals that touch are concurrent. O(n log n).
    """
    returned = np.flatnonzero(return_ns != NEVER).astype(np.int32)
    events = np.concatenate((np.arange(len(call_ns), dtype=np.int32), ~returned))
    at_ns = np.concatenate((call_ns, return_ns[returned]))
    return events[np.argsort(at_ns, kind="stable")]


class Question(Struct, frozen=True, kw_only=True):
    """The input of a Python search: the automaton, its `start` state, the events, and the calls' `numbers`.

    An `excused` operation need not take effect, but can do so only before it returns. `showing` are the required
    reads of the whole object, if the object only grows.
    """

    automaton: Automaton
    start: int
    events: Sequence[int]
    numbers: Sequence[int]
    excused: Set[int] = frozenset()
    showing: Set[int] = frozenset()


class SearchResult(Struct, frozen=True, kw_only=True):
    """The result of a search. `order` is a valid order of the rows, or None. `steps` counts configurations.

    Without an order, `stuck` is the row that can't take effect before its return. `states` are the model's
    possible states between that return and the previous one. If the search is `incomplete`, an order may still
    exist. `blamed` is set only by `depth.dive`.
    """

    order: Rows | None = None
    stuck: int | None = None
    blamed: int | None = None
    states: tuple[Hashable, ...] = ()
    incomplete: bool = False
    steps: int = 0


class Use(Struct, frozen=True, array_like=True):
    """An operation that changed the state, just before the event with this index."""

    operation: int
    event: int


class Layer(Struct, frozen=True):
    """The events from one return to the next: some calls, then the return of `operation` as event number `at`.

    Each operation that will return owns a bit in the open and free masks until it returns. `arrived` and `pending`
    are pairs of (bit, operation); `pending` is sorted by return. `unknown` pairs a call number with a mask of the
    unknown operations that make this call; bit i is the history's i-th unknown operation. `ahead` is the next
    showing operation to be called, if any.
    """

    operation: int
    bit: int
    at: int
    arrived: tuple[tuple[int, int], ...]
    pending: tuple[tuple[int, int], ...]
    unknown: tuple[tuple[int, int], ...]
    ahead: int | None


def showing(automaton: Automaton, events: Sequence[int], numbers: Sequence[int]) -> frozenset[int]:
    """Return the completed reads of the whole object, or nothing if the object can lose elements."""
    shows = automaton.shows()
    return frozenset(~event for event in events if event < 0 and shows[numbers[~event]])


def unknown_operations(events: Sequence[int]) -> list[int]:
    """Return the operations of unknown outcome, in the order of their calls."""
    returned = {~event for event in events if event < 0}
    return [event for event in events if event >= 0 and event not in returned]


def layers(question: Question) -> Iterator[Layer]:
    """Yield the layers of a history."""
    events, numbers = question.events, question.numbers
    coming = [event for event in reversed(events) if event in question.showing]
    returns = {~event: at for at, event in enumerate(events) if event < 0}
    spare: list[int] = []
    bits: dict[int, int] = {}
    unknown: dict[int, int] = {}
    count = 0
    arrived: list[tuple[int, int]] = []
    for at, event in enumerate(events):
        if event < 0:
            pending = tuple((bits[each], each) for each in sorted(bits, key=returns.__getitem__))
            bit = bits.pop(~event)
            ahead = coming[-1] if coming else None
            yield Layer(~event, bit, at, tuple(arrived), pending, tuple(unknown.items()), ahead)
            spare.append(bit)
            arrived = []
            continue
        if coming and coming[-1] == event:
            coming.pop()
        if event in returns:
            bits[event] = spare.pop() if spare else 1 << len(bits)
            arrived.append((bits[event], event))
        else:
            number = numbers[event]
            unknown[number] = unknown.get(number, 0) | 1 << count
            count += 1


def blamed(question: Question, layer: Layer) -> int:
    """Return the last operation to return among those that made a layer a dead end."""
    returns = {~event: at for at, event in enumerate(question.events) if event < 0}
    involved = [layer.operation, *(each for _, each in layer.pending if each in question.showing)]
    if layer.ahead is not None:
        involved.append(layer.ahead)
    return max(involved, key=lambda each: returns[each])
