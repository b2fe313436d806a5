"""Rewords the messages of libraries and of the operating system for people who don't know their terms."""

import re

_TYPES = {
    "int": "a whole number",
    "float": "a number",
    "str": "text",
    "bool": "true or false",
    "array": "a list",
    "object": "a mapping",
    "null": "nothing",
    "datetime": "a date and time",
}

_WORDINGS = (
    (r"^(.*) - at (?:`key` in )?`\$\.?(.+)`$", r"\2: \1"),
    (r"Object missing required field `(.*?)`", r"the field '\1' is missing"),
    (r"Object contains unknown field `(.*?)`", r"the field '\1' is unknown"),
    (r"Invalid (?:enum )?value (.*)", r"\1 is not allowed here"),
    (r"Expected `str` matching regex .*", "this text is not allowed here"),
    (r"Expected (`.*`), got ", r"should be \1, but is "),
    (r"Expected `", "should be `"),
    (r"Input data was truncated", "the data ends too early"),
    (r"JSON is malformed: .*\(byte (\d+)\)", r"not valid JSON at byte \1"),
    (r"'[\w-]+' codec can't decode .*", "not UTF-8 text"),
    (r"maximum recursion depth exceeded.*", "nested too deeply"),
    (r"\[Errno -?\d+\] ", ""),
)


def plain(error: object) -> str:
    """Return the message of an error without the terms of msgspec, codecs and errno."""
    text = str(error)
    for pattern, wording in _WORDINGS:
        text = re.sub(pattern, wording, text)
    return re.sub(r"(?<=should be )`([\w |]+)`|(?<=, but is )`(\w+)`", _types, text)


def _types(found: re.Match[str]) -> str:
    return " or ".join(_TYPES.get(name, name) for name in (found[1] or found[2]).split(" | "))
