"""Decides whether the loss of a write is permitted, if the nodes do not report what they store.

The evidence consists of the faults, the clients' operations, and periodic samples of the nodes' roles. A loss is
**permitted** if the evidence shows a cause that the system's guarantees allow, such as the destruction of every
disk that had the write. It is **unproved** if such a cause is only possible, and **forbidden** otherwise.

Suppose that n1 acknowledges write A, that n2 later acknowledges write B, and that only B survives. A log has no
gaps, so A was already missing when B was acknowledged. That time is the *horizon* of A, and n2 is the
*successor*. Only faults before the horizon can explain the loss. If no later write survives, every fault is
considered, and the successor is the final primary.

If the system guarantees only a copy on the primary's disk, `classify_by_roles` looks for a failover or for the
destruction of that disk.

If it guarantees copies on several nodes, it is usually unknown which nodes had them. For example, if n1 waits for
one of two replicas, the write was on {n1, n2} or on {n1, n3}. Each such possibility is called a *holder set*.
`classify_by_holders` permits the loss if permitted causes explain it for at least one holder set.

If a promoted node lacks the write, it is assumed never to have received it. This assumption is not made if the
node crashed after the write, because it may then have lost a copy that it had confirmed.
"""

from bisect import bisect_left
from collections.abc import Iterator
from functools import cached_property
from itertools import islice
from operator import attrgetter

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
from checkers.evidence.anomalous_reads import AnomalousReads
from checkers.evidence.copy_holders import Nodes, Reachability, holder_sets
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections, crashed_nodes, sole_member_intervals
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.primaries import SAMPLE_NS, Promotion, Term, Terms
from checkers.evidence.text import names
from harness.api import Contract, Effect, Failover, Medium, Permit, RecordedRun
from harness.text import plural


class WriteTrace(Struct, frozen=True, kw_only=True):
    """The origin of a write. `existed_ns` is the deadline for its copies, normally its acknowledgement.

    `degraded` means that the primary was running with too few replicas, so only its own copy was guaranteed.
    """

    write: LedgerRow
    existed_ns: int
    degraded: bool

    @classmethod
    def of(cls, write: LedgerRow, contract: Contract) -> "WriteTrace":
        """Return the trace of an acknowledged write."""
        return cls(write=write, existed_ns=write.end_ns, degraded=write.degraded and contract.copies.degrades)


class BlackBoxLoss:
    """The black-box evidence about one lost write.

    `node` is the node that acknowledged the write. Both `node` and `successor` are None if unknown. The argument
    `horizon_ns` overrides the horizon with an earlier time at which `node` is known to have lacked the write.
    """

    def __init__(self, facts: RunFacts, trace: WriteTrace, horizon_ns: int | None = None) -> None:
        self.facts, self.run, self.contract = facts, facts.run, facts.contract
        self.terms, self.reach = facts.run.derived(Terms), facts.run.derived(Reachability)
        self.node, self.call_ns, self.existed_ns = trace.write.node, trace.write.call_ns, trace.existed_ns
        self.degraded = trace.degraded
        self._write = trace.write
        following = facts.next_surviving(trace.write.key, trace.existed_ns)
        self.successor = following.node if following else facts.run.final_primary
        self.successor_ns = following.end_ns if following else FOREVER
        self.horizon_ns = (
            FOREVER if following is None or self._two_primaries(following) else self.successor_ns
        )
        if horizon_ns is not None:
            self.successor, self.successor_ns, self.horizon_ns = self.node, horizon_ns, horizon_ns

    @cached_property
    def shrunk(self) -> bool:
        """Whether all other members may have left the cluster before the acknowledgement."""
        alone = self.run.derived(sole_member_intervals)
        return any(from_ns <= self.existed_ns and self.call_ns <= until_ns for from_ns, until_ns in alone)

    @cached_property
    def holder_sets(self) -> tuple[tuple[str, Nodes], ...]:
        """The holder sets of the write. Each is paired with the node that is assumed to have been the primary."""
        silent = self.contract.copies.degrades_silently and self.existed_ns >= self.facts.first_disruption_ns
        alone = self.degraded or silent or self.shrunk
        return holder_sets(self.facts, self.node, self.call_ns, self.existed_ns, degraded=alone)

    def destroyed(self, primary: str | None, until_ns: int | None = None) -> Nodes:
        """Return the nodes whose guaranteed copy a fault may have destroyed by `until_ns` (default: the horizon).

        A power cut cannot destroy the primary's copy, which is always on disk. Disk damage counts even after the
        horizon, because it can remove old entries from the middle of a log.
        """
        in_memory = self.contract.copies.replica_storage is Medium.MEMORY
        return frozenset(
            gone.node
            for gone in self.facts.destructions
            if gone.until_ns >= self.call_ns
            and max(gone.from_ns, self.call_ns) <= (until_ns or (FOREVER if gone.damage else self.horizon_ns))
            and (gone.disk or (in_memory and gone.node != primary))
        )

    def intact_holders(self, until_ns: int | None = None) -> list[Nodes]:
        """Return, for each holder set, the nodes whose copy was intact at `until_ns` (default: the horizon)."""
        gone = {primary: self.destroyed(primary, until_ns) for primary in self._primaries}
        return [holders - gone[primary] for primary, holders in self.holder_sets]

    def seen_on(self, node: str, at_ns: int) -> bool:
        """Return whether a read proves that `node`, which became the primary by `at_ns`, had the write then."""
        shown_ns = self._shown_ns(node)
        return shown_ns is not None and node not in crashed_nodes(self.run, shown_ns, at_ns)

    def at_final_cut(self) -> "BlackBoxLoss | None":
        """Return the evidence for deciding whether a final power cut of all nodes lost the write.

        If a read showed the write on the primary shortly before the power cut, earlier faults cannot have lost it,
        so they are ignored. Return None if there was no such read. Also return None if that primary's disk was
        damaged, because the damage may have stayed hidden until the restart.
        """
        node = self.run.last_primary
        damaged = any(each.damage and each.node == node for each in self.facts.destructions)
        if not (self.run.final_cut_ns and node) or damaged:
            return None
        if (shown_ns := self._shown_ns(node) or 0) <= self.run.derived(_last_write_before_cut_ns):
            return None
        write = replace(self._write, node=node, call_ns=shown_ns)
        trace = WriteTrace(write=write, existed_ns=shown_ns, degraded=self.degraded)
        return BlackBoxLoss(self.facts, trace)

    def lacked_ns(self, node: str, promoted_ns: int = FOREVER) -> int | None:
        """Return the first time at which `node` was the primary and evidently lacked the write, or None.

        Reads before `promoted_ns` are ignored, because a replica may have a write that it has not applied yet.
        """
        since_ns = max(promoted_ns, self.existed_ns, (self._shown_ns(node) or 0) + 1)
        reads = self.run.derived(AnomalousReads).reads.get((node, self._write.key), ())
        last_ns = (
            self.successor_ns
            if node == self.successor
            else FOREVER
            if node == self.run.final_primary
            else None
        )
        for read in islice(reads, bisect_left(reads, since_ns, key=attrgetter("return_ns")), None):
            if read.call_ns >= since_ns and self.terms.is_sampled_primary(node, read.call_ns):
                return min(read.return_ns, last_ns or FOREVER)
        return last_ns

    @cached_property
    def deposed(self) -> bool:
        """Whether the primary may have changed between the write and its horizon."""
        successor = self.successor
        if successor is None or (successor != self.node and (self.node or self._shown_ns(successor) is None)):
            return True
        if self.horizon_ns == FOREVER and self.run.final_primary not in (None, successor):
            return True
        return self.terms.term_changed(successor, self.call_ns, self.horizon_ns + 2 * SAMPLE_NS)

    @cached_property
    def promotions(self) -> list[Promotion]:
        """The promotions that may have dropped the write."""
        begun = [each for each in self.terms.promotions if each.from_ns <= self.horizon_ns]
        earlier = {each.node: each for each in begun if each.until_ns < self.call_ns}
        later = (each for each in begun if each.until_ns >= self.call_ns)
        return [
            each if each.from_ns >= self.existed_ns else replace(each, compared=frozenset())
            for each in (*filter(self._unheard_of, earlier.values()), *later)
            if self.deposed and not self.seen_on(each.node, each.until_ns)
        ]

    @cached_property
    def _primaries(self) -> set[str]:
        return {primary for primary, _ in self.holder_sets}

    def _shown_ns(self, node: str) -> int | None:
        return (
            self.run.derived(AnomalousReads)
            .last_shown.get((self._write.key, self._write.value), {})
            .get(node)
        )

    def _unheard_of(self, earlier: Promotion) -> bool:
        if self.run.reports:
            former = (term.node for term in self.terms.terms if term.first_ns <= self.existed_ns)
            return not self.contract.fenced and any(node != earlier.node for node in former)
        return not all(self.terms.heard_of(primary, earlier, self.call_ns) for primary in self._primaries)

    def _two_primaries(self, following: LedgerRow) -> bool:
        """Return whether two primaries may have been active when the `following` write was acknowledged.

        If so, `following` does not prove that the lost write was already gone, because the other primary may still
        have had it. A deposed primary keeps its writes until it learns that it was replaced.
        """
        led = self.terms.at(self.successor, self.successor_ns + 2 * SAMPLE_NS)
        later = {each.node for each in self.terms.promotions if each.until_ns >= following.call_ns}
        later |= {term.node for term in self.terms.terms if term.first_ns >= following.call_ns}
        if led and any(self.terms.outdated(node, led, following.call_ns) for node in later):
            return True
        promotions = [each for each in self.terms.promotions if each.from_ns <= self.successor_ns]
        if not promotions or self.node is None or self.successor is None:
            return bool(promotions)
        # The client may have sent `following` to a newly promoted node too, whose term no sample has shown.
        recent = (each for each in promotions if each.until_ns >= self.call_ns - SAMPLE_NS)
        if not all(self.terms.heard_of(self.successor, each, self.successor_ns) for each in recent):
            return True
        promoted = any(each.node == self.successor and each.until_ns >= self.call_ns for each in promotions)
        followed = promoted or self.terms.stepped_down(self.successor, self.call_ns, self.successor_ns)
        return (self.successor != self.node and not followed) or any(
            term.node != self.successor
            and term.first_ns <= self.successor_ns + 2 * SAMPLE_NS
            and term.last_ns >= following.call_ns - SAMPLE_NS
            for term in self.terms.terms
        )


def _last_write_before_cut_ns(run: RecordedRun) -> int:
    calls_ns = RunFacts(run).ledger.call_ns
    return int(calls_ns[calls_ns < run.final_cut_ns].max(initial=0))


PROMOTIONS = 8
"""The maximum number of promotions examined for one write. It limits the cost if a long run loses every write."""


def classify_by_holders(loss: BlackBoxLoss) -> Classification:
    """Classify a lost write in a mode that guarantees copies on several nodes."""
    guarantee = f"the contract guarantees copies {loss.contract.guarantee}"
    if not loss.holder_sets:
        return forbidden(
            ViolationKind.COPY_REMAINED, f"{guarantee}, but the write could not reach enough nodes"
        )
    unproved_cause = None
    for cause in _permitted_causes(loss):
        if cause.status is LossStatus.PERMITTED:
            return cause
        unproved_cause = unproved_cause or cause
    if unproved_cause:
        return unproved_cause
    if loss.degraded:
        guarantee = "a degraded write must still be on the primary's disk"
    gone = loss.destroyed(loss.node)
    destruction = (
        f"{_describe_destruction(gone)}, but the other nodes kept theirs"
        if gone
        else "no fault destroyed a copy"
    )
    return forbidden(ViolationKind.COPY_REMAINED, f"{guarantee}; {destruction}")


def _permitted_causes(loss: BlackBoxLoss) -> Iterator[Classification]:
    """Yield the possible permitted causes of the loss. Each is unproved unless there is evidence for it."""
    intact = loss.intact_holders()
    if not all(intact):
        yield _classify_destruction(loss)
    yield from filter(
        None, (_classify_promotion(loss, promotion) for promotion in loss.promotions[:PROMOTIONS])
    )
    if more := len(loss.promotions[PROMOTIONS:]):
        yield unproved(f"{plural(more, 'further promotion')} may have dropped the write")
    gave_up = not loss.run.reports or any(each.gave_up_on for each in loss.facts.lineage.elections.values())
    if (
        Permit.GAVE_UP_ON_PRIMARY in loss.contract.permits
        and gave_up
        and loss.deposed
        and min(map(len, intact)) == 1
    ):
        reason = "only one node still had the write, and an election may proceed without that node"
        shown = _possible_holders(loss) == {loss.node} and loss.successor != loss.node
        yield permitted(Permit.GAVE_UP_ON_PRIMARY, reason) if shown else unproved(reason)


def _classify_destruction(loss: BlackBoxLoss) -> Classification:
    gone = loss.destroyed(loss.node)
    if loss.degraded and loss.node in gone:
        return permitted(
            Permit.HOLDERS_DISKS_LOST, f"the write was degraded, and {_describe_destruction(gone)}"
        )
    if loss.shrunk and loss.node in gone:
        return permitted(
            Permit.HOLDERS_DISKS_LOST, f"members had left the quorum, and {_describe_destruction(gone)}"
        )
    if left := _possible_holders(loss):
        return unproved(
            f"{_describe_destruction(gone)}, but {names(left - gone or left)} may have kept a copy"
        )
    disks = {each.node for each in loss.facts.destructions if each.disk and each.until_ns >= loss.call_ns}
    unflushed = loss.contract.copies.replica_storage is Medium.MEMORY and not gone <= disks
    permit = Permit.UNFLUSHED_COPIES_LOST if unflushed else Permit.HOLDERS_DISKS_LOST
    return permitted(permit, f"{_describe_destruction(gone)}, and no other node held the write")


def _possible_holders(loss: BlackBoxLoss) -> Nodes:
    """Return the nodes that may have held the write at its horizon."""
    never = frozenset(
        node
        for node in loss.contract.nodes
        if (at_ns := loss.lacked_ns(node)) and node not in crashed_nodes(loss.run, loss.call_ns, at_ns)
    )
    return loss.reach.left(loss.node, loss.call_ns, loss.horizon_ns, without=never)


def _classify_promotion(loss: BlackBoxLoss, promotion: Promotion) -> Classification | None:
    """Classify the loss as caused by a promotion. Return None if the promotion cannot explain the loss."""
    asked, intact = promotion.compared | {promotion.node}, loss.intact_holders(promotion.until_ns)
    if all(asked & holders for holders in intact):
        forgotten = (
            promotion.node in crashed_nodes(loss.run, promotion.until_ns, loss.call_ns)
            and promotion.epoch is None
        )
        if forgotten and promotion.until_ns < loss.call_ns and len(intact[0]) < len(loss.contract.nodes):
            return unproved(
                f"{promotion}; that node crashed, and another node may have taken over with its log"
            )
        return None
    later = promotion.shown and promotion.until_ns >= loss.call_ns
    if later and asked.isdisjoint(loss.reach.left(loss.node, loss.call_ns, promotion.until_ns)):
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{promotion}, which the write could not reach")
    lacked_ns = loss.lacked_ns(promotion.node, promotion.until_ns)
    if lacked_ns is None or not promotion.shown:
        return unproved(f"{promotion}; nothing shows whether that node held the write")
    if suspects := asked & crashed_nodes(loss.run, loss.call_ns, lacked_ns) & frozenset().union(*intact):
        return unproved(f"{promotion}; {names(suspects)} had crashed, and may have lost a confirmed copy")
    return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{promotion}, which did not hold the write")


def _describe_destruction(gone: Nodes) -> str:
    return f"faults destroyed or damaged the data of {names(gone)}"


def classify_by_roles(loss: BlackBoxLoss) -> Classification:
    """Classify a lost write in a mode that guarantees only the primary's own disk."""
    sampled = loss.terms.at(None, loss.existed_ns)
    primary = loss.node or (sampled.node if sampled else None)
    intact_replicas = _intact_replicas(loss, primary)
    if primary in loss.destroyed(primary) and not intact_replicas:
        reason = f"a fault destroyed or damaged the disk of {primary}, which acknowledged the write"
        return permitted(Permit.PRIMARY_DISK_LOST, reason)
    promotions = [each for each in loss.promotions if loss.node not in (each.node, *each.compared)]
    replaced = loss.run.reports or loss.successor not in (None, primary)
    for each in promotions:
        if each.shown and each.compared:
            return permitted(
                Permit.FAILOVER_SUFFIX, f"after a failover to {each.node}, the most advanced replica"
            )
        if each.shown and (each.until_ns >= loss.call_ns or replaced):
            return permitted(
                Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{each}, and the write did not survive the promotion"
            )
    if not promotions and (rival := _rival_term(loss)):
        reason = f"{primary} accepted the write after {rival.node} had become primary of epoch {rival.epoch}"
        return forbidden(ViolationKind.STALE_PRIMARY, reason)
    # If the reply names no node, it may also have come from the node that was the primary when the call began.
    former = None if loss.node else loss.terms.at(None, loss.call_ns)
    if takeover := _takeover(loss, primary) or (former and _takeover(loss, former.node)):
        return permitted(Permit.FAILOVER_SUFFIX, takeover)
    if unproved_cause := next(map(str, promotions), None) or _unseen_takeover(loss):
        return unproved(unproved_cause)
    if intact_replicas:
        reason = (
            f"{primary} lost its disk and continued without the write, "
            f"although {names(intact_replicas)} held it"
        )
        return forbidden(ViolationKind.HOLDER_UNHEARD, reason, intact_replicas)
    if loss.successor is not None and loss.node not in (None, loss.successor) and not loss.run.reports:
        return forbidden(
            ViolationKind.WINNER_HELD, f"{loss.successor} took over, and must have held the write then"
        )
    reason = "nothing shows a failover after the write, and no fault destroyed the primary's disk"
    return forbidden(ViolationKind.NO_FAILOVER, reason)


def _intact_replicas(loss: BlackBoxLoss, primary: str | None) -> list[str]:
    """Return the replicas known to have the write, provided that the primary lost its disk but kept its role."""
    damaged = any(each.damage for each in loss.facts.destructions)
    if damaged or loss.promotions or loss.successor != primary or loss.destroyed(primary) != {primary}:
        return []
    return [node for node in loss.contract.nodes if node != primary and loss.seen_on(node, loss.horizon_ns)]


def _rival_term(loss: BlackBoxLoss) -> Term | None:
    if not loss.contract.fenced or loss.node is None or loss.successor in (None, loss.node):
        return None
    own, later = (
        loss.terms.at(loss.node, loss.call_ns),
        loss.terms.at(loss.successor, loss.call_ns - SAMPLE_NS),
    )
    if own is None or later is None or loss.terms.term_changed(later.node, later.first_ns, loss.successor_ns):
        return None
    return later if later.epoch > own.epoch else None


def _takeover(loss: BlackBoxLoss, primary: str | None) -> str | None:
    """Describe the evidence of a failover to a node that may have lacked the write, or return None."""
    run = loss.run
    for each in active_injections(run.injections, since_ns=loss.call_ns, until_ns=loss.horizon_ns):
        if each.has_effect(Effect.FAILED_OVER) and each.injection_proven:
            return f"another server took over the endpoint of {names(each.targets)}"
    since_ns = loss.call_ns - (0 if run.reports else SAMPLE_NS)
    if not loss.contract.fenced and (own := loss.terms.at(loss.node, loss.call_ns)):
        # Without fencing, a primary may not know that it was replaced.
        since_ns = min(since_ns, own.first_ns + 1)
    until_ns = loss.horizon_ns + 2 * SAMPLE_NS
    terms = [
        term
        for term in loss.terms.terms
        if since_ns <= term.first_ns <= until_ns and term.last_ns >= loss.call_ns - SAMPLE_NS
    ]
    for term in terms if loss.deposed else ():
        if (term.node != primary or run.reports) and not _must_have_had_write(loss, term.node, term.first_ns):
            return f"{term.node} took over" + (f" in epoch {term.epoch}" if term.epoch else "")
    if run.reports or primary is None or loss.successor is None or loss.successor == primary:
        return None
    first_ns = min((term.first_ns for term in terms if term.node == loss.successor), default=loss.horizon_ns)
    return (
        None
        if _must_have_had_write(loss, loss.successor, first_ns)
        else f"{loss.successor} took over from {primary}"
    )


def _must_have_had_write(loss: BlackBoxLoss, node: str, at_ns: int) -> bool:
    return loss.seen_on(node, at_ns) or any(
        each.node == node and loss.node in each.compared and each.from_ns <= at_ns + SAMPLE_NS
        for each in loss.promotions
    )


def _unseen_takeover(loss: BlackBoxLoss) -> str | None:
    """Return why a failover may have happened although nothing shows one."""
    run, terms = loss.run, loss.terms
    if run.reports:
        return None
    if loss.node is None and (len(loss.contract.nodes) == 1 or not run.statuses or loss.destroyed(None)):
        # A single node may be an endpoint of several servers, but a power cut does not make an operator fail over.
        alone = len(loss.contract.nodes) == 1 and loss.contract.failover.kind is Failover.MANUAL
        harmless = (Effect.MEMORY_LOST,) if alone and not loss.destroyed(None) else ()
        for each in active_injections(run.injections, since_ns=loss.call_ns, until_ns=loss.horizon_ns):
            if not each.idle and not each.has_effect(Effect.PROMOTED, *harmless):
                return (
                    f"{each.fault} in injection {each.id} may have led to a failover, but nothing shows one"
                )
    if loss.contract.failover.kind is Failover.MANUAL or not run.statuses or not loss.deposed:
        return None
    first, last = (
        terms.at(loss.node, loss.existed_ns),
        terms.at(loss.successor, loss.horizon_ns + 2 * SAMPLE_NS),
    )
    watched = (
        last is not None and last.last_ns >= min(loss.horizon_ns, run.statuses[-1].at_ns) - 2 * SAMPLE_NS
    )
    if first and last and watched and not terms.stepped_down(last.node, last.last_ns, loss.horizon_ns):
        seen = {term.epoch for term in terms.terms if first.epoch < term.epoch <= last.epoch}
        if first == last or (first.epoch and len(seen) == last.epoch - first.epoch):
            return None
    return "another node may have been the primary between two samples of the nodes' roles"
