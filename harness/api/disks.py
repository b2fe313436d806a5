"""Optional abilities of a machine's disk."""

import enum
from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from msgspec import Struct

from harness.api.episode import Hold


@runtime_checkable
class WipeableDisk(Protocol):
    """A machine that can lose its disk permanently."""

    async def wipe(self) -> None:
        """Kill every process and replace the disk with a blank one. Call it again after an error."""

    async def disk_identity(self) -> str:
        """Return a value that changes with each wipe, such as the UUID of the file system."""


@runtime_checkable
class SealedDisk(Protocol):
    """A machine whose disk was created for this run. Only the machine and faults can write to the disk."""

    @property
    def seal(self) -> str:
        """A description of what protects the disk from other writers."""


class DiskFault(enum.StrEnum):
    """What can be wrong with a disk."""

    LYING_FLUSH = "lying flush"
    """Flushes succeed but make nothing durable. The data becomes durable when the fault ends."""
    FLUSH_ERROR = "flush error"
    """The next flush fails with EIO, and its data is never written."""
    FULL = "full"
    """There is room for no more than `amount` bytes."""
    SLOW = "slow"
    """Each flush takes `amount` nanoseconds longer. Its data is not durable before it ends."""
    VOLATILE = "write cache"
    """A power cut also loses the direct writes since the disk's last flush. Only a power cut may end this."""


class DiskProbe(Struct, frozen=True, kw_only=True):
    """The result of writing and flushing a small file.

    `full` means that the file did not fit, so the probe made a write that needs no space. `error` describes any
    other failure. `took_ns` is the duration of the flush. `durable` means that the data would survive a power
    cut.
    """

    error: str = ""
    full: bool = False
    took_ns: int
    durable: bool


@runtime_checkable
class FaultyDisk(Protocol):
    """A machine whose disk supports each `DiskFault`.

    A power cut or a wipe may end the faults.
    """

    async def break_disk(self, key: str, fault: DiskFault, *, amount: int = 0) -> None:
        """Start a fault under the name `key`. Several faults can be active at once."""

    async def mend_disk(self, key: str) -> bool:
        """End the fault of a key, and return whether no other key has the same fault. Safe to call twice.

        A one-time fault that has not struck yet is cancelled. Damage that was already done remains.
        """

    async def disk_bites(self) -> Mapping[DiskFault, int]:
        """Return how often each fault has affected the system. Probes do not count."""

    async def probe_disk(self) -> DiskProbe:
        """Write, flush and remove a file. The probe does not trigger one-time faults.

        Raises NodeError if the machine has no power, or loses it meanwhile.
        """


@runtime_checkable
class HoldsFlushes(Protocol):
    """A machine whose disk can keep all flushes from finishing, unless `Cluster.missing` names this.

    The machine ends a hold early for what can't wait. A process that is in a flush can't be killed, for example.
    """

    async def hold_flushes(self, key: str) -> None:
        """Begin a hold under the name `key`, unless another fault prevents it. Holds may overlap."""

    async def flushes_held(self, key: str) -> Hold:
        """Return how long a hold has lasted. Raises NodeError if a flush of the harness passes it."""

    async def release_flushes(self, key: str) -> bool:
        """End a hold. Return False if another remains, and else True once flushes finish. Safe to call twice."""


@runtime_checkable
class RepairableDisk(Protocol):
    """A machine whose file system may turn read-only after a disk error, as ext4 does."""

    async def disk_needs_repair(self) -> bool:
        """Return whether a disk error may have left the file system unusable."""

    async def repair_disk(self) -> str:
        """Kill all processes, unmount the file system, check it and mount it again. Return what the check said.

        Data that can't be written any more is lost. Call it again after an error.
        """


@runtime_checkable
class CountsUse(Protocol):
    """A machine that counts the system's writes and flushes."""

    async def disk_use(self, fault: DiskFault) -> int:
        """Return the number of writes or flushes, whichever `fault` affects. Probes do not count."""


@runtime_checkable
class RottingDisk(Protocol):
    """A machine on whose disk bits can flip."""

    async def rot(self, bits: int) -> int:
        """Flip random bits of durable data, and return how many flips are visible in files.

        The result is 0 only if no data is durable. Raises NodeError if the disk is inaccessible without power.
        """


@runtime_checkable
class WriteCache(Protocol):
    """A machine that puts an empty cache in front of its disk for `DiskFault.VOLATILE`.

    Other disks know their unflushed writes at all times. If `Cluster.missing` names this, no cache is available.
    """

    @property
    def caching_s(self) -> float:
        """How long the system should write into the new cache before the power is cut."""
