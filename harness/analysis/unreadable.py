"""Decides whether servers that stay down have made data unreadable that the guarantees cover.

One server may have good reasons to refuse to start, because an operator can rebuild it from its peers. Those
reasons do not apply if no node can return the data. The data is *unreadable* if all of these conditions are met:

- The run has no final state, and no node has returned the last acknowledged write since the faults were healed.
- So many servers are down that they may have all copies of a write, and the others cannot acknowledge one.

The guarantees cover the data if fewer nodes are *impaired* than a write has copies. A node is impaired if a fault
may have destroyed its copy, or may have given its server a reason not to start.

For example, a write has two copies on three nodes. n1 is erased at 2 s, n2 is promoted at 3 s, and n2 acknowledges
a write at 4 s. All nodes lose power at 5 s, and then keep exiting. No node is impaired, because the last write
came after the erasure and the promotion, so all three had to start.
"""

from collections.abc import Sequence

from harness.api import server_failures
from harness.api.checker import RecordedRun
from harness.api.injection import UNRELIABLE_DISK, Effect, Injection
from harness.api.server_failures import AbsenceKind
from harness.api.workload import DELETED
from harness.history.operation import Operation, Outcome

_IMPAIRING = {*server_failures.MAY_STOP_A_SERVER, Effect.PROMOTED, Effect.UNFENCED}


def responsible_nodes(run: RecordedRun) -> frozenset[str]:
    """If covered data is unreadable, return the nodes that keep exiting although they are not impaired."""
    kinds = {absence.node: absence.kind for absence in run.state.recovery.absences}
    down = {
        node for node in run.contract.nodes if kinds.get(node) in (AbsenceKind.EXITED, AbsenceKind.SILENT)
    }
    copies = run.contract.copies.count
    too_many_are_down = len(down) >= copies > len(run.contract.nodes) - len(down)
    if run.final_primary is not None or run.state.reading.read_through or not too_many_are_down:
        return frozenset()
    write = _last_write(run)
    faults = server_failures.faults_before_recovery(run.injections, run.stopped_ns)
    if write is None or _was_returned(run, write) or not _are_tolerated(run, faults):
        return frozenset()
    impaired = {node for fault in faults for node in _impaired_by(run, fault, write)}
    if len(impaired) >= copies:
        return frozenset()
    return frozenset(node for node in down - impaired if kinds[node] is AbsenceKind.EXITED)


def _last_write(run: RecordedRun) -> Operation | None:
    """Return the last acknowledged write to keys that no client has tried to delete."""
    elements = (element for operation in run.history for element in run.workload.writes(operation))
    deleted = {key for key, value in elements if value == DELETED}
    for operation in sorted(run.history, key=lambda operation: operation.end_ns, reverse=True):
        keys = {key for key, _ in run.workload.writes(operation)}
        if operation.outcome is Outcome.OK and keys and keys.isdisjoint(deleted):
            return operation
    return None


def _was_returned(run: RecordedRun, write: Operation) -> bool:
    written = set(run.workload.writes(write))
    final = (operation for operation in run.history if operation.call_ns >= run.final_reads_ns)
    answered = (operation for operation in final if operation.outcome is Outcome.OK)
    return any(not written.isdisjoint(run.workload.sees(operation)) for operation in answered)


def _are_tolerated(run: RecordedRun, faults: Sequence[Injection]) -> bool:
    """Return whether all faults were healed, and the guarantees cover each of them on a single node."""
    contract = run.contract
    for fault in faults:
        known = fault.effects and server_failures.COVERED.union(_IMPAIRING).issuperset(fault.effects)
        if not (known and server_failures.was_healed(fault)):
            return False
        # Without elections, a primary with corrupt files keeps its role, and its replicas may copy them.
        if (
            fault.has_effect(*UNRELIABLE_DISK)
            and contract.has_primary
            and not contract.failover.election_terms
        ):
            return False
    return not contract.storage.untolerated(faults)


def _impaired_by(run: RecordedRun, fault: Injection, write: Operation) -> Sequence[str]:
    """Return the nodes that a fault has impaired. `write` is the last acknowledged write."""
    # A server may not notice what these faults did to its files until it starts again, however late that is.
    if fault.has_effect(*UNRELIABLE_DISK):
        return fault.targets
    if fault.has_effect(Effect.DISK_FAILED) and not run.contract.storage.intact_after_disk_errors:
        return fault.targets
    if fault.until_ns is not None and fault.until_ns <= write.call_ns:
        return ()
    if fault.has_effect(Effect.PROMOTED):  # the old primary may refuse to start
        return [fault.primary] if fault.primary else run.contract.nodes
    if fault.has_effect(Effect.DISK_LOST, Effect.CLOCK_CHANGED, Effect.UNFENCED):
        return fault.targets
    return ()
