"""Zones against the search, on many small histories with unique values."""

from unittest import mock

import numpy as np
import pytest
from brute_orders import Op, explains, linearizable
from effort import size
from hypothesis import given
from hypothesis import strategies as st
from small_histories import calls_of, chained, unique

from checkers.linearizability import CallTable, engine, repair, zones
from checkers.linearizability.budget import Budget
from checkers.linearizability.columns import NEVER
from checkers.linearizability.model import UNKNOWN, Call
from checkers.linearizability.models import MODELS
from harness.verdict import Verdict

HISTORIES = size(600, 6000)
MODEL = MODELS["cas-register"]


def repaired_order(calls: CallTable, places: zones.Places) -> list[int] | None:
    """Return the order that the places stand for after their repair, or None if the repair fails."""
    blocks = repair._Neighbourhood(calls, places)
    with mock.patch.object(repair, "_Neighbourhood", lambda *_: blocks):
        if not repair.repair(calls, places, Budget()):
            return None
    at = {int(row): (places.place[i], not places.writes[i]) for i, row in enumerate(places.rows)}
    for place, rows in blocks._rows.items():
        at |= {row: (place, row != blocks._writer.get(place)) for row in rows}
    return sorted(at, key=lambda row: (at[row], calls.call_ns[row]))


def agree(ops: tuple[Op, ...], *, expected: bool) -> Verdict:
    """Assert that the zones say what is expected, or nothing, and prove it."""
    calls = calls_of(ops)
    ruled = zones.rule(calls)
    if ruled.places is not None and (order := repaired_order(calls, ruled.places)) is not None:
        assert expected and explains(MODEL, ops, order), ops
    if ruled.suspects:
        assert not expected, ops
        suspects = calls.take(np.array(ruled.suspects, dtype=np.intp))
        assert engine.answer(MODEL, suspects, suspects.return_ns, Budget()).order is None, ops
        return Verdict.VIOLATED
    return Verdict.HOLDS if ruled.places and not len(ruled.places.unplaced) else Verdict.INCONCLUSIVE


def test_zones_and_search_agree() -> None:
    counts = dict.fromkeys(Verdict, 0)
    for seed in range(HISTORIES):
        ops = unique(seed)
        calls = calls_of(ops)
        found = engine.answer(MODEL, calls, calls.return_ns, Budget())
        counts[agree(ops, expected=found.order is not None)] += 1
    assert counts[Verdict.VIOLATED] > HISTORIES / 30
    assert counts[Verdict.INCONCLUSIVE] < HISTORIES / 30


def test_zones_and_brute_force_agree() -> None:
    for seed in range(300):
        ops = unique(seed, most=7)
        agree(ops, expected=linearizable(MODEL, ops))


@st.composite
def histories(draw: st.DrawFn) -> tuple[Op, ...]:
    ops = []
    for number in range(1, draw(st.integers(1, 6)) + 1):
        f = draw(st.sampled_from(("read", "write", "cas")))
        seen = draw(st.sampled_from((None, 1, 2, 3, 4, 5, 6)))
        args = {"read": (), "write": (number,), "cas": (seen, number)}[f]
        result = {"read": seen, "write": None, "cas": draw(st.booleans())}[f]
        call_ns = draw(st.integers(0, 6))
        return_ns = draw(st.one_of(st.just(NEVER), st.integers(call_ns, 8)))
        answered = UNKNOWN if return_ns == NEVER else result
        ops.append(Op(call=Call(f=f, args=args, result=answered), call_ns=call_ns, return_ns=return_ns))
    return tuple(ops)


@given(histories())
def test_zones_match_brute_force_on_generated_histories(ops: tuple[Op, ...]) -> None:
    agree(ops, expected=linearizable(MODEL, ops))


@pytest.mark.parametrize("widths", [(0, 1), (0, 1, 2, 3), repair.WIDTHS])
def test_block_repair_gives_right_verdicts_on_chained_histories(
    widths: tuple[int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repair, "WIDTHS", widths)
    repaired = 0
    for seed in range(200):
        ops = chained(seed)
        calls = calls_of(ops)
        places = zones.rule(calls).places
        assert places is not None, "the history is sound"
        if len(places.unplaced) and repair.repair(calls, places, Budget()):
            repaired += 1
            agree(ops, expected=True)
    assert repaired > 20


def test_values_written_twice_are_left_to_the_search() -> None:
    write = Op(call=Call(f="write", args=(1,)), call_ns=0, return_ns=1)
    assert zones.rule(calls_of((write, write))) == zones.Zones()
