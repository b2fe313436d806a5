"""The state shared by all threads of a *side*, which is one of the two servers that mirror a directory.

`Side` is the failover state machine. It does no I/O: it puts the state that must be saved into `desired`, and
`keep_saving` writes that state to the disk. `Side.durable` is the state that is known to be on the disk. It is
None until the first write, while a write is in progress, and after a write has failed.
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
from nodes.mirror.side import CopyState, SavedState, Side, WitnessRecord


def record_of(fields: list[object] | None) -> WitnessRecord | None:
    """Convert a JSON list to a witness record. Raises TypeError if the list is malformed."""
    match fields:
        case None:
            return None
        case [int(version), int(generation), str(primary), bool(in_sync)]:
            return WitnessRecord(version, generation, primary, in_sync)
    raise TypeError(f"malformed witness record: {fields!r}")


class LineLog:
    """Logs lines to standard error, and omits a line if it repeats the previous line with the same subject."""

    def __init__(self) -> None:
        self._last: dict[str, str] = {}

    def write(self, subject: str, text: object) -> None:
        """Log a line. The text is escaped because it may come from another machine."""
        line = f"{subject}: {text}".encode("unicode_escape").decode()
        if self._last.get(subject) != line:
            self._last[subject] = line
            sys.stderr.write(f"{time.strftime('%F %T')} {line}\n")


class MirrorNode:
    """The role, the files and the saved state of one side."""

    def __init__(self, settings: Settings, name: str) -> None:
        self.settings = settings
        self.log = LineLog()
        self.lock = threading.RLock()
        """Protects `side`, the failover state machine."""
        self.changed = threading.Condition(self.lock)
        """Notified when the role or the saved state changes."""
        self.role = threading.Lock()
        """Held while acting as primary or as secondary, so that only one role uses the files at a time."""
        self.position: int | None = None
        """The sequence number of the last change applied to the files, or None during resynchronization."""
        self.alone_s = time.monotonic()
        """The last time that a flush returned without waiting for the other side. Initially the start time."""
        self._file = StateFile(settings.data)
        self._boot = boot_token()
        files = self._file.directory / "files"
        if files.is_symlink():
            raise OSError(f"{settings.data}/files must be a directory, not a link")
        if not files.exists():  # this side has no copy, regardless of the saved state
            self._file.write([*SavedState(), self._boot])
            files.mkdir()
        self.side = Side(name, settings.rules, self._load(), time.monotonic())
        self.directory = MirroredDirectory(files, self._flush_failed)

    def connect(self, name: str, silence_s: float) -> contextlib.closing[Connection]:
        """Connect to another machine, and return the connection as a context manager. Raises OSError."""
        address = (name, self.settings.port)
        secret = self.settings.secret
        return contextlib.closing(Connection.open(address, secret, silence_s, source=self.side.name))

    def receive_mark(self, mark: int) -> None:
        """Process the other side's *mark*, which is a counter that detects outdated copies."""
        with self.lock:
            self.side.receive_mark(mark, time.monotonic())
            if self.side.desired != self.side.durable:
                self.changed.notify_all()

    def await_saved(self, is_active: Callable[[], bool]) -> None:
        """Wait until the state is saved. The caller must hold `lock`. Raises OSError if `is_active()` is false."""
        self.changed.notify_all()
        while is_active():
            if self.side.durable == self.side.desired:
                return
            self.changed.wait(self.settings.rules.heartbeat_s)
        raise OSError("this server's role changed before its state was saved")

    def keep_saving(self) -> None:
        """Save the side's state whenever it changes. This method never returns."""
        side = self.side
        while True:
            with self.lock:
                self.changed.wait_for(lambda: side.durable != side.desired)
                state = side.desired
                side.durable = None
            try:
                self._file.write([*state, self._boot])
            except OSError as error:
                self.log.write("state", f"cannot be saved: {error}")
                time.sleep(self.settings.rules.heartbeat_s)
                continue
            with self.lock:
                side.saved(state)
                self.changed.notify_all()

    def _load(self) -> SavedState:
        """Return the saved state. If the file is damaged, the copy of the files counts as inconsistent.

        The file holds the fields of `SavedState`, followed by the `boot_token` at the time of writing. If the
        token has changed since then, the machine may have lost its page cache.
        """
        try:
            if (fields := self._file.read()) is None:
                return SavedState()
            copy, acted, volatile, *mark, boot_token = fields
            saved = SavedState(CopyState(copy), record_of(acted), volatile, *map(int, mark))
        except (TypeError, ValueError):
            return SavedState(CopyState.INCONSISTENT)
        return saved if boot_token == self._boot else saved.after_power_cut()

    def _flush_failed(self) -> None:
        with self.lock:
            self.side.flush_failed()
            self.changed.notify_all()
        self.log.write("disk", "a flush has failed")


SECTOR = 512


class StateFile:
    """A locked file named `state`, in a directory that only this user can access. All methods can raise OSError.

    The file is a single sector that is overwritten in place, so a write is atomic and succeeds on a full disk.
    """

    def __init__(self, directory: Path) -> None:
        checked = open_without_links(directory, os.O_DIRECTORY)
        require_private(checked, directory)
        self.directory = Path(f"/proc/self/fd/{checked}")
        """A path that refers to the opened directory even if that directory is later renamed or replaced."""
        self._file = open_without_links("state", os.O_RDWR | os.O_CREAT, checked)
        require_private(self._file, directory / "state")
        self._name_is_durable = False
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
        if self._name_is_durable:
            return
        for path in (self.directory, self.directory / ".."):
            directory = os.open(path, os.O_RDONLY)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)
        self._name_is_durable = True


def boot_token() -> str:
    """Return a token that changes whenever this machine may have lost its page cache.

    The kernel's boot ID is not suitable: it stays the same when a power cut is simulated for a single container.
    """
    path = Path(f"/dev/shm/acked-mirror-boot-{os.geteuid()}")  # noqa: S108
    new_token = secrets.token_hex(8)
    with contextlib.suppress(OSError):
        path.symlink_to(new_token)
    with contextlib.suppress(OSError):
        if path.lstat().st_uid == os.geteuid():
            return str(path.readlink())
    return new_token
