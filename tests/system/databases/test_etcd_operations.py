"""Restores and changes of members on real servers of etcd, with the built-in adapter and with one in YAML."""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import plugins
from harness.api import Mode, NodeError, OperationFailed, System, SystemConfig, together
from harness.api.system import set_up
from harness.tasks import polls
from nodes.systems import file_backups
from tests.support.backends.local_cluster import on_cluster
from tests.support.backends.ssh_lab import Lab
from tests.support.command import acked

pytestmark = pytest.mark.needs("machines", "etcd", "etcdctl")

ONE_MEMBER_RESTORED = """
name: etcd-restored
description: An operator restores one member from a snapshot, while the other two keep running.
system: etcd
mode: quorum
steps:
  - wait: {acknowledged: 100}
  - {operate: {method: back_up}, target: n2}
  - wait: {acknowledged: 100}
  - {operate: {method: restore_backup}, target: n2}
  - wait: {acknowledged: 100}
"""

MEMBER_REPLACED = """
name: member-replaced
system: etcd
mode: quorum
# A removed member of etcd 3.4.23 can panic if it serves a read while it shuts down.
workload: {name: append, reads: 0}
steps:
  - wait: {acknowledged: 50}
  - {operate: {method: remove_member}, target: replica, as: gone}
  - wait: {acknowledged: 50}
  - {operate: {method: add_member}, target: $gone}
  - wait: {caught-up: all}
"""

COMMANDS = """
take_backup: [etcdctl, "--endpoints={host}:{ports.client}", snapshot, save, "{backup}"]
restore_backup:
  - etcdctl
  - snapshot
  - restore
  - "{backup}"
  - --name={node}
  - --data-dir={directory}
  - --initial-advertise-peer-urls=http://{host}:{ports.peer}
  - --initial-cluster={members}
remove_member:
  - sh
  - -ec
  - |
    members=$(etcdctl --endpoints={host}:{ports.client} member list)
    id=$(echo "$members" | grep -F //{target.host}: | cut -d, -f1)
    test -z "$id" || etcdctl --endpoints={host}:{ports.client} member remove "$id"
add_member:
  - sh
  - -ec
  - |
    etcdctl --endpoints={host}:{ports.client} member list | grep -F //{target.host}: ||
      etcdctl --endpoints={host}:{ports.client} member add {target.node} \\
        --peer-urls=http://{target.host}:{ports.peer}
"""


def run(directory, scenario):
    (directory / "s.yaml").write_text(scenario)
    done = acked("run", directory / "s.yaml", "--results", directory, separate=True)
    assert done.code == 0, done.text
    return json.loads((directory / "latest/results.json").read_text())


@pytest.mark.long
def test_a_member_that_is_restored_alone_does_not_rejoin_and_no_write_is_lost(tmp_path):
    result = run(tmp_path, ONE_MEMBER_RESTORED)
    (repair,) = result["state"]["incidents"]["repairs"]
    assert repair["node"] == "n2"
    assert "did not rejoin" in repair["what"]
    assert result["forbidden"] == result["permitted"] == 0


def test_a_member_is_removed_and_added_without_a_repair_or_an_unexpected_exit(tmp_path):
    result = run(tmp_path, MEMBER_REPLACED)
    removal, addition = result["injections"]
    (node,) = removal["targets"]
    remaining = ", ".join(other for other in ("n1", "n2", "n3") if other != node)
    assert removal["injected"][0]["what"].endswith(f"the members are {remaining}")
    assert addition["injected"][0]["what"].endswith("the members are n1, n2, n3")
    assert not result["state"]["incidents"]["repairs"]
    assert not result["state"]["incidents"]["unexpected_exits"]


async def remove_leader_during_status_requests(cluster):
    config = SystemConfig(mode=Mode.QUORUM, nodes=tuple(cluster.machines), settings={}, seed=0)
    system = plugins.load(System, "etcd")(config)
    await set_up(system, cluster)
    await together(map(system.start, cluster.machines.values()))
    await system.form()
    (server,) = cluster.machines["n1"].supervised().values()
    exit_status = asyncio.ensure_future(server.wait())

    async def ask_until_the_exit():
        while not exit_status.done():
            with contextlib.suppress(NodeError):
                await system.status("n1")
            await asyncio.sleep(0.001)

    async def remove():
        async for _ in polls(every_s=0.25):  # etcd refuses until the members have been connected for 5 s
            with contextlib.suppress(OperationFailed):
                await system.remove_member("n1")
                return

    await together((ask_until_the_exit(), remove()))
    assert exit_status.result() == 0


def test_requests_for_the_status_do_not_crash_a_member_during_its_removal(tmp_path):
    on_cluster(remove_leader_during_status_requests, tmp_path, machines=3)


async def restore_damaged_snapshot(cluster):
    system = plugins.load(System, "etcd")(SystemConfig(mode=Mode.QUORUM, nodes=("n1",), settings={}, seed=0))
    await set_up(system, cluster)
    await together(map(system.start, cluster.machines.values()))
    await system.form()
    machine = cluster.machines["n1"]
    script = 'etcdctl --endpoints="$1":2379 snapshot save "$2" && echo x | dd of="$2" seek=20 conv=notrunc'
    damaged = await file_backups.take(machine, lambda path: ["sh", "-c", script, "sh", machine.address, path])
    await machine.wipe()
    with pytest.raises(OperationFailed, match=r"etcdctl rejected the backup: .*expected sha256"):
        await system.restore_cluster(damaged)


def test_a_damaged_snapshot_is_rejected(tmp_path):
    on_cluster(restore_damaged_snapshot, tmp_path, machines=1)


def verify(directory, system, scenario):
    options = ("--mode=quorum", f"--scenario={scenario}", "--seed=1", "--results", directory / "results")
    done = acked("verify", "--system", system, *options, separate=True)
    assert done.code == 0, done.text


@pytest.mark.parametrize(
    "scenario", ["backup-restored", pytest.param("member-replaced", marks=pytest.mark.long)]
)
def test_the_built_in_adapter_passes(tmp_path, scenario):
    verify(tmp_path, "etcd", scenario)


async def restore_over_ssh(local):
    lab = await Lab.build(local, room="3g")
    steps = "[{wait: {acknowledged: 50}}, {backup: {}}, {restore: {}}, {wait: {acknowledged: 50}}]"
    (lab.directory / "s.yaml").write_text(
        f"{{name: s, system: etcd, mode: quorum, nodes: 1, steps: {steps}}}"
    )
    status, out, err = await lab.run_command("run", "s.yaml", f"--nodes-file={lab.nodes_file()}")
    assert status == 0, out + err


@pytest.mark.long
@pytest.mark.needs("SSH hosts")
def test_a_host_is_restored_over_ssh(tmp_path):
    on_cluster(restore_over_ssh, tmp_path, machines=1, timeout_s=300)


@pytest.mark.long
@pytest.mark.needs("go")
@pytest.mark.parametrize("scenario", ["backup-restored", "member-replaced"])
def test_an_adapter_in_yaml_passes(tmp_path, scenario):
    directory = shutil.copytree(Path(__file__).parents[3] / "docs/examples/etcd", tmp_path / "etcd")
    environment = os.environ | {"GOCACHE": str(tmp_path / "cache")}
    subprocess.run(["go", "build", "client.go"], cwd=directory, env=environment, check=True)
    file = directory / "etcd.yaml"
    file.write_text(file.read_text() + COMMANDS)
    verify(tmp_path, file, scenario)
