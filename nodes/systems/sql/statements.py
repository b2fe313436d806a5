"""Splits the user's SQL into statements, as `psql` and `mysql` do, so that each error has a line.

A semicolon ends a statement, except in a string, a quoted name, a comment, or the BEGIN ... END of a routine.
"""

import re
from bisect import bisect
from collections.abc import Iterator
from typing import NamedTuple

from harness.api.sql import PARAMETER, SqlText


class Dialect(NamedTuple):
    """What differs between databases. `comment` and `quoted` match text in which a semicolon has no meaning."""

    comment: str
    quoted: str
    placeholder: str
    """What the driver expects in place of `PARAMETER`."""
    data_error: type[Exception]
    """The driver's exception for an invalid value, such as a number that is out of range."""


_ROUTINE = re.compile(
    r"CREATE\s+(OR\s+REPLACE\s+)?(DEFINER\s*=\s*\S+\s+)?(FUNCTION|PROCEDURE|TRIGGER|EVENT)\b", re.IGNORECASE
)
_NESTING = {"BEGIN": 1, "CASE": 1, "END": -1, "END CASE": -1}
_DELIMITER = re.compile(r"DELIMITER[ \t]+(\S+)", re.IGNORECASE)
_WORD = r"END\s+(?:CASE|IF|LOOP|REPEAT|WHILE)\b|\.?\w+"


class Statement(NamedTuple):
    """A statement for the driver. If it has `parameters`, its percent signs are doubled."""

    text: str
    where: str
    parameters: int = 0

    def begins_with(self, pattern: str) -> bool:
        """Return whether the statement's first words match a regular expression, in any case."""
        return bool(re.match(rf"[\s(]*({pattern})\b", self.text, re.IGNORECASE))


def split(sql: SqlText, dialect: Dialect, *, with_parameter: bool = False) -> Iterator[Statement]:
    """Yield the statements of a text, without the comments between them."""
    text = sql.text
    delimiter = ";"
    between = re.compile(rf"(?:\s+|{dialect.comment})*", re.DOTALL)
    line_ends = [match.start() for match in re.finditer("\n", text)]
    start = 0
    while start < len(text):
        if (gap := between.match(text, start)) and gap[0]:
            start = gap.end()
        elif command := _DELIMITER.match(text, start):
            delimiter = command[1]
            start = command.end()
        else:
            where = f"{sql.file}:{sql.line + bisect(line_ends, start)}"
            tokens = list(_read_statement(text, start, dialect, delimiter))
            start += sum(map(len, tokens)) + len(delimiter)
            parameters = tokens.count(PARAMETER) if with_parameter else 0
            if parameters:
                escaped = (token.replace("%", "%%") for token in tokens)
                tokens = [dialect.placeholder if token == PARAMETER else token for token in escaped]
            if tokens:
                yield Statement("".join(tokens), where, parameters)


def _read_statement(text: str, start: int, dialect: Dialect, delimiter: str) -> Iterator[str]:
    """Yield the tokens of the statement that begins at `start`, without its delimiter."""
    tokens = (re.escape(delimiter), dialect.comment, dialect.quoted, "::", rf"{PARAMETER}\b", _WORD, ".")
    may_nest = delimiter == ";" and _ROUTINE.match(text, start)
    depth = 0
    for token in re.compile("|".join(tokens), re.DOTALL | re.IGNORECASE).finditer(text, start):
        if token[0] == delimiter and depth <= 0:
            return
        if may_nest:
            depth += _NESTING.get(" ".join(token[0].upper().split()), 0)
        yield token[0]
