"""Tests of `acked verify` on real PostgreSQL servers."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.effort import sample, size

pytestmark = pytest.mark.needs("machines")


def verify(directory: Path, *options: str) -> tuple[int, dict[str, Any]]:
    done = subprocess.run(
        [sys.executable, "-m", "harness", "verify", "--json", "--results", str(directory), *options],
        capture_output=True,
        timeout=size(1200, 3600),
        check=False,
    )
    print(done.stderr.decode())
    result: dict[str, Any] = json.loads(done.stdout)
    return done.returncode, result


@pytest.mark.needs("power cuts", "PostgreSQL")
@pytest.mark.parametrize("seed", sample(range(1, 6), [1]))
def test_postgresql_loses_writes_with_a_flush_pending_only_under_remote_write(
    tmp_path: Path, seed: int
) -> None:
    modes = ("--mode=semi_sync_memory", "--mode=semi_sync")
    status, result = verify(
        tmp_path, "--system=postgresql", "--scenario=flush-pending", *modes, f"--seed={seed}"
    )
    remote_write, on = (test_case["example"] for test_case in result["test_cases"])
    assert status == 0, result["headline"]
    assert remote_write["lost"] == remote_write["permitted"] > 0
    assert (on["lost"], on["failovers"]) == (0, 1)
