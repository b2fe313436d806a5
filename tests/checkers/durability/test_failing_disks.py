"""Disks that lie about flushes or are damaged: which losses they permit.

They are beyond what any mode guarantees, so a copy on such a disk counts as lost. But whoever still had the write,
and was not asked, is asked about it as ever.
"""

import pytest

from checkers.durability.copies import CopiesAtAck
from checkers.durability.lost_writes import Durability
from checkers.evidence.fault_effects import destructions, lying_disks
from harness.api.contract import Mode
from harness.api.events import Started
from harness.verdict import Verdict
from tests.support.checkers.durability import classify_loss
from tests.support.checkers.recorded_runs import NODES, Script

LIE = "lying-flush"


def lost_write(mode=Mode.SEMI_SYNC, *, on=("n2",), heard=("n1", "n3"), winner="n3"):
    """A run whose write 1, of entry 3, is lost as `winner` is elected, having heard `heard`."""
    script = Script(mode)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 2), on=NODES)
    script.write(1, at=200, entry=(1, 3), on=on)
    script.elected(winner, 2, at=500, log=(1, 2), heard=heard)
    script.write(2, at=600, entry=(2, 4), on=NODES, by=winner)
    script.final(winner, {"list-0": [0, 2]})
    return script


def lie_and_lose_power(script, *nodes, cut_at=300, lie_until=350):
    for node in nodes:
        script.injection(LIE, node, at=150, until=lie_until)
        script.injection("power-cut", node, at=cut_at, until=cut_at + 20)


@pytest.mark.parametrize("mode", [mode for mode in Mode if mode is not Mode.ASYNC])
def test_an_election_that_heard_a_node_with_a_lying_disk_may_lose_the_write(mode):
    script = lost_write(mode, on=("n2", "n3") if mode is Mode.SYNC else ("n2",), winner="n1", heard=("n1",))
    lie_and_lose_power(script, "n1")
    loss = classify_loss(script.run("n1"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.nodes) == ("voter-disk-lied", {"n1"})


@pytest.mark.parametrize("fault", ["kill", "disk-loss"])
def test_without_a_power_cut_a_lie_permits_no_loss(fault):
    script = lost_write()
    script.injection(LIE, "n1", at=150, until=350)
    script.injection(fault, "n1", at=300, until=320)
    assert classify_loss(script.run("n3")).status == "forbidden"


def test_a_power_cut_after_the_lying_flush_ended_permits_no_loss():
    script = lost_write()
    lie_and_lose_power(script, "n1", cut_at=400, lie_until=350)
    assert classify_loss(script.run("n3")).status == "forbidden"


def test_a_lie_that_was_over_before_the_write_permits_no_loss():
    script = lost_write(on=("n1", "n2"), heard=("n3",))
    script.injection(LIE, "n3", at=10, until=50)
    script.injection("power-cut", "n3", at=40, until=300)
    loss = classify_loss(script.run("n3"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.nodes) == ("holder-not-heard", {"n1", "n2"})


def test_a_copy_on_a_node_that_the_election_did_not_hear_must_still_survive():
    script = lost_write(heard=("n3",))
    lie_and_lose_power(script, "n1")
    loss = classify_loss(script.run("n3"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.nodes) == ("holder-not-heard", {"n2"})


def test_a_lying_disk_that_never_held_the_write_is_not_the_cause_of_its_loss():
    script = lost_write(on=("n1",), heard=("n3",))
    script.injection("disk-loss", "n1", at=300, until=320)
    lie_and_lose_power(script, "n2")
    loss = classify_loss(script.run("n3"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.nodes) == ("holder-disks-destroyed", {"n1"})


def test_a_loss_is_permitted_if_all_disks_that_held_the_write_had_lied():
    script = lost_write(on=(), heard=("n3",))
    lie_and_lose_power(script, "n1", "n2")
    loss = classify_loss(script.run("n3"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.nodes) == ("holder-disks-lied", {"n1", "n2"})


def test_async_permits_a_loss_if_the_primarys_disk_had_lied():
    script = lost_write(Mode.ASYNC, on=(), winner="n1", heard=("n1", "n2"))
    lie_and_lose_power(script, "n1")
    assert classify_loss(script.run("n1")).status == "permitted"


def test_copies_on_damaged_disks_count_as_lost():
    for nodes, expected in ((("n1", "n2"), "permitted"), (("n1",), "forbidden")):
        script = lost_write(on=("n1", "n2"), heard=("n3",))
        script.injection("bit-rot", *nodes, at=300, until=350)
        loss = classify_loss(script.run("n3"))
        assert loss.status == expected
        assert loss.rule == ("holder-disks-destroyed" if expected == "permitted" else "holder-not-heard")
        assert {copy.node for copy in loss.copies if copy.loss == "damaged"} == set(nodes)


def test_async_permits_a_loss_if_the_primarys_disk_was_damaged():
    script = lost_write(Mode.ASYNC, on=("n1",), winner="n1", heard=("n1",))
    script.injection("bit-rot", "n1", at=300, until=350)
    assert classify_loss(script.run("n1")).status == "permitted"


def test_a_primary_may_continue_without_what_its_disk_has_lost():
    for lied, expected in ((True, "permitted"), (False, "forbidden")):
        script = Script(Mode.ASYNC)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 2))
        script.write(1, at=200, entry=(1, 3), on=())
        if lied:
            lie_and_lose_power(script, "n1")
        script.final("n1", {"list-0": [0]})
        assert classify_loss(script.run("n1")).status == expected


def test_copies_made_after_the_heal_must_survive():
    script = lost_write(on=("n1", "n2"), heard=("n3",))
    script.injection("bit-rot", "n1", "n2", at=10, until=50)
    assert classify_loss(script.run("n3")).status == "forbidden"


@pytest.mark.parametrize("fault", [LIE, "bit-rot"])
def test_no_disk_fault_permits_a_hole_in_the_log(fault):
    script = Script(Mode.QUORUM)
    script.bootstrap()
    script.write(1, at=200, entry=(1, 3), on=NODES)
    script.write(2, at=210, entry=(1, 4), on=NODES)
    script.injection(fault, *NODES, at=150, until=350)
    script.injection("power-cut", *NODES, at=300, until=320)
    script.final("n1", {"list-0": [2]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "forbidden"
    assert loss.rule == "hole-in-log"


def test_a_flush_error_that_is_swallowed_permits_no_loss():
    script = lost_write(on=("n2",))
    script.stored("n1", (1, 1), at=990)
    script.injection("flush-error", "n1", at=150, until=350)
    script.injection("power-cut", "n1", at=300, until=320)
    loss = classify_loss(script.run("n3"))
    assert loss.status == "forbidden"
    copies = CopiesAtAck().check(script.run("n3"))
    assert copies.verdict is Verdict.FAILED
    assert copies.statistics["short"] == 1


def test_a_lying_disk_counts_as_a_copy_while_it_lies():
    for target, at, expected in (
        ("n1", 150, Verdict.PASSED),
        ("n2", 150, Verdict.FAILED),
        ("n1", 205, Verdict.FAILED),
    ):
        script = Script(Mode.SEMI_SYNC)
        script.bootstrap()
        script.write(1, at=200, entry=(1, 1), on=("n2",))
        script.injection(LIE, target, at=at, until=350)
        for node in NODES:
            script.stored(node, (1, 50), at=900)
        assert CopiesAtAck().check(script.run()).verdict is expected, (target, at)


def test_after_a_lie_copies_count_again():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(1, at=400, entry=(1, 1), on=())
    script.injection(LIE, "n1", at=150, until=350)
    script.stored("n1", (1, 50), at=900)
    assert CopiesAtAck().check(script.run()).verdict is Verdict.FAILED


def test_bit_rot_does_not_permit_an_acknowledgement_without_copies():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(1, at=200, entry=(1, 1), on=())
    script.injection("bit-rot", "n1", at=150, until=350)
    script.stored("n1", (1, 50), at=900)
    assert CopiesAtAck().check(script.run()).verdict is Verdict.FAILED


def test_two_primaries_of_an_epoch_may_come_from_a_vote_that_a_disk_has_lost():
    for lied, expected in ((True, Verdict.INCONCLUSIVE), (False, Verdict.FAILED)):
        script = Script(Mode.QUORUM)
        script.bootstrap()
        script.write(1, at=100, entry=(1, 1), on=NODES)
        script.elected("n2", 2, at=500, log=(1, 1), heard=("n1", "n2"))
        script.elected("n3", 2, at=510, log=(1, 1), heard=("n1", "n3"))
        script.events.append(Started(node="n1", at_ns=1, identity="a", log_epoch=0, log_offset=0, applied=0))
        if lied:
            script.injection(LIE, "n1", at=150, until=600)
        script.injection("power-cut", "n1", at=300, until=320)
        script.final("n2", {"list-0": [1]})
        assert Durability().check(script.run("n2")).verdict is expected


def test_without_node_events_a_loss_with_a_lying_disk_is_unproved():
    for lied, expected in ((True, "unproved"), (False, "forbidden")):
        script = Script(Mode.QUORUM)
        script.bootstrap()
        script.append(0, at=100)
        script.append(1, at=200)
        if lied:
            script.injection(LIE, "n1", at=150, until=350)
        script.injection("power-cut", "n1", at=300, until=320)
        script.final("n1", {"list-0": [0]})
        script.events.clear()
        assert classify_loss(script.run("n1")).status == expected


def test_a_lie_destroys_only_with_the_power_and_damage_lasts_until_the_heal():
    script = Script()
    script.injection(LIE, "n1", "n2", at=10, until=50)
    script.injection("power-cut", "n2", at=20, until=30)
    script.injection("bit-rot", "n3", at=10, until=60)
    destroyed = [(gone.node, gone.disk, gone.damage) for gone in destructions(script.injections)]
    assert sorted(destroyed) == [("n2", False, False), ("n2", True, True), ("n3", True, True)]
    assert {lie.node for lie in lying_disks(script.injections)} == {"n1", "n2"}
