"""Writes JSON values as EDN, the data notation of Clojure."""

import functools
from typing import Any

import msgspec

_OF_INTEGER_LISTS = b"0123456789-,[]"


class Keyword(str):
    """An EDN keyword such as `:read`, without the colon."""

    __slots__ = ()


def write(value: Any) -> str:
    """Return a value as one line of EDN. Only a `Keyword` is written as a keyword."""
    kind = type(value)
    if kind is str:
        return _string(value)
    if kind is int:
        return str(value)
    if kind is list:
        # Lists of integers are most of a history. JSON writes them as EDN does, except for the commas.
        if len(value) > 2 and type(value[0]) is int:
            as_json = msgspec.json.encode(value)
            if not as_json.translate(None, _OF_INTEGER_LISTS):
                return as_json.replace(b",", b" ").decode()
        return f"[{' '.join(map(write, value))}]"
    if kind is Keyword:
        return f":{value}"
    if kind is bool:
        return "true" if value else "false"
    if kind is dict:
        return "{" + ", ".join(f"{write(key)} {write(item)}" for key, item in value.items()) + "}"
    return "nil" if value is None else str(value)


@functools.lru_cache(maxsize=1000)
def _string(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\r", "\\r")
    return f'"{escaped}"'
