"""Which faults and bugs a search uses on real machines."""

import pytest
from msgspec.structs import replace

from harness.features.fuzzing.scenarios import FuzzTarget
from harness.scenario.scenario import Scenario
from nodes.backends.local.backend import ELSEWHERE
from nodes.reference.bugs import BUGS
from tests.support.campaigns.planted_bugs import missing_fault, new_search

LOCAL = FuzzTarget(backend="local", lacking=tuple(ELSEWHERE))


def draw_scenarios(fuzz_target: FuzzTarget, seeds: int) -> list[Scenario]:
    return [planned.scenario for planned in new_search(fuzz_target, first=1, limit=seeds)]


@pytest.mark.slow
def test_a_search_on_real_machines_draws_only_the_faults_that_they_support() -> None:
    early = replace(LOCAL, faults=("power-cut", "reset"))
    assert {step.fault for each in draw_scenarios(early, 20) for step in each.injections} == {"power-cut"}
    everything = draw_scenarios(LOCAL, 80)
    assert {step.fault for each in everything for step in each.injections} == {
        "kill",
        "pause",
        "power-cut",
        "disk-loss",
        "partition",
        "promote",
        "flaky",
        "clog",
        "slow-disk",
        "flush-error",
        "disk-full",
        "flush-stall",
        "stop",
        "switchover",
        "bit-rot",
        "pin-clients",
        "backup",
        "restore",
        "remove-member",
    }
    assert {each.backend for each in everything} == {"local"}
    assert len(everything) == 80


def test_a_bug_is_skipped_only_on_machines_that_lack_its_fault() -> None:
    virtual = FuzzTarget(backend="vagrant", lacking=("CrashPoints", "TrafficShaper"))
    without_fuse = replace(LOCAL, lacking=(*LOCAL.lacking, "FaultyDisk"))
    waiting = {bug.name for bug in BUGS.values() if missing_fault(bug, without_fuse)}
    assert "fsync-error-swallowed" in waiting and "ack-before-local-flush" not in waiting
    assert {name for name in waiting if missing_fault(BUGS[name], virtual)} == {
        "segment-without-directory-fsync"
    }
    fuzz_target = replace(virtual, faults=("flush-error", "clock-jump", "flaky"))
    assert {step.fault for each in draw_scenarios(fuzz_target, 40) for step in each.injections} == {
        "flush-error",
        "clock-jump",
    }


def test_machines_without_crash_points_get_crashes_without_them() -> None:
    virtual = FuzzTarget(backend="vagrant", lacking=("CrashPoints",), faults=("kill",))
    steps = [step for each in draw_scenarios(virtual, 20) for step in each.injections]
    assert steps and not any("at" in step.options for step in steps)


def test_a_real_search_for_a_planted_bug_starts_with_the_scenarios_of_the_simulated_search() -> None:
    simulated = FuzzTarget(settings={"bug": "ack-before-local-flush"})
    search = new_search(replace(simulated, backend="local"), first=1, limit=None)
    assert [search.next().scenario for _ in range(5)] == draw_scenarios(simulated, 5)
