"""Convert a history to EDN, JSON or JSON lines."""

import time
from pathlib import Path

import click

from harness.cli import options
from harness.cli.display import print_result
from harness.errors import UsageError
from harness.history.reading.read import read
from harness.history.writing.write import export
from harness.text import plural
from harness.verdict import ExitCode

_FORMAT = click.Choice(("edn", "json", "jsonl"))


@click.command(help=__doc__)
@click.argument("history", metavar="FILE|RUN", type=options.PATH)
@click.option("--to", "target", type=_FORMAT, required=True, help="The format to write.")
@click.option("--out", type=options.FILE, help="Write to this file. [default: beside the history]")
@options.input_format
@options.jobs
@options.as_json
def command(
    *, history: Path, target: str, out: Path | None, format_name: str | None, jobs: int | None, as_json: bool
) -> int:
    source = options.history_in(history) or history / "history.jsonl"
    file = out or source.with_suffix(f".{target}")
    if file.exists() and out is None:
        raise UsageError(f"{file}: already exists; name another file with --out")
    if file.exists() and source.exists() and file.samefile(source):
        raise UsageError(f"{file}: is the history itself; name another file with --out")
    began = time.monotonic()
    reading = read(source, format_name=format_name, jobs=jobs or options.cpus())
    export(reading.history, file, target)
    result = {
        "file": str(file),
        "format": target,
        "operations": len(reading.history),
        "seconds": round(time.monotonic() - began, 3),
        "notes": reading.notes,
    }
    head = f"{file}: {plural(len(reading.history), 'operation')}, as {target}"
    print_result(result, [head, *(f"  note: {note}" for note in reading.notes)], as_json=as_json)
    return ExitCode.HOLDS
