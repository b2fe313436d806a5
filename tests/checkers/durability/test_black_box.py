"""Rulings for systems that report nothing: from roles and fault injections alone."""

import pytest
from msgspec.structs import replace

from faults.process import Kill
from harness.api import Failover, Mode, Role
from harness.api.progress import StatusSample
from harness.scenario.scenario import Scenario
from tests.support.campaigns import black_box
from tests.support.checkers.durability import classify_loss
from tests.support.checkers.recorded_runs import NODES, Script, ms


def lost_run(
    mode=Mode.ASYNC, *, by="n1", final_primary="n1", faults=(), successor=None, nodes=NODES, **fields
):
    """A run without reports that loses a write which `by` acknowledged at 200 ms."""
    script = Script(mode, nodes, reports=False, **fields)
    script.append(0, at=100, by=by)
    script.append(1, at=200, by=by)
    for fault, targets, at in faults:
        script.injection(fault, *targets, at=at, until=at + 100)
    if successor:
        script.append(2, at=900, by=successor)
    script.final(final_primary, {"list-0": [0, 2] if successor else [0]})
    return script.run(final_primary)


def test_async_may_lose_after_a_failover_shown_by_the_acknowledging_node():
    loss = classify_loss(lost_run(faults=[("kill", ("n1",), 300)], successor="n2", final_primary="n2"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.node, loss.match.nodes) == ("successor-took-over", "n2", {"n1"})


def test_async_may_lose_after_a_failover_shown_by_the_surviving_node():
    assert classify_loss(lost_run(faults=[("kill", ("n1",), 300)], final_primary="n3")).status == "permitted"


@pytest.mark.parametrize("fault", ["kill", "power-cut", "pause", "partition"])
def test_async_may_not_lose_without_a_failover(fault):
    assert classify_loss(lost_run(faults=[(fault, ("n1",), 300)], successor="n1")).status == "forbidden"


def test_earlier_acknowledgements_by_other_nodes_are_no_failover():
    script = Script(Mode.ASYNC, reports=False)
    script.append(1, at=200, returned=300, by="n1")
    script.append(2, at=210, returned=250, by="n2")
    script.final("n1", {"list-0": [2]})
    assert classify_loss(script.run("n1")).status == "forbidden"


def test_async_may_lose_with_the_primarys_disk():
    loss = classify_loss(lost_run(faults=[("disk-loss", ("n1",), 300)], successor="n1"))
    assert loss.permit == "primary_disk_lost"
    assert classify_loss(lost_run(faults=[("disk-loss", ("n2",), 300)], successor="n1")).status == "forbidden"


def test_async_may_lose_after_a_promotion():
    loss = classify_loss(lost_run(faults=[("promote", ("n2",), 300)], final_primary="n2", successor="n2"))
    assert loss.permit == "operator_promoted_non_holder"


def test_a_fault_that_ended_before_the_write_permits_no_loss():
    assert classify_loss(lost_run(faults=[("promote", ("n2",), 10)], successor="n1")).status == "forbidden"


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
def test_under_manual_failover_nothing_fences_an_unreachable_primary(mode):
    fields = {"faults": [("promote", ("n2",), 10)], "failover": Failover.MANUAL}
    assert classify_loss(lost_run(mode, by="n1", final_primary="n2", **fields)).status == "permitted"
    assert classify_loss(lost_run(mode, by="n2", final_primary="n2", **fields)).status == "forbidden"
    assert classify_loss(lost_run(mode, by="n1", final_primary="n1", **fields)).status == "forbidden"


@pytest.mark.parametrize(
    ("failover", "expected"), [(Failover.MANUAL, "forbidden"), (Failover.AUTOMATIC, "unproved")]
)
def test_a_power_cut_hides_no_manual_failover_of_a_single_node(failover, expected):
    script = Script(Mode.ASYNC, ("n1",), reports=False, failover=failover)
    script.append(1, at=200, by=None)
    script.injection("power-cut", "n1", at=300, until=400)
    script.final("n1", {"list-0": []})
    assert classify_loss(script.run("n1")).status == expected


def test_a_fault_that_may_have_led_to_a_failover_is_no_evidence_of_one():
    loss = classify_loss(lost_run(by=None, faults=[("kill", ("n1",), 300)]))
    assert loss.status == "unproved"
    assert (loss.rule, loss.match.injection.id) == ("fault-may-hide-failover", 1)
    assert classify_loss(lost_run(by=None)).status == "forbidden"


@pytest.mark.parametrize("mode", [Mode.SEMI_SYNC, Mode.QUORUM, Mode.SYNC, Mode.HYBRID])
class TestCopiesOnDisks:
    def test_a_replicated_write_may_not_be_lost_in_a_failover(self, mode):
        run = lost_run(mode, faults=[("kill", ("n1",), 300)], successor="n2", final_primary="n2")
        assert classify_loss(run).status == "forbidden"

    def test_a_replicated_write_may_not_be_lost_with_one_disk(self, mode):
        run = lost_run(mode, faults=[("disk-loss", ("n1",), 300)], successor="n2", final_primary="n2")
        loss = classify_loss(run)
        assert loss.status == "forbidden"
        assert (loss.rule, loss.match.others) == ("guaranteed-copy-remained", {"n1"})

    def test_a_replicated_write_may_be_lost_with_all_disks(self, mode):
        run = lost_run(mode, faults=[("disk-loss", NODES, 300)], successor="n2", final_primary="n2")
        assert classify_loss(run).status == "permitted"

    def test_a_power_cut_of_all_nodes_permits_no_loss(self, mode):
        run = lost_run(mode, faults=[("power-cut", NODES, 300)], successor="n2", final_primary="n2")
        assert classify_loss(run).status == "forbidden"


def test_lost_disks_permit_a_loss_once_every_other_node_is_known_to_have_lacked_the_write():
    wiped = ("disk-loss", ("n1", "n2"), 300)
    fields = {"successor": "n3", "final_primary": "n3"}
    assert classify_loss(lost_run(Mode.SEMI_SYNC, faults=[wiped], **fields)).status == "permitted"
    loss = classify_loss(lost_run(Mode.SEMI_SYNC, faults=[wiped, ("kill", ("n3",), 500)], **fields))
    assert loss.status == "unproved"
    assert (loss.rule, loss.match.others) == ("copy-may-remain", {"n3"})
    assert (
        classify_loss(lost_run(Mode.SEMI_SYNC, faults=[wiped], nodes=(*NODES, "n4"), **fields)).status
        == "unproved"
    )


def test_losing_only_the_replicas_disks_permits_no_loss():
    faults = [("disk-loss", ("n2", "n3"), 300)]
    assert classify_loss(lost_run(Mode.SEMI_SYNC, faults=faults, successor="n1")).status == "forbidden"


def test_losing_disks_permits_no_loss_while_a_sync_set_member_keeps_its_own():
    faults = [("disk-loss", ("n1", "n3"), 300)]
    assert (
        classify_loss(lost_run(Mode.HYBRID, faults=faults, successor="n2", final_primary="n2")).status
        == "forbidden"
    )


@pytest.mark.parametrize("mode", [Mode.SEMI_SYNC, Mode.HYBRID])
def test_a_promoted_node_that_lacks_a_write_never_held_it_unless_it_has_crashed_since(mode):
    promotion, fields = ("promote", ("n3",), 500), {"successor": "n3", "final_primary": "n3"}
    assert classify_loss(lost_run(mode, faults=[promotion], **fields)).status == "permitted"
    loss = classify_loss(lost_run(mode, faults=[("kill", ("n3",), 300), promotion], **fields))
    if mode is Mode.HYBRID:
        assert loss.status == "permitted", "nobody guarantees a copy on the third site"
    else:
        assert loss.status == "unproved"
        assert (loss.rule, loss.match.node) == ("promoted-node-may-have-held-write", "n3")


def classify_promotion(mode, aim, *, also_down=(), at=400):
    """n1 loses its power after its last acknowledgement, and an operator promotes n2."""
    script = Script(mode, reports=False, failover=Failover.MANUAL)
    script.append(0, at=100, by="n1")
    script.append(1, at=200, by="n1")
    script.injection("kill", "n1", *also_down, at=300)
    script.injection("promote", "n2", at=at, aim=aim)
    script.append(2, at=900, by="n2")
    script.final("n2", {"list-0": [0, 2]})
    return classify_loss(script.run("n2"))


def test_promoting_the_least_advanced_node_permits_the_loss():
    loss = classify_promotion(Mode.QUORUM, "least-advanced")
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.node) == ("promoted-node-lacked-write", "n2")


def test_promoting_the_most_advanced_node_does_not_itself_permit_a_loss():
    loss = classify_promotion(Mode.ASYNC, "most-advanced")
    assert loss.status == "permitted"
    assert (loss.rule, loss.permit) == ("most-advanced-replica-promoted", "failover_suffix")
    assert classify_promotion(Mode.QUORUM, "most-advanced").status == "forbidden"
    assert classify_promotion(Mode.QUORUM, "most-advanced", also_down=("n3",)).status == "permitted", (
        "n3 was not asked"
    )
    assert classify_promotion(Mode.QUORUM, "n2").status == "permitted"


def test_an_operator_could_not_ask_a_holder_whose_server_process_was_killed():
    faults = [("kill", ("n1",), 300), ("kill", ("n3",), 300), ("promote", ("n2",), 500)]
    run = lost_run(Mode.QUORUM, faults=faults, successor="n2", final_primary="n2")
    primary, holder, promotion = (replace(fault, healing_ns=None, until_ns=None) for fault in run.injections)
    holder = replace(holder, effects=Kill({"process": "server"}).effects)
    promotion = replace(promotion, aim="most-advanced")
    assert classify_loss(replace(run, injections=(primary, promotion))).status == "forbidden"
    assert classify_loss(replace(run, injections=(primary, holder, promotion))).status == "permitted"


def test_a_former_primary_may_take_writes_after_the_promotion_of_the_most_advanced():
    assert classify_promotion(Mode.QUORUM, "most-advanced", at=150).status == "permitted"


def test_a_promotion_permits_no_loss_if_the_promoted_node_had_to_hold_the_write():
    faults = [("promote", ("n2",), 300)]
    assert (
        classify_loss(lost_run(Mode.SYNC, faults=faults, successor="n2", final_primary="n2")).status
        == "forbidden"
    )
    pair = lost_run(Mode.SEMI_SYNC, nodes=("n1", "n2"), faults=faults, successor="n2", final_primary="n2")
    assert classify_loss(pair).status == "forbidden"
    assert (
        classify_loss(lost_run(Mode.HYBRID, faults=faults, successor="n2", final_primary="n2")).status
        == "forbidden"
    )


def test_a_node_promoted_after_losing_its_copy_may_lack_the_write():
    lost, promoted = ("disk-loss", ("n2",), 300), ("promote", ("n2",), 500)
    loss = classify_loss(lost_run(Mode.SYNC, faults=[lost, promoted], successor="n2", final_primary="n2"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.node) == ("promoted-node-lacked-write", "n2")
    for faults in (
        [("promote", ("n2",), 300), ("disk-loss", ("n2",), 500)],
        [("disk-loss", ("n3",), 300), promoted],
        [("power-cut", ("n2",), 300), promoted],
        [("disk-loss", ("n2",), 20), promoted],
        [("bit-rot", ("n2",), 110), ("promote", ("n2",), 120)],
    ):
        run = lost_run(Mode.SYNC, faults=faults, successor="n2", final_primary="n2")
        assert classify_loss(run).status == "forbidden", faults
    pair, cut = ("n1", "n2"), ("power-cut", ("n2",), 300)
    run = lost_run(
        Mode.SEMI_SYNC_MEMORY, nodes=pair, faults=[cut, promoted], successor="n2", final_primary="n2"
    )
    assert classify_loss(run).status == "permitted", "what was in memory went with the power"


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ([("disk-loss", ("n1",), 300), ("power-cut", ("n2", "n3"), 300)], "permitted"),
        ([("disk-loss", ("n1",), 300), ("power-cut", ("n2",), 300)], "permitted"),
        ([("disk-loss", ("n1",), 300), ("power-cut", ("n3",), 300)], "unproved"),
        ([("kill", ("n1",), 300), ("power-cut", ("n2", "n3"), 300)], "forbidden"),
        ([("power-cut", NODES, 300)], "forbidden"),
        ([("disk-loss", ("n1",), 300)], "forbidden"),
    ],
)
def test_a_power_cut_takes_copies_in_memory_but_not_the_primarys_disk(faults, expected):
    run = lost_run(Mode.SEMI_SYNC_MEMORY, faults=faults, successor="n3", final_primary="n3")
    assert classify_loss(run).status == expected


def test_an_unnamed_primary_is_still_assumed_to_hold_the_write_on_disk():
    for wiped, expected in (((), "forbidden"), (("n1",), "unproved"), (NODES, "permitted")):
        script = Script(Mode.SEMI_SYNC_MEMORY, reports=False)
        script.append(1, at=200, by=None)
        script.injection("power-cut", *NODES, at=300, until=400)
        if wiped:
            script.injection("disk-loss", *wiped, at=500, until=600)
        script.final("n2", {"list-0": []})
        assert classify_loss(script.run("n2")).status == expected, wiped


def test_an_election_that_gave_up_on_a_primary_may_have_left_out_a_write_of_which_nothing_is_reported():
    for gave_up_on, expected in ((None, "forbidden"), ("n1", "unproved")):
        script = Script(Mode.SEMI_SYNC_MEMORY, gives_up=True)
        script.bootstrap()
        script.append(1, at=200)
        script.injection("power-cut", "n2", at=300, until=400)
        script.elected("n2", 2, at=500, heard=("n2", "n3"), gave_up_on=gave_up_on)
        script.final("n2", {"list-0": []})
        assert classify_loss(script.run("n2")).status == expected


def test_a_degraded_write_goes_with_its_primarys_disk():
    for targets, expected in ((("n1",), "permitted"), (("n2",), "forbidden")):
        script = Script(Mode.SEMI_SYNC, reports=False, degrades=True)
        script.append(1, at=200, degraded=True)
        script.injection("disk-loss", *targets, at=300, until=400)
        script.append(2, at=900, by="n2")
        script.final("n2", {"list-0": [2]})
        assert classify_loss(script.run("n2")).status == expected


@pytest.mark.parametrize(("node", "expected"), [("n2", "permitted"), ("n1", "forbidden")])
def test_a_degraded_write_may_be_lost_when_an_operator_promotes_another_node(node, expected):
    script = Script(Mode.SEMI_SYNC, reports=False, degrades=True)
    script.append(1, at=200, degraded=True)
    script.injection("promote", node, at=300, until=400)
    script.append(2, at=900, by=node)
    script.final(node, {"list-0": [2]})
    assert classify_loss(script.run(node)).status == expected


def test_reports_without_log_entries_are_checked_the_same_way():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.append(1, at=200)
    script.elected("n2", 2, at=500, log=(0, 0), heard=("n2", "n3"))
    script.final("n2", {"list-0": []})
    loss = classify_loss(script.run("n2"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.match.node, loss.match.number) == ("new-term-observed", "n2", 2)
    quiet = Script(Mode.ASYNC)
    quiet.bootstrap()
    quiet.append(1, at=200)
    quiet.injection("kill", "n1", at=300, until=400)
    quiet.final("n1", {"list-0": []})
    assert classify_loss(quiet.run("n1")).status == "forbidden"


@pytest.mark.parametrize("apart_ms,expected", [(0, "permitted"), (-1, "permitted"), (-40, "forbidden")])
def test_an_election_before_the_write_is_no_failover_after_it_unless_clocks_may_differ_so(apart_ms, expected):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.elected("n2", 2, at=200 + apart_ms, log=(0, 0), heard=("n2", "n3"))
    script.append(1, at=200, by="n2")
    script.final("n2", {"list-0": []})
    assert classify_loss(script.run("n2", clock_error_ns=ms(5))).status == expected


@pytest.mark.parametrize("failover", [Failover.MANUAL, Failover.AUTOMATIC])
@pytest.mark.parametrize("fault", ["slow-disk", "flush-error", "disk-full", "kill", "power-cut", "disk-loss"])
def test_the_only_server_cannot_fail_over_although_its_replies_do_not_name_it(fault, failover):
    script = Script(Mode.ASYNC, ("n1",), reports=False, failover=failover)
    script.append(1, at=200, by=None)
    script.injection(fault, "n1", at=300, until=400)
    script.injection("kill", "n1", at=500, until=600)
    script.append(2, at=900, by=None)
    script.final("n1", {"list-0": [2]})
    restarts = [StatusSample(at_ns=ms(at), node="n1", role=Role.PRIMARY, epoch=at) for at in (700, 800)]
    for statuses in ((), restarts):
        rule = classify_loss(script.run("n1", only_server="n1", statuses=statuses)).rule
        assert rule == ("primary-disk-destroyed" if fault == "disk-loss" else "no-failover")
    assert classify_loss(script.run("n1")).rule == "fault-may-hide-failover", "an endpoint may fail over"


@pytest.mark.parametrize(("nodes", "only_server"), [(1, "n1"), (2, None)])
def test_a_recorded_run_names_its_server_only_if_there_is_no_other(nodes, only_server):
    scenario = Scenario(name="short", mode=Mode.ASYNC, nodes=nodes, backend="sim", time_limit_s=0.2)
    assert black_box.simulate(scenario).only_server == only_server
