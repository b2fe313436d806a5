"""Formats JSON values and keywords as EDN, the notation of Jepsen's histories."""

from typing import Any


class Keyword(str):
    """An EDN keyword such as `:read`, without the colon."""

    __slots__ = ()


def write(value: Any) -> str:
    """Return a value as one line of EDN. Only a `Keyword` is written as a keyword."""
    match value:
        case None:
            return "nil"
        case bool():
            return "true" if value else "false"
        case Keyword():
            return f":{value}"
        case str():
            text = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\r", "\\r")
            return f'"{text}"'
        case dict():
            return "{" + ", ".join(f"{write(key)} {write(each)}" for key, each in value.items()) + "}"
        case list():
            return "[" + " ".join(map(write, value)) + "]"
    return str(value)
