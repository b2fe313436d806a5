"""Extensions in a scenario: methods of its system, faults by path, and a guarantee beyond the contract."""

import json
from pathlib import Path
from typing import Any

import pytest

from harness.cli.command_line import main
from harness.errors import UsageError
from harness.scenario import scenario_file

MINE = """
from faults.process import Kill
from harness.api import Effect, Maintenance, OperationFailed
from nodes.systems.reference import ReferenceSystem

class Mine(ReferenceSystem, Maintenance):
    operations = {"greet": (Effect.SLOWED,), "refuse": (), "mute": (), "spread": ()}

    async def greet(self, node, word):
        return f"{word} from {node}"

    async def spread(self, node):
        return {node: "affected", "n3": "affected as well"}

    async def refuse(self, node):
        raise OperationFailed("nothing waits")

    async def mute(self, node):
        pass

    async def unlisted(self, node):
        return "done"

class Crash(Kill):
    pass
"""


def run(directory: Path, step: str, more: str = "") -> int:
    (directory / "mine.py").write_text(MINE)
    (directory / "s.yaml").write_text(
        "name: s\nsystem: ./mine.py:Mine\nmode: async\nbackend: sim\nworkload: {rate: 30}\n"
        f"faults:\n  - {{{step}, at_s: 1, for_s: 2}}\n{more}"
    )
    return main(["run", str(directory / "s.yaml"), "--results", str(directory / "runs")])


def result(directory: Path) -> Any:
    return json.loads((directory / "runs/latest/results.json").read_text())


@pytest.mark.slow
def test_the_answer_of_the_method_is_the_evidence_and_the_system_declares_the_effects(tmp_path: Path) -> None:
    assert run(tmp_path, "operate: {method: greet, args: {word: hello}}, target: n2") == 0
    (injection,) = result(tmp_path)["injections"]
    assert injection["injected"][0]["what"] == "n2: hello from n2"
    assert injection["effects"] == ["slowed"]


@pytest.mark.slow
def test_a_method_may_name_further_nodes_that_it_affected(tmp_path: Path) -> None:
    assert run(tmp_path, "operate: {method: spread}, target: n2") == 0
    assert result(tmp_path)["injections"][0]["targets"] == ["n2", "n3"]


@pytest.mark.slow
@pytest.mark.parametrize("method", ["refuse", "mute"])
def test_an_operator_method_without_evidence_is_no_pass(method: str, tmp_path: Path) -> None:
    assert run(tmp_path, f"operate: {{method: {method}}}") == 2


def test_a_cut_is_confirmed_from_the_start_of_its_probe(tmp_path: Path) -> None:
    run(tmp_path, "partition: {shape: isolated}, target: n3")
    (injection,) = result(tmp_path)["injections"]
    assert (
        0
        < injection["injected"][0]["observed_ms"] * 1_000_000
        <= injection["injected_ns"] - injection["from_ns"]
    )


def test_a_method_that_is_not_listed_has_unknown_effects(tmp_path: Path) -> None:
    run(tmp_path, "operate: {method: unlisted}")
    assert result(tmp_path)["injections"][0]["effects"] is None


@pytest.mark.parametrize(
    "step,message",
    [
        ("operate: {method: gret}", "did you mean 'greet'"),
        ("operate: {method: xyz}", "no method 'xyz'; allowed: greet, refuse, mute, spread, remove_member,"),
        ("operate: {method: xyz}", "To replace a member, use the fault remove-member."),
        ("operate: {method: restore_cluster}", "use the faults backup and restore."),
        ("operate: {method: add_member, args: {x: 1}}", "unexpected keyword argument 'x'"),
        ("operate: {method: greet}", "missing a required argument: 'word'"),
        ("operate: {}", "method is missing"),
        ("./mine.py:Crush: {}", "has no 'Crush'"),
    ],
)
def test_mistakes_in_an_operate_step_are_refused_with_their_line(
    step: str, message: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(tmp_path, step) == 64
    error = capfd.readouterr().err
    assert "s.yaml:7" in error
    assert message in error


@pytest.mark.slow
def test_a_fault_is_found_by_its_path_beside_the_scenario(tmp_path: Path) -> None:
    assert run(tmp_path, "./mine.py:Crash: {}") == 0
    assert result(tmp_path)["injections"][0]["effects"] == ["killed"]
    assert (
        main(
            [
                "run",
                str(tmp_path / "runs/latest/scenario.yaml"),
                "--trust",
                "--results",
                str(tmp_path / "again"),
            ]
        )
        == 0
    )


@pytest.mark.slow
def test_a_scenario_guarantee_forbids_a_loss_that_the_contract_permits(tmp_path: Path) -> None:
    failover, guarantee = "partition: {shape: primary-isolated}", "guarantee: no acknowledged write is lost"
    assert run(tmp_path, failover) == 0
    lost = result(tmp_path)["permitted"]
    assert run(tmp_path, failover, guarantee) == 1
    assert result(tmp_path)["forbidden"] == lost > 0
    assert "guarantees more" in (tmp_path / "runs/latest/report.html").read_text()
    assert run(tmp_path, "kill: {}, target: replica", guarantee) == 0


def test_a_system_without_methods_says_so_and_names_the_fault_that_replaces_a_node() -> None:
    text = "{name: s, system: zookeeper, mode: quorum, steps: [{operate: {method: remove_member}}]}"
    with pytest.raises(UsageError, match=r"declares none for `operate`.*disk-loss"):
        scenario_file.parse(text, "s.yaml")


def run_member_steps(directory: Path, *methods: str, nodes: int = 3) -> int:
    steps: list[object] = [{"wait": {"acknowledged": 20}}]
    for method in methods:
        steps += [{"operate": {"method": method}, "target": "n3"}, {"wait": {"acknowledged": 20}}]
    scenario = {"name": "s", "mode": "quorum", "backend": "sim", "nodes": nodes, "steps": steps}
    (directory / "s.yaml").write_text(json.dumps(scenario))
    return main(["run", str(directory / "s.yaml"), "--results", str(directory / "runs")])


@pytest.mark.slow
def test_a_member_can_be_removed_and_added_repeatedly(tmp_path: Path) -> None:
    assert run_member_steps(tmp_path, *["remove_member", "add_member"] * 2) == 0
    evidence = [injection["injected"][0]["what"] for injection in result(tmp_path)["injections"]]
    assert [what.partition(":")[0] for what in evidence] == [
        "n3 was removed",
        "n3 was added as a new member",
    ] * 2


@pytest.mark.slow
def test_a_member_that_no_step_adds_is_added_by_the_heal(tmp_path: Path) -> None:
    assert run_member_steps(tmp_path, "remove_member") == 0
    (removal,) = result(tmp_path)["injections"]
    assert "n3 was added as a new member" in removal["healed"][0]["what"]


@pytest.mark.slow
def test_adding_a_member_that_was_not_removed_has_no_effect(tmp_path: Path) -> None:
    assert run_member_steps(tmp_path, "add_member") == 2
    (addition,) = result(tmp_path)["injections"]
    assert addition["injected"][0]["what"] == "no earlier remove_member has removed n3"


def test_a_removal_that_would_change_the_majority_is_refused(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run_member_steps(tmp_path, "remove_member", nodes=4) == 64
    assert "no member can be removed" in capfd.readouterr().err
