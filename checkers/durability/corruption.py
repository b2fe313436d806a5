"""Decides whether corrupt files are a violation.

The evidence is a server's own report in its log, or the output of the system's own tool, such as SQLite's
`integrity_check`. Corruption is a violation, except in these cases, in which it is shown as permitted:

- The files are an unfinished copy, or the node was losing its disk or its power, which makes reads fail.
- An earlier fault is one that the contract does not tolerate.
- Acked had damaged a disk from which the data may derive, or had faked its flushes.

For example, n3 fakes its flushes at 2 s, and all nodes lose power at 3 s. Corruption on n3 is permitted from 2 s
until n3 is erased. On n1, it is permitted only if n3 has been the primary since 2 s, or if n1 may have been given
a copy of the data of n3.
"""

from collections.abc import Iterator, Sequence

from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.text import at
from harness.api import checker, runbook
from harness.api.checker import (
    Diagnosis,
    Effect,
    ExplanationLine,
    Finding,
    Injection,
    RecordedRun,
    Role,
    Verdict,
    decisive,
    in_order,
    inconclusive_finding,
)
from harness.api.injection import UNRELIABLE_DISK
from harness.api.interfaces import BY_THE_END, Corruption
from harness.api.suspects import find_suspects

_LOG_ERROR_NS = 100_000_000
"""A line of a log may be this much later than its recorded time."""

_DYING_NS = 2_000_000_000
"""A server may outlive its disk by this long, while Acked cuts its power."""

_OTHER_LINES = 4
"""How many lines of evidence an explanation shows after the first one."""


def evaluate(run: RecordedRun) -> list[Finding]:
    """Return a finding for the permitted corruption of each node, and one for its other corruption."""
    groups: dict[tuple[str, bool], list[Corruption]] = {}
    for corruption in all_evidence(run):
        is_permitted = bool(_why_permitted(run, corruption))
        groups.setdefault((corruption.node, is_permitted), []).append(corruption)
    return [_finding(run, evidence) for evidence in groups.values()]


def all_evidence(run: RecordedRun) -> list[Corruption]:
    """Return the evidence in time order."""
    at_end = (
        Corruption(node=node, at_ns=BY_THE_END, by=inspection.by, lines=inspection.damage)
        for node, inspection in run.state.reading.inspections.items()
        if inspection.damage
    )
    evidence = (*run.logged_corruption, *run.state.incidents.erased_corruption, *at_end)
    return sorted(evidence, key=lambda corruption: corruption.at_ns)


def describe_first(run: RecordedRun) -> str:
    """Return a sentence about the first corruption that is not permitted, or "" if there was none."""
    for corruption in all_evidence(run):
        if not _why_permitted(run, corruption):
            return _summarize(corruption)
    return ""


def _why_permitted(run: RecordedRun, corruption: Corruption) -> str:
    """Return a sentence that says why this evidence is no violation, or "" if it is one."""
    node = corruption.node
    if corruption.in_unfinished_copy:
        return f"{node} had not finished copying the files of another node."
    earlier = [fault for fault in run.injections if fault.from_ns <= corruption.at_ns + _LOG_ERROR_NS]
    for fault in reversed(earlier):
        if fault.has_effect(*UNRELIABLE_DISK):
            for source in fault.targets:
                if _may_derive(run, corruption, fault, source):
                    derives = "" if source == node else f", from which the data of {node} may derive"
                    return f"Acked had injected {fault.fault} at {at(fault.from_ns)} on {source}{derives}."
        if _was_losing_disk(corruption, fault):
            return f"The server may have failed to read its disk during {fault.fault}."
    if untolerated := _untolerated(run, node, earlier):
        fault = untolerated[-1]
        return (
            f"The system need not keep its files intact after {fault.fault}, injected at {at(fault.from_ns)}."
        )
    return ""


def _untolerated(run: RecordedRun, node: str, faults: Sequence[Injection]) -> list[Injection]:
    storage = run.contract.storage
    untolerated = storage.untolerated(faults)
    if not storage.intact_after_disk_errors:
        untolerated += (
            fault for fault in faults if fault.has_effect(Effect.DISK_FAILED) and node in fault.targets
        )
    return untolerated


def _was_losing_disk(corruption: Corruption, fault: Injection) -> bool:
    if corruption.by or corruption.node not in fault.targets or fault.injected_ns is None:
        return False
    is_during = fault.injected_ns - _DYING_NS <= corruption.at_ns < (fault.healing_ns or FOREVER)
    return is_during and fault.has_effect(Effect.MEMORY_LOST, Effect.DISK_LOST)


def _may_derive(run: RecordedRun, corruption: Corruption, fault: Injection, source: str) -> bool:
    """Return whether the corrupt data may come from the disk of `source`, which `fault` had made unreliable."""
    erasures_ns = runbook.erasures(run.injections, source)
    erased_ns = min((at_ns for at_ns in erasures_ns if at_ns >= (fault.until_ns or FOREVER)), default=FOREVER)
    until_ns = min(erased_ns, corruption.at_ns)
    is_undated_line = not corruption.by and corruption.at_ns == BY_THE_END
    if source == corruption.node and (is_undated_line or corruption.at_ns <= erased_ns):
        return True
    primaries = _primaries(run, fault.from_ns, until_ns)
    if not primaries or source in primaries:
        return True
    # A replica can be the donor for an erased node and, if the quorum shrinks, for any member that has left.
    if run.contract.copies.quorum_shrinks:
        return True
    others = (node for node in run.contract.nodes if node != source)
    refilled_ns = (at_ns for node in others for at_ns in runbook.erasures(run.injections, node))
    return any(at_ns <= until_ns for at_ns in refilled_ns)


def _primaries(run: RecordedRun, from_ns: int, until_ns: int) -> set[str]:
    """Return the nodes that were sampled as the primary in a period, and the last one before it."""
    samples = [sample for sample in run.statuses if sample.role is Role.PRIMARY and sample.at_ns <= until_ns]
    before = [sample.node for sample in samples if sample.at_ns < from_ns]
    return {*before[-1:], *(sample.node for sample in samples if sample.at_ns >= from_ns)}


def _finding(run: RecordedRun, evidence: Sequence[Corruption]) -> Finding:
    """Return one finding for the evidence of a node, of which either all or none is permitted."""
    first = evidence[0]
    node = first.node
    title = _describe(first)
    lines = tuple(dict.fromkeys(line for corruption in evidence for line in corruption.lines))
    if reason := _why_permitted(run, first):
        diagnosis = Diagnosis(clause="permitted-corruption", title=title, sentence=reason)
        return Finding(verdict=Verdict.PASSED, title=title, lines=(reason, *lines), diagnosis=diagnosis)
    if undeclared := checker.describe_undeclared(run):
        return inconclusive_finding(title, undeclared, *lines, label="damaged-files")
    evident_ns = run.final_reads_ns if first.at_ns == BY_THE_END else first.at_ns
    harmful = (fault for fault in run.injections if fault.effects)
    suspects = find_suspects(harmful, [node], [evident_ns], evident_ns)
    sentence = (
        f"No fault had damaged a disk from which the data of {node} may derive, or had faked its flushes."
    )
    diagnosis = Diagnosis(
        clause="",
        title=title,
        sentence=suspects.explain(sentence),
        lines=in_order(_explain(run, evidence)),
        injections=tuple(fault.id for fault in suspects.likeliest),
        wrong_data=True,
        possible_causes=_crashes_with(run, evidence),
    )
    return Finding(verdict=Verdict.FAILED, title=title, lines=lines, diagnosis=diagnosis)


def _summarize(corruption: Corruption) -> str:
    if corruption.by:
        return f"{corruption.by} found corruption on {corruption.node}"
    return f"{corruption.node} reported corruption"


def _describe(corruption: Corruption) -> str:
    return f"{_summarize(corruption)}: {corruption.lines[0]}"


def _explain(run: RecordedRun, evidence: Sequence[Corruption]) -> Iterator[ExplanationLine]:
    """Yield the first evidence, what the checks found, and the other corrupt nodes, which share the cause."""
    first = evidence[0]
    place = f" ({first.place})" if first.place else ""
    yield decisive(None if first.at_ns == BY_THE_END else first.at_ns, f"{_describe(first)}{place}")
    # These lines have no time, so that a known issue is recognized only if it precedes the first evidence.
    problems = [f"{check.by}: {line}" for check in evidence if check.by for line in check.lines]
    if first.by:
        del problems[0]
    for problem in problems[:_OTHER_LINES]:
        yield ExplanationLine(None, problem)
    others = {other.node: other for other in reversed(all_evidence(run)) if not _why_permitted(run, other)}
    for node in sorted(others.keys() - {first.node}):
        yield ExplanationLine(None, _describe(others[node]))


def _crashes_with(run: RecordedRun, evidence: Sequence[Corruption]) -> tuple[str, ...]:
    """If the server exited with its report, return the findings of the check `servers` that already quote it."""
    for server_exit in run.state.incidents.unexpected_exits:
        message = " ".join(server_exit.last_line.split())
        for report in evidence:
            # Either text may have been shortened, or had its spaces collapsed.
            reported = " ".join(report.lines[0].split())
            is_same = message in reported or reported in message
            if message and is_same and server_exit.node == report.node:
                return "servers/failed-recovery", "servers/crash"
    return ()
