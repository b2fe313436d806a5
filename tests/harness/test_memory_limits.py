"""A check that exceeds the memory limit is inconclusive, and does not hide other findings."""

import resource
import subprocess
import sys

import numpy as np
import pytest

from harness import host
from harness.analysis.checking import is_out_of_memory
from harness.cli import command_line

pytestmark = pytest.mark.slow


def test_the_memory_limit_refuses_large_allocations_and_is_restored_afterwards() -> None:
    before = resource.getrlimit(resource.RLIMIT_DATA)
    with host.limit(host.used_mb() + 50):
        assert len(np.zeros(1_000_000)) == 1_000_000
        with pytest.raises(MemoryError):
            np.zeros(1_000_000_000)  # more than any gap that earlier tests have left in the heap
        with host.limit(10**9):
            assert resource.getrlimit(resource.RLIMIT_DATA)[0] < 10**12, "an inner limit does not widen it"
    assert resource.getrlimit(resource.RLIMIT_DATA) == before
    assert host.available_mb() > host.used_mb() > 0


def test_a_run_whose_history_does_not_fit_is_inconclusive(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    scenario = tmp_path / "s.yaml"
    scenario.write_text("name: small\nbackend: sim\nmode: quorum\ntime_limit_s: 1\n")
    assert command_line.main(["run", str(scenario)]) == 0
    directory = tmp_path / "runs" / "latest"
    calls = (directory / "history.jsonl").read_text().count('"call":')
    with (directory / "history.jsonl").open("a") as file:
        for id_ in range(calls, calls + 2000):  # 20 million elements of 40 bytes
            file.write(f'{{"id":{id_},"process":0,"f":"get","args":[[{"999," * 10_000}1]],"call":1}}\n')
    argv = [sys.executable, "-m", "harness", "check", str(directory), "--memory-limit", "250"]
    ended = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (2, "")
    assert "the recorded run does not fit" in ended.stdout
    assert "the reports were not rewritten" in ended.stdout


@pytest.mark.parametrize(
    "error,expected",
    [
        (MemoryError(), True),
        (OSError(12, "Cannot allocate memory"), True),
        (OSError(2, "No such file"), False),
        (RuntimeError("can't start new thread"), True),
        (RuntimeError("oh"), False),
    ],
)
def test_out_of_memory_errors_are_distinguished_from_other_errors(error: Exception, expected: bool) -> None:
    assert is_out_of_memory(error) is expected
