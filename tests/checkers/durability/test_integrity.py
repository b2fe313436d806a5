"""What no contract permits: for each anomaly a run that has it, and a similar run that does not."""

import pytest

from checkers.durability.integrity import EXPLANATIONS
from checkers.durability.lost_writes import Durability
from harness.api.contract import Mode, Visibility
from harness.api.events import Cause
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, STOPPED, Script, mixed_script, result_text


def check(script, final_primary="n1"):
    return Durability().check(script.run(final_primary))


def quiet(mode=Mode.QUORUM, **settings):
    script = Script(mode, **settings)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    return script


# Refused, and there


def test_a_refused_write_must_not_be_there_in_the_end():
    script = quiet()
    script.op("append", "list-0", 1, at=200, outcome=Outcome.FAIL)
    script.final("n1", {"list-0": [0, 1]})
    result = check(script)
    assert result.verdict is Verdict.FAILED
    assert "list-0=1 was refused, but is in the final state" in result_text(result)


def test_a_refused_write_must_not_be_read():
    script = quiet()
    script.op("append", "list-0", 1, at=200, outcome=Outcome.FAIL)
    script.op("get", "list-0", at=300, value=[0, 1], node="n2")
    script.final("n1", {"list-0": [0]})
    result = check(script)
    assert result.verdict is Verdict.FAILED
    assert "list-0=1 was refused, but a read returned it" in result_text(result)
    assert "0.301 s: read on n2 by process 0 (operation 2)" in result_text(result)


def test_only_an_eager_peek_may_show_a_write_that_is_then_refused():
    script = quiet()
    script.op("append", "list-0", 1, at=200, outcome=Outcome.FAIL)
    script.op("peek", ("list-0",), at=200, value=[[0, 1]], node="n1")
    script.final("n1", {"list-0": [0]})
    assert check(script).verdict is Verdict.FAILED
    script.contract = script.contract.with_reads(peek_shows_pending_writes=True)
    assert check(script).verdict is Verdict.PASSED
    script.op("get", "list-0", at=300, value=[0, 1])
    assert check(script).verdict is Verdict.FAILED


def test_a_refused_write_that_never_appears_passes():
    script = quiet()
    script.op("append", "list-0", 1, at=200, outcome=Outcome.FAIL)
    script.op("get", "list-0", at=300, value=[0])
    script.final("n1", {"list-0": [0]})
    assert check(script).verdict is Verdict.PASSED


def test_reads_count_even_if_the_final_state_is_not_known():
    script = quiet()
    script.op("append", "list-0", 1, at=200, outcome=Outcome.FAIL)
    script.op("get", "list-0", at=300, value=[0, 1])
    assert check(script, None).verdict is Verdict.FAILED


def test_a_cas_that_did_not_apply_writes_nothing():
    for value, verdict in ((False, Verdict.FAILED), (True, Verdict.PASSED)):
        script = mixed_script(Mode.ASYNC)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1))
        script.op("cas", "cas-1", None, 1, at=200, value=value, epoch=1, offset=2, node="n1")
        script.final("n1", {"list-0": [0], "cas-1": 1})
        assert check(script).verdict is verdict


# Nobody wrote it


def test_a_value_that_nobody_wrote_must_not_be_in_the_final_state():
    script = quiet()
    script.final("n1", {"list-0": [0, 77]})
    result = check(script)
    assert result.verdict is Verdict.FAILED
    assert "list-0=77 is in the final state, but nobody wrote it" in result_text(result)


def test_a_value_that_nobody_wrote_must_not_be_read():
    script = quiet()
    script.op("get", "list-0", at=300, value=[0, 77])
    script.final("n1", {"list-0": [0]})
    result = check(script)
    assert result.verdict is Verdict.FAILED
    assert "list-0=77 was read, but nobody wrote it" in result_text(result)


# Twice


def test_an_element_must_not_be_in_a_list_twice():
    script = quiet()
    script.write(1, at=110, entry=(1, 2), on=NODES)
    script.final("n1", {"list-0": [0, 1, 0]})
    result = check(script)
    assert result.verdict is Verdict.FAILED
    (finding,) = result.findings
    assert finding.title == "list-0=0 was written once, and is in its list more than once"


def test_a_duplicate_names_the_fault_during_its_write_first():
    script = quiet()
    faults = {
        "partition": script.injection("partition", "n1", at=102, until=150),
        "kill": script.injection("kill", "n2", at=200, until=250),
    }
    script.write(1, at=110, entry=(1, 2), on=NODES)
    script.final("n1", {"list-0": [0, 1, 1]})
    (finding,) = check(script).findings
    assert finding.diagnosis.injections == (faults["partition"].id,)
    assert finding.diagnosis.sentence.endswith("'partition' on n1 at 0.102 s and 'kill' on n2 at 0.200 s.")


def test_a_read_must_not_show_an_element_twice():
    script = quiet()
    script.op("get", "list-0", at=300, value=[0, 0])
    script.final("n1", {"list-0": [0]})
    assert check(script).verdict is Verdict.FAILED


# Half a transaction


def torn_run(outcome, shown, at=200):
    script = mixed_script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.op("txn", (("append", "a", 1), ("put", "b", 2)), at=at, outcome=outcome, returned=at + 1)
    script.final("n1", {"list-0": [0], **shown})
    return check(script)


def test_a_transaction_is_there_as_a_whole_or_not_at_all():
    for outcome in (Outcome.OK, Outcome.INFO):
        for at in (50, 200):
            assert torn_run(outcome, {"a": [1], "b": None}, at).verdict is Verdict.FAILED
            assert "only a part survived" in result_text(torn_run(outcome, {"a": [1], "b": None}, at))
        result = torn_run(outcome, {"a": [1], "b": None})
        assert "only a part survived" in result_text(result)
        assert "missing: b=2" in result_text(result)
    assert torn_run(Outcome.INFO, {"a": [1], "b": 2}).verdict is Verdict.PASSED
    assert torn_run(Outcome.INFO, {"a": [], "b": None}).verdict is Verdict.PASSED


def in_two_reads(outcome, first, second):
    """A transaction of `a` and `b`, which are read one after the other in the end."""
    script = mixed_script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.op("txn", (("append", "a", 1), ("put", "b", 2)), at=200, outcome=outcome)
    script.final("n1", {"list-0": [0], **first})
    script.final("n1", second, at=STOPPED + 101)
    return result_text(check(script))


def test_an_unknown_transaction_that_lands_between_two_reads_is_not_partial():
    for first, second in (({"a": []}, {"b": 2}), ({"b": None}, {"a": [1]})):
        assert "only a part" not in in_two_reads(Outcome.INFO, first, second)
        assert "only a part" in in_two_reads(Outcome.OK, first, second)


def test_a_transaction_seen_by_one_read_and_missed_by_a_later_one_is_partial():
    for first, second in (({"a": [1]}, {"b": None}), ({"b": 2}, {"a": None})):
        for outcome in (Outcome.INFO, Outcome.OK):
            assert "only a part" in in_two_reads(outcome, first, second)


def test_of_two_answers_of_the_final_primary_the_later_one_counts():
    assert "only a part" not in in_two_reads(Outcome.INFO, {"a": [], "b": None}, {"b": 2})
    assert "only a part" in in_two_reads(Outcome.INFO, {"a": [], "b": None}, {"a": [1], "b": None})


def test_a_key_that_was_not_read_is_no_missing_part_of_a_transaction():
    result = torn_run(Outcome.INFO, {"a": [1]})
    assert "only a part" not in result_text(result)


# Order within a list


def ordered_run(read, *, final=(1, 2, 3), at=400, mode=Mode.QUORUM, elected=None, **settings):
    script = Script(mode, **settings)
    script.bootstrap()
    for offset in (1, 2, 3):
        script.write(offset, at=100 * offset - 50, entry=(1, offset), on=NODES)
    script.op("get", "list-0", at=at, value=list(read))
    if elected:
        script.elected("n2", 2, at=450, log=(1, 3), heard=NODES, cause=elected)
    script.final("n1", {"list-0": list(final)})
    return check(script, "n1")


def test_a_read_shows_a_prefix_of_the_final_list():
    for read in ([], [1], [1, 2], [1, 2, 3]):
        assert ordered_run(read).verdict is Verdict.PASSED


def test_a_read_must_not_skip_an_element_of_the_list():
    result = ordered_run([1, 3])
    assert result.verdict is Verdict.FAILED
    assert "a read of list-0 showed 3 without 2" in result_text(result)


def test_a_read_must_not_reorder_elements_of_the_list():
    result = ordered_run([1, 3, 2])
    assert result.verdict is Verdict.FAILED
    assert "a read of list-0 showed 3 before 2" in result_text(result)


def test_a_read_may_skip_an_element_that_was_not_yet_acknowledged():
    assert ordered_run([1, 3], at=150.5).verdict is Verdict.PASSED


@pytest.mark.parametrize(
    "settings",
    [
        {"elected": Cause.ELECTION},
        {"elected": Cause.ELECTION, "mode": Mode.ASYNC},
        {"elected": Cause.ELECTION, "visibility": Visibility.ON_APPLY},
        {"elected": Cause.OPERATOR},
    ],
)
def test_a_later_primary_does_not_permit_a_hole_among_the_writes_of_its_predecessor(settings):
    assert "a read of list-0 showed 3 without 2" in result_text(ordered_run([1, 3], **settings))


def test_the_order_of_set_elements_is_not_checked():
    script = mixed_script(Mode.QUORUM)
    script.bootstrap()
    for offset in (1, 2, 3):
        for node in NODES:
            script.stored(node, (1, offset), at=100 * offset)
        script.op("add", "set-0", offset, at=100 * offset, epoch=1, offset=offset, node="n1")
    script.op("get", "set-0", at=400, value=[3, 1])
    script.final("n1", {"set-0": [2, 3, 1]})
    assert check(script).verdict is Verdict.PASSED


def test_many_anomalies_of_one_kind_are_counted():
    script = quiet()
    for value in range(1, EXPLANATIONS + 6):
        script.op("append", "list-0", value, at=200, outcome=Outcome.FAIL)
    script.final("n1", {"list-0": list(range(EXPLANATIONS + 6))})
    result = check(script)
    assert len(result.findings) == EXPLANATIONS + 1
    assert result.findings[-1].title == "and 5 more of the same kind"
