"""Reads from the primary miss nothing that was acknowledged before they were asked."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from checkers.consistency.stale_reads import Recency
from harness.api.contract import Failover, Mode
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, effects


def run_checker(script, final_primary="n1"):
    return Recency().check(script.run(final_primary))


def explanation(*shown, at, mode=Mode.QUORUM, final=(1, 2), **settings):
    """Two appends, acknowledged at 2 and 12, and a read asked for at `at` that shows these."""
    script = Script(mode, **settings)
    script.append(1, at=1)
    script.append(2, at=11)
    script.op("get", "list-0", at=at, value=list(shown), node="n2")
    script.final("n1", {"list-0": list(final)})
    return script


@pytest.mark.parametrize("mode", list(Mode))
def test_a_read_that_misses_an_earlier_acknowledged_write_is_stale(mode):
    result = run_checker(explanation(1, at=13, mode=mode))
    assert result.verdict is Verdict.FAILED
    assert result.findings[0].title == "a read of list-0 missed list-0=2"
    assert "n2 answered as the primary, without list-0=2" in result.findings[0].lines[2]


def test_a_read_that_shows_all_acknowledged_writes_is_not_stale():
    assert run_checker(explanation(1, 2, at=13)).verdict is Verdict.PASSED


def test_a_read_may_miss_a_write_acknowledged_while_it_ran():
    assert run_checker(explanation(1, at=11.5)).verdict is Verdict.PASSED
    assert run_checker(explanation(at=1.5)).verdict is Verdict.PASSED


def test_a_lost_write_does_not_make_a_read_stale():
    assert run_checker(explanation(1, at=13, final=(1,))).verdict is Verdict.PASSED


@pytest.mark.parametrize(
    ("mode", "epoch", "verdict"),
    [
        (Mode.ASYNC, 2, Verdict.PASSED),
        (Mode.ASYNC, 1, Verdict.FAILED),
        (Mode.ASYNC, 3, Verdict.FAILED),
        (Mode.QUORUM, 2, Verdict.FAILED),
    ],
)
def test_a_write_that_a_failover_may_lose_is_not_required_until_it_is_back(mode, epoch, verdict):
    script = Script(mode)
    script.bootstrap("n1")
    script.append(1, at=10, entry=(1, 1))
    script.elected("n2", 2, at=20, log=(0, 0), heard=("n2", "n3"))
    script.elected("n1", 3, at=40, log=(1, 1), heard=("n1", "n3"))
    script.op("get", "list-0", at=50, value=[], node="n2", epoch=epoch)
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is verdict


@pytest.mark.parametrize(
    ("gives_up", "gave_up_on", "epoch", "verdict"),
    [
        (True, "n1", 2, Verdict.PASSED),
        (True, "n1", 3, Verdict.PASSED),
        (True, "n1", 4, Verdict.FAILED),
        (True, None, 2, Verdict.FAILED),
        (False, "n1", 2, Verdict.FAILED),
    ],
)
def test_an_election_that_gives_up_on_the_primary_may_hide_its_writes(gives_up, gave_up_on, epoch, verdict):
    script = Script(Mode.SEMI_SYNC_MEMORY, gives_up=gives_up)
    script.bootstrap("n1")
    script.append(1, at=10, entry=(1, 1))
    script.elected("n2", 2, at=20, log=(0, 0), heard=("n2", "n3"), gave_up_on=gave_up_on)
    script.elected("n2", 3, at=30, log=(2, 1), heard=("n2", "n3"))
    script.elected("n1", 4, at=40, log=(1, 1), heard=("n1", "n3"))
    script.op("get", "list-0", at=50, value=[], node="n2", epoch=epoch)
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is verdict


def test_without_leases_a_read_from_an_unknown_primary_may_be_stale():
    result = run_checker(explanation(1, at=13, failover=Failover.MANUAL))
    assert result.verdict is Verdict.PASSED
    assert result.summary.endswith("except 1 read that a rule permits")


def test_a_contract_with_stale_reads_guarantees_nothing():
    script = explanation(1, at=13)
    script.contract = script.contract.with_reads(stale_reads=True)
    assert not run_checker(script).applies


def test_reads_of_a_named_node_may_be_stale():
    script = explanation(1, 2, at=13)
    script.op("peek", ["list-0"], at=14, value=[[1]], node="n3")
    assert run_checker(script).verdict is Verdict.PASSED


def test_unanswered_writes_and_reads_guarantee_nothing():
    script = explanation(1, 2, at=13)
    script.append(3, at=14, outcome=Outcome.INFO)
    script.op("get", "list-0", at=20, value=[1, 2], node="n1")
    script.op("get", "list-0", at=30, outcome=Outcome.INFO)
    assert run_checker(script).verdict is Verdict.PASSED


def test_recency_is_inconclusive_without_a_final_primary():
    script = Script(Mode.QUORUM)
    script.append(1, at=1)
    script.op("get", "list-0", at=5, value=[], node="n2")
    assert run_checker(script, final_primary=None).verdict is Verdict.INCONCLUSIVE


@given(
    st.lists(st.tuples(st.integers(0, 20), st.integers(1, 10)), min_size=1, max_size=4),
    st.lists(st.tuples(st.integers(0, 30), st.sets(st.integers(0, 3))), min_size=1, max_size=3),
    st.sets(st.integers(0, 3)),
)
def test_stale_reads_match_their_definition(writes, reads, lost):
    script = Script(Mode.QUORUM)
    acknowledged = {}
    for value, (at, took) in enumerate(writes):
        script.append(value, at=at, returned=at + took)
        acknowledged[value] = at + took
    survived = set(acknowledged) - lost
    for at, shown in reads:
        script.op("get", "list-0", at=at, value=sorted(shown & set(acknowledged)), node="n1")
    script.final("n1", {"list-0": sorted(survived)})
    stale = any(acknowledged[value] < at and value not in shown for at, shown in reads for value in survived)
    assert run_checker(script).verdict is (Verdict.FAILED if stale else Verdict.PASSED)


@pytest.mark.parametrize(("force", "verdict"), [(False, Verdict.FAILED), (True, Verdict.PASSED)])
def test_a_forced_promotion_overrides_the_lease(force, verdict):
    script = Script(Mode.ASYNC, reports=False)
    promotion = script.injection("promote", "n2", at=100)
    script.injections[-1] = replace(promotion, effects=effects("promote", force=force))
    script.append(1, at=200, by="n2")
    script.op("get", "list-0", at=300, value=[], node="n1")
    script.final("n2", {"list-0": [1]})
    assert Recency().check(script.run("n2")).verdict is verdict
