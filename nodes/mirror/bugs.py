"""Deliberate bugs that Acked must detect. Each is a text replacement in the source of the file mirror."""

from collections.abc import Mapping

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

_ALONE = Where(modes=(Mode.SYNC,), settings={"alone_after_ms": 200})

_BUGS = (
    Bug(
        name="flush-returns-before-the-other-disk",
        summary="The secondary confirms a flush before performing it, even in sync mode.",
        edits=(
            Edit(
                "secondary.py",
                "if node.settings.rules.mode is MirrorMode.SEMI_SYNC_MEMORY:",
                "if node.settings.rules.mode is not MirrorMode.ASYNC:",
            ),
        ),
        where=Where(modes=(Mode.SYNC,)),
        needs=("slow-disk", "power-cut", "disk-loss"),
    ),
    Bug(
        name="flush-of-a-directory-not-mirrored",
        summary="The flush of a directory reaches only the primary's own disk.",
        edits=(Edit("mount.py", "self.fsync(path, False, file)", "os.fsync(file)"),),
        where=Where(modes=(Mode.SYNC,), settings={"journal": "delete"}),
        needs=("partition", "kill", "power-cut"),
    ),
    Bug(
        name="stale-side-is-the-source",
        summary="A stale secondary takes over, and then overwrites the old primary's newer files.",
        edits=(Edit("side.py", "if record.primary != self.name and not record.in_sync:", "if False:"),),
        where=_ALONE,
        needs=("kill", "partition"),
    ),
    Bug(
        name="inconsistent-side-promoted",
        summary="A server takes over while it is being resynchronized, or after a failed flush.",
        edits=(
            Edit(
                "side.py",
                "if self.desired.copy is not CopyState.WHOLE:",
                "if self.desired.copy not in (CopyState.WHOLE, CopyState.INCONSISTENT):",
            ),
        ),
        where=Where(modes=(Mode.SEMI_SYNC_MEMORY,)),
        needs=("flaky", "flush-error", "kill", "power-cut"),
    ),
    Bug(
        name="alone-without-the-witness",
        summary="The primary stops waiting for the secondary without telling the failover arbiter.",
        edits=(
            Edit(
                "flush_rules.py",
                "        if self.is_active(now_s) and (self.alone or",
                "        if self.wants_to_be_alone(now_s):\n"
                "            self.go_alone()\n"
                "        if self.is_active(now_s) and (self.alone or",
            ),
        ),
        where=_ALONE,
        needs=("partition", "kill"),
    ),
)

BUGS: Mapping[str, Bug] = {bug.name: bug for bug in _BUGS}
