"""Counts what the processes of a machine do, at the kernel's tracepoints (perf_event_open(2)).

Unlike a tracer, the counters never stop a process. Unlike `nodes.injectors.syscall_errors`, they change nothing in
a kernel that other runs share, and they end with their owner.
"""

import ctypes
import errno
import fcntl
import os
import platform
import struct
from pathlib import Path
from typing import NamedTuple

from nodes.linux import kernel

_TRACEFS = Path("/sys/kernel/tracing")
_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_ATTRIBUTES = struct.Struct("=IIQ24xQ16x")  # type, size, config and flags of struct perf_event_attr
_TYPE_TRACEPOINT, _INHERIT, _FD_CLOEXEC, _SET_FILTER = 2, 0x2, 0x8, 0x4008_2406

_libc = ctypes.CDLL(None, use_errno=True)


class Calls(NamedTuple):
    """The flushes that have ended and begun on ext4, and the system calls that failed with EIO and ENOSPC."""

    ended: int = 0
    begun: int = 0
    io_errors: int = 0
    no_room: int = 0


_EVENTS = (
    ("ext4/ext4_sync_file_exit", ""),
    ("ext4/ext4_sync_file_enter", ""),
    ("raw_syscalls/sys_exit", f"ret == -{errno.EIO}"),
    ("raw_syscalls/sys_exit", f"ret == -{errno.ENOSPC}"),
)


class CallCounter:
    """Counts the `Calls` of a process and of all that it starts from now on. Raises OSError."""

    def __init__(self, pid: int) -> None:
        self._counters = [_open(event, condition, pid) for event, condition in _EVENTS]

    def read(self) -> Calls:
        """Return the counts so far."""
        return Calls(*(struct.unpack("Q", os.read(fd, 8))[0] for fd in self._counters))

    def close(self) -> None:
        """Stop counting."""
        for fd in self._counters:
            os.close(fd)


def require() -> None:
    """Mount tracefs, unless it is mounted. Raises OSError if the kernel lacks a tracepoint."""
    if not (_TRACEFS / "events").exists():
        kernel.mount("tracefs", str(_TRACEFS), "tracefs")
    if (
        platform.machine() not in _PERF_EVENT_OPEN
        or not Path("/proc/sys/kernel/perf_event_paranoid").exists()
    ):
        raise OSError(errno.ENOSYS, "no perf events")
    for event, _ in _EVENTS:
        _number(event)


def _number(event: str) -> int:
    return int((_TRACEFS / "events" / event / "id").read_text())


def _open(event: str, condition: str, pid: int) -> int:
    attributes = _ATTRIBUTES.pack(_TYPE_TRACEPOINT, _ATTRIBUTES.size, _number(event), _INHERIT)
    call = ctypes.c_long(_PERF_EVENT_OPEN[platform.machine()])
    fd: int = _libc.syscall(call, attributes, *map(ctypes.c_long, (pid, -1, -1, _FD_CLOEXEC)))
    if fd < 0:
        raise OSError(ctypes.get_errno(), f"perf_event_open: {os.strerror(ctypes.get_errno())}")
    if condition:
        fcntl.ioctl(fd, _SET_FILTER, condition.encode() + b"\0")
    return fd
