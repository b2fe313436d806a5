"""No fault permits the loss of a write that the record shows to have lacked its copies."""

import pytest
from msgspec.structs import replace

from checkers.durability.classification import LossStatus, ViolationKind
from checkers.durability.copies import CopiesAtAck
from harness.api import Evidence, Mode
from harness.api.contract import Guarantee
from harness.api.events import Cause, Started
from harness.api.injection import Stall
from harness.api.run_state import Repair
from tests.support.checkers.durability import classify_loss
from tests.support.checkers.recorded_runs import NODES, Script, apart, ms, read_set, set_script

DISK_MODES = (Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM, Mode.HYBRID)


def unreported(mode, *faults, on=("n1",), **fields):
    """Return a script in which n1 acknowledges the value 1 at 200 ms, and only the nodes `on` report it.

    Each fault is a name followed by its targets. It lasts from 300 to 400 ms.
    """
    script = Script(mode, degrades=fields.get("degraded", False))
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=200, entry=(1, 2), on=on, **fields)
    for fault in faults:
        script.injection(*fault.split(), at=300, until=400)
    return script


def restart(script, *nodes, log=(1, 1), at=450):
    for node in nodes:
        start = Started(node=node, at_ns=ms(at), identity="", log_epoch=log[0], log_offset=log[1], applied=0)
        script.events.append(start)
    return script


def fail_over(script, winner="n2", heard=("n2", "n3"), cause=Cause.ELECTION, **fields):
    script.elected(winner, 2, at=700, log=(1, 1), heard=heard, cause=cause)
    script.final(winner, {"list-0": [0]})
    return script.run(winner, **fields)


def stall(script, *nodes):
    for node in nodes:
        injection = script.injection("flush-stall", node, at=100, until=250)
        stalled = Evidence(what="stalled", shown=True, node=node, stall=Stall(for_ns=ms(150)))
        script.injections[-1] = replace(injection, injected=(stalled,))
    return script


def assert_too_few_copies(run):
    loss = classify_loss(run)
    assert (loss.status, loss.cause) == (LossStatus.FORBIDDEN, ViolationKind.TOO_FEW_COPIES)
    assert CopiesAtAck().check(run).verdict == "failed"


@pytest.mark.parametrize("mode", DISK_MODES)
@pytest.mark.parametrize("cause", [Cause.ELECTION, Cause.OPERATOR])
def test_replicas_that_restart_without_the_write_had_not_flushed_it(mode, cause):
    script = restart(unreported(mode, "power-cut n2 n3", "disk-loss n1"), "n2", "n3")
    assert_too_few_copies(fail_over(script, cause=cause))


def test_disks_that_are_destroyed_after_the_restart_permit_nothing():
    script = restart(unreported(Mode.SYNC, "power-cut n2 n3", "disk-loss n1"), "n2", "n3")
    script.injection("disk-loss", "n2", "n3", at=500, until=600)
    assert_too_few_copies(fail_over(script))


def test_a_replica_that_was_down_during_the_election_cannot_have_truncated_the_write():
    script = unreported(Mode.SYNC, "disk-loss n1", on=("n1", "n3"))
    script.injection("power-cut", "n2", at=300, until=900)
    script.injection("disk-loss", "n3", at=300, until=400)
    assert_too_few_copies(fail_over(restart(script, "n2", at=950), "n3", ("n3",), Cause.OPERATOR))


def test_a_replica_that_ran_after_the_election_may_have_truncated_the_write():
    script = unreported(Mode.SEMI_SYNC, "kill n1")
    script.injection("power-cut", "n2", at=800, until=900)
    script.stored("n3", (2, 2), at=750)
    run = fail_over(restart(script, "n2", at=950), "n3", ("n3",), Cause.OPERATOR)
    assert classify_loss(run).status is LossStatus.PERMITTED
    assert CopiesAtAck().check(run).verdict == "inconclusive"


@pytest.mark.parametrize("fault", ["disk-loss", "bit-rot", "flush-error"])
def test_a_restart_shows_nothing_after_a_fault_of_the_disk(fault):
    script = restart(unreported(Mode.SEMI_SYNC, "power-cut n2 n3", f"{fault} n2", "disk-loss n1"), "n2", "n3")
    assert CopiesAtAck().check(fail_over(script)).verdict == "inconclusive"


def test_a_restart_shows_nothing_after_a_repair():
    script = restart(unreported(Mode.SEMI_SYNC, "power-cut n2 n3", "disk-loss n1"), "n2", "n3")
    run = fail_over(script, repairs=(Repair(node="n2", at_ns=ms(420), what="erased its log"),))
    assert CopiesAtAck().check(run).verdict == "inconclusive"


def test_a_restart_with_the_write_leaves_its_copy_unknown():
    script = restart(unreported(Mode.SEMI_SYNC, "power-cut n2 n3"), "n2", "n3", log=(1, 2))
    assert CopiesAtAck().check(script.run()).verdict == "inconclusive"


def test_only_a_power_cut_explains_a_missing_copy_in_memory():
    def after(fault):
        script = unreported(Mode.SEMI_SYNC_MEMORY, f"{fault} n2 n3", "disk-loss n1")
        return fail_over(restart(script, "n2", "n3"))

    assert classify_loss(after("power-cut")).status is LossStatus.PERMITTED
    assert_too_few_copies(after("kill"))


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC_MEMORY])
def test_the_primary_needs_its_copy_on_disk_in_every_mode(mode):
    script = unreported(mode, "power-cut n1 n2", on=(), memory=("n1", "n2"))
    assert_too_few_copies(fail_over(restart(script, "n1", "n2")))


def test_a_degraded_write_needs_no_copy_on_the_replicas():
    script = unreported(Mode.SYNC, "power-cut n2 n3", "disk-loss n1", degraded=True)
    assert classify_loss(fail_over(restart(script, "n2", "n3"))).status is LossStatus.PERMITTED


def test_disks_that_lied_still_permit_the_loss():
    script = unreported(Mode.SYNC, "power-cut n2 n3", "disk-loss n1")
    script.injection("lying-flush", "n2", "n3", at=150, until=350)
    assert classify_loss(fail_over(restart(script, "n2", "n3"))).status is LossStatus.PERMITTED


@pytest.mark.parametrize(("erased", "status"), [("n1", "forbidden"), ("n1 n2", "permitted")])
def test_a_silent_replica_explains_a_loss_only_if_its_disk_was_destroyed(erased, status):
    script = unreported(Mode.SEMI_SYNC, "kill n2", f"disk-loss {erased}")
    assert classify_loss(fail_over(script, "n3", ("n3",))).status == status


def test_a_storage_fault_that_is_not_tolerated_permits_nothing():
    script = Script(Mode.SEMI_SYNC, reports=False)
    script.contract = script.contract.with_storage(tolerates_damage=False)
    script.append(0, at=50)
    script.append(1, at=200)
    stall(script, "n2", "n3").injection("bit-rot", "n1", at=300, until=400)
    script.final("n1", {"list-0": [0]})
    assert classify_loss(script.run("n1")).status is LossStatus.FORBIDDEN


def test_a_lossy_switchover_permits_nothing():
    script = unreported(Mode.SEMI_SYNC, "switchover n2")
    script.contract = Script(Mode.SEMI_SYNC, lossy_switchover=True).contract
    script.stored("n3", (1, 2), at=250)
    assert_too_few_copies(fail_over(script))


def test_erased_disks_permit_nothing_in_a_system_without_a_primary():
    assert_too_few_copies(read_set(stall(set_script("disk-loss n1 n2"), "n2", "n3"), [0]))


@pytest.mark.parametrize(("stalled", "status"), [("n2", "forbidden"), ("n3", "permitted")])
def test_without_node_events_a_stalled_disk_is_not_taken_for_the_required_copy(stalled, status):
    script = Script(Mode.SEMI_SYNC, reports=False)
    script.append(0, at=50)
    script.append(1, at=200)
    stall(script, stalled).injection("disk-loss", "n1", "n2", at=300, until=900)
    script.append(2, at=1_000, by="n3")
    script.final("n3", {"list-0": [0, 2]})
    assert classify_loss(script.run("n3")).status == status


def test_the_guarantee_of_a_scenario_decides_only_what_the_mode_does_not_forbid():
    def rule(mode):
        script = unreported(mode, "disk-loss n1")
        script.partition(apart("n1", ("n2", "n3")), at=150)
        return classify_loss(fail_over(script, guarantee=Guarantee.NO_LOSS)).rule

    assert (rule(Mode.ASYNC), rule(Mode.SYNC)) == ("scenario-guarantee", "too-few-copies")
