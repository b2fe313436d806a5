"""Classifies a loss without reports about the write: from roles, faults, replies and reads.

The holders of the write are unknown, so the rules work with bounds on them:

- *Certain* holders are the node that acknowledged the write, and the members of the sync set.
- *Possible* holders are the nodes that the write could reach before its acknowledgement.

A system that keeps its promise had one of the *holder sets* between these bounds. A loss is

- **forbidden** if no holder set has an excuse. Without any holder set, the write had too few copies;
- **permitted** if a holder set has an excuse, and evidence shows that the excuse is what happened;
- **unproved** otherwise.

An excuse counts only until the write's *horizon*. That is the reply to the next write to the same key that
survived: by then the surviving history lacked the lost write. The node that gave this reply is the *heir*. Without
such a write, the survivor is the heir.

A node that lacks the write shows that it never held the write, unless the node crashed in between. A crash may
have made it lose a copy that it had confirmed, which no contract permits.

The same rules apply to a write that was never acknowledged, but that a read showed. `docs/blind.md` compares these
rules with the simulator's truth, and lists the losses that they can't tell from permitted ones.
"""

from collections.abc import Iterator
from functools import cached_property
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.holders import holder_sets
from checkers.evidence.incidents import FOREVER, active_episodes, crashed, suspects
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.reach import Nodes, Reach
from checkers.evidence.sightings import Sightings
from checkers.evidence.terms import SAMPLE_NS, Promotion, Term, Terms
from checkers.evidence.text import names
from checkers.losses.classification import Breach, Classification, forbidden, permitted, unproved
from harness.api import Effect, Failover, Medium, Permit


class WriteTrace(Struct, frozen=True, kw_only=True):
    """A write that certainly existed at `existed_ns`, and then had the copies that the contract promises."""

    write: LedgerRow
    existed_ns: int
    degraded: bool

    @classmethod
    def of(cls, write: LedgerRow) -> "WriteTrace":
        """Return the trace of an acknowledged write."""
        return cls(write=write, existed_ns=write.end_ns, degraded=write.degraded)


def classify(facts: RunFacts, trace: WriteTrace) -> Classification:
    """Classify the loss of a write."""
    loss = _Loss(facts, trace)
    by_failover = Permit.FAILOVER_SUFFIX in facts.contract.permits
    found = _after_a_failover(loss) if by_failover else _without_holders(loss)
    until_ns = min(loss.horizon_ns, facts.run.stopped_ns)
    causes = suspects(facts.run.episodes, node=loss.node, since_ns=loss.call_ns, until_ns=until_ns)
    return replace(found, episodes=tuple(episode.id for episode in causes))


class _Loss:
    """What the evidence says about one lost write. `node` acknowledged it, and may be unknown."""

    def __init__(self, facts: RunFacts, trace: WriteTrace) -> None:
        self.facts, self.contract = facts, facts.contract
        self.terms, self.reach = facts.run.derived(Terms), facts.run.derived(Reach)
        self.node, self.call_ns, self.existed_ns = trace.write.node, trace.write.call_ns, trace.existed_ns
        witnessed = self.contract.witnessed and self.existed_ns >= facts.first_fault_ns
        self.degraded = witnessed or (trace.degraded and self.contract.degrades)
        self._key, self._value = trace.write.key, trace.write.value
        following = facts.next_survivor(self._key, self.existed_ns)
        self.heir = following.node if following else facts.run.survivor
        self.heir_ns = following.end_ns if following else FOREVER
        self.horizon_ns = FOREVER if self._two_primaries() else self.heir_ns

    def _two_primaries(self) -> bool:
        """Return whether the heir may have been a second primary, whose history won only after the horizon."""
        if not any(each.from_ns <= self.heir_ns for each in self.terms.promotions):
            return False
        if self.node is None or self.heir is None:
            return True
        since_ns = self.call_ns - SAMPLE_NS // 4
        return self.heir != self.node and not self.terms.renewed(
            self.heir, since_ns, self.heir_ns + SAMPLE_NS
        )

    def lacked_ns(self, node: str, since_ns: int = 0) -> int | None:
        """Return when a node first showed, as the primary, that it lacked the write. None if it never did."""
        sightings, since_ns = self.facts.run.derived(Sightings), max(since_ns, self.existed_ns)
        shown_ns = sightings.last_shown.get((self._key, self._value), {}).get(node, -1)
        reads = (
            read.return_ns
            for read in sightings.reads.get((node, self._key), ())
            if read.call_ns > max(since_ns, shown_ns) and self.terms.serves(node, read.call_ns)
        )
        times = (
            *islice(reads, 1),
            *[self.heir_ns] * (node == self.heir),
            *[FOREVER] * (node == self.facts.run.survivor),
        )
        return min(times, default=None)

    @cached_property
    def holder_sets(self) -> tuple[tuple[str, Nodes], ...]:
        """The smallest sets of holders that would have kept the promise, each with its primary."""
        return holder_sets(self.facts, self.node, self.call_ns, self.existed_ns, degraded=self.degraded)

    def destroyed(self, primary: str | None, until_ns: int) -> Nodes:
        """Return the nodes whose promised copy a fault may have destroyed by a time.

        The primary has its copy on disk in every mode. Damage can strike the middle of a log, so it has no horizon.
        """
        in_memory = self.contract.medium is Medium.MEMORY
        return frozenset(
            gone.node
            for gone in self.facts.destructions
            if gone.until_ns >= self.call_ns
            and (gone.from_ns <= until_ns or (gone.damage and until_ns == self.horizon_ns))
            and (gone.disk or (in_memory and gone.node != primary))
        )

    def intact(self, until_ns: int) -> Iterator[Nodes]:
        """Yield for each holder set the nodes that still owed their copy at a time."""
        return (holders - self.destroyed(primary, until_ns) for primary, holders in self.holder_sets)

    def crashed(self, until_ns: int) -> Nodes:
        """Return the nodes that crashed between the call and a time."""
        return crashed(self.facts.run, self.call_ns, until_ns)

    def seen_on(self, node: str, at_ns: int) -> bool:
        """Return whether a read proves that a node held the write when it became the primary, by `at_ns`."""
        seen_ns = self.facts.run.derived(Sightings).last_shown.get((self._key, self._value), {}).get(node)
        return seen_ns is not None and node not in crashed(self.facts.run, seen_ns, at_ns)

    @cached_property
    def deposed(self) -> bool:
        """Whether the history of another primary may have replaced that of the node."""
        return (
            self.node is None
            or self.heir != self.node
            or self.terms.renewed(self.node, self.call_ns, self.horizon_ns + SAMPLE_NS)
        )

    def promotions(self) -> list[Promotion]:
        """Return the promotions that may have dropped the write. A comparison covers only earlier writes."""
        found = [
            each if each.from_ns >= self.existed_ns else replace(each, compared=frozenset())
            for each in self.terms.promotions
            if each.from_ns <= self.horizon_ns
            and (each.until_ns >= self.call_ns or self._unfenced(each))
            and not self.seen_on(each.node, each.until_ns)
        ]
        return found if self.deposed else []

    def _unfenced(self, earlier: Promotion) -> bool:
        """Return whether the write may have gone to a primary that had not heard of an earlier promotion."""
        return not all(self.terms.heard_of(primary, earlier, self.call_ns) for primary, _ in self.holder_sets)


def _after_a_failover(loss: _Loss) -> Classification:
    """Apply the clauses of a mode that promises only the primary's own disk."""
    sampled = loss.terms.at(None, loss.existed_ns)
    primary = loss.node or (sampled.node if sampled else None)
    wiped = loss.destroyed(primary, loss.horizon_ns)
    if primary in wiped:
        reason = f"a fault destroyed or damaged the disk of {primary}, which acknowledged the write"
        return permitted(Permit.PRIMARY_DISK_LOST, reason)
    promotions = [each for each in loss.promotions() if each.node != primary or each.node != loss.node]
    for each in promotions:
        if not each.shown or (each.until_ns < loss.call_ns and loss.heir == primary):
            continue
        if each.compared:
            return permitted(
                Permit.FAILOVER_SUFFIX, f"after a failover to {each.node}, the most advanced replica"
            )
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{each}, and the write did not survive that")
    if not promotions and (rival := _rival(loss)):
        reason = (
            f"{loss.node} accepted the write after {rival.node} had become primary of epoch {rival.epoch}"
        )
        return forbidden(Breach.STALE_PRIMARY, reason)
    if takeover := _takeover(loss, primary):
        return permitted(Permit.FAILOVER_SUFFIX, takeover)
    if promotions:
        return unproved(str(promotions[0]))
    if doubt := _unseen_takeover(loss, wiped) or _lies(loss):
        return unproved(doubt)
    if loss.heir not in (None, primary) and loss.seen_on(str(loss.heir), loss.horizon_ns):
        return forbidden(
            Breach.WINNER_HELD, f"{loss.heir} took over, and a read had shown the write on that node"
        )
    return forbidden(
        Breach.NO_FAILOVER,
        "nothing shows a failover after the write, and no fault destroyed the primary's disk",
    )


def _rival(loss: _Loss) -> Term | None:
    """Return the heir's term if it certainly began before the call, in a system that fences its old primary."""
    if not loss.contract.fenced or loss.node is None or loss.heir in (None, loss.node):
        return None
    own, heirs = (
        loss.terms.at(loss.node, loss.call_ns),
        loss.terms.at(loss.heir, loss.call_ns - SAMPLE_NS // 4),
    )
    if own is None or heirs is None:
        return None
    lasted = not loss.terms.renewed(heirs.node, heirs.first_ns, loss.heir_ns)
    return heirs if lasted and heirs.epoch > own.epoch else None


def _takeover(loss: _Loss, primary: str | None) -> str | None:
    """Return the evidence that a node took over after the write, and may have lacked it."""
    run, until_ns = loss.facts.run, loss.horizon_ns + SAMPLE_NS
    for each in active_episodes(run.episodes, since_ns=loss.call_ns, until_ns=loss.horizon_ns):
        if each.has_effect(Effect.FAILED_OVER) and each.bit:
            return f"another server took over behind {names(each.targets)}"
    if not loss.deposed:
        return None
    terms = [term for term in loss.terms.terms if loss.call_ns - SAMPLE_NS // 4 <= term.first_ns <= until_ns]
    for term in terms:
        if (term.node != primary or run.reports) and not loss.seen_on(term.node, term.first_ns):
            if term.first_ns >= loss.call_ns or not run.reports:
                return f"{term.node} took over" + (f" in epoch {term.epoch}" if term.epoch else "")
    if run.reports or primary is None or loss.heir in (None, primary):
        return None
    first_ns = min((term.first_ns for term in terms if term.node == loss.heir), default=loss.horizon_ns)
    return None if loss.seen_on(str(loss.heir), first_ns) else f"{loss.heir} took over from {primary}"


def _unseen_takeover(loss: _Loss, wiped: Nodes) -> str | None:
    """Return why a failover may have happened although nothing shows one."""
    run = loss.facts.run
    if run.reports:
        return None
    if loss.node is None:
        faults = [
            each
            for each in active_episodes(run.episodes, since_ns=loss.call_ns, until_ns=loss.horizon_ns)
            if not each.idle and not each.has_effect(Effect.PROMOTED)
        ]
        if faults and (wiped or len(loss.contract.nodes) == 1 or not run.statuses):
            return f"{faults[0].fault} in episode {faults[0].id} may have led to a failover, but nothing shows one"
    if loss.contract.failover is Failover.MANUAL or not run.statuses or not loss.deposed:
        return None
    first = loss.terms.at(loss.node, loss.existed_ns)
    last = loss.terms.at(loss.heir, loss.horizon_ns + SAMPLE_NS)
    if first and last and first == last and last.last_ns >= min(loss.horizon_ns, run.stopped_ns):
        if not loss.terms.stepped_down(last.node, last.last_ns, loss.horizon_ns):
            return None
    elif (
        first
        and last
        and first.epoch
        and not loss.terms.stepped_down(last.node, last.last_ns, loss.horizon_ns)
    ):
        seen = {term.epoch for term in loss.terms.terms if first.epoch < term.epoch <= last.epoch}
        if len(seen) == last.epoch - first.epoch:
            return None
    return "another node may have been the primary between two samples of the roles"


def _without_holders(loss: _Loss) -> Classification:
    """Apply the clauses of the modes that promise copies on several nodes."""
    contract = loss.contract
    promise = f"the contract promises copies {contract.promise}"
    if not loss.holder_sets:
        return forbidden(Breach.TOO_FEW_COPIES, f"{promise}, but the write could not reach enough nodes")
    if loss.degraded:
        promise = "a degraded acknowledgement promises only the primary's own disk"
    doubts = []
    for found in _excuses(loss):
        if isinstance(found, Classification):
            return found
        doubts.append(found)
    if doubt := next(iter(doubts), None) or _lies(loss):
        return unproved(doubt)
    gone = loss.destroyed(loss.node, loss.horizon_ns)
    destruction = f"{_destruction(gone)}, but of no other node" if gone else "no fault destroyed a copy"
    return forbidden(Breach.COPY_REMAINED, f"{promise}; {destruction}")


def _excuses(loss: _Loss) -> Iterator[Classification | str]:
    """Yield the excuses that some holder set has: as a classification if evidence shows it, or else as a doubt."""
    intact, gone = list(loss.intact(loss.horizon_ns)), loss.destroyed(loss.node, loss.horizon_ns)
    lacked = {node: loss.lacked_ns(node) for node in loss.contract.nodes}
    never = frozenset(node for node, at_ns in lacked.items() if at_ns and node not in loss.crashed(at_ns))
    left = loss.reach.left(loss.node, loss.call_ns, loss.horizon_ns, without=never)
    if not all(intact):
        on_disk = all(each.disk for each in loss.facts.destructions if each.node in gone)
        permit = Permit.HOLDERS_DISKS_LOST if on_disk else Permit.UNFLUSHED_COPIES_LOST
        permit = permit if permit in loss.contract.permits else Permit.HOLDERS_DISKS_LOST
        if left:
            yield f"{_destruction(gone)}, but {names(left - gone or left)} may have kept a copy"
        else:
            yield permitted(permit, f"{_destruction(gone)}, and no other node held the write")
    for promotion in loss.promotions():
        if excuse := _promoted(loss, promotion):
            yield excuse
    gave_up = not loss.facts.run.reports or any(
        each.gave_up_on for each in loss.facts.lineage.elections.values()
    )
    if Permit.GAVE_UP_ON_PRIMARY in loss.contract.permits and gave_up and loss.deposed:
        if any(len(each) <= 1 for each in intact):
            reason = f"{_destruction(gone)}, and an election may give up on the last holder"
            shown = left == {loss.node} and loss.heir != loss.node
            yield permitted(Permit.GAVE_UP_ON_PRIMARY, reason) if shown else reason


def _promoted(loss: _Loss, promotion: Promotion) -> Classification | str | None:
    """Return what a promotion excuses: the loss, perhaps the loss, or nothing."""
    asked = promotion.compared | {promotion.node}
    intact = list(loss.intact(promotion.until_ns))
    if all(asked & holders for holders in intact):
        return None
    later = promotion.shown and promotion.until_ns >= loss.call_ns
    if later and asked.isdisjoint(loss.reach.left(loss.node, loss.call_ns, promotion.until_ns)):
        return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{promotion}, which the write could not reach")
    if (lacked_ns := loss.lacked_ns(promotion.node, promotion.from_ns)) is None:
        return f"{promotion}; nothing shows whether that node held the write"
    if crashed_holders := asked.intersection(loss.crashed(lacked_ns)) & frozenset().union(*intact):
        return f"{promotion}; {names(crashed_holders)} had crashed, and may have lost a confirmed copy"
    return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, f"{promotion}, which did not hold the write")


def _destruction(gone: Nodes) -> str:
    return f"faults destroyed or damaged the data of {names(gone)}"


def _lies(loss: _Loss) -> str | None:
    nodes = loss.facts.lied_to(since_ns=loss.call_ns)
    return f"the disks of {names(nodes)} lied about flushes, and may have lost the write" if nodes else None
