"""A removed member is no voter and no copy, and the change survives crashes, elections and snapshots."""

from typing import Any

import pytest

from nodes.protocol_sim.cluster import S
from nodes.reference.settings import MS, Failover, Mode
from tests.support.reference.scripted_cluster import ScriptedCluster


def answer(cluster: ScriptedCluster, node: str, op: str, name: Any) -> dict[str, Any]:
    answers: list[dict[str, Any]] = []
    cluster.ask(node, {"op": op, "name": name}, answers.append)
    cluster.until(lambda: bool(answers), step_ns=MS)
    return answers[0]


def change(cluster: ScriptedCluster, op: str, name: str) -> None:
    """Repeat a request, as an operator does, until the change is done."""

    def is_done() -> bool:
        primary = cluster.primary()
        return bool(primary and answer(cluster, primary, op, name).get("done"))

    cluster.until(is_done)


def acknowledges(cluster: ScriptedCluster, node: str | None, count: int = 1) -> bool:
    assert node
    before = len(cluster.acks)
    for _ in range(count):
        cluster.write(node)
    cluster.run(300 * MS)
    return len(cluster.acks) == before + count


@pytest.mark.parametrize("name", ["n1", "n3"], ids=["primary", "replica"])
@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC_MEMORY, Mode.QUORUM])
def test_a_member_is_replaced_without_a_loss(mode: Mode, failover: Failover, name: str) -> None:
    cluster = ScriptedCluster(1, mode=mode, failover=failover)
    assert acknowledges(cluster, "n1")
    change(cluster, "remove_member", name)
    primary = cluster.primary()
    epoch = cluster.status(primary or "")["epoch"]
    old_data = cluster.stored_values(name)
    cluster.run(3 * S)
    assert acknowledges(cluster, primary)
    assert not acknowledges(cluster, name)
    assert cluster.status(name)["role"] == "removed"
    assert cluster.stored_values(name) == old_data
    assert cluster.status(primary or "")["epoch"] == epoch, "the removed node has caused no election"
    cluster.wipe(name)
    change(cluster, "add_member", name)
    assert not cluster.lost_writes()


def test_a_removed_node_is_no_copy_and_no_voter_even_if_it_has_missed_its_removal() -> None:
    cluster = ScriptedCluster(1, mode=Mode.QUORUM)
    cluster.kill("n3")
    change(cluster, "remove_member", "n3")
    cluster.kill("n2")
    cluster.kill("n1")
    cluster.start("n1")
    cluster.start("n3")
    cluster.run(5 * S)
    assert cluster.status("n3")["member"]
    assert cluster.primary() is None


def test_a_removal_survives_snapshots_and_a_power_cut_of_all_nodes() -> None:
    cluster = ScriptedCluster(1, mode=Mode.QUORUM, snapshot_kb=1, retain_kb=0)
    change(cluster, "remove_member", "n3")
    assert acknowledges(cluster, "n1", 40)
    assert cluster.core("n2").snapshots.current
    cluster.wipe("n3")
    for name in ("n1", "n2"):
        cluster.power_cut(name)
    cluster.heal()
    cluster.run(5 * S)
    assert cluster.status("n3")["log"] == [0, 0], "an empty node does not join before it is added"
    change(cluster, "add_member", "n3")
    assert not cluster.lost_writes()
    assert len(cluster.stored_values("n3")) == 40


def test_a_removal_is_done_only_when_the_remaining_members_have_the_committed_writes() -> None:
    cluster = ScriptedCluster(1, mode=Mode.QUORUM)
    cluster.pause("n2", 500 * MS)
    assert acknowledges(cluster, "n1")
    assert answer(cluster, "n1", "remove_member", "n3")["done"] is False
    change(cluster, "remove_member", "n3")
    assert cluster.core("n2").flushed == cluster.core("n1").commit


@pytest.mark.parametrize(
    ("options", "down", "name", "error"),
    [
        ({"mode": Mode.QUORUM}, "n2", "n3", "writes could not get their copies without n3"),
        ({"mode": Mode.SYNC}, None, "n3", "writes could not get their copies without n3"),
        ({"mode": Mode.HYBRID}, None, "n1", "writes could not get their copies without n1"),
        ({"mode": Mode.ASYNC}, "n2", "n3", "without n3, an election waits for a majority"),
        ({"mode": Mode.ASYNC, "failover": Failover.MANUAL}, "n2", "n3", "must be connected: n2"),
        ({"mode": Mode.QUORUM}, None, "n9", "'n9' is not a data node"),
        ({"mode": Mode.QUORUM}, None, [], "[] is not a data node"),
    ],
)
def test_a_removal_that_would_stop_the_cluster_is_refused(
    options: dict[str, Any], down: str | None, name: Any, error: str
) -> None:
    cluster = ScriptedCluster(1, **options)
    if down:
        cluster.kill(down)
        cluster.run(2 * S)
    refusal = answer(cluster, "n1", "remove_member", name)
    assert error in refusal["error"]
    assert refusal["sure"]
    assert acknowledges(cluster, "n1")


def test_members_change_one_at_a_time() -> None:
    cluster = ScriptedCluster(1, 5, mode=Mode.QUORUM)
    change(cluster, "remove_member", "n5")
    assert "n5 has not joined yet" in answer(cluster, "n1", "remove_member", "n4")["error"]
    assert answer(cluster, "n1", "remove_member", "n5")["members"] == ["n1", "n2", "n3", "n4"]
