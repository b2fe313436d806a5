"""The Redis server of one node, as a `ReplicatedServer`."""

import contextlib
import json
from itertools import starmap
from typing import Any

from harness.api import Machine, MissingError, NamedProcesses, NodeError, Process
from harness.api.servers import output_of, until, write_file
from nodes.systems.configuration import Parameters
from nodes.systems.redis.client import ask
from nodes.systems.redis.configuration import line

PROCESS = "server"
_HAND_OVER_MS = 5000
_PASSWORDS = ("requirepass", "masterauth")
"""Every node can become a replica, so both are the password that the clients use."""
_COUNT_ELEMENTS = """
local count = 0
for _, key in ipairs(redis.call('KEYS', '*')) do count = count + redis.call('LLEN', key) end
return count
"""


class RedisServer:
    """One server, with its data and its configuration file in `folder`."""

    def __init__(self, machine: Machine, program: str, port: int, parameters: Parameters) -> None:
        self.machine = machine
        self.program = program
        self.port = port
        self.folder = f"{machine.directory}/redis"
        self._file = f"{self.folder}/redis.conf"
        self._parameters = parameters
        self.password = parameters.written.get("requirepass", "")

    async def has_data(self) -> bool:
        """Return whether the disk is still there. A server without persistence starts on it all the same."""
        return await self.machine.exists(self._file)

    async def start(self, primary: Machine) -> Process:
        """Start the server as a replica of `primary`, or as the primary itself."""
        await self._configure(primary)
        return await self.restart()

    async def restart(self) -> Process:
        """Start the server in the role that its configuration file names."""
        return await self.machine.start(PROCESS, [self.program, self._file])

    async def kill(self) -> None:
        if not isinstance(self.machine, NamedProcesses):
            raise MissingError(f"{self.machine.name} can't kill single processes")
        await self.machine.find_processes(PROCESS, kill=True)

    async def clone(self, primary: Machine) -> None:
        """Delete the data. The server fetches a full copy when it starts."""
        await output_of(self.machine, "rm", "-rf", self.folder)
        await self._configure(primary)

    async def position(self) -> int:
        """Return the number of elements in all lists. The replication offset does not survive a restart."""
        return int(await self.ask("EVAL", _COUNT_ELEMENTS, 0))

    async def promote(self) -> None:
        """Stop replicating, which also makes the server accept writes."""
        await self.ask("REPLICAOF", "NO", "ONE")

    detach = promote

    async def demote(self, successor: Machine) -> int:
        """Run FAILOVER, which pauses writes until the successor has them all, and then swaps the roles."""

        async def ended() -> bool:
            return (await self.info("replication"))["master_failover_state"] == "no-failover"

        await self.ask("FAILOVER", "TO", successor.address, self.port, "TIMEOUT", _HAND_OVER_MS)
        try:
            await until("the end of FAILOVER", ended, timeout_s=2 * _HAND_OVER_MS / 1000)
        finally:  # the time-out of FAILOVER covers only its first step
            with contextlib.suppress(NodeError):
                await self.ask("FAILOVER", "ABORT")
        if (await self.info("replication"))["role"] == "master":
            raise NodeError(f"{self.machine.name}: FAILOVER gave up on {successor.name}")
        return await self.position()

    async def follow(self, primary: Machine) -> None:
        await self.ask("REPLICAOF", primary.address, self.port)

    async def info(self, section: str) -> dict[str, str]:
        """Return the fields of a section of INFO."""
        lines = (await self.ask("INFO", section)).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    async def ask(self, *command: str | int) -> Any:
        """Send a command of the operator; raises NodeError."""
        return await ask(self.machine, self.port, *command, password=self.password)

    async def _configure(self, primary: Machine) -> None:
        own = {
            "bind": self.machine.address,
            "port": str(self.port),
            "replica-announce-ip": self.machine.address,
            "dir": quoted(self.folder),
            **dict.fromkeys(_PASSWORDS, quoted(self.password)),
        }
        if primary.name != self.machine.name:
            own["replicaof"] = f"{primary.address} {self.port}"
        given = ((each.name, each.value) for each in self._parameters.lines if each.name not in _PASSWORDS)
        await write_file(self.machine, self._file, "".join(starmap(line, (*own.items(), *given))))


def quoted(text: str) -> str:
    """Return a text as one word of a configuration file."""
    return json.dumps(text, ensure_ascii=False)
