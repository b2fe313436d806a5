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
    (r" - at (?:`key` in )?`\$\.?([^`]+)`", r" (at \1)"),
    (r"Object missing required field `(.*?)`", r"the field '\1' is missing"),
    (r"Object contains unknown field `(.*?)`", r"the field '\1' is unknown"),
    (r"Invalid (?:enum )?value (?!for )(.*)", r"\1 is not allowed here"),
    (r"Expected `str` matching regex .*", "this text is not allowed here"),
    (r"Expected (`.*`), got ", r"a value should be \1, but is "),
    (r"Expected `", "a value should be `"),
    (r"Input data was truncated", "the data ends too early"),
    (r"JSON is malformed: .*\(byte (\d+)\)", r"not valid JSON at byte \1"),
    (r"'[\w-]+' codec can't decode .*", "not UTF-8 text"),
    (r"(maximum recursion depth exceeded|Stack overflow \(used).*", "nested too deeply"),
    (r"Expecting '(.)' delimiter", r"a '\1' is missing"),
    (r"Expecting property name enclosed in double quotes", "a name in double quotes is missing"),
    (r"Expecting value", "a value is missing"),
    (r"is not a valid integer( range)?", "is not a whole number"),
    (r"is not a valid float( range)?", "is not a number (write it without a unit)"),
    (r"is not in the range ([\d.]+)<=x<=", r"is not allowed; allowed: \1 to "),
    (r"is not in the range ([\d.]+)<=x<", r"is not allowed; allowed: at least \1 and below "),
    (r"is not in the range x>=", "is not allowed; allowed: at least "),
    (r"is not in the range x>", "is not allowed; allowed: more than "),
    (r"Directory ('.*') is a file", r"\1 is a file, not a folder"),
    (r"File ('.*') is a directory", r"\1 is a folder, not a file"),
    (r"(?<=can't be written: )No such file or directory", "its folder does not exist"),
    (r"No such file or directory", "there is no such file or folder"),
    (r"Is a directory", "it is a folder, not a file"),
    (r"Not a directory", "a part of this path is a file, not a folder"),
    (r"File exists", "it exists already"),
    (r"Too many levels of symbolic links", "its links lead in a circle"),
    (r"Connect call failed \('(.*?)', (\d+).*?\)", r"nothing answers on port \2 of \1"),
    (r"\[Errno -?\d+\] ", ""),
)


def plain(error: object) -> str:
    """Return the message of an error without the terms of msgspec, click, json and errno."""
    text = str(error)
    for pattern, wording in _WORDINGS:
        text = re.sub(pattern, wording, text)
    return re.sub(r"(?<=should be )`([\w |]+)`|(?<=, but is )`(\w+)`", _types, text)


def _types(found: re.Match[str]) -> str:
    return " or ".join(_TYPES.get(name, name) for name in (found[1] or found[2]).split(" | "))
