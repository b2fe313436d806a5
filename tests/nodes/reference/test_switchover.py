"""A switchover and a clean shutdown lose nothing, whatever the mode."""

from typing import Any

import pytest

from nodes.reference.settings import MS, Failover, Mode
from tests.support.reference.little_world import S, World


def busy_world(count: int = 3, **settings: Any) -> World:
    """Return a cluster whose first primary has taken writes, and gets more for another 200 ms."""
    world = World(1, count, **settings)
    world.bootstrap()
    for number in range(100):
        world.at(world.now + 3 * number * MS, lambda: world.write("n1"))
    world.run(100 * MS)
    assert world.acks
    return world


def switch_over(world: World, to: Any) -> dict[str, Any]:
    answers: list[dict[str, Any]] = []
    world.ask("n1", {"op": "switchover", "to": to}, answers.append)
    world.until(lambda: bool(answers))
    return answers[0]


def lost(world: World) -> set[int]:
    world.heal()
    world.until(world.recovered)
    return {ack.value for ack in world.acks} - world.stored_values("n2")


@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize("count", [2, 5])
@pytest.mark.parametrize("mode", Mode)
def test_a_switchover_loses_nothing_and_waits_for_no_lease(
    mode: Mode, count: int, failover: Failover
) -> None:
    batches = {"ship_every_ns": 5 * S} if mode is Mode.ASYNC else {}
    world = busy_world(count, mode=mode, failover=failover, **batches)
    assert switch_over(world, "n2")["ok"]
    world.until(lambda: world.primary() == "n2", 400 * MS)
    assert not lost(world)


def test_a_switchover_to_an_absent_node_is_called_off_and_writes_go_on() -> None:
    world = busy_world(mode=Mode.ASYNC)
    world.kill("n2")
    assert "was canceled" in switch_over(world, "n2")["error"]
    before = len(world.acks)
    world.write("n1")
    world.until(lambda: len(world.acks) > before)


@pytest.mark.parametrize("to", ["n1", "n3", "n9", None, []])
def test_only_a_replica_that_may_lead_can_take_over(to: Any) -> None:
    assert "not a replica that can become primary" in switch_over(busy_world(mode=Mode.HYBRID), to)["error"]


@pytest.mark.parametrize("clean", [True, False])
def test_an_async_primary_sends_its_log_before_it_stops_but_not_before_it_is_killed(clean: bool) -> None:
    world = busy_world(mode=Mode.ASYNC, ship_every_ns=5 * S)
    (world.stop if clean else world.kill)("n1")
    world.until(lambda: world.primary() in ("n2", "n3"))
    assert world.nodes["n1"] is None
    assert bool(lost(world)) is not clean


def test_a_shutdown_ends_without_acknowledging_writes_that_lack_their_copies() -> None:
    world = busy_world(mode=Mode.SYNC)
    world.pause("n3")
    world.run(100 * MS)
    before = len(world.acks)
    world.stop("n1")
    world.until(lambda: world.nodes["n1"] is None, 2 * S)
    world.run(10 * MS)
    assert len(world.acks) == before and not world.answers


def test_a_replica_flushes_what_it_confirmed_from_memory_before_it_stops() -> None:
    world = busy_world(mode=Mode.SEMI_SYNC_MEMORY, flush_every_ns=60 * S)
    disk = world.disks["n2"]
    assert disk.flushed < len(disk.frames)
    world.stop("n2")
    world.until(lambda: world.nodes["n2"] is None, 50 * MS)
    assert disk.flushed == len(disk.frames)


def test_a_primary_stays_if_too_few_nodes_are_left_to_elect_its_successor() -> None:
    world = busy_world(5, mode=Mode.SEMI_SYNC)
    world.kill("n4")
    world.kill("n5")
    world.run(2 * S)
    assert "needs 4 of 5" in switch_over(world, "n2").get("error", "")
    assert world.primary() == "n1"


def test_a_successor_that_loses_power_during_its_election_resumes_with_the_whole_log() -> None:
    world = busy_world(2, mode=Mode.SEMI_SYNC_MEMORY, failover=Failover.MANUAL, flush_every_ns=60 * S)
    voter = world.nodes["n1"].core
    world.ask("n1", {"op": "switchover", "to": "n2"}, lambda _: None)
    world.until(lambda: voter.settings.leads("n2", voter.meta.current_epoch), step_ns=MS // 100)
    world.power_cut("n2")
    assert not lost(world)
