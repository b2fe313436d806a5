"""Builds the scenario of a test case of the matrix."""

from msgspec.structs import replace

from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.builtin.planning import Runnable, plan_test_case
from harness.scenario.scenario import Scenario


def matrix_scenario(base_scenario: Scenario, scenario_id: FaultScenarioId, seed: int) -> Scenario:
    """Return the scenario of a test case. If it is not applicable, `does_not_apply` says why."""
    planned = plan_test_case(base_scenario, scenario_id, seed)
    if isinstance(planned, Runnable):
        return planned.scenario
    assert not planned.applies, planned
    return replace(base_scenario, does_not_apply=planned.reason)
