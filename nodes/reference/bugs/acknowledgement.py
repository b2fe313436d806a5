"""Planted bugs that make the reference store acknowledge a write too early.

A primary is *degraded* while it acknowledges writes with fewer copies than its mode normally requires.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

_THE_REST = "return min([own, *(confirmed.get(name, 0) for name in settings.sync_set if name != me)])"


_SYNC = Where(modes=(Mode.SYNC,), settings={"degrade_after_ms": 100})


BUGS = (
    Bug(
        name="ack-before-local-flush",
        summary="The primary counts entries that are only in its page cache as durable.",
        edits=(
            Edit("replication.py", "settings, core.name, core.flushed", "settings, core.name, core.written"),
        ),
        needs=("power-cut",),
    ),
    Bug(
        name="lose-last-group-commit-batch",
        summary="The node assumes that a flush covers entries that were written while the flush was running.",
        edits=(
            Edit(
                "core.py",
                "if upto > self.flushed:",
                "if upto > self.flushed:\n            upto = self.written",
            ),
        ),
        needs=("power-cut",),
    ),
    Bug(
        name="own-log-not-counted",
        summary="The primary acknowledges after a replica's confirmation, without waiting for its own flush.",
        edits=(Edit("rules.py", "return min(own, others[settings.k - 1])", "return others[settings.k - 1]"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY)),
        needs=("power-cut",),
    ),
    Bug(
        name="degraded-ack-before-local-flush",
        summary="While degraded, the primary acknowledges entries that are only in its page cache.",
        edits=(
            Edit("replication.py", "in_sync, core.name, core.flushed", "in_sync, core.name, core.written"),
        ),
        where=Where(modes=(Mode.SYNC, Mode.SEMI_SYNC), settings={"degrade_after_ms": 100}),
        needs=("partition", "kill", "power-cut"),
    ),
    Bug(
        name="ack-before-replica-flush",
        summary="A replica confirms entries as flushed when they are only in its page cache.",
        edits=(Edit("replica.py", "acknowledge(core.flushed", "acknowledge(core.written"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM, Mode.HYBRID)),
        needs=("power-cut",),
    ),
    Bug(
        name="memory-counts-as-disk",
        summary="In every mode, the primary counts entries in a replica's memory as copies on disk.",
        edits=(
            Edit("replication.py", "feed.written if memory else feed.flushed", "feed.written"),
            Edit("replica.py", "memory=self._lazy_flush", "memory=True"),
        ),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM, Mode.HYBRID)),
        needs=("power-cut",),
    ),
    Bug(
        name="count-an-ack-of-an-old-epoch",
        summary="The primary counts a replica's divergent entries from an old epoch as copies of its own.",
        edits=(Edit("replication.py", "self.flushed = min(common, flushed)", "self.flushed = flushed"),),
        where=Where(modes=(Mode.SYNC,)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="count-one-replica-twice",
        summary="The primary counts each replica's confirmation twice.",
        edits=(Edit("rules.py", "], reverse=True)", "] * 2, reverse=True)"),),
        where=Where(modes=(Mode.QUORUM,), nodes=5),
        needs=("partition", "kill"),
    ),
    Bug(
        name="one-confirmation-too-few",
        summary="The semi-sync modes wait for one replica fewer than configured.",
        edits=(Edit("rules.py", "others[settings.k - 1]", "others[max(0, settings.k - 2)]"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY), settings={"k": 2}),
        needs=("partition", "kill"),
    ),
    Bug(
        name="half-is-a-quorum",
        summary="In a cluster with an even number of nodes, half of them count as a majority of copies.",
        edits=(Edit("rules.py", "majority(len(settings.data))", "(len(settings.data) + 1) // 2"),),
        where=Where(modes=(Mode.QUORUM,), nodes=4),
        needs=("partition", "kill"),
    ),
    Bug(
        name="sync-set-is-any-one",
        summary="The primary waits for only one synchronous replica instead of all of them.",
        edits=(
            Edit(
                "rules.py",
                _THE_REST,
                "return min(own, max([0, *(confirmed.get(name, 0) for name in settings.sync_set if name != me)]))",
            ),
        ),
        where=Where(modes=(Mode.SYNC,)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="count-the-async-site",
        summary="In hybrid mode, the primary counts the asynchronous replica as the synchronous one.",
        edits=(
            Edit("rules.py", _THE_REST, "return min(own, others[0])"),
            Edit("replication.py", "core.settings.third_site(peer)", "False"),
        ),
        where=Where(modes=(Mode.HYBRID,)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="degrade-silently",
        summary="The primary does not tell clients that it is degraded when it acknowledges their writes.",
        edits=(Edit("primary.py", "degraded=write.index > full", "degraded=False"),),
        where=Where(modes=(Mode.SYNC, Mode.SEMI_SYNC), settings={"degrade_after_ms": 100}),
        needs=("partition", "kill"),
    ),
    Bug(
        name="degrade-though-never",
        summary="The primary continues with fewer copies although it is configured never to degrade.",
        edits=(Edit("replication.py", "if not core.settings.degrade_after_ns:", "if False:"),),
        where=Where(modes=(Mode.SYNC, Mode.SEMI_SYNC)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="never-leave-degraded",
        summary="The primary never leaves degraded mode, even after all replicas have returned.",
        edits=(Edit("replication.py", "self._restore(now)", "pass"),),
        where=_SYNC,
        needs=("partition", "kill"),
    ),
    Bug(
        name="leave-degraded-too-early",
        summary="The primary declares a returning replica in sync before the replica has caught up.",
        edits=(
            Edit("replication.py", "if full >= max(self._seen_end, self._start):", "if True:"),
            Edit("replication.py", "elif full >= self._core.commit and self.stable:", "elif self.stable:"),
        ),
        where=Where(modes=(Mode.SYNC,), settings={"degrade_after_ms": 500, "failover": "witness"}),
        needs=("kill",),
    ),
    Bug(
        name="degraded-ack-before-it-is-on-record",
        summary=(
            "The primary acknowledges degraded writes before other nodes have stored the list of "
            "in-sync nodes."
        ),
        edits=(Edit("replication.py", ">= self.record.need", ">= 0"),),
        where=_SYNC,
        needs=("partition", "kill"),
    ),
    Bug(
        name="in-sync-list-not-awaited",
        summary="While degraded, the primary does not wait for the replicas that it has recorded as in sync.",
        edits=(Edit("rules.py", "for name in in_sync if name != me", "for name in ()"),),
        where=_SYNC,
        needs=("partition", "kill"),
    ),
    Bug(
        name="absent-member-not-awaited",
        summary="The primary does not wait for a member of the sync set that is disconnected.",
        edits=(
            Edit("rules.py", "settings.sync_set if name != me", "settings.sync_set if name in confirmed"),
        ),
        where=Where(modes=(Mode.SYNC, Mode.HYBRID)),
        needs=("partition", "kill"),
    ),
)
