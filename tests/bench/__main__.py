"""Time what users call, at a usual size and at ten times that size, and print the results as a Markdown table.

By default, the working tree is measured. With COMMIT, each benchmark also runs on that commit, directly before the
working tree, and the table has the ratios. Each figure is one measurement, so use an idle host.

The memory is the peak of the largest process. The exit code is 1 if a benchmark grows more than 15 times.
"""

import compileall
import re
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from tests.bench.benchmarks import BENCHMARKS, Benchmark
from tests.bench.workspace import Cost, Workspace, WrongExitCode
from tests.support.compare.commits import check_out

MOST_GROWTH = 15

Costs = Sequence[Cost]
"""The cost of a benchmark at each of its sizes. It is empty if the benchmark failed on an older commit."""


@click.command(help=__doc__)
@click.argument("commit", required=False)
@click.option("--only", default="", metavar="REGEX", help="Run only the benchmarks with such a name.")
@click.option("--seed", default=1, show_default=True, help="The seed from which the inputs are generated.")
def main(*, commit: str | None, only: str, seed: int) -> None:
    benchmarks = [benchmark for benchmark in BENCHMARKS if re.search(only, benchmark.name)]
    if not benchmarks:
        raise click.UsageError(f"--only {only} selects no benchmark")
    commits = [check_out(revision) for revision in dict.fromkeys((commit, None))]
    for installed in commits:
        compileall.compile_dir(installed.source, quiet=1)
    headings = ["Benchmark", "Size", "Time", "Memory", "Growth at ten times the size"]
    if commit:
        headings.append(f"Time and memory relative to {commit}")
    print(_line(headings))
    print(_line(["---"] * len(headings)))
    grows_too_fast = False
    with tempfile.TemporaryDirectory() as scratch:
        spaces = [Workspace(each, Path(scratch, str(index)), seed) for index, each in enumerate(commits)]
        for benchmark in benchmarks:
            *earlier, costs = (_measure(benchmark, space, is_current=space is spaces[-1]) for space in spaces)
            print(_line([*cells(benchmark, costs), *(ratios(costs, other) for other in earlier)]), flush=True)
            grows_too_fast = grows_too_fast or max(costs[-1].over(costs[0])) > MOST_GROWTH
    sys.exit(int(grows_too_fast))


def cells(benchmark: Benchmark, costs: Costs) -> Iterator[str]:
    """Yield the name, the usual size, its time and memory, and how both grow."""
    yield f"`{benchmark.name}`"
    yield f"{benchmark.size:,} {benchmark.unit}" if benchmark.size else ""
    yield f"{costs[0].seconds:.1f} s"
    yield f"{costs[0].megabytes:.0f} MB"
    yield "{:.1f}x, {:.1f}x".format(*costs[1].over(costs[0])) if benchmark.size else ""


def ratios(costs: Costs, other: Costs) -> str:
    """Compare two commits at the largest size."""
    return "{:.2f}, {:.2f}".format(*costs[-1].over(other[-1])) if other else "failed there"


def _measure(benchmark: Benchmark, space: Workspace, *, is_current: bool) -> Costs:
    try:
        return [
            benchmark.measure(space, size) for size in dict.fromkeys((benchmark.size, 10 * benchmark.size))
        ]
    except WrongExitCode:
        if is_current:
            raise
        return ()


def _line(texts: Sequence[str]) -> str:
    return f"| {' | '.join(texts)} |"


if __name__ == "__main__":
    main()
