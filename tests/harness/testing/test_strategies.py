"""The Hypothesis strategy for fault plans, as a user's suite sees it."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given

from harness.features.fuzzing.scenarios import with_promotions
from harness.record import saved_scenarios
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.testing.runs import FaultPlan
from harness.testing.strategies import fault_plans
from harness.verdict import Verdict

SUITE = """
from hypothesis import given, settings
from harness.testing.strategies import RUN_SETTINGS, fault_plans

@settings(RUN_SETTINGS, derandomize=True, max_examples={examples})
@given(steps=fault_plans({faults}, max_faults=2, time_limit_s=1))
def test_mine(acked, steps):
    acked.run(backend="sim", workload=dict(rate=50), steps=steps, {fields}).assert_passed()
"""


def run_suite(directory: Path, **values: object) -> str:
    (directory / "test_mine.py").write_text(SUITE.format(**values))
    argv = [sys.executable, "-m", "pytest", "-p", "harness.testing.plugin"]
    return subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False).stdout


@pytest.mark.slow
@pytest.mark.parametrize("system", ["reference", "redis"])
@given(plan=fault_plans())
def test_every_plan_gives_a_valid_scenario_file(system: str, plan: FaultPlan) -> None:
    fields = {"name": "x", "system": system, "mode": "async", "steps": list(plan), **plan.fields}
    scenario = with_promotions(scenario_file.parse(fields, "test"))
    assert scenario_file.parse(scenario_file.dump(scenario), "test") == scenario


@pytest.mark.parametrize(("failover", "added"), [("manual", ["promote"]), ("automatic", [])])
def test_a_crashed_primary_is_replaced_if_failover_is_manual(failover: str, added: list[str]) -> None:
    steps = []
    for target, seconds in (("replica", 2), ("primary", 0.1), ("primary", 2)):
        steps += ({"kill": {}, "target": target, "as": "down"}, {"sleep": seconds}, {"heal": "down"})
    fields = {"name": "x", "mode": "sync", "settings": {"failover": failover}, "steps": steps}
    assert [
        step.fault for step in with_promotions(scenario_file.parse(fields, "test")).injections[3:]
    ] == added


@pytest.mark.long
def test_a_planted_bug_is_found_and_shrunk_to_a_scenario_file(tmp_path: Path) -> None:
    fields = "mode='async', settings=dict(bug='log-not-replayed')"
    output = run_suite(tmp_path, examples=30, faults="'pause', 'stop'", fields=fields)
    assert "1 failed" in output and output.count("Acked's report") == 1, output
    (path,) = set(re.findall(r"To repeat this example: acked run (\S+)", output))
    scenario = saved_scenarios.load(Path(path))
    assert [step.fault for step in scenario.injections] == ["stop"]
    (tmp_path / "again").mkdir()
    assert lifecycle.perform(Recording(tmp_path / "again", scenario)).verdict is Verdict.FAILED


@pytest.mark.slow
def test_a_plan_without_effect_is_discarded_and_listed(tmp_path: Path) -> None:
    # A single node cannot be partitioned from other nodes.
    output = run_suite(tmp_path, examples=1, faults="'partition', 'pause'", fields="mode='async', nodes=1")
    assert re.search("discarded in test_mine.py::test_mine:\n.*no fault had any effect", output), output
    assert "1 passed" in output
