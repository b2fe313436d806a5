"""The failover helper and the operator methods, on real servers of PostgreSQL and MariaDB."""

import asyncio
import contextlib

import pytest

from harness.api import BackgroundWork, Level, Mode, NodeError, OperationFailed, Role
from harness.api.system import receive_work
from nodes.systems.mysql.galera import GaleraSystem
from nodes.systems.mysql.system import MariaDBSystem
from nodes.systems.postgresql.system import PostgresSystem
from tests.support.backends.local_cluster import on_cluster, until
from tests.support.running_system import call, joined, running

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL", "mariadbd")


async def failover_waits_for_the_node_with_the_write_and_fences_a_paused_primary(cluster, unexpected_exits):
    n1, n2, n3 = cluster.machines.values()
    async with running(PostgresSystem, cluster, failover="automatic") as system:
        await n2.kill()
        await call(system, "append", "key", 1)
        await n3.kill()
        await n1.pause()
        await system.start(n2)
        await joined(system, "n2", Role.REPLICA, [])
        await asyncio.sleep(5)  # two chances to promote n2, which lacks the write
        assert (await system.status("n2")).role is Role.REPLICA
        assert not await n3.alive()

        await system.start(n3)
        await joined(system, "n3", Role.PRIMARY, [1])
        assert not await n1.find_processes("postgres: ")
        assert await n1.stopped()
        assert (await call(system, "append", "key", 2)).node == "n3"

        await n1.resume()
        await joined(system, "n1", Role.REPLICA, [1, 2])
        assert not unexpected_exits


async def rebuild_while_a_commit_waits(cluster):
    n2 = cluster.machines["n2"]
    # The long delay keeps PostgreSQL from flushing an asynchronous commit by itself.
    async with running(PostgresSystem, cluster, parameters={"wal_writer_delay": "10s"}) as system:
        await call(system, "append", "key", 1)
        await n2.wipe()
        waiting_commit = asyncio.create_task(call(system, "append", "key", 2))
        await system._servers["n1"].admin.wait_for(
            "the commit to wait", "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        )
        await system.start(n2)
        await waiting_commit

        async def has_caught_up():
            primary = await system.status("n1")
            try:
                replica = await system.status("n2")
            except NodeError:  # it may not accept connections yet
                return False
            return replica.applied == primary.applied

        await until(has_caught_up, "equal offsets", deadline_s=120)
        assert (await call(system, "peek", ["key"], node="n2")).value == [[1, 2]]


def test_a_rebuilt_replica_at_the_offset_of_the_primary_shows_a_commit_that_was_waiting(tmp_path):
    on_cluster(rebuild_while_a_commit_waits, tmp_path, machines=2, timeout_s=400)


async def restore_clone_and_promote(system, cluster):
    await call(system, "append", "key", 1)
    with pytest.raises(OperationFailed, match="no backup"):
        await system.restore_backup("n1")
    await system.back_up("n1")
    await call(system, "append", "key", 2)
    assert {evidence.node for evidence in await system.restore_backup("n1")} == set(cluster.machines)
    await joined(system, "n1", Role.PRIMARY, [1])
    await joined(system, "n2", Role.REPLICA, [1])

    await call(system, "append", "key", 3)
    await system.reclone("n2")
    await joined(system, "n2", Role.REPLICA, [1, 3])
    with pytest.raises(OperationFailed, match=r"read.only"):
        await call(system, "append", "key", 4, node="n2")

    # A primary without its disk must not come back empty.
    await cluster.machines["n1"].wipe()
    await system.start(cluster.machines["n1"])
    assert await system.compare("n1", "n2") is None
    await system.promote("n2")
    await joined(system, "n1", Role.REPLICA, [1, 3])

    for successor, old in (("n1", "n2"), ("n2", "n1")):
        await system.switch_over(successor)
        assert (await call(system, "append", "moves", 0)).node == successor
        await joined(system, old, Role.REPLICA, [1, 3])


async def a_commit_waits_on_after_the_clients_timeout(cluster):
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    async with running(PostgresSystem, cluster) as system:
        admin = system._servers["n1"].admin
        keys = [f"{number:01000}" for number in range(8000)]  # more than a socket takes at once
        assert (await call(system, "peek", keys)).value == [[]] * len(keys)
        await cluster.machines["n2"].kill()
        write = asyncio.create_task(call(system, "append", "key", 1))
        await admin.wait_for("the commit to wait", waiting)
        write.cancel()
        await asyncio.wait([write])
        assert write.cancelled()
        assert (await call(system, "get", "key")).value == []
        assert await admin.value(waiting) == 1


async def postgresql_operator(cluster):
    async with running(PostgresSystem, cluster) as system:
        await restore_clone_and_promote(system, cluster)
        with pytest.raises(OperationFailed, match="no commit was waiting"):
            await system.cancel_waits("n2")

        await cluster.machines["n1"].kill()
        waiting = asyncio.create_task(call(system, "append", "key", 5))
        while not waiting.done():
            await asyncio.sleep(0.1)
            with contextlib.suppress(OperationFailed):
                await system.cancel_waits("n2")
        assert waiting.result().degraded

        # The harness's timeout must not cancel the wait, which would make the commit visible.
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(call(system, "append", "key", 6), 2)
        assert (await call(system, "get", "key")).value == [1, 3, 5]

        await system.empty_standby_names("n2")
        assert not (await call(system, "append", "other", 7)).degraded
        assert (await system.status("n2")).degraded


async def mariadb_operator(cluster):
    async with running(MariaDBSystem, cluster) as system:
        await restore_clone_and_promote(system, cluster)


async def galera_answers_without_a_quorum(cluster, unexpected_exits):
    async with running(
        GaleraSystem, cluster, Mode.SEMI_SYNC_MEMORY, parameters={"wsrep_sync_wait": 15}
    ) as system:
        await call(system, "append", "key", 1)
        assert (await call(system, "get_within", "key", 0)).value == [1]
        await cluster.machines["n2"].kill()

        async def needs_operator():
            await asyncio.sleep(0.1)
            with contextlib.suppress(NodeError):
                return (await system.status("n1")).needs_operator

        await until(needs_operator, "n1 to miss its quorum", deadline_s=120)


async def galera_is_killed_during_recovery(cluster, unexpected_exits):
    async with running(GaleraSystem, cluster, Mode.SEMI_SYNC_MEMORY) as system:
        await call(system, "append", "key", 1)
        await (n3 := cluster.machines["n3"]).kill()
        await system.start(n3)
        await until(lambda: n3.find_processes("--wsrep-recover", kill=False), "recovery", deadline_s=120)
        await n3.kill()
        await system.start(n3)
        await until(
            lambda: n3.find_processes("--wsrep-start-position", kill=False), "the server", deadline_s=120
        )


def test_a_failover_waits_for_the_node_with_the_write_and_fences_a_paused_primary(tmp_path):
    on_cluster(
        failover_waits_for_the_node_with_the_write_and_fences_a_paused_primary, tmp_path, timeout_s=400
    )


async def remove_wal(system):
    await system._servers["n1"].maintain("SELECT pg_switch_wal()")
    await system.checkpoint("n1")


async def remove_binary_logs(system):
    server = system._servers["n1"]
    await system.rotate_logs("n1")
    newest = (await server.admin.execute("SHOW BINARY LOGS"))[-1]["Log_name"]

    async def purged():
        await server.execute(f"PURGE BINARY LOGS TO '{newest}'")
        return await server.log_files() == {newest}

    await until(purged, "the purge", deadline_s=120)


async def strand_a_replica(kind, cluster, remove_logs, **parameters):
    async with running(kind, cluster, Mode.ASYNC, Level.LOW, parameters=parameters) as system:
        work = []
        receive_work(system, lambda *done: work.append(done))
        await call(system, "append", "key", 0)
        await joined(system, "n2", Role.REPLICA, [0])
        for operation in system.background_operations:
            await getattr(system, operation)("n1")
        await cluster.machines["n2"].kill()
        for element in (1, 2, 3):
            await call(system, "append", "key", element)
            await remove_logs(system)
        await system.start(cluster.machines["n2"])
        # The stranded server answers reads until it is killed for the rebuild.
        rebuild = ("n2", BackgroundWork.SNAPSHOT_TRANSFER, 1)
        await until(lambda: rebuild in work, "the rebuild of n2", deadline_s=120)
        await joined(system, "n2", Role.REPLICA, [0, 1, 2, 3])


async def postgresql_strands_a_replica(cluster, unexpected_exits):
    await strand_a_replica(PostgresSystem, cluster, remove_wal, wal_keep_size="1MB")
    assert not unexpected_exits


async def mariadb_strands_a_replica(cluster, unexpected_exits):
    await strand_a_replica(MariaDBSystem, cluster, remove_binary_logs)
    assert not unexpected_exits


@pytest.mark.long
@pytest.mark.parametrize("steps", [postgresql_strands_a_replica, mariadb_strands_a_replica])
def test_a_replica_is_rebuilt_if_the_log_that_it_needs_is_gone(steps, tmp_path):
    on_cluster(steps, tmp_path, machines=2, timeout_s=400)


def test_a_clients_timeout_does_not_cancel_its_commit(tmp_path):
    on_cluster(a_commit_waits_on_after_the_clients_timeout, tmp_path, machines=2, timeout_s=400)


@pytest.mark.long
@pytest.mark.parametrize("steps", [postgresql_operator, mariadb_operator])
def test_an_operator_restores_clones_and_promotes(steps, tmp_path):
    on_cluster(steps, tmp_path, machines=2, ip=6, timeout_s=400)


@pytest.mark.long
def test_galera_reports_its_status_although_all_statements_wait_for_a_quorum(tmp_path):
    on_cluster(galera_answers_without_a_quorum, tmp_path, machines=2, ip=6, timeout_s=400)


@pytest.mark.long
def test_faults_affect_the_crash_recovery_of_galera(tmp_path):
    on_cluster(galera_is_killed_during_recovery, tmp_path, timeout_s=400)
