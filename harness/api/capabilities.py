"""Optional capabilities of a machine: control of its processes, its power and its clocks.

Optional capabilities of a machine's disk.

Optional capabilities of a cluster's network. A `Link` is one direction, and counts never include probes.
"""

import enum
from collections.abc import Collection, Mapping
from typing import Protocol, runtime_checkable

from msgspec import Struct

from harness.api.injection import Stall
from harness.api.machine import Link


@runtime_checkable
class Killable(Protocol):
    """A machine on which the system's processes can be killed. The page cache survives."""

    async def kill(self) -> Collection[int]:
        """Send SIGKILL to all processes at the same instant, and return their ids."""


@runtime_checkable
class NamedProcesses(Protocol):
    """Can find and kill some of the system's processes on the machine, and leave the others running."""

    async def find_processes(self, name: str, *, kill: bool = False) -> Collection[int]:
        """Return the id of the process that was started as `name`, or of those with `name` in their command line.

        With `kill`, send them SIGKILL and return when they are gone.
        """


@runtime_checkable
class Pausable(Protocol):
    """A machine on which the system's processes can be stopped and resumed."""

    async def pause(self) -> None:
        """Stop all processes; returns once none of them can run."""

    async def resume(self) -> None:
        """Resume all processes."""

    async def stopped(self) -> bool:
        """Return whether the kernel shows at least one process, and all processes as stopped."""


class Point(enum.StrEnum):
    """An externally visible step of a process on the way to an acknowledgement."""

    WRITE = "write"
    """Before it writes to a file."""
    FLUSH = "flush"
    """Before a flush begins."""
    FLUSHED = "flushed"
    """After a flush is done, before the process knows."""
    SEND = "send"
    """Before it sends something to another node."""
    REPLY = "reply"
    """Before it answers a client."""
    ANY = "any"
    """Before any of these."""


@runtime_checkable
class CrashPoints(Protocol):
    """A machine that can crash its processes at a chosen step."""

    async def crash_at(self, point: Point, *, count: int, power: bool, within_s: float) -> Collection[int]:
        """Kill all processes when one of them reaches `point` for the `count`th time from now.

        With `power`, cut the power instead. Returns the ids of the killed processes, or none if no process
        reached the point `within_s`.
        """


@runtime_checkable
class PowerControl(Protocol):
    """A machine that can lose power. Its processes die, its network goes silent, and unflushed data is lost."""

    async def cut_power(self) -> None:
        """Cut the power, and return when nothing runs on the machine."""

    async def restore_power(self) -> None:
        """Boot the machine from its disk. This does not start the system."""

    async def powered(self) -> bool:
        """Return whether the machine is on."""


class ClockReading(Struct, frozen=True, kw_only=True):
    """A machine's monotonic clock, and its wall clock in nanoseconds since 1970."""

    monotonic_ns: int
    wall_ns: int


@runtime_checkable
class Clocks(Protocol):
    """A machine whose clocks can be changed independently."""

    async def set_drift(self, key: str, ppm: int) -> None:
        """Speed up all clocks by `ppm`, which may be negative.

        The drifts of all keys add up, and 0 removes one.
        """

    async def jump_clock(self, by_ns: int) -> None:
        """Move the wall clock forward or back. The monotonic clock is not affected."""

    async def read_clocks(self) -> ClockReading:
        """Read the clocks."""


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
class StallsFlushes(Protocol):
    """A machine whose disk can keep all flushes from finishing, unless `Cluster.missing` names this.

    The machine ends a stall early for what can't wait. A process that is in a flush can't be killed, for example.
    """

    async def stall_flushes(self, key: str) -> None:
        """Begin a stall under the name `key`, unless another fault prevents it. Stalls may overlap."""

    async def flushes_stalled(self, key: str) -> Stall:
        """Return how long a stall has lasted. Raises NodeError if a flush of the harness passes it."""

    async def release_flushes(self, key: str) -> bool:
        """End a stall. Return False if another remains, and else True once flushes finish. Safe to call twice."""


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


@runtime_checkable
class Switch(Protocol):
    """A network that can drop all traffic on a link, outside the machines."""

    async def cut(self, key: str, links: Collection[Link]) -> None:
        """Drop all packets on `links`, of every protocol, under the name `key`; cuts add up."""

    async def mend(self, key: str) -> None:
        """Remove what `cut` added under `key`; links that another key cuts stay cut."""

    async def dropped(self) -> Mapping[Link, int]:
        """Return the number of dropped packets for each link that is currently cut."""


class PacketFaults(Struct, frozen=True, kw_only=True):
    """The impairments of a link, as in netem.

    Each packet is delayed by `delay_ns` plus up to `jitter_ns`. `loss`, `duplicate` and `reorder` are fractions
    of all packets. `bytes_per_s` limits the rate, and 0 is unlimited.
    """

    delay_ns: int = 0
    jitter_ns: int = 0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    bytes_per_s: int = 0


class PacketCounts(Struct, frozen=True, kw_only=True):
    """The number of packets that each impairment has affected."""

    delayed: int = 0
    lost: int = 0
    duplicated: int = 0
    reordered: int = 0
    throttled: int = 0


@runtime_checkable
class TrafficShaper(Protocol):
    """A network that can delay, lose, duplicate, reorder and throttle packets."""

    async def shape(self, key: str, links: Collection[Link], faults: PacketFaults) -> None:
        """Impair `links` under the name `key`. The impairments of all keys add up."""

    async def unshape(self, key: str) -> None:
        """Remove the impairments of a key. Safe to call twice."""

    async def shaped(self) -> Mapping[Link, PacketCounts]:
        """Return the counts for each link that is currently impaired."""


@runtime_checkable
class Cloggable(Protocol):
    """A network that can hold back packets and then release them in one burst."""

    async def clog(self, key: str, links: Collection[Link]) -> None:
        """Hold back all packets on `links`, under the name `key`."""

    async def unclog(self, key: str) -> None:
        """Release, in order, the packets that no other key holds. Safe to call twice."""

    async def held(self) -> Mapping[Link, int]:
        """Return the number of held packets for each link that is currently clogged."""


@runtime_checkable
class ResetsConnections(Protocol):
    """A network that can reset connections, like a firewall that has lost its state."""

    async def connections(self, one: str, other: str) -> Collection[int]:
        """Return the ids of the open connections between two places. An id is never reused."""

    async def reset(self, one: str, other: str) -> None:
        """Reset all connections between two places. Both ends notice, and data in flight is lost."""
