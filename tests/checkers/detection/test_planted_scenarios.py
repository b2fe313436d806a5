"""The planted-bug scenarios of `make vm` also find the bugs in simulation, without false positives."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.record.recording import Recording
from harness.run.lifecycle import perform
from harness.scenario import scenario_file
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.effort import sample

pytestmark = pytest.mark.slow

FILES = sorted((Path(__file__).parents[3] / "vagrant" / "planted").glob("*.yaml"))


def scenario_of(file: Path, seed: int) -> Scenario:
    return replace(scenario_file.load(file), backend="sim", seed=seed)


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
@pytest.mark.parametrize("seed", sample([1, 2, 3], [1]))
def test_each_scenario_finds_its_planted_bug(tmp_path: Path, file: Path, seed: int) -> None:
    scenario = scenario_of(file, seed)
    assert scenario.settings["bug"] == scenario.name == file.stem
    assert perform(Recording(tmp_path, scenario)).verdict is Verdict.FAILED


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_each_scenario_passes_without_its_planted_bug(tmp_path: Path, file: Path) -> None:
    scenario = scenario_of(file, 1)
    settings = {name: value for name, value in scenario.settings.items() if name != "bug"}
    result = perform(Recording(tmp_path, replace(scenario, settings=settings)))
    assert result.verdict is Verdict.PASSED, [check for check in result.checks if check.findings]


def test_there_is_a_scenario_for_each_acknowledgement_bug() -> None:
    assert {file.stem for file in FILES} == {
        "ack-before-local-flush",
        "ack-before-replica-flush",
        "lose-last-group-commit-batch",
        "old-primary-not-fenced",
    }
