"""Checks session guarantees (Terry et al., 1994) and the fencing of old primaries, and measures replica lag.

- Read your writes: a read shows its client's earlier writes.
- Monotonic reads: a read shows what its client has read before.
- Monotonic writes: if a client writes A and then B, a read that shows B also shows A.
- Writes follow reads: if a client reads A and then writes B, a read that shows B also shows A.
- Prefix: if A is acknowledged before B is invoked, a read that shows B also shows A.

Only the primary guarantees the first two. Every node guarantees the last three, because all nodes apply one log in
order. Where the contract or a fault has ended the guarantee of linearizable reads, `ReadGuarantees` decides which
anomalies are still violations. Lost writes are ignored. If replicas are allowed to show unacknowledged writes,
reading such a write on a replica does not constrain the client's later reads.

There are three kinds of read. A `get` reads one key from the primary. A `get_within` reads one key from a specific
node, with a bound on its staleness. A `peek` reads several keys from a specific node. The last two count as reads
of a replica, even if their node is the primary. A client is identified by the `process` of its operations.

A write *survives* if it is in the final state, which is the data read from the primary at the end of the run.
`surviving.before(key, t)` returns the surviving writes to a key that were acknowledged strictly before t.

An *anomaly* is a read that contradicts one of the five guarantees. `_Clients.anomalies` finds those of each read
that is not *current* (see `OrdinaryReads`). An anomaly is a *violation* unless `_permitting_rule` returns a rule
for it.

The old primary is *fenced* if it acknowledges no new write after its successor has acknowledged one. This is
checked by the epoch (Raft's term) of each write. See `_late_acknowledgements`.
"""

import enum
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from operator import attrgetter

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.exemptions import Rule, exemptions_of
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.ledger import Ledger, LedgerRow, keys_read
from checkers.evidence.ordinary_reads import KEYED_READS, OrdinaryReads
from checkers.evidence.read_guarantees import ReadGuarantees
from checkers.evidence.surviving_writes import (
    SurvivingWrite,
    SurvivingWrites,
    miss_diagnosis,
    unless_unread,
    without_final_state,
)
from checkers.evidence.text import at, seconds
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    ExplanationLine,
    Finding,
    Operation,
    RecordedRun,
    decisive,
    result_of,
    violation,
)
from harness.history.columns import Mask
from harness.text import plural

EXPLANATIONS = 5
"""The maximum number of findings for each guarantee."""


class SessionGuarantee(enum.Enum):
    """A session guarantee. Its value completes the message "a read missed ..."."""

    READ_YOUR_WRITES = "its client's own write"
    MONOTONIC_READS = "a value that its client had read before"
    MONOTONIC_WRITES = "a client's write, but showed that client's later write"
    WRITES_FOLLOW_READS = "a value that a client had read, but showed that client's later write"
    PREFIX = "an acknowledged write, but showed a later write"


_PRIMARY_ONLY = (SessionGuarantee.READ_YOUR_WRITES, SessionGuarantee.MONOTONIC_READS)

_Shown = Mapping[str, set[int]]
"""Maps each key of a read to the values that the read returned, leaving out values that were lost later."""


class _Anomaly(Struct, frozen=True):
    """A read lacked the write `missed`.

    `later` is a later write that the same read did show. `shown_by` is the id of an earlier read that had shown
    `missed`.
    """

    guarantee: SessionGuarantee
    missed: SurvivingWrite
    later: SurvivingWrite | None = None
    shown_by: int | None = None


class Sessions(Checker):
    """Checks session guarantees, for example that a client reads its own writes."""

    name = "sessions"

    def check(self, run: RecordedRun) -> CheckResult:
        if result := without_final_state(self.name, run):
            return result
        facts = facts_of(run)
        surviving = SurvivingWrites(facts)
        columns = run.history.columns
        reads = _client_reads(run)
        of_replicas = reads & ~columns.named("get")
        counts = +Counter(
            primary_reads=int((reads & ~of_replicas).sum()), replica_reads=int(of_replicas.sum())
        )
        permitted = Counter[tuple[str, Rule]]()
        lag_by_read_ns = {}
        violations = []
        for read, anomalies, lag_ns in _examine(facts, surviving, reads):
            role = "primary" if read.f == "get" else "replica"
            lag_by_read_ns[read.id] = lag_ns
            for anomaly, rule in _one_per_guarantee(facts, read, anomalies):
                counts[f"{role}_{anomaly.guarantee.name.lower()}"] += 1
                if rule:
                    permitted[f"a read missed {anomaly.guarantee.value}", rule] += 1
                else:
                    violations.append((read, anomaly))
        lags_ns: dict[str, list[int]] = defaultdict(list)
        for node, id_ in zip(columns.node[of_replicas], columns.id[of_replicas].tolist(), strict=True):
            if node is not None:
                lags_ns[node].append(lag_by_read_ns.get(id_, 0))

        # Fencing is checked from the writes alone. Each pair begins with the ledger row of the late write.
        late_pairs, epoch_overlap_ns = _late_acknowledgements(facts.ledger)
        fenced_until_ns = facts.fencing_end[0] if run.contract.fenced else 0
        forbidden_pairs = [pair for pair in late_pairs if facts.ledger.return_ns[pair[0]] < fenced_until_ns]
        unfenced_count = len(late_pairs) - len(forbidden_pairs)
        permitted["a replaced primary acknowledged a write", Rule.NO_FENCING] = unfenced_count

        statistics = {
            **dict(sorted(counts.items())),
            **dict(_lag_statistics(lags_ns)),
            "late_acknowledgements": len(late_pairs),
            "epoch_window_s": epoch_overlap_ns / 1e9,
        }
        summary = f"{plural(counts['primary_reads'], 'read')} of the primary"
        summary += f", {counts['replica_reads']} of specific nodes"
        if lags_ns:
            summary += f"; replicas up to {seconds(max(map(max, lags_ns.values())))} behind"
        if not (late_pairs or counts["primary_reads"] or counts["replica_reads"]):
            summary += "; not applicable: no client read anything"
            return result_of(self.name, summary, statistics=statistics, applies=False)
        fencing_findings = (
            _late_finding(*map(facts.ledger.write, pair)) for pair in forbidden_pairs[:EXPLANATIONS]
        )
        findings = (*_findings(facts, violations), *fencing_findings)
        exemptions = exemptions_of(permitted)
        result = result_of(self.name, summary, findings, statistics=statistics, exemptions=exemptions)
        # A pass becomes inconclusive if the final reads left out a key, because its writes were not checked.
        return unless_unread(run, result)


def _examine(
    facts: RunFacts, surviving: SurvivingWrites, reads: Mask
) -> Iterator[tuple[Operation, Iterable[_Anomaly], int]]:
    """Yield each of the reads that is not current, with its anomalies and its lag in nanoseconds."""
    ordinary = facts.derived(OrdinaryReads)
    examined = reads & ordinary.possibly_stale
    relevant = examined | (reads & ordinary.ahead_of(examined))
    clients = _Clients(facts, surviving, facts.history.select(relevant))
    for read, is_examined in zip(facts.history.select(relevant), examined[relevant], strict=True):
        shown = _surviving_values(facts, surviving, read)
        if is_examined:
            yield read, clients.anomalies(read, shown), _lag_ns(surviving, read, shown)
        clients.remember(read, shown)


def _one_per_guarantee(
    facts: RunFacts, read: Operation, anomalies: Iterable[_Anomaly]
) -> Iterable[tuple[_Anomaly, Rule | None]]:
    """Return one anomaly of a read for each guarantee, with the rule that permits it. Prefer a forbidden one."""
    decided: dict[SessionGuarantee, tuple[_Anomaly, Rule | None]] = {}
    forbidden = set[SessionGuarantee]()
    for anomaly in anomalies:
        if anomaly.guarantee in forbidden:
            continue
        rule = _permitting_rule(facts, read, anomaly)
        if rule is None:
            forbidden.add(anomaly.guarantee)
        if rule is None or anomaly.guarantee not in decided:
            decided[anomaly.guarantee] = anomaly, rule
    return decided.values()


def _permitting_rule(facts: RunFacts, read: Operation, anomaly: _Anomaly) -> Rule | None:
    linearizable_until_ns, _ = facts.linearizability_end
    is_linearizable = read.end_ns < linearizable_until_ns
    if is_linearizable and (read.f == "get" or anomaly.guarantee not in _PRIMARY_ONLY):
        return None
    guarantees = facts.derived(ReadGuarantees)
    if anomaly.later is None:
        return guarantees.rule_for_stale_read(read, anomaly.missed)
    return guarantees.rule_for_disorder(read, anomaly.missed, anomaly.later)


class _Clients:
    """Tracks what each client has read. Pass the `reads` to `remember` in the order in which they returned."""

    def __init__(self, run: RecordedRun, surviving: SurvivingWrites, reads: Iterable[Operation]) -> None:
        self._rules = run.contract.reads
        self._surviving = surviving
        self._last_read_ids = {key: read.id for read in reads for key in keys_read(read)}
        """The last read of each key. After that read, the key's data is deleted to save memory."""
        self._first_reads: dict[str, dict[int, dict[int, tuple[int, int]]]] = defaultdict(dict)
        """Maps a key, a client and a value to the return time and id of the client's first read of that value."""
        self._seen_by_any: dict[str, set[int]] = defaultdict(set)
        """The values of each key that any client has read so far."""

    def anomalies(self, read: Operation, shown: _Shown) -> Iterable[_Anomaly]:
        """Return the anomalies of a read that has not yet been remembered."""
        return (*self._missed_own_past(read, shown), *self._missed_predecessors(shown))

    def remember(self, read: Operation, shown: _Shown) -> None:
        """Note what a read has shown."""
        may_show_pending = (self._rules.replicas_show_pending_writes and read.f != "get") or (
            self._rules.peek_shows_pending_writes and read.f == "peek"
        )
        for key, values in shown.items():
            self._seen_by_any[key] |= values
            first_reads = self._first_reads[key].setdefault(read.process, {})
            new_values = values.difference(first_reads)
            if may_show_pending:  # remember only the acknowledged writes
                writes = self._surviving.of(key).by_value
                new_values = {value for value in new_values if writes[value].return_ns <= read.end_ns}
            first_reads.update(dict.fromkeys(new_values, (read.end_ns, read.id)))
            if self._last_read_ids[key] == read.id:
                del self._first_reads[key], self._seen_by_any[key]

    def _missed_own_past(self, read: Operation, shown: _Shown) -> Iterator[_Anomaly]:
        """Yield the anomalies of "read your writes" and "monotonic reads" in one read."""
        for key, values in shown.items():
            # The `+ 1` includes a write that returned in the nanosecond of the read's invocation. A client runs
            # one operation at a time, so its own write still came first.
            for write in self._surviving.before(key, read.call_ns + 1):
                if write.process == read.process and write.value not in values:
                    yield _Anomaly(SessionGuarantee.READ_YOUR_WRITES, write)
            for write, shown_by in self._read_before(read, key, self._seen_by_any[key] - values):
                yield _Anomaly(SessionGuarantee.MONOTONIC_READS, write, shown_by=shown_by)

    def _missed_predecessors(self, shown: _Shown) -> Iterator[_Anomaly]:
        """Yield the anomalies of "prefix", "monotonic writes" and "writes follow reads" in one read.

        In each of them, the read shows a write (`later`) but lacks one that must precede it (`missed`). Only the
        keys that the read asked for are examined, and the client that read does not matter.
        """
        writes: list[SurvivingWrite] = []
        for key, values in shown.items():
            writes += map(self._surviving.of(key).by_value.__getitem__, values)
        if not writes:
            return
        # A write that was acknowledged before any shown write was invoked also precedes the last of them. Equal
        # times order two writes only if they are from the same client, so only `PREFIX` compares strictly.
        last = max(writes, key=attrgetter("call_ns"))
        for key, values in shown.items():
            # A hole within one list may be forbidden where the order of two lists is not guaranteed.
            of_key = (write for write in writes if write.key == key)
            last_of_key = max(of_key, key=attrgetter("call_ns"), default=last)
            for missed in self._surviving.before(key, last.call_ns + 1):
                if missed.value in values:
                    continue
                if missed.return_ns < last_of_key.call_ns:
                    yield _Anomaly(SessionGuarantee.PREFIX, missed, last_of_key)
                elif missed.return_ns < last.call_ns:
                    yield _Anomaly(SessionGuarantee.PREFIX, missed, last)
                for later in writes:
                    if later.process == missed.process and missed.return_ns <= later.call_ns:
                        yield _Anomaly(SessionGuarantee.MONOTONIC_WRITES, missed, later)
                        break
        yield from self._missed_dependency(shown, writes)

    def _missed_dependency(self, shown: _Shown, writes: Sequence[SurvivingWrite]) -> Iterator[_Anomaly]:
        """Yield the first anomaly of "writes follow reads" in a read that showed `writes`, if there is one."""
        # Only a missing value that some client has read can matter.
        missing = {}
        for key, values in shown.items():
            if absent := self._seen_by_any[key] - values:
                missing[key] = absent
        if not missing:
            return
        for later in writes:
            for key, absent in missing.items():
                for missed, shown_by in self._read_before(later, key, absent):
                    yield _Anomaly(SessionGuarantee.WRITES_FOLLOW_READS, missed, later, shown_by)
                    return

    def _read_before(
        self, operation: Operation | SurvivingWrite, key: str, values: set[int]
    ) -> Iterator[tuple[SurvivingWrite, int]]:
        """Yield each write in `values` that the client had read before `operation`, with the id of that read."""
        first_reads = self._first_reads[key].get(operation.process, {})
        for value in sorted(values & first_reads.keys()):
            at_ns, read_id = first_reads[value]
            if at_ns <= operation.call_ns:
                yield self._surviving.of(key).by_value[value], read_id


def _client_reads(run: RecordedRun) -> Mask:
    """Return the clients' answered reads. Transactions are left out, because they may read their own writes."""
    columns = run.history.columns
    # The harness's own operations have a negative `process`. `stopped_ns` is when the clients stopped.
    by_clients = (columns.process >= 0) & (columns.call_ns >= 0) & (columns.call_ns < run.stopped_ns)
    return by_clients & columns.named(*KEYED_READS) & facts_of(run).derived(OrdinaryReads).has_key


def _surviving_values(run: RecordedRun, surviving: SurvivingWrites, read: Operation) -> _Shown:
    shown = {key: set[int]() for key in keys_read(read)}
    for key, values in run.workload.sees_by_key(read):
        if key in shown:
            shown[key].update(filter(surviving.of(key).by_value.__contains__, values))
    return shown


def _diagnosis(facts: RunFacts, violations: Sequence[tuple[Operation, _Anomaly]]) -> Diagnosis:
    """Diagnose a group of violations. Either all or none of their guarantees are in `_PRIMARY_ONLY`."""
    misses = [(read, anomaly.missed) for read, anomaly in violations]
    first = violations[0][1]
    if first.later is not None:
        what = "showed a write but missed an earlier one"
        role = f"with the later write {first.later} but"
        diagnosis = miss_diagnosis(facts, misses, clause="no-gaps", what=what, role=role)
        # One gap in a node's log leaves holes in several keys, so a finding about any of them explains all.
        involved_ids = [tuple(chain.from_iterable(diagnosis.involved_ids))]
        return replace(diagnosis, wrong_data=True, involved_ids=involved_ids)
    what = "missed what the same client had written or read before"
    return miss_diagnosis(facts, misses, clause="own-past", what=what, role="as the primary")


def _findings(facts: RunFacts, violations: Iterable[tuple[Operation, _Anomaly]]) -> Iterator[Finding]:
    counts = Counter[SessionGuarantee]()
    ordered = sorted(violations, key=lambda pair: (pair[0].return_ns, pair[0].id))
    diagnoses = {}
    for primary_only in (True, False):
        if group := [pair for pair in ordered if (pair[1].guarantee in _PRIMARY_ONLY) is primary_only]:
            diagnoses[primary_only] = _diagnosis(facts, group)
    for read, anomaly in ordered:
        counts[anomaly.guarantee] += 1
        if counts[anomaly.guarantee] <= EXPLANATIONS:
            where = "the primary" if read.f == "get" else read.node
            title = f"a read of {where} missed {anomaly.guarantee.value}: {anomaly.missed}"
            yield violation(
                title, *_explanation(read, anomaly), diagnosis=diagnoses[anomaly.guarantee in _PRIMARY_ONLY]
            )


def _explanation(read: Operation, anomaly: _Anomaly) -> Iterator[str]:
    missed = anomaly.missed
    later = anomaly.later
    if missed.return_ns < FOREVER:
        yield f"{at(missed.return_ns)}: {missed} was acknowledged to process {missed.process}"
    if anomaly.shown_by is not None:
        yield f"operation {anomaly.shown_by} had shown {missed}"
    if later is not None:
        yield f"{at(later.call_ns)}: process {later.process} wrote {later}"
    yield f"{at(read.call_ns)}: process {read.process} read (operation {read.id})"
    shown = "" if later is None else f", with {later}"
    yield f"{at(read.end_ns)}: {read.node or 'a node'} answered{shown}, without {missed}"
    yield f"the final state contains {missed}"


def _lag_ns(surviving: SurvivingWrites, read: Operation, shown: _Shown) -> int:
    """Return the age of the oldest acknowledged write that a read missed."""
    due = (write for key in shown for write in surviving.before(key, read.call_ns))
    missed_ns = (write.return_ns for write in due if write.value not in shown[write.key])
    return read.call_ns - min(missed_ns, default=read.call_ns)


def _lag_statistics(lags_ns: Mapping[str, list[int]]) -> Iterator[tuple[str, float]]:
    for node, lags in sorted(lags_ns.items()):
        yield f"{node}_reads", len(lags)
        yield f"{node}_stale", len(lags) - lags.count(0)
        for name, lag_ns in zip(("p50", "p99", "max"), np.quantile(lags, (0.5, 0.99, 1.0)), strict=True):
            yield f"{node}_lag_{name}_s", float(lag_ns) / 1e9


def _late_acknowledgements(ledger: Ledger) -> tuple[list[tuple[int, int]], int]:
    """Find lost writes that an old primary acknowledged after a newer primary had begun to acknowledge writes.

    Replies can be delayed, so a write counts only if it was also invoked after the new primary's acknowledgement.
    Writes acknowledged as degraded (with fewer copies) are exempt. Return a list of pairs of `ledger` rows (the
    lost write and the new primary's write), and the longest overlap of two epochs in nanoseconds.

    `ledger` has a row for each written value and a NumPy array for each column. An unknown epoch is -1.

    Example: Epoch 2 first acknowledges a write at 5.0 s. A lost write of epoch 1 that is invoked at 5.1 s is late.
    One that is invoked at 4.9 s and acknowledged at 5.2 s is not late, but it shows an overlap of 0.2 s.
    """
    rows = ledger.by_return(ledger.acknowledged() & (ledger.epoch >= 0))
    # Keep each epoch that exceeded all those acknowledged before it, so `epochs` and `first_acknowledged_ns` both
    # ascend.
    epochs, first_indexes = np.unique(np.maximum.accumulate(ledger.epoch[rows]), return_index=True)
    first_rows = rows[first_indexes]  # The first acknowledged write of each new epoch.
    first_acknowledged_ns = ledger.return_ns[first_rows]
    lost = np.flatnonzero(ledger.lost() & (ledger.epoch >= 0) & (ledger.epoch < epochs.max(initial=-1)))
    # Each lost write gets two indexes into `epochs`: that of the next epoch after its own, and that of the newest
    # epoch that had acknowledged a write before its invocation (-1 if there is none).
    next_epoch = np.searchsorted(epochs, ledger.epoch[lost], "right")
    newest_at_call = np.searchsorted(first_acknowledged_ns, ledger.call_ns[lost], "left") - 1
    late = (newest_at_call >= next_epoch) & ~ledger.degraded[lost]
    pairs = zip(lost[late].tolist(), first_rows[newest_at_call[late]].tolist(), strict=True)
    return list(pairs), int((ledger.return_ns[lost] - first_acknowledged_ns[next_epoch]).max(initial=0))


def _late_finding(write: LedgerRow, newer: LedgerRow) -> Finding:
    old = write.node or "the old primary"
    new = newer.node or "the new primary"
    diagnosis = Diagnosis(
        clause="fencing",
        title="an old primary acknowledged writes after its successor had taken over",
        sentence=f"At {at(write.end_ns)} {old} acknowledged {write.element} in epoch {write.epoch}, although "
        f"epoch {newer.epoch} had acknowledged writes since {at(newer.end_ns)}.",
        lines=(
            ExplanationLine(newer.end_ns, f"{new} acknowledges {newer.element} in epoch {newer.epoch}"),
            ExplanationLine(write.call_ns, f"a client writes {write.element}"),
            decisive(write.end_ns, f"{old} acknowledges the write in epoch {write.epoch}"),
        ),
        operations=(write.id,),
        possible_causes=("durability/forbidden-loss",),
        involved_ids=[(write.id,)],
    )
    return violation(
        f"epoch {write.epoch} acknowledged {write.element} after epoch {newer.epoch} had taken over",
        f"{at(newer.end_ns)}: {newer.element} was acknowledged in epoch {newer.epoch}",
        f"{at(write.call_ns)}: the write {write.element} was invoked",
        f"{at(write.end_ns)}: {write.element} was acknowledged in epoch {write.epoch}",
        f"the final state lacks {write.element}",
        diagnosis=diagnosis,
    )
