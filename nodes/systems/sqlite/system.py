"""SQLite on one machine, without any replication (docs/reference/systems.md)."""

from collections.abc import Sequence

from harness.api import (
    Cluster,
    Contract,
    Inspection,
    Machine,
    Mode,
    NodeStatus,
    Role,
    ServerSetting,
    SettingError,
    System,
    SystemConfig,
    contract_for,
)
from harness.api.servers import describe_given
from nodes.loading import OWN_CODE
from nodes.systems import own_code
from nodes.systems.sqlite.application import FILES, PORT, Sqlite, SqliteClient, SqliteOptions


class SqliteSystem(System):
    """One SQLite database behind a small server."""

    name = "sqlite"
    client_class = SqliteClient
    unsafe_settings = ()
    modes = (Mode.ASYNC,)
    timers = ()

    def __init__(self, config: SystemConfig) -> None:
        super().__init__(config)
        options = SqliteOptions.read(config.settings)
        if len(config.nodes) != 1:
            raise SettingError("nodes", f"sqlite has one node, not {len(config.nodes)}", ("1",))
        self.ports = options.chosen_ports(server=PORT)
        pragmas = {"journal": options.journal, "synchronous": options.synchronous}
        given = {name: value for name, value in pragmas.items() if name in config.settings}
        self._settings = describe_given(given, presets=pragmas, defaults={})
        self._sqlite = Sqlite(options, self.ports["server"])

    def contract(self) -> Contract:
        return contract_for(Mode.ASYNC, self.config.nodes)

    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Return how SQLite journals and flushes."""
        return self._settings

    async def setup(self, cluster: Cluster) -> None:
        self._machine = cluster.machines[self.config.nodes[0]]
        await own_code.install(cluster, OWN_CODE, FILES)

    async def start(self, machine: Machine) -> None:
        await machine.start("sqlite", self._sqlite.command(machine, machine.directory))

    async def status(self, node: str) -> NodeStatus:
        """Return the primary's role if the server answers."""
        await self.version(node)
        return NodeStatus(role=Role.PRIMARY)

    async def version(self, node: str) -> str:
        return await self._sqlite.version(self._machine)

    async def inspect(self, node: str) -> Inspection:
        return await self._sqlite.inspect(self._machine, self._machine.directory)

    def client(self, node: str) -> SqliteClient:
        return self._sqlite.client(self._machine)
