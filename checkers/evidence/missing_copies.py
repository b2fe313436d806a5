"""Explains why writes were acknowledged with too few copies, and which nodes lacked a copy.

Three *situations* can explain missing copies: a disk reports errors, a primary has stepped down, or a primary is
*degraded*, which means that it continues with fewer copies than usual.

Each mask has an item for each row of `facts.ledger`, the table of all writes. `copies.too_few` marks the writes
that certainly had too few copies. `Holders` lists the nodes that had a write on `disk` or in `memory` at its
acknowledgement, those whose copy is `unknown`, and those whose flushes were stalled (`unflushed`). Writes with
equal `Holders` share a *pattern*: `copies.pattern` maps each row to an index into `copies.patterns`. `run.reports`
is true if the nodes report what they store. Otherwise every copy that may exist is `unknown`.
"""

from collections.abc import Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from checkers.evidence.copy_holders import Copies, Holders
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.text import at, fault_line, listed, with_lead
from harness.api.checker import (
    Degraded,
    Diagnosis,
    Effect,
    ExplanationLine,
    Medium,
    Restored,
    SteppedDown,
    decisive,
    in_order,
)
from harness.api.suspects import Lead
from harness.history.columns import Mask
from harness.text import share_of

DISK_ERROR = "after-a-disk-error"


def group_missing_copies(facts: RunFacts, copies: Copies) -> Iterator[tuple[Mask, Diagnosis]]:
    """Group the writes that had too few copies. Yield each group as a mask over all writes, with its diagnosis.

    If all these writes were acknowledged in one kind of situation, they form one group. Otherwise they are grouped
    by whether the primary's or a replica's copy was missing.
    """
    if not copies.too_few.any():
        return
    example_row = _example(facts, copies.too_few)
    rows_by_kind = dict[str, Mask]()
    line_by_kind = dict[str, ExplanationLine]()
    if facts.reports:
        for line, rows in _situations(facts, copies):
            rows_by_kind[line.kind] = rows | rows_by_kind.get(line.kind, rows)
            if rows[example_row]:
                line_by_kind[line.kind] = line
    # Only a situation that includes the example can include all writes. Its line then describes the group.
    for kind, line in line_by_kind.items():
        if rows_by_kind[kind][copies.too_few].all():
            diagnosis = _diagnosis(facts, copies, copies.too_few, line)
            yield copies.too_few, with_lead(diagnosis, _disk_error(facts, line))
            return
    on_primary = _where(copies, [holders.primary not in holders.perhaps_disk for holders in copies.patterns])
    on_primary &= facts.contract.has_primary
    stalled = _where(copies, [_is_shown_by_stall(facts, holders) for holders in copies.patterns])
    rest = copies.too_few & ~stalled
    for mask in (stalled & on_primary, stalled & ~on_primary, rest & on_primary, rest & ~on_primary):
        if mask.any():
            yield mask, _diagnosis(facts, copies, mask, None)


def late_copies(facts: RunFacts, write: LedgerRow, holders: Holders) -> list[tuple[int, str, Medium]]:
    """Return the copies of a write that nodes reported only after it was acknowledged, sorted by time."""
    stored = (
        (facts.event_index.when_stored(node, medium, write.epoch, write.offset) or 0, node, medium)
        for node in set(facts.contract.nodes) - holders.disk
        for medium in Medium
    )
    return sorted(flush for flush in stored if flush[0] > write.end_ns)


def describe_stall(facts: RunFacts, write: LedgerRow, holders: Holders) -> str:
    """Return a clause that says why the nodes in `holders.unflushed` cannot have flushed a write."""
    nodes = listed(holders.unflushed)
    fully_stalled = {
        node
        for injection in facts.injections
        for node, (from_ns, until_ns) in injection.flushes_stalled.items()
        if from_ns <= write.call_ns and write.end_ns < until_ns
    }
    if holders.unflushed <= fully_stalled:
        return f"no flush could finish on {nodes}"
    return f"only a flush that began before the write could finish on {nodes}"


def _situations(facts: RunFacts, copies: Copies) -> Iterator[tuple[ExplanationLine, Mask]]:
    """Yield an explanation line for each situation, with a mask of the writes acknowledged during it."""
    ledger = facts.ledger
    for injection in facts.injections:
        if injection.has_effect(Effect.DISK_FAILED):
            lacking = [not holders.perhaps_disk.issuperset(injection.targets) for holders in copies.patterns]
            text = f"the disk of {listed(injection.targets)} begins to report errors"
            line = ExplanationLine(injection.from_ns, text, DISK_ERROR)
            yield line, _where(copies, lacking) & (ledger.return_ns >= injection.from_ns)
    changes = [event for event in facts.events if isinstance(event, SteppedDown | Degraded | Restored)]
    for index, event in enumerate(changes):
        since = (ledger.epoch == event.epoch) & (ledger.return_ns >= event.at_ns - facts.clock_error_ns)
        if isinstance(event, SteppedDown):
            yield ExplanationLine(event.at_ns, f"{event.node} steps down", "after-stepping-down"), since
        elif isinstance(event, Degraded):
            end_ns = next(
                (later.at_ns for later in changes[index + 1 :] if later.node == event.node), FOREVER
            )
            rows = since & (ledger.call_ns <= end_ns)
            text = f"{event.node} continues with fewer copies"
            if facts.contract.copies.degrades:
                yield ExplanationLine(event.at_ns, text, "degraded-but-not-marked"), rows & ~ledger.degraded
            else:
                text += ", although its settings forbid that"
                yield ExplanationLine(event.at_ns, text, "degraded-but-not-allowed"), rows


def _disk_error(facts: RunFacts, situation: ExplanationLine) -> Lead | None:
    """Return the fault that began a situation, if it is a disk error."""
    for fault in facts.faults_with(Effect.DISK_FAILED):
        if situation.kind == DISK_ERROR and fault.from_ns == situation.at_ns:
            return Lead(fault, "Each of these writes lacked a copy on a disk that had reported an error.")
    return None


def _is_shown_by_stall(facts: RunFacts, holders: Holders) -> bool:
    """Return whether a flush stall is the only evidence that a write had too few copies."""
    return not facts.reports and replace(holders, unflushed=frozenset()).perhaps_enough(facts.contract)


def _where(copies: Copies, patterns: Sequence[bool]) -> Mask:
    """Return the writes with too few copies whose item in `patterns` is true."""
    marked: Mask = np.array(patterns)[copies.pattern]
    return copies.too_few & marked


def _example(facts: RunFacts, mask: Mask) -> int:
    """Return the index of a write to use as an example, preferably one that was not marked as degraded."""
    full = mask & ~facts.ledger.degraded
    return int((full if full.any() else mask).argmax())


def _describe_shortage(facts: RunFacts, write: LedgerRow, holders: Holders) -> tuple[str, str]:
    """Return the kind of the finding, and a clause that says which copies were missing."""
    contract = facts.contract
    if _is_shown_by_stall(facts, holders):
        kind = "primary-not-flushed" if holders.primary in holders.unflushed else "replica-copy-missing"
        if not contract.has_primary:
            kind = "not-flushed"
        return kind, f"while {describe_stall(facts, write, holders)}"
    if not facts.reports:
        unreachable = set(contract.nodes) - holders.unknown
        return "acknowledged-while-cut-off", f"although {listed(unreachable)} could not have confirmed a copy"
    if holders.primary not in holders.perhaps_disk:
        return "primary-not-flushed", "before the write was on its own disk"
    if contract.copies.replica_storage is Medium.DISK:
        where = " on disk"
        certain = holders.disk
        possible = holders.perhaps_disk
    else:
        where = ""
        certain = holders.memory
        possible = holders.memory | holders.unknown
    if holders.unknown:  # Some copies are uncertain, so name the nodes that certainly had none.
        return "replica-copy-missing", f"before {listed(set(contract.nodes) - possible)} had it{where}"
    return "replica-copy-missing", f"when only {listed(certain)} had it{where}"


def _diagnosis(facts: RunFacts, copies: Copies, mask: Mask, situation: ExplanationLine | None) -> Diagnosis:
    ledger = facts.ledger
    contract = facts.contract
    write = ledger.write(_example(facts, mask))
    holders = copies.holders(write.row)
    guarantee = "on the primary and on every node in sync" if holders.in_sync_sets else contract.guarantee
    kind, shortage = _describe_shortage(facts, write, holders)
    degraded = " as degraded" if write.degraded else ""
    what = f"{write.element}{degraded} {shortage}"
    late_flushes = [
        ExplanationLine(at_ns, f"{node} flushes the write")
        for at_ns, node, medium in late_copies(facts, write, holders)
        if medium is Medium.DISK
    ]
    proven = (injection for injection in facts.injections if injection.injection_proven)
    faults = active_injections(proven, since_ns=write.call_ns, until_ns=write.end_ns)[-2:]
    # If `situation` already describes a fault, do not list that fault again.
    lines = [line for line in map(fault_line, faults) if not situation or line.at_ns != situation.at_ns]
    if situation:
        lines.append(situation)
    primary = holders.primary or "the system"
    lines += [
        ExplanationLine(write.call_ns, f"a client writes {write.element}"),
        decisive(write.end_ns, f"{primary} acknowledges {what}", "" if situation else kind),
        *late_flushes[:2],
    ]
    count = share_of(ledger.operations(mask), ledger.operations(ledger.acknowledged()), "acknowledged write")
    diagnosis = Diagnosis(
        clause="degraded-ack" if holders.in_sync_sets and not situation else "ack",
        title=f"{count} had fewer copies than {contract.mode} guarantees",
        sentence=f"At {at(write.end_ns)} {primary} acknowledged {what}; {contract.mode} guarantees that "
        f"the write is {guarantee}.",
        lines=in_order(lines),
        injections=tuple(fault.id for fault in faults),
        operations=[write.id, *ledger.id[mask].tolist()],
    )
    if facts.reports or _is_shown_by_stall(facts, holders):
        return diagnosis
    # If these writes were also lost, the report shows this diagnosis as part of the finding about lost writes.
    predicate = "acknowledged while too few nodes could be reached"
    return replace(
        diagnosis,
        possible_causes=("durability/forbidden-loss",),
        involved_ids=[diagnosis.operations],
        consequence=(ledger.operations(mask), f"write was {predicate}", f"writes were {predicate}"),
    )
