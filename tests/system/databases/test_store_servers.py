"""Outcomes of clients, promotions and versions, on real servers of etcd, NATS and Redis."""

import asyncio
import contextlib
import hashlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness import plugins
from harness.api import Mode, NodeError, OperationFailed, Role, System, SystemConfig, together
from harness.api.servers import until
from harness.api.system import database_pids, routed_client, set_up
from nodes.systems.redis.client import ask
from tests.support.backends.local_cluster import on_cluster
from tests.support.running_system import call

pytestmark = pytest.mark.needs("machines", "etcd", "nats-server", "redis-server")


@contextlib.asynccontextmanager
async def running(name, mode, cluster, **settings):
    config = SystemConfig(mode=mode, nodes=tuple(cluster.machines), settings=settings, seed=0)
    system = plugins.load(System, name)(config)
    await set_up(system, cluster)
    try:
        await together(system.start(machine) for machine in cluster.machines.values())
        await system.form()
        yield system
    finally:
        await system.disconnect()


async def shows(system, node, elements):
    async def condition():
        # Sentinel closes the connections of a replica's clients when it tells the replica about the new primary.
        with contextlib.suppress(OperationFailed, ConnectionError):
            return (await call(system, "peek", ["key", "other"], node=node)).value == [elements, []]

    await until(f"{elements} on {node}", condition, timeout_s=60)


async def promotion_and_outcomes(system, cluster):
    n1, n2, n3 = cluster.machines.values()
    await call(system, "append", "key", 9)
    await shows(system, "n2", [9])
    await system.switch_over("n2")

    async def leads():
        return (await system.status("n2")).role is Role.PRIMARY

    await until("n2 to lead", leads, timeout_s=60)
    await call(system, "append", "key", 1, node="n2")
    await shows(system, "n3", [9, 1])
    assert (await call(system, "get", "key", node="n3")).value == [9, 1]

    await n1.kill()
    with pytest.raises(OperationFailed):
        await call(system, "append", "key", 2, node="n1")
    with pytest.raises(NodeError):
        await system.status("n1")

    client = system.client("n2")
    await client.peek(["key"])
    await together((n2.pause(), n3.pause()))
    with pytest.raises(TimeoutError):  # not OperationFailed: the write may still happen
        await asyncio.wait_for(client.append("key", 3), 1)
    await client.close()


async def etcd(cluster):
    async with running("etcd", Mode.QUORUM, cluster, ports={"client": 15000, "peer": 15001}) as system:
        await promotion_and_outcomes(system, cluster)
        await cluster.machines["n2"].kill()
        roaming = routed_client(system, 0)
        for node in ("n1", "n2"):
            with pytest.raises(OperationFailed, match=node):
                await roaming.append("key", 4)
        await roaming.close()


async def compacted_etcd(cluster):
    async with running("etcd", Mode.QUORUM, cluster) as system:
        await call(system, "append", "key", 9, node="n1")
        await system.compact("n1")
        await until("a defragmentation", lambda: system.defragment("n2"))
        await shows(system, "n2", [9])
        inspection = await until("both members to compact", lambda: system.inspect("n1"))
        assert inspection.damage == ()


def test_etcd_can_be_read_and_inspected_after_a_compaction_at_its_current_revision(tmp_path):
    on_cluster(compacted_etcd, tmp_path, machines=2)


async def jetstream(cluster):
    """One node, because a replica of Debian 12's NATS may never serve reads."""
    async with running("nats", Mode.ASYNC, cluster) as system:
        machine = cluster.machines["n1"]
        said = await machine.run([(await system.origin("n1")).program, "--version"])
        assert said.stdout.decode().split()[-1] == f"v{await system.version('n1')}"
        client = system.client("n1")
        await client.append("key", 9)
        await shows(system, "n1", [9])
        await machine.pause()
        with pytest.raises(TimeoutError):  # not OperationFailed: the write may still happen
            await asyncio.wait_for(client.append("key", 1), 1)
        await client.close()
        await machine.kill()
        with pytest.raises(OperationFailed):
            await call(system, "append", "key", 2, node="n1")


async def sentinel(cluster):
    ports = {"server": 15000, "sentinel": 15001}
    async with running("redis", Mode.ASYNC, cluster, failover="sentinel", ports=ports) as system:
        machine = cluster.machines["n3"]
        watching = await machine.find_processes("sentinel")
        assert await database_pids(system, machine, kill=True)
        await system.start(machine)
        assert await machine.find_processes("sentinel") == watching
        await machine.kill()
        await machine.start("stray", ["sleep", "600"])
        await system.start(machine)
        assert await machine.find_processes("sentinel")
        await promotion_and_outcomes(system, cluster)


async def redis_hands_over(cluster):
    async with running("redis", Mode.ASYNC, cluster) as system:
        for element, node in enumerate(("n2", "n1")):
            await call(system, "append", "key", element)
            await shows(system, node, list(range(element + 1)))
            await system.switch_over(node)
            assert (await system.status(node)).role is Role.PRIMARY
        assert (await call(system, "get", "key")).value == [0, 1]


def test_redis_hands_over_and_back(tmp_path):
    on_cluster(redis_hands_over, tmp_path)


async def redis_with_wait(cluster):
    async with running("redis", Mode.SEMI_SYNC_MEMORY, cluster) as system:
        with pytest.raises(OperationFailed, match="read only"):
            await call(system, "append", "key", 1, node="n2")
        await cluster.machines["n2"].pause()
        with pytest.raises(NodeError, match="0 of 1 replicas"):
            await call(system, "append", "key", 2)
        await shows(system, "n1", [2])


@pytest.mark.parametrize("steps", [etcd, sentinel])
def test_a_promoted_node_takes_writes_and_only_unsent_writes_fail(steps, tmp_path):
    on_cluster(steps, tmp_path, ip=6, timeout_s=300)


async def is_tilted(system, machine):
    return "sentinel_tilt:1" in await ask(machine, system.ports["sentinel"], "INFO", "sentinel")


async def tilt_sentinel(system, machine):
    await machine.pause()
    await asyncio.sleep(3)  # Sentinel enters TILT mode after a stall of two seconds.
    await machine.resume()
    await until("TILT mode", lambda: is_tilted(system, machine))


async def form_while_tilted(cluster):
    async with running("redis", Mode.ASYNC, cluster, failover="sentinel") as system:
        await tilt_sentinel(system, cluster.machines["n2"])
        await system.form()
        assert not await is_tilted(system, cluster.machines["n2"])


async def switch_over_while_tilted(cluster):
    async with running("redis", Mode.ASYNC, cluster, failover="sentinel") as system:
        await tilt_sentinel(system, cluster.machines["n2"])
        await system.switch_over("n2")
        assert (await system.status("n2")).role is Role.PRIMARY


@pytest.mark.long
@pytest.mark.parametrize("steps", [form_while_tilted, switch_over_while_tilted])
def test_the_adapter_waits_for_a_sentinel_to_leave_tilt_mode(steps, tmp_path):
    on_cluster(steps, tmp_path, timeout_s=300)


def test_only_unsent_messages_of_jetstream_fail(tmp_path):
    on_cluster(jetstream, tmp_path, machines=1, ip=6)


def test_a_short_count_from_wait_is_an_unknown_outcome(tmp_path):
    on_cluster(redis_with_wait, tmp_path, machines=2)


def test_version_origin_and_hash_of_a_packaged_server_are_in_the_record_the_summary_and_the_page(tmp_path):
    version = re.search(r"v=(\S+)", subprocess.check_output(["redis-server", "--version"], text=True))[1]
    (tmp_path / "s.yaml").write_text("{name: s, system: redis, mode: async, nodes: 1, time_limit_s: 1}")
    command = [sys.executable, "-m", "harness", "run", "-v", tmp_path / "s.yaml", "--results", tmp_path]
    sha256 = hashlib.sha256(Path(shutil.which("redis-server")).read_bytes()).hexdigest()
    for text in (subprocess.check_output(command, text=True), (tmp_path / "latest/report.html").read_text()):
        assert all(part in text for part in (f"redis {version}", "the Debian package redis-", sha256[:12]))
    record = json.loads((tmp_path / "latest/results.json").read_text())
    assert (record["state"]["startup"]["version"], record["state"]["startup"]["server"]["sha256"]) == (
        version,
        sha256,
    )
