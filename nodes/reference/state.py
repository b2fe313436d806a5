"""The key-value state to which log entries are applied, including the client sessions that deduplicate retries.

Applying the same entries in the same order gives the same state on every node. `put` and `cas` store any JSON
value. `add` operates on a set, `append` on a list, and `increment` on a number. `delete` removes any key.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from nodes.reference.readonly import readonly

Container = TypeVar("Container", set[Any], list[Any])

Command = dict[str, Any]
"""`{"op": …, "key": …, …}`, with `session` and `seq` if the client wants its retries applied only once."""


class RejectedError(Exception):
    """The command cannot be applied to the key's current value. The state is unchanged."""


@readonly
class CommandResult:
    """A command's return value or error. `unknown` is true if an earlier attempt may have taken effect."""

    value: Any = None
    error: str | None = None
    unknown: bool = False


class KeyValueState:
    """The keys, values and client sessions of one node."""

    def __init__(self, *, sessions: int = 10_000) -> None:
        self.values: dict[str, Any] = {}
        self._sessions: OrderedDict[str, tuple[int, CommandResult]] = OrderedDict()
        self._capacity = sessions
        self._copied: set[str] | None = None
        """While a snapshot is being written, the keys whose values it no longer shares. Otherwise None."""

    def get(self, key: str) -> Any:
        """Return a key's value, or None. A set is returned as a sorted list."""
        return _plain(self.values.get(key))

    def apply(self, command: Command) -> CommandResult:
        """Apply a command. A retry, which has the same `session` and `seq`, only returns the original result."""
        session = command.get("session")
        if session is None:
            return self._perform(command)
        seq: int = command["seq"]
        known = self._sessions.get(session)
        if known is None and seq != 1:
            return CommandResult(error="the session has expired, so the outcome is unknown", unknown=True)
        if known is not None and seq < known[0]:
            return CommandResult(error="a later operation of this session was already done", unknown=True)
        if known is not None and seq == known[0]:
            return known[1]
        result = self._perform(command)
        self._sessions[session] = (seq, result)
        self._sessions.move_to_end(session)
        if len(self._sessions) > self._capacity:
            self._sessions.popitem(last=False)
        return result

    def _perform(self, command: Command) -> CommandResult:
        try:
            if command["op"] == "txn":
                return CommandResult(self._transact(command["ops"]))
            arguments = [command[name] for name in _PARAMETERS[command["op"]]]
            return CommandResult(_WRITES[command["op"]](self, command["key"], *arguments))
        except RejectedError as error:
            return CommandResult(error=str(error))

    def _transact(self, operations: Sequence[Sequence[Any]]) -> list[list[Any]]:
        """Perform the micro-operations `[op, key, …]` atomically. If one is rejected, none takes effect."""
        scratch = KeyValueState()
        for _, key, *_ in operations:
            if key in self.values and key not in scratch.values:
                value = self.values[key]
                scratch.values[key] = value.copy() if isinstance(value, list | set) else value
        answers = [[op, key, _MICRO[op](scratch, key, *rest)] for op, key, *rest in operations]
        for key, value in scratch.values.items():
            self.values[key] = value
            if self._copied is not None:
                self._copied.add(key)
        return answers

    def _put(self, key: str, value: Any) -> None:
        self.values[key] = value

    def _cas(self, key: str, old: Any, new: Any) -> bool:
        if self.values.get(key) != old:
            return False
        self.values[key] = new
        return True

    def _add(self, key: str, element: Any) -> None:
        if isinstance(element, list | dict):
            raise RejectedError("a set can contain only numbers, strings, true, false and null")
        self._mutable(key, set).add(element)

    def _append(self, key: str, element: Any) -> None:
        self._mutable(key, list).append(element)

    def _delete(self, key: str) -> bool:
        existed = key in self.values
        self.values.pop(key, None)
        return existed

    def _increment(self, key: str, by: int) -> int:
        value = self.values.get(key, 0)
        if not isinstance(value, int) or isinstance(value, bool):
            raise RejectedError(f"{key} is not a number")
        self.values[key] = value + by
        return value + by

    def _require_cas(self, key: str, old: Any, new: Any) -> None:
        if not self._cas(key, old, new):
            raise RejectedError(f"{key} is not {old!r}")

    def _at_least(self, key: str, least: int) -> None:
        value = self.values.get(key, 0)
        if not isinstance(value, int) or value < least:
            raise RejectedError(f"{key} is below {least}")

    def _mutable(self, key: str, kind: type[Container]) -> Container:
        value = self.values.get(key)
        if value is None:
            value = self.values[key] = kind()
        elif not isinstance(value, kind):
            raise RejectedError(f"{key} is not a {kind.__name__}")
        elif self._copied is not None and key not in self._copied:
            value = self.values[key] = kind(value)
        if self._copied is not None:
            self._copied.add(key)
        return value

    def freeze(self) -> Iterator[list[Any]]:
        """Return the rows of a snapshot of the current state. Until `thaw`, values are copied on write."""
        self._copied = set()
        return self.rows()

    def rows(self) -> Iterator[list[Any]]:
        """Return the rows of the current state. Unless it is frozen, read them all before it changes."""
        return _rows(dict(self.values), dict(self._sessions))

    def thaw(self) -> None:
        """Stop copying values on write."""
        self._copied = None

    def load(self, row: Sequence[Any]) -> None:
        """Load one row of a snapshot."""
        match row:
            case ["set", key, list(elements)]:
                self.values[key] = set(elements)
            case ["value", key, value]:
                self.values[key] = value
            case ["session", name, seq, value, error]:
                self._sessions[name] = (seq, CommandResult(value, error))
            case _:
                raise ValueError(f"not a row of a snapshot: {row!r}")


def _rows(values: dict[str, Any], sessions: dict[str, tuple[int, CommandResult]]) -> Iterator[list[Any]]:
    for key, value in values.items():
        yield ["set" if isinstance(value, set) else "value", key, _plain(value)]
    for name, (seq, result) in sessions.items():
        yield ["session", name, seq, result.value, result.error]


def _plain(value: Any) -> Any:
    if isinstance(value, set):
        return sorted(value, key=repr)
    return list(value) if isinstance(value, list) else value


_PARAMETERS = {
    "put": ("value",),
    "cas": ("old", "new"),
    "add": ("element",),
    "append": ("element",),
    "increment": ("by",),
    "delete": (),
}
_WRITES: dict[str, Callable[..., Any]] = {
    "put": KeyValueState._put,
    "cas": KeyValueState._cas,
    "add": KeyValueState._add,
    "append": KeyValueState._append,
    "increment": KeyValueState._increment,
    "delete": KeyValueState._delete,
}
_MICRO: dict[str, Callable[..., Any]] = _WRITES | {
    "get": lambda state, key, *_: state.get(key),
    "cas": KeyValueState._require_cas,
    "at_least": KeyValueState._at_least,
}
_MICRO_ARGUMENTS = {"get": 0, "put": 1, "cas": 2, "add": 1, "append": 1, "increment": 1, "at_least": 1}


def command_error(command: Command) -> str | None:
    """Return what is wrong with a client's command, or None if every node can apply it."""
    op = command.get("op")
    session = command.get("session")
    seq = command.get("seq")
    if session is not None and not (isinstance(session, str) and isinstance(seq, int) and seq >= 1):
        return "session must be a string and seq a positive integer"
    if op == "txn":
        operations = command.get("ops")
        if not isinstance(operations, list) or not operations:
            return "ops must be a list of micro-operations"
        return next((wrong for wrong in map(_micro_error, operations) if wrong), None)
    if not isinstance(op, str) or op not in _PARAMETERS:
        return f"there is no operation {op!r}"
    if not isinstance(command.get("key"), str):
        return "key must be a string"
    if missing := [name for name in _PARAMETERS[op] if name not in command]:
        return f"{op} needs {missing[0]}"
    if op == "increment" and not _is_integer(command["by"]):
        return "by must be a whole number"
    return None


def _micro_error(operation: Any) -> str | None:
    match operation:
        case [str(op), str(), *rest] if op in _MICRO_ARGUMENTS:
            # `get` may have null as a placeholder for its result, as in Jepsen's notation for transactions.
            wanted = _MICRO_ARGUMENTS[op]
            if len(rest) != wanted and not (op == "get" and rest == [None]):
                return f"{op} takes {wanted} values, not {len(rest)}"
            if op in ("increment", "at_least") and not _is_integer(rest[0]):
                return f"{op} takes a whole number"
            return None
        case _:
            return "a micro-operation is [name, key, …]"


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
