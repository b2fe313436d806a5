"""Connects operations with the writes that they wrongly show or lack, so that findings can be folded."""

from collections import Counter
from collections.abc import Iterator, Sequence

import numpy as np
from msgspec import UNSET
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.keys import parts
from harness.api import CheckResult, Operation, Outcome, RecordedRun
from harness.history.history import FAIL, OK

_WRONG_DATA = ("durability", "convergence", "dirty-read", "recency", "sessions")
"""The checkers that name a wrong write or read. No valid order of operations can contain one."""


def connected(run: RecordedRun, result: CheckResult) -> CheckResult:
    """Let the findings of a search for an order follow from the wrong writes and reads that they contain."""
    shared = {id(each.diagnosis): each.diagnosis for each in result.findings if each.diagnosis is not UNSET}
    for key, old in shared.items():
        shared[key] = replace(old, follows=(*_WRONG_DATA, *old.follows), through=_involved(run, old.through))
    findings = (replace(each, diagnosis=shared.get(id(each.diagnosis), UNSET)) for each in result.findings)
    return replace(result, findings=tuple(findings))


def _involved(run: RecordedRun, groups: Sequence[Sequence[int]]) -> list[tuple[int, ...]]:
    """Extend each group of operation ids by the writes that its reads should not show, or should not lack."""
    facts = RunFacts(run)
    operations = run.history.with_ids(id_ for group in groups for id_ in group)
    writes = {operation.id: tuple(_misread(facts, operation)) for operation in operations}
    return [(*group, *(write for id_ in group for write in writes.get(id_, ()))) for group in groups]


def _misread(facts: RunFacts, read: Operation) -> Iterator[int]:
    if read.outcome is not Outcome.OK:
        return
    ledger, shown = facts.ledger, Counter(facts.run.workload.sees(read))
    for key in {key for key, part in parts(read) if part.f == "read"}:
        rows = facts.rows_of(key)
        times = np.array([shown[key, value] for value in ledger.value[rows].tolist()], np.int64)
        due = (ledger.outcome[rows] == OK) & (ledger.return_ns[rows] < read.call_ns)
        wrong = (times > 1) | ~ledger.present[rows] | (ledger.outcome[rows] == FAIL)
        yield from ledger.id[rows[np.where(times > 0, wrong, due)]].tolist()
