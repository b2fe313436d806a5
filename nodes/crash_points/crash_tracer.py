"""A program that uses ptrace(2) to record a machine's file operations, and to freeze it at a crash point.

    python -m nodes.crash_points.crash_tracer DIRECTORY MOUNT_POINT NODES CLIENTS

The machine's disk is mounted on both DIRECTORY and MOUNT_POINT. NODES and CLIENTS are comma-separated IP
addresses. Each line of standard input is a JSON array with the name of a method of `CrashTracer`, its positional
arguments and its keyword arguments. The answer is a line {"result": ...}. At a trap, the program prints
{"trap": number, "frozen": point}.

The problem
-----------

A crash loses data only if it happens at the wrong moment, such as between the rename of a file and the flush of
its directory. Such a moment may last microseconds, so a kill at a random time almost never hits it. The tracer
finds these moments without help from the server, and stops the server at exactly one of them.

A *crash point* is a file operation, the pattern of the file's name, and the node's role. A *trap* is a request to
freeze the machine when it reaches a point, either before the system call (`rename`) or after it (`renamed`). The
tracer does not kill the frozen processes, because the caller may want to simulate a power cut instead.

Stopping a server at every system call makes it several times slower. A machine that is traced for a whole run
therefore has the seccomp filter `file_filter`, which stops it only at file operations. The filter cannot tell a
file from a socket, so write(2) and the calls that send data are seen only while a trap needs them.

Invariants
----------

- Only one thread traces, as ptrace requires. That is why the tracer is a separate program.
- Each stopped thread is either resumed at once or kept in `_held`. A thread is held only if the machine is frozen
  and the thread belongs to the system under test, so Acked's own commands keep running.
- The thread that reaches a trap is not resumed, so a call that is trapped before it begins has no effect. The
  other threads are interrupted before the trap is reported, but a call that they have begun may still finish.
- There is one trap at a time. Setting a trap, even an empty one, resumes all held threads.
- Operations are recorded only at the stops of the filter, so a call is never recorded twice. The record is the
  same whether or not a trap makes the threads stop at every call.
- A point counts as tested only if the thread that reached the trap is killed while it is held.

A worked example
----------------

The primary n1 replaces its file `state`. The trap is ("renamed", "state", "primary"), with a count of 1.

    0.0 ms  Thread A creates `state.new`. The filter stops it, and the tracer records the operation. The trap
            does not match, so A continues.
    0.2 ms  A writes to the file with write(2), at which the filter does not stop. A does not flush the file.
    0.3 ms  A calls rename(2), and the filter stops it. The tracer records the operation as suspicious, because
            the content is not flushed. The trap will match after the call, so the tracer adds A to `_entered`
            and lets it run only until the call returns.
    0.4 ms  The call succeeds, and A stops again. The tracer interrupts all threads, commits the journal so that
            the new name is durable, and reports the trap. It holds A, and each other thread as it stops.
    5.0 ms  The harness cuts the power. A is killed while it is held, so the point counts as tested.

When n1 restarts, `state` is empty. The rest of the run shows whether the server can recover from that.
"""

import ctypes
import errno
import fcntl
import json
import os
import signal
import stat
import struct
import sys
import time
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

from nodes.agent.linux import kernel, procfs
from nodes.agent.linux.init import is_system_process
from nodes.backends.file_patterns import matches, pattern_of
from nodes.crash_points.file_operations import FileOperations, Key, Stamp

_CONTINUE = 7
_SYSCALL = 24
_SEIZE = 0x4206
_INTERRUPT = 0x4207
_LISTEN = 0x4208
_GET_SYSCALL_INFO = 0x420E
_OPTIONS = 0x1 | 0x2 | 0x4 | 0x8  # PTRACE_O_TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE
_FILTER_OPTIONS = 0x80 | 0x10_0000  # PTRACE_O_TRACESECCOMP, EXITKILL
_MARKED_TRAP = signal.SIGTRAP | 0x80
_EVENT_SECCOMP = 7
_EVENT_STOP = 128
_WALL = 0x4000_0000
_EXIT = 2  # PTRACE_SYSCALL_INFO_EXIT
_SECCOMP = 3  # PTRACE_SYSCALL_INFO_SECCOMP
_INFO = struct.Struct("=B23xq6Q")
"""The kind of stop, the call's number or result, and its arguments, from struct ptrace_syscall_info."""
_AT_FDCWD = -100
_AT_STATX_DONT_SYNC = 0x4000
_STATX_TYPE_AND_INO = 0x101
_STATX = struct.Struct("=28xH2xQ216x")
_PATH_MAX = 4096

_AFTER = {
    "write": "written",
    "flush": "flushed",
    "send": "sent",
    "create": "created",
    "rename": "renamed",
    "delete": "deleted",
    "truncate": "truncated",
}
"""The point that follows each operation. The point that precedes an operation has the operation's name."""
_ANY = ("write", "flush", "flushed", "send", "reply")
"""The points that match a trap at `any`."""
_AFTER_CHANGES = ("created", "renamed", "deleted", "truncated")

_ARCHITECTURES = {"x86_64": (0, 0xC000_003E), "aarch64": (1, 0xC000_00B7)}
"""The position of each architecture's numbers in `_NUMBERS`, and its AUDIT_ARCH constant."""
_COLUMN, _AUDIT_ARCH = _ARCHITECTURES.get(os.uname().machine, (0, 0))
_NUMBERS = {
    # What the calls do and which arguments name the file: their numbers on x86_64 and on aarch64.
    ("output", "fd"): ((1, 20, 44, 46, 307), (64, 66, 206, 211, 269)),  # write(v), sendto, send(m)msg
    ("write", "fd"): ((18, 296, 328), (68, 70, 287)),  # pwrite64, pwritev, pwritev2
    ("flush", "fd"): ((74, 75, 277), (82, 83, 84)),  # fsync, fdatasync, sync_file_range
    ("flush", "address"): ((26,), (227,)),  # msync
    ("truncate", "fd"): ((77,), (46,)),
    ("truncate", "path"): ((76,), ()),
    ("open", "path"): ((2,), ()),
    ("open", "at"): ((257,), (56,)),
    ("creat", "path"): ((85,), ()),
    ("mkdir", "path"): ((83,), ()),
    ("mkdir", "at"): ((258,), (34,)),
    ("link", "path"): ((86,), ()),
    ("link", "at"): ((265,), (37,)),
    ("rename", "path"): ((82,), ()),
    ("rename", "at"): ((264, 316), (38, 276)),
    ("delete", "path"): ((84, 87), ()),  # rmdir, unlink
    ("delete", "at"): ((263,), (35,)),
}
_CALLS = {number: call for call, numbers in _NUMBERS.items() for number in numbers[_COLUMN]}


def file_filter() -> bytes:
    """Return a seccomp program that stops at file operations. Without a tracer, those calls would fail."""
    # A classic BPF instruction is (opcode, instructions to skip if true, instructions to skip if false, operand).
    # `load` reads from struct seccomp_data: the call's number at 0, the architecture at 4, the arguments from 16.
    load = 0x20
    if_equal = 0x15
    if_any_bit = 0x45
    return_action = 0x06
    allow = (return_action, 0, 0, 0x7FFF_0000)
    trace = (return_action, 0, 0, 0x7FF0_0000)
    program = [(load, 0, 0, 4), (if_equal, 1, 0, _AUDIT_ARCH), allow, (load, 0, 0, 0)]
    for number, (action, form) in _CALLS.items():
        if action == "open":
            load_flags = (load, 0, 0, 32 if form == "at" else 24)
            program += [
                (if_equal, 0, 4, number),
                load_flags,
                (if_any_bit, 0, 1, os.O_CREAT | os.O_TRUNC),
                trace,
                allow,
            ]
        elif action != "output":
            program += [(if_equal, 0, 1, number), trace]
    return b"".join(struct.pack("=HBBI", *instruction) for instruction in (*program, allow))


class _Syscall(NamedTuple):
    """What a system call is about to do. `FileOperations.add` describes the fields."""

    operation: str
    name: str = ""
    source: str = ""
    flags: str = ""
    gap: str = ""


_Moment = tuple[str, str, str, str]
"""The fields of a `harness.api.capabilities.Moment`."""


class _Hit(NamedTuple):
    """The thread that has reached the trap, the point before or after its call, and the call's crash point."""

    thread: int
    point: str
    key: Key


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
    """Traces the processes of one machine. It ignores Acked's own commands, and files on other disks."""

    def __init__(self, directory: str, mount_point: str, nodes: str, clients: str) -> None:
        self._disks = (f"{directory}/", f"{mount_point}/")
        self._peers = dict.fromkeys(nodes.split(","), "send")
        self._peers |= dict.fromkeys(clients.split(","), "reply")
        self._operations = FileOperations(self._stamp)
        self._tested: dict[Key, list[str]] = {}
        """For each crash point, the points before or after the call at which the machine has crashed."""
        self._threads: set[int] = set()
        self._init = 0
        self._role = ""
        self._held: dict[int, int] = {}
        """The wait status of each frozen thread."""
        self.set_trap(0, [], count=0)

    def attach(self, init: int, pids: list[int]) -> None:
        """Trace `pids` and their future children. If that includes `init`, the machine will get `file_filter`.

        The kernel then kills the machine if the tracer exits, so that the server never sees a call fail.
        """
        self._init = init
        self._frozen = False
        self._operations.forget_files()
        options = _OPTIONS | _FILTER_OPTIONS if init in pids else _OPTIONS
        seen = set[int]()
        refused = set[int]()
        while new_threads := {thread for pid in pids for thread in procfs.threads(pid)} - seen:
            for thread in new_threads:
                try:
                    _ptrace(_SEIZE, thread, 0, options)
                except PermissionError:  # the thread may have exited, or be traced because its parent is
                    refused.add(thread)
                    if refused == seen | new_threads:
                        raise
            seen |= new_threads
        self._threads |= seen

    def set_role(self, role: str) -> None:
        """Attribute the following operations to `role`."""
        self._role = role

    def set_trap(
        self,
        number: int,
        points: list[_Moment],
        *,
        count: int,
        after: _Moment | None = None,
        every_call: bool = False,
        seeks_damage: bool = False,
    ) -> None:
        """Freeze the system when it reaches any of `points` for the `count`th time. This ends an earlier freeze.

        The file and the role of a point are shell patterns. With `after`, only the first point that follows each
        occurrence of `after` counts. Without `every_call`, only the calls of `file_filter` are seen.

        One point can stand for a safe and an unsafe procedure, such as receiving a snapshot and taking one. With
        `seeks_damage`, the safe renames at such a point do not count.
        """
        self._trap = number
        self._points = points
        self._remaining = count
        self._after = after
        self._enabled = not after
        """Whether the next matching point counts. It does not while the trap is waiting for `after`."""
        self._every_call = every_call
        self._seeks_damage = seeks_damage
        names = {point[0] for point in (*points, after) if point}
        needs_sockets = names & {"send", "sent", "reply", "any"}
        self._sockets: dict[int, str | None] | None = {} if needs_sockets else None
        """The results of `_peer`, by the socket's inode. None if the trap does not concern sockets."""
        self._entered: dict[int, _Syscall | None] = {}
        """The threads that will stop again when their current call returns."""
        self._frozen = False
        self._hit: _Hit | None = None
        while self._held:
            self._resume(*self._held.popitem())
        if self._every_call:
            self._interrupt()

    def freeze(self) -> None:
        """Stop every thread of the system before it executes another instruction."""
        self._frozen = True
        self._interrupt()

    def crash_points(self) -> list[dict[str, object]]:
        """Return the fields of a `harness.api.capabilities.CrashPoint` for each point that has been reached."""
        return [
            dict(zip(("at", "file", "role"), key, strict=True))
            | {"count": count, "suspicion": self._operations.suspicions.get(key, "")}
            | {"tested": self._tested.get(key, []), "gaps": self._operations.gap_counts.get(key, {})}
            for key, count in self._operations.counts.items()
        ]

    def on_status(self, thread: int, status: int) -> None:
        """Handle a result of waitpid(2)."""
        if not os.WIFSTOPPED(status):
            self._threads.discard(thread)
            self._entered.pop(thread, None)
            was_held = self._held.pop(thread, None)
            if was_held and self._hit and thread == self._hit.thread:
                self._tested.setdefault(self._hit.key, []).append(self._hit.point)
            return
        self._threads.add(thread)
        in_call = os.WSTOPSIG(status) == _MARKED_TRAP or status >> 16 == _EVENT_SECCOMP
        if in_call and not self._frozen:
            self._on_call(thread)
        if self._frozen and is_system_process(thread, self._init):
            self._held[thread] = status
        else:
            self._resume(thread, status)

    def _interrupt(self) -> None:
        for thread in self._threads:
            if is_system_process(thread, self._init):
                _ptrace(_INTERRUPT, thread)

    def _resume(self, thread: int, status: int) -> None:
        stop_signal = os.WSTOPSIG(status)
        event = status >> 16
        if event == _EVENT_STOP and stop_signal != signal.SIGTRAP:
            _ptrace(_LISTEN, thread)  # a paused thread stays paused until SIGCONT
        else:
            request = _SYSCALL if self._every_call or thread in self._entered else _CONTINUE
            caused_by_tracing = event or stop_signal == _MARKED_TRAP
            _ptrace(request, thread, 0, 0 if caused_by_tracing else stop_signal)

    def _on_call(self, thread: int) -> None:
        """Handle a thread that has stopped at the beginning or at the end of a system call."""
        info = ctypes.create_string_buffer(_INFO.size)
        if not _ptrace(_GET_SYSCALL_INFO, thread, _INFO.size, ctypes.addressof(info)):
            return
        stop, number, *arguments = _INFO.unpack(info.raw)
        if stop == _EXIT:
            syscall = self._entered.pop(thread, None)
            failed = number < 0  # at the end of a call, this is its result
            if syscall and syscall.operation in _AFTER and (not failed or syscall.operation == "flush"):
                self._reach(thread, _AFTER[syscall.operation], syscall)
            return
        syscall = None
        if number in _CALLS and is_system_process(thread, self._init):
            with suppress(OSError):  # the call will fail, or its file is on another file system
                syscall = self._syscall(thread, *_CALLS[number], arguments)
        if syscall and stop == _SECCOMP:
            key = (syscall.operation, pattern_of(syscall.name), self._role)
            gap = self._operations.add(
                key, syscall.name, time.monotonic(), source=syscall.source, flags=syscall.flags
            )
            syscall = syscall._replace(gap=gap)
        if syscall and self._points and thread not in self._entered:  # a call can stop twice before it begins
            self._reach(thread, syscall.operation, syscall)
            if self._every_call or self._matches(
                _AFTER[syscall.operation], syscall, *self._points, self._after
            ):
                self._entered[thread] = syscall

    def _reach(self, thread: int, point: str, syscall: _Syscall) -> None:
        """Count a point that a thread has reached, and freeze the machine if that completes the trap's count."""
        is_wanted = self._enabled and self._matches(point, syscall, *self._points)
        if is_wanted and not self._is_skipped(point, syscall):
            self._remaining -= 1
            self._enabled = not self._after
            if not self._remaining:
                file = pattern_of(syscall.name)
                self._hit = _Hit(thread, point, (syscall.operation, file, self._role))
                self.freeze()
                is_in_gap = self._matches(point, syscall, *(moment for moment in self._points if moment[3]))
                if point in _AFTER_CHANGES or is_in_gap:
                    self._commit_journal()
                _print(trap=self._trap, frozen=(point, file, self._role, syscall.gap if is_in_gap else ""))
        elif self._matches(point, syscall, self._after):
            self._enabled = True

    def _is_skipped(self, point: str, syscall: _Syscall) -> bool:
        if not self._seeks_damage or point != "renamed":
            return False
        key = (syscall.operation, pattern_of(syscall.name), self._role)
        return self._operations.is_safe_exception(key, syscall.name)

    @property
    def _disk(self) -> Path:
        return Path(f"/proc/{self._init}/root{self._disks[0]}")

    def _stamp(self, name: str) -> Stamp | None:
        with suppress(OSError):
            if status := kernel.status_below(self._disk, name):
                return status.st_size, status.st_mtime_ns
        return None

    def _commit_journal(self) -> None:
        """Make all changes of names and sizes durable, but not the data, as ext4 may do at any time.

        Otherwise a power cut just after an operation would leave the same disk as a power cut just before it.
        """
        # Errors are ignored, because another fault may have broken the disk.
        with suppress(OSError):
            kernel.commit_journal(self._disk)

    def _matches(self, point: str, syscall: _Syscall, *wanted: _Moment | None) -> bool:
        return any(
            (point == at or (at == "any" and point in _ANY))
            and (not syscall.name or matches(syscall.name, file))
            and fnmatchcase(self._role, role)
            and gap in ("", syscall.gap)
            for at, file, role, gap in filter(None, wanted)
        )

    def _syscall(self, thread: int, action: str, form: str, arguments: list[int]) -> _Syscall | None:
        """Describe a system call, or return None if it is not a crash point. Raises OSError."""
        if form == "address":
            return _Syscall(action, self._relative(_mapped_file(thread, arguments[0])))
        if form == "fd":
            return self._descriptor_syscall(thread, action, ctypes.c_int(arguments[0]).value)
        if form == "path":  # insert the directories that the corresponding *at call would take
            arguments = [_AT_FDCWD, *arguments]
            if action in ("rename", "link"):
                arguments.insert(2, _AT_FDCWD)
        return self._path_syscall(thread, action, arguments)

    def _descriptor_syscall(self, thread: int, action: str, fd: int) -> _Syscall | None:
        link = f"/proc/{thread}/fd/{fd}"
        mode, inode = _mode_and_inode(link)
        if stat.S_ISSOCK(mode):
            operation = self._peer(thread, inode)
            return _Syscall(operation) if operation else None
        name = self._relative(os.readlink(link).removesuffix(" (deleted)"))  # noqa: PTH115 - this is faster
        if stat.S_ISDIR(mode):
            name += "/"
        return _Syscall("write" if action == "output" else action, name)

    def _path_syscall(self, thread: int, action: str, arguments: list[int]) -> _Syscall | None:
        """Describe a call whose arguments begin with one or two pairs of a directory and a path."""
        first_path = arguments[:2]
        second_path = arguments[2:4]
        name = self._relative(_path(thread, *(second_path if action == "link" else first_path)))
        status = kernel.status_below(self._disk, name)
        exists = status is not None
        slash = "/" if (status and stat.S_ISDIR(status.st_mode)) or action == "mkdir" else ""
        if action == "rename" and exists:
            new_name = self._relative(_path(thread, *second_path))
            return _Syscall(action, new_name + slash, source=name + slash)
        if action in ("rename", "delete", "truncate"):
            return _Syscall(action, name + slash) if exists else None
        # The other calls are treated as open(2). A new directory or link has no content that needs a flush.
        flags = {"open": arguments[2], "creat": os.O_CREAT | os.O_TRUNC}.get(action, os.O_CREAT | os.O_DSYNC)
        if exists:
            return _Syscall("truncate", name, flags="empty") if flags & os.O_TRUNC else None
        if flags & os.O_CREAT:
            return _Syscall("create", name + slash, flags="sync" if flags & os.O_DSYNC else "")
        return None

    def _relative(self, path: str) -> str:
        """Return a path relative to the disk. Raises FileNotFoundError if it is elsewhere."""
        for disk in self._disks:
            if f"{path}/".startswith(disk):
                return path[len(disk) :].encode(errors="replace").decode() or "."
        raise FileNotFoundError(path)

    def _peer(self, thread: int, inode: int) -> str | None:
        """Return `send` if the socket is connected to a node, and `reply` if it is connected to a client."""
        if self._sockets is None:
            return None
        if inode not in self._sockets:
            self._sockets |= {
                sock.inode: self._peers.get(sock.remote[0]) for sock in procfs.tcp_sockets(thread)
            }
        return self._sockets.setdefault(inode, None)


def _path(thread: int, directory_fd: int, address: int) -> str:
    """Return the absolute form of the path that a thread passes to a system call."""
    with kernel.opened(Path(f"/proc/{thread}/mem")) as memory:
        path = os.fsdecode(os.pread(memory, _PATH_MAX, address % 2**56).partition(b"\0")[0])
    if not path.startswith("/"):
        fd = ctypes.c_int(directory_fd).value
        directory = Path(f"/proc/{thread}", "cwd" if fd == _AT_FDCWD else f"fd/{fd}").readlink()
        path = f"{directory}/{path}"
    return os.path.normpath(path)


def _mapped_file(thread: int, address: int) -> str:
    """Return the name of the file that is mapped at an address."""
    for line in os.fsdecode(Path(f"/proc/{thread}/maps").read_bytes()).splitlines():
        mapping_end = int(line.split()[0].partition("-")[2], 16)
        if address < mapping_end:
            return line.split(maxsplit=5)[-1]
    return ""


def _mode_and_inode(path: str) -> tuple[int, int]:
    """Return a file's cached mode and inode. `stat` could block on a FUSE server that this tracer has stopped."""
    buffer = ctypes.create_string_buffer(_STATX.size)
    if _libc.statx(_AT_FDCWD, path.encode(), _AT_STATX_DONT_SYNC, _STATX_TYPE_AND_INO, buffer):
        raise OSError(ctypes.get_errno(), "statx")
    mode, inode = _STATX.unpack(buffer.raw)
    return mode, inode


def _print(**message: object) -> None:
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


def _collect_statuses() -> list[tuple[int, int]]:
    """Return the id and the wait status of each thread that has stopped or exited. This does not block."""
    statuses = []
    with suppress(ChildProcessError):
        while True:
            thread, status = os.waitpid(-1, _WALL | os.WNOHANG)
            if not thread:
                break
            statuses.append((thread, status))
    return statuses


def main(*arguments: str) -> None:
    """Trace, and answer requests, until standard input ends."""
    tracer = CrashTracer(*arguments)
    pending = b""
    # Input raises SIGUSR1, so that one call can wait for both requests and traced threads.
    awaited = (signal.SIGUSR1, signal.SIGCHLD)
    signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(0, fcntl.F_SETSIG, signal.SIGUSR1)
    fcntl.fcntl(0, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
    signal.raise_signal(signal.SIGUSR1)
    while True:
        if signal.sigwait(awaited) == signal.SIGUSR1:
            with suppress(BlockingIOError):
                while chunk := os.read(0, 1 << 16):
                    *requests, pending = (pending + chunk).split(b"\n")
                    for method, values, options in map(json.loads, requests):
                        _print(result=getattr(tracer, method)(*values, **options))
                return
        # Collect all stops before resuming any thread, so that a busy thread cannot starve the others.
        for thread, status in _collect_statuses():
            tracer.on_status(thread, status)


if __name__ == "__main__":
    main(*sys.argv[1:])
