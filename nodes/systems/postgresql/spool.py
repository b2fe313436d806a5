"""Moves the files that a PostgreSQL server archives from its machine into the `WalArchive` on Acked's host.

A machine cannot connect to Acked, so Acked fetches the files from the directory `spool`, next to the data:

1. `ARCHIVE_COMMAND` compresses the file into `spool/NAME.offered`, and waits while that file exists.
2. `collect` reads the file, and adds it to the archive. It then renames the file to `NAME.accepted`, or deletes it
   if the archive has refused it.
3. The command succeeds only if `NAME.accepted` exists. The server repeats a command that has failed.
"""

import asyncio
from typing import NoReturn

from harness.api import NodeError
from nodes.systems.postgresql.archive import WalArchive
from nodes.systems.sql.account import ServiceAccount

COMMAND_PROCESS = "file=../spool/"
"""A part of the command line of a running `ARCHIVE_COMMAND`."""

ARCHIVE_COMMAND = (
    f"{COMMAND_PROCESS}%f; gzip -1 < %p > $file.tmp && mv $file.tmp $file.offered || exit 1;"
    " while [ -e $file.offered ]; do sleep 0.1; done; rm $file.accepted"
)

_NEXT_OFFER = """
for attempt in $(seq 50); do
  for file in spool/*.offered; do
    [ -e "$file" ] && echo "$file" && exec cat "$file"
  done
  sleep 0.1
done
"""
"""A script that prints the path and the content of an offered file, or nothing if none appears for a while."""

_RETRY_S = 0.5


async def empty_spool(account: ServiceAccount) -> None:
    """Create an empty spool before the server starts. A power cut may have left incomplete files."""
    await account.run("sh", "-c", "rm -rf spool && mkdir spool")


async def collect(account: ServiceAccount, archive: WalArchive) -> NoReturn:
    """Add each file that the machine's server offers to the archive, whichever faults the machine suffers."""
    while True:
        try:
            await _collect_next(account, archive)
        except NodeError:
            await asyncio.sleep(_RETRY_S)


async def _collect_next(account: ServiceAccount, archive: WalArchive) -> None:
    output = await account.output("sh", "-c", _NEXT_OFFER)
    if not output:
        return
    first_line, _, compressed = output.partition(b"\n")
    name = first_line.decode(errors="replace").rpartition("/")[2].removesuffix(".offered")
    if archive.add(name, compressed):
        await account.run("mv", f"spool/{name}.offered", f"spool/{name}.accepted")
    else:
        await account.run("rm", f"spool/{name}.offered")
