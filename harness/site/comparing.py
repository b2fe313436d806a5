"""The facts by which two runs are compared.

The page of the comparison may make no request, so it carries the facts of all runs. The facts are compressed
batch by batch, and the browser unpacks only the two batches that it shows.
"""

import zlib
from collections.abc import Mapping
from datetime import UTC

import msgspec

from harness.masking import Mask
from harness.nights.records import NightRun
from harness.report import summary_text
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from harness.text import brief, escaped
from harness.verdict import Verdict

Facts = Mapping[str, str]

_SCENARIO_FIELDS = ("nodes", "settings", "workload", "clients", "rate", "time_limit_s")


def facts(run: NightRun, harness: str, scenario: Scenario | None) -> Facts:
    """Return the rows of a run's column as text. A pruned run has no `scenario`."""
    summary = run.summary
    causes = [cause for cause in summary.causes if cause.verdict is summary.verdict]
    simulated = (
        assembly.is_simulator(summary.machines) and run.seconds == summary.seconds
    )  # only nights time their runs
    rows = {
        "Cell": run.cell,
        "Seed": str(summary.seed),
        "Started": run.started.astimezone(UTC).isoformat(" ")[:16],
        "Verdict": summary.outcome,
        "Headline": brief(summary.headline),
        "Cause": brief(causes[0].sentence) if causes else "",
        "System": f"{summary.system} {summary.version}".strip(),
        "Commit": run.commit,
        "Acked": harness,
        "Mode": summary.mode,
        "Machines": summary.machines,
        "Writes": f"{summary.acknowledged} acknowledged, {summary.failed} failed, {summary.unknown} unknown",
        "Losses": summary_text.losses(summary),
        "Failovers": str(summary.failovers),
        "RPO": summary_text.rpo(summary.rpo),
        "RTO": summary_text.seconds(summary.rto),
        "Latency p50": summary_text.milliseconds(summary.latency.p50),
        "Latency p99": summary_text.milliseconds(summary.latency.p99),
        "Duration": summary_text.seconds(run.seconds) + (" of simulated time" if simulated else ""),
    }
    for check in summary.checks:
        reason = "" if check.verdict in (None, Verdict.HOLDS) else f": {brief(check.summary)}"
        rows[f"Check: {escaped(check.checker)}"] = check.outcome + reason
    if scenario:
        scenario = Mask(scenario).record(scenario)
        rows |= {f"Scenario: {name}": _plain(getattr(scenario, name)) for name in _SCENARIO_FIELDS}
        rows["Scenario: faults"] = "; ".join(
            f"{step.fault}{f' of {step.target}' if step.target else ''} at {step.at_s:g} s"
            + (f" for {step.for_s:g} s" if step.for_s else "")
            + (f" ({_plain(step.options)})" if step.options else "")
            for step in scenario.faults
        )
    return {name: text if text.isprintable() else escaped(text) for name, text in rows.items()}


def _plain(value: object) -> str:
    if isinstance(value, Mapping):
        return ", ".join(f"{name}: {each}" for name, each in value.items())
    return str(value)


def packed(runs: Mapping[str, Facts]) -> bytes:
    """Compress the facts of a batch's runs, which are given by id."""
    return zlib.compress(msgspec.json.encode(runs))


def unpacked(data: bytes) -> Mapping[str, Facts]:
    """Reverse `packed`."""
    return msgspec.json.decode(zlib.decompress(data), type=dict[str, Facts])
