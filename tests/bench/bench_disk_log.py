"""How the time for searching a disk log compares with the time for writing it, for logs of growing length.

The writer appends and flushes one value at a time, as fast as the disk allows. This needs root.

python -m tests.bench.bench_disk_log
"""

import asyncio
import tempfile
import time
from pathlib import Path

from harness.api.capabilities import LoggedDisk
from harness.api.machine import ClusterConfig
from harness.features.disk_log.stored_values import StoredValues
from harness.history.operation import Invocation
from nodes.backends.local.backend import LocalBackend, LocalCluster

WRITER = """
import os, sys
log = os.open(os.environ["HOME"] + "/log", os.O_WRONLY | os.O_CREAT)
for value in sys.stdin.read().split():
    os.write(log, value.encode().ljust(100))
    os.fdatasync(log)
"""


async def measure(directory: Path, count: int) -> None:
    from harness.features.disk_log.search import find_copies  # numpy must start no thread before `enter`

    values = StoredValues()
    for element in range(count):
        values.encode(Invocation(f="append", args=("list-0", element)))
    cluster = LocalCluster(ClusterConfig(names=("n1",), directory=directory, needs=frozenset([LoggedDisk])))
    machine = cluster.machines["n1"]
    try:
        await cluster.up()
        began_s = time.monotonic()
        text = " ".join(map(str, values.elements))
        await machine.run(["python3", "-c", WRITER], stdin=text.encode(), timeout_s=600)
        written_s = time.monotonic()
        await machine.end_disk_log()
        copies = find_copies({"n1": machine.disk_changes()}, values.elements, 0)
        search_s = time.monotonic() - written_s
        assert all(copies.values())
        size_mb = machine.disk.log_path.stat().st_size >> 20
        print(
            f"{count:6,} writes, {size_mb:3} MB: written in {written_s - began_s:5.2f} s, "
            f"searched in {search_s:5.2f} s ({1e6 * search_s / count:.0f} µs for each write)"
        )
    finally:
        await cluster.down()


def main() -> None:
    LocalBackend.enter()
    for count in (2_000, 4_000, 8_000, 16_000):
        with tempfile.TemporaryDirectory() as directory:
            asyncio.run(measure(Path(directory), count))


if __name__ == "__main__":
    main()
