"""Converts an `IsolationResult` into a `CheckResult`."""

from collections.abc import Mapping
from typing import Any

import msgspec

from checkers.transactions.check import AnomalyReport, IsolationResult
from checkers.transactions.models import ruled_out
from harness.api import CheckResult, Diagnosis, Finding, StoryStep, Verdict, doubt, violation
from harness.api.diagnosis import in_order
from harness.text import plural

STEPS = 7
"""The short story of a cycle has at most this many transactions."""


def summary(result: IsolationResult) -> str:
    """Summarize the result in one line."""
    anomalies = ", ".join(f"{each.anomaly} ({each.count:,})" for each in result.found) or "no anomaly"
    impossible = f"; not {' nor '.join(result.violated)}" if result.violated else ""
    stronger = f"; may be {' and '.join(result.may_hold)}"
    # An incomplete search may have missed anomalies that rule out more models.
    possible = stronger if result.violated and result.may_hold and not result.reason else ""
    return f"{plural(result.transactions, 'transaction')}: {anomalies}{impossible}{possible}"


def check_result(checker: str, result: IsolationResult, figures: Mapping[str, Any]) -> CheckResult:
    """Return a result with one finding for each anomaly. Those that the model forbids come first."""
    findings = [_finding(result, found) for found in result.found]
    findings.sort(key=lambda finding: finding.verdict is Verdict.HOLDS)
    anomalies = {str(each.anomaly): each.count for each in result.found}
    cycles = [(found.anomaly, story) for found in result.found for story in found.stories if story.is_cycle]
    drawn = cycles and result.verdict is Verdict.VIOLATED
    return CheckResult(
        checker=checker,
        verdict=result.verdict,
        summary=summary(result),
        findings=(*findings, doubt(result.reason)) if result.reason else tuple(findings),
        figures={"transactions": result.transactions, "anomalies": anomalies, **figures},
        anomalies=result.anomalies,
        pictures={"cycle": msgspec.to_builtins(cycles)} if drawn else {},
    )


def _finding(result: IsolationResult, found: AnomalyReport) -> Finding:
    title = f"{found.anomaly}: {plural(found.count, 'case')}"
    lines = tuple(line for story in found.stories[:2] for line in (story.title, *story.lines))
    if result.consistency in ruled_out([found.anomaly]):
        return violation(title, *lines, diagnosis=_diagnosis(result, found))
    return Finding(verdict=Verdict.HOLDS, title=f"{title}, which {result.consistency} allows", lines=lines)


def _diagnosis(result: IsolationResult, found: AnomalyReport) -> Diagnosis:
    """Diagnose an anomaly. It follows from a graver anomaly if all its stories share a transaction with that."""
    story, cases = found.stories[0], f"{plural(found.count, 'case')} of {found.anomaly}"
    sentence, last = story.title, max(story.steps, key=lambda step: step.call_ns)
    if story.is_cycle:
        last = story.steps[-1]
        names = ", ".join(f"T{step.id}" for step in story.steps[:STEPS]) + ", …" * (len(story.steps) > STEPS)
        sentence = f"The transactions {names} have no serial order: they depend on each other in a cycle"
    steps = [
        StoryStep(
            step.call_ns,
            f"T{step.id} ({step.outcome}): {', '.join(step.micro)}"
            + f"; it comes before T{after.id}: {step.why}" * bool(step.why),
            decisive=step is last,
        )
        for step, after in zip(story.steps, (*story.steps[1:], story.steps[0]), strict=True)
    ]
    graver = [each.anomaly for each in result.found[: result.found.index(found)]]
    ids = [[step.id for step in each.steps] for each in found.stories]
    return Diagnosis(
        clause=str(found.anomaly),
        title=f"the transactions are not {result.consistency}: {cases}",
        sentence=f"{sentence}.",
        steps=in_order(steps[-STEPS:]),
        operations=[id_ for each in ids for id_ in each],
        follows=(
            *(f"{result.workload}/{each}" for each in graver if result.consistency in ruled_out([each])),
            "long-fork",
        ),
        through=ids,
        consequence=(
            found.count,
            "isolation anomaly follows from that",
            "isolation anomalies follow from that",
        ),
    )
