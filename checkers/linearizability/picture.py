"""Draws a failing window: a lane for each process, a bar for each operation, and the point where it gets stuck.

This module computes the shapes, and a template turns them into a self-contained SVG. Patterns and symbols repeat
everything that the colours show.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from checkers.linearizability.models.formatting import either, shown
from checkers.linearizability.records import Window, WindowOperation
from harness.api.episode import Episode
from harness.text import shorten, template_engine

WIDTH = 1000
LEFT = 96
RIGHT = 24
TOP = 40
BAND = 18
HEAD = 30
ROW = 40
BAR = 14

_LETTER = 6.4
"""The approximate width of a letter."""


class Shade(Struct, frozen=True, kw_only=True):
    """The band of a fault, whose label has a row of its own."""

    x: float
    width: float
    y: float
    label: str
    label_x: float
    anchor: str


class Interval(Struct, frozen=True, kw_only=True):
    """The bar of an operation, which may extend beyond the picture. Its text starts or ends at `text_x`."""

    x: float
    y: float
    width: float
    kind: str
    text: str
    text_x: float
    anchor: str
    title: str
    place: int | None
    open_left: bool
    open_right: bool


class Lane(Struct, frozen=True, kw_only=True):
    """The rows of one process."""

    y: float
    height: float
    label: str


class Tick(Struct, frozen=True, kw_only=True):
    """A time on the axis. `label_x` is the centre of its label."""

    x: float
    label: str
    label_x: float


def pictures(windows: Sequence[Any], episodes: Sequence[Episode] = ()) -> Iterator[tuple[str, str]]:
    """Yield an SVG for each window, with no clause; raises msgspec.ValidationError for a malformed window."""
    for each in windows:
        yield "", svg(msgspec.convert(each, Window), episodes)


def svg(window: Window, episodes: Iterable[Episode] = ()) -> str:
    """Return the picture of a window, with faults as bands behind it."""
    template = template_engine("checkers.linearizability").get_template("window.svg")
    return template.render(
        picture=WindowPicture(window, episodes), width=WIDTH, left=LEFT, right=WIDTH - RIGHT, bar=BAR
    )


class WindowPicture:
    """All shapes of a window, in a box of `WIDTH` by `height`."""

    def __init__(self, window: Window, episodes: Iterable[Episode] = ()) -> None:
        axis = _Axis(window)
        shown_faults = sorted(filter(axis.shows, episodes), key=lambda episode: episode.from_ns)
        self.shades = [_shade(episode, row, axis) for row, episode in enumerate(shown_faults)]
        self.top = TOP + BAND * len(self.shades)
        self.lanes, self.intervals, self.bottom = _lanes(window, axis, self.top + HEAD)
        self.height, self.ticks = self.bottom + 44, list(axis.ticks())
        named = "" if window.key is None else f" {shown(window.key)}"
        self.title = f"{window.model}{named}: no order of these operations is possible"
        held = "any state" if window.any_state else f"holds {either(window.entry_texts)}"
        self.entry_x = axis.x(axis.start_ns if window.from_ns is None else window.from_ns)
        self.entry = _fitting(f"entry: {held}", WIDTH - RIGHT - self.entry_x)
        stuck = next(each for each in window.operations if each.id == window.stuck)
        self.stuck, self.stuck_x = f"stuck: {stuck.text} must have happened", axis.x(window.until_ns)


def _fitting(text: str, width: float) -> str:
    """Shorten a text to a width."""
    return shorten(text, int(width / _LETTER))


class _Axis:
    """Maps nanoseconds to a coordinate. It spans a window plus a margin."""

    def __init__(self, window: Window) -> None:
        start_ns = min(each.call_ns for each in window.required)
        if window.from_ns is not None:
            start_ns = min(start_ns, window.from_ns)
        margin = max(1, (window.until_ns - start_ns) // 12)
        self.start_ns, self.end_ns = start_ns - margin, window.until_ns + margin

    def x(self, at_ns: float) -> float:
        share = (at_ns - self.start_ns) / (self.end_ns - self.start_ns)
        return round(LEFT + min(1.0, max(0.0, share)) * (WIDTH - LEFT - RIGHT), 2)

    def shows(self, fault: Episode) -> bool:
        return fault.from_ns <= self.end_ns and (fault.until_ns is None or fault.until_ns >= self.start_ns)

    def ticks(self) -> Iterator[Tick]:
        """Yield ticks whose labels end within the picture."""
        span = self.end_ns - self.start_ns
        power = 10.0 ** math.floor(math.log10(span / 8))
        step = next(factor * power for factor in (1, 2, 5, 10) if span / (factor * power) <= 8)
        # Prefer "0.1 s" to "100 ms".
        unit, name = next((unit, name) for unit, name in _UNITS if step * 10 >= unit or unit == 1)
        for number in range(math.ceil(self.start_ns / step), math.floor(self.end_ns / step) + 1):
            x, label = self.x(number * step), f"{number * step / unit:,.10g} {name}"
            yield Tick(x=x, label=label, label_x=round(min(x, WIDTH - 4 - len(label) * _LETTER / 2), 2))


_UNITS = ((1e9, "s"), (1e6, "ms"), (1e3, "µs"), (1, "ns"))


def _shade(fault: Episode, row: int, axis: _Axis) -> Shade:
    label = " ".join(filter(None, (fault.fault, fault.detail, ", ".join(fault.aimed_at))))
    x, end = axis.x(fault.from_ns), axis.x(axis.end_ns if fault.until_ns is None else fault.until_ns)
    fits = x + len(label) * _LETTER + 8 < WIDTH
    label_x, anchor = (x + 5, "start") if fits else (end - 5, "end")
    width, y = round(max(2.0, end - x), 2), TOP + BAND * row - 12
    return Shade(x=x, width=width, y=y, label=label, label_x=label_x, anchor=anchor)


def _lanes(window: Window, axis: _Axis, top: float) -> tuple[tuple[Lane, ...], tuple[Interval, ...], float]:
    """Return a lane for each process, with as many rows as its labels need."""
    lanes: list[Lane] = []
    intervals: list[Interval] = []
    for process in sorted({each.process for each in window.operations}):
        free: list[float] = []
        for each in window.operations:
            if each.process == process:
                drawn = _interval(window, each, axis)
                begin, end = _reach(drawn)
                row = next((index for index, until in enumerate(free) if until <= begin), len(free))
                free[row : row + 1] = [end + 4]
                intervals.append(replace(drawn, y=top + ROW * row + 20))
        lanes.append(Lane(y=top, height=ROW * len(free), label=f"process {process}"))
        top += ROW * len(free)
    return tuple(lanes), tuple(intervals), top


def _interval(window: Window, each: WindowOperation, axis: _Axis) -> Interval:
    """Return the bar of an operation, with the text on the side that has more room. The caller sets `y`."""
    x = axis.x(each.call_ns)
    width = round(max(3.0, axis.x(axis.end_ns if each.return_ns is None else each.return_ns) - x), 2)
    kind = "stuck" if each.id == window.stuck else str(each.role)
    text = f"✘ {each.text}" if kind == "stuck" else each.text
    text_x, room = x + (2 if each.place is None else 18), WIDTH - x - 20
    to_left = len(text) * _LETTER > room and x + width - LEFT > room
    return Interval(
        x=x,
        y=0,
        width=width,
        kind=kind,
        text=_fitting(text, x + width - LEFT if to_left else room),
        text_x=x + width if to_left else text_x,
        anchor="end" if to_left else "start",
        title=f"operation {each.id}: {each.story or 'the violation stands with or without it'}",
        place=each.place,
        open_left=each.call_ns < axis.start_ns,
        open_right=each.return_ns is None or each.return_ns > axis.end_ns,
    )


def _reach(each: Interval) -> tuple[float, float]:
    """Return the left and right end of a bar together with its text."""
    long = len(each.text) * _LETTER
    if each.anchor == "end":
        return min(each.x, each.text_x - long), each.x + each.width
    return each.x, max(each.x + each.width, each.text_x + long + 8)
