"""Measures the load of the host, and adjusts the resource limits and the environment of this process.

The memory limit is RLIMIT_DATA, which the kernel enforces even for native code such as numpy. An allocation beyond
it raises MemoryError, which lets the analysis of a large history give up instead of exhausting the host's memory.
"""

import contextlib
import functools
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
    os.umask(os.umask(0o077) & 0o077)
    for name in ("TMPDIR", "TEMP", "TMP"):
        if os.environ.get(name, "").startswith("/") and find_hiding_directory(os.environ[name]):
            del os.environ[name]


def require_open_files(clients: int) -> None:
    """Raise MissingError if the open-file limit is too low for this many clients and the run's own files."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit < (needed := clients + _FILES_BESIDE_CLIENTS):
        raise MissingError(
            f"the limit of open files is {limit}, and {clients} clients need {needed}: raise it (ulimit -n)"
        )


def find_hiding_directory(path: Path | str) -> Path | None:
    """Return the ancestor of `path` that local nodes replace with a private mount, such as /run, or None."""
    ways = (Path(os.path.normpath(Path(path).absolute())), Path(os.path.realpath(path)))
    return next((hidden for hidden in _HIDDEN for way in ways if way.is_relative_to(hidden)), None)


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
    tested, running = os.path.realpath(f"{imported}/.."), os.path.realpath(f"{__file__}/../..")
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
    limit_mb: float
    """The memory limit of the control group, which may be infinite."""


def measure_load(root: Path = Path("/")) -> Load:
    """Read the load from the directories proc and sys in `root`."""
    usable = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = map(str.split, (root / "proc/stat").read_text().splitlines())
    idle_ticks = sum(int(row[4]) + int(row[5]) for row in rows if row[0] in usable)  # idle and iowait
    quota, limit_bytes = _limits_of_control_groups(root)
    return Load(
        at_s=time.monotonic(),
        cpus=math.ceil(min(quota, len(usable))),
        idle_s=idle_ticks / os.sysconf("SC_CLK_TCK") if quota >= len(usable) else 0.0,
        available_mb=_kilobytes(root / "proc/meminfo", "MemAvailable:") * 1024 / MB,
        limit_mb=limit_bytes / MB,
    )


@functools.cache
def _limits_of_control_groups(root: Path) -> tuple[float, float]:
    """Return the lowest CPU quota (in CPUs) and memory limit (in bytes) in both versions of cgroups."""
    quota = limit_bytes = math.inf
    for line in _read_words(root / "proc/self/cgroup"):
        controllers, _, group = line.partition(":")[2].partition(":/")
        for ancestor in (Path(group), *Path(group).parents):
            directory = root / "sys/fs/cgroup" / controllers / ancestor
            match _read_words(
                *(directory / f"cpu.{name}" for name in ("max", "cfs_quota_us", "cfs_period_us"))
            ):
                case [quota_us, period_us] if quota_us.isdecimal():
                    quota = min(quota, int(quota_us) / int(period_us))
            limits = _read_words(directory / "memory.max", directory / "memory.limit_in_bytes")
            limit_bytes = min((limit_bytes, *map(int, filter(str.isdecimal, limits))))
    return quota, limit_bytes


def _read_words(*paths: Path) -> list[str]:
    return [word for path in paths if os.access(path, os.R_OK) for word in path.read_text().split()]


def _kilobytes(path: Path, name: str) -> int:
    with path.open() as file:
        for line in file:
            if line.startswith(name):
                return int(line.split()[1])
    raise OSError(f"{path} has no line {name}")
