"""With the real plugins: every test case of every plan is a scenario that its system, faults and workload take."""

from pathlib import Path

import pytest

from harness.api.contract import Mode
from harness.scenario import assembly, scenario_file
from harness.scenario.builtin import examples
from harness.scenario.builtin.matrix import Plan
from harness.scenario.scenario import Scenario
from harness.verify.verification import Verification
from tests.support.effort import sample

TEXTS = dict(examples.texts())


@pytest.mark.parametrize("name", TEXTS)
def test_an_example_scenario_parses_and_has_a_description_and_an_expectation(name: str) -> None:
    scenario = scenario_file.parse(TEXTS[name], name)
    assert scenario.name == Path(name).stem
    assert scenario.description
    assert scenario.expect, "an example scenario is there to show something"
    assert scenario_file.parse(scenario_file.dump(scenario), name) == scenario


def test_there_is_an_example_scenario_of_every_mode() -> None:
    modes = {scenario_file.parse(text, name).mode for name, text in TEXTS.items()}
    assert modes >= set(Mode) - {Mode.QUORUM}


@pytest.mark.slow
@pytest.mark.parametrize("nodes", sample([3, 5], [5]))
def test_every_test_case_of_the_matrix_is_a_valid_scenario(nodes: int) -> None:
    test_cases = Verification(Plan(full=True, nodes=nodes)).runs
    assert len(test_cases) > 100
    for test_case in test_cases:
        assert not test_case.skipped
        assert (
            scenario_file.parse(scenario_file.dump(test_case.scenario), test_case.name) == test_case.scenario
        )
        assembly.system(test_case.scenario)


def test_the_default_scenario_needs_nothing_but_a_name_and_a_mode() -> None:
    for mode in Mode:
        assert scenario_file.parse(f"name: x\nmode: {mode}\n", "s.yaml") == Scenario(name="x", mode=mode)
