"""The Redis server of one node, as a `ReplicatedServer`."""

import json
from collections.abc import Mapping
from typing import Any

from harness.api import Machine, MissingError, NamedProcesses, Process
from nodes.systems.redis.client import ask
from nodes.systems.servers import Parameter, output_of, write_file

_PROCESS = "server"
_COUNT_ELEMENTS = """
local count = 0
for _, key in ipairs(redis.call('KEYS', '*')) do count = count + redis.call('LLEN', key) end
return count
"""


class RedisServer:
    """One server, with its data and its configuration file in `folder`."""

    def __init__(
        self, machine: Machine, program: str, port: int, parameters: Mapping[str, Parameter]
    ) -> None:
        self.machine = machine
        self.program = program
        self.port = port
        self.folder = f"{machine.directory}/redis"
        self._file = f"{self.folder}/redis.conf"
        self._parameters = parameters

    async def has_data(self) -> bool:
        """Return whether the disk is still there. A server without persistence starts on it all the same."""
        return await self.machine.exists(self._file)

    async def start(self, primary: Machine) -> Process:
        """Start the server as a replica of `primary`, or as the primary itself."""
        await self._configure(primary)
        return await self.restart()

    async def restart(self) -> Process:
        """Start the server in the role that its configuration file names."""
        return await self.machine.start(_PROCESS, [self.program, self._file])

    async def kill(self) -> None:
        """Send SIGKILL to the server."""
        if not isinstance(self.machine, NamedProcesses):
            raise MissingError(f"{self.machine.name} can't kill single processes")
        await self.machine.find_processes(_PROCESS, kill=True)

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

    async def follow(self, primary: Machine) -> None:
        """Replicate from `primary`."""
        await self.ask("REPLICAOF", primary.address, self.port)

    async def info(self, section: str) -> dict[str, str]:
        """Return the fields of a section of INFO."""
        lines = (await self.ask("INFO", section)).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    async def ask(self, *command: str | int) -> Any:
        """Send a command of the operator; raises NodeError."""
        return await ask(self.machine, self.port, *command)

    async def _configure(self, primary: Machine) -> None:
        settings = {
            "bind": self.machine.address,
            "port": self.port,
            "replica-announce-ip": self.machine.address,
            "protected-mode": "no",
            "dir": json.dumps(self.folder, ensure_ascii=False),
            "save": "",
            "appendonly": "yes",
            "appendfsync": "always",
            "repl-diskless-sync-delay": 0,
            **self._parameters,
        }
        if primary.name != self.machine.name:
            settings["replicaof"] = f"{primary.address} {self.port}"
        lines = (f"{name} {_text(value)}\n" for name, value in settings.items())
        await write_file(self.machine, self._file, "".join(lines))


def _text(value: Parameter) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value) or '""'
