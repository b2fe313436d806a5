"""The two ways to replace a Redis primary: by Acked's `ReplicaGroup`, or by Sentinel."""

import contextlib
import ipaddress
from collections.abc import Mapping
from typing import Any

from harness.api import NamedProcesses, NodeError, ReplicaGroup
from harness.api.servers import until, write_file
from nodes.systems.redis.client import ask
from nodes.systems.redis.server import RedisServer, quoted

_SERVICE = "acked"


class OperatedGroup(ReplicaGroup):
    """A group whose primary the harness chooses."""

    async def view(self, node: str) -> tuple[str, int]:
        """Return the primary and its epoch, which are the same for all nodes."""
        return self.primary, self.epoch


class SentinelGroup:
    """A Sentinel beside each server. Sentinels and servers keep their roles in their configuration files."""

    def __init__(self, servers: Mapping[str, RedisServer], *, port: int, silence_s: float) -> None:
        self._servers = servers
        self._port = port
        self._silence_ms = round(silence_s * 1000)
        self._newest = (next(iter(servers)), 0)

    async def start(self, node: str) -> None:
        """Start both processes. A node with a blank disk is configured for the newest known primary."""
        server = self._servers[node]
        machine, file = server.machine, f"{server.folder}/sentinel.conf"
        sentinel_runs = isinstance(machine, NamedProcesses) and await machine.find_processes("sentinel")
        if await machine.exists(file):
            await server.restart()
        else:
            primary = self._servers[self._newest[0]].machine
            await server.start(primary)
            lines = (
                f"bind {machine.address}",
                f"port {self._port}",
                "protected-mode no",
                f"sentinel announce-ip {machine.address}",
                f"sentinel monitor {_SERVICE} {primary.address} {server.port} {len(self._servers) // 2 + 1}",
                f"sentinel down-after-milliseconds {_SERVICE} {self._silence_ms}",
                f"sentinel failover-timeout {_SERVICE} {2 * self._silence_ms}",
                *([f"sentinel auth-pass {_SERVICE} {quoted(server.password)}"] if server.password else []),
            )
            await write_file(machine, file, "\n".join(lines) + "\n")
        if not sentinel_runs:
            await machine.start("sentinel", [server.program, file, "--sentinel"])

    async def form(self) -> None:
        """Wait until each Sentinel knows all replicas and all other Sentinels."""

        async def complete() -> bool:
            states, others = [await self._state(node) for node in self._servers], str(len(self._servers) - 1)
            return all(state["num-slaves"] == state["num-other-sentinels"] == others for state in states)

        await until("the Sentinels to find each other", complete, timeout_s=None)

    async def view(self, node: str) -> tuple[str, int]:
        """Return the primary and its epoch according to the Sentinel on `node`, or else the newest known ones."""
        try:
            # The epoch changes before the address in the state does, so the address is asked for separately.
            epoch = int((await self._state(node))["config-epoch"])
            address, _ = await self._ask(node, "GET-MASTER-ADDR-BY-NAME")
        except NodeError:
            return self._newest
        view = (node_at(self._servers, address), epoch)
        self._newest = max(self._newest, view, key=lambda each: each[1])
        return view

    async def promote(self, node: str) -> None:
        """Give `node` the best priority, and order a failover. The old primary takes writes for a while."""

        async def chosen() -> bool:
            if (await self.view(node))[0] == node:
                return True
            # Sentinel reads the priorities only every ten seconds.
            for replica in map(_fields, await self._ask(node, "REPLICAS")):
                if node_at(self._servers, replica["ip"]) == node and replica["slave-priority"] == "1":
                    await self._ask(node, "FAILOVER")
            return False

        server = self._servers[node]
        _, priority = await server.ask("CONFIG", "GET", "replica-priority")
        await server.ask("CONFIG", "SET", "replica-priority", 1)
        try:
            await until(f"Sentinel to promote {node}", chosen)
        finally:
            with contextlib.suppress(NodeError):
                await server.ask("CONFIG", "SET", "replica-priority", priority)
                await server.ask("CONFIG", "REWRITE")

    switch_over = promote

    async def compare(self, one: str, other: str) -> int | None:
        """Compare the offsets of two servers; None unless they belong to the same replication stream."""
        first, second = [await self._servers[node].info("replication") for node in (one, other)]
        if first["master_replid"] != second["master_replid"]:
            return None
        return int(first["master_repl_offset"]) - int(second["master_repl_offset"])

    async def _state(self, node: str) -> dict[str, str]:
        return _fields(await self._ask(node, "MASTER"))

    async def _ask(self, node: str, command: str) -> list[Any]:
        return list(await ask(self._servers[node].machine, self._port, "SENTINEL", command, _SERVICE))


def node_at(servers: Mapping[str, RedisServer], address: str) -> str:
    """Return the name of the node with an address, however the address is spelled."""
    for node, server in servers.items():
        if ipaddress.ip_address(server.machine.address) == ipaddress.ip_address(address):
            return node
    raise NodeError(f"no node has the address {address}")


def _fields(answer: list[str]) -> dict[str, str]:
    return dict(zip(answer[::2], answer[1::2], strict=True))
