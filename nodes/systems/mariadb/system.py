"""The system `mariadb`: one primary, replicas that read its binary log, and what operators do to them."""

from typing_extensions import override

from harness.api import Machine, OperationFailed, SystemConfig
from nodes.systems.mariadb.server import MariaDBServer
from nodes.systems.mariadb.settings import MariaDBOptions, MariaDBSettings
from nodes.systems.servers import server_timer
from nodes.systems.sql.connections import WAIT_S
from nodes.systems.sql.system import BACKUP_OPERATIONS, SqlSystem

_OPERATIONS = {**BACKUP_OPERATIONS, "stop_applying": (), "use_file_positions": ()}


class MariaDBSystem(SqlSystem[MariaDBServer]):
    """MariaDB 10.11. docs/databases/mariadb.md describes the settings."""

    name = "mariadb"
    operations = _OPERATIONS

    def __init__(self, config: SystemConfig) -> None:
        options = MariaDBOptions.read(config.settings)
        self._settings = MariaDBSettings(config, options)
        self.origin = self._settings.build.origin
        self.ports = self._settings.ports
        super().__init__(self._settings.contract, options.failover_after_s)
        if self._settings.semi_sync:
            parameters = {**options.parameters, **self._settings.parameters}
            self.timers += (server_timer(parameters, "rpl_semi_sync_master_timeout", unit_s=0.001),)

    async def stop_applying(self, node: str) -> str:
        """Make a replica lag until the next failover or restart. It still receives and acknowledges events."""
        admin = self._servers[node].admin
        if not any(link["Slave_SQL_Running"] == "Yes" for link in await admin.execute("SHOW SLAVE STATUS")):
            raise OperationFailed("no SQL thread runs")
        await admin.execute("STOP SLAVE SQL_THREAD", timeout_s=WAIT_S)
        (link,) = await admin.execute("SHOW SLAVE STATUS")
        return f"Slave_SQL_Running is {link['Slave_SQL_Running']}, Slave_IO_Running is {link['Slave_IO_Running']}"

    async def use_file_positions(self, node: str) -> str:
        """Make a replica follow by file and offset until the next failover, so a restart keeps its relay log."""
        admin = self._servers[node].admin
        if not await admin.execute("SHOW SLAVE STATUS"):
            raise OperationFailed("the node is not a replica")
        for statement in ("STOP SLAVE", "CHANGE MASTER TO master_use_gtid = no", "START SLAVE"):
            await admin.execute(statement, timeout_s=WAIT_S)
        (link,) = await admin.execute("SHOW SLAVE STATUS")
        return f"Using_Gtid is {link['Using_Gtid']}"

    @override
    async def _make_server(self, machine: Machine, password: str) -> MariaDBServer:
        server = MariaDBServer(machine, self._settings, password)
        await server.find_programs()
        return server
