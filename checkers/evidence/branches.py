"""Finds the transactions that belong to a branch of the log that a failover discarded.

If a failover loses writes, the log forks into a discarded and a surviving branch. Reads from different branches
may contradict each other even if transactions are correctly isolated. Isolation is therefore checked only on the
surviving branch, including everything before the fork. Other checkers report the lost writes.
"""

from msgspec import Struct

from checkers.evidence.epochs import ENDLESS
from checkers.evidence.facts import RunFacts
from checkers.evidence.keys import NODE_READS
from checkers.evidence.ledger import LedgerRow
from harness.api.checker import Operation, Outcome
from harness.history.operation import FAIL


class LostBranches(Struct, frozen=True):
    """The operations that depend on a discarded branch of the log."""

    ids: frozenset[int] = frozenset()
    """The ids of the acknowledged operations whose results need not be consistent with the surviving branch."""
    orphans: tuple[tuple[Operation, LedgerRow], ...] = ()
    """Each transaction that survived although it had read a lost write, together with that write."""


def lost_branches(facts: RunFacts) -> LostBranches:
    """Find the operations that wrote or read a lost value, or whose result came from a discarded log entry."""
    ledger = facts.ledger
    missing = ledger.covered & ledger.missing() & (ledger.outcome != FAIL)
    lost = {(write.key, write.value): write for write in ledger.writes(missing)}
    ids = set()
    orphans = []
    for operation in facts.history:
        if operation.outcome is not Outcome.OK or operation.f in NODE_READS:
            continue
        writes = facts.workload.writes(operation)
        if _entry_dropped(facts, operation) or any(element in lost for element in writes):
            ids.add(operation.id)
        elif lost:
            lost_and_read = [lost[element] for element in facts.workload.sees(operation) if element in lost]
            if lost_and_read:
                ids.add(operation.id)
                if writes and all(key in ledger.final for key, _ in writes):
                    orphans.append((operation, lost_and_read[0]))
    return LostBranches(frozenset(ids), tuple(orphans))


def _entry_dropped(facts: RunFacts, operation: Operation) -> bool:
    """Return whether an operation's result may come from a log entry that the final primary lacks.

    The entry may be missing even if the value survived, because the client may have retried the write.
    A `get` that returned a prefix of the key's final list is assumed to depend only on surviving entries.
    """
    if operation.epoch is None or not facts.reports:
        return False
    if operation.f == "get":
        shown = tuple(value for _, value in facts.workload.sees(operation))
        if shown == tuple(facts.ledger.final.get(operation.args[0], ())[: len(shown)]):
            return False
    epoch = facts.final_primary_epoch
    offset = ENDLESS if operation.offset is None else operation.offset
    if epoch is None or epoch >= facts.lineage.reliable_below:
        return True
    return not facts.lineage.contains(epoch, operation.epoch, offset)
