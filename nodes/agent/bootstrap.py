"""The first code that runs on a remote host. It receives the code of Acked's agent, and starts that code.

This source is passed to `python3 -c`, so it must be short. It must be valid Python 3.6, so that it can still run
and report an error if Python is too old. Input is read unbuffered, so that no input meant for the agent is
consumed. Output is sent in marked packets, to distinguish it from the output of login scripts.

The script sends `{"cached": bool}` to say whether the host already has the code. It then reads a line with a size
(0 if cached) and a zip file of that size, and sends `{"ready": true}`. On failure, it sends `{"error": reason}`.
"""

import io
import json
import os
import select
import shutil
import stat
import sys
import zipfile
from pathlib import Path

MARK = b"\0acked\xff\1"
HEADER_BYTES = len(MARK) + 2
"""A packet consists of MARK, the size of its payload in two big-endian bytes, and the payload."""
OWNER_MARKER = "made-by-acked"


def send(**message: object) -> None:
    """Send a message to the harness."""
    write_packets(json.dumps(message).encode() + b"\n")


def write_packets(data: bytes) -> None:
    """Write data to standard output, in packets that are small enough for each write to be atomic.

    A background job of a login script may write to the same pipe at any time, but never inside a packet.
    """
    limit = select.PIPE_BUF - HEADER_BYTES
    for start in range(0, len(data), limit):
        payload = data[start : start + limit]
        os.write(1, MARK + len(payload).to_bytes(2, "big") + payload)


def receive() -> bytes:
    """Read a line that contains a size, and return that many of the following bytes."""
    size = b""
    while not size.endswith(b"\n"):
        size += read(1)
    data = b""
    while len(data) < int(size):
        data += read(int(size) - len(data))
    return data


def read(limit: int) -> bytes:
    """Read up to `limit` bytes; raises EOFError if the harness has disconnected."""
    data = os.read(0, limit)
    if not data:
        raise EOFError
    return data


def main(requested: str, code: str, ssh_connection: str) -> None:
    """Unpack the agent below the directory `requested` (empty for the default), and run its `attach` command."""
    python = "{}.{}".format(*sys.version_info[:2])
    if sys.version_info < (3, 11):  # noqa: UP036 - this runs on any Python
        send(
            error=f"Python 3.11 or newer is needed, and {sys.executable} is {python}: set the field `python`"
        )
        return
    default_directory = Path("/var/lib/acked") if os.geteuid() == 0 else Path.home() / ".acked"
    directory = Path(requested) if requested else default_directory
    code_directory = directory / f"agent-{code}-{boot_id()}"
    unpacking_directory = code_directory.with_name(f"{code_directory.name}.{os.getpid()}")
    try:
        unsafe = find_unsafe_directory(directory)
        if unsafe:
            send(error=f"other users can change {unsafe}: choose a `directory` that only you can change")
            return
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not (directory / OWNER_MARKER).exists():
            if any(directory.iterdir()):
                send(
                    error=f"{directory} contains files that Acked did not create: choose another `directory`"
                )
                return
            (directory / OWNER_MARKER).touch()
        send(cached=code_directory.is_dir())
        data = receive()
        if data:
            unpacking_directory.mkdir(exist_ok=True)  # fails if an exiting agent has just removed the parent
            zipfile.ZipFile(io.BytesIO(data)).extractall(unpacking_directory)
            try:
                unpacking_directory.replace(code_directory)
            except OSError:
                if not code_directory.is_dir():
                    raise
                shutil.rmtree(str(unpacking_directory))  # another connection has just unpacked the same code
    except EOFError:
        undo(directory, unpacking_directory)
        return
    except OSError as error:
        undo(
            directory, unpacking_directory
        )  # clean up first, because the harness disconnects when it receives the error
        send(error=f"{error.filename or directory} cannot be written: {error.strerror}")
        return
    try:
        send(ready=True)
    except BrokenPipeError:  # the agent will never start, so it cannot remove its own code
        undo(directory, code_directory if data else unpacking_directory)
        return
    options = sys.orig_argv[1 : sys.orig_argv.index("-c")]  # reuse this interpreter's options
    arguments = [*options, str(code_directory), "attach", str(directory), ssh_connection]
    os.execv(sys.executable, [sys.executable, *arguments])  # noqa: S606 - no shell is wanted


def boot_id() -> str:
    """Return an id that changes with each reboot, to avoid reusing code that a crash left incomplete."""
    return Path("/proc/sys/kernel/random/boot_id").read_text()[:8]


def find_unsafe_directory(directory: Path) -> "Path | None":
    """Return the directory or ancestor that another user could change or replace, if there is one."""
    directory = directory.resolve()
    for path in filter(Path.exists, (directory, *directory.parents)):
        status = path.stat()
        owners = {os.geteuid()} if path == directory else {os.geteuid(), 0}
        sticky = path != directory and status.st_mode & stat.S_ISVTX
        if status.st_uid not in owners or (status.st_mode & 0o022 and not sticky):
            return path
    return None


def undo(directory: Path, code_directory: Path) -> None:
    """Remove the files of a failed start."""
    shutil.rmtree(str(code_directory), ignore_errors=True)
    if directory.is_dir() and [path.name for path in directory.iterdir()] == [OWNER_MARKER]:
        shutil.rmtree(str(directory), ignore_errors=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
