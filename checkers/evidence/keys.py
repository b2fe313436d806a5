"""Splits the operations of a run by key, as input for the linearizability and isolation checkers.

`keys` is the entry point. It yields one `Call` for each operation and each key that the operation used. A call
consists of `KeyAction`s, of which only a transaction has several. Reads that a client directs to a specific node
may be stale, so they are left out.

The checkers also use two other functions. Before the check, `ordered_until` says how much of the run must be
linearizable. Afterwards, `link_to_causes` links each violation to the writes involved, so that the report can
group violations by cause.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import UNSET, Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import FOREVER, restored_ns
from checkers.evidence.text import names
from harness.api.checker import CheckResult, Finding, Operation, Outcome, RecordedRun, inconclusive_finding
from harness.api.workload import Element, takes
from harness.history.operation import FAIL, OK

_MODEL_NAMES: Mapping[str, str] = {
    "get": "read", "put": "write", "cas": "cas", "append": "append", "add": "add", "increment": "increment",
}  # fmt: skip
"""Maps each single-key operation to the name that the linearizability checker's models use for it."""

STRICTEST = "strict-serializable"
"""The only isolation level at which transactions must respect real time."""

NODE_READS = frozenset({"peek", "get_within"})
"""The reads that a client directs to a specific node. They may be stale."""

BATCH = 20_000
"""The minimum number of operations in each batch that `keys` yields, except for the last batch."""


class KeyAction(Struct, frozen=True, kw_only=True):
    """One action on a key, such as a read. `answer` is its result, and is valid only if the operation was `ok`."""

    f: str
    args: tuple[Any, ...]
    answer: Any


class Call(Struct, frozen=True, kw_only=True):
    """What one operation did to one key. Its actions take effect in order, at one instant.

    If the outcome is unknown, `return_ns` is None, and the call may take effect at any later time or never.
    Such a call contains no read actions, and the results of its other actions are ignored.
    """

    id: int
    process: int
    call_ns: int
    return_ns: int | None
    actions: tuple[KeyAction, ...]

    def with_unknown_outcome(self) -> Call:
        """Return the call as it would be if its client had received no answer."""
        return replace(
            self, return_ns=None, actions=tuple(action for action in self.actions if action.f != "read")
        )

    @property
    def observes(self) -> bool:
        """Whether the call's result reveals the key's value."""
        return self.return_ns is not None and any(
            action.f == "read" or (action.f == "cas" and action.answer is not True) for action in self.actions
        )


def keys(run: RecordedRun, until_ns: int) -> Iterator[Mapping[str, Sequence[Call]]]:
    """Yield mappings from a key to its calls, in history order. Operations that failed are omitted.

    The history is taken to end at `until_ns`, so an operation that returned later has an unknown outcome.
    The keys are yielded in batches to limit memory use in a long run.

    A restore begins a new period, whose calls need not be consistent with the earlier reads. Each key appears in
    one batch for each period.
    """
    restores = [restore for restore in facts_of(run).restores if restore.from_ns < until_ns]
    starts_ns = (-FOREVER, *map(restored_ns, restores))
    ends_ns = (*(restore.from_ns for restore in restores), until_ns)
    for since_ns, end_ns in zip(starts_ns, ends_ns, strict=True):
        yield from _batches(_calls_of_period(run, since_ns, end_ns), _last_ids(run, end_ns))


def _batches(
    all_calls: Iterable[tuple[str, Call]], last_ids: Mapping[str, int]
) -> Iterator[Mapping[str, Sequence[Call]]]:
    calls: dict[str, list[Call]] = {}
    complete = set[str]()
    complete_count = 0
    for key, call in all_calls:
        calls.setdefault(key, []).append(call)
        if call.id == last_ids[key]:
            complete.add(key)
            complete_count += len(calls[key])
        if complete_count >= BATCH:
            yield {key: calls.pop(key) for key in tuple(calls) if key in complete}
            complete.clear()
            complete_count = 0
    yield calls


def _attempted(run: RecordedRun, until_ns: int) -> Iterator[Operation]:
    """Yield the operations that have a model, and that may have taken effect before some time."""
    columns = run.history.columns
    return run.history.select(
        columns.named("txn", *_MODEL_NAMES) & (columns.outcome != FAIL) & (columns.call_ns < until_ns)
    )


def _last_ids(run: RecordedRun, until_ns: int) -> dict[str, int]:
    """Return the id of the last operation on each key."""
    last_ids: dict[str, int] = {}
    for operation in _attempted(run, until_ns):
        if operation.f == "txn":
            last_ids.update((step[1], operation.id) for step in operation.args[0])
        else:
            last_ids[operation.args[0]] = operation.id
    return last_ids


def _calls_of_period(run: RecordedRun, since_ns: int, until_ns: int) -> Iterator[tuple[str, Call]]:
    """Yield the calls from `since_ns` on, and the earlier writes that the reads of this period show."""
    restored = set[Element]()
    if since_ns > -FOREVER:
        columns = run.history.columns
        is_in_period = (columns.call_ns >= since_ns) & (columns.call_ns < until_ns)
        for read in run.history.select(columns.answered & is_in_period):
            restored.update(run.workload.sees(read))
    for key, call in _calls(run, until_ns):
        if call.call_ns >= since_ns:
            yield key, call
            continue
        writes = (action for action in call.actions if action.f != "read")
        # No read identifies an increment, but a counter must not be mistaken for a register.
        kept = tuple(write for write in writes if write.f == "increment" or (key, write.args[-1]) in restored)
        if kept:
            yield key, replace(call, actions=kept)


def _calls(run: RecordedRun, until_ns: int) -> Iterator[tuple[str, Call]]:
    deletes = run.history.called("delete")
    deleted_keys = {delete.args[0] for delete in deletes if takes(delete.f, delete.args)}
    for operation in _attempted(run, until_ns):
        returned_later = (operation.return_ns or 0) >= until_ns
        as_of_end = replace(operation, outcome=Outcome.INFO) if returned_later else operation
        by_key: dict[str, list[KeyAction]] = {}
        for key, action in parts(as_of_end):
            if key not in deleted_keys:
                by_key.setdefault(key, []).append(action)
        for key, actions in by_key.items():
            call = Call(
                id=as_of_end.id,
                process=as_of_end.process,
                call_ns=as_of_end.call_ns,
                return_ns=as_of_end.return_ns,
                actions=tuple(actions),
            )
            yield key, call if as_of_end.outcome is Outcome.OK else call.with_unknown_outcome()


def parts(operation: Operation) -> Iterator[tuple[str, KeyAction]]:
    """Yield each action of an operation with its key. Omit a transaction's reads if its reply is malformed."""
    answered = operation.outcome is Outcome.OK
    if operation.f == "txn":
        answers = answers_of(operation) if answered else None
        for index, (f, key, *args) in enumerate(operation.args[0]):
            if answers or not answered or f != "get":
                yield key, _key_action(f, args, answers[index] if answers else None)
    elif operation.f in _MODEL_NAMES:
        key, *args = operation.args
        yield key, _key_action(operation.f, args, operation.value if answered else None)


def answers_of(transaction: Operation) -> list[Any] | None:
    """Return the result of each action of a transaction, or None if the transaction's reply is malformed."""
    try:
        answers = [answer for _, _, answer in transaction.value]
    except TypeError, ValueError:
        return None
    return answers if len(answers) == len(transaction.args[0]) else None


def unanswered_transactions(run: RecordedRun) -> Iterator[Finding]:
    """Yield an inconclusive finding for the first acknowledged transaction that has a malformed reply."""
    for txn in run.history.called("txn"):
        if txn.outcome is Outcome.OK and answers_of(txn) is None:
            yield inconclusive_finding(
                f"operation {txn.id}, a transaction, was acknowledged with {txn.value!r:.200}; "
                f"the reply must list its {len(txn.args[0])} steps as [operation, key, result]",
                label="malformed-reply",
            )
            return


def _key_action(f: str, args: Sequence[Any], answer: Any) -> KeyAction:
    return KeyAction(f=_MODEL_NAMES.get(f, f), args=() if f == "get" else tuple(args), answer=answer)


def elements_of(value: Any) -> tuple[Any, ...]:
    """Return the elements of a list or a set. An unwritten key reads as None. Any other value is one element."""
    if value is None:
        return ()
    return tuple(value) if isinstance(value, list | tuple) else (value,)


def increments(operation: Operation) -> list[tuple[str, int]]:
    """Return the key and the amount of each increment that an operation attempts."""
    micro_ops: Any = operation.args[0] if operation.f == "txn" else [(operation.f, *operation.args)]
    return [(micro_op[1], micro_op[2]) for micro_op in micro_ops if micro_op[0] == "increment"]


def ordered_until(run: RecordedRun) -> tuple[int, str]:
    """Return the time from which linearizability is not required or cannot be checked, and the reason.

    The time is 0 if that concerns the whole run. The reason is "" if the whole run must be linearizable.
    """
    until_ns, reason = facts_of(run).linearizability_end
    if until_ns <= 0:
        return 0, reason
    if "txn" in run.history.names and run.contract.reads.isolation != STRICTEST:
        return 0, f"the transactions need only be {run.contract.reads.isolation}"
    if unknown := unknown_operations(run):
        return 0, unknown
    return until_ns, reason


def unknown_operations(run: RecordedRun) -> str:
    """Return a message that lists the operations for which there is no model, or "" if there are none."""
    known = [*_MODEL_NAMES, *NODE_READS, "txn"]
    if all(takes(delete.f, delete.args) for delete in run.history.called("delete")):
        known.append("delete")  # no client reads a temporary key, so its operations need no order
    unknown = run.history.others(*known)
    return f"the checker has no model for these operations: {names(unknown)}" if unknown else ""


_CAUSING_CHECKERS = ("durability", "convergence", "dirty-read", "recency", "sessions")
"""The checkers whose findings can be the cause of a linearizability or isolation violation."""


def link_to_causes(run: RecordedRun, result: CheckResult) -> CheckResult:
    """Mark each violation as a consequence of other checkers' findings about the same writes and reads."""
    # Findings that share one diagnosis object must still share one afterwards.
    diagnoses = {
        id(finding.diagnosis): finding.diagnosis
        for finding in result.findings
        if finding.diagnosis is not UNSET
    }
    for identity, diagnosis in diagnoses.items():
        diagnoses[identity] = replace(
            diagnosis,
            possible_causes=(*_CAUSING_CHECKERS, *diagnosis.possible_causes),
            involved_ids=_add_involved_writes(facts_of(run), diagnosis.involved_ids),
        )
    findings = (
        replace(finding, diagnosis=diagnoses.get(id(finding.diagnosis), UNSET)) for finding in result.findings
    )
    return replace(result, findings=tuple(findings))


def _add_involved_writes(facts: RunFacts, groups: Sequence[Sequence[int]]) -> list[tuple[int, ...]]:
    """Extend each group of operation ids. For each read, add the writes that it wrongly showed or omitted."""
    operations = facts.history.with_ids(id_ for group in groups for id_ in group)
    writes = {operation.id: tuple(_misread_writes(facts, operation)) for operation in operations}
    return [(*group, *(write for id_ in group for write in writes.get(id_, ()))) for group in groups]


def _misread_writes(facts: RunFacts, read: Operation) -> Iterator[int]:
    if read.outcome is not Outcome.OK:
        return
    ledger = facts.ledger
    shown = Counter(facts.workload.sees(read))
    for key in {key for key, action in parts(read) if action.f == "read"}:
        rows = facts.rows_of(key)
        times_shown = np.array([shown[key, value] for value in ledger.value[rows].tolist()], np.int64)
        wrong_if_omitted = (ledger.outcome[rows] == OK) & (ledger.return_ns[rows] < read.call_ns)
        wrong_if_shown = (times_shown > 1) | ~ledger.present[rows] | (ledger.outcome[rows] == FAIL)
        yield from ledger.id[rows[np.where(times_shown > 0, wrong_if_shown, wrong_if_omitted)]].tolist()
