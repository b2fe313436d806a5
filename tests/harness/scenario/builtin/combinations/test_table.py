"""The table of choices stays within the guarantee, and its rounds cover pairs before triples."""

import itertools
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api import Mode
from harness.api.background import Level
from harness.api.steps import Heal, Inject, Round, Sleep, injections_in, rounds_in, walk
from harness.nightly.plan_file import load_plan
from harness.randomness import Draws
from harness.scenario import scenario_file, yaml_document
from harness.scenario.builtin import planning
from harness.scenario.builtin.combinations import rounds, runs
from harness.scenario.builtin.combinations.covering import Covering
from harness.scenario.builtin.combinations.table import Harm, Moment, Past, Sequel, Target
from harness.scenario.scenario import MOST_COMBINATIONS_S, Scenario


def base(mode: Mode = Mode.SEMI_SYNC, **fields: Any) -> Scenario:
    return Scenario(name="x", mode=mode, time_limit_s=4, **fields)


def values_of(scenario: Scenario) -> set[str]:
    return set(runs.size_of(runs.table_of(scenario)).values)


MANUAL = {"failover": "manual"}


def test_the_local_backend_allows_every_value() -> None:
    assert len(values_of(base())) == 11 + 7 + 5 + 2 + 4 + 4 + 3


@pytest.mark.parametrize(
    ("scenario", "missing"),
    [
        (base(backend="vagrant"), {"fault: torn-write", "moment: before-flush", "moment: background-work"}),
        (base(Mode.ASYNC), {"target: last-replica", "follows: other-copies-lost"}),
        (base(Mode.SEMI_SYNC_MEMORY), {"follows: other-copies-lost"}),
        (
            base(Mode.SYNC, settings=MANUAL),
            {"target: last-replica", "moment: catch-up", "moment: member-change"},
        ),
        (base(system="postgresql"), {"fault: damaged-record"}),
        (base(level=Level.HIGH), {"thresholds: low", "thresholds: middle", "moment: background-work"}),
    ],
    ids=["backend", "async", "memory", "sync", "adapter", "thresholds"],
)
def test_the_values_depend_on_the_contract_the_adapter_and_the_backend(
    scenario: Scenario, missing: set[str]
) -> None:
    assert values_of(base()) - values_of(scenario) == missing


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
def test_an_operator_never_promotes_a_replica_after_one_was_destroyed(mode: Mode) -> None:
    table = runs.table_of(base(mode, settings=MANUAL))
    destroying = [row for row in table.combinations if row.fault.harm is Harm.DESTRUCTION]
    assert destroying
    for row in destroying:
        assert row.target not in (Target.REPLICAS, Target.ALL)
        if row.target is Target.PRIMARY:
            assert mode is Mode.SEMI_SYNC and row.follows is Sequel.FAILOVER
        else:
            assert row.follows in (Sequel.HEAL, Sequel.POWER_CUT)


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, MANUAL], ids=["automatic", "manual"])
def test_each_round_heals_its_faults_and_refers_only_to_its_own_injections(settings: dict[str, str]) -> None:
    scenario = base(settings=settings, level=Level.LOW)
    table = runs.table_of(scenario)
    timing = planning.timing_of(scenario)
    for row in table.combinations:
        named = set()
        active = set()
        for _, step in walk(rounds.round_of(row, table, timing, Draws(1)).steps):
            if isinstance(step, Inject):
                assert step.optional and step.name not in active, row
                assert {part[1:] for part in step.target_parts if part.startswith("$")} <= named, row
                named.add(step.name)
                active |= {step.name} - {None}
            elif isinstance(step, Heal):
                assert active.issuperset(step.names), row
                active.difference_update(step.names)
        assert not active, row


def test_the_order_covers_nearly_all_pairs_early_and_then_adds_triples() -> None:
    table = runs.table_of(base())
    size = runs.size_of(table)
    covering = Covering(Draws(1))
    rows = [covering.choose(table.combinations) for _ in range(200)]

    def count(strength: int, prefix: int) -> int:
        return len(
            {some for row in rows[:prefix] for some in itertools.combinations(enumerate(row), strength)}
        )

    assert count(2, 70) > 0.96 * size.pairs
    assert count(2, 200) == size.pairs
    assert count(3, 200) > 0.85 * size.triples


@pytest.mark.parametrize(("mode", "point"), [(Mode.SEMI_SYNC, "flush"), (Mode.SEMI_SYNC_MEMORY, None)])
def test_a_restart_of_all_replicas_interrupts_a_flush_if_writes_wait_for_one(
    mode: Mode, point: str | None
) -> None:
    scenario = base(mode)
    table = runs.table_of(scenario)
    row = next(row for row in table.combinations if (row.target, row.past) == ("replicas", "restart"))
    steps = rounds.round_of(row, table, planning.timing_of(scenario), Draws(1)).steps
    restart = next(step for _, step in walk(steps) if isinstance(step, Inject))
    assert (restart.fault, restart.target, restart.options.get("at")) == ("kill", "replicas", point)


def test_the_seed_determines_the_rounds() -> None:
    def first_rounds(seed: int) -> tuple[Round, ...]:
        return rounds_in(planning.plan_combinations(base(), seed)[0].scenario.steps)[:3]

    assert first_rounds(1) == first_rounds(1)
    assert not any(round_ in first_rounds(2) for round_ in first_rounds(1))


@pytest.mark.parametrize(
    ("scenario", "limits_s"),
    [
        (base(), [25, 25, 10]),
        (base(backend="sim"), [50, 10]),
        (base(backend="vagrant", combinations_s=360), [100, 100, 100, 60]),
        (base(combinations_s=432), [60] * 6 + [72]),
        (base(combinations_s=432, level=Level.LOW), [60] * 6 + [72]),
        (base(Mode.QUORUM, system="zookeeper"), [100] * 6),
    ],
    ids=["local", "sim", "vagrant", "raised", "one level", "without backups"],
)
def test_the_runs_share_the_time_limit(scenario: Scenario, limits_s: list[int]) -> None:
    planned = planning.plan_combinations(scenario, 1)
    assert [run.scenario.combinations_s for run in planned] == limits_s
    assert len({run.title for run in planned}) == len(planned)
    assert any(run.scenario.disk_log is True for run in planned) is (scenario.backend == "local")


@pytest.mark.parametrize("cluster", ["backend: vagrant", "systems: postgresql"])
@pytest.mark.slow
def test_the_file_of_a_nightly_run_can_be_read_back(tmp_path: Path, cluster: str) -> None:
    entry = f"{{scenarios: combinations, modes: sync, {cluster}}}"
    (tmp_path / "plan.yaml").write_text(f"budget: 1h\nmatrix: [{entry}]\n")
    (test_case,) = load_plan(tmp_path / "plan.yaml").test_cases
    scenario = test_case.scenario
    text = scenario_file.dump(scenario)
    assert scenario_file.parse(text, "s.yaml").steps == scenario.steps
    bytes_per_s = len(text) / scenario.combinations_s
    assert bytes_per_s * MOST_COMBINATIONS_S < yaml_document.MAX_SIZE_BYTES


def test_a_run_with_a_disk_log_neither_promotes_nor_destroys_and_the_others_end_with_a_power_cut() -> None:
    scenario = base(settings=MANUAL, combinations_s=100, final_power_cut="auto")
    by_logging = {run.scenario.disk_log: run.scenario for run in planning.plan_combinations(scenario, 1)}
    assert {step.fault for step in by_logging[True].injections}.isdisjoint(
        {"promote", "disk-loss", "bit-rot"}
    )
    assert {step.fault for step in by_logging["auto"].injections} >= {"promote", "disk-loss", "bit-rot"}
    assert by_logging["auto"].final_power_cut
    assert scenario_file.parse(scenario_file.dump(by_logging["auto"]), "printed") == by_logging["auto"]


def test_long_faults_outlast_long_timeouts_but_leave_time_for_other_rounds() -> None:
    scenario = base(backend="sim", settings={"lease_ms": 10_000, "election_ms": 12_000}, combinations_s=240)
    planned, _ = planning.plan_combinations(replace(scenario, level=Level.LOW), 1)
    all_rounds = rounds_in(planned.scenario.steps)
    long_rounds = [round_ for round_ in all_rounds if round_.choices["duration"] == "long"]
    assert 2 <= len(long_rounds) <= 4 and len(all_rounds) > 50
    for round_ in long_rounds:
        assert any(isinstance(step, Sleep) and step.seconds > 22 for _, step in walk(round_.steps))


def test_a_single_node_gets_only_the_choices_that_need_no_replica() -> None:
    rows = runs.table_of(base(Mode.ASYNC, nodes=1)).combinations
    assert {row.target for row in rows} == {Target.PRIMARY}
    assert {row.past for row in rows} == {Past.NOTHING, Past.RESTART}
    assert {row.follows for row in rows} == {Sequel.HEAL, Sequel.POWER_CUT}
    assert not any(row.fault.harm is Harm.DESTRUCTION for row in rows)


@pytest.mark.parametrize(("settings", "loses_data"), [({}, False), (MANUAL, True)])
def test_one_of_two_nodes_loses_its_data_only_if_no_election_needs_its_vote(
    settings: dict[str, str], loses_data: bool
) -> None:
    values = values_of(base(nodes=2, settings=settings))
    losing = {"fault: damaged-record", "fault: erased-disk", "past: rebuild"}
    assert values & losing == (losing if loses_data else set())


@pytest.mark.parametrize(
    ("mode", "faults"), [(Mode.SEMI_SYNC, {"damaged-record", "erased-disk"}), (Mode.SYNC, {"erased-disk"})]
)
def test_an_operator_replaces_a_damaged_primary_only_if_its_successor_can_work_without_it(
    mode: Mode, faults: set[str]
) -> None:
    rows = runs.table_of(base(mode, settings=MANUAL)).combinations
    destroying = (row for row in rows if row.fault.harm is Harm.DESTRUCTION)
    assert {row.fault.label for row in destroying if row.target is Target.PRIMARY} == faults


OPERATIONS = {"moment: backup", "moment: member-change", "moment: mixed-versions"}


@pytest.mark.parametrize(
    ("scenario", "moments"),
    [
        (base(Mode.QUORUM, system="zookeeper"), set()),
        (base(Mode.QUORUM, system="zookeeper", settings={"upgrade_to": "./new"}), {"mixed-versions"}),
        (base(Mode.ASYNC, system="redis", nodes=1, settings={"upgrade_to": "7.2.4"}), {"backup"}),
        (base(Mode.QUORUM, system="etcd"), {"backup", "member-change"}),
        (base(Mode.QUORUM, system="etcd", nodes=4), {"backup"}),
    ],
    ids=["none", "upgrade", "one node", "spare member", "no spare member"],
)
def test_an_operation_is_offered_only_where_it_can_be_performed(
    scenario: Scenario, moments: set[str]
) -> None:
    assert values_of(scenario) & OPERATIONS == {f"moment: {moment}" for moment in moments}


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
@pytest.mark.parametrize("settings", [{}, MANUAL], ids=["automatic", "manual"])
def test_a_removed_member_is_the_only_destroyed_copy(mode: Mode, settings: dict[str, str]) -> None:
    table = runs.table_of(base(mode, settings=settings, level=Level.LOW))
    rows = [row for row in table.combinations if row.moment is Moment.MEMBER_CHANGE]
    assert {row.fault.harm for row in rows} == {Harm.CRASH, Harm.ABSENCE, Harm.HINDRANCE}
    assert {row.follows for row in rows} <= {Sequel.HEAL, Sequel.POWER_CUT}
    assert any(row.affects_primary for row in rows) is (mode is Mode.SEMI_SYNC)


def test_only_one_run_takes_backups_and_each_of_its_rounds_ends_by_restoring_one() -> None:
    *others, restored = planning.plan_combinations(base(), 1)
    for run in others:
        assert {step.fault for step in run.scenario.injections}.isdisjoint({"backup", "restore"})
    assert restored.title == "restored" and restored.scenario.disk_log is not True
    for round_ in rounds_in(restored.scenario.steps):
        faults = [step.fault for step in injections_in(round_.steps)]
        assert (faults.count("backup"), faults.count("restore"), faults[-1]) == (2, 1, "restore")
    assert scenario_file.parse(scenario_file.dump(restored.scenario), "printed") == restored.scenario


def test_the_rounds_never_upgrade_all_nodes_or_a_node_with_a_disk_log() -> None:
    scenario = base(Mode.QUORUM, system="zookeeper", settings={"upgrade_to": "./new"})
    upgraded = set()
    for run in planning.plan_combinations(scenario, 1):
        for round_ in rounds_in(run.scenario.steps):
            stops = (step for step in injections_in(round_.steps) if step.fault == "stop")
            targets = {step.target for step in stops if step.options.get("upgrade", True)}
            assert bool(targets) is (round_.choices["moment"] == "mixed-versions")
            assert not (targets and run.scenario.disk_log is True)
            upgraded |= targets
    assert upgraded == {"n2", "n3"}
