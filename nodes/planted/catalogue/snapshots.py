"""Way 7, with snapshots: the log does not continue where the snapshot ends."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where
from nodes.planted.catalogue.recovery import GAPS_FILLED

_OFTEN = {"snapshot_kb": 4, "segment_kb": 16}

BUGS = (
    Bug(
        name="snapshot-without-its-offset",
        way=7,
        summary="After a restart, the log is applied from its beginning to a state that already has some of it.",
        edits=(Edit("core.py", "self.commit = found.snapshot", "self.commit = found.log.base"),),
        where=Where(settings={**_OFTEN, "retain_kb": 2, "retries": False}),
        needs=("kill",),
    ),
    Bug(
        name="snapshot-claims-too-much",
        way=7,
        summary="A snapshot is labelled with the end of the log, though its state is not that far.",
        edits=(Edit("node.py", "core.state, core.applied)", "core.state, core.log.last)"),),
        where=Where(settings={**_OFTEN, "retain_kb": 0}),
        needs=("kill",),
    ),
    Bug(
        name="snapshot-installed-log-not-reset",
        way=7,
        summary="A replica that installs a snapshot keeps appending to its old log file.",
        edits=(Edit("storage.py", "            self.wal.reset(index, frames)\n", ""),),
        where=Where(
            modes=(Mode.ASYNC, Mode.QUORUM), settings={"snapshot_kb": 8, "segment_kb": 16, "retain_kb": 0}
        ),
        needs=("partition", "kill"),
    ),
    Bug(
        name="snapshot-replaces-a-longer-log",
        way=7,
        summary="A rejoining node installs the primary's snapshot, and drops the later entries that both have.",
        edits=(
            Edit("feed.py", "if common >= message.base and", "if common == message.last and"),
            Edit("replica.py", "if offer.index + len(rest) >= offer.common:", "if True:"),
        ),
        where=Where(modes=(Mode.ASYNC, Mode.QUORUM), settings={"snapshot_kb": 16, "retain_kb": 0}),
        needs=("partition",),
    ),
    Bug(
        name="compaction-past-a-replica",
        way=7,
        summary="A replica fills in empty entries for those that the primary has compacted away.",
        edits=(
            Edit("feed.py", "feed.stop()\n        while", "feed.sent = core.log.base\n        while"),
            Edit("feed.py", "common >= core.log.base:", "True:"),
            *GAPS_FILLED,
        ),
        where=Where(modes=(Mode.ASYNC, Mode.QUORUM), settings={**_OFTEN, "retain_kb": 0}),
        needs=("partition", "kill"),
    ),
)
