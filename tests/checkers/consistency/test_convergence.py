import pytest

from checkers.consistency.convergence import EXPLANATIONS, Convergence
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import (
    NODES,
    STOPPED,
    Script,
    mixed_script,
    ms,
    permitted,
    read_set,
    result_text,
    set_script,
)


def check(script, **fields):
    return Convergence().check(script.run("n1", **fields))


def with_final_reads(views, *, script=None):
    script = script or mixed_script()
    script.append(1, at=1)
    script.append(2, at=2)
    for node, shown in views.items():
        script.final(node, shown)
    return script


SAME = {"list-0": [1, 2], "set-0": [4, 5], "put-0": 7, "counter-0": 9, "gone": None}


def test_nodes_with_equal_contents_agree():
    result = check(with_final_reads(dict.fromkeys(NODES, SAME)))
    assert result.verdict is Verdict.PASSED
    assert result.statistics == {"keys": 5, "differing": 0}
    assert result.summary == "n1, n2, n3 agree on 5 keys"


def test_a_single_node_is_not_compared():
    script = Script(nodes=("n1",))
    script.append(1, at=1)
    script.final("n1", {"list-0": [1]})
    result = check(script)
    assert result.verdict is Verdict.PASSED
    assert result.summary == "n1 is the only node with data: nothing to compare"


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("list-0", [1]),
        ("list-0", [2, 1]),
        ("list-0", None),
        ("set-0", [4]),
        ("put-0", 8),
        ("put-0", None),
        ("counter-0", 8),
        ("gone", 0),
    ],
)
def test_nodes_that_differ_are_a_violation(key, value):
    result = check(with_final_reads({"n1": SAME, "n2": {**SAME, key: value}, "n3": SAME}))
    assert result.verdict is Verdict.FAILED


def test_an_empty_list_equals_an_absent_key():
    assert (
        check(with_final_reads({"n1": SAME, "n2": {**SAME, "gone": []}, "n3": SAME})).verdict
        is Verdict.PASSED
    )


def test_a_difference_is_reported_by_node():
    text = result_text(check(with_final_reads({"n1": SAME, "n2": {**SAME, "list-0": [1]}, "n3": SAME})))
    assert "list-0 differs between nodes" in text
    assert "n2: 1 element, lacks 2, ends with 1" in text


def test_the_order_of_sets_does_not_matter():
    assert (
        check(with_final_reads({"n1": SAME, "n2": {**SAME, "set-0": [5, 4]}, "n3": SAME})).verdict
        is Verdict.PASSED
    )


@pytest.mark.parametrize("missing", [("n3",), ("n2", "n3")])
def test_a_node_that_was_not_read_is_inconclusive(missing):
    result = check(with_final_reads({node: SAME for node in NODES if node not in missing}))
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "n3 was not read in full: 5 keys missing" in result_text(result)


def test_a_key_that_was_not_read_is_inconclusive():
    result = check(with_final_reads({"n1": SAME, "n2": {"list-0": [1, 2]}, "n3": SAME}))
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "n2 was not read in full: 4 keys missing" in result_text(result)


def test_a_violation_outranks_a_node_that_was_not_read():
    assert check(with_final_reads({"n1": SAME, "n2": {"list-0": [2, 1]}})).verdict is Verdict.FAILED


def test_nothing_read_is_inconclusive():
    assert check(with_final_reads({})).verdict is Verdict.INCONCLUSIVE


def test_the_last_final_read_of_a_node_counts():
    script = with_final_reads(dict.fromkeys(NODES, SAME))
    stale = {**SAME, "list-0": [1]}
    script.final("n2", stale, at=10_050)
    script.op("peek", tuple(SAME), at=10_300, node="n2", outcome=Outcome.INFO)
    assert check(script).verdict is Verdict.PASSED


def test_reads_while_clients_ran_do_not_count():
    script = with_final_reads(dict.fromkeys(NODES, SAME))
    script.op("peek", ("list-0",), at=9_000, node="n2", value=[[1]])
    assert check(script).verdict is Verdict.PASSED
    differing = with_final_reads({"n1": SAME, "n2": {**SAME, "list-0": [1]}, "n3": SAME})
    differing.op("peek", ("list-0",), at=9_000, node="n3", value=[[1, 2, 3, 4]])
    assert "n3: 2 elements" in result_text(check(differing))


def test_a_difference_only_in_writes_of_unknown_outcome_is_inconclusive():
    script = mixed_script()
    script.op("append", "list-0", 3, at=5, outcome=Outcome.INFO)
    with_final_reads({"n1": SAME, "n2": {**SAME, "list-0": [1, 2, 3]}, "n3": SAME}, script=script)
    result = check(script)
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "only in writes with an unknown outcome" in result_text(result)


def test_a_write_of_unknown_outcome_hides_no_other_difference():
    script = mixed_script()
    script.op("append", "list-0", 3, at=5, outcome=Outcome.INFO)
    with_final_reads({"n1": SAME, "n2": {**SAME, "list-0": [1, 3]}, "n3": SAME}, script=script)
    assert check(script).verdict is Verdict.FAILED


def test_a_counter_may_still_be_growing():
    script = mixed_script()
    script.op("increment", "counter-0", 3, at=5, outcome=Outcome.INFO)
    with_final_reads({"n1": SAME, "n2": {**SAME, "counter-0": 12}, "n3": SAME}, script=script)
    assert check(script).verdict is Verdict.INCONCLUSIVE


def test_a_system_that_did_not_recover_need_not_have_converged():
    script = with_final_reads({"n1": SAME, "n2": {**SAME, "list-0": [1]}, "n3": SAME})
    assert check(script, recovered=False).verdict is Verdict.INCONCLUSIVE
    assert check(script, settled=False).verdict is Verdict.INCONCLUSIVE
    assert check(script).verdict is Verdict.FAILED


def test_nodes_that_are_expected_not_to_recover_are_not_compared():
    script = with_final_reads({"n1": SAME, "n2": {**SAME, "list-0": [1]}, "n3": SAME})
    assert check(script, recovered=False, recovery_expected=False).verdict is Verdict.PASSED
    assert check(script, recovered=None, recovery_expected=False).verdict is Verdict.INCONCLUSIVE
    assert check(script, recovered=True, recovery_expected=False).verdict is Verdict.FAILED


def test_many_differing_keys_are_counted():
    keys = {f"put-{i}": i for i in range(EXPLANATIONS + 4)}
    script = Script()
    for node in NODES:
        script.final(node, keys if node != "n3" else dict.fromkeys(keys))
    result = check(script)
    assert result.statistics["differing"] == EXPLANATIONS + 4
    assert len(result.findings) == EXPLANATIONS + 1
    assert result.summary == "the nodes differ in 14 of 14 keys"
    assert result.findings[-1].title == "the nodes differ in 4 more keys"


@pytest.mark.parametrize(
    ("key", "value", "verdict"),
    [
        ("list-0", [1], Verdict.INCONCLUSIVE),
        ("set-0", [5], Verdict.INCONCLUSIVE),
        ("put-0", None, Verdict.INCONCLUSIVE),
        ("counter-0", 8, Verdict.INCONCLUSIVE),
        ("list-0", [2], Verdict.FAILED),
        ("list-0", [1, 2, 3], Verdict.FAILED),
        ("set-0", [6], Verdict.FAILED),
    ],
)
def test_a_node_that_catches_up_may_show_only_an_earlier_state(key, value, verdict):
    script = with_final_reads({"n1": SAME, "n2": SAME, "n3": SAME | {key: value}})
    assert check(script, settled=None, catching_up={"n3": 1}).verdict is verdict
    copied = check(script, settled=None, catching_up={"n3": None})
    assert copied.verdict is Verdict.INCONCLUSIVE, "a node may show its old data while it fetches a copy"


def test_the_lag_of_one_node_hides_no_difference_on_another():
    script = with_final_reads({"n1": SAME, "n2": SAME | {"list-0": [1]}, "n3": SAME | {"list-0": []}})
    assert check(script, settled=None, catching_up={"n3": 1}).verdict is Verdict.FAILED


def check_set(script, *reads, **fields):
    return Convergence().check(read_set(script, *reads, settled=None, **fields))


@pytest.mark.parametrize(
    ("reads", "verdict"),
    [
        pytest.param(([0, 1], [1, 0], [0, 1]), Verdict.PASSED, id="equal"),
        pytest.param(([0, 1], [0, 1, 2], [0, 1]), Verdict.PASSED, id="unknown outcome"),
        pytest.param(([0], [0], [0]), Verdict.PASSED, id="lost everywhere"),
        pytest.param(([0, 1], [0, 1], [0]), Verdict.FAILED, id="one node lacks it"),
        pytest.param(([0], [1], []), Verdict.FAILED, id="no node has all"),
    ],
)
def test_each_node_without_a_primary_must_return_the_surviving_acknowledged_elements(reads, verdict):
    script = set_script("kill n3")
    script.op("add", "set-0", 2, at=400, outcome=Outcome.INFO)
    assert check_set(script, *reads).verdict is verdict


@pytest.mark.parametrize(
    ("third_reads", "verdict"),
    [
        pytest.param([[], [0], [0, 1]], Verdict.PASSED, id="complete in the end"),
        pytest.param([[], [], [0]], Verdict.INCONCLUSIVE, id="still receiving"),
        pytest.param([[], [0], [0]], Verdict.FAILED, id="stopped receiving"),
        pytest.param([[0, 1], [0, 1], [0]], Verdict.FAILED, id="forgets an element"),
    ],
)
def test_the_last_read_of_the_set_counts(third_reads, verdict):
    script = set_script()
    for number, elements in enumerate(third_reads):
        script.op("get", "set-0", at=STOPPED + 1_000 * number, node="n3", value=elements)
    assert check_set(script, [0, 1], [0, 1]).verdict is verdict


@pytest.mark.parametrize(
    "fields",
    [
        {"recovered": False},
        {"read_through": ("n1", "n3")},
        {"read_through": ()},
        {"statuses": [StatusSample(at_ns=ms(STOPPED), node="n3", role=Role.PEER, counts=False)]},
    ],
)
def test_a_gap_is_inconclusive_before_the_nodes_have_recovered(fields):
    assert check_set(set_script(), [0, 1], [0, 1], [0], **fields).verdict is Verdict.INCONCLUSIVE


def test_a_gap_is_inconclusive_if_the_contract_allows_more_time_or_does_not_cover_a_fault():
    script = set_script("disk-loss n3")
    usual = script.contract
    for script.contract in (usual.with_failover(reconnect_s=60), usual.with_storage(tolerates_erasure=False)):
        assert check_set(script, [0, 1], [0, 1], [0]).verdict is Verdict.INCONCLUSIVE


def test_a_gap_that_the_contract_permits_is_noted():
    script = set_script()
    script.contract = script.contract.with_reads(partial_reads=True)
    result = check_set(script, [0, 1], [0, 1], [0])
    assert result.verdict is Verdict.PASSED
    assert [finding.title for finding in result.findings] == [
        "the final reads through n3 lack 1 of 2 acknowledged elements"
    ]
    assert permitted(result) == {"partial-reads": 1}


def test_the_nodes_of_a_queue_are_not_compared():
    assert not check_set(set_script(drain=True), [0], [1], []).applies


def test_a_read_counts_for_the_node_that_was_asked_even_if_another_answered():
    script = set_script()
    script.op("get", "set-0", at=STOPPED + 100, node="n1", forwarded_by="n3", value=[0, 1])
    assert check_set(script, [0, 1], [0, 1]).verdict is Verdict.PASSED


def diverge_among_power_cuts(*, read_ms=None):
    """n3 loses power every 500 ms, reports the offset of a write at 4,250 ms, and lacks that write in the end."""
    script = Script(reports=False)
    script.append(1, at=100)
    script.append(2, at=200)
    for at_ms in range(500, 9000, 500):
        script.injection("power-cut", "n3", at=at_ms, until=at_ms + 200)
    script.op("peek", ["list-0"], at=300, node="n3", value=[[]])  # lag is no evidence
    if read_ms:
        script.op("peek", ["list-0"], at=read_ms, node="n3", value=[[2]])
    for node in NODES:
        script.final(node, {"list-0": [2] if node == "n3" else [1, 2]})
    statuses = (
        StatusSample(at_ns=0, node="n1", role=Role.PRIMARY, offset=7),
        StatusSample(at_ns=ms(250), node="n3", role=Role.REPLICA, offset=7),
        StatusSample(at_ns=ms(4250), node="n3", role=Role.REPLICA, offset=9),
    )
    diagnosis = check(script, statuses=statuses).findings[0].diagnosis
    return [line.at_ns // ms(1) for line in diagnosis.lines if "power" in line.text], diagnosis.sentence


def test_a_divergence_lists_the_faults_around_the_time_at_which_the_node_received_the_write():
    times_ms, sentence = diverge_among_power_cuts()
    assert times_ms == [3000, 3500, 4000, 4500, 5000]
    assert sentence.endswith("'power-cut' on n3 at 3.000 s and 12 other faults.")


def test_a_fault_after_the_first_wrong_read_is_neither_listed_nor_counted():
    times_ms, sentence = diverge_among_power_cuts(read_ms=4400)
    assert times_ms == [2000, 2500, 3000, 3500, 4000]
    assert sentence.endswith("and 3 other faults.")


@pytest.mark.parametrize(("shown_at", "is_singled_out"), [(2500, True), (500, False)])
def test_the_last_read_that_showed_a_write_singles_out_one_of_several_power_cuts(shown_at, is_singled_out):
    script = Script(reports=False)
    script.append(1, at=1)
    for at in (1000, 2000, 3000, 4000):
        script.injection("power-cut", "n2", at=at, until=at + 100)
    script.final("n2", {"list-0": [1]}, at=shown_at)
    script.final("n2", {"list-0": []}, at=3500)
    for node in NODES:
        script.final(node, {"list-0": [] if node == "n2" else [1]})
    sentence = check(script).findings[0].diagnosis.sentence
    lead = "The likeliest cause is 'power-cut' on n2 at 3.000 s. n2 had the write at 2.500 s and lacked it at 3.5"
    assert sentence.startswith(lead) is is_singled_out
    assert ("does not single out" in sentence) is not is_singled_out
    assert "4.000" not in sentence
