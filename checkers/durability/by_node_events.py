"""The rules that classify a lost write by node events. `classifier` gives their order and their outcomes.

Node events are the nodes' own reports of stored entries, truncations and elections. The rules use these terms:

- A *copy* counts once it is on the medium that the mode guarantees: a disk, or in `semi_sync_memory` also memory.
  It exists until a fault destroys it, or until its node truncates it to follow an election that dropped the write.
- A *holder* is a node with a copy. A primary with too few replicas may mark a write as *degraded*. Only copies
  that existed at the acknowledgement then count, until a later entry is acknowledged normally.
- An election *drops* a write if the winner's log lacks it. A promotion by an operator is also an election.
- The *voters* are the nodes whose logs the election or the operator compared, including the winner.
- A disk *lied* if it faked a flush and then lost power. It counts as destroyed, and so does a damaged disk.

Each rule assumes that the rules before it did not match.
"""

from collections.abc import Collection

from checkers.durability.classification import Match
from checkers.durability.reported_evidence import DroppedWrite, ReportedLoss
from harness.api.checker import Cause, Permit
from harness.api.copies import Copy, CopyLoss


def epoch_reused(loss: ReportedLoss) -> Match | None:
    """A node reused an epoch number (Raft's term), so the order of the write and the final primary is unknown.

    Example: n1 begins epoch 2, loses its disk, is promoted by an operator, and begins epoch 2 again.
    """
    lineage = loss.facts.lineage
    if max(loss.epoch, loss.facts.final_primary_epoch or 0) < lineage.reliable_below:
        return None
    return Match(nodes={again.node for _, again in lineage.forgotten})


def hole_in_log(loss: ReportedLoss) -> Match | None:
    """A later entry of the same epoch survived.

    Example: Offsets 1 and 3 of epoch 1 are in the final state, but offset 2 is not.
    """
    last_offset = loss.last_surviving_offset
    return Match(number=last_offset) if last_offset > loss.offset else None


def election_not_reported(loss: ReportedLoss) -> Match | None:
    """An election that led to the final primary was not reported, so the content of its log is unknown.

    Example: n2 reports that it began epoch 3 with the log of epoch 2, but no node reports beginning epoch 2.
    """
    return Match() if loss.in_final_log is None else None


def disks_destroyed_without_election(loss: ReportedLoss) -> Match | None:
    """No election dropped the write, it had enough copies, and the disks with those copies were all destroyed.

    Example: The only node acknowledges a write and loses its disk.
    """
    if loss.dropped_by or loss.too_few_copies or not _all_on_destroyed_disks(loss.stored):
        return None
    return Match(nodes={copy.node for copy in loss.stored})


def disks_lied_without_election(loss: ReportedLoss) -> Match | None:
    """No election dropped the write, it has no copy, and a disk lied after the write.

    Example: The disk of the only node ignores flushes, and a power cut erases the write.
    """
    if loss.dropped_by or loss.too_few_copies or loss.stored:
        return None
    lying = loss.facts.nodes_with_faked_flushes(since_ns=loss.write.call_ns)
    return Match(nodes=lying) if lying else None


def missing_from_state(loss: ReportedLoss) -> Match | None:
    """No election dropped the write, so the final primary's log must contain it.

    Example: n1 acknowledges offset 7, and n2 is elected with a log up to offset 9, but never applies offset 7.
    """
    return Match(number=loss.facts.final_primary_epoch or 0) if loss.in_final_log else None


def older_epoch_survived(loss: ReportedLoss) -> Match | None:
    """The final primary's epoch is older than that of the write.

    Example: n2 acknowledges a write in epoch 2, but in the end n1 is still the primary of epoch 1.
    """
    return None if loss.dropped_by else Match(number=loss.facts.final_primary_epoch or 0)


def winner_held_write(dropped: DroppedWrite) -> Match | None:
    """The winner had a copy before the election, but began its epoch without the write.

    Example: n1 reports a flush, restarts, and is elected again with a log that lacks the write.
    """
    return Match(others=_truncated(dropped)) if dropped.election.node in dropped.held_by_voters else None


def voter_held_write(dropped: DroppedWrite) -> Match | None:
    """A voter had a copy before the election, so the wrong log was chosen.

    Example: n1 and n3 have the write. n1 crashes, and n3 votes for n2, which lacks it.
    """
    holders = set(dropped.held_by_voters)
    return Match(nodes=holders, others=_truncated(dropped)) if holders else None


def too_few_copies(dropped: DroppedWrite) -> Match | None:
    """The write was acknowledged with fewer copies than guaranteed, so no later fault can permit its loss.

    Example: In `semi_sync`, n1 acknowledges a write that no replica has, and then loses its disk.
    """
    return Match() if dropped.loss.too_few_copies else None


def operator_chose_winner(dropped: DroppedWrite) -> Match | None:
    """An operator promoted the winner, and did not compare the logs after the write was acknowledged.

    Example: n1 and n3 have the write. n1 crashes, and the scenario promotes n2 by name.
    """
    return Match() if dropped.election.cause is Cause.OPERATOR and not dropped.compared else None


def accepted_after_election(dropped: DroppedWrite) -> Match | None:
    """The contract guarantees fencing, but the old primary accepted a write that was invoked after the election.

    Example: n2 is elected at 5.0 s, and the isolated n1 acknowledges a write that was invoked at 5.1 s.
    """
    if not (dropped.contract.fenced and dropped.invoked_after_election):
        return None
    return Match(at_ns=dropped.loss.write.call_ns - dropped.election.at_ns)


def dropped_by_earlier_election(dropped: DroppedWrite) -> Match | None:
    """A node truncated its copy to follow an earlier election, for which these rules permit the loss.

    Example: An operator promotes n2, which lacks the write. n1 follows n2, and is later elected without the write.
    """
    return Match(basis=dropped.precedent) if dropped.precedent else None


def primary_copy_destroyed(dropped: DroppedWrite) -> Match | None:
    """The disk with the primary's copy was destroyed before the election.

    Example: n1 acknowledges a write that no replica has yet, and loses its disk.
    """
    of_primary = [copy for copy in dropped.destroyed if copy.node == dropped.loss.primary]
    return Match(nodes=dropped.voters) if any(map(_on_destroyed_disk, of_primary)) else None


def primary_disk_lied(dropped: DroppedWrite) -> Match | None:
    """The primary's disk lied before the election.

    Example: The disk of n1 ignores flushes, and a power cut erases the write.
    """
    primary = dropped.loss.primary
    return Match(nodes={primary}) if primary and primary in dropped.lying else None


def reelected_without_copy(dropped: DroppedWrite) -> Match | None:
    """The primary was elected again without the write, and had not reported a copy.

    Example: The disk of n1 ignores flushes, so n1 reports none. n1 is killed, and returns without the write.
    """
    return Match() if dropped.election.node == dropped.loss.primary else None


def not_yet_replicated(dropped: DroppedWrite) -> Match:
    """Another node was elected, and no voter had a copy.

    Example: n1 acknowledges a write and crashes before it sends it. n2 and n3 elect n2.
    """
    return Match(nodes=dropped.voters)


def voter_disk_lied(dropped: DroppedWrite) -> Match | None:
    """The disk of a voter lied, so the election could not rely on that voter's log.

    Example: n1 and n3 store the write, but the disk of n3 ignores the flush. After a power cut, n3 votes for n2.
    """
    misled_voters = dropped.lying & dropped.voters
    return Match(nodes=misled_voters) if misled_voters else None


def election_gave_up_on_holder(dropped: DroppedWrite) -> Match | None:
    """The only holder was the old primary, and the contract lets an election stop waiting for it.

    Example: n1 crashes, and n2 loses power before it flushes the write. After a timeout, n2 and n3 elect n3.
    """
    abandoned = dropped.holders == {dropped.election.gave_up_on}
    permitted = Permit.GAVE_UP_ON_PRIMARY in dropped.contract.permits
    return Match(nodes=dropped.holders) if abandoned and permitted else None


def operator_could_not_reach_holder(dropped: DroppedWrite) -> Match | None:
    """There were holders, but none of them was among the nodes that the operator compared.

    Example: n1 and n2 have the write and are both down. The operator promotes n3, the only running node.
    """
    unreachable = dropped.holders and dropped.compared and dropped.holders.isdisjoint(dropped.compared)
    return Match(nodes=dropped.holders) if unreachable else None


def voter_stored_after_voting(dropped: DroppedWrite) -> Match | None:
    """A voter stored a write that was invoked on the old primary after the election.

    Example: n3 votes for n2, and then still confirms a new write to n1.
    """
    unfenced = dropped.invoked_after_election and dropped.holders & dropped.voters
    return Match(nodes=dropped.holders) if unfenced else None


def holder_not_heard(dropped: DroppedWrite) -> Match | None:
    """There was a holder, and the election proceeded without its log.

    Example: In `semi_sync`, n1 and n2 have the write. Both are down, and n3 elects itself.
    """
    return Match(nodes=dropped.holders - dropped.voters or dropped.holders) if dropped.holders else None


def holder_disks_lied(dropped: DroppedWrite) -> Match | None:
    """The write has no copy, and the disk of a node that did not vote lied.

    Example: The disks of n1 and n2 ignore flushes. Both lose power, and n3, n4 and n5 elect n3.
    """
    return Match(nodes=dropped.lying) if dropped.lying and not dropped.guaranteed_destroyed else None


def no_copy_reported(dropped: DroppedWrite) -> Match | None:
    """No node reported a copy, although it is possible that enough nodes had one.

    Example: n1 and n2 stop reporting just before the acknowledgement, and n3 is elected.
    """
    return None if dropped.guaranteed_destroyed else Match()


def holder_disks_destroyed(dropped: DroppedWrite) -> Match | None:
    """The disks of all holders were destroyed before the election.

    Example: In `semi_sync`, n1 and n2 have the write, and both lose their disks.
    """
    copies = dropped.guaranteed_destroyed
    return Match(nodes={copy.node for copy in copies}) if _all_on_destroyed_disks(copies) else None


def power_failed_before_flush(dropped: DroppedWrite) -> Match:
    """Each holder lost its disk, or lost power while its copy was only in memory.

    Example: In `semi_sync_memory`, n1 loses its disk, and n2 loses power before it flushes the write.
    """
    unflushed = {copy.node for copy in dropped.guaranteed_destroyed if copy.disk_ns is None}
    return Match(nodes=unflushed, others={copy.node for copy in dropped.guaranteed_destroyed} - unflushed)


def _on_destroyed_disk(copy: Copy) -> bool:
    return copy.loss in (CopyLoss.WIPED, CopyLoss.DAMAGED)


def _all_on_destroyed_disks(copies: Collection[Copy]) -> bool:
    return bool(copies) and all(map(_on_destroyed_disk, copies))


def _truncated(dropped: DroppedWrite) -> set[str]:
    """Return the voters that truncated their copy before the election, although nothing justified that."""
    copies = dropped.held_by_voters.values()
    at_ns = dropped.election.at_ns
    return {copy.node for copy in copies if copy.loss is CopyLoss.TRUNCATED and copy.lost_by(at_ns)}
