"""Explains why writes were acknowledged with too few copies, and which nodes lacked a copy.

Three *situations* can explain missing copies: a disk reports errors, a primary has stepped down, or a primary is
*degraded*, which means that it continues with fewer copies than usual.
"""

from collections.abc import Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from checkers.evidence.arrays import Mask
from checkers.evidence.copy_holders import Copies, Holders
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.text import at, fault_step, listed
from harness.api import Degraded, Diagnosis, Effect, ExplanationStep, Medium, Restored, SteppedDown, decisive
from harness.api.checker import in_order
from harness.text import share_of

DISK_ERROR = "after-a-disk-error"


def group_missing_copies(facts: RunFacts, copies: Copies) -> Iterator[tuple[Mask, Diagnosis]]:
    """Group the writes that had too few copies. Yield each group as a mask over all writes, with its diagnosis.

    If all these writes were acknowledged in one kind of situation, they form one group. Otherwise they are grouped
    by whether the primary's or a replica's copy was missing.
    """
    if not copies.short.any():
        return
    row = _example(facts, copies.short)
    covered = dict[str, Mask]()
    by_kind = dict[str, ExplanationStep]()
    for step, rows in _situations(facts, copies) if facts.run.reports else ():
        covered[step.kind] = rows | covered.get(step.kind, rows)
        if rows[row]:
            by_kind[step.kind] = step
    for kind, step in by_kind.items():
        if covered[kind][copies.short].all():
            yield copies.short, _diagnosis(facts, copies, copies.short, step)
            return
    on_primary = _where(copies, [holders.primary not in holders.perhaps_disk for holders in copies.patterns])
    stalled = _where(copies, [_is_shown_by_stall(facts, holders) for holders in copies.patterns])
    rest = copies.short & ~stalled
    for mask in (stalled & on_primary, stalled & ~on_primary, rest & on_primary, rest & ~on_primary):
        if mask.any():
            yield mask, _diagnosis(facts, copies, mask, None)


def late_copies(facts: RunFacts, write: LedgerRow, holders: Holders) -> list[tuple[int, str, Medium]]:
    """Return the copies of a write that nodes reported only after it was acknowledged, sorted by time."""
    stored = (
        (facts.reports.when_stored(node, medium, write.epoch, write.offset) or 0, node, medium)
        for node in set(facts.contract.nodes) - holders.disk
        for medium in Medium
    )
    return sorted(flush for flush in stored if flush[0] > write.end_ns)


def describe_stall(facts: RunFacts, write: LedgerRow, holders: Holders) -> str:
    """Return a clause that says why the nodes in `holders.unflushed` cannot have flushed a write."""
    nodes = listed(holders.unflushed)
    if holders.unflushed <= {
        node
        for injection in facts.run.injections
        for node, (from_ns, until_ns) in injection.flushes_stalled.items()
        if from_ns <= write.call_ns and write.end_ns < until_ns
    }:
        return f"no flush could finish on {nodes}"
    return f"only a flush that began before the write could finish on {nodes}"


def _situations(facts: RunFacts, copies: Copies) -> Iterator[tuple[ExplanationStep, Mask]]:
    """Yield an explanation step for each situation, with a mask of the writes acknowledged during it."""
    ledger = facts.ledger
    for injection in facts.run.injections:
        if injection.has_effect(Effect.DISK_FAILED):
            lacking = [not holders.perhaps_disk.issuperset(injection.targets) for holders in copies.patterns]
            text = f"the disk of {listed(injection.targets)} begins to report errors"
            step = ExplanationStep(injection.from_ns, text, DISK_ERROR)
            yield step, _where(copies, lacking) & (ledger.return_ns >= injection.from_ns)
    changes = [event for event in facts.run.events if isinstance(event, SteppedDown | Degraded | Restored)]
    for place, event in enumerate(changes):
        since = (ledger.epoch == event.epoch) & (ledger.return_ns >= event.at_ns - facts.tolerance_ns)
        if isinstance(event, SteppedDown):
            yield ExplanationStep(event.at_ns, f"{event.node} steps down", "after-stepping-down"), since
        elif isinstance(event, Degraded):
            end_ns = next((each.at_ns for each in changes[place + 1 :] if each.node == event.node), FOREVER)
            rows = since & (ledger.call_ns <= end_ns)
            text = f"{event.node} continues with fewer copies"
            if facts.contract.copies.degrades:
                yield ExplanationStep(event.at_ns, text, "degraded-but-not-marked"), rows & ~ledger.degraded
            else:
                text += ", although its settings forbid that"
                yield ExplanationStep(event.at_ns, text, "degraded-but-not-allowed"), rows


def _is_shown_by_stall(facts: RunFacts, holders: Holders) -> bool:
    """Return whether a flush stall is the only evidence that a write had too few copies."""
    return not facts.run.reports and replace(holders, unflushed=frozenset()).perhaps_enough(facts.contract)


def _where(copies: Copies, patterns: Sequence[bool]) -> Mask:
    marked: Mask = np.array(patterns)[copies.pattern]
    return copies.short & marked


def _example(facts: RunFacts, mask: Mask) -> int:
    """Return the index of a write to use as an example, preferably one that was not marked as degraded."""
    full = mask & ~facts.ledger.degraded
    return int((full if full.any() else mask).argmax())


def _diagnosis(facts: RunFacts, copies: Copies, mask: Mask, situation: ExplanationStep | None) -> Diagnosis:
    ledger = facts.ledger
    contract = facts.contract
    write = ledger.write(_example(facts, mask))
    holders = copies.holders(write.row)
    guarantee = "on the primary and on every node in sync" if holders.in_sync_sets else contract.guarantee
    if stalled := _is_shown_by_stall(facts, holders):
        kind = "primary-not-flushed" if holders.primary in holders.unflushed else "replica-copy-missing"
        state = f"while {describe_stall(facts, write, holders)}"
    elif not facts.run.reports:
        away = set(contract.nodes) - holders.unknown
        kind = "acknowledged-while-cut-off"
        state = f"although {listed(away)} could not have confirmed a copy"
    elif holders.primary not in holders.perhaps_disk:
        kind = "primary-not-flushed"
        state = "before the write was on its own disk"
    elif holders.unknown:  # Some copies are uncertain, so name the nodes that certainly had none.
        on_disk = contract.copies.replica_storage is Medium.DISK
        may_hold = holders.perhaps_disk if on_disk else holders.memory | holders.unknown
        lacking = set(contract.nodes) - may_hold
        kind = "replica-copy-missing"
        state = f"before {listed(lacking)} had it{' on disk' * on_disk}"
    elif contract.copies.replica_storage is Medium.DISK:
        kind = "replica-copy-missing"
        state = f"when only {listed(holders.disk)} had it on disk"
    else:
        kind = "replica-copy-missing"
        state = f"when only {listed(holders.memory)} had it"
    what = f"{write.element}{' as degraded' * write.degraded} {state}"
    late = [
        ExplanationStep(at_ns, f"{node} flushes the write")
        for at_ns, node, medium in late_copies(facts, write, holders)
        if medium is Medium.DISK
    ]
    acted = (injection for injection in facts.run.injections if injection.injection_proven)
    faults = active_injections(acted, since_ns=write.call_ns, until_ns=write.end_ns)[-2:]
    # If `situation` already describes a fault, do not list that fault again.
    context = [step for step in map(fault_step, faults) if not situation or step.at_ns != situation.at_ns]
    primary = holders.primary or "the system"
    count = share_of(ledger.operations(mask), ledger.operations(ledger.acknowledged()), "acknowledged write")
    diagnosis = Diagnosis(
        clause="degraded-ack" if holders.in_sync_sets and not situation else "ack",
        title=f"{count} had fewer copies than {contract.mode} guarantees",
        sentence=f"At {at(write.end_ns)} {primary} acknowledged {what}; {contract.mode} guarantees that "
        f"the write is {guarantee}.",
        steps=in_order(
            (
                *context,
                *filter(None, [situation]),
                ExplanationStep(write.call_ns, f"a client writes {write.element}"),
                decisive(write.end_ns, f"{primary} acknowledges {what}", "" if situation else kind),
                *late[:2],
            )
        ),
        injections=tuple(fault.id for fault in faults),
        operations=[write.id, *ledger.id[mask].tolist()],
    )
    if facts.run.reports or stalled:
        return diagnosis
    # If these writes were also lost, the report shows this diagnosis as part of the finding about lost writes.
    predicate = "acknowledged while too few nodes could be reached"
    return replace(
        diagnosis,
        possible_causes=("durability/forbidden-loss",),
        involved_ids=[diagnosis.operations],
        consequence=(ledger.operations(mask), f"write was {predicate}", f"writes were {predicate}"),
    )
