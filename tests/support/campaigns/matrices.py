"""Run the default matrix on each unmodified system, and write the results into the manual.

Each system is one `acked verify` in its own directory below `--results`, so a second call resumes the first. To
repeat a system, delete its directory. The table keeps the rows of the systems that have no result there.

Unmodified systems have bugs, so a failed test case is a result. The exit code is 1 if a matrix is incomplete.
"""

import signal
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import click
from msgspec import Struct

from harness.api import Mode
from harness.batch.record import batch_directory
from harness.batch.record.records import Batch, JournalEntry, findings_in
from harness.record import formats
from harness.record.batch_result import BATCH_FILE, BatchResult, Omission
from harness.text import duration, plural
from harness.verdict import Verdict
from nodes.systems import releases
from nodes.systems.sources import SOURCES
from tests.support.campaigns import suite_command
from tests.support.pages.marked_parts import replace_part

_MARK = "make matrices"
_PAGE = Path(__file__).parents[3] / "docs/reference/matrix.md"
_HEADING = """\
## Results on unmodified systems

`sudo make matrices` runs `acked verify` for each system, here on two cores. Other seeds can show other
[recognized issues](known-findings.md#recognized-issues).

| System | Mode | Release | Duration | Recognized issues |
| --- | --- | --- | --- | --- |
"""


class Row(Struct, frozen=True):
    """How to test a system. If it has a mode that waits for its replicas, `mode` is one."""

    mode: Mode
    options: tuple[str, ...] = ()


ROWS: Mapping[str, Row] = {
    "etcd": Row(Mode.QUORUM),
    "galera": Row(Mode.SEMI_SYNC_MEMORY),
    "litestream": Row(Mode.ASYNC),
    "mariadb": Row(Mode.SEMI_SYNC),
    "mirror": Row(Mode.SYNC, ("--expect-no-loss",)),
    "mongodb": Row(Mode.QUORUM),
    "mysql": Row(Mode.SEMI_SYNC),
    "nats": Row(Mode.QUORUM, ("--exclude=switchover",)),  # Debian's release cannot choose a leader
    "patroni": Row(Mode.SEMI_SYNC),
    "postgresql": Row(Mode.SEMI_SYNC),
    "redis": Row(Mode.SEMI_SYNC_MEMORY),
    "sqlite": Row(Mode.ASYNC),
    "valkey": Row(Mode.SEMI_SYNC_MEMORY),
    "zookeeper": Row(Mode.QUORUM),
}


@click.command("python -m tests.support.campaigns.matrices", help=__doc__)
@click.option(
    "--system", "systems", multiple=True, type=click.Choice(list(ROWS)), help="Only this system (repeatable)."
)
@click.option(
    "--results",
    type=click.Path(file_okay=False, path_type=Path),
    default="runs/matrices",
    help="The directory in which results are saved.",
)
@click.option(
    "--page",
    type=click.Path(exists=True, dir_okay=False, writable=True, path_type=Path),
    default=_PAGE,
    help="The page that gets the table.",
)
@click.option(
    "--jobs", type=click.IntRange(1), help="Number of concurrent runs. [default: depends on the load]"
)
def command(*, systems: tuple[str, ...], results: Path, page: Path, jobs: int | None) -> int:
    incomplete = []
    for system in systems or ROWS:
        directory = results / system
        if _complete_result(directory) is None:
            _verify(system, directory, jobs)
        if result := _complete_result(directory):
            row = table_row(system, result, batch_directory.read(directory))
            page.write_text(with_row(page.read_text("utf-8"), row), "utf-8")
            click.echo(row)
        else:
            incomplete.append(system)
    if incomplete:
        click.echo(
            f"These matrices are incomplete, so their rows were not written: {', '.join(incomplete)}",
            err=True,
        )
    return int(bool(incomplete))


def table_row(system: str, result: BatchResult, batch: Batch) -> str:
    """Return the row of a complete matrix. It also counts the test cases that the issues do not explain."""
    versions = (releases.VERSION.search(run.summary.state.startup.version) for run in batch.runs)
    release = next((version[0] for version in versions if version), "-")
    if system == "mirror":  # the mirror reports the version of its application
        release = f"under SQLite {release}"
    causes = (cause for run in batch.runs for cause in findings_in(run))
    issues = sorted({f"`{cause.resembles.known_issue}`" for cause in causes if cause.resembles})
    ran = (case for case in result.test_cases if case.state.ran)
    not_passed = {case.name for case in ran if case.state.verdict is not Verdict.PASSED}
    unexplained = not_passed.intersection(run.test_case.name for run in batch.runs if not _is_explained(run))
    text = ", ".join(issues) or "None"
    if unexplained:
        text += f". {plural(len(unexplained), 'test case')} did not pass for another reason."
    cells = (f"`{system}`", f"`{ROWS[system].mode}`", release, duration(result.seconds), text)
    return f"| {' | '.join(cells)} |"


def with_row(page: str, row: str) -> str:
    """Return the text of a page in whose table `row` replaces the earlier row of its system."""
    part = page.partition(f"<!-- {_MARK} -->")[2].partition("<!-- end -->")[0]
    rows = [line for line in part.splitlines() if line.startswith("| `")]
    by_system = {line.split("`")[1]: line for line in (*rows, row)}
    table = "".join(f"{by_system[system]}\n" for system in sorted(by_system))
    return replace_part(page if part else f"{page}\n", _MARK, _HEADING + table)


def _is_explained(run: JournalEntry) -> bool:
    findings = findings_in(run)
    if not findings:
        return run.summary.verdict is Verdict.PASSED
    return all(cause.resembles for cause in findings)


def _complete_result(directory: Path) -> BatchResult | None:
    if not (directory / BATCH_FILE).exists():
        return None
    result = formats.read(directory / BATCH_FILE, BatchResult)
    was_cut_short = any(
        case.omission in (Omission.UNFINISHED, Omission.SKIPPED) for case in result.test_cases
    )
    return None if result.interrupted or result.gaps or was_cut_short else result


def _verify(system: str, directory: Path, jobs: int | None) -> None:
    source = SOURCES.get(system)
    if source and source.default and not releases.installed(system, source.default):
        _acked("system", "install", system, source.default)
    row = ROWS[system]
    options = (*row.options, f"--jobs={jobs}") if jobs else row.options
    _acked("verify", f"--system={system}", f"--mode={row.mode}", f"--resume={directory}", *options)


def _acked(*arguments: str) -> None:
    """Run a command. After an interrupt, it gets the time to remove its machines and to save its results."""
    # In its own process group, the command gets one signal for a Ctrl-C. A second one would cut that time short.
    with subprocess.Popen([sys.executable, "-m", "harness", *arguments], process_group=0) as process:
        try:
            process.wait()
        except KeyboardInterrupt:
            process.send_signal(signal.SIGINT)
            process.wait()
            raise


if __name__ == "__main__":
    suite_command.main(command)
