"""The Python parsers for Acked's own lines and for operation maps in EDN and JSON.

They read the pieces that the compiled scanner does not. Each raises MalformedError with the line of the damage.
"""

import json
import re
from collections.abc import Mapping
from functools import lru_cache
from itertools import islice
from typing import Any

import msgspec

from harness.history.json_lines import DAMAGE
from harness.history.reading import edn
from harness.history.reading.edn import EdnError
from harness.history.reading.events import Events, MalformedError, ParsedEvent, events_of
from harness.history.reading.jepsen import InvalidMapError, MapCollector, events_in

_OWN = msgspec.json.Decoder(ParsedEvent)

_INTEGER = "0|[1-9][0-9]*"

_FIELDS = {
    "index": r"[0-9]+",
    "time": rf"(?P<time>{_INTEGER})",
    "type": r":(?P<type>[a-z]+)",
    "process": rf"(?P<process>{_INTEGER})",
    "f": r":(?P<f>[^\s,;\"()\[\]{}]+)",
    "value": r"(?P<value>.*)",
}
"""The pattern of each field in a typical line of EDN."""

_BLANKS = " \t\r\n,"

_BOUNDARY = re.compile(rb"\}[ \t\r\n]*(,?)[ \t\r\n]*\{")

_NOT_BLANK = re.compile(f"[^{_BLANKS}]")

_LONE_SURROGATE = re.compile(r"(\\[^u]|\\u[dD][89abAB]..\\u[dD][c-fC-F]..)|\\u[dD][89a-fA-F]..")
"""Matches a lone surrogate. Group 1 consumes other escapes and valid pairs first."""


def parse_own(piece: bytes) -> Events:
    """Parse the lines that `harness.history.recorder` writes after the header."""
    try:
        events = _OWN.decode_lines(piece)
    except DAMAGE:
        lines = enumerate(piece.split(b"\n"))
        events = [_own_line(line, number) for number, line in lines if line.strip(b" \t\r")]
    for number, event in enumerate(events):
        if event.call_ns is None if event.f is not None else event.return_ns is None or event.outcome is None:
            raise MalformedError("neither a new call nor the return of an open one", number)
    return events_of(events, [event.f is not None for event in events])


def _own_line(line: bytes, number: int) -> ParsedEvent:
    try:
        return _OWN.decode(line)
    except DAMAGE as error:
        raise MalformedError(str(error), number) from error


def parse_edn(piece: bytes) -> Events:
    """Parse Jepsen's operation maps in EDN."""
    text = _decode(piece)
    try:
        return _edn_by_line(text) or events_in(edn.forms(text))
    except EdnError as error:
        line = text.count("\n", 0, error.at)
        raise MalformedError(str(error), line, incomplete=error.incomplete) from error
    except InvalidMapError as error:
        begin, _ = next(islice(edn.spans(text), error.number, None))
        raise MalformedError(str(error), text.count("\n", 0, begin)) from error


def _edn_by_line(text: str) -> Events | None:
    """Parse EDN that has one operation on each line. Return None for any other layout.

    One regular expression splits every line that has the same fields as the first line. That is five times as
    fast as the general parser.
    """
    lines = text.split("\n")
    first = next((line for line in lines if line.strip(" \r\t,")), "")
    try:
        matcher = _line_matcher(edn.forms(first))
        if matcher is None:
            return None
        collector, parse_value = MapCollector(), lru_cache(10_000)(edn.parse)
        for line in lines:
            found = matcher(line)
            if found is None:
                for op in edn.forms(line):
                    collector.take(op)
                continue
            fields = found.groupdict()
            fields["value"] = parse_value(fields.get("value", "nil"))
            if "time" in fields:
                fields["time"] = int(fields["time"])
            collector.event(fields, int(fields["process"]))
        return collector.events()
    except (ValueError, TypeError, OverflowError):
        return None  # the general parser reports the error with its line


def _line_matcher(forms: list[Any]) -> Any:
    """Return a matcher for lines with the same fields as this operation, or None if the fields are unusual."""
    if len(forms) != 1 or not isinstance(forms[0], Mapping):
        return None
    fields = tuple(forms[0])
    if not {"type", "process", "f"} <= set(fields) <= set(_FIELDS):
        return None
    inner = r"[\s,]+".join(f":{field}\\s+{_FIELDS[field]}" for field in fields)
    return re.compile(rf"[\s,]*(?:#[\w.]+)?\{{{inner}\}}[\s,]*\Z").match


def parse_json(piece: bytes) -> Events:
    """Parse Jepsen's operation maps in JSON, as elle-cli writes them."""
    try:
        objects = _json_at_once(piece)
    except DAMAGE:
        objects = [each for _, each in _json_one_by_one(piece)]
    try:
        return events_in(objects)
    except InvalidMapError as error:
        at, _ = _json_one_by_one(piece)[error.number]
        raise MalformedError(str(error), piece.decode().count("\n", 0, at)) from error


def _json_at_once(piece: bytes) -> list[Any]:
    """Decode objects that are all separated by commas, or all by newlines."""
    bare = piece.strip(_BLANKS.encode())
    boundary = _BOUNDARY.search(bare)
    if boundary is None or boundary[1]:
        listed: list[Any] = msgspec.json.decode(b"[" + bare + b"]")
        return listed
    return msgspec.json.Decoder().decode_lines(bare)


def _json_one_by_one(piece: bytes) -> list[tuple[int, Any]]:
    """Return the offset and value of each object. Unlike msgspec, this accepts `NaN` and lone surrogates."""
    text = _LONE_SURROGATE.sub(lambda found: found[1] or r"\ufffd", _decode(piece))
    decode = json.JSONDecoder(strict=False).raw_decode
    found, end = [], 0
    while begin := _NOT_BLANK.search(text, end):
        at = begin.start()
        try:
            each, end = decode(text, at)
        except json.JSONDecodeError as error:
            incomplete = error.msg.startswith("Unterminated") or "}" not in text[error.pos :]
            line = text.count("\n", 0, error.pos)
            raise MalformedError(f"malformed JSON: {error.msg}", line, incomplete=incomplete) from error
        except (ValueError, RecursionError) as error:  # thousands of digits, or of brackets
            raise MalformedError(str(error), text.count("\n", 0, at)) from error
        found.append((at, each))
    return found


def _decode(piece: bytes) -> str:
    try:
        return piece.decode()
    except UnicodeDecodeError as error:
        line = piece.count(b"\n", 0, error.start)
        raise MalformedError(f"UTF-8 was expected: {error.reason}", line) from error
