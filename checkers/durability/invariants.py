"""Checks the invariants of the user's own SQL, which are queries that must return no rows.

Every evaluation in the history can show a violation. A pass needs a result after the last fault from the final
primary, from each node that answered the final reads, and from each other node that was asked.
"""

from collections.abc import Iterator, Sequence

import msgspec

from checkers.evidence.fault_effects import unless_corrupted
from checkers.evidence.surviving_writes import without_final_state
from checkers.evidence.text import names, with_suspects
from harness.api.checker import (
    CheckResult,
    Diagnosis,
    Finding,
    Operation,
    Outcome,
    RecordedRun,
    Uncertainty,
    decisive,
    inconclusive_finding,
    result_of,
    violation,
)
from harness.api.sql import INVARIANT, BrokenRows
from harness.text import plural


def evaluate(run: RecordedRun, checker: str) -> CheckResult:
    """Return the part of a checker's result that concerns the invariants."""
    reads = run.history.called(INVARIANT)
    if findings := list(unless_corrupted(run, _find_violations(run, reads))):
        return result_of(checker, "; ".join(finding.title for finding in findings), findings)
    if result := without_final_state(checker, run):
        return result
    final_reads = [read for read in reads if read.call_ns >= run.final_reads_ns]
    due = (run.final_primary, *run.state.reading.readable, *(read.node for read in final_reads))
    nodes = sorted(set(filter(None, due)))
    if findings := list(_find_missing_results(run, final_reads, nodes)):
        return result_of(checker, findings[0].title, findings)
    invariants = plural(len(run.workload.invariant_reads), "invariant")
    return result_of(checker, f"{invariants} returned no rows on {names(nodes)}")


def _rows(read: Operation) -> BrokenRows:
    return msgspec.convert(read.value, BrokenRows)


def _find_violations(run: RecordedRun, reads: Sequence[Operation]) -> Iterator[Finding]:
    broken: dict[str, list[Operation]] = {}
    for read in reads:
        if read.outcome is Outcome.OK and _rows(read).count:
            broken.setdefault(read.args[0], []).append(read)
    for name, evidence in broken.items():
        first = min(evidence, key=lambda read: read.node != run.final_primary)
        rows = _rows(first)
        nodes = sorted({str(read.node) for read in evidence})
        title = f"the invariant '{name}' is violated on {names(nodes)}"
        returned = f"returned {plural(rows.count, 'row')} on {first.node}, such as ({rows.examples[0]})"
        diagnosis = Diagnosis(
            clause="invariant",
            title=title,
            sentence=f"Its query {returned}.",
            lines=(decisive(first.end_ns, f"the query of '{name}' {returned}"),),
        )
        # The rows do not show when they arose, so each fault is a suspect.
        moments_ns = [injection.from_ns for injection in run.injections]
        diagnosis = with_suspects(diagnosis, run, nodes, moments_ns=moments_ns)
        yield violation(title, *rows.examples, diagnosis=diagnosis)


def _find_missing_results(
    run: RecordedRun, reads: Sequence[Operation], nodes: Sequence[str]
) -> Iterator[Finding]:
    latest = {(read.args[0], read.node): read for read in sorted(reads, key=lambda read: read.id)}
    for invariant in run.workload.invariant_reads:
        (name,) = invariant.args
        for node in nodes:
            read = latest.get((name, node))
            if read and read.outcome is Outcome.OK:
                continue
            why = (read and read.error) or "it was not evaluated"
            yield inconclusive_finding(
                f"the invariant '{name}' has no result on {node}: {why}",
                label="unfinished-invariant",
                uncertainty=Uncertainty.TIMEOUT if why == "timeout" else Uncertainty.UNEXPLAINED,
            )
