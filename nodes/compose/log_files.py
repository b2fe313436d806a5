"""Reads the log of a database that writes it to files in its container, as with PostgreSQL's `logging_collector`.

`LogFiles.find` looks for a file in which the server has announced that it is ready. From then on, `read` collects
the new lines of that file and of its *successors*, whose names differ from it only in a number or a date. It
also repeats the search, because a server may name its log after the host name, which changes with the container.

A line must be attributed to the node that wrote it, because a fault may permit a crash on one node only:

- A copy of a data directory may contain the source's log, and a power cut may shorten a file. Such a file is read
  from its beginning, and the leading lines that were already read on any node are skipped.
- In a volume that several containers share, a file counts only once a process of this container has it open.

No file stays open, because that would keep its disk from being unmounted. Call the methods in a thread.
"""

import os
import re
import stat
import threading
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from nodes.agent.linux import procfs

ORDERLY_SHUTDOWN = re.compile(r"database system is shut down|Shutdown complete|is now ready to exit")
"""Matches the last line of a database that was asked to stop."""

_READY = re.compile(
    r"database system is ready to accept|[Rr]eady for connections|Ready to accept connections"
)
_STOPPED = re.compile(f"{ORDERLY_SHUTDOWN.pattern}|redirecting log output|ending log output")
"""Matches the last line of a server, or the last one before its log goes elsewhere."""

_DATE_PART = re.compile(r"\d+|Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec")

_SEARCH_EVERY_NS = 1_000_000_000
_MODIFIED_ERROR_NS = 100_000_000
"""The modification time of a file may be this much too early, because the kernel uses a coarse clock for it."""

_SEARCHED_BYTES = 1 << 20
"""How much of the end of a file is searched for the line with which the server has started."""


class LogLine(NamedTuple):
    """A line of a container's log. `at_ns` is the time since the Unix epoch."""

    at_ns: int
    text: str


def shows_running_server(log: str) -> bool:
    """Return whether a container's output has the log of its running database, not only that of an earlier one."""
    return _READY.search(_STOPPED.split(log)[-1]) is not None


class _Position(NamedTuple):
    """How far a file has been read. `is_repeating` is true until it has shown a line that is new."""

    inode: int = 0
    offset: int = 0
    is_repeating: bool = True


class LogFiles:
    """The log files of one container. All paths are those of the host.

    `directories` are the container's writable layer and its volumes.
    `own_disk` is the directory of the disk that only this machine uses. `known_lines` has the hashes of the
    lines that have been read, and is the same set for all containers.
    """

    def __init__(
        self, directories: Sequence[Path], own_disk: Path, known_lines: set[int], limit_mb: int
    ) -> None:
        self.lines: list[LogLine] = []
        """The lines that were written after `find`. Each has the time at which its file was last modified."""
        self._directories = directories
        self._searched_ns = time.time_ns()
        self._own_disk = own_disk
        self._known_lines = known_lines
        self._limit_bytes = limit_mb << 20
        self._size_bytes = 0
        self._positions: dict[Path, _Position] = {}
        self._is_mounted = True
        self._reading = threading.Lock()

    @property
    def is_full(self) -> bool:
        """Whether the size limit is reached, so that further lines are missing."""
        return self._size_bytes >= self._limit_bytes

    @property
    def is_shared(self) -> bool:
        """Whether `read` needs the container's processes."""
        return not all(path.is_relative_to(self._own_disk) for path in tuple(self._positions))

    def find(self, since_ns: int, pids: Collection[int]) -> bool:
        """Follow the logs that were modified after `since_ns`. Return whether there is one."""
        for path in self._search(since_ns, pids):
            self.follow(path, pids)
        return bool(self._positions)

    def follow(self, path: Path, pids: Collection[int]) -> None:
        """Follow a file and its successors. Their present lines may be older than the run, and are dropped."""
        self._positions[path] = _Position()
        self.read(pids)
        for followed in self._positions:
            with suppress(OSError):
                status = followed.lstat()
                if status.st_size > self._limit_bytes:  # `read` has not reached its end
                    self._positions[followed] = _Position(status.st_ino, status.st_size, is_repeating=False)
        self.lines.clear()
        self._size_bytes = 0

    def read(self, pids: Collection[int]) -> None:
        """Add the new lines to `lines`."""
        with self._reading:
            if not self._is_mounted:
                return
            if time.time_ns() - self._searched_ns >= _SEARCH_EVERY_NS:
                for path in self._search(self._searched_ns - _MODIFIED_ERROR_NS, pids):
                    self._positions[path] = _Position()
            for path in self._list_files(pids):
                try:
                    self._read_file(path)
                except OSError:  # the file is gone or its disk fails, so read it again from its beginning
                    self._positions[path] = _Position()

    def set_mounted(self, is_mounted: bool) -> None:
        """Wait until no file is open, and stop or resume reading. A power cut may have changed any file."""
        with self._reading:
            self._is_mounted = is_mounted
            self._positions = dict.fromkeys(self._positions, _Position())

    def _search(self, since_ns: int, pids: Collection[int]) -> list[Path]:
        """Return the logs that are not followed yet, and were modified after `since_ns`."""
        self._searched_ns = time.time_ns()
        paths = []
        for directory in self._directories:
            for parent, _, names in os.walk(directory):
                for path in (Path(parent, name) for name in names):
                    with suppress(OSError):  # the server has removed the file
                        is_new = path not in self._positions and path.lstat().st_mtime_ns >= since_ns
                        if is_new and _has_started(path) and self._is_own(path, pids):
                            paths.append(path)
        return paths

    def _list_files(self, pids: Collection[int]) -> list[Path]:
        """Return the files that are followed, and then their new successors."""
        paths = list(self._positions)
        for directory, pattern in {(path.parent, _DATE_PART.sub("#", path.name)) for path in paths}:
            with suppress(OSError):
                for path in sorted(directory.iterdir()):
                    is_successor = path not in self._positions and _DATE_PART.sub("#", path.name) == pattern
                    if is_successor and self._is_own(path, pids):
                        paths.append(path)
        return paths

    def _is_own(self, path: Path, pids: Collection[int]) -> bool:
        return path.is_relative_to(self._own_disk) or any(map(path.samefile, _open_files(pids)))

    def _read_file(self, path: Path) -> None:
        position = self._positions.get(path, _Position())
        descriptor = _open(path)
        try:
            status = os.fstat(descriptor)
            if status.st_ino != position.inode or status.st_size < position.offset:
                position = _Position(status.st_ino)
            data = os.pread(
                descriptor, min(status.st_size - position.offset, self._limit_bytes), position.offset
            )
        finally:
            os.close(descriptor)
        complete, newline, _ = data.rpartition(b"\n")
        if len(data) == self._limit_bytes and not newline:
            self._size_bytes = self._limit_bytes
        is_repeating = position.is_repeating
        # After a power cut, a file can have zeros in place of the lines that were not flushed.
        for text in complete.replace(b"\0", b"").decode(errors="replace").splitlines():
            if self.is_full or not text.strip():
                continue
            is_repeating = is_repeating and hash(text) in self._known_lines
            if not is_repeating:
                self._known_lines.add(hash(text))
                self._size_bytes += len(text) + 1
                self.lines.append(LogLine(status.st_mtime_ns, text))
        offset = position.offset + len(complete) + len(newline)
        self._positions[path] = _Position(status.st_ino, offset, is_repeating)


def _has_started(path: Path) -> bool:
    """Return whether a file is text that ends with the log of a running server. Raises OSError."""
    with open(_open(path), "rb") as file:
        if b"\0" in file.read(512):
            return False
        file.seek(max(0, os.fstat(file.fileno()).st_size - _SEARCHED_BYTES))
        return shows_running_server(file.read(_SEARCHED_BYTES).decode(errors="replace"))


def _open(path: Path) -> int:
    """Open a regular file. Raises OSError, also for a link, which could lead from the container to the host."""
    if path.resolve() != path or not stat.S_ISREG(path.lstat().st_mode):
        raise OSError(f"{path} is not a regular file")
    return os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME)


def _open_files(pids: Collection[int]) -> Iterator[Path]:
    return (link for pid in pids for link, _ in procfs.descriptors(pid) if link.is_file())
