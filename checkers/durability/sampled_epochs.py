"""Checks in the status samples that an epoch has at most one primary, and that a node's epoch never decreases.

The problem
-----------

An election is safe only if each node saves its epoch (Raft's term) and its vote before it acts on them. A node
that forgets them in a crash can vote twice, so that one epoch gets two primaries. That rarely loses a write in a
short run, but it shows in the role, epoch and log offset that each node is asked for four times a second.

The samples of each node are joined into *periods* with the same role and epoch. The check then looks for two nodes
with a period as primary in the same epoch, and for a node whose later period has a lower epoch.

Invariants
----------

A finding requires samples that no correct server can have shown. A status is weaker evidence than a node event, so
these observations are not violations:

- The epoch 0, which a node shows while it starts, and an epoch that is the same throughout the run.
- What an epoch that is derived from the log can explain. Such an epoch lags: a new primary shows its predecessor's
  epoch until it applies its first entry, and a restarted node shows old epochs until it catches up.
- The old role with the new epoch, or the reverse, because a status may not read both at the same moment.
- The loss of an epoch that the node may not have used. A server must save an epoch only before it acts on it.
- Anything after an operator's promotion, or after a fault that may have erased a saved epoch or vote.

The later period of a finding must therefore be *current*, which means that its epoch does not lag. There are two
kinds of evidence for that. Either the node acknowledged a write as the primary within the period, or the system's
epochs are independent of its log, because some node's epoch increased while its log offset stayed the same.

Example:
-------
In this run, all log offsets stay the same. `P2` stands for a primary in epoch 2, `r` for a replica, `u` for a node
with an unknown role, such as a candidate, and `-` for no answer::

    seconds   0.00  0.25  0.50  0.75  1.00  1.25  1.50  1.75
    n1        P1    P1    -     -     -     -     u1    P2      n1 is killed at 0.3 s, and restarts at 1.4 s.
    n2        r1    r1    u1    P2    P2    P2    u2    u2
    n3        r1    r1    u1    u2    -     u2    u2    u2      n3 loses power at 0.8 s, and restarts at 1.1 s.

n2 is the primary of epoch 2 from 0.75 s, and n1 at 1.75 s. The period of n1 is current, because epochs increased
without a change of the offset, and n1 had not shown epoch 2 long before. A power cut must not erase a saved vote,
so this is a violation: n3 probably voted for n2, forgot that, and voted for n1. Nothing is reported in these
variants:

- n3 loses its disk instead of its power, which erases the vote in a correct system too.
- The offset grows whenever the epoch does. n1 may then be the primary of epoch 3, and show the epoch of its last
  applied entry.

"""

from collections.abc import Iterator
from itertools import combinations, groupby, pairwise, takewhile
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections, crashed_nodes, proven_interval
from checkers.evidence.primaries import SAMPLE_NS
from checkers.evidence.restarts import restarts_of
from checkers.evidence.text import at, last_restart, with_explanation
from harness.api.checker import (
    Diagnosis,
    Effect,
    ExplanationLine,
    Finding,
    Injection,
    Medium,
    Mode,
    Role,
    decisive,
    violation,
)
from harness.api.injection import since_restore
from harness.api.runbook import affected_nodes

CLAUSE = "unique-epochs"

_SAVED_NS = 1_000_000_000
"""A replica that has applied entries in an epoch for this long has saved the epoch, unless its disk was slow."""
_LOADED_NS = 100_000_000
"""A node must show a lower epoch for this long, because it may answer while it is still loading its state."""


class _Period(Struct, frozen=True):
    """A series of samples in which a node showed the same role and epoch."""

    node: str
    role: Role | None
    epoch: int
    first_ns: int
    last_ns: int
    advanced: bool
    """Whether the node's log offset increased during the period."""

    def describe(self) -> str:
        role = " as the primary" if self.role is Role.PRIMARY else ""
        return f"{self.node} reports epoch {self.epoch}{role}"


class SampledEpochs:
    """The epochs in the status samples of a run. `epochs` is empty if they cannot be checked."""

    @classmethod
    def between_restores(cls, facts: RunFacts) -> Iterator[SampledEpochs]:
        """Yield the epochs of each part of a run. A restore forms a new cluster, which must keep its own votes."""
        starts_ns = (0, *(restore.until_ns or FOREVER for restore in facts.restores))
        ends_ns = (*(restore.from_ns for restore in facts.restores), FOREVER)
        for since_ns, until_ns in zip(starts_ns, ends_ns, strict=True):
            statuses = [sample for sample in facts.statuses if since_ns <= sample.at_ns < until_ns]
            faults = since_restore([fault for fault in facts.injections if fault.from_ns < until_ns])
            yield cls(replace(facts, statuses=statuses, injections=faults) if facts.restores else facts)

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        self._contract = facts.contract
        end_ns = min((facts.forced_ns, *(promotion.from_ns for promotion in facts.promotions)))
        samples = [sample for sample in self._facts.statuses if sample.role and sample.at_ns < end_ns]
        epochs = {sample.epoch for sample in samples if sample.epoch > 0}
        if len(epochs) <= 1 or not self._contract.failover.election_terms:
            epochs = set()
            samples = []
        self.epochs = epochs
        samples.sort(key=attrgetter("node"))
        # An epoch that increases while the log does not change is not derived from the log.
        self._independent_of_log = any(
            before.node == after.node and 0 < before.epoch < after.epoch and before.offset == after.offset
            for before, after in pairwise(samples)
            if before.offset is not None
        )
        self._periods: dict[str, list[_Period]] = {}
        for (node, role, epoch), group in groupby(samples, attrgetter("node", "role", "epoch")):
            series = list(group)
            advanced = (series[-1].offset or 0) > (series[0].offset or 0)
            period = _Period(node, role, epoch, series[0].at_ns, series[-1].at_ns, advanced)
            self._periods.setdefault(node, []).append(period)
        self._primary_periods = sorted(self._certain_primary_periods(), key=attrgetter("first_ns"))

    def violations(self) -> Iterator[Finding]:
        """Yield the first case of two primaries in one epoch, and the first decrease of each node's epoch."""
        for first, second in combinations(self._primary_periods, 2):
            rivals = first.epoch == second.epoch and first.node != second.node
            if rivals and self._is_current(second) and not self._may_have_forgotten(second.first_ns):
                title = f"epoch {first.epoch} had two primaries, {first.node} and {second.node}"
                cause = "A node probably voted twice, because it had not saved its vote or its epoch."
                yield self._violation(title, "two-primaries", first, second, cause)
                break
        if self._contract.failover.epochs_survive_restart:
            yield from filter(None, map(self._find_decrease, self._periods))

    def _certain_primary_periods(self) -> Iterator[_Period]:
        """Yield the periods as primary, except those that may combine a role and an epoch from two moments."""
        for periods in self._periods.values():
            ambiguous = {
                period
                for before, after in pairwise(periods)
                if before.role is after.role is Role.PRIMARY
                and before.node not in crashed_nodes(self._facts, before.last_ns, after.first_ns)
                for period in (before, after)
            }
            for period in periods:
                if period.role is not Role.PRIMARY or period.epoch <= 0:
                    continue
                if period not in ambiguous or self._acknowledged_write(period):
                    yield period

    def _acknowledged_write(self, period: _Period) -> bool:
        """Return whether the node acknowledged a write that certainly began and ended in its period as primary."""
        ledger = self._facts.ledger
        if period.role is not Role.PRIMARY or period.node not in ledger.nodes:
            return False
        by_node = ledger.acknowledged() & (ledger.node == ledger.nodes.index(period.node))
        is_within = (ledger.call_ns >= period.first_ns + SAMPLE_NS) & (ledger.return_ns <= period.last_ns)
        return bool((by_node & is_within).any())

    def _is_current(self, period: _Period) -> bool:
        """Return whether the node really was in the epoch that it showed, and not in a later one."""
        since_ns = min(shown.first_ns for shown in self._periods[period.node] if shown.epoch == period.epoch)
        # A winner enters its epoch just before it wins. An epoch that it showed long before may be lagging.
        lagging = period.role is Role.PRIMARY and period.first_ns - since_ns > 2 * SAMPLE_NS
        return (self._independent_of_log and not lagging) or self._acknowledged_write(period)

    def _may_have_forgotten(self, by_ns: int) -> set[str]:
        """Return the nodes on which a fault may have erased an epoch or a vote without breaking a guarantee."""
        flushes_guaranteed = (
            self._contract.copies.replica_storage is Medium.DISK and self._contract.mode is not Mode.ASYNC
        )
        faults = active_injections(self._facts.injections, since_ns=0, until_ns=by_ns + SAMPLE_NS)
        return set(affected_nodes(faults, [Effect.DISK_FAILED])) | {
            destruction.node
            for destruction in self._facts.destructions
            if destruction.from_ns <= by_ns + SAMPLE_NS and (destruction.disk or not flushes_guaranteed)
        }

    def _find_decrease(self, node: str) -> Finding | None:
        """Return a violation if the node acted on an epoch, and later was in a lower one for long enough."""
        for used, lower in combinations(self._periods[node], 2):
            if not 0 < lower.epoch < used.epoch or node in self._may_have_forgotten(lower.first_ns):
                continue
            until_ns = self._below_until_ns(used.epoch, lower)
            lasted = until_ns >= max(lower.first_ns + _LOADED_NS, used.last_ns + SAMPLE_NS)
            if not lasted:
                continue
            use = self._describe_use(used, until_ns)
            if use and self._is_current(lower):
                title = f"the epoch of {node} decreased from {used.epoch} to {lower.epoch}"
                cause = (
                    f"{node} {use}, so it had to save epoch {used.epoch}. It can now vote twice in an epoch."
                )
                return self._violation(title, "forgotten", used, lower, cause)
        return None

    def _below_until_ns(self, epoch: int, first: _Period) -> int:
        """Return when the node last showed a lower epoch, between the period `first` and its return to `epoch`."""
        periods = self._periods[first.node]
        below = takewhile(lambda period: period.epoch < epoch, periods[periods.index(first) :])
        return max(period.last_ns for period in below if period.epoch > 0)

    def _describe_use(self, period: _Period, by_ns: int) -> str:
        """Return the evidence that the node acted on the period's epoch before `by_ns`, or "" if there is none."""
        if period in self._primary_periods:
            return "was the primary"
        faults = active_injections(self._facts.injections, since_ns=period.first_ns, until_ns=period.last_ns)
        slow = any(fault.has_effect(Effect.SLOWED, Effect.FLUSHES_STALLED, Effect.PAUSED) for fault in faults)
        followed = period.role is Role.REPLICA and period.last_ns - period.first_ns >= _SAVED_NS
        if followed and period.advanced and not slow:
            return "applied writes as a replica"
        for term in self._primary_periods:
            if term.epoch == period.epoch and term.first_ns < by_ns:
                others = [node for node in self._contract.nodes if node != period.node]
                if sum(self._may_have_voted(node, term) for node in others) <= len(self._contract.nodes) // 2:
                    return f"must have voted for {term.node}, which had no majority without it"
        return ""

    def _may_have_voted(self, node: str, term: _Period) -> bool:
        """Return false if the node was down throughout the election, or showed an earlier epoch after it."""
        before = (period for period in self._periods[term.node] if period.last_ns < term.first_ns)
        began_ns = max((period.last_ns for period in before if 0 < period.epoch < term.epoch), default=0)
        # After an exit, the server may have returned at once.
        causes = (restart.cause for restart in restarts_of(self._facts, node))
        downtimes = filter(None, (proven_interval(cause) for cause in causes if isinstance(cause, Injection)))
        elected_ns = term.first_ns + SAMPLE_NS
        if any(from_ns <= began_ns and elected_ns <= until_ns for from_ns, until_ns in downtimes):
            return False
        return not any(
            0 < period.epoch < term.epoch
            and period.last_ns > elected_ns
            and node not in self._may_have_forgotten(period.first_ns)
            for period in self._periods.get(node, ())
        )

    def _violation(self, title: str, kind: str, first: _Period, second: _Period, cause: str) -> Finding:
        earlier = first.describe()
        later = second.describe()
        sentence = f"At {at(first.first_ns)} {earlier}, but at {at(second.first_ns)} {later}. {cause}"
        nodes = (first.node,) if first.node == second.node else self._contract.nodes
        causes: list[Injection | ExplanationLine] = []
        for node in nodes:
            causes += [
                line
                for line in last_restart(restarts_of(self._facts, node), second.first_ns)
                if line not in causes
            ]
        diagnosis = with_explanation(
            Diagnosis(clause=CLAUSE, title=title, sentence=sentence),
            ExplanationLine(first.first_ns, earlier),
            *causes,
            decisive(second.first_ns, later, kind),
        )
        advice = (
            "if the adapter's `epoch` is not an election term, set `election_terms` to false in its contract"
        )
        return violation(title, sentence, advice, diagnosis=diagnosis)
