"""The service that operates one machine, which is a set of Linux namespaces with a disk.

The harness calls the service directly for a local machine, and through an RPC proxy for a remote one. Arguments
and results must therefore be JSON values or bytes, and a tuple may arrive as a list.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from harness.errors import NodeError
from harness.randomness import Draws
from nodes.agent.injectors.own_files import TrialFlush
from nodes.agent.linux import extents, files
from nodes.agent.linux.boot import Launch
from nodes.agent.linux.disk import RELEASE_S, DataDisk, Ext4Disk, StallingDisk
from nodes.agent.linux.files import MachineFiles
from nodes.agent.linux.hardware import Cable, Hardware
from nodes.agent.linux.processes import Emit, Supervisor

_TRIAL_S = 0.02
"""A healthy disk finishes a flush within this time."""

T = TypeVar("T")


class MachineService:
    """The processes, files, disk and power of a machine. See `Hardware` for the arguments.

    `emit` is called with an event for each chunk of process output and for each exit. If the machine's PID 1
    crashes, the event is {"event": "lost", "text"}.
    """

    def __init__(
        self,
        name: str,
        disk: DataDisk,
        cable: Cable | None,
        emit: Emit,
        *,
        launch: Launch,
        mounts: Sequence[str] = (),
    ) -> None:
        def on_loss(text: str) -> None:
            emit({"event": "lost", "text": text})

        self.disk = disk
        self.hardware = Hardware(name, disk, cable, launch=launch, mounts=mounts, on_loss=on_loss)
        self.processes = Supervisor(self.hardware, emit, disk.directory)
        self.files = MachineFiles(name, self.root)
        self.injecting = asyncio.Lock()
        """Held while a thread injects a fault."""
        self._trial: TrialFlush | None = None

    def root(self) -> Path:
        """Return the path on the host of the machine's root directory. Raises NodeError if the machine is off."""
        return self.hardware.powered_boot().root

    def mount_point(self) -> Path:
        """Return the path on the host of the machine's disk. Raises NodeError if the machine is off."""
        return Path(f"{self.root()}{self.disk.directory}")

    async def powered(self) -> bool:
        """Return whether the machine is on."""
        return self.hardware.boot is not None

    async def flush(self, remote: str, *, file_system: bool) -> None:
        """Call `MachineFiles.flush`, and tell the disk if all of it was flushed."""
        began_ns = time.time_ns()
        device = await self.files.flush(remote, file_system=file_system)
        if file_system and isinstance(self.disk, Ext4Disk):
            with suppress(OSError, NodeError):  # the power was cut in the meantime
                if device == self.mount_point().stat().st_dev:
                    self.disk.flushed_ns = max(self.disk.flushed_ns, began_ns)

    async def cut_power(self) -> None:
        """Switch the machine off, and wait until the last output of its processes has been sent."""
        await self.processes.end_without_power(self.hardware.switch_off())

    async def wipe(self) -> None:
        """Replace the disk with a blank one. A running machine restarts, and a machine without power stays off."""
        await self.processes.end_without_power(self.hardware.replace_disk())

    async def disk_identity(self) -> str:
        """Return an identifier that changes whenever the disk is formatted."""
        return await asyncio.to_thread(self.disk.identity)

    async def stall_flushes(self) -> str | None:
        """Call `StallingDisk.stall` and return its result, or return None if the machine is off."""
        return await asyncio.to_thread(self._stalling_disk.stall) if self.hardware.boot else None

    async def flush_completes(self) -> bool:
        """Flush a temporary file, and return whether the flush completes as quickly as on a healthy disk."""
        trial = TrialFlush(self.mount_point())
        self._trial = trial
        trial.start()
        await asyncio.to_thread(trial.join, _TRIAL_S)
        return trial.passed

    async def release_flushes(self) -> None:
        """End the stall, and wait for the flush that `flush_completes` started. Raises NodeError if it hangs."""
        await asyncio.to_thread(self._stalling_disk.release)
        if trial := self._trial:
            await asyncio.to_thread(trial.join, RELEASE_S)
            if trial.is_alive():
                raise NodeError(
                    f"{self.hardware.name}: a flush still hangs {RELEASE_S:g} s after the stall ended"
                )

    @property
    def _stalling_disk(self) -> StallingDisk:
        if not isinstance(self.disk, StallingDisk):
            raise NodeError(f"the disk of {self.hardware.name} cannot stall its flushes")
        return self.disk

    async def rot(self, bits: int, seed: int) -> int:
        """Flip bits of durable data, and return how many of the flipped bits can be seen by reading the files."""
        return await self._flip_bits(
            lambda directory, disk: extents.rot(directory, disk, bits, Draws(seed).below)
        )

    async def rot_record(self, keys: list[str]) -> str:
        """Flip a bit of a recent record that contains one of the keys. Return where, or "" if there is none."""
        return await self._flip_bits(lambda directory, disk: extents.rot_record(directory, disk, keys))

    async def _flip_bits(self, damage: Callable[[Path, extents.BlockDevice], T]) -> T:
        def flip() -> T:
            with self.disk.raw() as blocks:
                return damage(self.mount_point(), blocks)

        try:
            async with self.injecting:
                return await asyncio.to_thread(flip)
        except OSError as error:
            raise NodeError(f"{self.hardware.name}: flipping bits on its disk failed: {error}") from error


def missing_capabilities(why_no_ext4: str | None) -> dict[str, str]:
    """Return the capabilities that are unavailable without ext4 or root privileges, each with the reason."""
    reasons: dict[str, str | None] = dict.fromkeys(("PowerControl", "RottingDisk", "SealedDisk"), why_no_ext4)
    reasons["UserDirectories"] = files.why_not()
    return {capability: why for capability, why in reasons.items() if why}
