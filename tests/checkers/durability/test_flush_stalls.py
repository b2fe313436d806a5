"""What held flushes prove about copies, and when they show that acknowledgements wait."""

import pytest
from msgspec.structs import replace

from checkers.durability.copies import CopiesAtAck
from checkers.durability.lost_writes import Durability
from checkers.durability.waits import Waits, measure
from harness.api import Mode, Outcome, Proof, Role, Verdict
from harness.api.injection import Hold
from harness.api.observer import StatusSample
from tests.support.checkers.recorded_runs import Script, ms, result_text


def hold(script, *nodes, at=1_000, lasted=299):
    """Add a hold of 300 ms, of which the evidence shows the time that it `lasted`."""
    episode = script.episode("flush-hold", *nodes, at=at, until=at + 300, aim="+".join(nodes))
    proofs = (Proof(what="held", shown=True, node=node, hold=Hold(for_ns=ms(lasted))) for node in nodes)
    script.episodes[-1] = replace(episode, injected=tuple(proofs), primary="n1")


def accused(script, **fields):
    return CopiesAtAck().check(script.run(**fields)).verdict is Verdict.VIOLATED


@pytest.mark.parametrize(
    ("mode", "any_majority", "held", "short"),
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
def test_a_write_within_a_hold_is_on_none_of_these_disks(mode, any_majority, held, short):
    script = Script(mode, reports=False, any_majority=any_majority)
    hold(script, *held.split())
    script.append(1, at=1_100)
    assert accused(script) is short
    assert ("no flush could finish" in result_text(CopiesAtAck().check(script.run()))) is short


@pytest.mark.parametrize(("at", "returned"), [(1_000.5, 1_050), (1_050, 1_150), (1_050, 2_050)])
def test_a_write_that_reaches_beyond_the_evidence_of_one_hold_proves_nothing(at, returned):
    script = Script(Mode.ASYNC, reports=False)
    hold(script, "n1", lasted=100)
    hold(script, "n1", at=2_000)
    script.append(1, at=at, returned=returned)
    assert not accused(script)


def test_a_write_that_changes_nothing_needs_no_flush():
    script = Script(Mode.ASYNC, reports=False)
    hold(script, "n1")
    for at in (500, 1_100):
        script.op("add", "set-0", 1, at=at, node="n1")
    assert not accused(script)


@pytest.mark.parametrize("held", ["n1", "n2"])
def test_a_reply_without_a_name_may_come_from_the_side_of_a_cut_that_can_flush(held):
    script = Script(Mode.ASYNC, ("n1", "n2"), reports=False)
    cut = Proof(what="cut", shown=True, cut=(("n1", "n2"), ("n2", "n1")))
    script.episodes[-1] = replace(script.episode("partition", at=100, until=5_000), injected=(cut,))
    hold(script, held)
    script.append(1, at=1_100, by=None)
    assert not accused(script)


def test_a_hold_outweighs_a_report():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(1, at=1_100, entry=(1, 1))
    assert not accused(script)
    hold(script, "n1")
    assert accused(script)


@pytest.mark.parametrize(
    ("mode", "leaders", "short"), [("async", "n1", True), ("async", "n1 n2", False), ("quorum", "n1", False)]
)
def test_a_reply_without_a_name_comes_from_the_only_primary(mode, leaders, short):
    script = Script(Mode(mode), reports=False)
    hold(script, "n1")
    script.append(1, at=1_100, by=None)
    statuses = [StatusSample(at_ns=0, node=node, role=Role.PRIMARY, epoch=1) for node in leaders.split()]
    assert accused(script, statuses=statuses, shortest_timer_s=5) is short


@pytest.mark.parametrize(("timer_s", "short"), [(5, True), (0.3, False)])
def test_only_a_hold_that_may_fire_a_timer_excuses_a_witnessed_system(timer_s, short):
    script = Script(Mode.SEMI_SYNC, reports=False)
    script.contract = script.contract.with_copies(degrades_silently=True)
    hold(script, "n2", "n3")
    script.append(1, at=1_100)
    assert accused(script, shortest_timer_s=timer_s) is short


def test_a_hold_excuses_no_loss():
    script = Script(Mode.SEMI_SYNC_MEMORY, reports=False)
    hold(script, "n2", "n3")
    script.append(1, at=1_100)
    script.episode("disk-loss", "n1", at=2_000, until=3_000)
    script.final("n2", {"list-0": []})
    assert Durability().check(script.run("n2")).figures["forbidden"] == 1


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
        "one hold",
        "called before",
        "called late",
        "slow host",
        "no answer",
        "refused",
    ],
)
def test_waiting_takes_writes_that_were_held_for_long_and_then_acknowledged(usual_ms, writes, outcome, state):
    script = Script(Mode.ASYNC, ("n1",), reports=False)
    script.append(0, at=0, returned=usual_ms)
    for number, (call, reply) in enumerate(writes, 1):
        hold(script, "n1", at=(at := 1_000 * number))
        script.append(number, at=at + call, returned=at + reply, outcome=outcome)
    assert [each.state for each in measure(script.run()).copies] == [state]
    assert Waits().check(script.run()).verdict is (
        Verdict.INCONCLUSIVE if state == "missed" else Verdict.HOLDS
    )


def test_a_leader_may_wait_for_one_more_replica_in_place_of_its_own_disk():
    script = Script(Mode.QUORUM, reports=False, any_majority=True)
    script.append(0, at=0)
    hold(script, "n1")
    script.append(1, at=1_010)
    for at in (2_000, 3_000):
        hold(script, "n1", "n3", at=at)
        script.append(at, at=at + 10, returned=at + 310)
    own = measure(script.run()).copies[0]
    assert (own.state, own.behaviour) == ("kept", "waits for that disk or one more replica's")


@pytest.mark.parametrize(("timer_s", "short"), [(5, True), (0.55, False)])
def test_a_cut_may_fire_a_timer_until_tcp_has_resent(timer_s, short):
    script = Script(Mode.SYNC, ("n1", "n2"), reports=False)
    script.contract = script.contract.with_copies(degrades_silently=True)
    cut = Proof(what="cut", shown=True, cut=(("n1", "n2"), ("n2", "n1")))
    for at in (1_000, 1_550):
        script.episodes[-1] = replace(script.episode("partition", at=at, until=at + 250), injected=(cut,))
    script.append(1, at=1_580)
    assert accused(script, shortest_timer_s=timer_s) is short


def test_writes_that_another_primary_let_through_are_named_as_the_reason():
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=0)
    hold(script, "n1")
    script.append(1, at=1_100, by="n2")
    own = measure(script.run()).copies[0]
    assert own.state == "missed" and "a time-out or a failover" in own.evidence
