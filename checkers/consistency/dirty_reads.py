"""Checks for dirty reads: reads of values that were lost later.

The system's contract (its declared guarantees) says when a write becomes readable. With `on_apply`, a write is
readable as soon as a node applies it, so dirty reads are allowed and are only counted. With `on_ack`, a write is
readable only once enough nodes have stored it. A value that was read must then be as durable as an acknowledged
write, even if its writer received no reply.

The contract may still allow dirty reads on replicas, or in `peek` (a read from one specific node). A scenario can
override the contract with the guarantee `READS_LAST`, which forbids every dirty read.

An *element* is one value written to one key. It is lost if the *final state*, the data read from the primary at
the end of the run, lacks it. `LossClassifier` gives the loss of each element that was read the same kind of status
as the loss of an acknowledged write: permitted (a pass), unproved (inconclusive) or forbidden (a violation).

The checker first drops the reads that the contract exempts (`_first_nonexempt_reads`). It then classifies each
remaining element (`_read_and_lost`), and describes the results (`_explanation` and `_diagnosis`).

`run.reports` is true if the nodes report what they store and whom they elect. Otherwise `run.statuses` may contain
periodic samples of their roles. `facts.ledger` is the table of all writes, in which the outcome `INFO` means that
the writer never learned the outcome. `AnomalousReads.absent` maps each lost element to its first read.
`facts.derived(f)` computes `f(facts)` once for the run, and returns the same value on later calls.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from operator import attrgetter

import numpy as np
from msgspec.structs import replace

from checkers.durability import restores
from checkers.durability.black_box_evidence import WriteTrace
from checkers.durability.classification import LossStatus, LostElement
from checkers.durability.classifier import LossClassifier
from checkers.durability.explanation import VERDICTS
from checkers.durability.lost_writes import LossTotals
from checkers.durability.reasons import conclusion
from checkers.evidence.anomalous_reads import AnomalousReads
from checkers.evidence.exemptions import Rule
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.keys import NODE_READS
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.primaries import SAMPLE_NS, Terms
from checkers.evidence.surviving_writes import unless_unread
from checkers.evidence.text import (
    NO_FINAL_STATE,
    NO_RECOVERY,
    at,
    describe_read,
    read_name,
    with_explanation,
    with_suspects,
    write_lines,
)
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    Element,
    ExplanationLine,
    Finding,
    Guarantee,
    Operation,
    RecordedRun,
    Role,
    StatusSample,
    Uncertainty,
    Visibility,
    decisive,
    inconclusive_result,
    not_applicable,
    result_of,
)
from harness.history.operation import INFO, OK
from harness.text import plural

_ANOMALY = "an element was read and later disappeared"


class DirtyReads(Checker):
    """Checks that no read showed a value that was lost later, unless the mode permits that."""

    name = "dirty-read"

    def check(self, run: RecordedRun) -> CheckResult:
        # A pass becomes inconclusive if the final reads left out the key of an acknowledged write.
        return unless_unread(run, self._compare_with_final_state(run))

    def _compare_with_final_state(self, run: RecordedRun) -> CheckResult:
        facts = facts_of(run)
        if run.left_down:
            return result_of(self.name, f"reads not compared: {NO_RECOVERY}", applies=False)
        if not facts.ledger.final:
            return inconclusive_result(self.name, NO_FINAL_STATE, uncertainty=Uncertainty.NO_FINAL_STATE)
        if not facts.derived(AnomalousReads).any_shown:
            return replace(
                not_applicable(self.name, "no client read returned a value"), statistics=_statistics(())
            )
        losses = sorted(_read_and_lost(facts), key=lambda lost: _first_read(facts, lost).end_ns)
        statistics = _statistics(losses)
        exempt_count = len(facts.derived(AnomalousReads).absent) - len(facts.derived(_first_nonexempt_reads))
        restore_exemptions = Rule.ROLLED_BACK.permits(_ANOMALY, _count_rolled_back(facts))
        summary = f"reads showed {plural(len(losses), 'element')} that later disappeared"
        if run.contract.reads.visibility is Visibility.ON_APPLY and run.guarantee is not Guarantee.READS_LAST:
            exemptions = Rule.PENDING_WRITE.permits(_ANOMALY, len(losses) + exempt_count) + restore_exemptions
            summary += ", as on_apply allows"
            return result_of(self.name, summary, statistics=statistics, exemptions=exemptions)
        if losses:
            counts = ", ".join(
                f"{statistics[status]} {status}" for status in LossStatus if statistics[status]
            )
            summary += f": {counts}"
        elif exempt_count:
            who = "`peek`" if run.contract.reads.peek_shows_pending_writes else "replicas"
            summary = (
                f"only {who} showed {plural(exempt_count, 'unacknowledged element')} that later disappeared"
            )
            summary += ", as the contract allows"
        elif restore_exemptions:
            summary = "every value that a read showed survived, unless a restore rolled it back"
        else:
            summary = "every value that a read showed survived"
        findings = LossTotals(losses).findings(
            partial(_explanation, facts), partial(_diagnosis, facts), what="read and then lost"
        )
        exemptions = Rule.PENDING_WRITE.permits(_ANOMALY, exempt_count) + restore_exemptions
        return result_of(self.name, summary, findings, statistics=statistics, exemptions=exemptions)


def _read_and_lost(facts: RunFacts) -> Iterator[LostElement]:
    """Yield the lost writes that a client read before the clients stopped.

    Writes that failed and values that nobody wrote are left out, because the checker `durability` reports them.
    """
    first_reads = facts.derived(_first_nonexempt_reads)
    writes = facts.ledger.absent() if first_reads else {}
    rolled_back = facts.derived(restores.rolled_back)
    acknowledged_rows = []
    for element, first_read in first_reads.items():
        write = writes.get(element)
        if write is None or first_read.call_ns >= facts.stopped_ns or rolled_back[write.row]:
            continue
        outcome = facts.ledger.outcome[write.row]
        if outcome == OK:
            acknowledged_rows.append(write.row)
        elif outcome == INFO:
            # No node acknowledged this write. Classify it as if an unknown node had done so when the first read
            # returned. If that is inconclusive, the entries that the reading node reported may still show a
            # permitted cause.
            write_without_node = replace(write, node=None)
            degraded = _perhaps_degraded(facts, write, first_read)
            trace = WriteTrace(
                write=write_without_node, existed_ns=first_read.end_ns, degraded=degraded, acknowledged=False
            )
            classifier = restores.facts_of_loss(facts, write).derived(LossClassifier)
            classification = classifier.classify_trace(trace)
            if classification.status is LossStatus.UNPROVED and facts.reports and first_read.node:
                classification = classifier.find_permitted_cause(trace, first_read.node) or classification
            yield LostElement(write, classification, acknowledged=False)
    yield from restores.classify(facts, acknowledged_rows)


def _count_rolled_back(facts: RunFacts) -> int:
    """Return how many of the elements that were read and lost a restore accounts for."""
    writes = facts.ledger.writes(facts.derived(restores.rolled_back))
    first_reads = facts.derived(_first_nonexempt_reads)
    return sum((write.key, write.value) in first_reads for write in writes)


def _perhaps_degraded(facts: RunFacts, write: LedgerRow, first_read: Operation) -> bool:
    """Return whether a read was allowed to show a write that had fewer copies than guaranteed.

    A promoted node may show every write that it received as a replica. A degraded primary (one that continues with
    fewer replicas) may show any write. If the nodes do not report when they degrade, a primary is assumed to be
    degraded unless the harness's periodic status queries show otherwise.
    """
    terms = facts.derived(Terms)
    promotions = (
        promotion
        for promotion in terms.promotions
        if promotion.from_ns <= first_read.end_ns and promotion.until_ns >= write.call_ns
    )
    if any(promotion.node == first_read.node for promotion in promotions):
        return True
    if not facts.contract.copies.degrades:
        return False
    if facts.reports:
        return facts.event_index.degraded_by(first_read.end_ns)
    # Assume degradation if there are samples and they do not show the node that was read as the primary.
    may_be_primary = not facts.statuses or terms.is_sampled_primary(
        first_read.node or facts.contract.nodes[0], first_read.end_ns
    )
    return not may_be_primary or terms.degraded_ns <= first_read.end_ns + 2 * SAMPLE_NS


def _first_nonexempt_reads(facts: RunFacts) -> dict[Element, Operation]:
    """Map each lost element to the first read that showed it, ignoring reads that the contract exempts.

    A read is exempt only for elements whose write has an unknown outcome. For those, the result contains the first
    read that was not allowed to show an unacknowledged write.
    """
    anomalies = facts.derived(AnomalousReads)
    replicas_are_exempt = facts.contract.reads.replicas_show_pending_writes
    peek_is_exempt = facts.contract.reads.peek_shows_pending_writes
    if (
        not (replicas_are_exempt or peek_is_exempt)
        or facts.guarantee is Guarantee.READS_LAST
        or not anomalies.absent
    ):
        return anomalies.absent
    writes = facts.ledger.absent()
    unknown_outcome = {
        element for element, write in writes.items() if facts.ledger.outcome[write.row] == INFO
    }
    # No exemption applies to an element whose write has a known outcome, or that was first read after the clients
    # had stopped.
    first_reads = {
        element: first_read
        for element, first_read in anomalies.absent.items()
        if element not in unknown_outcome or first_read.call_ns >= facts.stopped_ns
    }
    samples: dict[str | None, list[StatusSample]] = defaultdict(list)
    for sample in facts.statuses:
        samples[sample.node].append(sample)
    # Any other element counts from the first read that is not exempt.
    for read in facts.history.with_ids(anomalies.absent_read_ids):
        if read.call_ns >= facts.stopped_ns or (peek_is_exempt and read.f == "peek"):
            continue
        node_samples = samples[read.node or facts.contract.nodes[0]]
        if not replicas_are_exempt or _answered_by_primary(read, node_samples, facts.derived(Terms)):
            for element in filter(unknown_outcome.__contains__, facts.workload.sees(read)):
                first_reads.setdefault(element, read)
    return first_reads


def _answered_by_primary(read: Operation, samples: Sequence[StatusSample], terms: Terms) -> bool:
    """Return whether a primary answered the read.

    `samples` are the status samples of the read's node. A read from a specific node counts only if no other node
    had begun a newer term, and if all samples from just before the read until just after it show a primary.
    """
    if read.f not in NODE_READS:
        return True
    newest = terms.newest(read.call_ns)
    if read.node and newest and newest.node != read.node:
        return False
    first = bisect_right(samples, read.call_ns, key=attrgetter("at_ns")) - 1
    last = bisect_left(samples, read.end_ns, key=attrgetter("at_ns"))
    around = samples[first : last + 1] if first >= 0 and last < len(samples) else ()
    return {sample.role for sample in around} == {Role.PRIMARY}


def _first_read(facts: RunFacts, lost: LostElement) -> Operation:
    return facts.derived(_first_nonexempt_reads)[lost.write.key, lost.write.value]


def _statistics(losses: Sequence[LostElement]) -> dict[str, int]:
    counts = Counter(lost.classification.status for lost in losses)
    return {"dirty_reads": len(losses), **{str(status): counts[status] for status in LossStatus}}


def _explanation(facts: RunFacts, lost: LostElement) -> Finding:
    write = lost.write
    status = lost.classification.status
    return Finding(
        verdict=VERDICTS[status],
        title=f"{write.element} was read and then lost: {status}",
        lines=(
            f"{at(write.call_ns)}: invoked",
            f"{at(write.end_ns)}: acknowledged"
            if lost.acknowledged
            else "the writer never learned the outcome",
            describe_read(_first_read(facts, lost)),
            conclusion(facts, write, lost.classification),
        ),
    )


def _diagnosis(facts: RunFacts, first: LostElement, ids: Sequence[int]) -> Diagnosis:
    write = first.write
    first_read = _first_read(facts, first)
    classification = first.classification
    ledger = facts.ledger
    writes = list(ledger.writes(np.isin(ledger.id, ids) & ~ledger.present))
    elements = {(dirty.key, dirty.value) for dirty in writes}
    read_count = sum(
        read.call_ns < facts.stopped_ns and not elements.isdisjoint(facts.workload.sees(read))
        for read in facts.history.with_ids(facts.derived(AnomalousReads).absent_read_ids)
    )
    is_unacknowledged = not first.acknowledged
    consequence = (
        "had seen unacknowledged writes that were lost" if is_unacknowledged else "had seen the lost writes"
    )
    never_acknowledged = "was never acknowledged and " if is_unacknowledged else ""
    faults = [fault for fault in facts.injections if fault.id in classification.injections[:1]]
    diagnosis = Diagnosis(
        clause=f"{classification.status}-dirty-read",
        title=f"{plural(read_count, 'read')} showed {plural(len(ids), 'write')} that later disappeared",
        sentence=f"At {at(first_read.end_ns)} {read_name(first_read)} showed {write.element}, which "
        f"{never_acknowledged}is missing from the final state.",
        operations=ids,
        possible_causes=(f"durability/{classification.status}-loss", "convergence"),
        involved_ids=_with_predecessors(facts, writes) if is_unacknowledged else list(zip(ids)),
        consequence=(read_count, f"read {consequence}", f"reads {consequence}"),
    )
    read_line = decisive(first_read.end_ns, f"{read_name(first_read)} shows the write", first.kind)
    final_read_line = ExplanationLine(
        facts.read_ns(write.key), f"the final read of {facts.final_primary} lacks the write"
    )
    diagnosis = with_explanation(diagnosis, *write_lines(facts, write), read_line, *faults, final_read_line)
    # The read is no evidence by itself, because the write may have been lost only afterwards.
    following = facts.next_surviving(write.key, first_read.end_ns)
    gone_ns = following.end_ns if following else facts.stopped_ns
    moments_ns = [write.call_ns, first_read.end_ns]
    return with_suspects(diagnosis, facts, [first_read.node], moments_ns=moments_ns, evident_ns=gone_ns)


def _with_predecessors(facts: RunFacts, writes: Sequence[LedgerRow]) -> list[tuple[int, ...]]:
    """Pair the id of each write with the id of the last write that was acknowledged before its invocation.

    If there is no such earlier write, the tuple has only the first id. The tuples become `Diagnosis.involved_ids`,
    so the loss of either write can explain the dirty read.
    """
    ledger = facts.ledger
    rows = ledger.by_return(ledger.acknowledged())
    counts_before = np.searchsorted(
        ledger.return_ns[rows], [write.call_ns for write in writes], "right"
    ).tolist()
    return [
        (write.id, *ledger.id[rows[:count][-1:]].tolist())
        for write, count in zip(writes, counts_before, strict=True)
    ]
