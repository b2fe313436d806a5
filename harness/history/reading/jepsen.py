"""The meaning of Jepsen's operation maps, in any syntax.

    {:type :invoke, :f :write, :value 3, :process 0, :time 12345, :index 7}

An operation has one map for its invocation and one for its completion, and the process links the two. The value
of the invocation becomes the argument, preceded by `:key` if there is one. The value of an `ok` completion
becomes the result. A missing `:f` means a transaction, as in Elle's files. A missing process means process 0.
`:final? true` in either map marks the operation as final.

A process that is not a number, such as `:nemesis`, is not a client. Its maps are counted and kept apart.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from harness.history.columns.values import NONE, Tagged
from harness.history.history import NemesisEvent
from harness.history.reading import edn
from harness.history.reading.edn_atoms import Unreadable
from harness.history.reading.events import CODES, WIDE, Events, ParsedEvent, events_of

INVOKE = "invoke"
TRANSACTION = "txn"

_TYPES = f"{INVOKE}, {', '.join(CODES)}"
_READ = ("type", "process", "f", "key", "value", "time")
_FAULTY = (ValueError, TypeError, OverflowError, RecursionError)
_SPREAD = 2**61 - 1
"""Process numbers that are too large for a column are distinguished modulo this prime."""

_HARMLESS = re.compile(
    r":?(stop|heal|resume|recover|repair|restore|reset|unpause|reconnect|check|status|ping|log|sleep|wait|noop)"
    r"(?![a-z])",
    re.IGNORECASE,
)


def is_fault(f: str) -> bool:
    """Return whether a nemesis operation may break something. It may, unless its name is known as harmless."""
    return _HARMLESS.match(f) is None


class InvalidMapError(Exception):
    """An operation map is invalid. `number` is its position, counted from 0."""

    def __init__(self, message: str, number: int) -> None:
        super().__init__(message)
        self.number = number


def events_in(ops: Sequence[Any]) -> Events:
    """Convert operation maps, given in file order. Raises InvalidMapError for an invalid map."""
    try:
        return _events(ops)
    except _FAULTY as error:
        for number, op in enumerate(ops):
            try:
                _events([op])
            except _FAULTY as fault:
                raise InvalidMapError(_why(op, fault), number) from fault
        raise InvalidMapError(str(error), 0) from error  # no single map is at fault


def _events(ops: Iterable[Any]) -> Events:
    collector = MapCollector()
    for op in ops:
        collector.take(op)
    return collector.events()


def _why(op: Any, fault: Exception) -> str:
    read = [op.get(name) for name in _READ] if isinstance(op, dict) else []
    if unreadable := edn.unreadable(read):
        return unreadable.why
    return (
        "time must be a number of nanoseconds in 64 bits" if isinstance(fault, OverflowError) else str(fault)
    )


class MapCollector:
    """Collects operation maps in file order."""

    def __init__(self) -> None:
        self._events: list[ParsedEvent] = []
        self._skipped = 0
        self._nemesis: list[NemesisEvent] = []

    def take(self, op: Any) -> None:
        """Add any entry of a file. Raises ValueError if it is not a valid operation map."""
        while isinstance(op, Tagged):
            op = op.value
        if isinstance(op, Unreadable):
            raise ValueError(op.why)
        if not isinstance(op, dict):
            raise ValueError(
                f"an operation's map was expected, with :type, :process, :f and :value, not {_shown(op)}"
            )
        if "process" not in op and not all(isinstance(name, str) for name in op):
            raise ValueError(edn.NO_VALUE)
        process = op.get("process", 0)
        if process is None or isinstance(process, str):
            self.skip(op.get("f"), op.get("value"), op.get("time"))
        else:
            self.event(op, process)

    def event(self, op: Mapping[str, Any], process: Any) -> None:
        """Add the map of a client. Raises ValueError if a field has the wrong type."""
        type_, f, time_ns, node = op.get("type"), op.get("f") or TRANSACTION, op.get("time"), op.get("node")
        if type(process) is not int:
            raise ValueError(f"process must be a number or a name such as :nemesis, not {_shown(process)}")
        if not isinstance(f, str):
            raise ValueError(f"f must be a name, not {_shown(f)}")
        if not (time_ns is None or isinstance(time_ns, int)):
            raise ValueError(f"time must be a number of nanoseconds, not {_shown(time_ns)}")
        key = process if abs(process) < WIDE else WIDE + process % _SPREAD
        event = ParsedEvent(key, key, f, final=op.get("final?") is True)
        if isinstance(node, str):
            event.node = node
        if type_ == INVOKE:
            args = () if op.get("value") is None else (op["value"],)
            event.call_ns, event.args = time_ns, args if op.get("key") is None else (op["key"], *args)
        elif type_ == "ok":
            event.return_ns, event.outcome, event.value = time_ns, "ok", op.get("value")
        elif type_ in ("fail", "info"):
            error = op.get("error")
            event.return_ns, event.outcome = time_ns, type_
            event.error = error if error is None or isinstance(error, str) else edn.write(error)
        else:
            raise ValueError(f"type must be one of {_TYPES}, not {_shown(type_)}")
        self._events.append(event)

    def skip(self, f: Any = None, value: Any = None, time_ns: Any = None) -> None:
        """Count an entry that is not from a client. `f` is the name of its operation, if it has one."""
        if isinstance(f, str):
            timed = type(time_ns) is int and 0 <= time_ns < WIDE
            self._nemesis.append(
                NemesisEvent(len(self._events), time_ns if timed else NONE, f, _shallow(value))
            )
        self._skipped += 1

    def events(self) -> Events:
        """Return the collected events. Raises TypeError if a value is unreadable."""
        events = events_of(self._events, [event.outcome is None for event in self._events])
        return replace(events, skipped=self._skipped, nemesis=tuple(self._nemesis))


def _shallow(value: Any, depth: int = 8) -> Any:
    """Drop what is nested too deeply to be sent between processes, or to be shown."""
    if not isinstance(value, dict | list | tuple | Unreadable):
        return value
    if not depth or isinstance(value, Unreadable):
        return "…"
    if isinstance(value, dict):
        return {_shallow(key, depth - 1): _shallow(each, depth - 1) for key, each in value.items()}
    if isinstance(value, Tagged):
        return _shallow(value.value, depth - 1)
    return type(value)(_shallow(each, depth - 1) for each in value)


def _shown(value: Any) -> str:
    text = edn.write(value)
    return text if len(text) <= 40 else f"{text[:37]}…"
