"""Checks that a node shows neither a deleted key nor a hole among the writes that its log is known to contain.

The problem
-----------

A node can recover wrongly from a crash, and receive a snapshot before the final reads. The harness therefore reads
the nodes during a run (see `harness.run.read.node_reads`). Such a node may lag, and its log may have diverged from
the final primary's. Its applied offset alone thus does not say which writes it must show.

Invariants
----------

A *witness* is an acknowledged write that survived to the end of the run, and that the node showed both before and
after the suspected keys were read. The node's log is then a prefix of the final log up to the witness. It contains
each surviving write whose epoch is not later and whose offset is lower.

- A witness is at or below the node's applied offset, because a node may apply later entries out of order.
- A witness was invoked after its epoch had acknowledged a write. Otherwise its client may have retried it, and the
  node may show the first attempt, from the log of a former primary.
- A node that shows a write which the final state lacks has a divergent log, and so has no witness.
- A lost write is ignored, because `durability` reports it. So is a lost delete, unless its loss is forbidden and a
  later write of its epoch survived. The final log then has the delete, and the wrong data has merely spread.

For example, n1 acknowledges the delete of k at offset 7 and an append at offset 9, both in epoch 2. n3 restarts,
reports the applied offset 9, and shows the append and k. That is a violation. If n3 showed k without the append,
it might only lag, or have other entries of epoch 1 at these offsets.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

import numpy as np
from msgspec import Struct

from checkers.durability import restores
from checkers.durability.classification import LossStatus
from checkers.evidence.exemptions import Rule, exemptions_of
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.ledger import LedgerRow, keys_read
from checkers.evidence.text import NO_FINAL_STATE, at, names, with_explanation, with_suspects, write_lines
from harness.api.checker import (
    CheckResult,
    Diagnosis,
    Effect,
    Element,
    Finding,
    Operation,
    RecordedRun,
    decisive,
    not_applicable,
    result_of,
    violation,
)
from harness.api.progress import NODE_READS, NodeReading
from harness.api.suspects import Lead
from harness.api.workload import DELETED, TEMPORARY
from harness.history.columns import Mask
from harness.text import plural

_ANOMALY = "a node showed a deleted key or a hole"


class _WrongData(Struct, frozen=True):
    """The writes of one kind, deletes or others, that a reading contradicts. `read` shows that for the first."""

    reading: NodeReading
    witness: LedgerRow
    writes: Sequence[LedgerRow]
    read: Operation


def check_node_reads(readings: Sequence[NodeReading], run: RecordedRun) -> CheckResult:
    """Check the readings of a run, which are in time order."""
    facts = facts_of(run)
    if why := _why_not_made(facts, readings):
        return not_applicable(NODE_READS, f"the check of each node's data was not made, because {why}")
    permitted = Counter[tuple[str, Rule]]()
    first_by_kind: dict[tuple[str, bool], _WrongData] = {}
    for reading in readings:
        for wrong in _find_wrong_data(facts, reading):
            if rule := _permitting_rule(facts, reading):
                permitted[_ANOMALY, rule] += 1
            else:
                first_by_kind.setdefault((reading.node, wrong.writes[0].is_delete), wrong)
    findings = [_finding(facts, wrong, readings) for wrong in first_by_kind.values()]
    effective = [reading for reading in readings if reading.compared]
    isolated = sum(reading.isolated for reading in effective)
    summary = f"the data of single nodes was checked {plural(len(effective), 'time')}"
    summary += f", {isolated} of them" if isolated else ", but never"
    summary += " before a restarted node could reach its peers"
    if findings:
        summary = f"wrong data on {names({node for node, _ in first_by_kind})}"
    statistics = {"readings": len(effective), "isolated": isolated}
    return result_of(
        NODE_READS, summary, findings, statistics=statistics, exemptions=exemptions_of(permitted)
    )


def _why_not_made(facts: RunFacts, readings: Sequence[NodeReading]) -> str:
    if facts.workload.checkers is not None:
        return "it does not support the workload"
    if not (facts.contract.has_primary and facts.derived(_with_position).any()):
        return "the replies to writes have no epoch and offset"
    if not any(reading.compared for reading in readings):
        return "no node was read that reported an offset and showed a write"
    return "" if facts.ledger.final else NO_FINAL_STATE


def _with_position(facts: RunFacts) -> Mask:
    """Return the acknowledged writes whose epoch and offset are known."""
    ledger = facts.ledger
    return ledger.acknowledged() & (ledger.replied_epoch >= 0) & (ledger.offset >= 0)


def _possible_witnesses(facts: RunFacts) -> Mask:
    """Return the surviving writes that were invoked after their epoch had acknowledged a write."""
    ledger = facts.ledger
    has_position = facts.derived(_with_position)
    epochs, indexes = np.unique(ledger.replied_epoch, return_inverse=True)
    first_reply_ns = np.full(len(epochs), FOREVER, np.int64)
    np.minimum.at(first_reply_ns, indexes[has_position], ledger.return_ns[has_position])
    witnesses: Mask = has_position & facts.survived & (ledger.call_ns > first_reply_ns[indexes])
    return witnesses


def _find_wrong_data(facts: RunFacts, reading: NodeReading) -> Iterator[_WrongData]:
    witness = _find_witness(facts, reading) if reading.suspected else None
    if witness is None:
        return
    ledger = facts.ledger
    in_log = (
        facts.derived(_with_position)
        & (ledger.replied_epoch <= ledger.replied_epoch[witness.row])
        & (ledger.offset < ledger.offset[witness.row])
    )
    contradicted: list[tuple[LedgerRow, Operation]] = []
    for read in _reads(facts, reading, reading.suspected):
        shown = _shown(facts, [read])
        shown_keys = {key for key, _ in shown}
        for key in keys_read(read):
            rows = facts.rows_of(key)
            for write in map(ledger.write, rows[in_log[rows]].tolist()):
                if _contradicts(facts, write, shown, shows_key=key in shown_keys):
                    contradicted.append((write, read))
    contradicted.sort(key=lambda pair: pair[0].offset or 0)
    for is_delete in (True, False):
        if of_kind := [(write, read) for write, read in contradicted if write.is_delete == is_delete]:
            yield _WrongData(reading, witness, [write for write, _ in of_kind], of_kind[0][1])


def _contradicts(facts: RunFacts, write: LedgerRow, shown: set[Element], *, shows_key: bool) -> bool:
    """Return whether a read contradicts a write, given that the node's log has that write if it survived."""
    if write.is_delete:
        return shows_key and (
            bool(facts.ledger.erased[write.row]) or write.row in facts.derived(_undone_deletes)
        )
    may_be_replaced = write.key.startswith(TEMPORARY) or (shows_key and write.key not in facts.ledger.lists)
    return bool(facts.survived[write.row]) and not may_be_replaced and (write.key, write.value) not in shown


def _undone_deletes(facts: RunFacts) -> set[int]:
    """Return the rows of the deletes that the final log contains, and whose loss is forbidden."""
    ledger = facts.ledger
    witnesses = facts.derived(_possible_witnesses)
    rows = set()
    for loss in restores.classify(facts, np.flatnonzero(ledger.lost()).tolist()):
        row = loss.write.row
        if loss.write.is_delete and loss.classification.status is LossStatus.FORBIDDEN:
            follows = (ledger.replied_epoch == ledger.replied_epoch[row]) & (
                ledger.offset > ledger.offset[row]
            )
            if (witnesses & follows).any():
                rows.add(row)
    return rows


def _find_witness(facts: RunFacts, reading: NodeReading) -> LedgerRow | None:
    """Return the witness with the highest offset, if there is any."""
    before = _shown(facts, _reads(facts, reading, reading.before))
    after = _shown(facts, _reads(facts, reading, reading.after))
    if any(value not in facts.ledger.final.get(key, ()) for key, value in before | after):
        return None
    shown_writes = (facts.write_of(key, value) for key, value in sorted(before & after) if value != DELETED)
    is_possible = facts.derived(_possible_witnesses)
    witnesses = (
        write
        for write in shown_writes
        if write and is_possible[write.row] and (write.offset or 0) <= reading.applied
    )
    return max(witnesses, key=lambda write: write.offset or 0, default=None)


def _reads(facts: RunFacts, reading: NodeReading, ids: Iterable[int]) -> list[Operation]:
    """Return these reads, except those that the node has forwarded."""
    return [read for read in facts.history.with_ids(ids) if read.node == reading.node]


def _shown(facts: RunFacts, reads: Iterable[Operation]) -> set[Element]:
    return {element for read in reads for element in facts.workload.sees(read)}


def _permitting_rule(facts: RunFacts, reading: NodeReading) -> Rule | None:
    contract = facts.contract
    if contract.reads.several_writers:
        return Rule.SEVERAL_WRITERS
    if contract.copies.resync_invalidates_copy:
        return Rule.REBUILDING
    # Replication can spread wrong data, so a fault of any node's disk counts.
    faults = contract.storage.untolerated(facts.injections)
    if not contract.storage.intact_after_disk_errors:
        faults += facts.faults_with(Effect.DISK_FAILED)
    faking = facts.nodes_with_faked_flushes(since_ns=0, until_ns=reading.from_ns)
    return (
        Rule.UNRELIABLE_DISK if faking or any(fault.from_ns <= reading.from_ns for fault in faults) else None
    )


def _finding(facts: RunFacts, wrong: _WrongData, readings: Sequence[NodeReading]) -> Finding:
    reading = wrong.reading
    node = reading.node
    write = wrong.writes[0]
    witness = wrong.witness
    if write.is_delete:
        clause = "deleted-key"
        title = f"{node} showed {plural(len(wrong.writes), 'deleted key')} again"
        what = f"the deleted key {write.key}"
    else:
        clause = "hole"
        title = f"{node} showed later writes without {plural(len(wrong.writes), 'earlier write')}"
        what = f"no {write.element}"
    when = ", after its restart and before it could reach its peers," if reading.isolated else ""
    kind = "delete" if write.is_delete else "write"
    evidence = (
        f"it had applied its log up to offset {reading.applied:,} and showed the write at offset "
        f"{witness.offset:,}, which follows the {kind} at offset {write.offset:,}"
    )
    read_ns = wrong.read.end_ns
    ids = [write.id for write in wrong.writes]
    diagnosis = Diagnosis(
        clause=clause,
        title=title,
        sentence=f"At {at(read_ns)}{when} {node} showed {what}, although {evidence}.",
        operations=ids,
        wrong_data=True,
    )
    diagnosis = with_explanation(
        diagnosis, *write_lines(facts, write), decisive(read_ns, f"{node} shows {what}")
    )
    diagnosis = _with_causes(diagnosis, facts, wrong, readings)
    return violation(title, f"{at(read_ns)}: {node} showed {what}", evidence, diagnosis=diagnosis)


def _with_causes(
    diagnosis: Diagnosis, facts: RunFacts, wrong: _WrongData, readings: Sequence[NodeReading]
) -> Diagnosis:
    """Add the suspects. The damage arose after the node had last been read with the write, and without damage."""
    node = wrong.reading.node
    wrong_ns = wrong.reading.from_ns
    write = wrong.writes[0]
    earlier = (reading for reading in readings if reading.node == node and reading.from_ns < wrong_ns)
    intact = [
        reading.from_ns
        for reading in earlier
        if reading.applied > (write.offset or 0) and reading.compared and not reading.suspected
    ]
    since_ns = max(intact, default=write.call_ns)
    faults = [
        fault
        for fault in facts.injections
        if node in fault.targets and not fault.idle and since_ns <= fault.from_ns <= wrong_ns
    ]
    lead = None
    if intact and len(faults) == 1:
        reason = (
            f"A reading of {node} at {at(since_ns)} found no damage, and it has had no other fault since."
        )
        lead = Lead(faults[0], reason)
    latest = [fault.id for fault in faults[-1:]]
    return with_suspects(
        diagnosis, facts, [node], moments_ns=[wrong_ns, since_ns], preferred=latest, lead=lead
    )
