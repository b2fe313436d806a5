"""The only way to create, open and delete files in a results directory, and temporary directories.

Acked often runs as root in a directory that another user can change. That user could replace `test_cases` with a
link to `/etc` at any moment. So no function here follows a symbolic link in any part of a path. Each one opens the
directories of the path one by one with O_NOFOLLOW, and then acts relative to the last descriptor. A path that the
user has named may contain links. Pass it through `resolve` once, and build all other paths from the result.

An existing file is never truncated, because it could be a hard link. It is deleted and created again. Under sudo,
each new file and directory is given to the invoking user at once, through the descriptor that created it. A killed
command therefore leaves no results that belong to root, and no other file can change its owner.

Each results directory has a manifest, `acked-files.txt`, which lists the files that Acked created there. Cleanup
deletes only those files, never the user's. A file is listed before it is created, so that a crash cannot leave it
unlisted. The manifest's first line is the directory's name. If the user copies or renames the directory, that line
no longer matches, and Acked leaves the directory alone.

A `Scratch` is a temporary directory that its process keeps locked. An unlocked one belonged to a process that was
killed. Creating a `Scratch` removes all unlocked ones from the same parent directory.
"""

import contextlib
import errno
import fcntl
import functools
import os
import re
import secrets
import shutil
import stat
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote

import msgspec

from harness import masking
from harness.errors import DirectoryError, MissingError, UsageError

_STARTED_AS_ROOT = os.geteuid() == 0
"""An unprivileged run later becomes root in a user namespace, where it cannot give files away."""

_FULL = {errno.ENOSPC, errno.EDQUOT}
_MOST_LINKS = 40  # the limit of Linux, which ends a loop of links
_DEFAULT_ACL = "system.posix_acl_default"


@contextlib.contextmanager
def explain_write_errors(path: Path, fix: str = "") -> Iterator[None]:
    """Convert an OSError from writing under `path` to a one-line error that ends with the advice in `fix`.

    Raises DirectoryError if the disk is full, and UsageError for any other problem.
    """
    try:
        yield
    except OSError as error:
        text = f"{error.filename or path}: cannot be written: {error.strerror or error}{fix}"
        if error.errno in _FULL:
            raise DirectoryError(text) from error
        raise UsageError(text) from error


def resolve(named: Path) -> Path:
    """Return a path without links for a path that the user has named. Raises UsageError.

    A path that has neither links nor `..` is returned unchanged, so that messages show it as the user wrote it.
    Another user's link in a sticky directory such as /tmp is refused, whatever `fs.protected_symlinks` says.
    """
    with explain_write_errors(named):  # the current directory may have been deleted
        absolute = named.absolute()
        real = Path("/")
        names = list(absolute.parts[1:])
        links = 0
        while names:
            name = names.pop(0)
            target = _read_link(real / name)
            if name == "..":
                real = real.parent
            elif target and links < _MOST_LINKS:
                links += 1
                names[:0] = (real / target).parts[1:]
                real = Path("/")
            else:
                real /= name
        return named if real == absolute else real


def _read_link(path: Path) -> str | None:
    """Return the target of a link, or None for any other path. Raises UsageError for a link that is unsafe."""
    # The owner and the target are read through one descriptor, because the link could be swapped between the two.
    with contextlib.suppress(OSError), _closing(os.open(path, os.O_PATH | os.O_NOFOLLOW)) as descriptor:
        status = os.fstat(descriptor)
        if not stat.S_ISLNK(status.st_mode):
            return None
        directory = path.parent.stat()
        invoking_uid, _ = _invoking_user() or (0, 0)
        trusted = (0, os.geteuid(), invoking_uid, directory.st_uid)
        if directory.st_mode & stat.S_ISVTX and status.st_uid not in trusted:
            raise UsageError(
                f"{path}: this symbolic link belongs to another user and is in a shared directory, so Acked does "
                "not follow it; remove it, or name another path"
            )
        return os.readlink("", dir_fd=descriptor)
    return None


def open_to_read(path: Path) -> BinaryIO:
    """Open a regular file. Raises OSError, also for a hard link to a file of another user than the directory's."""
    with _parent(path) as parent:
        return os.fdopen(_open_existing(parent, path.name, os.O_RDONLY), "rb")


def read(path: Path) -> bytes:
    """Return the content of a file. Raises OSError, as `open_to_read` does."""
    with open_to_read(path) as file:
        return file.read()


def create(path: Path, *, mode: int = 0o666, buffering: int = -1) -> BinaryIO:
    """Create an empty file and its missing parents, replacing any file or link of that name. Raises OSError."""
    with _parent(claim(path), create=True) as parent:
        return os.fdopen(_replace(parent, path.name, mode), "wb", buffering)


def open_named_output(named: Path) -> BinaryIO:
    """Open a file that the user has named for writing, as a shell does. Raises OSError or UsageError.

    It may be a link, a pipe or a device, such as /dev/stdout. Its directory must exist.
    """
    place = resolve(named.parent) / named.name
    target = resolve(place)
    if target != place and place.exists():
        return place.open("wb")
    if os.path.lexists(target) or not target.parent.is_dir():
        return os.fdopen(os.open(target, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW), "wb")
    return create(target)


def open_to_append(path: Path, *, mode: int = 0o666) -> BinaryIO:
    """Open a file for appending and reading. Create it and its parents if they are missing.

    Raises OSError, also if the file is not a regular one, or has another hard link.
    """
    return _open_to_append(claim(path), mode)


def make_directory(path: Path, *, exist_ok: bool = True) -> None:
    """Create a directory and its missing parents. Raises OSError."""
    if exist_ok:
        with _directory(claim(path), create=True):
            return
    with _parent(claim(path), create=True) as parent:
        _make_directory(parent, path.name)


@contextlib.contextmanager
def open_own_directory(path: Path) -> Iterator[int]:
    """Create a directory that is not given to the invoking user, and yield its descriptor. Raises OSError.

    Under sudo, the directory must be empty and only root may be able to change it. Programs can then safely use
    paths below the descriptor.
    """
    with _parent(claim(path), create=True) as parent:
        with contextlib.suppress(FileExistsError):
            os.mkdir(path.name, 0o755, dir_fd=parent)
        descriptor = os.open(path.name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    with _closing(descriptor):
        if _invoking_user():
            _exclude_other_users(descriptor)
        yield descriptor


def write(path: Path, data: bytes) -> None:
    """Write a file atomically, and create its missing parents. Raises DirectoryError or UsageError."""
    part = f".{path.name}.part"
    with explain_write_errors(path), _parent(claim(path), create=True) as parent:
        try:
            with os.fdopen(_replace(parent, part, 0o666), "wb") as file:
                file.write(data)
            os.replace(part, path.name, src_dir_fd=parent, dst_dir_fd=parent)
        except OSError:
            with contextlib.suppress(OSError):
                os.unlink(part, dir_fd=parent)
            raise


def write_json(path: Path, value: object) -> None:
    """Write a record or plain values as indented JSON."""
    write(path, msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n")


def link(path: Path, target: str) -> None:
    """Point the symbolic link `path` at `target` atomically. Raises OSError."""
    draft = f".{path.name}-{secrets.token_hex(8)}"
    with _parent(path) as parent:
        os.symlink(target, draft, dir_fd=parent)
        try:
            with _closing(os.open(draft, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)) as descriptor:
                status = os.fstat(descriptor)
                is_link = stat.S_ISLNK(status.st_mode) and status.st_nlink == 1
                if is_link and os.readlink("", dir_fd=descriptor) == target:
                    _give_to_user(descriptor)
            os.replace(draft, path.name, src_dir_fd=parent, dst_dir_fd=parent)
        except OSError:
            os.unlink(draft, dir_fd=parent)
            raise


def rename(path: Path, name: str) -> None:
    """Give a file or a directory another name in the same parent directory. Raises OSError.

    If it is a directory that Acked created, its manifest is updated, so that it does not count as a copy.
    """
    is_original = Manifest(path).original
    with _parent(path) as parent:
        os.rename(path.name, name, src_dir_fd=parent, dst_dir_fd=parent)
    if is_original:
        renamed = path.with_name(name)
        listed = _read(renamed).partition("\n")[2]
        write(renamed / FILE, f"{_line(name)}\n{listed}".encode())


def remove(path: Path) -> None:
    """Delete a file, a link or an empty directory, if it exists. Raises OSError."""
    with contextlib.suppress(FileNotFoundError), _parent(path) as parent:
        if stat.S_ISDIR(os.lstat(path.name, dir_fd=parent).st_mode):
            os.rmdir(path.name, dir_fd=parent)
        else:
            os.unlink(path.name, dir_fd=parent)


def remove_tree(path: Path) -> None:
    """Delete as much as possible of a file, or of a directory and its contents."""
    with contextlib.suppress(OSError), _parent(path) as parent:
        if stat.S_ISDIR(os.lstat(path.name, dir_fd=parent).st_mode):
            shutil.rmtree(path.name, ignore_errors=True, dir_fd=parent)
        else:
            os.unlink(path.name, dir_fd=parent)


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _parent(path: Path, *, create: bool = False) -> Iterator[int]:
    """Yield a descriptor of the directory that contains `path`. An OSError of the block gets the name `path`."""
    try:
        with _directory(path.parent, create=create) as descriptor:
            yield descriptor
    except OSError as error:
        error.filename = str(path)
        raise


@contextlib.contextmanager
def _directory(path: Path, *, create: bool = False) -> Iterator[int]:
    """Yield an O_PATH descriptor of a directory, which is reached without following a link. Raises OSError."""
    names = path.parts[1:] if path.anchor else path.parts
    descriptor = os.open(path.anchor or ".", os.O_PATH | os.O_DIRECTORY)
    try:
        for name in names:
            try:
                child = _enter(descriptor, name, create=create)
            except OSError as error:
                error.filename = str(path)
                raise
            os.close(descriptor)
            descriptor = child
        yield descriptor
    finally:
        os.close(descriptor)


def _enter(parent: int, name: str, *, create: bool) -> int:
    if name == "..":
        raise OSError(errno.EINVAL, "a path in a results directory must not contain `..`")
    try:
        return os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    except NotADirectoryError:
        _refuse_link(name, os.lstat(name, dir_fd=parent))
        raise
    except FileNotFoundError:
        if not create:
            raise
    with contextlib.suppress(FileExistsError):  # another run has just created it
        _make_directory(parent, name)
    return _enter(parent, name, create=False)


def _make_directory(parent: int, name: str) -> None:
    os.mkdir(name, dir_fd=parent)
    with _closing(os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)) as descriptor:
        # Someone may have swapped the directory after `mkdir`. They could just as well replace an empty one.
        if not os.listdir(descriptor):  # noqa: PTH208 - a path could be swapped again
            _give_to_user(descriptor)


def _exclude_other_users(directory: int) -> None:
    """Ensure that only root can change a directory's future contents. Someone may have swapped the directory."""
    status = os.fstat(directory)
    if status.st_uid != 0 or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise OSError(errno.EPERM, "a user other than root can change it")
    if os.listdir(directory):
        raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY))
    # A default ACL that was inherited from the parent would apply to everything below.
    if _DEFAULT_ACL in _attributes(directory):
        os.removexattr(directory, _DEFAULT_ACL)


def _attributes(descriptor: int) -> list[str]:
    try:
        return os.listxattr(descriptor)
    except OSError as error:
        if error.errno == errno.ENOTSUP:
            return []
        raise


def _replace(parent: int, name: str, mode: int) -> int:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(name, dir_fd=parent)
    return _open_new(parent, name, os.O_WRONLY, mode)


def _open_new(parent: int, name: str, flags: int, mode: int) -> int:
    descriptor = os.open(name, flags | os.O_CREAT | os.O_EXCL, mode, dir_fd=parent)
    _give_to_user(descriptor)
    return descriptor


def _open_to_append(path: Path, mode: int = 0o666) -> BinaryIO:
    flags = os.O_RDWR | os.O_APPEND
    with _parent(path, create=True) as parent:
        try:
            descriptor = _open_new(parent, path.name, flags, mode)
        except FileExistsError:
            descriptor = _open_existing(parent, path.name, flags)
    return os.fdopen(descriptor, "a+b")


def _open_existing(parent: int, name: str, flags: int) -> int:
    """Open a regular file. O_PATH lets it be inspected first, because opening a pipe or a device has effects."""
    with _closing(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)) as pinned:
        status = os.fstat(pinned)
        _refuse_link(name, status)
        if stat.S_ISDIR(status.st_mode):
            raise OSError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not stat.S_ISREG(status.st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        # Backups and caches may share files through hard links, but reading one must not reveal a foreign file.
        is_readable_copy = flags == os.O_RDONLY and status.st_uid == os.fstat(parent).st_uid
        if status.st_nlink > 1 and not is_readable_copy:
            raise OSError(errno.EMLINK, "it has another hard link")
        return os.open(f"/proc/self/fd/{pinned}", flags)


def _refuse_link(name: str, status: os.stat_result) -> None:
    if stat.S_ISLNK(status.st_mode):
        raise OSError(errno.ELOOP, f"{name} is a symbolic link, which Acked does not follow there")


def _invoking_user() -> tuple[int, int] | None:
    """Return the user ID and the group ID of the user who ran sudo, or None if no ordinary user did."""
    environment = masking.read_original()
    uid = environment.get("SUDO_UID", "")
    gid = environment.get("SUDO_GID", "")
    if not (_STARTED_AS_ROOT and uid.isdecimal() and gid.isdecimal() and int(uid)):
        return None
    return int(uid), int(gid)


def _give_to_user(descriptor: int) -> None:
    """Under sudo, give a new file to the invoking user, unless it is temporary. Print a warning if that fails."""
    user = _invoking_user()
    if user is None:
        return
    pinned = Path(f"/proc/self/fd/{descriptor}")
    try:
        if os.fstat(descriptor).st_uid == 0 and f"/{_PREFIX}" not in str(pinned.readlink()):
            os.chown(pinned, *user)
    except OSError as error:
        _warn_once(f"some of the new files still belong to root: {error.strerror}")


@functools.cache
def _warn_once(text: str) -> None:
    sys.stderr.write(f"acked: warning: {text}\n")


FILE = "acked-files.txt"

_CONTENTS = "/*"
_PART = re.compile(r"(?<![^/])\.([^/]+)\.part$")  # the temporary name that `write` uses
_recording: set[Path] = set()  # the directories whose manifests this process maintains


def begin(directory: Path) -> None:
    """Create a directory's manifest, in which this process will list the files it creates. Raises OSError."""
    directory = directory.absolute()
    _recording.add(directory)
    manifest = directory / FILE
    if not manifest.exists() or not manifest.stat().st_size:
        try:
            _append(manifest, f"{_line(directory.name)}\n{_line(manifest.name)}")
        except OSError:  # Do not leave an empty manifest behind if the disk is full.
            remove(manifest)
            raise


def resume(path: Path) -> None:
    """If a manifest lists the directory `path`, add the files that this process creates to that manifest."""
    path = path.absolute()
    for directory in (path, *path.parents):
        if _read(directory) and path in Manifest(directory):
            _recording.add(directory)
            return


def claim(path: Path, *, contents: bool = False) -> Path:
    """Add a file or a directory to the manifest before it is created, and return its path. Raises OSError.

    With `contents`, everything that is later put in the directory also belongs to Acked. Nothing is recorded if
    the path already exists, or is outside the directories of `begin` and `resume`. The functions of this module
    that create files call this themselves.
    """
    if not os.path.lexists(path):
        real = path.absolute()
        if directory := next((parent for parent in real.parents if parent in _recording), None):
            suffix = _CONTENTS if contents else ""
            _append(directory / FILE, f"\n{_line(real.relative_to(directory))}{suffix}")
    return path


class Manifest:
    """The list of files that Acked created in `directory`.

    `original` is false if the directory has no manifest, is a copy, or was renamed. For safety, the lines of a
    manifest are never used as paths. They are only compared with the names that exist in the directory.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        name, *lines = _read(directory).split("\n")
        self._lines = set(lines)
        self.original = bool(name) and name == _line(directory.name) and not directory.is_symlink()
        # The parents of a listed path count as listed too, because they are created without a line of their own.
        directories = {line.rpartition("/")[0] for line in self._lines}
        self._lines.update(
            str(parent) for directory in map(Path, directories) for parent in (directory, *directory.parents)
        )

    def __contains__(self, path: Path) -> bool:
        line = _line(path.relative_to(self.directory))
        is_listed = line in self._lines or _PART.sub(r"\1", line) in self._lines
        return (is_listed or path == self.directory) and not path.is_symlink()

    def foreign(self, path: Path) -> list[Path]:
        """Return the paths at or below `path` that Acked did not create."""
        return [entry for entry, created in self._walk(path) if not created]

    def own(self, path: Path) -> list[Path]:
        """Return the paths at or below `path` that Acked created. A directory comes after its contents."""
        return [entry for entry, created in self._walk(path) if created]

    def remove(self, path: Path) -> None:
        """Remove the files and then the empty directories that Acked created in `path`. Raises OSError."""
        for entry in self.own(path):
            with contextlib.suppress(FileNotFoundError):
                if not entry.is_dir() or entry.is_symlink() or not any(entry.iterdir()):
                    remove(entry)

    def _walk(self, path: Path, *, created: bool = False) -> Iterator[tuple[Path, bool]]:
        """Yield each path and whether Acked created it. A manifest comes after the files that it lists."""
        if not created and path not in self:
            yield path, False
            return
        if path.is_dir() and not path.is_symlink():
            created = created or _line(path.relative_to(self.directory)) + _CONTENTS in self._lines
            manifest = self if created else self._responsible_for(path)
            with contextlib.suppress(FileNotFoundError):
                for child in sorted(path.iterdir(), key=lambda entry: entry.name == FILE):
                    yield from manifest._walk(child, created=created)
        yield path, True

    def _responsible_for(self, directory: Path) -> "Manifest":
        """Return the directory's own manifest if it has a valid one, and otherwise this manifest."""
        inner = Manifest(directory)
        return inner if inner.original else self


def _read(directory: Path) -> str:
    with contextlib.suppress(OSError):
        return read(directory / FILE).decode("ascii", "replace")
    return ""


def _line(path: Path | str) -> str:
    return quote(os.fsencode(path))


def _append(manifest: Path, text: str) -> None:
    with _open_to_append(manifest) as file:
        file.write(text.encode())


_PREFIX = "acked-scratch-"


class Scratch:
    """A new temporary directory `path`, inside `within` or the system's temporary directory."""

    def __init__(self, within: Path | str | None = None) -> None:
        home = Path(within or temporary_directory())
        remove_abandoned(home)
        self.path = home.absolute() / f"{_PREFIX}{secrets.token_hex(4)}"
        with _parent(self.path) as parent:
            os.mkdir(self.path.name, 0o700, dir_fd=parent)
        self._lock = hold(self.path)
        # Lock first: `remove_abandoned` deletes unlocked directories with this file.
        _open_to_append(_marker(self.path)).close()

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Remove the directory and its contents."""
        _remove_scratch(self.path)
        os.close(self._lock)


def is_own(directory: Path) -> bool:
    """Return whether a directory contains Acked's results or temporary files."""
    return directory.name.startswith(_PREFIX) or (directory / FILE).exists()


def temporary_directory() -> str:
    """Return the system's temporary directory. Raises MissingError if it cannot be written."""
    try:
        return os.path.realpath(tempfile.gettempdir())
    except FileNotFoundError as error:
        raise MissingError("no temporary directory is writable; set TMPDIR to one that is") from error


def in_memory() -> str | None:
    """Return a directory that is backed by memory. Return None if there is none, or if TMPDIR is set."""
    if "TMPDIR" in os.environ:
        return None
    directory = os.path.realpath("/dev/shm")  # noqa: S108 - a fresh directory is made in it
    return directory if os.access(directory, os.W_OK) else None


def remove_abandoned(home: Path) -> None:
    """Remove this user's unlocked `Scratch` directories from `home`."""
    try:
        leftovers = [path for path in home.iterdir() if path.name.startswith(_PREFIX)]
    except OSError:
        return
    for path in leftovers:
        with contextlib.suppress(OSError):  # another process is removing it, or it is a file
            if path.lstat().st_uid != os.geteuid() or not _marker(path).exists():
                continue
            with lock_if_unused(path) as free:
                if free:
                    _remove_scratch(path)


def hold(directory: Path) -> int:
    """Take a shared lock on a directory, until this process and its forks close the returned descriptor."""
    descriptor = _open_to_lock(directory)
    with contextlib.suppress(OSError):
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    return descriptor


@contextlib.contextmanager
def lock_if_unused(directory: Path) -> Iterator[bool]:
    """Try to lock a directory exclusively for the duration of the block, and yield whether that succeeded."""
    descriptor = _open_to_lock(directory)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            yield False
        else:
            yield True
    finally:
        os.close(descriptor)


def _open_to_lock(directory: Path) -> int:
    with _directory(directory) as pinned:
        return os.open(".", os.O_RDONLY | os.O_DIRECTORY, dir_fd=pinned)


def _remove_scratch(directory: Path) -> None:
    """Remove the marker last, so that a later run continues if this process is killed meanwhile."""
    for path in [path for path in directory.glob("*") if path != _marker(directory)]:
        remove_tree(path)
    remove_tree(directory)


def _marker(directory: Path) -> Path:
    """Return the file whose existence shows that a `Scratch` directory has been locked by its creator."""
    return directory / f".{directory.name}"
