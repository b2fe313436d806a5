"""Controls the power of virtual machines through their hypervisor, because Vagrant takes seconds per command."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from nodes.backends.vagrant import command
from nodes.backends.vagrant.hypervisor import URI
from nodes.backends.vagrant.records import MachineRecord

MARK = "Acked may cut the power of this machine and erase its data disk."
"""The description with which the Vagrantfile creates each machine."""

_CALL_S = 120.0


class _Commands(NamedTuple):
    """The commands of one hypervisor, in which ID stands for the machine, and the lines that `state` may print."""

    program: str
    describe: str
    state: str
    running: str
    paused: str
    cut: str
    start: str


_HYPERVISORS: Mapping[str, _Commands] = {
    "libvirt": _Commands(
        program=f"virsh --quiet --connect {URI}",
        describe="desc ID",
        state="domstate ID",
        running="running",
        paused="paused",
        cut="destroy ID",
        start="start ID",
    ),
    "virtualbox": _Commands(
        program="VBoxManage",
        describe="showvminfo ID --machinereadable",
        state="showvminfo ID --machinereadable",
        running='VMState="running"',
        paused='VMState="paused"',
        cut="controlvm ID poweroff",
        start="startvm ID --type headless",
    ),
}


class Power:
    """The power of one machine. `prefix` starts each command. Every method raises NodeError if it fails."""

    def __init__(self, machine: MachineRecord, prefix: Sequence[str]) -> None:
        self._machine, self._prefix, self._commands = machine, prefix, _HYPERVISORS[machine.provider]

    async def is_marked(self) -> bool:
        """Return whether Acked's Vagrantfile has created the machine."""
        return MARK in await self._call(self._commands.describe)

    async def is_on(self) -> bool:
        return self._commands.running in (await self._call(self._commands.state)).splitlines()

    async def cut(self) -> None:
        """Cut the power, which may lose unflushed data. Idempotent."""
        state = (await self._call(self._commands.state)).splitlines()
        if self._commands.running in state or self._commands.paused in state:
            await self._call(self._commands.cut)

    async def restore(self) -> None:
        """Switch the machine on. Idempotent."""
        if not await self.is_on():
            await self._call(self._commands.start)

    async def _call(self, template: str) -> str:
        program, name = self._commands.program.split(), self._machine.name
        arguments = [self._machine.id if word == "ID" else word for word in template.split()]
        argv, label = [*self._prefix, *program, *arguments], f"{name}: {program[0]} {arguments[0]}"
        return await command.check(argv, label=label, silence_s=_CALL_S, env={"LC_ALL": "C"})
