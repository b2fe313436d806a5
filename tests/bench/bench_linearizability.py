"""Measures the CPU time of the linearizability search on one key, and of shrinking a violation.

python -m tests.bench.bench_linearizability
"""

import random
import time

from msgspec.structs import replace

from checkers.consistency.linearizability import (
    MODELS,
    Budget,
    Call,
    LimitExceeded,
    Model,
    is_linearizable,
    shrink,
)
from checkers.evidence.keys import KeyAction

SHAPES = ((100, 5, 0.02), (1_000, 50, 0.3), (4_000, 5, 0.02))
"""The number of operations, the number of clients, and the fraction of unknown outcomes."""

WRITES = {"list": "append", "set": "add", "register": "write"}


def draw_history(model: type[Model], count: int, clients: int, unknown: float) -> list[Call]:
    """Return a linearizable history of unique writes, in which every fifth operation is a read."""
    draws, calls, written = random.Random(1), [], []
    for at in range(1, count + 1):
        if at % 5:
            action = KeyAction(f=WRITES[model.noun], args=(at,), answer=None)
        else:
            answer = written[-1] if model.noun == "register" else tuple(written)
            action = KeyAction(f="read", args=(), answer=answer)
        call_ns, return_ns = at - draws.randrange(clients), at + draws.randrange(clients)
        call = Call(id=at, process=0, call_ns=call_ns, return_ns=return_ns, actions=(action,))
        answered = at in (1, count) or draws.random() >= unknown
        calls.append(call if answered else call.with_unknown_outcome())
        if answered or draws.random() < 0.5:
            written += action.args
    return calls


def measure(model: type[Model], calls: list[Call]) -> str:
    budget = Budget(started_s=time.monotonic(), time_limit_s=20, memory_limit_mb=2_000)
    started_s = time.process_time()
    try:
        valid = is_linearizable(model, calls, budget)
    except LimitExceeded as limit:
        return str(limit)
    decided_s = time.process_time()
    text = f"{'valid' if valid else 'invalid'} in {decided_s - started_s:.2f} s"
    if not valid:
        text += f", shrunk to {len(shrink(model, calls, budget))} in {time.process_time() - decided_s:.2f} s"
    return text


def main() -> None:
    for model in MODELS:
        for count, clients, unknown in SHAPES:
            calls = draw_history(model, count, clients, unknown)
            stale = replace(calls[-1], actions=(KeyAction(f="read", args=(), answer=None),))
            print(
                f"{model.noun}, {count} operations, {clients} clients, {unknown:.0%} unknown: "
                f"{measure(model, calls)}; with a stale read: {measure(model, [*calls[:-1], stale])}",
                flush=True,
            )


if __name__ == "__main__":
    main()
