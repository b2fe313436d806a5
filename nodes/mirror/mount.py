"""The FUSE file system through which the application uses the mirrored directory on the primary.

Operations that cannot be mirrored fail: links, special files, extended attributes, `fallocate` and
`RENAME_EXCHANGE`. A file that is deleted while open remains usable, but its changes are no longer mirrored.
"""

import contextlib
import ctypes
import errno
import os
import stat
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn

import mfusepy

from nodes.mirror.files import Change, MirroredDirectory, open_without_links
from nodes.mirror.network import spawn
from nodes.mirror.primary import MirrorPrimary

_ASYNC_DIO = 1 << 15  # FUSE_CAP_ASYNC_DIO
_DETACH = 2  # MNT_DETACH
_NOREPLACE = 1  # RENAME_NOREPLACE, which the kernel enforces by itself
_UTIME_NOW = (1 << 30) - 1
_UTIME_OMIT = (1 << 30) - 2
_THREADS = 1000
"""The thread limit is high because each waiting flush occupies a thread, and reads must still be served."""
_END_S = 5.0
_STATUS = ("st_mode", "st_ino", "st_nlink", "st_uid", "st_gid", "st_size", "st_blocks")
_SPACE = ("f_bsize", "f_frsize", "f_blocks", "f_bfree", "f_bavail", "f_files", "f_ffree", "f_namemax")


class FileCalls:
    """The FUSE callbacks for mfusepy. `path` is None for a deleted file. All methods can raise OSError."""

    use_ns = True

    def __init__(self, primary: MirrorPrimary) -> None:
        self.ready = threading.Event()
        self.files: set[int] = set()
        self._primary = primary

    def init_with_config(self, connection: Any, config: object) -> None:
        # With async direct I/O, the kernel would not flush O_DSYNC writes that come from libaio or io_uring.
        connection.want &= ~_ASYNC_DIO
        self.ready.set()

    def getattr(self, path: str | None, file: int | None = None) -> dict[str, int]:
        status = os.fstat(file or -1) if path is None else self._directory().status(path)
        times = {f"st_{kind}time": getattr(status, f"st_{kind}time_ns") for kind in "amc"}
        return {name: getattr(status, name) for name in _STATUS} | times

    def statfs(self, path: str) -> dict[str, int]:
        with self._directory().opened("/") as root:
            space = os.statvfs(root)
        return {name: getattr(space, name) for name in _SPACE}

    def readdir(self, path: str, file: int) -> list[tuple[str, dict[str, int], int]]:
        with self._directory().opened(path) as directory, os.scandir(directory) as entries:
            kinds = [
                (file.name, file.inode(), stat.S_IFDIR if file.is_dir() else stat.S_IFREG) for file in entries
            ]
        dots = [(name, 1, stat.S_IFDIR) for name in (".", "..")]
        return [(name, {"st_ino": inode, "st_mode": kind}, 0) for name, inode, kind in dots + kinds]

    def open(self, path: str, flags: int) -> int:
        if flags & os.O_TRUNC:
            self._change("truncate", path, 0)
        # The kernel itself turns O_APPEND into offsets, and O_DSYNC into flushes.
        return self._open(path, os.O_RDWR)

    def opendir(self, path: str) -> int:
        return self._open(path, os.O_RDONLY)

    def create(self, path: str, mode: int, flags: int) -> int:
        self._create(path, stat.S_IFREG | mode)
        return self._open(path, os.O_RDWR)

    def release(self, path: str | None, file: int) -> None:
        self.files.remove(file)
        os.close(file)

    releasedir = release

    def read(self, path: str | None, size: int, offset: int, file: int) -> bytes:
        self._primary.require_active()
        return os.pread(file, size, offset)

    def write(self, path: str | None, data: bytes, offset: int, file: int) -> int:
        with self._primary.changing() as send:
            written = os.pwrite(file, data, offset)
            if path is not None:
                send(Change("write", path, (offset,), data[:written]))
        return written

    def truncate(self, path: str | None, size: int, file: int | None = None) -> None:
        if path is None:
            os.ftruncate(file or -1, size)
        else:
            self._change("truncate", path, size)

    def fsync(self, path: str | None, data_only: int, file: int) -> None:
        if path is not None:
            self._primary.flush(path, file, data_only=bool(data_only))

    def fsyncdir(self, path: str | None, data_only: int, file: int) -> None:
        self.fsync(path, False, file)

    def mkdir(self, path: str, mode: int) -> None:
        self._create(path, stat.S_IFDIR | mode)

    def unlink(self, path: str) -> None:
        self._change("unlink", path)

    def rmdir(self, path: str) -> None:
        self._change("rmdir", path)

    def rename(self, old: str, new: str) -> None:
        self._change("rename", old, new)

    def chmod(self, path: str | None, mode: int) -> None:
        self._change("chmod", path, mode)

    def chown(self, path: str | None, uid: int, gid: int) -> None:
        self._change("chown", path, uid, gid)

    def utimens(self, path: str, times: tuple[int, int]) -> None:
        """Set a file's timestamps. They are not mirrored."""
        status = self._directory().status(path)
        now_ns = time.time_ns()
        accessed, modified = (
            {_UTIME_NOW: now_ns, _UTIME_OMIT: old}.get(new, new)
            for old, new in zip((status.st_atime_ns, status.st_mtime_ns), times, strict=True)
        )
        with self._directory().opened(path) as file:
            os.utime(file, ns=(accessed, modified))

    def link(self, *_: object) -> NoReturn:
        raise PermissionError(errno.EPERM, "only regular files and directories are mirrored")

    symlink = mknod = link

    def _directory(self) -> MirroredDirectory:
        self._primary.require_active()
        return self._primary.directory

    def _open(self, path: str, flags: int) -> int:
        file = self._directory().open(path, flags)
        self.files.add(file)
        return file

    def _create(self, path: str, mode: int) -> None:
        uid, gid, _ = mfusepy.fuse_get_context()
        parent = self._directory().status(str(Path(path).parent))
        if parent.st_mode & stat.S_ISGID:
            gid = parent.st_gid
            if stat.S_ISDIR(mode):
                mode |= stat.S_ISGID
        self._change("create", path, mode, uid, gid)

    def _change(self, call: str, path: str | None, *arguments: int | str) -> None:
        if path is not None:
            change = Change(call, path, arguments)
            with self._primary.changing() as send:
                self._primary.directory.apply(change)
                send(change)


class _Fuse(mfusepy.FUSE):  # type: ignore[misc]  # mfusepy has no types
    def rename_fuse_3(self, old: bytes, new: bytes, flags: int) -> Any:
        """Reject unsupported flags. Otherwise mfusepy would treat `RENAME_EXCHANGE` as a plain rename."""
        return -errno.EINVAL if flags & ~_NOREPLACE else super().rename_fuse_3(old, new, flags)

    def truncate_fuse_3(self, path: bytes | None, length: int, file: Any) -> Any:
        """Truncate by file handle, because a deleted file has no path."""
        return self.ftruncate(path, length, file)


def is_mounted(point: Path) -> bool:
    """Return whether a mirror is mounted at `point`, even if its process has exited."""
    escaped = "".join(f"\\{ord(char):03o}" if char in " \t\n\\" else char for char in str(point))
    return f"\nacked-mirror {escaped} " in "\n" + os.fsdecode(Path("/proc/self/mounts").read_bytes())


def unmount(point: Path) -> None:
    """Detach the mirror that is mounted at `point`, if any. Other file systems are left mounted."""
    if is_mounted(point):
        ctypes.CDLL(None).umount2(bytes(point), _DETACH)


@contextlib.contextmanager
def mounted(primary: MirrorPrimary, point: Path) -> Iterator[None]:
    """Mount the primary's directory for all users, with permissions checked by the kernel. Raises OSError."""
    os.close(open_without_links(point, os.O_PATH))  # Reject symbolic links, which libfuse would follow.
    calls = FileCalls(primary)
    ended = threading.Event()

    def run() -> None:
        options: dict[str, int] = dict.fromkeys(
            ("foreground", "allow_other", "default_permissions", "use_ino"), True
        )
        if (mfusepy.fuse_version_major, mfusepy.fuse_version_minor) >= (3, 12):
            options["max_threads"] = _THREADS
        with contextlib.suppress(RuntimeError):  # libfuse has printed the reason
            # Without `hard_remove`, a rename onto an open file would take two steps and not be crash-safe.
            _Fuse(calls, str(point), fsname="acked-mirror", hard_remove=True, max_idle_threads=16, **options)
        ended.set()
        calls.ready.set()
        for file in calls.files:
            os.close(file)

    spawn(run)
    calls.ready.wait()
    if ended.is_set():
        raise OSError(f"{point} cannot be mounted")
    try:
        yield
    finally:
        unmount(point)
        ended.wait(_END_S)  # FUSE returns when no process uses the mount any longer
