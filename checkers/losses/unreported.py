"""What roles, faults, replies and reads show about a lost write of which no node has reported.

A fault explains a loss only until the write's *horizon*. That is the reply to the next write that survived in
the same log: by then the surviving history lacked the lost write. The *successor* is the node that replied.
Without such a write, the survivor is the successor, and there is no horizon.
"""

from bisect import bisect_left
from functools import cached_property
from itertools import islice
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.holders import holder_sets
from checkers.evidence.incidents import FOREVER, crashed, perhaps_alone
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.reach import Nodes, Reach
from checkers.evidence.sightings import Sightings
from checkers.evidence.terms import SAMPLE_NS, Promotion, Terms
from harness.api import Contract, Medium, RecordedRun


class WriteTrace(Struct, frozen=True, kw_only=True):
    """A write that certainly existed at `existed_ns`, and by the contract had its copies then.

    If it is `degraded`, the contract promised only the primary's own copy.
    """

    write: LedgerRow
    existed_ns: int
    degraded: bool

    @classmethod
    def of(cls, write: LedgerRow, contract: Contract) -> "WriteTrace":
        """Return the trace of an acknowledged write."""
        return cls(write=write, existed_ns=write.end_ns, degraded=write.degraded and contract.degrades)


class UnreportedLoss:
    """The evidence about one lost write. `node` acknowledged the write. Like the `successor`, it may be unknown.

    `horizon_ns` replaces the horizon by an earlier time, at which `node` lacked the write.
    """

    def __init__(self, facts: RunFacts, trace: WriteTrace, horizon_ns: int | None = None) -> None:
        self.facts, self.run, self.contract = facts, facts.run, facts.contract
        self.terms, self.reach = facts.run.derived(Terms), facts.run.derived(Reach)
        self.node, self.call_ns, self.existed_ns = trace.write.node, trace.write.call_ns, trace.existed_ns
        self.degraded = trace.degraded
        self._write = trace.write
        following = facts.next_survivor(trace.write.key, trace.existed_ns)
        self.successor = following.node if following else facts.run.survivor
        self.successor_ns = following.end_ns if following else FOREVER
        self.horizon_ns = (
            FOREVER if following is None or self._two_primaries(following) else self.successor_ns
        )
        if horizon_ns is not None:
            self.successor, self.successor_ns, self.horizon_ns = self.node, horizon_ns, horizon_ns

    @cached_property
    def shrunk(self) -> bool:
        """Whether all other members may have left the cluster before the acknowledgement."""
        alone = self.run.derived(perhaps_alone)
        return any(from_ns <= self.existed_ns and self.call_ns <= until_ns for from_ns, until_ns in alone)

    @cached_property
    def holder_sets(self) -> tuple[tuple[str, Nodes], ...]:
        """The smallest sets of holders that would have kept the promise, each with its primary."""
        witnessed = self.contract.witnessed and self.existed_ns >= self.facts.disturbed_ns
        alone = self.degraded or witnessed or self.shrunk
        return holder_sets(self.facts, self.node, self.call_ns, self.existed_ns, degraded=alone)

    def destroyed(self, primary: str | None, until_ns: int | None = None) -> Nodes:
        """Return the nodes whose promised copy a fault may have destroyed by a time, or else by the horizon.

        The primary has its copy on disk in every mode. Damage has no horizon: it can make holes in a log.
        """
        in_memory = self.contract.medium is Medium.MEMORY
        return frozenset(
            gone.node
            for gone in self.facts.destructions
            if gone.until_ns >= self.call_ns
            and max(gone.from_ns, self.call_ns) <= (until_ns or (FOREVER if gone.damage else self.horizon_ns))
            and (gone.disk or (in_memory and gone.node != primary))
        )

    def intact_holders(self, until_ns: int | None = None) -> list[Nodes]:
        """Return for each holder set the nodes whose copy was not destroyed at a time, or else at the horizon."""
        gone = {primary: self.destroyed(primary, until_ns) for primary in self._primaries}
        return [holders - gone[primary] for primary, holders in self.holder_sets]

    def seen_on(self, node: str, at_ns: int) -> bool:
        """Return whether a read proves that a node held the write when it became the primary, by `at_ns`."""
        shown_ns = self._shown_ns(node)
        return shown_ns is not None and node not in crashed(self.run, shown_ns, at_ns)

    def at_final_cut(self) -> "UnreportedLoss | None":
        """Return the loss as if the recovered primary had taken the write when it showed it before the final cut.

        None if it did not show it, or if its disk was damaged: only a restart may bring that to light.
        """
        node = self.run.last_primary
        damaged = any(each.damage and each.node == node for each in self.facts.destructions)
        if not (self.run.final_cut_ns and node) or damaged:
            return None
        if (shown_ns := self._shown_ns(node) or 0) <= self.run.derived(_last_write_before_cut_ns):
            return None
        write = replace(self._write, node=node, call_ns=shown_ns)
        trace = WriteTrace(write=write, existed_ns=shown_ns, degraded=self.degraded)
        return UnreportedLoss(self.facts, trace)

    def lacked_ns(self, node: str, promoted_ns: int = FOREVER) -> int | None:
        """Return when a node first showed, as the primary, that it lacked the write. None if it never did.

        Reads count from `promoted_ns` on. A replica may hold a write that it has not applied, and does not show.
        """
        since_ns = max(promoted_ns, self.existed_ns, (self._shown_ns(node) or 0) + 1)
        reads = self.run.derived(Sightings).reads.get((node, self._write.key), ())
        last_ns = (
            self.successor_ns if node == self.successor else FOREVER if node == self.run.survivor else None
        )
        for read in islice(reads, bisect_left(reads, since_ns, key=attrgetter("return_ns")), None):
            if read.call_ns >= since_ns and self.terms.serves(node, read.call_ns):
                return min(read.return_ns, last_ns or FOREVER)
        return last_ns

    @cached_property
    def deposed(self) -> bool:
        """Whether another primary may have come between the write and the successor."""
        successor = self.successor
        if successor is None or (successor != self.node and (self.node or self._shown_ns(successor) is None)):
            return True
        return self.terms.renewed(successor, self.call_ns, self.horizon_ns + 2 * SAMPLE_NS)

    @cached_property
    def promotions(self) -> list[Promotion]:
        """The promotions that may have dropped the write. A comparison of logs covers only earlier writes."""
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
        return self.run.derived(Sightings).last_shown.get((self._write.key, self._write.value), {}).get(node)

    def _unheard_of(self, earlier: Promotion) -> bool:
        """Return whether the write may have gone to a primary that had not heard of an earlier promotion."""
        if self.run.reports:
            former = (term.node for term in self.terms.terms if term.first_ns <= self.existed_ns)
            return not self.contract.fenced and any(node != earlier.node for node in former)
        return not all(self.terms.heard_of(primary, earlier, self.call_ns) for primary in self._primaries)

    def _two_primaries(self, following: LedgerRow) -> bool:
        """Return whether the following write may have survived through a second primary that won only later.

        The successor may be that primary. Or the client may have sent the following write to both. A deposed
        primary keeps such a write until it hears of its successor, and an operator may promote it before that.
        """
        led = self.terms.at(self.successor, self.successor_ns + 2 * SAMPLE_NS)
        later = {each.node for each in self.terms.promotions if each.until_ns >= following.call_ns}
        if led and any(self.terms.outdated(node, led, following.call_ns) for node in later):
            return True
        promotions = [each for each in self.terms.promotions if each.from_ns <= self.successor_ns]
        if not promotions or self.node is None or self.successor is None:
            return bool(promotions)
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
