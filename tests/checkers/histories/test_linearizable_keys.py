"""Keys of a run as objects: what the primary answered has to be an order of all that was done to them."""

import msgspec
import pytest
from recorded_runs import Script, mixed_script, result_text

from checkers.evidence.keys import keys
from checkers.histories.isolation import RunTransactions
from checkers.histories.linearizable import Linearizable
from checkers.transactions.explanation import Story
from checkers.transactions.picture import CyclePicture
from harness.api.checker import CheckResult, Limits
from harness.api.contract import Mode
from harness.errors import MissingError
from harness.history.operation import Outcome
from harness.verdict import Verdict


def check_linearizable(script: Script, **fields) -> CheckResult:
    return Linearizable().check(script.run(**fields))


def check_isolation(script: Script, **fields) -> CheckResult:
    return RunTransactions().check(script.run(**fields))


def script(mode: Mode = Mode.QUORUM, **settings) -> Script:
    return mixed_script(mode, **settings)


def stale(mode: Mode = Mode.QUORUM) -> Script:
    made = script(mode)
    made.op("append", "list-0", 1, at=1)
    made.op("append", "list-0", 2, at=3)
    made.op("get", "list-0", at=5, value=[1])
    return made


def test_a_stale_read_of_a_list_is_a_violation_with_its_window():
    result = check_linearizable(stale())
    assert result.verdict is Verdict.VIOLATED and result.anomalies == ("not-linearizable",)
    assert "operation 2 of process 0: read → [1]" in result_text(result)
    (window,) = result.pictures["window"]
    assert {each["id"] for each in window["operations"] if each["role"] == "required"} >= {2}


@pytest.mark.parametrize("shown,verdict", [([1], Verdict.VIOLATED), ([1, 2], Verdict.HOLDS)])
def test_a_key_stays_whole_when_other_keys_fill_batches_between_its_operations(monkeypatch, shown, verdict):
    made = script()
    made.op("append", "list-0", 1, at=1)
    for at in (3, 7, 11):
        made.op("append", f"list-{at}", at, at=at)
        made.op("get", f"list-{at}", at=at + 2, value=[at])
    made.op("append", "list-0", 2, at=15)
    made.op("get", "list-0", at=17, value=shown)
    whole = check_linearizable(made)
    monkeypatch.setattr("checkers.evidence.keys.BATCH", 1)
    assert [list(batch) for batch in keys(made.run())][:2] == [["list-3"], ["list-7"]]
    batched = check_linearizable(made)
    assert (batched.verdict, batched.summary) == (verdict, whole.summary)


def test_reads_during_an_append_may_first_miss_and_then_show_it():
    made = script()
    made.op("append", "list-0", 1, at=1, returned=5)
    made.op("get", "list-0", at=2, returned=3, value=None)
    made.op("get", "list-0", at=4, returned=5, value=[1])
    result = check_linearizable(made)
    assert result.verdict is Verdict.HOLDS


@pytest.mark.parametrize(
    "f,args,shown",
    [("add", ("set-0", 4), [4]), ("put", ("put-0", 4), 4), ("cas", ("cas-0", None, 4), 4)],
)
def test_sets_and_registers_are_judged_too(f, args, shown):
    for answer, verdict in ((shown, Verdict.HOLDS), (None, Verdict.VIOLATED)):
        made = script()
        made.op(f, *args, at=1, value=True if f == "cas" else None)
        made.op("get", args[0], at=3, value=answer)
        assert check_linearizable(made).verdict is verdict


def test_a_refused_compare_and_set_needs_another_value_in_the_register():
    made = script()
    made.op("cas", "cas-0", None, 4, at=1, value=False)
    assert check_linearizable(made).verdict is Verdict.VIOLATED
    made.op("put", "cas-0", 3, at=0, returned=2)
    assert check_linearizable(made).verdict is Verdict.HOLDS


def transaction(made: Script, *micro, at: float, answers=None, **fields):
    completed = [list(each) for each in micro] if answers is None else answers
    known = fields.get("outcome", Outcome.OK) is Outcome.OK
    made.op("txn", tuple(micro), at=at, value=completed if known else None, **fields)


def test_a_transactions_operations_on_one_key_are_atomic():
    for shown, verdict in (([1, 2], Verdict.HOLDS), ([1], Verdict.VIOLATED)):
        made = script()
        both = (("append", "list-0", 1), ("append", "list-0", 2), ("get", "list-0", None))
        transaction(made, *both, at=1, answers=[[*both[0]], [*both[1]], ["get", "list-0", [1, 2]]])
        made.op("get", "list-0", at=1, returned=3, value=shown)
        assert check_linearizable(made).verdict is verdict
        assert (check_isolation(made).verdict is Verdict.HOLDS) is (verdict is Verdict.HOLDS)


def test_an_unknown_write_may_have_happened_or_not():
    for shown, verdict in (([1], Verdict.HOLDS), (None, Verdict.HOLDS), ([2], Verdict.VIOLATED)):
        made = script()
        made.op("append", "list-0", 1, at=1, outcome=Outcome.INFO)
        made.op("get", "list-0", at=9, value=shown)
        assert check_linearizable(made).verdict is verdict
    made.op("get", "list-0", at=20, value=None)
    assert check_linearizable(made).verdict is Verdict.VIOLATED


def test_reads_of_named_nodes_may_be_stale():
    made = script()
    made.op("append", "list-0", 1, at=1)
    made.op("peek", ("list-0",), at=3, node="n2", value=[None])
    made.op("get", "list-0", at=5, value=[1])
    assert check_linearizable(made).verdict is Verdict.HOLDS


def test_keys_that_no_model_knows_and_keys_that_nobody_read_are_left_out():
    made = script()
    made.op("append", "x", 1, at=1)
    made.op("put", "x", 2, at=3)
    made.op("get", "x", at=5, value=9)
    made.op("append", "y", 1, at=7)
    result = check_linearizable(made)
    assert result.verdict is Verdict.HOLDS and "not judged" in result.summary
    assert "no list was read" in check_isolation(made).summary


@pytest.mark.parametrize("judge", [check_linearizable, check_isolation])
def test_an_operation_that_no_model_knows_stops_the_judging_unless_it_failed(judge):
    for outcome, expected in ((Outcome.OK, Verdict.HOLDS), (Outcome.FAIL, Verdict.VIOLATED)):
        made = stale()
        made.op("delete", "list-0", at=4, outcome=outcome)
        result = judge(made)
        assert result.verdict is expected
        assert ("delete" in result.summary) is (expected is Verdict.HOLDS)


def test_a_stale_read_is_a_violation_only_where_reads_must_be_linearizable():
    assert check_linearizable(stale()).verdict is check_isolation(stale()).verdict is Verdict.VIOLATED
    for judge in (check_linearizable, check_isolation):
        assert "not judged" in judge(stale(), recovered=False, recovery_expected=False).summary
    destroyed, degraded, chosen = stale(), stale(), stale()
    destroyed.episode("disk-loss", "n2", at=2, until=4)
    degraded.op("append", "list-0", 3, at=7, degraded=True)
    chosen.episode("promote", "n2", at=2, until=4)
    for made, excuse in (
        (stale(Mode.ASYNC), "the contract does not promise linearizable reads"),
        (destroyed, "copies were destroyed"),
        (degraded, "there were degraded acknowledgements"),
        (chosen, "an operator promoted a node"),
    ):
        assert check_linearizable(made).summary == f"not judged: {excuse}"
        assert check_isolation(made).summary.startswith("held to serializable")
        assert check_isolation(made).verdict is Verdict.HOLDS


def test_a_cycle_of_transactions_on_lists_is_a_violation_with_its_steps():
    made = script()
    transaction(made, ("append", "list-0", 1), ("append", "list-1", 2), ("add", "set-0", 3), at=1, returned=9)
    made.op("get", "list-0", at=2, returned=3, value=[1])
    made.op("get", "list-1", at=4, returned=5, value=None)
    result = check_isolation(made)
    assert result.verdict is Verdict.VIOLATED and "transactions: " in result.summary
    assert check_linearizable(made).verdict is Verdict.HOLDS, "each key alone is linearizable"
    assert result.pictures["cycle"][0][1]["steps"]


def test_a_read_of_a_failed_write_is_an_aborted_read():
    made = script()
    transaction(
        made, ("append", "list-0", 1), ("append", "list-1", 2), at=1, outcome=Outcome.FAIL, returned=2
    )
    made.op("get", "list-0", at=3, value=[1])
    assert "G1a" in check_isolation(made).anomalies


def test_a_key_with_a_failed_compare_and_set_is_not_judged_as_a_list():
    made = script()
    made.op("cas", "cas-0", None, 4, at=1, outcome=Outcome.FAIL, returned=2)
    made.op("get", "cas-0", at=3, value=None)
    made.op("append", "list-0", 1, at=3)
    made.op("get", "list-0", at=5, value=[1])
    assert check_isolation(made).summary == "held to strict-serializable: 2 transactions: no anomaly"
    assert check_linearizable(made).verdict is Verdict.HOLDS


def test_without_scipy_transactions_are_judged_as_far_as_no_cycle_is_needed(monkeypatch):
    def missing():
        raise MissingError("cycles were not searched")

    monkeypatch.setattr("checkers.transactions.components._scipy", missing)
    made = script()
    made.op("append", "list-0", 1, at=1, outcome=Outcome.FAIL)
    made.op("get", "list-0", at=3, value=[1])
    result = check_isolation(made)
    assert (result.verdict, result.anomalies) == (Verdict.VIOLATED, ("G1a",))
    assert "cycles were not searched" in result_text(result)
    result = check_isolation(stale())  # that takes a cycle of real time
    assert (result.verdict, result.anomalies) == (Verdict.HOLDS, ())
    assert result.summary == "not judged: cycles were not searched"


def test_past_a_limit_the_search_is_given_up_and_says_so():
    made = script()
    for number in range(14):  # registers whose values are not unique have to be searched
        made.op("put", "put-0", number % 2, at=0, returned=100)
        made.op("get", "put-0", at=0, returned=100, value=number % 2)
    made.op("get", "put-0", at=200, value=7)
    result = check_linearizable(made, limits=Limits(time_limit_s=1e-9))
    assert result.verdict is Verdict.INCONCLUSIVE and "no verdict within" in result_text(result)


def test_a_picture_marks_the_right_steps_of_a_transaction_that_also_touches_other_keys():
    made = script()
    transaction(made, ("add", "set-0", 3), ("append", "list-0", 1), ("append", "list-1", 2), at=1, returned=9)
    made.op("get", "list-0", at=2, returned=3, value=[1])
    made.op("get", "list-1", at=4, returned=5, value=None)
    _, story = check_isolation(made).pictures["cycle"][0]
    boxes = CyclePicture(msgspec.convert(story, Story)).boxes
    assert [cell.proves for box in boxes for cell in box.cells] == [True] * 4
