"""A cluster of SSH machines whose hosts are virtual machines."""

from functools import partial

from harness.api.disks import FaultyDisk, HoldsFlushes
from harness.api.machine import CLIENTS, ClusterConfig
from harness.errors import NodeError, UsageError
from nodes.ssh.cluster import SshCluster
from nodes.ssh.machine import SshMachine
from nodes.vagrant.lifecycle import VirtualMachines
from nodes.vagrant.machine import VagrantMachine


class VagrantCluster(SshCluster):
    """A run's cluster on virtual machines that exist already.

    A machine is reset first if the run before did not leave it clean, or if its agent does not start.
    """

    kind = "vagrant"

    def __init__(self, config: ClusterConfig, vms: VirtualMachines) -> None:
        if config.ip != 4:
            raise UsageError("virtual machines have only IPv4 addresses: use ip: 4")
        super().__init__(config, vms.hosts, partial(VagrantMachine, vms=vms, network=self))
        self.patience_s = vms.settings.patience_s
        self._vms = vms
        for ability in (FaultyDisk, HoldsFlushes):
            del self.missing[ability.__name__]

    async def reach(self, source: str, target: str, *, timeout_s: float = 0.5) -> bool:
        if source != CLIENTS and not await self.machines[source].powered():
            return False
        return await super().reach(source, target, timeout_s=timeout_s)

    async def _open(self, machine: SshMachine) -> None:
        spoilt = self._vms.spoilt(machine.name)
        if not spoilt.exists() and await self._vms.power.powered(machine.name):
            spoilt.touch()
            try:
                return await super()._open(machine)
            except NodeError:
                await machine.channel.detach()
        await self._vms.reset(machine.name)
        spoilt.touch()
        return await super()._open(machine)

    async def _close(self, machine: SshMachine) -> None:
        await super()._close(machine)
        if machine.channel.left_clean:
            self._vms.spoilt(machine.name).unlink(missing_ok=True)
