"""The compiled search, depth first, against all orders of small histories and against the search in Python."""

from typing import Any

import numpy as np
import pytest
from breadth_first import swept
from brute_orders import Op, explains, linearizable
from effort import size
from msgspec.structs import replace
from small_histories import calls_of, history

from checkers.linearizability import MODELS, UNKNOWN, Call, CallsBuilder, Model, engine
from checkers.linearizability.budget import Budget, OverBudget
from checkers.linearizability.columns import NEVER
from checkers.linearizability.composed import TOGETHER, Composed
from checkers.linearizability.instructions import code
from checkers.linearizability.model import PROBE, FromState
from checkers.linearizability.problem import events_of

pytestmark = pytest.mark.needs("C extensions")

HISTORIES = size(80, 400)


def excuse_some(ops: tuple[Op, ...], seed: int) -> tuple[Op, ...]:
    """Return a history in which some operations need not have happened."""
    return tuple(replace(op, excused=(seed + number) % 3 == 0) for number, op in enumerate(ops))


@pytest.mark.parametrize("eager", [True, False])
@pytest.mark.parametrize("some_excused", [False, True])
@pytest.mark.parametrize("name", MODELS)
def test_depth_first_verdicts_match_brute_force(name: str, some_excused: bool, eager: bool) -> None:
    from checkers.linearizability import depth

    model, encoded = MODELS[name], 0
    for seed in range(HISTORIES):
        ops = history(name, seed)
        ops = excuse_some(ops, seed) if some_excused else ops
        calls = calls_of(ops)
        what = code(model, calls)
        if what is None or what.partial:
            continue
        encoded += 1
        let_off = np.array([op.excused for op in ops])
        events = events_of(calls.call_ns, calls.return_ns)
        found = depth.dive(what, events, let_off, Budget(), eager=eager)
        assert (found.order is not None) is linearizable(model, ops), (seed, ops)
        if found.order is not None:
            left = set(found.order.tolist())
            sure = [
                op if i in left or not op.excused else replace(op, return_ns=NEVER)
                for i, op in enumerate(ops)
            ]
            assert explains(model, tuple(sure), found.order.tolist()), (seed, ops)
            continue
        slow = swept(model, calls, events, let_off)
        assert depth.answer(what, events, let_off, Budget()).stuck == slow.stuck, (seed, ops)
    assert encoded > HISTORIES / 2


@pytest.mark.parametrize("name", MODELS)
def test_both_searches_find_the_same_states_before_an_instant(name: str) -> None:
    model, compared = MODELS[name], 0
    for seed in range(HISTORIES):
        ops = (*history(name, seed, most=5), Op(call=Call(f=PROBE), call_ns=9, return_ns=9))
        ops = tuple(
            op if op.return_ns <= 9 else replace(op, return_ns=NEVER) for op in ops if op.call_ns <= 9
        )
        calls = calls_of(ops)
        probed = FromState(model, model.init())
        what = code(probed, calls)
        if what is None or what.partial or not linearizable(model, ops[:-1]):
            continue
        compared += 1
        found = engine.answer(probed, calls, calls.return_ns, Budget(), ends=1000)
        events, nobody = events_of(calls.call_ns, calls.return_ns), np.zeros(len(calls), dtype=np.bool_)
        slow = swept(probed, calls, events, nobody)
        assert set(found.states) == set(slow.states), (seed, ops)
    assert compared > 20


def test_the_search_can_start_from_a_given_state() -> None:
    builder = CallsBuilder()
    builder.add(id=0, f="read", result=(1, 2, 3), call_ns=0, return_ns=1)
    builder.add(id=1, f="append", args=(3,), result=None, call_ns=0, return_ns=1)
    calls = builder.build()
    for state, holds in (((1, 2), True), ((2, 1), False), ((), False)):
        found = engine.answer(FromState(MODELS["list-append"], state), calls, calls.return_ns, Budget())
        assert (found.order is not None) is holds


@pytest.mark.parametrize(
    "model,call",
    [
        (MODELS["counter"], Call(f="add", args=(0.5,))),
        (MODELS["counter"], Call(f="add", args=(2**80,))),
        (MODELS["fifo-queue"], Call(f="enqueue", args=(None,))),
        (type("Mine", (type(MODELS["counter"]),), {})(), Call(f="read", result=0)),
    ],
)
def test_calls_that_cannot_be_encoded_are_left_to_the_python_search(model: Model, call: Call) -> None:
    assert code(model, calls_of((Op(call=call, call_ns=0, return_ns=1),))) is None


def test_the_parts_of_a_transaction_take_effect_atomically() -> None:
    def verdict(seen: tuple[int, ...]) -> bool:
        parts = ((("append", (1,)), ("read", ()), ("append", (2,))),)
        both = Call(f=TOGETHER, args=parts, result=(None, (1,), None))
        ops = (
            Op(call=both, call_ns=0, return_ns=9),
            Op(call=Call(f="read", result=seen), call_ns=0, return_ns=9),
        )
        calls = calls_of(ops)
        assert code(Composed(MODELS["list-append"]), calls) is not None
        return (
            engine.brief(Composed(MODELS["list-append"]), calls, calls.return_ns, Budget()).order is not None
        )

    assert [verdict(seen) for seen in ((), (1, 2), (1,))] == [True, True, False]


def test_the_depth_first_search_stops_at_its_limits() -> None:
    """Of 24 numbers that are added at the same time there are 2^24 sums, and none is that of the read."""
    from checkers.linearizability import depth

    adds = [Op(call=Call(f="add", args=(2**each,)), call_ns=0, return_ns=9) for each in range(24)]
    calls = calls_of((*adds, Op(call=Call(f="read", result=-1), call_ns=0, return_ns=9)))
    what = code(MODELS["counter"], calls)
    assert what is not None
    events, nobody = events_of(calls.call_ns, calls.return_ns), np.zeros(len(calls), dtype=np.bool_)
    with pytest.raises(OverBudget, match="0 s"):
        depth.dive(what, events, nobody, Budget(time_limit_s=0))
    with pytest.raises(OverBudget, match="1 MB"):
        depth.dive(what, events, nobody, Budget(memory_limit_mb=1))
    stopped = Budget()
    stopped.stop[0] = 1
    with pytest.raises(OverBudget, match="stopped"):
        depth.dive(what, events, nobody, stopped)
    assert depth.dive(what, events, nobody, Budget(), most=100_000).incomplete


def test_columns_that_do_not_fit_are_refused() -> None:
    from checkers.linearizability import depth

    calls = calls_of(history("set", 2))
    what = code(MODELS["set"], calls)
    assert what is not None
    events, nobody = events_of(calls.call_ns, calls.return_ns), np.zeros(len(calls), dtype=np.bool_)
    beyond = what.instructions.copy()
    beyond[:, 1] = 10**6
    for wrong in (
        replace(what, call=what.call + np.int32(10**6)),
        replace(what, instructions=beyond),
        replace(what, begun=10**6),
        replace(what, source=np.zeros_like(what.source)),
        replace(what, first=what.first[::-1].copy()),
    ):
        with pytest.raises(ValueError, match="do not fit"):
            depth.dive(wrong, events, nobody, Budget())


def test_unknown_dequeues_of_an_unordered_queue_fall_back_to_the_full_search() -> None:
    unknown = Op(call=Call(f="dequeue", result=UNKNOWN), call_ns=2, return_ns=NEVER)
    put = Op(call=Call(f="enqueue", args=(1,)), call_ns=0, return_ns=1)
    empty = Op(call=Call(f="dequeue", result=None), call_ns=3, return_ns=4)
    calls, model = calls_of((put, unknown, empty)), MODELS["unordered-queue"]
    assert engine.brief(model, calls, calls.return_ns, Budget()).incomplete
    assert engine.answer(model, calls, calls.return_ns, Budget()).order is not None


def ops_of(*rows: tuple[str, tuple[Any, ...], Any, int, int]) -> tuple[Op, ...]:
    return tuple(
        Op(call=Call(f=f, args=args, result=result), call_ns=call_ns, return_ns=return_ns)
        for f, args, result, call_ns, return_ns in rows
    )


def steps_of(name: str, ops: tuple[Op, ...], *, holds: bool) -> int:
    """Return how many steps it takes to find whether there is an order, where what may wait does."""
    from checkers.linearizability import depth

    calls = calls_of(ops)
    what = code(MODELS[name], calls)
    assert what is not None
    events, nobody = events_of(calls.call_ns, calls.return_ns), np.zeros(len(calls), dtype=np.bool_)
    found = depth.dive(what, events, nobody, Budget(), eager=False, most=10_000)
    assert not found.incomplete
    assert (found.order is not None) is holds
    return found.steps


def test_the_search_skips_unknown_operations_that_cannot_explain_a_read() -> None:
    """Any of 2^40 subsets may have been added; none of them takes the element away that the read lacks."""
    unknown = [("add", (each,), UNKNOWN, 0, NEVER) for each in range(40)]
    ops = ops_of(*unknown, ("add", (99,), None, 1, 2), ("read", (), (), 3, 4))
    assert steps_of("set", ops, holds=False) < 100


def test_the_search_ends_early_if_a_counter_cannot_reach_the_value_read() -> None:
    unknown = [("add", (2**each,), UNKNOWN, 0, NEVER) for each in range(40)]
    assert steps_of("counter", ops_of(*unknown, ("read", (), -1, 3, 4)), holds=False) < 100


def test_the_search_does_not_try_appends_before_a_put_that_precedes_them() -> None:
    """All is called at once, the second text last: the first takes nothing that is only seen in the second."""
    parts = [f"<{each}>" for each in range(30)]
    appends = [("append", (each,), None, 1, 90) for each in parts]
    ops = ops_of(
        ("put", ("a",), None, 0, 0),
        *appends,
        ("put", ("b",), None, 2, 90),
        ("get", (), "b" + "".join(reversed(parts)), 91, 92),
    )
    assert steps_of("kv-append", ops, holds=True) < 2_000


def test_a_read_of_a_text_that_nobody_wrote_fails_without_a_search_step() -> None:
    appends = [("append", (f"<{each}>",), None, 1, 90) for each in range(30)]
    assert steps_of("kv-append", ops_of(*appends, ("get", (), "c<1>", 91, 92)), holds=False) == 0


def test_the_search_defers_writes_until_a_read_needs_them() -> None:
    """In the order of their calls the writes would all be spent before the reads that need them were called."""
    writes = [("write", (each % 5,), None, 0, 10_000) for each in range(200)]
    reads = [("read", (), each % 5, 10 * each + 1, 10 * each + 2) for each in range(150)]
    assert steps_of("register", ops_of(*writes, *reads), holds=True) < 10_000_000
