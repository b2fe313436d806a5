"""Reads and changes one server's copy of the directory that the file mirror replicates between two servers.

The directory contains only regular files and directories. The mirror runs as root, but the application's user owns
some of the subdirectories and could create a symbolic link there to make the mirror write elsewhere. Every path is
therefore opened with `openat2`, which can reject symbolic links in any component of the path.
"""

import contextlib
import ctypes
import errno
import hashlib
import os
import stat
import struct
import threading
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

BLOCK = 1 << 16
"""The unit in which two copies are compared, in bytes."""

HASH_BYTES = 16

_PATH_MAX = 4096
_OPENAT2 = 437
_AT_FDCWD = -100
_RESOLVE_NO_SYMLINKS = 4
_libc = ctypes.CDLL(None, use_errno=True)


class Change(NamedTuple):
    """One file operation, as accepted by `MirroredDirectory.apply`. The path `/` is the mirrored directory."""

    call: str
    path: str
    arguments: tuple[Any, ...] = ()
    data: bytes = b""


class Entry(NamedTuple):
    """The metadata that must be equal in both copies of a file or directory. The size of a directory is 0."""

    mode: int
    uid: int
    gid: int
    size: int


def block_hash(block: bytes) -> bytes:
    """Return the hash that is used to compare a block between the two copies."""
    return hashlib.sha256(block).digest()[:HASH_BYTES]


def open_without_links(path: Path | str, flags: int, directory: int = _AT_FDCWD) -> int:
    """Open a path like `os.open`, but fail if any component is a symbolic link. A new file gets mode 0600."""
    how = struct.pack("QQQ", flags | os.O_CLOEXEC, 0o600 if flags & os.O_CREAT else 0, _RESOLVE_NO_SYMLINKS)
    long = ctypes.c_long
    file: int = _libc.syscall(long(_OPENAT2), long(directory), os.fsencode(path), how, long(len(how)))
    if file < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))
    return file


class MirroredDirectory:
    """The local copy of the files. Methods can raise OSError. A failed flush also invokes `on_failed_flush`."""

    def __init__(self, root: Path, on_failed_flush: Callable[[], None]) -> None:
        self._root = os.open(root, os.O_DIRECTORY | os.O_NOFOLLOW)
        weakref.finalize(self, os.close, self._root)
        self._on_failed_flush = on_failed_flush
        self._flushing = threading.Lock()

    def open(self, path: str, flags: int) -> int:
        """Open a mirrored file or directory. The caller closes it."""
        return open_without_links(_relative(path), flags | os.O_NOFOLLOW, self._root)

    @contextlib.contextmanager
    def opened(self, path: str, flags: int = os.O_RDONLY) -> Iterator[int]:
        """Yield an open file or directory."""
        file = self.open(path, flags)
        try:
            yield file
        finally:
            os.close(file)

    def status(self, path: str) -> os.stat_result:
        """Return the status of a path, like `lstat`."""
        with self.opened(path, os.O_PATH) as file:
            return os.fstat(file)

    def apply(self, change: Change) -> None:
        """Make a change, without flushing it."""
        path = change.path
        match change.call, change.arguments:
            case "write", [offset]:
                with self.opened(path, os.O_WRONLY) as file:
                    written = 0
                    while written < len(change.data):
                        written += os.pwrite(file, change.data[written:], offset + written)
            case "create", [mode, uid, gid]:
                if stat.S_ISDIR(mode):
                    with self._parent(path) as (parent, name):
                        os.mkdir(name, dir_fd=parent)
                flags = os.O_DIRECTORY if stat.S_ISDIR(mode) else os.O_CREAT | os.O_EXCL
                with self.opened(path, flags) as file:
                    os.fchown(file, uid, gid)
                    os.fchmod(file, stat.S_IMODE(mode))
            case "unlink" | "rmdir", []:
                remove = os.unlink if change.call == "unlink" else os.rmdir
                with self._parent(path) as (parent, name):
                    remove(name, dir_fd=parent)
            case "rename", [new]:
                if len(os.fsencode(new)) > len(os.fsencode(path)):
                    for inner in self.entries(path):
                        _relative(new + inner.removeprefix(path))  # raises if the new path is too long
                with self._parent(path) as (parent, name), self._parent(new) as (new_parent, new_name):
                    os.rename(name, new_name, src_dir_fd=parent, dst_dir_fd=new_parent)
            case "truncate", [size]:
                with self.opened(path, os.O_WRONLY) as file:
                    os.ftruncate(file, size)
            case "chmod", [mode]:
                with self.opened(path) as file:
                    os.fchmod(file, stat.S_IMODE(mode))
            case "chown", [uid, gid]:
                with self.opened(path) as file:
                    os.fchown(file, uid, gid)
            case _:
                raise OSError(errno.EINVAL, f"unknown call {change.call!r}")

    def flush(self, file: int, *, data_only: bool) -> None:
        """Flush an open file or directory."""
        sync = os.fdatasync if data_only else os.fsync
        with self._watched():
            sync(file)

    def flush_path(self, path: str, *, data_only: bool) -> None:
        """Flush a file or directory."""
        with self.opened(path) as file:
            self.flush(file, data_only=data_only)

    def flush_all(self) -> None:
        """Flush all files and directories with a single `syncfs`."""
        with self.opened("/") as root, self._watched():
            if _libc.syncfs(root):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def reload(self) -> dict[str, Entry]:
        """Flush all files, evict them from the page cache, and return `entries()`.

        After a failed flush, Linux keeps the unwritten data in the page cache. Eviction ensures that later reads
        return what is really on disk.
        """
        self.flush_all()
        entries = self.entries()
        for path in entries:
            with self.opened(path) as file:
                os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
        return entries

    def entries(self, top: str = "/") -> dict[str, Entry]:
        """Return the metadata of `top` and everything below it. Each directory precedes its contents."""
        by_path = {}
        todo = [top]
        while todo:
            path = todo.pop()
            status = self.status(path)
            is_directory = stat.S_ISDIR(status.st_mode)
            if not is_directory and not (stat.S_ISREG(status.st_mode) and status.st_nlink == 1):
                raise OSError(errno.EINVAL, "links and special files cannot be mirrored", f"files{path}")
            by_path[path] = Entry(
                status.st_mode, status.st_uid, status.st_gid, 0 if is_directory else status.st_size
            )
            if is_directory:
                with self.opened(path) as directory, os.scandir(directory) as inside:
                    todo += (f"{path.rstrip('/')}/{child.name}" for child in inside)
        return by_path

    def blocks(self, path: str, first: int = 0) -> Iterator[bytes]:
        """Yield the blocks of a file, starting at block number `first`."""
        with open(path, "rb", opener=self.open) as file:
            file.seek(first * BLOCK)
            yield from iter(lambda: file.read(BLOCK), b"")

    @contextlib.contextmanager
    def _parent(self, path: str) -> Iterator[tuple[int, str]]:
        parent, _, name = _relative(path).rpartition("/")
        with self.opened(f"/{parent}", os.O_DIRECTORY) as directory:
            yield directory, name

    @contextlib.contextmanager
    def _watched(self) -> Iterator[None]:
        # Flushes are serialized, because Linux reports a write error to only one of several concurrent flushes.
        with self._flushing:
            try:
                yield
            except OSError:
                self._on_failed_flush()
                raise


def _relative(path: str) -> str:
    """Validate a path, and make it relative to the mirrored directory."""
    if not path.startswith("/") or ".." in path.split("/"):
        raise PermissionError(errno.EPERM, "the path is outside the mirrored directory", path)
    if len(os.fsencode(path)) >= _PATH_MAX:
        raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG))
    return path.lstrip("/") or "."
