"""The owner of a run's directory cannot redirect the paths by which root reaches the machines' disks."""

import os
from pathlib import Path

import pytest

from nodes.backends.local.backend import LocalCluster
from tests.support.backends.local_cluster import on_cluster

pytestmark = pytest.mark.needs("machines")


def swap_for_link(directory: Path) -> None:
    directory.rename(directory.with_name("moved"))
    directory.symlink_to(os.environ["VICTIM"])


async def works_after_a_swap(cluster: LocalCluster) -> None:
    n1 = cluster.machines["n1"]
    swap_for_link(Path(os.environ["SWAPPED"]))
    await n1.service.hardware.replace_disk()
    assert (await n1.run(["sh", "-c", "echo data > ~/file; cat ~/file"])).stdout == b"data\n"


@pytest.mark.parametrize("swapped", ["run", "run/machines"])
def test_a_directory_that_becomes_a_link_during_the_run_is_not_followed(swapped: str, tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.mkdir()
    environment = os.environ | {"SWAPPED": str(tmp_path / swapped), "VICTIM": str(victim)}
    on_cluster(works_after_a_swap, tmp_path / "run", machines=1, env=environment)
    assert not list(victim.iterdir())
    assert not list(tmp_path.rglob("n1")), "the disk is removed from the directory that was moved"
