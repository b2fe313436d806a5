"""A machine of the backend `local`. It can inject disk faults, and crash its processes at a chosen system call."""

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from harness import interpreter
from harness.api.capabilities import Point
from harness.api.machine import CLIENTS, ClusterConfig
from harness.errors import HarnessError
from harness.interpreter import Imports
from nodes.agent.linux.disk import DataDisk
from nodes.agent.linux.programs import last_line
from nodes.agent.service import MachineService
from nodes.backends.agent_machine import AgentMachine
from nodes.backends.local import crash_tracer
from nodes.backends.local.fuse_disk import FuseFaults
from nodes.backends.local.shaper import BridgeShaper
from nodes.backends.process_output import ProcessTable

_NAMESPACES = ("--net", "--uts")
_MOUNTS = ("mount -t tmpfs -o mode=755 tmpfs /run",)
_ATTACH_S = 20.0
"""How long `crash_tracer` may take to attach. It must wait for any process that is in the middle of a flush."""


class LocalMachine(AgentMachine, FuseFaults):
    """A machine with its own processes, network, mounts, host name, /proc, /run and /dev/shm.

    The rest of the file system, including /tmp, is shared with the host. Keep data in `directory`, and sockets in
    `directory` or /run.
    """

    seal = "an image file that belongs to the run and is mounted only inside the machine"

    def __init__(self, name: str, config: ClusterConfig, disk: DataDisk, network: BridgeShaper):
        table, cable, ports = ProcessTable(name, config), network.cable(name), network.ports
        service = MachineService(name, disk, cable, table.on_event, namespaces=_NAMESPACES, mounts=_MOUNTS)
        super().__init__(config, service, table)
        self.address = ports[name].address(config.ip)
        self.disk, self.directory = disk, str(disk.directory)
        self._nodes = ",".join(ports[node].address(config.ip) for node in config.names)
        self._clients = ports[CLIENTS].address(config.ip)

    async def crash_at(self, point: Point, *, count: int, power: bool, within_s: float) -> Collection[int]:
        """Trace all processes, and kill them all when one reaches `point`. Tracing slows the processes down.

        The process that reaches the point is frozen there. The other processes run until their next system call.
        """
        if not (victims := await self.alive()):
            return frozenset()
        arguments = [point, str(count), self._nodes, self._clients, *map(str, victims)]
        async with self._without_stalls(), _run_tracer(arguments, within_s) as frozen:
            if not frozen:
                return frozenset()
            await (self.cut_power() if power else self.kill())
        return victims

    async def release_earlier_flushes(self, key: str, *, more: int = 0) -> int | None:
        async with self._changing_stalls:
            if list(self._stalls.active) != [key]:
                return None
            return int(await self._fuse.ask("release_earlier", more))

    @property
    def _mount_point(self) -> Path | None:
        boot = self.service.hardware.boot
        return Path(f"{boot.root}{self.directory}") if boot else None

    @asynccontextmanager
    async def _using_disk(self) -> AsyncIterator[None]:
        async with self._without_stalls(), self.service.injecting:
            yield


@asynccontextmanager
async def _run_tracer(arguments: list[str], within_s: float) -> AsyncIterator[bool]:
    """Run `crash_tracer`, and yield whether it has frozen the processes. They stay frozen until the block ends."""
    process = await asyncio.create_subprocess_exec(
        *interpreter.command(crash_tracer.__file__, *arguments, imports=Imports.NOTHING),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert process.stdout is not None and process.stderr is not None, "both are pipes"
    output = b""
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(_ATTACH_S):
                output = await process.stdout.readline()
            if output != b"attached\n":
                raise HarnessError(
                    f"processes cannot be traced here: {last_line(await process.stderr.read())}"
                )
            async with asyncio.timeout(within_s):
                output = await process.stdout.readline()
        yield output == b"frozen\n"
    finally:
        with suppress(ProcessLookupError):
            process.terminate()
        await process.wait()
