"""Tests of the `linearizable` checker on recorded runs."""

import pytest

from checkers.consistency.linearizability import MAX_FINDINGS, MAX_LISTED, Linearizable, RegisterModel
from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.keys import keys
from harness.api.checker import CheckResult, Limits
from harness.api.contract import Mode
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, mixed_script, result_text


def check_linearizable(script: Script, **fields) -> CheckResult:
    return Linearizable().check(script.run(**fields))


def stale(mode: Mode = Mode.QUORUM) -> Script:
    made = mixed_script(mode)
    made.op("append", "list-0", 1, at=1)
    made.op("append", "list-0", 2, at=3)
    made.op("get", "list-0", at=5, value=[1])
    return made


def test_a_stale_read_of_a_list_is_a_violation_that_lists_the_operations():
    result = check_linearizable(stale())
    assert result.verdict is Verdict.FAILED and result.anomalies == ("not-linearizable",)
    (finding,) = result.findings
    assert finding.title == "no order of 2 operations on list-0 is possible"
    assert finding.lines == (
        "operation 1 of process 0: append 2, from 0.003000 s to 0.004000 s",
        "operation 2 of process 0: read → [1], from 0.005000 s to 0.006000 s",
        "the read lacks 2",
    )


@pytest.mark.parametrize("shown,verdict", [([1], Verdict.FAILED), ([1, 2], Verdict.PASSED)])
def test_a_key_stays_whole_when_other_keys_fill_batches_between_its_operations(monkeypatch, shown, verdict):
    made = mixed_script(Mode.QUORUM)
    made.op("append", "list-0", 1, at=1)
    for at in (3, 7, 11):
        made.op("append", f"list-{at}", at, at=at)
        made.op("get", f"list-{at}", at=at + 2, value=[at])
    made.op("append", "list-0", 2, at=15)
    made.op("get", "list-0", at=17, value=shown)
    whole = check_linearizable(made)
    monkeypatch.setattr("checkers.evidence.keys.BATCH", 1)
    assert [list(batch) for batch in keys(made.run(), FOREVER)][:2] == [["list-3"], ["list-7"]]
    batched = check_linearizable(made)
    assert (batched.verdict, batched.summary) == (verdict, whole.summary)


def test_reads_during_an_append_may_first_miss_and_then_show_it():
    made = mixed_script(Mode.QUORUM)
    made.op("append", "list-0", 1, at=1, returned=5)
    made.op("get", "list-0", at=2, returned=3, value=None)
    made.op("get", "list-0", at=4, returned=5, value=[1])
    result = check_linearizable(made)
    assert result.verdict is Verdict.PASSED


@pytest.mark.parametrize(
    "f,args,shown",
    [("add", ("set-0", 4), [4]), ("put", ("put-0", 4), 4), ("cas", ("cas-0", None, 4), 4)],
)
def test_sets_and_registers_are_checked_too(f, args, shown):
    for answer, verdict in ((shown, Verdict.PASSED), (None, Verdict.FAILED)):
        made = mixed_script(Mode.QUORUM)
        made.op(f, *args, at=1, value=True if f == "cas" else None)
        made.op("get", args[0], at=3, value=answer)
        assert check_linearizable(made).verdict is verdict


def test_a_refused_compare_and_set_needs_another_value_in_the_register():
    made = mixed_script(Mode.QUORUM)
    made.op("cas", "cas-0", None, 4, at=1, value=False)
    assert check_linearizable(made).verdict is Verdict.FAILED
    made.op("put", "cas-0", 3, at=0, returned=2)
    assert check_linearizable(made).verdict is Verdict.PASSED


def transaction(made: Script, *micro, at: float, answers=None, **fields):
    completed = [list(each) for each in micro] if answers is None else answers
    known = fields.get("outcome", Outcome.OK) is Outcome.OK
    made.op("txn", tuple(micro), at=at, value=completed if known else None, **fields)


def test_a_transactions_operations_on_one_key_are_atomic():
    for shown, verdict in (([1, 2], Verdict.PASSED), ([1], Verdict.FAILED)):
        made = mixed_script(Mode.QUORUM)
        both = (("append", "list-0", 1), ("append", "list-0", 2), ("get", "list-0", None))
        transaction(made, *both, at=1, answers=[[*both[0]], [*both[1]], ["get", "list-0", [1, 2]]])
        made.op("get", "list-0", at=1, returned=3, value=shown)
        assert check_linearizable(made).verdict is verdict


def test_an_unknown_write_may_have_happened_or_not():
    for shown, verdict in (([1], Verdict.PASSED), (None, Verdict.PASSED), ([2], Verdict.FAILED)):
        made = mixed_script(Mode.QUORUM)
        made.op("append", "list-0", 1, at=1, outcome=Outcome.INFO)
        made.op("get", "list-0", at=9, value=shown)
        assert check_linearizable(made).verdict is verdict
    made.op("get", "list-0", at=20, value=None)
    assert check_linearizable(made).verdict is Verdict.FAILED


def test_reads_of_named_nodes_may_be_stale():
    made = mixed_script(Mode.QUORUM)
    made.op("append", "list-0", 1, at=1)
    made.op("peek", ("list-0",), at=3, node="n2", value=[None])
    made.op("get", "list-0", at=5, value=[1])
    assert check_linearizable(made).verdict is Verdict.PASSED


def test_keys_that_no_model_knows_and_keys_that_nobody_read_are_left_out():
    made = mixed_script(Mode.QUORUM)
    made.op("append", "x", 1, at=1)
    made.op("put", "x", 2, at=3)
    made.op("get", "x", at=5, value=9)
    made.op("append", "y", 1, at=7)
    result = check_linearizable(made)
    assert result.verdict is Verdict.PASSED and result.outcome == "not applicable"


def test_an_operation_that_no_model_knows_stops_the_check_unless_it_failed():
    for outcome, expected in ((Outcome.OK, Verdict.PASSED), (Outcome.FAIL, Verdict.FAILED)):
        made = stale()
        made.op("delete", "list-0", at=4, outcome=outcome)
        result = check_linearizable(made)
        assert result.verdict is expected
        assert ("delete" in result.summary) is (expected is Verdict.PASSED)


def test_a_stale_read_is_a_violation_only_where_reads_must_be_linearizable():
    assert check_linearizable(stale()).verdict is Verdict.FAILED
    assert check_linearizable(stale(), recovered=False, recovery_expected=False).verdict is Verdict.FAILED
    destroyed, degraded, chosen = stale(), stale(), stale()
    destroyed.injection("disk-loss", "n2", at=2, until=4)
    degraded.op("append", "list-0", 3, at=4, degraded=True)
    chosen.injection("promote", "n2", at=2, until=4)
    for made, reason in (
        (stale(Mode.ASYNC), "the contract does not guarantee linearizable reads"),
        (destroyed, "copies were destroyed"),
        (degraded, "there were degraded acknowledgements"),
        (chosen, "an operator promoted a node"),
    ):
        assert check_linearizable(made).summary == f"{reason}"


@pytest.mark.parametrize(("at", "verdict"), [(5.5, Verdict.PASSED), (7, Verdict.FAILED)])
def test_the_history_is_checked_until_an_event_ends_the_guarantee(at, verdict):
    made = stale()
    made.op("get", "list-0", at=2.5, returned=2.6, value=[1])
    made.injection("disk-loss", "n2", at=at, until=9)
    result = check_linearizable(made)
    assert result.verdict is verdict
    assert result.summary.endswith("s, when copies were destroyed")


@pytest.mark.parametrize("f", ["append", "add"])
@pytest.mark.parametrize(
    "shown,remark",
    [
        ([1, 1], "the read shows 1 more than once"),
        ([1, 2], "the read shows 2, which no acknowledged or indeterminate operation had written"),
        (1, "read → 1"),
    ],
)
def test_a_read_that_is_impossible_by_itself_is_the_whole_proof(f, shown, remark):
    made = mixed_script(Mode.QUORUM)
    made.op(f, "k", 1, at=1)
    made.op(f, "k", 2, at=1, outcome=Outcome.FAIL)
    made.op("get", "k", at=5, value=shown)
    result = check_linearizable(made)
    assert result.findings[0].title == "no order of 1 operation on k is possible"
    assert remark in result_text(result)


@pytest.mark.parametrize("f", ["append", "add"])
@pytest.mark.parametrize("lost,verdict", [(0, Verdict.PASSED), (1, Verdict.FAILED)])
def test_many_concurrent_and_indeterminate_writes_need_no_backtracking(f, lost, verdict):
    made = mixed_script(Mode.QUORUM)
    for value in range(300):
        made.op(f, "k", value, at=1, returned=9, outcome=Outcome.INFO if value % 3 else Outcome.OK)
    shown = [value for value in reversed(range(lost, 300)) if value % 3 < 2]
    made.op("get", "k", at=2, returned=3, value=shown[:50])
    made.op("get", "k", at=20, value=shown)
    result = check_linearizable(made, limits=Limits(memory_limit_mb=1))
    assert result.verdict is verdict
    assert [finding.lines[2:] for finding in result.findings] == [("the read lacks 0",)] * lost


def test_indeterminate_writes_to_a_register_that_nobody_saw_are_left_out():
    made = mixed_script(Mode.QUORUM)
    for value in range(50):
        made.op("put", "k", value, at=1, outcome=Outcome.INFO)
    made.op("get", "k", at=5, value=99)
    assert check_linearizable(made, limits=Limits(memory_limit_mb=1)).verdict is Verdict.FAILED


def test_the_last_finding_stands_for_the_keys_that_get_none():
    made = mixed_script(Mode.QUORUM)
    for number in range(MAX_FINDINGS + 2):
        made.op("put", f"put-{number}", number, at=1)
        made.op("get", f"put-{number}", at=5, value=None)
    result = check_linearizable(made)
    assert [each.diagnosis.consequence[0] for each in result.findings] == [1] * (MAX_FINDINGS - 1) + [3]
    assert result.statistics["failed"] == MAX_FINDINGS + 2


def add_hard_register(made: Script) -> Script:
    """Add a violation that is proved only after all subsets of 20 writes have been tried."""
    for value in range(20):
        made.op("put", "hard", value, at=0, returned=100)
    made.op("get", "hard", at=200, value=99)
    return made


@pytest.mark.parametrize(
    "limits,reason",
    [
        (Limits(time_limit_s=1e-9), "no verdict within 1e-09 s"),
        (Limits(memory_limit_mb=1), "no verdict within 1 MB"),
    ],
)
def test_a_key_that_exceeds_a_limit_is_inconclusive_and_hides_no_violation(limits, reason):
    made = add_hard_register(mixed_script(Mode.QUORUM))
    result = check_linearizable(made, limits=limits)
    assert result.verdict is Verdict.INCONCLUSIVE
    assert [(each.title, each.lines) for each in result.findings] == [(reason, ("keys: hard",))]
    for value in range(20):
        made.op("append", "list-0", value, at=300 + 2 * value)
    made.op("get", "list-0", at=400, value=[])
    failed, inconclusive_result = check_linearizable(made, limits=limits).findings
    assert (failed.verdict, inconclusive_result.title) == (Verdict.FAILED, reason)
    assert len(failed.lines) <= MAX_LISTED + 2


def test_a_key_that_exhausts_the_memory_hides_no_violation(monkeypatch):
    def step(*_, **__):
        raise MemoryError

    monkeypatch.setattr(RegisterModel, "apply", step)
    failed, inconclusive_result = check_linearizable(add_hard_register(stale())).findings
    assert (failed.verdict, inconclusive_result.title) == (
        Verdict.FAILED,
        "no verdict within the available memory",
    )
