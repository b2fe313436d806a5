"""Planted bugs that make the reference store or its client misreport the outcome of an operation.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

_QUICK = {"lease_ms": 150, "election_ms": 200, "heartbeat_ms": 30}
"""Timeouts short enough that a failover finishes while a client is still retrying."""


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
        summary="A new primary forgets which requests the previous primary has executed.",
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
        summary="A transaction updates only keys that already exist, but is acknowledged as complete.",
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
        summary="The client reports an operation as failed when the request times out.",
        edits=(Edit("client.py", 'UnknownError(f"{name} did not', 'RefusedError(f"{name} did not'),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC)),
        needs=("partition", "pause"),
    ),
    Bug(
        name="client-takes-a-lost-connection-for-a-failure",
        summary="The client reports an operation as failed when the connection breaks before the reply.",
        edits=(Edit("client.py", "set_exception(UnknownError(", "set_exception(RefusedError("),),
        needs=("kill",),
    ),
    Bug(
        name="client-forgets-its-doubt",
        summary=(
            "The client reports an operation as failed if a retry is refused, "
            "even if an earlier attempt succeeded."
        ),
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
