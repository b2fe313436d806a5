"""Losses, duplicates and copies in a system without a primary. `test_rules` has one example of each rule."""

import pytest

from checkers.durability.copies import CopiesAtAck
from checkers.durability.lost_writes import Durability
from harness.api.contract import Guarantee
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Outcome
from tests.support.checkers.durability import classify_loss
from tests.support.checkers.recorded_runs import NODES, STOPPED, apart, ms, permitted, read_set, set_script


@pytest.mark.parametrize(
    ("faults", "on_disk", "status"),
    [
        ([], True, "forbidden"),
        (["disk-loss n1", "disk-loss n1"], True, "forbidden"),
        (["disk-loss n1", "power-cut n2 n3"], True, "forbidden"),
        (["disk-loss n1", "bit-rot n2"], True, "permitted"),
        (["flush-error n1 n2 n3", "power-cut n1 n2 n3"], True, "forbidden"),
        (["power-cut n1"], False, "forbidden"),
        (["kill n1 n2 n3"], False, "forbidden"),
        (["disk-loss n1", "power-cut n2"], False, "permitted"),
    ],
)
def test_a_loss_needs_as_many_lost_copies_as_the_contract_states(faults, on_disk, status):
    assert classify_loss(read_set(set_script(*faults, on_disk=on_disk), [0])).status == status


def test_an_erasure_before_the_write_does_not_count():
    script = set_script("disk-loss n1")
    script.injection("disk-loss", "n2", at=100, until=150)
    assert classify_loss(read_set(script, [0])).status == "forbidden"


@pytest.mark.parametrize(
    ("at", "restored", "status"),
    [
        (1_500, True, "forbidden"),
        (1_500, None, "permitted"),
        (250, True, "permitted"),
        (2_500, True, "permitted"),
    ],
)
def test_a_node_that_reports_its_repair_before_the_next_erasure_has_its_copy_again(at, restored, status):
    script = set_script("disk-loss n1")
    script.injection("disk-loss", "n2", at=2_000, until=2_100)
    statuses = [StatusSample(at_ns=ms(at), node="n1", role=Role.PEER, counts=restored)]
    assert classify_loss(read_set(script, [0], statuses=statuses)).status == status


def test_reads_that_were_cut_short_prove_no_loss():
    assert Durability().check(read_set(set_script(), [0], read_through=())).verdict == "inconclusive"


def test_a_read_during_the_run_does_not_hide_a_loss():
    script = set_script()
    script.op("get", "set-0", at=250, node="n1", value=[0, 1])
    assert classify_loss(read_set(script, [0])).status == "forbidden"


@pytest.mark.parametrize(("outcome", "verdict"), [(Outcome.INFO, "passed"), (Outcome.FAIL, "failed")])
def test_only_a_write_with_an_unknown_outcome_may_be_on_some_nodes(outcome, verdict):
    script = set_script()
    script.op("add", "set-0", 2, at=400, outcome=outcome)
    assert Durability().check(read_set(script, [0, 1], [2, 1, 0])).verdict == verdict


def test_an_element_that_nobody_added_is_a_violation():
    assert Durability().check(read_set(set_script(), [0, 1], [7])).verdict == "failed"


@pytest.mark.parametrize("forbidden", [False, True])
@pytest.mark.parametrize(
    ("drain", "reads", "duplicates"),
    [(False, [[0, 1], [0, 1]], 0), (False, [[0, 1, 1]], 1), (True, [[0], [1]], 0), (True, [[0, 1], [1]], 1)],
)
def test_duplicates_are_counted_and_fail_only_if_they_are_forbidden(drain, reads, duplicates, forbidden):
    script = set_script(drain=drain)
    script.contract = script.contract.with_reads(forbids_duplicates=forbidden)
    result = Durability().check(read_set(script, *reads))
    assert result.statistics["duplicates"] == duplicates
    assert result.verdict == ("failed" if forbidden and duplicates else "passed")
    assert permitted(result).get("repeated-delivery", 0) == (0 if forbidden else duplicates)


@pytest.mark.parametrize(("fault", "verdict"), [("disk-loss n2", "passed"), ("power-cut n2", "failed")])
def test_a_single_final_copy_needs_a_fault_that_destroyed_another(fault, verdict):
    script = set_script(fault)
    for node in NODES:
        script.final(node, {"set-0": [0, 1] if node == "n1" else [0]}, at=STOPPED + 50)
    assert Durability().check(read_set(script, [0, 1])).verdict == verdict


@pytest.mark.parametrize(("isolated", "verdict"), [("n1", "failed"), ("n2", "passed")])
def test_an_isolated_node_must_not_acknowledge_a_write(isolated, verdict):
    script = set_script()
    script.partition(apart(isolated, set(NODES) - {isolated}))
    assert CopiesAtAck().check(read_set(script, [0, 1])).verdict == verdict


@pytest.mark.parametrize(("killed", "verdict"), [(["n1"], "passed"), (["n1", "n2"], "failed")])
def test_a_client_that_replicates_needs_enough_nodes_but_not_its_own(killed, verdict):
    script = set_script()
    script.contract = script.contract.with_copies(client_replicates=True)
    script.injection("kill", *killed, at=100, until=900)
    assert CopiesAtAck().check(read_set(script, [0, 1])).verdict == verdict


def test_a_stricter_guarantee_does_not_make_an_unread_write_a_violation():
    run = read_set(set_script(), [0], read_through=("n1",), guarantee=Guarantee.NO_LOSS)
    assert classify_loss(run).status == "unproved"


def test_a_node_that_reports_its_repair_must_have_its_copies():
    script = set_script("disk-loss n2")
    for node in NODES:
        script.final(node, {"set-0": [0, 1] if node == "n1" else [0]}, at=STOPPED + 50)
    statuses = [StatusSample(at_ns=ms(1_000), node="n2", role=Role.PEER, counts=True)]
    assert Durability().check(read_set(script, [0, 1], statuses=statuses)).verdict == "failed"
