"""Planted bugs in changes of members and in backups. Each one imitates a published bug, and links to its report.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. Random plans contain
none of these operations, so `where` names the scenario of the matrix whose steps expose the bug.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where
from nodes.reference.bugs.maintenance import leads_alone
from nodes.reference.bugs.recovery import GAPS_FILLED

_MEMBER_REPLACED = Where(
    modes=(Mode.SEMI_SYNC, Mode.QUORUM),
    nodes=3,
    settings={"failover": "automatic", "k": 1},
    fault_scenario="member-replaced",
)
_BACKUP_RESTORED = Where(workload="append", fault_scenario="backup-restored")

BUGS = (
    Bug(
        name="removed-node-leads",
        summary="A node that was removed from the cluster still starts an election, and wins it.",
        report="https://github.com/logcabin/logcabin/issues/205",
        edits=(
            Edit(
                "election.py",
                'return "waits for an operator to add it to the cluster: it was removed"',
                "return None",
            ),
            *leads_alone("core.is_removed(core.name)"),
        ),
        where=_MEMBER_REPLACED,
        needs=("remove-member",),
    ),
    Bug(
        name="new-member-inherits-progress",
        summary="The primary assumes that a new, empty member has the entries of the removed node of that name.",
        report="https://github.com/databendlabs/openraft/pull/492",
        edits=(
            Edit(
                "replication.py", "in_flight_bytes: int = 0", "in_flight_bytes: int = 0\n    matched: int = 0"
            ),
            Edit(
                "membership.py",
                "primary.feeds[name].stop()",
                "primary.feeds[name].matched = primary.feeds[name].flushed\n        primary.feeds[name].stop()",
            ),
            Edit(
                "replication.py",
                "feed.common = common",
                "if feed.matched:\n"
                "            common, feed.matched = max(feed.matched, core.log.base), 0\n"
                "        feed.common = common",
            ),
            Edit("replica.py", "message.common <= core.log.last:", "message.common:"),
            *GAPS_FILLED,
        ),
        where=_MEMBER_REPLACED,
        needs=("remove-member",),
    ),
    Bug(
        name="backup-without-the-log",
        summary="A backup contains the state of the last snapshot, but not the log entries after it.",
        report="https://github.com/gem/oq-engine/pull/11752",
        edits=(
            Edit(
                "node.py",
                "snapshots.begin(",
                "core.checkpoint = core.applied, list(core.state.rows())\n            snapshots.begin(",
            ),
            Edit("requests.py", "index = core.applied", 'index, rows = getattr(core, "checkpoint", (1, []))'),
            Edit("requests.py", "rows=list(core.state.rows())", "rows=rows"),
        ),
        where=_BACKUP_RESTORED,
        needs=("backup", "restore"),
    ),
    Bug(
        name="restore-drops-multi-valued-keys",
        summary="A restore silently drops each key that has several values.",
        report="https://github.com/basho/riak_kv/issues/538",
        edits=(
            Edit(
                "restore.py",
                "(backup.rows)",
                "([row for row in backup.rows if not isinstance(row[2], list) or len(row[2]) < 2])",
            ),
        ),
        where=_BACKUP_RESTORED,
        needs=("backup", "restore"),
    ),
)
