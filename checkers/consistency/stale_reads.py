"""Checks for stale reads. A read is stale if it misses an earlier acknowledged write that was never lost.

`Recency` checks that a `get` from the primary shows every write that was acknowledged before the read began. A
deposed primary that has not noticed the failover, or a new primary that has not caught up, can return an old
state. Only leases prevent this. Manual failover and a forced promotion do not wait for a lease to expire, so a
stale read is then a violation only if the primary did not change. A `peek`, which reads from one specific node,
is always allowed to be stale. A delete that finds no key counts as a `get` if its node had acknowledged that key.
On any other node it proves nothing, because few servers make such an answer wait as they do that of a read.

`Staleness` checks that a `get_within` with a staleness bound of L ms shows every write that was acknowledged more
than L ms earlier. A replica must refuse such a read unless a primary with a valid lease has contacted it in the
last L ms. The guarantee therefore also applies during partitions, pauses and failovers. It ends when an operator
promotes a node, because the old primary may still hold its lease.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from checkers.evidence.exemptions import Rule, exemptions_of
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.ordinary_reads import OrdinaryReads
from checkers.evidence.read_guarantees import ReadGuarantees
from checkers.evidence.surviving_writes import (
    SurvivingWrite,
    SurvivingWrites,
    describe_miss,
    miss_diagnosis,
    unless_unread,
    without_final_state,
)
from checkers.evidence.text import seconds
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    Exemption,
    Finding,
    Operation,
    Reads,
    RecordedRun,
    not_applicable,
    result_of,
    violation,
)
from harness.text import plural

EXPLANATIONS = 5
"""The number of missed writes that get an explanation."""

_Miss = tuple[Operation, SurvivingWrite]


class Recency(Checker):
    """Checks that reads from the primary show every earlier acknowledged write that was not lost."""

    name = "recency"

    def check(self, run: RecordedRun) -> CheckResult:
        if run.contract.reads.stale_reads:
            return not_applicable(self.name, "without leases an old primary may answer reads")
        if result := without_final_state(self.name, run):
            return result
        answered = _count_answered(run, "get")
        fruitless = [delete for delete in run.history.answered("delete") if not run.workload.writes(delete)]
        if not (answered or fruitless):
            return not_applicable(self.name, "the primary answered no read")
        facts = facts_of(run)
        surviving = SurvivingWrites(facts)
        empty_reads = _as_reads(fruitless, surviving)
        reads = (*_possibly_stale(facts, "get"), *empty_reads)
        misses = ((read, write) for read in reads for write in surviving.missed(read, before_ns=read.call_ns))
        stale, exemptions = _apply_rules(misses, facts.derived(ReadGuarantees).rule_for_stale_read)
        reads_checked = plural(answered + len(empty_reads), "read")
        if not stale:
            summary = f"{reads_checked} showed every earlier write that survived{_except(exemptions)}"
            return unless_unread(run, result_of(self.name, summary, exemptions=exemptions))
        groups: dict[str, list[_Miss]] = {}
        for read, write in stale:
            groups.setdefault(_answered_by(read, write), []).append((read, write))
        findings = (finding for kind, misses in groups.items() for finding in _findings(facts, kind, misses))
        count = len({read.id for read, _ in stale})
        summary = f"of {reads_checked}, {count} missed an earlier acknowledged write"
        return result_of(self.name, summary, findings, exemptions=exemptions)


def _count_answered(run: RecordedRun, name: str) -> int:
    columns = run.history.columns
    return int((columns.named(name) & columns.answered).sum())


def _possibly_stale(facts: RunFacts, name: str) -> Iterator[Operation]:
    return facts.history.select(
        facts.history.columns.named(name) & facts.derived(OrdinaryReads).possibly_stale
    )


def _as_reads(deletes: Iterable[Operation], surviving: SurvivingWrites) -> list[Operation]:
    """Return an empty `get` for each of these deletes that missed a write of its own node."""
    return [
        replace(delete, f="get", value=None)
        for delete in deletes
        if any(write.node == delete.node for write in surviving.before(delete.args[0], delete.call_ns))
    ]


def _apply_rules(
    misses: Iterable[_Miss], rule_for: Callable[[Operation, SurvivingWrite], Rule | None]
) -> tuple[list[_Miss], tuple[Exemption, ...]]:
    """Return the misses that no rule permits, and the exemptions of the others, in which each read counts once."""
    forbidden = []
    rules: dict[int, Rule] = {}
    for read, write in misses:
        if rule := rule_for(read, write):
            rules.setdefault(read.id, rule)
        else:
            forbidden.append((read, write))
    anomaly = "a read missed an earlier acknowledged write"
    return forbidden, exemptions_of(Counter((anomaly, rule) for rule in rules.values()))


def _except(exemptions: Sequence[Exemption]) -> str:
    count = sum(exemption.count for exemption in exemptions)
    return f", except {plural(count, 'read')} that a rule permits" if count else ""


def _answered_by(read: Operation, write: SurvivingWrite) -> str:
    """Return how the read's node relates to the write's node, or "" if unknown. Findings are grouped by it."""
    if read.epoch is not None and write.epoch is not None and read.epoch != write.epoch:
        return "old-primary" if read.epoch < write.epoch else "new-primary"
    if read.node is None or write.node is None:
        return ""
    return "same-primary" if read.node == write.node else "other-primary"


def _findings(facts: RunFacts, kind: str, misses: Sequence[_Miss]) -> Iterator[Finding]:
    role = "as the primary"
    what = "from the primary missed a write that had been acknowledged"
    diagnosis = miss_diagnosis(facts, misses, clause="fresh-reads", what=what, role=role, kind=kind)
    for read, write in misses[:EXPLANATIONS]:
        explanation = describe_miss(read, write, role=role)
        yield violation(f"a read of {write.key} missed {write}", *explanation, diagnosis=diagnosis)


DRIFT = 0.1
"""The relative error allowed for the clock with which a replica measures its lag."""


class Staleness(Checker):
    """Checks that no read from a replica is staler than the bound that the client requested."""

    name = "staleness"

    def check(self, run: RecordedRun) -> CheckResult:
        answered = _count_answered(run, "get_within")
        if not answered:
            return not_applicable(self.name, "no bounded read was answered")
        if run.contract.replica_reads is not Reads.BOUNDED:
            return not_applicable(self.name, "without leases a replica cannot know its lag")
        if result := without_final_state(self.name, run):
            return result
        facts = facts_of(run)
        surviving = SurvivingWrites(facts)
        reads_checked = plural(answered, "bounded read")
        misses = (
            (read, write)
            for read in _possibly_stale(facts, "get_within")
            for write in surviving.missed(read, before_ns=read.call_ns - round(_bound_ns(read) * (1 + DRIFT)))
        )
        stale, exemptions = _apply_rules(misses, facts.derived(ReadGuarantees).rule_for_exceeded_bound)
        if not stale:
            summary = f"{reads_checked} stayed within the bound{_except(exemptions)}"
            return unless_unread(run, result_of(self.name, summary, exemptions=exemptions))
        summary = f"of {reads_checked}, {len({read.id for read, _ in stale})} exceeded the bound"
        role = f"a read with a bound of {seconds(_bound_ns(stale[0][0]))}"
        what = "returned older data than the client allowed"
        diagnosis = miss_diagnosis(facts, stale, clause="lag-bound", what=what, role=role)
        findings = (_finding(read, write, diagnosis) for read, write in stale[:EXPLANATIONS])
        return result_of(self.name, summary, findings, exemptions=exemptions)


def _bound_ns(read: Operation) -> int:
    return int(read.args[1] * 1_000_000)


def _finding(read: Operation, write: SurvivingWrite, diagnosis: Diagnosis) -> Finding:
    bound = seconds(_bound_ns(read))
    explanation = describe_miss(read, write, role=f"as if at most {bound} behind")
    title = f"a read of {write.key} with a bound of {bound} missed {write}"
    return violation(title, *explanation, diagnosis=diagnosis)
