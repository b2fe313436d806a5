"""The workloads of generated histories, and the anomalies that can be planted in each."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from harness.errors import UsageError
from harness.history.history import History
from harness.history.writing.write import export
from synthetic.collections import causal_reverse, growing_set, queue
from synthetic.draft import HistorySpec, PlantingError
from synthetic.numbers import bank, counter, unique_ids
from synthetic.registers import registers
from synthetic.transactions import long_fork, transactions

__all__ = ["WORKLOADS", "HistorySpec", "generate", "generated"]


class _Workload(NamedTuple):
    generate: Callable[[HistorySpec], History]
    anomalies: tuple[str, ...]


WORKLOADS = {
    "cas-register": _Workload(partial(registers, cas=True), ("stale-read",)),
    "register": _Workload(partial(registers, cas=False), ("stale-read",)),
    "set-full": _Workload(growing_set, ("lost", "duplicated", "stale", "unexpected")),
    "counter": _Workload(counter, ("impossible-read",)),
    "bank": _Workload(bank, ("wrong-total", "negative-balance")),
    "total-queue": _Workload(queue, ("lost", "duplicated", "unexpected")),
    "unique-ids": _Workload(unique_ids, ("duplicated",)),
    "list-append": _Workload(partial(transactions, lists=True), ("aborted-read", "lost-update")),
    "rw-register": _Workload(partial(transactions, lists=False), ("aborted-read", "lost-update")),
    "long-fork": _Workload(long_fork, ("long-fork",)),
    "causal-reverse": _Workload(causal_reverse, ("causal-reverse",)),
}
"""Each workload has the name of the checker or model that judges it."""


def generate(spec: HistorySpec) -> History:
    """Generate a history. The same `spec` always gives the same history.

    Raises UsageError if the workload does not support the anomaly, or if the history has no place for it.
    """
    workload = WORKLOADS[spec.workload]
    if spec.anomaly is not None and spec.anomaly not in workload.anomalies:
        allowed = ", ".join(workload.anomalies)
        raise UsageError(f"anomaly {spec.anomaly}: {spec.workload} does not have it; allowed: {allowed}")
    try:
        return workload.generate(spec)
    except PlantingError as error:
        raise UsageError(f"anomaly {spec.anomaly}: {error}") from error


def generated(file: Path | str, workload: str, operations: int = 1000, **shape: Any) -> Path:
    """Write a generated history in the format that the file's suffix names, and return the file."""
    path = Path(file)
    export(generate(HistorySpec(workload=workload, operations=operations, **shape)), path, path.suffix[1:])
    return path
