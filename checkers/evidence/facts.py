"""Gives checkers access to a run's writes, elections, faults and node events (the nodes' own reports).

An *epoch* is Raft's term. The *final state* is the data read from the *final primary* at the end of the run.

`facts_of` returns the `RunFacts` of a run, whose properties are computed on first use. They cover four subjects:

- The writes. `ledger` is a table of NumPy columns, and a `Mask` selects some of its rows.
- The elections, which are known only from node events. `lineage` shows which log entries each of them kept.
- The faults. Each `Injection` is one use of a fault, and `destructions` lists the data that they destroyed.
- The times at which guarantees end, such as `fencing_end`. `FOREVER` stands for a time that never comes.

`facts.derived(function)` calls `function(facts)` once, and caches the result.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import zip_longest

import numpy as np
from msgspec.structs import asdict, replace

from checkers.evidence.epochs import ENDLESS, Lineage
from checkers.evidence.fault_effects import (
    FOREVER,
    Destruction,
    LyingDisk,
    active_injections,
    destructions,
    lying_disks,
    possibly_down_nodes,
)
from checkers.evidence.ledger import Ledger, LedgerRow, read_ledger
from checkers.evidence.node_events import NodeEventIndex
from harness.api.checker import Cause, Effect, Elected, Injection, Reads, RecordedRun, Stored
from harness.api.steps import MOST_ADVANCED
from harness.history.columns import Ints, Mask


class RunFacts(RecordedRun, frozen=True, kw_only=True):
    """A recorded run with indexes of its writes, elections, node events and faults. Get it with `facts_of`."""

    @cached_property
    def destructions(self) -> Sequence[Destruction]:
        """The losses of disks and of memory contents, sorted by time."""
        return destructions(self.injections, kills=self.contract.copies.kill_destroys_replica_copy)

    @cached_property
    def lying_disks(self) -> Sequence[LyingDisk]:
        """The intervals in which disks faked their flushes."""
        return lying_disks(self.injections)

    @cached_property
    def forced_ns(self) -> int:
        """When an operator first forced a promotion. That bypasses leases, so two primaries may then coexist."""
        return min((fault.from_ns for fault in self.faults_with(Effect.FORCED)), default=FOREVER)

    @cached_property
    def switchovers(self) -> list[Injection]:
        """The injections in which the primary handed over."""
        return self.faults_with(Effect.SWITCHED_OVER)

    @cached_property
    def promotions(self) -> list[Injection]:
        """The injections in which an operator promoted a node, or tried to."""
        return self.faults_with(Effect.PROMOTED)

    @cached_property
    def restores(self) -> list[Injection]:
        """The injections that restored the whole cluster from a backup, or tried to, in time order."""
        restores = (fault for fault in self.injections if fault.is_restore)
        return sorted(restores, key=lambda restore: restore.from_ns)

    def faults_with(self, *effects: Effect) -> list[Injection]:
        """Return the injections that have one of these effects."""
        return [fault for fault in self.injections if fault.has_effect(*effects)]

    @cached_property
    def ledger(self) -> Ledger:
        """The table of all writes, with one row for each value written to a key.

        A row's epoch is the one in which the write was appended to the log. The reply to the client may give a
        later epoch, if the client retried the write on a new primary that already had it.
        """
        ledger = read_ledger(self)
        epochs = ledger.epoch.copy()
        for epoch, election in sorted(self.lineage.elections.items(), reverse=True):
            if election.log_epoch < epoch:
                epochs[(epochs == epoch) & (ledger.offset <= election.log_offset)] = election.log_epoch
        return replace(ledger, epoch=epochs)

    @cached_property
    def changes_data(self) -> Mask:
        """The writes whose pair of key and value is unique. A repeated write might not change any data."""
        ledger = self.ledger
        order = np.lexsort((ledger.value, ledger.key))
        equals_next = (np.diff(ledger.key[order]) == 0) & (np.diff(ledger.value[order]) == 0)
        unique = np.ones(len(order), np.bool_)
        unique[order[1:][equals_next]] = unique[order[:-1][equals_next]] = False
        return unique

    @cached_property
    def first_disruption_ns(self) -> int:
        """The start of the first fault that may have changed the primary or the set of in-sync replicas.

        A flush stall or a partition is ignored if it overlaps no other fault and is much shorter than the system's
        timeouts.
        """
        injections = sorted(
            (fault for fault in self.injections if not fault.idle), key=lambda fault: fault.from_ns
        )
        for injection, following in zip_longest(injections, injections[1:]):
            end_ns = injection.until_ns or FOREVER
            is_partition = any(evidence.cut for evidence in injection.injected)
            lasted_s = (end_ns - injection.from_ns) / 1e9
            # After a partition heals, traffic resumes only when TCP retransmits. TCP's delay doubles from 0.2 s.
            outage_with_margin_s = 1.5 * (2 * lasted_s + 0.2) if is_partition else 2 * lasted_s
            brief = outage_with_margin_s < self.shortest_timeout_s
            stalled = injection.flushes_stalled or injection.later_flushes_stalled
            overlaps_next = following and following.from_ns <= end_ns
            if not (is_partition or stalled) or not brief or overlaps_next:
                return injection.from_ns
        return FOREVER

    @cached_property
    def lineage(self) -> Lineage:
        """The tree of epochs, which shows the log entries that each election kept and dropped."""
        return Lineage.of(self.events)

    @cached_property
    def final_primary_epoch(self) -> int | None:
        """The final primary's last epoch as primary, or None if it reported no election."""
        last = self.lineage.last.get(self.final_primary or "")
        return last.epoch if last else None

    def may_forget(self, before: Elected, after: Elected) -> bool:
        """Return whether a node that won the election `before` may reuse an epoch number in the election `after`.

        This is permitted in two cases. Either the node lost its disk and no other voter had to know the epoch, or
        a disk that faked its flushes may have made one of the voters forget it.
        """
        voters = set(after.heard) - {after.node}
        if before.cause is Cause.OPERATOR:  # nobody voted, so only the nodes that followed it know its epoch
            stored = (
                event for event in self.events if isinstance(event, Stored) and event.at_ns < after.at_ns
            )
            voters &= {event.node for event in stored if event.epoch >= before.epoch}
        if not voters and self.lost_its_disk(before, after):
            return True
        since_ns = before.at_ns - self.clock_error_ns
        until_ns = after.at_ns + self.clock_error_ns
        faking = self.nodes_with_faked_flushes(since_ns=since_ns, until_ns=until_ns)
        return not faking.isdisjoint((after.node, *after.heard))

    def lost_its_disk(self, before: Elected, after: Elected) -> bool:
        """Return whether a fault may have destroyed a node's disk between two elections that the node won."""
        since_ns = before.at_ns - self.clock_error_ns
        until_ns = after.at_ns + self.clock_error_ns
        return before.node in self.nodes_with_destroyed_disks(since_ns=since_ns, until_ns=until_ns)

    def promotion_of(self, election: Elected) -> Injection | None:
        """Return the operator's promotion that caused an election, or None if there is none."""
        candidates = (
            promotion
            for promotion in self.promotions
            if election.cause is Cause.OPERATOR
            and election.node in promotion.targets
            and promotion.from_ns - self.clock_error_ns <= election.at_ns
        )
        return max(candidates, key=lambda promotion: promotion.from_ns, default=None)

    def compared_nodes(self, promotion: Injection) -> frozenset[str]:
        """Return the nodes whose logs an operator certainly compared in order to choose the most advanced one."""
        if promotion.compared or promotion.aim != MOST_ADVANCED:
            return frozenset(promotion.compared or promotion.candidates)
        return frozenset(self.contract.nodes) - possibly_down_nodes(self.injections, promotion.from_ns)

    def next_surviving(self, key: str, after_ns: int) -> LedgerRow | None:
        """Return the first acknowledged, surviving write invoked after `after_ns` in the log that stores `key`.

        All keys are assumed to share one log if the nodes' status includes a log offset. Otherwise only writes to
        `key` are considered.
        """
        logs = self.derived(_surviving_writes_by_log)
        calls_ns, rows = logs.get(None) or logs.get(key) or ((), ())
        index = bisect_right(calls_ns, after_ns)
        return self.ledger.write(int(rows[index])) if index < len(rows) else None

    @cached_property
    def survived(self) -> Mask:
        """The writes that are in the final state and whose log entry no election dropped.

        A write that a client retried on a new primary can be in the final state although its entry was dropped.
        """
        survived: Mask = self.ledger.present & ~self.dropped
        return survived

    @cached_property
    def dropped(self) -> Mask:
        """The writes whose log entry the final primary lacks, according to the reported elections."""
        ledger = self.ledger
        final_primary_epoch = self.final_primary_epoch
        epochs, epoch_indexes = np.unique(ledger.epoch, return_inverse=True)
        last_kept_offsets = np.full(len(epochs), ENDLESS, dtype=np.int64)
        for index, epoch in enumerate(epochs.tolist()):
            if final_primary_epoch is not None and epoch >= 0:
                last_kept = self.lineage.reach(final_primary_epoch, epoch)
                last_kept_offsets[index] = ENDLESS if last_kept is None else last_kept
        dropped: Mask = ledger.offset > last_kept_offsets[epoch_indexes]
        return dropped

    @cached_property
    def event_index(self) -> NodeEventIndex:
        """The index of the node events."""
        return NodeEventIndex(self.events)

    def nodes_with_destroyed_disks(self, *, since_ns: int, until_ns: int = FOREVER) -> set[str]:
        """Return the nodes whose disks a fault may have destroyed or damaged in an interval."""
        return {
            destruction.node
            for destruction in self.destructions
            if destruction.disk and destruction.from_ns <= until_ns and destruction.until_ns >= since_ns
        }

    def nodes_with_faked_flushes(self, *, since_ns: int, until_ns: int = FOREVER) -> frozenset[str]:
        """Return the nodes whose disks may have faked a flush and then discarded the data in a power failure.

        Only data written at or after `since_ns`, and power failures up to `until_ns`, are considered.
        """
        return frozenset(
            lying_disk.node
            for lying_disk in self.lying_disks
            for destruction in self.destructions
            if destruction.node == lying_disk.node
            and destruction.power
            and destruction.from_ns <= min(lying_disk.until_ns, until_ns)
            and min(destruction.until_ns, lying_disk.until_ns) >= since_ns
            and destruction.until_ns >= lying_disk.from_ns
        )

    @cached_property
    def primary_may_change(self) -> bool:
        """Whether the primary changed. If the system has no node events, any fault is assumed to change it."""
        if self.reports:
            return any(event.cause is not Cause.BOOTSTRAP for event in self.lineage.elections.values())
        return bool(active_injections(self.injections, since_ns=0))

    @cached_property
    def promoted_ns(self) -> int:
        """When an operator first promoted a node or tried to, or FOREVER."""
        elections = (
            election for election in self.lineage.elections.values() if election.cause is Cause.OPERATOR
        )
        elected_ns = (election.at_ns - self.clock_error_ns for election in elections)
        return min((*(promotion.from_ns for promotion in self.promotions), *elected_ns), default=FOREVER)

    @cached_property
    def fencing_end(self) -> tuple[int, str]:
        """The time from which two primaries may coexist despite their leases, and the reason, or (FOREVER, "")."""
        ends = [(FOREVER, ""), (self.promoted_ns, "an operator promoted a node")]
        for election in self.lineage.elections.values():
            if election.gave_up_on:
                ends.append(
                    (election.at_ns - self.clock_error_ns, "an election proceeded without the last primary")
                )
        # A restore destroys all nodes at once, so it leaves no former primary.
        restored = {fault.id for fault in self.restores if fault.has_restored}
        destroyed_ns = [
            destruction.from_ns
            for destruction in self.destructions
            if destruction.disk and destruction.injection not in restored
        ]
        destroyed_ns += (lying_disk.from_ns for lying_disk in self.lying_disks)
        ends += ((from_ns, "copies were destroyed") for from_ns in destroyed_ns)
        return min(ends)

    @cached_property
    def linearizability_end(self) -> tuple[int, str]:
        """The time from which operations need not be linearizable, and the reason, or (FOREVER, "")."""
        if self.contract.primary_reads is not Reads.LINEARIZABLE:
            return 0, "the contract does not guarantee linearizable reads"
        degraded_ns = int(self.ledger.call_ns[self.ledger.degraded].min(initial=FOREVER))
        return min(self.fencing_end, (degraded_ns, "there were degraded acknowledgements"))

    @property
    def final_source(self) -> str:
        """The name of what the final reads have read, for use in a sentence."""
        return self.final_primary or "the cluster"

    def primary_of(self, write: LedgerRow) -> str | None:
        """Return the node that acknowledged a write. If the reply names none, use the primary of its epoch."""
        if write.node is not None or write.epoch is None:
            return write.node or self.only_server
        election = self.lineage.elections.get(write.epoch)
        return election.node if election else None

    def rows_of(self, key: str) -> Ints:
        """Return the ledger's rows of the writes to a key."""
        rows, starts = self.derived(_rows_by_key)
        code = self.key_codes.get(key)
        return rows[:0] if code is None else rows[starts[code] : starts[code + 1]]

    @cached_property
    def key_codes(self) -> Mapping[str, int]:
        """The index of each key in `ledger.keys`."""
        return {key: code for code, key in enumerate(self.ledger.keys)}

    def write_of(self, key: str, value: int) -> LedgerRow | None:
        """Return the write of `value` to `key`, or None if no client wrote it."""
        rows = self.rows_of(key)
        return next(map(self.ledger.write, rows[self.ledger.value[rows] == value].tolist()), None)

    def read_ns(self, key: str) -> int | None:
        """Return when the final primary answered the final read of a key."""
        read = self.ledger.last_reads({key}).get(key)
        return read.return_ns if read else None


def facts_of(run: RecordedRun) -> RunFacts:
    """Return the facts of a run. All checkers share them, so that each index is built only once."""
    return run if isinstance(run, RunFacts) else run.derived(_new_facts)


def _new_facts(run: RecordedRun) -> RunFacts:
    return RunFacts(**asdict(run))


def _rows_by_key(facts: RunFacts) -> tuple[Ints, Ints]:
    """Return the ledger's rows in the order of their keys, and the index at which each key's rows start."""
    ledger = facts.ledger
    counts = np.bincount(ledger.key, minlength=len(ledger.keys))
    return np.argsort(ledger.key, kind="stable"), np.append(0, np.cumsum(counts))


def _surviving_writes_by_log(facts: RunFacts) -> dict[str | None, tuple[Ints, Ints]]:
    """Return the invocation times and ledger rows of the surviving acknowledged writes, by key.

    If all keys share one log, the result has a single item, under None.
    """
    ledger = facts.ledger
    survived = ledger.acknowledged() & ledger.present
    by_key = {}
    one_log = any(sample.offset is not None for sample in facts.statuses)
    of_keys = ((key, facts.rows_of(key)) for key in ledger.keys_of(~ledger.present))
    logs = [(None, np.arange(len(survived)))] if one_log else of_keys
    for key, rows in logs:
        if not ledger.present[rows].all():
            ordered = rows[survived[rows]]
            ordered = ordered[np.argsort(ledger.call_ns[ordered], kind="stable")]
            by_key[key] = ledger.call_ns[ordered], ordered
    return by_key
