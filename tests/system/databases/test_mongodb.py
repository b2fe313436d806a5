"""The adapter for MongoDB on real servers."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.long, pytest.mark.needs("disk faults", "MongoDB")]


def assert_succeeds(directory, *arguments):
    argv = [sys.executable, "-m", *arguments, f"--results={directory}"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("mode", ["quorum", "async"])
def test_the_adapter_passes_its_check(tmp_path, mode):
    assert_succeeds(tmp_path, "harness", "system", "check", "mongodb", f"--mode={mode}")


def test_a_power_cut_loses_writes_only_if_they_do_not_wait_for_the_journal(tmp_path):
    assert_succeeds(tmp_path, "tests.support.campaigns.track_record", "*-mongodb-journal-*")
