"""Draws a cycle as a self-contained SVG: one box for each transaction, and one arrow for each edge.

This module computes the geometry, and a template renders it. Every colour is backed by a mark, an outline or a
line pattern, so that the picture also works without colour.
"""

import textwrap
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec import Struct

from checkers.transactions.explanation import Step, Story
from harness.api.episode import Episode
from harness.text import shorten, template_engine

WIDTH = 1000
LEFT = 24
RIGHT = 64
"""The right margin, which holds the arrow that closes the cycle."""
TOP = 44
BOX = 58
CELL = 22
LINE = 15

_LETTER = 6.6
"""The approximate width of a character."""
_CELL_LENGTH = 46
"""The maximum number of characters in a cell."""
_WRAP = 118


class _Cell(Struct, frozen=True, kw_only=True):
    """A micro-operation. `proves` is true if an edge depends on it."""

    x: float
    y: float
    width: float
    text: str
    title: str
    proves: bool


class _Box(Struct, frozen=True, kw_only=True):
    """A transaction."""

    y: float
    kind: str
    text: str
    cells: tuple[_Cell, ...]


class _Arrow(Struct, frozen=True, kw_only=True):
    """An edge: its SVG path, and the lines of its explanation."""

    path: str
    kind: str
    closing: bool
    y: float
    lines: tuple[str, ...]


def pictures(cycles: Sequence[Any], _: Sequence[Episode] = ()) -> Iterator[tuple[str, str]]:
    """Yield the anomaly and the picture of each cycle. This is an entry point in the group `acked.pictures`.

    Raises msgspec.ValidationError for a malformed cycle.
    """
    for anomaly, story in msgspec.convert(cycles, list[tuple[str, Story]]):
        yield anomaly, svg(story)
        if story.otherwise:
            yield anomaly, svg(story.otherwise)


def svg(story: Story) -> str:
    """Return the picture of a cycle."""
    template = template_engine("checkers.transactions").get_template("cycle.svg")
    return template.render(
        picture=CyclePicture(story), width=WIDTH, left=LEFT, right=WIDTH - RIGHT, box=BOX, cell=CELL
    )


class CyclePicture:
    """All shapes of a cycle, within `WIDTH` by `height`."""

    def __init__(self, story: Story) -> None:
        proving = {each for step in story.steps for each in step.proving}
        self.boxes, self.arrows, y = list[_Box](), list[_Arrow](), float(TOP)
        for place, step in enumerate(story.steps, start=1):
            lines = tuple(textwrap.wrap(f"{step.edge}: {step.why}", _WRAP))
            next_y = y + BOX + 30 + LINE * len(lines)
            kind, closing = step.edge.replace("-", " "), place == len(story.steps)
            back = f"M{WIDTH - RIGHT} {y + BOX / 2} h26 V{TOP + BOX / 2} h-20"
            path = back if closing else f"M{LEFT + 14} {y + BOX} V{next_y - 6}"
            self.boxes.append(_box(step, y, proving))
            self.arrows.append(_Arrow(path=path, kind=kind, closing=closing, y=y + BOX + 19, lines=lines))
            y = next_y
        self.title, self.height = story.title, y + 34


def _box(step: Step, y: float, proving: set[tuple[int, int]]) -> _Box:
    when = f"called at {step.call_ns / 1e9:.6f} s"
    known = step.outcome != "info"
    when += f", returned at {step.return_ns / 1e9:.6f} s" if known else ", outcome unknown, but it was read"
    cells: list[_Cell] = []
    x = float(LEFT + 10)
    for place, text in enumerate(step.micro):
        shown = shorten(text, _CELL_LENGTH)
        width = len(shown) * _LETTER + 14
        if x + width > WIDTH - RIGHT - 30 and place + 1 < len(step.micro):
            shown, width = "…", 24.0
        proves = (step.id, place) in proving
        cells.append(_Cell(x=x, y=y + 28, width=width, text=shown, title=text, proves=proves))
        x += width + 8
        if shown == "…":
            break
    return _Box(
        y=y,
        kind="ok" if known else "unknown",
        text=f"T{step.id}{'' if known else ' ?'} · process {step.process} · {when}",
        cells=tuple(cells),
    )
