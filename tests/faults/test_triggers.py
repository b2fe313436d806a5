"""Conformance tests of the faults that begin at a trigger. The nodes' own events show when a fault began."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from harness.api.events import Elected, NodeEvent, Started
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError
from harness.verdict import Verdict

pytestmark = pytest.mark.slow

FIELDS = {"name": "x", "mode": "quorum", "backend": "sim", "workload": {"rate": 30}, "time_limit_s": 4}
FAULTS = {"kill": {}, "power-cut": {}, "pause": {}, "partition": {"shape": "isolated"}, "clog": {}}
SWITCHOVER = {"switchover": {}, "target": "n2", "at_s": 0.5}


def step(fault: str, at: str, count: int = 1, **fields: Any) -> dict[str, Any]:
    return {
        fault: {**FAULTS[fault], "at": at, "count": count},
        "target": "all",
        "at_s": 0.2,
        "for_s": 2,
        **fields,
    }


def simulate(directory: Path, *faults: dict[str, Any], **fields: Any) -> tuple[RunResult, list[NodeEvent]]:
    """Return the result of a run, and the node events from just before the first step's fault onward."""
    recording = Recording(
        directory, scenario_file.parse({**FIELDS, "faults": list(faults), **fields}, "test")
    )
    result = lifecycle.perform(recording)
    from_ns = result.injections[0].from_ns - 50e6
    return result, sorted((e for e in recording.reports.events if e.at_ns > from_ns), key=lambda e: e.at_ns)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("side", ["before", "after"])
def test_a_message_arrives_only_if_the_fault_begins_after_it(tmp_path: Path, fault: str, side: str) -> None:
    """The successor needs the old primary's vote, which follows its pre-vote."""
    result, events = simulate(
        tmp_path, step(fault, f"{side}-send-vote-reply", 2, target="primary"), SWITCHOVER
    )
    injection = result.injections[0]
    assert injection.targets == ("n1",)
    assert injection.injected[0].what == f"n1 reached {side}-send-vote-reply"
    assert injection.injection_proven and injection.heal_proven
    elected = next(each for each in events if isinstance(each, Elected))
    assert (elected.at_ns < injection.from_ns + 100e6) == (side == "after")
    assert result.verdict is Verdict.PASSED, result.headline


@pytest.mark.parametrize(
    ("at", "elected"),
    [
        ("before-receive-take-over", False),
        ("after-receive-take-over", False),
        ("before-become-primary", False),
        ("before-report-elected", False),
        ("after-report-elected", True),
        ("after-become-primary", True),
    ],
)
def test_a_killed_node_performs_exactly_the_earlier_steps(tmp_path: Path, at: str, elected: bool) -> None:
    result, events = simulate(tmp_path, step("kill", at), SWITCHOVER)
    assert result.injections[0].targets == ("n2",)
    first = next(each for each in events if each.node == "n2" and isinstance(each, Elected | Started))
    assert isinstance(first, Elected) == elected


@pytest.mark.parametrize("at", ["before-receive-take-over", "before-save-meta", "before-send-ask-vote"])
def test_a_paused_node_continues_with_the_step_at_which_it_stopped(tmp_path: Path, at: str) -> None:
    result, events = simulate(tmp_path, step("pause", at, for_s=0.2), SWITCHOVER)
    elected = next(each for each in events if isinstance(each, Elected))
    assert elected.node == "n2" and 200e6 < elected.at_ns - result.injections[0].from_ns < 300e6


def test_a_trigger_neither_blocks_a_plan_that_waits_nor_ends_at_a_restart(tmp_path: Path) -> None:
    steps = [
        {"pause": {"at": "after-report-started"}, "target": "all", "as": "paused"},
        {"background": [{"wait": {"triggered": "paused"}}, {"sleep": 0.3}, {"heal": "paused"}]},
        {"wait": "next-write"},
        {"kill": {}, "target": "n3", "as": "killed"},
        {"sleep": 0.5},
        {"heal": "killed"},
    ]
    result, _ = simulate(tmp_path, steps=steps)
    pause = result.injections[0]
    assert (pause.targets, pause.healing_ns) == (("n3",), pytest.approx(pause.from_ns + 300e6))


def test_a_node_can_be_killed_at_the_end_of_a_clean_shutdown(tmp_path: Path) -> None:
    shutdown = {"stop": {}, "target": "n3", "at_s": 0.5, "for_s": 0.5}
    result, _ = simulate(tmp_path, step("kill", "before-stop"), shutdown)
    assert (result.verdict, result.injections[0].targets) == (Verdict.PASSED, ("n3",))


def test_messages_can_be_delayed_until_the_next_election(tmp_path: Path) -> None:
    steps = [
        {"sleep": 0.2},
        {"clog": {"at": "before-send-append"}, "target": "all", "as": "delayed"},
        {"wait": {"triggered": "delayed"}},
        {"wait": "new-primary"},
        {"heal": "delayed"},
    ]
    result, events = simulate(tmp_path, steps=steps)
    elected = next(each for each in events if isinstance(each, Elected))
    assert elected.at_ns < (result.injections[0].healing_ns or 0) < elected.at_ns + 300e6
    assert result.verdict is Verdict.PASSED


def test_the_example_of_the_documentation_passes(tmp_path: Path) -> None:
    page = (Path(__file__).parents[2] / "docs/reference/faults.md").read_text().partition("## Triggers")[2]
    steps = yaml.safe_load(page.split("```")[1].removeprefix("yaml"))["faults"]
    assert simulate(tmp_path, *steps)[0].verdict is Verdict.PASSED


def test_a_missed_trigger_does_not_hide_a_failure_to_recover(tmp_path: Path) -> None:
    restart = {"kill": {}, "target": "n3", "at_s": 0.5, "for_s": 1}
    settings = {"bug": "never-leave-degraded", "degrade_after_ms": 100}
    result, _ = simulate(tmp_path, step("kill", "before-stop"), restart, mode="sync", settings=settings)
    assert [each.checker for each in result.checks if each.verdict is Verdict.FAILED] == ["liveness"]


def test_a_trigger_that_occurs_too_rarely_makes_the_run_inconclusive(tmp_path: Path) -> None:
    result, _ = simulate(tmp_path, step("kill", "before-send-take-over", count=2), SWITCHOVER)
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "n1, n2, n3 did not reach before-send-take-over 2 times within 2 s" in result.headline


@pytest.mark.parametrize(
    ("fault", "at", "system", "message"),
    [
        ("kill", "before-send-apend", "reference", "id you mean .before-send-append"),
        ("pause", "flush", "reference", "at cannot be 'flush'"),
        ("kill", "before-send-append", "etcd", "for the system etcd.*allowed: write, flush"),
    ],
)
def test_an_unknown_trigger_is_a_mistake(fault: str, at: str, system: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        scenario_file.parse({**FIELDS, "system": system, "faults": [step(fault, at)]}, "test")


@pytest.mark.parametrize(("count", "is_reached"), [(1, True), (1000, False)])
def test_a_wait_for_a_crash_point_is_met_only_if_a_node_reached_it(
    tmp_path: Path, count: int, is_reached: bool
) -> None:
    steps = [
        {"kill": {"at": "flush", "count": count}, "as": "killed"},
        {"wait": {"triggered": "killed"}},
    ]
    result, _ = simulate(tmp_path, steps=steps)
    assert all(precondition.met for precondition in result.preconditions) == is_reached
