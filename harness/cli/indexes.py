"""What `acked site` and `acked serve` share: the folders of results, and their indexes."""

import functools
from collections.abc import Sequence
from pathlib import Path

import click

from harness.cli import options
from harness.cli.display import say
from harness.errors import UsageError
from harness.site import reading
from harness.site.index import RunIndex

folders = click.argument("folders", metavar="[FOLDER]...", type=options.FOLDER, nargs=-1)
rebuild = click.option("--rebuild", is_flag=True, help="Discard the index, and read all runs again.")


@functools.cache
def warn(line: str) -> None:
    """Print a problem that does not end the command, once."""
    say(f"acked: {line}", err=True)


def refreshed(named: Sequence[Path], *, anew: bool) -> list[RunIndex]:
    """Return the up-to-date indexes of the named folders, or of `nights` and `runs`, which need not exist."""
    for folder in named:
        if not folder.is_dir():
            raise UsageError(f"{folder}: there is no such folder")
        if reading.is_batch(folder.resolve()):
            raise UsageError(
                f"{folder}: this is one night or run; name its parent, {folder.resolve().parent}"
            )
    roots = {root.resolve(): root for root in named or (Path("nights"), Path("runs"))}
    indexes = [RunIndex(root, warn) for root in roots.values()]
    for index in indexes:
        index.refresh(rebuild=anew)
    return indexes
