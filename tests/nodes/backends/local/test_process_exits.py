"""Processes that die by themselves and lost machines are reported; processes that the harness ends are not."""

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.api.machine import MACHINE, UnexpectedExit
from nodes.agent.linux import boot
from nodes.backends.local.backend import LocalCluster
from nodes.backends.local.machine import LocalMachine
from tests.support.backends.local_cluster import Lines, on_cluster, until
from tests.support.backends.machine_checks import nobody_on, raises_node_error, somebody_on

pytestmark = pytest.mark.needs("machines")


def init_of(machine: LocalMachine) -> int:
    """Return the id of a machine's PID 1: the parent of what it starts."""
    boot = machine.service.hardware.boot
    assert boot is not None
    return boot.pid


async def by_itself(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    script = "import sys; print('out'); sys.stderr.write('first\\n\\x1b[31mno licence\\n\\n'); sys.exit(3)"
    await n1.start("store", ["python3", "-c", script])
    await until(lambda: bool(unexpected_exits), "the exit is reported")
    (unexpected_exit,) = unexpected_exits
    assert (unexpected_exit.node, unexpected_exit.process, unexpected_exit.status) == ("n1", "store", 3)
    assert unexpected_exit.last_line == "?[31mno licence"
    assert (
        unexpected_exit.description == "store on n1 exited with status 3: ?[31mno licence (logs/n1/store.log)"
    )
    unexpected_exits.clear()
    victim = await n1.start("victim", ["sh", "-c", "printf unfinished >&2; exec sleep 60"])
    await until(somebody_on(n1), "it runs")
    await until(lambda: victim.streams[1].last_line == "unfinished", "it has spoken")
    for pid in await n1.alive():
        os.kill(pid, signal.SIGSEGV)
    await until(lambda: bool(unexpected_exits), "the kill from outside is reported")
    assert (
        unexpected_exits[0].description
        == "victim on n1 was killed by SIGSEGV: unfinished (logs/n1/victim.log)"
    )
    unexpected_exits.clear()
    await n1.start("silent", ["true"])
    await until(lambda: bool(unexpected_exits), "an exit that leaves nothing running is reported")
    assert unexpected_exits[0].description == "silent on n1 exited with status 0 (logs/n1/silent.log)"


def test_a_process_that_crashes_by_itself_is_reported_with_its_last_output(tmp_path: Path) -> None:
    on_cluster(by_itself, tmp_path, machines=1)


async def by_us(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("killed", ["sleep", "60"])
    await n1.kill()
    stopped = await n1.start("stopped", ["sh", "-c", "trap 'exit 7' TERM; echo up; sleep 60 & wait"])
    await until(somebody_on(n1), "it runs")
    await stopped.stop()
    await n1.kill()
    awaited = await n1.start("awaited", ["sh", "-c", "exit 5"])
    assert await awaited.wait() == 5
    lines = Lines()
    daemon = await n1.start("daemon", ["sh", "-c", "sleep 60 & echo gone"], on_line=lines)
    await lines.wait_for(b"gone")
    await until(lambda: daemon.returncode == 0, "it leaves its child behind")
    await n1.wipe()
    await n1.start("powerless", ["sleep", "60"])
    if "PowerControl" not in cluster.missing:
        await n1.cut_power()
        await n1.restore_power()
    # A reported death comes last, so that all before it would have been.
    await n1.start("last", ["false"])
    await until(lambda: bool(unexpected_exits), "the last one is reported")
    assert [unexpected_exit.process for unexpected_exit in unexpected_exits] == ["last"], unexpected_exits


def test_a_process_that_is_stopped_on_purpose_or_awaited_is_no_unexpected_exit(tmp_path: Path) -> None:
    on_cluster(by_us, tmp_path, machines=1)


CRASH_AS_ORPHAN = "while kill -0 $0 2>/dev/null; do sleep 0.1; done; echo orphaned; kill -ABRT $$"
"""A script that waits until the process `$0`, which is its parent, has ended, and then aborts."""


async def hidden_crashes(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    lines = Lines()
    script = "trap 'kill -SEGV $$' TERM; echo up; sleep 60 & wait"
    stopping = await n1.start("shutdown", ["sh", "-c", script], on_line=lines)
    await lines.wait_for(b"up")
    await stopping.stop(grace_s=60)
    await n1.start("supervisor", ["sh", "-c", "sh -c 'kill -SEGV $$'; sleep 60"])
    await until(lambda: len(unexpected_exits) == 2, "the child's crash is reported")
    await n1.start("daemon", ["sh", "-c", 'sh -c "$0" $$ &', CRASH_AS_ORPHAN])
    await until(lambda: len(unexpected_exits) == 3, "the daemon's crash is reported")
    panic = r"printf 'panic: x\n\ngoroutine 1 [running]:\nmain.main()\n' >&2; exit 2"
    await n1.start("wrapper", ["sh", "-c", 'sh -c "$0"; sleep 60', panic])
    await until(lambda: len(unexpected_exits) == 4, "the panic is reported")
    assert [(ending.process, ending.crashed_by, ending.child) for ending in unexpected_exits] == [
        ("shutdown", "SIGSEGV", False),
        ("supervisor", "SIGSEGV", True),
        ("daemon", "SIGABRT", True),
        ("wrapper", "panic", True),
    ], unexpected_exits


def test_a_crash_is_reported_during_a_shutdown_under_a_supervisor_and_in_a_daemon(tmp_path: Path) -> None:
    on_cluster(hidden_crashes, tmp_path, machines=1)


@contextmanager
def unread_replies(machine: LocalMachine) -> Iterator[None]:
    """Leave the messages of a machine's PID 1 unread for a while, as a busy harness does."""
    running_boot = machine.service.hardware.powered_boot()
    control = running_boot._control.fileno()
    loop = asyncio.get_running_loop()
    loop.remove_reader(control)
    try:
        yield
    finally:
        loop.add_reader(control, running_boot._read)


async def early_daemon_crashes(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    for name in ("first", "second"):
        lines = Lines()
        argv = ["sh", "-c", 'sh -c "$0" $$ &', CRASH_AS_ORPHAN]
        with unread_replies(n1):
            starting = asyncio.create_task(n1.start(name, argv, on_line=lines))
            await lines.wait_for(b"orphaned")
            await until(nobody_on(n1), "the daemon has crashed")
        await starting
        await until(lambda: any(ending.child for ending in unexpected_exits), "the crash is reported")
        crashes = [(ending.process, ending.crashed_by) for ending in unexpected_exits if ending.child]
        assert crashes == [(name, "SIGABRT")], unexpected_exits
        unexpected_exits.clear()


def test_a_daemon_that_crashes_before_its_start_returns_is_reported_under_its_own_name(
    tmp_path: Path,
) -> None:
    on_cluster(early_daemon_crashes, tmp_path, machines=1)


async def cancelled_start(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    daemon = "until [ -e /run/crash ]; do sleep 0.1; done; kill -ABRT $$"
    parent = await n1.start("daemon", ["sh", "-c", 'sh -c "$0" &', daemon])
    await parent.wait()
    lines = Lines()
    with unread_replies(n1):
        starting = asyncio.create_task(
            n1.start("cancelled", ["sh", "-c", "echo up; sleep 60"], on_line=lines)
        )
        await lines.wait_for(b"up")
        starting.cancel()
    await asyncio.wait([starting])
    await n1.run(["touch", "/run/crash"])
    await until(lambda: bool(unexpected_exits), "the crash is reported")
    assert [ending.process for ending in unexpected_exits] == ["daemon"], unexpected_exits


def test_the_crash_of_a_daemon_is_not_attributed_to_a_cancelled_start(tmp_path: Path) -> None:
    on_cluster(cancelled_start, tmp_path, machines=1)


async def reports_on_a_full_disk(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    await n1.run(["sh", "-c", 'cat /dev/zero >"$0/file"', n1.directory])
    report = "echo 'server process (PID 9) was terminated by signal 6'; exec sleep 60"
    with unread_replies(n1):
        starting = asyncio.create_task(n1.start("early", ["sh", "-c", report]))
        await until(lambda: len(unexpected_exits) == 1, "the first crash is reported")
    await starting
    daemon = f"until [ -e /run/crash ]; do sleep 0.1; done; {report}"
    parent = await n1.start("daemon", ["sh", "-c", 'sh -c "$0" &', daemon])
    await parent.wait()
    await n1.run(["touch", "/run/crash"])
    await until(lambda: len(unexpected_exits) == 2, "the second crash is reported")
    assert [ending.process for ending in unexpected_exits] == ["early", "daemon"], unexpected_exits
    assert all("disk_mb" in ending.shortage for ending in unexpected_exits), unexpected_exits


@pytest.mark.needs("power cuts")
def test_a_full_disk_is_measured_for_a_crash_report_during_a_start_and_from_a_daemon(tmp_path: Path) -> None:
    on_cluster(reports_on_a_full_disk, tmp_path, machines=1)


async def full_disk(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("claims", ["sh", "-c", "echo 'FATAL: no space left on device'; exit 1"])
    await until(lambda: len(unexpected_exits) == 1, "the first exit is reported")
    await n1.start("fills", ["sh", "-c", 'exec cat /dev/zero >"$0/file"', n1.directory])
    await until(lambda: len(unexpected_exits) == 2, "the second exit is reported")
    assert unexpected_exits[0].shortage == ""
    assert "disk_mb" in unexpected_exits[1].shortage


@pytest.mark.needs("power cuts")
def test_a_full_disk_is_measured_and_not_read_from_the_log(tmp_path: Path) -> None:
    on_cluster(full_disk, tmp_path, machines=1)


async def activity(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    lines = Lines()
    script = (
        'exec 3>"$0/file"; trap "echo x >&3; echo wrote" TERM; echo 10:00:01 up; while :; do read a <&4; done'
    )
    await n1.start(
        "store", ["sh", "-c", f"mkfifo /run/f; exec 4<>/run/f; {script}", n1.directory], on_line=lines
    )
    await lines.wait_for(b"10:00:01 up")
    idle = await n1.activity()
    assert idle.lines == {" up"}
    assert await n1.activity() == idle
    await n1.terminate("store")
    await lines.wait_for(b"wrote")
    assert (await n1.activity()).disk != idle.disk


def test_the_activity_changes_only_if_a_process_logs_or_uses_a_file(tmp_path: Path) -> None:
    on_cluster(activity, tmp_path, machines=1)


async def before_the_kill(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("early", ["sleep", "60"])
    n1.service.processes.expect_kill()  # but the process ends in another way first
    for pid in await n1.alive():
        os.kill(pid, signal.SIGTERM)
    await until(lambda: bool(unexpected_exits), "the end is reported")
    assert [(unexpected_exit.process, unexpected_exit.status) for unexpected_exit in unexpected_exits] == [
        ("early", -signal.SIGTERM)
    ]


def test_an_exit_just_before_a_kill_is_still_reported(tmp_path: Path) -> None:
    on_cluster(before_the_kill, tmp_path, machines=1)


async def lost_machine(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("store", ["sleep", "60"])
    await n1.start("helper", ["sleep", "60"])
    command = asyncio.create_task(n1.run(["sleep", "60"]))
    await until(somebody_on(n1, 3), "all three run")
    os.kill(init_of(n1), signal.SIGKILL)
    await raises_node_error(command, "n1 is gone: its PID 1 exited")
    await until(lambda: bool(unexpected_exits), "the loss is reported")
    await until(nobody_on(n1), "all went along")
    assert [unexpected_exit.process for unexpected_exit in unexpected_exits] == [MACHINE], (
        "its processes are no news of their own"
    )
    assert unexpected_exits[0].description == "the machine n1 crashed, and all its processes ended"
    await raises_node_error(n1.run(["true"]), "n1 is gone: its PID 1 exited")
    await raises_node_error(n1.start("store", ["true"]), "n1 is gone: its PID 1 exited")
    assert not await n1.kill()
    await n1.pause()
    await n1.resume()
    assert (await cluster.machines["n2"].run(["true"])).returncode == 0
    await cluster.down()
    assert [unexpected_exit.process for unexpected_exit in unexpected_exits] == [MACHINE], (
        "to tear down is no death"
    )
    assert not cluster._data.exists()


def test_a_machine_whose_pid_1_crashes_is_reported_once_and_torn_down(tmp_path: Path) -> None:
    on_cluster(lost_machine, tmp_path, machines=2)


async def stuck_machine(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    await n1.start("store", ["sleep", "60"])
    boot._ANSWER_S = 0.2
    os.kill(init_of(n1), signal.SIGSTOP)
    await raises_node_error(n1.run(["true"]), "n1: its PID 1 did not answer within 0.2 s")
    await asyncio.wait_for(cluster.down(), 60)
    assert not await n1.alive()


def test_a_machine_that_hangs_says_so_and_is_torn_down(tmp_path: Path) -> None:
    on_cluster(stuck_machine, tmp_path, machines=1)


async def torn_down_under(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    script = "trap '' TERM INT HUP\n" + "sleep 600 & wait\n" * 3
    command = asyncio.create_task(n1.run(["sh", "-c", script], timeout_s=600))
    await until(somebody_on(n1, 2), "it runs")
    await asyncio.wait_for(cluster.down(), 60)
    try:
        await asyncio.wait_for(command, 60)
    except Exception as error:
        assert str(error).startswith("n1 lost its power during sh -c 'trap"), error
        assert "\n" not in str(error), "one line"
    else:
        raise AssertionError("the command cannot have ended")


def test_a_command_that_never_returns_does_not_hold_up_tearing_down(tmp_path: Path) -> None:
    on_cluster(torn_down_under, tmp_path, machines=1)
