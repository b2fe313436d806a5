"""The outcomes that the adapter for etcd reports for a removal, and its choice of tools."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness import api
from nodes.systems import file_backups
from nodes.systems.etcd import EtcdSystem

NODES = ("n1", "n2", "n3")


def make_system():
    system = EtcdSystem(api.SystemConfig(mode=api.Mode.QUORUM, nodes=NODES, settings={}, seed=0))
    system.machines = {node: AsyncMock(address=node, directory="/disk") for node in NODES}
    for node, machine in system.machines.items():
        machine.name = node
    system._build = Mock(**{"current.return_value": "/release/etcd"})
    return system


def remove(node, *, members=NODES, errors):
    """Remove a node, and return the result and the requests. `errors` maps methods to etcd's errors."""
    system = make_system()
    requests = []

    async def ask(through, method, **request):
        requests.append((through, method))
        if method in errors:
            raise api.NodeError(errors[method])
        return {"members": [{"ID": member, "peerURLs": [f"http://{member}:2380"]} for member in members]}

    system._ask = ask
    return asyncio.run(system.remove_member(node)), requests


@pytest.mark.parametrize(
    ("method", "message", "error"),
    [
        ("kv/range", "etcdserver: request timed out", api.OperationFailed),
        ("cluster/member/remove", "etcdserver: unhealthy cluster", api.OperationFailed),
        ("cluster/member/remove", "etcdserver: request timed out", api.NodeError),
    ],
)
def test_a_removal_fails_only_if_it_was_never_proposed(method, message, error):
    with pytest.raises(error):
        remove("n1", errors={method: message})


def test_a_repeated_removal_succeeds_if_a_member_with_a_quorum_no_longer_lists_the_node():
    result, requests = remove("n1", members=("n2", "n3"), errors={})
    assert result == "the members are n2, n3"
    assert requests == [("n2", "kv/range"), ("n2", "cluster/member/list")]


@pytest.mark.parametrize(("tools", "chosen"), [(["etcdctl"], "etcdctl"), (["etcdctl", "etcdutl"], "etcdutl")])
def test_each_restore_uses_the_tool_of_the_release_and_a_new_token(monkeypatch, tools, chosen):
    system = make_system()
    for machine in system.machines.values():
        machine.exists.side_effect = [f"/release/{tool}" for tool in tools].__contains__
    restore = AsyncMock()
    monkeypatch.setattr(file_backups, "restore", restore)
    for _ in range(2):
        assert asyncio.run(system.restore_cluster(b"")).by == f"{chosen} snapshot restore"
    commands = [call.args[2]("file") for call in restore.call_args_list]
    assert {command[0] for command in commands} == {f"/release/{chosen}"}
    assert [command[-1][-1] for command in commands] == list("111222")


def test_a_missing_tool_is_reported_before_the_run_only_if_a_backup_is_planned():
    system = make_system()
    system._build.program = AsyncMock()
    for machine in system.machines.values():
        machine.exists.return_value = False
    cluster = Mock(machines=system.machines)
    asyncio.run(system.setup(cluster))
    system.backups_planned = True
    with pytest.raises(api.MissingError, match=r"n1 has no etcdctl in /release.*etcd-client"):
        asyncio.run(system.setup(cluster))
