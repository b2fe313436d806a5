"""Determines which of the missing writes a restore from a backup accounts for, and which it had to contain.

The problem
-----------

A restore takes the cluster back in time, so the final state lacks writes for four different reasons:

1. The write was already *gone* before the restore, for example because a failover had dropped it.
2. The restore had to contain it, because it was in the backup or the archived log, or preceded a restored write.
3. It followed all of those, and belongs to the recovery point objective (RPO) of the restore.
4. It was restored, and a later fault lost it.

Invariants
----------

A write belongs to the first restore that ended after its invocation and after the last read that showed it. The
*last primary* is the primary before that restore, and its log is the *surviving timeline*.

- A write is *held* if it was certainly on the surviving timeline. Either the last primary showed it in a read,
  or no fault and no change of primary came between the write and the last acknowledgement before the restore.
- A write is *gone* if the last primary showed a later write but not this one, or if a reported election dropped
  it. It also counts as gone if it is not held and a later write was restored.
- A write that is neither held nor gone is required only if the evidence is independent of the timeline.

Acked reads the primary before each backup and each restore, so that nearly every write is either held or gone.

An example
----------

    1.0 s   A read shows A on n1, and a backup of n1 begins.
    2.0 s   n1 acknowledges B, and crashes. n2 takes over without B.
    3.0 s   n2 acknowledges C, and a sample at 3.2 s shows the offset 150.
    4.0 s   n2 acknowledges D. A read from n2 shows A, C and D.
    5.0 s   The cluster is restored. The archive ends at offset 160.

B is gone, and the rules for failovers classify its loss. The backup requires A, and the archive requires C. D is
part of the RPO if it is missing. If D is restored and C is not, the restored data has a hole.
"""

import enum
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import pairwise

import numpy as np
from msgspec.structs import asdict, replace

from checkers.evidence.anomalous_reads import AnomalousReads
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, restored_ns
from checkers.evidence.final_index import index_final_state
from checkers.evidence.ledger import Ledger, keys_read
from checkers.evidence.primaries import SAMPLE_NS, Terms
from checkers.evidence.restarts import exits_ns, restarts_of
from harness.api.checker import Injection, Operation, Role
from harness.api.injection import LogPosition
from harness.api.run_state import Ending, Recovery
from harness.api.workload import DELETED
from harness.history.columns import Ints, Mask
from harness.history.operation import FAIL, INFO


class Requirement(enum.Enum):
    """Why the restored data had to contain a write. The strongest evidence is listed first."""

    HOLE = enum.auto()
    """A later write of the same timeline was restored."""
    BACKUP = enum.auto()
    """The source of the backup had applied the write when the backup began."""
    ARCHIVE = enum.auto()
    """The write is in the archived log of the surviving timeline."""


class _EarlierFacts(RunFacts, frozen=True, kw_only=True):
    """The facts of a run as if it had ended just before a restore. Its ledger has the rows of the whole run."""

    ledger_then: Ledger

    @cached_property
    def ledger(self) -> Ledger:
        """The table of all writes, in which `present` refers to the last primary."""
        return self.ledger_then


class RestoredWrites:
    """The evidence about one restore. Each mask selects rows of the ledger, whatever their outcome.

    `since_ns` is the end of the previous restore, if there is one.
    """

    def __init__(self, facts: RunFacts, injection: Injection, since_ns: int) -> None:
        self.injection = injection
        self._facts = facts
        self._ledger = facts.ledger
        self._since_ns = since_ns
        self._from_ns = injection.from_ns
        self._terms = [term for term in facts.derived(Terms).terms if term.first_ns <= self._from_ns]
        self._last_term = facts.derived(Terms).newest(self._from_ns)
        self._acknowledged = self._ledger.acknowledged() & (self._ledger.return_ns < self._from_ns)
        self.last_acknowledged_ns = int(self._ledger.return_ns[self._acknowledged].max(initial=0))
        backups = [
            fault
            for fault in facts.injections
            if fault.backed_up_node and (fault.injected_ns or FOREVER) <= restored_ns(injection)
        ]
        self.backup = max(backups, key=lambda backup: backup.injected_ns or 0, default=None)
        """The latest backup that had reported success."""

    @cached_property
    def missing(self) -> Mask:
        """The writes that the final state lacks, and that belong to this restore."""
        ledger = self._ledger
        seen_ns = self._facts.derived(last_seen_ns)
        in_period = (seen_ns >= self._since_ns) & (seen_ns < restored_ns(self.injection))
        missing: Mask = ledger.covered & ledger.missing() & (ledger.outcome != FAIL) & in_period
        return missing

    @cached_property
    def gone(self) -> Mask:
        """The `missing` writes that the restore is not responsible for, because they were lost before it."""
        _, lacked = self._on_last_primary
        precedes_restored = self._precedes(self._restored) & ~self._held & ~self._in_hole
        gone: Mask = self.missing & (lacked | self._dropped | precedes_restored)
        return gone

    @cached_property
    def unobserved(self) -> Mask:
        """The acknowledged `missing` writes that preceded a change of primary, and are neither held nor gone."""
        ledger = self._ledger
        changed_ns = 0 if self._facts.reports else max(self._changes_ns, default=0)
        is_open = self.missing & self._acknowledged & ~self._held & ~self.gone
        # A read seldom proves a delete, because the node may never have had the key.
        unobserved: Mask = is_open & (ledger.call_ns < changed_ns) & (ledger.value != DELETED)
        return unobserved

    @cached_property
    def required(self) -> Mapping[Requirement, Mask]:
        """The acknowledged writes that the restored data had to contain. Each is under one requirement."""
        remaining = self._acknowledged & ~self.gone
        required = {}
        masks = (self._in_hole, self._in_backup(), self._in_archive())
        for requirement, mask in zip(Requirement, masks, strict=True):
            required[requirement] = remaining & mask
            remaining = remaining & ~mask
        return required

    @cached_property
    def before(self) -> RunFacts:
        """The facts with which to classify the `gone` writes, which know nothing of the restore."""
        shown, _ = self._on_last_primary
        ledger = self._ledger
        present = (shown | self._restored) & ~self.gone & (ledger.value != DELETED)
        final: dict[str, list[int]] = {key: [] for key in ledger.keys_of(self.gone | present)}
        for write in map(ledger.write, ledger.by_return(present).tolist()):
            final[write.key].append(write.value)
        is_later = ledger.acknowledged() & ~self._acknowledged
        ledger_then = replace(
            ledger,
            outcome=np.where(is_later, INFO, ledger.outcome).astype(np.int8),
            present=present,
            erased=~(present | self.gone),
            covered=present | self.gone,
            final={key: tuple(values) for key, values in final.items()},
            index=index_final_state(final, ledger.keys, ledger.key, ledger.value),
            final_reads=tuple(self._reads_of_last_primary),
            key_errors={},
        )
        return _EarlierFacts(**asdict(self._until_restore), ledger_then=ledger_then)

    @cached_property
    def _until_restore(self) -> RunFacts:
        """The run up to the restore, with the last primary as its final primary."""
        facts = self._facts
        end_ns = self._from_ns
        primary = self._last_term.node if self._last_term else facts.only_server
        ending = Ending(recovery=Recovery(primary=primary))
        return replace(
            facts,
            history=facts.history.until(end_ns),
            injections=[fault for fault in facts.injections if fault.from_ns < end_ns],
            events=[event for event in facts.events if event.at_ns < end_ns],
            statuses=[sample for sample in facts.statuses if sample.at_ns < end_ns],
            flushed_samples=[sample for sample in facts.flushed_samples if sample.at_ns < end_ns],
            state=replace(facts.state, endings=(ending,)),
            stopped_ns=end_ns,
        )

    @cached_property
    def _restored(self) -> Mask:
        """The writes that were acknowledged before the restore, and that the final state contains."""
        restored: Mask = self._acknowledged & self._ledger.present
        return restored

    @cached_property
    def _dropped(self) -> Mask:
        """The writes that a reported election had dropped from the surviving timeline."""
        dropped: Mask = _EarlierFacts(**asdict(self._until_restore), ledger_then=self._ledger).dropped
        return dropped & self._acknowledged

    @cached_property
    def _held(self) -> Mask:
        shown, _ = self._on_last_primary
        held: Mask = (shown | self._undisturbed_until(self.last_acknowledged_ns)) & ~self._dropped
        return held

    @cached_property
    def _in_hole(self) -> Mask:
        """The `missing` writes that precede a restored write on the same timeline."""
        in_hole = self._held & self._precedes(self._restored & self._held)
        # Two writes are also on one timeline if nothing happened between them.
        ends_ns = sorted({*(from_ns for from_ns, _ in self._disturbances), self._from_ns})
        for end_ns in ends_ns:
            calm = self._undisturbed_until(end_ns - 1)
            in_hole |= calm & self._precedes(self._restored & calm)
        return in_hole & self.missing

    def _in_backup(self) -> Mask:
        source = self.backup.backed_up_node if self.backup else None
        if self.backup is None or source is None:
            return np.zeros_like(self.missing)
        began_ns = self.backup.from_ns
        shown, _ = self._shown_by(self._reads_from(source, began_ns))
        calm = self._undisturbed_until(began_ns)
        applied: Mask = shown | (calm & self._acknowledged_by(source))
        # The replay of an archive may follow a timeline that has dropped a write of the backup.
        has_archive = self.injection.restore and self.injection.restore.archived
        return applied & self._held if has_archive else applied

    def _in_archive(self) -> Mask:
        ledger = self._ledger
        end = self.injection.restore.archived if self.injection.restore else None
        if end is None:
            return np.zeros_like(self.missing)
        has_position = (ledger.epoch >= 0) & (ledger.offset >= 0)
        by_position = (ledger.epoch <= end.epoch) & (ledger.offset <= end.offset)
        by_time = ledger.return_ns < max(self._times_within(end), default=0)
        in_archive: Mask = self._held & np.where(has_position, by_position, by_time)
        return in_archive

    def _times_within(self, end: LogPosition) -> Iterator[int]:
        """Yield times at which the log of the primary had not yet grown beyond `end`."""
        terms = self._facts.derived(Terms)
        previous_ns: dict[str, int] = {}
        for sample in self._until_restore.statuses:
            # A slow answer is recorded in a later round than that of its request.
            asked_ns = min(sample.at_ns, previous_ns.get(sample.node, 0) + SAMPLE_NS)
            previous_ns[sample.node] = sample.at_ns
            if sample.role is not Role.PRIMARY or sample.offset is None:
                continue
            newest = terms.newest(sample.at_ns + 2 * SAMPLE_NS)
            is_replaced = newest and newest.node != sample.node and newest.first_ns <= self._from_ns
            if sample.epoch <= end.epoch and sample.offset <= end.offset and not is_replaced:
                yield asked_ns

    @cached_property
    def _reads_of_last_primary(self) -> Sequence[Operation]:
        node = self._until_restore.final_primary
        return self._reads_from(node, self._from_ns) if node else ()

    @cached_property
    def _on_last_primary(self) -> tuple[Mask, Mask]:
        return self._shown_by(self._reads_of_last_primary)

    @cached_property
    def _changes_ns(self) -> Sequence[int]:
        """When another node became the primary or was promoted, between the previous restore and this one."""
        terms = [term for term in self._terms if term.first_ns >= self._since_ns]
        changes_ns = [later.first_ns for earlier, later in pairwise(terms) if later.node != earlier.node]
        promotions = self._until_restore.promotions
        return [*changes_ns, *(fault.from_ns for fault in promotions if fault.from_ns >= self._since_ns)]

    def _reads_from(self, node: str, until_ns: int) -> list[Operation]:
        """Return a node's reads up to `until_ns`, since its last restart and the last change of primary."""
        changes_ns = [*self._changes_ns, *(term.first_ns for term in self._terms)]
        changes_ns += self._resets_ns(node)
        reads = [
            read
            for read in self._facts.history.answered("get", "peek")
            if (read.node or self._facts.only_server) == node and read.end_ns <= until_ns
        ]
        # If the node was destroyed in the end, its last reads still show what it had.
        last_ns = reads[-1].end_ns if reads and until_ns == self._from_ns else until_ns
        since_ns = max((at_ns for at_ns in changes_ns if at_ns < last_ns), default=0)
        return [read for read in reads if read.call_ns >= since_ns]

    def _resets_ns(self, node: str) -> Iterator[int]:
        """Yield the earliest and the latest time of each fault that may have set back what a node has applied."""
        for restart in restarts_of(self._facts, node, partial=True):
            yield restart.from_ns
            if isinstance(restart.cause, Injection):
                yield restart.cause.injected_ns or FOREVER
        for loss in self._facts.destructions:
            if loss.node == node and loss.disk:
                yield from (loss.from_ns, loss.until_ns)

    def _shown_by(self, reads: Iterable[Operation]) -> tuple[Mask, Mask]:
        """Return the writes that a node's last read of their key showed, and those that it evidently lacked.

        A node may lag, so it lacks only the writes that precede one which it has shown in the same key or in an
        earlier read. An absent key shows a delete unless the node may not yet have applied the key's write.
        """
        facts = self._facts
        ledger = self._ledger
        known_ns = facts.derived(_known_ns)
        shown = np.zeros(len(ledger.id), np.bool_)
        lacked = np.zeros_like(shown)
        progress: list[tuple[int, int]] = []
        for read in reads:
            earlier = (newest_ns for end_ns, newest_ns in reversed(progress) if end_ns <= read.call_ns)
            applied_ns = next(earlier, 0) if self._has_one_log else 0
            reached_ns = progress[-1][1] if progress else 0
            values: dict[str, list[int]] = {key: [] for key in keys_read(read)}
            for key, value in facts.workload.sees(read):
                values[key].append(value)
            for key, of_key in values.items():
                rows = facts.rows_of(key)
                is_shown = np.isin(ledger.value[rows], of_key)
                newest_ns = int(ledger.call_ns[rows[is_shown]].max(initial=0))
                is_due = known_ns[rows] < max(applied_ns, newest_ns)
                if not of_key:
                    is_shown = (ledger.value[rows] == DELETED) & is_due
                shown[rows] = is_shown
                lacked[rows] = is_due & ~is_shown
                reached_ns = max(reached_ns, newest_ns)
            progress.append((read.end_ns, reached_ns))
        return shown, lacked

    @cached_property
    def _has_one_log(self) -> bool:
        """Whether all keys share one log, as `RunFacts.next_surviving` assumes if there are offsets."""
        has_offsets = any(sample.offset is not None for sample in self._facts.statuses)
        return has_offsets or bool((self._ledger.offset >= 0).any())

    def _precedes(self, later: Mask) -> Mask:
        """Return the writes that had taken effect before one of the `later` writes to their log was invoked."""
        ledger = self._ledger
        contract = self._facts.contract
        if not contract.has_primary or contract.reads.several_writers:
            return np.zeros_like(later)
        logs = np.zeros_like(ledger.key) if self._has_one_log else ledger.key
        newest_ns = np.zeros(len(ledger.keys), np.int64)
        np.maximum.at(newest_ns, logs[later], ledger.call_ns[later])
        precedes: Mask = self._facts.derived(_known_ns) < newest_ns[logs]
        return precedes

    @cached_property
    def _disturbances(self) -> list[tuple[int, int]]:
        """The periods before the restore in which the log may have forked."""
        margin_ns = 2 * (self._facts.clock_error_ns if self._facts.reports else SAMPLE_NS)
        periods = [(term.first_ns - margin_ns, term.known_ns) for term in self._terms[1:]]
        periods += ((at_ns - SAMPLE_NS, at_ns) for at_ns in exits_ns(self._facts) if at_ns < self._from_ns)
        for fault in self._until_restore.injections:
            if fault.effects != () and not fault.idle:
                periods.append((fault.from_ns, fault.until_ns or FOREVER))
        return periods

    def _undisturbed_until(self, until_ns: int) -> Mask:
        """Return the writes that the newest primary acknowledged after the last disturbance before `until_ns`."""
        ledger = self._ledger
        since_ns = max((end_ns for from_ns, end_ns in self._disturbances if from_ns <= until_ns), default=-1)
        undisturbed: Mask = self._acknowledged & (ledger.call_ns > since_ns) & (ledger.return_ns <= until_ns)
        if term := self._facts.derived(Terms).newest(until_ns):
            undisturbed &= (ledger.node < 0) | self._acknowledged_by(term.node)
        return undisturbed

    def _acknowledged_by(self, node: str) -> Mask:
        ledger = self._ledger
        if node == self._facts.only_server:
            return self._acknowledged
        index = ledger.nodes.index(node) if node in ledger.nodes else len(ledger.nodes)
        by_node: Mask = self._acknowledged & (ledger.node == index)
        return by_node


def restored_writes(facts: RunFacts) -> Sequence[RestoredWrites]:
    """Return the evidence about each restore of a run, in time order. Call it through `facts.derived`."""
    starts_ns = (-FOREVER, *map(restored_ns, facts.restores))
    return [
        RestoredWrites(facts, restore, since_ns)
        for restore, since_ns in zip(facts.restores, starts_ns, strict=False)
    ]


def last_seen_ns(facts: RunFacts) -> Ints:
    """Return for each write its invocation or, if it is missing, that of the last read that showed it."""
    ledger = facts.ledger
    seen_ns = ledger.call_ns.copy()
    absent = ledger.absent()
    for read in facts.history.with_ids(facts.derived(AnomalousReads).absent_read_ids):
        for element in facts.workload.sees(read):
            if write := absent.get(element):
                seen_ns[write.row] = max(seen_ns[write.row], read.call_ns)
    return seen_ns


def _known_ns(facts: RunFacts) -> Ints:
    """Return when each write had certainly taken effect. Without an acknowledgement, only a read shows that."""
    ledger = facts.ledger
    known_ns: Ints = np.where(ledger.acknowledged(), ledger.return_ns, FOREVER)
    first_reads = facts.derived(AnomalousReads).absent
    for write in ledger.writes((ledger.outcome == INFO) & ledger.missing()):
        if read := first_reads.get((write.key, write.value)):
            known_ns[write.row] = read.end_ns
    return known_ns
