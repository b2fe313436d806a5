"""Checks that nodes do not discard log entries when they restart or truncate their logs.

`Retention` checks that a restarted node still has every entry that it reported as durable. A missing entry is a
violation even if other copies prevented a loss in this run. Entries may be missing only if the node truncated
them, or if its disk was replaced, was damaged, or faked its flushes. A single flipped bit does not count as such
damage, because the node should detect it and refuse to start. The exception is a flipped bit combined with a
power failure, which the node may mistake for a torn write at the end of its log.

A node may reject its disk as corrupt only if a fault damaged the disk, or after a disk error if the contract
lacks `intact_after_disk_errors`. If something outside the test may have damaged the disk, a rejection makes the
result inconclusive. That is possible on a real machine if other programs can write to the disk, or if the node's
process exited unexpectedly. An exit after an injected disk error does not count, unless a signal caused it.

`Truncation` checks that a rejoining node truncates only entries that its new primary lacks. A wrong truncation
rarely loses a write, because the node soon fetches the entry again. It is still a violation, because a crash of
the primary at that moment could lose the write. Each truncation is compared with the log that the primary had at
its election.

Both checkers rely on the events that nodes report. `Retention` also uses status samples, as `flushed_offsets`
describes. Installing a snapshot counts as truncating the entries that the snapshot lacks. Compaction, a new disk
and a power failure do not count as truncations.

The events are `Stored` (a range of entries reached memory or disk), `Truncated` (a range was removed in order to
follow the primary of the epoch `follows`), `Started` (the process recovered its log), and `Damaged` (the node
rejected its disk). An entry is identified by its epoch (Raft's term) and its offset.
"""

from collections.abc import Iterator, Sequence

from checkers.durability.flushed_offsets import OffsetPair, comparable_restarts, unexplained_decreases
from checkers.evidence.epochs import Lineage
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.missing_copies import DISK_ERROR
from checkers.evidence.restarts import restarts_of
from checkers.evidence.text import at, names, with_explanation, with_suspects, write_lines
from harness.api.checker import (
    Applied,
    Checker,
    CheckResult,
    Damaged,
    Diagnosis,
    Effect,
    Elected,
    ExplanationLine,
    Finding,
    Injection,
    Medium,
    NodeEvent,
    RecordedRun,
    Started,
    Stored,
    Truncated,
    Uncertainty,
    Verdict,
    decisive,
    inconclusive_finding,
    inconclusive_result,
    not_applicable,
    result_of,
    violation,
)
from harness.api.injection import UNRELIABLE_DISK
from harness.api.runbook import stopped_on_broken_disk
from harness.history.columns import Mask
from harness.text import plural

_KIND_AFTER_EFFECT = {Effect.BIT_FLIPPED: "after-a-flipped-bit", Effect.DISK_FAILED: DISK_ERROR}


class Retention(Checker):
    """Checks that nodes keep what they reported as durable."""

    name = "retention"
    needs_only_events = True

    def check(self, run: RecordedRun) -> CheckResult:
        sampled = comparable_restarts(run)
        if not run.reports:
            return self._check_samples(run, sampled)
        logs = {node: _DurableLog(node, facts_of(run)) for node in {event.node for event in run.events}}
        findings: list[Finding] = []
        for event in run.events:
            if isinstance(event, Stored):
                logs[event.node].store(event)
            elif not isinstance(event, Applied):
                findings.extend(logs[event.node].apply(event))
        # Node events say more about a loss than the samples do.
        findings = findings or [restart.finding() for restart in sampled if restart.lost_entries]
        restarts = plural(sum(log.restarts for log in logs.values()), "restart")
        reported_ns = {event.node: event.at_ns for event in run.events if isinstance(event, Started)}
        silent = {
            restart.node
            for restart in restarts_of(run)
            if restart.is_unexpected and restart.from_ns > reported_ns.get(restart.node, 0)
        }
        silent -= {event.node for event in run.events if isinstance(event, Damaged)}
        if silent and run.state.recovery.settled is False and not (findings or run.left_down):
            return inconclusive_result(
                self.name,
                f"{names(silent)} exited, and did not report a log again",
                label="no-restart",
                uncertainty=Uncertainty.TIMEOUT,
            )
        if not findings and not any(log.restarts for log in logs.values()):
            return not_applicable(self.name, "no node restarted")
        if not findings:
            return result_of(self.name, f"all durable entries survived {restarts}")
        return result_of(self.name, f"durable entries were lost in {len(findings)} of {restarts}", findings)

    def _check_samples(self, run: RecordedRun, restarts: Sequence[OffsetPair]) -> CheckResult:
        if not run.contract.storage.flushed_survives_restart:
            return not_applicable(self.name, "the system does not report what it stores")
        count = plural(len(restarts), "restart")
        if findings := [restart.finding() for restart in restarts if restart.lost_entries]:
            return result_of(
                self.name, f"the `flushed` offset decreased in {len(findings)} of {count}", findings
            )
        if findings := [decrease.finding() for decrease in unexplained_decreases(run)]:
            return result_of(self.name, findings[0].title, findings)
        if not restarts:
            return not_applicable(
                self.name, "no restart could be compared by its `flushed` offsets in one epoch"
            )
        return result_of(self.name, f"the `flushed` offsets survived {count}")


class _DurableLog:
    """The entries that one node has reported on its disk."""

    def __init__(self, node: str, facts: RunFacts) -> None:
        self.restarts = 0
        self._node = node
        self._facts = facts
        self._injections = [injection for injection in facts.injections if node in injection.targets]
        self._sealed = facts.state.preparation.sealed or not facts.external_kills_possible
        """Whether only the nodes and the faults can have written to the disks."""
        self._identity: str | None = None
        """The identity of the disk at the node's last start. It changes when the disk is replaced."""
        self._ranges: list[tuple[int, int, int, int]] = []
        """Tuples of (epoch, first offset, last offset, time reported). The ranges are sorted and disjoint."""

    def store(self, event: Stored) -> None:
        """Record a flushed range if it ends later than the log. It replaces the entries from its first offset."""
        if event.medium is Medium.DISK and (not self._ranges or self._end() < (event.epoch, event.last)):
            self._truncate(event.first)
            self._ranges.append((event.epoch, event.first, event.last, event.at_ns))

    def apply(self, event: NodeEvent) -> Iterator[Finding]:
        """Process an event other than `Stored`, and yield a finding if it shows that the node has lost data."""
        match event:
            case Truncated(first=first):
                self._truncate(first)
            case Started():
                if event.identity == self._identity:
                    self.restarts += 1
                    yield from self._check_restart(event)
                self._identity = event.identity
                self._ranges.clear()
            case Damaged(at_ns=at_ns):
                self.restarts += 1
                if not self._may_reject_disk(at_ns):
                    yield self._refusal(event)

    def _check_restart(self, started: Started) -> Iterator[Finding]:
        """Yield a violation unless the recovered log ends with the last durable entry or at a higher offset."""
        if not self._ranges or self._may_forget(started.at_ns):
            return
        epoch, _, last, reported_ns = self._ranges[-1]
        if started.log_offset > last or (started.log_epoch, started.log_offset) == (epoch, last):
            return
        yield violation(
            f"{self._node} started without entry {last} of epoch {epoch}, which had been on its disk",
            f"{at(reported_ns)}: {self._node} reported the entry on disk",
            f"{at(started.at_ns)}: {self._node} started, and its log ended with entry {started.log_offset} "
            f"of epoch {started.log_epoch}",
            diagnosis=self._diagnose_missing_entries(started),
        )

    def _refusal(self, event: Damaged) -> Finding:
        kind = DISK_ERROR if self._faults_with(event.at_ns, (Effect.DISK_FAILED,)) else ""
        diagnosis = Diagnosis(
            clause="readable-disk",
            title=f"{self._node} rejected its disk, though no fault had damaged it",
            sentence=f"At {at(event.at_ns)} {self._node} could not use its own files: {event.reason}.",
            possible_causes=(f"copies/ack/{kind}",) if kind else (),
        )
        undamaged = self._sealed and not self._may_have_been_killed_externally(event.at_ns)
        return Finding(
            verdict=Verdict.FAILED if undamaged else Verdict.INCONCLUSIVE,
            title=diagnosis.title,
            lines=(f"{at(event.at_ns)}: {event.reason}",),
            diagnosis=self._with_explanation(
                diagnosis, event.at_ns, f"rejects its disk: {event.reason}", kind
            ),
        )

    def _may_reject_disk(self, at_ns: int) -> bool:
        if self._faults_with(at_ns, UNRELIABLE_DISK):
            return True
        must_stay_intact = self._facts.contract.storage.intact_after_disk_errors
        return not must_stay_intact and bool(self._faults_with(at_ns, (Effect.DISK_FAILED,)))

    def _may_have_been_killed_externally(self, by_ns: int) -> bool:
        return self._facts.external_kills_possible and any(
            server_exit.node == self._node
            and server_exit.at_ns <= by_ns
            and not stopped_on_broken_disk(server_exit, self._injections)
            for server_exit in self._facts.state.incidents.unexpected_exits
        )

    def _diagnose_missing_entries(self, started: Started) -> Diagnosis:
        node = self._node
        ledger = self._facts.ledger
        epoch, last = self._end()
        end = f"entry {started.log_offset} of epoch {started.log_epoch}"
        log = f"a log that ends with {end}" if started.log_offset else "an empty log"
        removed = (ledger.epoch <= epoch) & (ledger.offset > started.log_offset) & (ledger.offset <= last)
        kind = next(
            (
                kind
                for effect, kind in _KIND_AFTER_EFFECT.items()
                if self._faults_with(started.at_ns, (effect,))
            ),
            "",
        )
        diagnosis = Diagnosis(
            clause="durable-entries",
            title=f"{node} restarted without entries that it had reported as durable",
            sentence=f"At {at(started.at_ns)} {node} started with {log}, although it had reported entry {last} "
            f"of epoch {epoch} on its disk.",
            operations=ledger.id[removed].tolist(),
            possible_causes=("copies",),
            involved_ids=[ledger.id[removed].tolist()],
        )
        return self._with_explanation(diagnosis, started.at_ns, f"starts with {log}", kind)

    def _with_explanation(self, diagnosis: Diagnosis, at_ns: int, action: str, kind: str) -> Diagnosis:
        reports = (
            ExplanationLine(reported_ns, f"{self._node} reports entry {last} of epoch {epoch} on its disk")
            for epoch, _, last, reported_ns in self._ranges[-1:]
        )
        diagnosis = with_explanation(diagnosis, *reports, decisive(at_ns, f"{self._node} {action}", kind))
        return with_suspects(diagnosis, self._facts, [self._node], moments_ns=[at_ns])

    def _end(self) -> tuple[int, int]:
        epoch, _, last, _ = self._ranges[-1]
        return epoch, last

    def _truncate(self, first: int) -> None:
        while self._ranges and self._ranges[-1][2] >= first:
            epoch, begin, _, at_ns = self._ranges.pop()
            if begin < first:
                self._ranges.append((epoch, begin, first - 1, at_ns))

    def _may_forget(self, at_ns: int) -> bool:
        """Return whether the faults up to `at_ns` permit the node to lose durable entries."""
        if self._faults_with(at_ns, (Effect.DISK_DAMAGED, Effect.FLUSHES_LIED)):
            return True
        flips = self._faults_with(at_ns, (Effect.BIT_FLIPPED,))
        return len(flips) > 1 or (bool(flips) and bool(self._faults_with(at_ns, (Effect.MEMORY_LOST,))))

    def _faults_with(self, at_ns: int, effects: Sequence[Effect]) -> list[Injection]:
        """Return the injections with one of these effects that may have affected the node by `at_ns`."""
        by_ns = at_ns + self._facts.clock_error_ns
        return [fault for fault in self._injections if fault.has_effect(*effects) and fault.from_ns <= by_ns]


EXPLANATIONS = 10
"""The maximum number of truncations that get a finding. Violations take priority over inconclusive results."""


class Truncation(Checker):
    """Checks that no node truncates an acknowledged entry that its primary holds."""

    name = "truncation"
    needs_only_events = True

    def check(self, run: RecordedRun) -> CheckResult:
        if not run.reports:
            return not_applicable(self.name, "the system does not report truncations of its logs")
        truncations = [event for event in run.events if isinstance(event, Truncated)]
        if not truncations:
            return not_applicable(self.name, "no node reported that it truncated its log")
        if all(truncation.follows is None for truncation in truncations):
            return not_applicable(
                self.name, "nodes that truncate their logs do not report which primary they follow"
            )
        facts = facts_of(run)
        findings = list(filter(None, (_check_truncation(facts, event) for event in truncations)))
        findings.sort(key=lambda finding: finding.verdict is not Verdict.FAILED)
        wrong = sum(finding.verdict is Verdict.FAILED for finding in findings)
        summary = (
            f"of {plural(len(truncations), 'truncation')}, "
            f"{wrong or 'none'} removed entries that the current primary had"
        )
        if unproved := len(findings) - wrong:
            summary += f"; {unproved} inconclusive"
        statistics = {"cuts": len(truncations), "wrong": wrong, "unproved": unproved}
        return result_of(self.name, summary, findings[:EXPLANATIONS], statistics=statistics)


def _check_truncation(facts: RunFacts, truncation: Truncated) -> Finding | None:
    """Return a finding if a truncation may have removed acknowledged writes that the new primary had.

    It is a violation only if the primary's log is known, and the acknowledgement certainly came first. Times from
    different clocks may differ by `clock_error_ns`. A write with an unknown epoch (-1) may be any entry.
    """
    ledger = facts.ledger
    reach = _reach(facts.lineage, truncation)
    last = truncation.last if reach is None else min(truncation.last, reach)
    if last < truncation.first:
        return None
    removed = (
        (ledger.epoch == truncation.epoch) & (ledger.offset >= truncation.first) & (ledger.offset <= last)
    )
    acknowledged = ledger.acknowledged() & (ledger.return_ns <= truncation.at_ns + facts.clock_error_ns)
    certain = removed & acknowledged & (ledger.return_ns <= truncation.at_ns - facts.clock_error_ns)
    if truncation.follows is not None and reach is not None and certain.any():
        return _wrong_truncation(facts, truncation, facts.lineage.elections[truncation.follows], certain)
    if not (acknowledged & (removed | (ledger.epoch < 0))).any():
        return None
    unknown = "the log of its primary" if reach is None else "whether the writes were acknowledged by then"
    return inconclusive_finding(
        f"{truncation.node} may have truncated acknowledged writes that its primary had",
        f"{at(truncation.at_ns)}: {_describe_truncation(truncation)}",
        f"not known: {unknown}",
        label="unproved-truncation",
    )


def _wrong_truncation(facts: RunFacts, truncation: Truncated, primary: Elected, removed: Mask) -> Finding:
    write = next(facts.ledger.writes(removed))
    count = plural(facts.ledger.operations(removed), "acknowledged write")
    elected = f"{primary.node} became primary of epoch {primary.epoch}"
    log = f"; its log ended with offset {primary.log_offset} of epoch {primary.log_epoch}"
    explanation = [
        (write.end_ns, f"{write.element} was acknowledged as offset {write.offset} of epoch {write.epoch}"),
        (primary.at_ns, elected + log if primary.log_epoch else elected),
        (truncation.at_ns, _describe_truncation(truncation)),
    ]
    title = f"{truncation.node} truncated {count} that its primary {primary.node} held"
    how = "installs a snapshot that lacks" if truncation.by_snapshot else "deletes"
    deletes = f"{truncation.node} follows {primary.node} and {how} the write, which {primary.node} holds"
    diagnosis = Diagnosis(
        clause="keep-shared-entries",
        title=title,
        sentence=f"At {at(truncation.at_ns)} {_describe_truncation(truncation)} to follow {primary.node}, "
        "although a node may delete only what its primary lacks.",
        operations=facts.ledger.id[removed].tolist(),
    )
    diagnosis = with_explanation(diagnosis, *write_lines(facts, write), decisive(truncation.at_ns, deletes))
    diagnosis = with_suspects(diagnosis, facts, [truncation.node, write.node], moments_ns=[truncation.at_ns])
    return violation(
        title, *(f"{at(at_ns)}: {what}" for at_ns, what in sorted(explanation)), diagnosis=diagnosis
    )


def _describe_truncation(truncation: Truncated) -> str:
    how = "installed a snapshot that lacked" if truncation.by_snapshot else "truncated"
    return (
        f"{truncation.node} {how} offsets {truncation.first} to {truncation.last} of epoch {truncation.epoch}"
    )


def _reach(lineage: Lineage, truncation: Truncated) -> int | None:
    """Return the last offset of `truncation.epoch` in the new primary's log, or None if it is unknown."""
    ambiguous = min((lineage.reliable_below, *(first.epoch for first, _ in lineage.rivals)))
    if (
        truncation.follows is None
        or truncation.follows not in lineage.elections
        or truncation.follows >= ambiguous
    ):
        return None
    return lineage.reach(truncation.follows, truncation.epoch)
