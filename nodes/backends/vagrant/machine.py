"""The machines and the cluster of the backend `vagrant`: SSH hosts with real power cuts and disk faults.

A machine is *dirty* from the start of a run until its agent confirms that it has healed all faults. A marker file
records this (see `VirtualMachines.dirty_marker`). `_without_stalls`, which is inherited from `AgentMachine`, ends
all flush stalls before an action that they would block.
"""

import signal
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from harness.api.capabilities import Activity, ClockReading, DiskProbe, FaultyDisk, StallsFlushes
from harness.api.machine import ClusterConfig
from harness.disk_fault import DiskFault
from harness.errors import NodeError, UsageError
from nodes.agent.host import MachineFacts, MachineSpec
from nodes.agent.injectors.mapped_disk import FAILED_WRITES
from nodes.agent.linux.disk import TEARING_CHANCE
from nodes.backends.ssh.cluster import SshCluster, SshMachine
from nodes.backends.ssh.network import HostNetwork
from nodes.backends.vagrant.lifecycle import VirtualMachines


class VagrantMachine(SshMachine):
    """A virtual machine, which Acked controls through an agent process on it.

    A power cut ends the agent and all disk faults. Until power is restored, this class answers calls without
    contacting the agent. A boot resets the clocks, so this class then applies the clock faults again.
    """

    seal = "a virtual disk that belongs to the cluster and is blank when a run begins"
    caching_s = 1.0

    def __init__(self, *arguments: Any, vms: VirtualMachines, network: HostNetwork) -> None:
        super().__init__(*arguments)
        self._vms = vms
        self._network = network
        self._injectors = self.host.injectors
        self.off = False
        self._has_agent = True
        self._caching = False
        """Whether an emulated write cache (`DiskFault.VOLATILE`) was injected since the last power cut."""
        self._pending_wipes = 0
        """How often the disk was wiped since the power cut. The disk is formatted when power returns. Until then,
        this number makes `disk_identity` change with each wipe."""
        self._torn_files: list[str] = []
        self._jumped_ns = 0
        """The sum of all clock jumps, which is applied again after each boot."""
        self._earlier_counts = Counter[str]()
        """The effects of disk faults that agents have counted before earlier power cuts."""
        self._lost_counts = 0
        """The number of power cuts before which the agent could not report its counts."""

    async def create(self, spec: MachineSpec, *, blank: bool = True) -> MachineFacts:
        self._spec = spec
        return await super().create(spec, blank=blank)

    async def cut_power(self) -> None:
        await self._cut_power(tear=self._draws.chance(TEARING_CHANCE))

    async def cut_power_during_write(self) -> None:
        """Tear the appends that happen to be unflushed. There is no tracer that could wait for one."""
        await self._cut_power(tear=True)

    def torn_files(self) -> Sequence[str]:
        return () if self._pending_wipes else self._torn_files

    async def _cut_power(self, *, tear: bool) -> None:
        if self.off:
            return
        async with self._without_stalls(outage=True):
            await self._before_outage()
            self._torn_files = []
            if tear:
                with suppress(NodeError):  # the disk is broken, or was unmounted to drop its write cache
                    self._torn_files = await self._injectors.tear_appends(self._draws.bits())
            self.off = True
            self._has_agent = False
        await self._vms.power(self.name).cut()
        await self.channel.detach()
        self.processes.abandon()
        await self._network.host_down(self.name)

    async def restore_power(self) -> None:
        if not self.off:
            return
        # After a failed attempt, the agent still runs, and would take a new channel's requests for duplicates.
        if not self._has_agent:
            await self._vms.power(self.name).restore()
            await self._vms.log_in(self.name)
            await self.channel.open()
            self._has_agent = True
        await self.create(self._spec, blank=self._pending_wipes > 0)
        self._pending_wipes = 0
        self.off = False
        jumped_ns = self._jumped_ns  # any later jump goes directly to the agent
        await self._network.host_up(self.name)
        if jumped_ns:
            await super().jump_clock(jumped_ns)
        if ppm := sum(self._drifts.values()):
            await self._apply_drift(ppm)

    async def powered(self) -> bool:
        return not self.off and await self._vms.power(self.name).is_on()

    async def alive(self) -> Collection[int]:
        return frozenset() if self.off else await super().alive()

    async def activity(self) -> Activity:
        if self.off:
            raise NodeError(f"{self.name} has no power")
        return await super().activity()

    async def terminate(self, name: str = "", *, by: int = signal.SIGTERM) -> None:
        if not self.off:
            await super().terminate(name, by=by)

    async def find_processes(self, name: str, *, kill: bool = False) -> Collection[int]:
        return frozenset() if self.off else await super().find_processes(name, kill=kill)

    async def kill(self) -> Collection[int]:
        return frozenset() if self.off else await super().kill()

    async def pause(self) -> None:
        if not self.off:
            await super().pause()

    async def resume(self) -> None:
        if not self.off:
            await super().resume()

    async def stopped(self) -> bool:
        return not self.off and await super().stopped()

    async def _apply_drift(self, ppm: int) -> None:
        if not self.off:
            await super()._apply_drift(ppm)

    async def jump_clock(self, by_ns: int) -> None:
        self._jumped_ns += by_ns
        if not self.off:
            await super().jump_clock(by_ns)

    async def read_clocks(self) -> ClockReading | None:
        return None if self.off else await super().read_clocks()

    async def wipe(self) -> None:
        if self.off:
            self._before_wipe()
            self._pending_wipes += 1
        else:
            await super().wipe()

    async def disk_identity(self) -> str:
        return f"a blank disk, number {self._pending_wipes}" if self.off else await super().disk_identity()

    async def rot(self, bits: int) -> int:
        self._require_power()
        return await super().rot(bits)

    async def rot_record(self, keys: Sequence[str]) -> str:
        self._require_power()
        return await super().rot_record(keys)

    async def stall_flushes(self, key: str) -> None:
        if not self.off:
            await super().stall_flushes(key)

    async def break_disk(self, key: str, fault: DiskFault, *, amount: int = 0) -> None:
        self._caching |= fault is DiskFault.VOLATILE
        async with self._without_stalls():
            await self._injectors.break_disk(key, fault, amount)

    async def heal_disk(self, key: str) -> bool:
        async with self._without_stalls():
            return self.off or await self._injectors.heal_disk(key)

    async def disk_fault_counts(self) -> Mapping[DiskFault, int]:
        total = self._earlier_counts + await self._effect_counts()
        return {fault: total[fault.value] for fault in DiskFault}

    async def disk_use(self, fault: DiskFault) -> int:
        """Return how often `fault` has had an effect, or for FLUSH_ERROR, how many writes the disk has failed.

        Each loss of the counts adds one, because the fault may have had an effect before it.
        """
        total = self._earlier_counts + await self._effect_counts()
        return self._lost_counts + total[FAILED_WRITES if fault is DiskFault.FLUSH_ERROR else fault.value]

    async def probe_disk(self) -> DiskProbe:
        async with self._without_stalls():
            return DiskProbe(**await self._injectors.probe_disk())

    async def disk_needs_repair(self) -> bool:
        """Return True if a disk probe fails or the server has exited. Damaged ext4 metadata can cause either."""
        return not await self.alive() or bool((await self.probe_disk()).error)

    async def repair_disk(self) -> str:
        self._require_power()
        async with self._without_stalls():
            return await self._injectors.repair_disk()

    async def _effect_counts(self) -> Counter[str]:
        return Counter({} if self.off else await self._injectors.disk_fault_counts())

    def _require_power(self) -> None:
        if self.off:
            raise NodeError(f"{self.name} has no power")

    async def _before_outage(self) -> None:
        """Save the fault counts, and prepare the agent for the power cut.

        An emulated write cache keeps even flushed data in memory, so that data is now copied to the real disk.
        """
        try:
            self._earlier_counts.update(await self._effect_counts())
        except NodeError:  # a badly broken disk cannot report its counts
            self._lost_counts += 1
        if self._caching:
            # This is the agent's simulated power cut, which writes the flushed data of the cache to the disk.
            await super().cut_power()
            self._caching = False
        await self.host.expect_outage()


class VagrantCluster(SshCluster):
    """A run's cluster on virtual machines that exist already.

    Before the run, a machine is rebooted if the previous run did not clean it up, or if its agent does not start.
    """

    backend = "vagrant"

    def __init__(self, config: ClusterConfig, vms: VirtualMachines, patience_s: float) -> None:
        if config.ip != 4:
            raise UsageError("virtual machines have only IPv4 addresses: use ip: 4")
        super().__init__(config, vms.hosts(config.disk_mb), partial(VagrantMachine, vms=vms, network=self))
        self.patience_s = patience_s
        self._vms = vms
        for capability in (FaultyDisk, StallsFlushes):
            del self.missing[capability.__name__]

    async def reach(self, source: str, target: str, *, timeout_s: float = 0.5) -> bool:
        machine = self.machines.get(source)
        if isinstance(machine, VagrantMachine) and machine.off:
            return False
        return await super().reach(source, target, timeout_s=timeout_s)

    async def _open(self, machine: SshMachine) -> None:
        marker = self._vms.dirty_marker(machine.name)
        if not marker.exists() and await self._vms.power(machine.name).is_on():
            marker.touch()
            try:
                return await super()._open(machine)
            except NodeError:
                await machine.channel.detach()
        await self._vms.reboot(machine.name)
        marker.touch()
        return await super()._open(machine)

    async def _close(self, machine: SshMachine) -> None:
        await super()._close(machine)
        if machine.channel.left_clean:
            self._vms.dirty_marker(machine.name).unlink(missing_ok=True)
