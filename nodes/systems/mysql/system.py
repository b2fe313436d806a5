"""What the systems `mysql` and `mariadb` share: one primary, and replicas that read its binary log."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TypeVar

from harness.api import (
    Deployment,
    Effect,
    Machine,
    Mode,
    OperationFailed,
    OwnFailure,
    Procedure,
    Remedy,
    Risk,
    ServerSetting,
    Strike,
    SystemConfig,
)
from harness.api.servers import server_timer, until
from nodes.systems.mysql.configuration import REFUSAL, Flavor
from nodes.systems.mysql.remedy import procedure
from nodes.systems.mysql.risks import LATE_POWER, LATE_RESTART, find_risks
from nodes.systems.mysql.server import BinlogServer
from nodes.systems.mysql.settings import BinlogOptions, BinlogSettings
from nodes.systems.sql.empty_folder import EmptyFolders
from nodes.systems.sql.system import OperatedSystem

ServerT = TypeVar("ServerT", bound=BinlogServer)

_APPLY_LATE = {"operate": Strike(target="replicas", options={"method": "stop_applying"})}
_FAILURES = {
    LATE_RESTART: OwnFailure(
        what="all replicas apply late, the primary is lost, and they restart",
        asks="do they keep their relay logs?",
        before=_APPLY_LATE,
        after={"kill": Strike(target="replicas")},
    ),
    LATE_POWER: OwnFailure(
        what="all replicas apply late, the primary is lost, and they lose power",
        asks="were their relay logs flushed?",
        before=_APPLY_LATE,
        after={"power-cut": Strike(target="replicas")},
    ),
}
_OPERATIONS: Mapping[str, Collection[Effect]] = {"stop_applying": ()}


class BinlogSystem(OperatedSystem[ServerT]):
    """A subclass names its flavor and the class of its servers."""

    operations = _OPERATIONS
    failures = _FAILURES
    refusal = REFUSAL
    modes = (Mode.ASYNC, Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY)
    _flavor: Flavor
    _server: type[ServerT]

    def __init__(self, config: SystemConfig) -> None:
        super().__init__(config)
        options = BinlogOptions.read(config.settings)
        self._settings = BinlogSettings(self._flavor, config, options)
        self._empty = EmptyFolders()
        self._configure(self._settings, options.isolation)
        self._fail_over_after(options.failover_after_s)
        if self._settings.semi_sync:
            timeout = self._settings.of_source("timeout")
            self.timers += (server_timer(self._settings.parameters.values, timeout, unit_s=0.001),)

    async def form(self) -> None:
        """A replica that can't connect looks up to date while the log is empty, so wait for the connections."""
        await super().form()
        for server in list(self._servers.values())[1:]:
            await until("a replica to connect", server.is_receiving)

    async def settings(self, node: str) -> Sequence[ServerSetting]:
        rows = await self._servers[node].admin.execute("SHOW GLOBAL VARIABLES")
        return self._settings.describe({row["Variable_name"]: row["Value"] for row in rows})

    def deployment(self) -> Deployment:
        return self._settings.deployment()

    def risks(self) -> Iterator[Risk]:
        return find_risks(self._settings)

    def procedure(self, remedy: Remedy) -> Procedure:
        return procedure(self._settings, remedy)

    async def stop_applying(self, node: str) -> str:
        """Make a replica lag until the next failover or restart. It still receives and acknowledges events."""
        server = self._servers[node]
        if (await server.link()).get("Replica_SQL_Running") != "Yes":
            raise OperationFailed("no SQL thread runs")
        await server.execute("STOP REPLICA SQL_THREAD")
        link = await server.link()
        return ", ".join(f"{name} is {link[name]}" for name in ("Replica_SQL_Running", "Replica_IO_Running"))

    async def _make_server(self, machine: Machine, password: str) -> ServerT:
        server = self._server(machine, self._settings, password, self._empty)
        await server.set_up()
        return server
