"""Judges a run in which a fault declares no effects.

Such a fault may have done anything, so the run is judged twice: once as if the fault had no effect, and once as
if it had every effect. A violation that appears both times stands. Any other violation becomes inconclusive.
"""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from harness.api.checker import CheckResult, Finding, RecordedRun, doubt
from harness.api.episode import Effect, Episode
from harness.verdict import Verdict, merge


def why(run: RecordedRun) -> str | None:
    """Return a sentence that names the faults without declared effects, or None if there are none."""
    names = [f"{episode.fault} (episode {episode.id})" for episode in _undeclared(run)]
    return f"no effects are declared for {', '.join(names)}, which may have done anything" if names else None


def at_worst(run: RecordedRun) -> RecordedRun:
    """Give every effect to the faults that declare none. A fault without targets then affects all nodes."""
    silent = _undeclared(run)
    return replace(
        run,
        episodes=tuple(
            replace(each, effects=tuple(Effect), targets=each.targets or run.contract.nodes)
            if each in silent
            else each
            for each in run.episodes
        ),
    )


def judged(check: Callable[[RecordedRun], CheckResult], run: RecordedRun) -> CheckResult:
    """Run a check, and make each violation inconclusive that an undeclared effect may excuse."""
    result, reason = check(run), why(run)
    if reason is None or result.verdict is not Verdict.VIOLATED:
        return result
    excused = check(at_worst(run))
    blamed = {finding.title for finding in excused.findings if finding.verdict is Verdict.VIOLATED}
    findings = tuple(_doubted(finding, blamed, reason) for finding in result.findings)
    verdict = merge((Verdict.INCONCLUSIVE, *(finding.verdict for finding in findings)))
    if verdict is Verdict.VIOLATED:
        return replace(result, findings=findings)
    return replace(result, verdict=verdict, findings=findings, summary=f"{result.summary}; but {reason}")


def _doubted(finding: Finding, blamed: Collection[str], reason: str) -> Finding:
    if finding.verdict is not Verdict.VIOLATED or finding.title in blamed:
        return finding
    return doubt(finding.title, *finding.lines, reason)


def _undeclared(run: RecordedRun) -> tuple[Episode, ...]:
    return tuple(episode for episode in run.episodes if episode.effects is None and not episode.idle)
