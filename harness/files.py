"""Writes files atomically, tracks which files Acked created, and manages temporary directories.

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
import itertools
import os
import re
import shutil
import stat
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import msgspec

from harness.errors import DirectoryError, MissingError, UsageError

_FULL = {errno.ENOSPC, errno.EDQUOT}


@contextlib.contextmanager
def explain_write_errors(path: Path, fix: str = "") -> Iterator[None]:
    """Convert an OSError from writing under `path` to a one-line error that ends with the advice in `fix`.

    Raises DirectoryError if the disk is full, and UsageError for any other problem.
    """
    try:
        yield
    except OSError as error:
        text = f"{error.filename or path}: cannot be written: {error.strerror or error}{fix}"
        raise (DirectoryError if error.errno in _FULL else UsageError)(text) from error


def write(path: Path, data: bytes) -> None:
    """Write a file atomically. If it is new, list it in the manifest. Raises DirectoryError or UsageError."""
    with explain_write_errors(path):
        part = path.with_name(f".{path.name}.part")
        try:
            claim(note_created(path))
            part.unlink(missing_ok=True)  # do not write through a symbolic link that someone else put here
            part.write_bytes(data)
            part.replace(path)
        except OSError as error:
            with contextlib.suppress(OSError):
                part.unlink()
            error.filename = path  # report the final name rather than the temporary one
            raise


def write_json(path: Path, value: object) -> None:
    """Write a record or plain values as indented JSON."""
    write(path, msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n")


FILE = "acked-files.txt"

_CONTENTS = "/*"
_PART = re.compile(r"(?<![^/])\.([^/]+)\.part$")  # the temporary name that `write` uses
_recording: set[Path] = set()  # the directories whose manifests this process maintains
_created: set[Path] = set()  # the paths that this process has created or replaced


def begin(directory: Path) -> None:
    """Create a directory's manifest, in which this process will list the files it creates. Raises OSError."""
    directory = directory.resolve()
    _recording.add(directory)
    manifest = directory / FILE
    if not manifest.exists() or not manifest.stat().st_size:
        try:
            _append(note_created(manifest), f"{_line(directory.name)}\n{_line(manifest.name)}")
        except OSError:  # Do not leave an empty manifest behind if the disk is full.
            manifest.unlink(missing_ok=True)
            raise


def resume(path: Path) -> None:
    """If a manifest lists the directory `path`, add the files that this process creates to that manifest."""
    path = path.resolve()
    for directory in (path, *path.parents):
        if _read(directory) and path in Manifest(directory):
            _recording.add(directory)
            return


def claim(path: Path, *, contents: bool = False) -> Path:
    """Add a file or a directory to the manifest before it is created, and return its path. Raises OSError.

    With `contents`, everything that is later put in the directory also belongs to Acked. Nothing is recorded if
    the path already exists. Outside the directories of `begin` and `resume`, it is only noted for `hand_over`.
    """
    if not os.path.lexists(path):
        real = Path(os.path.realpath(note_created(path)))
        if directory := next((parent for parent in real.parents if parent in _recording), None):
            _append(directory / FILE, "\n" + _line(real.relative_to(directory)) + _CONTENTS * contents)
    return path


def note_created(path: Path) -> Path:
    """Note for `hand_over` that `path` and its missing parents are about to be created, and return `path`."""
    real = Path(os.path.realpath(path.parent), path.name)
    if _PREFIX not in str(real):  # a worker would otherwise accumulate the paths of its temporary files
        _created.update((real, *itertools.filterfalse(os.path.lexists, real.parents)))
    return path


def hand_over() -> None:
    """Under sudo, give the invoking user what this command has created. Print a warning if that fails.

    That is each noted path, and what the manifest of a noted directory lists. Modes do not change. A path is left
    alone if it has another hard link, or if a symbolic link or a mount has appeared on the way to it.
    """
    uid, gid = (os.environ.get(name, "") for name in ("SUDO_UID", "SUDO_GID"))
    if os.geteuid() != 0 or not (uid.isdecimal() and gid.isdecimal() and int(uid)):
        return
    paths = set(_created)
    try:
        for manifest in (manifest for manifest in map(Manifest, _created) if manifest.original):
            paths.update(manifest.own(manifest.directory))
        for path in sorted(paths, reverse=True):  # a directory stays root's until its contents are done
            base = next(parent for parent in path.parents if parent not in paths)
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                _give(path, base, int(uid), int(gid))
    except OSError as error:
        sys.stderr.write(f"acked: warning: some of the new files still belong to root: {error}\n")


def _give(path: Path, base: Path, uid: int, gid: int) -> None:
    """Change the owner of `path`. `base` is its nearest parent that existed before the command."""
    with _pin(path) as (pinned, mount), _pin(base) as (_, base_mount):
        status = pinned.stat()
        has_one_name = stat.S_ISDIR(status.st_mode) or status.st_nlink == 1
        if status.st_uid == 0 and has_one_name and pinned.readlink() == path and mount == base_mount:
            os.chown(pinned, uid, gid)


@contextlib.contextmanager
def _pin(path: Path) -> Iterator[tuple[Path, list[str]]]:
    """Yield a name that refers to this file even if `path` is replaced meanwhile, and the ID of its mount."""
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    try:
        details = Path(f"/proc/self/fdinfo/{descriptor}").read_text()
        yield Path(f"/proc/self/fd/{descriptor}"), re.findall(r"mnt_id:.*", details)
    finally:
        os.close(descriptor)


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
        directories = {line.rpartition("/")[0] for line in self._lines}
        self._lines.update(
            str(parent) for directory in map(Path, directories) for parent in (directory, *directory.parents)
        )

    def __contains__(self, path: Path) -> bool:
        line = _line(path.relative_to(self.directory))
        entered = line in self._lines or _PART.sub(r"\1", line) in self._lines
        return (entered or path == self.directory) and not path.is_symlink()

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
                if not entry.is_dir() or entry.is_symlink():
                    entry.unlink()
                elif not any(entry.iterdir()):
                    entry.rmdir()

    def _walk(self, path: Path, *, created: bool = False) -> Iterator[tuple[Path, bool]]:
        """Yield each path and whether Acked created it. A manifest comes after the files that it lists."""
        if not created and path not in self:
            yield path, False
            return
        if path.is_dir() and not path.is_symlink():
            created = created or _line(path.relative_to(self.directory)) + _CONTENTS in self._lines
            manifest = inner if not created and (inner := Manifest(path)).original else self
            with contextlib.suppress(FileNotFoundError):
                for child in sorted(path.iterdir(), key=lambda entry: entry.name == FILE):
                    yield from manifest._walk(child, created=created)
        yield path, True


def _read(directory: Path) -> str:
    path = directory / FILE
    with contextlib.suppress(OSError):
        if path.is_file() and not path.is_symlink():
            return path.read_text("ascii", "replace")
    return ""


def _line(path: Path | str) -> str:
    return quote(os.fsencode(path))


def _append(manifest: Path, text: str) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
    with os.fdopen(os.open(manifest, flags, 0o666), "w") as file:
        file.write(text)


_PREFIX = "acked-scratch-"


class Scratch:
    """A new temporary directory `path`, inside `within` or the system's temporary directory."""

    def __init__(self, within: Path | str | None = None) -> None:
        home = Path(within or temporary_directory())
        remove_abandoned(home)
        self.path = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=home))
        self._lock = hold(self.path)
        # Lock first: `remove_abandoned` deletes unlocked directories with this file.
        _marker(self.path).touch()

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
        return tempfile.gettempdir()
    except FileNotFoundError as error:
        raise MissingError("no temporary directory is writable; set TMPDIR to one that is") from error


def in_memory() -> str | None:
    """Return a directory that is backed by memory. Return None if there is none, or if TMPDIR is set."""
    if "TMPDIR" in os.environ:
        return None
    return "/dev/shm" if os.access("/dev/shm", os.W_OK) else None  # noqa: S108 - a fresh directory is made in it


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
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    with contextlib.suppress(OSError):
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    return descriptor


@contextlib.contextmanager
def lock_if_unused(directory: Path) -> Iterator[bool]:
    """Try to lock a directory exclusively for the duration of the block, and yield whether that succeeded."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            yield False
        else:
            yield True
    finally:
        os.close(descriptor)


def _remove_scratch(directory: Path) -> None:
    """Remove the marker last, so that a later run continues if this process is killed meanwhile."""
    for path in [path for path in directory.glob("*") if path != _marker(directory)]:
        shutil.rmtree(path, ignore_errors=True)
        with contextlib.suppress(OSError):  # it was a directory
            path.unlink()
    shutil.rmtree(directory, ignore_errors=True)


def _marker(directory: Path) -> Path:
    return directory / f".{directory.name}"
