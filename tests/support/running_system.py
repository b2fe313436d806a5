"""Runs an adapter on a cluster of real servers without the harness, and calls its clients."""

import asyncio
import contextlib

from harness.api import Mode, NodeError, OperationFailed, SystemConfig, together
from harness.api.system import routed_client, set_up
from tests.support.backends.local_cluster import until


@contextlib.asynccontextmanager
async def running(kind, cluster, mode=Mode.SEMI_SYNC, thresholds=None, *, backups=False, **settings):
    """Yield a formed system. Set `backups` to run it as in a scenario that takes a backup."""
    settings["ports"] = {"server": 15000}  # the known issues of the track record have the default port
    system = kind(
        SystemConfig(
            mode=mode, nodes=tuple(cluster.machines), settings=settings, seed=0, thresholds=thresholds
        )
    )
    if backups:
        system.backups_planned = True
    await set_up(system, cluster)
    try:
        await together(system.start(machine) for machine in cluster.machines.values())
        await system.form()
        yield system
    finally:
        await system.disconnect()


async def call(system, method, *args, node=None):
    client = system.client(node) if node else routed_client(system, 0)
    try:
        return await getattr(client, method)(*args)
    finally:
        await client.close()


async def joined(system, node, role, elements):
    """Wait until a node has caught up in this role, and shows these elements."""

    async def condition():
        await asyncio.sleep(0.1)
        try:
            status = await system.status(node)
            # Until the node has caught up, the adapter may kill it for a rebuild, which would interrupt a read.
            if (status.role, status.counts) != (role, True):
                return False
            read = await call(system, "peek", ["key"], node=node)
        except NodeError, OperationFailed:
            return False
        return read.value == [elements]

    await until(condition, f"{node} as {role} with {elements}", deadline_s=120)
