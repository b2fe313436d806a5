"""Steps that wait for conditions, on the simulated store."""

from pathlib import Path
from typing import Any

import pytest

from harness.api.conditions import ALL, Condition, ConditionKind
from harness.api.contract import Mode
from harness.api.events import Applied, Elected
from harness.api.fault_scenario import NEXT_WRITE, heal, restart
from harness.api.injection import Injection
from harness.api.steps import Inject, Parallel, Repeat, Sleep, Step, Unmet, Wait
from harness.history.operation import Outcome
from harness.record.recording import Recording
from harness.record.result import FaultTally
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

pytestmark = pytest.mark.slow

SECOND = 1_000_000_000
NEW_PRIMARY = Wait(Condition(ConditionKind.NEW_PRIMARY))


def simulate(directory: Path, *steps: Step, mode: Mode = Mode.QUORUM, **settings: Any) -> Recording:
    """Run the steps. Without their waits the run would end after three seconds."""
    scenario = Scenario(
        name="x", mode=mode, backend="sim", rate=40, time_limit_s=3, steps=steps, settings=settings
    )
    recording = Recording(directory, scenario)
    assert lifecycle.perform(recording).verdict is Verdict.PASSED
    return recording


def in_order(recording: Recording) -> list[Injection]:
    return sorted(recording.injections, key=lambda injection: injection.id)


def test_each_fault_lasts_until_its_primary_has_a_successor_and_the_clients_work_on(tmp_path: Path) -> None:
    failover = (Inject("kill", "primary", "old"), NEW_PRIMARY, heal("old"), Sleep(0.2))
    recording = simulate(tmp_path, Sleep(2), Repeat(failover, 3))
    elections = [event for event in recording.reports.events if isinstance(event, Elected)][1:]
    for injection, election in zip(in_order(recording), elections, strict=True):
        assert injection.injected_ns < election.at_ns < injection.healing_ns
        assert (election.node,) != injection.targets
    assert recording.state.workload.stopped_ns > injection.until_ns


def test_a_step_that_waits_holds_back_the_heal_of_an_earlier_one(tmp_path: Path) -> None:
    cut = Inject("partition", name="cut", options={"shape": "primary-isolated"})
    kill = Inject("kill", "primary", "new")
    steps = (Sleep(1), cut, NEW_PRIMARY, kill, Sleep(0.1), heal("cut"), Sleep(0.4), heal("new"))
    first, second = in_order(simulate(tmp_path, *steps, lease_ms=1400, election_ms=1500))
    assert first.targets != second.targets
    assert first.injected_ns + SECOND // 2 < second.injected_ns < first.healing_ns


@pytest.mark.parametrize(("mode", "blocks"), [(Mode.QUORUM, False), (Mode.SYNC, True)])
def test_a_wait_for_an_acknowledgement_ends_at_its_bound_if_the_mode_blocks(
    tmp_path: Path, mode: Mode, blocks: bool
) -> None:
    away = Inject("kill", "n3", "away")
    flowing = Wait(NEXT_WRITE, 2, Unmet.CONTINUE)
    steps = (
        Sleep(1),
        away,
        Sleep(0.1),
        flowing,
        *restart(Inject("pause", "n2", "paused"), 0.1),
        heal("away"),
    )
    recording = simulate(tmp_path, *steps, mode=mode)
    first, second = in_order(recording)
    assert (recording.step_outcomes[3].result.text == "no write was acknowledged within 2 s") is blocks
    assert (second.from_ns - first.injected_ns > 2 * SECOND) is blocks
    written = (op for op in recording.history if op.outcome is Outcome.OK and op.f in ("append", "delete"))
    assert any(first.injected_ns + SECOND // 10 <= op.return_ns <= second.from_ns for op in written) != blocks


def test_a_step_whose_condition_never_comes_is_skipped_and_alone_is_inconclusive(
    tmp_path: Path,
) -> None:
    text = """
    {name: x, mode: quorum, backend: sim, time_limit_s: 1, workload: {rate: 20},
     steps: [{wait: new-primary, within_s: 1, else: skip}, {kill: {}, target: n2}]}
    """
    scenario = scenario_file.parse(scenario_file.dump(scenario_file.parse(text, "x")), "x")
    result = lifecycle.perform(Recording(tmp_path, scenario))
    assert (result.verdict, result.faults.skipped) == (Verdict.INCONCLUSIVE, ("kill",))
    assert result.headline == "no fault had any effect while the clients ran"


@pytest.mark.parametrize(
    "condition", [Condition(ConditionKind.CATCHING_UP), Condition(ConditionKind.CAUGHT_UP, (ALL,))]
)
def test_a_step_is_injected_during_a_catch_up_or_after_it(tmp_path: Path, condition: Condition) -> None:
    steps = (
        Inject("flaky", "n3", options={"delay_ms": 10}),
        Sleep(0.5),
        *restart(Inject("kill", "n3", "away"), 1.5),
        Wait(condition),
        *restart(Inject("pause", "n3", "paused"), 0.1),
    )
    recording = simulate(tmp_path, *steps, batch_bytes=1, window_bytes=1, apply_delay_ms=1)
    _, absence, injection = in_order(recording)

    def applied(node: str, at_ns: int) -> int:
        events = (each for each in recording.reports.events if isinstance(each, Applied))
        return max(each.offset for each in events if each.node == node and each.at_ns <= at_ns)

    reached = applied("n3", injection.from_ns)
    assert reached > applied("n3", absence.injected_ns)
    assert (reached >= applied("n1", absence.healing_ns)) is (condition.kind is ConditionKind.CAUGHT_UP)


def test_an_optional_kill_of_a_crashed_node_is_not_reported_as_missing(tmp_path: Path) -> None:
    text = """
    {name: x, mode: quorum, backend: sim, time_limit_s: 6, workload: {rate: 20},
     steps: [{sleep: 0.3}, {kill: {}, target: n2}, {sleep: 0.3}, {kill: {}, target: n2, optional: true}]}
    """
    result = lifecycle.perform(Recording(tmp_path, scenario_file.parse(text, "x")))
    assert result.injections[1].idle
    assert (result.verdict, result.faults) == (Verdict.PASSED, FaultTally(proved=1))


def test_others_excludes_what_a_preceding_step_names_at_the_same_time(tmp_path: Path) -> None:
    both = Parallel((Inject("pause", "replica+primary", "two"), Inject("kill", "others", "rest")))
    first, second = in_order(simulate(tmp_path, Sleep(1), both, Sleep(0.1), heal("two", "rest")))
    assert sorted(first.targets + second.targets) == ["n1", "n2", "n3"]
