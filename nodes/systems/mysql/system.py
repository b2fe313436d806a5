"""What the systems `mysql` and `mariadb` share: one primary, and replicas that read its binary log."""

from collections.abc import Collection, Mapping
from typing import TypeVar

from typing_extensions import override

from harness.api import Effect, Machine, OperationFailed, OwnFailure, Strike, SystemConfig
from nodes.systems.mysql.server import BinlogServer, EmptyFolder
from nodes.systems.mysql.settings import BinlogOptions, BinlogSettings, Dialect
from nodes.systems.servers import server_timer
from nodes.systems.sql.system import SqlSystem

ServerT = TypeVar("ServerT", bound=BinlogServer)

_APPLY_LATE = {"operate": Strike(target="replicas", options={"method": "stop_applying"})}
_FAILURES = {
    "late-replicas-restart": OwnFailure(
        what="all replicas apply late, the primary is lost, and they restart",
        asks="do they keep their relay logs?",
        before=_APPLY_LATE,
        after={"kill": Strike(target="replicas")},
    ),
    "late-replicas-lose-power": OwnFailure(
        what="all replicas apply late, the primary is lost, and they lose power",
        asks="were their relay logs flushed?",
        before=_APPLY_LATE,
        after={"power-cut": Strike(target="replicas")},
    ),
}
_OPERATIONS: Mapping[str, Collection[Effect]] = {"stop_applying": ()}


class BinlogSystem(SqlSystem[ServerT]):
    """A subclass names its dialect and the class of its servers."""

    operations = _OPERATIONS
    failures = _FAILURES
    _dialect: Dialect
    _server: type[ServerT]

    def __init__(self, config: SystemConfig) -> None:
        options = BinlogOptions.read(config.settings)
        self._settings = BinlogSettings(self._dialect, config, options)
        self._empty = EmptyFolder()
        self.origin = self._settings.build.origin
        self.ports = self._settings.ports
        super().__init__(self._settings.contract, options.failover_after_s)
        if self._settings.semi_sync:
            parameters = {**options.parameters, **self._settings.parameters}
            self.timers += (server_timer(parameters, f"{self._settings.source}_timeout", unit_s=0.001),)

    async def stop_applying(self, node: str) -> str:
        """Make a replica lag until the next failover or restart. It still receives and acknowledges events."""
        server = self._servers[node]
        if (await server.link()).get("Replica_SQL_Running") != "Yes":
            raise OperationFailed("no SQL thread runs")
        await server.execute("STOP REPLICA SQL_THREAD")
        link = await server.link()
        return ", ".join(f"{name} is {link[name]}" for name in ("Replica_SQL_Running", "Replica_IO_Running"))

    @override
    async def _make_server(self, machine: Machine, password: str) -> ServerT:
        server = self._server(machine, self._settings, password, self._empty)
        await server.set_up()
        return server
