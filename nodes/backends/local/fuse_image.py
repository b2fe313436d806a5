"""Injects disk faults into an ext4 image: slow, stalled, failing and lying flushes.

A lying flush succeeds but makes nothing durable. Every write goes to the image immediately, but the old content of
its blocks is kept until a flush makes the write durable. The old content is restored if the power is cut while
flushes are slow, stalled or lying, or while a volatile write cache is emulated.

To show that a fault took effect, `CallCounter` counts the flushes and failed system calls of the processes on one
machine. It uses kernel tracepoints (perf_event_open(2)), so it does not interfere with other runs on the host.
"""

import ctypes
import errno
import fcntl
import itertools
import os
import platform
import struct
import threading
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple, NoReturn

from nodes.agent.linux import kernel, procfs
from nodes.agent.linux.extents import BLOCK

_ERROR, _FULL, _LYING, _SLOW, _VOLATILE = "flush error", "full", "lying flush", "slow", "write cache"
"""The values of `harness.api.capabilities.DiskFault`, repeated here because importing that module is slow."""
STALLED = "stalled"

_FULL_BLOCKS_ONLY_S = 1.0
"""For this long after a flush error is injected, only writes that fill a block to its end are made to fail.
Failing a partly filled block would lose no data, because a database writes that block again on its next append."""
_DIRECT_S = 1.2
"""How long a flush error waits for a buffered write to fail before it also targets O_DIRECT flushes."""
_ANY_DIRECT_S = 1.7
"""For this long after a flush error is injected, an O_DIRECT flush fails only if it includes a full block and no
commit of ext4's journal. A failed commit would make the file system read-only."""
_TAIL_BYTES = 16


class FaultyImage:
    """A disk image with its active faults and their counts. Hold `lock` during each call. Offsets are in bytes."""

    def __init__(self) -> None:
        self.lock = threading.Condition()
        self.size = 0
        self._image = -1
        self._journal = range(0)
        self._active: dict[str, tuple[str, int]] = {}
        self._replaced: dict[int, bytes] = {}
        self._off = False
        self._counter: CallCounter | None = None
        self._calls = Calls()
        self._effect_counts = Counter[str]()
        self._armed_at: float | None = None
        self._failing = self._flush_failed = False
        self._refused: set[int] = set()
        self._refusals = 0
        self._repair: tuple[int, bytes, int] | None = None
        """The offset, leading bytes and flush number of a repeated write that must fail. See `_must_fail`."""
        self._init = 0
        self._extents: list[tuple[int, int, int]] = []

    # Called by the harness

    def load(self, path: str, journal_start: int, journal_length: int) -> None:
        if self._image >= 0:
            os.close(self._image)
        self._image = os.open(path, os.O_RDWR)
        self.size = os.fstat(self._image).st_size
        self._journal = range(journal_start, journal_start + journal_length, BLOCK)

    def watch(self, init: int, *threads: int) -> None:
        """Start counting the system calls of a machine, given its first process and all other existing threads."""
        # Open the new counter first, because the kernel is slow to close the only counter of a tracepoint.
        old, self._counter, self._calls = self._counter, CallCounter((init, *threads)), Calls()
        if old is not None:
            old.close()
        self._init = init

    def locate(self, extents: list[tuple[int, int, int]]) -> None:
        """Record the inode, offset and length of each file extent. Call this before injecting a flush error."""
        self._extents = extents

    def begin(self, key: str, fault: str, amount: int) -> None:
        """Start a fault, unless the power is being cut."""
        if self._off:
            return
        self._count()
        if fault in (_SLOW, _LYING):
            self._effect_counts[fault] += self._calls.begun - self._calls.ended
        if fault == _ERROR:
            self._armed_at, self._flush_failed = time.monotonic(), False
        self._active[key] = fault, amount

    def end(self, key: str) -> str | None:
        """End the fault with this key, and return the fault's name."""
        self._count()
        fault, _ = self._active.pop(key, (None, 0))
        if not self.amounts(_ERROR):
            self._armed_at = self._repair = None
        if fault == _LYING and not self.amounts(_LYING):
            self._replaced.clear()
        self.lock.notify_all()
        return fault

    def amounts(self, fault: str) -> list[int]:
        """Return the `amount` of each active injection of a fault."""
        return [amount for each, amount in self._active.values() if each == fault]

    def effect_counts(self) -> dict[str, int]:
        """Return how many of the machine's system calls each fault has affected."""
        self._count()
        return self._effect_counts

    def refusals(self) -> int:
        """Return how many writes and flushes have failed."""
        return self._refusals

    def lose_power(self) -> bool:
        """End all faults, and return whether flushes were slow, stalled or lying. Later writes are not durable."""
        self._count()
        stalled = bool(self.amounts(_SLOW) or self.amounts(STALLED) or self.amounts(_LYING))
        if not stalled and not self._off and not self.amounts(_VOLATILE):
            self._replaced.clear()
        self._active.clear()
        self._off, self._armed_at, self._repair, self._failing = True, None, None, False
        self.lock.notify_all()
        return stalled

    def settle(self) -> list[int]:
        """Undo the writes that were not durable, and return the offsets of the blocks whose last write failed.

        The file system must be unmounted.
        """
        self.lose_power()
        for offset, block in self._replaced.items():
            os.pwrite(self._image, block, offset)
        refused = list(self._refused)
        self._replaced, self._refused, self._off = {}, set(), False
        return refused

    # Called for the loop device

    def read(self, size: int, offset: int) -> bytes:
        return os.pread(self._image, size, offset)

    def write(self, data: bytes, offset: int) -> int:
        blocks = range(offset - offset % BLOCK, offset + len(data), BLOCK)
        if self._must_fail(data[:BLOCK], offset):
            self._refuse(blocks)
        self._refused.difference_update(blocks)
        self._replaced |= {at: self.read(BLOCK, at) for at in blocks if at not in self._replaced}
        return os.pwrite(self._image, data, offset)

    def flush(self) -> None:
        """Mark all writes as durable, or raise OSError. No real fsync is needed, because the host stays up."""
        # ext4 flushes again after writing a journal commit block. Do not apply the delay to that second flush.
        if len(self._replaced) > 1 or any(at not in self._journal for at in self._replaced):
            begun = time.monotonic()
            while (left_s := begun + sum(self.amounts(_SLOW)) / 1e9 - time.monotonic()) > 0:
                self.lock.wait(left_s)
        self.lock.wait_for(lambda: not self.amounts(STALLED))
        if (lost := self._lost_by_flush()) is not None:
            for offset in lost:
                os.pwrite(self._image, self._replaced.pop(offset), offset)
            self._flush_failed = True
            self._refuse(lost)
        if not self._off and not self.amounts(_LYING):
            self._replaced.clear()

    def _count(self) -> None:
        """Attribute new system calls to the active faults. A flush error ends once a process has received EIO."""
        before, now = self._calls, self._counter.read() if self._counter else Calls()
        self._calls = now
        for fault in {fault for fault, _ in self._active.values()} - {_ERROR}:
            self._effect_counts[fault] += (
                now.no_space - before.no_space if fault == _FULL else now.begun - before.begun
            )
        if self._failing and now.io_errors > before.io_errors:
            self._effect_counts[_ERROR] += 1
            self._armed_at, self._failing = None, False

    def _refuse(self, blocks: Iterable[int]) -> NoReturn:
        self._failing = True
        self._refused.update(blocks)
        self._refusals += 1
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    def _lost_by_flush(self) -> list[int] | None:
        """Return the blocks that this flush must discard to simulate a flush error, or None if it succeeds.

        Only blocks of the O_DIRECT file that is being flushed are discarded, because the kernel reports the error
        only for that file.
        """
        if self._armed_at is not None:
            self._count()
        if self._armed_at is None or not (flushing := self._calls.begun - self._calls.ended):
            return None
        if self._flush_failed:
            # No process saw the previous failure, perhaps because ext4 itself issued that flush. Fail again.
            return []
        waited_s = time.monotonic() - self._armed_at
        if waited_s < _DIRECT_S or flushing > 1 or (inode := procfs.direct_flush(self._init)) is None:
            return None
        places = [range(start, start + length) for each, start, length in self._extents if each == inode]
        lost = [at for at in self._replaced if any(at in place for place in places)]
        fills = any(self._changes_tail(self._replaced[at], at) for at in lost)
        commits = any(at in self._journal for at in self._replaced)
        return lost if (fills and not commits) or waited_s > _ANY_DIRECT_S else None

    def _changes_tail(self, block: bytes, offset: int) -> bool:
        return block[-_TAIL_BYTES:] != self.read(len(block), offset)[-_TAIL_BYTES:]

    def _must_fail(self, block: bytes, offset: int) -> bool:
        """Return whether a write that begins with `block` must fail because of a flush error.

        Writes fail only while a process is flushing, because otherwise no process would get the error. If a
        process appends to a block while the write of that block fails, the next flush writes the block again. This
        second write must fail too, or it would restore the lost data.
        """
        if self._armed_at is not None or self._repair:
            self._count()
        if self._calls.begun == self._calls.ended:
            return False
        if self._armed_at is None:
            return self._repair == (offset, block[:-_TAIL_BYTES], self._calls.begun)
        fills = self._changes_tail(block, offset)
        chosen = fills or self._failing or time.monotonic() > self._armed_at + _FULL_BLOCKS_ONLY_S
        fails = chosen and self._is_data(block, offset)
        if fails and fills:
            self._repair = offset, block[:-_TAIL_BYTES], self._calls.begun + 1
        return fails

    def _is_data(self, block: bytes, offset: int) -> bool:
        """Return whether a block holds file data, as opposed to zeros or ext4 metadata."""
        if offset < BLOCK or offset in self._journal or not any(block):
            return False
        return all(self.read(BLOCK, at) != block for at in self._journal)


_TRACEFS = Path("/sys/kernel/tracing")
_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_ATTRIBUTES = struct.Struct("=IIQ24xQ16x")  # type, size, config and flags of struct perf_event_attr
_TYPE_TRACEPOINT, _INHERIT, _FD_CLOEXEC, _SET_FILTER = 2, 0x2, 0x8, 0x4008_2406

_libc = ctypes.CDLL(None, use_errno=True)


class Calls(NamedTuple):
    """How many ext4 flushes have ended and begun, and how many system calls failed with EIO and with ENOSPC."""

    ended: int = 0
    begun: int = 0
    io_errors: int = 0
    no_space: int = 0


_EVENTS = (
    ("ext4/ext4_sync_file_exit", ""),
    ("ext4/ext4_sync_file_enter", ""),
    ("raw_syscalls/sys_exit", f"ret == -{errno.EIO}"),
    ("raw_syscalls/sys_exit", f"ret == -{errno.ENOSPC}"),
)


class CallCounter:
    """Counts the `Calls` of some threads and of all descendants that they start from now on. Raises OSError."""

    def __init__(self, threads: tuple[int, ...]) -> None:
        self._counters = [[_open(*event, thread) for thread in threads] for event in _EVENTS]

    def read(self) -> Calls:
        return Calls(*(sum(struct.unpack("Q", os.read(fd, 8))[0] for fd in fds) for fds in self._counters))

    def close(self) -> None:
        for fd in itertools.chain(*self._counters):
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
