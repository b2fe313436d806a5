"""Checks that a restarted node still has every entry that it reported as durable.

A copy counts because its node reported it, so the report must be true at every restart. Other copies may hide the
defect in this run, but not in every run. Likewise, a node may refuse its disk only if a fault damaged the disk.

Entries may be missing if the node truncated them, has a new disk (a new identity), or has a disk that lied or lost
data. After a flipped bit the node must refuse its disk instead of starting with less. If the power also failed,
the node can't distinguish damaged last entries from a torn write, so it may drop them.

A refusal is only inconclusive if something outside the run may have damaged the disk. That is the case if others
can write to the disk, or if the node's process died earlier on a real machine.
"""

from collections.abc import Iterator, Sequence

from checkers.evidence.facts import RunFacts
from checkers.evidence.shortfalls import DISK_ERROR
from checkers.evidence.steps import last_fault, with_story
from checkers.evidence.text import at
from harness.api import (
    Applied,
    Checker,
    CheckResult,
    Damaged,
    Diagnosis,
    Effect,
    Episode,
    Finding,
    Medium,
    NodeEvent,
    RecordedRun,
    Started,
    Stored,
    StoryStep,
    Truncated,
    Verdict,
    decisive,
    not_judged,
    result_of,
    violation,
)
from harness.api.episode import UNSOUND_DISK
from harness.text import plural

_AFTER = {Effect.BIT_FLIPPED: "after-a-flipped-bit", Effect.DISK_FAILED: DISK_ERROR}


class Retention(Checker):
    """Checks that nodes keep what they reported as durable."""

    name = "retention"
    position = 8
    judges_reports = True

    def check(self, run: RecordedRun) -> CheckResult:
        if not run.reports:
            return not_judged(self.name, "the system does not report what it stores")
        logs = {node: _DurableLog(node, run) for node in {event.node for event in run.events}}
        findings: list[Finding] = []
        for event in run.events:
            if isinstance(event, Stored):
                logs[event.node].store(event)
            elif not isinstance(event, Applied):
                findings.extend(logs[event.node].apply(event))
        restarts = plural(sum(log.restarts for log in logs.values()), "restart")
        if not findings and not any(log.restarts for log in logs.values()):
            return not_judged(self.name, "no node restarted")
        if not findings:
            return result_of(self.name, f"all durable entries survived {restarts}")
        return result_of(self.name, f"of {restarts}, {len(findings)} lost durable entries", findings)


class _DurableLog:
    """The entries that one node has reported on its disk."""

    def __init__(self, node: str, run: RecordedRun) -> None:
        self.restarts = 0
        self._node = node
        self._facts = RunFacts(run)
        self._episodes = [episode for episode in run.episodes if node in episode.targets]
        self._sealed = run.sealed or not run.strangers
        self._deaths_ns = [death.at_ns for death in run.deaths if run.strangers and death.node == node]
        self._identity: str | None = None
        self._ranges: list[tuple[int, int, int, int]] = []
        """(epoch, first offset, last offset, time of the report), by offset and without overlaps."""

    def store(self, event: Stored) -> None:
        """Record entries that are new on the disk."""
        if event.medium is Medium.DISK and (not self._ranges or self._end() < (event.epoch, event.last)):
            self._cut(event.first)
            self._ranges.append((event.epoch, event.first, event.last, event.at_ns))

    def apply(self, event: NodeEvent) -> Iterator[Finding]:
        """Apply any other report, and yield what it violates."""
        match event:
            case Truncated(first=first):
                self._cut(first)
            case Started():
                if event.identity == self._identity:
                    self.restarts += 1
                    yield from self._lacking(event)
                self._identity = event.identity
                self._ranges.clear()
            case Damaged(at_ns=at_ns):
                self.restarts += 1
                if not self._struck(at_ns, UNSOUND_DISK):
                    yield self._refusal(event)

    def _lacking(self, started: Started) -> Iterator[Finding]:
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
            diagnosis=self._shortened(started),
        )

    def _refusal(self, event: Damaged) -> Finding:
        kind = DISK_ERROR if self._struck(event.at_ns, (Effect.DISK_FAILED,)) else ""
        diagnosis = Diagnosis(
            clause="readable-disk",
            title=f"{self._node} refused its disk, though no fault had damaged it",
            sentence=f"At {at(event.at_ns)} {self._node} could not use its own files: {event.reason}.",
            follows=(f"copies/ack/{kind}",) if kind else (),
        )
        sound = self._sealed and all(death_ns > event.at_ns for death_ns in self._deaths_ns)
        return Finding(
            verdict=Verdict.VIOLATED if sound else Verdict.INCONCLUSIVE,
            title=diagnosis.title,
            lines=(f"{at(event.at_ns)}: {event.reason}",),
            diagnosis=self._with_story(diagnosis, event.at_ns, f"refuses its disk: {event.reason}", kind),
        )

    def _shortened(self, started: Started) -> Diagnosis:
        node, ledger, (epoch, last) = self._node, self._facts.ledger, self._end()
        end = f"entry {started.log_offset} of epoch {started.log_epoch}"
        log = f"a log that ends with {end}" if started.log_offset else "an empty log"
        gone = (ledger.epoch <= epoch) & (ledger.offset > started.log_offset) & (ledger.offset <= last)
        kind = next((kind for effect, kind in _AFTER.items() if self._struck(started.at_ns, (effect,))), "")
        diagnosis = Diagnosis(
            clause="durable-entries",
            title=f"{node} restarted without entries that it had reported as durable",
            sentence=f"At {at(started.at_ns)} {node} started with {log}, although it had reported entry {last} "
            f"of epoch {epoch} on its disk.",
            operations=ledger.id[gone].tolist(),
            follows=("copies",),
            through=[ledger.id[gone].tolist()],
        )
        return self._with_story(diagnosis, started.at_ns, f"starts with {log}", kind)

    def _with_story(self, diagnosis: Diagnosis, at_ns: int, deed: str, kind: str) -> Diagnosis:
        """Add the story: the node's last report, its last fault, and what it did then."""
        reports = (
            StoryStep(reported_ns, f"{self._node} reports entry {last} of epoch {epoch} on its disk")
            for epoch, _, last, reported_ns in self._ranges[-1:]
        )
        faults = last_fault(self._episodes, [self._node], at_ns)
        return with_story(diagnosis, *reports, *faults, decisive(at_ns, f"{self._node} {deed}", kind))

    def _end(self) -> tuple[int, int]:
        epoch, _, last, _ = self._ranges[-1]
        return epoch, last

    def _cut(self, first: int) -> None:
        """Forget all entries from `first` on."""
        while self._ranges and self._ranges[-1][2] >= first:
            epoch, begin, _, at_ns = self._ranges.pop()
            if begin < first:
                self._ranges.append((epoch, begin, first - 1, at_ns))

    def _may_forget(self, at_ns: int) -> bool:
        """Return whether faults excuse the loss of durable entries."""
        if self._struck(at_ns, (Effect.DISK_DAMAGED, Effect.FLUSHES_LIED)):
            return True
        flips = self._struck(at_ns, (Effect.BIT_FLIPPED,))
        return len(flips) > 1 or (bool(flips) and bool(self._struck(at_ns, (Effect.MEMORY_LOST,))))

    def _struck(self, at_ns: int, effects: Sequence[Effect]) -> list[Episode]:
        """Return the faults with one of these effects that may have struck the node by this time."""
        by_ns = at_ns + self._facts.tolerance_ns
        return [each for each in self._episodes if each.has_effect(*effects) and each.from_ns <= by_ns]
