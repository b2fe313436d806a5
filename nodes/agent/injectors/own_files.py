"""Writes Acked's own files on a disk: a filler file that makes the disk full, and files that test the disk."""

import errno
import os
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from harness.errors import HarnessError
from nodes.agent.linux import kernel
from nodes.agent.linux.disk import FILLER

_PROBE = ".acked-probe"


def fill(directory: Path, free_bytes: int | None) -> None:
    """Resize the filler file so that only `free_bytes` stay free. If `free_bytes` is None, remove the file.

    The file's blocks are allocated but never written, so this is quick and takes no room on the host.
    """
    filler = directory / FILLER
    filler.unlink(missing_ok=True)
    if free_bytes is None:
        return
    with filler.open("wb") as file:
        space = os.fstatvfs(file.fileno())
        size = space.f_bavail * space.f_frsize - free_bytes
        # The file's metadata needs an unknown amount of extra space, so reduce the size until the file fits.
        while size > 0:
            try:
                os.posix_fallocate(file.fileno(), 0, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise HarnessError(f"{filler}: {error.strerror}") from error
                size -= space.f_frsize
            else:
                return


def probe(directory: Path) -> dict[str, Any]:
    """Write, flush and remove a small file. Return any error, whether the disk is full, and the flush time.

    If the disk is too full for a new file, the start of the filler file is overwritten and flushed instead.
    """
    error, took_ns = _write(directory / _PROBE, "wb")
    with suppress(OSError):
        (directory / _PROBE).unlink()
    full = error == errno.ENOSPC
    if full and (directory / FILLER).exists():
        error, took_ns = _write(directory / FILLER, "r+b")
    return {"error": os.strerror(error) if error else "", "full": full, "took_ns": took_ns}


class TrialFlush(threading.Thread):
    """Flushes a temporary file in `directory`, to test whether flushes are stalled.

    Each test has its own thread, because stalled flushes could exhaust a thread pool.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(name="trial flush", daemon=True)
        self._directory = directory
        self.passed = False

    def run(self) -> None:
        """Flush the file, and set `passed` if the flush succeeds."""
        with suppress(OSError), kernel.opened(self._directory, os.O_TMPFILE | os.O_WRONLY) as fd:
            os.fsync(fd)
            self.passed = True


def _write(path: Path, mode: str) -> tuple[int, int]:
    """Write and flush the first block of a file. Return the errno or 0, and the duration of the flush in ns."""
    begun_ns = time.monotonic_ns()
    try:
        with path.open(mode, buffering=0) as file:
            file.write(b"\0" * 4096)
            begun_ns = time.monotonic_ns()
            os.fsync(file.fileno())
    except OSError as error:
        return error.errno or errno.EIO, time.monotonic_ns() - begun_ns
    return 0, time.monotonic_ns() - begun_ns
