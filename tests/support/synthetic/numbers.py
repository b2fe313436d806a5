"""Generates histories of unique identifiers, counters and banks."""

import numpy as np
from numpy.typing import ArrayLike

from harness.history.columns.values import NONE, Ints, Kind, Mask
from harness.history.history import FAIL, OK, History
from synthetic.draft import Draft, HistorySpec

ACCOUNTS = 8
BALANCE = 10
"""The initial balance of each account."""


def unique_ids(spec: HistorySpec) -> History:
    """Generate operations that each receive the next identifier."""
    draft = Draft(spec)
    ids = np.empty(len(draft), np.int64)
    ids[draft.by_effect()] = np.arange(len(draft))
    if spec.anomaly is not None:
        acknowledged = np.flatnonzero(draft.outcome == OK)
        first = draft.pick(acknowledged, "identifier")
        ids[draft.pick(acknowledged[acknowledged != first], "second identifier")] = ids[first]
    return draft.finish(("generate",), f=0, args=0, arity=0, value=draft.integers(ids))


def counter(spec: HistorySpec) -> History:
    """Generate reads and changes of one counter. A tenth of the changes are decrements."""
    draft = Draft(spec)
    random, count, order = draft.random, len(draft), draft.by_effect()
    is_read = random.random(count) < 0.5
    delta = random.integers(1, 6, count)
    delta = np.where(random.random(count) < 0.1, -delta, delta)
    total = np.empty(count, np.int64)
    total[order] = np.cumsum(np.where(is_read | ~draft.applied, 0, delta)[order])
    if spec.anomaly is not None:
        read = draft.pick(np.flatnonzero(is_read & (draft.outcome == OK)), "read")
        total[read] = np.maximum(delta, 0).sum() + 1  # more than all increments together
    args, value = draft.integers(delta), np.where(is_read, draft.integers(total), NONE)
    return draft.finish(("add", "read"), f=is_read, args=args, arity=~is_read, value=value)


def bank(spec: HistorySpec) -> History:
    """Generate transfers and reads of all balances. A transfer that would overdraw an account fails."""
    draft = Draft(spec)
    random, count = draft.random, len(draft)
    is_read = random.random(count) < 0.5
    source = random.integers(0, ACCOUNTS, count)
    target = (source + random.integers(1, ACCOUNTS, count)) % ACCOUNTS
    amount = random.integers(1, 6, count)
    balances = _transfer(draft, is_read, source, target, amount)
    if spec.anomaly is not None:
        wrong = balances[draft.pick(np.flatnonzero(draft.outcome[is_read] == OK), "read")]
        if spec.anomaly == "wrong-total":
            wrong[0] -= 1
        else:
            wrong[0], wrong[1] = -1, wrong[0] + wrong[1] + 1
    fields: list[tuple[ArrayLike, ...]] = []
    for name, column in (("from", source), ("to", target), ("amount", amount)):
        fields += [(Kind.TEXT, draft.cells.text(name)), (Kind.INT, column)]
    args, value = draft.containers(Kind.MAP, *fields), np.full(count, NONE)
    accounts = [(Kind.INT, member) for pair in enumerate(balances.T) for member in pair]
    value[is_read] = draft.containers(Kind.MAP, *accounts)
    return draft.finish(("transfer", "read"), f=is_read, args=args, arity=~is_read, value=value)


def _transfer(draft: Draft, is_read: Mask, source: Ints, target: Ints, amount: Ints) -> Ints:
    """Run the transfers, mark overdrafts as failed, and return a row of balances for each read."""
    order = draft.by_effect()
    rows = order[~is_read[order] & draft.applied[order]]
    source, target, amount = source[rows], target[rows], amount[rows]
    balances = [BALANCE] * ACCOUNTS
    transfers = zip(source.tolist(), target.tolist(), amount.tolist(), strict=True)
    for index, (payer, payee, money) in enumerate(transfers):
        if balances[payer] < money:
            amount[index] = 0
        else:
            balances[payer] -= money
            balances[payee] += money
    draft.outcome[rows[(amount == 0) & (draft.outcome[rows] == OK)]] = FAIL
    changes, step = np.zeros((len(rows) + 1, ACCOUNTS), np.int64), np.arange(len(rows)) + 1
    changes[0], changes[step, source], changes[step, target] = BALANCE, -amount, amount
    return np.cumsum(changes, axis=0)[np.searchsorted(draft.effect_ns[rows], draft.effect_ns[is_read])]
