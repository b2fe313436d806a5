"""Derives the evidence about one lost write without node events. `black_box` explains the terms."""

from bisect import bisect_left
from functools import cached_property
from itertools import islice
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.anomalous_reads import AnomalousReads
from checkers.evidence.copy_holders import Nodes, Reachability, holder_sets
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, crashed_nodes, sole_member_intervals
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.primaries import SAMPLE_NS, Promotion, Terms
from harness.api import Contract, Medium, RecordedRun


class WriteTrace(Struct, frozen=True, kw_only=True):
    """A write that had to be durable, because it was acknowledged or because a read showed it."""

    write: LedgerRow
    existed_ns: int
    """The time of the acknowledgement or of the read, by which the write must have had its copies."""
    degraded: bool
    """The primary was running with too few replicas, so only its own copy was guaranteed."""
    acknowledged: bool = True

    @classmethod
    def of(cls, write: LedgerRow, contract: Contract) -> "WriteTrace":
        """Return the trace of an acknowledged write."""
        return cls(write=write, existed_ns=write.end_ns, degraded=write.degraded and contract.copies.degrades)


class BlackBoxLoss:
    """The black-box evidence about one lost write.

    `origin` is the node that acknowledged the write. It and `successor` are None if unknown. The argument
    `horizon_ns` overrides the horizon with an earlier time at which `origin` is known to have lacked the write.
    """

    def __init__(self, facts: RunFacts, trace: WriteTrace, horizon_ns: int | None = None) -> None:
        self.facts = facts
        self.run = facts.run
        self.contract = facts.contract
        self.terms = facts.run.derived(Terms)
        self.reach = facts.run.derived(Reachability)
        self.origin = trace.write.node or facts.run.only_server
        self.call_ns = trace.write.call_ns
        self.existed_ns = trace.existed_ns
        self.degraded = trace.degraded
        self._write = trace.write
        following = facts.next_surviving(trace.write.key, trace.existed_ns)
        self.successor = (following.node or facts.run.only_server) if following else facts.run.final_primary
        self.successor_ns = following.end_ns if following else FOREVER
        self.horizon_ns = (
            FOREVER if following is None or self._two_primaries(following) else self.successor_ns
        )
        if horizon_ns is not None:
            self.successor = self.origin
            self.successor_ns = horizon_ns
            self.horizon_ns = horizon_ns

    @cached_property
    def primary(self) -> str | None:
        """The node that acknowledged the write or, if the reply names none, the sampled primary at that time."""
        term = self.terms.at(None, self.existed_ns)
        return self.origin or (term.node if term else None)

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
        return holder_sets(self.facts, self.origin, self.call_ns, self.existed_ns, degraded=alone)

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

    @cached_property
    def holder_set_destroyed(self) -> bool:
        """Whether faults destroyed every copy of some holder set."""
        return not all(self.intact_holders())

    @cached_property
    def possible_holders(self) -> Nodes:
        """The nodes that may have held the write at its horizon."""
        never_received = frozenset(
            node
            for node in self.contract.nodes
            if (at_ns := self.lacked_ns(node)) and node not in crashed_nodes(self.run, self.call_ns, at_ns)
        )
        return self.reach.left(self.origin, self.call_ns, self.horizon_ns, without=never_received)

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
        damaged = any(gone.damage and gone.node == node for gone in self.facts.destructions)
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
        last_ns = {self.run.final_primary: FOREVER, self.successor: self.successor_ns}.get(node)
        for read in islice(reads, bisect_left(reads, since_ns, key=attrgetter("return_ns")), None):
            if read.call_ns >= since_ns and self.terms.is_sampled_primary(node, read.call_ns):
                return min(read.return_ns, last_ns or FOREVER)
        return last_ns

    @cached_property
    def deposed(self) -> bool:
        """Whether the primary may have changed between the write and its horizon."""
        successor = self.successor
        if self.run.only_server and successor == self.origin:
            return False
        if successor is None or (
            successor != self.origin and (self.origin or self._shown_ns(successor) is None)
        ):
            return True
        if self.horizon_ns == FOREVER and self.run.final_primary not in (None, successor):
            return True
        return self.terms.term_changed(successor, self.call_ns, self.horizon_ns + 2 * SAMPLE_NS)

    @cached_property
    def promotions(self) -> list[Promotion]:
        """The promotions that may have dropped the write. A comparison of logs before the write is ignored."""
        begun = [promotion for promotion in self.terms.promotions if promotion.from_ns <= self.horizon_ns]
        earlier = {promotion.node: promotion for promotion in begun if promotion.until_ns < self.call_ns}
        later = (promotion for promotion in begun if promotion.until_ns >= self.call_ns)
        return [
            promotion if promotion.from_ns >= self.existed_ns else replace(promotion, compared=frozenset())
            for promotion in (*filter(self._unheard_of, earlier.values()), *later)
            if self.deposed and not self.seen_on(promotion.node, promotion.until_ns)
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
        promotions = self.terms.promotions
        later = {promotion.node for promotion in promotions if promotion.until_ns >= following.call_ns}
        later |= {term.node for term in self.terms.terms if term.first_ns >= following.call_ns}
        if led and any(self.terms.outdated(node, led, following.call_ns) for node in later):
            return True
        promotions = [promotion for promotion in promotions if promotion.from_ns <= self.successor_ns]
        if not promotions or self.origin is None or self.successor is None:
            return bool(promotions)
        # The client may have sent `following` to a newly promoted node too, whose term no sample has shown.
        recent = (promotion for promotion in promotions if promotion.until_ns >= self.call_ns - SAMPLE_NS)
        if not all(self.terms.heard_of(self.successor, promotion, self.successor_ns) for promotion in recent):
            return True
        promoted = {promotion.node for promotion in promotions if promotion.until_ns >= self.call_ns}
        followed = self.terms.stepped_down(self.successor, self.call_ns, self.successor_ns)
        return (self.successor not in (self.origin, *promoted) and not followed) or any(
            term.node != self.successor
            and term.first_ns <= self.successor_ns + 2 * SAMPLE_NS
            and term.last_ns >= following.call_ns - SAMPLE_NS
            for term in self.terms.terms
        )


def _last_write_before_cut_ns(run: RecordedRun) -> int:
    calls_ns = RunFacts(run).ledger.call_ns
    return int(calls_ns[calls_ns < run.final_cut_ns].max(initial=0))
