"""The system `mariadb`. Positions are sequence numbers of GTIDs, and a node is cloned by a dump."""

import asyncio
import contextlib
from typing import Any

from harness.api import Machine, NodeError, OperationFailed
from harness.api.servers import WAIT_S
from nodes.systems.mysql.configuration import MARIADB
from nodes.systems.mysql.server import BaseServer, BinlogServer, SettingsT
from nodes.systems.mysql.settings import BinlogSettings
from nodes.systems.mysql.system import BinlogSystem
from nodes.systems.sql.system import BACKUP_OPERATIONS, BackedUpServer, BackedUpSystem

_OPERATIONS = {**BACKUP_OPERATIONS, **BinlogSystem.operations, "use_file_positions": ()}

_LOAD = """
SET sql_log_bin = 0;
source {dump}
SET @position = @@gtid_slave_pos;
SET GLOBAL gtid_binlog_state = @position;
"""
_APPLIED = "SELECT CAST(CONCAT('0', SUBSTRING_INDEX(@@gtid_slave_pos, '-', -1)) AS UNSIGNED) >= %s"
_IDLE = (
    "SELECT COUNT(*) = 0 FROM information_schema.processlist"
    " WHERE command = 'Slave_SQL' AND state NOT LIKE 'Slave has read all relay log%'"
)


class MariaDBPrograms(BaseServer[SettingsT]):
    """A server that runs MariaDB's programs."""

    user = "mysql"
    programs = ("mariadbd", "mariadb", "mariadb-dump", "mariadb-install-db")
    dry_run = ("--help", "--verbose", "--log-warnings=0")

    async def _initialize(self, *options: str) -> None:
        own = ("--skip-test-db", "--skip-name-resolve", "--extra-file=schema.sql", "--debug-no-sync")
        await self._run("mariadb-install-db", *options, *own)


class MariaDBServer(MariaDBPrograms[BinlogSettings], BinlogServer, BackedUpServer):
    """The server of one node."""

    async def back_up(self, source: Machine, name: str) -> None:
        snapshot = ("--single-transaction", "--master-data", "--gtid", "--result-file=partial")
        login = (f"--host={source.address}", f"--port={self._port}", "--user=operator")
        await self._run("mariadb-dump", *login, *snapshot, "acked")
        await self.account.run("mv", "partial", name)

    async def restore(self, name: str) -> None:
        """Load a dump into a new folder, through a server that clients can't reach."""
        await self._unpack_empty()
        server = await self._launch("new", "--skip-networking", f"--socket={self.account.home}/socket")
        client = ("mariadb", "--socket=socket", "--user=operator", "--abort-source-on-error", "acked")
        while server.returncode is None:
            await asyncio.sleep(0.2)
            with contextlib.suppress(NodeError):
                await self._run(*client, "--execute=DO 1")
                break
        await self._run(*client, stdin=_LOAD.format(dump=name))
        await server.stop(grace_s=WAIT_S)
        await self.account.replace_data("new")
        await self.account.run("rm", name)

    async def demote(self, successor: Machine) -> int:
        position = await super().demote(successor)
        await self.execute("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
        return position

    async def _logged(self) -> int:
        return _sequence(await self.admin.value("SELECT @@gtid_binlog_pos"))

    async def _replicated(self, link: dict[str, Any]) -> tuple[int, int]:
        applied = _sequence(await self.admin.value("SELECT @@gtid_slave_pos"))
        return applied, max(applied, _sequence(link["Gtid_IO_Pos"]))

    async def _apply_relay_log(self) -> None:
        await self.admin.wait_for("the relay log to be applied", _APPLIED, await self.position())
        await self.admin.wait_for("the end of the relay log", _IDLE)

    def _change_source(self, source: dict[str, Any]) -> str:
        options = ", ".join(f"master_{name} = {value!r}" for name, value in source.items())
        return f"CHANGE MASTER TO {options}, master_use_gtid = slave_pos"


class MariaDBSystem(BinlogSystem[MariaDBServer], BackedUpSystem[MariaDBServer]):
    """MariaDB 10.11. A primary, and replicas that follow it by GTID."""

    name = "mariadb"
    operations = _OPERATIONS
    read_config = MARIADB.dialect.read
    _flavor = MARIADB
    _server = MariaDBServer

    async def use_file_positions(self, node: str) -> str:
        """Make a replica follow by file and offset until the next failover, so a restart keeps its relay log."""
        server = self._servers[node]
        if not await server.link():
            raise OperationFailed("the node is not a replica")
        await server.execute("STOP REPLICA", "CHANGE MASTER TO master_use_gtid = no", "START REPLICA")
        return f"Using_Gtid is {(await server.link())['Using_Gtid']}"


def _sequence(gtid: str) -> int:
    """Return the sequence number of a GTID such as 0-1-17. The cluster has only one replication domain."""
    return int(gtid.rpartition("-")[2] or 0)
