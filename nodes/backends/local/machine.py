"""A machine of the backend `local`. It can inject disk faults, and crash its processes at a chosen system call."""

import asyncio
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from harness import interpreter
from harness.api.capabilities import DiskFault, DiskProbe, Point
from harness.api.machine import CLIENTS, ClusterConfig
from harness.errors import HarnessError
from harness.interpreter import Imports
from nodes.agent.injectors import own_files
from nodes.agent.linux import extents
from nodes.agent.linux.disk import DataDisk
from nodes.agent.linux.programs import last_line
from nodes.agent.service import MachineService
from nodes.backends.agent_machine import AgentMachine
from nodes.backends.local import crash_tracer
from nodes.backends.local.fuse_disk import FuseDisk
from nodes.backends.local.shaper import BridgeShaper
from nodes.backends.process_output import ProcessTable

_NAMESPACES = ("--net", "--uts")
_MOUNTS = ("mount -t tmpfs -o mode=755 tmpfs /run",)
_ATTACH_S = 20.0
"""How long `crash_tracer` may take to attach. It must wait for any process that is in the middle of a flush."""


class LocalMachine(AgentMachine):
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
        self.directory = str(disk.directory)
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

    async def break_disk(self, key: str, fault: DiskFault, *, amount: int = 0) -> None:
        """Start a disk fault, unless the machine is off. Cutting the power or wiping the disk ends all faults."""
        if boot := self.service.hardware.boot:
            if fault is DiskFault.FLUSH_ERROR:
                async with self._without_stalls():
                    places = await asyncio.to_thread(extents.allocated, Path(f"{boot.root}{self.directory}"))
                await self._disk.ask("locate", places)
            await self._disk.ask("begin", key, fault, amount)
            if fault is DiskFault.FULL:
                await self._fill()

    async def heal_disk(self, key: str) -> bool:
        fault = await self._disk.ask("end", key)
        if fault == DiskFault.FULL:
            await self._fill()
        return not await self._disk.ask("amounts", fault)

    async def disk_fault_counts(self) -> Mapping[DiskFault, int]:
        effect_counts = await self._disk.ask("effect_counts")
        return {fault: effect_counts.get(fault, 0) for fault in DiskFault}

    async def disk_use(self, fault: DiskFault) -> int:
        """Return how many system calls `fault` has affected.

        For FLUSH_ERROR, return how many writes and flushes the disk has failed instead.
        """
        if fault is DiskFault.FLUSH_ERROR:
            return int(await self._disk.ask("refusals"))
        return (await self.disk_fault_counts())[fault]

    async def probe_disk(self) -> DiskProbe:
        boot = self.service.hardware.powered_boot()
        # Run one probe at a time. On a full disk, one probe could otherwise use space that another has freed.
        async with self._without_stalls(), self.service.injecting:
            lying = await self._disk.ask("amounts", DiskFault.LYING_FLUSH)
            fields = await asyncio.to_thread(own_files.probe, Path(f"{boot.root}{self.directory}"))
        if self.service.hardware.boot is not boot:
            raise boot.off_error()
        return DiskProbe(**fields, durable=not lying)

    async def disk_needs_repair(self) -> bool:
        probe = await self.probe_disk()
        return bool(probe.error) and not probe.full

    async def repair_disk(self) -> str:
        await self.cut_power()
        await self.restore_power()
        return "ext4 has replayed its journal"

    async def _fill(self) -> None:
        """Fill the disk until it has only the free space that the strictest active FULL fault allows."""
        async with self._without_stalls(), self.service.injecting:
            free_bytes = min(await self._disk.ask("amounts", DiskFault.FULL), default=None)
            if (boot := self.service.hardware.boot) is None:
                return
            try:
                await asyncio.to_thread(own_files.fill, Path(f"{boot.root}{self.directory}"), free_bytes)
            except (OSError, HarnessError):
                if self.service.hardware.boot is boot:
                    raise

    @property
    def _disk(self) -> FuseDisk:
        if not isinstance(self.service.disk, FuseDisk):
            raise HarnessError(
                f"the disk of {self.name} does not support faults: add FaultyDisk to the fault's `needs`"
            )
        return self.service.disk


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
