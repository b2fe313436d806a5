"""Classifies the loss of an acknowledged write from the nodes' reports.

The first of these questions that has an answer decides:

1. Did a node reuse an epoch number? Then the order of events is unknown from that epoch on.
2. Did a later entry of the same epoch survive? Then the log has a hole, which no contract permits.
3. Which election dropped the write from the surviving history? If none did, only lost disks are an excuse.
4. Did the winner or a voter hold the write on the promised medium? Then the election chose the wrong log. An
   operator may promote a node that lacks the write, but the promoted node must keep what it holds. An operator
   who takes the most advanced node compares all reachable logs, so none of these may have held the write.
5. Was the write acknowledged with too few copies? Then no later event is an excuse.
6. Which clause of the contract covers the fate of the copies? See `checkers.losses.clauses`.

A node still owes a copy that it truncated, unless an earlier election was permitted to drop the write. A degraded
acknowledgement promises only the copies that existed then. It gains full protection once an entry at the same or a
later offset of the same history is acknowledged with all copies.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.fates import Copy, CopyLoss
from checkers.evidence.holders import Copies
from checkers.evidence.incidents import FOREVER, suspects
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.text import names
from checkers.losses.classification import Breach, Classification, LossStatus, forbidden, unproved
from checkers.losses.clauses import DISK_GONE, DroppedWrite, apply_clauses, disks_lied, disks_lost
from harness.api import Elected, Permit

_ABOUT_COPIES = (
    Permit.HOLDERS_DISKS_LOST,
    Permit.PRIMARY_DISK_LOST,
    Permit.UNFLUSHED_COPIES_LOST,
    Permit.GAVE_UP_ON_PRIMARY,
)


class ReportClassifier:
    """Classifies the lost writes of one run whose log entries are known."""

    def __init__(self, facts: RunFacts, copies: Copies) -> None:
        self._facts = facts
        self._short = copies.short
        ledger = facts.ledger
        self._survived = ledger.offset_ranges(copies.judged & facts.survived)
        self._full = ledger.offset_ranges(copies.judged & ~ledger.degraded)

    def classify(self, write: LedgerRow, copies: Sequence[Copy]) -> Classification:
        """Classify the loss of an acknowledged write."""
        assert write.epoch is not None and write.offset is not None, "only traced writes are judged here"
        classification = self._loss(write, tuple(copies), write.epoch, write.offset)
        if classification.permit in _ABOUT_COPIES and (primary := self._unaccounted(write, copies)):
            classification = unproved(
                f"{primary} reported no copy of the write, and no fault struck its disk"
            )
        return replace(
            classification, copies=tuple(copies), episodes=self._episodes(write, copies, classification)
        )

    def _unaccounted(self, write: LedgerRow, copies: Sequence[Copy]) -> str | None:
        """Return the write's primary if nothing says what became of its own copy."""
        facts, primary = self._facts, self._facts.primary_of(write)
        known = {copy.node for copy in copies}
        known.update(gone.node for gone in facts.destructions if gone.disk and gone.until_ns >= write.call_ns)
        return None if primary in known or facts.lied_to(since_ns=write.call_ns) else primary

    def _loss(self, write: LedgerRow, copies: tuple[Copy, ...], epoch: int, offset: int) -> Classification:
        lineage, survivor_epoch = self._facts.lineage, self._facts.survivor_epoch
        if max(epoch, survivor_epoch or 0) >= lineage.reliable_below:
            forgetful = names({after.node for _, after in lineage.forgotten})
            return unproved(f"{forgetful} had forgotten an epoch, so the order of epochs is unknown")
        _, later = self._survived.get(epoch, (-1, -1))
        if later > offset:
            return forbidden(
                Breach.NOT_IN_STATE, f"a hole in the log: offset {later} of epoch {epoch} survived"
            )
        if survivor_epoch is None:
            return unproved("the election of the surviving primary was not reported")
        contained = lineage.contains(survivor_epoch, epoch, offset)
        if contained is None:
            return unproved("an election before the surviving primary's was not reported")
        if contained:
            must = f"no election dropped the write: the log of epoch {survivor_epoch} must contain it"
            return self._not_dropped(write, copies, forbidden(Breach.NOT_IN_STATE, must))
        election = lineage.dropped_by(survivor_epoch, epoch, offset)
        if election is None:
            older = f"epoch {epoch} acknowledged the write, but the older epoch {survivor_epoch} survived"
            return self._not_dropped(write, copies, forbidden(Breach.OLDER_EPOCH, older))
        return self._dropped(write, copies, election)

    def _not_dropped(
        self, write: LedgerRow, copies: tuple[Copy, ...], objection: Classification
    ) -> Classification:
        """Classify a write that no election dropped. Only lost disks overrule the `objection`."""
        counted = self._counted(copies)
        if counted and not self._short[write.row] and all(copy.loss in DISK_GONE for copy in counted):
            return disks_lost(self._facts.contract, counted)
        lied_to = self._facts.lied_to(since_ns=write.call_ns)
        if not counted and lied_to and not self._short[write.row]:
            return disks_lied(self._facts.contract, lied_to)
        return objection

    def _dropped(self, write: LedgerRow, copies: tuple[Copy, ...], election: Elected) -> Classification:
        """Classify a write that `election` dropped. Earlier elections count if they caused truncations."""
        owed, gone, precedent = [], [], None
        for copy in self._counted(copies):
            if not copy.lost_by(election.at_ns + self._facts.tolerance_ns):
                owed.append(copy)
            elif copy.loss is not CopyLoss.TRUNCATED:
                gone.append(copy)
            elif (earlier := self._reason_to_cut(write, copy, election)) is None:
                owed.append(copy)
            else:
                precedent = self._dropped(write, copies, earlier)
                if precedent.status is not LossStatus.PERMITTED:
                    return precedent
        dropped = DroppedWrite(
            contract=self._facts.contract,
            write=write,
            primary=self._facts.primary_of(write),
            election=election,
            owed=tuple(owed),
            gone=tuple(gone),
            promised_ns=self._promised_ns(write),
            short=bool(self._short[write.row]),
            precedent=precedent,
            lied_to=self._facts.lied_to(
                since_ns=write.call_ns, until_ns=election.at_ns + self._facts.tolerance_ns
            ),
            compared=self._compared(write, election),
            tolerance_ns=self._facts.tolerance_ns,
        )
        classification = apply_clauses(dropped)
        return classification if classification is precedent else replace(classification, election=election)

    def _compared(self, write: LedgerRow, election: Elected) -> frozenset[str]:
        """Return the nodes whose logs an operator compared for this election, after the write."""
        promotion = self._facts.promotion_of(election)
        return (
            self._facts.asked(promotion) if promotion and write.end_ns <= promotion.from_ns else frozenset()
        )

    def _counted(self, copies: tuple[Copy, ...]) -> tuple[Copy, ...]:
        medium = self._facts.contract.medium
        return tuple(copy for copy in copies if copy.since_ns(medium) is not None)

    def _reason_to_cut(self, write: LedgerRow, copy: Copy, before: Elected) -> Elected | None:
        """Return the election before `before` that justifies the truncation of a copy.

        The node followed the latest primary that lacked the write. An ancestor of that one may have dropped it.
        """
        assert write.epoch is not None and write.offset is not None and copy.lost_ns is not None
        until_ns = copy.lost_ns + self._facts.tolerance_ns
        earlier = [
            election
            for election in self._facts.lineage.drops(write.epoch, write.offset)
            if election.at_ns <= until_ns and election.at_ns < before.at_ns
        ]
        followed = max(earlier, key=lambda election: election.at_ns, default=None)
        first = followed and self._facts.lineage.dropped_by(followed.epoch, write.epoch, write.offset)
        return first if first in earlier else followed

    def _promised_ns(self, write: LedgerRow) -> int:
        """Return until when a new copy counts as promised: forever, or until a degraded write's return."""
        if not (write.degraded and self._facts.contract.degrades) or self._covered(write):
            return FOREVER
        return write.end_ns + self._facts.tolerance_ns

    def _covered(self, write: LedgerRow) -> bool:
        assert write.epoch is not None and write.offset is not None
        return any(
            last >= write.offset
            if epoch == write.epoch
            else self._facts.lineage.contains(epoch, write.epoch, write.offset)
            for epoch, (_, last) in self._full.items()
            if epoch >= write.epoch
        )

    def _episodes(
        self, write: LedgerRow, copies: Sequence[Copy], classification: Classification
    ) -> tuple[int, ...]:
        """Return the faults that destroyed copies or deposed the primary. The clause's own cause comes first."""
        until_ns = FOREVER if classification.election is None else classification.election.at_ns
        lost = {copy.episode for copy in copies if copy.lost_by(until_ns)}
        destroyed = [episode for episode in self._facts.run.episodes if episode.id in lost]
        destroyed.sort(key=lambda episode: episode.from_ns, reverse=True)
        primary = self._facts.primary_of(write)
        deposed = suspects(self._facts.run.episodes, node=primary, since_ns=write.call_ns, until_ns=until_ns)
        ordered = (*destroyed, *deposed) if classification.permit in _ABOUT_COPIES else (*deposed, *destroyed)
        return tuple(dict.fromkeys(episode.id for episode in ordered))
