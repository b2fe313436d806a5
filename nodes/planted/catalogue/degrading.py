"""Way 3: the primary degrades, and clients or elections do not learn of it."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

_SYNC = Where(modes=(Mode.SYNC,), settings={"degrade_after_ms": 100})

BUGS = (
    Bug(
        name="degrade-silently",
        summary="The primary does not mark an acknowledgement with fewer copies as degraded.",
        edits=(Edit("primary.py", "degraded=write.index > full", "degraded=False"),),
        where=Where(modes=(Mode.SYNC, Mode.SEMI_SYNC), settings={"degrade_after_ms": 100}),
        needs=("partition", "kill"),
    ),
    Bug(
        name="degrade-though-never",
        summary="The primary goes on with fewer copies though it is set never to do so.",
        edits=(Edit("protection.py", "if not core.settings.degrade_after_ns:", "if False:"),),
        where=Where(modes=(Mode.SYNC, Mode.SEMI_SYNC)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="never-leave-degraded",
        summary="Once degraded, the primary never asks for all copies again, though all replicas are back.",
        edits=(Edit("protection.py", "self._restore(now)", "pass"),),
        where=_SYNC,
        needs=("partition", "kill"),
    ),
    Bug(
        name="leave-degraded-too-early",
        summary="The primary declares a returning replica in sync before the replica has caught up.",
        edits=(
            Edit("protection.py", "if full >= max(self._seen_end, self._start):", "if True:"),
            Edit("protection.py", "elif full >= self._core.commit and self.stable:", "elif self.stable:"),
        ),
        where=Where(modes=(Mode.SYNC,), settings={"degrade_after_ms": 500, "failover": "witness"}),
        needs=("kill",),
    ),
    Bug(
        name="degraded-ack-before-it-is-on-record",
        summary="The primary acknowledges as degraded before the other nodes have stored who is in sync.",
        edits=(Edit("protection.py", ">= self.record.need", ">= 0"),),
        where=_SYNC,
        needs=("partition", "kill"),
    ),
    Bug(
        name="in-sync-list-not-awaited",
        summary="While degraded, the primary does not wait for the replicas that it has on record as in sync.",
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
