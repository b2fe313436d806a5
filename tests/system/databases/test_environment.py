"""The caller's environment variables do not affect the clients of PostgreSQL."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.needs("power cuts", "PostgreSQL")
def test_the_variables_of_libpq_change_nothing(tmp_path: Path) -> None:
    (tmp_path / "s.yaml").write_text("{name: s, system: postgresql, mode: async, nodes: 1, time_limit_s: 1}")
    hostile = {"PGOPTIONS": "-c default_transaction_read_only=on", "PGSERVICE": "none"}
    command = [sys.executable, "-m", "harness", "run", "s.yaml"]
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | hostile, capture_output=True, check=False)
    assert done.returncode == 0, done
