"""Finds and describes the differences between two sets of named texts."""

import difflib
import os
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

_WIDTH = 200


class Change(NamedTuple):
    """The `names` of the texts in which the same lines changed, and the unified diff of the first of them."""

    names: list[str]
    diff: list[str]


def find(old: Mapping[str, str], new: Mapping[str, str]) -> list[Change]:
    """Return the changes between texts of the same name. A change that many texts share is returned once."""
    diffs = {}
    for name in {**old, **new}:
        if name not in old:
            diffs[name] = ["+(only in the new commit)"]
        elif name not in new:
            diffs[name] = ["-(only in the old commit)"]
        elif old[name] != new[name]:
            diff = difflib.unified_diff(old[name].split("\n"), new[name].split("\n"), n=2, lineterm="")
            diffs[name] = list(diff)[2:]  # The first two lines are for file names.
    groups = defaultdict(list)
    for name, diff in diffs.items():
        changed_lines = frozenset(line for line in diff if line.startswith(("+", "-")))
        groups[changed_lines].append(name)
    return [Change(names, diffs[names[0]]) for names in groups.values()]


def describe(change: Change, *, most_lines: int) -> str:
    """Return a heading and the first lines of a change."""
    first, *others = change.names
    lines = [f"=== {first}"]
    if others:
        lines.append(f"=== and {len(others)} more: {', '.join(others)}"[:_WIDTH])
    lines += [_shorten(line, change.diff) for line in change.diff[:most_lines]]
    if omitted := change.diff[most_lines:]:
        lines.append(f"({len(omitted)} more lines)")
    return "\n".join(lines) + "\n"


def _shorten(line: str, diff: list[str]) -> str:
    """Cut a long line down to the place where it begins to differ from the most similar line of the other side."""
    if len(line) <= _WIDTH:
        return line
    sign = line[0]
    counterparts = [other for other in diff if {sign, other[0]} == {"+", "-"}]
    shared = max((_common_length(line[1:], other[1:]) for other in counterparts), default=0)
    start = max(1, shared - _WIDTH // 2)
    return f"{sign}...{line[start : start + _WIDTH]}..."


def _common_length(first: str, second: str) -> int:
    return len(os.path.commonprefix([first, second]))  # noqa: RUF071 - these are not paths
