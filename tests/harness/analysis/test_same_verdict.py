"""A run, its directory and the history in it have one verdict."""

import pytest

from harness.api.contract import Mode
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import overrides, scenario_file
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from nodes.systems.reference import ReferenceSystem
from tests.support.command import acked

pytestmark = pytest.mark.slow

EXAMPLE = ReferenceSystem.traits.examples


def unshape(workload: str, mode: Mode = Mode.QUORUM, **settings: str) -> Scenario:
    return Scenario(
        name="calm", mode=mode, backend="sim", workload=workload, settings=settings, time_limit_s=1.0, seed=3
    )


@pytest.fixture
def recorded(tmp_path):
    """Make a run, assert that its directory gives the same verdict when checked again, and return the run."""

    def made(scenario):
        directory = tmp_path / "run"
        directory.mkdir()
        run = lifecycle.perform(Recording(directory, scenario))
        again = acked("check", directory, "--json").json
        assert again["verdict"] == run.verdict
        assert acked("check", directory / "history.jsonl", "--json").json["verdict"] == run.verdict
        assert [(each["checker"], each["verdict"], each["summary"]) for each in again["checks"]] == [
            (each.checker, each.verdict if each.applies else None, each.summary) for each in run.checks
        ]
        return run

    return made


def example(name: str, *changes: str) -> Scenario:
    return scenario_file.load(
        EXAMPLE / name, [overrides.of_set(change) for change in ("backend=sim", *changes)]
    )


@pytest.mark.parametrize(
    "scenario,verdict",
    [
        (unshape("append"), Verdict.PASSED),
        (example("01-async-failover.yaml", "workload.name=mixed"), Verdict.PASSED),
        (example("01-async-power-cut.yaml", "settings.bug=ack-before-local-flush"), Verdict.FAILED),
    ],
    ids=["no loss", "permitted loss", "forbidden loss"],
)
def test_a_run_gets_the_same_verdict_when_it_is_checked_again(recorded, scenario, verdict):
    assert recorded(scenario).verdict is verdict


@pytest.mark.parametrize("workload", ["list-append", "bank"])
def test_a_permitted_loss_of_transactions_is_no_anomaly(recorded, workload):
    run = recorded(example("01-async-failover.yaml", f"workload.name={workload}"))
    (isolation,) = (each for each in run.checks if each.checker == "transactions")
    assert run.verdict is Verdict.PASSED and run.permitted and isolation.statistics["left_out"]
