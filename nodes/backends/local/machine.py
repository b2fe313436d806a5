"""A machine of the backend `local`. It can inject disk faults, and crash its processes at a chosen system call.

`AgentMachine` provides the processes and the power, and `FuseFaults` the disk faults. The capabilities of two
optional features are forwarded to them: crash points to a `MachineTracer`, and the disk log to a `LoggedFuseDisk`.
Their code is imported only by a run that uses them.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import cast

from harness.api.capabilities import CrashPoint, DiskChange, Moment, Point, TracesFiles
from harness.api.machine import CLIENTS, ClusterConfig
from harness.errors import HarnessError
from harness.tasks import polls, run_to_completion
from nodes.agent.linux.disk import DataDisk, Ext4Disk
from nodes.agent.service import MachineService
from nodes.backends.agent_machine import AgentMachine
from nodes.backends.file_patterns import matches
from nodes.backends.local import direct_writes
from nodes.backends.local.fuse_disk import FuseDisk, FuseFaults
from nodes.backends.local.launcher import launch
from nodes.backends.local.shaper import BridgeShaper
from nodes.backends.process_output import ProcessTable
lazy from nodes.crash_points.machine_tracer import MachineTracer
lazy from nodes.disk_log.logged_disk import LoggedFuseDisk

_DIRECT_WRITE_S = 5.0
"""How long `cut_power_during_write` waits for a direct write, after it could tear no buffered one."""
_LOCATING_S = 0.05


class LocalMachine(AgentMachine, FuseFaults):
    """A machine with its own processes, network, mounts, host name, /proc, /run, /dev/shm and /tmp.

    The rest of the file system is shared with the host, and so are the entries that the host has in its own /tmp.
    Keep data in `directory`.
    """

    seal = "an image file that belongs to the run and is mounted only inside the machine"

    def __init__(self, name: str, config: ClusterConfig, disk: DataDisk, network: BridgeShaper):
        table = ProcessTable(name, config)
        cable = network.cable(name)
        ports = network.ports
        service = MachineService(name, disk, cable, table.on_event, launch=launch)
        super().__init__(config, service, table)
        self.address = ports[name].address(config.ip)
        self.disk = disk
        self.directory = str(disk.directory)
        self._node_addresses = ",".join(ports[node].address(config.ip) for node in config.names)
        self._clients_address = ports[CLIENTS].address(config.ip)
        self.tracer: MachineTracer | None = None
        self._recorder = self._load_tracer(records=True) if TracesFiles in (config.needs or ()) else None
        """The tracer, if it records file operations for the whole run."""
        self._last_torn: set[str] = set()
        """The file of the direct write that was torn last, if any."""

    async def crash_at(
        self,
        point: Point,
        *,
        count: int,
        power: bool,
        within_s: float,
        file: str = "*",
        after: Point | None = None,
    ) -> Collection[int]:
        """Trace all processes, and kill them all when one reaches `point`. Tracing slows the processes down."""
        victims = await self.alive()
        boot = self.service.hardware.boot
        if not victims or not boot:
            return frozenset()
        tracer = self._load_tracer()
        async with self._without_stalls(), tracer.attached(boot, victims):
            moment = Moment(point, file)
            if not await tracer.freeze_within(boot, moment, count=count, after=after, within_s=within_s):
                return frozenset()
            await (self.cut_power() if power else self.kill())
            return victims

    async def cut_power_during_write(self) -> None:
        pids = await self.alive()
        boot = self.service.hardware.boot
        if pids and boot and not why_no_tracer():
            tracer = self._load_tracer()
            async with self._without_stalls(), tracer.attached(boot, pids):
                await tracer.try_to_tear(boot)
        if isinstance(self.disk, FuseDisk):
            await self.tear_direct_write("*", within_s=_DIRECT_WRITE_S)
        await self.cut_power()

    async def direct_files(self, pattern: str) -> Collection[str]:
        return (await self._locate_direct_files(pattern)).keys()

    async def tear_direct_write(self, pattern: str, *, within_s: float) -> bool:
        files = await self._locate_direct_files(pattern)
        if not files:
            return False
        # A busy log would otherwise get every tear, so the other files have the first half of the time.
        avoided = self._last_torn if files.keys() - self._last_torn else set()
        async with self._without_stalls():
            try:
                held = await self._hold_flush(pattern, avoided, within_s / 2)
                held = held or await self._hold_flush(pattern, set(), within_s / 2)
                if held:
                    await self.cut_power()
                    self._last_torn = set(self.torn_files())
            finally:
                await run_to_completion(self._fuse.await_tear({}))
        return held

    async def _hold_flush(self, pattern: str, avoided: Collection[str], within_s: float) -> bool:
        """Return whether the disk holds a flush for a tear in time. The files are located anew as they grow."""
        async for _ in polls(every_s=_LOCATING_S, within_s=within_s):
            if await self._fuse.ask("holds_flush"):
                return True
            files = await self._locate_direct_files(pattern)
            await self._fuse.await_tear({name: files[name] for name in files if name not in avoided})
        await self._fuse.await_tear({})
        return bool(await self._fuse.ask("holds_flush"))

    async def _locate_direct_files(self, pattern: str) -> Mapping[str, direct_writes.Extents]:
        mounted = self._mount_point
        if mounted is None:
            return {}
        files = await asyncio.to_thread(direct_writes.locate, mounted, self.service.hardware.pids())
        return {name: files[name] for name in files if matches(name, pattern)}

    def torn_files(self) -> Sequence[str]:
        return self.disk.torn_files if isinstance(self.disk, Ext4Disk) else ()

    async def freeze_at(
        self, moments: Sequence[Moment], after: Moment | None = None
    ) -> asyncio.Future[Moment]:
        return await self._load_tracer().set_trap(moments, after=after, seeks_damage=True)

    def set_role(self, role: str) -> None:
        if self._recorder:
            self._recorder.set_role(role)

    async def crash_points(self) -> Sequence[CrashPoint]:
        return await self._recorder.crash_points() if self._recorder else ()

    async def _before_start(self) -> None:
        if self._recorder:
            await self._recorder.before_start()

    async def cut_power(self) -> None:
        if self._recorder and self.service.hardware.boot:
            await run_to_completion(self._freeze_and_cut_power(self._recorder))
        else:
            await super().cut_power()

    async def _freeze_and_cut_power(self, tracer: MachineTracer) -> None:
        await tracer.before_power_cut()
        await super().cut_power()

    def _load_tracer(self, *, records: bool = False) -> MachineTracer:
        if self.tracer is None:
            self.tracer = MachineTracer(self, self._node_addresses, self._clients_address, records=records)
        return self.tracer

    async def release_earlier_flushes(self, key: str, *, more: int = 0) -> int | None:
        async with self._changing_stalls:
            if list(self._stalls.active) != [key]:
                return None
            return int(await self._fuse.ask("release_earlier", more))

    async def end_disk_log(self) -> int:
        return int(await self._logged_disk.ask("end_log"))

    def disk_changes(self) -> Iterator[DiskChange]:
        return self._logged_disk.changes()

    async def restore_disk(self, at_ns: int) -> None:
        if self.service.hardware.boot:
            raise HarnessError(f"the disk of {self.name} cannot be restored while it is mounted")
        await run_to_completion(asyncio.to_thread(self._logged_disk.restore, at_ns))

    async def save_disk(self, at_ns: int, path: Path) -> None:
        await asyncio.to_thread(self._logged_disk.save, at_ns, path)

    def report_to(self, config: ClusterConfig) -> None:
        self.processes.report_to(config)

    @property
    def _logged_disk(self) -> LoggedFuseDisk:
        """The disk, in a cluster that was created with the need `LoggedDisk`."""
        return cast("LoggedFuseDisk", self.disk)

    @property
    def _mount_point(self) -> Path | None:
        return self.service.mount_point() if self.service.hardware.boot else None

    @asynccontextmanager
    async def _using_disk(self) -> AsyncIterator[None]:
        async with self._without_stalls(), self.service.injecting:
            yield


def why_no_tracer() -> str | None:
    """Return why this host cannot trace file operations, or None."""
    if os.uname().machine not in ("x86_64", "aarch64"):
        return "the tracer supports only x86_64 and aarch64 processors"
    if not Path("/proc/sys/kernel/seccomp/actions_avail").exists():
        return "this kernel has no seccomp filters: use one with CONFIG_SECCOMP_FILTER"
    with suppress(FileNotFoundError):
        if int(Path("/proc/sys/kernel/yama/ptrace_scope").read_text()) > 2:
            return "this host forbids ptrace: boot it with kernel.yama.ptrace_scope below 3"
    return None
