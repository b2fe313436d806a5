"""The system `postgresql`: one primary, standbys that stream from it, and what operators do to them."""

from collections.abc import Iterator, Sequence

from harness.api import (
    Deployment,
    Failover,
    Machine,
    Mode,
    OperationFailed,
    Procedure,
    Remedy,
    ReplicaGroup,
    Risk,
    ServerSetting,
    SystemConfig,
    UsageError,
)
from harness.api.servers import FAILOVER_AFTER_S, FailoverAfter
from nodes.systems.configuration import roles
from nodes.systems.postgresql.configuration import (
    DIALECT,
    HAZARDS,
    NAMES,
    REFUSAL,
    UNSEEN,
    commit_risks,
    standby_risks,
)
from nodes.systems.postgresql.remedy import postgresql_procedure
from nodes.systems.postgresql.server import PostgresServer
from nodes.systems.postgresql.settings import PostgresOptions, PostgresSettings
from nodes.systems.sql.settings import FailoverKind
from nodes.systems.sql.system import BACKUP_OPERATIONS, BackedUpSystem

_OPERATIONS = {**BACKUP_OPERATIONS, "cancel_waits": (), "empty_standby_names": ()}


class _Options(PostgresOptions, frozen=True):
    failover: FailoverKind = "manual"
    failover_after_s: FailoverAfter = FAILOVER_AFTER_S


class PostgresSystem(BackedUpSystem[PostgresServer]):
    """PostgreSQL 13 or newer, or 12 on one node. A primary, and standbys that stream from it."""

    name = "postgresql"
    operations = _OPERATIONS
    read_config = DIALECT.read
    refusal = REFUSAL
    modes = tuple(mode for mode in Mode if mode is not Mode.HYBRID)

    def __init__(self, config: SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        self._settings = PostgresSettings(config, options, Failover(options.failover))
        self._left_out = config.configuration.left_out if config.configuration else {}
        self._configure(self._settings, options.isolation)
        self._fail_over_after(options.failover_after_s)
        self._cluster = tuple(self._name_standbys()) if config.configuration else ()

    async def stop(self, node: str) -> None:
        await self.machines[node].terminate(ReplicaGroup.MARKER)
        await self._servers[node].stop()

    def deployment(self) -> Deployment:
        """Describe the cluster, with the name that each standby takes."""
        return self._settings.parameters.deployment(self._cluster, self._settings.warnings)

    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Ask a server for its settings. It would refuse an unknown name, even one that Acked has left out."""
        server = self._servers[node]
        shown = await server.show()
        for name in (name for name in self._left_out if name not in shown):
            if "." not in name and await server.admin.value("SELECT current_setting(%s, true) IS NULL", name):
                raise UsageError(f"{self._left_out[name]}: the server has no parameter {name}")
        return self._settings.parameters.describe(shown)

    def risks(self) -> Iterator[Risk]:
        values = self._settings.parameters.values
        yield from (*commit_risks(values), *standby_risks(values))
        yield from HAZARDS if self.contract().copies > 1 else ()
        yield UNSEEN

    def procedure(self, remedy: Remedy) -> Procedure:
        return postgresql_procedure(self._settings, remedy)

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

    def _name_standbys(self) -> Iterator[str]:
        """Yield the sentences on the first roles and names. Raises SettingError if no commit could ever return."""
        names, contract = self._settings.standbys, self._settings.contract
        (primary, *standbys), k = contract.nodes, contract.copies - 1
        given = names.assign(primary)
        confirming = [node for node in standbys if names.may_confirm(given[node])]
        if len(confirming) < k:
            why = f"waits for {k} standbys, but admits {len(confirming)}. Add names, or *"
            raise self._settings.parameters.refusal(NAMES, why)
        named = (node if given[node] == node else f"{node} (as {given[node]})" for node in standbys)
        yield roles((primary, *named), "standby")
        if k:
            unused = f" No node took {', '.join(names.unused())}." if names.unused() else ""
            among = f"{k} of " if k < len(confirming) else ""
            yield f"A commit waits for {among}{', '.join(confirming)}.{unused}"
        if any(given[node] != node for node in standbys):
            yield "After a failover, Acked gives these names to the standbys of the new primary."

    async def _make_server(self, machine: Machine, password: str) -> PostgresServer:
        server = PostgresServer(machine, self._settings, password)
        await server.find_programs()
        return server
