"""Starts processes on a machine with pipes for their output, and runs commands to completion."""

import asyncio
import fcntl
import os
import shlex
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress

from harness.errors import NodeError
from nodes.linux import kernel
from nodes.linux.boot import Boot, Child
from nodes.linux.programs import last_line

_READ_BYTES = 1 << 18
_PIPE_BYTES = 1 << 20
_SETUP_S = 20.0
_SHOWN_CHARACTERS = 200


class OutputPipe:
    """A pipe that the event loop reads. `on_data` receives each chunk, and an empty one when the pipe closes.

    The reader is outside the machine, so output that was written before a power cut still arrives.
    """

    def __init__(self, on_data: Callable[[bytes], None]) -> None:
        self.closed = asyncio.Event()
        self._on_data = on_data
        self._read_end, self.write_end = os.pipe2(os.O_CLOEXEC)
        os.set_blocking(self._read_end, False)
        # A large buffer keeps a busy reader from slowing down the system under test.
        with suppress(PermissionError):  # the user's limit is reached; a small pipe works too
            fcntl.fcntl(self.write_end, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._read_end, self._read)

    def drain(self) -> None:
        """Read everything that has been written so far."""
        while not self.closed.is_set() and self._read():
            pass

    def close(self) -> None:
        """Stop reading. Idempotent."""
        if not self.closed.is_set():
            self.closed.set()
            self._loop.remove_reader(self._read_end)
            os.close(self._read_end)
            self._on_data(b"")

    def _read(self) -> bool:
        try:
            chunk = os.read(self._read_end, _READ_BYTES)
        except BlockingIOError:
            return False
        if chunk:
            self._on_data(chunk)
        else:
            self.close()
        return bool(chunk)


async def spawn(
    boot: Boot, argv: Sequence[str], env: Mapping[str, str], stdin: bytes, pipes: Sequence[OutputPipe]
) -> Child:
    """Start a process whose standard output and error go to the two `pipes`; raises NodeError."""
    try:
        # Unlike a pipe, a memory file needs no task that feeds it.
        with open(kernel.memory_file() if stdin else os.devnull, "w+b") as source:  # noqa: ASYNC230, PTH123
            source.write(stdin)
            source.flush()
            os.lseek(source.fileno(), 0, os.SEEK_SET)
            return await boot.spawn(argv, env, (source.fileno(), pipes[0].write_end, pipes[1].write_end))
    finally:
        for pipe in pipes:
            os.close(pipe.write_end)


async def run_command(
    boot: Boot, argv: Sequence[str], *, stdin: bytes, timeout_s: float, env: Mapping[str, str]
) -> tuple[int, bytes, bytes]:
    """Run a command and return its exit status, standard output and standard error.

    A daemon that the command leaves behind is not waited for, and its later output is dropped. Raises NodeError
    if the command can't start, if the machine loses power, or after `timeout_s`, which kills its process group.
    """
    stdout, stderr = bytearray(), bytearray()
    with closing(OutputPipe(stdout.extend)) as out, closing(OutputPipe(stderr.extend)) as err:
        child = await spawn(boot, argv, env, stdin, (out, err))
        try:
            finished, _ = await asyncio.wait([child.status], timeout=timeout_s)
        finally:
            if not child.status.done():
                with suppress(NodeError):  # the machine is going down, which ends the command too
                    await boot.signal(-child.pid, signal.SIGKILL)
        out.drain()
        err.drain()
    if not finished:
        detail = f"; its last output: {line}" if (line := last_line(bytes(stderr))) else ""
        raise NodeError(f"{boot.name}: {_shorten(argv)} took more than {timeout_s:g} s{detail}")
    if not boot.running:
        how = "lost its power" if boot.ending else "is gone: its PID 1 died"
        raise NodeError(f"{boot.name} {how} during {_shorten(argv)}")
    return child.status.result(), bytes(stdout), bytes(stderr)


async def run_setup(boot: Boot, *argv: str, failure: str, stdin: str = "") -> bytes:
    """Run a step of a machine's set-up and return its output; raises NodeError with `failure` if it fails."""
    status, stdout, stderr = await run_command(boot, argv, stdin=stdin.encode(), timeout_s=_SETUP_S, env={})
    if status != 0:
        raise NodeError(f"{boot.name} {failure}: {stderr.decode(errors='replace').strip()}")
    return stdout


def _shorten(argv: Sequence[str]) -> str:
    text = " ".join(shlex.join(argv).split())
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[:_SHOWN_CHARACTERS]}…"
