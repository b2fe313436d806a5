"""Planted bugs in the reference store's log recovery and in the visibility of its writes.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

GAPS_FILLED = (
    Edit("replica.py", "import frames_in, position", "import encode, frames_in, position"),
    Edit(
        "replica.py",
        "if core.disk_full or core.log.epoch_at(message.prev) != message.prev_epoch:",
        "while not core.disk_full and core.log.last < message.prev:\n"
        '            core.log.append(encode(core.log.last + 1, message.prev_epoch, b""))\n'
        "        if core.disk_full:",
    ),
)
"""These edits make a replica fill a gap in its log with empty entries, instead of fetching the missing ones."""

_OFTEN = {"snapshot_kb": 4, "segment_kb": 16}
_REJOIN = Where(modes=(Mode.ASYNC, Mode.SEMI_SYNC, Mode.QUORUM))


_PROTECTED = Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC))


BUGS = (
    Bug(
        name="reads-show-unacknowledged-writes",
        summary="Reads on the primary return unacknowledged writes, although visibility is on_ack.",
        edits=(Edit("primary.py", "if core.settings.visibility is Visibility.ON_APPLY:", "if True:"),),
        where=_PROTECTED,
        needs=("partition", "kill"),
    ),
    Bug(
        name="replica-shows-unprotected-writes",
        summary="A replica shows entries of its log before the primary has committed them.",
        edits=(
            Edit("replica.py", "if core.due_commit > core.applied:", "if True:"),
            Edit("replica.py", "min(core.due_commit, core.commit, stored)", "stored"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SYNC), nodes=5),
        needs=("partition", "kill"),
    ),
    Bug(
        name="failed-write-resurfaces",
        summary="A primary that steps down reports its pending writes as failed, but they stay in the log.",
        edits=(Edit("primary.py", '"sure": False', '"sure": True'),),
        where=_PROTECTED,
        needs=("partition", "pause"),
    ),
    Bug(
        name="cut-entries-stay-readable",
        summary="Entries that a former primary truncates from its log stay in its state.",
        edits=(Edit("core.py", "self._roll_back()", "self.applied = after"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC), settings={"visibility": "on_apply"}),
        needs=("partition",),
    ),
    Bug(
        name="new-primary-reads-too-early",
        summary="A new primary answers reads before it has applied the previous primary's acknowledged writes.",
        edits=(Edit("requests.py", "if not role.is_current(now)", "if not role.holds_lease(now)"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM), settings={"apply_delay_ms": 1000}),
        needs=("kill",),
    ),
    Bug(
        name="replica-read-beyond-its-lag-bound",
        summary="A replica answers a read although it lags more than the read allows.",
        edits=(Edit("requests.py", "lag_ms is None or lag_ms > bound", "lag_ms is None"),),
        needs=("partition",),
    ),
    Bug(
        name="truncate-one-entry-too-many",
        summary="A rejoining node truncates one entry too many, and replaces that entry with an empty one.",
        edits=(
            Edit(
                "replica.py",
                "truncate(message.common",
                "truncate(max(core.snapshots.floor, message.common - 1)",
            ),
            *GAPS_FILLED,
        ),
        where=_REJOIN,
        needs=("partition", "kill"),
    ),
    Bug(
        name="log-taken-anew-from-the-snapshot",
        summary="A reconnecting replica truncates its log to its last snapshot, and fetches the rest again.",
        edits=(
            Edit(
                "replica.py",
                "self._stream = _Stream(",
                "if core.log.last > core.snapshots.floor:\n"
                "            core.truncate(core.snapshots.floor, now)\n"
                "        self._stream = _Stream(",
            ),
        ),
        needs=("partition", "kill"),
    ),
    Bug(
        name="truncate-one-entry-too-few",
        summary="A former primary that rejoins keeps the first entry that conflicts with the new primary's log.",
        edits=(Edit("replica.py", "truncate(message.common", "truncate(message.common + 1"),),
        where=_REJOIN,
        needs=("partition", "kill"),
    ),
    Bug(
        name="divergent-suffix-kept",
        summary="A former primary that rejoins keeps all entries that conflict with the new primary's log.",
        edits=(Edit("replica.py", "core.truncate(message.common, now)", "pass"),),
        where=_REJOIN,
        needs=("partition", "kill"),
    ),
    Bug(
        name="logs-matched-by-length",
        summary="The primary matches two logs by their lengths alone, and misses a divergent suffix.",
        edits=(
            Edit(
                "log.py",
                "return next((min(stop, mine[epoch]) for epoch, _, stop in reversed(ranges) if epoch in mine), 0)",
                "return min(max(mine.values(), default=0), ranges[-1][2] if ranges else 0)",
            ),
        ),
        where=_REJOIN,
        needs=("partition", "kill"),
    ),
    Bug(
        name="cut-not-on-disk",
        summary="A rejoining node truncates its log only in memory, so a restart brings the entries back.",
        edits=(Edit("wal.py", "for _ in range(2):", "for _ in ():"),),
        where=_REJOIN,
        needs=("partition", "kill"),
    ),
    Bug(
        name="skip-an-offset-after-reconnect",
        summary="A replica that reconnects skips the next entry when it applies its log.",
        edits=(
            Edit(
                "replica.py",
                "self.accepted = True",
                "self.accepted, core.applied = True, min(core.applied + 1, core.log.last)",
            ),
        ),
        needs=("partition", "kill"),
    ),
    Bug(
        name="apply-twice-after-reconnect",
        summary="A replica that reconnects applies the last entry again.",
        edits=(
            Edit(
                "replica.py",
                "self.accepted = True",
                "self.accepted, core.applied = True, max(core.log.base, core.applied - 1)",
            ),
        ),
        where=Where(settings={"retries": False}),
        needs=("partition", "kill"),
    ),
    Bug(
        name="log-not-replayed",
        summary="A restarted node loads its snapshot but does not replay the log entries after it.",
        edits=(Edit("core.py", "self.commit = recovered.snapshot", "self.commit = recovered.log.last"),),
        needs=("kill",),
    ),
    Bug(
        name="snapshot-without-its-offset",
        summary="A restarted node replays log entries that its snapshot already contains.",
        edits=(Edit("core.py", "self.commit = recovered.snapshot", "self.commit = recovered.log.base"),),
        where=Where(settings={**_OFTEN, "retain_kb": 2, "retries": False}),
        needs=("kill",),
    ),
    Bug(
        name="snapshot-claims-too-much",
        summary="A snapshot is labeled with the last index of the log, although not all entries are applied.",
        edits=(Edit("node.py", "core.state, core.applied)", "core.state, core.log.last)"),),
        where=Where(settings={**_OFTEN, "retain_kb": 0}),
        needs=("kill",),
    ),
    Bug(
        name="snapshot-installed-log-not-reset",
        summary="A replica that installs a snapshot keeps appending to its old log file.",
        edits=(Edit("storage.py", "            self.wal.reset(index, frames)\n", ""),),
        where=Where(
            modes=(Mode.ASYNC, Mode.QUORUM), settings={"snapshot_kb": 8, "segment_kb": 16, "retain_kb": 0}
        ),
        needs=("partition", "kill"),
    ),
    Bug(
        name="snapshot-replaces-a-longer-log",
        summary="A rejoining node installs the primary's snapshot, and drops valid entries after the snapshot.",
        edits=(
            Edit("replication.py", "if common >= message.base and", "if common == message.last and"),
            Edit("replica.py", "if offer.index + len(rest) >= offer.common:", "if True:"),
        ),
        where=Where(modes=(Mode.ASYNC, Mode.QUORUM), settings={"snapshot_kb": 16, "retain_kb": 0}),
        needs=("partition",),
    ),
    Bug(
        name="compaction-past-a-replica",
        summary="If a replica needs entries that the primary has compacted, it stores empty entries instead.",
        edits=(
            Edit("replication.py", "feed.stop()\n        while", "feed.sent = core.log.base\n        while"),
            Edit("replication.py", "common >= core.log.base:", "True:"),
            *GAPS_FILLED,
        ),
        where=Where(modes=(Mode.ASYNC, Mode.QUORUM), settings={**_OFTEN, "retain_kb": 0}),
        needs=("partition", "kill"),
    ),
)
