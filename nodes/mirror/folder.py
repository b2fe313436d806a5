"""The mirrored files on a side's own disk, and the changes that both sides make to them.

The folder holds only regular files and folders, and no change creates anything else. So no path can lead out of
it through a link.
"""

import contextlib
import ctypes
import errno
import hashlib
import os
import stat
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

BLOCK = 1 << 16
"""The unit in which two copies are compared, in bytes."""

HASH_BYTES = 16

_PATH_MAX = 4096
_libc = ctypes.CDLL(None, use_errno=True)


class Change(NamedTuple):
    """One call, with the arguments that `MirroredFolder.apply` lists. The path `/` is the folder itself."""

    call: str
    path: str
    arguments: tuple[Any, ...] = ()
    data: bytes = b""


class Entry(NamedTuple):
    """What two copies of a file or folder must share, beside their content. A folder has the size 0."""

    mode: int
    uid: int
    gid: int
    size: int


def block_hash(block: bytes) -> bytes:
    """Return the hash by which two copies compare a block."""
    return hashlib.sha256(block).digest()[:HASH_BYTES]


class MirroredFolder:
    """All methods raise OSError. A failed flush first calls `on_failed_flush`."""

    def __init__(self, root: Path, on_failed_flush: Callable[[], None]) -> None:
        self._root = str(root)
        self._on_failed_flush = on_failed_flush
        self._flushing = threading.Lock()

    def locate(self, path: str) -> str:
        """Return the real path of a mirrored one."""
        if not path.startswith("/") or ".." in path.split("/"):
            raise PermissionError(errno.EPERM, "the path leaves the folder", path)
        return self._root + path

    def apply(self, change: Change) -> None:
        """Make a change, without flushing it."""
        real = Path(self.locate(change.path))
        match change.call, change.arguments:
            case "write", [offset]:
                with _opened(real, os.O_WRONLY) as file:
                    written = 0
                    while written < len(change.data):
                        written += os.pwrite(file, change.data[written:], offset + written)
            case "create", [mode, uid, gid]:
                if stat.S_ISDIR(mode):
                    real.mkdir()
                else:
                    real.touch(exist_ok=False)
                os.chown(real, uid, gid)
                real.chmod(stat.S_IMODE(mode))
            case "unlink", []:
                real.unlink()
            case "rmdir", []:
                real.rmdir()
            case "rename", [new]:
                if real.is_dir() and len(new) > len(change.path):  # no path inside may get too long to use
                    for path in real.rglob("*"):
                        if len(bytes(Path(self.locate(new), path.relative_to(real)))) >= _PATH_MAX:
                            raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG))
                real.rename(self.locate(new))
            case "truncate", [size]:
                os.truncate(real, size)
            case "chmod", [mode]:
                real.chmod(stat.S_IMODE(mode))
            case "chown", [uid, gid]:
                os.chown(real, uid, gid)
            case _:
                raise OSError(errno.EINVAL, f"unknown call {change.call!r}")

    def flush(self, file: int, *, data_only: bool) -> None:
        """Flush an open file or folder."""
        with self._watched():
            (os.fdatasync if data_only else os.fsync)(file)

    def flush_path(self, path: str, *, data_only: bool) -> None:
        """Flush a file or folder."""
        with _opened(self.locate(path)) as file:
            self.flush(file, data_only=data_only)

    def flush_all(self) -> None:
        """Flush all files and folders, by one flush of their file system."""
        with _opened(self._root) as root, self._watched():
            if _libc.syncfs(root):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def reload(self) -> dict[str, Entry]:
        """Flush everything, empty the page cache, and return the entries. Reads then show what the disk holds.

        After a failed flush, Linux keeps the new content in the page cache, but never tries to write it again.
        """
        self.flush_all()
        entries = self.entries()
        for path in entries:
            with _opened(self.locate(path)) as file:
                os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
        return entries

    def entries(self) -> dict[str, Entry]:
        """Return all files and folders, each folder before its content."""
        found, todo = {}, ["/"]
        while todo:
            path = todo.pop()
            real = Path(self.locate(path))
            status = real.lstat()
            is_folder = stat.S_ISDIR(status.st_mode)
            if not is_folder and not (stat.S_ISREG(status.st_mode) and status.st_nlink == 1):
                raise OSError(errno.EINVAL, "links and special files can't be mirrored", str(real))
            found[path] = Entry(
                status.st_mode, status.st_uid, status.st_gid, 0 if is_folder else status.st_size
            )
            if is_folder:
                todo += (f"{path.rstrip('/')}/{each.name}" for each in real.iterdir())
        return found

    def blocks(self, path: str, first: int = 0) -> Iterator[bytes]:
        """Yield the blocks of a file, from the block number `first` on."""
        with Path(self.locate(path)).open("rb") as file:
            file.seek(first * BLOCK)
            yield from iter(lambda: file.read(BLOCK), b"")

    @contextlib.contextmanager
    def _watched(self) -> Iterator[None]:
        # Linux reports a lost write to only one of several flushes. No other may return before that is noted.
        with self._flushing:
            try:
                yield
            except OSError:
                self._on_failed_flush()
                raise


@contextlib.contextmanager
def _opened(path: Path | str, flags: int = os.O_RDONLY) -> Iterator[int]:
    file = os.open(path, flags | os.O_NOFOLLOW)
    try:
        yield file
    finally:
        os.close(file)
