"""The live views of a run and of a set of cells. Both read folders, because other processes make the runs."""

import math
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.api.observer import StatusSample
from harness.api.system import Role
from harness.cli.display import LiveView
from harness.nights import night_folder
from harness.record import progress, run_folder
from harness.record.progress import RunProgress
from harness.report.summary_text import milliseconds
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
        ("latency", _latency(now)),
        ("active faults", ", ".join(now.faults) or "none"),
        *((each.node, _role(each, ", ")) for each in now.nodes),
    ]
    return LiveView(
        screen=[_head(now.name, now), *(f"  {label:<13}  {text}" for label, text in rows)],
        log=["; ".join(_in_short(now.name, now))],
        state=(now.phase, now.faults, [each.role for each in now.nodes]),
    )


class CellsView:
    """The view of the runs in `folder/cells`. `head` words the first line from the number of finished runs."""

    def __init__(self, folder: Path, head: Callable[[int], str]) -> None:
        self._ended: set[Path] = set()
        self._cells, self._head = folder / "cells", head

    def __call__(self) -> LiveView:
        """Look at the folders again."""
        running = []
        for cell in sorted(set(self._cells.glob("*/")).difference(self._ended)):
            if not (cell / "run.json").is_file():
                continue
            if not run_folder.in_progress(cell):
                self._ended.add(cell)
            elif now := progress.latest(cell):
                running.append(list(_in_short(cell.name, now)))
        head = self._head(len(self._ended))
        screen = [line for first, *rest in running for line in (first, *(f"  {each}" for each in rest))]
        return LiveView(screen=[head, *screen], log=[head, *("; ".join(parts) for parts in running)])


def cells_view(folder: Path, total: int | None = None) -> CellsView:
    """Return the view of a command's cells. By default, the `total` is the number of scenario files among them."""
    info = folder / "run.json"
    began_s = info.stat().st_mtime if info.exists() else time.time()

    def head(done: int) -> str:
        cells = total or sum(1 for _ in folder.glob("cells/*.yaml"))
        spent_s = time.time() - began_s
        left = f", about {duration(spent_s / done * (cells - done))} left" if 0 < done < cells else ""
        return f"{done} of {plural(cells, 'cell')} done after {duration(spent_s)}{left}"

    return CellsView(folder, head)


def night_view(folder: Path) -> CellsView:
    """Return the view of a night's running cells."""

    def head(_: int) -> str:
        shards = [each for each in night_folder.shards_in(folder) if not each.finished]
        end_s = max((each.updated.timestamp() + each.budget_s - each.spent_s for each in shards), default=0)
        return f"night {folder.name}: at most {duration(end_s - time.time())} left"

    return CellsView(folder, head)


def duration(seconds: float) -> str:
    """Return a time such as "7 s", "3 min 20 s" or "2 h 5 min"."""
    minutes, rest = divmod(max(0, math.ceil(seconds)), 60)
    if minutes >= 60:
        return f"{minutes // 60} h {minutes % 60} min"
    return f"{minutes} min {rest} s" if minutes else f"{rest} s"


def _in_short(name: str, now: RunProgress) -> Iterator[str]:
    yield _head(name, now)
    if now.acknowledged:
        yield f"{now.rate:,.0f} operations/s, {now.acknowledged} acknowledged, latency {_latency(now)}"
        yield f"active faults: {', '.join(now.faults) or 'none'}"
    if now.nodes:
        yield ", ".join(f"{each.node} {_role(each, ' ')}" for each in now.nodes)


def _head(name: str, now: RunProgress) -> str:
    left = "" if now.left_s is None else f", {duration(now.left_s)} left"
    return f"{name}: {_PHASES.get(now.phase, now.phase)}{left}"


def _latency(now: RunProgress) -> str:
    if now.latency.p50 is None:
        return "-"
    return f"p50 {milliseconds(now.latency.p50)}, p99 {milliseconds(now.latency.p99)}"


def _role(node: StatusSample, between: str) -> str:
    if node.role is None:
        return "does not answer"
    words = ["without role" if node.role is Role.UNKNOWN else str(node.role)]
    if node.role is Role.PRIMARY and node.epoch:
        words.append(f"epoch {node.epoch}")
    if node.role is Role.REPLICA or node.lag_s:
        words.append("lag unknown" if node.lag_s is None else f"lag {node.lag_s:.1f} s")
    return between.join([*words, "degraded"] if node.degraded else words)
