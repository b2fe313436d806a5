"""Way 9: acknowledged writes do not survive when all nodes lose power."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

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
        summary="The name of a new file of the log is not flushed.",
        edits=(Edit("wal.py", "path)\n        self._files.sync_folder(self._folder)", "path)"),),
        where=Where(settings={"segment_kb": 16}),
        needs=("power-cut",),
    ),
    Bug(
        name="snapshot-not-flushed",
        summary="A snapshot replaces the log that it covers, but is never flushed.",
        edits=(Edit("snapshot.py", "self._files.sync(self._descriptor)", "pass"),),
        where=Where(settings=_OFTEN),
        needs=("power-cut",),
    ),
    Bug(
        name="votes-not-flushed",
        summary="The node writes the file with its votes and its protection record, but does not flush it.",
        edits=(Edit("meta.py", "self._files.sync_data(self._descriptor)", "pass"),),
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="vouches-after-a-power-cut",
        summary="A log that lost unflushed entries in a power cut counts as complete in an election.",
        edits=(Edit("core.py", "self.vouches = found.vouches", "self.vouches = True"),),
        where=_IN_MEMORY,
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="mark-outlives-the-power",
        summary="The marker that tells a kill from a power cut is on the disk, and survives both.",
        edits=(
            Edit(
                "disk_effects.py",
                "host.markers.add(self._core.meta.identity)",
                'host.files.close(host.files.open(storage._folder / "vouches", create=True))',
            ),
            Edit(
                "server.py",
                "found.meta.identity in host.markers",
                'host.files.exists(storage._folder / "vouches")',
            ),
        ),
        where=_IN_MEMORY,
        needs=("power-cut", "partition"),
    ),
    Bug(
        name="gives-up-though-never",
        summary="Elections go on without the last primary after a while, though they are set to wait for it.",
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
)
