"""Restores of real servers of MariaDB and MySQL from a dump and the archived binary logs."""

import contextlib
from pathlib import Path

import pytest

from harness.api import LogPosition, Mode, Role, together
from nodes.systems.mysql.system import MariaDBSystem, MySQLSystem
from tests.support.backends.local_cluster import on_cluster
from tests.support.command import acked
from tests.support.running_system import call, joined, running

pytestmark = pytest.mark.needs("power cuts", "mariadbd")


async def restore(system, cluster, backup, elements):
    """Destroy all nodes, restore them, and wait until each shows these elements."""
    await together(machine.wipe() for machine in cluster.machines.values())
    result = await system.restore_cluster(backup)
    await together(system.start(machine) for machine in cluster.machines.values())
    await joined(system, "n2", Role.PRIMARY, elements)
    await joined(system, "n1", Role.REPLICA, elements)
    return result


@contextlib.asynccontextmanager
async def after_a_lossy_failover(kind, cluster):
    """Yield a system whose failover has dropped the element 3, a backup before that element, and one with it."""
    async with running(kind, cluster, Mode.ASYNC, backups=True) as system:
        await call(system, "append", "key", 1)
        early = await system.take_backup("n1")
        await call(system, "append", "key", 2)
        await joined(system, "n2", Role.REPLICA, [1, 2])
        await system._servers["n2"].execute("STOP REPLICA IO_THREAD")
        await call(system, "append", "key", 3)
        await system._archive.copy()
        late = await system.take_backup("n1")
        await cluster.machines["n1"].kill()
        await system.promote("n2")
        await joined(system, "n2", Role.PRIMARY, [1, 2])
        await call(system, "append", "key", 4)
        await system.rotate_logs("n2")
        await call(system, "append", "key", 5)
        await system._archive.copy()
        yield system, early, late


async def replay_the_surviving_history(kind, cluster):
    async with after_a_lossy_failover(kind, cluster) as (system, early, _):
        result = await restore(system, cluster, early, [1, 2, 4, 5])
        assert result.archived == LogPosition(epoch=2, offset=4)


async def restore_repeatedly(kind, cluster):
    async with after_a_lossy_failover(kind, cluster) as (system, _, late):
        result = await restore(system, cluster, late, [1, 2, 3])
        assert result.archived is None

        backup = await system.take_backup("n1")
        await call(system, "append", "key", 6)
        await system.rotate_logs("n2")
        await call(system, "append", "key", 7)
        await system._archive.copy()
        result = await restore(system, cluster, backup, [1, 2, 3, 6, 7])
        assert result.archived == LogPosition(epoch=3, offset=5)


async def mariadb_replays(cluster):
    await replay_the_surviving_history(MariaDBSystem, cluster)


async def mysql_replays(cluster):
    await replay_the_surviving_history(MySQLSystem, cluster)


async def mariadb_restores_repeatedly(cluster):
    await restore_repeatedly(MariaDBSystem, cluster)


async def mysql_restores_repeatedly(cluster):
    await restore_repeatedly(MySQLSystem, cluster)


LONG_MYSQL = (pytest.mark.long, pytest.mark.needs("MySQL"))


@pytest.mark.parametrize("steps", [mariadb_replays, pytest.param(mysql_replays, marks=LONG_MYSQL)])
def test_a_restore_replays_both_sides_of_a_failover_but_not_what_it_dropped(steps, tmp_path):
    on_cluster(steps, tmp_path, machines=2, timeout_s=400)


@pytest.mark.long
@pytest.mark.parametrize(
    "steps", [mariadb_restores_repeatedly, pytest.param(mysql_restores_repeatedly, marks=LONG_MYSQL)]
)
def test_a_backup_with_a_dropped_write_is_restored_alone_and_its_cluster_is_archived_again(steps, tmp_path):
    on_cluster(steps, tmp_path, machines=2, timeout_s=400)


CARELESS = """
from nodes.systems.mysql import system

class Server(system.{flavor}Server):
    async def _upload_logs(self, directory, logs):
        paths = await super()._upload_logs(directory, logs)
        assert len(paths) > 1
        {mistake}
        return paths

class Careless(system.{flavor}System):
    _server = Server
"""
MISTAKES = {
    "none": "pass",
    "missing": "await self.account.run('rm', paths[1])",
    "empty": "await self.account.upload(paths[1], b'')",
    "forgotten": "del paths[1:]",
}
UNUSABLE = "FAILED: a backup that had reported success could not be restored"
RESULTS = {
    "none": "PASSED",
    "missing": UNUSABLE,
    "empty": UNUSABLE,
    "forgotten": "acknowledged writes from the archived log",
}
SCENARIO = """
name: restore
system: ./careless.py:Careless
mode: async
nodes: 1
workload: {rate: 50}
steps:
  - sleep: 0.5
  - {backup: {}, target: primary}
  - sleep: 0.5
  - {operate: {method: rotate_logs}, target: primary}
  - sleep: 3
  - {restore: {}, as: restore}
  - heal: restore
"""


@pytest.mark.parametrize(
    ("flavor", "mistake"),
    [
        ("MariaDB", "forgotten"),
        *(pytest.param("MariaDB", name, marks=pytest.mark.long) for name in ("none", "missing", "empty")),
        *(pytest.param("MySQL", name, marks=LONG_MYSQL) for name in ("missing", "empty")),
    ],
)
def test_a_restore_fails_without_one_of_the_archived_logs(flavor: str, mistake: str, tmp_path: Path) -> None:
    (tmp_path / "careless.py").write_text(CARELESS.format(flavor=flavor, mistake=MISTAKES[mistake]))
    (tmp_path / "restore.yaml").write_text(SCENARIO)
    outcome = acked("run", "restore.yaml", cwd=tmp_path, separate=True, code=0 if mistake == "none" else 1)
    assert RESULTS[mistake] in outcome.text
