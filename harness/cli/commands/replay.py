"""Run a scenario or a recorded run again.

In simulation the run repeats exactly: Acked runs it twice and compares the recorded bytes. On real machines the
timing varies, so use --times to see how often a violation recurs.
"""

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path

import click
from msgspec import Struct
from msgspec.structs import replace

from harness import defaults
from harness.cli import live, options, steps
from harness.cli.cells import CellProgress
from harness.cli.display import Display, print_result
from harness.errors import UsageError
from harness.history import json_lines
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.record.run_folder import RESULTS_FILE
from harness.report import html, sequence_text, summary_text
from harness.scenario import assembly, scenario_file
from harness.scenario.scenario import Scenario
from harness.search import attempts
from harness.text import plural
from harness.verdict import Verdict, exit_code, merge
from harness.verify import verification
from harness.verify.host_checks import require_host
from harness.verify.matrix import Cell


class _Replay(Struct, frozen=True, kw_only=True):
    """The JSON result: `violated` out of `times` runs had a violation.

    `violations` holds the keys and titles of causes in the first violated run. `same` says whether the two
    simulated runs recorded the same bytes, and `digest` is the hash of those bytes. Both are None on real
    machines.
    """

    verdict: Verdict
    name: str
    seed: int
    machines: str
    times: int
    violated: int
    violations: tuple[tuple[str, str], ...]
    same: bool | None = None
    digest: str | None = None
    error: str | None
    interrupted: bool = False
    folder: str


@click.command(help=__doc__)
@click.argument("path", metavar="FILE|RUN", type=options.PATH)
@click.option("--machines", default=defaults.SIMULATOR, metavar="KIND", help="Kind of machines.")
@click.option("--times", type=options.COUNT, help="Number of runs on real machines. [default: 1]")
@options.trust
@options.results
@options.as_json
def command(
    *, path: Path, machines: str, times: int | None, trust: bool, results: Path, as_json: bool
) -> int:
    scenario = steps.open_run(path, trust=trust).scenario if path.is_dir() else scenario_file.load(path)
    scenario = replace(scenario, machines=machines)
    simulated = assembly.is_simulator(machines)
    if not simulated:
        if path.is_dir() and assembly.has_unsafe_settings(scenario) and not trust:
            raise UsageError(f"{path}: a server's settings can run commands, so this replay needs --trust")
        assembly.machine_kind(scenario)
        require_host([machines], results)
        steps.provision([(machines, scenario.nodes)])
    elif times is not None:
        raise UsageError("--times: a simulated run always repeats exactly; choose other --machines")
    folder = steps.new_folder(results, f"replay-{scenario.name}", scenario.seed)
    with Display(stderr=as_json) as display:
        if simulated:
            display.status("running twice")
            result, run = _simulate(scenario, folder)
        else:
            display.follow(live.cells_view(folder))
            result, run = _repeat(scenario, times or 1, folder, CellProgress(display))
    steps.record_end(folder)
    print_result(result, _lines(result, run, display.width), as_json=as_json)
    return exit_code(result.verdict, interrupted=result.interrupted)


def _simulate(scenario: Scenario, folder: Path) -> tuple[_Replay, Path]:
    request = attempts.Try(seed=scenario.seed, scenario=scenario)
    first, second = attempts.attempt(request, keep=folder, always=True), attempts.attempt(request)
    run = folder / f"seed-{scenario.seed}"
    if (run / RESULTS_FILE).is_file():
        steps.try_saving("page", lambda: html.write_run(Recording(run)))
    same = first.digest == second.digest
    replay = _Replay(
        verdict=first.verdict if same else merge((first.verdict, Verdict.ERROR)),
        name=scenario.name,
        seed=scenario.seed,
        machines=scenario.machines,
        times=2,
        violated=bool(first.violations) + bool(second.violations),
        violations=first.violations,
        same=same,
        digest=first.digest,
        error=first.error if same else "two runs of the same scenario and seed gave different bytes",
        folder=str(folder),
    )
    return replay, run


def _repeat(scenario: Scenario, times: int, folder: Path, progress: CellProgress) -> tuple[_Replay, Path]:
    cells = [Cell(name=f"{number:03}", fault=None, scenario=scenario) for number in range(1, times + 1)]
    done, interrupted = asyncio.run(
        verification.run_cells(cells, folder, jobs=1, watcher=progress, interrupts=steps.catch_signals())
    )
    violated = [each.result for each in done if each.result.verdict is Verdict.VIOLATED]
    replay = _Replay(
        verdict=merge(each.result.verdict for each in done),
        name=scenario.name,
        seed=scenario.seed,
        machines=scenario.machines,
        times=len(done),
        violated=len(violated),
        violations=attempts.violations(violated[0]) if violated else (),
        error=next((each.result.error for each in done if each.result.error), None),
        interrupted=interrupted,
        folder=str(folder),
    )
    return replay, next((each.folder for each in done if each.result.verdict is replay.verdict), folder)


def _lines(replay: _Replay, run: Path, width: int) -> Iterator[str]:
    """Yield the chart of a simulated violation, and then the summary of the `run` that shows the verdict."""
    file = run / RESULTS_FILE
    result = json_lines.read_record(file, RunResult) if file.is_file() else None
    if result is None or result.verdict is not replay.verdict:
        yield f"{replay.verdict.upper()}: {replay.error or 'no run was judged'}"
    else:
        if replay.same is not None and replay.violations:
            yield from sequence_text.rows(sequence_text.chart_of(run), width)
            yield ""
        yield from summary_text.lines(result, short=sys.stdout.isatty())
        if replay.error not in (None, result.error):
            yield f"  error: {replay.error}"
    if replay.same:
        yield f"  ran twice, with the same bytes: {replay.digest}"
    if replay.same is None:
        yield f"  reproduced in {replay.violated} of {plural(replay.times, 'run')}"
    if replay.interrupted:
        yield "  interrupted: the results are incomplete"
    yield steps.last_line(run if result else Path(replay.folder))
