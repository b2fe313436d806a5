"""A MariaDB server: initialized, started, cloned and promoted. Positions are sequence numbers of GTIDs."""

import asyncio
import contextlib

import aiomysql
from typing_extensions import override

from harness.api import Machine, NodeError, NodeStatus, Process, Role
from nodes.systems.mariadb.client import CREATE_TABLE, TABLE, MariaDBClient
from nodes.systems.mariadb.settings import CONNECT_RETRY_S, MariaDBSettings
from nodes.systems.sql.account import ServiceAccount
from nodes.systems.sql.connections import WAIT_S, AdminPool
from nodes.systems.sql.system import SqlServer

_PROGRAMS = ("mariadbd", "mariadb", "mariadb-dump", "mariadb-install-db")

_ACCOUNTS = """
FLUSH PRIVILEGES;
CREATE DATABASE acked;
GRANT ALL ON *.* TO operator IDENTIFIED BY '{password}';
GRANT SELECT, INSERT, UPDATE ON acked.* TO acked IDENTIFIED BY '{password}' WITH MAX_USER_CONNECTIONS 120;
"""
_LOAD = """
SET sql_log_bin = 0;
source {dump}
SET @position = @@gtid_slave_pos;
SET GLOBAL gtid_binlog_state = @position;
"""
_STATUS = "SELECT @@read_only AS read_only, @@gtid_binlog_pos AS logged, @@gtid_slave_pos AS applied"
_APPLIED = "SELECT CAST(CONCAT('0', SUBSTRING_INDEX(@@gtid_slave_pos, '-', -1)) AS UNSIGNED) >= %s"
_IDLE = (
    "SELECT COUNT(*) = 0 FROM information_schema.processlist"
    " WHERE command = 'Slave_SQL' AND state NOT LIKE 'Slave has read all relay log%'"
)


class MariaDBServer(SqlServer):
    """Keeps its files in the folder `data`. It starts read-only, and replicates only when asked to."""

    def __init__(self, machine: Machine, settings: MariaDBSettings, password: str) -> None:
        self.machine = machine
        self.account = ServiceAccount(machine, "mysql", {"MYSQL_PWD": password})
        self._port = settings.ports["server"]
        self._login = {"host": machine.address, "port": self._port, "password": password}
        operator = self._login | {"user": "operator", "init_command": "SET sql_notes = 0"}
        self.admin = AdminPool(machine.name, lambda: MariaDBClient(operator), aiomysql.Error)
        self._settings = settings
        self._password = password
        self._programs: dict[str, str] = {}

    async def find_programs(self) -> None:
        """Find the server's programs; raises MissingError."""
        for name in _PROGRAMS:
            self._programs[name] = await self._settings.build.program(self.machine, name)

    @override
    async def version(self) -> str:
        return str(await self.admin.value("SELECT SUBSTRING_INDEX(@@version, '-', 1)"))

    @override
    def client(self) -> MariaDBClient:
        return MariaDBClient(self._login | {"user": "acked", "db": "acked"}, node=self.machine.name)

    @override
    async def has_data(self) -> bool:
        return await self.account.has("data")

    @override
    async def start(self, primary: Machine) -> Process:
        if not await self.has_data():
            await self._initialize()
            await self.account.replace_folder("data", "new")
        await self.admin.close()
        semi_sync = (
            f"--rpl-semi-sync-slave-enabled={int(self._settings.semi_sync and primary is not self.machine)}"
        )
        address = (f"--bind-address={self.machine.address}", f"--port={self._port}")
        return await self._launch("data", *address, semi_sync)

    @override
    async def kill(self) -> None:
        await self.account.kill("mariadbd")

    @override
    async def back_up(self, source: Machine, name: str) -> None:
        snapshot = ("--single-transaction", "--master-data", "--gtid", "--result-file=partial")
        login = (f"--host={source.address}", f"--port={self._port}", "--user=operator")
        await self._run("mariadb-dump", *login, *snapshot, "acked")
        await self.account.run("mv", "partial", name)

    @override
    async def restore(self, name: str) -> None:
        """Load a dump into a new folder, through a server that clients can't reach."""
        await self._initialize()
        server = await self._launch("new", "--skip-networking")
        client = ("mariadb", "--socket=socket", "--user=operator", "--abort-source-on-error", "acked")
        while server.returncode is None:
            await asyncio.sleep(0.2)
            with contextlib.suppress(NodeError):
                await self._run(*client, "--execute=DO 1")
                break
        await self._run(*client, stdin=_LOAD.format(dump=name))
        await server.stop(grace_s=WAIT_S)
        await self.account.replace_folder("data", "new")
        await self.account.run("rm", name)

    @override
    async def clone(self, primary: Machine) -> None:
        await self.back_up(primary, "clone")
        await self.restore("clone")

    @override
    async def status(self) -> NodeStatus:
        (row,) = await self.admin.execute(_STATUS)
        if row["read_only"] in (0, "OFF"):
            (waits,) = await self.admin.execute("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_status'")
            logged, degraded = _sequence(row["logged"]), self._settings.semi_sync and waits["Value"] != "ON"
            return NodeStatus(role=Role.PRIMARY, applied=logged, flushed=logged, degraded=degraded)
        applied = _sequence(row["applied"])
        for link in await self.admin.execute("SHOW SLAVE STATUS"):
            received = max(applied, _sequence(link["Gtid_IO_Pos"]))
            note = link["Last_SQL_Error"] or link["Last_IO_Error"]
            return NodeStatus(role=Role.REPLICA, applied=applied, flushed=received, note=note)
        return NodeStatus(role=Role.UNKNOWN, flushed=_sequence(row["logged"]), note="read-only")

    @override
    async def position(self) -> int:
        return (await self.status()).flushed or 0

    @override
    async def detach(self) -> None:
        # With GTIDs, starting a thread while both are stopped deletes the relay log. So the order matters.
        await self._execute("START SLAVE SQL_THREAD", "STOP SLAVE IO_THREAD")
        await self.admin.wait_for("the relay log to be applied", _APPLIED, await self.position())
        await self.admin.wait_for("the end of the relay log", _IDLE)

    @override
    async def promote(self) -> None:
        await self._execute(
            "STOP SLAVE",
            "RESET SLAVE ALL",
            f"SET GLOBAL rpl_semi_sync_master_enabled = {int(self._settings.semi_sync)}",
            "SET GLOBAL read_only = 0",
        )

    @override
    async def follow(self, primary: Machine) -> None:
        links = await self.admin.execute("SHOW SLAVE STATUS")
        if [link["Master_Host"] for link in links] == [primary.address]:
            await self._execute("START SLAVE")  # as the server does by default when it restarts
            return
        await self._execute(
            "STOP SLAVE",
            "RESET SLAVE ALL",
            f"CHANGE MASTER TO master_host = '{primary.address}', master_port = {self._port},"
            f" master_user = 'operator', master_password = '{self._password}',"
            f" master_use_gtid = slave_pos, master_connect_retry = {CONNECT_RETRY_S}",
            "START SLAVE",
        )

    async def _execute(self, *statements: str) -> None:
        for statement in statements:
            await self.admin.execute(statement, timeout_s=WAIT_S)

    async def _initialize(self) -> None:
        """Make the folder `new`, with the accounts and the empty table. Later calls copy the first result."""
        await self.account.run("rm", "-rf", "new")
        if not await self.account.has("empty"):
            schema = _ACCOUNTS.format(password=self._password) + CREATE_TABLE.format(table=f"acked.{TABLE}")
            await self.account.write("schema.sql", f"{schema};\n")
            options = ("--skip-test-db", "--skip-name-resolve", "--extra-file=schema.sql", "--debug-no-sync")
            innodb = (option for option in self._parameters() if option.startswith("--innodb"))
            await self._run("mariadb-install-db", *self._folders("new"), *options, *innodb)
            await self.account.replace_folder("empty", "new")
        await self.account.run("cp", "--archive", "empty", "new")

    async def _launch(self, folder: str, *options: str) -> Process:
        return await self.account.start(
            "mariadbd",
            *(self._programs["mariadbd"], "--no-defaults", *self._folders(folder), *self._parameters()),
            f"--server-id={self._settings.contract.nodes.index(self.machine.name) + 1}",
            f"--socket={self.account.home}/socket",
            *("--log-basename=acked", "--log-bin", "--read-only", "--skip-slave-start", *options),
        )

    async def _run(self, program: str, *options: str, stdin: str = "") -> str:
        return await self.account.run(self._programs[program], "--no-defaults", *options, stdin=stdin)

    def _folders(self, data: str) -> tuple[str, str]:
        # Local machines share /tmp and have equal process ids, so temporary tables would collide there.
        return f"--datadir={self.account.home}/{data}", f"--tmpdir={self.account.home}"

    def _parameters(self) -> list[str]:
        return [f"--{name}={value}" for name, value in self._settings.parameters.items()]


def _sequence(gtid: str) -> int:
    """Return the sequence number of a GTID such as 0-1-17. The cluster has only one replication domain."""
    return int(gtid.rpartition("-")[2] or 0)
