"""Tests of transactions during a failover of real SQL servers."""

import json
import subprocess
import sys

import pytest


@pytest.mark.needs("power cuts", "PostgreSQL", "mariadbd")
@pytest.mark.parametrize(
    ("system", "workload"),
    [
        ("postgresql", "bank"),
        *(
            pytest.param(*case, marks=pytest.mark.long)
            for case in (("postgresql", "list-append"), ("mariadb", "bank"), ("mariadb", "list-append"))
        ),
    ],
)
def test_an_asynchronous_failover_loses_whole_transactions_and_shows_no_anomaly(system, workload, tmp_path):
    (tmp_path / "run.yaml").write_text(f"""
name: failover
system: {system}
mode: async
nodes: 2
workload: {{name: {workload}, clients: 3, rate: 40}}
time_limit_s: 7
faults:
  - {{partition: {{shape: primary-isolated}}, at_s: 1, as: old}}
  - {{kill: {{}}, target: $old, at_s: 4}}
  - {{promote: {{}}, target: most-advanced, at_s: 4.5}}
""")
    command = [sys.executable, "-m", "harness", "run", "run.yaml", "--json"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False)
    result = json.loads(done.stdout)
    checks = {check["checker"]: check for check in result["checks"]}
    assert result["verdict"] == "passed" and result["lost"] == result["permitted"] > 0, result
    assert checks["transfers" if workload == "bank" else "transactions"]["applies"]
