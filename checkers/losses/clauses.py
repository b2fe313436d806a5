"""Applies the clauses of a contract to a write that an election dropped."""

from collections.abc import Collection

from msgspec import Struct

from checkers.evidence.fates import Copy, CopyLoss
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.reports import NEVER
from checkers.evidence.text import names, seconds
from checkers.losses.classification import Breach, Classification, forbidden, permitted, unproved
from harness.api import Cause, Contract, Elected, Permit

DISK_GONE = (CopyLoss.WIPED, CopyLoss.DAMAGED)

_DISKS = (Permit.HOLDERS_DISKS_LOST, Permit.PRIMARY_DISK_LOST)
"""The clauses about lost disks; every contract has one of them."""


class DroppedWrite(Struct, frozen=True, kw_only=True):
    """A lost write, the election that dropped it, and the state of its copies at that election."""

    contract: Contract
    write: LedgerRow
    primary: str | None
    """The node that acknowledged the write."""
    election: Elected
    owed: tuple[Copy, ...]
    """The copies on the promised medium that no fault had destroyed. `gone` holds the others."""
    gone: tuple[Copy, ...]
    promised_ns: int
    """Copies made after this time were not promised."""
    short: bool
    """The write was acknowledged with too few copies."""
    precedent: Classification | None
    """The classification at an earlier election, if that election made nodes truncate the write."""
    lied_to: frozenset[str]
    """The nodes whose disks lied about the flush and then lost power."""
    compared: frozenset[str]
    """The nodes whose logs an operator compared, to promote the most advanced."""
    tolerance_ns: int

    @property
    def heard(self) -> frozenset[str]:
        """The nodes whose logs counted. Without a comparison, an operator hears only the promoted node."""
        by_hand = self.election.cause is Cause.OPERATOR
        return frozenset({self.election.node, *self.compared, *(() if by_hand else self.election.heard)})

    def since_ns(self, copy: Copy) -> int:
        """Return when a copy reached the promised medium."""
        since_ns = copy.since_ns(self.contract.medium)
        return NEVER if since_ns is None else since_ns

    def promised(self, copies: tuple[Copy, ...]) -> tuple[Copy, ...]:
        """Return the copies that the acknowledgement promised."""
        return tuple(copy for copy in copies if self.since_ns(copy) <= self.promised_ns)


def apply_clauses(dropped: DroppedWrite) -> Classification:
    """Return the first objection to the loss, or else the clause that excuses it."""
    if objection := _wrong_log(dropped):
        return objection
    if dropped.short:
        reason = "the write was acknowledged with fewer copies than promised, so nothing excuses it"
        return forbidden(Breach.TOO_FEW_COPIES, reason)
    if dropped.election.cause is Cause.OPERATOR and not dropped.compared:
        reason = f"an operator promoted {dropped.election.node}, which did not hold the write"
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, reason)
    if Permit.FAILOVER_SUFFIX in dropped.contract.permits:
        return _after_a_failover(dropped)
    return _without_holders(dropped)


def _wrong_log(dropped: DroppedWrite) -> Classification | None:
    """Return an objection if the winner or a voter held the write."""
    election = dropped.election
    before_ns = election.at_ns - dropped.tolerance_ns
    holders = {
        copy.node: copy
        for copy in dropped.owed
        if copy.node in dropped.heard and dropped.since_ns(copy) < before_ns
    }
    if not holders:
        return None
    cut = [
        node
        for node, copy in holders.items()
        if copy.loss is CopyLoss.TRUNCATED and copy.lost_by(election.at_ns)
    ]
    verb = "should have had" if cut else "had"
    mistake = f"; {names(cut)} truncated the write, and no election justified that" if cut else ""
    if election.node in holders:
        reason = f"{election.node} {verb} the write when it became primary of epoch {election.epoch}"
        return forbidden(Breach.WINNER_HELD, reason + mistake)
    who = f"the election of {election.node} for epoch {election.epoch} heard {names(holders)}, which"
    if dropped.compared:
        compared = f"an operator compared the logs of {names(dropped.compared)}"
        who = f"{compared} and promoted {election.node} as the most advanced, but {names(holders)}"
    return forbidden(Breach.VOTER_HELD, f"{who} {verb} the write{mistake}", holders)


def _after_a_failover(dropped: DroppedWrite) -> Classification:
    """Apply the clauses of a mode that promises nothing beyond the primary's own disk."""
    election, late_ns = dropped.election, dropped.write.call_ns - dropped.election.at_ns
    if dropped.contract.fenced and late_ns > dropped.tolerance_ns:
        return forbidden(
            Breach.STALE_PRIMARY,
            f"{dropped.primary or 'a stale primary'} accepted the write {seconds(late_ns)} after {election.node} "
            f"had become primary of epoch {election.epoch}",
        )
    if dropped.precedent is not None:
        return dropped.precedent
    own = [copy for copy in dropped.gone if copy.node == dropped.primary and copy.loss in DISK_GONE]
    if own and Permit.PRIMARY_DISK_LOST in dropped.contract.permits:
        reason = f"a fault destroyed or damaged the disk of {dropped.primary}, and {_unheard(dropped)}"
        return permitted(Permit.PRIMARY_DISK_LOST, reason)
    if dropped.primary in dropped.lied_to:
        return disks_lied(dropped.contract, {dropped.primary})
    if election.node == dropped.primary:
        return unproved(f"{election.node} was re-elected without the write, and never reported a copy")
    return permitted(Permit.FAILOVER_SUFFIX, f"after a failover to {election.node}: {_unheard(dropped)}")


def _unheard(dropped: DroppedWrite) -> str:
    heard = dropped.compared or dropped.election.heard
    return f"the election for epoch {dropped.election.epoch} heard {names(heard)}, and none held the write"


def _without_holders(dropped: DroppedWrite) -> Classification:
    """Apply the clauses of the modes that promise copies on several nodes.

    Every copy that no fault destroyed is owed, whether or not the election heard its node. There are two
    exceptions. The contract may let an election give up on the former primary. And an election can't know better
    if a voter's disk lied.
    """
    owed, gone = dropped.promised(dropped.owed), dropped.promised(dropped.gone)
    if misled := dropped.lied_to & dropped.heard:
        return disks_lied(dropped.contract, misled)
    missed = {copy.node for copy in owed}
    if missed == {dropped.election.gave_up_on} and Permit.GAVE_UP_ON_PRIMARY in dropped.contract.permits:
        reason = f"{dropped.election.gave_up_on} still held the write, and the election gave up on that node"
        return permitted(Permit.GAVE_UP_ON_PRIMARY, reason)
    if missed and dropped.compared and missed.isdisjoint(dropped.compared):
        reason = f"{names(missed)} still held the write, and could not be reached when an operator promoted"
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{reason} {dropped.election.node}")
    if missed:
        late = dropped.write.call_ns > dropped.election.at_ns + dropped.tolerance_ns
        unfenced = late and missed & dropped.heard  # a voter took the write after its vote
        return forbidden(
            Breach.STALE_PRIMARY if unfenced else Breach.HOLDER_UNHEARD,
            f"{names(missed)} still held the write, and {dropped.election.node} was elected without it",
            missed - dropped.heard or missed,
        )
    if dropped.precedent is not None:
        return dropped.precedent
    if not gone and dropped.lied_to:
        return disks_lied(dropped.contract, dropped.lied_to)
    if not gone:
        return unproved("no node reported a copy of the write")
    if all(copy.loss in DISK_GONE for copy in gone):
        return disks_lost(dropped.contract, gone)
    unflushed = {copy.node for copy in gone if copy.disk_ns is None}
    reason = f"{names(unflushed)} lost power before reporting a flush"
    if wiped := {copy.node for copy in gone} - unflushed:
        reason += f", faults destroyed or damaged the disks of {names(wiped)}"
    return permitted(Permit.UNFLUSHED_COPIES_LOST, reason)


def disks_lied(contract: Contract, nodes: Collection[str]) -> Classification:
    """Classify a write that lying disks lost. Such disks count as lost disks."""
    reason = f"the disks of {names(nodes)} lied about flushes, and may have lost the write in a power cut"
    permit = next(permit for permit in _DISKS if permit in contract.permits)
    return permitted(permit, reason)


def disks_lost(contract: Contract, gone: tuple[Copy, ...]) -> Classification:
    """Classify a write whose copies were all on lost disks."""
    for permit in _DISKS:
        if permit in contract.permits:
            holders = names({copy.node for copy in gone})
            return permitted(
                permit, f"faults destroyed or damaged the disks of {holders}, and no other node held it"
            )
    return forbidden(Breach.DISKS_LOST, "all copies were on lost disks, which the contract does not excuse")
