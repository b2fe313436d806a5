"""The live views of runs. They read folders, because other processes make the runs."""

import math
from collections.abc import Iterator
from pathlib import Path

from harness.api.observer import StatusSample
from harness.api.system import Role
from harness.cli.display import LiveView
from harness.record import progress, run_folder
from harness.record.progress import RunProgress
from harness.report.summary_text import latency
from harness.text import plural

_PHASES = {
    "up": "starting the machines",
    "start": "starting the system",
    "run": "running",
    "heal": "healing the faults",
    "recover": "waiting for recovery",
    "read": "reading what survived",
    "logs": "fetching the logs",
    "judge": "judging",
    "down": "removing the machines",
}


def run_view(folder: Path) -> LiveView:
    """Return the view of the run in a folder."""
    now = progress.latest(folder)
    if now is None:
        return LiveView()
    rows = [
        ("rate", f"{now.rate:,.0f} operations/s"),
        ("acknowledged", f"{plural(now.acknowledged, 'write')}; {now.failed} failed, {now.unknown} unknown"),
        ("latency", latency(now.latency)),
        ("active faults", ", ".join(now.faults) or "none"),
        *((each.node, _role(each, ", ")) for each in now.nodes),
    ]
    return LiveView(
        screen=[_head(now.name, now), *(f"  {label:<13}  {text}" for label, text in rows)],
        log=["; ".join(_in_short(now.name, now))],
        state=(now.phase, now.faults, [each.role for each in now.nodes]),
    )


def in_short(folder: Path) -> list[str]:
    """Return a few lines on the run in a folder, or none if no run is in progress there."""
    running = (folder / "run.json").is_file() and run_folder.in_progress(folder)
    if not running or (now := progress.latest(folder)) is None:
        return []
    first, *rest = _in_short(folder.name, now)
    return [first, *(f"  {each}" for each in rest)]


def duration(seconds: float) -> str:
    """Return a time such as "7 s", "3 min 20 s" or "2 h 5 min"."""
    minutes, rest = divmod(max(0, math.ceil(seconds)), 60)
    if minutes >= 60:
        return f"{minutes // 60} h {minutes % 60} min"
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def _in_short(name: str, now: RunProgress) -> Iterator[str]:
    yield _head(name, now)
    if now.acknowledged:
        yield f"{now.rate:,.0f} operations/s, {now.acknowledged} acknowledged, latency {latency(now.latency)}"
        yield f"active faults: {', '.join(now.faults) or 'none'}"
    if now.nodes:
        yield ", ".join(f"{each.node} {_role(each, ' ')}" for each in now.nodes)


def _head(name: str, now: RunProgress) -> str:
    left = "" if now.left_s is None else f", {duration(now.left_s)} left"
    return f"{name}: {_PHASES.get(now.phase, now.phase)}{left}"


def _role(node: StatusSample, between: str) -> str:
    if node.role is None:
        return "does not answer"
    words = ["without role" if node.role is Role.UNKNOWN else str(node.role)]
    if node.role is Role.PRIMARY and node.epoch:
        words.append(f"epoch {node.epoch}")
    if node.role is Role.REPLICA or node.lag_s:
        words.append("lag unknown" if node.lag_s is None else f"lag {node.lag_s:.1f} s")
    return between.join([*words, "degraded"] if node.degraded else words)
