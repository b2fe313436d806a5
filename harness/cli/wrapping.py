"""Breaks lines between words. A path or a command is never broken, so that the user can copy it."""

import re
import unicodedata
from collections.abc import Collection, Mapping, Sequence

_WORD = re.compile(
    r"""(\ *)(
        (?<=:\ )(?:sudo\ )?(?:acked|apt-get)\ [^;]*;?                                 # a command after a label
      | (?:(?<=\bpage:\ )|(?<=\breport:\ )|(?<=\bcertificate:\ )|(?<=\bkept\ in\ ))\S*/[^;]*;?   # a path
      | [^\ `]*`[^`]*`[^\ ]*
      | (?:p\d\d\ )?\(?[\d.,]*\d\ [a-z]{1,12}\b[,.;:)]*(?=\ |$)                      # a number with its unit
      | [^\ ]+
    )""",
    re.VERBOSE,
)


def columns(text: str) -> int:
    """Return how many columns of a terminal the text takes, at most."""
    return len(text) + (0 if text.isascii() else sum(unicodedata.east_asian_width(c) in "WF" for c in text))


def wrapped(line: str, width: int, folder: str = "") -> list[str]:
    """Split a line so that its parts fit `width`. Only a single word, path or command can be longer.

    The parts continue below the line's last column, if two spaces mark columns, and are indented otherwise. A path
    that is too long becomes relative to the working `folder`.
    """
    if columns(line) <= width:
        return [line]
    gaps = [gap.end() for gap in re.finditer(r"(?<=\S)  +", line) if gap.end() <= width // 2]
    indent = gaps[-1] if gaps else len(line) - len(line.lstrip()) + 2
    parts = [""]
    for gap, whole in _WORD.findall(line):
        shorten = folder and columns(whole) > width
        word = re.sub(rf"(?<![^ '`]){re.escape(folder)}/(?=\w)", "", whole) if shorten else whole
        if columns(parts[-1] + gap + word) <= width:
            parts[-1] += gap + word
        else:
            parts.append(" " * indent + word if indent + columns(word) <= width else word)
    return [part for part in parts if part]


def column_widths(
    texts: Mapping[str, Sequence[str]], width: int, *, fold: Collection[str], spare: Sequence[str]
) -> dict[str, int]:
    """Return the width of each column of a table, so that no word is broken. Return nothing if that can't be done.

    `texts` has the cells by the name of their column. `Display.table` explains `fold` and `spare`.
    """
    wanted, widths = {}, {}
    for name, cells in texts.items():
        unbroken = [word for cell in cells for word in cell.split(" ")] if name in fold else cells
        wanted[name] = max(map(columns, (name, *cells)))
        widths[name] = max(map(columns, (*name.split(" "), *unbroken)))

    def room() -> int:
        return width - sum(widths.values()) - 2 * (len(widths) - 1)

    for name in spare:
        if room() < 0:
            widths.pop(name, None)
    while room() > 0 and (narrow := [name for name in widths if widths[name] < wanted[name]]):
        widths[min(narrow, key=widths.__getitem__)] += 1
    return widths if room() >= 0 else {}
