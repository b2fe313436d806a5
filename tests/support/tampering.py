"""Hypothesis strategies that corrupt valid files by editing their text or their values."""

import copy
import json
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from hypothesis import strategies as st

TOKENS = (
    b"", b"\n", b'"', b"{", b"}", b"[", b"]", b"(", b")", b",", b":", b"#", b"\\", b" ", b"\t", b"\x00", b"\xff",
    b"\x1b[2J", b"\xed\xa0\x80", b"\xe2\x80\xae", b"null", b"true", b"NaN", b"-0", b"1e999", b"9" * 30,
    b"7" * 5000, b"-1", b"\\ud800", b'""', b"[]", b"{}", b"[" * 3000,
    b'{"a":' * 2000, b"&a", b"*a", b"!!", b"|", b"- ",
)  # fmt: skip
"""What is put into a text."""

ODD = (
    None, True, False, 0, -1, 1, 2**31, 2**63, 2**64, 2**200, -(2**70), 0.5, -0.0, 1e308, float("inf"),
    float("nan"), "", "x", "n1", "\x1b[2J", "\u202e", "\x00", "9" * 30, "a" * 70_000, [], {}, [[]], [None],
    [[None]], {"": None}, {"id": 1}, [1, 2, 3], ["append", "x", 1], [["r", 1, None]], [["append", 1, 1]],
)  # fmt: skip
"""What takes the place of a value."""

_PLACES = st.integers(0, 2**24)

Json = Any


def texts(goods: Sequence[bytes]) -> st.SearchStrategy[bytes]:
    """Return texts with a few edits: something cut out, and something put in."""
    edits = st.lists(st.tuples(_PLACES, st.integers(0, 40), st.sampled_from(TOKENS)), min_size=1, max_size=4)
    return st.builds(_edited, st.sampled_from(goods), edits)


def _edited(text: bytes, edits: list[tuple[int, int, bytes]]) -> bytes:
    for place, length, token in edits:
        at = place % (len(text) + 1)
        text = text[:at] + token + text[at + length :]
    return text


def values(goods: Sequence[Json]) -> st.SearchStrategy[Json]:
    """Return JSON values of which some parts are odd, missing, or those of another place."""
    changes = st.one_of(st.sampled_from(ODD).map(_put), st.just(_drop), _PLACES.map(_moved))
    edits = st.lists(st.tuples(_PLACES, changes), min_size=1, max_size=3)
    return st.builds(_changed, st.sampled_from(goods), edits)


def lines(goods: Sequence[bytes]) -> st.SearchStrategy[bytes]:
    """Return files of JSON lines with such values in them."""
    return values([[json.loads(line) for line in good.splitlines()] for good in goods]).map(_joined)


def _joined(documents: Json) -> bytes:
    several = documents if isinstance(documents, list) else [documents]
    return b"".join(json.dumps(each).encode() + b"\n" for each in several)


_Change = Callable[[Any, Any, Json], None]


def _put(odd: Json) -> _Change:
    def change(holder: Any, key: Any, _: Json) -> None:
        holder[key] = copy.deepcopy(odd)

    return change


def _drop(holder: Any, key: Any, _: Json) -> None:
    del holder[key]


def _moved(place: int) -> _Change:
    def change(holder: Any, key: Any, whole: Json) -> None:
        places = list(_places(whole))
        other, name = places[place % len(places)]
        holder[key] = copy.deepcopy(other[name])

    return change


def _changed(good: Json, edits: list[tuple[int, _Change]]) -> Json:
    whole = [copy.deepcopy(good)]
    for place, change in edits:
        places = list(_places(whole))
        if not places:
            break
        holder, key = places[place % len(places)]
        change(holder, key, whole)
    return whole[0] if whole else None


def _places(value: Json) -> Iterator[tuple[Any, Any]]:
    """Yield where each value is: what holds it, and its key or index there."""
    for key in (
        list(value) if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    ):
        yield value, key
        yield from _places(value[key])
