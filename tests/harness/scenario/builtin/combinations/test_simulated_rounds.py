"""Rounds run in the simulator: their time limit, their reads, their coverage, and the reduction of a failure."""

import math
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api import Mode
from harness.api.steps import rounds_in
from harness.batch.conclude import combinations, tested
from harness.batch.execute.counterexamples import ROUND_TRIES, ShrinkQueue
from harness.batch.plan.suite import PlannedRun, Purpose
from harness.batch.record.known_findings import KnownFinding
from harness.nightly.plan_file import load_plan
from harness.randomness import Draws
from harness.record.recording import Recording
from harness.record.result import Resemblance, RootCause, RoundResult, RunResult
from harness.report import tables
from harness.report.links import Links
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin import planning
from harness.scenario.builtin.combinations import rounds, runs
from harness.scenario.builtin.matrix import Plan
from harness.scenario.scenario import Scenario
from harness.scenario.yaml_document import ScenarioError
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support.command import acked
from tests.support.effort import sample
from tests.support.fakes.batch import EMPTY, batch, case
from tests.support.fakes.fuzz_runs import LOST, RuledRuns, outcome, run_suite

RECOVERY = [{"wait": {"acknowledged": 5}}, {"wait": {"caught-up": "all"}}]
RESTART = {
    "round": {"fault": "kill"},
    "steps": [{"kill": {}, "target": "replica", "as": "down"}, {"sleep": 1}, {"heal": "down"}, *RECOVERY],
}
UNMET = {"round": {}, "steps": [{"wait": "new-primary", "within_s": 0.2, "else": "continue"}]}
IDLE = {"round": {}, "steps": [{"kill": {}, "target": "primary - primary", "optional": True}]}
CUT = {
    "round": {"fault": "power-cut"},
    "steps": [{"power-cut": {}, "target": "all", "as": "cut"}, {"heal": "cut"}, *RECOVERY],
}
PLAN = Plan(modes=(Mode.QUORUM,), fault_scenarios=("combinations",), backends=("sim",))


def document(*steps: Any, **fields: Any) -> dict[str, Any]:
    usual = {"name": "x", "mode": "quorum", "backend": "sim", "time_limit_s": 1, "workload": {"rate": 30}}
    return {**usual, "steps": [{"wait": {"acknowledged": 10}}, *steps], **fields}


def simulate(directory: Path, *steps: Any, **fields: Any) -> RunResult:
    return lifecycle.perform(Recording(directory, scenario_file.parse(document(*steps, **fields), "test")))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "failover", "nodes"),
    sample(
        [
            (mode, failover, nodes)
            for mode in Mode
            for failover in ("automatic", "manual")
            for nodes in (3, 5)
        ],
        [(Mode.SEMI_SYNC, "manual", 3), (Mode.QUORUM, "automatic", 3)],
    ),
)
def test_the_correct_store_passes(tmp_path: Path, mode: Mode, failover: str, nodes: int) -> None:
    fields = {"mode": mode, "nodes": nodes, "settings": {"failover": failover}, "combinations_s": 40}
    for planned in planning.plan_combinations(Scenario(name="x", backend="sim", time_limit_s=4, **fields), 1):
        (tmp_path / planned.title).mkdir()
        result = lifecycle.perform(Recording(tmp_path / planned.title, planned.scenario))
        assert result.verdict is Verdict.PASSED, result.headline
        assert sum(round_.effective for round_ in result.rounds) > len(result.rounds) / 2
        assert result.lost == 0 or mode is Mode.ASYNC


def test_a_round_erases_only_one_of_several_spare_replicas(tmp_path: Path) -> None:
    scenario = Scenario(name="x", mode=Mode.HYBRID, nodes=5, backend="sim", time_limit_s=4, rate=25)
    table = runs.table_of(scenario)
    wanted = ("erased-disk", "catch-up", "replica", "short", "rebuild", "heal")
    row = next(row for row in table.combinations if tuple(map(str, row[:-1])) == wanted)
    scenario = planning.with_steps(
        scenario, lambda timing: iter([rounds.round_of(row, table, timing, Draws(1))])
    )
    result = lifecycle.perform(Recording(tmp_path, scenario))
    assert result.verdict is Verdict.PASSED, result.headline
    assert len({node for injection in result.injections for node in injection.targets}) == 1


def test_no_round_begins_after_the_time_limit_and_the_others_are_not_missed(tmp_path: Path) -> None:
    result = simulate(tmp_path, *[RESTART] * 6, combinations_s=2)
    assert result.verdict is Verdict.PASSED, result.headline
    assert len(result.rounds) == len(result.injections) == 2
    assert not result.faults.skipped


def test_a_round_without_effect_is_harmless_unless_no_other_has_an_effect(tmp_path: Path) -> None:
    for name in ("some", "none"):
        (tmp_path / name).mkdir()
    result = simulate(tmp_path / "some", UNMET, RESTART, IDLE)
    assert [round_.effective for round_ in result.rounds] == [False, True, False]
    assert result.verdict is Verdict.PASSED and "1 of 3 rounds took effect" in result.headline
    result = simulate(tmp_path / "none", UNMET, *RESTART["steps"])
    assert result.verdict is Verdict.INCONCLUSIVE and "0 of 1 round took effect" in result.headline


def test_a_backup_may_fail_but_its_moment_counts_only_if_the_fault_begins_during_it(tmp_path: Path) -> None:
    def round_with(*before_kill: Any) -> dict[str, Any]:
        backup = {"backup": {}, "target": "n1", "as": "backup", "optional": True}
        kill = {"block": [*before_kill, {"kill": {}, "target": "n1", "as": "down"}, {"heal": "down"}]}
        steps = [{"parallel": [backup, kill]}, {"heal": "backup"}, *RECOVERY]
        return {"round": {"fault": "kill", "moment": "backup"}, "steps": steps}

    result = simulate(tmp_path, round_with({"wait": {"backing-up": "backup"}}), round_with({"sleep": 1}))
    first_backup = next(injection for injection in result.injections if injection.fault == "backup")
    assert not first_backup.injection_proven
    assert [round_.effective for round_ in result.rounds] == [True, True]
    assert [round_.choices.get("moment") for round_ in result.rounds] == ["backup", None]


def test_a_round_ends_by_reading_its_keys_from_every_node(tmp_path: Path) -> None:
    first, _ = simulate(tmp_path, RESTART, UNMET).rounds
    operations = [op for op in Recording(tmp_path).history if first.from_ns <= op.call_ns <= first.until_ns]
    reads = [op for op in operations if op.process < 0]
    early_keys = {op.args[0] for op in operations if op.f == "append" and op.return_ns < reads[0].call_ns}
    assert early_keys
    for node in ("n1", "n2", "n3"):
        assert early_keys <= {key for op in reads if op.node == node for key in op.args[0]}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (document({"block": [RESTART]}), "a round cannot be inside another step"),
        (document({"round": {}}), "give a list of steps"),
        (document({"kill": {}}, combinations_s=5), "no step is a `round`"),
    ],
)
def test_a_mistake_in_rounds_is_refused(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        scenario_file.parse(fields, "test")


@pytest.mark.slow
def test_a_failure_names_its_round_and_is_reduced_to_it_by_default(tmp_path: Path) -> None:
    fields = document(UNMET, CUT, UNMET, settings={"bug": "log-not-replayed"}, recovery_s=5)
    (tmp_path / "x.yaml").write_text(scenario_file.dump(scenario_file.parse(fields, "test")))
    output = acked("verify", "x.yaml", "--backend=sim", cwd=tmp_path, code=1).text
    assert "The first evidence is in round 2 (fault: power-cut)." in output
    assert "Shrunk to 1 round" in output
    shrunk = [
        rounds_in(scenario_file.load(path).steps) for path in tmp_path.glob("runs/latest/shortest/*.yaml")
    ]
    assert [round_.choices for round_ in min(shrunk, key=len)] == [{"fault": "power-cut"}]


@pytest.mark.parametrize(("needed", "reported"), [((6,), 1), ((5, 6), 2), ((1, 6), 6), ((7,), 0)])
def test_a_round_is_tried_alone_and_then_with_its_predecessors(
    tmp_path: Path, needed: tuple[int, ...], reported: int
) -> None:
    suite = Verification(PLAN)
    original = rounds_in(suite.runs[0].scenario.steps)
    cause = RootCause(verdict=Verdict.FAILED, checker="durability", key="durability", title="lost", round=6)
    tried = []

    def rule(planned: PlannedRun) -> dict[str, Any]:
        present = rounds_in(planned.scenario.steps)
        if planned.purpose is Purpose.AUXILIARY:
            assert present == original[6 - len(present) : 6]
            tried.append(len(present))
        return (
            {**LOST, "causes": (cause,)} if all(original[number - 1] in present for number in needed) else {}
        )

    (finding,) = run_suite(suite, tmp_path, RuledRuns(rule), shrink=math.inf).findings
    assert (
        tried
        == [count for count in (*ROUND_TRIES[:-1], 6) if count < (reported or 7)] + [reported][:reported]
    )
    assert finding.shortest.rounds == reported
    saved = scenario_file.load(tmp_path / finding.shortest.file)
    assert len(rounds_in(saved.steps)) == (reported or len(original))


def test_an_accepted_or_recognized_finding_is_not_reduced_by_default(tmp_path: Path) -> None:
    planned, _ = Verification(PLAN).runs
    accepted = RootCause(verdict=Verdict.FAILED, checker="durability", key="old", title="old", round=6)
    known = KnownFinding(finding="old", issue="1", reason="it is harmless")
    queue = ShrinkQueue(replace(batch(known=(known,)), directory=tmp_path), (), only_rounds=True)
    issue = Resemblance(known_issue="21d", cause="a gap", fix="reboot", loses=True, evidence=None)
    recognized = replace(accepted, key="recognized", resembles=issue)
    causes = (accepted, recognized, replace(accepted, key="new"), replace(accepted, key="less-severe"))
    queue.add(planned, outcome(planned, verdict=Verdict.FAILED, causes=causes))
    assert [request.key for request in queue.requests] == ["new"]


def test_only_the_effective_rounds_of_conclusive_runs_cover_anything() -> None:
    planned, _ = Verification(PLAN).runs

    def round_with(fault: str, *, effective: bool = True) -> RoundResult:
        choices = {"fault": fault, "target": "all", "past": "nothing"}
        return RoundResult(number=1, choices=choices, from_ns=0, until_ns=1, effective=effective)

    passed = outcome(
        planned, rounds=(round_with("kill"), round_with("stop"), round_with("pause", effective=False))
    )
    inconclusive = outcome(planned, rounds=(round_with("partition"),), verdict=Verdict.INCONCLUSIVE)
    (coverage,) = combinations.coverage_of([passed, inconclusive])
    assert (coverage.rounds, coverage.effective_rounds) == (4, 2)
    assert (coverage.covered_pairs, coverage.covered_triples) == (5, 2)
    assert {"fault: pause", "fault: partition"} <= set(coverage.never_reached)
    assert {"fault: kill", "fault: torn-write"}.isdisjoint(coverage.never_reached)
    (row,) = tables.combinations(replace(EMPTY, combinations=(coverage,)), Links()).rows
    assert tuple(map(str, row[:3])) == ("quorum-combinations", "2 of 4", f"5 of {coverage.possible_pairs}")
    rows = tested.count([passed, replace(inconclusive, test_case=case("other"))])
    assert (5, 2 * coverage.possible_pairs) in [(row.count, row.total) for row in rows]
    assert not list(combinations.coverage_of([replace(passed, table=None)]))


def test_each_seed_of_a_nightly_plan_has_other_rounds_and_the_plan_can_raise_the_limit(
    tmp_path: Path,
) -> None:
    entry = "{scenarios: combinations, modes: quorum, backend: sim, set: {combinations_s: 90}}"
    (tmp_path / "plan.yaml").write_text(f"budget: 1h\nmatrix: [{entry}]\n")
    (test_case,) = load_plan(tmp_path / "plan.yaml").test_cases
    first, second = (test_case.run_of(seed).scenario for seed in (1, 2))
    assert rounds_in(first.steps)[0] != rounds_in(second.steps)[0]
    assert (first.combinations_s, second.seed) == (90, 2)
    assert test_case.run_of(1).table


@pytest.mark.slow
def test_the_runs_of_one_seed_are_not_mistaken_for_simulations_that_differ(tmp_path: Path) -> None:
    selection = ("--backend=sim", "--mode=sync", "--scenario=combinations", "--set=combinations_s=30")
    result = acked("verify", *selection, "--json", cwd=tmp_path).json
    assert (result["runs"], result["gaps"], result["verdict"]) == (2, [], "passed")
