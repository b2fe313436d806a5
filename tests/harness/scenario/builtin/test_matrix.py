"""Which test cases a plan has: stable under its seed, extended by `full`, narrowed down by the options."""

import asyncio
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness import plugins
from harness.api.backend import Backend, ClusterConfig, Host, Hosts
from harness.api.contract import Mode
from harness.api.fault_scenario import THIS_FAULT, FaultScenario, ScenarioTiming, destroy_primary
from harness.api.steps import (
    Block,
    Heal,
    Inject,
    Sleep,
    Step,
    Wait,
    conditions_in,
    is_precondition,
    least_s,
    walk,
)
from harness.batch.plan.suite import PlannedRun
from harness.errors import UsageError
from harness.run.start import capabilities
from harness.scenario import assembly, overrides
from harness.scenario.builtin import examples, matrix
from harness.scenario.builtin.elections import ELECTIONS
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS, usual
from harness.scenario.builtin.matrix import Plan
from harness.scenario.builtin.planning import Obstacle, Omitted, why_omitted
from harness.scenario.fault_catalog import in_matrix
from harness.scenario.scenario import Scenario, node_names
from harness.scenario.yaml_document import ScenarioError
from harness.verify.verification import Verification
from tests.support.fakes.batch import batch, conclude_suite
from tests.support.planned import matrix_scenario

EXAMPLE = {
    "async-tail.yaml": "{name: async-tail, mode: async, expect: {loss: shown}, seed: 5}",
    "quorum-minority.yaml": "{name: quorum-minority, mode: quorum, expect: {loss: none}}",
}
OWN = Scenario(name="mine", mode=Mode.SYNC, nodes=5, seed=9)
IN_ONE_MODE = [name for name in usual(FAULT_SCENARIOS) if name != "latency"]
ASYNC, SYNC = (Mode.ASYNC,), (Mode.SYNC,)


@pytest.fixture(autouse=True)
def _example(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(examples, "texts", lambda system: EXAMPLE.items())


def make_test_cases(**plan: Any) -> dict[str, PlannedRun]:
    """Return one run of each test case. Only `combinations` has several."""
    return {run.test_case.name: run for run in Verification(Plan(**plan)).runs}


def not_applicable(suite: Verification) -> tuple[str, ...]:
    return conclude_suite(suite, batch()).coverage.not_tested.not_applicable


def test_by_default_every_mode_meets_every_fault_scenario_and_no_example_scenario_runs() -> None:
    found = make_test_cases()
    assert [name for name, run in found.items() if run.test_case.row in usual(FAULT_SCENARIOS)] == [
        f"{mode}-{fault_scenario}" for mode in Mode for fault_scenario in usual(FAULT_SCENARIOS)
    ]
    assert not {run.test_case.row for run in found.values()} & in_matrix().keys()
    assert "async-tail" not in found


def test_the_same_seed_gives_the_same_test_cases_and_another_gives_others() -> None:
    one, same, other = (make_test_cases(seed=seed, modes=SYNC, full=True) for seed in (3, 3, 4))
    assert one == same
    assert all(one[name].scenario.seed != other[name].scenario.seed for name in one)


def test_the_test_cases_of_a_column_share_their_seed() -> None:
    found = make_test_cases(fault_scenarios=("primary-destroyed", "none"), faults=("kill:all",)).values()
    assert (
        len({(run.test_case.row, run.scenario.seed) for run in found})
        == len({run.scenario.seed for run in found})
        == 3
    )


def test_a_test_case_is_the_same_however_it_was_chosen() -> None:
    every = make_test_cases(modes=SYNC, full=True)
    chosen = make_test_cases(modes=(*ASYNC, *SYNC), fault_scenarios=("replica-lags",), faults=("kill:all",))
    for name in ("sync-replica-lags", "sync-kill-all"):
        assert chosen[name].scenario == every[name].scenario
    assert every["sync-kill-all"].test_case.row == "kill (all)"


def test_seeds_are_stable_across_versions() -> None:
    assert matrix.seed_of(1, "async-kill") == 115_991_827_100_028
    assert matrix.seed_of(1, "async-kill") != matrix.seed_of(1, "async-pause")
    assert matrix.seed_of(1, "async-kill") < 2**48


def test_full_adds_every_variant_of_the_usual_faults_and_the_cases_of_its_modes() -> None:
    found = make_test_cases(modes=ASYNC, full=True)
    singles = ("partition", "kill", "pause", "power-cut", "disk-loss")
    assert [(run.test_case.scenario, run.test_case.variant) for run in found.values()] == [
        *((fault_scenario, "") for fault_scenario in IN_ONE_MODE),
        *((fault, label) for fault in singles for label in in_matrix()[fault]),
        ("async-tail", ""),
    ]
    assert list(found)[-1] == "async-tail"


@pytest.mark.parametrize(
    ("plan", "expected"),
    [
        (
            {"modes": ASYNC, "fault_scenarios": ("primary-destroyed", "none")},
            "async-primary-destroyed async-none",
        ),
        ({"modes": ASYNC, "fault_scenarios": ("none",), "full": True}, "async-none"),
        (
            {"modes": SYNC, "faults": ("pause:holder", "pause")},
            "sync-pause-holder sync-pause-primary sync-pause-replica",
        ),
        ({"modes": ASYNC, "faults": ("lying-flush:primary",)}, "async-lying-flush-primary"),
        ({"examples": ("async-tail",)}, "async-tail"),
        ({"examples": ("async-tail",), "modes": SYNC, "faults": ("kill:all",)}, "sync-kill-all async-tail"),
        ({"scenarios": (OWN,), "modes": SYNC, "fault_scenarios": ("none",)}, "mine sync-none"),
        ({"scenarios": (OWN,), "examples": ("async-tail",)}, "mine async-tail"),
    ],
)
def test_named_fault_scenarios_and_faults_replace_the_default_test_cases(
    plan: dict[str, Any], expected: str
) -> None:
    assert [run.name for run in Verification(Plan(**plan)).runs] == expected.split()


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        (
            Plan(faults=("pause:all",)),
            "--fault pause:all: unknown variant of pause; allowed: primary, replica, holder$",
        ),
        (Plan(faults=("pause:",)), "--fault pause:: unknown variant of pause; allowed: primary"),
        (Plan(faults=("kil:all",)), "--fault kil:all: unknown fault; did you mean 'kill'"),
        (Plan(faults=("none",)), "--fault none: that is a fault scenario, not a single fault"),
        (
            Plan(fault_scenarios=("kill",)),
            "--scenario kill: unknown scenario; allowed: probe, latency, none, primary-restarts",
        ),
        (
            Plan(examples=("async-tale",)),
            "--scenario async-tale: unknown scenario; did you mean 'async-tail'",
        ),
        (Plan(scenarios=(OWN, OWN)), "two scenarios are named mine"),
        (
            Plan(fault_scenarios=("replica-lags",), nodes=2),
            ".*replica-lags cannot run: it needs 3 nodes with data",
        ),
    ],
)
def test_a_plan_that_cannot_run_is_refused(plan: Plan, message: str) -> None:
    with pytest.raises(UsageError, match=f"^{message}"):
        Verification(plan)


def test_expect_no_loss_applies_to_every_test_case() -> None:
    found = make_test_cases(modes=ASYNC, full=True, expect_no_loss=True).values()
    assert {tuple(run.scenario.expect.items()) for run in found} == {(("loss", "none"),)}


@pytest.mark.parametrize("time_limit_s", [1.0, 12.0])
@pytest.mark.parametrize(
    ("system", "share_before", "share_after"), [("reference", 0.1, 0.05), ("etcd", 0.25, 0.25)]
)
def test_every_fault_begins_after_a_calm_start_and_is_over_before_the_clients_stop(
    time_limit_s: float, system: str, share_before: float, share_after: float
) -> None:
    runs = make_test_cases(system=system, modes=(Mode.QUORUM,), full=True, time_limit_s=time_limit_s)
    for run in runs.values():
        if run.test_case.row in ("", "combinations"):  # the example has no faults, and a round heals its own
            continue
        steps = run.scenario.steps
        calm = list(itertools.takewhile(lambda step: isinstance(step, Sleep | Wait), steps))
        writing_s = sum(condition.count for condition in conditions_in(calm)) / min(
            Plan().rate, run.scenario.rate
        )
        assert round(least_s(Block(tuple(calm))) + writing_s, 3) >= round(share_before * time_limit_s, 3), (
            run.name
        )
        healed = {name for _, step in walk(steps) if isinstance(step, Heal) for name in step.names}
        assert all(step.name in healed or step.fault == "switchover" for step in run.scenario.injections)
        assert least_s(steps[-1]) >= round(share_after * time_limit_s, 3)


def test_the_fields_of_a_plan_reach_its_scenarios() -> None:
    plan = {"nodes": 5, "system": "postgresql", "time_limit_s": 3.0}
    (run,) = make_test_cases(modes=SYNC, faults=("kill:all",), backends=("ssh",), **plan).values()
    assert {name: getattr(run.scenario, name) for name in plan} == plan
    assert run.scenario.backend == "ssh"


def test_a_user_scenario_runs_alone_and_unchanged() -> None:
    (run,) = make_test_cases(scenarios=(OWN,)).values()
    assert run.scenario == OWN and (run.name, run.test_case.title, run.test_case.row) == ("mine", "mine", "")


def test_each_test_case_is_the_same_on_each_backend() -> None:
    found = make_test_cases(
        scenarios=(OWN,), fault_scenarios=("primary-destroyed",), modes=SYNC, backends=("sim", "local")
    )
    assert list(found) == [
        "mine-sim",
        "mine-local",
        "sync-primary-destroyed-sim",
        "sync-primary-destroyed-local",
    ]
    for title in ("mine", "sync-primary-destroyed"):
        one, other = found[f"{title}-sim"], found[f"{title}-local"]
        assert one.test_case.title == other.test_case.title
        assert (one.scenario.backend, other.scenario.backend) == ("sim", "local")
        assert replace(one.scenario, name=other.name, backend="local") == other.scenario


@pytest.mark.parametrize(
    ("mode", "nodes", "failover", "lacking"),
    [
        (
            Mode.ASYNC,
            1,
            "automatic",
            "primary-destroyed primary-isolated replicas-down replica-lags flush-pending "
            "primary-paused logs-diverge brief-failovers replica-disk-fails record-damaged disk-erased"
            " voter-crashes majority-restarts longer-log-returns"
            " switchover replicas-stopped stale-node-returns replica-rebuilt member-replaced",
        ),
        (Mode.ASYNC, 2, "manual", "replica-lags"),
        (Mode.SYNC, 3, "witness", "replica-lags"),
    ],
)
def test_a_fault_scenario_that_needs_more_nodes_with_data_is_not_applicable_and_is_no_skip(
    mode: Mode, nodes: int, failover: str, lacking: str
) -> None:
    suite = Verification(
        Plan(modes=(mode,), nodes=nodes), [overrides.of_option("x", "settings.failover", failover)]
    )
    (line,) = not_applicable(suite)
    assert line.startswith(
        f"{lacking}: it needs " if nodes > 1 else f"Acked left out {len(lacking.split())} "
    )
    assert {run.test_case.row for run in suite.runs if not run.skipped} == set(IN_ONE_MODE).difference(
        lacking.split(), ELECTIONS
    )
    assert not any(run.skipped for run in suite.runs)


def test_a_system_without_elections_is_told_about_their_scenarios_only_on_request() -> None:
    plan = Plan(system="redis", modes=ASYNC)
    assert not any("voter-crashes" in line for line in not_applicable(Verification(plan)))
    with pytest.raises(UsageError, match="voter-crashes cannot run: it needs a quorum"):
        Verification(matrix.select_scenarios(plan, ["voter-crashes"]))


def test_only_a_full_disk_gets_long_keys_and_only_if_the_system_takes_them() -> None:
    def options(system: str, fault_scenario: str, **own: int) -> Any:
        cluster = Scenario(name="x", system=system, mode=Mode.QUORUM, workload_options=own)
        return matrix_scenario(cluster, matrix.FaultScenarioId(name=fault_scenario), 0).workload_options

    assert options("etcd", "disk-fills", length=9) == {"key_bytes": 1500, "length": 9}
    assert options("etcd", "flush-fails") == options("reference", "disk-fills") == {}


def test_hosts_can_never_run_the_fault_scenarios_that_need_a_faulty_disk(tmp_path: Path) -> None:
    hosts = Hosts(hosts=(Host(host="127.0.0.1"),) * 3)

    async def is_unsupported(scenario: Scenario) -> bool:
        config = ClusterConfig(names=node_names(3), directory=tmp_path)
        cluster = plugins.make(Backend, "ssh").on_hosts(hosts).cluster(config)
        system = assembly.system(scenario)
        plan = [(step, assembly.fault(step, system)) for step in scenario.injections]
        plan = capabilities.apply_fallbacks(dict(enumerate(plan)), cluster=cluster, system=system).values()
        needs = [*capabilities.of_fields(scenario), *(need for _, fault in plan for need in fault.needs)]
        return any(capabilities.is_impossible(need, cluster, system) for need in needs)

    runs = make_test_cases(modes=(Mode.QUORUM,), backends=("ssh",)).values()
    assert {run.test_case.row for run in runs if asyncio.run(is_unsupported(run.scenario))} == {
        "replica-disk-fails",
        "partial-writes",
        "flush-pending",
        "flush-fails",
        "disk-fills",
        "crash-points",
        "disk-log",
    }


def test_a_system_is_offered_only_its_own_modes_and_cases() -> None:
    suite = Verification(Plan(system="etcd", full=True))
    assert {(run.scenario.mode, run.skipped) for run in suite.runs} == {(Mode.QUORUM, None)}
    assert all(run.test_case.row for run in suite.runs), "the example is the store's"
    assert not_applicable(suite) == (
        "async, semi_sync, semi_sync_memory, sync, hybrid: etcd has no such mode; allowed: quorum",
    )


def test_a_named_mode_that_the_system_lacks_is_skipped_with_the_reason() -> None:
    lacking, offered = make_test_cases(
        system="etcd", modes=(Mode.SYNC, Mode.QUORUM), fault_scenarios=("none",)
    ).values()
    assert "quorum" in lacking.skipped and offered.skipped is None
    with pytest.raises(ScenarioError, match="quorum"):
        make_test_cases(system="etcd", modes=SYNC)


def test_a_system_adds_its_own_fault_scenarios_around_the_destruction_of_the_primary() -> None:
    runs = Verification(Plan(system="mariadb", modes=(Mode.SEMI_SYNC,))).runs
    scenarios = {run.test_case.row: run.scenario for run in runs if run.test_case.row}
    built_in = (name for name in IN_ONE_MODE if name not in ELECTIONS)
    assert list(scenarios) == [*built_in, "late-replicas-restart", "late-replicas-lose-power"]
    late, *loss, restart, promotion = scenarios["late-replicas-restart"].injections
    assert [each.fault for each in (late, *loss, restart)] == ["operate", "power-cut", "disk-loss", "kill"]
    steps = [step for _, step in walk(scenarios["late-replicas-restart"].steps)]
    assert steps.index(Heal((restart.name,))) < steps.index(promotion)
    with pytest.raises(UsageError, match="unknown scenario"):
        Verification(Plan(fault_scenarios=("late-replicas-restart",)))


def test_a_fault_can_declare_a_scenario_of_several_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    def steps(timing: ScenarioTiming) -> Iterator[Step]:
        yield Inject(THIS_FAULT, "replica", name="away")
        yield from destroy_primary(timing, Heal(("away",)))

    declared = FaultScenario(what="a replica is paused", asks="is it promoted?", steps=steps, nodes=3)
    monkeypatch.setattr(matrix, "in_matrix", lambda: {"pause": {"then-failover": declared}})
    (scenario_id,) = matrix.every_variant("pause")
    cluster = Scenario(name="x", mode=Mode.QUORUM, backend="sim")
    built = matrix_scenario(cluster, scenario_id, seed=1)
    assert [step.fault for step in built.injections] == ["pause", "power-cut", "disk-loss"]
    assert is_precondition(built.steps[0]), "it waits for the clients, as a built-in scenario does"
    pair = Scenario(name="x", mode=Mode.SYNC, backend="sim", nodes=2)
    assert why_omitted(pair, scenario_id) == Omitted(Obstacle.TOO_FEW_NODES, "it needs 3 nodes with data")


@pytest.mark.parametrize(("settings", "timeout_ms"), [({}, 10_000), ({"timeout_ms": 700}, 700)])
def test_the_adapters_own_clients_outlast_a_brief_failover(settings: dict, timeout_ms: int) -> None:
    cluster = Scenario(name="cluster", mode=Mode.QUORUM, settings=settings)
    scenario = matrix_scenario(cluster, matrix.FaultScenarioId("brief-failovers"), 1)
    assert scenario.settings["timeout_ms"] == timeout_ms
