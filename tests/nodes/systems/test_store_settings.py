"""The contracts that follow from the settings of the real systems without SQL servers, and of the mirror."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness.api import Failover, Mode, NodeError, SettingError
from harness.api.contract import Reads
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from nodes.systems.etcd import EtcdClient


def contract(name, mode, nodes, settings):
    scenario = Scenario(name="x", system=name, mode=Mode(mode), nodes=nodes, settings=settings)
    return assembly.system(scenario).contract()


@pytest.mark.parametrize(
    ("scenario", "copies", "failover", "reads"),
    [
        (("etcd", "quorum", 5, {}), 3, Failover.AUTOMATIC, Reads.LINEARIZABLE),
        (("mongodb", "quorum", 5, {"j": False}), 3, Failover.AUTOMATIC, Reads.LINEARIZABLE),
        (("mongodb", "async", 3, {}), 1, Failover.AUTOMATIC, Reads.STALE),
        (("zookeeper", "quorum", 3, {}), 2, Failover.AUTOMATIC, Reads.STALE),
        (("nats", "quorum", 3, {"version": "0.0.1"}), 2, Failover.AUTOMATIC, Reads.STALE),
        (("nats", "async", 1, {"sync_interval": "1m30s"}), 1, Failover.AUTOMATIC, Reads.STALE),
        (("redis", "async", 3, {"wait": 1, "ignore_count": True}), 1, Failover.MANUAL, Reads.STALE),
        (("redis", "async", 3, {"wait": 1, "failover": "sentinel"}), 1, Failover.AUTOMATIC, Reads.STALE),
        (("redis", "semi_sync_memory", 3, {"failover": "automatic"}), 2, Failover.AUTOMATIC, Reads.RECENT),
        (("valkey", "semi_sync_memory", 3, {"wait": 2}), 3, Failover.MANUAL, Reads.STALE),
        (("litestream", "async", 1, {}), 1, Failover.AUTOMATIC, Reads.RECENT),
        (("mirror", "sync", 3, {}), 2, Failover.WITNESS, Reads.LINEARIZABLE),
        (("mirror", "async", 3, {"application": "postgresql"}), 1, Failover.WITNESS, Reads.RECENT),
    ],
)
def test_the_contract_follows_from_the_settings(scenario, copies, failover, reads):
    made = contract(*scenario)
    assert (made.copies.count, made.failover.kind, made.primary_reads) == (copies, failover, reads)


@pytest.mark.parametrize(
    ("scenario", "field"),
    [
        (("etcd", "async", 3, {}), "mode"),
        (("etcd", "quorum", 3, {"parameters": {"listen-client-urls": "http://0.0.0.0:1"}}), "parameters"),
        (("zookeeper", "quorum", 3, {"version": 3.9}), "version"),
        (("zookeeper", "quorum", 3, {"parameters": {"dataDir": "/"}}), "parameters"),
        (("mongodb", "sync", 3, {}), "mode"),
        (("mongodb", "quorum", 8, {}), "nodes"),
        (("mongodb", "quorum", 3, {"parameters": {"electionTimeoutMillis": "soon"}}), "parameters"),
        (("nats", "async", 3, {}), "mode"),
        (("nats", "quorum", 7, {}), "nodes"),
        (("nats", "quorum", 3, {"sync_interval": "120"}), "sync_interval"),
        (("redis", "semi_sync_memory", 3, {"ignore_count": True}), "mode"),
        (("redis", "semi_sync_memory", 3, {"failover": "sentinel"}), "mode"),
        (("redis", "semi_sync_memory", 3, {"wait": 3}), "wait"),
        (("redis", "async", 3, {"parameters": {"save": "1 1\nbind *"}}), "parameters"),
        (("litestream", "async", 3, {}), "nodes"),
        (("mirror", "quorum", 3, {}), "mode"),
        (("mirror", "sync", 2, {}), "nodes"),
        (("mirror", "async", 3, {"alone_after_ms": 5}), "alone_after_ms"),
        (("mirror", "sync", 3, {"bug": "half-is-a-quorum"}), "bug"),
        (("mirror", "sync", 3, {"application": "postgresql", "journal": "wal"}), "journal"),
        (("etcd", "quorum", 3, {"ports": {"client": 2380}}), "ports"),
        (("etcd", "quorum", 3, {"ports": {"server": 1}}), "ports"),
        (("redis", "async", 3, {"ports": {"server": 65536}}), "ports"),
        (("reference", "async", 3, {"ports": 7000}), "ports"),
    ],
)
def test_a_setting_that_the_system_cannot_honor_is_refused(scenario, field):
    with pytest.raises(SettingError) as refused:
        contract(*scenario)
    assert refused.value.field == field


def test_the_contract_of_redis_knows_when_a_replica_reconnects():
    assert contract("redis", "async", 3, {}).failover.reconnect_s == 61
    assert contract("redis", "async", 3, {"parameters": {"repl-timeout": 5}}).failover.reconnect_s == 6


def test_etcd_reads_several_lists_at_one_revision():
    async def revisions():
        client = EtcdClient(Mock(address="127.0.0.1"), port=1)
        client.call = AsyncMock(
            side_effect=[{"header": {"revision": str(n)}, "responses": []} for n in (7, 8, 9)]
        )
        await client.peek([f"list-{number}" for number in range(101)])
        await client.close()
        requests = [call.kwargs["success"] for call in client.call.call_args_list]
        return [read["request_range"]["revision"] for reads in requests for read in reads]

    assert asyncio.run(revisions()) == [0] * 50 + [7] * 51


def status(revision, *, applied=9, committed=9):
    return {"header": {"revision": revision}, "raftAppliedIndex": applied, "raftIndex": committed}


@pytest.mark.parametrize(
    ("n1", "n3", "damage"),
    [
        ([status(3)] * 2, [status(5)] * 2, ("the revision after log entry 9 is 3, but n2 has 5, n3 has 5",)),
        ([status(5)] * 2, [status(3)] * 2, ()),
        ([status(3)] * 2, [status(4)] * 2, ()),
        ([status(3)] * 2, [NodeError("n3 is down")], ()),
        ([status(4, applied=8, committed=8)] * 2, [status(5)] * 2, ()),
        ([status(4), status(5)], [status(5)] * 2, ()),
        ([status(5), status(6, committed=10)], [status(5)] * 2, ()),
    ],
    ids=["wrong", "wrong peer", "all differ", "one peer", "lags", "old revision", "new revision"],
)
def test_the_revision_of_etcd_is_damage_only_if_two_peers_have_another_at_the_same_index(n1, n3, damage):
    system = assembly.system(Scenario(name="x", system="etcd", mode=Mode.QUORUM))
    answers = {"n1": n1, "n2": [status(5)] * 2, "n3": n3}
    members = {node: Mock(side_effect=statuses) for node, statuses in answers.items()}
    system.machines = members
    system._ask = AsyncMock(side_effect=lambda node, method: members[node]())
    system._hash = AsyncMock(return_value={"header": {"revision": 5}, "hash": 1})
    assert asyncio.run(system.inspect("n1")).damage == damage
