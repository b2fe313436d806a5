"""All levels, each also with the orders of time, on histories of up to four transactions and eight operations.

What is said to be impossible is tried: all orders of versions and of commits. Here nothing guides what is read, so
that most of it is wrong in one way or another.
"""

import random
from collections import Counter

import pytest
from effort import size
from isolation_definitions import atomically_read, holds, serializable, snapshot_isolated
from small_transactions import columns, t

from checkers.transactions import MODELS, check
from checkers.transactions.anomalies import TimeOrder
from checkers.transactions.models import model
from harness.history.operation import Outcome

pytestmark = pytest.mark.slow

OK, FAIL, INFO = Outcome.OK, Outcome.FAIL, Outcome.INFO
SEEDS = size(300, 600)
LEVELS = (
    "read-committed", "read-atomic", "cursor-stability", "consistent-view", "repeatable-read",
    "snapshot-isolation", "serializable",
)  # fmt: skip
FORGOTTEN = {"G1b", "internal", "unrepeatable-read"}
"""What is wrong with one transaction alone, of which Adya's graphs of registers say nothing."""

HARD = ("read-committed", "cursor-stability")
"""Levels of which more is missed: see docs/explanation/limits.md."""


def draw_transactions(seed, *, lists):
    """Return transactions of two clients; reads show any values of their keys, or what they had to."""
    draws = random.Random(seed)
    planned, values, left = [], {"x": [], "y": []}, 8
    for place in range(count := draws.randint(2, 4)):
        ops = []
        for _ in range(min(draws.choice((1, 2, 2, 3)), left - (count - 1 - place))):
            f, key = draws.choice("rw"), draws.choice("xy")
            left -= 1
            if f == "w":
                values[key].append(len(values[key]) + 1)
            ops.append((f, key, values[key][-1] if f == "w" else None))
        planned.append(ops)
    orders = {key: draws.choice((those, draws.sample(those, len(those)))) for key, those in values.items()}
    free, now, txns = Counter(), 0, []
    for id, ops in enumerate(planned):
        outcome = draws.choice((*[OK] * 8, INFO, FAIL))
        micro, mine = [], {"x": [], "y": []}
        for f, key, value in ops:
            if f == "w":
                mine[key].append(value)
                micro.append(("append" if lists else "w", key, value))
                continue
            own = [written for g, name, written in ops if g == "w" and name == key]
            if lists:
                shown = orders[key][: draws.randint(0, len(orders[key]))]
                shown = [each for each in shown if each not in own] + mine[key]
            else:
                shown = draws.choice((None, *values[key]))
                shown = mine[key][-1] if mine[key] and draws.random() < 0.9 else shown
            micro.append(("r", key, shown if outcome is OK else None))
        process = draws.randrange(2)
        call = max(free[process], now - draws.randrange(4))
        back = call + draws.randint(1, 4)
        free[process], now = back + (outcome is INFO), back - draws.randrange(3)
        txns.append(t(id, *micro, process=process, call=call, back=back, outcome=outcome))
    return txns


def possible(txns, level, order, *, lists):
    by_trying = {
        "serializable": serializable, "snapshot-isolation": snapshot_isolated, "read-atomic": atomically_read,
    }  # fmt: skip
    if level in by_trying:
        return by_trying[level](txns, order, lists=lists)
    return holds(txns, level, order, lists=lists)


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_no_possible_level_is_ruled_out_and_few_impossible_ones_are_missed(lists):
    found, missed = Counter(), Counter()
    for seed in range(SEEDS):
        txns = draw_transactions(seed, lists=lists)
        result = check(columns(txns), "list-append" if lists else "rw-register")
        ruled = {*result.violated, *result.also_violated}
        for level in LEVELS:
            for order in TimeOrder:
                name = model(level, order)
                if possible(txns, level, str(order), lists=lists):
                    forgotten = not lists and FORGOTTEN & set(result.anomalies)
                    assert name not in ruled or forgotten, (seed, name, result)
                elif name in ruled:
                    found[level] += 1
                else:
                    missed[level] += 1
    for level in LEVELS:
        assert found[level] > SEEDS // 4, found
        assert missed[level] <= found[level] * (0.2 if level in HARD else 0.05), missed


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_values_that_are_written_twice_cause_no_false_accusation(lists):
    """Transactions that took effect one after the other, with few values, failures and unknown outcomes."""
    verdicts = Counter()
    for seed in range(5 * SEEDS):
        draws = random.Random(seed)
        state, txns, few = {"x": [], "y": []}, [], draws.choice((1, 2, 3, 9))
        for id in range(draws.randint(2, 6)):
            outcome = draws.choice((*[OK] * 4, INFO, FAIL))
            after, micro = {key: list(held) for key, held in state.items()}, []
            for _ in range(draws.randint(1, 3)):
                key = draws.choice("xy")
                if draws.random() < 0.5:
                    after[key].append(draws.randrange(few))
                    micro.append(("append" if lists else "w", key, after[key][-1]))
                else:
                    shown = list(after[key]) if lists else (after[key] or [None])[-1]
                    micro.append(("r", key, shown if outcome is OK else None))
            if outcome is OK or (outcome is INFO and draws.random() < 0.5):
                state = after
            txns.append(t(id, *micro, call=10 * id, back=10 * id + 5, outcome=outcome))
        result = check(columns(txns), "list-append" if lists else "rw-register")
        assert result.found == () and result.may_hold == (MODELS[-1],), (seed, result)
        verdicts[str(result.verdict)] += 1
    assert min(verdicts[each] for each in ("holds", "inconclusive")) > SEEDS, verdicts
