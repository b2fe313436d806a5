"""Decides whether a read was permitted to miss a write that is in the final state.

The problem
-----------

A contract that does not guarantee linearizable reads still guarantees something. A replica may be behind, but the
list that it returns has no hole. A former primary may be stale, but the only primary shows what it has
acknowledged. Both statements can be false for a correct system if its log has forked.

For example, n1 acknowledges 1, and n2 takes over without it. n2 acknowledges 2, and a read from n2 shows [2].
n3 has received both writes, and is promoted later, so the final list is [1, 2]. The read seems to have a hole.
The same happens if a client retries the write 2 on both primaries.

Invariants
----------

A node is the *sole primary* of a period if it was the primary of one epoch throughout, did not restart, and no
other running node claimed that role. A node that has acknowledged a write was the primary by then, even if only
a later status sample shows its promotion.

- Two writes within such a period entered one log, so every node must show them in the same order.
- The same holds if only the second write is within such a period, and the node remained the primary until the
  final reads. The final list is then the list to which that write was appended.
- Neither holds if the contract has `several_writers`, and a node that was not the primary acknowledged one of
  the two writes.
- A read from the sole primary must show the writes that the node acknowledged in the same period.

Notation
--------

`read.f` is the name of the operation. A client directs `peek` and `get_within` to a specific node, which may be a
replica, whereas `get` is meant for the primary. `facts.reports` is true if the nodes report their own events, such
as elections. Otherwise their roles are known only from periodic status samples.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import dropwhile
from operator import attrgetter

from checkers.evidence.exemptions import Rule
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections, proven_interval
from checkers.evidence.primaries import SAMPLE_NS, Terms
from checkers.evidence.restarts import restarts_of
from checkers.evidence.surviving_writes import SurvivingWrite, SurvivingWrites
from harness.api.checker import (
    Effect,
    Elected,
    Operation,
    Permit,
    RecordedRun,
    Role,
    Started,
    StatusSample,
    SteppedDown,
    Visibility,
)

_TIME = attrgetter("at_ns")


class ReadGuarantees:
    """The guarantees of a run's reads. Get an instance with `facts.derived(ReadGuarantees)`.

    Each public method returns the rule that permits an anomaly, or None if the anomaly is a violation.
    """

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        self._surviving = SurvivingWrites(facts)

        self._shows_only_what_survives = _shows_only_what_survives(facts)
        self._first_untolerated_fault_ns = min(
            (fault.from_ns for fault in facts.contract.storage.untolerated(facts.injections)), default=FOREVER
        )
        self._roles: dict[str, list[StatusSample]] = defaultdict(list)
        for sample in _known_roles(facts):
            self._roles[sample.node].append(sample)

    def rule_for_stale_read(self, read: Operation, write: SurvivingWrite) -> Rule | None:
        """Decide about a read that lacks a write which was acknowledged or read before the read began."""
        contract = self._facts.contract
        answered_ns = read.end_ns
        if read.f != "get":
            return Rule.REPLICA_LAG
        if contract.reads.stale_reads:
            return Rule.STALE_READS
        if write.return_ns > read.call_ns:  # the write had been read, but had not returned yet
            return Rule.PENDING_WRITE
        if contract.fenced and answered_ns < self._facts.forced_ns:
            return self._rule_for_dropped_write(read, write)
        if self._had_unreliable_disk(answered_ns):
            return Rule.UNRELIABLE_DISK
        primary = self._sole_primary(write.call_ns, answered_ns)
        if primary is None or (write.node != primary and self._had_unsampled_rival(primary, write)):
            return Rule.CHANGED_PRIMARY
        return None if primary == (read.node or self._facts.only_server) else Rule.REPLICA_LAG

    def rule_for_exceeded_bound(self, read: Operation, write: SurvivingWrite) -> Rule | None:
        """Decide about a bounded read that lacks a write which is older than its bound."""
        if read.end_ns >= self._facts.promoted_ns:
            return Rule.NO_FENCING
        return self._rule_for_dropped_write(read, write)

    def rule_for_disorder(
        self, read: Operation, first: SurvivingWrite, second: SurvivingWrite
    ) -> Rule | None:
        """Decide about a read that shows `second` without `first`, or before it, although `first` precedes it."""
        if first.key != second.key or first.key not in self._facts.ledger.lists:
            # Such a read may not be atomic, and its keys may be in different shards.
            return Rule.NO_SHARED_ORDER
        if self._had_separate_writers(first, second):
            return Rule.SEVERAL_WRITERS
        may_be_pending = read.f == "peek" and self._facts.contract.reads.peek_shows_pending_writes
        if not self._facts.primary_may_change or (self._shows_only_what_survives and not may_be_pending):
            return None
        if self._had_unreliable_disk(read.end_ns):
            return Rule.UNRELIABLE_DISK
        if self._may_be_rebuilding(read):
            return Rule.REBUILDING
        # One failover may drop a write that the next restores, and a client may retry a write on two primaries.
        return None if self._entered_one_log(first, second) else Rule.CHANGED_PRIMARY

    def ordered_groups(self, writes: Sequence[SurvivingWrite]) -> Iterator[list[SurvivingWrite]]:
        """Yield the writes that have one order despite `several_writers`: each node's, and the primaries'."""
        for node in dict.fromkeys(write.node for write in writes if write.node):
            yield [write for write in writes if write.node == node]
        yield [write for write in writes if write.node and not self._bypassed_primary(write)]

    def _rule_for_dropped_write(self, read: Operation, write: SurvivingWrite) -> Rule | None:
        was_dropped = self._surviving.dropped(write, read.epoch) or self._perhaps_restored(read, write)
        return Rule.RESTORED_WRITE if was_dropped else None

    def _perhaps_restored(self, read: Operation, write: SurvivingWrite) -> bool:
        """Return whether a failover may have dropped the write and a promotion or a restore brought it back."""
        if self._facts.reports or Permit.FAILOVER_SUFFIX not in self._facts.contract.permits:
            return False
        is_restored_later = any(restore.from_ns >= read.call_ns for restore in self._facts.restores)
        if is_restored_later and not self._sole_primary(write.call_ns, read.end_ns):
            return True
        promotions = self._facts.promotions
        promoted_later = {
            node for fault in promotions if fault.from_ns >= read.call_ns for node in fault.targets
        }
        # Any promoted node may have had a write that a replica lacked.
        if write.node is None or read.f != "get":
            return bool(promoted_later)
        return write.node in promoted_later - {read.node}

    def _had_unsampled_rival(self, primary: str, write: SurvivingWrite) -> bool:
        """Return whether a node that was promoted during the term of `primary` may have acknowledged a write."""
        terms = self._facts.derived(Terms)
        term = terms.at(primary, write.return_ns)
        return term is not None and any(
            promotion.node != primary and write.node in (None, promotion.node)
            for promotion in terms.promotions
            if promotion.shown and term.first_ns <= promotion.from_ns <= write.return_ns
        )

    def _had_separate_writers(self, first: SurvivingWrite, second: SurvivingWrite) -> bool:
        """Return whether two nodes accepted the writes independently, rather than before and after a failover."""
        if not self._facts.contract.reads.several_writers or first.node == second.node:
            return False
        return self._bypassed_primary(first) or self._bypassed_primary(second)

    def _bypassed_primary(self, write: SurvivingWrite) -> bool:
        """Return whether the records show that a node other than the primary acknowledged a write."""
        if not write.node:
            return False
        return not self._may_have_been_primary(write.node, write.call_ns, write.return_ns)

    def _had_unreliable_disk(self, by_ns: int) -> bool:
        """Return whether any node's data may have been wrong by then. Replication can spread wrong data."""
        faking = self._facts.nodes_with_faked_flushes(since_ns=0, until_ns=by_ns)
        return bool(faking) or self._first_untolerated_fault_ns <= by_ns

    def _may_be_rebuilding(self, read: Operation) -> bool:
        if read.f == "get" or read.node is None:
            return False
        if self._facts.contract.copies.resync_invalidates_copy:
            return True
        answered_ns = read.end_ns
        for fault in active_injections(self._facts.injections, since_ns=read.call_ns, until_ns=answered_ns):
            if read.node in fault.rebuilt or (
                fault.has_effect(Effect.DISK_LOST) and read.node in fault.targets
            ):
                return True
        samples = self._roles_during(read.node, read.call_ns, answered_ns)
        return any(sample.role is Role.UNKNOWN for sample in samples)

    def _entered_one_log(self, first: SurvivingWrite, second: SurvivingWrite) -> bool:
        since_ns = min(first.call_ns, second.call_ns)
        if self._sole_primary(since_ns, max(first.return_ns, second.return_ns), first):
            return True
        primary = self._sole_primary(second.call_ns, second.return_ns)
        if primary is None or primary != self._facts.final_primary:
            return False
        final = self._facts.ledger.final[first.key]
        is_in_order = final.index(first.value) < final.index(second.value)
        return is_in_order and self._remained_primary(primary, second.call_ns, FOREVER)

    def _sole_primary(self, since_ns: int, until_ns: int, first: SurvivingWrite | None = None) -> str | None:
        """Return the sole primary of a period, or None if the records show none.

        If the period begins with the write `first`, the node that acknowledged it may have just been promoted.
        """
        claimants = [node for node in self._roles if self._may_have_been_primary(node, since_ns, until_ns)]
        if len(claimants) != 1:
            return None
        (node,) = claimants
        promoted_by_ns = -FOREVER
        if first and first.node == node and first.return_ns < FOREVER:
            promoted_by_ns = first.return_ns
        return node if self._remained_primary(node, since_ns, until_ns, promoted_by_ns) else None

    def _may_have_been_primary(self, node: str, since_ns: int, until_ns: int) -> bool:
        """Return whether a node may have claimed the role in a period. One that was down throughout did not."""
        kills = self._facts.faults_with(Effect.KILLED)
        downtimes = filter(None, (proven_interval(fault) for fault in kills if node in fault.targets))
        earlier_downtimes = [(down_ns, up_ns) for down_ns, up_ns in downtimes if down_ns <= since_ns]
        if any(until_ns <= up_ns for _, up_ns in earlier_downtimes):
            return False
        # The role of a server that has been killed says nothing about the server that replaces it.
        killed_ns = max((down_ns for down_ns, _ in earlier_downtimes), default=-FOREVER)
        samples = self._roles_during(node, since_ns, until_ns)
        return any(sample.role is Role.PRIMARY and sample.at_ns >= killed_ns for sample in samples)

    def _remained_primary(
        self, node: str, since_ns: int, until_ns: int, promoted_by_ns: int = -FOREVER
    ) -> bool:
        def precedes_promotion(sample: StatusSample) -> bool:
            return sample.role is not Role.PRIMARY and sample.at_ns < promoted_by_ns

        samples = list(dropwhile(precedes_promotion, self._roles_during(node, since_ns, until_ns)))
        if not samples or any(sample.role is not Role.PRIMARY for sample in samples):
            return False
        if samples[0].epoch != samples[-1].epoch:
            return False
        # Acked notices an exit only after it has happened.
        noticed_ns = until_ns + SAMPLE_NS
        for restart in restarts_of(self._facts, node, partial=True):
            if restart.from_ns <= noticed_ns and since_ns <= (restart.until_ns or FOREVER):
                return False
        # The samples of an endpoint do not show that another server has taken over behind it.
        active = active_injections(self._facts.injections, since_ns=since_ns, until_ns=until_ns)
        return not any(fault.has_effect(Effect.FAILED_OVER) for fault in active)

    def _roles_during(self, node: str, since_ns: int, until_ns: int) -> Sequence[StatusSample]:
        """Return the samples that show each role which a node may have had in a period."""
        samples = self._roles.get(node, [])
        margin_ns = self._facts.clock_error_ns if self._facts.reports else SAMPLE_NS
        first = max(0, bisect_right(samples, since_ns - margin_ns, key=_TIME) - 1)
        end = bisect_left(samples, until_ns + margin_ns + 1, key=_TIME)
        # A node event has the time of the change, but a status sample shows a change only afterwards.
        return samples[first:end] if self._facts.reports else samples[first : end + 1]


def _known_roles(run: RecordedRun) -> Iterator[StatusSample]:
    """Yield the nodes' roles in time order, from their events if they report any, and otherwise from samples."""
    if not run.reports:
        yield from (sample for sample in run.statuses if sample.role is not None)
    for event in run.events:
        if isinstance(event, Elected):
            yield StatusSample(at_ns=event.at_ns, node=event.node, role=Role.PRIMARY, epoch=event.epoch)
        elif isinstance(event, SteppedDown | Started):
            yield StatusSample(at_ns=event.at_ns, node=event.node, role=Role.REPLICA)


def _shows_only_what_survives(facts: RunFacts) -> bool:
    """Return whether reads show only writes with all guaranteed copies, which no failover here may drop."""
    return (
        facts.contract.reads.visibility is Visibility.ON_ACK
        and Permit.FAILOVER_SUFFIX not in facts.contract.permits
        and facts.promoted_ns == FOREVER
        and not facts.ledger.degraded.any()
    )
