"""A program that uses ptrace(2) to freeze processes at a crash point, such as just before a flush.

    python -I -S crash_tracer.py POINT COUNT NODES CLIENTS PID...

POINT is a value of `harness.api.capabilities.Point`. NODES and CLIENTS are comma-separated IP addresses. The
tracer attaches to all threads, and prints `attached`. When POINT is reached for the COUNTth time, the tracer
prints `frozen` and keeps every thread from entering or leaving a system call. If the tracer exits, the processes
continue.

The tracer does not kill the processes, because the caller may want to simulate a power cut instead. It is a
separate program because ptrace requires all tracing to be done by one thread.
"""

import ctypes
import errno
import os
import platform
import signal
import socket
import stat
import struct
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

_SYSCALL, _SEIZE, _INTERRUPT, _LISTEN, _GET_SYSCALL_INFO = 24, 0x4206, 0x4207, 0x4208, 0x420E
_OPTIONS = 0x1 | 0x2 | 0x4 | 0x8  # PTRACE_O_TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE
_MARKED_TRAP = signal.SIGTRAP | 0x80
_EVENT_STOP = 128
_WALL = 0x4000_0000
_ENTRY, _EXIT = 1, 2
_AT_FDCWD, _AT_STATX_DONT_SYNC, _STATX_TYPE_AND_INO = -100, 0x4000, 0x101
_STATX = struct.Struct("=28xH2xQ216x")

_WRITES, _FLUSHES = "write", "flush"
_CALLS = {
    "x86_64": {_WRITES: (1, 18, 20, 44, 46, 296, 307, 328), _FLUSHES: (74, 75, 277)},
    "aarch64": {_WRITES: (64, 68, 66, 206, 211, 70, 269, 287), _FLUSHES: (82, 83, 84)},
}
"""System call numbers. The writes are write, pwrite64, writev, sendto, sendmsg, pwritev, sendmmsg and pwritev2.
The flushes are fsync, fdatasync and sync_file_range."""


class _Info(ctypes.Structure):
    """The leading fields of struct ptrace_syscall_info."""

    _fields_ = (
        ("op", ctypes.c_uint8),
        ("arch", ctypes.c_uint32),
        ("instruction_pointer", ctypes.c_uint64),
        ("stack_pointer", ctypes.c_uint64),
        ("number", ctypes.c_uint64),
        ("arguments", ctypes.c_uint64 * 6),
    )


_libc = ctypes.CDLL(None, use_errno=True)
_libc.ptrace.restype = ctypes.c_long
_libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


def _ptrace(request: int, thread: int, address: int = 0, data: int = 0) -> bool:
    """Call ptrace(2); return False if the thread is gone or not stopped."""
    if _libc.ptrace(request, thread, address, data) >= 0:
        return True
    code = ctypes.get_errno()
    if code == errno.ESRCH:
        return False
    raise OSError(code, f"ptrace: {os.strerror(code)}")


class CrashTracer:
    """Traces the processes `pids` until they reach `point` for the `count`th time."""

    def __init__(
        self, point: str, count: int, *, nodes: Collection[str], clients: Collection[str], pids: list[int]
    ) -> None:
        calls = _CALLS[platform.machine()]
        self._kind_of = {number: kind for kind, numbers in calls.items() for number in numbers}
        self._point = point
        self._remaining = count
        self._peers = {form: "send" for address in nodes for form in _proc_forms(address)}
        self._peers |= {form: "reply" for address in clients for form in _proc_forms(address)}
        self._pids = pids
        self._entered: dict[int, int] = {}

    def attach(self) -> None:
        """Attach to all threads, including those that start while the tracer is attaching."""
        seized: set[int] = set()
        while fresh := {thread for pid in self._pids for thread in _threads(pid)} - seized:
            for thread in fresh:
                if _ptrace(_SEIZE, thread, 0, _OPTIONS):
                    _ptrace(_INTERRUPT, thread)
            seized |= fresh

    def wait(self) -> bool:
        """Let the processes run up to the crash point; return False if all of them exit before it."""
        while True:
            try:
                thread, status = os.waitpid(-1, _WALL)
            except ChildProcessError:
                return False
            if not os.WIFSTOPPED(status):
                self._entered.pop(thread, None)
                continue
            number, event = os.WSTOPSIG(status), status >> 16
            if number == _MARKED_TRAP:
                if self._is_crash_point(thread):
                    return True
                _ptrace(_SYSCALL, thread)
            elif event == _EVENT_STOP and number != signal.SIGTRAP:
                _ptrace(_LISTEN, thread)  # a paused thread stays paused until SIGCONT
            else:
                _ptrace(_SYSCALL, thread, 0, 0 if event else number)

    def _is_crash_point(self, thread: int) -> bool:
        info = _Info()
        size = ctypes.sizeof(info)
        if not _ptrace(_GET_SYSCALL_INFO, thread, size, ctypes.addressof(info)):
            return False
        if info.op == _ENTRY:
            self._entered[thread] = info.number
            step = self._step(thread, info)
        else:
            began = self._kind_of.get(self._entered.pop(thread, -1))
            step = "flushed" if info.op == _EXIT and began == _FLUSHES else None
        if step is not None and self._point in (step, "any"):
            self._remaining -= 1
        return self._remaining == 0

    def _step(self, thread: int, info: _Info) -> str | None:
        kind = self._kind_of.get(info.number)
        if kind == _FLUSHES:
            return "flush"
        if kind is None:
            return None
        try:
            mode, inode = _mode_and_inode(f"/proc/{thread}/fd/{info.arguments[0]}")
            if stat.S_ISREG(mode):
                return "write"
            return self._peer(thread, inode) if stat.S_ISSOCK(mode) else None
        except OSError:
            return None  # another thread has closed the descriptor

    def _peer(self, thread: int, inode: int) -> str | None:
        """Return `send` if the socket is connected to a node, and `reply` if it is connected to a client."""
        for table in ("tcp", "tcp6"):
            with Path(f"/proc/{thread}/net/{table}").open() as lines:
                for line in lines:
                    fields = line.split()
                    if fields[9] == str(inode):
                        return self._peers.get(fields[2].partition(":")[0])
        return None


def _mode_and_inode(path: str) -> tuple[int, int]:
    """Return a file's cached mode and inode. `stat` could block on a FUSE server that this tracer has stopped."""
    buffer = ctypes.create_string_buffer(_STATX.size)
    if _libc.statx(_AT_FDCWD, path.encode(), _AT_STATX_DONT_SYNC, _STATX_TYPE_AND_INO, buffer):
        raise OSError(ctypes.get_errno(), "statx")
    mode, inode = _STATX.unpack(buffer.raw)
    return mode, inode


def _proc_forms(address: str) -> tuple[str, ...]:
    """Return an address as /proc/net/tcp and tcp6 print it, which is as 32-bit words in host byte order."""
    if ":" in address:
        return (_hex(socket.inet_pton(socket.AF_INET6, address)),)
    plain = socket.inet_pton(socket.AF_INET, address)
    return _hex(plain), _hex(b"\0" * 10 + b"\xff\xff" + plain)


def _hex(packed: bytes) -> str:
    words = (packed[at : at + 4] for at in range(0, len(packed), 4))
    return "".join(f"{int.from_bytes(word, sys.byteorder):08X}" for word in words)


def _threads(pid: int) -> list[int]:
    try:
        return [int(task.name) for task in Path(f"/proc/{pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return []


def main(point: str, count: str, nodes: str, clients: str, *pids: str) -> None:
    """Trace the processes until they reach the crash point, and keep them frozen until they are killed."""
    tracer = CrashTracer(
        point, int(count), nodes=nodes.split(","), clients=clients.split(","), pids=[int(pid) for pid in pids]
    )
    tracer.attach()
    os.write(1, b"attached\n")
    if tracer.wait():
        os.write(1, b"frozen\n")
        with suppress(ChildProcessError):
            while True:
                os.waitpid(-1, _WALL)  # a traced process cannot end until its tracer has waited for it


if __name__ == "__main__":
    main(*sys.argv[1:])
