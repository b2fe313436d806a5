import asyncio
import errno
import os
import signal
from pathlib import Path

import pytest

from harness.api.machine import LOG_CUT
from nodes.backends.local.backend import LocalCluster
from nodes.backends.process_output import LONGEST_LINE_BYTES, LogStream, open_log
from tests.support.backends.any_user import logged
from tests.support.backends.local_cluster import Lines, on_cluster, until
from tests.support.backends.machine_checks import nobody_on, raises_node_error

pytestmark = pytest.mark.needs("machines")


def test_output_is_kept_in_a_log_over_restarts(tmp_path: Path) -> None:
    on_cluster(logged, tmp_path, machines=1)
    text = (tmp_path / "logs/n1/talk.log").read_text()
    first, second = text.split("--- talk started again, ")
    assert sorted(first.splitlines()) == ["err", "out", "unfinished"]
    assert second.splitlines()[0].endswith(" UTC")
    assert second.splitlines()[1:] == ["more"]


async def twice(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("one", ["sleep", "60"])
    await raises_node_error(n1.start("one", ["sleep", "60"]), "one is running already")
    await raises_node_error(n1.start("two", ["no-such-program"]), "cannot start no-such-program")


def test_a_name_belongs_to_one_process_at_a_time(tmp_path: Path) -> None:
    on_cluster(twice, tmp_path, machines=1)


async def stopped(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    polite = await n1.start("polite", ["sleep", "60"])
    await polite.stop()
    assert polite.returncode == -signal.SIGTERM
    lines = Lines()
    deaf = await n1.start(
        "deaf", ["sh", "-c", "trap '' TERM; echo deaf; sleep 60 & wait; wait"], on_line=lines
    )
    await lines.wait_for(b"deaf")
    await deaf.stop(grace_s=0.1)
    assert deaf.returncode == -signal.SIGKILL
    await until(nobody_on(n1), "its child is killed, too")
    await deaf.stop()


def test_stop_asks_a_process_to_exit_before_killing_it(tmp_path: Path) -> None:
    on_cluster(stopped, tmp_path, machines=1)


async def much_output(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    lines = Lines()
    script = r"""
import sys
for number in range(200_000): print("line", number)
sys.stdout.write("x" * (3 << 20) + "\n" + "after\n" + "y" * (2 << 20))
"""
    process = await n1.start("much", ["python3", "-c", script], on_line=lines)
    assert await asyncio.wait_for(process.wait(), 60) == 0
    await until(lambda: process.streams[0]._log is None, "its output has ended")
    assert lines.seen == [f"line {number}".encode() for number in range(200_000)] + [b"after"]


def test_many_long_and_unfinished_lines_are_kept(tmp_path: Path) -> None:
    on_cluster(much_output, tmp_path, machines=1)
    size = sum(len(f"line {number}\n") for number in range(200_000)) + (3 << 20) + 1 + 6 + (2 << 20) + 1
    assert (tmp_path / "logs/n1/much.log").stat().st_size == size


FLOOD = r"""
import os
said, block = os.open(os.environ["HOME"] + "/said", os.O_RDWR | os.O_CREAT), b"x" * 1023 + b"\n"
blocks = 0
while True:
    blocks += os.write(1, block * 64) // len(block)
    os.pwrite(said, b"%d" % blocks, 0)
"""


async def last_words(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    lines = Lines()
    for number in range(1, 4):
        await n1.start("flood", ["python3", "-c", FLOOD], on_line=lines)
        await until(lambda: len(lines.seen) > 1000, "it talks")
        await n1.kill()
        heard = len(lines.seen)
        said = int((await n1.run(["sh", "-c", "cat ~/said"])).stdout)
        assert heard >= said, f"{said - heard} lines were still unread when kill {number} returned"
        lines.seen.clear()


def test_output_printed_before_a_kill_is_read_when_the_kill_returns(tmp_path: Path) -> None:
    on_cluster(last_words, tmp_path, machines=1)


async def descriptors(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("other", ["sleep", "60"])
    listing = (await n1.run(["sh", "-c", "ls /proc/$$/fd"])).stdout.split()
    assert sorted(listing) == [b"0", b"1", b"2"], listing
    masks = (await n1.run(["grep", "^Sig[BI]", "/proc/self/status"])).stdout.decode().split()
    assert int(masks[1], 16) == 0, f"signals are blocked: {masks}"
    standard = (1 << 31) - 1
    assert int(masks[3], 16) & standard == 0, f"signals are ignored: {masks}"


def test_processes_inherit_no_descriptors_and_no_signal_masks(tmp_path: Path) -> None:
    on_cluster(descriptors, tmp_path, machines=1)


def test_a_log_warns_and_stops_at_its_limit_while_lines_are_still_passed_on(tmp_path: Path) -> None:
    log, warnings, passed = tmp_path / "store.log", list[str](), list[bytes]()

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: warnings.append(context["message"])
        )
        out, error = open_log(log, recorder=None, on_line=lambda _, line: passed.append(line), limit_mb=1)
        out.on_full = lambda: warnings.append("full")
        for _ in range(12):
            out.take(0, b"x" * 99_999 + b"\n")
        error.take(0, b"last words\n")
        out.end()
        error.end()

    asyncio.run(main())
    assert warnings == [
        f"{log}: the log has reached 80% of its limit of 1 MB",
        "full",
    ]
    assert len(passed) == 12
    lines = log.read_text().splitlines()
    assert lines[-2:] == [f"{LOG_CUT}: it has reached its limit of 1 MB", "last words"]
    assert log.stat().st_size < 1 << 20


def test_lines_that_are_kept_elsewhere_are_not_in_the_log_too(tmp_path: Path) -> None:
    monster = b"x" * (LONGEST_LINE_BYTES + 1)
    log, passed = tmp_path / "store.log", list[bytes]()

    async def main() -> None:
        out, error = open_log(log, recorder=lambda _, line: passed.append(line), on_line=None, limit_mb=9)
        out.take(0, b"one\ntwo\n" + monster)
        out.take(0, b"tail\nthree\nnot the end of a li")
        error.take(0, b"one\n")
        out.end()
        error.end()

    asyncio.run(main())
    assert passed == [b"one", b"two", b"three"]
    assert log.read_bytes() == monster + b"tail\none\nnot the end of a li\n"


def test_a_log_on_a_full_disk_keeps_no_process_from_starting_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = os.write

    def full(fd: int, data: bytes) -> int:
        if data.startswith(b"--- "):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return write(fd, data)

    async def main() -> None:
        out, error = open_log(tmp_path / "store.log", recorder=None, on_line=None, limit_mb=1)
        out.take(0, b"a second life\n")
        out.end()
        error.end()

    (tmp_path / "store.log").write_text("a first life\n")
    monkeypatch.setattr(os, "write", full)
    asyncio.run(main())
    assert (tmp_path / "store.log").read_text() == "a first life\na second life\n"


def test_a_log_that_cannot_be_written_is_reported_once() -> None:
    errors = list[OSError]()
    stream = LogStream(os.open("/dev/full", os.O_WRONLY), Path("store.log"), limit_mb=1)
    stream.on_error = errors.append
    stream.take(0, b"one\n")
    stream.take(0, b"two\n")
    assert [error.errno for error in errors] == [errno.ENOSPC]


async def umask(cluster: LocalCluster) -> None:
    os.umask(0o077)
    machine = cluster.machines["n1"]
    await machine.cut_power()
    await machine.service.hardware.switch_on()
    assert (await machine.run(["sh", "-c", "umask"])).stdout == b"0022\n"


def test_processes_do_not_inherit_the_callers_umask(tmp_path: Path) -> None:
    on_cluster(umask, tmp_path, machines=1)
