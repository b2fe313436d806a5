"""The client of SQLite with Litestream, and the replica that is removed with its run."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from harness import api
from harness.batch.record import retention
from nodes.systems.litestream import SqliteProgramClient

STAND_IN = f"""#!{sys.executable} -IS
import json, pathlib, sys, time
if sys.argv[1] == "replicate":
    replica = pathlib.Path(json.loads(pathlib.Path(sys.argv[3]).read_text())["dbs"][0]["replica"]["path"])
    replica.mkdir(exist_ok=True)
    (replica / "first.ltx").touch()
    time.sleep(600)
"""


@pytest.mark.needs("machines")
def test_a_killed_run_leaves_nothing_that_pruning_would_miss(tmp_path: Path) -> None:
    for name in ("bin", "tmp"):
        (tmp_path / name).mkdir()
    (program := tmp_path / "bin/litestream").write_text(STAND_IN)
    program.chmod(0o755)
    (tmp_path / "s.yaml").write_text(
        "{name: s, system: litestream, mode: async, nodes: 1, time_limit_s: 600}"
    )
    env = os.environ | {"TMPDIR": f"{tmp_path}/tmp", "PATH": f"{program.parent}:{os.environ['PATH']}"}
    argv, deadline = [sys.executable, "-m", "harness", "run", "s.yaml", "--json"], time.monotonic() + 120
    with subprocess.Popen(argv, cwd=tmp_path, env=env) as run:
        try:
            while not any(tmp_path.rglob("first.ltx")):
                assert run.poll() is None and time.monotonic() < deadline, "the replica never began"
                time.sleep(0.1)
        finally:
            run.kill()
    assert list(tmp_path.glob("tmp/*")) == []
    while any(tmp_path.glob("runs/2*")):  # the run's lock ends with its last process
        assert time.monotonic() < deadline, "the run was not pruned"
        retention.remove(next(tmp_path.glob("runs/2*")))
        time.sleep(0.1)


def test_a_killed_node_acknowledges_no_write() -> None:
    machine = AsyncMock()
    with pytest.raises(api.OperationFailed, match="is down"):
        asyncio.run(SqliteProgramClient(machine, lambda: False).append("list-0", 1))
    machine.run.assert_not_called()


class ThisHost:
    """A machine that runs its commands here, and counts them."""

    name = "n1"

    def __init__(self, directory):
        self.directory = str(directory)
        self.commands = 0
        self.is_paused = False
        with closing(sqlite3.connect(directory / "acked.db")) as database:
            database.execute("CREATE TABLE elements (list BLOB, element INTEGER)")

    async def run(self, argv, *, stdin=b"", **_):
        self.commands += 1
        process = await asyncio.to_thread(subprocess.run, argv, input=stdin, capture_output=True, check=False)
        return api.CommandResult(returncode=process.returncode, stdout=process.stdout, stderr=process.stderr)

    async def pause(self):
        self.is_paused = True

    async def resume(self):
        self.is_paused = False

    async def stopped(self):
        return self.is_paused


def test_a_paused_node_acknowledges_no_write(tmp_path):
    machine = ThisHost(tmp_path)
    asyncio.run(machine.pause())
    with pytest.raises(api.OperationFailed, match="is paused"):
        asyncio.run(SqliteProgramClient(machine, lambda: True).append("list-0", 1))
    assert machine.commands == 0


@pytest.mark.needs("sqlite3")
def test_one_command_reads_many_long_keys(tmp_path):
    machine = ThisHost(tmp_path)
    client = SqliteProgramClient(machine, lambda: True)
    keys = [f"{number}'".ljust(1500, "x") for number in range(200)]
    for key, element in ((keys[7], 3), (keys[0], 2), (keys[7], 1)):
        asyncio.run(client.append(key, element))
    machine.commands = 0
    lists = asyncio.run(client.peek(keys)).value
    assert lists == [[2], *[[]] * 6, [3, 1], *[[]] * 192]
    assert machine.commands == 1
    assert asyncio.run(client.get(keys[7])).value == [3, 1]
