"""The atoms of EDN: numbers, strings, characters, keywords and symbols."""

import math
import re
from typing import Any

from msgspec import Struct

from harness.history.columns.values import Keyword


class Unreadable(Struct, frozen=True):
    """A value that cannot be parsed: its text, and the reason."""

    text: str
    why: str


CONSTANTS: dict[str, Any] = {
    "nil": None, "true": True, "false": False,
    "##Inf": math.inf, "##-Inf": -math.inf, "##NaN": math.nan,
    "Infinity": math.inf, "-Infinity": -math.inf, "NaN": math.nan,
}  # fmt: skip
"""The names that are not symbols."""
_CHARACTERS = {
    "newline": "\n",
    "space": " ",
    "tab": "\t",
    "return": "\r",
    "formfeed": "\f",
    "backspace": "\b",
}
_ESCAPE = re.compile(r"\\(?:u([0-9A-Fa-f]{4})|([0-7]{1,3})|(.))", re.DOTALL)
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "\\": "\\", '"': '"', "'": "'", "/": "/"}
_CODE = re.compile(r"u[0-9A-Fa-f]{4}|o[0-3]?[0-7]{1,2}")
_SURROGATE = re.compile("[\ud800-\udfff]")
_INTEGER = re.compile(
    r"([+-]?)(?:0[xX]([0-9A-Fa-f]+)|0([0-7]+)|([0-9]{1,2})[rR]([0-9A-Za-z]+)|(0|[1-9][0-9]*))N?\Z"
)
_RATIO = re.compile(r"([+-]?[0-9]+)/([0-9]+)\Z")
_DECIMAL = re.compile(r"[+-]?[0-9]+(?=[.eEM])(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?M?\Z")


def atom(text: str) -> Any:
    """Return the value of a token that is neither a bracket nor a prefix."""
    first = text[0]
    if first == '"':
        return _paired(_ESCAPE.sub(_unescaped, text[1:-1])) if "\\" in text else text[1:-1]
    if first == ":" and len(text) > 1:
        return Keyword(text[1:])
    if first in "0123456789" or (first in "+-" and text[1:2].isdigit()):
        return _number(text)
    if first == "\\":
        return _character(text[1:])
    return text[2:-1] if text.startswith('#"') else text  # a symbol, or a printed object


def _number(text: str) -> Any:
    if text[0] in "123456789" and len(text) < 19 and text.isdecimal() and text.isascii():
        return int(text)  # the common case
    try:
        if whole := _INTEGER.match(text):
            return _whole(whole)
        if (ratio := _RATIO.match(text)) and int(ratio[2]):
            over, under = int(ratio[1]), int(ratio[2])
            return over // under if over % under == 0 else text
    except ValueError:  # a digit beyond the radix, or thousands of digits
        return Unreadable(text, f"{text:.60} is not a number")
    if not _DECIMAL.match(text):
        return Unreadable(text, f"{text:.60} is not a number")
    number = float(text.removesuffix("M"))
    if text.endswith("M"):
        return int(number) if number.is_integer() and abs(number) < 2**53 else text
    return number


def _whole(found: re.Match[str]) -> int:
    sign, hexadecimal, octal, radix, digits, decimal = found.groups()
    if radix:
        return int(sign + digits, int(radix))
    return int(sign + (hexadecimal or octal or decimal), 16 if hexadecimal else 8 if octal else 10)


def _paired(text: str) -> str:
    """Combine Java's surrogate pairs into characters, and replace lone surrogates."""
    if not _SURROGATE.search(text):
        return text
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def _unescaped(found: re.Match[str]) -> str:
    if found[1] is not None:
        return chr(int(found[1], 16))
    if found[2] is not None:
        return chr(int(found[2], 8))
    return _ESCAPED.get(found[3], found[3])


def _character(name: str) -> str:
    if _CODE.fullmatch(name):
        return _paired(chr(int(name[1:], 16 if name[0] == "u" else 8)))
    return _CHARACTERS.get(name, name)
