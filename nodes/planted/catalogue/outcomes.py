"""Way 8: the store, its sessions or its client misread the outcome of an operation."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

_QUICK = {"lease_ms": 150, "election_ms": 200, "heartbeat_ms": 30}
"""Failovers that finish while a client is still retrying."""


BUGS = (
    Bug(
        name="retry-applied-twice",
        summary="The store applies a retried request again.",
        edits=(Edit("state.py", "return known[1]", "pass"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM), settings=_QUICK),
        needs=("kill", "partition"),
    ),
    Bug(
        name="request-ids-forgotten-at-failover",
        summary="A new primary does not know which requests its predecessor carried out.",
        edits=(
            Edit(
                "core.py",
                "if command is not None:",
                "if command is None:\n"
                "                    self.state._sessions.clear()\n"
                "                else:",
            ),
            Edit("state.py", "if known is None and seq != 1:", "if False:"),
        ),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM), settings=_QUICK),
        needs=("kill", "partition"),
    ),
    Bug(
        name="transaction-in-part",
        summary="A transaction changes only the keys that existed before, and is acknowledged as a whole.",
        edits=(
            Edit(
                "state.py",
                "scratch.values.items()",
                "[item for item in scratch.values.items() if item[0] in self.values]",
            ),
        ),
        where=Where(workload="mixed"),
    ),
    Bug(
        name="abandoned-write-is-acknowledged",
        summary="A primary that steps down acknowledges its pending writes.",
        edits=(
            Edit(
                "primary.py",
                '{"ok": False, "sure": False, "error": f"no longer primary: {reason}"}',
                '{"ok": True, "value": None, "epoch": self.epoch, "offset": write.index}',
            ),
        ),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC)),
        needs=("partition", "pause"),
    ),
    Bug(
        name="client-takes-a-timeout-for-a-failure",
        summary="The client says that an operation failed when its answer did not come in time.",
        edits=(Edit("client.py", 'UnknownError(f"{name} did not', 'RefusedError(f"{name} did not'),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC)),
        needs=("partition", "pause"),
    ),
    Bug(
        name="client-takes-a-lost-connection-for-a-failure",
        summary="The client says that an operation failed when its connection broke before the answer came.",
        edits=(Edit("client.py", "set_exception(UnknownError(", "set_exception(RefusedError("),),
        needs=("kill",),
    ),
    Bug(
        name="client-forgets-its-doubt",
        summary="The client says that an operation failed when its retry is refused, whatever the first try did.",
        edits=(Edit("client.py", "\n        raise unknown or RefusedError", "\n        raise RefusedError"),),
        needs=("kill", "partition"),
    ),
    Bug(
        name="client-retries-without-a-session",
        summary="The client retries operations of unknown outcome without a session to deduplicate them.",
        edits=(Edit("client.py", "if not retry:\n                        raise\n", "pass\n"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM), settings={**_QUICK, "retries": False}),
        needs=("kill", "partition"),
    ),
)
