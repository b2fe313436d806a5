"""Which fault patterns Acked finds in simulated runs."""

import pytest

from harness.analysis import fault_patterns, run_analysis
from harness.api.checker import Limits
from harness.api.configuration import FaultPattern
from harness.api.contract import Mode
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario.builtin import matrix
from harness.scenario.scenario import Scenario
from tests.support.fault_patterns import PATTERNS
from tests.support.planned import matrix_scenario

pytestmark = pytest.mark.slow


def patterns_of(directory, name, mode=Mode.ASYNC):
    base_scenario = Scenario(
        name="x", mode=mode, backend="sim", rate=30, time_limit_s=4, settings={"failover": "manual"}
    )
    scenario = matrix_scenario(base_scenario, matrix.FaultScenarioId(name), seed=1)
    result = lifecycle.perform(Recording(directory, scenario))
    recording = Recording(directory, scenario)
    return fault_patterns.find(
        run_analysis.build_recorded_run(recording, recording.state, Limits()), result.causes
    )


@pytest.mark.parametrize("name", PATTERNS)
def test_a_scenario_has_exactly_its_patterns(tmp_path, name):
    assert patterns_of(tmp_path, name) == PATTERNS[name]


def test_a_primary_that_blocks_has_not_acknowledged_writes_alone(tmp_path):
    assert patterns_of(tmp_path, "primary-isolated", Mode.SEMI_SYNC) == (FaultPattern.FAILOVER,)


def test_the_roles_follow_each_failover(tmp_path):
    patterns = patterns_of(tmp_path, "replica-disk-fails", Mode.SEMI_SYNC)
    assert FaultPattern.REPLICA_POWER_CUT in patterns and FaultPattern.STALE_PRIMARY not in patterns
