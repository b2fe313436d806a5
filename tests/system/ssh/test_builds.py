"""A host gets a copy of the build that a scenario selects."""

import os
import shutil

import pytest

from harness.api.machine import ClusterConfig
from nodes.backends.ssh.cluster import SshCluster
from nodes.systems.releases import Build
from tests.support.backends.local_cluster import on_cluster
from tests.support.backends.ssh_lab import Lab

pytestmark = pytest.mark.needs("SSH hosts")


async def copy_runs(local):
    os.umask(0o027)
    lab = await Lab.build(local)
    directory = lab.directory / "my build"
    for name in ("bin", "conda-meta"):
        (directory / name).mkdir(parents=True)
    # As conda leaves them: a text and a program that contain the path of their directory.
    (directory / "bin/show").write_text(f"#!/bin/sh\ncat '{directory}/data'\n")
    (directory / "bin/show").chmod(0o750)
    (directory / "data").write_bytes(bytes(directory / "share").ljust(300, b"\0") + b"end")
    cluster = SshCluster(ClusterConfig(names=("n1",), directory=lab.directory / "run"), lab.hosts())
    await cluster.up()
    try:
        host, build = cluster.machines["n1"], Build("mine", {"build": str(directory)})
        program = await build.program(host, "show")
        shutil.rmtree(directory)
        done = await host.run(["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", program])
        assert done.stdout == f"{host.software}/mine/share".encode().ljust(300, b"\0") + b"end", done.stderr
        assert (await build.origin("n1")).source == f"the build in {directory}"
    finally:
        await cluster.down()
    assert not await lab.left_behind("n1")


def test_every_user_of_a_host_can_run_its_copy_of_a_build(tmp_path):
    on_cluster(copy_runs, tmp_path, machines=1)
