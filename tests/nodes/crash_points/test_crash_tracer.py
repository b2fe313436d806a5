"""Crashes at a step: the step is not taken, all that came before it is there, and who is not hit goes on."""

import asyncio
import os
import signal
from collections.abc import Mapping
from pathlib import Path

import pytest

from harness.api.capabilities import Moment, Point
from harness.api.machine import MACHINE, UnexpectedExit
from harness.errors import HarnessError
from nodes.backends.local.backend import LocalCluster
from nodes.backends.local.machine import LocalMachine
from tests.support.backends.local_cluster import Lines, on_cluster, until

pytestmark = pytest.mark.needs("power cuts")

NODE = """
import concurrent.futures, os, socket, sys
own, other = sys.argv[1:]
flusher = concurrent.futures.ThreadPoolExecutor(1)
file = os.open(os.environ["HOME"] + "/log", os.O_RDWR | os.O_CREAT | os.O_TRUNC)
os.fsync(file)
peer = socket.create_connection((other, 7001)).makefile("w")
server = socket.create_server((own, 7000))
print("ready", flush=True)
client = server.accept()[0].makefile("rw")
for number, line in enumerate(client):
    os.pwrite(file, b"%07d\\n" % number, number * 8)
    print("written", number, flush=True)
    flusher.submit(os.fdatasync, file).result()
    print("flushed", number, flush=True)
    print(number, file=peer, flush=True)
    print("sent", number, flush=True)
    print(number, file=client, flush=True)
    print("replied", number, flush=True)
"""
SINK = """
import socket, sys
server = socket.create_server((sys.argv[1], 7001))
print("ready", flush=True)
for connection, _ in iter(server.accept, None):
    for line in connection.makefile():
        print("got", line.strip(), flush=True)
"""

COUNT = 3

LAST_SAID: Mapping[Point, str] = {
    Point.WRITE: "replied",
    Point.FLUSH: "written",
    Point.FLUSHED: "written",
    Point.SEND: "flushed",
    Point.REPLY: "sent",
}
"""What the node said last, when it did not come to the step any more."""


class Pair:
    """A node that stores what a client sends it and passes it on, and the sink to which it does."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.n1, self.n2 = cluster.machines.values()
        self.said, self.got = Lines(), Lines()

    async def start(self) -> None:
        await self.n2.kill()
        self.said, self.got = Lines(), Lines()
        await self.n2.start("sink", ["python3", "-c", SINK, self.n2.address], on_line=self.got)
        await self.got.wait_for(b"ready")
        argv = ["python3", "-c", NODE, self.n1.address, self.n2.address]
        await self.n1.start("node", argv, on_line=self.said)
        await self.said.wait_for(b"ready")

    async def ask_on_and_on(self) -> None:
        reader, writer = await asyncio.open_connection(self.n1.address, 7000)
        try:
            while True:
                writer.write(b"on\n")
                if not await reader.readline():
                    return
        except ConnectionResetError:
            return
        finally:
            writer.close()


async def each_point(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    pair = Pair(cluster)
    n1 = pair.n1
    assert isinstance(n1, LocalMachine)
    for point, last in LAST_SAID.items():
        await pair.start()
        client = asyncio.create_task(pair.ask_on_and_on())
        ran = await n1.alive()
        assert ran == await n1.crash_at(point, count=COUNT, power=True, within_s=20.0), point
        assert not await n1.powered() and not await n1.alive()
        client.cancel()
        await asyncio.wait([client])
        await n1.restore_power()
        said, number = pair.said.seen[-1].decode().split()
        assert said == last, (point, pair.said.seen[-5:])
        begun = int(number) + (point is Point.WRITE)
        assert begun >= COUNT - 1, (point, number)
        log = (await n1.run(["cat", f"{n1.directory}/log"])).stdout
        kept = begun if point in (Point.WRITE, Point.FLUSH) else begun + 1
        assert log.splitlines() == [b"%07d" % each for each in range(kept)], (point, number)
        if point in (Point.SEND, Point.REPLY):
            there = begun - (point is Point.SEND)
            await pair.got.wait_for(f"got {there}".encode())
            assert f"got {there + 1}".encode() not in pair.got.seen
    assert unexpected_exits == [], unexpected_exits


@pytest.mark.parametrize("traced", [False, True])
def test_processes_crash_exactly_at_the_crash_point(tmp_path: Path, traced: bool) -> None:
    on_cluster(each_point, tmp_path, machines=2, traced=traced)


async def miss_the_step(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    pair = Pair(cluster)
    await pair.start()
    assert await pair.n1.crash_at(Point.FLUSH, count=1, power=False, within_s=0.3) == frozenset()
    client = asyncio.create_task(pair.ask_on_and_on())
    await pair.said.wait_for(b"replied 20")
    ran = await pair.n1.alive()
    await pair.n1.pause()
    trap = asyncio.create_task(pair.n1.crash_at(Point.ANY, count=50, power=False, within_s=20.0))
    await asyncio.sleep(0.2)
    assert await pair.n1.stopped(), "a process that is watched stays paused"
    await pair.n1.resume()
    assert await trap == ran
    await client
    assert await pair.n1.alive() == frozenset()
    assert unexpected_exits == []
    await pair.start()
    await pair.n1.crash_at(Point.FLUSH, count=1, power=False, within_s=0.1)
    await pair.n1.run(["pkill", "-KILL", "python3"])
    await asyncio.wait_for(_wait_for_unexpected_exit(unexpected_exits), 20)


async def _wait_for_unexpected_exit(unexpected_exits: list[UnexpectedExit]) -> None:
    while not unexpected_exits:
        await asyncio.sleep(0.005)


@pytest.mark.parametrize("traced", [False, True])
def test_a_process_that_never_reaches_the_crash_point_keeps_running(tmp_path: Path, traced: bool) -> None:
    on_cluster(miss_the_step, tmp_path, machines=2, traced=traced)


WITHOUT_MAIN_THREAD = """
import ctypes, os, threading, time
def flush():
    while "zombie" not in open("/proc/self/status").read():
        time.sleep(0.01)
    file = os.open(os.environ["HOME"] + "/log", os.O_RDWR | os.O_CREAT)
    print("ready", flush=True)
    while True:
        os.fsync(file)
        time.sleep(0.01)
threading.Thread(target=flush).start()
ctypes.CDLL(None).pthread_exit(None)
"""


async def crash_beside_a_zombie(cluster: LocalCluster) -> None:
    n1, said = cluster.machines["n1"], Lines()
    await n1.start("node", ["python3", "-c", WITHOUT_MAIN_THREAD], on_line=said)
    await said.wait_for(b"ready")
    assert await n1.crash_at(Point.FLUSH, count=1, power=False, within_s=20.0)


def test_a_thread_that_has_exited_does_not_prevent_tracing(tmp_path: Path) -> None:
    on_cluster(crash_beside_a_zombie, tmp_path, machines=1)


async def cut_power_silently(cluster: LocalCluster) -> None:
    pair = Pair(cluster)
    await pair.start()
    client = asyncio.create_task(pair.ask_on_and_on())
    await pair.said.wait_for(b"replied 1")
    assert await pair.n1.crash_at(Point.FLUSH, count=1, power=True, within_s=20.0)
    await asyncio.wait([client], timeout=0.3)
    assert not client.done(), "a machine without power closed its connection"
    client.cancel()
    await asyncio.wait([client])


def test_peers_hear_nothing_of_a_power_cut_at_a_step(tmp_path: Path) -> None:
    on_cluster(cut_power_silently, tmp_path, machines=2)


async def crash_after_a_send(cluster: LocalCluster) -> None:
    pair = Pair(cluster)
    await pair.start()
    client = asyncio.create_task(pair.ask_on_and_on())
    for file, after in (("other", Point.FLUSHED), ("log", Point.RENAMED)):
        assert not await pair.n1.crash_at(
            Point.SENT, count=1, power=False, within_s=0.1, file=file, after=after
        )
    assert await pair.n1.crash_at(
        Point.SENT, count=2, power=False, within_s=20, file="l*", after=Point.FLUSHED
    )
    await client
    said, number = pair.said.seen[-1].split()
    assert said == b"flushed"
    await pair.got.wait_for(b"got " + number)


def test_a_crash_can_follow_the_first_send_after_a_file_operation(tmp_path: Path) -> None:
    on_cluster(crash_after_a_send, tmp_path, machines=2, traced=True)


FILES = """
import mmap, os, signal
os.chdir(os.environ["HOME"])
os.mkdir("wal")
directory = os.open("wal", os.O_RDONLY)
file = os.open("0001.tmp", os.O_RDWR | os.O_CREAT, dir_fd=directory)
os.pwrite(file, b"data", 0)
os.fsync(file)
mmap.mmap(file, 4).flush()
os.rename("wal/0001.tmp", os.path.abspath("wal/0001.log"))
os.fsync(directory)
open("wal/0001.log", "a").close()
open("/dev/shm/elsewhere", "w").close()
os.ftruncate(file, 2)
os.link("wal/0001.log", "copy")
open("copy", "w").close()
os.unlink("copy")
with open("state.tmp", "w") as state:
    state.write("unflushed")
os.rename("state.tmp", "state")
try:
    os.unlink("missing")
except FileNotFoundError:
    print("done", flush=True)
signal.pause()
"""


async def record_operations(cluster: LocalCluster) -> None:
    n1, said = cluster.machines["n1"], Lines()
    n1.set_role("primary")
    await n1.start("files", ["python3", "-c", FILES], on_line=said)
    await said.wait_for(b"done")
    await n1.run(["touch", f"{n1.directory}/by-a-command"])
    points = await n1.crash_points()
    assert [(point.at, point.file, point.count) for point in points] == [
        ("create", "wal/", 1),
        ("create", "wal/#.tmp", 1),
        ("write", "wal/#.tmp", 1),
        ("flush", "wal/#.tmp", 2),
        ("rename", "wal/#.log", 1),
        ("flush", "wal/", 1),
        ("truncate", "wal/#.log", 1),
        ("create", "copy", 1),
        ("truncate", "copy", 1),
        ("delete", "copy", 1),
        ("create", "state.tmp", 1),
        ("rename", "state", 1),
    ]
    assert {point.role for point in points} == {"starting"}
    assert points[-1].suspicion and not any(point.tested for point in points)
    status = await n1.run(["grep", "NoNewPrivs", "/proc/self/status"])
    assert status.stdout.split()[1] == b"0", "setuid programs keep their privileges"


def test_file_operations_of_the_system_on_its_disk_are_recorded(tmp_path: Path) -> None:
    on_cluster(record_operations, tmp_path, machines=1, traced=True)


async def cut_around_a_rename(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    for point, sizes in ((Point.RENAME, b""), (Point.RENAMED, b"0\n")):
        frozen = await n1.freeze_at([Moment(Point.CREATE, role="primary"), Moment(point, "state")])
        await n1.wipe()
        await n1.start("files", ["python3", "-c", FILES])
        assert await asyncio.wait_for(frozen, 20) == Moment(point, "state", "setup")
        await n1.cut_power()
        await n1.restore_power()
        assert (await n1.run(["stat", "-c", "%s", f"{n1.directory}/state"])).stdout == sizes
    tested = {(point.at, point.file): point.tested for point in await n1.crash_points() if point.tested}
    assert tested == {("rename", "state"): ("rename", "renamed")}


RENAMES = """
import os, signal, sys
os.chdir(os.environ["HOME"])
for content in sys.argv[1:]:
    file = os.open("state.tmp", os.O_CREAT | os.O_WRONLY)
    os.write(file, content.encode())
    if content == "flushed":
        os.fsync(file)
    os.rename("state.tmp", "state")
print("done", flush=True)
signal.pause()
"""


async def cut_after_the_unsafe_rename(cluster: LocalCluster) -> None:
    n1, said = cluster.machines["n1"], Lines()
    n1.set_role("primary")
    await n1.start("first", ["python3", "-c", RENAMES, "unflushed"], on_line=said)
    await said.wait_for(b"done")
    frozen = await n1.freeze_at([Moment(Point.RENAMED, "state")])
    await n1.start("second", ["python3", "-c", RENAMES, "flushed", "unflushed"])
    await asyncio.wait_for(frozen, 20)
    await n1.cut_power()
    await n1.restore_power()
    assert (await n1.run(["cat", f"{n1.directory}/state"])).stdout == b""


def test_a_search_skips_the_safe_renames_of_a_point_that_also_has_unsafe_ones(tmp_path: Path) -> None:
    on_cluster(cut_after_the_unsafe_rename, tmp_path, machines=1, traced=True)


DELETIONS = """
import os, signal
os.chdir(os.environ["HOME"])
for number in range(1, 6):
    os.fsync(os.open(f"table-{number}", os.O_CREAT))
for number in (5, 4, 2, 1):
    os.unlink(f"table-{number}")
signal.pause()
"""


async def cut_in_a_gap(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    gap = "after the delete of table-#, before the delete of the oldest file"
    frozen = await n1.freeze_at([Moment(Point.DELETE, gap=gap)])
    await n1.start("files", ["python3", "-c", DELETIONS])
    assert await asyncio.wait_for(frozen, 20) == Moment(Point.DELETE, "table-#", "setup", gap)
    await n1.cut_power()
    await n1.restore_power()
    names = (await n1.run(["ls", n1.directory])).stdout.split()
    assert [name for name in names if name.startswith(b"table")] == [b"table-1", b"table-3"]


def test_a_power_cut_in_a_gap_keeps_the_earlier_deletions(tmp_path: Path) -> None:
    on_cluster(cut_in_a_gap, tmp_path, machines=1, traced=True)


def test_a_power_cut_after_a_rename_keeps_the_name_but_not_the_unflushed_data(tmp_path: Path) -> None:
    on_cluster(cut_around_a_rename, tmp_path, machines=1, traced=True)


async def lose_the_tracer(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("sleep", ["sleep", "1000"])
    (pid,) = await n1.alive()
    status = await asyncio.to_thread(Path(f"/proc/{pid}/status").read_text)
    os.kill(int(status.partition("TracerPid:")[2].split()[0]), signal.SIGKILL)
    await until(lambda: MACHINE in [crash.process for crash in unexpected_exits], "the machine's end")
    with pytest.raises(HarnessError, match="tracer"):
        await n1.crash_points()


def test_the_loss_of_the_tracer_ends_the_machine_and_is_a_harness_error(tmp_path: Path) -> None:
    on_cluster(lose_the_tracer, tmp_path, machines=1, traced=True)
