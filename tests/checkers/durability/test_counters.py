import pytest

from checkers.durability.lost_writes import Durability
from harness.api.contract import Mode
from harness.api.events import Cause
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, mixed_script, result_text


def check_counter(final, *, log=None, final_primary="n1", reports=True, faults=()):
    """A run with one write, increments by 2 and 3 that were acknowledged, and one by 5 of unknown outcome."""
    script = mixed_script(Mode.ASYNC, reports=reports)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.op("increment", "counter-0", 2, at=110, value=2, epoch=1, offset=2, node="n1")
    script.op("increment", "counter-0", 3, at=120, value=5, epoch=1, offset=3, node="n1")
    script.op("increment", "counter-0", 5, at=130, outcome=Outcome.INFO)
    script.op("increment", "counter-0", 100, at=130, outcome=Outcome.FAIL)
    for fault in faults:
        script.injection(fault, "n1", at=200, until=300)
    if log:
        script.elected("n2", 2, at=500, log=log, heard=("n2", "n3"))
    script.final(final_primary, {"list-0": [0], "counter-0": final})
    return Durability().check(script.run(final_primary))


@pytest.mark.parametrize("final", [5, 10])
def test_the_sum_lies_between_acknowledged_and_possible_increments(final):
    assert check_counter(final).verdict is Verdict.PASSED


@pytest.mark.parametrize("final", [None, 0, 4])
def test_acknowledged_increments_must_be_in_the_sum(final):
    result = check_counter(final)
    assert result.verdict is Verdict.FAILED
    assert "it lacks acknowledged increments" in result_text(result)


@pytest.mark.parametrize("final", [11, 110])
def test_no_increment_counts_twice(final):
    result = check_counter(final)
    assert result.verdict is Verdict.FAILED
    assert "has increments that nobody made" in result_text(result)


def test_increments_dropped_by_a_failover_need_not_be_in_the_sum():
    assert check_counter(2, log=(1, 2), final_primary="n2").verdict is Verdict.PASSED
    assert check_counter(1, log=(1, 2), final_primary="n2").verdict is Verdict.FAILED


def test_without_node_events_any_fault_may_have_led_to_a_failover():
    assert check_counter(0, reports=False).verdict is Verdict.FAILED
    assert check_counter(0, reports=False, faults=["kill"]).verdict is Verdict.PASSED
    assert check_counter(11, reports=False, faults=["kill"]).verdict is Verdict.FAILED


@pytest.mark.parametrize(("epoch", "offset", "at"), [(1, 2, 150), (1001, 3, 250)])
@pytest.mark.parametrize("again", [1001, 901, None])
def test_missing_increments_are_no_violation_once_a_wiped_node_repeats_an_epoch(epoch, offset, at, again):
    script = mixed_script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.elected("n2", 1001, at=200, log=(1, 2), cause=Cause.OPERATOR)
    script.op("increment", "counter-0", 2, at=at, value=2, epoch=epoch, offset=offset, node="n2")
    script.injection("disk-loss", "n2", at=300, until=400)
    if again is not None:
        script.elected("n2", again, at=500, log=(1, 1), cause=Cause.OPERATOR)
    script.final("n2", {"list-0": [0], "counter-0": 0})
    result = Durability().check(script.run("n2"))
    assert ("lacks acknowledged increments" in result_text(result)) is (again is None)
