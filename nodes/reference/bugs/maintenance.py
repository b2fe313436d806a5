"""Planted bugs that affect maintenance: a switchover, a clean shutdown, or a node that rejoins the cluster.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where


def leads_alone(condition: str) -> tuple[Edit, ...]:
    """Return edits that make a candidate elect itself, in a much higher epoch, whenever `condition` is true."""
    return (
        Edit("election.py", "import Ballot,", "import Ballot, Record,"),
        Edit(
            "election.py",
            "own = Ballot(",
            f"if {condition}:\n"
            "            epoch, members = self.epoch + 10_000, {core.name: core.meta.identity}\n"
            "            record = Record(epoch=epoch, seq=1, members=members, need=1)\n"
            '            return BecomePrimary(epoch, record, "election")\n'
            "        own = Ballot(",
        ),
    )


BUGS = (
    Bug(
        name="switchover-goes-on-acknowledging",
        summary=(
            "In a switchover, the primary keeps acknowledging new writes but does not send them to its "
            "successor."
        ),
        edits=(
            Edit("requests.py", "if role.handover:", "if core.stopping:"),
            Edit(
                "switchover.py",
                "self._request = request",
                "self._request, self._last = request, core.log.last",
            ),
            Edit("switchover.py", ">= core.log.last", ">= self._last"),
            Edit(
                "primary.py",
                "return self._core.log.last",
                'return getattr(self.handover, "_last", self._core.log.last)',
            ),
        ),
        where=Where(modes=(Mode.ASYNC,)),
        needs=("switchover", "flaky"),
    ),
    Bug(
        name="shutdown-drops-unapplied-entries",
        summary="A node that shuts down drops the entries that it has acknowledged but not yet applied.",
        edits=(
            Edit(
                "switchover.py",
                "core.write()",
                "core.write()\n"
                "            if core.log.last > (applied := max(core.applied, core.snapshots.floor)):\n"
                "                core.truncate(applied, now)",
            ),
        ),
        where=Where(modes=(Mode.SYNC, Mode.QUORUM), settings={"apply_delay_ms": 1000}),
        needs=("stop",),
    ),
    Bug(
        name="shutdown-acknowledges-waiting-writes",
        summary="A primary that shuts down acknowledges writes that are not yet replicated.",
        edits=(Edit("primary.py", "full = self.", "full = core.log.last if core.stopping else self."),),
        where=Where(modes=(Mode.SYNC,)),
        needs=("stop", "flaky"),
    ),
    Bug(
        name="first-node-back-leads",
        summary="A restarted node that cannot reach any other node becomes primary, even with stale data.",
        edits=leads_alone("core.heard_of is None and not core.connected"),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC)),
        needs=("kill",),
    ),
    Bug(
        name="half-made-copy-leads",
        summary="A node that is being rebuilt on a new disk elects itself if the primary crashes.",
        edits=(
            Edit(
                "election.py",
                'if not core.may_vote:\n        return "waits',
                "if not core.may_vote and all(peer.blank for peer in core.connected.values()):\n"
                '        return "waits',
            ),
            *leads_alone("not core.may_vote"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC)),
        needs=("disk-loss", "kill"),
    ),
)
