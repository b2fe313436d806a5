"""Planted bugs that imitate published bugs of other systems. Each one links to the original bug report.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

_REPLICATED = (Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM)

BUGS = (
    Bug(
        name="log-cut-to-the-known-commit",
        summary="A replica truncates its log to its own commit index when it starts to follow a primary.",
        report="https://cwiki.apache.org/confluence/display/KAFKA/KIP-101+-+Alter+Replication+Protocol+to+use+"
        "Leader+Epoch+rather+than+High+Watermark+for+Truncation",
        edits=(
            Edit(
                "replica.py",
                "self._stream = _Stream(",
                "if core.log.last > (known := max(core.commit, core.snapshots.floor)):\n"
                "            core.truncate(known, now)\n"
                "        self._stream = _Stream(",
            ),
        ),
        where=Where(modes=_REPLICATED),
        needs=("partition", "kill"),
    ),
    Bug(
        name="blank-primary-goes-on",
        summary="The last primary resumes with a blank disk, and the replicas copy its empty log.",
        report="https://github.com/redis/redis/issues/2087",
        edits=(
            Edit(
                "election.py",
                'return "waits for a primary to add it to the cluster: its disk is new"',
                "pass",
            ),
            Edit("election.py", "record.members.get(settings.name) != self._core.meta.identity", "False"),
            Edit("election.py", "Failover.MANUAL and not", "Failover.MANUAL and core.may_vote and not"),
        ),
        where=Where(modes=(Mode.ASYNC, Mode.SEMI_SYNC), settings={"failover": "manual"}),
        needs=("disk-loss",),
    ),
    Bug(
        name="large-entry-left-out-of-a-batch",
        summary="The primary skips an entry that does not fit into a message, and sends smaller later ones.",
        report="https://github.com/atomix/copycat/pull/18",
        edits=(
            Edit("log.py", "break\n", "size -= len(frame)\n                continue\n"),
            Edit(
                "replication.py",
                "import BecomePrimary, NodeCore\n",
                "import BecomePrimary, NodeCore\nfrom nodes.reference.log import position\n",
            ),
            Edit("replication.py", "prev + len(frames)", "position(frames[-1])[0]"),
            Edit("replica.py", "import frames_in, position", "import encode, frames_in, position"),
            Edit(
                "replica.py",
                "if position(frame)[0] > core.log.last:",
                "index, epoch = position(frame)\n"
                "            for missing in range(core.log.last + 1, index):\n"
                '                core.log.append(encode(missing, epoch, b""))\n'
                "            if index > core.log.last:",
            ),
        ),
        where=Where(workload="mixed"),
        needs=("partition", "kill"),
    ),
    Bug(
        name="snapshot-ahead-of-its-state",
        summary="A snapshot is labeled with the commit index, although not all committed entries are applied.",
        report="https://github.com/etcd-io/etcd/issues/13766",
        edits=(Edit("node.py", "core.state, core.applied)", "core.state, core.commit)"),),
        needs=("kill",),
    ),
    Bug(
        name="sessions-not-in-snapshots",
        summary="A snapshot omits the sessions, so the store applies retried requests again.",
        report="https://github.com/atomix/copycat/issues/14",
        edits=(Edit("state.py", "dict(self._sessions)", "{}"),),
        needs=("partition", "kill"),
    ),
    Bug(
        name="files-in-the-order-of-their-text",
        summary="Log files are read in alphabetical instead of numeric order, so 10 comes before 9.",
        report="https://github.com/sbtourist/Journal.IO/issues/15",
        edits=(Edit("wal.py", "{number:08}.log", "{number}.log"),),
        needs=("kill",),
    ),
    Bug(
        name="cancelled-wait-is-acknowledged",
        summary="A write is acknowledged after half a second, even if it is not yet replicated.",
        report="https://github.com/patroni/patroni/issues/1412",
        edits=(
            Edit(
                "primary.py",
                "for peer in self.feeds:",
                "while self._pending and now - self._pending[0].since_ns > 500_000_000:\n"
                "            late = self._pending.popleft()\n"
                "            late.result = CommandResult()\n"
                "            core.reply(late.request, late.answer(core.name, self.epoch, degraded=False))\n"
                "        for peer in self.feeds:",
            ),
        ),
        where=Where(modes=_REPLICATED),
        needs=("partition", "kill"),
    ),
    Bug(
        name="what-is-in-common-counts-as-flushed",
        summary="The primary assumes that a joining replica has flushed all entries that are in both logs.",
        report="https://issues.apache.org/jira/browse/ZOOKEEPER-4646",
        edits=(Edit("replication.py", "self.flushed = min(common, flushed)", "self.flushed = common"),),
        where=Where(modes=(Mode.SYNC,)),
        needs=("slow-disk", "reset"),
    ),
    Bug(
        name="flush-of-what-was-cut-counts",
        summary=(
            "A flush that began before the log was truncated is assumed to cover the entries appended "
            "afterward."
        ),
        report="https://github.com/redpanda-data/redpanda/pull/3114",
        edits=(
            Edit(
                "node.py",
                "if generation == self.core.generation:",
                "if upto := min(upto, self.core.written):",
            ),
        ),
        # These settings let an election finish before the nodes' connections or the clients' requests time out.
        where=Where(modes=(Mode.SYNC,), settings={"lease_ms": 250, "election_ms": 300, "timeout_ms": 2500}),
        needs=("slow-disk", "partition"),
    ),
    Bug(
        name="lease-forgotten-by-a-restart",
        summary="A restarted voter does not wait for the end of the lease that it has granted.",
        report="https://github.com/tikv/tikv/issues/15035",
        edits=(Edit("core.py", "self.heard_ns = now", "self.heard_ns = -1 << 62"),),
        where=Where(modes=(Mode.ASYNC, Mode.QUORUM)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="logs-compared-by-promised-epochs",
        summary="Voters compare logs by the current epochs of their nodes instead of by their last entries.",
        report="https://issues.apache.org/jira/browse/ZOOKEEPER-4643",
        edits=(
            Edit("election.py", "log_epoch=end.epoch,", "log_epoch=self._core.meta.current_epoch,"),
            Edit("election.py", "< core.log.end:", "< LogEnd(core.meta.current_epoch, core.log.last):"),
        ),
        where=Where(
            modes=(Mode.SEMI_SYNC, Mode.QUORUM),
            # With a short client timeout, an isolated primary accumulates many uncommitted entries.
            settings={"retries": False, "timeout_ms": 100, "lease_ms": 700, "election_ms": 710},
        ),
        needs=("partition", "kill"),
    ),
    Bug(
        name="damaged-snapshot-taken-for-none",
        summary="A node whose snapshot is damaged begins with an empty log, and keeps its vote.",
        report="https://github.com/nats-io/nats-server/issues/7556",
        edits=(
            Edit(
                "storage.py",
                "base, history = self._load(state)",
                "try:\n"
                "            base, history = self._load(state)\n"
                "        except CorruptDiskError:\n"
                "            self.wal.reset(0)\n"
                "            blank = KeyValueState(sessions=self._sessions)\n"
                "            return RecoveredState(meta=self.meta_file.meta, state=blank)",
            ),
        ),
        where=Where(modes=_REPLICATED, settings={"snapshot_kb": 4, "retain_kb": 0}),
        needs=("bit-rot", "kill"),
    ),
)
