"""Classifies a loss from roles and faults alone, for systems that report nothing.

Without reports, the holders of a write and the voters of an election are unknown, and often so is the log entry. A
loss is permitted or forbidden only if that follows from the contract in every case. Otherwise it is unproved.

- A mode that promises only the primary's disk permits a loss after a failover, or after the loss of that disk. A
  failover shows when another node acknowledges writes or ends as the primary. If replies don't name their node,
  any fault may have caused a failover.
- Other modes promise copies on several nodes. If faults destroyed fewer copies than promised, the loss is
  forbidden: either a copy remained, or there never were enough. If faults destroyed every node's copy, the loss is
  permitted. It is unproved in between, and also if an operator promoted a node that may have lacked the write.
- Promoting the most advanced replica excuses nothing. Promoting the least advanced one excuses the loss.
- The runbook's promotion compares all reachable nodes. It excuses a loss only if no holder was reachable.
- With manual failover, nothing fences an unreachable old primary. So a promotion also excuses writes that the old
  primary accepted later. It never excuses writes that the promoted node or the survivor held.

The same rules apply to writes whose log entry is unknown because they were never acknowledged.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.incidents import FOREVER, Destruction, active_episodes, kept_down, suspects
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.text import names
from checkers.losses.classification import Breach, Classification, forbidden, permitted, unproved
from harness.api import Cause, Effect, Elected, Episode, Failover, Medium, Permit
from harness.api.system import LEAST_ADVANCED, MOST_ADVANCED


class WriteTrace(Struct, frozen=True, kw_only=True):
    """A write that was called at `call_ns` and certainly existed at `existed_ns`.

    `node` acknowledged the write, and `shown_by` returned it to a read. Either may be unknown.
    """

    call_ns: int
    existed_ns: int
    node: str | None = None
    shown_by: str | None = None
    degraded: bool = False

    @classmethod
    def of(cls, write: LedgerRow) -> "WriteTrace":
        """Return the trace of an acknowledged write."""
        return cls(call_ns=write.call_ns, existed_ns=write.end_ns, node=write.node, degraded=write.degraded)


class FaultClassifier:
    """Classifies the lost writes of one run without reports about them."""

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        self._faults = tuple(episode for episode in facts.run.episodes if not episode.compared)
        self._elections = tuple(each for each in facts.lineage.elections.values() if not facts.compared(each))
        self._promotions = _Promotions(facts, self._elections)
        ledger, rescue = facts.ledger, facts.run.rescue
        acknowledged = ledger.acknowledged() & (ledger.return_ns < (rescue.from_ns if rescue else FOREVER))
        self._last_ack_ns = {
            node: int(ledger.return_ns[acknowledged & (ledger.node == code)].max(initial=-1))
            for code, node in enumerate(ledger.nodes)
        }

    def classify(self, trace: WriteTrace) -> Classification:
        """Classify the loss of a write."""
        if Permit.FAILOVER_SUFFIX in self._facts.contract.permits:
            classification = self._after_a_failover(trace)
        else:
            classification = self._without_holders(trace)
        run = self._facts.run
        causes = suspects(run.episodes, node=trace.node, since_ns=trace.call_ns, until_ns=run.stopped_ns)
        return replace(classification, episodes=tuple(episode.id for episode in causes))

    def _after_a_failover(self, trace: WriteTrace) -> Classification:
        if trace.node is not None and trace.node in self._destroyed(trace, disk=True):
            reason = f"a fault destroyed or damaged the disk of {trace.node}, which acknowledged the write"
            return permitted(Permit.PRIMARY_DISK_LOST, reason)
        if promoted := self._promotions.affecting(trace):
            if promoted <= self._promotions.most_advanced(trace):
                reason = f"after a failover to {names(promoted)}, the most advanced replica"
                return permitted(Permit.FAILOVER_SUFFIX, reason)
            reason = f"{self._promotions.describe(promoted)}; that node may have lacked the write"
            return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, reason)
        successor = self._failover(trace)
        if successor is not None:
            return permitted(Permit.FAILOVER_SUFFIX, successor)
        if why := self._out_of_reach(trace, copies=1, members=()):
            return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, why)
        if lied_to := self._facts.lied_to(since_ns=trace.call_ns):
            return _disks_lied(lied_to)
        return forbidden(
            Breach.NO_FAILOVER,
            "nothing shows a failover after the write, and no fault destroyed the primary's disk",
        )

    def _failover(self, trace: WriteTrace) -> str | None:
        """Return the evidence that another node took over after the write, or None."""
        run = self._facts.run
        for election in self._elections:
            if election.cause is not Cause.BOOTSTRAP and _perhaps_after(self._facts, election, trace):
                return f"{election.node} was elected for epoch {election.epoch}"
        if run.reports:
            return None
        if trace.node is None:
            faults = active_episodes(self._faults, since_ns=trace.call_ns)
            return (
                f"{faults[0].fault} in episode {faults[0].id} may have led to a failover" if faults else None
            )
        others = [
            node
            for node, last_ns in self._last_ack_ns.items()
            if node != trace.node and last_ns >= trace.existed_ns
        ]
        if run.survivor not in (None, trace.node, *(run.rescue.targets if run.rescue else ())):
            others.append(str(run.survivor))
        return f"{names(set(others))} took over from {trace.node}" if others else None

    def _without_holders(self, trace: WriteTrace) -> Classification:
        contract = self._facts.contract
        degraded = trace.degraded and contract.degrades
        copies, members = (1, ()) if degraded else (contract.copies, contract.members)
        gone = self._destroyed(trace, disk=contract.medium is Medium.DISK)
        disks = self._destroyed(trace, disk=True)
        # The acknowledging node had the write on disk, so a power cut alone spares that copy.
        certain = gone if trace.node is not None else disks
        if certain.issuperset(contract.nodes) or (degraded and trace.node in gone):
            permit = Permit.HOLDERS_DISKS_LOST if gone == disks else Permit.UNFLUSHED_COPIES_LOST
            return permitted(permit, f"{self._promise(trace)}; {_destruction(gone)}")
        known = {trace.node} - {None}
        if degraded and known and (others := self._promotions.affecting(trace) - known):
            reason = f"{self._promise(trace)}; {self._promotions.describe(others)}"
            return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, reason)
        if disks and len(gone) >= copies and gone.issuperset(members) and gone.issuperset(known):
            return unproved(f"{_destruction(gone)}; the write's holders are unknown")
        promoted = self._promotions.affecting(trace) if copies < len(contract.nodes) else set()
        outsiders = promoted.difference(members) - self._promotions.most_advanced(trace, most_down=copies - 1)
        if laggards := outsiders & self._promotions.least_advanced():
            reason = f"an operator promoted {names(laggards)}, the least advanced"
            return permitted(Permit.OPERATOR_PROMOTED_NON_HOLDER, reason)
        if outsiders - known:
            return unproved(f"{self._promotions.describe(outsiders)}; that node may have lacked the write")
        if emptied := self._promoted_without(trace):
            return unproved(f"{self._promotions.describe(emptied)}, which may have lost its data")
        if why := self._out_of_reach(trace, copies=copies, members=members):
            return unproved(why)
        if abandoned := self._given_up(trace):
            return unproved(f"an election gave up on {names(abandoned)}, possibly the last holder")
        if lied_to := self._facts.lied_to(since_ns=trace.call_ns):
            return _disks_lied(lied_to)
        return forbidden(
            Breach.COPY_REMAINED,
            f"{self._promise(trace)}; {_destruction(gone)}" + (", but of no other node" if gone else ""),
        )

    def _promise(self, trace: WriteTrace) -> str:
        contract = self._facts.contract
        if trace.degraded and contract.degrades:
            return "a degraded acknowledgement promises only the primary's own disk"
        return f"the contract promises copies {contract.promise}"

    def _destroyed(self, trace: WriteTrace, *, disk: bool) -> set[str]:
        """Return the nodes that may have lost the write. With `disk`, lost memory does not count."""
        return {gone.node for gone in self._destructions(trace, disk=disk)}

    def _destructions(self, trace: WriteTrace, *, disk: bool) -> Iterator[Destruction]:
        for gone in self._facts.destructions:
            if gone.until_ns >= trace.call_ns and (gone.disk or (not disk and gone.node != trace.node)):
                yield gone

    def _promoted_without(self, trace: WriteTrace) -> set[str]:
        """Return the nodes that may have lost the write before an operator promoted them."""
        return {
            gone.node
            for gone in self._destructions(trace, disk=self._facts.contract.medium is Medium.DISK)
            for at_ns, node in self._promotions.latest
            if node == gone.node and at_ns >= max(gone.from_ns, trace.call_ns)
        }

    def _given_up(self, trace: WriteTrace) -> set[str]:
        """Return the primaries that a later election stopped waiting for, if the contract allows that."""
        if Permit.GAVE_UP_ON_PRIMARY not in self._facts.contract.permits:
            return set()
        return {
            each.gave_up_on
            for each in self._elections
            if each.gave_up_on and _perhaps_after(self._facts, each, trace)
        }

    def _out_of_reach(self, trace: WriteTrace, *, copies: int, members: Collection[str]) -> str | None:
        """Return a reason if all holders may have been unreachable or wiped at the runbook's promotion."""
        run, medium = self._facts.run, self._facts.contract.medium
        if run.rescue is None:
            return None
        whole = set(run.rescue.compared) - self._destroyed(trace, disk=medium is Medium.DISK)
        others = set(run.contract.nodes) - whole
        if len(others) < copies or not others.issuperset(members) or trace.node in whole:
            return None
        return f"an operator promoted {names(run.rescue.targets)}, and may have reached no holder"


class _Promotions:
    """The promotions by operators in a run, except the runbook's promotion at the end.

    `latest` holds each promoted node with the latest time at which its promotion may have happened.
    """

    def __init__(self, facts: RunFacts, elections: Sequence[Elected]) -> None:
        self._facts = facts
        self._elections = elections
        self._reported = [election for election in elections if election.cause is Cause.OPERATOR]
        self._episodes = [episode for episode in facts.promotions if not episode.compared]
        self.latest = [(election.at_ns + facts.tolerance_ns, election.node) for election in self._reported]
        for episode in self._episodes:
            at_ns = FOREVER if episode.injected_ns is None else episode.injected_ns
            self.latest += [(at_ns, node) for node in episode.targets]

    def affecting(self, trace: WriteTrace) -> set[str]:
        """Return the nodes whose promotion may have dropped the write."""
        if self._facts.contract.failover is Failover.MANUAL:
            return {node for at_ns, node in self.latest if at_ns >= trace.call_ns} | self._unfenced(trace)
        reported = {each.node for each in self._reported if _perhaps_after(self._facts, each, trace)}
        return reported | _targets(active_episodes(self._episodes, since_ns=trace.call_ns))

    def most_advanced(self, trace: WriteTrace, *, most_down: int | None = None) -> set[str]:
        """Return the nodes that were promoted as the most advanced replica after the write.

        A promotion counts only if at most `most_down` nodes were down, so that the operator asked a holder.
        """
        return _targets(
            episode
            for episode in self._episodes
            if episode.aim == MOST_ADVANCED
            and episode.from_ns >= trace.existed_ns
            and (most_down is None or len(self._perhaps_down(episode.from_ns)) <= most_down)
        )

    def least_advanced(self) -> set[str]:
        """Return the nodes that were promoted as the least advanced replica."""
        return _targets(episode for episode in self._episodes if episode.aim == LEAST_ADVANCED)

    def describe(self, nodes: Collection[str]) -> str:
        """Say that an operator promoted the nodes, or only tried if no evidence shows success."""
        seen = _targets(episode for episode in self._facts.promotions if episode.bit)
        seen |= {election.node for election in self._facts.lineage.elections.values()}
        return f"an operator promoted {names(nodes)}" + ("" if seen.issuperset(nodes) else ", or tried to")

    def _perhaps_down(self, at_ns: int) -> set[str]:
        episodes = self._facts.run.episodes
        active = active_episodes(episodes, since_ns=at_ns, until_ns=at_ns)
        partly = _targets(each for each in active if each.has_effect(Effect.PARTLY_KILLED) and each.bit)
        return kept_down(episodes, at_ns) | partly

    def _unfenced(self, trace: WriteTrace) -> set[str]:
        """Return the last node promoted before the call, if a former primary may have accepted the write."""
        earlier = [(at_ns, node) for at_ns, node in self.latest if at_ns < trace.call_ns]
        if not earlier:
            return set()
        promoted = max(earlier)[1]
        primaries = {election.node for election in self._elections if election.at_ns < trace.call_ns}
        holder = trace.node or trace.shown_by
        if primaries == {promoted} or (holder is not None and holder in (promoted, self._facts.run.survivor)):
            return set()
        return {promoted}


def _targets(episodes: Iterable[Episode]) -> set[str]:
    return {node for episode in episodes for node in episode.targets}


def _perhaps_after(facts: RunFacts, election: Elected, trace: WriteTrace) -> bool:
    return election.at_ns + facts.tolerance_ns >= trace.call_ns


def _destruction(gone: Collection[str]) -> str:
    return f"faults may have destroyed the data of {names(gone)}" if gone else "no fault destroyed a copy"


def _disks_lied(nodes: Collection[str]) -> Classification:
    return unproved(f"the disks of {names(nodes)} lied about flushes, and may have lost the write")
