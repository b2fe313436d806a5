"""Controls the Redis server of one node, and the two kinds of failover: by Acked itself or by Sentinel."""

import contextlib
import ipaddress
import json
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import starmap
from typing import Any

from harness.api import (
    Inspection,
    Machine,
    MissingError,
    NamedProcesses,
    NodeError,
    Process,
    ReplicaGroup,
    UnsupportedCheck,
)
from harness.api.servers import WAIT_S, output_of, until, write_file
from nodes.systems.configuration import Parameters
from nodes.systems.redis.client import ask, parse_info
from nodes.systems.redis.configuration import line

PROCESS = "server"
_HAND_OVER_MS = 5000
_PASSWORDS = ("requirepass", "masterauth")
"""Both directives are set to the clients' password on every node, because any node can become a replica."""
_COUNT_ELEMENTS = """
local count = 0
for _, key in ipairs(redis.call('KEYS', '*')) do count = count + redis.call('LLEN', key) end
return count
"""
_DAMAGE = re.compile(
    r"format error|Expected prefix|Expected \\r\\n, got: (?!00|0d00)|not in the suitable range"
    r"|RDB ERROR DETECTED|is not sane"
)
_TORN_END = re.compile(r"Expected to read \d+ bytes|Reached EOF before reading EXEC")
"""The server removes an incomplete last command when it starts."""


class RedisServer:
    """One server, with its data and its configuration file in `directory`."""

    def __init__(
        self, machine: Machine, program: str, port: int, parameters: Parameters, password: str
    ) -> None:
        self.machine = machine
        self.program = program
        self.port = port
        self.directory = f"{machine.directory}/redis"
        self.file = f"{self.directory}/redis.conf"
        self._parameters = parameters
        self.password = password

    @property
    def has_append_only_file(self) -> bool:
        return self._parameters.values["appendonly"].lower() == "yes"

    @property
    def snapshot_path(self) -> str:
        return f"{self.directory}/{self._parameters.written.get('dbfilename', 'dump.rdb')}"

    def tool(self, name: str) -> str:
        """Return the path of a program that accompanies the server, such as "cli" for `redis-cli`."""
        return f"{self.program.removesuffix('server')}{name}"

    async def has_data(self) -> bool:
        """Return whether redis.conf exists. A server without persistence may have no data files."""
        return await self.machine.exists(self.file)

    async def start(self, primary: Machine) -> Process:
        """Start the server as a replica of `primary`, or as the primary itself."""
        await self._configure(primary)
        return await self.restart()

    async def restart(self) -> Process:
        """Start the server in the role that its configuration file names."""
        return await self.machine.start(PROCESS, [self.program, self.file])

    async def kill(self) -> None:
        if not isinstance(self.machine, NamedProcesses):
            raise MissingError(f"{self.machine.name} cannot kill single processes")
        await self.machine.find_processes(PROCESS, kill=True)

    async def clone(self, primary: Machine) -> None:
        """Delete the data. The server fetches a full copy when it starts."""
        await output_of(self.machine, "rm", "-rf", self.directory)
        await self._configure(primary)

    async def position(self) -> int:
        """Return the total number of list elements. Unlike the replication offset, this survives a restart."""
        return int(await self.ask("EVAL", _COUNT_ELEMENTS, 0))

    async def promote(self) -> None:
        """Stop replicating, which also makes the server accept writes."""
        await self.ask("REPLICAOF", "NO", "ONE")

    detach = promote

    async def demote(self, successor: Machine) -> int:
        """Run FAILOVER, which pauses writes until the successor has caught up, and then swaps the roles."""

        async def ended() -> bool:
            return (await self.info("replication"))["master_failover_state"] == "no-failover"

        await self.ask("FAILOVER", "TO", successor.address, self.port, "TIMEOUT", _HAND_OVER_MS)
        try:
            await until("the end of FAILOVER", ended, timeout_s=2 * _HAND_OVER_MS / 1000)
        finally:  # FAILOVER can outlast its TIMEOUT, which covers only the wait for the successor to catch up
            with contextlib.suppress(NodeError):
                await self.ask("FAILOVER", "ABORT")
        if (await self.info("replication"))["role"] == "master":
            raise NodeError(f"{self.machine.name}: FAILOVER to {successor.name} did not complete")
        return await self.position()

    async def follow(self, primary: Machine) -> None:
        await self.ask("REPLICAOF", primary.address, self.port)

    async def inspect(self) -> Inspection | None:
        """Check the files that the server would load, if there are any. The server need not run."""
        paths = await self._data_files()
        try:
            return await self._check_files(paths)
        except NodeError:
            if await self._data_files() == paths:
                raise
        return await self.inspect()  # a rewrite has replaced the files during the check

    async def check_snapshot(self) -> Inspection:
        """Check the file `snapshot_path`. Raises UnsupportedCheck or NodeError."""
        return await self._check_file(self.snapshot_path)

    async def _check_files(self, paths: Sequence[str]) -> Inspection | None:
        inspection = None
        for path in paths:
            inspection = await self._check_file(path)
            if inspection.damage:
                break
        return inspection

    async def _data_files(self) -> list[str]:
        if not self.has_append_only_file:
            return await self._find("*.rdb")
        manifests = await self._find("*.manifest")
        if not manifests:  # version 6 has a single file
            return await self._find("*.aof")
        # Given the manifest, the tool of Valkey 9 would reject its intact base file.
        manifest = (await output_of(self.machine, "cat", manifests[0])).decode(errors="replace")
        names = re.findall(r"^file (\S+) seq \d+ type [bi]", manifest, re.MULTILINE)
        if not names:
            raise NodeError(f"{self.machine.name}: the manifest names no file")
        return [f"{manifests[0].rpartition('/')[0]}/{name}" for name in names]

    async def _find(self, pattern: str) -> list[str]:
        paths = await output_of(
            self.machine, "find", self.directory, "-name", pattern, "!", "-name", "temp-*"
        )
        return paths.decode().splitlines()

    async def _check_file(self, path: str) -> Inspection:
        program = self.tool("check-aof" if path.endswith(".aof") else "check-rdb")
        tool = program.rpartition("/")[2]
        try:
            result = await self.machine.run([program, path])
        except NodeError as error:
            lookup = await self.machine.run(["sh", "-c", 'command -v "$1"', "sh", program])
            if lookup.returncode != 0:
                raise UnsupportedCheck(f"this build has no {tool}") from error
            raise
        output = (result.stdout + result.stderr).decode(errors="replace")
        lines = [" ".join(line.split()) for line in output.splitlines() if line.strip()]
        if result.returncode != 0:
            for index, message in enumerate(lines):
                if _DAMAGE.search(message):
                    return Inspection(by=tool, damage=tuple(lines[index:]))
            if not _TORN_END.search(output):
                raise NodeError(f"{self.machine.name}: {tool} failed: {' '.join(lines[-3:])}")
        return Inspection(by=tool)

    async def info(self, section: str) -> dict[str, str]:
        return parse_info(await self.ask("INFO", section))

    async def ask(self, *command: str | int) -> Any:
        """Send an administrative command. Raises NodeError."""
        return await ask(self.machine, self.port, *command, password=self.password)

    async def _configure(self, primary: Machine) -> None:
        own = {
            "bind": self.machine.address,
            "port": str(self.port),
            "replica-announce-ip": self.machine.address,
            "dir": quoted(self.directory),
            **dict.fromkeys(_PASSWORDS, quoted(self.password)),
        }
        if primary.name != self.machine.name:
            own["replicaof"] = f"{primary.address} {self.port}"
        given = (
            (directive.name, directive.value)
            for directive in self._parameters.lines
            if directive.name not in _PASSWORDS
        )
        await write_file(self.machine, self.file, "".join(starmap(line, (*own.items(), *given))))


def quoted(text: str) -> str:
    """Quote a string so that it is a single argument in a configuration file."""
    return json.dumps(text, ensure_ascii=False)


_SERVICE = "acked"
_TILT_S = 30.0
"""After a stall of two seconds, a Sentinel is in *TILT mode* for this long, and performs no failover."""


class OperatedGroup(ReplicaGroup):
    """A primary and its replicas, for which Acked performs the failover."""

    async def view(self, node: str) -> tuple[str, int]:
        """Return the primary and its epoch, which are the same for all nodes."""
        return self.primary, self.epoch


class SentinelGroup:
    """Runs a Sentinel next to each server. The Sentinels require `password`, if any, also of each other."""

    def __init__(
        self, servers: Mapping[str, RedisServer], *, port: int, silence_s: float, password: str
    ) -> None:
        self._servers = servers
        self._password = password
        self._port = port
        self._silence_ms = round(silence_s * 1000)
        self._newest = (next(iter(servers)), 0)
        self._first_epoch = 0
        """The epoch with which a new Sentinel starts."""

    @property
    def primary(self) -> str:
        """The most recent known primary."""
        return self._newest[0]

    async def start(self, node: str) -> None:
        """Start the server and its Sentinel. A node with an empty disk follows the most recent known primary."""
        server = self._servers[node]
        machine = server.machine
        file = f"{server.directory}/sentinel.conf"
        sentinel_runs = isinstance(machine, NamedProcesses) and await machine.find_processes("sentinel")
        if await machine.exists(file):
            await server.restart()
        else:
            primary = self._servers[self.primary].machine
            await server.start(primary)
            lines = [
                f"bind {machine.address}",
                f"port {self._port}",
                "protected-mode no",
                f"sentinel announce-ip {machine.address}",
                f"sentinel monitor {_SERVICE} {primary.address} {server.port} {len(self._servers) // 2 + 1}",
                f"sentinel down-after-milliseconds {_SERVICE} {self._silence_ms}",
                f"sentinel failover-timeout {_SERVICE} {2 * self._silence_ms}",
                f"sentinel config-epoch {_SERVICE} {self._first_epoch}",
            ]
            if self._password:
                lines.append(f"requirepass {quoted(self._password)}")
            if server.password:
                lines.append(f"sentinel auth-pass {_SERVICE} {quoted(server.password)}")
            await write_file(machine, file, "\n".join(lines) + "\n")
        if not sentinel_runs:
            await machine.start("sentinel", [server.program, file, "--sentinel"])

    async def form(self) -> None:
        """Wait until each Sentinel knows all replicas and all other Sentinels, and is not in TILT mode."""

        async def complete() -> bool:
            states = [await self._state(node) for node in self._servers]
            others = str(len(self._servers) - 1)
            return all(state["num-slaves"] == state["num-other-sentinels"] == others for state in states)

        async def can_fail_over() -> bool:
            for node in self._servers:
                if "sentinel_tilt:1" in await self._send(node, "INFO", "sentinel"):
                    return False
            return True

        await until("the Sentinels to find each other", complete, timeout_s=None)
        await until("the Sentinels to leave TILT mode", can_fail_over, timeout_s=None)

    async def restore_cluster[T](self, restore: Callable[[], Awaitable[T]]) -> T:
        """Like `ReplicaGroup.restore_cluster`. The Sentinels are new too, and start in the next epoch."""
        result = await restore()
        machine = self._servers[self.primary].machine
        await machine.flush(machine.directory, file_system=True)
        self._first_epoch = self._newest[1] + 1
        self._newest = (self.primary, self._first_epoch)
        return result

    async def view(self, node: str) -> tuple[str, int]:
        """Return the primary and epoch according to the Sentinel on `node`, or the latest known if it is down."""
        try:
            # SENTINEL MASTER can show the new epoch with the old address, so ask for the address separately.
            epoch = int((await self._state(node))["config-epoch"])
            address, _ = await self._ask(node, "GET-MASTER-ADDR-BY-NAME")
        except NodeError:
            return self._newest
        view = (node_at(self._servers, address), epoch)
        self._newest = max(self._newest, view, key=lambda pair: pair[1])
        return view

    async def promote(self, node: str) -> None:
        """Give `node` the best priority, and request a failover. The old primary still accepts writes briefly."""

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
            await until(f"Sentinel to promote {node}", chosen, timeout_s=_TILT_S + WAIT_S)
        finally:
            with contextlib.suppress(NodeError):
                await server.ask("CONFIG", "SET", "replica-priority", priority)
                await server.ask("CONFIG", "REWRITE")

    switch_over = promote

    async def compare(self, one: str, other: str) -> int | None:
        """Compare the offsets of two servers. Return None if they have different replication IDs."""
        first, second = [await self._servers[node].info("replication") for node in (one, other)]
        if first["master_replid"] != second["master_replid"]:
            return None
        return int(first["master_repl_offset"]) - int(second["master_repl_offset"])

    async def _state(self, node: str) -> dict[str, str]:
        return _fields(await self._ask(node, "MASTER"))

    async def _ask(self, node: str, command: str) -> list[Any]:
        return list(await self._send(node, "SENTINEL", command, _SERVICE))

    async def _send(self, node: str, *command: str) -> Any:
        return await ask(self._servers[node].machine, self._port, *command, password=self._password)


def node_at(servers: Mapping[str, RedisServer], address: str) -> str:
    """Return the name of the node that has this IP address, in any notation."""
    for node, server in servers.items():
        if ipaddress.ip_address(server.machine.address) == ipaddress.ip_address(address):
            return node
    raise NodeError(f"no node has the address {address}")


def _fields(answer: list[str]) -> dict[str, str]:
    return dict(zip(answer[::2], answer[1::2], strict=True))
