"""Tests how nodes handle particular sequences of faults. `tests/nodes/protocol_sim` tests random faults."""

import itertools

import pytest

from nodes.protocol_sim.cluster import S
from nodes.reference.settings import MS, Failover, Mode, Visibility
from tests.support.reference.scripted_cluster import FOREVER, ScriptedCluster


def in_memory(**changes: int) -> ScriptedCluster:
    """A cluster in which n2 or n3 has in memory only what n1 acknowledged; n1 is gone for now."""
    cluster = ScriptedCluster(1, mode=Mode.SEMI_SYNC_MEMORY, flush_every_ms=60000, **changes)
    for _ in range(20):
        cluster.write("n1")
        cluster.run(20 * MS)
    cluster.power_cut("n1")
    return cluster


def test_replicas_that_were_killed_go_on_without_the_last_primary() -> None:
    cluster = in_memory()
    for name in ("n2", "n3"):
        cluster.kill(name)
        cluster.start(name)
    cluster.until(lambda: cluster.primary() is not None)
    cluster.heal()
    cluster.until(cluster.recovered)
    assert len(cluster.acks) == 20
    assert not cluster.lost_writes()


def test_replicas_that_lost_power_wait_for_the_last_primary() -> None:
    cluster = in_memory()
    for name in ("n2", "n3"):
        cluster.power_cut(name)
        cluster.start(name)
    cluster.run(60 * S)
    assert cluster.primary() is None
    assert any("waits for n1, the last primary" in cluster.status(name)["waits_for"] for name in ("n2", "n3"))
    cluster.heal()
    cluster.until(cluster.recovered)
    assert len(cluster.acks) == 20
    assert not cluster.lost_writes()
    cluster.until(lambda: all(cluster.status(name)["vouches"] for name in cluster.names), 90 * S)


def test_replicas_give_up_on_the_last_primary_after_the_timeout_and_record_it() -> None:
    cluster = in_memory(give_up_after_ms=20000)
    for name in ("n2", "n3"):
        cluster.power_cut(name)
        cluster.start(name)
    cluster.run(19 * S)
    assert cluster.primary() is None
    cluster.until(lambda: cluster.primary() is not None)
    elected = [event for event in cluster.events if event["event"] == "elected"]
    assert [event["gave_up_on"] for event in elected] == [None, "n1"]
    cluster.heal()
    cluster.until(cluster.recovered)
    assert cluster.lost_writes(), "everything was on a disk by luck: the test shows nothing"
    for name in cluster.names:
        assert cluster.status(name)["gave_up"] == [elected[-1]["epoch"], "n1"]


def test_a_healthy_cluster_holds_no_further_election() -> None:
    cluster = ScriptedCluster(1, mode=Mode.SYNC)
    for _ in range(100):
        cluster.write("n1")
        cluster.run(50 * MS)
    cluster.run(1 * S)
    assert len(cluster.acks) == 100
    assert [event["epoch"] for event in cluster.events if event["event"] == "elected"] == [101]


def test_a_cluster_of_one_elects_itself_after_a_crash() -> None:
    cluster = ScriptedCluster(1, count=1, mode=Mode.QUORUM)
    cluster.write("n1")
    cluster.run(1 * S)
    cluster.power_cut("n1")
    cluster.start("n1")
    assert not cluster.lost_writes()
    assert len(cluster.acks) == 1


def test_a_node_promoted_by_force_goes_on_alone_after_a_crash() -> None:
    """It is the whole cluster by then; the others have lost their disks and have no vote."""
    cluster = ScriptedCluster(1, mode=Mode.ASYNC)
    for name in ("n1", "n2"):
        cluster.wipe(name)
    cluster.force("n3")
    assert cluster.primary() == "n3"
    cluster.power_cut("n3")
    cluster.start("n3")
    cluster.until(lambda: cluster.primary() == "n3")
    cluster.heal()
    cluster.until(cluster.recovered)


def test_a_lagging_node_promoted_by_force_brings_the_others_into_line() -> None:
    """Their snapshots reach further than its log: they take its own instead."""
    for seed in range(5):
        cluster = ScriptedCluster(seed, mode=Mode.SEMI_SYNC, snapshot_kb=1, retain_kb=0)
        cluster.write("n1")
        cluster.run(1 * S)
        cluster.isolate("n3")
        for _ in range(200):
            cluster.write("n1")
            cluster.run(5 * MS)
        cluster.run(1 * S)
        for name in ("n1", "n2"):
            cluster.power_cut(name)
        cluster.force("n3")
        cluster.heal()
        cluster.until(cluster.recovered)
        assert cluster.primary() == "n3"
        assert len(cluster.stored_values("n1")) < len(cluster.acks), (
            "nothing was truncated: the test shows nothing"
        )


def test_the_entry_that_opens_an_epoch_is_degraded_without_a_client() -> None:
    cluster = ScriptedCluster(1, mode=Mode.SYNC, degrade_after_ms=300)
    cluster.write("n1")
    cluster.run(1 * S)
    cluster.kill("n3")
    cluster.kill("n1")
    cluster.start("n1")
    assert "degraded" not in [event["event"] for event in cluster.events]
    cluster.until(lambda: cluster.primary() is not None)
    assert [{*event["in_sync"]} for event in cluster.events if event["event"] == "degraded"] == [{"n1", "n2"}]


def test_writes_have_all_their_copies_again_when_everyone_is_back() -> None:
    cluster = ScriptedCluster(1, mode=Mode.SYNC, degrade_after_ms=300)
    cluster.isolate("n3")
    cluster.write("n1")
    cluster.until(lambda: len(cluster.acks) == 1)
    cluster.heal()
    cluster.until(lambda: cluster.status("n1")["in_sync"] is None)
    cluster.write("n1")
    cluster.until(lambda: len(cluster.acks) == 2)
    assert [ack.degraded for ack in cluster.acks] == [True, False]


@pytest.mark.parametrize("snapshot_kb", [8192, 1])
def test_a_retry_at_the_next_primary_is_not_done_again(snapshot_kb: int) -> None:
    cluster = ScriptedCluster(1, mode=Mode.QUORUM, snapshot_kb=snapshot_kb, retain_kb=0)
    body = {"op": "append", "key": "k", "element": 1000, "session": "s", "seq": 1}
    answers: list[dict[str, object]] = []
    cluster.ask("n1", body, answers.append)
    for _ in range(30):
        cluster.write("n1")
        cluster.run(20 * MS)
    for name in ("n2", "n3", "n1"):
        cluster.kill(name)
        cluster.start(name)
    cluster.until(lambda: cluster.primary() is not None)
    cluster.kill(cluster.primary() or "n1")
    cluster.until(lambda: cluster.primary() is not None)
    cluster.ask(cluster.primary() or "n2", body, answers.append)
    cluster.until(lambda: len(answers) == 2)
    assert [answer["ok"] for answer in answers] == [True, True]
    assert not cluster.lost_writes()


def test_the_log_that_a_snapshot_replaces_holds_nothing_that_must_be_applied() -> None:
    """The nodes are killed at every step of making snapshots, again and again."""
    cluster = ScriptedCluster(1, mode=Mode.QUORUM, snapshot_kb=1, retain_kb=0)
    for step in range(60):
        cluster.write(cluster.primary() or "n1")
        cluster.run((7 + step % 5) * MS)
        if step % 6 == 5:
            cluster.kill(cluster.names[step // 6 % 3])
            cluster.run(50 * MS)
            cluster.heal()
            cluster.until(cluster.recovered)
            cluster.stored_values(cluster.names[step // 6 % 3])
    assert not cluster.lost_writes()


def test_a_write_that_is_too_large_is_surely_refused() -> None:
    cluster = ScriptedCluster(1, mode=Mode.QUORUM)
    answers: list[dict[str, object]] = []
    cluster.ask("n1", {"op": "put", "key": "k", "value": "x" * (3 << 20)}, answers.append)
    cluster.run(1 * S)
    assert answers[0]["ok"] is False
    assert answers[0]["sure"] is True
    cluster.write("n1")
    cluster.until(lambda: len(cluster.acks) == 1)


def test_a_promotion_respects_the_lease_of_a_running_primary() -> None:
    """The operator's word to step down is lost: the candidate waits until the primary's lease has ended."""
    for seed in range(20):
        cluster = ScriptedCluster(seed, mode=Mode.QUORUM)
        cluster.write("n1")
        cluster.run(1 * S)
        cluster.disconnect(["n1"], ["n3"], FOREVER)
        cluster.run(2 * S)
        cluster.isolate("n1")
        cluster.ask("n2", {"op": "promote"})
        for _ in range(300):
            cluster.run(10 * MS)
            serving = [name for name in cluster.names if cluster.status(name).get("serving")]
            assert len(serving) <= 1, f"seed {seed}: {serving} answer at the same time"
        assert serving in (["n2"], ["n3"])


@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize("after_ms", range(0, 24, 2))
def test_a_power_cut_while_the_second_member_joins_needs_no_operator(
    after_ms: int, failover: Failover
) -> None:
    """The one that was promoted by force goes on, with or without the one that was joining."""
    cluster = ScriptedCluster(after_ms, mode=Mode.ASYNC, failover=failover)
    for name in ("n1", "n2"):
        cluster.wipe(name)
    cluster.force("n3")
    cluster.start("n1")
    core = cluster.core("n3")
    cluster.until(lambda: core.record is not None and len(core.record.members) == 2, step_ns=1 * MS)
    cluster.run(after_ms * MS)
    for name in ("n3", "n1"):
        cluster.power_cut(name)
        cluster.start(name)
    cluster.until(lambda: cluster.primary() is not None)
    cluster.heal()
    cluster.until(cluster.recovered)


def test_a_joining_member_whose_disk_is_lost_again_joins_with_the_next_one() -> None:
    cluster = ScriptedCluster(1, mode=Mode.ASYNC)
    for name in ("n1", "n2"):
        cluster.wipe(name)
    cluster.force("n3")
    cluster.start("n1")
    core = cluster.core("n3")
    cluster.until(lambda: core.record is not None and core.record.joining == "n1", step_ns=1 * MS)
    cluster.wipe("n1")
    cluster.run(1 * S)
    cluster.heal()
    cluster.until(cluster.recovered)


def test_a_snapshot_is_saved_in_the_same_turn_in_which_an_older_state_is_loaded() -> None:
    """An old primary whose readers were ahead goes back to its last snapshot while it makes the next one."""
    cluster = ScriptedCluster(
        1, mode=Mode.QUORUM, visibility=Visibility.ON_APPLY, retain_kb=0, snapshot_rows=1
    )
    core = cluster.core("n1")
    sessions = itertools.count()

    def write(count: int) -> None:
        for _ in range(count):
            cluster.write("n1", session=f"c{next(sessions)}", seq=1)

    write(500)
    cluster.run(5 * MS)
    cluster.until(cluster.recovered)
    core.snapshots.wanted = True
    cluster.until(lambda: core.snapshots.current > 0)
    write(5)
    cluster.run(5 * MS)
    cluster.until(cluster.recovered)
    core.snapshots.wanted = True
    cluster.until(lambda: core.snapshots.busy, step_ns=1 * MS)
    cluster.machines["n1"].jobs_stalled_until = cluster.now + 6 * S
    cluster.isolate("n1")
    write(3)
    cluster.run(5 * MS)
    cluster.pause("n1", 3 * S)
    cluster.until(lambda: cluster.primary() in ("n2", "n3"))
    cluster.heal()
    cluster.until(lambda: core.reloading, step_ns=1 * MS)
    assert core.snapshots.busy, "the older state is not asked for while the next snapshot is being made"
    cluster.until(lambda: not core.snapshots.busy)
    assert not cluster.lost_writes()


def test_entries_that_arrive_while_a_state_is_loaded_are_kept() -> None:
    """Nothing is written afterwards that would show the gap."""
    cluster = ScriptedCluster(1, mode=Mode.QUORUM, visibility=Visibility.ON_APPLY, snapshot_kb=1, retain_kb=0)
    while not cluster.core("n1").snapshots.current:
        cluster.write("n1")
        cluster.run(20 * MS)
    cluster.write("n1")
    cluster.until(cluster.recovered)
    cluster.isolate("n1")
    for _ in range(5):
        cluster.write("n1")
    cluster.until(lambda: cluster.primary() in ("n2", "n3"))
    cluster.machines["n1"].jobs_stalled_until = cluster.now + 6 * S
    cluster.heal()
    core = cluster.core("n1")
    cluster.until(lambda: core.reloading)
    cluster.run(1 * S)
    cluster.until(cluster.recovered)


def test_a_new_disk_joins_under_load_while_the_others_wait_for_their_batch() -> None:
    cluster = ScriptedCluster(1, mode=Mode.ASYNC, ship_every_ms=60000)
    cluster.wipe("n3")
    cluster.start("n3")
    for _ in range(40):
        cluster.write("n1")
        cluster.run(50 * MS)
    assert cluster.status("n3")["member"]
    assert cluster.stored_values("n3") and not cluster.stored_values("n2")
