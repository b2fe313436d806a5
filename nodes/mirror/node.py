"""What the threads of one side share: its decisions, its files and its state on disk.

A machine's own state in one sector, which is overwritten in place: atomically, and also on a full disk.
"""

import contextlib
import fcntl
import json
import os
import secrets
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from nodes.mirror.files import MirroredDirectory, open_without_links
from nodes.mirror.network import Connection
from nodes.mirror.settings import Settings, require_private
from nodes.mirror.side import CopyState, Saved, Side, WitnessRecord


def record_of(fields: list[object] | None) -> WitnessRecord | None:
    """Return a record that came as JSON. Raises TypeError."""
    match fields:
        case None:
            return None
        case [int(version), int(generation), str(primary), bool(in_sync)]:
            return WitnessRecord(version, generation, primary, in_sync)
    raise TypeError(f"not a record: {fields!r}")


class LineLog:
    """Prints lines to the standard error. A line that repeats the last one on its subject is left out."""

    def __init__(self) -> None:
        self._last: dict[str, str] = {}

    def say(self, subject: str, text: object) -> None:
        """Print a line. It may quote other machines, so it is escaped."""
        if self._last.get(subject) != (line := f"{subject}: {text}".encode("unicode_escape").decode()):
            self._last[subject] = line
            sys.stderr.write(f"{time.strftime('%F %T')} {line}\n")


class MirrorNode:
    """One side. `lock` guards `side` and its term, and `changed` wakes those who wait for a role or a save.

    A term or a stream holds `role` while it uses the files. `position` is how far the files have come in the
    stream, or None while they are repaired. No flush has returned with only one copy since `alone_s`.
    """

    def __init__(self, settings: Settings, name: str) -> None:
        self.settings = settings
        self.log = LineLog()
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.role = threading.Lock()
        self.position: int | None = None
        self.alone_s = time.monotonic()
        self._file, self._boot = StateFile(settings.data), boot()
        files = self._file.directory / "files"
        if files.is_symlink():
            raise OSError(f"{settings.data}/files must be a directory, not a link")
        if not files.exists():  # whatever the state says, this side has no copy
            self._file.write([*Saved(), self._boot])
            files.mkdir()
        self.side = Side(name, settings.rules, self._load(), time.monotonic())
        self.directory = MirroredDirectory(files, self._flush_failed)

    def connect(self, name: str, silence_s: float) -> contextlib.closing[Connection]:
        """Connect to another machine, for a `with` block. Raises OSError."""
        address, secret = (name, self.settings.port), self.settings.secret
        return contextlib.closing(Connection.open(address, secret, silence_s, source=self.side.name))

    def hear_mark(self, mark: int) -> None:
        """Pass the peer's mark to the side, and have the side's next one saved."""
        with self.lock:
            self.side.hear_mark(mark, time.monotonic())
            if self.side.wanted != self.side.durable:
                self.changed.notify_all()

    def await_saved(self, lasts: Callable[[], bool]) -> None:
        """Wait, with the lock, until the side's state is on its disk. Raises OSError if the role ends first."""
        self.changed.notify_all()
        while lasts():
            if self.side.durable == self.side.wanted:
                return
            self.changed.wait(self.settings.rules.heartbeat_s)
        raise OSError("this side has lost its role")

    def keep_saving(self) -> None:
        """Keep the disk equal to the side's state, for ever."""
        side = self.side
        while True:
            with self.lock:
                self.changed.wait_for(lambda: side.durable != side.wanted)
                state, side.durable = side.wanted, None
            try:
                self._file.write([*state, self._boot])
            except OSError as error:
                self.log.say("state", f"can't be saved: {error}")
                time.sleep(self.settings.rules.heartbeat_s)
                continue
            with self.lock:
                side.saved(state)
                self.changed.notify_all()

    def _load(self) -> Saved:
        try:
            if (fields := self._file.read()) is None:
                return Saved()
            copy, acted, volatile, *mark, boot = fields
            saved = Saved(CopyState(copy), record_of(acted), volatile, *map(int, mark))
        except (TypeError, ValueError):
            return Saved(CopyState.INCONSISTENT)
        return saved if boot == self._boot else saved.after_power_cut()

    def _flush_failed(self) -> None:
        with self.lock:
            self.side.flush_failed()
            self.changed.notify_all()
        self.log.say("disk", "a flush has failed")


SECTOR = 512


class StateFile:
    """The file `state` in a private directory. Only one process at a time can have it. All methods raise OSError."""

    def __init__(self, directory: Path) -> None:
        checked = open_without_links(directory, os.O_DIRECTORY)
        require_private(checked, directory)
        self.directory = Path(f"/proc/self/fd/{checked}")
        """The directory that was checked, even if another one takes its name."""
        self._file = open_without_links("state", os.O_RDWR | os.O_CREAT, checked)
        require_private(self._file, directory / "state")
        self._named = False
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(f"another mirror uses {directory}") from None

    def read(self) -> Any:
        """Return the saved value, or None if there is none. Raises ValueError if the file is damaged."""
        content = os.pread(self._file, SECTOR, 0).strip(b"\0")
        return json.loads(content) if content else None

    def write(self, value: Any) -> None:
        """Replace the value, and flush it."""
        os.pwrite(self._file, json.dumps(value).encode().ljust(SECTOR), 0)
        os.fdatasync(self._file)
        for path in () if self._named else (self.directory, self.directory / ".."):
            directory = os.open(path, os.O_RDONLY)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)
        self._named = True


def boot() -> str:
    """Return a text that changes whenever this machine may have lost its page cache.

    The kernel's boot id would not do: containers share it, and may lose their disks' caches one by one.
    """
    path, fresh = Path(f"/dev/shm/acked-mirror-boot-{os.geteuid()}"), secrets.token_hex(8)  # noqa: S108
    with contextlib.suppress(OSError):
        path.symlink_to(fresh)
    with contextlib.suppress(OSError):
        if path.lstat().st_uid == os.geteuid():
            return str(path.readlink())
    return fresh
