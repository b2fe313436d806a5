"""The text summary of a run, and the formats of its figures, which the terminal and the pages share."""

from collections.abc import Iterable, Iterator, Mapping

from harness.api.checker import CheckResult
from harness.api.machine import describe_deaths
from harness.record.result import Rpo, RunResult
from harness.record.summary import FirstTry, RunSummary
from harness.text import brief, plural
from harness.verdict import Verdict

NOT_LOOKED_FOR = "not looked for"
"""Replaces the number of losses when no final read covered any acknowledged write."""


def lines(result: RunResult) -> Iterator[str]:
    """Yield the lines of a run's summary, the verdict first."""
    system = f"{result.system} {result.version}".rstrip() + ", " if result.system else ""
    yield f"{result.name}: {str(result.verdict).upper()} ({system}mode {result.mode}, seed {result.seed})"
    if result.skipped:
        yield f"  skipped: {result.skipped}"
    if result.error:
        yield f"  error: {result.error}"
    if result.interrupted:
        yield f"  interrupted{': the verdict covers only the recorded part' if result.checks else ''}"
    called = result.acknowledged + result.failed + result.unknown
    # A run that failed before its first write shows only the error.
    checks = result.checks if called or result.error is None else ()
    if checks:
        yield (
            f"  {plural(result.acknowledged, 'write')} acknowledged, {result.failed} failed, "
            f"{result.unknown} unknown"
        )
        yield f"  {losses(result)}, {plural(result.failovers, 'failover')}"
        yield (
            f"  RPO {rpo(result.rpo)}; RTO {seconds(result.rto)}; write latency p50 "
            f"{milliseconds(result.latency.p50)}, p99 {milliseconds(result.latency.p99)}"
        )
    width = max((len(check.checker) for check in checks), default=0)
    for check in checks:
        yield f"  {check.checker:<{width}}  {check.outcome:<12}  {check.summary}"
    yield from (f"  warning: {warning}" for warning in result.warnings)
    yield from (f"  died: {line}" for line in describe_deaths(result.deaths))
    yield from stories(checks)


def stories(checks: Iterable[CheckResult]) -> Iterator[str]:
    """Yield the lines of the findings that keep a run from holding, the worst first."""
    findings = [finding for check in checks for finding in check.findings]
    for verdict in (Verdict.VIOLATED, Verdict.ERROR, Verdict.INCONCLUSIVE):
        for finding in findings:
            if finding.verdict is verdict:
                shorten = str if verdict is Verdict.ERROR else brief
                yield f"  {verdict}: {shorten(finding.title)}"
                yield from (f"    {shorten(line)}" for line in finding.lines)


def first_try(first: FirstTry) -> str:
    """Explain in one line why a cell ran twice."""
    host = f"The host was busy: {first.starved}" if first.starved else "Nothing shows that the host was busy"
    return f"The first try ended as {first.verdict}: {brief(first.why).rstrip('.')}. {host}."


def losses(result: RunResult | RunSummary) -> str:
    """Describe how many acknowledged writes were lost, and how many of the losses were permitted."""
    if result.lost is None:
        return f"losses {NOT_LOOKED_FOR}"
    text = f"{result.lost} lost"
    if result.looked_for < result.acknowledged:
        text += f" of {result.looked_for} that were looked for"
    if not result.lost:
        return text
    permitted, forbidden = result.permitted or 0, result.forbidden or 0
    unproved = result.lost - permitted - forbidden
    more = f", {unproved} unproved" if unproved else ""
    return f"{text} ({permitted} permitted, {forbidden} forbidden{more})"


def lost(result: RunResult | RunSummary) -> str:
    """Return only the number of lost writes, for a table."""
    if result.lost is None:
        return NOT_LOOKED_FOR
    part = result.looked_for < result.acknowledged
    return f"{result.lost} of {result.looked_for}" if part else str(result.lost)


def without_failover(modes: Mapping[str, str], *, expected: bool) -> Iterator[str]:
    """Yield a line for each mode without a failover. If one was `expected`, the mode is inconclusive."""
    for mode, why in modes.items():
        doubt = "inconclusive, because " if expected else ""
        yield f"{mode}: {doubt}no failover counted; {why}"


def rpo(value: Rpo | None) -> str:
    """Return a recovery point in words."""
    if value is None:
        return "-"
    if not value.operations:
        return "0"
    return f"{plural(value.operations, 'operation')}, {value.bytes} bytes, {value.seconds:.2f} s"


def seconds(value: float | None) -> str:
    """Return a time in seconds, or a dash."""
    return "-" if value is None else f"{value:.2f} s"


def milliseconds(value: float | None) -> str:
    """Return a time given in seconds as milliseconds, or a dash."""
    if value is None:
        return "-"
    return f"{value * 1000:.1f} ms" if value < 0.1 else f"{value * 1000:.0f} ms"
