"""The operator of `--failover manual`, which replaces the primary of a deployment that has no failover manager.

The operator fences the old primary by dropping all its packets for the rest of the run. It then promotes the most
advanced replica, and redirects the clients and the other replicas. The new primary waits for no replica, because
none may be left. A second failover could therefore lose writes through no fault of the deployment, and is refused.
"""

import abc
import asyncio
import contextlib
import re
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any, cast

import psycopg.conninfo

from harness.api import NodeError, OperationFailed, UsageError, together
from harness.api.machine import CLIENTS
from harness.api.servers import WAIT_S, asking, until
from harness.tasks import polls
from nodes.compose.backend import ComposeCluster
from nodes.compose.container import program_of
from nodes.compose.discovery import MANAGER, Deployment, closing
from nodes.compose.protocols import ERRORS, MYSQL, POSTGRESQL, REDIS, Database
from nodes.systems.mysql.server import read_link
from nodes.systems.postgresql.node import alter_system, promote_standby
from nodes.systems.redis.client import RedisClient, parse_info
from nodes.systems.sql.connections import AdminPool, SqlClient

_FENCE = "fence"
_IDLE_S = 0.5


class Operator:
    """Performs one failover. Before it acts, it gives a manager `patience_s` to act instead.

    `keys` are the keys that clients have written so far.
    """

    def __init__(
        self, deployment: Deployment, cluster: ComposeCluster, keys: Collection[str], patience_s: float
    ) -> None:
        self._deployment = deployment
        self._cluster = cluster
        self._patience_s = patience_s
        self._servers = {
            node: _SERVERS[deployment.url.database](deployment, node, keys) for node in deployment.ports
        }
        self.primary = self.fenced = ""
        """`fenced` is the former primary. It is empty until `_fence_for` has succeeded."""
        self._unexpected_primary = ""

    async def prepare(self) -> None:
        """Find the primary. Raises UsageError if the operator could not replace it, or is not needed."""
        for name, container in self._cluster.containers.items():
            for pid in await container.processes():
                if manager := MANAGER.search(program_of(pid)[1]):
                    program = manager[1] or manager[2]
                    raise UsageError(
                        f"{name} runs the failover manager {program}. Leave out --failover manual."
                    )
        primaries = list(self._servers)
        if len(primaries) > 1:
            try:
                for node, server in self._servers.items():
                    if await server.is_replica():
                        await server.check_privileges()
                        primaries.remove(node)
            except NodeError as error:
                raise UsageError(
                    f"--failover manual needs the URL of an administrator, who may promote a replica: {error}"
                ) from None
        if len(primaries) != 1:
            raise UsageError(
                "--failover manual needs exactly one node that is not a replica, "
                f"but found {', '.join(primaries) or 'none'}."
            )
        self.primary = primaries[0]

    async def watch(self, node: str, *, writable: bool, current: str | None) -> None:
        """Raise UsageError once anyone else has changed the primary. `current` is the node behind the URL."""
        suspect = writable and node != self.primary and not await self._servers[node].is_replica()
        for claimant in (node if suspect else None, current):
            if claimant and claimant not in (self.primary, self.fenced):
                self._unexpected_primary = claimant
        self._refuse_unexpected_primary()

    async def compare(self, one: str, other: str) -> int:
        """Return how far one replica is ahead of another. Raises NodeError."""
        return await self._servers[one].position() - await self._servers[other].position()

    async def fail_over(self, node: str) -> None:
        """Replace the primary with `node`. Raises OperationFailed to refuse. After a NodeError, call it again."""
        if not self.fenced and node != self.primary:
            await self._fence_for(node)
        if not self.fenced or node != self.primary:
            raise OperationFailed("Acked's operator promotes only a replica, and only one in each run")
        await self._servers[node].promote()
        self._deployment.redirect(node)
        address = self._cluster.containers[node].address
        port = self._deployment.ports[node]
        await together(self._servers[other].follow(address, port) for other in self._replicas())

    async def restore_role(self, node: str) -> None:
        """Promote the new primary again after a restart, because its container starts it as a replica."""
        if self.fenced and node == self.primary:
            await until(f"{node} to start", partial(self._deployment.identity, node))
            await self._servers[node].promote()

    async def close(self) -> None:
        """Close the connections to the servers."""
        await together(server.admin.close() for server in self._servers.values())

    async def _fence_for(self, successor: str) -> None:
        """Isolate the primary from all containers and clients, and record `successor` as the new primary.

        If another replica has more data, or the replicas cannot be compared, undo the isolation and raise
        OperationFailed.
        """
        await asyncio.sleep(self._patience_s)
        self._refuse_unexpected_primary()
        await self.close()  # a replica may have restarted since these connections were opened
        old = self.primary
        places = {*self._cluster.machines, CLIENTS} - {self.primary}
        await self._cluster.cut(_FENCE, [link for place in places for link in ((old, place), (place, old))])
        try:
            for other in self._replicas() - {successor}:
                if await self.compare(other, successor) > 0:
                    raise NodeError(f"{other} has more data")
        except NodeError as error:
            await self._cluster.restore_links(_FENCE)
            raise OperationFailed(f"{successor} may not be the most advanced replica: {error}") from error
        self.fenced = old
        self.primary = successor

    def _replicas(self) -> set[str]:
        return self._servers.keys() - {self.primary, self.fenced}

    def _refuse_unexpected_primary(self) -> None:
        if self._unexpected_primary:
            raise UsageError(
                f"{self._unexpected_primary} became a primary, although Acked had not promoted it. "
                "If the deployment fails over by itself, leave out --failover manual."
            )


class _Server(abc.ABC):
    """The administrative commands of one node. They raise NodeError."""

    def __init__(self, deployment: Deployment, node: str, keys: Collection[str]) -> None:
        self._connect = partial(deployment.connect_directly, node)
        self._peek = partial(deployment.peek, node)
        self._node = node
        self._keys = keys
        self.admin = AdminPool(node, lambda: cast(SqlClient, self._connect()), Exception)

    @abc.abstractmethod
    async def is_replica(self) -> bool:
        """Return whether the server is configured to replicate from another server."""

    @abc.abstractmethod
    async def check_privileges(self) -> None:
        """Fail unless the URL's account may promote this replica. This changes nothing."""

    @abc.abstractmethod
    async def promote(self) -> None:
        """Apply everything that was received, and accept writes without waiting for replicas. Idempotent."""

    @abc.abstractmethod
    async def follow(self, address: str, port: int) -> None:
        """Replicate from another server."""

    async def position(self) -> int:
        """Return the number of writes that the replica has. Unlike an offset, this is valid after a restart."""
        async with asking(self._node, *ERRORS):
            return sum(map(len, (await self._peek(list(self._keys))).value))


class _Postgres(_Server):
    async def is_replica(self) -> bool:
        return bool(await self.admin.value("SELECT pg_is_in_recovery()"))

    async def check_privileges(self) -> None:
        if await self.admin.value("SHOW is_superuser") != "on":
            raise NodeError(f"{self._node}: the account is not a superuser")

    async def position(self) -> int:
        query = (
            "SELECT (GREATEST(received, pg_last_wal_replay_lsn()) - '0/0')::bigint"
            " FROM pg_last_wal_receive_lsn() AS received WHERE received IS NOT NULL"
        )
        if (position := await self.admin.value(query)) is None:
            raise NodeError(f"{self._node} is still replaying its own WAL")
        return int(position)

    async def promote(self) -> None:
        await alter_system(self.admin, "synchronous_standby_names", "")
        await promote_standby(self.admin)
        # ALTER SYSTEM cannot override the server's command line.
        source = "SELECT source FROM pg_settings WHERE name = 'synchronous_standby_names'"
        if await self.admin.value(source) == "command line":
            local = "SET synchronous_commit = local"
            await self.admin.execute(f"{local}; ALTER ROLE CURRENT_USER {local}", timeout_s=WAIT_S)

    async def follow(self, address: str, port: int) -> None:
        old = await self.admin.value("SHOW primary_conninfo")
        await alter_system(self.admin, "primary_slot_name", "")  # slots are not replicated
        conninfo = psycopg.conninfo.make_conninfo(old, host=address, hostaddr=address, port=port)
        await alter_system(self.admin, "primary_conninfo", conninfo)


class _MySQL(_Server):
    _APPLIED = (
        "SELECT COUNT(*) = 0 FROM information_schema.processlist WHERE user = 'system user'"
        " AND command <> 'Daemon'"
        " AND state NOT REGEXP 'has read all relay log|Waiting for (an event|work) from|to send event|onnect'"
    )
    """True if each replication thread waits for the primary, or for another thread."""

    async def is_replica(self) -> bool:
        return bool(await self._link())

    async def check_privileges(self) -> None:
        needs_process = "SHOW ENGINE INNODB STATUS"
        needs_reload = "FLUSH LOCAL ERROR LOGS"
        await self._execute(
            "START REPLICA SQL_THREAD", "SET GLOBAL read_only = @@read_only", needs_process, needs_reload
        )

    async def position(self) -> int:
        await self._apply_relay_log()
        return await super().position()

    async def promote(self) -> None:
        # RESET discards the relay log, so a single sample of idle threads is not enough evidence.
        executed = None
        async for _ in polls(every_s=_IDLE_S):
            link = await self._link()
            if not link or link["Exec_Source_Log_Pos"] == executed:
                break
            executed = link["Exec_Source_Log_Pos"]
            await self._apply_relay_log()
        waits = await self.admin.execute(
            "SHOW VARIABLES WHERE variable_name REGEXP 'sync_(master|source)_enabled'"
        )
        no_waits = (f"SET GLOBAL {row['Variable_name']} = 0" for row in waits)
        await self._execute("STOP REPLICA", "RESET REPLICA ALL", *no_waits, "SET GLOBAL read_only = 0")

    async def follow(self, address: str, port: int) -> None:
        """Without GTIDs, the replica's position in the new primary's log is unknown, so it is only stopped."""
        link = await self._link()
        await self._execute("STOP REPLICA")
        if link.get("Auto_Position") or link.get("Using_Gtid", "No") != "No":
            change = f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{address}', SOURCE_PORT = {port}"
            await self._execute(change, "START REPLICA")

    async def _apply_relay_log(self) -> None:
        await self._execute("START REPLICA SQL_THREAD")
        await self.admin.wait_for("the relay log to be applied", self._APPLIED)
        if error := (await self._link()).get("Last_SQL_Error"):
            raise NodeError(f"{self._node} cannot apply its relay log: {error}")

    async def _link(self) -> dict[str, Any]:
        return await read_link(self.admin, await self._spell("SHOW REPLICA STATUS"))

    async def _execute(self, *statements: str) -> None:
        for statement in ("SET sql_notes = 0", *statements):
            await self.admin.execute(await self._spell(statement), timeout_s=WAIT_S)

    async def _spell(self, statement: str) -> str:
        """Return a statement with the keywords that MariaDB, or MySQL before 8.0.23, understands."""
        if not await self.admin.value("SELECT @@version REGEXP 'MariaDB|^5[.]|^8[.]0[.](1.|2[0-2])'"):
            return statement
        return re.sub("(REPLICATION )?SOURCE", "MASTER", statement).replace("REPLICA", "SLAVE")


class _Redis(_Server):
    async def is_replica(self) -> bool:
        return "role:slave" in await self._ask("INFO", "replication")

    async def check_privileges(self) -> None:
        info = parse_info(await self._ask("INFO", "replication"))
        await self.follow(info["master_host"], int(info["master_port"]))

    async def promote(self) -> None:
        await self._ask("REPLICAOF", "NO", "ONE")
        with contextlib.suppress(NodeError):  # CONFIG is often disabled
            await self._ask("CONFIG", "SET", "min-replicas-to-write", "0")

    async def follow(self, address: str, port: int) -> None:
        await self._ask("REPLICAOF", address, str(port))

    async def _ask(self, *command: str) -> str:
        async with asking(self._node, *ERRORS), closing(self._connect()) as connection:
            return str(await cast(RedisClient, connection).execute(*command))


_SERVERS: Mapping[Database, type[_Server]] = {POSTGRESQL: _Postgres, MYSQL: _MySQL, REDIS: _Redis}
