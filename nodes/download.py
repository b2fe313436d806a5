"""Copies files from a machine, which is not trusted.

The copies are plain files of the user who runs the harness: mode 0644 if everybody could read the original, and
0600 otherwise. Nothing is written outside the target folder. A failed copy leaves no partial file.
"""

import os
import stat
from collections.abc import Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from harness import ownership
from harness.errors import FolderError, NodeError
from harness.tasks import together
from nodes.linux.files import CHUNK_BYTES, MachineFiles

_FILES_AT_ONCE = 8
"""A node may have thousands of small files, and each one costs a round trip."""


async def download(files: MachineFiles, remote: str, local: Path, *, limit_mb: int) -> None:
    """Copy a file or a folder, without links, sockets, pipes and devices.

    Raises FolderError if `local` can't be written, and NodeError if `remote` can't be read or exceeds `limit_mb`.
    Files that were copied completely stay.
    """
    entries = iter(await files.walk(remote))
    remaining = limit_mb << 20

    async def copy(entry: Mapping[str, Any], target: Path) -> None:
        nonlocal remaining
        with ExitStack() as undo:
            undo.callback(target.unlink, missing_ok=True)
            with _create(target) as file:
                previous = None
                while chunk := await files.read(remote, entry["path"], file.tell()):
                    inode, data = chunk
                    if (remaining := remaining - len(data)) < 0:
                        raise NodeError(f"{remote} holds more than the limit of {limit_mb} MB")
                    if file.tell() and inode != previous:  # the file was replaced, so start again
                        file.truncate(file.seek(0))
                        continue
                    previous = inode
                    if file.write(data) < CHUNK_BYTES:
                        break
                else:
                    return  # a running system deletes files
                file.flush()
                os.fchmod(file.fileno(), 0o644 if entry["mode"] & stat.S_IROTH else 0o600)
                os.utime(file.fileno(), ns=(entry["modified_ns"], entry["modified_ns"]))
            undo.pop_all()

    async def work() -> None:
        for entry in entries:
            if any(part in ("", ".", "..") or "/" in part for part in entry["path"]):
                raise NodeError(f"{remote} has an entry with the unsafe name {entry['path']}")
            target = local.joinpath(*entry["path"])
            try:
                if stat.S_ISDIR(entry["mode"]):
                    ownership.claim(target).mkdir(parents=True, exist_ok=True)
                elif stat.S_ISREG(entry["mode"]):
                    await copy(entry, target)
            except OSError as error:
                raise FolderError(f"{target}: can't be written: {error.strerror or error}") from error

    await together(work() for _ in range(_FILES_AT_ONCE))


def _create(path: Path) -> BinaryIO:
    ownership.claim(path).parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    return open(path, "xb", opener=partial(os.open, mode=0o600))
