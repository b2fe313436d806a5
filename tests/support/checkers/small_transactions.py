"""Histories of list-append transactions for the tests and the benchmark of the checker `transactions`."""

import random
from collections import Counter
from dataclasses import dataclass
from typing import Any

from harness.api import Mode, contract_for
from harness.history.operation import Operation, Outcome
from harness.scenario.workloads.standard import list_append
from tests.support.checkers.recorded_runs import NODES, Script

OK, FAIL, INFO = Outcome.OK, Outcome.FAIL, Outcome.INFO
Micro = tuple[str, str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Txn:
    """A transaction; `back` is None where the outcome is unknown."""

    id: int
    process: int = 0
    call: int = 0
    back: int | None = 100
    outcome: Outcome = Outcome.OK
    micro: tuple[Micro, ...] = ()

    @property
    def is_ok(self):
        return self.outcome is Outcome.OK

    @property
    def is_info(self):
        return self.outcome is Outcome.INFO


def t(id, *micro, process=None, call=0, back=100, outcome=Outcome.OK):
    """Return a transaction of its own client, concurrent with all others unless it is said when it was."""
    process = id if process is None else process
    back = None if outcome is Outcome.INFO else back
    return Txn(id=id, process=process, call=call, back=back, outcome=outcome, micro=micro)


def a(key, value):
    """Append."""
    return ("append", key, value)


def r(key, shown):
    """Read."""
    return ("r", key, shown)


def run_of(txns, level="strict-serializable", **fields):
    """Return a run without faults whose system guarantees `level`. Every append is in the final state."""
    contract = contract_for(Mode.QUORUM, NODES).with_reads(isolation=level)
    script = Script(contract=contract, workload=list_append({}), reports=False)
    final = {}
    for txn in sorted(txns, key=lambda txn: txn.call):
        steps = [("get" if f == "r" else f, key, value) for f, key, value in txn.micro]
        asked = tuple((f, key, None if f == "get" else value) for f, key, value in steps)
        script.operations.append(
            Operation(
                id=txn.id,
                process=txn.process,
                f="txn",
                args=(asked,),
                call_ns=txn.call,
                return_ns=txn.back,
                outcome=txn.outcome,
                value=steps if txn.is_ok else None,
            )
        )
        for f, key, value in txn.micro:
            final.setdefault(key, []).extend([value] if f == "append" else [])
    script.next_id = max(txn.id for txn in txns) + 1
    script.final("n1", final)
    return script.run(**fields)


def draw_transactions(seed):
    """Return up to four transactions of two clients. Their reads are arbitrary."""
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
                micro.append(("append", key, value))
                continue
            own = [written for g, name, written in ops if g == "w" and name == key]
            shown = orders[key][: draws.randint(0, len(orders[key]))]
            shown = [each for each in shown if each not in own] + mine[key]
            micro.append(("r", key, shown if outcome is OK else None))
        process = draws.randrange(2)
        call = max(free[process], now - draws.randrange(4))
        back = call + draws.randint(1, 4)
        free[process], now = back + (outcome is INFO), back - draws.randrange(3)
        txns.append(t(id, *micro, process=process, call=call, back=back, outcome=outcome))
    return txns


def simulate_database(level, seed, count, *, clients=10, lists=4, length=16):
    """Return `count` concurrent transactions of a database that provides `level` and nothing stronger."""
    draws, state, txns, running, value, now = random.Random(seed), {}, [], {}, 0, 0
    committed_at = {}

    def visible(key, since):
        return [each for each in state.get(key, []) if committed_at[each] <= since]

    while len(txns) < count:
        now, process = now + 1, draws.randrange(clients)
        if process not in running:
            running[process] = now
            continue
        call, steps = running.pop(process), []
        for _ in range(draws.randint(1, 4)):
            key, value = f"list-{value // (2 * length) + draws.randrange(lists)}", value + 1
            steps.append((draws.choice(("r", "append")), key, value))
        written = {key for f, key, _ in steps if f == "append"}
        snapshot = {"snapshot-isolation": call, "serializable": now if written else call - 20}.get(level, now)
        micro, own = [], {}
        for f, key, each in steps:
            if f == "append":
                own.setdefault(key, []).append(each)
                micro.append(a(key, each))
            else:
                since = draws.randint(call, now) if level == "read-committed" and key not in own else snapshot
                micro.append(r(key, visible(key, since) + own.get(key, [])))
        conflict = any(visible(key, snapshot) != state.get(key, []) for key in written)
        outcome = FAIL if conflict else draws.choice((*[OK] * 18, INFO, FAIL))
        if outcome is OK or (outcome is INFO and draws.random() < 0.5):
            for key, values in own.items():
                state.setdefault(key, []).extend(values)
                committed_at.update(dict.fromkeys(values, now))
        txns.append(t(len(txns), *micro, process=process, call=call, back=now, outcome=outcome))
    return txns
