"""A promotion by the runbook does not permit the loss of a write that the operator could have kept."""

import pytest

from harness.api import runbook
from harness.api.contract import Failover, Mode
from harness.api.events import Cause
from tests.support.checkers.durability import classify_loss
from tests.support.checkers.recorded_runs import NODES, STOPPED, Script

COPIES = {
    Mode.ASYNC: ("n1",),
    Mode.SEMI_SYNC: ("n1", "n2"),
    Mode.SEMI_SYNC_MEMORY: ("n1", "n2"),
    Mode.SYNC: NODES,
    Mode.QUORUM: ("n1", "n2"),
    Mode.HYBRID: ("n1", "n2"),
}


def classify_rescue(mode, *, wiped, reached=NODES, reports=True):
    """A run that loses the disks `wiped`; an operator then promotes n3, which has not the last write."""
    script = Script(mode, reports=reports)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 2), on=NODES)
    script.write(1, at=200, entry=(1, 3), on=COPIES[mode])
    for number, node in enumerate(wiped):
        script.injection("disk-loss", node, at=300 + number, until=900)
    script.rescue("n3", reached)
    script.elected("n3", 2, at=STOPPED + 11, log=(1, 2), cause=Cause.OPERATOR)
    script.final("n3", {"list-0": [0]})
    return classify_loss(script.run("n3"))


@pytest.mark.parametrize("reports", [True, False])
@pytest.mark.parametrize("mode", list(Mode))
def test_a_write_held_by_a_node_that_the_operator_reached_may_not_be_lost(mode, reports):
    loss = classify_rescue(mode, wiped=COPIES[mode][1:], reports=reports)
    assert loss.status == "forbidden"
    if reports and mode is not Mode.SYNC:
        assert (loss.rule, loss.match.nodes) == ("voter-held-write", {"n1"})


@pytest.mark.parametrize("mode", [mode for mode in Mode if "n3" not in COPIES[mode]])
def test_a_write_held_only_by_nodes_that_the_operator_could_not_reach_may_be_lost(mode):
    loss = classify_rescue(mode, wiped=COPIES[mode][1:], reached=("n2", "n3"))
    assert loss.permit == ("failover_suffix" if mode is Mode.ASYNC else "operator_promoted_non_holder")


@pytest.mark.parametrize("mode", list(Mode))
def test_losing_all_holders_disks_permits_the_loss_under_the_runbook(mode):
    loss = classify_rescue(mode, wiped=COPIES[mode])
    assert loss.permit == ("primary_disk_lost" if mode is Mode.ASYNC else "holders_disks_lost")


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.QUORUM])
def test_without_node_events_a_loss_is_permitted_if_the_operator_reached_no_holder(mode):
    loss = classify_rescue(mode, wiped=COPIES[mode][1:], reached=("n2", "n3"), reports=False)
    assert loss.status == "permitted"


@pytest.mark.parametrize(
    "fault,counted,needed",
    [
        ("flush-error", ("n3",), True),
        ("disk-loss", ("n3",), True),
        ("disk-loss", ("n2", "n3"), False),
        ("kill", (), False),
    ],
)
def test_a_system_that_repairs_in_place_needs_an_operator_once_disk_faults_leave_no_whole_copy(
    fault, counted, needed
):
    script = Script(Mode.SYNC, ("n1", "n2"), failover=Failover.WITNESS)
    script.injection(fault, "n1", at=300, until=900)
    contract = script.contract.with_copies(resync_invalidates_copy=True)
    assert (runbook.reason(contract, script.injections, (), counted=counted) is not None) is needed
    assert runbook.reason(script.contract, script.injections, (), counted=counted) is None


@pytest.mark.parametrize(("fault", "needed"), [("disk-loss", True), ("kill", False)])
def test_a_system_that_limits_lag_may_need_an_operator_after_a_lost_disk(fault, needed):
    script = Script(Mode.ASYNC, ("n1", "n2", "n3"))
    script.injection(fault, "n1", at=300, until=900)
    assert (
        runbook.reason(script.contract.with_failover(refuses_lagging_replicas=True), script.injections, ())
        is not None
    ) is needed
    assert runbook.reason(script.contract, script.injections, ()) is None
