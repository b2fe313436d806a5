"""The search varies every option of a fault, keeps some clients, and draws chains that aim by event."""

import itertools
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import plugins
from harness.api.conditions import ConditionKind
from harness.api.contract import Mode
from harness.api.events import Elected
from harness.api.fault import Fault
from harness.api.options import OptionSurvey
from harness.api.steps import (
    Background,
    Inject,
    Sleep,
    Wait,
    walk,
)
from harness.batch.execute.shrinker import as_script
from harness.features.fuzzing import fault_plans, fault_steps, target
from harness.features.fuzzing.scenarios import FuzzTarget, scenario
from harness.randomness import Draws
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import assembly, plugin_facts, scenario_file
from harness.scenario.fault_catalog import in_fuzzing
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.generated_plans import planned_faults, waits_of

NOT_VARIED = {
    ("kill", "process"): "only the user knows the names of a system's processes",
    ("kill", "keep_coordinator"): "most systems have no coordinator",
    ("stop", "grace_s"): "a shutdown that is cut short is a kill",
    ("stop", "upgrade"): "the simulated store has only one release",
    ("disk-full", "within_s"): "it only waits for the server to need room",
    ("bit-rot", "record"): "only the plans from the table of storage faults set it",
    ("partition", "brief"): "it changes only when the cut is proved",
    ("power-cut", "volatile_cache"): "simulated disks have no direct writes",
    ("power-cut", "tear"): "any power cut of a simulated disk can tear a write",
    **{
        (fault, option): "simulated machines do not trace file operations"
        for fault in ("kill", "power-cut")
        for option in ("file", "after")
    },
    ("flush-stall", "release_flush"): "simulated disks cannot release a single flush",
}

CRASHES = FuzzTarget(modes=(Mode.QUORUM,), nodes=3, faults=("kill",), settings={"failover": "automatic"})


def draw_chains(fuzz_target: FuzzTarget, seeds: int = 200) -> list[Scenario]:
    generated = (scenario(seed, fuzz_target) for seed in range(seeds))
    return [each for each in generated if waits_of(each)]


def successions() -> list[Scenario]:
    """Return scenarios that remove the primary three times, and do nothing else."""

    def is_succession(chain: Scenario) -> bool:
        elections = [wait for wait in waits_of(chain) if wait.condition.kind is ConditionKind.NEW_PRIMARY]
        return len(chain.injections) == len(elections) == 3

    return list(filter(is_succession, draw_chains(CRASHES)))


@pytest.mark.slow
def test_every_option_of_every_generated_fault_is_varied() -> None:
    fixed = set()
    steps = [step for seed in range(200) for step in scenario(seed, FuzzTarget()).injections]
    for kind, spec in in_fuzzing().items():
        plugins.load(Fault, kind)(survey := OptionSurvey())
        options = [spec.injection(Draws(seed), 3).options for seed in range(200)]
        options += [step.options for step in steps if step.fault == kind]
        for name, field in survey.fields.items():
            values = {each[name] for each in options if name in each}
            if len(values | ({False} if field.default is False else set())) < 2:
                fixed.add((kind, name))
    assert fixed == NOT_VARIED.keys()


@pytest.mark.parametrize(("system", "offered"), [("reference", True), ("zookeeper", False)])
def test_a_switchover_is_generated_during_other_faults_if_the_system_has_one(
    system: str, offered: bool
) -> None:
    fuzz_target = FuzzTarget(system=system, modes=(Mode.QUORUM,), faults=("stop", "switchover"))
    pairs = [
        pair for seed in range(30) for pair in itertools.pairwise(planned_faults(scenario(seed, fuzz_target)))
    ]
    during = {(a.fault, b.fault) for a, b in pairs if b.at_s < fault_steps.ends_at_s(a)}
    assert during and (("stop", "switchover") in during) is offered


def test_a_disk_is_generated_full_and_nearly_full() -> None:
    steps = (
        step for seed in range(20) for step in scenario(seed, FuzzTarget(faults=("disk-full",))).injections
    )
    assert {step.options["free_kb"] > 0 for step in steps if step.fault == "disk-full"} == {False, True}


def test_some_scenarios_keep_their_clients() -> None:
    assert 25 < sum(scenario(seed, FuzzTarget()).keep_clients for seed in range(100)) < 55


def test_some_plans_are_chains_and_these_wait_for_every_condition(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fault_plans, "TRIGGERED", 0.0)
    plans = draw_chains(FuzzTarget())
    assert 30 < len(plans) < 80
    kinds = {wait.condition.kind for plan in plans for wait in waits_of(plan)}
    assert kinds == {"next-write", "new-primary", "catching-up", "caught-up"}
    pairs = [pair for plan in plans for pair in itertools.pairwise(plan.steps) if isinstance(pair[0], Wait)]
    awaited = {(wait.condition.kind, step.target) for wait, step in pairs if isinstance(step, Inject)}
    assert ("next-write", "holder") in awaited
    assert not any(isinstance(step, Sleep) for _, step in pairs), "an action follows its event at once"


def test_a_trigger_blocks_nothing_and_some_of_its_faults_last_until_an_election() -> None:
    until_election = 0
    for plan in draw_chains(FuzzTarget(), seeds=40):
        branches = [step.steps for _, step in walk(plan.steps) if isinstance(step, Background)]
        kinds = [step.condition.kind for branch in branches for step in branch if isinstance(step, Wait)]
        triggered = [step for step in plan.injections if assembly.fault(step).trigger]
        assert kinds.count(ConditionKind.TRIGGERED) == len(triggered)
        until_election += kinds.count(ConditionKind.NEW_PRIMARY)
    assert until_election > 3


def test_no_chain_is_generated_from_faults_that_take_no_node_away() -> None:
    assert draw_chains(FuzzTarget(faults=("reset", "slow-disk"))) == []


def test_a_chain_promotes_the_most_advanced_replica_only_after_a_primary_crash(monkeypatch) -> None:
    monkeypatch.setattr(
        plugin_facts, "knows_mode", lambda system: False
    )  # only a deployment gets such chains
    fuzz_target, kills = target.fuzz_target(system="redis"), ("kill", "stop", "power-cut", "disk-loss")
    plans = [planned_faults(each) for each in draw_chains(fuzz_target)]
    assert any(sum(step.fault == "promote" for step in plan) > 1 for plan in plans)
    for plan in plans:
        crashes = [step.at_s for step in plan if step.fault in kills and "primary" in (step.target or "")]
        for step in (step for step in plan if step.fault == "promote"):
            assert (step.target, step.options) == ("most-advanced", {})
            assert any(0 < step.at_s - at_s < fault_steps.FAILOVER_S for at_s in crashes)


@pytest.mark.slow
def test_in_some_chain_the_former_primary_leads_again(tmp_path: Path) -> None:
    def leads_again(generated: Scenario) -> bool:
        (directory := tmp_path / generated.name).mkdir()
        lifecycle.perform(recording := Recording(directory, generated))
        elected = (event.node for event in recording.reports.events if isinstance(event, Elected))
        primaries = [node for node, _ in itertools.groupby(elected)]
        return len(primaries) > 3 and primaries[0] == primaries[2]

    assert any(map(leads_again, successions()))


@pytest.mark.slow
def test_a_chain_is_written_out_with_its_real_times_and_keeps_its_clients(tmp_path: Path) -> None:
    generated = replace(successions()[0], keep_clients=True)
    (first := tmp_path / "first").mkdir()
    lifecycle.perform(Recording(first, generated))
    by_name, by_role = as_script(generated, first)
    assert by_role.keep_clients and by_name.keep_clients
    assert scenario_file.parse(scenario_file.dump(by_name), "written out") == by_name
    assert (len(by_name.faults), by_name.steps) == (3, ())
    assert lifecycle.perform(recording := Recording(tmp_path, by_name)).verdict is Verdict.PASSED
    assert sum(isinstance(event, Elected) for event in recording.reports.events) > 2
