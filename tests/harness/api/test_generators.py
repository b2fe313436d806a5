from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.api.generator import (
    BLOCKED,
    CATCH_UP_NS,
    Context,
    Source,
    Wait,
    by_turns,
    lift,
    rate,
    time_limit,
)
from harness.history.operation import Invocation
from harness.randomness import Draws
from tests.support.workers_in_virtual_time import Done, drive

A, B, C = (Invocation(f=name) for name in "abc")
SECOND = 1_000_000_000
MS = 1_000_000


def context(worker: int = 0, *, now_ns: int = 0, busy: int = 0) -> Context:
    return Context(now_ns=now_ns, worker=worker, process=worker, busy=busy)


def always_a(_: Context) -> Invocation:
    return A


leaves = st.sampled_from([A, B, C, None, [A, B], [A, [B, C]], always_a])


def extend(children: st.SearchStrategy[Source]) -> st.SearchStrategy[Source]:
    span = st.integers(1, 200)
    return st.one_of(
        st.lists(children, max_size=3),
        st.builds(time_limit, children, span),
        st.builds(by_turns, children, st.integers(0, 200)),
        st.builds(rate, children, st.sampled_from([0, 1e8, 1e9])),
    )


sources = st.recursive(leaves, extend, max_leaves=12)


def lengths(_: Done, draws: Draws) -> int:
    return 1 + draws.below(30)


@given(sources, st.integers(0, 100))
def test_any_combination_is_pure_repeatable_and_never_stuck(source: Source, seed: int) -> None:
    # drive asks everything twice, and raises when all workers are blocked with nobody to free them
    first = drive(source, latency_ns=lengths, seed=seed, most=300)
    assert first == drive(source, latency_ns=lengths, seed=seed, most=300)


@given(sources, st.integers(0, 500), st.integers(0, 100))
def test_no_operation_starts_after_the_time_limit(source: Source, span_ns: int, seed: int) -> None:
    done = drive(time_limit(source, span_ns), latency_ns=lengths, seed=seed, most=300)
    assert all(op.start_ns < span_ns for op in done)


@pytest.mark.slow
@given(st.integers(1, 40), st.floats(1.0, 5000.0))
def test_the_rate_is_kept_with_any_number_of_workers(workers: int, per_second: float) -> None:
    done = drive(rate(always_a, per_second), workers=workers, stop_ns=SECOND, latency_ns=10, most=10**6)
    assert abs(len(done) - per_second) <= 2
    gaps = [later.start_ns - earlier.start_ns for earlier, later in pairwise(done)]
    assert all(abs(gap - SECOND / per_second) <= 12 for gap in gaps)


def test_the_rate_does_not_burst_after_a_stall() -> None:
    def stuck_at_first(op: Done, _: Draws) -> int:
        return SECOND - op.start_ns if op.start_ns < 20 * MS else 10

    done = drive(rate(always_a, 1000), workers=4, stop_ns=2 * SECOND, most=10**6, latency_ns=stuck_at_first)
    burst = [op for op in done if SECOND <= op.start_ns < SECOND + 10 * MS]
    assert len(burst) <= CATCH_UP_NS / MS + 4 + 10
    assert abs(len([op for op in done if op.start_ns >= SECOND + 10 * MS]) - 990) <= 2


def test_the_rate_keeps_its_slot_while_the_source_is_blocked() -> None:
    paced = rate([A, lambda asking: BLOCKED if asking.busy else B], 10)
    _, paced = paced.next(context(0))
    step, paced = paced.next(context(1))
    assert step == Wait(100 * MS)
    step, paced = paced.next(context(1, now_ns=100 * MS, busy=1))
    assert step == BLOCKED
    assert paced.next(context(1, now_ns=150 * MS))[0] == B


def test_rate_zero_means_unlimited_and_a_negative_rate_is_refused() -> None:
    assert rate(lift(A), 0) == lift(A)
    with pytest.raises(ValueError, match="negative"):
        rate(A, -1)


def test_by_turns_pauses_the_source_in_every_second_period() -> None:
    source = by_turns(rate(always_a, 1000), 100 * MS)
    done = drive(source, workers=3, stop_ns=SECOND - 1, most=10**6, latency_ns=10)
    assert {op.start_ns // (100 * MS) for op in done} == {0, 2, 4, 6, 8}
    caught_up = 4 * (CATCH_UP_NS / MS + 4)
    assert 500 <= len(done) <= 500 + caught_up
    assert by_turns(A, 0) == lift(A)
