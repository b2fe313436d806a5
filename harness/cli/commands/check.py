"""Check a recorded run again."""

from pathlib import Path

import click

from harness.api.checker import Limits
from harness.cli import options, steps
from harness.errors import UsageError
from harness.judge import log_patterns, runs
from harness.record.batch_result import BATCH_FILE


@click.command(help=__doc__)
@click.argument("path", metavar="RUN", type=options.PATH)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=options.SECONDS,
    default=Limits().time_limit_s,
    metavar="S",
    help="Give up a search after S seconds.",
)
@click.option("--memory-limit", "memory_limit_mb", type=options.COUNT, metavar="MB", help="Give up above MB.")
@click.option(
    "--log-pattern", multiple=True, metavar="REGEX", help="No log line may match this (repeatable)."
)
@options.trust
@options.exit_codes
@options.as_json
def command(
    *,
    path: Path,
    time_limit_s: float,
    memory_limit_mb: int | None,
    log_pattern: tuple[str, ...],
    trust: bool,
    as_json: bool,
) -> int:
    patterns = log_patterns.compiled(log_pattern)
    if (path / BATCH_FILE).is_file():
        raise UsageError(f"{path}: a batch, not a run; its runs are in {path.resolve() / 'cells'}")
    run = steps.open_run(path, trust=trust)
    result = runs.analyse(run, limits=Limits(time_limit_s=time_limit_s, memory_limit_mb=memory_limit_mb))
    if patterns:
        check = log_patterns.search(log_patterns.logs_of_run(run.folder), patterns, run.mask)
        result = runs.with_checks(result, [check])
    return steps.print_run(result, run, as_json=as_json)
