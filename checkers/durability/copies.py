"""Checks that, before each write was acknowledged, it was stored on as many nodes as the system guarantees.

Too few copies are a violation even if nothing crashes. The checker counts copies from the injected faults and the
node events, in which each node reports what it has stored:

- A copy counts if its node reported it before the acknowledgement, even if a fault then destroyed the copy.
- An unreported copy did not exist, provided that none of the node's events are missing. A process emits events in
  order, so none are missing if Acked received an event that the process emitted after the acknowledgement.
- A node had no copy if it restarted without the write, although no fault or election could have removed it.
- A node had no copy if it was down, paused or isolated from the write's invocation until its acknowledgement.
- A node had no copy on disk if its flushes were stalled for that whole time, whatever it reports. The same
  is true if the only flushes that could finish covered data from before the write's invocation.
- In any other case, a copy may or may not have existed. If the verdict depends on it, the result is inconclusive.
- While a fault makes a disk fake its flushes, the disk counts as storing every write, as the node cannot tell.
- Some systems may *degrade*, that is, continue with fewer copies. A write that is acknowledged as degraded must be
  on the primary's disk, and on the replicas that were in sync at some moment during the write.
- Some systems degrade without telling clients. After a fault, only their primary's copy is required. Stalls and
  partitions that are much shorter than the system's timeouts do not count as such a fault.

Without node events, the checker can prove that there were too few copies, but never that there were enough. It
then also counts a replica's copy as missing if a partition kept the replica from confirming the write.
"""

from collections.abc import Iterator
from itertools import islice

from msgspec.structs import replace

from checkers.evidence.copy_holders import Copies, Holders, count_copies
from checkers.evidence.exemptions import Rule
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.missing_copies import describe_stall, group_missing_copies, late_copies
from checkers.evidence.text import at, names, summarize_remaining
from harness.api.checker import (
    Checker,
    CheckResult,
    Finding,
    Medium,
    RecordedRun,
    Uncertainty,
    Verdict,
    inconclusive_finding,
    inconclusive_result,
    not_applicable,
    result_of,
)
from harness.history.columns import Mask
from harness.text import plural

EXPLANATIONS = 10
"""The maximum number of writes that are explained in detail. Further writes are only counted."""


class CopiesAtAck(Checker):
    """Checks that each write had the guaranteed copies when it was acknowledged."""

    name = "copies"
    needs_only_events = True

    def check(self, run: RecordedRun) -> CheckResult:
        facts = facts_of(run)
        copies = count_copies(facts)
        ledger = facts.ledger
        acknowledged = ledger.operations(ledger.acknowledged())
        degraded = ledger.operations(ledger.acknowledged() & ledger.degraded)
        too_few, unproved, untraced = map(
            ledger.operations, (copies.too_few, copies.unproved, copies.untraced)
        )
        permitted = degraded if run.contract.copies.degrades else 0
        exemptions = Rule.DEGRADED.permits("a write was acknowledged as degraded", permitted)
        if not run.reports:
            return replace(_check_black_box(self.name, facts, copies), exemptions=exemptions)
        statistics = {"checked": acknowledged - untraced, "short": too_few, "unproved": unproved}
        if disk_counts := [len(holders.disk) for holders in copies.patterns if not holders.unknown]:
            statistics["fewest_disks"] = min(disk_counts)
        if not acknowledged:
            return replace(
                inconclusive_result(self.name, "no write was acknowledged", uncertainty=Uncertainty.UNTESTED),
                statistics=statistics,
            )
        unknown = "acknowledged with copies that cannot be proved"
        findings = [
            *_findings(facts, copies),
            *_explanations(facts, copies, copies.unproved, Verdict.INCONCLUSIVE, unknown),
        ]
        if untraced:
            title = f"{plural(untraced, 'acknowledged write')} without an epoch and offset in the reply"
            findings.append(inconclusive_finding(title, label="reply-without-position"))
        if findings:
            summary = f"of {plural(acknowledged, 'acknowledged write')}, {too_few} had too few copies"
            summary += f"; {unproved + untraced} inconclusive" if unproved + untraced else ""
        else:
            summary = f"{plural(acknowledged - degraded, 'write')} acknowledged {run.contract.guarantee}"
            summary += f"; {degraded} degraded, with fewer copies" if degraded else ""
        return result_of(self.name, summary, findings, statistics=statistics, exemptions=exemptions)


def _check_black_box(name: str, facts: RunFacts, copies: Copies) -> CheckResult:
    ledger = facts.ledger
    too_few = ledger.operations(copies.too_few)
    if not too_few:
        return not_applicable(
            name, "the system does not report its copies, and every write could reach enough nodes"
        )
    stalled = any(copies.patterns[code].unflushed for code in set(copies.pattern[copies.too_few].tolist()))
    acknowledged = plural(ledger.operations(ledger.acknowledged()), "acknowledged write")
    summary = f"of {acknowledged}, {too_few} could reach too few {'disks' if stalled else 'nodes'}"
    return result_of(name, summary, _findings(facts, copies), statistics={"short": too_few})


def _findings(facts: RunFacts, copies: Copies) -> Iterator[Finding]:
    for mask, diagnosis in group_missing_copies(facts, copies):
        for finding in _explanations(facts, copies, mask, Verdict.FAILED, "acknowledged with too few copies"):
            yield replace(finding, diagnosis=diagnosis)


def _explanations(
    facts: RunFacts, copies: Copies, mask: Mask, verdict: Verdict, what: str
) -> Iterator[Finding]:
    writes = facts.ledger.writes(mask)
    label = "unproved-copies" if verdict is Verdict.INCONCLUSIVE else ""
    for write in islice(writes, EXPLANATIONS):
        lines = tuple(_explanation(facts, write, copies.holders(write.row)))
        yield Finding(verdict=verdict, title=f"{write.element} was {what}", lines=lines, label=label)
    if others := [(write.epoch, write.offset) for write in writes]:
        yield replace(summarize_remaining(verdict, what, others), label=label)


def _explanation(facts: RunFacts, write: LedgerRow, holders: Holders) -> Iterator[str]:
    contract = facts.contract
    returned_ns = write.return_ns or 0
    degraded = " (degraded)" if holders.in_sync_sets else ""
    entry = "" if write.offset is None else f" as offset {write.offset} of epoch {write.epoch}"
    yield f"{at(returned_ns)}: acknowledged{degraded} by {holders.primary or 'an unknown node'}{entry}"
    if holders.in_sync_sets:
        others = " or ".join(names(nodes) for nodes in holders.in_sync_sets if nodes)
        yield "guaranteed: on the primary's own disk" + (
            f", and on the in-sync nodes: {others}" if others else ""
        )
    else:
        yield f"guaranteed: {contract.guarantee}"
    if holders.unflushed:
        yield f"since {at(write.call_ns)}, {describe_stall(facts, write, holders)}"
    if not facts.reports:
        if len(holders.unknown) < len(contract.nodes):
            yield f"since {at(write.call_ns)}, only {names(holders.unknown)} could store and confirm the write"
        return
    yield f"reported by then: on the disks of {names(holders.disk)}"
    if contract.copies.replica_storage is Medium.MEMORY:
        yield f"and in the memory of {names(holders.memory)}"
    for at_ns, node, medium in late_copies(facts, write, holders):
        delay_ms = (at_ns - returned_ns) / 1e6
        yield f"{at(at_ns)}: {node} stored the write ({medium}), {delay_ms:.3f} ms after the acknowledgement"
    for node in sorted(holders.unknown):
        yield f"not known: the node events of {node} may be incomplete around that time"
