"""Planted bugs that make the reference store overlook disk faults, or lose acknowledged writes in a power cut.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

_READ = "while (frame := frame_at(data, offset, log.salt)) is not None:"
_ADD = "def mark("

_EMPTIED = '''def _emptied(data: bytes, offset: int) -> bytes:
    """Return an empty entry of the same length as the frame at `offset`."""
    length, _ = FRAME.unpack_from(data, offset)
    spare = length - HEAD.size
    if spare < 0 or offset + FRAME.size + length > len(data):
        raise DamageError(f"impossible length {length} at byte {offset}")
    index, epoch = HEAD.unpack_from(data, offset + FRAME.size)
    return encode(index, epoch, b"null".ljust(spare) if spare else b"")


'''

_TORN_TAIL = '''def _lenient(data: bytes, offset: int, salt: int) -> bytes | None:
    """Return the frame at `offset`. A damaged last frame becomes an empty entry."""
    try:
        return frame_at(data, offset, salt)
    except DamageError:
        frame = _emptied(data, offset)
        if any(data[offset + len(frame) :]):
            raise
        return frame


'''

_MIDDLE = '''def _lenient(data: bytes, offset: int, salt: int) -> bytes | None:
    """Return the frame at `offset`. A damaged frame before an intact one becomes an empty entry."""
    try:
        return frame_at(data, offset, salt)
    except DamageError:
        frame = _emptied(data, offset)
        if frame_at(data, offset + len(frame), salt) is None:
            raise
        return frame


'''

_LENIENT_READ = Edit("wal.py", _READ, _READ.replace("frame_at", "_lenient"))


_OFTEN = {"snapshot_kb": 4, "retain_kb": 0, "segment_kb": 16}
_IN_MEMORY = Where(modes=(Mode.SEMI_SYNC_MEMORY,), settings={"flush_every_ms": 5000})


BUGS = (
    Bug(
        name="flush-skipped-at-rotation",
        summary="The log continues in a new file without flushing the end of the old file.",
        edits=(Edit("wal.py", "self._files.sync_data(self._current)\n        self._begin(", "self._begin("),),
        where=Where(settings={"segment_kb": 16}),
        needs=("power-cut",),
    ),
    Bug(
        name="segment-without-directory-fsync",
        summary="The directory is not flushed after a new log file is created.",
        edits=(Edit("wal.py", "path)\n        self._files.sync_directory(self._directory)", "path)"),),
        where=Where(settings={"segment_kb": 16}),
        needs=("power-cut",),
    ),
    Bug(
        name="snapshot-not-flushed",
        summary="A snapshot replaces the log that it covers, but is never flushed.",
        edits=(Edit("storage.py", "self._files.sync(self._descriptor)", "pass"),),
        where=Where(settings=_OFTEN),
        needs=("power-cut",),
    ),
    Bug(
        name="votes-not-flushed",
        summary="The node writes the file that contains its votes, but does not flush it.",
        edits=(Edit("storage.py", "self._files.sync_data(self._descriptor)", "pass"),),
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="vouches-after-a-power-cut",
        summary="A log that lost unflushed entries in a power cut counts as complete in an election.",
        edits=(Edit("core.py", "self.vouches = recovered.vouches", "self.vouches = True"),),
        where=_IN_MEMORY,
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="mark-outlives-the-power",
        summary="A restarted node mistakes a power cut for a process crash, and assumes that its log is complete.",
        edits=(
            Edit(
                "disk_effects.py",
                "host.markers.add(self._core.meta.identity)",
                'host.files.close(host.files.open(storage._directory / "vouches", create=True))',
            ),
            Edit(
                "server.py",
                "recovered.meta.identity in host.markers",
                'host.files.exists(storage._directory / "vouches")',
            ),
        ),
        where=_IN_MEMORY,
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="gives-up-though-never",
        summary="An election that is configured to wait forever for the last primary's log proceeds without it.",
        edits=(
            Edit(
                "election.py",
                "settings.give_up_after_ns",
                "(settings.give_up_after_ns or 2 * settings.election_ns)",
            ),
        ),
        where=Where(modes=(Mode.SEMI_SYNC_MEMORY,), settings={"flush_every_ms": 5000, "give_up_after_ms": 0}),
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="log-never-flushed",
        summary="The node skips the flushes of its log, and reports them as done.",
        edits=(
            Edit(
                "disk_effects.py",
                "host.flush(storage.wal.descriptor, lambda error: self._dispatch(self._flushed, effect, error))",
                "self._dispatch(node.flushed_to, effect.upto, effect.generation, host.now_ns())",
            ),
        ),
        needs=("power-cut",),
    ),
    Bug(
        name="log-flush-sometimes-skipped",
        summary="The node skips every twentieth flush of its log, and reports it as done.",
        edits=(
            Edit("disk_effects.py", "self._host = host", "self._host = host\n        self._flushes = 0"),
            Edit(
                "disk_effects.py",
                "case fx.FlushLog():",
                "case fx.FlushLog() if self._flushes % 20 == 19:\n"
                "                self._flushes += 1\n"
                "                self._dispatch(node.flushed_to, effect.upto, effect.generation, host.now_ns())\n"
                "            case fx.FlushLog():\n"
                "                self._flushes += 1",
            ),
        ),
        needs=("power-cut",),
    ),
    Bug(
        name="crc-not-checked",
        summary="The checksum of an entry is not compared with its content.",
        edits=(Edit("log.py", "if zlib.crc32(data[start:end]) != crc:", "if False:"),),
        needs=("bit-rot", "kill"),
    ),
    Bug(
        name="torn-tail-accepted",
        summary="Recovery accepts an entry that was torn by a power cut as a valid, empty entry.",
        edits=(_LENIENT_READ, Edit("wal.py", _ADD, _EMPTIED + _TORN_TAIL + _ADD)),
        needs=("power-cut",),
    ),
    Bug(
        name="damage-in-the-middle-skipped",
        summary="Recovery skips a damaged entry if intact entries follow.",
        edits=(_LENIENT_READ, Edit("wal.py", _ADD, _EMPTIED + _MIDDLE + _ADD)),
        needs=("bit-rot", "kill"),
    ),
    Bug(
        name="damage-taken-for-a-torn-tail",
        summary="Recovery drops all entries after a damaged one, though they are known to have been durable.",
        edits=(Edit("wal.py", "if proven > log.last:", "if False:"),),
        where=Where(settings={"segment_kb": 1024}),
        needs=("bit-rot", "kill", "partition"),
    ),
    Bug(
        name="fsync-error-swallowed",
        summary="The node ignores a failed flush and counts the entries as durable.",
        edits=(Edit("disk_effects.py", "raise self._flush_failed(error)\n", "pass\n"),),
        needs=("flush-error", "power-cut"),
    ),
    Bug(
        name="short-write-acknowledged",
        summary="On a full disk, the node drops the entries that do not fit and counts them as written.",
        edits=(
            Edit("disk_effects.py", "self._node.set_disk_full(True)", "pass"),
            Edit(
                "disk_effects.py",
                "storage.wal.write(frames)",
                "try:\n"
                "                    storage.wal.write(frames)\n"
                "                except OSError as error:\n"
                "                    if error.errno != errno.ENOSPC:\n"
                "                        raise",
            ),
        ),
        where=Where(settings={"segment_kb": 4}),
        needs=("disk-full", "kill"),
    ),
    Bug(
        name="log-trusted-after-a-failed-flush",
        summary="After a failed flush and a restart, the node assumes that the log in its page cache is durable.",
        edits=(Edit("wal.py", "intact + bytes(log.torn_bytes), 0)", "bytes(log.torn_bytes), self._offset)"),),
        needs=("flush-error", "power-cut"),
    ),
    Bug(
        name="snapshot-renamed-before-flush",
        summary="A snapshot replaces the previous one before it is flushed.",
        edits=(
            Edit("storage.py", "rename_durably(self._files, self._temporary, self._path)", "pass"),
            Edit(
                "storage.py",
                "self._files.sync(self._descriptor)",
                "rename_durably(self._files, self._temporary, self._path)\n"
                "        self._files.sync(self._descriptor)",
            ),
        ),
        where=Where(settings={"snapshot_kb": 1, "retain_kb": 0, "segment_kb": 16}),
        needs=("power-cut",),
    ),
)
