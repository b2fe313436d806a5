"""Says what to change in text that is not YAML.

The parser describes its own state, and often blames the line after the mistake. So this module tries the usual
repairs on the lines nearby, and recommends the repair with which the parser gets furthest.
"""

import itertools
import math
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import yaml

_MOST_OPEN_BRACKETS = 50  # the parser's time for each token grows with this number
_MOST_CHARACTERS = 20_000
_MOST_REPAIRS = 40
"""Each repair costs one more parse, so a hostile file must not get many or long ones."""

_KEY = r"^( *(?:- +)?[\w./-]+)"
_SLIPS = (
    (r"\xa0", " ", "replace each non-breaking space in {line} with an ordinary one"),
    (r"^( *-)(?=[^ -])", r"\1 ", "put a space after the dash in {line}"),
    (_KEY + r":(?=\S)", r"\1: ", "put a space after the colon in {line}"),
    (_KEY + r" *[=;] *", r"\1: ", "write {line} as `name: value`, with a colon"),
    (r"^( *(?:- +)?\w[\w./-]*)(?= +[^ :]| *$)", r"\1:", "put a colon after '{word}' in {line}"),
    (r"\\(?![\\\"])", r"\\\\", "double each backslash in {line}, or use single quotes"),
    (r"""^([^"']*(["'])(?:(?!\2).)*?)([]} ]*)$""", r"\1\2\3", "close the quotation mark in {line}"),
    (r"(?<=[\w}\]\"']) +([\w-]+)(?=: )", r", \1", "put a comma before '{word}' in {line}"),
    (r"(?<=[{,])( *[\w-]+)(?= +[{[])", r"\1:", "put a colon after '{word}' in {line}"),
    (r", *,", ",", "remove the second comma in {line}"),
    (r"(?<=[]}\"']), *$", "", "remove the comma at the end of {line}"),
    (r"^([^#]*\{[^#]*).*", r"\1}", "close the {{ in {line} with }}"),
    (r"^([^#]*\[[^#]*).*", r"\1]", "close the [ in {line} with ]"),
    (r"([]}]) *$", "", "remove the last {word} in {line}"),
    (_KEY + r": +- .*", r"\1:", "begin the list below {line}, with each dash on a line of its own"),
    (
        _KEY + r": +(?![{[ ])(?:.*:(?: |$)|\W).*",
        r"\1: x",
        "put the whole value of '{word}' in {line} in quotes",
    ),
)
"""Mistakes within a line: a pattern, its replacement, and the advice."""


class _Repair(NamedTuple):
    row: int
    text: str
    advice: str


def advise(text: str, error: yaml.MarkedYAMLError, *, numbered: bool) -> tuple[int, str]:
    """Return the number of the line to change, and the advice. Lines of an option's value are not `numbered`."""
    lines = text.splitlines() or [""]
    stuck = min(_row_of(error), len(lines) - 1)
    opened = min(error.context_mark.line, stuck) if error.context_mark else stuck
    filled = [row for row in range(stuck) if lines[row].strip()[:1] not in ("", "#")]
    unpaired = [row for row in filled if lines[row].count('"') % 2 or lines[row].count("'") % 2]
    suspects = dict.fromkeys((stuck, *filled[-1:], opened, *unpaired[-1:], *filled[-2:]))
    best, reached = _in_general(error, stuck, opened), float(stuck)
    if "'\\t'" in (error.problem or ""):
        best = _Repair(stuck, "", "replace each tab in {line} with spaces")
    elif len(text) <= _MOST_CHARACTERS and _open_brackets(text) <= _MOST_OPEN_BRACKETS:
        repairs = itertools.chain(_slips(lines, tuple(suspects)), _indentations(lines, [*filled, stuck]))
        for repair in itertools.islice(repairs, _MOST_REPAIRS):
            row = _reached([*lines[: repair.row], repair.text, *lines[repair.row + 1 :]])
            if row > reached:
                best, reached = repair, row
    return best.row + 1, best.advice.replace("{line}", f"line {best.row + 1}" if numbered else "the value")


def _slips(lines: Sequence[str], suspects: Sequence[int]) -> Iterator[_Repair]:
    for (pattern, replacement, advice), row in itertools.product(_SLIPS, suspects):
        if len(lines[row]) <= 500 and (found := re.search(pattern, lines[row])):
            word = found[1].lstrip(" -") if found.groups() else ""
            yield _Repair(
                row, re.sub(pattern, replacement, lines[row]), advice.format(line="{line}", word=word)
            )


def _indentations(lines: Sequence[str], rows: Sequence[int]) -> Iterator[_Repair]:
    """Yield other indentations for the last of the `rows` and the one before it, the likeliest first."""
    *earlier, stuck = rows
    if not earlier:
        return
    depth, before = _depth(lines[stuck]), earlier[-1]
    moves = [
        (stuck, each) for row in reversed(earlier) for each in (_depth(lines[row], " -"), _depth(lines[row]))
    ]
    moves.sort(key=lambda move: abs(move[1] - depth))
    # The line before is the wrong one if it leaves its parent empty, or if it stands out between two equal lines.
    parent = lines[earlier[-2]].partition(" #")[0].rstrip() if earlier[1:] else ""
    orphan = parent.endswith(":") and _depth(lines[before], " -") <= _depth(parent, " -")
    between = _depth(parent) == depth and not parent.endswith(":")
    moves.insert(0 if orphan or between else len(moves), (before, depth))
    if between:
        moves.insert(0, (before, _depth(parent, " -")))
    for row, wanted in dict.fromkeys(moves):
        now = _depth(lines[row])
        advice = (
            f"indent {{line}} by {wanted} spaces, not {now}"
            if wanted
            else "remove the spaces at the start of {line}"
        )
        if wanted != now:
            yield _Repair(row, " " * wanted + lines[row][now:], advice)
    yield _Repair(stuck, f"{' ' * depth}- {lines[stuck][depth:]}", "begin {line} with a dash and a space")


def _in_general(error: yaml.MarkedYAMLError, stuck: int, opened: int) -> _Repair:
    context = error.context or ""
    if "quoted" in context:
        return _Repair(opened, "", "check the quotation marks and backslashes in {line}")
    if "flow" in context:
        return _Repair(opened, "", "check the brackets, commas and colons that begin in {line}")
    return _Repair(
        stuck, "", "check the indentation and the colons of {line}; text with punctuation needs quotes"
    )


def _depth(line: str, indent: str = " ") -> int:
    return len(line) - len(line.lstrip(indent))


def _open_brackets(text: str) -> int:
    """Return the largest number of brackets that are open at once."""
    steps = (1 if each in "[{" else -1 for each in text if each in "[{]}")
    return max(itertools.accumulate(steps, lambda depth, step: max(0, depth + step), initial=0))


def _reached(lines: Sequence[str]) -> float:
    """Return the row at which the parser gives up, or infinity."""
    try:
        for _ in yaml.parse("\n".join(lines), Loader=yaml.SafeLoader):
            pass
    except yaml.MarkedYAMLError as error:
        return _row_of(error)
    return math.inf


def _row_of(error: yaml.MarkedYAMLError) -> int:
    """Return the row of an error. An unfinished word or quotation counts where it begins."""
    scanning = isinstance(error, yaml.scanner.ScannerError)
    mark = (scanning and error.context_mark) or error.problem_mark
    return mark.line if mark else 0
