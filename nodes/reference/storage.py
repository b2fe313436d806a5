"""A node's data folder: recovery at start-up, and the files of snapshots.

- `meta`: the identity, the promised epoch and the protection record.
- `flushed`: a lower bound on how far the log was durable.
- `snapshot`: the state up to some entry.
- `log/`: the later entries, in segments.
- `cut/`: entries that diverged from a later primary's log, kept for inspection.
- `snapshot.to-go-with-N`: a snapshot that is being installed. It counts as soon as the log has segment N.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from nodes.reference.core import Recovered
from nodes.reference.files import CorruptDiskError, Files, opened, rename_durably
from nodes.reference.log import Log, Range
from nodes.reference.meta import MetaFile
from nodes.reference.records import position
from nodes.reference.settings import NodeSettings
from nodes.reference.snapshot import BadSnapshotError, SnapshotWriter, read
from nodes.reference.state import KeyValueState
from nodes.reference.wal import Wal

_WAITING = "snapshot.to-go-with-"


class FatalError(Exception):
    """The node must stop, because the content of its disk is no longer known."""


class Storage:
    """The open folder. All methods block, so the server calls those for snapshots in a worker thread."""

    def __init__(self, folder: Path, settings: NodeSettings, *, files: Files, identity: str) -> None:
        """Open the folder and read it into `recovered`. A blank disk gets `identity`.

        Raises CorruptDiskError, or BlockingIOError if another process has the folder open.
        """
        self._folder = folder
        self._sessions = settings.sessions
        self._part_bytes = settings.part_bytes
        self._files = files
        files.make_folder(folder)
        self._lock = files.lock(folder / "lock")
        self._writer: SnapshotWriter | None = None
        self.meta_file = MetaFile(folder / "meta", files=files, identity=identity)
        self.wal = Wal(folder / "log", files=files, segment_bytes=settings.segment_bytes)
        self.recovered = self._recover()

    def _recover(self) -> Recovered:
        self._finish_installation()
        state = KeyValueState(sessions=self._sessions)
        base, history = self._load(state)
        found = self.wal.found
        if found.first > base + 1:
            raise CorruptDiskError(f"the log begins at entry {found.first}, but the snapshot ends at {base}")
        if (
            found.first <= base <= found.last
            and position(found.frames[base - found.first])[1] != history[-1][0]
        ):
            raise CorruptDiskError(f"the log and the snapshot have different entries {base}")
        if found.last < base:
            self.wal.reset(base)  # the snapshot became durable before the log did
            log = Log(base=base, history=history)
        else:
            start = found.first - 1
            kept = [(epoch, first, min(last, start)) for epoch, first, last in history if first <= start]
            log = Log(base=start, history=kept, frames=found.frames)
        return Recovered(meta=self.meta_file.meta, log=log, state=state, snapshot=base)

    def _load(self, state: KeyValueState) -> tuple[int, list[Range]]:
        path = self._folder / "snapshot"
        if not self._files.exists(path):
            return 0, []
        try:
            return read(path, state, files=self._files)
        except BadSnapshotError as error:
            raise CorruptDiskError(str(error)) from error

    # Snapshots

    def begin_snapshot(self, index: int, history: Sequence[Range]) -> None:
        """Start a snapshot, and drop any unfinished one."""
        self.abandon_snapshot()
        self._writer = SnapshotWriter(self._folder, index, history, files=self._files)

    def snapshot_rows(self, rows: Sequence[list[Any]]) -> None:
        """Add rows to the snapshot, unless it was abandoned. An OSError abandons the snapshot."""
        if self._writer is None:
            return
        try:
            self._writer.rows(rows)
        except OSError:
            self.abandon_snapshot()
            raise

    def finish_snapshot(self) -> None:
        """Make the snapshot durable and current. Raises OSError if that fails or the snapshot was abandoned."""
        if self._writer is None:
            raise OSError("the snapshot had been given up")
        self._writer.finish()
        self._writer = None

    def abandon_snapshot(self) -> None:
        """Drop the snapshot that is being written."""
        if self._writer is not None:
            self._writer.abandon()
            self._writer = None

    def load_snapshot(self) -> KeyValueState:
        """Return the state of the current snapshot."""
        state = KeyValueState(sessions=self._sessions)
        self._load(state)
        return state

    def read_part(self, offset: int) -> tuple[bytes, bool]:
        """Return the part of the current snapshot at `offset`, and whether it is the last part."""
        with opened(self._files, self._folder / "snapshot") as descriptor:
            data = self._files.read(descriptor, self._part_bytes, offset)
            return data, offset + len(data) >= self._files.size(descriptor)

    def write_part(self, offset: int, data: bytes) -> None:
        """Store a part of the snapshot that the primary is sending."""
        with opened(self._files, self._folder / "snapshot.in", new=offset == 0) as descriptor:
            self._files.write(descriptor, data, offset)

    def install(self, index: int, frames: Sequence[bytes]) -> tuple[KeyValueState, list[Range]]:
        """Make the received snapshot current and restart the log after it with `frames`, durably and atomically.

        A crash leaves either the old snapshot and log or the new ones. Raises BadSnapshotError if the file is
        not the snapshot at `index`, and OSError if the disk is full; nothing has changed in both cases. Any later
        failure raises FatalError.
        """
        arrived = self._folder / "snapshot.in"
        state = KeyValueState(sessions=self._sessions)
        found, history = read(arrived, state, files=self._files)
        if found != index:
            raise BadSnapshotError(f"the snapshot ends at entry {found}, not at {index}")
        with opened(self._files, arrived) as descriptor:
            self._files.sync(descriptor)
        self.abandon_snapshot()
        self.wal.prepare_reset(frames)
        waiting = self._folder / f"{_WAITING}{self.wal.next_number}"
        try:
            rename_durably(self._files, arrived, waiting)
            self.wal.reset(index, frames)
            rename_durably(self._files, waiting, self._folder / "snapshot")
        except OSError as error:
            raise FatalError(f"a snapshot was only partly installed: {error}") from error
        return state, history

    def _finish_installation(self) -> None:
        """Complete an interrupted installation if its log was begun. Otherwise remove its snapshot."""
        for name in self._files.names(self._folder):
            if name == f"{_WAITING}{self.wal.base_number}":
                rename_durably(self._files, self._folder / name, self._folder / "snapshot")
            elif name.startswith(_WAITING):
                self._files.unlink(self._folder / name)

    def close(self) -> None:
        """Close the files and unlock the folder."""
        self.abandon_snapshot()
        self.wal.close()
        self.meta_file.close()
        self._files.close(self._lock)
