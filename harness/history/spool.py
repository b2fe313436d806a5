"""Append-only files that a background thread writes, so that a slow disk does not delay the clients.

A line reaches the kernel within `FLUSH_S`. From then on it survives a crash of the harness, but not a crash of
the host, because nothing is fsynced. After a write error, such as a full disk, the file takes no more data and
the next append raises. Only the last line of a file can therefore be incomplete.
"""

import threading
from collections import deque
from pathlib import Path
from typing import BinaryIO, Self

from harness import ownership
from harness.errors import FolderError

FLUSH_S = 0.05
"""How long a line may wait in memory."""

MOST_PENDING = 50_000
"""If this many lines of a file wait in memory, the thread that appends writes them itself."""


class LineFile:
    """A file to which any thread may append lines. `Spool.open` creates it."""

    def __init__(self, path: Path, file: BinaryIO) -> None:
        self.path = path
        self._file = file
        self._writing = threading.Lock()
        self._pending: deque[bytes] = deque()  # append and popleft are thread-safe
        self._error: OSError | None = None

    def append(self, line: bytes) -> None:
        """Add a line, given without its newline. Raises FolderError if an earlier write failed."""
        self.check()
        self._pending.append(line)
        if len(self._pending) >= MOST_PENDING:
            self.drain()

    def check(self) -> None:
        """Raise FolderError if an earlier write failed."""
        if self._error is not None:
            reason = self._error.strerror or self._error
            raise FolderError(f"{self.path}: {reason}; what was recorded before stays readable")

    def drain(self) -> None:
        """Write the pending lines. If that fails, the next `append` or `check` raises."""
        with self._writing:
            lines = [self._pending.popleft() for _ in range(len(self._pending))]
            if not lines or self._error is not None:
                return
            rest = memoryview(b"\n".join((*lines, b"")))
            try:
                while rest:
                    rest = rest[self._file.write(rest) or 0 :]
            except OSError as error:
                self._error = error

    def close(self) -> None:
        """Write the pending lines and close the file. Raises FolderError if any write failed."""
        self.drain()
        try:
            self._file.close()
        except OSError as error:
            self._error = self._error or error
        self.check()


class Spool:
    """Writes several `LineFile`s from one thread. As a context manager, it closes the files on exit.

    With `threaded=False`, lines stay in memory until their file is drained or closed, or `MOST_PENDING` wait.
    Simulations use this.
    """

    def __init__(self, *, threaded: bool = True) -> None:
        self._files: list[LineFile] = []
        self._stop = threading.Event()
        self._thread = (
            threading.Thread(target=self._run, name="acked-spool", daemon=True) if threaded else None
        )

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> None:
        """Begin to write in the background."""
        if self._thread is not None:
            self._thread.start()

    def open(self, path: Path) -> LineFile:
        """Create a file. Raises FolderError on failure."""
        try:
            ownership.claim(path).parent.mkdir(parents=True, exist_ok=True)
            return self.adopt(path, path.open("wb", buffering=0))
        except OSError as error:
            raise FolderError(f"{path}: {error.strerror or error}") from error

    def adopt(self, path: Path, file: BinaryIO) -> LineFile:
        """Wrap an open, unbuffered file. `path` names the file in error messages."""
        lines = LineFile(path, file)
        self._files.append(lines)
        return lines

    def drain(self) -> None:
        """Write the pending lines of all files, so that they can be read."""
        for file in tuple(self._files):
            file.drain()

    def close(self) -> None:
        """Close every file, then raise the first FolderError if there was one."""
        self._stop.set()
        if self._thread is not None:
            self._thread.join()
        errors = []
        for file in self._files:
            try:
                file.close()
            except FolderError as error:
                errors.append(error)
        self._files.clear()
        if errors:
            raise errors[0]

    def _run(self) -> None:
        while not self._stop.wait(FLUSH_S):
            self.drain()
