"""Reduce a violated run to a minimal counterexample.

Acked removes faults and operations for as long as the violation recurs in simulation. It saves the resulting
scenario and its sequence chart in the run's folder.
"""

import shlex
from pathlib import Path

import click
from msgspec.structs import asdict, replace

from harness import defaults, files, ownership
from harness.cli import options, steps
from harness.cli.display import Display, print_result
from harness.errors import HarnessError
from harness.record.causes import checker_of
from harness.report import sequence_text
from harness.scenario import scenario_file
from harness.scratch import Scratch
from harness.search.attempts import Try, attempt
from harness.search.shrink import describe_size, shrink
from harness.text import brief, plural
from harness.verdict import ExitCode, Verdict


@click.command(help=__doc__)
@click.argument("run", type=options.PATH)
@options.trust
@options.as_json
def command(*, run: Path, trust: bool, as_json: bool) -> int:
    recording = steps.open_run(run, trust=trust)
    ownership.resume(recording.folder)
    scenario = replace(recording.scenario, machines=defaults.SIMULATOR)
    original = attempt(Try(seed=scenario.seed, scenario=scenario))
    if original.verdict is Verdict.ERROR:
        raise HarnessError(f"{run} can't be repeated in simulation: {original.error}")
    shrunk = shrink(original)
    file, chart_file = recording.folder / "shrunk.yaml", recording.folder / "shrunk.txt"
    files.write(file, scenario_file.dump(shrunk.scenario).encode())
    with Scratch() as scratch:
        attempt(Try(seed=scenario.seed, scenario=shrunk.scenario), keep=scratch)
        chart = sequence_text.chart_of(scratch / f"seed-{scenario.seed}")
    files.write(chart_file, sequence_text.drawn(chart).encode())
    result = {
        "verdict": Verdict.VIOLATED,
        "checker": checker_of(shrunk.key),
        **asdict(shrunk),
        "file": str(file),
        "chart": str(chart_file),
    }
    del result["scenario"]
    lines = [
        f"violated: {shrunk.key}: {brief(shrunk.title)}",
        f"  shrunk to {describe_size(shrunk.faults, shrunk.operations)}, in {plural(shrunk.tries, 'run')}",
        *sequence_text.drawn(chart, Display(stderr=False).width).splitlines(),
        f"again: acked replay {shlex.quote(str(file))}",
    ]
    print_result(result, lines, as_json=as_json)
    return ExitCode.VIOLATED
