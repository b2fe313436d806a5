"""Base classes for the adapters of PostgreSQL, MySQL and MariaDB.

Each system class extends the previous one, and has one server object for each node:

- `SqlSystem`, with `SqlNode`, provides the clients. Patroni and Galera use it directly, because they manage roles
  themselves.
- `OperatedSystem`, with `SqlServer`, leaves roles to `ReplicaGroup`, which is Acked's own failover manager. The
  group starts, fences, promotes and clones the servers, and counts the epochs.
- `BackedUpSystem`, with `BackedUpServer`, adds backups and restores. `operations` names the methods that the
  fault `operate` may call, and their effects. Each method returns a description of what it observed.
"""

import abc
import asyncio
from collections.abc import Collection, Mapping
from functools import partial
from typing import Annotated, Literal, Protocol

from msgspec import Meta
from msgspec.structs import replace

from harness import api
from harness.api import sharing
from harness.api.servers import failover_timeouts
from harness.api.sql import CustomSql, UserSql
from nodes.systems.releases import Build, SystemWithBuild
from nodes.systems.sql.account import ServiceAccount
from nodes.systems.sql.connections import AdminPool, SqlClient, WorkloadClient
from nodes.systems.sql.statements import Dialect
from nodes.systems.sql.user_sql import SqlProgram, SqlProgramClient

FailoverKind = Annotated[Literal["manual", "automatic"], Meta(description="who replaces a failed primary")]

_BACKUP = "backup"
"""The name of a backup in a server's home directory, on its way to or from Acked's host."""


class SqlSettings:
    """The guarantees (contract), ports and server build that are derived from a scenario's settings."""

    contract: api.Contract
    ports: Mapping[str, int]
    build: Build


def require_users(system: str, cluster: api.Cluster) -> None:
    """Raise MissingError unless the machines can run a server as another user."""
    if reason := cluster.missing.get(api.UserDirectories.__name__):
        raise api.MissingError(f"{system} must run as a separate Unix user: {reason}")


def shared_password() -> str:
    """Return the random password that all database accounts use. All runs of one Acked command share it."""
    password = sharing.keep("SQL password", api.new_password().encode()).decode()
    api.learn_secrets({"password": password})  # another run may have chosen it
    return password


class SqlNode(Protocol):
    """The server of one node, whether its role is managed by Acked or by the system itself."""

    account: ServiceAccount
    admin: AdminPool
    dialect: Dialect

    def client(self) -> SqlClient:
        """Return a client without administrative privileges."""

    def owner(self) -> SqlClient:
        """Return an administrator's client of the same database. `client` may use the tables that it creates."""

    async def version(self) -> str:
        """Return the version of the running server."""

    async def inspect(self) -> api.Inspection:
        """Have the running server check its tables. Raises NodeError."""


class SqlServer(SqlNode, api.ReplicatedServer, api.Demotable, Protocol):
    """A server whose role is managed by Acked's `ReplicaGroup`, which performs failovers."""

    async def has_data(self) -> bool:
        return await self.account.has("data")

    async def status(self) -> api.NodeStatus:
        """Return the server's role and log positions."""


class BackedUpServer(SqlServer, Protocol):
    """A server that can also take and restore backups."""

    async def back_up(self, source: api.Machine, name: str) -> None:
        """Back up the running server on `source` into the directory `name` in this server's home directory."""

    async def restore(self, name: str) -> None:
        """Replace the data of the stopped server with the backup `name`, and remove the backup."""

    async def clone(self, primary: api.Machine) -> None:
        """Restore a fresh backup of the primary."""
        await self.back_up(primary, "clone")
        await self.restore("clone")


BACKUP_OPERATIONS: Mapping[str, Collection[api.Effect]] = {
    "back_up": (),
    "restore_backup": (api.Effect.DISK_LOST, api.Effect.RESTORED),
    "reclone": (api.Effect.DISK_LOST,),
}


class SqlSystem[NodeT: SqlNode](SystemWithBuild, api.ServerConfiguration, CustomSql):
    """The base of all SQL systems. A subclass calls `_configure` in `__init__` and fills `_servers` in `setup`."""

    traits = api.Traits(client_class=WorkloadClient, deletes=True)
    key_bytes = 1500
    _program: SqlProgram | None = None

    def _configure(self, settings: SqlSettings, isolation: api.IsolationLevel) -> None:
        self._contract = settings.contract
        self.ports = settings.ports
        self._build = settings.build
        self._isolation = isolation
        self._servers: dict[str, NodeT] = {}

    def contract(self) -> api.Contract:
        return self._contract

    def require_password(self, password: str) -> Collection[str]:
        """The server always has a password. The ports of Patroni, its etcd and Galera's replication have none."""
        return ("server",)

    async def version(self, node: str) -> str:
        return await self._servers[node].version()

    async def inspect(self, node: str) -> api.Inspection:
        return await self._servers[node].inspect()

    async def install_sql(self, sql: UserSql, timeout_s: float) -> None:
        async def connect(*, as_owner: bool) -> SqlClient:
            primary = self._servers[await self.route(0, None)]
            return primary.owner() if as_owner else primary.client()

        program = SqlProgram(sql, self._servers[self._contract.nodes[0]].dialect)
        await program.install(partial(connect, as_owner=True), partial(connect, as_owner=False), timeout_s)
        self._program = program

    def client(self, node: str) -> api.Client:
        if self._program:
            return SqlProgramClient(node, self._servers[node].client(), self._program)
        return WorkloadClient(node, self._servers[node].client(), self, self._isolation)

    async def disconnect(self) -> None:
        await api.together(server.admin.close() for server in self._servers.values())


class OperatedSystem[ServerT: SqlServer](
    SqlSystem[ServerT], api.ManualFailover, api.LogComparison, api.Switchover
):
    """A system in which Acked performs failovers. A subclass must also call `_fail_over_after` in `__init__`."""

    switchover_by = api.ReplicaGroup.OPERATOR

    def _fail_over_after(self, silence_s: float) -> None:
        self._silence_s = silence_s
        self.timeouts = failover_timeouts(self._contract.failover.kind, silence_s)

    @abc.abstractmethod
    async def _make_server(self, machine: api.Machine, password: str) -> ServerT:
        """Find the programs on a machine and return its server; raises MissingError."""

    def _removes_logs(self) -> bool:
        """Return whether Acked's own settings can make the primary remove the log that a replica needs."""
        return self.config.thresholds in (api.Level.LOW, api.Level.MIDDLE)

    async def _is_stranded(self, replica: str, primary: str) -> bool:
        """Return whether the primary has removed the log that a replica needs. Raises NodeError."""
        return False

    async def _applied_everywhere(self) -> int:
        """Return the log position that all nodes have applied. Raises NodeError if one does not answer."""
        statuses = await api.together(server.status() for server in self._servers.values())
        return min(status.applied or 0 for status in statuses)

    async def setup(self, cluster: api.Cluster) -> None:
        require_users(self.name, cluster)
        password = shared_password()
        servers = await api.together(
            self._make_server(machine, password) for machine in cluster.machines.values()
        )
        clones_copy_data = api.BackgroundWork.SNAPSHOT_TRANSFER in self.background_work
        self._group = api.ReplicaGroup(
            servers,
            self._contract,
            silence_s=self._silence_s,
            on_repair=self.report_repair,
            on_work=self.report_work if clones_copy_data else None,
            is_stranded=self._is_stranded if self._removes_logs() else None,
        )
        self._servers = {server.machine.name: server for server in servers}

    async def start(self, machine: api.Machine) -> None:
        await self._servers[machine.name].account.make_home()
        await self._group.start(machine.name)

    async def form(self) -> None:
        await self._group.form()

    async def status(self, node: str) -> api.NodeStatus:
        """Return a server's status, plus the epoch and the replication state that `ReplicaGroup` tracks."""
        status = await self._servers[node].status()
        counts = self._group.caught_up(node)
        epoch = self._group.epoch_of(node)
        note = self._group.problems() if status.role is api.Role.PRIMARY else status.note
        return replace(status, epoch=epoch, counts=counts, joining=self._group.joining(), note=note)

    async def route(self, turn: int, current: str | None) -> str:
        """Return the current primary. All clients switch to a new one at once, as they would behind a proxy."""
        return self._group.primary

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Fence the primary and promote `node`. The servers never refuse a promotion, so `force` has no effect."""
        await self._group.promote(node)

    async def switch_over(self, node: str) -> None:
        await self._group.switch_over(node)

    async def compare(self, one: str, other: str) -> int | None:
        return await self._group.compare(one, other)

    async def disconnect(self) -> None:
        if self._servers:
            await self._group.disconnect()
        await super().disconnect()


class BackedUpSystem[BackedUpT: BackedUpServer](OperatedSystem[BackedUpT], api.Backups):
    """An `OperatedSystem` whose nodes can also be backed up, restored and cloned."""

    operations = BACKUP_OPERATIONS

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        self._backup_of: dict[str, bytes] = {}
        """The backup that `back_up` has taken for each node."""
        self._backing_up = {node: asyncio.Lock() for node in config.nodes}

    @abc.abstractmethod
    async def _recover(self, server: BackedUpT, name: str) -> api.Restore:
        """Make the backup `name` the data of a stopped server, replay the archived log, and stop the server.

        The server then starts as the primary. Raises the errors of `Backups.restore_cluster`.
        """

    async def take_backup(self, node: str) -> bytes:
        server = self._servers[node]
        async with self._backing_up[node]:
            await server.account.run("rm", "-rf", _BACKUP)
            await server.back_up(server.machine, _BACKUP)
            backup = await server.account.pack(_BACKUP)
            await server.account.run("rm", "-rf", _BACKUP)
        return backup

    async def restore_cluster(self, backup: bytes) -> api.Restore:
        async def restore() -> api.Restore:
            server = await self._upload_backup(self._group.primary, backup)
            return await self._recover(server, _BACKUP)

        return await self._group.restore_cluster(restore)

    async def back_up(self, node: str) -> tuple[api.Evidence, ...]:
        """Take a backup of the primary, from which `restore_backup` can later restore `node`."""
        primary = self._group.primary
        backup = await self.take_backup(primary)
        self._backup_of[node] = backup
        self.latest_backup = backup
        what = f"{node}: took a backup of {primary}, which has {len(backup):,} bytes"
        return (api.Evidence(what=what, shown=True, node=primary, backed_up=True),)

    async def restore_backup(self, node: str) -> tuple[api.Evidence, ...]:
        """Restart `node` from its backup. A primary also replays the archived log, and its replicas are cloned."""
        backup = self._backup_of.get(node)
        if backup is None:
            raise api.OperationFailed("there is no backup: call back_up first")
        if node == self._group.primary:
            return await self._restore_primary(node, backup)

        async def restore() -> None:
            server = await self._upload_backup(node, backup)
            await server.restore(_BACKUP)

        position = await self._group.replace_data(node, restore)
        what = f"{node}: restarted from its backup, and is at log position {position}"
        return (api.Evidence(what=what, shown=True, node=node),)

    async def reclone(self, node: str) -> str:
        """Replace the data of a replica by a fresh copy of the primary's data."""
        server = self._servers[node]
        primary = self._servers[self._group.primary]
        if server is primary:
            raise api.OperationFailed("the primary cannot be cloned from itself")

        position = await self._group.replace_data(node, lambda: BackedUpServer.clone(server, primary.machine))
        return f"restarted from a clone of {primary.machine.name}, and is at log position {position}"

    async def _restore_primary(self, node: str, backup: bytes) -> tuple[api.Evidence, ...]:
        outcome: api.Restore | None = None

        async def restore() -> None:
            nonlocal outcome
            server = await self._upload_backup(node, backup)
            try:
                outcome = await self._recover(server, _BACKUP)
            except api.OperationFailed as error:
                outcome = api.Restore(by="", rejection=str(error))
                raise

        try:
            position = await self._group.replace_data(node, restore)
            what = f"{node}: restarted from its backup, and is at log position {position}"
        except api.OperationFailed as error:
            if outcome is None:  # the node is down, so no data has been discarded
                raise
            what = f"{node}: the restore failed: {error}"
        # An older backup may lack writes that the checker would require.
        checked = outcome if backup is self.latest_backup else None
        evidence = [api.Evidence(what=what, shown=True, node=node, restore=checked)]
        for replica in self._servers:
            if replica != node:
                what = f"{replica}: discarded its data, to be cloned from {node}"
                evidence.append(api.Evidence(what=what, shown=True, node=replica))
        return tuple(evidence)

    async def _upload_backup(self, node: str, backup: bytes) -> BackedUpT:
        """Copy a backup to a node, and return the node's server."""
        server = self._servers[node]
        await server.account.make_home()
        await server.account.run("rm", "-rf", _BACKUP)
        await server.account.unpack(backup)
        return server
