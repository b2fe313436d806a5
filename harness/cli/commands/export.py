"""Write the history of a run in Jepsen's format, for Elle or Knossos."""

import os
from pathlib import Path

import click

from harness.cli import common, options
from harness.cli.display import print_result
from harness.errors import DamagedError, UsageError
from harness.files import safe_io
from harness.history.export import FORMATS, export
from harness.history.reader import RecordedOperations
from harness.record import run_directory
from harness.text import plural
from harness.verdict import ExitCode


@click.command(help=__doc__)
@click.argument("path", metavar="RUN", type=options.PATH)
@click.option("--to", "target", type=click.Choice(tuple(FORMATS)), default="edn", help="The format to write.")
@click.option("--out", type=options.FILE, help="Write to this file. [default: beside the history]")
@options.trust
@options.as_json
def command(*, path: Path, target: str, out: Path | None, trust: bool, as_json: bool) -> int:
    run = common.open_run(path, trust=trust)
    source = run.directory / run_directory.HISTORY_FILE
    file = out or source.with_suffix(f".{target}")
    if not run.has_history:
        raise UsageError(f"{path}: there is no {source.name}; name a single run, such as one in test_cases/")
    if file.exists() and file.samefile(source):
        raise UsageError(f"{file}: is the history itself; name another file with --out")
    if file.exists() and run.directory in file.resolve().parents:
        raise UsageError(f"{file}: already exists; name another file with --out")
    operations = RecordedOperations(source)
    is_new = not os.path.lexists(file)
    try:
        count = export(operations, file, target, safe_io.open_named_output if out else safe_io.create)
    except DamagedError:
        if is_new:  # another tool would take the beginning for the whole history
            safe_io.remove(safe_io.resolve(file))
        raise
    notes = ["the last line of the history is incomplete and was left out"] if operations.truncated else []
    result = {"file": str(file), "format": target, "operations": count, "notes": notes}
    head = f"{file}: {plural(count, 'operation')}, as {target}"
    print_result(result, [head, *(f"  note: {note}" for note in notes)], as_json=as_json)
    return ExitCode.PASSED
