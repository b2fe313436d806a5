"""The adapter for MongoDB on real servers."""

import subprocess
import sys

import pytest

from tests.support.backends.local_cluster import on_cluster
from tests.support.backends.ssh_lab import Lab

pytestmark = [pytest.mark.long, pytest.mark.needs("disk faults", "MongoDB")]


def assert_succeeds(directory, *arguments):
    argv = [sys.executable, "-m", *arguments, f"--results={directory}"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("mode", ["quorum", "async"])
def test_the_adapter_passes_its_check(tmp_path, mode):
    assert_succeeds(tmp_path, "harness", "system", "check", "mongodb", f"--mode={mode}")


def test_a_secondary_and_the_primary_can_be_replaced(tmp_path):
    options = ("--system=mongodb", "--mode=quorum", "--scenario=member-replaced", "--seed=1")
    assert_succeeds(tmp_path, "harness", "verify", *options)


def test_a_power_cut_loses_writes_only_if_they_do_not_wait_for_the_journal(tmp_path):
    assert_succeeds(tmp_path, "tests.support.campaigns.track_record", "*-mongodb-journal-*")


async def over_ssh(local):
    lab = await Lab.build(local, room="3g")
    (lab.directory / "s.yaml").write_text(
        "{name: s, system: mongodb, mode: quorum, nodes: 1, time_limit_s: 2}"
    )
    status, out, err = await lab.run_command("run", "s.yaml", f"--nodes-file={lab.nodes_file()}")
    assert status == 0, out + err


@pytest.mark.needs("SSH hosts")
def test_a_host_runs_its_copy_of_the_release(tmp_path):
    on_cluster(over_ssh, tmp_path, machines=1, timeout_s=300)
