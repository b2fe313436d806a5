"""Redis as a system under test: a primary, its replicas, and an operator who promotes one of them.

Redis acknowledges a write when the primary has it and replicates it afterwards: the mode `async`. With
`appendfsync always` the primary's own disk holds what it acknowledged. There is no failover of its own here (that
would be Sentinel's work): the harness promotes, as an operator would.

It is written against the public interface of `harness` only, and needs `redis-server` on the machines.
"""

import contextlib
import ipaddress
from typing import Any, Literal

from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import RedisError, ResponseError

from harness.api import (
    Client,
    Contract,
    Failover,
    LogComparison,
    Machine,
    ManualFailover,
    Mode,
    NodeError,
    NodeStatus,
    OperationFailed,
    PortOptions,
    Reply,
    Role,
    System,
    SystemConfig,
    contract_for,
    servers,
)


class _Options(PortOptions, frozen=True):
    appendfsync: Literal["always", "everysec", "no"] = "always"


class RedisSystem(System, ManualFailover, LogComparison):
    """Redis with one primary. Settings: `appendfsync` (always, everysec or no) and `ports`."""

    name = "redis"
    modes = (Mode.ASYNC,)
    timeouts = ()  # without Sentinel and min-replicas-to-write, no timeout changes who acknowledges or leads

    def __init__(self, config: SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        self._fsync = options.appendfsync
        self.ports = options.chosen_ports(server=6379)
        self.port = self.ports["server"]
        self._primary = config.nodes[0]

    def contract(self) -> Contract:
        """Return what Redis guarantees: nothing beyond the primary's disk."""
        return contract_for(Mode.ASYNC, self.config.nodes, failover=Failover.MANUAL)

    async def start(self, machine: Machine) -> None:
        """Start a server: the primary, or a replica of whoever is the primary now."""
        await servers.output_of(machine, "mkdir", "-p", f"{machine.directory}/redis")
        argv = ["redis-server", "--port", str(self.port), "--bind", machine.address, "--protected-mode", "no"]
        argv += ["--replica-announce-ip", machine.address]  # a host may have several
        argv += ["--dir", f"{machine.directory}/redis", "--save", "", "--appendonly", "yes"]
        argv += ["--appendfsync", self._fsync, "--repl-diskless-sync-delay", "0"]
        if machine.name != self._primary:
            argv += ["--replicaof", self.machines[self._primary].address, str(self.port)]
        await machine.start("redis", argv)

    async def status(self, node: str) -> NodeStatus:
        """Ask a server for its role and the offset of its replication stream."""
        async with self._admin(node) as server:
            info: dict[str, Any] = await server.info("replication")
        if info["role"] == "master" and node == self._primary:
            return NodeStatus(
                role=Role.PRIMARY, applied=info["master_repl_offset"], replicas=self._replicas(info)
            )
        if info["role"] == "master":
            return NodeStatus(role=Role.UNKNOWN, applied=info["master_repl_offset"], note="a primary of old")
        note = "" if info["master_link_status"] == "up" else "not connected to its primary"
        return NodeStatus(role=Role.REPLICA, applied=info["slave_repl_offset"], note=note)

    async def compare(self, one: str, other: str) -> int | None:
        """Compare how much of the replication stream two replicas have, if it is the same stream."""
        told = []
        for node in (one, other):
            async with self._admin(node) as server:
                told.append(await server.info("replication"))
        if told[0]["master_replid"] != told[1]["master_replid"]:
            return None
        return int(told[0]["slave_repl_offset"]) - int(told[1]["slave_repl_offset"])

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Make `node` the primary and have those that answer follow it; the others do so when they start."""
        async with self._admin(node) as server:
            await server.execute_command("REPLICAOF", "NO", "ONE")
        self._primary = node
        for other in self.config.nodes:
            if other != node:
                with contextlib.suppress(NodeError):
                    async with self._admin(other) as server:
                        await server.execute_command("REPLICAOF", self.machines[node].address, self.port)

    def client(self, node: str) -> Client:
        """Return a client of one node."""
        return RedisClient(self.machines[node], self.port)

    def _replicas(self, info: dict[str, Any]) -> dict[str, int]:
        names = {ipaddress.ip_address(each.address): name for name, each in self.machines.items()}
        replicas = [info[f"slave{number}"] for number in range(info["connected_slaves"])]
        return {names[ipaddress.ip_address(one["ip"])]: one["offset"] for one in replicas}

    @contextlib.asynccontextmanager
    async def _admin(self, node: str) -> Any:
        server = connection_to(self.machines[node].address, self.port)
        try:
            async with servers.asking(node, RedisError):
                yield server
        finally:
            await server.aclose()


class RedisClient:
    """One method per operation. A command is sent once: a repetition would hide that its outcome is unknown."""

    def __init__(self, machine: Machine, port: int) -> None:
        self._name, self._server = machine.name, connection_to(machine.address, port)

    async def close(self) -> None:
        """Drop the connection."""
        await self._server.aclose()

    async def get(self, key: str) -> Reply:
        """Read a list."""
        return await self._do("LRANGE", key, 0, -1)

    async def append(self, key: str, element: int) -> Reply:
        """Append to a list."""
        return await self._do("RPUSH", key, element)

    async def peek(self, keys: list[str]) -> Reply:
        """Read several lists of this node."""
        replies = [await self.get(key) for key in keys]
        return Reply(value=[reply.value for reply in replies], node=self._name)

    async def _do(self, command: str, *arguments: str | int) -> Reply:
        try:
            await self._server.initialize()
        except (RedisConnectionError, OSError) as error:
            raise OperationFailed(f"{self._name}: {error}") from error
        try:
            value = await self._server.execute_command(command, *arguments)
        except ResponseError as error:  # an answer: it was refused
            raise OperationFailed(f"{self._name}: {error}") from error
        if isinstance(value, list):
            value = [int(element) for element in value]
        return Reply(value=value, node=self._name)


def connection_to(address: str, port: int) -> Redis:
    """Return a connection that gives up soon, and that never sends a command twice."""
    return Redis(
        host=address,
        port=port,
        single_connection_client=True,
        socket_connect_timeout=0.5,
        socket_timeout=2.0,
        retry=Retry(NoBackoff(), 0),
    )
