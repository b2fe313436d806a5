"""Helpers that several commands share: opening a results directory, catching signals, and reporting a result."""

import sys
import traceback
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from pathlib import Path

import click

from harness import files, plugins
from harness.api.backend import Backend
from harness.cli.display import print_result, say
from harness.errors import AckedError, PluginError
from harness.history.record import run_directory, summary
from harness.history.record.recording import Recording, check_command
from harness.history.record.result import RunResult
from harness.masking import Mask
from harness.report import summary_text
from harness.run import signals
from harness.run.interrupts import Interrupts
from harness.verdict import exit_code


def new_directory(results: Path, name: str, seed: int, *, exactly: Path | None = None) -> Path:
    """Create a directory below `results`, or at `exactly`, and record the command line in its `run.json`."""
    now = datetime.now(UTC)
    directory = (
        run_directory.create_exactly(exactly) if exactly else run_directory.create(results, name, seed, now)
    )
    files.write_json(directory / "run.json", run_directory.describe(seed, command_words(), now))
    return directory.resolve()


def command_words() -> list[str]:
    """Return the command line that repeats the current command."""
    return [*click.get_current_context().find_root().command_path.split(), *sys.argv[1:]]


def record_end(directory: Path) -> None:
    """Record in `run.json` that the command ends now."""
    if info := run_directory.info_of(directory):
        files.write_json(directory / "run.json", run_directory.ended(info, datetime.now(UTC)))


def provision(needs: Iterable[tuple[str, int]]) -> None:
    """Create the machines that a command's runs share. `needs` has a (backend, node count) pair for each run.

    The machines are removed when the command ends, even after an error. Raises an AckedError if creation fails.
    """
    for name, nodes in dict(sorted(needs)).items():
        backend = plugins.make(Backend, name)
        click.get_current_context().with_resource(backend.provision(nodes, lambda text: say(text, err=True)))


def open_run(path: Path, *, trust: bool) -> Recording:
    """Open a recorded run. Unless `trust` is true, raise UsageError if checking it would execute custom code."""
    run = Recording(run_directory.find(path))
    if not trust and (run.directory / run_directory.SCENARIO_FILE).is_file():
        run.refuse_code()
    return run


def catch_signals() -> Interrupts:
    """Treat signals as stop requests from now on, so that an interrupted command still prints its verdict."""
    interrupts = Interrupts()
    signals.set_receiver(interrupts.notice)
    return interrupts


def try_saving(save: Callable[[], object]) -> str | None:
    """Call `save` to write reports. Print and return any error instead of raising it, so the command continues."""
    try:
        save()
    except AckedError as error:
        message = f"no report: {error}"
    except Exception as error:
        click.echo(traceback.format_exc(), err=True, nl=False)
        message = f"no report was written, because of a bug in Acked: {type(error).__name__}: {error}"
    else:
        return None
    say(f"acked: {message}", err=True)
    return message


def with_traceback(error: PluginError, directory: Path) -> PluginError:
    """Save the plugin's traceback in the directory, and return an error that names the file."""
    file = directory / run_directory.ERROR_FILE
    files.write(file, Mask().text("".join(traceback.format_exception(error.__cause__))).encode())
    return PluginError(f"{error}; the traceback is in {file}")


def print_run(result: RunResult, run: Recording, *, as_json: bool) -> int:
    """Print the result of one run and return the exit code."""
    lines = list(summary_text.lines(result, short=sys.stdout.isatty()))
    unchecked = result.skipped is None and not result.checks and not (run.state and run.state.stranger)
    if unchecked and (run.directory / run_directory.HISTORY_FILE).is_file():
        lines.append(f"  not checked; {check_hint(run)}")
    lines.append(last_line(run.directory, "page"))
    print_result(summary.summarize(result, directory=run.directory), lines, as_json=as_json)
    return exit_code(result.verdict, interrupted=result.interrupted)


def last_line(directory: Path, label: str) -> str:
    """Return the last line of a command's output, which names `report.html` if it exists, or else `directory`."""
    page = directory / "report.html"
    return f"{label}: {page}" if page.is_file() else f"kept in {directory}"


def check_hint(run: Recording) -> str:
    """Return a hint that tells the user how to check a run that ended early."""
    return f"`{check_command(run.directory, run.scenario)}` checks what was recorded"
