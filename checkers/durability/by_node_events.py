"""Classifies the loss of an acknowledged write as permitted, forbidden or unproved, using node events.

Node events are the nodes' own reports of stored entries, truncations and elections. The system's contract declares
which losses it permits, and whether replicas must keep a copy in memory or on disk (the *guaranteed medium*). An
election *drops* a write if the winner's log lacks it. The first of these rules that matches decides:

1. If a node reused an epoch number (Raft's term), the order of later epochs is unknown, and the loss is unproved.
2. If a later entry of the same epoch survived, the log has a hole, which is forbidden.
3. If no election dropped the write, the loss is permitted only if the disks that held it were destroyed.
4. If the winner or a voter had the write on the guaranteed medium, the election chose the wrong log, which is
   forbidden. If an operator compared logs to choose a node, the compared nodes count as voters.
5. If the write was acknowledged with too few copies, the loss is forbidden whatever happened later.
6. Otherwise, `apply_clauses` looks for a clause of the contract that covers what happened to the copies.

A node that truncated the write is treated as still having it, unless the node was following an election that was
permitted to drop the write. A primary with too few replicas may mark an acknowledgement as *degraded*, which
guarantees only the copies that existed at the time. The write gets the full guarantee once a later entry of the
same log is acknowledged normally.
"""

from collections.abc import Collection, Sequence

from msgspec import Struct
from msgspec.structs import replace

from checkers.durability.classification import (
    Classification,
    LossStatus,
    ViolationKind,
    forbidden,
    permitted,
    unproved,
)
from checkers.evidence.copy_holders import Copies
from checkers.evidence.copy_lifetimes import Copy, CopyLoss
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, suspect_injections
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.node_events import NEVER
from checkers.evidence.text import names, seconds
from harness.api import Cause, Contract, Elected, Permit

_ABOUT_COPIES = (
    Permit.HOLDERS_DISKS_LOST,
    Permit.PRIMARY_DISK_LOST,
    Permit.UNFLUSHED_COPIES_LOST,
    Permit.GAVE_UP_ON_PRIMARY,
)


class NodeEventClassifier:
    """Classifies lost writes whose epoch and log offset are known."""

    def __init__(self, facts: RunFacts, copies: Copies) -> None:
        self._facts = facts
        self._short = copies.short
        ledger = facts.ledger
        self._survived = ledger.offset_ranges(copies.traced & facts.survived)
        self._full = ledger.offset_ranges(copies.traced & ~ledger.degraded)

    def classify(self, write: LedgerRow, copies: Sequence[Copy]) -> Classification:
        """Classify the loss of an acknowledged write."""
        assert write.epoch is not None and write.offset is not None, "the write's log entry must be known"
        classification = self._classify_loss(write, tuple(copies), write.epoch, write.offset)
        if classification.permit in _ABOUT_COPIES and (
            primary := self._primary_without_evidence(write, copies)
        ):
            classification = unproved(
                f"{primary} reported no copy of the write, and no fault affected its disk"
            )
        return replace(
            classification, copies=tuple(copies), injections=self._injections(write, copies, classification)
        )

    def _primary_without_evidence(self, write: LedgerRow, copies: Sequence[Copy]) -> str | None:
        facts, primary = self._facts, self._facts.primary_of(write)
        known = {copy.node for copy in copies}
        known.update(gone.node for gone in facts.destructions if gone.disk and gone.until_ns >= write.call_ns)
        return None if primary in known or facts.nodes_with_faked_flushes(since_ns=write.call_ns) else primary

    def _classify_loss(
        self, write: LedgerRow, copies: tuple[Copy, ...], epoch: int, offset: int
    ) -> Classification:
        lineage, final_primary_epoch = self._facts.lineage, self._facts.final_primary_epoch
        if max(epoch, final_primary_epoch or 0) >= lineage.reliable_below:
            forgetful = names({after.node for _, after in lineage.forgotten})
            return unproved(f"{forgetful} had forgotten an epoch, so the order of epochs is unknown")
        _, later = self._survived.get(epoch, (-1, -1))
        if later > offset:
            return forbidden(
                ViolationKind.NOT_IN_STATE, f"a hole in the log: offset {later} of epoch {epoch} survived"
            )
        if final_primary_epoch is None:
            return unproved("the election of the surviving primary was not reported")
        contained = lineage.contains(final_primary_epoch, epoch, offset)
        if contained is None:
            return unproved("an election before the surviving primary's was not reported")
        if contained:
            must = f"no election dropped the write: the log of epoch {final_primary_epoch} must contain it"
            return self._classify_not_dropped(write, copies, forbidden(ViolationKind.NOT_IN_STATE, must))
        election = lineage.dropped_by(final_primary_epoch, epoch, offset)
        if election is None:
            older = (
                f"epoch {epoch} acknowledged the write, but the older epoch {final_primary_epoch} survived"
            )
            return self._classify_not_dropped(write, copies, forbidden(ViolationKind.OLDER_EPOCH, older))
        return self._classify_dropped(write, copies, election)

    def _classify_not_dropped(
        self, write: LedgerRow, copies: tuple[Copy, ...], objection: Classification
    ) -> Classification:
        """Classify a write that no election dropped. Return `objection` unless disk faults explain the loss."""
        counted = self._on_guaranteed_medium(copies)
        if counted and not self._short[write.row] and all(copy.loss in DISK_GONE for copy in counted):
            return disks_lost(self._facts.contract, counted)
        nodes_with_faked_flushes = self._facts.nodes_with_faked_flushes(since_ns=write.call_ns)
        if not counted and nodes_with_faked_flushes and not self._short[write.row]:
            return disks_lied(self._facts.contract, nodes_with_faked_flushes)
        return objection

    def _classify_dropped(
        self, write: LedgerRow, copies: tuple[Copy, ...], election: Elected
    ) -> Classification:
        expected, gone, precedent = [], [], None
        for copy in self._on_guaranteed_medium(copies):
            if not copy.lost_by(election.at_ns + self._facts.tolerance_ns):
                expected.append(copy)
            elif copy.loss is not CopyLoss.TRUNCATED:
                gone.append(copy)
            elif (earlier := self._reason_to_truncate(write, copy, election)) is None:
                expected.append(copy)
            else:
                precedent = self._classify_dropped(write, copies, earlier)
                if precedent.status is not LossStatus.PERMITTED:
                    return precedent
        dropped = DroppedWrite(
            contract=self._facts.contract,
            write=write,
            primary=self._facts.primary_of(write),
            election=election,
            expected=tuple(expected),
            gone=tuple(gone),
            guaranteed_ns=self._guaranteed_ns(write),
            short=bool(self._short[write.row]),
            precedent=precedent,
            nodes_with_faked_flushes=self._facts.nodes_with_faked_flushes(
                since_ns=write.call_ns, until_ns=election.at_ns + self._facts.tolerance_ns
            ),
            compared=self._compared(write, election),
            tolerance_ns=self._facts.tolerance_ns,
        )
        classification = apply_clauses(dropped)
        return classification if classification is precedent else replace(classification, election=election)

    def _compared(self, write: LedgerRow, election: Elected) -> frozenset[str]:
        promotion = self._facts.promotion_of(election)
        return (
            self._facts.compared_nodes(promotion)
            if promotion and write.end_ns <= promotion.from_ns
            else frozenset()
        )

    def _on_guaranteed_medium(self, copies: tuple[Copy, ...]) -> tuple[Copy, ...]:
        medium = self._facts.contract.copies.replica_storage
        return tuple(copy for copy in copies if copy.since_ns(medium) is not None)

    def _reason_to_truncate(self, write: LedgerRow, copy: Copy, before: Elected) -> Elected | None:
        """Return an election, earlier than `before`, that justifies the truncation of a copy, or None."""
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

    def _guaranteed_ns(self, write: LedgerRow) -> int:
        """Return the value of `DroppedWrite.guaranteed_ns` for a write."""
        if not (write.degraded and self._facts.contract.copies.degrades) or self._gained_full_guarantee(
            write
        ):
            return FOREVER
        return write.end_ns + self._facts.tolerance_ns

    def _gained_full_guarantee(self, write: LedgerRow) -> bool:
        assert write.epoch is not None and write.offset is not None
        return any(
            last >= write.offset
            if epoch == write.epoch
            else self._facts.lineage.contains(epoch, write.epoch, write.offset)
            for epoch, (_, last) in self._full.items()
            if epoch >= write.epoch
        )

    def _injections(
        self, write: LedgerRow, copies: Sequence[Copy], classification: Classification
    ) -> tuple[int, ...]:
        """Return the injections that destroyed copies or deposed the primary, with the main cause first."""
        until_ns = FOREVER if classification.election is None else classification.election.at_ns
        lost = {copy.injection for copy in copies if copy.lost_by(until_ns)}
        destroyed = [injection for injection in self._facts.run.injections if injection.id in lost]
        destroyed.sort(key=lambda injection: injection.from_ns, reverse=True)
        primary = self._facts.primary_of(write)
        deposed = suspect_injections(
            self._facts.run.injections, node=primary, since_ns=write.call_ns, until_ns=until_ns
        )
        ordered = (*destroyed, *deposed) if classification.permit in _ABOUT_COPIES else (*deposed, *destroyed)
        return tuple(dict.fromkeys(injection.id for injection in ordered))


DISK_GONE = (CopyLoss.WIPED, CopyLoss.DAMAGED)

_DISKS = (Permit.HOLDERS_DISKS_LOST, Permit.PRIMARY_DISK_LOST)
"""The clauses that permit a loss after disks are destroyed. Every contract has one of them."""


class DroppedWrite(Struct, frozen=True, kw_only=True):
    """A lost write, the election that dropped it, and the state of its copies at that election."""

    contract: Contract
    write: LedgerRow
    primary: str | None
    """The node that acknowledged the write."""
    election: Elected
    expected: tuple[Copy, ...]
    """The copies on the guaranteed medium that no fault had destroyed, and that should therefore still exist."""
    gone: tuple[Copy, ...]
    """The copies on the guaranteed medium that a fault had destroyed."""
    guaranteed_ns: int
    """The guarantee covers only copies made by this time. It is FOREVER unless the write was degraded."""
    short: bool
    """Whether the write was acknowledged with too few copies."""
    precedent: Classification | None
    """The result of classifying the loss for an earlier election that made nodes truncate the write."""
    nodes_with_faked_flushes: frozenset[str]
    """The nodes whose disks faked the flush and then lost power."""
    compared: frozenset[str]
    """The nodes whose logs an operator compared in order to promote the most advanced node."""
    tolerance_ns: int

    @property
    def heard(self) -> frozenset[str]:
        """The nodes whose logs were compared, by the election or by an operator. This includes the winner."""
        by_hand = self.election.cause is Cause.OPERATOR
        return frozenset({self.election.node, *self.compared, *(() if by_hand else self.election.heard)})

    def since_ns(self, copy: Copy) -> int:
        """Return when a copy reached the guaranteed medium."""
        since_ns = copy.since_ns(self.contract.copies.replica_storage)
        return NEVER if since_ns is None else since_ns

    def guaranteed(self, copies: tuple[Copy, ...]) -> tuple[Copy, ...]:
        """Return the copies that the acknowledgement guaranteed."""
        return tuple(copy for copy in copies if self.since_ns(copy) <= self.guaranteed_ns)


def apply_clauses(dropped: DroppedWrite) -> Classification:
    """Classify the loss as forbidden if a rule was violated, and otherwise by the clause that permits it."""
    if objection := _wrong_log(dropped):
        return objection
    if dropped.short:
        reason = "the write was acknowledged with fewer copies than guaranteed, so no clause permits its loss"
        return forbidden(ViolationKind.TOO_FEW_COPIES, reason)
    if dropped.election.cause is Cause.OPERATOR and not dropped.compared:
        reason = f"an operator promoted {dropped.election.node}, which did not hold the write"
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, reason)
    if Permit.FAILOVER_SUFFIX in dropped.contract.permits:
        return _after_a_failover(dropped)
    return _without_holders(dropped)


def _wrong_log(dropped: DroppedWrite) -> Classification | None:
    election = dropped.election
    before_ns = election.at_ns - dropped.tolerance_ns
    holders = {
        copy.node: copy
        for copy in dropped.expected
        if copy.node in dropped.heard and dropped.since_ns(copy) < before_ns
    }
    if not holders:
        return None
    truncated = [
        node
        for node, copy in holders.items()
        if copy.loss is CopyLoss.TRUNCATED and copy.lost_by(election.at_ns)
    ]
    verb = "should have had" if truncated else "had"
    mistake = f"; {names(truncated)} truncated the write, and no election justified that" if truncated else ""
    if election.node in holders:
        reason = f"{election.node} {verb} the write when it became primary of epoch {election.epoch}"
        return forbidden(ViolationKind.WINNER_HELD, reason + mistake)
    who = f"the election of {election.node} for epoch {election.epoch} examined the log of {names(holders)}, which"
    if dropped.compared:
        compared = f"an operator compared the logs of {names(dropped.compared)}"
        who = f"{compared} and promoted {election.node} as the most advanced, but {names(holders)}"
    return forbidden(ViolationKind.VOTER_HELD, f"{who} {verb} the write{mistake}", holders)


def _after_a_failover(dropped: DroppedWrite) -> Classification:
    """Apply the clauses of a mode that guarantees nothing beyond the primary's own disk."""
    election, late_ns = dropped.election, dropped.write.call_ns - dropped.election.at_ns
    if dropped.contract.fenced and late_ns > dropped.tolerance_ns:
        return forbidden(
            ViolationKind.STALE_PRIMARY,
            f"{dropped.primary or 'a stale primary'} accepted the write {seconds(late_ns)} after {election.node} "
            f"had become primary of epoch {election.epoch}",
        )
    if dropped.precedent is not None:
        return dropped.precedent
    own = [copy for copy in dropped.gone if copy.node == dropped.primary and copy.loss in DISK_GONE]
    if own and Permit.PRIMARY_DISK_LOST in dropped.contract.permits:
        reason = (
            f"a fault destroyed or damaged the disk of {dropped.primary}, and {_describe_voters(dropped)}"
        )
        return permitted(Permit.PRIMARY_DISK_LOST, reason)
    if dropped.primary in dropped.nodes_with_faked_flushes:
        return disks_lied(dropped.contract, {dropped.primary})
    if election.node == dropped.primary:
        return unproved(f"{election.node} was re-elected without the write, and never reported a copy")
    return permitted(
        Permit.FAILOVER_SUFFIX, f"after a failover to {election.node}: {_describe_voters(dropped)}"
    )


def _describe_voters(dropped: DroppedWrite) -> str:
    heard = dropped.compared or dropped.election.heard
    return f"the election for epoch {dropped.election.epoch} found the write on none of {names(heard)}"


def _without_holders(dropped: DroppedWrite) -> Classification:
    """Apply the clauses of the modes that guarantee copies on several nodes.

    The write must survive if any node still has a copy, even a node that did not vote. There are two exceptions:
    the contract may let an election proceed without the former primary, and an election cannot find a write that
    a voter's disk only pretended to flush.
    """
    expected, gone = dropped.guaranteed(dropped.expected), dropped.guaranteed(dropped.gone)
    if misled := dropped.nodes_with_faked_flushes & dropped.heard:
        return disks_lied(dropped.contract, misled)
    missed = {copy.node for copy in expected}
    if missed == {dropped.election.gave_up_on} and Permit.GAVE_UP_ON_PRIMARY in dropped.contract.permits:
        reason = (
            f"{dropped.election.gave_up_on} still held the write, but the election did not wait for that node"
        )
        return permitted(Permit.GAVE_UP_ON_PRIMARY, reason)
    if missed and dropped.compared and missed.isdisjoint(dropped.compared):
        reason = f"{names(missed)} still held the write, and could not be reached when an operator promoted"
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{reason} {dropped.election.node}")
    if missed:
        late = dropped.write.call_ns > dropped.election.at_ns + dropped.tolerance_ns
        unfenced = late and missed & dropped.heard  # A voter accepted the write after it had voted.
        return forbidden(
            ViolationKind.STALE_PRIMARY if unfenced else ViolationKind.HOLDER_UNHEARD,
            f"{names(missed)} still held the write, but {dropped.election.node} lacked it and was elected",
            missed - dropped.heard or missed,
        )
    if dropped.precedent is not None:
        return dropped.precedent
    if not gone and dropped.nodes_with_faked_flushes:
        return disks_lied(dropped.contract, dropped.nodes_with_faked_flushes)
    if not gone:
        return unproved("no node reported a copy of the write")
    if all(copy.loss in DISK_GONE for copy in gone):
        return disks_lost(dropped.contract, gone)
    unflushed = {copy.node for copy in gone if copy.disk_ns is None}
    reason = f"{names(unflushed)} lost power before reporting a flush"
    if wiped := {copy.node for copy in gone} - unflushed:
        reason += f", and faults destroyed or damaged the disks of {names(wiped)}"
    return permitted(Permit.UNFLUSHED_COPIES_LOST, reason)


def disks_lied(contract: Contract, nodes: Collection[str]) -> Classification:
    """Classify a write that was lost because disks faked their flushes. Such disks count as destroyed."""
    reason = f"the disks of {names(nodes)} lied about flushes, and may have lost the write in a power cut"
    permit = next(permit for permit in _DISKS if permit in contract.permits)
    return permitted(permit, reason)


def disks_lost(contract: Contract, gone: tuple[Copy, ...]) -> Classification:
    """Classify a write whose copies were all on destroyed or damaged disks."""
    for permit in _DISKS:
        if permit in contract.permits:
            holders = names({copy.node for copy in gone})
            return permitted(
                permit,
                f"faults destroyed or damaged the disks of {holders}, and no other node held the write",
            )
    return forbidden(
        ViolationKind.DISKS_LOST,
        "all copies were on destroyed disks, but the contract does not permit this loss",
    )
