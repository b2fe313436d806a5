"""With an upgrade, the faults of the matrix happen while the nodes run different releases."""

from pathlib import Path
from typing import Any

import pytest

from harness.api import Mode
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin import planning
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

ADAPTER = """
from harness import api
from nodes.systems.reference import ReferenceSystem

class Upgraded(ReferenceSystem, api.Maintenance):
    upgraded = frozenset()

    def upgrades(self):
        return True

    async def upgrade(self, node):
        self.upgraded |= {node}
        return "15.1"

    async def version(self, node):
        return "15.1" if node in self.upgraded else "15.0"

class NotUpgraded(Upgraded):
    async def version(self, node):
        return "15.18"
"""


def plan(name: str, seed: int = 1, **fields: Any) -> Scenario:
    usual = {"name": "x", "mode": Mode.ASYNC, "system": "redis", "settings": {"upgrade_to": "7.2.4"}}
    planned = planning.plan_test_case(Scenario(time_limit_s=4, **usual | fields), FaultScenarioId(name), seed)
    assert isinstance(planned, planning.Runnable)
    return planned.scenario


def simulate(directory: Path, adapter: str, name: str) -> Any:
    (directory / "adapter.py").write_text(ADAPTER)
    system = f"{directory}/adapter.py:{adapter}"
    scenario = plan(name, system=system, mode=Mode.QUORUM, settings={}, backend="sim")
    return lifecycle.perform(Recording(directory, scenario))


def test_the_seed_chooses_some_replicas_to_upgrade_before_the_faults() -> None:
    unchanged = plan("primary-destroyed", settings={}).injections
    upgraded = set()
    for seed in range(12):
        scenario = plan("primary-destroyed", seed)
        upgrades = scenario.injections[: -len(unchanged)]
        assert scenario.injections[len(upgrades) :] == unchanged
        assert {step.fault for step in upgrades} == {"stop"}
        upgraded.add(frozenset(step.target for step in upgrades))
    assert upgraded == {frozenset({"n2"}), frozenset({"n3"}), frozenset({"n2", "n3"})}
    assert scenario_file.parse(scenario_file.dump(scenario), "printed").steps == scenario.steps


@pytest.mark.parametrize(
    "name", ["probe", "latency", "rolling-restart", "early-power-cut", "disk-log", "backup-restored"]
)
def test_a_scenario_that_an_earlier_upgrade_would_change_keeps_its_steps(name: str) -> None:
    assert plan(name).steps == plan(name, settings={}).steps


@pytest.mark.parametrize("name", ["primary-destroyed", "stale-node-returns"])
def test_a_failover_with_mixed_versions_passes_and_names_both(name: str, tmp_path: Path) -> None:
    result = simulate(tmp_path, "Upgraded", name)
    assert result.verdict is Verdict.PASSED, result.headline
    assert result.versions == ("15.0", "15.1")


def test_a_node_that_does_not_run_the_new_release_makes_the_run_inconclusive(tmp_path: Path) -> None:
    result = simulate(tmp_path, "NotUpgraded", "primary-restarts")
    assert result.verdict is Verdict.INCONCLUSIVE
    assert result.injections[0].healed[-1].what.endswith("runs 15.18 now, but it was upgraded to 15.1")
