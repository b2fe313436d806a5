"""Run a scenario or a recorded run again.

In simulation the run repeats exactly: Acked runs it twice and compares the recorded bytes. On real machines the
timing varies, so use --times to see how often a violation recurs.
"""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import click
from msgspec import Struct
from msgspec.structs import replace

from harness.cli import options, steps
from harness.cli.cells import CellProgress
from harness.cli.display import Display, print_result
from harness.errors import UsageError
from harness.record.recording import Recording
from harness.report import html, sequence_text
from harness.scenario import assembly, scenario_file
from harness.scenario.scenario import SIMULATED, Scenario
from harness.search import attempts
from harness.text import brief, plural
from harness.verdict import Verdict, exit_code, merge
from harness.verify import verification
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
@click.option("--machines", default=SIMULATED, metavar="KIND", help="Kind of machines.")
@click.option("--times", type=options.COUNT, help="Number of runs on real machines. [default: 1]")
@options.trust
@options.results
@options.as_json
def command(
    *, path: Path, machines: str, times: int | None, trust: bool, results: Path, as_json: bool
) -> int:
    scenario = steps.open_run(path, trust=trust).scenario if path.is_dir() else scenario_file.load(path)
    scenario = replace(scenario, machines=machines)
    if machines != SIMULATED:
        # A server parameter can be a command, such as PostgreSQL's archive_command.
        if path.is_dir() and scenario.system != "reference" and not trust:
            raise UsageError(f"{path}: a server's settings can run commands, so this replay needs --trust")
        assembly.refuse_folder(assembly.machine_kind(scenario), results)
    elif times is not None:
        raise UsageError("--times: a simulated run always repeats exactly; choose other --machines")
    folder = steps.new_folder(results, f"replay-{scenario.name}", scenario.seed)
    if machines == SIMULATED:
        result = _simulate(scenario, folder)
    else:
        with Display(stderr=as_json) as display:
            result = _repeat(scenario, times or 1, folder, CellProgress(display))
    print_result(result, _lines(result), as_json=as_json)
    return exit_code(result.verdict, interrupted=result.interrupted)


def _simulate(scenario: Scenario, folder: Path) -> _Replay:
    request = attempts.Try(seed=scenario.seed, scenario=scenario)
    first, second = attempts.attempt(request, keep=folder), attempts.attempt(request)
    if first.violations:
        steps.try_saving("page", lambda: html.write_run(Recording(folder / f"seed-{scenario.seed}")))
    same = first.digest == second.digest
    return _Replay(
        verdict=first.verdict if same else merge((first.verdict, Verdict.ERROR)),
        name=scenario.name,
        seed=scenario.seed,
        machines=SIMULATED,
        times=2,
        violated=bool(first.violations) + bool(second.violations),
        violations=first.violations,
        same=same,
        digest=first.digest,
        error=first.error if same else "two runs of the same scenario and seed gave different bytes",
        folder=str(folder),
    )


def _repeat(scenario: Scenario, times: int, folder: Path, progress: CellProgress) -> _Replay:
    cells = [Cell(name=f"{number:03}", fault=None, scenario=scenario) for number in range(1, times + 1)]
    done, interrupted = asyncio.run(
        verification.run_cells(cells, folder, jobs=1, watcher=progress, interrupts=steps.catch_signals())
    )
    violated = [each.result for each in done if each.result.verdict is Verdict.VIOLATED]
    return _Replay(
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


def _lines(result: _Replay) -> Iterator[str]:
    yield f"{result.name}: {result.verdict.upper()} (seed {result.seed}, machines {result.machines})"
    yield from (f"  violated: {key}: {brief(title)}" for key, title in result.violations)
    if result.error:
        yield f"  error: {result.error}"
    if result.same:
        yield f"  ran twice, with the same bytes: {result.digest}"
    run = Path(result.folder) / f"seed-{result.seed}"
    if result.machines != SIMULATED:
        yield f"  reproduced in {result.violated} of {plural(result.times, 'run')}"
    elif result.violations:
        yield from (f"  {line}" for line in sequence_text.chart(run).splitlines())
    if result.interrupted:
        yield "  interrupted: the results are incomplete"
    if (page := run / html.REPORT_FILE).is_file():
        yield f"  page: {page}"
    yield f"  kept in {result.folder}"
