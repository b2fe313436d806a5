"""The systems `mysql` and `mariadb`: one primary, and replicas that read its binary log.

In MySQL, a node's log position is the number of its GTIDs. To clone a node, Acked starts it empty and lets it
replay the primary's whole binary log. This needs no backup tool, and works while commits are blocked. Acked must
therefore never purge the binary logs of MySQL. If the primary was restored, its log begins where its dump ends, so
the clone starts from that dump.

In MariaDB, a node's log position is the sequence number of its last GTID, and a node is cloned from a dump.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from harness import api
from harness.api.configuration import Deployment, Fix, Procedure, Risk
from harness.api.fault_scenario import (
    MOMENT_S,
    NEXT_WRITE,
    FaultScenario,
    ScenarioTiming,
    destroy_primary,
    heal,
    restart,
    sleep,
    took_effect,
    writes_attempted,
)
from harness.api.servers import WAIT_S, server_timeout, until
from harness.api.steps import (
    Inject,
    Step,
)
from nodes.systems import known_bad, server_messages
from nodes.systems.mysql import background
from nodes.systems.mysql.archive import BinlogArchive
from nodes.systems.mysql.backups import DUMP, BackupTools, DumpedServer
from nodes.systems.mysql.configuration import MARIADB, MYSQL, REFUSAL, Flavor
from nodes.systems.mysql.risks import find_risks, procedure
from nodes.systems.mysql.server import BaseServer
from nodes.systems.mysql.settings import UNFLUSHED_COMMITS, BaseSettings, BinlogOptions, BinlogSettings
from nodes.systems.sql.account import DataDirectoryCache, ServiceAccount
from nodes.systems.sql.system import BACKUP_OPERATIONS, BackedUpSystem, OperatedSystem


def _lagging_replicas_crash(fault: str, timing: ScenarioTiming) -> Iterator[Step]:
    """Keep the replicas from applying their relay logs, destroy the primary, and crash them with `fault`."""
    crash = restart(Inject(fault, "replicas", name="crash"), MOMENT_S)
    yield timing.require(NEXT_WRITE)
    yield Inject("operate", "replicas", name="lag", options={"method": "stop_applying"})
    yield sleep(timing.calm_s)
    yield timing.require(writes_attempted(timing.bound_s, since="lag"))
    yield from destroy_primary(timing, heal("lag"), *crash)
    yield took_effect("lag")


_FAULT_SCENARIOS = {
    "late-replicas-restart": FaultScenario(
        what="all replicas lag, the primary is destroyed, and the replicas restart",
        asks="do they keep their relay logs?",
        steps=partial(_lagging_replicas_crash, "kill"),
        nodes=2,
        failover=True,
    ),
    "late-replicas-lose-power": FaultScenario(
        what="all replicas lag, the primary is destroyed, and the replicas lose power",
        asks="were their relay logs flushed?",
        steps=partial(_lagging_replicas_crash, "power-cut"),
        nodes=2,
        failover=True,
    ),
}
_OPERATIONS: Mapping[str, Collection[api.Effect]] = {
    **BACKUP_OPERATIONS,
    "stop_applying": (),
    "rotate_logs": (),
}
_THRESHOLDS = api.Thresholds(
    low={"parameters": {"max_binlog_size": 64 * 1024, **background.LOW_DIRTY_PAGES}},
    middle={"parameters": {"max_binlog_size": 1024 * 1024, **background.MIDDLE_DIRTY_PAGES}},
)
_WORK = {**background.INNODB_WORK, api.BackgroundWork.LOG_REMOVAL: api.Counted.BY_ADAPTER}


class BinlogSystem[ServerT: DumpedServer](BackedUpSystem[ServerT], api.DependsOnVersion):
    """The base class of `mysql` and `mariadb`. A subclass sets `_flavor` and `_server`."""

    operations = _OPERATIONS
    background_operations: Sequence[str] = ("rotate_logs",)
    background_work = _WORK
    traits = replace(
        OperatedSystem.traits,
        fault_scenarios=_FAULT_SCENARIOS,
        overwritten_files=background.TABLE_FILES,
        thresholds=_THRESHOLDS,
        known_bad_configurations=(known_bad.without_flushes(UNFLUSHED_COMMITS, failover="manual"),),
    )
    refusal = REFUSAL
    corruption_messages = server_messages.INNODB_CORRUPTION
    modes = (api.Mode.ASYNC, api.Mode.SEMI_SYNC, api.Mode.SEMI_SYNC_MEMORY)
    _flavor: Flavor
    _server: type[ServerT]
    _archive: BinlogArchive | None = None
    _tools_advice: str
    """How to get the backup tools."""

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = BinlogOptions.read(config.settings)
        self._settings = BinlogSettings(self._flavor, config, options)
        self._empty = DataDirectoryCache()
        self._monitor = background.InnoDBMonitor(self.report_work)
        self._configure(self._settings, options.isolation)
        self._fail_over_after(options.failover_after_s)
        if self._settings.semi_sync:
            timeout = self._settings.of_source("timeout")
            self.timeouts += (server_timeout(self._settings.parameters.values, timeout, unit_s=0.001),)

    def require_password(self, password: str) -> Collection[str]:
        if any("grant_tables" in name for name in self._settings.parameters.written):
            return ()  # with skip_grant_tables, MariaDB accepts any password
        return super().require_password(password)

    async def setup(self, cluster: api.Cluster) -> None:
        if self.backups_planned and self._settings.has_binlog:
            self._archive = BinlogArchive(lambda: (self._group.primary, self._group.epoch))
        await super().setup(cluster)

    def why_too_old(self, interface: type) -> str:
        missing = [name for server in self._servers.values() for name in server.missing_tools]
        if interface is not api.Backups or not missing:
            return ""
        return f"this build of {self.name} has no {missing[0]}: {self._tools_advice}"

    async def form(self) -> None:
        """Form the cluster, and wait until every replica has connected to the primary."""
        await super().form()
        for server in list(self._servers.values())[1:]:
            await until("a replica to connect", server.is_receiving)
        self._monitor.start({node: server.admin for node, server in self._servers.items()})

    async def disconnect(self) -> None:
        await self._monitor.stop()
        await super().disconnect()
        if self._archive:  # only now can no promotion begin another term
            await self._archive.stop()

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        rows = await self._servers[node].admin.execute("SHOW GLOBAL VARIABLES")
        return self._settings.describe({row["Variable_name"]: row["Value"] for row in rows})

    def deployment(self) -> Deployment:
        return self._settings.deployment()

    def risks(self) -> Iterator[Risk]:
        return find_risks(self._settings)

    def procedure(self, fix: Fix) -> Procedure:
        return procedure(self._settings, fix)

    def settings_for(self, mode: api.Mode) -> Fix:
        return self._settings.changes_for(mode)

    async def stop_applying(self, node: str) -> str:
        """Make a replica lag until the next failover or restart. It still receives and acknowledges events."""
        server = self._servers[node]
        if (await server.link()).get("Replica_SQL_Running") != "Yes":
            raise api.OperationFailed("the SQL thread is not running")
        await server.execute("STOP REPLICA SQL_THREAD")
        link = await server.link()
        return ", ".join(f"{name} is {link[name]}" for name in ("Replica_SQL_Running", "Replica_IO_Running"))

    async def rotate_logs(self, node: str) -> str:
        """Begin a new binary log and a new relay log. A replica removes the old relay log once it is applied."""
        # Without LOCAL, the statement could become a transaction that only this node has.
        return await self._count_removed_logs(node, "FLUSH LOCAL BINARY LOGS, RELAY LOGS")

    async def _count_removed_logs(self, node: str, statement: str) -> str:
        """Execute a statement, and report the log files that have disappeared meanwhile."""
        server = self._servers[node]
        before = await server.log_files()
        await server.execute(statement)
        removed = before - await server.log_files()
        self.report_work(node, api.BackgroundWork.LOG_REMOVAL, len(removed))
        return f"{statement} has returned; removed log files: {len(removed)}"

    async def _make_server(self, machine: api.Machine, password: str) -> ServerT:
        server = self._server(machine, self._settings, password, self._empty)
        server.archive = self._archive
        await server.set_up()
        return server

    async def _recover(self, server: ServerT, name: str) -> api.Restore:
        return await server.recover(name)


_QUICK = ("--innodb-redo-log-capacity=32M", "--innodb-log-writer-threads=0", "--auto-generate-certs=0")
_MYSQL_APPLIED = "SELECT GTID_SUBSET(%s, @@gtid_executed)"
_ORIGIN = "origin.sql"
"""The file in a data directory that keeps the dump from which the directory was made, if there is one."""


class MySQLServer(DumpedServer):
    """The MySQL server of one node."""

    user = "daemon"  # conda-forge's package creates no user, and this one exists on every Linux system
    programs = ("mysqld",)
    dry_run = ("--validate-config", "--log-error-verbosity=1")
    without_flushes = (
        "--innodb-flush-method=nosync",
        "--innodb-flush-log-at-trx-commit=0",
        "--innodb-doublewrite=0",
    )
    tools = BackupTools(dump="mysqldump", client="mysql", binlog="mysqlbinlog")
    _select_gtids = "SELECT @@gtid_executed"
    _skip_gtids = "--exclude-gtids"

    async def clone(self, primary: api.Machine) -> None:
        source = ServiceAccount(primary, self.user, {})
        await source.make_home()
        if await source.has(f"data/{_ORIGIN}"):
            await self.account.run("mkdir", "-p", "clone")
            await self.account.upload(f"clone/{DUMP}", await source.download(f"data/{_ORIGIN}"))
            await self.restore("clone")
        else:
            await self._replace_by_empty()
            await self._install_new()

    async def _replace_by_empty(self) -> None:
        await self.account.run("rm", "-rf", "data")  # the disk has no room for two data directories
        await self._create_empty()

    async def _create_for(self, name: str) -> None:
        await self._replace_by_empty()
        await self.account.run("cp", f"{name}/{DUMP}", f"new/{_ORIGIN}")

    def _dump_options(self) -> Sequence[str]:
        # Before 8.0.32, only --source-data makes the GTIDs agree with the snapshot.
        gtids = ("--set-gtid-purged=ON", "--source-data=2")
        options = gtids if self._settings.has_binlog else ("--set-gtid-purged=OFF",)
        return ("--get-server-public-key", *options)

    def _position_of(self, gtids: str) -> int:
        return _count(gtids)

    async def _unlogged(self) -> int:
        return _count(await self.admin.value("SELECT @@gtid_purged"))

    async def _initialize(self, *options: str) -> None:
        schema = f"--init-file={self.account.home}/schema.sql"
        await self._run("mysqld", "--initialize-insecure", *options, *_QUICK, schema)
        # Without auto.cnf, each copy of this directory generates its own server UUID. The redo log is not needed,
        # and would double the size of the cached directory.
        await self.account.run("sh", "-c", "rm new/auto.cnf new/#innodb_redo/*")

    async def _logged(self) -> int:
        return _count(await self.admin.value("SELECT @@gtid_executed"))

    async def _replicated(self, link: dict[str, Any]) -> tuple[int, int]:
        applied = await self.admin.value("SELECT @@gtid_executed")
        waiting = await self.admin.value("SELECT GTID_SUBTRACT(%s, %s)", link["Retrieved_Gtid_Set"], applied)
        return _count(applied), _count(applied) + _count(waiting)

    async def _apply_relay_log(self) -> None:
        received = (await self.link())["Retrieved_Gtid_Set"]
        await self.admin.wait_for("the relay log to be applied", _MYSQL_APPLIED, received)

    def _change_source(self, source: dict[str, Any]) -> str:
        source = source | {"auto_position": 1, "retry_count": 86400, "ssl": 0}
        options = ", ".join(f"source_{name} = {value!r}" for name, value in source.items())
        return f"CHANGE REPLICATION SOURCE TO {options}, get_source_public_key = 1"


class MySQLSystem(BinlogSystem[MySQLServer]):
    """MySQL 8.0.30 or newer, with a primary and replicas that use GTID replication."""

    name = "mysql"
    read_config = MYSQL.dialect.read
    _flavor = MYSQL
    _server = MySQLServer
    _tools_advice = "add MySQL's client programs, or remove the release and run `acked system install` again"


def _count(gtids: str) -> int:
    return sum(int(last or first) - int(first) + 1 for first, last in re.findall(r":(\d+)(?:-(\d+))?", gtids))


_MARIADB_OPERATIONS = {
    **BinlogSystem.operations,
    "use_file_positions": (),
    "purge_logs": (),
}
_MARIADB_WORK = {**_WORK, api.BackgroundWork.SNAPSHOT_TRANSFER: api.Counted.BY_ADAPTER}
_PURGED = "required binlog files have been purged"
"""A part of the error with which a primary refuses a replica that is too far behind."""

_MARIADB_APPLIED = "SELECT CAST(CONCAT('0', SUBSTRING_INDEX(@@gtid_slave_pos, '-', -1)) AS UNSIGNED) >= %s"
_IDLE = (
    "SELECT COUNT(*) = 0 FROM information_schema.processlist"
    " WHERE command = 'Slave_SQL' AND state NOT LIKE 'Slave has read all relay log%'"
)


class MariaDBPrograms[SettingsT: BaseSettings](BaseServer[SettingsT]):
    """A server that runs MariaDB's programs."""

    user = "mysql"
    programs = ("mariadbd", "mariadb", "mariadb-dump", "mariadb-install-db")
    dry_run = ("--help", "--verbose", "--log-warnings=0")
    without_flushes = ("--debug-no-sync",)

    async def _initialize(self, *options: str) -> None:
        own = ("--skip-test-db", "--skip-name-resolve", "--extra-file=schema.sql")
        await self._run("mariadb-install-db", *options, *own)


class MariaDBServer(MariaDBPrograms[BinlogSettings], DumpedServer):
    """The MariaDB server of one node."""

    tools = BackupTools(dump="mariadb-dump", client="mariadb", binlog="mariadb-binlog")
    _select_gtids = "SET @dumped = @@gtid_slave_pos; SET GLOBAL gtid_binlog_state = @dumped; SELECT @dumped"
    _skip_gtids = "--start-position"

    async def demote(self, successor: api.Machine) -> int:
        position = await super().demote(successor)
        await self.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
        return position

    def _dump_options(self) -> Sequence[str]:
        return ("--master-data", "--gtid") if self._settings.has_binlog else ()

    def _position_of(self, gtids: str) -> int:
        return _sequence(gtids)

    async def _logged(self) -> int:
        return _sequence(await self.admin.value("SELECT @@gtid_binlog_pos"))

    async def _replicated(self, link: dict[str, Any]) -> tuple[int, int]:
        applied = _sequence(await self.admin.value("SELECT @@gtid_slave_pos"))
        return applied, max(applied, _sequence(link["Gtid_IO_Pos"]))

    async def _apply_relay_log(self) -> None:
        await self.admin.wait_for("the relay log to be applied", _MARIADB_APPLIED, await self.position())
        await self.admin.wait_for("the end of the relay log", _IDLE)

    def _change_source(self, source: dict[str, Any]) -> str:
        options = ", ".join(f"master_{name} = {value!r}" for name, value in source.items())
        return f"CHANGE MASTER TO {options}, master_use_gtid = slave_pos"


class MariaDBSystem(BinlogSystem[MariaDBServer]):
    """MariaDB 10.11, with a primary and replicas that use GTID replication."""

    name = "mariadb"
    operations = _MARIADB_OPERATIONS
    background_operations = ("rotate_logs", "purge_logs")
    background_work = _MARIADB_WORK
    read_config = MARIADB.dialect.read
    _flavor = MARIADB
    _server = MariaDBServer
    _tools_advice = "put it next to the server's other programs"

    async def use_file_positions(self, node: str) -> str:
        """Turn off GTIDs on a replica until the next failover, so that it keeps its relay log when it restarts."""
        server = self._servers[node]
        if not await server.link():
            raise api.OperationFailed("the node is not a replica")
        await server.execute("STOP REPLICA", "CHANGE MASTER TO master_use_gtid = no", "START REPLICA")
        return f"Using_Gtid is {(await server.link())['Using_Gtid']}"

    async def purge_logs(self, node: str) -> str:
        """Remove all but the last two binary logs, provided that all nodes have applied their transactions."""
        admin = self._servers[node].admin
        logs = await admin.execute("SHOW BINARY LOGS", timeout_s=WAIT_S)
        oldest_kept = logs[-2:][0]["Log_name"]
        start = await admin.value("SELECT BINLOG_GTID_POS(%s, 4)", oldest_kept)
        if start is None or _sequence(start) > await self._applied_everywhere():
            raise api.OperationFailed("a replica may still need the older binary logs")
        if self._archive:  # the primary has applied these logs too, so they are in the archive afterwards
            await self._archive.copy()
        return await self._count_removed_logs(node, f"PURGE BINARY LOGS TO '{oldest_kept}'")

    async def _is_stranded(self, replica: str, primary: str) -> bool:
        link = await self._servers[replica].link()
        return link.get("Source_Host") == self.machines[primary].address and _PURGED in link["Last_IO_Error"]


def _sequence(gtid: str) -> int:
    """Return the sequence number of a GTID such as 0-1-17. The cluster has only one replication domain."""
    return int(gtid.rpartition("-")[2] or 0)
