"""Finds the writes that a node cannot have stored, because the log that it recovered in a restart lacks them.

A node that crashes soon after an acknowledgement may not get to report its copy. Its next `Started` event says
where its log ends. If the log ends before the write, and nothing was allowed to remove the write from it, then the
node had no copy. It may instead have dropped a copy that it had to keep, which violates the same guarantee.

For example, `sync` requires a copy on the disk of n2::

    3.5 s   n1 acknowledges offset 138. n2 emits no more events.
    4.1 s   n2 loses power.
    6.0 s   n2 starts, and its log ends with offset 137.

A power cut destroys nothing that was flushed, so the write was not on the disk of n2. Nothing follows from the
restart in any of these cases:

- A fault erased or damaged the node's disk, made it fail, or faked its flushes, or the adapter repaired the node.
- A replica's copy may be in memory, and a fault destroyed the memory of this replica.
- Another primary was elected while the node may still have been running, so that it may have truncated the write.
"""

import numpy as np

from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, proven_interval
from harness.api.checker import Effect, Medium, Started
from harness.api.injection import UNRELIABLE_DISK
from harness.history.columns import Ints, Mask


def missing_after_restart(facts: RunFacts, rows: Ints, node: str) -> Mask:
    """Return which of these acknowledged rows of `facts.ledger` a restart shows not to have been on `node`."""
    ledger = facts.ledger
    acknowledged_ns = ledger.return_ns[rows] + facts.clock_error_ns
    missing = np.zeros(len(rows), np.bool_)
    previous_ns = -1
    for start in facts.event_index.starts[node]:
        indexes = np.flatnonzero((previous_ns <= acknowledged_ns) & (acknowledged_ns < start.at_ns))
        preceding = rows[indexes]
        removable = _may_be_destroyed(facts, preceding, start) | _may_be_truncated(facts, preceding, start)
        missing[indexes] = _is_beyond_log(facts, preceding, start) & ~removable
        previous_ns = start.at_ns
    return missing


def _is_beyond_log(facts: RunFacts, rows: Ints, start: Started) -> Mask:
    epochs = facts.ledger.epoch[rows]
    later_in_epoch = (epochs == start.log_epoch) & (facts.ledger.offset[rows] > start.log_offset)
    beyond: Mask = (epochs > start.log_epoch) | later_in_epoch
    return beyond


def _may_be_destroyed(facts: RunFacts, rows: Ints, start: Started) -> Mask:
    ledger = facts.ledger
    node = start.node
    by_ns = start.at_ns + facts.clock_error_ns
    losses = [loss for loss in facts.destructions if loss.node == node and loss.from_ns <= by_ns]
    disk_ends_ns = [loss.until_ns for loss in losses if loss.disk]
    for fault in facts.faults_with(Effect.DISK_FAILED, *UNRELIABLE_DISK):
        if node in fault.targets and fault.from_ns <= by_ns:
            disk_ends_ns.append(fault.until_ns or FOREVER)
    for repair in facts.state.incidents.repairs:
        if repair.node == node and repair.at_ns <= by_ns:
            disk_ends_ns.append(repair.at_ns)
    destroyed: Mask = ledger.call_ns[rows] <= max(disk_ends_ns, default=-1)
    if facts.contract.copies.replica_storage is Medium.MEMORY:
        memory_end_ns = max((loss.until_ns for loss in losses), default=-1)
        is_primary = np.isin(
            ledger.node[rows], [code for code, name in enumerate(ledger.nodes) if name == node]
        )
        destroyed |= (ledger.call_ns[rows] <= memory_end_ns) & ~is_primary
    return destroyed


def _may_be_truncated(facts: RunFacts, rows: Ints, start: Started) -> Mask:
    ledger = facts.ledger
    down_ns = _down_since_ns(facts, start) + facts.clock_error_ns
    truncated = np.zeros(len(rows), np.bool_)
    for election in facts.lineage.elections.values():
        if election.at_ns <= down_ns:
            # An operator's promotion may reuse an old epoch, so a later election counts whatever its number.
            truncated |= (ledger.epoch[rows] < election.epoch) | (ledger.return_ns[rows] < election.at_ns)
    return truncated


def _down_since_ns(facts: RunFacts, start: Started) -> int:
    """Return a time from which the node did not run until it started."""
    earlier = [other.at_ns for other in facts.event_index.starts[start.node] if other.at_ns < start.at_ns]
    running_ns = max(earlier, default=-1)
    kills = (fault for fault in facts.faults_with(Effect.KILLED) if start.node in fault.targets)
    killed_ns = (interval[0] for interval in map(proven_interval, kills) if interval)
    return max((at_ns for at_ns in killed_ns if running_ns < at_ns < start.at_ns), default=start.at_ns)
