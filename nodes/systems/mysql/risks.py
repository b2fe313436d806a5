"""How the settings of MySQL and MariaDB lose writes, what the servers log then, and what mends it."""

from collections.abc import Iterator

from msgspec.structs import replace

from harness.api import Copy, Risk
from harness.api.servers import timer_s
from nodes.systems.configuration import FAILOVERS, LEFT_ALONE, POWER_CUTS, RESTARTS, is_on
from nodes.systems.mysql.configuration import MYSQL
from nodes.systems.mysql.settings import NEVER_MS, BaseSettings, BinlogSettings

LATE_RESTART, LATE_POWER = "late-replicas-restart", "late-replicas-lose-power"

_DAY_S = 86_400

_PAGES = {  # in the manuals of MySQL and of MariaDB
    "semi-sync": ("replication-semisync.html", "semisynchronous-replication/"),
    "replica": ("replication-options-replica.html", "replication-and-binary-log-system-variables/"),
    "binlog": ("replication-options-binary-log.html", "replication-and-binary-log-system-variables/"),
    "innodb": ("innodb-parameters.html", "innodb-system-variables/"),
}


def find_risks(settings: BinlogSettings) -> Iterator[Risk]:
    """Yield the risks of these settings, the gravest first."""
    yield from flush_risks(settings)
    if settings.flavor is not MYSQL:
        yield Risk(
            effect="After a failed flush the primary goes on. A power cut then leaves a hole in its binary log.",
            log="Error writing file 'binlog' .errno: 5",
        )
    if settings.has_binlog:
        yield from _waiting(settings)
        yield from _relay_log(settings)
    yield from _untested(settings)


def _risk(
    settings: BaseSettings,
    name: str,
    page: str,
    effect: str,
    *failures: str,
    mend: str | int = "",
    log: str = "",
) -> Risk:
    source = settings.flavor.manual + _PAGES[page][settings.flavor is not MYSQL]
    remedy = {} if mend == "" else {f"parameters.{name}": mend}
    skips = (Copy.PRIMARY_DISK,) if set(POWER_CUTS) <= set(failures) else ()
    return Risk(
        setting=name, effect=effect, failures=failures, skips=skips, log=log, remedy=remedy, source=source
    )


def flush_risks(settings: BaseSettings) -> Iterator[Risk]:
    """Yield the risks for the copy on the server's own disk."""
    values = settings.parameters.values
    if settings.has_binlog and values["sync_binlog"] != "1":
        effect = (
            "A commit returns before the binary log is flushed, so a power cut takes the end of that log."
        )
        ahead = "fatal error 1236|more GTIDs than the (source|master)"
        yield _risk(settings, "sync_binlog", "binlog", effect, *POWER_CUTS, mend=1, log=ahead)
    if (level := values[name := "innodb_flush_log_at_trx_commit"]) in ("0", "2"):
        effect = f"A commit returns before InnoDB has {'written' if level == '0' else 'flushed'} its log."
        failures, stopped = RESTARTS if level == "0" else POWER_CUTS, "Error_code: (MY-00)?(1032|1062)"
        yield _risk(settings, name, "innodb", effect, *failures, mend=1, log=stopped)
    if values[name := "innodb_flush_method"].lower() in ("nosync", "littlesync"):
        yield _risk(settings, name, "innodb", "InnoDB leaves out flushes.", *POWER_CUTS, mend="fsync")
    if is_on(values.get(name := "debug_no_sync")):
        yield _risk(settings, name, "innodb", "The server leaves out flushes.", *POWER_CUTS, mend=0)
    if settings.has_binlog and values.get(name := "binlog_error_action", "").upper() == "IGNORE_ERROR":
        effect = "After a disk error the primary stops logging, and commits what no replica will get."
        failures, log = ("flush-fails", "disk-fills"), "turning logging off"
        yield _risk(settings, name, "binlog", effect, *failures, mend="ABORT_SERVER", log=log)
    if values[name := "innodb_doublewrite"].upper() in ("OFF", "FALSE", "0", "DETECT_ONLY"):
        effect = "Recovery can't mend a page that a power cut has torn. These runs tear no page."
        yield _risk(settings, name, "innodb", effect, mend="ON")


def _waiting(settings: BinlogSettings) -> Iterator[Risk]:
    values, timeout = settings.parameters.values, settings.of_source("timeout")
    sides = (f"{settings.source}_enabled", f"{settings.replica}_enabled")
    gave_up = "Timeout waiting for reply of binlog"
    if off := next((name for name in sides if not is_on(values[name])), None):
        effect = (
            "Semi-sync is off on this side, or its plug-in is not loaded. So no replica confirms a commit."
        )
        # The file may say "on" in vain, with a loose option. Acked keeps the server's answer to an equal text.
        on = {name: 1 if settings.parameters.written.get(name) == "ON" else "ON" for name in sides}
        risk = _risk(settings, off, "semi-sync", effect, *FAILOVERS, LATE_RESTART, LATE_POWER, log=gave_up)
        yield replace(risk, remedy={f"parameters.{name}": value for name, value in on.items()})
        return
    if (seconds := timer_s(values, timeout, unit_s=0.001)) < NEVER_MS // 1000:
        effect = "After this many milliseconds the primary stops waiting for replicas, and tells no client."
        failures = (*LEFT_ALONE, "flush-pending") if seconds < 2 else LEFT_ALONE if seconds <= _DAY_S else ()
        log = gave_up if failures else ""
        risk = _risk(settings, timeout, "semi-sync", effect, *failures, mend=NEVER_MS, log=log)
        yield replace(risk, skips=(Copy.REPLICA_MEMORY, Copy.REPLICA_DISK)) if seconds < 2 else risk
    if not is_on(values[name := settings.of_source("wait_no_{}")]):
        effect = "The primary stops waiting as soon as too few replicas are connected."
        yield _risk(settings, name, "semi-sync", effect, *LEFT_ALONE, mend=1, log="replication switched OFF")
    if values[name := "sync_relay_log"] != "1":
        effect = "A replica confirms a commit before it has flushed its relay log."
        yield _risk(settings, name, "replica", effect, LATE_POWER, "flush-pending", mend=1)


def _relay_log(settings: BinlogSettings) -> Iterator[Risk]:
    restarts = (LATE_RESTART, LATE_POWER, "replicas-down", "replicas-stopped", "flush-pending")
    if settings.parameters.values[name := "sync_relay_log"] != "1":
        effect = "A power cut tears the relay log. The replica stops there until somebody repairs it."
        torn = "corrupted data in log event|Relay log read failure|Failed to (open|initialize) the relay log"
        yield _risk(settings, name, "replica", effect, mend=1, log=torn)
    if not settings.semi_sync:  # no commit has waited for a relay log
        return
    if settings.flavor is not MYSQL:
        yield Risk(
            effect="A replica that uses GTIDs deletes its relay log when it restarts, applied or not.",
            failures=restarts,
            source="https://github.com/mariadb-corporation/mariadb-docs/pull/844",
        )
    elif is_on(settings.parameters.values[name := "relay_log_recovery"]):
        effect = "A replica drops its relay log when it restarts, applied or not."
        yield _risk(settings, name, "replica", effect, *restarts, mend=0)


def _untested(settings: BinlogSettings) -> Iterator[Risk]:
    values, replica, is_mysql = settings.parameters.values, settings.flavor.replica, settings.flavor is MYSQL
    if settings.semi_sync and values[name := settings.of_source("wait_point")].upper() == "AFTER_COMMIT":
        effect = "Other clients can read a commit before a replica has it. A failover can lose what they saw."
        case = "11c-mysql-after-commit" if is_mysql else "11a-mariadb-after-commit"
        yield replace(_risk(settings, name, "semi-sync", effect, mend="AFTER_SYNC"), case=case)
    for name, strict in ((f"{replica}_skip_errors", "OFF"), (f"{replica}_exec_mode", "STRICT")):
        if values[name].upper() not in (strict, ""):
            effect = "A replica skips changes that it can't apply, and then lacks them."
            yield _risk(settings, name, "replica", effect, mend=strict)
    yield Risk(
        effect="An operator may promote a replica that lacks a commit, or has not applied its relay log."
    )
    yield Risk(
        effect="Acked did not see SET GLOBAL, the server's command line, or how your "
        "replicas are set up. Its own replicas follow by GTID, and without a delay."
        + " It sees SET PERSIST only in a mysqld-auto.cnf that you name or put beside your file."
        * is_mysql
    )
