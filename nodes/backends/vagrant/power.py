"""Controls the power and the snapshots of virtual machines.

With the libvirt provider, Acked calls virsh, which takes a fraction of a second. With other providers, it calls
Vagrant, which takes seconds.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

from nodes.backends.vagrant import command
from nodes.backends.vagrant.hypervisor import URI

FRESH = "acked-fresh"
"""The name of the snapshot that is taken when a cluster is first started."""

_CALL_S = 120.0


class Power(Protocol):
    """Power and snapshot operations on virtual machines. Every method raises NodeError if it fails."""

    async def cut(self, name: str) -> None:
        """Cut a machine's power, which may lose unflushed data. Idempotent."""

    async def restore(self, name: str) -> None:
        """Switch a machine on. Idempotent."""

    async def powered(self, name: str) -> bool:
        """Return whether a machine is on."""

    async def snapshot(self, name: str) -> None:
        """Save a machine's memory and disks, replacing the previous snapshot."""

    async def revert(self, name: str) -> None:
        """Revert a machine to its snapshot, and leave it running."""


class Libvirt:
    """Implements `Power` with virsh. `inside` returns a command prefix that enters libvirt's namespaces."""

    def __init__(self, inside: Callable[[], Sequence[str]]) -> None:
        self._inside = inside

    async def cut(self, name: str) -> None:
        if await self.powered(name):
            await self._virsh("destroy", name)

    async def restore(self, name: str) -> None:
        if not await self.powered(name):
            await self._virsh("start", name)

    async def powered(self, name: str) -> bool:
        state = (await self._virsh("domstate", name)).strip()
        return state not in ("shut off", "crashed")

    async def snapshot(self, name: str) -> None:
        if FRESH in (await self._virsh("snapshot-list", name, "--name")).split():
            await self._virsh("snapshot-delete", name, FRESH)
        await self._virsh("snapshot-create-as", name, FRESH)

    async def revert(self, name: str) -> None:
        await self._virsh("snapshot-revert", name, FRESH, "--running", "--force")

    async def _virsh(self, verb: str, name: str, *arguments: str) -> str:
        argv = [*self._inside(), "virsh", "--quiet", "--connect", URI, verb, f"acked_{name}", *arguments]
        return await command.check(
            argv, label=f"{name}: virsh {verb}", silence_s=_CALL_S, env={"LC_ALL": "C"}
        )
