"""An adapter that crashes during a failover of real servers causes an error, not a violation."""

import subprocess
import sys
from pathlib import Path

import pytest

CRASHING = """
from nodes.systems.redis.server import RedisServer
from nodes.systems.redis.system import RedisSystem

async def promote(self):
    assert self.machine.name == "n1", "a slip"

RedisServer.promote, RedisServer.detach = promote, RedisServer.position
"""


@pytest.mark.needs("machines", "redis-server")
def test_an_adapter_that_crashes_in_a_failover_is_an_error_and_no_violation(tmp_path: Path) -> None:
    (tmp_path / "a.py").write_text(CRASHING)
    (tmp_path / "s.yaml").write_text(
        "{name: s, system: './a.py:RedisSystem', mode: async, nodes: 2, time_limit_s: 4, recovery_s: 3,"
        " settings: {failover: automatic, failover_after_s: 0.5}, workload: {rate: 20},"
        " faults: [{kill: {}, target: n1, at_s: 0.3, for_s: 3}]}"
    )
    argv = [sys.executable, "-m", "harness", "run", "s.yaml"]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 3 and "ended with AssertionError: a slip" in done.stdout, done
