import contextlib
import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from nodes.agent.linux import kernel
from nodes.agent.linux.disk import loop_devices
from tests.support.backends.host_state import host, until
from tests.support.effort import sample
from tests.support.host_capabilities import lacks

pytestmark = pytest.mark.needs("machines")

HEAD = """
import os, signal, sys, time
from nodes.backends.local.namespaces import enter, entered
"""
WAIT = (
    HEAD
    + """
def note(number, _):
    print("got", signal.Signals(number).name, flush=True)
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, note)
enter()
print("inside", flush=True)
end = time.monotonic() + 60
while time.monotonic() < end:
    time.sleep(0.01)
"""
)
MARK = f"acked-test-{os.getpid()}"
"""An argument by which processes are found again."""

CLUSTER = f"""
import asyncio, sys
from pathlib import Path
from harness.api.machine import ClusterConfig
from harness.api.capabilities import PacketFaults
from nodes.backends.local.backend import LocalCluster, LocalBackend
LocalBackend.enter()
async def main():
    cluster = LocalCluster(ClusterConfig(names=("n1", "n2"), directory=Path(sys.argv[2])))
    await cluster.up()
    for machine in cluster.machines.values():
        await machine.start("sleep", ["sh", "-c", "setsid sh -c 'sleep 61; :' {MARK} & sleep 60", "{MARK}"])
        await machine.run(["sh", "-c", "echo dirty > ~/file"])
    await cluster.shape("key", [("n1", "n2"), ("clients", "n1")], PacketFaults(delay_ns=1_000_000))
    print("up", *await cluster.machines["n1"].alive(), flush=True)
    await asyncio.sleep(60)
asyncio.run(main())
"""

FAULTY = f"""
import asyncio, sys
from pathlib import Path
from harness.api.machine import ClusterConfig
from harness.disk_fault import DiskFault
from nodes.backends.local.backend import LocalCluster, LocalBackend
LocalBackend.enter()
FAULTS = {{"flush error": 0, "full": 0, "slow": 600 * 10**9, "lying flush": 0}}
WRITE = "cd; while :; do date >>dirty; yes | dd of=log bs=4096 count=9 conv=fsync; done 2>/dev/null"
async def main():
    names = ("n1", "n2", "n3", "n4", "n5")
    cluster = LocalCluster(ClusterConfig(names=names, directory=Path(sys.argv[2]), needs=None))
    await cluster.up()
    for machine, (fault, amount) in zip(cluster.machines.values(), FAULTS.items()):
        await machine.break_disk("k", DiskFault(fault), amount=amount)
        await machine.start("writer", ["sh", "-c", WRITE, "{MARK}"])
        while not (await machine.disk_fault_counts())[fault]:
            pass
    probe = asyncio.create_task(cluster.machines["n3"].probe_disk())
    while not any(") D " in thread.read_text() for thread in Path("/proc/self/task").glob("*/stat")):
        await asyncio.sleep(0.01)  # until a thread of the harness itself waits for the slow disk
    held = cluster.machines["n5"]
    await held.start("writer", ["sh", "-c", WRITE, "{MARK}"])
    await held.stall_flushes("k")
    await held.flushes_stalled("k")
    print("up", flush=True)
    await probe
asyncio.run(main())
"""


def python(script: str, *arguments: str) -> list[str]:
    return [sys.executable, "-c", script, MARK, *arguments]


def finish(command: Sequence[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, check=False, text=True, timeout=60)


@contextlib.contextmanager
def started(command: Sequence[str], first_line: str) -> Iterator[tuple[subprocess.Popen[str], str]]:
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
    ) as process:
        try:
            assert process.stdout is not None
            line = process.stdout.readline()
            assert line.startswith(first_line), line + process.stdout.read()
            yield process, line
        finally:
            process.kill()


def children(pid: int) -> list[int]:
    return [
        int(child) for path in Path(f"/proc/{pid}/task").glob("*/children") for child in _read(path).split()
    ]


def marked() -> list[int]:
    """Return all processes of the tests of this file, as the host sees them, by their arguments or directory."""
    found = []
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            if entry.name.isdecimal() and MARK.encode() in (entry / "cmdline").read_bytes().split(b"\0"):
                found.append(int(entry.name))
    return found


def loop_files(directory: Path) -> list[str]:
    """Return the names of the files behind those loop devices whose disk images are below `directory`."""
    images = {image.stem for image in directory.rglob("disk-*.img")}
    return [file.name for file in map(Path, loop_devices().values()) if file.stem in images]


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


@pytest.mark.parametrize(
    ("ending", "status"),
    [
        ("pass", 0),
        ("sys.exit(7)", 7),
        ("raise ValueError('gone wrong')", 1),
    ],
)
def test_the_supervisor_exits_with_the_status_of_the_harness(ending: str, status: int) -> None:
    done = finish(python(f"{HEAD}enter()\nassert entered()\nprint('once')\n{ending}\n"))
    assert done.returncode == status, done.stderr
    assert done.stdout in {"once\n", ""}, "each line is printed once"


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_the_supervisor_reports_a_killed_harness(number: signal.Signals) -> None:
    script = f"""{HEAD}
from harness.errors import KilledError
print("before")
try:
    enter()
except KilledError as error:
    print(error)
else:
    os.kill(os.getpid(), {int(number)})
"""
    done = finish(python(script))
    assert done.stdout == f"before\nthe run was killed ({number.name})\n", done.stderr


def test_output_buffered_before_the_fork_is_printed_once() -> None:
    done = finish(python(f"{HEAD}print('before')\nenter()\nprint('after')\nenter()\n"))
    assert done.stdout == "before\nafter\n"


def test_the_harness_has_namespaces_of_its_own() -> None:
    script = f"""{HEAD}
import subprocess
before = {{kind: os.readlink(f"/proc/self/ns/{{kind}}") for kind in ("net", "mnt", "pid", "uts", "ipc")}}
enter()
print(sum(before[kind] == os.readlink(f"/proc/self/ns/{{kind}}") for kind in before))
print(os.getpid(), os.getppid(), os.getsid(0) == os.getpid(), len(os.listdir("/run")))
print(subprocess.run(["ip", "-o", "link"], capture_output=True, text=True).stdout.count(",UP,"))
print(sorted(int(name) for name in os.listdir("/proc") if name.isdecimal())[:2])
"""
    assert finish(python(script)).stdout.splitlines() == ["0", "2 1 True 0", "1", "[1, 2]"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_to_the_supervisor_reaches_the_harness_once(number: signal.Signals) -> None:
    with started(python(WAIT), "inside") as (process, _):
        process.send_signal(number)
        assert process.stdout is not None
        assert process.stdout.readline() == f"got {number.name}\n"
        process.send_signal(signal.SIGTERM if number is not signal.SIGTERM else signal.SIGINT)
        second = process.stdout.readline()
        assert second != f"got {number.name}\n", "the signal came twice"


def test_ctrl_c_in_a_terminal_reaches_the_harness_once() -> None:
    with started(python(WAIT), "inside") as (process, _):
        os.killpg(process.pid, signal.SIGINT)
        assert process.stdout is not None
        assert process.stdout.readline() == "got SIGINT\n"
        os.killpg(process.pid, signal.SIGTERM)
        assert process.stdout.readline() == "got SIGTERM\n", "the signal came twice"


def test_an_ignored_signal_stays_ignored() -> None:
    command = ["sh", "-c", 'trap "" HUP; exec "$@"', "sh", *python(WAIT.replace(", signal.SIGHUP)", ")"))]
    with started(command, "inside") as (process, _):
        process.send_signal(signal.SIGHUP)
        process.send_signal(signal.SIGTERM)
        assert process.stdout is not None
        assert process.stdout.readline() == "got SIGTERM\n", "nohup must still protect the run"


def test_ctrl_z_does_not_stop_the_supervisor() -> None:
    with started(python(WAIT), "inside") as (process, _):
        process.send_signal(signal.SIGTSTP)
        process.send_signal(signal.SIGTERM)
        assert process.stdout is not None
        assert process.stdout.readline() == "got SIGTERM\n"


@pytest.mark.parametrize("victim", ["supervisor", "init", "harness"])
def test_nothing_is_left_whichever_harness_process_is_killed(victim: str, tmp_path: Path) -> None:
    before = host()
    with started(python(CLUSTER, str(tmp_path)), "up") as (process, line):
        assert len(line.split()) > 1, "processes run on the machine"
        (init,) = children(process.pid)
        (harness,) = children(init)
        until(lambda: len(marked()) == 7, "three processes of the harness and two on each machine run")
        (relay,) = (
            path for pid in children(harness) if "local.relay" in _read(path := Path(f"/proc/{pid}/cmdline"))
        )
        if not lacks("power cuts"):
            assert len(loop_files(tmp_path)) == 2
        os.kill({"supervisor": process.pid, "init": init, "harness": harness}[victim], signal.SIGKILL)
        status = process.wait(20)
        assert status == (-signal.SIGKILL if victim == "supervisor" else 1), "an error of the supervisor"
        until(lambda: not marked(), "every process is gone")
        until(lambda: not _read(relay), "the relay of impaired links is gone")
        until(lambda: not loop_files(tmp_path), "every loop device is free again")
    until(lambda: host() == before, "the host is as before")


@pytest.mark.needs("disk faults")
@pytest.mark.parametrize("victim", sample(["supervisor", "init", "harness"], ["harness"]))
def test_a_kill_during_each_disk_fault_leaves_nothing(victim: str, tmp_path: Path) -> None:
    before = host()
    with started(python(FAULTY, str(tmp_path)), "up") as (process, _):
        (init,) = children(process.pid)
        (harness,) = children(init)
        exited = kernel.open_process(init)
        names = set(loop_files(tmp_path))
        assert len(names) == 5
        os.kill({"supervisor": process.pid, "init": init, "harness": harness}[victim], signal.SIGKILL)
        process.wait(20)
        # PID 1 exits only after all other processes, and a connection of FUSE ends with its file's last user.
        assert select.select([exited], [], [], 20)[0], "a process of the run hangs"
        os.close(exited)
        until(lambda: not marked(), "every process is gone")
        until(
            lambda: names.isdisjoint(Path(file).name for file in loop_devices().values()),
            "every loop device is free",
        )
    until(lambda: host() == before, "the host is as before")


def test_entering_namespaces_is_refused_while_threads_run() -> None:
    thread = "from threading import Thread\nThread(target=time.sleep, args=[30], daemon=True).start()"
    script = f"{HEAD}{thread}\nenter()"
    done = finish(python(script))
    assert done.returncode == 1
    assert "enter() was called too late" in done.stderr


REFUSED = f"""{HEAD}
from harness.errors import MissingError
outer = os.getpid()
try:
    enter()
except MissingError as error:
    print(os.getpid() == outer, error)
"""


@pytest.mark.needs("user namespaces")
def test_the_error_on_a_host_without_namespaces_names_the_setting_to_change() -> None:
    limit = ["unshare", "-Ur", "sh", "-c", 'echo 0 > /proc/sys/user/max_net_namespaces; exec "$@"', "sh"]
    done = finish([*limit, *python(REFUSED)])
    assert done.stdout.startswith("True this host refuses namespaces ([Errno 28] unshare"), done
    assert "user.max_*_namespaces" in done.stdout and "--backend sim" in done.stdout
    assert "as root" not in done.stdout
    done = finish([*limit, "unshare", "--map-user=1000", "--map-group=1000", *python(REFUSED)])
    assert "run as root" in done.stdout and "apparmor_restrict_unprivileged_userns=0" in done.stdout


@pytest.mark.needs("user namespaces")
def test_an_error_of_the_init_reaches_the_caller() -> None:
    # A /proc of which a part is covered may not be mounted anew in a user namespace.
    cover = ["unshare", "-Urm", "sh", "-c", 'mount -t tmpfs none /proc/sys && exec unshare -Ur "$@"', "sh"]
    done = finish([*cover, *python(REFUSED)])
    assert done.stdout.startswith("True this host refuses namespaces ([Errno 1] mount proc on /proc"), done
    assert "--privileged" in done.stdout
    until(lambda: not marked(), "nothing is left of the attempt")
