"""Memory limits, so that a large check ends as inconclusive instead of exhausting the host.

The kernel enforces the limit (RLIMIT_DATA), so it also covers numpy. An allocation beyond the
limit raises MemoryError.
"""

import contextlib
import resource
from collections.abc import Iterator
from pathlib import Path

MB = 1_000_000


@contextlib.contextmanager
def limit(limit_mb: int) -> Iterator[None]:
    """Limit the memory of this process. Each child that starts meanwhile inherits the same limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    limits = [limit_mb * MB, *(each for each in (soft, hard) if each != resource.RLIM_INFINITY)]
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


def _kilobytes(path: Path, name: str) -> int:
    with path.open() as file:
        for line in file:
            if line.startswith(name):
                return int(line.split()[1])
    raise OSError(f"{path} has no line {name}")
