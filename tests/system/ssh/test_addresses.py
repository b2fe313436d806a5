"""Hosts with several cards and addresses, of one version of IP or both: found where everybody reaches them."""

from pathlib import Path

import pytest

from harness.api.machine import CLIENTS, ClusterConfig
from nodes.backends.local.backend import LocalCluster
from nodes.backends.ssh.cluster import SshCluster
from tests.support.backends.local_cluster import on_cluster
from tests.support.backends.ssh_lab import Lab, name_of

pytestmark = pytest.mark.needs("SSH hosts")


async def found(local: LocalCluster) -> None:
    """Names stand first for an address that is silent; a cut is whole all the same, and nothing else is cut."""
    lab = await Lab.build(local)
    cluster = SshCluster(
        ClusterConfig(names=tuple(local.machines), directory=lab.directory / "run"), lab.hosts(by_name=True)
    )
    try:
        await cluster.up()
        assert [machine.address for machine in cluster.machines.values()] == [
            machine.address for machine in local.machines.values()
        ]
        await cluster.cut("k", [("n1", "n2"), ("n2", "n1"), (CLIENTS, "n2")])
        assert not await cluster.reach("n1", "n2")
        assert not await cluster.reach(CLIENTS, "n2")
        assert await cluster.reach(CLIENTS, "n1")
        await cluster.restore_links("k")
        assert await cluster.reach("n1", "n2")
    finally:
        await cluster.down()


def test_hosts_whose_names_resolve_to_several_addresses_are_reached(tmp_path: Path) -> None:
    on_cluster(found, tmp_path, machines=2)


async def jump(local: LocalCluster) -> None:
    """The first host on the way has a name that stands first for a silent address, too."""
    lab = await Lab.build(local)
    config = lab.directory / "ssh_config"
    config.write_text(f"Host *\n  IdentityFile {lab.key}\nHost n1.*\n  ProxyJump root@{name_of('n2')}\n")
    hosts = lab.hosts(by_name=True, ssh_config=str(config))
    cluster = SshCluster(ClusterConfig(names=("n1",), directory=lab.directory / "run"), hosts)
    try:
        await cluster.up()
        assert (await cluster.machines["n1"].run(["echo", "here"])).stdout == b"here\n"
    finally:
        await cluster.down()


def test_a_host_is_reached_through_a_jump_host(tmp_path: Path) -> None:
    on_cluster(jump, tmp_path, machines=2)


def test_hosts_are_reached_over_ipv6_only(tmp_path: Path) -> None:
    on_cluster(found, tmp_path, machines=2, ip=6)
