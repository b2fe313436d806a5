"""Checks that each write had the promised copies when it was acknowledged.

Too few copies are a violation even if nothing crashes. The evidence is what the nodes had reported when the client
got its answer:

- A copy counts if its node had reported it by then, even if a fault destroyed it before the answer arrived.
- An unreported copy did not exist, provided that the node's reports are complete. A node reports in order and
  before it acts, so any later report of the same process proves that. A node that was killed, paused or without
  power from the call to the return made no copy either.
- Otherwise the copy is unknown: the node's reports ended around then, or its next report is a restart. The write
  is inconclusive if the unknown copies would make enough, and a violation if not.
- A lying disk counts as holding everything written during the lie, because its node could not know better.
- If the system may degrade, a degraded acknowledgement promises the primary's disk and the nodes last reported as
  in sync. If that set changed between the call and the return, any of its states is enough.

This checker can't judge a system that reports nothing. The durability checker still judges its losses.
"""

from collections.abc import Callable, Iterator
from itertools import islice

import numpy as np
from msgspec.structs import replace

from checkers.arrays import Mask
from checkers.evidence.facts import RunFacts
from checkers.evidence.holders import Copies, Holders, count_copies
from checkers.evidence.incidents import active_episodes
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.steps import fault_step
from checkers.evidence.text import at, listed, names, rest
from harness.api import (
    CheckResult,
    Diagnosis,
    Finding,
    Medium,
    RecordedRun,
    StoryStep,
    Verdict,
    decisive,
    doubt,
    not_judged,
    result_of,
    undecided,
)
from harness.api.diagnosis import in_order
from harness.text import plural, share_of

STORIES = 10
"""The number of acknowledgements that get a story. The others are only counted."""


class CopiesAtAck:
    """Checks that each write had the promised copies when it was acknowledged."""

    name = "copies"
    accepts = (RecordedRun,)
    position = 2

    def check(self, run: RecordedRun) -> CheckResult:
        """Judge every acknowledged write. About 4 µs a write."""
        if not run.reports:
            return not_judged(self.name, "the system does not report its copies")
        facts = RunFacts(run)
        copies = count_copies(facts)
        ledger = facts.ledger
        acknowledged = ledger.operations(ledger.acknowledged())
        degraded = ledger.operations(ledger.acknowledged() & ledger.degraded)
        short, unproved, untraced = map(ledger.operations, (copies.short, copies.unproved, copies.untraced))
        figures = {"judged": acknowledged - untraced, "short": short, "unproved": unproved}
        if known := [len(holders.disk) for holders in copies.patterns if not holders.unknown]:
            figures["fewest_disks"] = min(known)
        if not acknowledged:
            return replace(undecided(self.name, "no write was acknowledged"), figures=figures)
        findings = list(_findings(facts, copies))
        if untraced:
            title = f"{plural(untraced, 'acknowledged write')} without an epoch and offset in the reply"
            findings.append(doubt(title))
        if findings:
            summary = f"of {plural(acknowledged, 'acknowledged write')}, {short} had too few copies"
            summary += f"; {unproved + untraced} undecided" if unproved + untraced else ""
        else:
            summary = f"{plural(acknowledged - degraded, 'write')} acknowledged {run.contract.promise}"
            summary += f"; {degraded} degraded, with fewer copies" if degraded else ""
        return result_of(self.name, summary, findings, figures=figures)


def _findings(facts: RunFacts, copies: Copies) -> Iterator[Finding]:
    own = _where(copies, lambda each: each.primary not in each.disk | each.unknown)
    for mask in (own, copies.short & ~own):
        if mask.any():
            diagnosis = _diagnosis(facts, copies, mask, own=mask is own)
            for finding in _stories(
                facts, copies, mask, Verdict.VIOLATED, "acknowledged with too few copies"
            ):
                yield replace(finding, diagnosis=diagnosis)
    yield from _stories(
        facts, copies, copies.unproved, Verdict.INCONCLUSIVE, "acknowledged with copies that can't be proved"
    )


def _where(copies: Copies, test: Callable[[Holders], bool]) -> Mask:
    """Return the rows with too few copies whose holders pass a test."""
    passed: Mask = np.array([*map(test, copies.patterns), False])[copies.pattern]
    return copies.short & passed


def _diagnosis(facts: RunFacts, copies: Copies, mask: Mask, *, own: bool) -> Diagnosis:
    """Diagnose writes that lacked the primary's `own` copy, or else those of replicas.

    If a primary does not wait for a replica, some writes still reach that replica's memory in time. So a missing
    flush is the cause only if it explains all writes. The same goes for degraded operation.
    """
    ledger, contract = facts.ledger, facts.contract
    unsent = mask & _where(copies, lambda each: not replace(each, disk=each.memory).perhaps_enough(contract))
    told = unsent if unsent.any() and not own else mask
    full = told & ~ledger.degraded
    write = ledger.write(int((full if full.any() else told).argmax()))
    holders = copies.holders(write.row)
    promise = "on the primary and on every node in sync" if holders.demand else contract.promise
    if own:
        kind, state = "primary-not-flushed", "before the write was on its own disk"
    elif told is unsent:
        kind, state = "replica-not-awaited", f"when only {listed(holders.memory)} had reported a copy"
    else:
        kind, state = (
            "replica-not-flushed",
            f"when {listed(holders.memory - holders.disk)} had the write only in memory",
        )
    what = f"{write.element}{' as degraded' * write.degraded} {state}"
    late = (
        StoryStep(at_ns, f"{node} flushes the write")
        for at_ns, node, medium in _late(facts, write, holders)
        if medium is Medium.DISK
    )
    faults = active_episodes(
        (each for each in facts.run.episodes if each.bit), since_ns=write.call_ns, until_ns=write.end_ns
    )[-2:]
    count = share_of(ledger.operations(mask), ledger.operations(ledger.acknowledged()), "acknowledged write")
    return Diagnosis(
        clause="degraded-ack" if holders.demand else "full-ack",
        title=f"{count} had fewer copies than {contract.mode} promises",
        sentence=f"At {at(write.end_ns)} {holders.primary} acknowledged {what}; "
        f"{contract.mode} promises a copy {promise}.",
        steps=in_order(
            (
                *map(fault_step, faults),
                StoryStep(write.call_ns, f"a client writes {write.element}"),
                decisive(write.end_ns, f"{holders.primary} acknowledges {what}", kind),
                *islice(late, 2),
            )
        ),
        episodes=tuple(each.id for each in faults),
        operations=[write.id, *ledger.id[mask].tolist()],
    )


def _stories(facts: RunFacts, copies: Copies, mask: Mask, verdict: Verdict, what: str) -> Iterator[Finding]:
    writes = facts.ledger.writes(mask)
    for write in islice(writes, STORIES):
        lines = tuple(_story(facts, write, copies.holders(write.row)))
        yield Finding(verdict=verdict, title=f"{write.element} was {what}", lines=lines)
    if others := [(write.epoch, write.offset) for write in writes]:
        yield rest(verdict, what, others)


def _late(facts: RunFacts, write: LedgerRow, holders: Holders) -> list[tuple[int, str, Medium]]:
    """Return the copies that nodes reported after the acknowledgement, by time."""
    stored = (
        (facts.reports.when_stored(node, medium, write.epoch, write.offset) or 0, node, medium)
        for node in set(facts.contract.nodes) - holders.disk
        for medium in Medium
    )
    return sorted(each for each in stored if each[0] > write.end_ns)


def _story(facts: RunFacts, write: LedgerRow, holders: Holders) -> Iterator[str]:
    contract, returned_ns = facts.contract, write.return_ns or 0
    degraded = " (degraded)" if holders.demand else ""
    yield (
        f"{at(returned_ns)}: acknowledged{degraded} by {holders.primary or 'an unknown primary'} "
        f"as offset {write.offset} of epoch {write.epoch}"
    )
    if holders.demand:
        others = " or ".join(names(nodes) for nodes in holders.demand if nodes)
        yield "promised: on the primary's own disk" + (
            f", and on the in-sync nodes: {others}" if others else ""
        )
    else:
        yield f"promised: {contract.promise}"
    yield f"reported by then: on the disks of {names(holders.disk)}"
    if contract.medium is Medium.MEMORY:
        yield f"and in the memory of {names(holders.memory)}"
    for at_ns, node, medium in _late(facts, write, holders):
        delay_ms = (at_ns - returned_ns) / 1e6
        yield f"{at(at_ns)}: {node} stored the write ({medium}), {delay_ms:.3f} ms after the answer"
    for node in sorted(holders.unknown):
        yield f"not known: the reports of {node} may be incomplete around then"
