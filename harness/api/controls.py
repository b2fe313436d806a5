"""Optional abilities of a machine: control of its processes, its power and its clocks."""

import enum
from collections.abc import Collection
from typing import Protocol, runtime_checkable

from msgspec import Struct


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
