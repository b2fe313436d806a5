"""The table of storage faults makes the cluster depend on the affected disk. The store runs in simulation."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api.contract import Contract, Failover, Mode, contract_for
from harness.api.fault_scenario import ScenarioTiming
from harness.api.injection import Injection
from harness.api.steps import (
    Heal,
    Inject,
    Wait,
)
from harness.history.operation import Outcome
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.report import summary_text
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin import planning, storage
from harness.scenario.builtin.matrix import FaultScenarioId, Plan
from harness.scenario.builtin.storage import Entry, Situation, StorageFault
from harness.scenario.scenario import RATE, Scenario, node_names
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support.edited_steps import with_waits_of
from tests.support.effort import sample
from tests.support.planned import matrix_scenario

QUORUM = contract_for(Mode.QUORUM, node_names(3))
DAMAGED_REPLICA = Entry(StorageFault.DAMAGED_RECORD, Situation.REPLICA)
ERASED_PRIMARY = Entry(StorageFault.ERASED_DISK, Situation.PRIMARY)
FAILING_REPLICA = Entry(StorageFault.FAILED_FLUSH, Situation.REPLICA)
FAILING_PRIMARY = Entry(StorageFault.FAILED_FLUSH, Situation.PRIMARY)
FAILING_EVERYWHERE = Entry(StorageFault.FAILED_FLUSH, Situation.EVERY_NODE)


def simulate(directory: Path, *entries: Entry, mode: Mode, nodes: int = 3, **settings: Any) -> RunResult:
    base_scenario = Scenario(
        name="x", mode=mode, nodes=nodes, backend="sim", rate=60, time_limit_s=4, settings=settings
    )
    scenario = scenario_file.change(planning.with_steps(base_scenario, partial(storage.plan, entries)), ())
    return lifecycle.perform(Recording(directory, scenario))


def by_name(result: RunResult) -> dict[str | None, Injection]:
    return {injection.name: injection for injection in result.injections}


def count_acknowledged(directory: Path, from_ns: int, until_ns: int) -> int:
    writes = (
        op for op in Recording(directory).history if op.f in ("append", "delete") and op.outcome is Outcome.OK
    )
    return sum(from_ns <= op.call_ns and op.return_ns <= until_ns for op in writes)


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.QUORUM])
def test_the_clients_stop_soon_after_writes_have_resumed_but_not_before(tmp_path: Path, mode: Mode) -> None:
    base_scenario = Scenario(name="x", mode=mode, backend="sim", rate=60, time_limit_s=12)
    scenario = scenario_file.change(planning.with_steps(base_scenario, partial(storage.plan, ())), ())
    result = lifecycle.perform(Recording(tmp_path, scenario))
    healed_ns = by_name(result)["last"].until_ns
    writes = [op for op in Recording(tmp_path).history if op.process >= 0 and op.f in ("append", "delete")]
    resumed_ns = [op.return_ns for op in writes if op.outcome is Outcome.OK and op.call_ns > healed_ns]
    assert 0.6e9 < max(resumed_ns) - min(resumed_ns) < 1.5e9  # simulated time


TABLE = [
    Entry(fault, situation, continues)
    for fault in StorageFault
    for situation in Situation
    for continues in ((False, True) if fault.fails_requests else (False,))
]
SWEEP = [
    (entry, mode, failover, nodes)
    for entry in TABLE
    for mode in Mode
    for failover in ("automatic", "manual")
    for nodes in (3, 5)
    if not storage.why_not_covered(entry, contract_for(mode, node_names(nodes), failover=Failover(failover)))
]
KEPT = [
    (DAMAGED_REPLICA, Mode.SEMI_SYNC, "manual", 3),
    (Entry(StorageFault.DAMAGED_RECORD, Situation.PRIMARY), Mode.SEMI_SYNC, "manual", 3),
    (ERASED_PRIMARY, Mode.SEMI_SYNC, "manual", 3),
    (ERASED_PRIMARY, Mode.QUORUM, "automatic", 5),
    (FAILING_EVERYWHERE, Mode.SYNC, "automatic", 3),
    (replace(FAILING_PRIMARY, continues=True), Mode.SEMI_SYNC, "automatic", 5),
    (Entry(StorageFault.DAMAGED_RECORD, Situation.PRIMARY), Mode.SYNC, "manual", 3),
]


@pytest.mark.slow
@pytest.mark.parametrize(("entry", "mode", "failover", "nodes"), sample(SWEEP, KEPT), ids=str)
def test_the_correct_store_passes_every_covered_entry(
    tmp_path: Path, entry: Entry, mode: Mode, failover: str, nodes: int
) -> None:
    result = simulate(tmp_path, entry, mode=mode, nodes=nodes, failover=failover)
    assert result.verdict is Verdict.PASSED, result.headline
    assert result.lost == 0 or mode is Mode.ASYNC


@pytest.mark.slow
def test_with_elections_the_affected_node_returns_first_and_the_intact_node_last(tmp_path: Path) -> None:
    result = simulate(tmp_path, DAMAGED_REPLICA, mode=Mode.QUORUM)
    lagging, affected, intact = (by_name(result)[name] for name in ("lagging", "affected", "intact"))
    (damage,) = (injection for injection in result.injections if injection.fault == "bit-rot")
    assert (lagging.targets, affected.targets, intact.targets) == (("n2",), ("n3",), ("n1",))
    assert count_acknowledged(tmp_path, lagging.injected_ns, affected.from_ns) >= 20
    assert intact.injected_ns <= damage.from_ns < affected.healing_ns < lagging.healing_ns
    assert intact.healing_ns - lagging.until_ns > 1e9
    assert (damage.targets, result.verdict, result.lost) == (("n3",), Verdict.PASSED, 0)


def test_with_manual_failover_an_affected_primary_restarts_without_a_failover(tmp_path: Path) -> None:
    result = simulate(tmp_path, FAILING_PRIMARY, mode=Mode.SEMI_SYNC, failover="manual")
    faults = [(injection.fault, *injection.targets) for injection in result.injections]
    assert faults == [("flush-error", "n1"), ("power-cut", "n1"), ("power-cut", "n1", "n2", "n3")]
    assert (result.verdict, result.failovers) == (Verdict.PASSED, 0)


@pytest.mark.slow
@pytest.mark.parametrize("entry", [FAILING_REPLICA, DAMAGED_REPLICA], ids=str)
def test_with_manual_failover_the_affected_replica_replaces_the_destroyed_primary(
    tmp_path: Path, entry: Entry
) -> None:
    result = simulate(tmp_path, entry, mode=Mode.SEMI_SYNC, failover="manual")
    (promotion,) = (injection for injection in result.injections if injection.fault == "promote")
    assert by_name(result)["destroyed"].targets == ("n1",)
    assert promotion.targets == by_name(result)["affected"].targets


@pytest.mark.slow
def test_more_writes_and_another_crash_follow_each_recovery(tmp_path: Path) -> None:
    result = simulate(tmp_path, FAILING_EVERYWHERE, FAILING_EVERYWHERE, mode=Mode.QUORUM)
    first, second, third = (injection for injection in result.injections if injection.fault == "power-cut")
    assert count_acknowledged(tmp_path, first.until_ns, second.from_ns) >= 5
    assert count_acknowledged(tmp_path, second.until_ns, third.from_ns) >= 5


@pytest.mark.parametrize(
    ("entry", "contract", "why"),
    [
        (DAMAGED_REPLICA, QUORUM, ""),
        (DAMAGED_REPLICA, QUORUM.with_storage(tolerates_erasure=False), ""),
        (DAMAGED_REPLICA, QUORUM.with_storage(tolerates_damage=False), "a damaged record"),
        (ERASED_PRIMARY, QUORUM.with_storage(tolerates_erasure=False), "an erased node"),
        (ERASED_PRIMARY, contract_for(Mode.ASYNC, node_names(3)), "a second disk"),
        (FAILING_REPLICA, contract_for(Mode.SEMI_SYNC_MEMORY, node_names(3)), "a second disk"),
        (FAILING_PRIMARY, contract_for(Mode.ASYNC, node_names(1)), ""),
        (FAILING_REPLICA, QUORUM.with_copies(quorum_shrinks=True), "a fixed majority"),
        (Entry(StorageFault.ERASED_DISK, Situation.EVERY_NODE), QUORUM, "on all nodes at once"),
        (FAILING_EVERYWHERE, QUORUM.with_copies(resync_invalidates_copy=True), "on all nodes at once"),
    ],
)
def test_the_contract_decides_which_entries_are_covered(entry: Entry, contract: Contract, why: str) -> None:
    reason = storage.why_not_covered(entry, contract)
    assert why in reason if why else reason == ""


@pytest.mark.parametrize("name", ["replica-disk-fails", "record-damaged", "disk-erased"])
def test_the_matrix_runs_a_storage_scenario_in_every_mode_that_covers_it(name: str) -> None:
    runs = Verification(Plan(modes=(Mode.ASYNC, Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM))).runs
    modes = [run.scenario.mode for run in runs if run.test_case.row == name and not run.is_ruled_out]
    assert modes == ["semi_sync", "sync", "quorum"]


@pytest.mark.parametrize(("rate", "expected"), [(RATE, 10 * RATE), (30, 30)])
def test_all_nodes_lose_power_under_full_load_unless_the_rate_was_chosen(
    rate: float, expected: float
) -> None:
    scenario = matrix_scenario(
        Scenario(name="x", mode=Mode.QUORUM, rate=rate), FaultScenarioId("all-lose-power"), seed=1
    )
    assert (scenario.rate, scenario.clients, scenario.level) == (expected, 32, "middle")


def test_no_further_fault_hits_a_cluster_that_has_not_recovered(tmp_path: Path) -> None:
    base_scenario = Scenario(name="x", mode=Mode.QUORUM, backend="sim", rate=20, time_limit_s=4)
    scenario = planning.with_steps(base_scenario, partial(storage.plan, (FAILING_EVERYWHERE, ERASED_PRIMARY)))
    steps = list(with_waits_of(scenario, 2).steps)
    steps.insert(steps.index(Heal(("affected",))), Inject("partition", "all", options={"shape": "isolated"}))
    result = lifecycle.perform(Recording(tmp_path, replace(scenario, steps=tuple(steps))))
    assert result.verdict is Verdict.INCONCLUSIVE
    assert (
        "0 writes after the fault 'power-cut' on n1, n2, n3 had ended, so the scenario stopped"
        in result.headline
    )
    assert not any(injection.targets for injection in result.injections if injection.fault == "disk-loss")


def test_the_wait_for_a_recovery_grows_with_the_time_that_replicas_need_to_reconnect() -> None:
    def longest_wait_s(reconnect_s: float) -> float:
        contract = QUORUM.with_failover(reconnect_s=reconnect_s)
        timing = ScenarioTiming(
            contract=contract, seed=1, time_limit_s=4, longest_timeout_s=0, start_s=60, real_database=True
        )
        return max(
            step.within_s for step in storage.plan([FAILING_PRIMARY], timing) if isinstance(step, Wait)
        )

    assert longest_wait_s(66) == longest_wait_s(0) + 66


def simulate_test_case(directory: Path, name: str, **settings: Any) -> RunResult:
    base_scenario = Scenario(name="x", mode=Mode.QUORUM, backend="sim", time_limit_s=4, settings=settings)
    return lifecycle.perform(
        Recording(directory, matrix_scenario(base_scenario, FaultScenarioId(name), seed=1))
    )


@pytest.mark.long
def test_a_disk_stays_full_until_a_write_to_the_preallocated_log_needs_space(tmp_path: Path) -> None:
    result = simulate_test_case(tmp_path, "disk-fills", bug="short-write-acknowledged", segment_kb=64)
    assert result.verdict is Verdict.FAILED, result.headline


@pytest.mark.slow
def test_events_that_the_backend_cannot_produce_are_not_tested_and_leave_the_verdict(tmp_path: Path) -> None:
    result = simulate_test_case(tmp_path, "partial-writes")
    assert result.verdict is Verdict.PASSED, result.headline
    assert [fact.that for fact in result.preconditions if not fact.possible] == ["shortened", "torn"]
    assert "torn writes were not tested, because this backend" in "\n".join(
        summary_text.preconditions(result)
    )
