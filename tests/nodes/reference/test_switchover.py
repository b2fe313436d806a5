"""A switchover and a clean shutdown lose nothing, whatever the mode."""

from typing import Any

import pytest

from nodes.protocol_sim.cluster import S
from nodes.reference.settings import MS, Failover, Mode
from tests.support.reference.scripted_cluster import FOREVER, ScriptedCluster


def busy_cluster(count: int = 3, **settings: Any) -> ScriptedCluster:
    """Return a cluster whose first primary has taken writes, and gets more for another 200 ms."""
    cluster = ScriptedCluster(1, count, **settings)
    for number in range(100):
        cluster.at(cluster.now + 3 * number * MS, None, cluster.write, "n1")
    cluster.run(100 * MS)
    assert cluster.acks
    return cluster


def switch_over(cluster: ScriptedCluster, to: Any) -> dict[str, Any]:
    answers: list[dict[str, Any]] = []
    cluster.ask("n1", {"op": "switchover", "to": to}, answers.append)
    cluster.until(lambda: bool(answers))
    return answers[0]


@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize("count", [2, 5])
@pytest.mark.parametrize("mode", Mode)
def test_a_switchover_loses_nothing_and_waits_for_no_lease(
    mode: Mode, count: int, failover: Failover
) -> None:
    batches = {"ship_every_ms": 5000} if mode is Mode.ASYNC else {}
    cluster = busy_cluster(count, mode=mode, failover=failover, **batches)
    assert switch_over(cluster, "n2")["ok"]
    cluster.until(lambda: cluster.primary() == "n2", 400 * MS)
    assert not cluster.lost_writes()


def test_a_switchover_to_an_absent_node_is_called_off_and_writes_go_on() -> None:
    cluster = busy_cluster(mode=Mode.ASYNC)
    cluster.kill("n2")
    assert "was canceled" in switch_over(cluster, "n2")["error"]
    before = len(cluster.acks)
    cluster.write("n1")
    cluster.until(lambda: len(cluster.acks) > before)


@pytest.mark.parametrize("to", ["n1", "n3", "n9", None, []])
def test_only_a_replica_that_may_lead_can_take_over(to: Any) -> None:
    assert "not a replica that can become primary" in switch_over(busy_cluster(mode=Mode.HYBRID), to)["error"]


@pytest.mark.parametrize("clean", [True, False])
def test_an_async_primary_sends_its_log_before_it_stops_but_not_before_it_is_killed(clean: bool) -> None:
    cluster = busy_cluster(mode=Mode.ASYNC, ship_every_ms=5000)
    (cluster.stop if clean else cluster.kill)("n1")
    cluster.until(lambda: cluster.primary() in ("n2", "n3"))
    assert cluster.running("n1") is None
    assert bool(cluster.lost_writes()) is not clean


def test_a_shutdown_ends_without_acknowledging_writes_that_lack_their_copies() -> None:
    cluster = busy_cluster(mode=Mode.SYNC)
    cluster.pause("n3", FOREVER)
    cluster.run(100 * MS)
    before, answers = len(cluster.acks), []
    cluster.ask("n1", {"op": "append", "key": "k", "element": 0}, answers.append)
    cluster.run(10 * MS)
    cluster.stop("n1")
    cluster.until(lambda: cluster.running("n1") is None, 2 * S)
    cluster.run(10 * MS)
    assert len(cluster.acks) == before
    assert [(answer["ok"], answer["sure"]) for answer in answers] == [(False, False)]


def test_a_replica_flushes_what_it_confirmed_from_memory_before_it_stops() -> None:
    cluster = busy_cluster(mode=Mode.SEMI_SYNC_MEMORY, flush_every_ms=60000)
    core = cluster.core("n2")
    assert core.flushed < core.log.last
    cluster.stop("n2")
    cluster.until(lambda: cluster.running("n2") is None, 50 * MS)
    assert core.flushed == core.log.last


def test_a_primary_stays_if_too_few_nodes_are_left_to_elect_its_successor() -> None:
    cluster = busy_cluster(5, mode=Mode.SEMI_SYNC)
    cluster.kill("n4")
    cluster.kill("n5")
    cluster.run(2 * S)
    assert "needs 4 of 5" in switch_over(cluster, "n2").get("error", "")
    assert cluster.primary() == "n1"


def test_a_successor_that_loses_power_during_its_election_resumes_with_the_whole_log() -> None:
    cluster = busy_cluster(2, mode=Mode.SEMI_SYNC_MEMORY, failover=Failover.MANUAL, flush_every_ms=60000)
    voter = cluster.core("n1")
    cluster.ask("n1", {"op": "switchover", "to": "n2"})
    cluster.until(lambda: voter.settings.leads("n2", voter.meta.current_epoch), step_ns=MS // 100)
    cluster.power_cut("n2")
    assert not cluster.lost_writes()
