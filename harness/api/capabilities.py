"""Optional capabilities of machines and networks, which faults use to do their work.

Each capability is a protocol. A machine may offer control of its processes, power, clocks and disk, and a cluster
may offer control of its network. A `key` argument identifies one fault, so that overlapping faults can be undone
separately. A `Link` is one direction of traffic. Packet counts never include Acked's reachability probes.
"""

import enum
from asyncio import Future
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from msgspec import Struct

from harness.api.injection import Stall
from harness.api.machine import ClusterConfig, Link, Process
from harness.disk_fault import DiskFault


@runtime_checkable
class Killable(Protocol):
    """A machine on which the system's processes can be killed. The page cache survives."""

    async def kill(self) -> Collection[int]:
        """Send SIGKILL to all processes at the same instant, and return their ids."""


@runtime_checkable
class NamedProcesses(Protocol):
    """A machine on which some of the system's processes can be killed while the others keep running."""

    async def find_processes(self, name: str, *, kill: bool = False) -> Collection[int]:
        """Return the ids of the processes that were started as `name`, or that have `name` in their command line.

        With `kill`, also send them SIGKILL and wait until they have exited.
        """

    def supervised(self) -> Mapping[str, Process]:
        """Return the latest process that was started under each name, even if it has exited."""

    async def restart(self, name: str) -> None:
        """Repeat the latest call of `Machine.start` for `name`, unless the disk has since been wiped."""

    def skip_starts(self, names: Collection[str]) -> AbstractContextManager[None]:
        """Within the block, `Machine.start` starts nothing for these names, and returns their latest process."""


class Activity(NamedTuple):
    """What a machine's processes have done recently. Two samples show whether a server makes progress."""

    lines: Collection[str]
    """The last lines of output, without their timestamps."""
    disk: str
    """A digest that changes whenever a process reads or writes a file."""
    last_error: str
    """The last error in the output, or else its last line."""


@runtime_checkable
class ShowsActivity(Protocol):
    """A machine that can tell a server that starts slowly from one that is stuck."""

    async def activity(self) -> Activity:
        """Sample the activity of the system's processes. Raises NodeError."""


@runtime_checkable
class Pausable(Protocol):
    """A machine on which the system's processes can be stopped and resumed."""

    async def pause(self) -> None:
        """Stop all processes, and return when none of them can run."""

    async def resume(self) -> None:
        """Resume all processes."""

    async def stopped(self) -> bool:
        """Return whether at least one process exists and the kernel shows all processes as stopped."""


class Point(enum.StrEnum):
    """The moment just before or just after an externally visible action of a process."""

    WRITE = "write"
    """Before the process writes to a file."""
    FLUSH = "flush"
    """Before a flush of a file or a directory begins."""
    FLUSHED = "flushed"
    """After a flush has finished, but before the call returns to the process."""
    SEND = "send"
    """Before the process sends data to another node."""
    REPLY = "reply"
    """Before the process answers a client."""
    ANY = "any"
    """At any of the points above. The points below need the capability `TracesFiles`."""
    WRITTEN = "written"
    SENT = "sent"
    CREATE = "create"
    CREATED = "created"
    RENAME = "rename"
    RENAMED = "renamed"
    DELETE = "delete"
    DELETED = "deleted"
    TRUNCATE = "truncate"
    TRUNCATED = "truncated"


BASIC_POINTS = (Point.WRITE, Point.FLUSH, Point.FLUSHED, Point.SEND, Point.REPLY, Point.ANY)
"""The points that every machine with `CrashPoints` supports."""

FILE_OPERATIONS = {
    Point.WRITE: Point.WRITTEN,
    Point.FLUSH: Point.FLUSHED,
    Point.CREATE: Point.CREATED,
    Point.RENAME: Point.RENAMED,
    Point.DELETE: Point.DELETED,
    Point.TRUNCATE: Point.TRUNCATED,
}
"""Maps the point before each file operation to the point after it."""


@runtime_checkable
class CrashPoints(Protocol):
    """A machine that can crash its processes at a chosen action."""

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
        """Kill all processes when one of them reaches `point` for the `count`th time from now.

        With `power`, cut the power instead. Returns the ids of the killed processes. The result is empty if no
        process reached the point within `within_s` seconds.

        The last two arguments need `TracesFiles`. Only files that match the shell pattern `file` count. With
        `after`, only the first `point` that follows each occurrence of `after` counts.
        """


SETUP = "setup"
STARTING = "starting"
"""The roles of a node that has not yet reported its status since its first start, and since a later start."""


class CrashPoint(Struct, frozen=True, kw_only=True):
    """A file operation that nodes performed `count` times. `at` and `file` are valid options of a crash."""

    at: Point
    """A key of `FILE_OPERATIONS`. Of the writes, only those at a given offset (pwrite) are recorded."""
    file: str
    """The path on the node's disk, with `#` for numbers and random parts. That of a directory ends with a slash.
    For a rename, it is the new path."""
    role: str
    """The `Role` that the node had last reported, or `SETUP` or `STARTING`."""
    count: int
    suspicion: str = ""
    """Why the order of operations may be unsafe. This alone is never a violation."""
    tested: tuple[Point, ...] = ()
    """An entry for each crash just before or just after the operation."""
    missed: tuple[Point, ...] = ()
    """The moments before or after the operation that did not occur while the search for crash points waited."""
    gaps: Mapping[str, int] = {}
    """For a deletion or a rename: how often it directly followed another one, by the description of that gap."""

    @property
    def recurs(self) -> bool:
        """Whether the operation occurred more than once after the setup, so that a search can wait for it."""
        return self.count > 1 and self.role != SETUP

    @property
    def moments(self) -> tuple[Moment, Moment]:
        """The moments just after and just before the operation."""
        return Moment(FILE_OPERATIONS[self.at], self.file, self.role), Moment(self.at, self.file, self.role)


class Moment(NamedTuple):
    """The moment `at` which a node in `role` operates on `file`. The role and the file are shell patterns."""

    at: Point
    file: str = "*"
    role: str = "*"
    gap: str = ""
    """A key of `CrashPoint.gaps`, if only that gap before the operation is meant."""


@runtime_checkable
class TracesFiles(Protocol):
    """A machine that records the file operations of its processes, if this is among `ClusterConfig.needs`."""

    def set_role(self, role: str) -> None:
        """Attribute the following operations to `role`."""

    async def crash_points(self) -> Sequence[CrashPoint]:
        """Return what has been recorded. Raises HarnessError if the tracer has failed."""

    async def freeze_at(self, moments: Sequence[Moment], after: Moment | None = None) -> Future[Moment]:
        """Replace the trap, which also ends a freeze. The result completes when the processes are frozen.

        The trap remains set while the machine restarts. With `after`, it waits for that moment first.
        If the machine has renamed a file before flushing it, it is not frozen after a safe rename at that point.
        """


class Trigger(Struct, frozen=True):
    """The moment at which nodes reach `at` for the `count`th time within `within_s`. See `Simulated.triggers`."""

    at: str
    count: int
    within_s: float


@runtime_checkable
class StopsAtTriggers(Protocol):
    """A cluster that can stop a server right before or after a transition of its protocol."""

    async def run_until(self, trigger: Trigger, nodes: Collection[str]) -> str | None:
        """Wait until one of `nodes` reaches the trigger, and return its name. Return None if none does in time.

        The node continues as soon as time passes, so the caller must inject its fault without sleeping.
        """


@runtime_checkable
class PowerControl(Protocol):
    """A machine that can lose power, which kills its processes, disconnects it and discards unflushed data."""

    async def cut_power(self) -> None:
        """Cut the power, and return when nothing runs on the machine."""

    async def restore_power(self) -> None:
        """Boot the machine from its disk. This does not start the system."""

    async def powered(self) -> bool:
        """Return whether the machine is on."""


@runtime_checkable
class TearsWrites(Protocol):
    """A machine whose power cuts can keep a part of an unflushed append."""

    async def cut_power_during_write(self) -> None:
        """Cut the power, if possible at a moment and in a way that tears a write."""

    def torn_files(self) -> Sequence[str]:
        """Return the files in which the current power cut has torn a write, unless the disk was wiped since."""


@runtime_checkable
class TearsDirectWrites(Protocol):
    """A machine whose power cuts can keep a part of an unflushed direct write (O_DIRECT)."""

    async def direct_files(self, pattern: str) -> Collection[str]:
        """Return the files that match a pattern, and are open for direct writes."""

    async def tear_direct_write(self, pattern: str, *, within_s: float) -> bool:
        """Cut the power during a write to one of the `direct_files`. Return False if none could be torn."""


class ClockReading(Struct, frozen=True, kw_only=True):
    """A reading of a machine's clocks. The wall clock counts nanoseconds since 1970."""

    monotonic_ns: int
    wall_ns: int
    raw_ns: int
    """A monotonic clock that no fault affects, such as Linux's CLOCK_MONOTONIC_RAW."""


@runtime_checkable
class Clocks(Protocol):
    """A machine whose clocks can be changed independently. The changes outlast a power cut."""

    async def set_drift(self, key: str, ppm: int) -> None:
        """Speed up all clocks by `ppm` parts per million. A negative value slows them down.

        The drifts of all keys add up. A value of 0 removes the drift of `key`.
        """

    async def jump_clock(self, by_ns: int) -> None:
        """Move the wall clock forward or back. The monotonic clock is not affected."""

    async def read_clocks(self) -> ClockReading | None:
        """Read the clocks. Return None if that is impossible because the machine has no power."""


@runtime_checkable
class WipeableDisk(Protocol):
    """A machine that can lose its disk permanently."""

    async def wipe(self) -> None:
        """Kill every process and replace the disk with a blank one. The call may be repeated after an error."""

    async def disk_identity(self) -> str:
        """Return a value that changes with each wipe, such as the UUID of the file system."""


@runtime_checkable
class SealedDisk(Protocol):
    """A machine whose disk was created for this run. Only the machine and faults can write to the disk."""

    @property
    def seal(self) -> str:
        """A description of what protects the disk from other writers."""


class FileBlock(NamedTuple):
    """The durable content of one block of a file. It is empty if the block or the file was removed."""

    inode: int
    position: int
    """The number of blocks before this one in the file."""
    path: str
    content: bytes


class DiskChange(NamedTuple):
    """The blocks of files that one flush may have changed. If the disk was `formatted`, all others are gone."""

    at_ns: int
    formatted: bool
    blocks: Sequence[FileBlock]


@runtime_checkable
class LoggedDisk(Protocol):
    """A machine that logs what becomes durable on its disk. Times are those of the host's monotonic clock."""

    async def end_disk_log(self) -> int:
        """Stop logging, and return the time up to which the log is complete. Call this first."""

    def disk_changes(self) -> Iterator[DiskChange]:
        """Yield the changes to the files that a power cut would have left, in time order. This blocks."""

    async def restore_disk(self, at_ns: int) -> None:
        """Give the disk the content that was durable at an instant. The machine must be off."""

    async def save_disk(self, at_ns: int, path: Path) -> None:
        """Write that content to a file, as a disk image that is compressed with gzip."""

    def report_to(self, config: ClusterConfig) -> None:
        """Use the directory and the callbacks of `config` for the processes that start from now on."""


class DiskProbe(Struct, frozen=True, kw_only=True):
    """The result of a disk probe, in which Acked writes and flushes a small file."""

    error: str = ""
    """The error message, unless the only problem was a full disk."""
    full: bool = False
    """The disk was full, so the probe used a write that needs no new space."""
    took_ns: int
    """The duration of the flush."""
    durable: bool
    """The data would survive a power cut."""


@runtime_checkable
class FaultyDisk(Protocol):
    """A machine whose disk supports each `DiskFault`. A power cut or a wipe may end any active disk fault."""

    async def break_disk(self, key: str, fault: DiskFault, *, amount: int = 0) -> None:
        """Start a fault under the name `key`. Several faults can be active at once."""

    async def heal_disk(self, key: str) -> bool:
        """End the fault named `key`. Return False if another fault of the same kind is still active.

        A one-time fault, such as a flush error, is canceled if it has not occurred yet. Damage that was already
        done remains. Safe to call twice.
        """

    async def disk_fault_counts(self) -> Mapping[DiskFault, int]:
        """Return how often each fault has affected the system. Probes do not count."""

    async def probe_disk(self) -> DiskProbe:
        """Write, flush and remove a file. The probe does not trigger one-time faults.

        Raises NodeError if the machine has no power, or loses power during the probe.
        """


@runtime_checkable
class ShowsShortWrites(Protocol):
    """A `FaultyDisk` that can tell where only a part of a write fitted on the full disk."""

    async def shortened_files(self) -> Sequence[str]:
        """Return the files that have grown exactly to the end of a block since the disk was filled."""


@runtime_checkable
class StallsFlushes(Protocol):
    """A machine that can stall flushes, which means that no flush finishes until the stall ends.

    If `Cluster.missing` lists this capability, it is unavailable even though the methods exist. A process cannot
    be killed while it waits for a flush, so the machine may end a stall early.
    """

    async def stall_flushes(self, key: str) -> None:
        """Begin a stall under the name `key`, unless another fault prevents it. Stalls may overlap."""

    async def flushes_stalled(self, key: str) -> Stall:
        """Return how long a stall has lasted. Raises NodeError if a test flush finishes despite the stall."""

    async def release_flushes(self, key: str) -> bool:
        """End a stall. If no other stall remains, wait until flushes work and return True. Safe to call twice."""


@runtime_checkable
class ReleasesEarlierFlushes(Protocol):
    """A `StallsFlushes` machine that can let some flushes finish while the later ones stay stalled."""

    async def release_earlier_flushes(self, key: str, *, more: int = 0) -> int | None:
        """Let the flushes of the data that has already reached the disk finish, and `more` flushes after those.

        Return when the last of that data reached the disk, by the harness's `time.monotonic_ns`. If `more` is 0,
        nothing that was written later becomes durable until the stall ends. Do nothing and return None unless
        `key` is the only active stall.
        """


@runtime_checkable
class RepairableDisk(Protocol):
    """A machine whose file system may turn read-only after a disk error, as ext4 does."""

    async def disk_needs_repair(self) -> bool:
        """Return whether a disk error may have left the file system unusable."""

    async def repair_disk(self) -> str:
        """Kill all processes, then unmount, check and remount the file system. Return the output of the check.

        Data that can no longer be written is discarded. The call may be repeated after an error.
        """


@runtime_checkable
class CountsDiskUse(Protocol):
    """A machine that counts the system's writes and flushes."""

    async def disk_use(self, fault: DiskFault) -> int:
        """Return a counter that grows with each write or flush that `fault` affects.

        It may count other requests too. If it is unchanged after an injection, the fault had no effect.
        """


@runtime_checkable
class RottingDisk(Protocol):
    """A machine that can flip bits on its disk, to imitate bit rot."""

    async def rot(self, bits: int) -> int:
        """Flip random bits of durable data, and return how many of the flips changed the contents of a file.

        Returns 0 only if there is no durable data. Raises NodeError if the disk is unreadable because the machine
        is powered off.
        """

    async def rot_record(self, keys: Sequence[str]) -> str:
        """Flip a bit of a key shortly before the end of the newest log. Return where, or "" if nowhere."""


@runtime_checkable
class WriteCache(Protocol):
    """A machine that implements `DiskFault.VOLATILE` by putting a new, empty write cache in front of its disk."""

    @property
    def caching_s(self) -> float:
        """How long the system should write into the new cache before the power is cut."""


@runtime_checkable
class Switch(Protocol):
    """A network that can drop all traffic on a link. Packets are dropped between the machines, not on them."""

    async def cut(self, key: str, links: Collection[Link]) -> None:
        """Drop all packets on `links`, whatever their protocol, until `restore_links(key)` is called."""

    async def restore_links(self, key: str) -> None:
        """Unblock the links that were cut under `key`, unless they are also cut under another key."""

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
        """Impair `links` until `unshape(key)` is called. The impairments of overlapping faults add up."""

    async def unshape(self, key: str) -> None:
        """Remove the impairments that were added under `key`. Safe to call twice."""

    async def shaped(self) -> Mapping[Link, PacketCounts]:
        """Return the counts for each link that is currently impaired."""


@runtime_checkable
class Cloggable(Protocol):
    """A network that can hold back packets and then release them in one burst."""

    async def clog(self, key: str, links: Collection[Link]) -> None:
        """Hold back all packets on `links`, under the name `key`."""

    async def unclog(self, key: str) -> None:
        """Deliver the queued packets in order, except on links that another fault clogs. Safe to call twice."""

    async def held(self) -> Mapping[Link, int]:
        """Return the number of delayed packets for each link that is currently clogged."""


@runtime_checkable
class ResetsConnections(Protocol):
    """A network that can reset connections, like a firewall that has lost its state."""

    async def connections(self, one: str, other: str) -> Collection[int]:
        """Return the ids of the open connections between two machines. Either end may be `CLIENTS`.

        An id is never reused.
        """

    async def reset(self, one: str, other: str) -> None:
        """Reset all connections between `one` and `other`. Both ends notice, and data in flight is discarded."""
