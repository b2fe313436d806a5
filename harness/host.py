"""Measures the load of the host, and adjusts the resource limits and the environment of this process.

The memory limit is RLIMIT_DATA, which the kernel enforces even for native code such as numpy. An allocation beyond
it raises MemoryError, which lets the analysis of a large history give up instead of exhausting the host's memory.
"""

import contextlib
import functools
import gc
import importlib.util
import math
import os
import resource
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from harness import interpreter
from harness.errors import MissingError

OPEN_FILES = 1 << 14
"""Acked raises its open-file limit to this value. Some servers start slowly under a much higher limit."""

_FILES_BESIDE_CLIENTS = 128
_HIDDEN = [Path("/", directory) for directory in ("run", "dev/shm", "proc")]


def adapt() -> None:
    """Raise the open-file limit, and make the umask allow the owner full access to new files.

    Also unset TMPDIR if it is below a directory such as /run, which nodes on the local backend cannot see.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, OPEN_FILES)), hard))
    umask = os.umask(0o077)  # the umask can be read only by setting it
    os.umask(umask & 0o077)
    for name in ("TMPDIR", "TEMP", "TMP"):
        if os.environ.get(name, "").startswith("/") and find_hiding_directory(os.environ[name]):
            del os.environ[name]


def require_open_files(clients: int) -> None:
    """Raise MissingError if the open-file limit is too low for this many clients and the run's own files."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = clients + _FILES_BESIDE_CLIENTS
    if limit < needed:
        raise MissingError(
            f"the limit of open files is {limit}, and {clients} clients need {needed}: raise it (ulimit -n)"
        )


def find_hiding_directory(path: Path | str) -> Path | None:
    """Return the ancestor of `path` that local nodes replace with a private mount, such as /run, or None."""
    spellings = (Path(os.path.normpath(Path(path).absolute())), Path(os.path.realpath(path)))
    return next((hidden for hidden in _HIDDEN for form in spellings if form.is_relative_to(hidden)), None)


def find_clash() -> str | None:
    """Return an error message if another module shadows one of Acked's packages. Otherwise, return None."""
    home = os.path.realpath(f"{__file__}/../..")
    for name in ("nodes", "checkers", "faults"):
        spec = importlib.util.find_spec(name)
        if spec and spec.origin and os.path.realpath(f"{spec.origin}/../..") != home:
            fix = "rename it, or remove its directory from Python's import path"
            return f"{spec.origin.removesuffix('/__init__.py')!r} shadows Acked's package {name}: {fix}"
    return None


def find_ignored_code() -> str | None:
    """Return a warning if child processes ignore PYTHONPATH or import another copy of Acked. Otherwise, None."""
    argv = interpreter.command("-c", "import nodes; print(nodes.__path__[0], end='')")
    imported = os.fsdecode(subprocess.run(argv, capture_output=True, check=False).stdout)
    tested = os.path.realpath(f"{imported}/..")
    running = os.path.realpath(f"{__file__}/../..")
    if "-E" in argv and os.environ.get("PYTHONPATH"):
        cause = "The runs ignore PYTHONPATH, because Acked was started as root."
    elif tested != running:
        cause = f"The runs ignore the code in {running!r}, because it is not installed."
    else:
        return None
    if not imported:
        return f"{cause} Install Acked with pip, or they will fail."
    return (
        f"{cause} They use the code in {tested!r}. To test other code, install it, or select a modified "
        "reference store with `--set settings.code=DIRECTORY`."
    )


MB = 1_000_000


@contextlib.contextmanager
def limit(limit_mb: int) -> Iterator[None]:
    """Limit the memory of this process during the block. Children started in the block inherit the limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    limits = [limit_mb * MB, *(limit for limit in (soft, hard) if limit != resource.RLIM_INFINITY)]
    resource.setrlimit(resource.RLIMIT_DATA, (min(limits), hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))


def used_mb() -> int:
    """Return the memory of this process that counts towards the limit."""
    return _kilobytes(Path("/proc/self/status"), "VmData:") * 1024 // MB


def available_mb() -> int:
    """Return how large this process can grow before the host runs out of memory."""
    return _kilobytes(Path("/proc/meminfo"), "MemAvailable:") * 1024 // MB + used_mb()


class Load(NamedTuple):
    """The resources that this process can use, at the monotonic time `at_s`."""

    at_s: float
    cpus: int
    idle_s: float
    """The total idle time of the CPUs. It is 0 under a CPU quota, because idle CPUs may then be unusable."""
    available_mb: float
    """The memory that is still free, both on the host and below the limits of the control groups."""
    used_mb: float
    """The memory in use in this process's control group, or on the whole host if the group does not report it."""


def measure_load(root: Path = Path("/")) -> Load:
    """Read the load from the directories proc and sys in `root`."""
    usable = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = map(str.split, (root / "proc/stat").read_text().splitlines())
    idle_ticks = sum(int(row[4]) + int(row[5]) for row in rows if row[0] in usable)  # idle and iowait
    quota = _cpu_quota(root)
    available_bytes, used_bytes = _memory_bytes(root)
    return Load(
        at_s=time.monotonic(),
        cpus=math.ceil(min(quota, len(usable))),
        idle_s=idle_ticks / os.sysconf("SC_CLK_TCK") if quota >= len(usable) else 0.0,
        available_mb=available_bytes / MB,
        used_mb=used_bytes / MB,
    )


@functools.cache
def _control_groups(root: Path) -> tuple[Path, ...]:
    """Return the directories of this process's groups in both versions of cgroups, each before its ancestors."""
    directories = []
    for line in _read_words(root / "proc/self/cgroup"):
        controllers, _, group = line.partition(":")[2].partition(":/")
        for ancestor in (Path(group), *Path(group).parents):
            directories.append(root / "sys/fs/cgroup" / controllers / ancestor)
    return tuple(directories)


@functools.cache
def _cpu_quota(root: Path) -> float:
    """Return the lowest CPU quota of the control groups, in CPUs."""
    quota = math.inf
    for group in _control_groups(root):
        match _read_words(*(group / f"cpu.{name}" for name in ("max", "cfs_quota_us", "cfs_period_us"))):
            case [quota_us, period_us] if quota_us.isdecimal():
                quota = min(quota, int(quota_us) / int(period_us))
    return quota


def _memory_bytes(root: Path) -> tuple[int, int]:
    """Return the available and the used memory, as `Load` defines them."""
    on_host = _kilobytes(root / "proc/meminfo", "MemAvailable:") * 1024
    available = on_host
    own_usage = None
    for group in _control_groups(root):
        usage = _usage_bytes(group)
        if own_usage is None:
            own_usage = usage
        limits = _read_words(group / "memory.max", group / "memory.limit_in_bytes")
        for limit_bytes in filter(str.isdecimal, limits):
            available = min(available, int(limit_bytes) - (usage or 0))
    if own_usage is None:
        own_usage = _kilobytes(root / "proc/meminfo", "MemTotal:") * 1024 - on_host
    return available, own_usage


def _usage_bytes(group: Path) -> int | None:
    """Return a group's memory usage without the page cache, which the kernel can reclaim. None if unknown."""
    usage = _read_words(group / "memory.current", group / "memory.usage_in_bytes")
    if not usage:
        return None
    words = _read_words(group / "memory.stat")
    counters = dict(zip(words[::2], words[1::2], strict=False))
    # In version 1, only the counters with the prefix `total_` include the groups below this one.
    cached = (
        counters.get(f"total_{name}", counters.get(name, 0)) for name in ("active_file", "inactive_file")
    )
    return max(0, int(usage[0]) - sum(map(int, cached)))


def _read_words(*paths: Path) -> list[str]:
    return [word for path in paths if os.access(path, os.R_OK) for word in path.read_text().split()]


def _kilobytes(path: Path, name: str) -> int:
    with path.open() as file:
        for line in file:
            if line.startswith(name):
                return int(line.split()[1])
    raise OSError(f"{path} has no line {name}")


@contextlib.contextmanager
def rare_garbage_collection() -> Iterator[None]:
    """Save time in a block that creates many objects which live until it ends. It must not drive any clients."""
    usual = gc.get_threshold()
    gc.set_threshold(500_000, *usual[1:])
    try:
        yield
    finally:
        gc.set_threshold(*usual)
