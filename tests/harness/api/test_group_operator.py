"""Promotions and switchovers by `ReplicaGroup` while the primary is running, tested with fake servers."""

import asyncio
import functools
from types import SimpleNamespace

import pytest

from harness import api
from harness.api import replica_group

NODES = ("n1", "n2", "n3")


class Process:
    def __init__(self):
        self.returncode, self._ended = None, asyncio.Event()

    async def wait(self):
        await self._ended.wait()

    async def stop(self):
        self.returncode = 0
        self._ended.set()


class Server:
    """A replica has all that its `source` has, unless it `lags`."""

    def __init__(self, name):
        self.machine = SimpleNamespace(name=name, server=self, start=self._marker, alive=self._alive)
        self.machine.directory = "/disk"
        self.machine.flush = self._flush
        self.flushed_log = None
        self.process, self.source = Process(), None
        self.log = self.clones = 0
        self.repairs = 0
        self.writable = self.lags = False
        self.disk = True

    async def _marker(self, *_):
        return Process()

    async def _alive(self):
        return [1]

    async def _flush(self, path, *, file_system):
        assert file_system and self.process.returncode is not None, "a running server's files were flushed"
        self.flushed_log = self.log

    async def has_data(self):
        return self.disk

    async def start(self, primary):
        self.process = Process()
        return self.process

    async def kill(self):
        self.writable, self.source = False, None
        await self.process.stop()

    async def clone(self, primary):
        self.log, self.clones, self.disk = primary.server.log, self.clones + 1, True

    async def position(self):
        if self.process.returncode is not None:
            raise api.NodeError("down")
        if self.source and not self.lags:
            self.log = self.source.log
        return self.log

    async def detach(self):
        self.source = None

    async def promote(self):
        self.writable = True

    async def follow(self, primary):
        self.source = primary.server

    async def demote(self, successor):
        self.log += 1
        await self.kill()
        return self.log


def on_group(test, failover=api.Failover.MANUAL):
    async def main():
        servers, contract = [*map(Server, NODES)], api.contract_for(api.Mode.ASYNC, NODES, failover=failover)

        def repaired(node, what):
            servers[NODES.index(node)].repairs += 1

        group = api.ReplicaGroup(servers, contract, silence_s=0.01, on_repair=repaired)
        for node in NODES:
            await group.start(node)
        await group.form()
        try:
            await asyncio.wait_for(test(group, *servers), 60)
        finally:
            await group.disconnect()

    return lambda: asyncio.run(main())


async def until(condition):
    while not condition():
        await asyncio.sleep(0)


async def settle(group):
    await until(lambda: not group.joining())


@on_group
async def test_a_promotion_fences_and_clones_the_old_primary(group, n1, n2, n3):
    await group.promote("n2")
    assert not n1.writable
    await settle(group)
    assert (n1.clones, n3.clones, n1.source) == (1, 0, n2)
    assert (n1.repairs, n2.repairs, n3.repairs) == (1, 0, 0)


def test_a_stranded_replica_is_examined_while_it_runs_and_is_then_cloned(monkeypatch):
    monkeypatch.setattr("harness.api.replica_group._RETRY_S", 0.001)
    servers = {node: Server(node) for node in NODES}
    events = []

    async def is_stranded(replica, primary):
        if replica == "n2":
            raise api.NodeError("no answer")
        return not servers[replica].clones

    async def examine(node):
        events.append((node, servers[node].process.returncode))

    async def main():
        group = api.ReplicaGroup(
            servers.values(),
            api.contract_for(api.Mode.ASYNC, NODES, failover=api.Failover.MANUAL),
            on_repair=lambda *repair: events.append(repair),
            on_work=lambda *work: events.append(work),
            is_stranded=is_stranded,
        )
        group.before_clone = examine
        for node in NODES:
            await group.start(node)
        await group.form()
        await until(lambda: servers["n3"].clones and group.caught_up("n3"))
        await group.disconnect()

    asyncio.run(asyncio.wait_for(main(), 60))
    examination, repair, work = events
    assert examination == ("n3", None)
    assert "removed the log that it needed" in repair[1]
    assert work == ("n3", api.BackgroundWork.SNAPSHOT_TRANSFER, 1)


@on_group
async def test_a_primary_that_is_left_alone_keeps_its_role_even_over_a_restart(group, n1, n2, n3):
    group.leave_alone("n1")
    await group.promote("n2")
    assert n1.writable and n2.writable
    await n1.kill()
    await group.start("n1")
    await settle(group)
    assert n1.writable and n3.source is n2 and not group.caught_up("n1")
    assert [*map(group.epoch_of, NODES)] == [1, 2, 2]
    assert await group.take_back("n1") and not n1.writable
    await settle(group)
    assert (n1.clones, n1.source, group.epoch_of("n1")) == (1, n2, 2)


@on_group
async def test_an_old_primary_without_its_disk_has_no_old_role(group, n1, n2, n3):
    group.leave_alone("n1")
    await group.promote("n2")
    await n1.process.stop()
    n1.disk = False
    await group.start("n1")
    await settle(group)
    assert n1.source is n2 and not n1.writable and not await group.take_back("n1")


@on_group
async def test_detached_replicas_follow_again_if_none_was_promoted(group, n1, n2, n3):
    group.leave_alone("n1")
    await group.detach(["n2", "n3"])
    assert n2.source is n3.source is None
    assert not await group.take_back("n1")
    await settle(group)
    assert n1.writable and n2.source is n3.source is n1


@functools.partial(on_group, failover=api.Failover.AUTOMATIC)
async def test_a_watcher_replaces_a_primary_that_it_must_leave_alone(group, n1, n2, n3):
    group.leave_alone("n1")
    await until(lambda: n2.writable)
    assert n1.writable


@on_group
async def test_a_switchover_waits_for_the_whole_log_and_clones_nothing(group, n1, n2, n3):
    n2.lags = True
    switching = asyncio.create_task(group.switch_over("n2"))
    await until(lambda: not n1.writable)
    await asyncio.wait([switching], timeout=0.15)
    assert not n2.writable
    n2.lags = False
    await switching
    await settle(group)
    assert n2.writable and n2.log == 1 and n1.source is n3.source is n2 and not n1.clones


@on_group
async def test_a_switchover_to_a_replica_that_stays_behind_is_undone(group, n1, n2, n3):
    n2.lags = True
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replica_group, "WAIT_S", 0.01)
        with pytest.raises(api.OperationFailed, match="n1 stays the primary: n2 did not catch up"):
            await group.switch_over("n2")
    n2.lags = False
    await settle(group)
    assert n1.writable and not n2.writable and group.primary == "n1"


@on_group
async def test_a_start_leaves_a_running_server_alone(group, n1, n2, n3):
    process = n1.process
    await group.start("n1")
    assert process.returncode is None and n1.writable


@on_group
async def test_a_power_cut_cannot_bring_back_the_log_that_a_clone_has_replaced(group, n1, n2, n3):
    n1.log = n1.flushed_log = 7
    n2.lags = n3.lags = True
    await group.promote("n2")
    await settle(group)
    assert (n1.clones, n1.flushed_log) == (1, 0)


@on_group
async def test_replaced_data_is_flushed_before_the_server_starts(group, n1, n2, n3):
    async def restore():
        n1.log = 3

    await group.replace_data("n1", restore)
    assert n1.flushed_log == 3


@functools.partial(on_group, failover=api.Failover.AUTOMATIC)
async def test_a_restored_node_is_the_primary_of_a_new_epoch_and_the_others_are_its_clones(group, n1, n2, n3):
    for server in (n1, n2, n3):
        await server.kill()
        server.disk = False
        server.log = 0

    async def restore():
        n1.log = 5
        n1.disk = True
        return "restored"

    assert await group.restore_cluster(restore) == "restored"
    assert n1.flushed_log == 5
    for node in reversed(NODES):
        await group.start(node)
    await settle(group)
    assert (group.primary, group.epoch, n1.writable) == ("n1", 2, True)
    assert [(server.clones, server.log) for server in (n1, n2, n3)] == [(0, 5), (1, 5), (1, 5)]


@on_group
async def test_a_removed_replica_is_never_promoted_and_returns_as_a_clone(group, n1, n2, n3):
    await group.remove("n2")
    with pytest.raises(api.OperationFailed):
        await group.promote("n2")
    await group.promote("n3")
    await settle(group)
    assert (group.members(), group.caught_up("n2")) == (("n1", "n3"), False)
    assert (n2.clones, n2.process.returncode) == (0, None)

    await n2.kill()
    group.add("n2")
    await group.start("n2")
    await settle(group)
    assert (n2.clones, n2.source, group.caught_up("n2")) == (1, n3, True)


@on_group
async def test_a_primary_is_removed_only_after_it_has_handed_over(group, n1, n2, n3):
    with pytest.raises(api.OperationFailed, match="is the primary"):
        await group.remove("n1")
    n1.log = 7
    n2.lags = True
    await group.step_down("n1")
    await group.remove("n1")
    assert (group.primary, n3.log, n3.writable) == ("n3", 8, True)
    assert (n1.writable, n1.process.returncode) == (False, None)
