"""Reads and writes the files of a machine (the namespaces of one node) from the host, through /proc/PID/root.

The system under test may change these files at any time, and is not trusted. Symbolic links in a requested path
resolve as they do on the machine, so they never lead outside the machine. Links below a requested directory are
never followed.

A server that runs as a user other than root often cannot enter the parent directories of its data disk. The disk
is therefore also mounted on MOUNT_POINT inside the machine. Every user can traverse that directory, but only root
can list it. On a remote host, the directory with the server's software is likewise mounted on SOFTWARE_POINT.
"""

import asyncio
import errno
import os
import shlex
import shutil
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

from harness.errors import NodeError
from nodes.agent.linux import kernel

CHUNK_BYTES = 1 << 20

T = TypeVar("T")


class MachineFiles:
    """Accesses the files of the machine `name` by their absolute paths. The methods raise NodeError.

    `root` is a function that returns the host's path to the machine's root directory.
    """

    def __init__(self, name: str, root: Callable[[], Path]) -> None:
        self._name = name
        self._root = root

    async def exists(self, remote: str) -> bool:
        """Return whether the path exists."""
        with suppress(OSError), _resolve(self._root(), remote):
            return True
        return False

    async def put(self, source: str, remote: str) -> None:
        """Copy a file from the host to the machine, with its permissions. A failed copy changes nothing.

        The copy and any new directories are flushed, so that they survive a later power cut.
        """
        await self._in_thread(_put, remote, source)

    async def flush(self, remote: str, *, file_system: bool) -> int:
        """Flush a file or a directory, or with `file_system` its whole file system. Return its device number."""
        how = kernel.flush_file_system if file_system else kernel.flush
        return await self._in_thread(_flush, remote, how, doing="flushing")

    async def walk(self, remote: str) -> list[dict[str, Any]]:
        """List a file, or a directory and all directories and regular files below it, parents first.

        Each entry has `path` (the components of its path below `remote`), `mode` (see stat(2)) and `modified_ns`.
        """
        return await self._in_thread(_walk, remote)

    async def read(self, remote: str, parts: Sequence[str], offset: int) -> tuple[int, bytes] | None:
        """Return the inode number and up to CHUNK_BYTES of a file that `walk` listed, or None if it is gone."""
        return await self._in_thread(_read, remote, parts, offset)

    async def _in_thread(
        self, work: Callable[..., T], remote: str, *arguments: Any, doing: str = "copying"
    ) -> T:
        try:
            return await asyncio.to_thread(work, self._root(), remote, *arguments)
        except OSError as error:
            path = str(error.filename or "")
            where = f" ({path})" if path and not path.startswith("/proc/self/fd/") else ""
            reason = f"{error.strerror or error}{where}"
            raise NodeError(f"{self._name}: {doing} {remote} failed: {reason}") from error


def _put(root: Path, remote: str, source: str) -> None:
    existing = Path(remote).parent
    missing = [Path(remote).name]
    with ExitStack() as stack:
        while True:
            try:
                directory = stack.enter_context(_resolve(root, str(existing)))
                break
            except FileNotFoundError:
                if existing == existing.parent:  # the machine has just gone down
                    raise
                missing.insert(0, existing.name)
                existing = existing.parent
        if len(missing) > 1 and os.path.lexists(directory / missing[0]):
            raise NotADirectoryError(errno.ENOTDIR, f"{existing / missing[0]} is a dangling link")
        _copy_durably(source, directory.joinpath(*missing))


def _copy_durably(source: str, target: Path) -> None:
    created = [directory for directory in target.parents if not directory.exists()]
    part = target.with_name(f".{target.name}.part")
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, part)
        kernel.flush(part)
        part.replace(target)
        for path in (target, *created):
            kernel.flush(path.parent)
    except OSError:
        with suppress(OSError):
            part.unlink(missing_ok=True)
            for directory in created:
                directory.rmdir()
        raise


def _flush(root: Path, remote: str, how: Callable[[Path], None]) -> int:
    with _resolve(root, remote) as path:
        device = path.stat().st_dev
        how(path)
        return device


def _walk(root: Path, remote: str) -> list[dict[str, Any]]:
    def entry(path: Path, status: os.stat_result) -> dict[str, Any]:
        return {"path": path.parts, "mode": status.st_mode, "modified_ns": status.st_mtime_ns}

    def unless_gone(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError):
            raise error

    with _resolve(root, remote) as top:
        if top.is_file():
            return [entry(Path(), top.stat())]
        if not top.is_dir():
            raise OSError("it is neither a file nor a directory")
        entries = []
        with kernel.opened(top) as top_fd:
            for directory, _, names, fd in os.fwalk(dir_fd=top_fd, onerror=unless_gone):
                entries.append(entry(Path(directory), os.fstat(fd)))
                for name in sorted(names):
                    with suppress(FileNotFoundError):  # a running system deletes files
                        status = os.lstat(name, dir_fd=fd)
                        if stat.S_ISREG(status.st_mode):
                            entries.append(entry(Path(directory, name), status))
        return entries


def _read(root: Path, remote: str, parts: Sequence[str], offset: int) -> tuple[int, bytes] | None:
    with suppress(FileNotFoundError), _resolve(root, remote) as top, ExitStack() as stack:
        path = stack.enter_context(_resolve(top, "/".join(parts), links=False)) if parts else top
        if path.is_file():
            with path.open("rb") as file:
                file.seek(offset)
                return path.stat().st_ino, file.read(CHUNK_BYTES)
    return None


@contextmanager
def _resolve(root: Path, path: str, *, links: bool = True) -> Iterator[Path]:
    """Resolve `path` as if `root` were the root directory. Yield a /proc/self/fd path to the result."""
    with kernel.opened(root, os.O_PATH) as top:
        fd = kernel.open_in_root(top, path, links=links)
    try:
        yield Path(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)


MOUNT_POINT = "/run/acked-disk"
SOFTWARE_POINT = "/run/acked-software"

CREATE_SCRIPT = f"""
id -- "$1" > /dev/null
directory="{MOUNT_POINT}/$1"
test ! -d "$directory" || exit 0
install -d -m 700 "$directory.new"
chown -- "$1:" "$directory.new"
mv -T "$directory.new" "$directory"
echo new
"""
"""A shell script that creates a directory for the user $1. It prints a line only if the directory is new."""


def why_not() -> str | None:
    """Return why a machine cannot run processes as users other than root, or None if it can."""
    # The third field of uid_map is the number of mapped user ids. The initial user namespace maps all of them.
    if os.geteuid() != 0 or Path("/proc/self/uid_map").read_text().split()[2] != str(2**32 - 1):
        return f"a machine without privileges has no other users: {privilege_advice()}"
    return None


def privilege_advice() -> str:
    """Return advice on how to run this process with full root privileges."""
    inside, outside, *count = Path("/proc/self/uid_map").read_text().split()
    # An ordinary user who has become root in Acked's user namespace has one mapped id, which differs outside.
    was_root = os.geteuid() == 0 and (inside == outside or count != ["1"])
    return "start the container with --privileged" if was_root else "run as root"


def mount_script(directory: Path, point: str = MOUNT_POINT) -> str:
    """Return shell commands that mount `directory` on `point`. Without full root privileges, return ""."""
    source = shlex.quote(str(directory))
    return "" if why_not() else f"chmod 711 {source}\nmkdir -p {point}\nmount --bind {source} {point}"
