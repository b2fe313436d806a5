"""Removing and adding standbys of real PostgreSQL servers."""

import pytest

from harness.api import OperationFailed, Role
from nodes.systems.postgresql.system import PostgresSystem
from tests.support.backends.local_cluster import on_cluster
from tests.support.running_system import call, joined, running

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL")


async def replace_member(system, cluster, node, elements):
    """Remove a node that has `elements`, write one more, and add the node. Return the result of the removal."""
    members = await system.remove_member(node)
    assert await system.remove_member(node) == members
    reply = await call(system, "append", "key", len(elements))
    assert not reply.degraded
    assert node not in (reply.node, *(await system.status(reply.node)).replicas)
    assert (await call(system, "peek", ["key"], node=node)).value == [elements]
    with pytest.raises(OperationFailed):
        await system.promote(node)

    await cluster.machines[node].wipe()
    assert "the members are n1, n2, n3," in await system.add_member(node)
    await system.start(cluster.machines[node])
    await joined(system, node, Role.REPLICA, [*elements, len(elements)])
    return members


async def replace_a_standby_and_the_primary(cluster, names, without_n2):
    async with running(PostgresSystem, cluster, parameters={"synchronous_standby_names": names}) as system:
        members = await replace_member(system, cluster, "n2", [])
        assert members == f"the members are n1, n3, and synchronous_standby_names is '{without_n2}'"
        await replace_member(system, cluster, "n1", [0])


async def with_node_names(cluster):
    await replace_a_standby_and_the_primary(cluster, "ANY 1 (n1, n2, n3)", "ANY 1 (n1, n3)")


async def with_the_users_name(cluster):
    await replace_a_standby_and_the_primary(cluster, "east", "east")  # n2 has this name at first


async def with_any_name(cluster):
    await replace_a_standby_and_the_primary(cluster, "*", "*")


@pytest.mark.parametrize(
    "replace",
    [
        with_node_names,
        pytest.param(with_the_users_name, marks=pytest.mark.long),
        pytest.param(with_any_name, marks=pytest.mark.long),
    ],
)
def test_a_removed_node_keeps_running_but_no_longer_replicates(replace, tmp_path):
    on_cluster(replace, tmp_path, timeout_s=400)


async def remove_the_only_listed_standby(cluster):
    async with running(PostgresSystem, cluster, parameters={"synchronous_standby_names": "n2"}) as system:
        with pytest.raises(OperationFailed, match="commits would block"):
            await system.remove_member("n2")
        await call(system, "append", "key", 1)
        await joined(system, "n2", Role.REPLICA, [1])


@pytest.mark.long
def test_the_only_listed_standby_is_not_removed(tmp_path):
    on_cluster(remove_the_only_listed_standby, tmp_path, timeout_s=400)
