"""The system `postgresql`: one primary, standbys that stream from it, and what operators do to them."""

from typing_extensions import override

from harness.api import Failover, Machine, OperationFailed, SystemConfig
from nodes.systems.postgresql.server import PostgresServer
from nodes.systems.postgresql.settings import PostgresOptions, PostgresSettings
from nodes.systems.servers import FAILOVER_AFTER_S, FailoverAfter
from nodes.systems.sql.settings import FailoverKind
from nodes.systems.sql.system import BACKUP_OPERATIONS, BackedUpSystem

_OPERATIONS = {**BACKUP_OPERATIONS, "cancel_waits": (), "empty_standby_names": ()}


class _Options(PostgresOptions, frozen=True):
    failover: FailoverKind = "manual"
    failover_after_s: FailoverAfter = FAILOVER_AFTER_S


class PostgresSystem(BackedUpSystem[PostgresServer]):
    """PostgreSQL 13 or newer. docs/databases/postgresql.md describes the settings."""

    name = "postgresql"
    operations = _OPERATIONS

    def __init__(self, config: SystemConfig) -> None:
        options = _Options.read(config.settings)
        self._settings = PostgresSettings(config, options, Failover(options.failover))
        self.origin = self._settings.build.origin
        self.ports = self._settings.ports
        super().__init__(self._settings.contract, options.failover_after_s)

    async def cancel_waits(self, node: str) -> str:
        """Cancel the commits that wait for a standby."""
        return await self._servers[node].cancel_waits()

    async def empty_standby_names(self, node: str) -> str:
        """Turn synchronous replication off until the node restarts. Waiting commits succeed without a warning."""
        server = self._servers[node]
        before = await server.admin.value("SHOW synchronous_standby_names")
        if not before:
            raise OperationFailed("synchronous_standby_names is empty already")
        await server.set_parameter("synchronous_standby_names", "")
        return f"synchronous_standby_names was {before}, and is now empty"

    @override
    async def _make_server(self, machine: Machine, password: str) -> PostgresServer:
        server = PostgresServer(machine, self._settings, password)
        await server.find_programs()
        return server
