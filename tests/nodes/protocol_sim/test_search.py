"""The protocol simulator accepts the correct store, finds planted bugs, and shrinks and replays what it finds."""

import re
from itertools import islice
from typing import Any

import msgspec
import pytest

from harness.api import Mode
from harness.api.protocol import ProtocolSearch
from harness.randomness import Draws
from nodes.protocol_sim.execution import Execution
from nodes.protocol_sim.invariants import TITLES
from nodes.protocol_sim.schedule import Action, Fault, Schedule, branch, generate
from nodes.protocol_sim.search import StoreSimulator, explore, shrink
from nodes.reference.settings import MS
from nodes.source_code import OWN_CODE
from nodes.systems.planting import source_with_bug
from tests.support.effort import size

BUG_FOR = {
    "copies": ("one-confirmation-too-few", "semi_sync"),
    "lost-write": ("promote-the-shortest-log", "quorum"),
    "confirmation": ("ack-before-replica-flush", "quorum"),
    "retention": ("vouches-after-a-power-cut", "semi_sync_memory"),
    "epoch": ("vote-forgotten-by-a-restart", "quorum"),
    "election": ("half-of-the-members-elects", "quorum"),
    "lease": ("lease-by-one-answer", "quorum"),
    "log-matching": ("large-entry-left-out-of-a-batch", "quorum"),
    "state": ("retry-applied-twice", "quorum"),
    "outcome": ("failed-write-resurfaces", "quorum"),
    "stale-read": ("replica-read-beyond-its-lag-bound", "quorum"),
    "liveness": ("never-leave-degraded", "sync"),
    "crash": ("snapshot-not-flushed", "quorum"),
}


def first_violation(invariant: str) -> tuple[Execution, str]:
    bug, mode = BUG_FOR[invariant]
    code = source_with_bug(bug)
    runs = islice(explore(1, None, {"mode": mode}, code), 300)
    return next(run for run in runs if run.violation and run.violation.invariant == invariant), code


def run_faults(*faults: Fault, **settings: Any) -> Execution:
    settings |= {"segment_kb": 4}
    schedule = Schedule(seed=1, nodes=3, settings=settings, interval_ms=100, end_ms=3000, faults=faults)
    return Execution(schedule, OWN_CODE)


@pytest.mark.slow
@pytest.mark.parametrize("mode", Mode)
def test_the_correct_store_violates_no_invariant(mode: Mode) -> None:
    count, seed = size(20, 500), list(Mode).index(mode)
    outcome = StoreSimulator().search(
        ProtocolSearch(system="reference", mode=mode, seed=seed, schedules=count)
    )
    assert outcome.violation is None
    assert outcome.elections > count / 2 and outcome.acknowledged > 5 * count


@pytest.mark.slow
@pytest.mark.parametrize(
    "nodes,settings", [(1, {}), (7, {}), (None, {"failover": "witness", "lease_ms": 700})]
)
def test_the_user_can_choose_the_cluster(nodes: int | None, settings: dict[str, Any]) -> None:
    for run in islice(explore(1, nodes, {"mode": "quorum", **settings}, OWN_CODE), size(5, 100)):
        assert (run.violation, len(run.cluster.names)) == (None, nodes or 3)


@pytest.mark.slow
@pytest.mark.parametrize("invariant", TITLES)
def test_each_invariant_catches_a_planted_bug(invariant: str) -> None:
    run, _ = first_violation(invariant)
    assert Execution(run.schedule, OWN_CODE).violation is None


def test_a_lost_write_names_the_voters_and_the_ends_of_their_logs() -> None:
    run, _ = first_violation("lost-write")
    election = next(event for event in reversed(run.cluster.events) if event["event"] == "elected")
    voters = re.findall(r"(n\d) \(up to entry (\d+) of epoch (\d+)\)", str(run.violation))
    log_ends = {node: (int(epoch), int(index)) for node, index, epoch in voters}
    assert sorted(log_ends) == election["heard"]
    assert log_ends[election["node"]] == (election["log_epoch"], election["log_offset"])
    assert max(log_ends.values()) > log_ends[election["node"]], "the planted bug elects a shorter log"


@pytest.mark.slow
def test_a_finding_shrinks_and_replays_exactly() -> None:
    run, code = first_violation("lost-write")
    short = shrink(run, {})
    assert len(short.schedule.faults) <= 4 < len(run.schedule.faults)
    again = Execution(msgspec.json.decode(msgspec.json.encode(short.schedule), type=Schedule), code)
    assert again.violation and again.violation.invariant == "lost-write"
    assert (again.lines(), again.cluster.events) == (short.lines(), short.cluster.events)


@pytest.mark.parametrize("side", ["before", "after"])
def test_a_trigger_acts_on_the_chosen_side_of_its_step(side: str) -> None:
    run = run_faults(
        Fault(at_ms=500, action=Action.KILL, target="self", for_ms=2000, trigger=f"{side}-send-take-over"),
        Fault(at_ms=500, action=Action.SWITCHOVER, target="n2", for_ms=0),
    )
    assert any(step == "receive-take-over" for step, *_ in run.states) is (side == "after")


def test_a_loss_that_the_mode_permits_is_not_a_violation() -> None:
    run = run_faults(Fault(at_ms=500, action=Action.ISOLATE, target="n1", for_ms=2000), mode="async")
    assert run.cluster.invariants.rolled_back and run.violation is None


def test_a_forced_promotion_permits_losses_even_if_the_node_crashes_before_it_reports_it() -> None:
    run = run_faults(
        Fault(at_ms=300, action=Action.ISOLATE, target="n2", for_ms=2500),
        Fault(at_ms=900, action=Action.FORCE, target="n2", for_ms=0),
        Fault(at_ms=900, action=Action.KILL, target="self", for_ms=1, trigger="before-report-elected"),
    )
    causes = [event["cause"] for event in run.cluster.events if "cause" in event]
    assert causes == ["bootstrap", "election", "election"]
    assert run.violation is None


def test_a_branch_injects_a_fault_at_the_step_that_it_branches_from() -> None:
    parent = run_faults(Fault(at_ms=500, action=Action.KILL, target="n1", for_ms=2000))
    visit = next(visit for state, visit in parent.states.items() if state[0] == "become-primary")
    child = Execution(branch(Draws(1), parent.schedule, *visit, "become-primary"), OWN_CODE)
    assert next(at for at, text in child.lines() if "become-primary" in text) == visit.at_ms * MS


def test_generated_schedules_keep_the_given_settings() -> None:
    for seed in range(30):
        schedule = generate(Draws(seed), None, {"mode": "semi_sync", "k": 3, "degrade_after_ms": 0})
        assert schedule.nodes > 3 and (schedule.settings["k"], schedule.settings["degrade_after_ms"]) == (
            3,
            0,
        )


@pytest.mark.parametrize("expect_no_loss", [False, True])
def test_a_loss_after_the_replicas_give_up_is_a_violation_only_if_no_loss_is_expected(
    expect_no_loss: bool,
) -> None:
    schedule = run_faults(
        Fault(at_ms=300, action=Action.FLUSH_STALL, target="replicas", for_ms=1000),
        Fault(at_ms=1000, action=Action.POWER_CUT, target="n1", for_ms=8000),
        Fault(at_ms=1000, action=Action.POWER_CUT, target="replicas", for_ms=100),
        mode="semi_sync_memory",
        give_up_after_ms=600,
    ).schedule
    violation = Execution(schedule, OWN_CODE, expect_no_loss=expect_no_loss).violation
    assert (violation and violation.invariant) == ("lost-write" if expect_no_loss else None)
