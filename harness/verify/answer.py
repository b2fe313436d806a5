"""The answer of a verification: for each mode, one sentence on which failures lose acknowledged writes."""

from collections.abc import Sequence

from harness.batch.suite import PlannedRun
from harness.record.batch_result import CellResult, CellState, LossesByMode
from harness.record.summary import RunSummary
from harness.report import summary_text
from harness.report.overview import EXPECTATIONS
from harness.text import plural
from harness.verdict import Verdict
from harness.verify.failures import NONE, of_system


def of(planned: Sequence[PlannedRun], cells: Sequence[CellResult]) -> LossesByMode | None:
    """Return the answer, or None if no failure was planned."""
    by_name = {cell.name: cell for cell in cells}
    failures = {name: each for run in planned for name, each in of_system(run.scenario.system).items()}
    runs = [run for run in planned if run.fault in failures]
    several = len({run.scenario.machines for run in runs}) > 1
    rows: dict[str, dict[str, CellResult]] = {}
    for run in runs:
        row = run.scenario.mode + f" on {run.scenario.machines} machines" * several
        rows.setdefault(row, {})[str(run.fault)] = by_name[run.cell]
    if not rows:
        return None
    named = {run.fault for run in runs}
    return LossesByMode(
        sentences=tuple(_sentence(mode, row) for mode, row in rows.items()),
        failures={name: (each.what, each.asks) for name, each in failures.items() if name in named},
    )


def _sentence(mode: str, row: dict[str, CellResult]) -> str:
    """A failure counts as harmless only if its cell held, and lost writes were looked for."""
    losing, broken, unjudged, harmless = [], [], [], []
    for name, cell in row.items():
        run = cell.example
        if run and run.lost:
            losing.append(f"{name} ({summary_text.loss(run)})")
        if cell.state is CellState.FAILING:
            if not run or not run.lost or _breaks_more(run):
                broken.append(name)
        elif not run or run.lost is None or cell.state.verdict is not Verdict.HOLDS:
            unjudged.append(name)
        elif not run.lost:
            harmless.append(name)
    if losing:
        text = f"loses acknowledged writes in {', '.join(losing)}"
    elif count := len(set(harmless) - {NONE}):
        text = f"loses no acknowledged write in {plural(count, 'failure')}"
    else:
        text = "loses no acknowledged write without a failure" if harmless else "passed no failure"
    if broken:
        text += f"; it breaks another promise in {', '.join(broken)}"
    if unjudged:
        text += f"; Acked could not judge {', '.join(unjudged)}"
    return f"{mode} {text}."


def _breaks_more(run: RunSummary) -> bool:
    """Return whether a violated run has a violation that its lost writes do not explain."""
    checkers = {check.checker for check in run.checks if check.verdict is Verdict.VIOLATED}
    return not run.forbidden and checkers != {EXPECTATIONS}
