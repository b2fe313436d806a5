"""Bounded reads show every write that was acknowledged longer ago than they allow."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from checkers.consistency.stale_reads import Staleness
from harness.api.contract import Failover, Mode, Visibility
from harness.api.events import Cause
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script


def run_checker(script, final_primary="n1", **fields):
    return Staleness().check(script.run(final_primary, **fields))


def explanation(*shown, at, bound=100, mode=Mode.QUORUM, final=(1, 2), **settings):
    """Two appends, acknowledged at 2 and 12, and a read of n3 asked for at `at` that shows these."""
    script = Script(mode, **settings)
    script.append(1, at=1)
    script.append(2, at=11)
    script.op("get_within", "list-0", bound, at=at, value=list(shown), node="n3")
    script.final("n1", {"list-0": list(final)})
    return script


@pytest.mark.parametrize("mode", list(Mode))
@pytest.mark.parametrize("visibility", list(Visibility))
def test_a_read_that_misses_a_write_older_than_its_bound_is_too_stale(mode, visibility):
    result = run_checker(explanation(1, at=123, mode=mode, visibility=visibility))
    assert result.verdict is Verdict.FAILED
    assert result.findings[0].title == "a read of list-0 with a bound of 0.100 s missed list-0=2"
    assert "n3 answered as if at most 0.100 s behind, without list-0=2" in result.findings[0].lines[2]


def test_a_write_younger_than_the_bound_may_be_missing():
    assert run_checker(explanation(1, at=111)).verdict is Verdict.PASSED
    assert run_checker(explanation(1, 2, at=500)).verdict is Verdict.PASSED


def test_the_clock_of_the_replica_may_be_off_by_a_tenth():
    assert run_checker(explanation(1, at=121)).verdict is Verdict.PASSED
    assert run_checker(explanation(1, at=122.5)).verdict is Verdict.FAILED


def test_a_read_that_was_refused_or_not_answered_shows_nothing():
    for outcome in (Outcome.FAIL, Outcome.INFO):
        script = explanation(1, 2, at=13)
        script.op("get_within", "list-0", 100, at=500, outcome=outcome, node="n3")
        result = run_checker(script)
        assert (result.verdict, result.summary) == (Verdict.PASSED, "1 bounded read stayed within the bound")


def test_lost_writes_and_unknown_outcomes_do_not_make_a_read_too_stale():
    assert run_checker(explanation(1, at=500, final=(1,))).verdict is Verdict.PASSED
    script = explanation(1, 2, at=500, final=(1, 2, 3))
    script.append(3, at=20, outcome=Outcome.INFO)
    assert run_checker(script).verdict is Verdict.PASSED


def test_reads_without_a_bound_are_not_checked():
    script = Script(Mode.QUORUM)
    script.append(1, at=1)
    script.op("peek", ["list-0"], at=500, value=[[]], node="n3")
    script.final("n1", {"list-0": [1]})
    result = run_checker(script)
    assert (result.verdict, result.summary) == (
        Verdict.PASSED,
        "no bounded read was answered",
    )


def test_a_primary_promoted_by_an_operator_has_no_lease():
    assert run_checker(explanation(1, at=500, failover=Failover.MANUAL)).outcome == "not applicable"
    forced = explanation(1, at=500)
    forced.elected("n2", 3, at=300, cause=Cause.OPERATOR)
    result = run_checker(forced)
    assert (result.verdict, result.exemptions[0].rule) == (Verdict.PASSED, "no-fencing")


def test_a_promotion_does_not_permit_an_earlier_stale_read():
    script = explanation(1, at=500)
    script.elected("n2", 3, at=600, cause=Cause.OPERATOR)
    assert run_checker(script).verdict is Verdict.FAILED


@pytest.mark.parametrize(
    "entry,verdict",
    [((1, 2), Verdict.PASSED), ((1, None), Verdict.FAILED), ((None, 2), Verdict.FAILED)],
)
def test_only_writes_that_an_election_surely_dropped_may_be_missing(entry, verdict):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.append(1, at=1, entry=entry)
    script.elected("n2", 2, at=20, log=(1, 1))
    script.op("get_within", "list-0", 100, at=500, value=[], node="n3", epoch=2)
    script.elected("n1", 3, at=700, log=(1, 2))
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is verdict


def test_staleness_is_inconclusive_without_a_final_primary():
    assert run_checker(explanation(1, at=500), final_primary=None).verdict is Verdict.INCONCLUSIVE
    left_down = run_checker(
        explanation(1, at=500), final_primary=None, recovered=False, recovery_expected=False
    )
    assert left_down.verdict is Verdict.PASSED


@given(
    st.lists(st.tuples(st.integers(0, 20), st.integers(1, 10)), min_size=1, max_size=4),
    st.lists(st.tuples(st.integers(0, 60), st.sets(st.integers(0, 3))), min_size=1, max_size=3),
    st.sets(st.integers(0, 3)),
    st.sampled_from((0, 10, 20)),
)
def test_bounded_staleness_matches_its_definition(writes, reads, lost, bound):
    script = Script(Mode.QUORUM)
    acknowledged = {}
    for value, (at, took) in enumerate(writes):
        script.append(value, at=at, returned=at + took)
        acknowledged[value] = at + took
    survived = set(acknowledged) - lost
    for at, shown in reads:
        value = sorted(shown & set(acknowledged))
        script.op("get_within", "list-0", bound, at=at, value=value, node="n2")
    script.final("n1", {"list-0": sorted(survived)})
    stale = any(
        acknowledged[value] < at - 1.1 * bound and value not in shown
        for at, shown in reads
        for value in survived
    )
    assert run_checker(script).verdict is (Verdict.FAILED if stale else Verdict.PASSED)
