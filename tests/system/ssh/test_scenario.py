"""A whole run over SSH: the file that runs on other machines, unchanged, with its verdict and its evidence."""

import json
from pathlib import Path

import pytest

from nodes.backends.local.backend import LocalCluster
from tests.support.backends.local_cluster import on_cluster
from tests.support.backends.ssh_lab import Lab

pytestmark = pytest.mark.needs("SSH hosts")

SCENARIO = """
name: over-ssh
mode: quorum
time_limit_s: 9
ready_s: 60
recovery_s: 60
faults:
  - {kill: {}, target: primary, at_s: 1, for_s: 1}
  - {partition: {shape: primary-isolated}, at_s: 3.5, for_s: 1.5}
  - {power-cut: {}, target: primary, at_s: 6.5, for_s: 1}
expect: {recovered: "yes"}
"""


async def kill_partition_and_power_cut(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    (lab.directory / "scenario.yaml").write_text(SCENARIO)
    nodes = str(lab.nodes_file())
    done = await lab.run_command(
        "run", "scenario.yaml", "--nodes-file", nodes, "--directory", "run", "--json", timeout_s=300
    )
    assert done.code == 0, done
    result = json.loads(done.out)
    assert result["verdict"] == "passed", result
    assert result["acknowledged"] > result["lost"] == 0
    assert not result["warnings"], result["warnings"]
    injections = [
        json.loads(line) for line in (lab.directory / "run/injections.jsonl").read_text().splitlines()
    ]
    healed = {one["fault"] for one in injections if one["healed"] and all(p["shown"] for p in one["healed"])}
    assert healed == {"kill", "partition", "power-cut"}
    for name in local.machines:
        assert await lab.left_behind(name) == "", await lab.left_behind(name)


def test_a_run_with_kill_partition_and_power_cut_works_over_ssh(tmp_path: Path) -> None:
    on_cluster(kill_partition_and_power_cut, tmp_path, machines=3, timeout_s=400)


SIDE_BY_SIDE = """
name: anywhere
mode: quorum
time_limit_s: 4
ready_s: 60
recovery_s: 60
faults:
  - {kill: {}, target: primary, at_s: 1, for_s: 1}
"""


async def side_by_side(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    (lab.directory / "anywhere.yaml").write_text(SIDE_BY_SIDE)
    backends = ("sim", "local", "ssh")
    done = await lab.run_command(
        *("verify", "anywhere.yaml", "--nodes-file", str(lab.nodes_file()), "--json", "--results", "runs"),
        *(option for backend in backends for option in ("--backend", backend)),
        timeout_s=300,
    )
    assert done.code == 0, done
    result = json.loads(done.out)
    test_cases = [test_case["example"] for test_case in result["test_cases"]]
    assert {test_case["title"] for test_case in result["test_cases"]} == {"anywhere"}
    assert [(test_case["backend"], test_case["verdict"]) for test_case in test_cases] == [
        (backend, "passed") for backend in backends
    ]
    assert len({test_case["seed"] for test_case in test_cases}) == 1
    assert all(test_case["acknowledged"] > 50 for test_case in test_cases)
    page = (Path(result["directory"]) / "report.html").read_text()
    assert "Side by side" in page
    assert all(f"anywhere-{backend}/report.html" in page for backend in backends)


@pytest.mark.long
def test_one_scenario_runs_on_three_backends_side_by_side(tmp_path: Path) -> None:
    on_cluster(side_by_side, tmp_path, machines=3, timeout_s=400)


TWO_DISKS = """
name: two-disks
mode: semi_sync
time_limit_s: 4
ready_s: 60
recovery_s: 20
faults:
  - {disk-loss: {}, target: n1, at_s: 2, for_s: 1}
  - {disk-loss: {}, target: n2, at_s: 2, for_s: 1}
"""


async def with_an_operator(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    (lab.directory / "disks.yaml").write_text(TWO_DISKS)
    backends = ("sim", "local", "ssh")
    done = await lab.run_command(
        *("verify", "disks.yaml", "--nodes-file", str(lab.nodes_file()), "--json", "--results", "runs"),
        *(option for backend in backends for option in ("--backend", backend)),
        timeout_s=300,
    )
    assert done.code == 0, done
    result = json.loads(done.out)
    test_cases = [test_case["example"] for test_case in result["test_cases"]]
    assert [(test_case["backend"], test_case["verdict"]) for test_case in test_cases] == [
        (backend, "passed") for backend in backends
    ]
    for backend in backends:
        run = Path(result["directory"]) / "test_cases" / f"two-disks-{backend}"
        rescue = json.loads((run / "results.json").read_text())["injections"][-1]
        assert (rescue["fault"], rescue["targets"], rescue["compared"]) == (
            "promote",
            ["n3"],
            ["n1", "n2", "n3"],
        )


@pytest.mark.long
def test_an_operator_helps_on_three_backends_alike(tmp_path: Path) -> None:
    on_cluster(with_an_operator, tmp_path, machines=3, timeout_s=400)
