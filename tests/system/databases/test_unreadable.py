"""Real servers that do not return after the faults."""

import json

import pytest

from tests.support.campaigns import skip_flush
from tests.support.command import acked

pytestmark = pytest.mark.needs("power cuts", "mariadbd")


@pytest.mark.long
@pytest.mark.needs("cc")
def test_mariadb_fails_if_it_cannot_start_without_its_index_of_binary_logs(tmp_path):
    system = (f"--system={skip_flush.__file__}:MariaDB", r"--set=settings.skip_flush.file=/binlog\.index$")
    options = ("--mode=semi_sync", "--scenario=all-lose-power", "--no-shrink")
    output = acked("verify", *system, *options, cwd=tmp_path, code=1, separate=True).text
    assert "unreadable: mariadbd on" in output
    assert "--tc-heuristic-recover" in output


STALE_BOOTSTRAP = """
name: stale-bootstrap
system: galera
mode: semi_sync_memory
ready_s: 180
recovery_s: 90
workload: {name: append, clients: 4, rate: 30}
time_limit_s: 8
steps:
  - wait: next-write
  - {kill: {}, target: n3, as: stale}
  - sleep: 7
  - {wait: next-write, within_s: 60}
  - sleep: 2
  - {kill: {}, target: n1, as: first}
  - {kill: {}, target: n2, as: second}
  - heal: stale
  - sleep: 10
  - {promote: {force: true}, target: n3}
  - {wait: next-write, within_s: 60}
  - heal: [first, second]
"""


@pytest.mark.long
def test_galera_nodes_that_were_down_rejoin_a_cluster_bootstrapped_from_a_stale_node(tmp_path):
    (tmp_path / "s.yaml").write_text(STALE_BOOTSTRAP)
    acked("run", "s.yaml", cwd=tmp_path, separate=True)
    result = json.loads((tmp_path / "runs/latest/results.json").read_text())
    verdicts = {check["checker"]: check["verdict"] for check in result["checks"]}
    assert (verdicts["liveness"], verdicts["convergence"]) == ("passed", "passed")
    assert result["lost"] > 0
