"""Mistakes in a switchover or a clean shutdown. They lose writes on a day when nothing fails."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

BUGS = (
    Bug(
        name="switchover-goes-on-acknowledging",
        way=5,
        summary="In a switchover, the primary takes writes to the end, and waits only for the earlier ones.",
        edits=(
            Edit("requests.py", "if role.handover:", "if core.stopping:"),
            Edit(
                "leaving.py", "self._request = request", "self._request, self._last = request, core.log.last"
            ),
            Edit("leaving.py", ">= core.log.last", ">= self._last"),
        ),
        where=Where(modes=(Mode.ASYNC,)),
        needs=("switchover", "flaky"),
    ),
    Bug(
        name="shutdown-drops-unapplied-entries",
        way=7,
        summary="A node that shuts down drops the entries that it has confirmed, but not yet applied.",
        edits=(
            Edit(
                "leaving.py",
                "core.write()",
                "core.write()\n"
                "            if core.log.last > (applied := max(core.applied, core.snapshots.floor)):\n"
                "                core.truncate(applied, now)",
            ),
        ),
        where=Where(modes=(Mode.SYNC, Mode.QUORUM), settings={"apply_delay_ms": 1000}),
        needs=("stop",),
    ),
)
