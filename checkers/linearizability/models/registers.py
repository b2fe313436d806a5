"""Models of a single register, and of several registers that form one object."""

from collections.abc import Hashable
from typing import Any

from checkers.linearizability.columns import in_order
from checkers.linearizability.model import UNKNOWN, Call
from checkers.linearizability.models.base import StartingModel
from checkers.linearizability.models.formatting import described, shown


class CasRegister(StartingModel):
    """A value that begins as `start`: `read`, `write` (new), `cas` (expected, new).

    A `cas` that returned False shows that the value differed from the expected one. A `cas` with an unknown
    outcome sets the value if it matches, and otherwise does nothing.
    """

    name = "cas-register"
    start: Hashable

    def init(self) -> Hashable:
        return self.start

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        match call.f, call.args:
            case "read", _:
                return (state,) if call.result is UNKNOWN or _same(call.result, state) else ()
            case "write", (new,):
                return (new,)
            case "cas", (expected, new):
                matches = _same(state, expected)
                if call.result is UNKNOWN or call.result == matches:
                    return (new,) if matches else (state,)
        return ()

    def overwrites(self, call: Call) -> bool:
        return call.f == "write"

    def describe(self, call: Call) -> str:
        match call.f, call.args:
            case "read", _:
                return f"read {shown(call.result)}"
            case "cas", (expected, new):
                text = {True: "", False: " refused"}.get(call.result, " ?")
                return f"cas {shown(expected)} → {shown(new)}{text}"
        return described(call)


class Register(CasRegister):
    """A value that is read and written."""

    name = "register"


class MultiRegister(StartingModel):
    """Several registers that an operation reads and writes atomically.

    `read` returns a mapping from names to values, and `write` takes one; pairs may replace a mapping. `txn` takes
    a list of (read or write, name, value), and returns that list with the read values filled in. Every register
    begins as `start`. If `start` consists of (name, value) pairs, the registers that it leaves out begin as nil.
    """

    name = "multi-register"

    def init(self) -> Hashable:
        """The state is the sorted (name, value) pairs of the registers that were set."""
        return in_order(self.start) if isinstance(self.start, tuple) else ()

    def step(self, state: Any, call: Call) -> tuple[Hashable, ...]:
        done = accesses(call)
        if done is None:
            return ()
        held, others = dict(state), None if isinstance(self.start, tuple) else self.start
        for f, name, value in done:
            if f == "write":
                held[name] = value
            elif value is not UNKNOWN and not _same(held.get(name, others), value):
                return ()
        return (in_order(held.items()),)

    def members(self, call: Call) -> tuple[Hashable, ...]:
        return tuple({name: None for _, name, _ in accesses(call) or ()})

    def only(self, call: Call, member: Hashable) -> Call | None:
        done = [each for each in accesses(call) or () if each[1] == member]
        if not done:
            return None
        silent = any(value is UNKNOWN for f, _, value in done if f == "read")
        asked = tuple((f, name, None if value is UNKNOWN else value) for f, name, value in done)
        return Call(f="txn", args=(asked,), result=asked if call.known and not silent else call.result)

    def describe(self, call: Call) -> str:
        done = accesses(call)
        if done is None:
            return described(call)
        if call.f != "txn":
            text = ", ".join(f"{shown(name)}={shown(value)}" for _, name, value in in_order(done))
            return f"{call.f} {text}{'' if call.known else ' ?'}" if text else described(call)
        text = ", ".join(f"{f} {shown(name)}={shown(value)}" for f, name, value in done)
        return f"{text}{'' if call.known else ' ?'}"


_READS, _WRITES = ("r", "read"), ("w", "write")


def accesses(call: Call) -> list[tuple[str, Any, Any]] | None:
    """Return a call's accesses in order, as (read or write, name, value), or None for a malformed call.

    A read without a known result has the value UNKNOWN.
    """
    if call.f == "txn":
        return _transaction(call)
    if call.f not in ("read", "write"):
        return None
    pairs = call.args[0] if call.f == "write" and call.args else call.result if call.known else None
    if pairs is not None and not _tuples(pairs, 2):
        return None
    return [(call.f, name, value) for name, value in dict(pairs or ()).items()]


def _transaction(call: Call) -> list[tuple[str, Any, Any]] | None:
    asked: Any = call.args[0] if len(call.args) == 1 else None
    silent = not call.known or call.result is None
    answers: Any = asked if silent else call.result
    if not _tuples(asked, 3) or not _tuples(answers, 3) or len(asked) != len(answers):
        return None
    done: list[tuple[str, Any, Any]] = []
    for (f, name, value), (_, answered, shown_value) in zip(asked, answers, strict=True):
        if f in _WRITES:
            done.append(("write", name, value))
        elif f not in _READS or answered != name:
            return None
        else:
            done.append(("read", name, UNKNOWN if silent else shown_value))
    return done


def _tuples(value: Any, size: int) -> bool:
    return isinstance(value, tuple) and all(isinstance(each, tuple) and len(each) == size for each in value)


def _same(left: Any, right: Any) -> bool:
    """Compare two values. Unlike in Python, True differs from 1."""
    return bool(left == right) and isinstance(left, bool) == isinstance(right, bool)
