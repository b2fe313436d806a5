"""Finds processes and their threads in /proc, to stop them and to verify that a kill or a pause took effect."""

import hashlib
import os
import re
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from nodes.agent.linux import kernel

_GONE = frozenset("ZXx")
"""States of threads that will never run again (zombie, dead)."""
_STOPPED = frozenset("Tt")
_IN_FUSE = "F"
"""Acked's own state code for a thread that has received a signal but is still waiting for a FUSE server."""
_FLUSH_CALLS = {"x86_64": ("74", "75"), "aarch64": ("82", "83")}
"""The system call numbers of fsync and fdatasync."""


def live_processes(pid_namespace: int, *, init: int) -> dict[int, frozenset[str]]:
    """Return the thread states (see proc(5)) of each live process in a PID namespace or below it.

    The keys are pids in the caller's namespace. The process `init` is left out. Processes that start or exit
    during the scan may be missed.
    """
    by_pid = {}
    for name in (entry.name for entry in os.scandir("/proc")):
        if name.isdecimal() and int(name) != init and _belongs(name, pid_namespace):
            states = thread_states(int(name))
            if states:
                by_pid[int(name)] = states
    return by_pid


def all_stopped(states: dict[int, frozenset[str]]) -> bool:
    """Return whether every thread of these processes is stopped, or blocked by a paused FUSE server.

    If a thread is blocked in FUSE, threads in state D (uninterruptible sleep) also count as stopped, because they
    may be waiting for that thread's locks. A pending SIGSTOP stops them as soon as they are unblocked.
    """
    blocked = (
        {_IN_FUSE, "D"} if any(_IN_FUSE in process_states for process_states in states.values()) else set()
    )
    return all(process_states <= _STOPPED | blocked for process_states in states.values())


def stop_threads(pids: Iterable[int]) -> None:
    """Ensure that no thread of these processes returns from a system call. This does not wait for them to stop.

    A SIGSTOP for a whole process goes to one thread, and the others keep running until that thread is scheduled.
    """
    for pid in pids:
        signaled: set[int] = set()
        while remaining := set(threads(pid)) - signaled:
            for thread in remaining:
                with suppress(ProcessLookupError):
                    kernel.stop_thread(pid, thread)
            signaled |= remaining


def identity(pid: int) -> tuple[tuple[int, ...], str]:
    """Return a process's pid in each of its PID namespaces (outermost first), and its command line.

    Both are empty if the process has exited.
    """
    try:
        status = Path(f"/proc/{pid}/status").read_text(errors="replace")
        command = Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return (), ""
    ids = status.partition("\nNSpid:")[2].partition("\n")[0]
    return tuple(map(int, ids.split())), command.replace("\0", " ")


def direct_flush(init: int) -> int | None:
    """Return the inode of an O_DIRECT file that is being flushed in the PID namespace of `init`, or None."""
    with suppress(OSError):  # a process has ended
        for thread in Path(f"/proc/{init}/root/proc").glob("[0-9]*/task/*"):
            with suppress(OSError, ValueError):  # the thread is not in a system call on a file descriptor
                call, first, *_ = (thread / "syscall").read_text().split()
                fd = int(first, 16)
                flags = int((thread / f"fdinfo/{fd}").read_text().split()[3], 8)
                if flags & os.O_DIRECT and (flags & os.O_DSYNC or call in _FLUSH_CALLS[os.uname().machine]):
                    return (thread / f"fd/{fd}").stat().st_ino
    return None


def disk_activity(pids: Iterable[int]) -> str:
    """Return a digest of the storage counters of these processes, and of the state of their open files.

    The file offsets reveal reads from the page cache, which the counters omit.
    """
    facts: list[object] = []
    for pid in pids:
        with suppress(OSError):  # the process has ended, or the kernel keeps no counters
            counters = Path(f"/proc/{pid}/io").read_text()
            facts += re.findall(r"^(?:read|write)_bytes: ([1-9]\d*)", counters, re.MULTILINE)
        with suppress(OSError):
            facts += filter(None, map(_describe_open_file, sorted(Path(f"/proc/{pid}/fd").iterdir())))
    return hashlib.sha256(repr(facts).encode()).hexdigest()


def _describe_open_file(link: Path) -> tuple[object, ...]:
    with suppress(OSError):  # the file has been closed
        status = link.stat()
        if stat.S_ISREG(status.st_mode):
            offset = (link.parents[1] / "fdinfo" / link.name).read_text().partition("\n")[0]
            return status.st_ino, status.st_size, status.st_mtime_ns, offset
    return ()


def _belongs(pid: str, namespace: int) -> bool:
    try:
        fd = os.open(f"/proc/{pid}/ns/pid", os.O_RDONLY)
    except OSError:
        return False  # the process has exited, or belongs to another user
    while True:
        try:
            if os.fstat(fd).st_ino == namespace:
                return True
            parent = kernel.parent_namespace(fd)
        except PermissionError:
            return False
        finally:
            os.close(fd)
        fd = parent


def threads(pid: int) -> list[int]:
    """Return the thread ids of a process, or none if it has exited."""
    try:
        return [int(task.name) for task in Path(f"/proc/{pid}/task").iterdir()]
    except (FileNotFoundError, ProcessLookupError):
        return []


def thread_states(pid: int) -> frozenset[str]:
    """Return the states of the live threads of a process."""
    states = set()
    try:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            # The thread's name is in parentheses and may contain any character. The state follows the name.
            line = (thread / "stat").read_text(errors="replace")
            state = line[line.rindex(")") + 2]
            states.add(_IN_FUSE if state == "D" and _waits_for_fuse(thread) else state)
    except (FileNotFoundError, ProcessLookupError):
        pass  # a thread or the process ended meanwhile
    return frozenset(states) - _GONE


def _waits_for_fuse(thread: Path) -> bool:
    try:
        return (thread / "wchan").read_text() == "request_wait_answer"
    except OSError:
        return False
