"""What stalled flushes prove about copies, and when they show that acknowledgements wait."""

from itertools import combinations

import pytest
from msgspec.structs import replace

from checkers.durability.copies import CopiesAtAck
from checkers.durability.lost_writes import Durability
from checkers.durability.waits import Waits, measure
from harness.api import Evidence, Mode, Role
from harness.api.injection import Stall, idle
from harness.api.machine import CLIENTS
from harness.api.progress import StatusSample
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, ms, result_text


def stall(script, *nodes, at=1_000, lasted=299, written=None):
    """Add a stall of 300 ms, of which the evidence shows the time that it `lasted`.

    If `written` is given, the flush of the data from that many first milliseconds was then released.
    """
    later = {} if written is None else {"later_from_ns": ms(written), "later_for_ns": ms(299)}
    injection = script.injection("flush-stall", *nodes, at=at, until=at + 300, aim="+".join(nodes))
    evidence_items = (
        Evidence(what="stalled", shown=True, node=node, stall=Stall(for_ns=ms(lasted), **later))
        for node in nodes
    )
    script.injections[-1] = replace(injection, injected=tuple(evidence_items), primary="n1")


def reports_violation(script, **fields):
    return CopiesAtAck().check(script.run(**fields)).verdict is Verdict.FAILED


@pytest.mark.parametrize(
    ("mode", "any_majority", "stalled", "short"),
    [
        (Mode.ASYNC, False, "n1", True),
        (Mode.ASYNC, False, "n2 n3", False),
        (Mode.SEMI_SYNC, False, "n2", False),
        (Mode.SEMI_SYNC, False, "n2 n3", True),
        (Mode.SEMI_SYNC_MEMORY, False, "n2 n3", False),
        (Mode.SYNC, False, "n3", True),
        (Mode.QUORUM, False, "n1", True),
        (Mode.QUORUM, True, "n1", False),
        (Mode.QUORUM, True, "n1 n3", True),
    ],
)
def test_a_write_within_a_stall_is_on_none_of_these_disks(mode, any_majority, stalled, short):
    script = Script(mode, reports=False, any_majority=any_majority)
    stall(script, *stalled.split())
    script.append(1, at=1_100)
    assert reports_violation(script) is short
    assert ("no flush could finish" in result_text(CopiesAtAck().check(script.run()))) is short


@pytest.mark.parametrize(("at", "returned"), [(1_000.5, 1_050), (1_050, 1_150), (1_050, 2_050)])
def test_a_write_that_reaches_beyond_the_evidence_of_one_stall_proves_nothing(at, returned):
    script = Script(Mode.ASYNC, reports=False)
    stall(script, "n1", lasted=100)
    stall(script, "n1", at=2_000)
    script.append(1, at=at, returned=returned)
    assert not reports_violation(script)


def test_a_write_that_changes_nothing_needs_no_flush():
    script = Script(Mode.ASYNC, reports=False)
    stall(script, "n1")
    for at in (500, 1_100):
        script.op("add", "set-0", 1, at=at, node="n1")
    assert not reports_violation(script)


@pytest.mark.parametrize("stalled", ["n1", "n2"])
def test_a_reply_without_a_name_may_come_from_the_side_of_a_cut_that_can_flush(stalled):
    script = Script(Mode.ASYNC, ("n1", "n2"), reports=False)
    cut = Evidence(what="cut", shown=True, cut=(("n1", "n2"), ("n2", "n1")))
    script.injections[-1] = replace(script.injection("partition", at=100, until=5_000), injected=(cut,))
    stall(script, stalled)
    script.append(1, at=1_100, by=None)
    assert not reports_violation(script)


def test_a_stall_outweighs_a_report():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(1, at=1_100, entry=(1, 1))
    assert not reports_violation(script)
    stall(script, "n1")
    assert reports_violation(script)


@pytest.mark.parametrize(
    ("mode", "leaders", "short"), [("async", "n1", True), ("async", "n1 n2", False), ("quorum", "n1", False)]
)
def test_a_reply_without_a_name_comes_from_the_only_primary(mode, leaders, short):
    script = Script(Mode(mode), reports=False)
    stall(script, "n1")
    script.append(1, at=1_100, by=None)
    statuses = [StatusSample(at_ns=0, node=node, role=Role.PRIMARY, epoch=1) for node in leaders.split()]
    assert reports_violation(script, statuses=statuses, shortest_timeout_s=5) is short


@pytest.mark.parametrize(("timeout_s", "short"), [(5, True), (0.3, False)])
def test_only_a_stall_that_may_fire_a_timeout_lets_a_witnessed_system_degrade(timeout_s, short):
    script = Script(Mode.SEMI_SYNC, reports=False)
    script.contract = script.contract.with_copies(degrades_silently=True)
    stall(script, "n2", "n3")
    script.append(1, at=1_100)
    assert reports_violation(script, shortest_timeout_s=timeout_s) is short


def test_a_stall_permits_no_loss():
    script = Script(Mode.SEMI_SYNC_MEMORY, reports=False)
    stall(script, "n2", "n3")
    script.append(1, at=1_100)
    script.injection("disk-loss", "n1", at=2_000, until=3_000)
    script.final("n2", {"list-0": []})
    assert Durability().check(script.run("n2")).losses.forbidden == 1


@pytest.mark.parametrize(
    ("usual_ms", "writes", "outcome", "state"),
    [
        (5, [(10, 310)] * 2, Outcome.OK, "kept"),
        (5, [(10, 310), (10, 310), (10, 20)], Outcome.OK, "broken"),
        (5, [(10, 310)], Outcome.OK, "missed"),
        (5, [(-10, 310)] * 3, Outcome.OK, "missed"),
        (5, [(295, 310)] * 3, Outcome.OK, "missed"),
        (200, [(10, 310)] * 3, Outcome.OK, "missed"),
        (5, [(10, 310)] * 3, Outcome.INFO, "missed"),
        (5, [(10, 20)] * 3, Outcome.FAIL, "missed"),
    ],
    ids=[
        "waits",
        "one passes",
        "one stall",
        "called before",
        "called late",
        "slow host",
        "no answer",
        "refused",
    ],
)
def test_waiting_takes_writes_that_were_stalled_for_long_and_then_acknowledged(
    usual_ms, writes, outcome, state
):
    script = Script(Mode.ASYNC, ("n1",), reports=False)
    script.append(0, at=0, returned=usual_ms)
    for number, (call, reply) in enumerate(writes, 1):
        stall(script, "n1", at=(at := 1_000 * number))
        script.append(number, at=at + call, returned=at + reply, outcome=outcome)
    assert [each.state for each in measure(script.run()).copies] == [state]
    assert Waits().check(script.run()).verdict is (
        Verdict.INCONCLUSIVE if state == "missed" else Verdict.PASSED
    )


def test_a_leader_may_wait_for_one_more_replica_in_place_of_its_own_disk():
    script = Script(Mode.QUORUM, reports=False, any_majority=True)
    script.append(0, at=0)
    stall(script, "n1")
    script.append(1, at=1_010)
    for at in (2_000, 3_000):
        stall(script, "n1", "n3", at=at)
        script.append(at, at=at + 10, returned=at + 310)
    own = measure(script.run()).copies[0]
    assert (own.state, own.behaviour) == ("kept", "waits for that disk or one more replica's")
    assert own.or_replica


@pytest.mark.parametrize(("timeout_s", "short"), [(5, True), (0.55, False)])
def test_a_cut_may_fire_a_timeout_until_tcp_has_resent(timeout_s, short):
    script = Script(Mode.SYNC, ("n1", "n2"), reports=False)
    script.contract = script.contract.with_copies(degrades_silently=True)
    cut = Evidence(what="cut", shown=True, cut=(("n1", "n2"), ("n2", "n1")))
    for at in (1_000, 1_550):
        script.injections[-1] = replace(script.injection("partition", at=at, until=at + 250), injected=(cut,))
    script.append(1, at=1_580)
    assert reports_violation(script, shortest_timeout_s=timeout_s) is short


def test_writes_that_another_primary_let_through_are_named_as_the_reason():
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=0)
    stall(script, "n1")
    script.append(1, at=1_100, by="n2")
    own = measure(script.run()).copies[0]
    assert own.state == "missed" and "a timeout or a failover" in own.evidence


def test_a_stall_is_one_sample_however_many_writes_it_blocks():
    script = Script(Mode.ASYNC, ("n1",), reports=False)
    script.append(0, at=0)
    stall(script, "n1", at=9_000)  # without a write, a stall is not a sample
    for at in (1_000, 2_000, 3_000):
        stall(script, "n1", at=at)
        for client in range(8):
            script.append(at + client, at=at + 10 + client, returned=at + 310)
    evidence = measure(script.run()).copies[0].evidence
    assert evidence == "0 of 3 stalls; would detect a miss rate above 64% (group commit: not tested)"


@pytest.mark.parametrize("lasted", [200, 0], ids=["first flush", "later flush"])
@pytest.mark.parametrize(("mode", "stalled", "copy"), [(Mode.ASYNC, "n1", 0), (Mode.SEMI_SYNC, "n2 n3", 2)])
@pytest.mark.parametrize(
    ("at", "returned", "short"), [(1_060, 1_250, True), (1_040, 1_250, False), (1_060, 1_310, False)]
)
def test_a_released_flush_covers_only_the_writes_invoked_before_its_data_reached_the_disk(
    *, lasted, mode, stalled, copy, at, returned, short
):
    script = Script(mode, reports=False)
    script.append(0, at=0)
    stall(script, *stalled.split(), lasted=lasted, written=50)
    script.append(1, at=at, returned=returned)
    assert reports_violation(script) is short
    assert (measure(script.run()).copies[copy].state == "broken") is short
    assert ("a flush that began before the write" in result_text(CopiesAtAck().check(script.run()))) is short


def test_the_released_flush_of_one_replica_may_cover_a_write_that_another_one_missed():
    script = Script(Mode.SEMI_SYNC, reports=False)
    stall(script, "n2", lasted=200, written=50)
    stall(script, "n3", lasted=200, written=70)
    script.append(1, at=1_060, returned=1_250)
    assert not reports_violation(script)


@pytest.mark.parametrize(
    ("first_reply", "second_call", "samples"),
    [(210, 60, 3), (310, 60, 0), (210, 40, 0), (210, 209, 0)],
    ids=["waits for the next flush", "commit not finished", "called before the flush", "called too late"],
)
def test_a_sample_of_group_commit_needs_a_write_that_outlasts_the_released_commit(
    first_reply, second_call, samples
):
    script = Script(Mode.ASYNC, ("n1",), reports=False)
    script.append(0, at=0, returned=5)
    for at in (1_000, 2_000, 3_000):
        stall(script, "n1", at=at, lasted=200, written=50)
        script.append(at, at=at + 10, returned=at + first_reply)
        script.append(at + 1, at=at + second_call, returned=at + 310)
    (own,) = measure(script.run()).copies
    assert (own.state, own.samples, own.group_commit_samples) == ("kept", 3, samples)


@pytest.mark.parametrize(
    ("twice", "untested", "state", "behaviour"),
    [
        ("", (), "kept", "waits for any 2 of 4"),
        ("n3", (), "broken", "does NOT wait for n2, n4 and n5"),
        ("n3", ("n2", "n4", "n5"), "kept", "waits for 2 of 4 in the tested sets"),
        ("", ("n2", "n4"), "kept", "waits for 2 of 4 in the tested sets"),
    ],
)
def test_any_k_of_n_needs_every_set_that_could_refute_it(twice, untested, state, behaviour):
    replicas = ("n2", "n3", "n4", "n5")
    script = Script(Mode.SEMI_SYNC, ("n1", *replicas), reports=False, k=2)
    script.append(0, at=0)
    sets = [each for size in range(1, 5) for each in combinations(replicas, size) if each != untested]
    for number, stalled in enumerate(sets * 2, 1):
        stall(script, *stalled, at=(at := 1_000 * number))
        confirmations = sum(1 + (node == twice) for node in replicas if node not in stalled)
        script.append(number, at=at + 10, returned=at + (20 if confirmations >= 2 else 310))
    disks = measure(script.run()).copies[2]
    assert (disks.state, disks.behaviour) == (state, behaviour)


@pytest.mark.parametrize(("peers", "short"), [(["n1"], False), (["n1", CLIENTS], True)])
def test_a_client_that_replicates_reaches_a_replica_unless_it_is_isolated_too(peers, short):
    script = Script(Mode.SYNC, ("n1", "n2"), reports=False)
    script.contract = script.contract.with_copies(client_replicates=True)
    cut = Evidence(what="cut", shown=True, cut=tuple((peer, "n2") for peer in peers))
    script.injections[-1] = replace(script.injection("partition", at=100, until=500), injected=(cut,))
    script.append(1, at=200)
    assert reports_violation(script) is short


def test_partitions_that_drop_no_packet_suggest_that_the_client_replicates():
    script = Script(Mode.SYNC, ("n1", "n2"), reports=False)
    seen = Evidence(what="cut", shown=True, cut=(("n1", "n2"),)), idle("0 packets dropped")
    script.injections[-1] = replace(script.injection("partition", at=100, until=500), injected=seen)
    script.append(1, at=200)
    assert "`client_replicates`" in result_text(Waits().check(script.run()))


@pytest.mark.parametrize(
    ("needed_disks", "behaviour"),
    [({"n2", "n3"}, "waits for 1 of 2, probably relayed by n3"), ({"n3"}, "waits for n3")],
)
def test_a_replica_that_relays_writes_is_not_reported_as_required(needed_disks, behaviour):
    script = Script(Mode.SEMI_SYNC, reports=False)
    script.append(0, at=0)
    for number, stalled in enumerate([("n2",), ("n3",), ("n2", "n3")] * 2, 1):
        at = 2_000 * number
        stall(script, *stalled, at=at)
        script.append(at, at=at + 10, returned=at + (310 if needed_disks <= set(stalled) else 20))
        at += 1_000
        cut = Evidence(what="cut", shown=True, cut=tuple(("n1", node) for node in stalled))
        partition = script.injection("partition", *stalled, at=at, until=at + 300)
        script.injections[-1] = replace(partition, injected=(cut,), primary="n1", aim="+".join(stalled))
        script.append(at, at=at + 10, returned=at + (310 if "n3" in stalled else 20))
    assert measure(script.run()).copies[1].behaviour == behaviour
