"""Models of locks, a counter, and an appendable text."""

from collections.abc import Hashable, Iterable
from typing import Any

from checkers.linearizability.model import UNKNOWN, Call
from checkers.linearizability.models.base import StartingModel
from checkers.linearizability.models.formatting import described


class Mutex(StartingModel):
    """A lock that any client may release: `acquire`, `release`. The state says whether the lock is held.

    The result False means a refusal: `acquire` found the lock held, or `release` found it free. Any other result
    means success.
    """

    name = "mutex"
    _begins = (bool, "as true (held) or false")

    def init(self) -> Hashable:
        return bool(self.start)

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        if call.f not in ("acquire", "release"):
            return ()
        wanted = call.f == "acquire"
        if call.result is UNKNOWN:
            return (wanted,)
        refused = isinstance(call.result, bool) and not call.result
        return (state if refused else wanted,) if (state == wanted) == refused else ()


class ReentrantMutex:
    """A lock that its holder may acquire again, and must release as often: `acquire` (who), `release` (who).

    If `acquire` returns a number, that number is a fence, which must grow with each new holder. A refused
    `acquire` found the lock held. A refused `release` found the lock free, or held by another client.
    """

    name = "reentrant-mutex"
    describe = staticmethod(described)

    def init(self) -> Hashable:
        """The state is (holder, hold count, last fence)."""
        return (None, 0, -1)

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        (holder, times, fence), (who,) = state, call.args
        if call.f == "acquire":
            fenced = type(call.result) is int
            new = not fenced or call.result > fence or (times > 0 and call.result == fence)
            able, refusable = holder in (None, who) and new, holder is not None
            after = (who, times + 1, call.result if fenced else fence)
        elif call.f == "release":
            able, refusable = holder == who, holder != who
            after = (who if times > 1 else None, times - 1, fence)
        else:
            return ()
        if call.result is False:
            return (state,) if refusable else ()
        return (after,) if able else (state,) if call.result is UNKNOWN else ()


class CounterModel(StartingModel):
    """A number that begins as `start`: `add` or `increment` (n), `decrement` (n), `read`. The default of n is 1.

    If an update returns a number, that number is the new value. A `read` of nil means 0.
    """

    name = "counter"
    _begins = (int | float, "with a number")

    def __init__(self, start: float = 0) -> None:
        self.start: float = start

    def init(self) -> Hashable:
        return self.start

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        by = call.args[0] if call.args else 1
        after = {"add": state + by, "increment": state + by, "decrement": state - by, "read": state}.get(
            call.f
        )
        silent = call.result is UNKNOWN or (call.f != "read" and call.result is None)
        shown = 0 if call.result is None else call.result
        return (after,) if after is not None and (silent or shown == after) else ()


class AppendableText(StartingModel):
    """A key's text in a key-value store, which begins empty: `put` (text), `append` (text), `get` → text."""

    name = "kv-append"
    _begins = (str, "with a text")

    def init(self) -> Hashable:
        return self.start or ""

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        match call.f:
            case "put":
                return (call.args[0],)
            case "append":
                return (state + call.args[0],)
            case "get":
                return (state,) if call.result is UNKNOWN or (call.result or "") == state else ()
        return ()

    def overwrites(self, call: Call) -> bool:
        return call.f == "put"

    def grows(self, calls: Iterable[Call]) -> bool:
        return all(call.f in ("append", "get") for call in calls)

    def shows(self, call: Call) -> bool:
        return call.f == "get" and call.known

    def within(self, state: Any, call: Call) -> bool:
        return str(call.result or "").startswith(state)
