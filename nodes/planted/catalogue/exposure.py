"""Way 6: readers see a pending write, or an abandoned write comes back."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

_PROTECTED = Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC))

BUGS = (
    Bug(
        name="reads-show-unacknowledged-writes",
        summary="A read of the primary shows writes that still wait for their copies, with visibility on_ack.",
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
        summary="A new primary answers reads before it has applied what its predecessor acknowledged.",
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
)
