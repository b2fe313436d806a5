"""Tells the transactions of the surviving history from those of the branches that a failover gave up.

After a permitted loss the log has branched. A read of the lost branch contradicts the later reads, although each
branch may be well isolated. So isolation is judged on the surviving branch alone, which includes all that came
before the fork. This hides no loss, because `durability` and `dirty-read` judge every write that is left out here.
"""

from msgspec import Struct

from checkers.evidence.epochs import ENDLESS
from checkers.evidence.facts import RunFacts
from checkers.evidence.keys import NODE_READS
from checkers.evidence.ledger import LedgerRow
from harness.api import Operation, Outcome, RecordedRun
from harness.history.history import FAIL


class LostBranches(Struct, frozen=True):
    """The `ids` of the acknowledged operations whose answers need not fit the surviving history.

    Each of the `orphans` is a transaction that survived, with a lost write that it had read.
    """

    ids: frozenset[int] = frozenset()
    orphans: tuple[tuple[Operation, LedgerRow], ...] = ()


def lost_branches(run: RecordedRun) -> LostBranches:
    """Find the operations that wrote or read a lost element, or that a dropped log entry answered.

    An operation that only read surviving elements saw a state from before the fork, whichever node answered.
    """
    facts = RunFacts(run)
    ledger = facts.ledger
    gone = ledger.covered & ~ledger.present & (ledger.outcome != FAIL)
    lost = {(write.key, write.value): write for write in ledger.writes(gone)}
    ids, orphans = set(), []
    for operation in run.history:
        if operation.outcome is not Outcome.OK or operation.f in NODE_READS:
            continue
        writes = run.workload.writes(operation)
        if _entry_dropped(facts, operation) or any(element in lost for element in writes):
            ids.add(operation.id)
        elif lost and (seen := next(filter(None, map(lost.get, run.workload.sees(operation))), None)):
            ids.add(operation.id)
            if writes and all(key in ledger.final for key, _ in writes):
                orphans.append((operation, seen))
    return LostBranches(frozenset(ids), tuple(orphans))


def _entry_dropped(facts: RunFacts, operation: Operation) -> bool:
    """Return whether the answer may come from a log entry that the final primary lacks.

    The elements alone don't show this: a client may have sent one write to the primaries of both branches. A
    `get` has no entry. It fits the surviving history if it shows a prefix of the final list.
    """
    if operation.epoch is None or not facts.run.reports:
        return False
    if operation.f == "get":
        shown = tuple(value for _, value in facts.run.workload.sees(operation))
        if shown == tuple(facts.ledger.final.get(operation.args[0], ())[: len(shown)]):
            return False
    epoch, offset = facts.final_primary_epoch, ENDLESS if operation.offset is None else operation.offset
    if epoch is None or epoch >= facts.lineage.reliable_below:
        return True
    return not facts.lineage.contains(epoch, operation.epoch, offset)
