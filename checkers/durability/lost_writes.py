"""Checks that every acknowledged write survived, unless the system's contract (its guarantees) permits the loss.

A write is lost if it was acknowledged but is missing when its key is read from the primary at the end of the run.
`checkers.durability.classifier` decides whether each loss is permitted. The checker also reports corrupt data and
reused epoch numbers (an epoch is Raft's term). `checkers.durability.restores` checks each restore from a backup,
and accounts for the writes that it did not bring back.

The result is inconclusive if no write was acknowledged, or if the final state could not be read.

`facts.ledger` is a table with a row for each value written to a key. A row is `covered` if the final reads include
its key, and `present` if they show its value. A loss is *permitted* (a pass), *forbidden* (a violation), or
*unproved* (inconclusive) if the evidence does not show whether a permitted cause applies.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from itertools import islice
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from checkers.durability import restores
from checkers.durability.classification import LossStatus, LostElement
from checkers.durability.explanation import VERDICTS, loss_diagnosis, loss_explanation
from checkers.durability.integrity import integrity_exemptions, integrity_violations
from checkers.durability.leaderless import find_missing_copies
from checkers.durability.sampled_epochs import CLAUSE, SampledEpochs
from checkers.evidence.exemptions import Rule
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import active_injections, unless_corrupted
from checkers.evidence.ledger import Ledger
from checkers.evidence.text import (
    at,
    becomes_primary,
    names,
    summarize_remaining,
    with_explanation,
    with_suspects,
)
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    Effect,
    Elected,
    ExplanationLine,
    Finding,
    Injection,
    Losses,
    RecordedRun,
    Uncertainty,
    Verdict,
    decisive,
    inconclusive_finding,
    result_of,
    violation,
)
from harness.api.losses import CONSISTENT, Lag, Rpo, describe_restores
from harness.api.workload import SetWorkload
from harness.text import first_few, plural


class Durability(Checker):
    """Checks that no acknowledged write is lost unless the mode permits it."""

    name = "durability"

    def check(self, run: RecordedRun) -> CheckResult:
        facts = facts_of(run)
        ledger = facts.ledger
        rows = np.flatnonzero(ledger.lost()).tolist()
        totals = LossTotals(restores.classify(facts, rows))
        sampled = list(SampledEpochs.between_restores(facts))
        epoch_findings = list(_find_reused_epochs(facts))
        for part in sampled:
            epoch_findings += part.violations()
        others = (*unless_corrupted(run, integrity_violations(facts)), *_find_missing_evidence(facts))
        if not run.contract.has_primary:
            others += tuple(find_missing_copies(facts))
        others += tuple(unless_corrupted(run, restores.find_violations(facts)))

        def explanation(lost: LostElement) -> Finding:
            return loss_explanation(restores.facts_of_loss(facts, lost.write), lost)

        def diagnose(first: LostElement, ids: Sequence[int]) -> Diagnosis:
            return loss_diagnosis(restores.facts_of_loss(facts, first.write), first, ids)

        findings = (
            *epoch_findings,
            *totals.findings(explanation, diagnose, what="acknowledged and lost"),
            *others,
        )
        acknowledged = ledger.operations(ledger.acknowledged())
        statistics = {
            "acknowledged": acknowledged,
            "degraded": ledger.operations(ledger.acknowledged() & ledger.degraded),
        }
        losses = totals.losses(ledger, run)
        if losses:
            losses = restores.add_statistics(facts, losses)
        summary = _summary(run, acknowledged, losses) + _missing_key_error(facts, rows)
        if run.state.reading.read_through:
            statistics["duplicates"] = len(ledger.index.duplicates)
            summary += f"; {plural(statistics['duplicates'], 'duplicate')}"
        if epoch_count := sum(len(part.epochs) for part in sampled):
            summary += f"; {epoch_count} epochs checked"
        summary += _summarize_other_violations((*epoch_findings, *others))
        applies = bool(findings or losses)
        forgotten = sum(facts.may_forget(*elections) for elections in facts.lineage.forgotten)
        exemptions = integrity_exemptions(facts) + Rule.FORGOTTEN_EPOCH.permits(
            "an epoch was reused", forgotten
        )
        return result_of(
            self.name,
            summary,
            findings,
            statistics=statistics,
            losses=losses,
            exemptions=exemptions,
            applies=applies,
        )


def _find_reused_epochs(facts: RunFacts) -> Iterator[Finding]:
    """Yield the findings for epoch numbers that were used again, according to the elections that nodes reported.

    `lineage.forgotten` contains pairs of successive elections of one node in which the epoch did not increase.
    `lineage.rivals` contains pairs of elections that different nodes won in the same epoch.
    """
    for before, after in facts.lineage.forgotten:
        if not facts.may_forget(before, after):
            twice = "twice" if before.epoch == after.epoch else f"after epoch {before.epoch}"
            lost_disk = facts.lost_its_disk(before, after)
            reason = (
                f"its disk was destroyed, but {names(after.heard)} voted for the node, so a voter should have "
                "remembered the earlier epoch"
                if lost_disk
                else "no fault destroyed the node's disk, so it should have remembered the earlier epoch"
            )
            title = f"{after.node} began epoch {after.epoch} {twice}"
            kind = "forgotten-with-the-disk" if lost_disk else "forgotten"
            when = f"at {at(before.at_ns)} and at {at(after.at_ns)}"
            yield violation(
                title,
                f"{when}: {reason}",
                diagnosis=_diagnose_reused_epoch(facts, title, before, after, kind),
            )
    for first, second in facts.lineage.rivals:
        forgetful = facts.nodes_with_faked_flushes(since_ns=0, until_ns=second.at_ns + facts.clock_error_ns)
        title = f"epoch {first.epoch} had two primaries, {first.node} and {second.node}"
        if forgetful:
            reason = f"the disks of {names(forgetful)} may have lost a vote, because they lied about flushes"
            yield inconclusive_finding(title, reason, label="two-primaries")
        else:
            diagnosis = _diagnose_reused_epoch(facts, title, first, second, "two-primaries")
            yield violation(title, diagnosis=diagnosis)


def _diagnose_reused_epoch(
    facts: RunFacts, title: str, first: Elected, second: Elected, kind: str
) -> Diagnosis:
    """Diagnose a reused epoch number, which makes the entries of two epochs indistinguishable."""
    ledger = facts.ledger
    unanswered = (ledger.epoch < 0) & (ledger.call_ns >= first.at_ns)
    diagnosis = Diagnosis(
        clause=CLAUSE,
        title=title,
        sentence=f"At {at(second.at_ns)} {second.node} became primary of epoch {second.epoch}, although "
        f"{first.node} had begun epoch {first.epoch} at {at(first.at_ns)}; epoch numbers must grow.",
        operations=ledger.id[np.isin(ledger.epoch, (first.epoch, second.epoch)) | unanswered].tolist(),
    )
    began = ExplanationLine(first.at_ns, f"{becomes_primary(first)}, in epoch {first.epoch}")
    again = decisive(second.at_ns, f"{becomes_primary(second)}, in epoch {second.epoch}", kind)
    diagnosis = with_explanation(diagnosis, began, again)
    return with_suspects(diagnosis, facts, second.heard, moments_ns=[second.at_ns])


def _find_missing_evidence(facts: RunFacts) -> Iterator[Finding]:
    """Yield an inconclusive finding if no write was acknowledged, or if some could not be checked for loss."""
    ledger = facts.ledger
    final_primary = facts.final_primary
    acknowledged = ledger.acknowledged()
    if not acknowledged.any():
        yield inconclusive_finding(
            "no write was acknowledged: the run proves nothing", uncertainty=Uncertainty.UNTESTED
        )
    elif isinstance(facts.workload, SetWorkload):
        if not facts.state.reading.read_through:
            yield inconclusive_finding(
                "the set could not be read completely", uncertainty=Uncertainty.NO_FINAL_STATE
            )
    elif final_primary is None:
        if facts.guarantee or not facts.left_down:
            yield inconclusive_finding(
                "there was no primary at the end whose state could be read",
                uncertainty=Uncertainty.NO_FINAL_STATE,
            )
    elif unread := ledger.unread():
        title = (
            f"the final reads of {final_primary} left out the keys of {plural(unread, 'acknowledged write')}"
        )
        keys = sorted({write.key for write in ledger.writes(acknowledged & ~ledger.covered)})
        yield inconclusive_finding(
            title, f"keys {first_few(keys, 10)}", uncertainty=Uncertainty.NO_FINAL_STATE
        )


def _summary(run: RecordedRun, acknowledged: int, losses: Losses | None) -> str:
    if not acknowledged:
        return "no write was acknowledged"
    summary = f"{plural(acknowledged, 'write')} acknowledged"
    if losses is None:
        return f"{summary}, not checked for loss" + ("; no recovery is expected" if run.left_down else "")
    if losses.looked_for < acknowledged:
        summary += f", {losses.looked_for} of them checked"
    summary += f", {losses.lost} lost"
    if losses.lost:
        counts = {
            LossStatus.FORBIDDEN: losses.forbidden,
            LossStatus.UNPROVED: losses.unproved,
            LossStatus.PERMITTED: losses.permitted - losses.assumed,
            CONSISTENT: losses.assumed,
        }
        summary += ": " + ", ".join(f"{count} {status}" for status, count in counts.items() if count)
        if losses.assumed:
            summary += " (neither node events nor a disk log show their copies)"
    if losses.restores:
        summary += f"; {describe_restores(losses.restores)}"
    return summary


def _missing_key_error(facts: RunFacts, rows: Sequence[int]) -> str:
    """Quote the final primary's error if writes were lost together with their key or table."""
    ledger = facts.ledger
    keys = (ledger.keys[code] for code in dict.fromkeys(ledger.key[rows].tolist()) if ledger.key_errors)
    error = next((ledger.key_errors[key] for key in keys if key in ledger.key_errors), None)
    return "" if error is None else f"; in the end {facts.final_source} reports: {error}"


def _summarize_other_violations(others: Sequence[Finding]) -> str:
    titles = [finding.title for finding in others if finding.verdict is Verdict.FAILED]
    if not titles:
        return ""
    return f"; {titles[0]}" + (f", and {len(titles) - 1} more" if len(titles) > 1 else "")


EXPLANATIONS = 10
"""The maximum number of lost writes that are explained in detail. The others are only counted."""

_BLOCKED_NS = 1_000_000_000
"""A primary that leaves a write unacknowledged for this long has stopped serving."""

_HINDERING = (Effect.NETWORK_CUT, Effect.SLOWED, Effect.PAUSED, Effect.KILLED)
"""The effects that make a replica lag."""


class _LossGroup:
    """Losses that have the same status and the same cause."""

    def __init__(self) -> None:
        self.first: list[LostElement] = []
        self.rules = Counter[str]()
        self.assumed_ids: set[int] = set()
        self.ids = array("q")
        self.epochs = array("q")
        self.offsets = array("q")

    @property
    def example(self) -> LostElement:
        """The first loss. It counts as assumed if any does, because its diagnosis describes them all."""
        first = self.first[0]
        return replace(first, classification=replace(first.classification, is_assumed=bool(self.assumed_ids)))


class _LossWindow(NamedTuple):
    """A period whose acknowledged writes were lost. `node` acknowledged the last of them, if that is known."""

    start_ns: int
    end_ns: int
    node: str | None

    @property
    def length_ns(self) -> int:
        return self.end_ns - self.start_ns


class LossTotals:
    """Counts and groups lost writes. Only the first few of each group are kept in full, to limit memory use."""

    def __init__(self, losses: Iterable[LostElement]) -> None:
        self._groups: dict[tuple[LossStatus, str], _LossGroup] = defaultdict(_LossGroup)
        self._bytes = 0
        self._rows = array("q")
        self._causes = array("q")
        """The ledger row of each lost write, and the id of the injection that caused its loss (-1 if unknown)."""
        for loss in losses:
            self._add(loss)

    def counts(self) -> dict[LossStatus, int]:
        """Count lost operations by status. Each operation counts once, under its most severe status."""
        counts = {}
        counted = np.zeros(0, np.int64)
        for status in LossStatus:
            ids = np.concatenate((counted, *(group.ids for group in self._groups_with(status))))
            new = np.setdiff1d(ids, counted)
            counts[status] = len(new)
            counted = np.concatenate((counted, new))
        return counts

    def losses(self, ledger: Ledger, run: RecordedRun) -> Losses | None:
        """Return the statistics of the losses, or None if the final reads covered no acknowledged write."""
        looked_for = ledger.operations(ledger.acknowledged() & ledger.covered)
        if not looked_for:
            return None
        counts = self.counts()
        lost = sum(counts.values())
        assumed_ids = set[int]().union(*(group.assumed_ids for group in self._groups.values()))
        window = max(
            self._loss_windows(ledger, run.injections), key=lambda window: window.length_ns, default=None
        )
        rpo = Rpo(
            operations=lost,
            bytes=self._bytes,
            seconds=window.length_ns / 1e9 if window else 0.0,
            lag=_lag(window, run.injections) if window and run.contract.has_primary else None,
        )
        return Losses(
            looked_for=looked_for,
            lost=lost,
            permitted=counts[LossStatus.PERMITTED],
            assumed=min(len(assumed_ids), counts[LossStatus.PERMITTED]),
            forbidden=counts[LossStatus.FORBIDDEN],
            rpo=rpo,
        )

    def findings(
        self,
        explanation: Callable[[LostElement], Finding],
        diagnose: Callable[[LostElement, Sequence[int]], Diagnosis],
        *,
        what: str,
    ) -> Iterator[Finding]:
        """Yield a detailed finding for each of the most severe losses, and a summary of the rest of each group.

        `what` describes the writes in a summary's title, such as "acknowledged and lost". `diagnose` is called
        once for each group, with its first loss and the ids of all its operations.
        """
        explanations_left = EXPLANATIONS
        for status in LossStatus:
            for group in self._groups_with(status):
                diagnosis = diagnose(group.example, array("q", dict.fromkeys(group.ids)))
                diagnosis = replace(diagnosis, rules=dict(group.rules))
                findings = list(map(explanation, group.first[:explanations_left]))
                explanations_left -= len(findings)
                others = islice(zip(group.epochs, group.offsets, strict=True), len(findings), None)
                if entries := [entry if min(entry) >= 0 else (None, None) for entry in others]:
                    label = group.example.classification.label
                    findings.append(summarize_remaining(VERDICTS[status], f"{what}, {label}", entries))
                yield from (replace(finding, diagnosis=diagnosis) for finding in findings)

    def _loss_windows(self, ledger: Ledger, injections: Sequence[Injection]) -> Iterator[_LossWindow]:
        """Divide all lost writes into windows of time.

        A window starts at the acknowledgement of its oldest write, and ends when the node stopped serving after
        its newest write. A lost write starts a new window if a different fault caused its loss, and its node
        acknowledged a surviving write since the previous loss.
        """
        survived = ledger.acknowledged() & ledger.present
        causes: set[int] = set()
        start_ns = newest_row = 0

        def current_window() -> _LossWindow:
            end_ns = _stopped_serving_ns(ledger, injections, newest_row, causes)
            return _LossWindow(start_ns, end_ns, ledger.write(newest_row).node)

        for index in np.argsort(ledger.return_ns[np.asarray(self._rows)], kind="stable"):
            row = self._rows[index]
            cause = self._causes[index]
            at_ns = int(ledger.return_ns[row])
            if causes and cause >= 0 and cause not in causes:
                between = (ledger.call_ns > ledger.return_ns[newest_row]) & (ledger.return_ns < at_ns)
                if (survived & between & (ledger.node == ledger.node[row])).any():
                    yield current_window()
                    causes = set()
            if not causes:
                start_ns = at_ns
            newest_row = row
            causes.add(cause)
        if causes:
            yield current_window()

    def _groups_with(self, status: LossStatus) -> Iterator[_LossGroup]:
        return (group for key, group in self._groups.items() if key[0] is status)

    def _add(self, loss: LostElement) -> None:
        write = loss.write
        group = self._groups[loss.classification.status, loss.kind]
        if loss.classification.is_assumed:
            group.assumed_ids.add(write.id)
        if len(group.first) < EXPLANATIONS:
            group.first.append(loss)
        group.rules[loss.classification.rule] += 1
        group.ids.append(write.id)
        group.epochs.append(-1 if write.epoch is None else write.epoch)
        group.offsets.append(-1 if write.offset is None else write.offset)
        self._bytes += write.size_bytes
        self._rows.append(write.row)
        self._causes.append(next(iter(loss.classification.injections), -1))


def _lag(window: _LossWindow, injections: Sequence[Injection]) -> Lag | None:
    """Return how long the node of a window was isolated, or else how long faults hindered other nodes."""
    crashes_ns = (
        fault.from_ns
        for fault in injections
        if fault.has_effect(Effect.KILLED) and window.node in (None, *fault.targets)
    )
    crash_ns = min((at_ns for at_ns in crashes_ns if at_ns > window.start_ns), default=None)
    isolations = []
    replica_faults = []
    for fault in active_injections(injections, since_ns=window.start_ns, until_ns=window.end_ns):
        # A fault often acts before Acked has confirmed it. If so, the first lost write shows that.
        from_ns = min(fault.effective_ns or fault.from_ns, max(fault.from_ns, window.start_ns))
        until_ns = min(filter(None, (fault.healing_ns, crash_ns)), default=window.end_ns)
        primary = window.node or fault.primary
        if max(from_ns, window.start_ns) >= min(until_ns, window.end_ns):
            continue
        if fault.has_effect(Effect.NETWORK_CUT) and fault.targets == (primary,):
            isolations.append((from_ns, until_ns))
        elif fault.has_effect(*_HINDERING) and primary not in fault.targets:
            replica_faults.append((from_ns, until_ns))
    covered_ns = 0
    latest_ns = 0
    for from_ns, until_ns in sorted(isolations or replica_faults):
        covered_ns += max(0, until_ns - max(from_ns, latest_ns))
        latest_ns = max(latest_ns, until_ns)
    return Lag(seconds=covered_ns / 1e9, isolated=bool(isolations)) if covered_ns else None


def _stopped_serving_ns(ledger: Ledger, injections: Sequence[Injection], row: int, causes: Set[int]) -> int:
    """Return when a node stopped serving after it had acknowledged the lost write in `row`, the last of a window.

    That is the start of the faults `causes`, or of an earlier fault that stopped the node. If a client had invoked
    another write long before then, the node was already unable to serve that write, so the invocation counts.
    """
    write = ledger.write(row)
    cause_ns = max((injection.from_ns for injection in injections if injection.id in causes), default=0)
    stops_ns = (
        injection.from_ns
        for injection in active_injections(injections, since_ns=write.end_ns)
        if injection.has_effect(Effect.KILLED, Effect.PAUSED) and write.node in (None, *injection.targets)
    )
    stopped_ns = max(write.end_ns, min((cause_ns, *stops_ns)))
    next_call_ns = int(ledger.call_ns[ledger.call_ns >= write.end_ns].min(initial=stopped_ns))
    return next_call_ns if stopped_ns - next_call_ns > _BLOCKED_NS else stopped_ns
