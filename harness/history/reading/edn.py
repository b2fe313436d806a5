"""Parses and writes EDN, the notation of Jepsen's histories.

nil, booleans, numbers and strings become their Python counterparts. Vectors and lists become lists, sets become
`Members`, and keywords become `Keyword`. Maps become dicts, with collections as keys turned into tuples. Symbols,
characters and regular expressions become strings, and so do ratios and exact decimals that are not integers.
Metadata and the tags of Clojure records (`#jepsen.history.Op{…}`) are dropped. Other tags become `Tagged`.

Clojure prints some values that no EDN reader accepts, which is why this module does not use a library. Such a
value becomes `Unreadable` if its end can be found, so it is an error only for a caller that needs the value.

The tokenizer is one regular expression. The parser reads about 10 MB a second.
"""

import re
from collections.abc import Iterator
from typing import Any

from msgspec import Struct

from harness.history.columns.values import Keyword, Members, Tagged, frozen
from harness.history.reading.edn_atoms import CONSTANTS, Unreadable, atom


class EdnError(ValueError):
    """The text is not EDN. `at` is the offset of the error. `incomplete` means that the text only ends early."""

    def __init__(self, message: str, at: int = 0, *, incomplete: bool = False) -> None:
        super().__init__(message)
        self.at = at
        self.incomplete = incomplete


_TOKEN = re.compile(
    r"""[^\s,;"()\[\]{}\\#^`@'~][^\s,;"()\[\]{}]*   # an atom
      | [()\[\]{}]
      | \#?"[^"\\]*(?:\\.[^"\\]*)*"             # a text, or a regular expression
      | \#[{_^]
      | \#<(?:[^<>\n]|<[^<>\n]*>)*>               # an object, as Clojure printed it up to 1.6
      | \#\#?[^\s,;"()\[\]{}\#_^][^\s,;"()\[\]{}]*  # a tag, or ##Inf
      | \\(?:[A-Za-z0-9]+|.)                       # a character
      | ;[^\n]*
      | [^\s,]""",
    re.VERBOSE | re.DOTALL,
)
_CLOSERS = {"(": ")", "[": "]", "{": "}", "#{": "}"}
NO_VALUE = "a map has a key without a value"
_DROPPING = ("#_", "^", "#^")
"""The prefixes that discard the next value: comments and metadata."""
_PREFIX = re.compile(r"""[\^`@'~]|\#(?![#"'<])""")
"""The start of a token that applies to the next value."""
_RECORD = re.compile(r"#[\w.*+!?$%&=<>-]+\.[A-Z][\w$]*\Z")
_KNOWN = 10_000
"""How many parsed atoms are cached."""


def parse(text: str) -> Any:
    """Return the value in `text`. Raises EdnError unless there is exactly one."""
    found = forms(text)
    if len(found) != 1:
        raise EdnError(f"one value expected, not {len(found)}", 0, incomplete=not found)
    return found[0]


def forms(text: str) -> list[Any]:
    """Return all values in `text`, at any depth of nesting. Raises EdnError if a value has no clear end."""
    tokens = _TOKEN.findall(text)
    left = iter(tokens)
    try:
        return _forms(left)
    except EdnError as error:
        behind = sum(1 for _ in left)
        number = len(tokens) - behind - 1
        places = [found.start() for found in _TOKEN.finditer(text)]
        at = places[number] if 0 <= number < len(places) else len(text)
        raise EdnError(str(error), at, incomplete=error.incomplete) from None


def spans(text: str) -> Iterator[tuple[int, int]]:
    """Yield the start and end offsets of each top-level value, without parsing it."""
    depth, awaited, begin = 0, 1, -1
    for token in _TOKEN.finditer(text):
        lexeme = token[0]
        if lexeme[0] == ";":
            continue
        if begin < 0:
            begin = token.start()
        if lexeme in _CLOSERS:
            depth += 1
            continue
        if lexeme in _DROPPING:
            awaited += not depth
            continue
        if lexeme in ")]}":
            depth -= 1
        elif _PREFIX.match(lexeme):
            continue
        if depth <= 0:
            awaited -= 1
        if not awaited:
            yield begin, token.end()
            depth, awaited, begin = 0, 1, -1


def outermost_maps(text: str) -> Iterator[list[str]]:
    """Yield the tokens directly inside each map, if `text` starts with maps or with a list of maps.

    This works for JSON objects too. The last map may be cut off.
    """
    open_, inside, before = list[str](), list[str](), ""
    for token in _TOKEN.finditer(text):
        lexeme = token[0]
        if lexeme[0] == ";":
            continue
        if lexeme in _CLOSERS:
            open_.append(lexeme)
        elif lexeme in ")]}":
            if open_ and open_.pop() == "{" and "{" not in open_:
                yield inside
                inside = []
        elif "{" in open_:
            if open_.index("{") == len(open_) - 1:
                inside.append(lexeme)
        elif lexeme[0] not in "#^" and before != "^":
            return
        before = lexeme
    if inside:
        yield inside


def unreadable(value: Any) -> Unreadable | None:
    """Return an unreadable part of a value, or None if there is none."""
    left = [value]
    while left:
        each = left.pop()
        if isinstance(each, Unreadable):
            return each
        if isinstance(each, dict):
            left.extend((*each, *each.values()))
        elif isinstance(each, list | tuple):
            left.extend(each)
    return None


def write(value: Any) -> str:
    """Return a value as one line of EDN. Only a `Keyword` is written as a keyword."""
    if value is None:
        return "nil"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Keyword):
        return f":{value}"
    if isinstance(value, str):
        escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\r", "\\r")
        return f'"{escaped}"'
    if isinstance(value, float):
        return {"nan": "##NaN", "inf": "##Inf", "-inf": "##-Inf"}.get(repr(value), repr(value))
    if isinstance(value, dict):
        return "{" + ", ".join(f"{write(key)} {write(each)}" for key, each in value.items()) + "}"
    if isinstance(value, Members):
        return "#{" + " ".join(map(write, value)) + "}"
    if isinstance(value, Tagged):
        return f"#{value.tag} {write(value.value)}"
    if isinstance(value, Unreadable):
        return value.text
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(write, value)) + "]"
    return str(value)


def _forms(tokens: Iterator[str]) -> list[Any]:
    known: dict[str, Any] = dict(CONSTANTS)
    items: list[Any] = []
    stack: list[tuple[str, list[Any]]] = []
    opener = ""
    prefixes = False
    for token in tokens:
        value = known.get(token, _Prefix)
        if value is _Prefix:
            if token in _CLOSERS:
                stack.append((opener, items))
                opener, items = token, []
                continue
            first = token[0]
            if first in ")]}":
                if _CLOSERS.get(opener) != token:
                    raise EdnError(f"{token} closes nothing")
                if prefixes and items and isinstance(items[-1], _Prefix):
                    raise EdnError(f"nothing follows {items[-1].text}")
                value = _collection(opener, items)
                opener, items = stack.pop()
            elif first == ";":
                continue
            elif _PREFIX.match(token):
                prefixes = True
                items.append(_Prefix(token))
                continue
            elif token in ('"', "\\"):
                raise EdnError("a text is not closed", incomplete=True)
            else:
                value = atom(token)
                if first != '"' and len(known) < _KNOWN:
                    known[token] = value
        if prefixes:
            while items and isinstance(items[-1], _Prefix) and value is not _Prefix:
                value = items.pop().before(value)
            if value is _Prefix:
                continue
        items.append(value)
    if stack:
        raise EdnError(f"{opener} is not closed", incomplete=True)
    if prefixes and items and isinstance(items[-1], _Prefix):
        raise EdnError(f"nothing follows {items[-1].text}", incomplete=True)
    return items


class _Prefix(Struct, frozen=True):
    """A tag or `#_` that is waiting for its value. The class itself is the marker for a discarded value."""

    text: str

    def before(self, value: Any) -> Any:
        """Apply the prefix to its value."""
        if self.text in _DROPPING:
            return _Prefix
        if isinstance(value, dict):
            if _RECORD.match(self.text):
                return value
            if self.text.startswith("#:"):
                return _qualified(value, self.text.strip("#:"))
        return Tagged(self.text.removeprefix("#"), value)


def _qualified(value: dict[Any, Any], namespace: str) -> dict[Any, Any]:
    """Add a namespace to the keywords of a map that have none, as in `#:a{:b 1 :_/c 2}`."""

    def name(key: Any) -> Any:
        if not isinstance(key, Keyword):
            return key
        return Keyword(key.removeprefix("_/") if "/" in key else f"{namespace}/{key}")

    return {name(key): each for key, each in value.items()}


def _uneven(items: list[Any]) -> Any:
    """Recover the intact fields of a map in which a value is missing or was printed as several tokens."""
    fields: list[tuple[Keyword, list[Any]]] = []
    for item in items:
        if isinstance(item, Keyword) and (not fields or fields[-1][1]):
            fields.append((item, []))
        elif fields:
            fields[-1][1].append(item)
        else:
            return Unreadable("{…}", NO_VALUE)
    return {name: each[0] if len(each) == 1 else Unreadable("…", NO_VALUE) for name, each in fields}


def _collection(opener: str, items: list[Any]) -> Any:
    if opener == "{":
        if len(items) % 2:
            return _uneven(items)
        try:
            return dict(zip(items[::2], items[1::2], strict=True))
        except TypeError:  # a collection is a key
            return dict(zip(map(frozen, items[::2]), items[1::2], strict=True))
    return Members(items) if opener == "#{" else items
