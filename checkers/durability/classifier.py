"""Decides for each lost write whether the system's contract (its declared guarantees) permits the loss.

The decision uses the nodes' own reports of their logs (`by_node_events`) where possible, and otherwise only what
is visible from outside (`black_box`). Both methods treat a planned switchover like a failover. A contract may
permit a loss in only one of these two cases, so `reclassify` then applies the contract's rule for switchovers.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.durability import black_box
from checkers.durability.black_box import BlackBoxLoss, WriteTrace
from checkers.durability.by_node_events import NodeEventClassifier
from checkers.durability.classification import (
    Classification,
    LossStatus,
    ViolationKind,
    forbidden,
    permitted,
    unproved,
)
from checkers.evidence.copy_holders import Copies, count_copies
from checkers.evidence.copy_lifetimes import copy_lifetimes
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections, suspect_injections
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.primaries import Terms
from checkers.evidence.text import at, names
from harness.api import Effect, Injection, Permit, checker

_BATCH_SIZE = 50_000
"""The number of writes whose copies are looked up together. Each needs about 500 bytes of memory."""


class LostElement(Struct, frozen=True):
    """A lost write of one value to one key, and its classification."""

    write: LedgerRow
    classification: Classification


class LossClassifier:
    """Classifies the writes that are missing from the final state.

    If a custom fault does not declare its effects (such as destroying a disk), a loss is forbidden only if it
    would be forbidden whatever the fault did.
    """

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        self._why_inconclusive = checker.describe_undeclared(facts.run)
        self._at_worst = (
            LossClassifier(RunFacts(checker.assume_all_effects(facts.run)))
            if self._why_inconclusive
            else None
        )
        self.copies: Copies = count_copies(facts)
        self._by_reports = NodeEventClassifier(facts, self.copies)

    def classify(self, rows: Iterable[int]) -> Iterator[LostElement]:
        """Classify the writes in these rows of `facts.ledger`. Yield them in log order, as far as it is known."""
        if guarantee := self._facts.run.guarantee:
            for lost in self._classify(rows):
                reason = f"the scenario guarantees that {guarantee}; {lost.classification.reason}"
                yield LostElement(lost.write, lost.classification.with_status(LossStatus.FORBIDDEN, reason))
            return
        if self._at_worst is None:
            yield from self._classify(rows)
            return
        rows = tuple(rows)
        for lost, worst in zip(self._classify(rows), self._at_worst.classify(rows), strict=True):
            found = self._allow_for_unknown_effects(lost.classification, worst.classification)
            yield LostElement(lost.write, found)

    def classify_trace(self, trace: WriteTrace) -> Classification:
        """Classify a write whose epoch and log offset are unknown."""
        found = self._classify_black_box(trace)
        if self._at_worst is None:
            return found
        return self._allow_for_unknown_effects(found, self._at_worst.classify_trace(trace))

    def _allow_for_unknown_effects(self, found: Classification, worst: Classification) -> Classification:
        if (
            self._why_inconclusive
            and found.status is LossStatus.FORBIDDEN
            and worst.status is not found.status
        ):
            return found.with_status(LossStatus.UNPROVED, self._why_inconclusive)
        return found

    def _classify(self, rows: Iterable[int]) -> Iterator[LostElement]:
        ledger = self._facts.ledger
        by_epoch: dict[int, list[int]] = defaultdict(list)
        untraced = []
        for row in rows:
            if self._facts.run.reports and self.copies.traced[row]:
                by_epoch[int(ledger.epoch[row])].append(row)
            else:
                untraced.append(row)
        for epoch in sorted(by_epoch):
            yield from self._of_epoch(epoch, by_epoch[epoch])
        for write in map(ledger.write, untraced):
            yield LostElement(write, self._classify_black_box(WriteTrace.of(write, self._facts.contract)))

    def _classify_black_box(self, trace: WriteTrace) -> Classification:
        facts, loss = self._facts, BlackBoxLoss(self._facts, trace)
        rules = (
            black_box.classify_by_roles
            if Permit.FAILOVER_SUFFIX in facts.contract.permits
            else black_box.classify_by_holders
        )
        found = rules(loss)
        if found.status is LossStatus.PERMITTED and loss.node and not facts.contract.reads.stale_reads:
            # A read from the primary may have lacked the write before the fault that permits the loss. Either the
            # write was already lost or the read was stale, and the evidence does not show which.
            at_ns = loss.lacked_ns(loss.node, loss.existed_ns) or FOREVER
            earlier = rules(BlackBoxLoss(facts, trace, at_ns)) if at_ns < loss.successor_ns else found
            if earlier.status is LossStatus.FORBIDDEN:
                found = unproved(
                    f"{loss.node} lacked the write at {at(at_ns)}, before any permitted cause of loss"
                )
        kept = found.status is LossStatus.PERMITTED and loss.at_final_cut()
        if kept and (loss.horizon_ns < kept.call_ns or rules(kept).status is not LossStatus.PERMITTED):
            found = unproved(
                f"{kept.node} had the write until the power cut that ended the run, which must not lose writes"
            )
        if found.status is LossStatus.FORBIDDEN and (
            lying := facts.nodes_with_faked_flushes(since_ns=loss.call_ns)
        ):
            found = unproved(f"the disks of {names(lying)} lied about flushes, and may have lost the write")
        found = self._allow_for_forced_promotion(found, trace)
        until_ns = min(loss.horizon_ns, facts.run.stopped_ns)
        causes = suspect_injections(
            facts.run.injections, node=loss.node, since_ns=loss.call_ns, until_ns=until_ns
        )
        found = replace(found, injections=tuple(injection.id for injection in causes))
        return reclassify(facts, trace.write, found, loss.horizon_ns)

    def _allow_for_forced_promotion(self, found: Classification, trace: WriteTrace) -> Classification:
        """Classify the loss of a degraded write as unproved if its primary was promoted by force.

        A degraded write has fewer copies than usual. An election can allow for that only if the voters know that
        the primary was degraded, and they may not know this if it was promoted without a vote.
        """
        forced = self._facts.contract.fenced and self._facts.forced_ns <= trace.existed_ns
        if (
            forced
            and trace.degraded
            and found.how in (ViolationKind.HOLDER_UNHEARD, ViolationKind.COPY_REMAINED)
        ):
            reason = (
                "an operator had forced a promotion, so the voters may not have known of the degraded writes"
            )
            return replace(found, status=LossStatus.UNPROVED, reason=reason, how=unproved(reason).how)
        return found

    def _of_epoch(self, epoch: int, rows: list[int]) -> Iterator[LostElement]:
        ledger = self._facts.ledger
        found = np.array(rows, dtype=np.int64)
        found = found[np.argsort(ledger.offset[found], kind="stable")]
        for first in range(0, len(found), _BATCH_SIZE):
            some = found[first : first + _BATCH_SIZE]
            writes = map(ledger.write, some.tolist())
            for write, copies in zip(
                writes, copy_lifetimes(self._facts, epoch, ledger.offset[some]), strict=True
            ):
                reported = self._by_reports.classify(write, copies)
                if reported.election:
                    until_ns = reported.election.at_ns + self._facts.tolerance_ns
                    reported = reclassify(self._facts, write, reported, until_ns)
                trace = WriteTrace.of(write, self._facts.contract)
                yield LostElement(write, self._allow_for_forced_promotion(reported, trace))


_AFTER_A_FAILOVER = (Permit.FAILOVER_SUFFIX, Permit.OPERATOR_PROMOTED_NON_HOLDER)
_SUCCESSOR_LACKED = (
    ViolationKind.COPY_REMAINED,
    ViolationKind.HOLDER_UNHEARD,
    ViolationKind.STALE_PRIMARY,
    ViolationKind.VOTER_HELD,
)


def reclassify(facts: RunFacts, write: LedgerRow, found: Classification, until_ns: int) -> Classification:
    """Revise the classification `found` if the write's primary began a switchover by `until_ns`."""
    if (switchover := _switchover_ending_term(facts, write, until_ns)) is None:
        return found
    permitted_as_failover = found.permit in _AFTER_A_FAILOVER
    reason = f"the primary handed over to {names(switchover.targets)}, which lacked the write"
    lossy = Permit.SWITCHOVER_SUFFIX in facts.contract.permits
    if lossy and (permitted_as_failover or found.how in _SUCCESSOR_LACKED):
        classification = permitted(Permit.SWITCHOVER_SUFFIX, reason)
    elif permitted_as_failover and _undisturbed(
        facts, switchover, min(write.call_ns, switchover.from_ns), until_ns
    ):
        classification = forbidden(
            ViolationKind.AT_SWITCHOVER, f"{reason}; a switchover must not lose writes"
        )
    else:
        classification = found
    injections = tuple(dict.fromkeys((switchover.id, *found.injections)))
    return replace(classification, election=found.election, copies=found.copies, injections=injections)


def _switchover_ending_term(facts: RunFacts, write: LedgerRow, until_ns: int) -> Injection | None:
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
        and not any(since_ns <= each.at_ns <= until_ns for each in run.unexpected_exits)
    )
