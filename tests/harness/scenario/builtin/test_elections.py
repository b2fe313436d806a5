"""Tests that the election scenarios create their situations on the simulated store, and where they apply."""

from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api import Mode
from harness.api.conditions import Condition, ConditionKind
from harness.api.events import Elected, Truncated
from harness.api.injection import Injection
from harness.api.steps import (
    Check,
    Heal,
    Inject,
    Sleep,
    Step,
)
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin.elections import ELECTIONS
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.builtin.planning import Obstacle, why_omitted
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.effort import size
from tests.support.planned import matrix_scenario

CLUSTER = Scenario(name="x", mode=Mode.QUORUM, backend="sim", rate=30, time_limit_s=4)


def simulate(directory: Path, name: str, nodes: int, seed: int = 1) -> tuple[dict[str, Injection], list[Any]]:
    """Run a scenario that must pass. Return its injections by name and occurrence, and the nodes' events."""
    scenario = matrix_scenario(replace(CLUSTER, nodes=nodes), FaultScenarioId(name), seed=seed)
    assert scenario_file.parse(scenario_file.dump(scenario), "saved") == scenario
    result = lifecycle.perform(recording := Recording(directory, scenario))
    assert result.verdict is Verdict.PASSED, result.headline
    named = {}
    occurrences = Counter[str | None]()
    for injection in result.injections:
        occurrences[injection.name] += 1
        named[f"{injection.name}-{occurrences[injection.name]}"] = injection
    return named, list(recording.reports.events)


@pytest.mark.parametrize("nodes", size([3], [3, 5]))
def test_the_voters_crash_while_their_votes_are_on_the_way_to_the_winner(tmp_path: Path, nodes: int) -> None:
    named, events = simulate(tmp_path, "voter-crashes", nodes)
    old = named["old-1"]
    voters = named["voters-1"]
    winner = named["winner-1"]
    assert len({*old.targets, *voters.targets, *winner.targets}) == nodes
    assert old.until_ns < voters.healing_ns < named["last-1"].injected_ns <= winner.healing_ns
    election = [event for event in events if isinstance(event, Elected)][1]
    assert winner.targets == (election.node,)
    assert voters.injected_ns < election.at_ns < winner.injected_ns


@pytest.mark.slow
@pytest.mark.parametrize("nodes", size([5], [3, 5]))
def test_each_smallest_majority_includes_the_nodes_that_were_absent(tmp_path: Path, nodes: int) -> None:
    named, _ = simulate(tmp_path, "majority-restarts", nodes)
    assert {injection.fault for injection in named.values()} == {"kill"}, "the page cache must survive"
    returning: tuple[str, ...] = ()
    for number in range(1, 5):
        absent = named[f"absent-{number}-1"]
        restarted = named[f"rest-{number}"]
        assert absent.primary in absent.targets and len(absent.targets) == nodes // 2
        assert len({*restarted.targets, *returning} - {*absent.targets}) == nodes // 2 + 1
        returning = absent.targets


@pytest.mark.slow
@pytest.mark.parametrize("nodes", size([3], [3, 5]))
def test_the_longer_log_is_needed_for_an_election_and_is_truncated(tmp_path: Path, nodes: int) -> None:
    named, events = simulate(tmp_path, "longer-log-returns", nodes)
    old, new = named["old-1"], named["new-1"]
    assert len({*old.targets, *new.targets}) == 1 + nodes // 2
    truncation = next(event for event in events if isinstance(event, Truncated))
    assert old.targets == (truncation.node,) and old.healing_ns < truncation.at_ns < new.healing_ns


@pytest.mark.parametrize(("attempts", "applies"), [(["n2"], False), (["n2", "all"], True)])
def test_one_attempt_must_create_the_situation(tmp_path: Path, attempts: list[str], applies: bool) -> None:
    no_write = Check(Condition(ConditionKind.JUST_VOTED, ("voters",)), any_round=True)
    steps: list[Step] = []
    for target in attempts:
        steps += (Sleep(0.5), Inject("kill", target, name="voters"), Sleep(0.5), Heal(("voters",)), no_write)
    result = lifecycle.perform(Recording(tmp_path, replace(CLUSTER, steps=tuple(steps))))
    assert (result.verdict is Verdict.PASSED, result.applies) == (applies, applies)


@pytest.mark.parametrize("name", ELECTIONS)
@pytest.mark.parametrize(
    ("fields", "offered", "applies"),
    [
        ({"system": "etcd"}, True, True),
        ({"mode": Mode.ASYNC}, True, False),
        ({"settings": {"failover": "manual"}}, False, False),
        ({"system": "postgresql", "settings": {"failover": "automatic"}}, False, False),
        ({"system": "patroni", "mode": Mode.SEMI_SYNC}, False, False),
    ],
)
def test_only_a_quorum_that_elects_its_primary_is_tested(
    name: str, fields: dict[str, Any], offered: bool, applies: bool
) -> None:
    base_scenario = replace(CLUSTER, backend="local", **fields)
    omitted = why_omitted(base_scenario, FaultScenarioId(name))
    assert (omitted is None or omitted.obstacle is Obstacle.RULED_OUT) is offered
    assert (omitted is None) is applies
