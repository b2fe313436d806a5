"""Servers that give up root have a place for their data, on each backend that has users."""

import asyncio
from pathlib import Path

import pytest

from harness.api.capabilities import PowerControl, WipeableDisk
from harness.api.machine import ClusterConfig, UserDirectories
from harness.errors import NodeError
from nodes.backends.local.backend import LocalCluster
from nodes.backends.ssh.cluster import SshCluster
from tests.support.backends.local_cluster import Lines, on_cluster
from tests.support.backends.ssh_lab import Lab

pytestmark = pytest.mark.needs("SSH hosts")

SERVER = """
test $(id -u) = $(id -u nobody) || exit 2
cd "$1" && echo data > file && sync file && echo written
ls .. && echo listed
ls "$2" && echo entered
echo up
exec sleep 60
"""
AS_NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "sh", "-c", SERVER, "sh")


async def serve(machine: object) -> None:
    """Run a server that is nobody, and look that its data are kept as long as others'."""
    assert (
        isinstance(machine, UserDirectories)
        and isinstance(machine, PowerControl)
        and isinstance(machine, WipeableDisk)
    )
    for life in range(3):
        directory = await machine.directory_of("nobody")
        said = Lines()
        kept = (await machine.run(["cat", f"{directory}/file"])).stdout
        assert kept == (b"data\n" if life == 1 else b""), life
        await machine.start("server", [*AS_NOBODY, directory, machine.directory], on_line=said)
        await said.wait_for(b"up")
        assert said.seen == [b"written", b"up"], (
            "it can write there, list nothing above, and enter nothing else"
        )
        if life:
            await machine.wipe()
        else:
            await machine.cut_power()
            await machine.restore_power()
    with pytest.raises(
        NodeError, match=r"cannot create a directory for the user stranger: id: .*no such user"
    ):
        await machine.directory_of("stranger")


async def kinds(local: LocalCluster) -> None:
    await serve(local.machines["n1"])
    lab = await Lab.build(local)
    config = ClusterConfig(names=("n1", "n2"), directory=lab.directory / "run")
    hosts = SshCluster(config, lab.hosts())
    try:
        await hosts.up()
        await asyncio.gather(*(serve(machine) for machine in hosts.machines.values()))
    finally:
        await hosts.down()
    assert not any([await lab.left_behind(name) for name in hosts.machines])


def test_a_server_that_gives_up_root_has_a_directory_of_its_own(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)  # as root's home is, below which runs often are
    on_cluster(kinds, tmp_path, machines=2)
