"""What is permitted after a node has forgotten its epochs because its disk was destroyed."""

import pytest
from msgspec.structs import replace

from checkers.durability.lost_writes import Durability
from harness.api.contract import Failover, Mode
from harness.api.events import Cause
from harness.verdict import Verdict
from tests.support.checkers.durability import check, classify_loss
from tests.support.checkers.recorded_runs import Script, result_text


def forgetful_run(
    *, entry, on, again, fault="disk-loss", target="n2", at=500, heard=("n2",), retried=False, tolerance_s=0.0
):
    """A run in which n2, promoted for epoch 1102, loses its disk, and is then promoted blank; n1 follows it."""
    script = Script(Mode.SEMI_SYNC, ("n1", "n2"), failover=Failover.MANUAL, degrades=True)
    script.elected("n1", 101, at=10, cause=Cause.BOOTSTRAP)
    script.write(0, at=50, entry=(101, 1), on=("n1", "n2"))
    script.injection("partition", "n1", at=200, until=900)
    script.elected("n2", 1102, at=300, log=(101, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.write(1, at=350, entry=entry, on=on, by="n2" if entry[0] == 1102 else "n1", degraded=True)
    if retried:
        script.write(3, at=360, entry=(1102, 3), on=("n2",), by="n2", degraded=True)
    script.injection(fault, target, at=at, until=at + 100)
    cause = Cause.OPERATOR if heard == ("n2",) else Cause.ELECTION
    script.elected("n2", again, at=700, heard=heard, cause=cause)
    script.truncated("n1", 101, 1, 2, at=1000)
    script.write(2, at=1100, entry=(again, 2), on=("n1", "n2"), by="n2")
    script.final("n2", {"list-0": [2, 3] if retried else [2]})
    return Durability().check(replace(script.run("n2"), clock_error_ns=round(tolerance_s * 1e9)))


@pytest.mark.parametrize("again", [1002, 1102])
@pytest.mark.parametrize(("entry", "on"), [((1102, 2), ("n2",)), ((101, 2), ("n1",))])
def test_losses_from_a_forgotten_epoch_onwards_are_unproved(again, entry, on):
    result = forgetful_run(entry=entry, on=on, again=again)
    assert (result.losses.lost, result.losses.unproved) == (2, 2), result_text(result)
    assert {rule for finding in result.findings for rule in finding.diagnosis.rules} == {"epoch-reused"}
    assert result.verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("again", [1002, 1102])
def test_a_retried_write_makes_no_hole_in_a_forgotten_epoch(again):
    result = forgetful_run(entry=(1102, 2), on=("n2",), again=again, retried=True)
    assert (result.losses.lost, result.losses.unproved) == (2, 2), result_text(result)


@pytest.mark.parametrize(("epoch", "status"), [(101, "forbidden"), (202, "unproved"), (302, "unproved")])
def test_losses_in_epochs_below_the_forgotten_one_are_still_checked(epoch, status):
    """The final primary n1 is primary of 101 all the time, and does not know of the epochs of n2."""
    script = Script(Mode.SEMI_SYNC, ("n1", "n2"), failover=Failover.MANUAL, degrades=True)
    script.elected("n1", 101, at=10, cause=Cause.BOOTSTRAP)
    script.write(0, at=50, entry=(101, 1), on=("n1", "n2"))
    script.elected("n2", 302, at=300, log=(101, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.injection("disk-loss", "n2", at=500, until=600)
    script.elected("n2", 202, at=700, heard=("n2",), cause=Cause.OPERATOR)
    by = "n1" if epoch == 101 else "n2"
    script.write(1, at=750, entry=(epoch, 2), on=("n1", "n2"), by=by)
    script.final("n1", {"list-0": [0]})
    assert classify_loss(script.run("n1")).status == status


@pytest.mark.parametrize("lost,status", [(True, "permitted"), (False, "forbidden")])
def test_a_write_held_only_by_a_second_primary_may_be_lost_only_with_its_disk(lost, status):
    script = Script(Mode.SEMI_SYNC, ("n1", "n2"), failover=Failover.MANUAL, degrades=True)
    script.elected("n1", 101, at=10, cause=Cause.BOOTSTRAP)
    script.write(0, at=50, entry=(101, 1), on=("n1", "n2"))
    script.injection("partition", "n1", at=200, until=900)
    script.elected("n2", 1102, at=300, log=(101, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.write(1, at=350, entry=(1102, 2), on=("n2",), by="n2", degraded=True)
    if lost:
        script.injection("disk-loss", "n2", at=500, until=600)
    script.write(2, at=1100, entry=(101, 2), on=("n1", "n2"), by="n1")
    script.final("n1", {"list-0": [0, 2]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == status
    assert loss.rule == ("disks-destroyed-without-election" if lost else "older-epoch-survived")


BEGAN_TWICE = "n2 began epoch 1102 twice"


@pytest.mark.parametrize("again", [1002, 1102])
@pytest.mark.parametrize(
    ("fault", "heard", "why"),
    [
        ("kill", ("n2",), "no fault destroyed the node's disk"),
        ("power-cut", ("n2",), "no fault destroyed the node's disk"),
        ("disk-loss", ("n1", "n2"), "n1, n2 voted for the node"),
        ("bit-rot", ("n1", "n2"), "n1, n2 voted for the node"),
        ("disk-loss", ("n2",), None),
        ("bit-rot", ("n2",), None),
    ],
)
def test_a_node_may_forget_an_epoch_only_after_a_disk_loss_and_if_it_heard_nobody(fault, heard, why, again):
    result = forgetful_run(entry=(1102, 2), on=heard, again=again, fault=fault, heard=heard)
    began = f"n2 began epoch {again} {'twice' if again == 1102 else 'after epoch 1102'}"
    assert result.verdict is (Verdict.INCONCLUSIVE if why is None else Verdict.FAILED)
    assert (began in result_text(result)) is (why is not None)
    assert why is None or why in result_text(result)


def test_a_voter_need_not_remember_the_epoch_of_a_promotion_that_it_never_followed():
    result = forgetful_run(entry=(1102, 2), on=("n2",), again=1102, heard=("n1", "n2"))
    assert BEGAN_TWICE not in result_text(result)


@pytest.mark.parametrize(("target", "at"), [("n1", 500), ("n2", 150), ("n2", 800)])
def test_only_a_loss_of_its_own_disk_between_the_elections_permits_a_repeated_epoch(target, at):
    result = forgetful_run(entry=(1102, 2), on=("n2",), again=1102, target=target, at=at)
    assert BEGAN_TWICE in result_text(result)


@pytest.mark.parametrize(("at", "apart_ms"), [(259, 40), (750, 50)])
def test_a_disk_loss_within_the_clock_error_permits_a_repeated_epoch(at, apart_ms):
    """The disk is lost from 259 to 260, the epoch begun at 300; or from 750 on, and it is begun again at 700."""
    for tolerance_s, permitted in ((apart_ms / 1000, True), ((apart_ms - 1) / 1000, False)):
        result = forgetful_run(entry=(1102, 2), on=("n2",), again=1102, at=at, tolerance_s=tolerance_s)
        assert (BEGAN_TWICE not in result_text(result)) is permitted


@pytest.mark.parametrize(("voter", "permitted"), [("n1", True), ("n3", False)])
def test_a_voter_may_have_forgotten_if_its_disk_lied(voter, permitted):
    script = Script(Mode.SEMI_SYNC, ("n1", "n2", "n3"), failover=Failover.AUTOMATIC)
    script.elected("n1", 101, at=10, cause=Cause.BOOTSTRAP)
    script.write(0, at=50, entry=(101, 1), on=("n1", "n2"))
    script.injection("lying-flush", voter, at=200, until=600)
    script.elected("n2", 202, at=300, log=(101, 1), heard=("n1", "n2"))
    script.injection("disk-loss", "n2", at=400, until=450)
    script.injection("power-cut", voter, at=500, until=550)
    script.elected("n2", 202, at=700, log=(101, 1), heard=("n1", "n2"))
    script.final("n2", {"list-0": [0]})
    assert ("n2 began epoch 202 twice" not in result_text(check(script, "n2"))) is permitted


def restarts(*faults, heard=("n2",), lies=(), tolerance_s=0.0):
    """A run in which n2 begins epoch 1102 anew after each of some faults."""
    script = Script(Mode.SEMI_SYNC, ("n1", "n2"), failover=Failover.MANUAL, degrades=True)
    script.elected("n1", 101, at=10, cause=Cause.BOOTSTRAP)
    script.write(0, at=50, entry=(101, 1), on=("n1", "n2"))
    for fault, at, until in lies:
        script.injection(fault, "n2", at=at, until=until)
    script.elected("n2", 1102, at=300, log=(101, 1), heard=heard)
    for number, fault in enumerate(faults):
        script.injection(fault, "n2", at=400 + 200 * number, until=450 + 200 * number)
        script.elected("n2", 1102, at=500 + 200 * number, log=(101, 1), heard=heard)
    script.final("n2", {"list-0": [0]})
    return result_text(Durability().check(replace(script.run("n2"), clock_error_ns=round(tolerance_s * 1e9))))


def test_each_repetition_of_an_epoch_needs_its_own_disk_loss():
    assert BEGAN_TWICE not in restarts("disk-loss", "disk-loss")
    assert restarts("disk-loss", "kill").count(f"failed: {BEGAN_TWICE}") == 1
    assert restarts("kill", "disk-loss").count(f"failed: {BEGAN_TWICE}") == 1
    assert restarts("kill", "kill").count(f"failed: {BEGAN_TWICE}") == 2


def test_a_disk_that_lied_permits_a_repeated_epoch_only_if_the_power_was_cut_since():
    lie = ("lying-flush", 200, 9000)
    assert BEGAN_TWICE not in restarts("power-cut", heard=("n1", "n2"), lies=[lie])
    assert BEGAN_TWICE in restarts("power-cut", heard=("n1", "n2"))
    assert BEGAN_TWICE in restarts("kill", heard=("n1", "n2"), lies=[lie])
    assert BEGAN_TWICE in restarts("kill", heard=("n1", "n2"), lies=[lie, ("power-cut", 250, 270)])


@pytest.mark.parametrize(("lie", "cut", "apart_ms"), [((200, 295), 285, 14), ((200, 9000), 510, 10)])
def test_a_power_cut_within_the_clock_error_permits_a_repeated_epoch(lie, cut, apart_ms):
    """The epoch is begun at 300 and again at 500; the power is cut from `cut` to a millisecond later."""
    lies = [("lying-flush", *lie), ("power-cut", cut, cut + 5)]
    for tolerance_s, permitted in ((apart_ms / 1000, True), ((apart_ms - 1) / 1000, False)):
        text = restarts("kill", heard=("n1", "n2"), lies=lies, tolerance_s=tolerance_s)
        assert (BEGAN_TWICE not in text) is permitted


def test_the_surviving_epoch_is_the_final_primarys_latest_not_its_highest():
    script = Script(Mode.SEMI_SYNC, ("n1", "n2"), failover=Failover.MANUAL, degrades=True)
    script.elected("n1", 101, at=10, cause=Cause.BOOTSTRAP)
    script.write(0, at=50, entry=(101, 1), on=("n1", "n2"))
    script.elected("n2", 202, at=300, log=(101, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.elected("n2", 302, at=400, log=(202, 2), heard=("n2",), cause=Cause.OPERATOR)
    script.write(1, at=450, entry=(302, 3), on=("n2",), by="n2", degraded=True)
    script.injection("disk-loss", "n2", at=500, until=600)
    script.elected("n2", 202, at=700, log=(101, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.final("n2", {"list-0": [0]})
    assert classify_loss(script.run("n2")).status == "unproved"
