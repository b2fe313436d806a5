"""Base classes that initialize, start and promote one MySQL or MariaDB server.

`BinlogServer` implements `ReplicatedServer`, whose methods Acked's failover manager `ReplicaGroup` calls. After
each start, it calls `promote` on the primary and `follow` on a replica. In a failover, it calls `detach` on the
replicas so that their positions no longer change, and promotes the one with the highest `position`. In a
switchover, it first calls `demote` on the old primary. `settings.source` is the prefix of the primary's semi-sync
options, such as `rpl_semi_sync_source`.
"""

import abc
import re
from collections.abc import Mapping
from typing import Any

import aiomysql

from harness.api import Inspection, Machine, MissingError, NodeError, NodeStatus, Process, Role
from harness.api.configuration import Configuration
from harness.api.servers import WAIT_S
from nodes.systems import unknown_options
from nodes.systems.mysql.client import CREATE_TABLE, MYSQL_SYNTAX, TABLE, MySQLClient
from nodes.systems.mysql.configuration import applies_to_version, filter_for_version
from nodes.systems.mysql.settings import CONNECT_RETRY_S, BaseSettings, BinlogSettings
from nodes.systems.sql.account import COMMAND_S, DataDirectoryCache, ServiceAccount
from nodes.systems.sql.connections import AdminPool
from nodes.systems.sql.system import SqlServer

_SCHEMA = """FLUSH PRIVILEGES;
CREATE DATABASE acked;
CREATE USER operator IDENTIFIED BY '{password}';
GRANT ALL ON *.* TO operator;
CREATE USER acked IDENTIFIED BY '{password}' WITH MAX_USER_CONNECTIONS 120;
GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON acked.* TO acked;
{table};
"""
_OTHER_TABLES = (
    "SELECT table_name AS name FROM information_schema.tables"
    " WHERE table_schema = 'acked' AND engine IN ('InnoDB', 'MyISAM', 'Aria') AND table_name <> %s"
)
"""The tables of a workload's own schema, except those whose engine does not support CHECK TABLE."""
_LAYOUT = re.compile(r"--(innodb_(\w+_size|\w+_capacity|data_file_path|undo_tablespaces)|lower_case\w+)=")
"""The options that determine the layout of a new data directory."""


class BaseServer[SettingsT: BaseSettings](abc.ABC):
    """The MySQL or MariaDB server of one node, with or without Galera. Its data directory is named `data`."""

    dialect = MYSQL_SYNTAX
    user: str
    programs: tuple[str, ...]
    """The required programs. The first is the server."""
    dry_run: tuple[str, ...]
    """The options that make the server validate its configuration, print any errors, and exit."""
    without_flushes: tuple[str, ...]
    """The options with which `_initialize` skips its flushes."""
    _client = MySQLClient
    _no_files = "--no-defaults"
    _operator: Mapping[str, str] = {"user": "operator", "init_command": "SET sql_notes = 0"}

    def __init__(
        self, machine: Machine, settings: SettingsT, password: str, empty: DataDirectoryCache
    ) -> None:
        self.machine = machine
        self.account = ServiceAccount(machine, self.user, {"MYSQL_PWD": password})
        self._port = settings.ports["server"]
        self._login = {"host": machine.address, "port": self._port, "password": password}
        operator = {**self._login, **self._operator}
        self.admin = AdminPool(machine.name, lambda: MySQLClient(operator), aiomysql.Error)
        self._settings = settings
        self._password = password
        self._empty = empty

    async def set_up(self) -> None:
        """Find the programs, and create the empty database. Raises MissingError or NodeError."""
        for name in self.programs:
            await self._settings.build.program(self.machine, name)
        await self.account.make_home()
        version = await self._release()
        lines = self._settings.parameters.lines
        lines[:] = (line for line in lines if applies_to_version(line.origin, version))
        files = self._settings.files
        upgrade = self._settings.build.next_version(self.machine.name)
        if files and upgrade and filter_for_version(files, version) != filter_for_version(files, upgrade):
            raise MissingError(
                f"{files.label} has option groups that only one of the two versions reads: "
                "merge them into [mysqld], or unset upgrade_to"
            )
        # `answers` is empty until a server has run with the user's files, so only that first server checks them.
        if files and not files.answers:
            await self._check_options(files, version)
        await self._create_empty()
        await self._install_new()

    async def version(self) -> str:
        return str(await self.admin.value("SELECT SUBSTRING_INDEX(@@version, '-', 1)"))

    async def inspect(self) -> Inspection:
        others = await self.admin.execute(_OTHER_TABLES, TABLE, timeout_s=COMMAND_S)
        names = (TABLE, *(row["name"].replace("`", "``") for row in others))
        tables = ", ".join(f"acked.`{name}`" for name in names)
        rows = await self.admin.execute(f"CHECK TABLE {tables}", timeout_s=COMMAND_S)
        # The last row of each table has its result.
        intact = {row["Table"]: (row["Msg_type"], row["Msg_text"]) == ("status", "OK") for row in rows}
        if all(intact.values()):
            return Inspection(by="CHECK TABLE")
        messages = tuple(row["Msg_text"] for row in rows if not intact[row["Table"]])
        # The statement also reports a lock timeout or a missing table in this way.
        if not any("corrupt" in message.lower() for message in messages):
            raise NodeError(f"{self.machine.name}: CHECK TABLE failed: {'; '.join(messages)}")
        return Inspection(by="CHECK TABLE", damage=messages)

    def client(self) -> MySQLClient:
        return self._client(self._login | {"user": "acked", "db": "acked"}, node=self.machine.name)

    def owner(self) -> MySQLClient:
        return MySQLClient({**self._login, **self._operator, "db": "acked"})

    @abc.abstractmethod
    async def _initialize(self, *options: str) -> None:
        """Create the data directory that the options name, and execute the statements in `schema.sql`."""

    async def _release(self) -> str:
        return (await self._run(self.programs[0], "--version")).partition(" Ver ")[2]

    async def _check_options(self, files: Configuration, version: str) -> None:
        """Raise UsageError if the server does not know some options, and NodeError if it rejects a value."""
        dialect = self._settings.flavor.dialect
        # Without an explicit --datadir, MariaDB would open the host's own data directory.
        directories = self._directories("")
        plugins = [option for option in self._parameters() if re.match("--(loose-)?plugin_load", option)]
        listing = await self._run(self.programs[0], *directories, *plugins, "--help", "--verbose")
        listed = set(map(dialect.canonical, re.findall(r"^  (?:-., )?--([\w-]+)", listing, re.MULTILINE)))
        unknown = {}
        # The listing omits aliases, abbreviations, and removed options that the server still accepts.
        for name, origin in unknown_options.names_to_check(dialect, files).items():
            is_unlisted = name not in listed and applies_to_version(origin, version)
            if is_unlisted and await self._lacks(name, *directories, *plugins):
                unknown[name] = origin
        unknown_options.refuse(
            dialect, unknown, "If an option belongs to a plugin, give it the prefix loose-"
        )
        await self._run(self.programs[0], *directories, *self._parameters(), *self.dry_run)

    async def _lacks(self, name: str, *options: str) -> bool:
        """Return whether the server rejects an option's name. Any complaint about the empty value is ignored."""
        server = self._settings.build.current(self.machine, self.programs[0])
        output = await self.account.errors_of(server, "--no-defaults", *options, f"--{name}=", *self.dry_run)
        return re.search(r"\[ERROR\].*(unknown variable|(unknown|ambiguous) option)", output) is not None

    async def _create_empty(self) -> None:
        """Create the data directory `new`, which contains the database accounts and an empty table."""
        schema = _SCHEMA.format(password=self._password, table=CREATE_TABLE.format(table=f"acked.{TABLE}"))
        layout = list(filter(_LAYOUT.match, self._parameters()))
        unflushed = () if self._settings.unflushed_setup else self.without_flushes

        async def initialize() -> None:
            await self.account.write("schema.sql", schema)
            await self._initialize(*self._directories("new"), *layout, *unflushed)

        await self.account.run("rm", "-rf", "new")
        if not self._settings.unflushed_setup:
            await self._empty.make(self.account, "new", (await self._release(), schema, *layout), initialize)
        else:  # a copy from the cache would not show what the server's own tool flushes
            await initialize()

    async def _install_new(self) -> None:
        """Make `new` the server's data directory."""
        await self.account.replace_data("new", flush=not self._settings.unflushed_setup)

    async def _launch(self, directory: str, *options: str) -> Process:
        return await self.account.start(self.programs[0], *self._command(directory), *options)

    def _command(self, directory: str) -> tuple[str, ...]:
        return (
            self._settings.build.current(self.machine, self.programs[0]),
            *(self._no_files, *self._directories(directory), *self._parameters()),
            f"--server-id={self._settings.contract.nodes.index(self.machine.name) + 1}",
            "--socket=",  # after a crash, a socket's lock file could name a reused PID and block startup
        )

    async def _run(self, program: str, *options: str, stdin: str = "") -> str:
        path = self._settings.build.current(self.machine, program)
        return await self.account.run(path, "--no-defaults", *options, stdin=stdin)

    def _directories(self, data: str) -> tuple[str, str]:
        # SSH nodes on one host share /tmp and have identical PIDs, so their temporary tables would collide there.
        return f"--datadir={self.account.home}/{data}", f"--tmpdir={self.account.home}"

    def _parameters(self) -> list[str]:
        options = []
        for line in self._settings.parameters.lines:
            prefix = "--loose-" if line.loose else "--"
            value = "" if line.value is None else f"={line.value}"
            options.append(f"{prefix}{line.name}{value}")
        return options


class BinlogServer(BaseServer[BinlogSettings], SqlServer):
    """A server that replicates by its binary log. It starts read-only, and replicates only after `follow`."""

    async def start(self, primary: Machine) -> Process:
        await self.admin.close()
        role = () if primary is self.machine else (f"--loose-{self._settings.source}_enabled=0",)
        listen = (f"--bind-address={self.machine.address}", f"--port={self._port}")
        return await self._launch("data", *listen, "--read-only", *role)

    async def kill(self) -> None:
        await self.account.kill(self.programs[0])

    async def status(self) -> NodeStatus:
        """Return the role and the positions. For a replica, `flushed` includes all that it has received."""
        if await self.admin.value("SELECT @@read_only") in (0, "OFF"):
            waits = await self.admin.execute(f"SHOW GLOBAL STATUS LIKE '{self._settings.source}_status'")
            degraded = self._settings.semi_sync and [row["Value"] for row in waits] != ["ON"]
            logged = await self._logged()
            return NodeStatus(role=Role.PRIMARY, applied=logged, flushed=logged, degraded=degraded)
        if link := await self.link():
            applied, received = await self._replicated(link)
            note = link["Last_SQL_Error"] or link["Last_IO_Error"]
            return NodeStatus(role=Role.REPLICA, applied=applied, flushed=received, note=note)
        return NodeStatus(role=Role.UNKNOWN, flushed=await self._logged(), note="read-only")

    async def position(self) -> int:
        return (await self.status()).flushed or 0

    async def detach(self) -> None:
        # Start the SQL thread first: MariaDB deletes the relay log if a thread starts while both are stopped.
        await self.execute("START REPLICA SQL_THREAD", "STOP REPLICA IO_THREAD")
        await self._apply_relay_log()

    async def promote(self) -> None:
        waits = [f"SET GLOBAL {self._settings.source}_enabled = 1"] if self._settings.semi_sync else []
        await self.execute("STOP REPLICA", "RESET REPLICA ALL", *waits, "SET GLOBAL read_only = 0")

    async def demote(self, successor: Machine) -> int:
        """Make the server read-only, and return its log position. Waits a limited time for commits in progress."""
        await self.execute(f"SET SESSION lock_wait_timeout = {WAIT_S // 3:.0f}, GLOBAL read_only = 1")
        return await self._logged()

    async def follow(self, primary: Machine) -> None:
        if (await self.link()).get("Source_Host") != primary.address:
            source = {
                "host": primary.address,
                "port": self._port,
                "user": "operator",
                "password": self._password,
                "connect_retry": CONNECT_RETRY_S,
            }
            # With semi-sync still enabled, a demoted primary would wait for replicas of its own.
            waits = [f"SET GLOBAL {self._settings.source}_enabled = 0"] if self._settings.semi_sync else []
            await self.execute("STOP REPLICA", "RESET REPLICA ALL", *waits, self._change_source(source))
        await self.execute("START REPLICA")

    async def link(self) -> dict[str, Any]:
        """Return SHOW REPLICA STATUS with MySQL's column names. It is empty if the server is not a replica."""
        return await read_link(self.admin, "SHOW REPLICA STATUS")

    async def is_receiving(self) -> bool:
        """Return whether this replica is connected to the primary. Raises NodeError if connecting has failed."""
        link = await self.link()
        if error := link.get("Last_IO_Error"):
            raise NodeError(f"{self.machine.name}: {error}")
        return link.get("Replica_IO_Running") == "Yes"

    async def log_files(self) -> set[str]:
        """Return the names of the binary logs and the relay logs in the data directory."""
        return set(re.findall(r"\S+\.\d{6}\b", await self.account.run("ls", "data")))

    async def execute(self, *statements: str) -> None:
        """Execute administrative statements in order."""
        for statement in statements:
            await self.admin.execute(statement, timeout_s=WAIT_S)

    @abc.abstractmethod
    async def _logged(self) -> int:
        """Return the position of the server's own binary log."""

    @abc.abstractmethod
    async def _replicated(self, link: dict[str, Any]) -> tuple[int, int]:
        """Return the positions that a replica has applied and received."""

    @abc.abstractmethod
    async def _apply_relay_log(self) -> None:
        """Wait until a detached replica has applied all that it has received."""

    @abc.abstractmethod
    def _change_source(self, source: dict[str, Any]) -> str:
        """Return the statement with which a replica follows `source` by GTID."""


async def read_link(admin: AdminPool, statement: str) -> dict[str, Any]:
    """Run SHOW REPLICA STATUS or its older spelling, and return the row with MySQL's current column names."""
    return {
        name.replace("Master", "Source").replace("Slave", "Replica"): value
        for row in await admin.execute(statement)
        for name, value in row.items()
    }
