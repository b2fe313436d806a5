"""How an operator applies a remedy to running servers of MySQL or MariaDB.

Semi-sync needs other lines on the primary than on a replica. With the source side on, a replica waits for replicas
of its own after each transaction that it logs. Without a time-out it then stops applying for good.
"""

from collections.abc import Iterator, Mapping

from harness.api import Procedure, Remedy
from nodes.systems.configuration import FLUSH_STEP, parameters_of
from nodes.systems.mysql.configuration import GALERA, MYSQL
from nodes.systems.mysql.settings import BaseSettings, BinlogSettings

_SKIP_FLUSHES = {"innodb_flush_method", "debug_no_sync"}
_NEED_RESTART = {*_SKIP_FLUSHES, "innodb_doublewrite", "replica_skip_errors", "slave_skip_errors"}
_ONLY_IN_FILE = {*_NEED_RESTART, "relay_log_recovery"}  # the last one acts only when the server starts

_APPEND = "append this file to the last option file that the server reads"
_AFTERWARDS = {
    **dict.fromkeys(
        ("sync_binlog", "innodb_flush_log_at_trx_commit", *_SKIP_FLUSHES), "Each commit waits for the disk."
    ),
    **dict.fromkeys(
        ("replica_skip_errors", "slave_skip_errors", "replica_exec_mode", "slave_exec_mode"),
        "A replica stops at a change that it can't apply. Clone a replica again if it has skipped any.",
    ),
    "sync_relay_log": "A replica flushes each event, and may lag more.",
    "relay_log_recovery": "A replica with a damaged relay log stops until somebody repairs it.",
    "binlog_error_action": "A server exits if it can't write its binary log.",
}
_AFTER_SEMI_SYNC = (
    "Commits block while too few replicas answer.",
    "If the network loses an acknowledgement, that commit keeps its locks until a later one arrives (case 13g).",
    "Each failover must move the source side. Give the new primary the primary's commands and lines before it "
    "takes writes. Give the old primary a replica's lines before it starts again.",
)
_MARIADB_DEADLOCK = "After a partition, the primary may deadlock, so that all commits block (case 13h)."


def procedure(settings: BaseSettings, remedy: Remedy) -> Procedure:
    """Implement `ConfigurableSystem.procedure`."""
    values = parameters_of(remedy)
    shared = {name: value for name, value in values.items() if not name.startswith("rpl_semi_sync_")}
    by_role, restarts = shared != values, values.keys() & _NEED_RESTART
    commands = _set({name: value for name, value in shared.items() if name not in _ONLY_IN_FILE})
    steps: list[tuple[str, ...]] = [("On every node, run in SQL:", *commands)] if commands else []
    if by_role and isinstance(settings, BinlogSettings):
        steps += _semi_sync_steps(settings, values)
        sides = [f"{side}_enabled" for side in (settings.source, settings.replica)]
    else:
        steps.append((f"On every node, {_APPEND}.",))
        sides = []
    if settings.flavor is MYSQL:
        resets = (f"RESET PERSIST IF EXISTS {name};" for name in dict.fromkeys((*sides, *values)))
        steps.append(("On every node, run in SQL, because SET PERSIST overrides the files:", *resets))
    if restarts and settings.flavor is GALERA:
        steps.append(("On every node in turn, restart the server, and wait until it takes queries again.",))
    elif restarts:
        steps += (
            ("On each replica in turn, restart the server, and run in SQL:", "START REPLICA;"),
            ("On the primary only, restart the server, and run in SQL:", "SET GLOBAL read_only = OFF;"),
        )
    if values.keys() & _SKIP_FLUSHES:
        steps.append(FLUSH_STEP)
    return Procedure(
        suffix=".cnf",
        text="\n".join(("[mysqld]", *_lines(shared), "")),
        steps=steps,
        afterwards=[
            *([] if restarts else ["No restart is needed."]),
            *dict.fromkeys(filter(None, map(_AFTERWARDS.get, values))),
            *(_AFTER_SEMI_SYNC if by_role else ()),
            *([_MARIADB_DEADLOCK] if by_role and settings.flavor is not MYSQL else []),
        ],
    )


def _semi_sync_steps(settings: BinlogSettings, values: Mapping[str, object]) -> Iterator[tuple[str, ...]]:
    """The replicas come first, so that no commit waits in vain."""
    source, replica = settings.source, settings.replica
    enabled = f"{source}_enabled"
    waits = {name: value for name, value in values.items() if name.startswith(source) and name != enabled}
    on_replica, on_primary = {enabled: "OFF", f"{replica}_enabled": "ON", **waits}, {**waits, enabled: "ON"}
    loaded = " ".join(str(line.value) for line in settings.parameters.lines if "plugin_load" in line.name)
    libraries = {side: side.replace("rpl_semi_sync", "semisync") for side in (source, replica)}
    installs = [
        f"INSTALL PLUGIN {side} SONAME '{library}.so';"
        for side, library in libraries.items()
        if settings.flavor is MYSQL and library not in loaded
    ]
    if installs:
        yield (
            "On every node, run in SQL, but skip a plug-in that SHOW PLUGINS lists:",
            "SET @was = @@super_read_only, GLOBAL super_read_only = OFF;",
            *installs,
            "SET GLOBAL super_read_only = @was;",
        )
    yield (
        "On each replica, run in SQL. A replica with the source side on would stop applying:",
        *_set(on_replica),
        "STOP REPLICA IO_THREAD;",
        "START REPLICA IO_THREAD;",
    )
    count = settings.parameters.values[settings.of_source("wait_for_{}_count")]
    yield (
        f"On the primary only, repeat this until it shows at least {count}:",
        f"SHOW GLOBAL STATUS LIKE '{source}_clients';",
    )
    yield "On the primary only, run in SQL:", *_set(on_primary)
    yield f"On each replica, {_APPEND}, and then:", *_lines(on_replica)
    yield f"On the primary only, {_APPEND}, and then:", *_lines(on_primary)


def _lines(values: Mapping[str, object]) -> list[str]:
    return [f"{name} = {value}" for name, value in values.items()]


def _set(values: Mapping[str, object]) -> list[str]:
    return [f"SET GLOBAL {line};" for line in _lines(values)]
