"""Records a history as JSON Lines: a header, then one line for each call and one for each return.

The lines are in time order, so the history is correct up to its last line even if the harness crashes. Arguments
and results must be JSON values. `harness.history.reader` reads tuples and sets back as lists.

A background thread (`Spool`) writes the lines, so that a slow disk does not delay the clients. A line reaches the
kernel within `FLUSH_S`. It then survives a crash of the harness, but not a crash of the host, because nothing is
fsynced. After a write error, such as a full disk, nothing more is written to the file, so only its last line can
be incomplete.
"""

import contextlib
import threading
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Any, BinaryIO, Self

import msgspec
from msgspec import Struct

from harness.errors import DamagedError, DirectoryError, HarnessError
from harness.files import known_secrets, safe_io
from harness.history.history import Origin
from harness.history.json_lines import DAMAGE
from harness.history.operation import Int64, Invocation, Outcome, Reply

FLUSH_S = 0.05
"""How long a line may wait in memory."""

MOST_PENDING = 50_000
"""When this many lines are waiting for one file, `LineFile.append` blocks and writes them itself."""


class LineFile:
    """A file to which any thread may append lines. `Spool.open` creates it."""

    def __init__(self, path: Path, file: BinaryIO) -> None:
        self.path = path
        self._file = file
        self._writing = threading.Lock()
        self._pending: deque[bytes] = deque()  # append and popleft are thread-safe
        self._error: OSError | None = None

    def append(self, line: bytes) -> None:
        """Add a line, given without its newline. Raises DirectoryError if an earlier write failed."""
        self.check()
        self._pending.append(line)
        if len(self._pending) >= MOST_PENDING:
            self.drain()

    def record(self, value: object) -> None:
        """Add a value as a line of JSON. After a write error the run goes on, and `close` reports the error."""
        with contextlib.suppress(DirectoryError):
            self.append(msgspec.json.encode(value))

    def check(self) -> None:
        """Raise DirectoryError if an earlier write failed."""
        if self._error is not None:
            reason = self._error.strerror or self._error
            raise DirectoryError(f"{self.path}: {reason}; the data recorded so far is still readable")

    def drain(self) -> None:
        """Write the pending lines without the known secrets. If that fails, `append` and `check` raise."""
        with self._writing:
            lines = [self._pending.popleft() for _ in range(len(self._pending))]
            if not lines or self._error is not None:
                return
            rest = memoryview(known_secrets.remove(b"\n".join((*lines, b""))))
            try:
                while rest:
                    rest = rest[self._file.write(rest) or 0 :]
            except OSError as error:
                self._error = error

    def close(self) -> None:
        """Write the pending lines and close the file. Raises DirectoryError if any write failed."""
        self.drain()
        try:
            self._file.close()
        except OSError as error:
            self._error = self._error or error
        self.check()


class Spool:
    """Writes several `LineFile`s from one thread. As a context manager, it closes the files on exit.

    With `threaded=False`, which simulations use, lines stay in memory until their file is drained or closed, or
    until `MOST_PENDING` lines have accumulated.
    """

    def __init__(self, *, threaded: bool = True) -> None:
        self._files: list[LineFile] = []
        self._stop = threading.Event()
        self._threaded = threaded
        self._thread = threading.Thread(target=self._run, name="acked-spool", daemon=True)

    def __enter__(self) -> Self:
        if self._threaded:
            self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def open(self, path: Path) -> LineFile:
        """Create a file. Raises DirectoryError on failure."""
        try:
            return self.adopt(path, safe_io.create(path, buffering=0))
        except OSError as error:
            raise DirectoryError(f"{path}: {error.strerror or error}") from error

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
        """Close every file, then raise the first DirectoryError if there was one."""
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join()
        errors = []
        for file in self._files:
            try:
                file.close()
            except DirectoryError as error:
                errors.append(error)
        self._files.clear()
        if errors:
            raise errors[0]

    def _run(self) -> None:
        while not self._stop.wait(FLUSH_S):
            self.drain()


FORMAT = "acked-history"
VERSION = 1


class Header(Struct, frozen=True, kw_only=True):
    """The first line of a history file."""

    format: str
    version: int
    origin: Origin


def read_header(first: bytes, path: str) -> Header:
    """Parse the first line of a history. Raises DamagedError if it is not a supported header."""
    if not first.endswith(b"\n"):
        raise DamagedError(f"{path}:1: nothing was recorded: the header is missing or incomplete")
    try:
        header = msgspec.json.decode(first, type=Header)
    except DAMAGE as error:
        raise DamagedError(f"{path}:1: this is not a history: {error}") from error
    if (header.format, header.version) != (FORMAT, VERSION):
        raise DamagedError(
            f"{path}:1: format {header.format!r} version {header.version}; "
            f"expected {FORMAT!r} version {VERSION}"
        )
    return header


class Line(
    Struct,
    frozen=True,
    kw_only=True,
    omit_defaults=True,
    gc=False,
    rename={"call_ns": "call", "return_ns": "return"},
):
    """The call or the return of an operation. Both have the same `id`. Times are nanoseconds since the run began.

    A call has `process`, `f` and `call_ns`. A return has `return_ns` and `outcome`, and its `node` is the node
    that answered.
    """

    id: Int64
    process: Int64 | None = None
    f: str | None = None
    args: tuple[Any, ...] = ()
    return_ns: Int64 | None = None
    outcome: Outcome | None = None
    value: Any = None
    epoch: Int64 | None = None
    offset: Int64 | None = None
    degraded: bool = False
    node: str | None = None
    call_ns: Int64 | None = None
    error: str | None = None


def to_builtin(value: object) -> object:
    """Convert a driver's subclass of `int`, `str` or `Mapping`, such as pymongo's `Int64`, for msgspec's encoders.

    Raises TypeError for any other value.
    """
    if isinstance(value, int):
        return int(value)
    if isinstance(value, str):
        return str.__str__(value)  # a subclass may override `__str__`
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")


class Recorder:
    """Writes a history while the clients run.

    Every method raises DirectoryError if the file is no longer writable, and HarnessError if a value cannot be
    encoded as JSON.
    """

    def __init__(self, file: LineFile, origin: Origin) -> None:
        self._file = file
        self._encode = msgspec.json.Encoder(enc_hook=to_builtin).encode
        self._next_id = 0
        file.append(self._encode(Header(format=FORMAT, version=VERSION, origin=origin)))

    def call(self, invocation: Invocation, *, process: int, call_ns: int) -> int:
        """Record a call and return its id; ids count from 0, without gaps."""
        id_ = self._next_id
        line = Line(
            id=id_,
            process=process,
            f=invocation.f,
            args=invocation.args,
            node=invocation.node,
            call_ns=call_ns,
        )
        self._write(line)
        self._next_id += 1
        return id_

    def returned(
        self, id_: int, outcome: Outcome, *, return_ns: int, reply: Reply, error: str | None = None
    ) -> None:
        """Record the end of a call. `error` is the reason for FAIL or INFO, or why a read found nothing."""
        self._write(
            Line(
                id=id_,
                return_ns=return_ns,
                outcome=outcome,
                value=reply.value,
                epoch=reply.epoch,
                offset=reply.offset,
                degraded=reply.degraded,
                node=reply.node,
                error=error and error.encode("utf-8", "backslashreplace").decode(),
            )
        )

    def _write(self, line: Line) -> None:
        try:
            encoded = self._encode(line)
        except (TypeError, ValueError, OverflowError) as error:
            raise HarnessError(f"operation {line.id} cannot be recorded: {error}") from error
        self._file.append(encoded)
