"""The harness is killed at any moment of a run, and on hosts what heals them, too: nothing is left anywhere.

`make test-long` tries many kills, and new ones each time. ACKED_SEED repeats those of a failure.
"""

import asyncio
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from nodes.backends.local.backend import LocalCluster
from tests.support.backends.local_cluster import on_cluster, until
from tests.support.backends.ssh_lab import Lab
from tests.support.effort import size

pytestmark = pytest.mark.needs("power cuts")

KILLS = size(1, 4)
SEED = int(
    os.environ.setdefault("ACKED_SEED", str(size(1, random.randrange(2**32))))
)  # child processes agree
PATIENCE_S = 1
HEALED_S = 150
"""An agent waits for a minute for the first word of a harness; a busy machine takes its time, too."""

SCENARIO = """
name: killed
mode: quorum
time_limit_s: 3
ready_s: 60
recovery_s: 60
faults:
  - {partition: {shape: primary-isolated}, at_s: 0.2, for_s: 1.5}
  - {pause: {}, target: n1, at_s: 0.5, for_s: 1}
  - {power-cut: {}, target: n2, at_s: 1, for_s: 1}
  - {disk-loss: {}, target: n3, at_s: 2, for_s: 0.5}
"""

IMPATIENT = """
from harness.scenario import fields, hosts_file as schema_hosts
from harness.__main__ import main
schema_hosts._OF_ALL["patience_s"] = fields.number(above=0, most=3600)
main()
"""
"""The harness with hosts that heal themselves sooner than a user may ask for."""


def begin(directory: Path, name: str, *options: str) -> subprocess.Popen[bytes]:
    """Start a run, as a user does."""
    (directory / "killed.yaml").write_text(SCENARIO)
    with (directory / f"{name}.log").open("wb") as log:
        return subprocess.Popen(
            [
                sys.executable,
                "-c",
                IMPATIENT,
                "run",
                "killed.yaml",
                "--directory",
                str(directory / name),
                *options,
            ],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )


def processes(mark: str, *, seeing: bool = False) -> list[int]:
    """Return who has something on the command line; with `seeing` also who has it among the mounts."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            text = (process / "cmdline").read_bytes()
            if seeing:
                text += (process / "mountinfo").read_bytes()
        except OSError:
            continue  # it has ended
        if mark.encode() in text and int(process.name) != os.getpid():
            found.append(int(process.name))
    return sorted(found)


def kill_one(run: subprocess.Popen[bytes], directory: Path, draw: random.Random) -> None:
    """Kill one of the harness's own processes."""
    if harness := processes(f"--directory\0{directory}\0"):
        with suppress(ProcessLookupError):  # the run is over
            os.kill(draw.choice(harness), signal.SIGKILL)
    run.wait(timeout=HEALED_S)


def test_nothing_is_left_on_this_host_by_local_machines(tmp_path: Path) -> None:
    begun = time.monotonic()
    assert begin(tmp_path, "whole").wait(timeout=240) in (0, 2), (tmp_path / "whole.log").read_text()
    whole_s = time.monotonic() - begun
    for number in range(KILLS):
        draw, directory = random.Random(f"{SEED} {number}"), tmp_path / f"run{number}"
        run = begin(tmp_path, directory.name)
        time.sleep(draw.uniform(0, whole_s))
        kill_one(run, directory, draw)

        async def nothing(directory: Path = directory) -> bool:
            return not processes(str(directory), seeing=True) and str(directory) not in loop_devices()

        asyncio.run(until(nothing, f"nothing is left of run {number}, seed {SEED}", deadline_s=HEALED_S))
        shutil.rmtree(directory, ignore_errors=True)
        print(f"killed {number + 1}", flush=True)


def loop_devices() -> str:
    return subprocess.run(["losetup", "--list"], capture_output=True, check=True, text=True).stdout


COMPANIONS: Sequence[tuple[str, str]] = (
    ("alone", "true"),
    ("on a full disk", "cat /dev/zero > /var/lib/full"),
    ("with an agent", "pkill -KILL --newest -f 'agent-.* serve'"),
    ("with agents and guardians", "pkill -KILL -f 'agent-.* serve'"),
    ("with both, on a full disk", "cat /dev/zero > /var/lib/full; pkill -KILL -f 'agent-.* serve'"),
)
"""What happens to hosts at the same time."""

LOOK = (
    "sh",
    "-c",
    "find /var/lib/acked -maxdepth 2; tail -n 50 /var/lib/acked/agent.log; ps -eo pid,ppid,args",
)


async def hosts(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    nodes = str(lab.nodes_file(patience_s=PATIENCE_S))
    begun = time.monotonic()
    whole = begin(lab.directory, "whole", "--nodes-file", nodes)
    assert await asyncio.to_thread(whole.wait, 240) in (0, 2), (lab.directory / "whole.log").read_text()
    whole_s = time.monotonic() - begun
    for number in range(KILLS):
        draw, directory = random.Random(f"{SEED} {number}"), lab.directory / f"run{number}"
        run = begin(lab.directory, directory.name, "--nodes-file", nodes)
        await asyncio.sleep(draw.uniform(0, whole_s))
        how, script = COMPANIONS[number % len(COMPANIONS)]
        targets = draw.sample(list(local.machines), draw.randint(1, len(local.machines)))
        if draw.random() < 0.5:
            kill_one(run, directory, draw)
        await asyncio.gather(*(lab.run(name, ["sh", "-c", script]) for name in targets))
        kill_one(run, directory, draw)
        left: dict[str, str] = {}

        async def nothing(left: dict[str, str] = left) -> bool:
            for name in local.machines:
                there = (await lab.left_behind(name)).replace("full\n", "")
                left[name] = there and f"{there}{await lab.run(name, LOOK)}"
            return not any(left.values())

        try:
            await until(nothing, f"run {number}, killed {how}, is healed", deadline_s=HEALED_S)
        except AssertionError as error:
            raise AssertionError(f"{error}, seed {SEED}: {left}") from error
        await asyncio.gather(*(lab.run(name, ["rm", "-f", "/var/lib/full"]) for name in local.machines))
        shutil.rmtree(directory, ignore_errors=True)
        print(f"killed {number + 1} {how}", flush=True)


@pytest.mark.needs("SSH hosts")
@pytest.mark.long
def test_nothing_is_left_on_hosts(tmp_path: Path) -> None:
    on_cluster(hosts, tmp_path, machines=3, timeout_s=300 + 200 * KILLS)
