"""The controls of all failures: modes and planted bugs of the reference store, and weakened real servers.

A real server stands here only if a mode or a setting makes it fail. Of several, we chose the quickest.
"""

from harness.api import Control, Mode


def _bug(failure: str, mode: Mode, bug: str, *, loses: bool = False, **settings: object) -> Control:
    return Control(failure, mode, {"bug": bug, **settings}, loses=loses)


STORE = (
    _bug("probe", Mode.SEMI_SYNC, "log-never-flushed"),
    _bug("primary-restarts", Mode.QUORUM, "log-not-replayed"),
    _bug("all-lose-power", Mode.QUORUM, "log-never-flushed", loses=True),
    Control("primary-lost", Mode.ASYNC, guards=True),
    Control("primary-cut-off", Mode.ASYNC, guards=True),
    Control("replicas-down", Mode.SEMI_SYNC, {"failover": "manual", "degrade_after_ms": 2000}),
    _bug("replica-lags", Mode.QUORUM, "promote-the-shortest-log", loses=True),
    Control("flush-pending", Mode.SEMI_SYNC_MEMORY),
    _bug("primary-paused", Mode.QUORUM, "old-primary-not-fenced"),
    _bug("logs-diverge", Mode.ASYNC, "divergent-suffix-kept"),
    _bug("flush-fails", Mode.ASYNC, "fsync-error-swallowed"),
    _bug("disk-fills", Mode.ASYNC, "short-write-acknowledged"),
    _bug("switchover", Mode.ASYNC, "switchover-goes-on-acknowledging", loses=True),
    _bug("rolling-restart", Mode.SYNC, "shutdown-acknowledges-waiting-writes"),
    _bug("rolling-restart", Mode.SYNC, "shutdown-drops-unapplied-entries", apply_delay_ms=1000),
    _bug("replicas-stopped", Mode.SYNC, "absent-member-not-awaited", loses=True, failover="manual"),
    _bug("stale-node-returns", Mode.QUORUM, "first-node-back-leads", loses=True),
    _bug("replica-rebuilt", Mode.QUORUM, "half-made-copy-leads", loses=True),
)

POSTGRESQL = (
    Control("probe", Mode.SEMI_SYNC, {"parameters": {"fsync": "off"}}, loses=False),
    Control("flush-pending", Mode.SEMI_SYNC_MEMORY),
)

REDIS = (
    Control("primary-restarts", Mode.ASYNC, {"parameters": {"appendonly": "no"}}),
    Control("all-lose-power", Mode.ASYNC, {"parameters": {"appendfsync": "no"}}),
    Control("primary-lost", Mode.ASYNC),
    Control("primary-cut-off", Mode.ASYNC),
    Control("primary-paused", Mode.ASYNC),
    Control("logs-diverge", Mode.ASYNC),
    Control("switchover", Mode.ASYNC, {"failover": "sentinel"}),
    Control("rolling-restart", Mode.ASYNC, {"parameters": {"appendonly": "no"}}),
    Control("replicas-stopped", Mode.ASYNC, {"wait": 1, "ignore_count": True}),
    Control("stale-node-returns", Mode.ASYNC),
)

MARIADB = (
    Control("replicas-down", Mode.SEMI_SYNC, {"parameters": {"rpl_semi_sync_master_timeout": 2000}}),
    Control("late-replicas-restart", Mode.SEMI_SYNC),
    Control("late-replicas-lose-power", Mode.SEMI_SYNC_MEMORY),
)

GALERA = (Control("replicas-stopped", Mode.SEMI_SYNC_MEMORY),)
