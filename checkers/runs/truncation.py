"""Checks that a node truncates only entries that its primary lacks.

A rejoining node must truncate the entries that the new primary never had, and must keep all others. A wrongly
truncated entry is usually fetched again a moment later, and is lost only if the primary dies in between. So the
truncation is a violation in itself.

The reference is the log of the followed primary, not the final state. An entry that the first new primary lacked
may return with a second failover. The elections show which entries a primary began with, even if they are in its
snapshot by now (`checkers.evidence.lineage`).

The checker judges only reported truncations of acknowledged entries. A node that installs a snapshot truncates
the entries that the snapshot lacks. Compaction, a new disk and a power cut are no truncations.
"""

from checkers.arrays import Mask
from checkers.evidence.facts import RunFacts
from checkers.evidence.lineage import Lineage
from checkers.evidence.steps import last_fault, with_story, write_steps
from checkers.evidence.text import at
from harness.api import (
    Checker,
    CheckResult,
    Diagnosis,
    Elected,
    Finding,
    RecordedRun,
    Truncated,
    Verdict,
    decisive,
    doubt,
    not_judged,
    result_of,
    violation,
)
from harness.text import plural

STORIES = 10
"""The number of truncations that get a story, violations first. The summary counts all."""


class Truncation(Checker):
    """Checks that no node truncates an acknowledged entry that its primary holds."""

    name = "truncation"
    position = 9
    judges_reports = True

    def check(self, run: RecordedRun) -> CheckResult:
        """Judge the run in O(events), plus one pass over the writes for each suspicious truncation."""
        if not run.reports:
            return not_judged(self.name, "the system does not report what it cuts off its logs")
        cuts = [event for event in run.events if isinstance(event, Truncated)]
        if not cuts:
            return not_judged(self.name, "no node reported that it cut its log")
        if all(cut.follows is None for cut in cuts):
            return not_judged(self.name, "nodes that cut their logs do not report which primary they follow")
        facts = RunFacts(run)
        findings = [finding for cut in cuts if (finding := _judged(facts, cut)) is not None]
        findings.sort(key=lambda finding: finding.verdict is not Verdict.VIOLATED)
        wrong = sum(finding.verdict is Verdict.VIOLATED for finding in findings)
        summary = (
            f"of {plural(len(cuts), 'truncation')}, {wrong or 'none'} removed what the current primary held"
        )
        if unproved := len(findings) - wrong:
            summary += f"; {unproved} undecided"
        figures = {"cuts": len(cuts), "wrong": wrong, "unproved": unproved}
        return result_of(self.name, summary, findings[:STORIES], figures=figures)


def _judged(facts: RunFacts, cut: Truncated) -> Finding | None:
    """Return a finding if the truncation is wrong, or may be wrong."""
    ledger, reach = facts.ledger, _reach(facts.lineage, cut)
    last = cut.last if reach is None else min(cut.last, reach)
    if last < cut.first:
        return None
    taken = (ledger.epoch == cut.epoch) & (ledger.offset >= cut.first) & (ledger.offset <= last)
    acknowledged = ledger.acknowledged() & (ledger.return_ns <= cut.at_ns + facts.tolerance_ns)
    certain = taken & acknowledged & (ledger.return_ns <= cut.at_ns - facts.tolerance_ns)
    if cut.follows is not None and reach is not None and certain.any():
        return _wrong(facts, cut, facts.lineage.elections[cut.follows], certain)
    if not (acknowledged & (taken | (ledger.epoch < 0))).any():
        return None
    unknown = "the log of its primary" if reach is None else "whether the writes were acknowledged by then"
    return doubt(
        f"{cut.node} may have cut off acknowledged writes that its primary had",
        f"{at(cut.at_ns)}: {_what(cut)}",
        f"not known: {unknown}",
    )


def _wrong(facts: RunFacts, cut: Truncated, primary: Elected, taken: Mask) -> Finding:
    write = next(facts.ledger.writes(taken))
    count = plural(facts.ledger.operations(taken), "acknowledged write")
    elected = f"{primary.node} became primary of epoch {primary.epoch}"
    log = f"; its log ended with offset {primary.log_offset} of epoch {primary.log_epoch}"
    story = [
        (write.end_ns, f"{write.element} was acknowledged as offset {write.offset} of epoch {write.epoch}"),
        (primary.at_ns, elected + log if primary.log_epoch else elected),
        (cut.at_ns, _what(cut)),
    ]
    title = f"{cut.node} cut off {count} that its primary {primary.node} held"
    faults = last_fault(facts.run.episodes, [cut.node, write.node], cut.at_ns)
    how = "installs a snapshot that lacks" if cut.by_snapshot else "deletes"
    deletes = f"{cut.node} follows {primary.node} and {how} the write, which {primary.node} holds"
    diagnosis = Diagnosis(
        clause="keep-shared-entries",
        title=title,
        sentence=f"At {at(cut.at_ns)} {_what(cut)} to follow {primary.node}, "
        "although a node may delete only what its primary lacks.",
        operations=facts.ledger.id[taken].tolist(),
    )
    diagnosis = with_story(diagnosis, *write_steps(facts, write), *faults, decisive(cut.at_ns, deletes))
    return violation(title, *(f"{at(at_ns)}: {what}" for at_ns, what in sorted(story)), diagnosis=diagnosis)


def _what(cut: Truncated) -> str:
    how = "installed a snapshot that lacked" if cut.by_snapshot else "cut off"
    return f"{cut.node} {how} offsets {cut.first} to {cut.last} of epoch {cut.epoch}"


def _reach(lineage: Lineage, cut: Truncated) -> int | None:
    """Return the last offset of the truncated epoch that the followed primary held, or None if unknown."""
    ambiguous = min((lineage.reliable_below, *(first.epoch for first, _ in lineage.rivals)))
    if cut.follows is None or cut.follows not in lineage.elections or cut.follows >= ambiguous:
        return None
    return lineage.reach(cut.follows, cut.epoch)
