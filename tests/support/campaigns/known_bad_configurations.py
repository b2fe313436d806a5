"""The known-bad configurations of all fault scenarios: modes and planted bugs of the store, and weakened servers.

A real server is listed only if a mode or a setting makes it fail. If several servers do, the fastest is listed.
"""

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from harness.api import Mode


class KnownBad(Struct, frozen=True):
    """A mode and settings with which a system must fail the fault scenario `fault_scenario`."""

    fault_scenario: str
    mode: Mode
    settings: Mapping[str, Any] = {}
    loses: bool = True
    """If true, the run must lose an acknowledged write, permitted or not. Otherwise it must report a violation."""

    def __str__(self) -> str:
        groups = (each if isinstance(each, Mapping) else {name: each} for name, each in self.settings.items())
        return ", ".join(
            (self.mode, *(f"{name} = {value}" for each in groups for name, value in each.items()))
        )


def _bug(fault_scenario: str, mode: Mode, bug: str, *, loses: bool = False, **settings: object) -> KnownBad:
    return KnownBad(fault_scenario, mode, {"bug": bug, **settings}, loses=loses)


STORE = (
    _bug("probe", Mode.SEMI_SYNC, "log-never-flushed"),
    # With a shorter log, the restarted node would receive a snapshot, which repairs the effect of the bug.
    _bug("primary-restarts", Mode.QUORUM, "log-not-replayed", retain_kb=1024),
    _bug("all-lose-power", Mode.QUORUM, "log-never-flushed", loses=True),
    _bug("all-lose-power", Mode.QUORUM, "flush-skipped-at-rotation"),
    _bug("early-power-cut", Mode.QUORUM, "votes-not-flushed"),
    KnownBad("primary-destroyed", Mode.ASYNC),
    KnownBad("primary-isolated", Mode.ASYNC),
    KnownBad("replicas-down", Mode.SEMI_SYNC, {"failover": "manual", "degrade_after_ms": 2000}),
    _bug("replica-lags", Mode.QUORUM, "promote-the-shortest-log", loses=True),
    KnownBad("flush-pending", Mode.SEMI_SYNC_MEMORY),
    _bug("primary-paused", Mode.QUORUM, "old-primary-not-fenced"),
    _bug("logs-diverge", Mode.ASYNC, "divergent-suffix-kept"),
    _bug("brief-failovers", Mode.QUORUM, "abandoned-write-is-acknowledged", loses=True),
    _bug("flush-fails", Mode.QUORUM, "fsync-error-swallowed"),
    _bug("flush-fails", Mode.QUORUM, "log-trusted-after-a-failed-flush"),
    _bug("disk-fills", Mode.QUORUM, "short-write-acknowledged", segment_kb=4),
    _bug("replica-disk-fails", Mode.SEMI_SYNC, "log-never-flushed", loses=True, failover="manual"),
    _bug("partial-writes", Mode.QUORUM, "short-write-acknowledged", segment_kb=4),
    _bug("record-damaged", Mode.QUORUM, "damage-taken-for-a-torn-tail", loses=True),
    _bug("record-damaged", Mode.SEMI_SYNC, "damage-in-the-middle-skipped", failover="manual"),
    _bug("disk-erased", Mode.QUORUM, "wiped-member-votes-at-once", loses=True),
    _bug("disk-erased", Mode.SEMI_SYNC, "blank-primary-goes-on", loses=True, failover="manual"),
    _bug("disk-log", Mode.QUORUM, "ack-before-replica-flush"),
    _bug("crash-points", Mode.QUORUM, "snapshot-renamed-before-flush"),
    _bug("voter-crashes", Mode.QUORUM, "vote-forgotten-by-a-restart", lease_ms=300, election_ms=350),
    _bug("majority-restarts", Mode.QUORUM, "promote-the-shortest-log", loses=True),
    _bug("longer-log-returns", Mode.QUORUM, "compare-logs-by-length", loses=True),
    _bug("switchover", Mode.ASYNC, "switchover-goes-on-acknowledging", loses=True),
    _bug("rolling-restart", Mode.SYNC, "shutdown-acknowledges-waiting-writes"),
    _bug("rolling-restart", Mode.SYNC, "shutdown-drops-unapplied-entries", apply_delay_ms=1000),
    _bug("replicas-stopped", Mode.SYNC, "absent-member-not-awaited", loses=True, failover="manual"),
    _bug("stale-node-returns", Mode.QUORUM, "first-node-back-leads", loses=True),
    _bug("replica-rebuilt", Mode.QUORUM, "half-made-copy-leads", loses=True),
    _bug("backup-restored", Mode.QUORUM, "backup-without-the-log"),
    _bug("backup-restored", Mode.QUORUM, "restore-drops-multi-valued-keys"),
    _bug("member-replaced", Mode.QUORUM, "removed-node-leads"),
    _bug("member-replaced", Mode.QUORUM, "new-member-inherits-progress"),
    _bug("combinations", Mode.QUORUM, "log-never-flushed"),
)

POSTGRESQL = (
    KnownBad("probe", Mode.SEMI_SYNC, {"parameters": {"fsync": "off"}}, loses=False),
    KnownBad("flush-pending", Mode.SEMI_SYNC_MEMORY),
)

REDIS = (
    KnownBad("primary-restarts", Mode.ASYNC, {"parameters": {"appendonly": "no"}}),
    KnownBad("all-lose-power", Mode.ASYNC, {"parameters": {"appendfsync": "no"}}),
    KnownBad("primary-destroyed", Mode.ASYNC),
    KnownBad("primary-isolated", Mode.ASYNC),
    KnownBad("primary-paused", Mode.ASYNC),
    KnownBad("logs-diverge", Mode.ASYNC),
    KnownBad("switchover", Mode.ASYNC, {"failover": "sentinel"}),
    KnownBad("rolling-restart", Mode.ASYNC, {"parameters": {"appendonly": "no"}}),
    KnownBad("replicas-stopped", Mode.ASYNC, {"wait": 1, "ignore_count": True}),
    KnownBad("stale-node-returns", Mode.ASYNC),
)

MARIADB = (
    KnownBad("replicas-down", Mode.SEMI_SYNC, {"parameters": {"rpl_semi_sync_master_timeout": 2000}}),
    KnownBad("late-replicas-restart", Mode.SEMI_SYNC),
    KnownBad("late-replicas-lose-power", Mode.SEMI_SYNC_MEMORY),
    KnownBad("crash-points", Mode.SEMI_SYNC, {"parameters": {"innodb_doublewrite": 0}}, loses=False),
)

GALERA = (KnownBad("replicas-stopped", Mode.SEMI_SYNC_MEMORY),)

BY_SYSTEM = {
    "reference": STORE,
    "redis": REDIS,
    "postgresql": POSTGRESQL,
    "mariadb": MARIADB,
    "galera": GALERA,
}
