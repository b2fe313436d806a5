"""Models of sets, queues and lists. Each element is the trace of the operation that added it."""

from collections import Counter
from collections.abc import Hashable, Iterable
from typing import Any

from checkers.linearizability.model import UNKNOWN, Call
from checkers.linearizability.models.base import StartingModel


class _Collection(StartingModel):
    """A collection whose initial elements are `start`. The operation `_adds` adds an element."""

    _adds: str
    _begins = (tuple, "with a list of elements")

    def init(self) -> Hashable:
        return tuple(self.start or ())

    def traces(self, call: Call) -> tuple[Hashable, ...]:
        return ((call.args[0],),) if call.f == self._adds and call.args[0] not in (self.start or ()) else ()


class SetModel(_Collection):
    """A set: `add` (x), `remove` (x), `contains` (x) → bool, `read` → elements, each once.

    If `add` or `remove` returns a bool, it says whether the set changed.
    """

    name = "set"
    _adds = "add"

    def init(self) -> Hashable:
        return frozenset(self.start or ())

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        if call.f == "read":
            seen = _elements(call.result)
            fits = seen is not None and len(seen) == len(state) and frozenset(seen) == state
            return (state,) if call.result is UNKNOWN or fits else ()
        (element,) = call.args
        there = element in state
        after = {"add": state | {element}, "remove": state - {element}, "contains": state}.get(call.f)
        answer = there if call.f == "contains" else after != state
        fits = (
            call.result is UNKNOWN or (call.result is None and call.f != "contains") or call.result == answer
        )
        return (after,) if fits and after is not None else ()

    def sees(self, call: Call) -> tuple[Hashable, ...]:
        if call.f == "read":
            return tuple((element,) for element in _elements(call.result) or ())
        # These saw the element: an `add` that returned False, and a `remove` or `contains` that returned True.
        there = call.result == (call.f in ("contains", "remove")) and call.result is not None
        return ((call.args[0],),) if there else ()

    def grows(self, calls: Iterable[Call]) -> bool:
        return all(call.f in ("add", "contains", "read") for call in calls)

    def shows(self, call: Call) -> bool:
        return call.f == "read" and call.known

    def within(self, state: Any, call: Call) -> bool:
        return frozenset(_elements(call.result) or ()).issuperset(state)


class FifoQueue(_Collection):
    """A queue, first in, first out: `enqueue` (x), `dequeue` → x, or None when it was empty."""

    name = "fifo-queue"
    _adds = "enqueue"

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        if call.f == "enqueue":
            return ((*state, call.args[0]),)
        head = state[0] if state else None
        if call.f != "dequeue" or call.result not in (UNKNOWN, head):
            return ()
        return (state[1:],)

    def sees(self, call: Call) -> tuple[Hashable, ...]:
        return ((call.result,),) if call.f == "dequeue" and call.result is not None else ()


class UnorderedQueue(FifoQueue):
    """A queue that gives its elements in any order: `enqueue` (x), `dequeue` → x, or None when it was empty."""

    name = "unordered-queue"

    def init(self) -> Hashable:
        """The state is a set of (element, count) pairs."""
        return frozenset(Counter(self.start or ()).items())

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        held = dict(state)
        if call.f == "enqueue":
            held[call.args[0]] = held.get(call.args[0], 0) + 1
            return (frozenset(held.items()),)
        if call.f != "dequeue":
            return ()
        if call.result is UNKNOWN:
            return tuple(_without(held, element) for element in held) or (state,)
        if call.result is None:
            return () if held else (state,)
        return (_without(held, call.result),) if call.result in held else ()


class ListModel(_Collection):
    """A list: `append` (x), `read` → all elements in order, or None while there are none."""

    name = "list-append"
    _adds = "append"

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        if call.f == "append":
            return ((*state, call.args[0]),)
        fits = call.result is UNKNOWN or _elements(call.result) == state
        return (state,) if call.f == "read" and fits else ()

    def sees(self, call: Call) -> tuple[Hashable, ...]:
        return tuple((element,) for element in _elements(call.result) or ()) if call.f == "read" else ()

    def grows(self, calls: Iterable[Call]) -> bool:
        return True

    def shows(self, call: Call) -> bool:
        return call.f == "read" and call.known

    def within(self, state: Any, call: Call) -> bool:
        return bool((_elements(call.result) or ())[: len(state)] == state)


def _elements(value: Any) -> tuple[Any, ...] | None:
    """Return the elements of a result, or None if the result is not a collection. A nil result is empty."""
    return () if value is None else tuple(value) if isinstance(value, tuple | frozenset) else None


def _without(held: dict[Any, int], element: Any) -> Hashable:
    left = {**held, element: held[element] - 1}
    return frozenset((each, count) for each, count in left.items() if count)
