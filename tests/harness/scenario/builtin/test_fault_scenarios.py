"""What really happens in each failure, and what each mode loses in it. The store runs in simulation."""

import itertools
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.api.conditions import ConditionKind
from harness.api.contract import Failover, Mode, contract_for
from harness.api.events import Elected
from harness.api.fault_scenario import DELAY, PIN
from harness.api.injection import Injection
from harness.api.steps import (
    Block,
    Heal,
    Inject,
    Sleep,
    is_precondition,
    least_s,
    walk,
)
from harness.history.operation import Outcome
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin.elections import ELECTIONS
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.scenario import Scenario, node_names
from harness.verdict import Verdict
from tests.support.edited_steps import with_injections, with_waits_of, without_fault
from tests.support.effort import sample, size
from tests.support.planned import matrix_scenario

SECOND = 1_000_000_000
FAILOVERS = ("automatic", "manual")


def make_test_case(mode: str, fault_scenario: str, nodes: int = 3, **settings: Any) -> Scenario:
    rate = (
        200 if fault_scenario == "disk-fills" else 30
    )  # only at the matrix's own rate does the log need a new file
    base_scenario = Scenario(
        name="x", mode=Mode(mode), nodes=nodes, backend="sim", rate=rate, time_limit_s=4, settings=settings
    )
    return matrix_scenario(base_scenario, FaultScenarioId(fault_scenario), seed=1)


def simulate(directory: Path, scenario: Scenario) -> RunResult:
    result = lifecycle.perform(Recording(directory, scenario))
    assert result.verdict is Verdict.PASSED, result.headline
    return result


def steps(result: RunResult) -> list[Injection]:
    """Return the injections of the failure's steps, without the pins and what the runbook did afterwards."""
    faults = (each for each in result.injections if not each.compared and each.fault != "pin-clients")
    return sorted(faults, key=lambda each: each.id)


def explanations(result: RunResult) -> str:
    return "\n".join(line for check in result.checks for found in check.findings for line in found.lines)


LOSING = {
    ("async", "primary-destroyed"): FAILOVERS,
    ("async", "primary-isolated"): FAILOVERS,
    ("async", "replicas-down"): FAILOVERS,
    ("async", "flush-pending"): FAILOVERS,
    ("async", "logs-diverge"): FAILOVERS,
    ("semi_sync_memory", "flush-pending"): FAILOVERS,
}
SWEEP = [
    (mode.value, fault_scenario, failover, nodes)
    for mode in Mode
    for fault_scenario in FAULT_SCENARIOS
    for failover in FAILOVERS
    for nodes in (3, 5)
    if fault_scenario not in ("crash-points", "disk-log")  # the simulator cannot run them
    if fault_scenario != "combinations"  # it has its own sweep
    if failover == "automatic" or fault_scenario not in ELECTIONS  # the matrix has no such test cases
    if not FAULT_SCENARIOS[fault_scenario].ruled_out(
        contract_for(mode, node_names(nodes), failover=Failover(failover))
    )
]
KEPT = [
    ("async", "primary-destroyed", "automatic", 3),
    ("async", "logs-diverge", "manual", 3),
    ("semi_sync_memory", "primary-destroyed", "automatic", 3),
    ("semi_sync", "primary-paused", "manual", 3),
    ("async", "replicas-down", "automatic", 3),
    ("semi_sync_memory", "flush-pending", "automatic", 3),
    ("semi_sync_memory", "flush-pending", "manual", 3),
    ("semi_sync_memory", "primary-isolated", "manual", 3),
    ("sync", "primary-isolated", "automatic", 3),
    ("quorum", "disk-fills", "automatic", 3),
    ("quorum", "partial-writes", "automatic", 3),
    ("hybrid", "disk-erased", "manual", 3),
    ("semi_sync", "brief-failovers", "automatic", 3),
    ("semi_sync", "brief-failovers", "manual", 3),
]


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "fault_scenario", "failover", "nodes"), sample(SWEEP, KEPT))
def test_every_test_case_passes_and_only_the_weak_modes_lose_writes(
    tmp_path: Path, mode: str, fault_scenario: str, failover: str, nodes: int
) -> None:
    result = simulate(tmp_path, make_test_case(mode, fault_scenario, nodes, failover=failover))
    assert result.lost == result.permitted
    if failover in LOSING.get((mode, fault_scenario), ()):
        assert result.lost
    elif mode != "async":  # whether a write is on its way when an asynchronous primary fails is luck
        assert result.lost == 0


@pytest.mark.parametrize("failover", FAILOVERS)
def test_async_loses_unreplicated_writes_and_the_operator_is_not_the_cause(
    tmp_path: Path, failover: str
) -> None:
    result = simulate(tmp_path, make_test_case("async", "primary-isolated", failover=failover))
    assert result.failovers == 1 and result.lost == result.permitted > 0
    assert "clause " in explanations(result) and "operator_promoted_non_holder" not in explanations(result)


@pytest.mark.parametrize(
    ("fault_scenario", "expected"),
    [
        ("none", []),
        ("primary-restarts", ["kill n1"]),
    ],
)
def test_a_short_fault_takes_effect_on_its_targets_before_it_heals(
    tmp_path: Path, fault_scenario: str, expected: list[str]
) -> None:
    injections = steps(simulate(tmp_path, make_test_case("semi_sync", fault_scenario)))
    assert [" ".join((each.fault, *each.targets)) for each in injections] == expected
    assert all(one.injected_ns < other.healing_ns for one in injections for other in injections)


@pytest.mark.parametrize(
    ("settings", "verdict"), [({}, Verdict.PASSED), ({"bug": "votes-not-flushed"}, Verdict.FAILED)]
)
def test_an_early_power_cut_finds_a_file_that_the_first_start_did_not_flush(
    tmp_path: Path, settings: dict[str, str], verdict: Verdict
) -> None:
    scenario = make_test_case("quorum", "early-power-cut", **settings)
    assert scenario_file.parse(scenario_file.dump(scenario), "saved").system_config({}).unflushed_setup
    assert not make_test_case("quorum", "all-lose-power").unflushed_setup
    assert lifecycle.perform(Recording(tmp_path, scenario)).verdict is verdict


def test_the_power_is_cut_several_times_and_writes_are_acknowledged_in_between(tmp_path: Path) -> None:
    cuts = steps(simulate(tmp_path, make_test_case("semi_sync", "all-lose-power")))
    assert [(each.fault, *each.targets) for each in cuts] == [("power-cut", "n1", "n2", "n3")] * len(cuts)
    assert len(cuts) > 2
    writes = [op for op in Recording(tmp_path).history if op.f in ("append", "delete") and op.outcome == "ok"]
    for one, following in itertools.pairwise(cuts):
        assert any(one.until_ns < op.return_ns <= following.from_ns for op in writes)


@pytest.mark.slow
@pytest.mark.parametrize("failover", FAILOVERS)
@pytest.mark.parametrize(
    ("fault_scenario", "before"),
    [
        ("primary-destroyed", [("partition", 1)]),
        ("primary-isolated", [("partition", 1)]),
        ("replicas-down", [("kill", 2)]),
        ("replica-lags", [("partition", 1)]),
        ("flush-pending", [("partition", 1), ("slow-disk", 1), ("power-cut", 1)]),
    ],
)
def test_the_primary_is_destroyed_before_any_replica_returns_and_stays_away_until_it_has_a_successor(
    tmp_path: Path, fault_scenario: str, before: list[tuple[str, int]], failover: str
) -> None:
    result = simulate(tmp_path, make_test_case("semi_sync", fault_scenario, failover=failover))
    earlier, (power, disk, *promotions) = steps(result)[: len(before)], steps(result)[len(before) :]
    assert [(each.fault, len(each.targets)) for each in earlier] == before
    assert [(each.fault, each.targets) for each in (power, disk)] == [
        ("power-cut", ("n1",)),
        ("disk-loss", ("n1",)),
    ]
    assert all(("n1" in each.targets) is fault_scenario.startswith("primary") for each in earlier)
    assert all(disk.injected_ns < each.healing_ns for each in earlier if each.fault != "slow-disk")
    assert [each.fault for each in promotions] == ["promote"] * (failover == "manual")
    assert all(each.until_ns < promotion.from_ns for each in earlier for promotion in promotions)
    assert (result.failovers, result.lost, disk.detail) == (1, 0, "")


ROLES = [
    ("semi_sync", {}, "n2", "n3"),
    ("sync", {}, "", "n2 n3"),
    ("quorum", {}, "n2", "n3"),
    ("hybrid", {}, "n3", "n2"),
    ("semi_sync", {"nodes": 5, "failover": "manual"}, "n2 n3 n4", "n5"),
    ("semi_sync_memory", {"nodes": 5, "k": 3}, "n2", "n3 n4 n5"),
    ("sync", {"nodes": 5, "sync_set": ["n1", "n2", "n4"]}, "n3 n5", "n2 n4"),
    ("semi_sync", {"nodes": 5}, "n2 n3", "n4 n5"),  # the primary needs a majority for its lease
    ("quorum", {"nodes": 5}, "n2 n3", "n4 n5"),
    ("hybrid", {"nodes": 5}, "n3 n4", "n2 n5"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "fields", "spare", "needed"), sample(ROLES, ROLES[::3]))
def test_the_spare_replicas_are_isolated_and_the_others_lose_power_with_a_flush_pending(
    tmp_path: Path, mode: str, fields: dict[str, Any], spare: str, needed: str
) -> None:
    by_aim = {
        each.aim: each for each in steps(simulate(tmp_path, make_test_case(mode, "flush-pending", **fields)))
    }
    targeted = {aim: " ".join(each.targets) for aim, each in by_aim.items()}
    assert [targeted.get(aim, "") for aim in ("spare", "needed", "$slow")] == [spare, needed, needed]
    assert by_aim["needed"].injected_ns < by_aim["$slow"].injected_ns < by_aim["needed"].healing_ns


def test_the_replica_loses_power_just_after_an_acknowledgement_even_if_writes_are_rare(
    tmp_path: Path,
) -> None:
    result = simulate(tmp_path, replace(make_test_case("semi_sync_memory", "flush-pending"), rate=2))
    (cut,) = (each for each in steps(result) if each.aim == "$slow")
    written = (
        op for op in Recording(tmp_path).history if op.outcome is Outcome.OK and op.f in ("append", "delete")
    )
    assert any(0 <= cut.from_ns - op.return_ns < SECOND // 100 for op in written)


def test_no_client_gives_up_on_a_server_that_flushes_for_each_in_turn() -> None:
    base_scenario = Scenario(name="x", system="mirror", mode=Mode.SYNC, clients=8)
    pending = matrix_scenario(base_scenario, FaultScenarioId("flush-pending"), seed=1)
    (delay_ms,) = (step.options["delay_ms"] for step in pending.injections if step.fault == "slow-disk")
    assert pending.clients * delay_ms < pending.operation_timeout_s * 1000


def test_the_replicas_of_async_lose_power_too(tmp_path: Path) -> None:
    _, cut, *_ = steps(simulate(tmp_path, make_test_case("async", "flush-pending")))
    assert (cut.fault, cut.targets) == ("power-cut", ("n2", "n3"))


def test_sync_acknowledges_writes_while_its_flushes_are_slow(tmp_path: Path) -> None:
    (tried,) = (
        each
        for each in simulate(tmp_path, make_test_case("sync", "flush-pending")).preconditions
        if each.waited_s
    )
    assert tried.gave_up_s is not None


@pytest.mark.parametrize(
    ("mode", "fields", "ruled_out"),
    [
        ("sync", {}, "replica-lags primary-paused logs-diverge"),
        ("sync", {"degrade_after_ms": 500}, ""),
        ("hybrid", {}, "primary-paused logs-diverge"),
        ("semi_sync", {"k": 2}, "replica-lags primary-paused logs-diverge"),
        ("semi_sync", {}, ""),
        ("async", {"nodes": 2, "failover": "manual"}, "replica-lags"),
    ],
)
def test_the_contract_decides_which_fault_scenarios_apply(
    mode: str, fields: dict[str, Any], ruled_out: str
) -> None:
    names = ("primary-destroyed", "primary-isolated", "replica-lags", "primary-paused", "logs-diverge")
    assert [
        name for name in names if make_test_case(mode, name, **fields).does_not_apply
    ] == ruled_out.split()


@pytest.mark.parametrize("fault_scenario", ["primary-isolated", "replicas-down"])
def test_a_real_database_without_a_timeout_is_tried_for_forty_seconds(fault_scenario: str) -> None:
    base_scenario = Scenario(name="x", system="postgresql", mode=Mode.SEMI_SYNC, time_limit_s=4)
    scenario = matrix_scenario(base_scenario, FaultScenarioId(fault_scenario), seed=1)
    (loss,) = (step for step in scenario.injections if step.name == "destroyed")
    wait = scenario.steps[scenario.steps.index(loss) - 1]
    assert is_precondition(wait) and (wait.condition.kind, wait.condition.seconds) == ("tried", 40)


def test_a_pause_without_a_successor_is_inconclusive_also_when_it_is_checked_again(tmp_path: Path) -> None:
    scenario = make_test_case("quorum", "primary-paused", failover="manual")
    result = lifecycle.perform(Recording(tmp_path, with_waits_of(without_fault(scenario, "promote"), 1)))
    assert (result.verdict, result.applies) == (Verdict.INCONCLUSIVE, True)
    assert result.headline.startswith("a precondition was not met: no successor of n1 acknowledged a write")
    assert run_analysis.analyze(Recording(tmp_path)).preconditions == result.preconditions


@pytest.mark.slow
def test_a_full_disk_on_which_the_store_needs_no_room_does_not_apply(tmp_path: Path) -> None:
    scenario = replace(make_test_case("quorum", "disk-fills"), rate=30, workload_options={})
    roomy = with_injections(scenario, "disk-full", options={"free_kb": 100_000})
    result = lifecycle.perform(Recording(tmp_path, roomy))
    assert (result.verdict, result.applies) == (Verdict.INCONCLUSIVE, False)
    assert "needed no new space; a larger `key_bytes`" in result.headline


def test_the_successor_is_killed_and_replaced_while_the_first_primary_is_isolated(tmp_path: Path) -> None:
    cut, kill = steps(
        simulate(tmp_path, make_test_case("quorum", "logs-diverge", lease_ms=1400, election_ms=1500))
    )
    _, second, third = (each for each in Recording(tmp_path).reports.events if isinstance(each, Elected))
    assert cut.targets == ("n1",) != kill.targets == (second.node,)
    assert cut.injected_ns < second.at_ns < kill.injected_ns < third.at_ns < cut.healing_ns


def test_a_paused_primary_wakes_only_after_its_successor_has_acknowledged_a_write(tmp_path: Path) -> None:
    result = simulate(tmp_path, make_test_case("quorum", "primary-paused", lease_ms=2000, election_ms=2100))
    (pause,) = steps(result)
    assert (pause.targets, pause.detail, result.failovers) == (("n1",), "", 1)
    assert pause.healing_ns - pause.injected_ns > 2 * SECOND


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_the_operator_waits_while_a_replica_with_a_disk_does_not_answer(tmp_path: Path, fault: str) -> None:
    scenario = make_test_case("quorum", "primary-destroyed", failover="manual")
    plan = list(with_waits_of(scenario, 2).steps)
    (promotion,) = (index for index, step in enumerate(plan) if isinstance(step, Block))
    plan[promotion] = Block((Inject(fault, "n3", name="away"), plan[promotion], Sleep(0.1), Heal(("away",))))
    result = lifecycle.perform(Recording(tmp_path, replace(scenario, steps=tuple(plan))))
    absence, promoted = [injection for injection in steps(result) if not injection.compared][-2:]
    assert "not all replicas came back within 2 s" in promoted.error and not promoted.targets
    assert absence.healing_ns - absence.injected_ns > 2 * SECOND


@pytest.mark.parametrize("target", ["most-advanced", "least-advanced"])
def test_an_operator_loses_writes_only_by_promoting_the_replica_that_lags(
    tmp_path: Path, target: str
) -> None:
    scenario = make_test_case("quorum", "replica-lags", failover="manual")
    promotion = scenario.injections[-1]
    assert promotion.target == "most-advanced"
    result = simulate(tmp_path, with_injections(scenario, "promote", target=target))
    lagging, *_, promoted = steps(result)
    careless = target == "least-advanced"
    assert (promoted.targets == lagging.targets, result.lost > 0) == (careless, careless)
    assert ("clause operator_promoted_non_holder" in explanations(result)) is careless


@pytest.mark.slow
@pytest.mark.parametrize("fault_scenario", ["primary-isolated", "replicas-down"])
@pytest.mark.parametrize("after_ms", size([90_000], [5000, 90_000]))
def test_a_fault_scenario_outlasts_the_timeout_after_which_the_primary_goes_on_alone(
    tmp_path: Path, fault_scenario: str, after_ms: int
) -> None:
    scenario = make_test_case("semi_sync", fault_scenario, failover="manual", degrade_after_ms=after_ms)
    result = simulate(tmp_path, replace(scenario, rate=10))
    assert result.lost == result.permitted > 0


@pytest.mark.slow
def test_a_divergent_log_that_is_kept_is_found(tmp_path: Path) -> None:
    scenario = replace(make_test_case("async", "logs-diverge", bug="divergent-suffix-kept"), rate=200)
    assert lifecycle.perform(Recording(tmp_path, scenario)).verdict is Verdict.FAILED


def test_a_brief_failover_ends_before_the_clients_give_up(tmp_path: Path) -> None:
    scenario = make_test_case("quorum", "brief-failovers")
    result = simulate(tmp_path, scenario)
    removals = [injection for injection in steps(result) if injection.fault != "flaky"]
    assert {injection.fault for injection in removals} == {"partition", "pause"}
    assert result.failovers == len(removals)
    for removal in removals:
        assert removal.until_ns - removal.from_ns < scenario.operation_timeout_s * SECOND


def test_clients_outlast_a_brief_failover_even_if_the_system_declares_no_timeouts() -> None:
    base_scenario = Scenario(name="x", system="postgresql", mode=Mode.SEMI_SYNC, time_limit_s=4)
    scenario = matrix_scenario(base_scenario, FaultScenarioId("brief-failovers"), seed=1)
    assert scenario.operation_timeout_s > 2 * least_s(Block(scenario.steps[2:-1]))


@pytest.mark.slow
@pytest.mark.parametrize("failover", FAILOVERS)
def test_a_wrong_answer_to_a_waiting_client_is_found(tmp_path: Path, failover: str) -> None:
    scenario = make_test_case(
        "quorum", "brief-failovers", failover=failover, bug="abandoned-write-is-acknowledged"
    )
    assert lifecycle.perform(Recording(tmp_path, scenario)).verdict is Verdict.FAILED


def test_a_promotion_during_the_recovery_counts_as_a_failover(tmp_path: Path) -> None:
    scenario = make_test_case("quorum", "primary-destroyed", failover="manual")
    result = simulate(tmp_path, replace(without_fault(scenario, "promote"), recovery_s=2))
    assert result.injections[-1].compared and result.failovers == 1


@pytest.mark.parametrize("mode", ["async", "sync", "quorum"])
def test_every_fault_scenario_needs_clients_that_write_at_its_first_fault_and_under_it(mode: str) -> None:
    for fault_scenario in FAULT_SCENARIOS.keys() - {"none", "probe", "combinations"}:
        test_case = make_test_case(mode, fault_scenario)
        plan = test_case.injections
        if not plan:
            assert test_case.does_not_apply
            continue
        all_steps = [step for _, step in walk(test_case.steps)]
        preparations = (PIN, DELAY) if fault_scenario == "brief-failovers" else (PIN,)
        first = all_steps.index(next(step for step in plan if step.fault not in preparations))
        earlier = [step.condition.kind for step in all_steps[:first] if is_precondition(step)]
        later = [step.condition.kind for step in all_steps[first:] if is_precondition(step)]
        assert earlier[-1] is ConditionKind.NEXT_WRITE, fault_scenario
        assert len(plan) == 1 or {
            ConditionKind.TRIED,
            ConditionKind.ACKNOWLEDGED,
            ConditionKind.SUCCESSOR,
            ConditionKind.KEPT_WAITING,
        } & set(later), fault_scenario


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault_scenario", "detail"),
    [
        ("primary-destroyed", "shape: primary-isolated"),
        ("replicas-down", ""),
        ("flush-pending", "delay: 150 ms"),
    ],
)
def test_a_fault_is_described_in_plain_words(tmp_path: Path, fault_scenario: str, detail: str) -> None:
    assert steps(simulate(tmp_path, make_test_case("async", fault_scenario)))[0].detail == detail
