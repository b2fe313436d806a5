"""Classifies lost writes: from the nodes' reports where possible, and from what shows outside otherwise.

`docs/explanation/verdicts.md` compares the two ways, on simulated runs.

Corrects the classification of a write that a switchover dropped.

To the other rules a switchover looks like a failover, which `async` excuses and the other modes do not. But a
living primary can always wait for its successor. So only the contract's word on switchovers counts, in every mode.

An accusation needs a switchover that went as ordered, while nothing else could have replaced the primary.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.durability import black_box
from checkers.durability.black_box import UnreportedLoss, WriteTrace
from checkers.durability.by_node_events import ReportClassifier
from checkers.durability.classification import (
    Classification,
    LossStatus,
    ViolationKind,
    forbidden,
    permitted,
    unproved,
)
from checkers.evidence.copy_holders import Copies, count_copies
from checkers.evidence.copy_lifetimes import fates
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections, suspects
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.primaries import Terms
from checkers.evidence.text import at, names
from harness.api import Effect, Injection, Permit, checker

_AT_ONCE = 50_000
"""The number of writes whose copies are looked up together. Each takes half a kilobyte."""


class LostElement(Struct, frozen=True):
    """One lost element and its classification."""

    write: LedgerRow
    classification: Classification


class LossClassifier:
    """Classifies the elements that the final primary's final state lacks.

    If a fault declares no effects, a loss is forbidden only if no possible effect of that fault would excuse it.
    """

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        self._doubt = checker.why(facts.run)
        self._at_worst = LossClassifier(RunFacts(checker.at_worst(facts.run))) if self._doubt else None
        self.copies: Copies = count_copies(facts)
        self._by_reports = ReportClassifier(facts, self.copies)

    def classify(self, rows: Iterable[int]) -> Iterator[LostElement]:
        """Classify rows of the ledger. Rows with a log entry come first, by epoch and offset."""
        if guarantee := self._facts.run.guarantee:
            for lost in self._classify(rows):
                reason = f"the scenario guarantees that {guarantee}; {lost.classification.reason}"
                yield LostElement(lost.write, lost.classification.overruled(LossStatus.FORBIDDEN, reason))
            return
        if self._at_worst is None:
            yield from self._classify(rows)
            return
        rows = tuple(rows)
        for lost, at_worst in zip(self._classify(rows), self._at_worst.classify(rows), strict=True):
            yield replace(lost, classification=self._doubted(lost.classification, at_worst.classification))

    def classify_trace(self, trace: WriteTrace) -> Classification:
        """Classify a write whose log entry is unknown."""
        found = self._unreported(trace)
        return self._doubted(found, self._at_worst.classify_trace(trace)) if self._at_worst else found

    def _doubted(self, found: Classification, at_worst: Classification) -> Classification:
        """Turn forbidden into unproved if a fault without declared effects may excuse the loss."""
        if self._doubt and found.status is LossStatus.FORBIDDEN and at_worst.status is not found.status:
            return found.overruled(LossStatus.UNPROVED, self._doubt)
        return found

    def _classify(self, rows: Iterable[int]) -> Iterator[LostElement]:
        ledger = self._facts.ledger
        by_epoch: dict[int, list[int]] = defaultdict(list)
        untraced = []
        for row in rows:
            if self._facts.run.reports and self.copies.judged[row]:
                by_epoch[int(ledger.epoch[row])].append(row)
            else:
                untraced.append(row)
        for epoch in sorted(by_epoch):
            yield from self._of_epoch(epoch, by_epoch[epoch])
        for write in map(ledger.write, untraced):
            yield LostElement(write, self._unreported(WriteTrace.of(write, self._facts.contract)))

    def _unreported(self, trace: WriteTrace) -> Classification:
        facts, loss = self._facts, UnreportedLoss(self._facts, trace)
        rules = (
            black_box.classify_by_roles
            if Permit.FAILOVER_SUFFIX in facts.contract.permits
            else black_box.classify_by_holders
        )
        found = rules(loss)
        if found.status is LossStatus.PERMITTED and loss.node and not facts.contract.reads.stale_reads:
            # The primary's own read may show an earlier loss. It can't prove one, because it may be stale.
            at_ns = loss.lacked_ns(loss.node, loss.existed_ns) or FOREVER
            earlier = rules(UnreportedLoss(facts, trace, at_ns)) if at_ns < loss.successor_ns else found
            if earlier.status is LossStatus.FORBIDDEN:
                found = unproved(f"{loss.node} lacked the write at {at(at_ns)}, before anything excused that")
        kept = found.status is LossStatus.PERMITTED and loss.at_final_cut()
        if kept and (loss.horizon_ns < kept.call_ns or rules(kept).status is not LossStatus.PERMITTED):
            found = unproved(f"{kept.node} showed the write until the final power cut, which is no excuse")
        if found.status is LossStatus.FORBIDDEN and (lied_to := facts.lied_to(since_ns=loss.call_ns)):
            found = unproved(f"the disks of {names(lied_to)} lied about flushes, and may have lost the write")
        found = self._after_force(found, trace)
        until_ns = min(loss.horizon_ns, facts.run.stopped_ns)
        causes = suspects(facts.run.injections, node=loss.node, since_ns=loss.call_ns, until_ns=until_ns)
        found = replace(found, injections=tuple(injection.id for injection in causes))
        return reclassify(facts, trace.write, found, loss.horizon_ns)

    def _after_force(self, found: Classification, trace: WriteTrace) -> Classification:
        """Withdraw an accusation if an election could not know that a forced primary went on alone."""
        forced = self._facts.contract.fenced and self._facts.forced_ns <= trace.existed_ns
        if (
            forced
            and trace.degraded
            and found.how in (ViolationKind.HOLDER_UNHEARD, ViolationKind.COPY_REMAINED)
        ):
            reason = (
                "an operator had forced a promotion, so no majority may have known of the degraded writes"
            )
            return replace(found, status=LossStatus.UNPROVED, reason=reason, how=unproved(reason).how)
        return found

    def _of_epoch(self, epoch: int, rows: list[int]) -> Iterator[LostElement]:
        ledger = self._facts.ledger
        found = np.array(rows, dtype=np.int64)
        found = found[np.argsort(ledger.offset[found], kind="stable")]
        for first in range(0, len(found), _AT_ONCE):
            some = found[first : first + _AT_ONCE]
            writes = map(ledger.write, some.tolist())
            for write, copies in zip(writes, fates(self._facts, epoch, ledger.offset[some]), strict=True):
                reported = self._by_reports.classify(write, copies)
                if reported.election:
                    until_ns = reported.election.at_ns + self._facts.tolerance_ns
                    reported = reclassify(self._facts, write, reported, until_ns)
                trace = WriteTrace.of(write, self._facts.contract)
                yield LostElement(write=write, classification=self._after_force(reported, trace))


_AFTER_A_FAILOVER = (Permit.FAILOVER_SUFFIX, Permit.OPERATOR_PROMOTED_NON_HOLDER)
_SUCCESSOR_LACKED = (
    ViolationKind.COPY_REMAINED,
    ViolationKind.HOLDER_UNHEARD,
    ViolationKind.STALE_PRIMARY,
    ViolationKind.VOTER_HELD,
)


def reclassify(facts: RunFacts, write: LedgerRow, found: Classification, until_ns: int) -> Classification:
    """Return the classification of a write that was lost by `until_ns`. Without a switchover that is `found`."""
    if (switchover := _ending_its_term(facts, write, until_ns)) is None:
        return found
    excused = found.permit in _AFTER_A_FAILOVER
    reason = f"the primary handed over to {names(switchover.targets)}, which lacked the write"
    lossy = Permit.SWITCHOVER_SUFFIX in facts.contract.permits
    if lossy and (excused or found.how in _SUCCESSOR_LACKED):
        ruling = permitted(Permit.SWITCHOVER_SUFFIX, reason)
    elif excused and _undisturbed(facts, switchover, min(write.call_ns, switchover.from_ns), until_ns):
        ruling = forbidden(ViolationKind.AT_SWITCHOVER, f"{reason}; a switchover may lose nothing")
    else:
        ruling = found
    injections = tuple(dict.fromkeys((switchover.id, *found.injections)))
    return replace(ruling, election=found.election, copies=found.copies, injections=injections)


def _ending_its_term(facts: RunFacts, write: LedgerRow, until_ns: int) -> Injection | None:
    """Return the switchover by which the write's primary gave up the term in which it took the write."""
    for each in facts.switchovers:
        terms, primary = facts.run.derived(Terms), facts.primary_of(write)
        if each.from_ns > until_ns or primary in each.targets:
            continue
        own, ended = terms.at(primary, write.end_ns), terms.at(None, each.from_ns)
        if own == ended and (own or write.call_ns <= (each.until_ns or FOREVER)):
            return each
    return None


def _undisturbed(facts: RunFacts, switchover: Injection, since_ns: int, until_ns: int) -> bool:
    """Return whether the switchover was the only change of primary in an interval, and no node failed."""
    run = facts.run
    others = (each for each in run.injections if each is not switchover and not each.idle)
    active = active_injections(others, since_ns=since_ns, until_ns=until_ns)
    leaders = {term.node for term in run.derived(Terms).terms if since_ns < term.first_ns <= until_ns}
    return (
        switchover.injection_proven
        and not switchover.spared
        and leaders.issubset(switchover.targets)
        and all(each.effects == (Effect.SLOWED,) for each in active)
        and not any(since_ns <= unexpected_exit.at_ns <= until_ns for unexpected_exit in run.unexpected_exits)
    )
