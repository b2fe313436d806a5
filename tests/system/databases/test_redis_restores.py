"""Restores of real servers of Redis and Valkey from a snapshot."""

import io
import tarfile
from pathlib import Path

import pytest

from harness.api import Mode, OperationFailed, Role, together
from nodes.systems.redis.system import RedisSystem
from tests.support.backends.local_cluster import on_cluster, until
from tests.support.command import acked
from tests.support.running_system import call, running

pytestmark = pytest.mark.needs("power cuts", "redis-server")


async def restore(system, cluster, backup):
    await together(machine.wipe() for machine in cluster.machines.values())
    await system.restore_cluster(backup)


async def shows(system, node, elements):
    try:
        return (await call(system, "get", "key", node=node)).value == elements
    except OperationFailed:
        return False


async def restore_and_cut_the_power(cluster, **settings):
    async with running(RedisSystem, cluster, Mode.ASYNC, **settings) as system:
        await call(system, "append", "key", 1)
        backup = await system.take_backup("n1")
        await call(system, "append", "key", 2)
        before = await system.status("n1")
        await restore(system, cluster, backup)
        await cluster.machines["n1"].cut_power()
        await cluster.machines["n1"].restore_power()
        await together(system.start(machine) for machine in cluster.machines.values())
        await until(lambda: shows(system, "n2", [1]), "the replica to show the snapshot")
        after = await system.status("n1")
        assert (after.role, after.epoch) == (Role.PRIMARY, before.epoch + 1)


async def with_an_append_only_file(cluster):
    await restore_and_cut_the_power(cluster, parameters={"requirepass": "a secret"})


async def without_an_append_only_file(cluster):
    await restore_and_cut_the_power(cluster, parameters={"appendonly": "no", "dbfilename": "other"})


async def with_sentinel(cluster):
    await restore_and_cut_the_power(cluster, failover="sentinel")


@pytest.mark.parametrize(
    "steps",
    [
        with_an_append_only_file,
        without_an_append_only_file,
        pytest.param(with_sentinel, marks=pytest.mark.long),
    ],
)
def test_a_restored_snapshot_is_durable_and_begins_a_new_epoch(steps, tmp_path):
    on_cluster(steps, tmp_path, machines=2)


def truncated(backup):
    """Return a backup whose snapshot lacks its last bytes."""
    with tarfile.open(fileobj=io.BytesIO(backup)) as archive:
        (member,) = archive.getmembers()
        snapshot = archive.extractfile(member).read()
    member.size -= 12
    result = io.BytesIO()
    with tarfile.open(fileobj=result, mode="w:gz") as archive:
        archive.addfile(member, io.BytesIO(snapshot))
    return result.getvalue()


async def restore_a_truncated_snapshot(cluster):
    async with running(RedisSystem, cluster, Mode.ASYNC) as system:
        await call(system, "append", "key", 1)
        backup = truncated(await system.take_backup("n1"))
        with pytest.raises(OperationFailed, match="redis-check-rdb rejected the backup"):
            await restore(system, cluster, backup)


def test_a_truncated_snapshot_is_an_unusable_backup(tmp_path):
    on_cluster(restore_a_truncated_snapshot, tmp_path, machines=1)


@pytest.mark.long
@pytest.mark.parametrize("failover", ["manual", "automatic", "sentinel"])
@pytest.mark.parametrize("system", ["redis", pytest.param("valkey", marks=pytest.mark.needs("Valkey"))])
def test_the_scenario_passes_with_each_kind_of_failover(system: str, failover: str, tmp_path: Path) -> None:
    selection = ("--system", system, "--mode", "async", "--scenario", "backup-restored")
    acked("verify", *selection, "--set", f"settings.failover={failover}", cwd=tmp_path, separate=True, code=0)
