"""Restores of real PostgreSQL servers from a base backup and the WAL archive."""

import json
import re
from pathlib import Path

import pytest

from harness.api import Mode, Role
from nodes.systems.postgresql.system import PostgresSystem
from tests.support import damaged_archives
from tests.support.backends.local_cluster import on_cluster
from tests.support.command import acked
from tests.support.ledger import write_ledger
from tests.support.running_system import call, joined, running

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL")

RESTORE_SYNC = """
name: restore-sync
description: Take a backup, keep writing, restore. Is every acknowledged write there?
system: postgresql
mode: sync
steps:
  - wait: {acknowledged: 100}
  - {operate: {method: back_up}, target: primary}
  - wait: {acknowledged: 200}
  - {operate: {method: restore_backup}, target: primary}
  - wait: {acknowledged: 50}
"""

WRITES = {"wait": {"acknowledged": 100}}
SWITCH = {"operate": {"method": "switch_wal"}, "target": "primary"}
BACKUP = {"backup": {}, "target": "primary"}
TWO_SEGMENTS = [WRITES, SWITCH, WRITES, SWITCH]
FAILOVER = [{"kill": {}, "target": "n1", "as": "old"}, {"promote": {}, "target": "n2"}, {"heal": "old"}]
RESTORE = [{"restore": {}}, {"wait": {"acknowledged": 10}}]


def run(directory, steps, system="postgresql", **fields):
    if system != "postgresql":
        system = f"{damaged_archives.__file__}:{system}"
    path = directory / "scenario.yaml"
    path.write_text(json.dumps({"name": "restore", "system": system, "steps": steps, **fields}))
    return acked("run", path, "--json", cwd=directory, separate=True).json


def finding_keys(result):
    return [cause["key"] for cause in result["causes"]]


def restored_segments(directory: Path):
    logs = "".join(log.read_text() for log in directory.glob("runs/latest/logs/*/postgres.log"))
    return set(re.findall(r'restored log file "([0-9A-F]{24})" from archive', logs))


@pytest.mark.long
def test_a_restore_by_an_operation_reports_its_rpo_instead_of_a_permitted_loss(tmp_path):
    (tmp_path / "restore-sync.yaml").write_text(RESTORE_SYNC)
    outcome = acked("run", "restore-sync.yaml", cwd=tmp_path, separate=True, code=0)
    # The restore may come right after a segment was archived.
    assert re.search(r"PASSED: the restore (had an RPO of|brought back every)", outcome.text)
    assert "sync permits" not in outcome.text
    assert restored_segments(tmp_path)


@pytest.mark.long
def test_the_ledger_is_restored_across_a_failover_although_the_old_primary_stopped_archiving(tmp_path):
    steps = [WRITES, BACKUP, WRITES, *FAILOVER, {"sleep": 3}, *RESTORE]
    workload = write_ledger(tmp_path).name
    result = run(tmp_path, steps, "FirstPrimaryFallsBehind", mode="semi_sync", nodes=2, workload=workload)
    assert result["verdict"] == "passed", result
    assert {name[:8] for name in restored_segments(tmp_path)} == {"00000001", "00000002"}
    integrity = next(check for check in result["checks"] if check["checker"] == "integrity")
    assert integrity["summary"].startswith("1 invariant returned no rows on n1, n2;")


@pytest.mark.long
@pytest.mark.parametrize(("archive_mode", "verdict"), [("on", "failed"), ("off", "passed")])
def test_the_users_archive_mode_is_honored(archive_mode, verdict, tmp_path):
    settings = f"archive_mode = {archive_mode}\narchive_timeout = 1\nsynchronous_standby_names = '*'\n"
    (tmp_path / "postgresql.conf").write_text(settings)
    system = "FirstPrimaryFallsBehind" if archive_mode == "on" else "postgresql"
    steps = [WRITES, BACKUP, WRITES, *FAILOVER, {"sleep": 3}, *RESTORE]
    result = run(tmp_path, steps, system, config="postgresql.conf", nodes=2)
    assert result["verdict"] == verdict, result
    assert any("gap" in key for key in finding_keys(result)) == (archive_mode == "on")
    assert not any(name.startswith("00000002") for name in restored_segments(tmp_path))


@pytest.mark.parametrize(
    ("system", "finding"),
    [
        ("LastMissing", "not-replayed"),
        pytest.param("SecondEmpty", "unusable-backup", marks=pytest.mark.long),
        pytest.param("SecondMissing", "not-replayed", marks=pytest.mark.long),
        pytest.param("LastEmpty", "unusable-backup", marks=pytest.mark.long),
        pytest.param("LastZeroed", "not-replayed", marks=pytest.mark.long),
    ],
)
def test_a_restore_fails_if_an_archived_segment_is_damaged(system, finding, tmp_path):
    settings = {"parameters": {"archive_timeout": 0}}
    steps = [WRITES, BACKUP, *TWO_SEGMENTS, {"sleep": 1.5}, {"restore": {}}]
    result = run(tmp_path, steps, system, mode="async", nodes=1, settings=settings, recovery_s=15)
    assert result["verdict"] == "failed", result
    assert any(finding in key for key in finding_keys(result)), finding_keys(result)


async def restore_a_backup_that_a_failover_has_abandoned(cluster):
    n1, n2 = cluster.machines.values()
    async with running(PostgresSystem, cluster, Mode.ASYNC, backups=True) as system:
        await call(system, "append", "key", 1)
        await joined(system, "n2", Role.REPLICA, [1])
        await system._servers["n2"].detach()
        await call(system, "append", "key", 2)
        backup = await system.take_backup("n1")
        await system.promote("n2")
        await call(system, "append", "key", 3)
        await joined(system, "n1", Role.REPLICA, [1, 3])
        for machine in (n1, n2):
            await machine.wipe()
        assert (await system.restore_cluster(backup)).archived is None
        for machine in (n1, n2):
            await system.start(machine)
        await joined(system, "n1", Role.REPLICA, [1, 2])
        assert (await system.status("n2")).epoch == 3


@pytest.mark.long
def test_a_backup_is_usable_although_the_latest_timeline_does_not_contain_it(tmp_path):
    on_cluster(restore_a_backup_that_a_failover_has_abandoned, tmp_path, machines=2, timeout_s=400)
