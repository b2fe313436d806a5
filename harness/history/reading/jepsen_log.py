r"""Parses operations as Jepsen prints them: process, type, name, value and an optional error on one line.

`history.txt` contains only such lines:

    3	:invoke	:write	4
    :nemesis	:info	:start	:majority

In Jepsen's log and standard output, each line has a prefix that names the logger:

    2020-01-31 10:15:00,528{GMT}	INFO	[jepsen worker 3] jepsen.util: 3	:invoke	:write	4
    INFO [2020-01-31 10:15:00,529] jepsen worker 3 - jepsen.util 3	:ok	:write	4
    {"message":"3\t:invoke\t:read\tnil","logger_name":"jepsen.util","level":"INFO"}

All other lines are skipped and counted. A log's timestamps are too coarse and only say when a line was printed,
so the order of the lines determines the order of the events.
"""

import functools
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from harness.history.reading import edn
from harness.history.reading.edn import EdnError
from harness.history.reading.events import Events, MalformedError
from harness.history.reading.jepsen import MapCollector

_PRINTED = (
    r"(?P<process>-?[0-9]+|nil|:\S+|\"[^\"]*\")\s+:(?P<type>[a-z]+)"
    r"(?:\s+(?P<f>\S+)(?:\s+(?P<rest>.*))?)?\s*\Z"
)
TXT_LINE = re.compile(_PRINTED, re.DOTALL)
LOG_LINE = re.compile(rf"(?:.*?[^\w.])?jepsen\.util\s*[:-]?\s+{_PRINTED}", re.DOTALL)
_ENTRY = re.compile(r".{0,80}?\b(?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL)\b")
"""The start of a log entry from any logger."""

_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_BROKEN = re.compile(r"[^\s,()\[\]{}\"]\n[^\s,()\[\]{}\"]")

_Forms = Callable[[str], list[Any]]


def parse(pattern: re.Pattern[str], piece: bytes) -> Events:
    """Parse a piece in which the lines that match `pattern` are operations. Raises MalformedError."""
    lines = list(map(_plain, piece.decode("utf-8", "replace").split("\n")))
    try:
        return _events(pattern, lines, checked=False)
    except TypeError:  # some value is unreadable: check each one to find its line
        return _events(pattern, lines, checked=True)


def _events(pattern: re.Pattern[str], lines: Sequence[str], *, checked: bool) -> Events:
    collector, forms = MapCollector(), functools.cache(edn.forms)  # most lines repeat an earlier value
    for number, found, more in _entries(pattern, lines):
        try:
            left = more if found is None else more[_take(collector, found, more, forms, checked=checked) :]
        except ValueError as error:
            cut_off = (
                isinstance(error, EdnError) and error.incomplete and number + len(more) + 1 == len(lines)
            )
            raise MalformedError(str(error), number, incomplete=cut_off) from error
        for line in left:
            if other := pattern.match(line):
                collector.skip(other["f"], _value_or_text(other["rest"] or "nil"))
            elif line.strip():
                collector.skip()
    return collector.events()


def _value_or_text(text: str) -> Any:
    try:
        return edn.parse(text)
    except EdnError:
        return text


def _entries(
    pattern: re.Pattern[str], lines: Sequence[str]
) -> Iterator[tuple[int, re.Match[str] | None, Sequence[str]]]:
    """Yield each entry's line number, its client operation or None, and the rest of its lines."""
    begin, operation = 0, None
    for number, line in enumerate(lines):
        found = pattern.match(line)
        if found is None and not _ENTRY.match(line):
            continue
        yield begin, operation, lines[begin + (operation is not None) : number]
        begin = number
        operation = found if found and found["process"].lstrip("-").isdecimal() else None
    yield begin, operation, lines[begin + (operation is not None) :]


def _plain(line: str) -> str:
    """Remove colour codes from a line, or convert a JSON log entry to its text form."""
    if line.startswith("{") and '"logger_name"' in line:
        try:
            entry = msgspec.json.decode(line)
            return f"INFO {entry['logger_name']}: {entry['message']}"
        except (msgspec.MsgspecError, KeyError):
            return line
    return _COLOUR.sub("", line).rstrip("\r")


def _take(
    collector: MapCollector, found: re.Match[str], more: Sequence[str], forms: _Forms, *, checked: bool
) -> int:
    """Add an operation, and return the number of continuation lines that its value takes."""
    f, rest = found["f"], found["rest"] or "nil"
    if f is None:
        raise EdnError("the name of an operation was expected", found.end(), incomplete=True)
    unsuccessful = found["type"] in ("fail", "info")
    try:
        value, error, wrapped = _value(rest, () if unsuccessful else more, forms)
    except EdnError as fault:
        if not unsuccessful:
            raise EdnError(f"a value in EDN was expected: {fault}", 0, incomplete=fault.incomplete) from fault
        value, error, wrapped = None, rest, 0
    if unsuccessful and not error and isinstance(value, str):
        error = value  # in `:info :write :timed-out` the error replaces the value
    if checked and not unsuccessful and (unreadable := edn.unreadable(value)):
        raise ValueError(unreadable.why)
    op = {
        "type": found["type"],
        "f": None if f == "nil" else f.strip(':"'),
        "value": None if unsuccessful else value,
        "error": error.strip().removeprefix(":") or None,
    }
    collector.event(op, int(found["process"]))
    return wrapped


def _value(rest: str, more: Sequence[str], forms: _Forms) -> tuple[Any, str, int]:
    """Return the value, the free-form error after it, and the number of continuation lines. Raises EdnError."""
    try:
        found = forms(rest)
        if len(found) == 1:
            return found[0], "", 0
    except EdnError:
        pass  # the value continues on the next line, or the error is not EDN
    text = "\n".join((rest, *more))
    begin, end = next(edn.spans(text), (0, len(text)))
    written = text[begin:end]
    if _BROKEN.search(written):
        raise EdnError("it is broken over two lines, perhaps within a word", begin)
    return edn.parse(written.replace("\n", "")), text[end:].partition("\n")[0], written.count("\n")
