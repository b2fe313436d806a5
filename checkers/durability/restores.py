"""Checks each restore from a backup, and keeps the writes that it rolled back apart from those that a mode lost.

A restore is a violation if the server's tool rejects a backup that had reported success, if the archived log has a
gap, or if the restored data lacks a write that `checkers.evidence.restored_writes` requires. The other writes that
it rolled back are its recovery point objective (RPO). They are no violation, whatever the mode or the scenario
guarantees, because those guarantees concern the copies on the nodes.

The usual rules classify all other losses. A write that was gone before a restore is classified as if the run had
ended there. A write that was lost after a restore is classified as if it had been written together with the first
write that the restored cluster acknowledged, because it must have had at least the copies of that write.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.durability.black_box_evidence import WriteTrace
from checkers.durability.classification import Classification, LossStatus, LostElement
from checkers.durability.classifier import LossClassifier
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections, restored_ns
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.restored_writes import Requirement, RestoredWrites, last_seen_ns, restored_writes
from checkers.evidence.text import at, with_explanation
from harness.api.checker import (
    Diagnosis,
    ExplanationLine,
    Finding,
    Injection,
    LossSite,
    Permit,
    Uncertainty,
    decisive,
    inconclusive_finding,
    violation,
)
from harness.api.injection import DAMAGE, Restore
from harness.api.losses import Losses, RestoreLosses, Rpo
from harness.history.columns import Mask
from harness.text import first_few, plural

_KINDS = {
    Requirement.HOLE: ("hole", "although it contains later ones"),
    Requirement.BACKUP: ("not-in-backup", "from before the backup"),
    Requirement.ARCHIVE: ("not-replayed", "from the archived log"),
}
"""For each requirement, the end of the finding's key, and the end of its title."""

_CAUSES = {
    Requirement.HOLE: ("durability/archive-gap",),
    Requirement.BACKUP: ("durability/incomplete-restore/hole",),
    Requirement.ARCHIVE: ("durability/archive-gap", "durability/incomplete-restore"),
}
"""The findings that can explain the missing writes of each requirement."""


class _Account(Struct, frozen=True):
    """A restore, and the missing writes for which it is responsible, whatever their outcome."""

    evidence: RestoredWrites
    rolled_back: Mask

    @property
    def lacking(self) -> Mapping[Requirement, Mask]:
        """The writes that the restored data had to contain, but lacked."""
        return {reason: mask & self.rolled_back for reason, mask in self.evidence.required.items()}


def rolled_back(facts: RunFacts) -> Mask:
    """Return the missing writes for which a restore is responsible. Call it through `facts.derived`."""
    mask = np.zeros(len(facts.ledger.id), np.bool_)
    for account in facts.derived(_accounts):
        mask |= account.rolled_back
    return mask


def facts_of_loss(facts: RunFacts, write: LedgerRow) -> RunFacts:
    """Return the facts that explain the loss of a write. They end at a restore if the write was gone by then."""
    restores = facts.derived(restored_writes)
    return next((restore.before for restore in restores if restore.gone[write.row]), facts)


def classify(facts: RunFacts, rows: Iterable[int]) -> Iterator[LostElement]:
    """Classify the acknowledged writes in these rows of the ledger, except those that a restore rolled back."""
    is_rolled_back = facts.derived(rolled_back)
    remaining = [row for row in rows if not is_rolled_back[row]]
    for restore in facts.derived(restored_writes):
        if gone := [row for row in remaining if restore.gone[row]]:
            yield from _classify_in_period(restore.before, gone)
            remaining = [row for row in remaining if not restore.gone[row]]
    yield from _classify_in_period(facts, remaining)


def add_statistics(facts: RunFacts, losses: Losses) -> Losses | None:
    """Add the statistics of the restores. Return None if unfinished ones have left no write to look for."""
    ledger = facts.ledger
    counts = []
    looked_for = losses.looked_for
    for account in facts.derived(_accounts):
        missing = account.rolled_back & ledger.acknowledged()
        injection = account.evidence.injection
        if injection.restore is None:
            looked_for -= ledger.operations(missing)
            continue
        lacking = np.logical_or.reduce(list(account.lacking.values())) if injection.has_restored else missing
        later = missing & ~lacking
        last_ns = account.evidence.last_acknowledged_ns
        rpo = Rpo(
            operations=ledger.operations(later),
            bytes=sum(write.size_bytes for write in ledger.writes(later)),
            seconds=(last_ns - int(ledger.return_ns[later].min(initial=last_ns))) / 1e9,
        )
        counts.append(RestoreLosses(missing=ledger.operations(lacking), rpo=rpo))
    return replace(losses, looked_for=looked_for, restores=tuple(counts)) if looked_for else None


def find_violations(facts: RunFacts) -> Iterator[Finding]:
    """Yield the violations of all restores, and an inconclusive finding for each one that proves nothing."""
    for account in facts.derived(_accounts):
        injection = account.evidence.injection
        backup = account.evidence.backup
        restore = injection.restore
        name = f"the restore at {at(injection.from_ns)}"
        if restore is None:
            title = f"{name} did not finish: {injection.error or 'the run ended'}"
            yield inconclusive_finding(title, label="unfinished-restore", uncertainty=Uncertainty.TIMEOUT)
        elif backup is None:
            yield _untested(f"no backup had reported success before {name}")
        elif restore.rejection:
            yield _unusable_backup(facts, backup, injection, restore)
        else:
            if restore.gap:
                yield _archive_gap(backup, injection, restore)
            for requirement, mask in account.lacking.items():
                if mask.any():
                    yield _lacking_writes(facts, account.evidence, backup, requirement, mask)
            if not any((mask & ~facts.ledger.erased).any() for mask in account.evidence.required.values()):
                yield _untested(f"nothing shows that {name} had to contain an acknowledged write")
            count = facts.ledger.operations(account.evidence.unobserved)
            if count and (facts.guarantee or Permit.FAILOVER_SUFFIX not in facts.contract.permits):
                writes = plural(count, "acknowledged write")
                yield _untested(f"{name} has erased the evidence of whether a failover had lost {writes}")


def _accounts(facts: RunFacts) -> Sequence[_Account]:
    accounts = []
    for restore in facts.derived(restored_writes):
        account = _Account(restore, restore.missing & ~restore.gone)
        if restore.injection.has_restored and _is_followed_by_fault(facts, restore.injection):
            # The later fault may have lost a required write, so the restore is responsible only if it cannot have.
            for mask in account.lacking.values():
                for write in facts.ledger.writes(mask):
                    status = _classify_restored(facts, write, restore.injection).status
                    account.rolled_back[write.row] = status is LossStatus.FORBIDDEN
        accounts.append(account)
    return accounts


def _is_followed_by_fault(facts: RunFacts, restore: Injection) -> bool:
    """Return whether a fault may have lost restored data before a surviving write was appended to it."""
    ledger = facts.ledger
    surviving = ledger.acknowledged() & ledger.present & (ledger.call_ns >= restored_ns(restore))
    until_ns = int(ledger.return_ns[surviving].min(initial=FOREVER))
    damages = (fault.has_effect(*DAMAGE) for fault in _later_faults(facts, restore, FOREVER))
    return bool(_later_faults(facts, restore, until_ns)) or any(damages)


def _later_faults(facts: RunFacts, restore: Injection, until_ns: int) -> list[Injection]:
    """Return the faults that acted between a restore and `until_ns`, except backups and successful restores."""
    active = active_injections(facts.injections, since_ns=restored_ns(restore), until_ns=until_ns)
    return [fault for fault in active if fault.effects != () and not (fault.idle or fault.has_restored)]


def _classify_in_period(facts: RunFacts, rows: Sequence[int]) -> Iterator[LostElement]:
    """Classify writes that were lost after the last restore in `facts`, or in a run that has none."""
    since_ns = restored_ns(facts.restores[-1]) if facts.restores else -FOREVER
    calls_ns = facts.ledger.call_ns
    yield from facts.derived(LossClassifier).classify(row for row in rows if calls_ns[row] >= since_ns)
    for write in (facts.ledger.write(row) for row in rows if calls_ns[row] < since_ns):
        seen_ns = facts.derived(last_seen_ns)[write.row]
        # A write that no read has shown since then was lost after the first restore that followed it.
        earlier = [restore for restore in facts.restores if restored_ns(restore) <= seen_ns]
        if not earlier or restored_ns(earlier[-1]) <= write.call_ns:
            earlier = facts.restores[: len(earlier) + 1]
        yield LostElement(write, _classify_restored(facts, write, earlier[-1]))


def _classify_restored(facts: RunFacts, write: LedgerRow, restore: Injection) -> Classification:
    """Classify the loss of a write on the assumption that the restored data contained it."""
    ledger = facts.ledger
    since_ns = restored_ns(restore) + 1
    rows = ledger.by_return(ledger.acknowledged() & (ledger.call_ns >= since_ns))
    first = ledger.write(int(rows[0])) if len(rows) else None
    until_ns = first.end_ns if first else facts.stopped_ns
    if first and not _later_faults(facts, restore, until_ns):
        trace = WriteTrace.of(replace(first, key=write.key, value=write.value), facts.contract)
    else:  # a fault may have come before the restored data had all its copies
        moved = replace(write, call_ns=since_ns, return_ns=until_ns, node=None, epoch=None, offset=None)
        trace = WriteTrace(write=moved, existed_ns=until_ns, degraded=True)
    return facts.derived(LossClassifier).classify_trace(trace)


def _untested(title: str) -> Finding:
    return inconclusive_finding(title, uncertainty=Uncertainty.UNTESTED)


def _site(facts: RunFacts, injection: Injection) -> LossSite:
    until_ns = injection.until_ns or facts.stopped_ns
    return LossSite(
        nodes=facts.contract.nodes, from_ns=injection.from_ns, until_ns=until_ns, cause_ns=injection.from_ns
    )


def _unusable_backup(facts: RunFacts, backup: Injection, injection: Injection, restore: Restore) -> Finding:
    title = "a backup that had reported success could not be restored"
    diagnosis = Diagnosis(
        clause="unusable-backup",
        title=title,
        sentence=f"The backup of {backup.backed_up_node} began at {at(backup.from_ns)} and reported success, but "
        f"the restore failed: {restore.rejection}",
        site=_site(facts, injection),
    )
    succeeded = ExplanationLine(backup.injected_ns, "the backup reports success")
    failed = decisive(injection.injected_ns, "all disks are destroyed, and the restore fails")
    diagnosis = with_explanation(diagnosis, backup, succeeded, failed)
    return violation(
        title, restore.rejection, diagnosis=replace(diagnosis, injections=(injection.id, backup.id))
    )


def _archive_gap(backup: Injection, injection: Injection, restore: Restore) -> Finding:
    title = "the archived log has a gap"
    diagnosis = Diagnosis(
        clause="archive-gap",
        title=title,
        sentence=f"A restore cannot replay the log beyond a gap: {restore.gap}",
    )
    found = decisive(injection.injected_ns, "the restore finds a gap in the archived log")
    return violation(title, restore.gap, diagnosis=with_explanation(diagnosis, injection, backup, found))


def _lacking_writes(
    facts: RunFacts, evidence: RestoredWrites, backup: Injection, requirement: Requirement, mask: Mask
) -> Finding:
    ledger = facts.ledger
    injection = evidence.injection
    writes = list(map(ledger.write, ledger.by_return(mask).tolist()))
    first = writes[0]
    kind, ending = _KINDS[requirement]
    title = f"the restored data lacks {plural(ledger.operations(mask), 'acknowledged write')} {ending}"
    acknowledger = facts.primary_of(first) or "the system"
    ids = list(dict.fromkeys(write.id for write in writes))
    read_ns = facts.read_ns(first.key) or facts.stopped_ns
    why = _why_required(injection, backup, requirement)
    diagnosis = Diagnosis(
        clause="incomplete-restore",
        title=title,
        sentence=f"At {at(first.end_ns)} {acknowledger} acknowledged {first.element}. The restore at "
        f"{at(injection.from_ns)} did not bring it back, although {why}.",
        operations=ids,
        lost=True,
        lost_ns=injection.injected_ns,
        site=_site(facts, injection),
        possible_causes=_CAUSES[requirement],
    )
    acknowledged = ExplanationLine(first.end_ns, f"{acknowledger} acknowledges {first.element}")
    what = "shows the deleted key" if first.is_delete else "lacks the write"
    read = decisive(read_ns, f"the final read of {facts.final_source} {what}", kind)
    diagnosis = with_explanation(diagnosis, injection, backup, acknowledged, read)
    elements = first_few([write.element for write in writes], 10)
    return violation(title, diagnosis.sentence, f"missing: {elements}", diagnosis=diagnosis)


def _why_required(injection: Injection, backup: Injection, requirement: Requirement) -> str:
    archived = injection.restore.archived if injection.restore else None
    if requirement is Requirement.ARCHIVE and archived:
        return f"the server had archived its log up to offset {archived.offset:,} of epoch {archived.epoch}"
    if requirement is Requirement.BACKUP:
        return f"{backup.backed_up_node} had applied it before its backup began at {at(backup.from_ns)}"
    return "it brought back a later write of the same timeline"
