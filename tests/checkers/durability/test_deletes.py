"""A deleted key that returns is a lost write, and an absent key is no evidence."""

import pytest
from msgspec.structs import replace

from checkers.consistency.convergence import Convergence
from checkers.consistency.linearizability import Linearizable
from checkers.consistency.stale_reads import Recency
from checkers.durability.lost_writes import Durability
from checkers.evidence.facts import facts_of
from harness.api.contract import Mode
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, STOPPED, Script, after_final_cut

KEY = "temporary-1"


def with_key(mode=Mode.ASYNC):
    script = Script(mode)
    script.bootstrap()
    script.write(1, key=KEY, at=100, entry=(1, 2), on=NODES)
    return script


def delete(script, *, offset=3, on=("n1",)):
    for node in on:
        script.stored(node, (1, offset), at=200.5)
    script.op("delete", KEY, at=200, value=True, node="n1", epoch=1, offset=offset)


def fail_over(script, *, kept_offset=2):
    script.injection("kill", "n1", at=400, until=900)
    script.elected("n2", 2, at=500, log=(1, kept_offset), heard=("n2", "n3"))
    script.write(9, at=600, entry=(2, 5), on=NODES, by="n2")


def losses(run, *, black_box=False):
    """Return the numbers of permitted and of forbidden losses."""
    if black_box:
        run = replace(run, events=(), reports=False)
    losses = Durability({}).check(run).losses
    assert not losses.unproved
    return losses.permitted, losses.forbidden


@pytest.mark.parametrize(
    "outcome,existed,final,forbidden",
    [
        (Outcome.OK, True, [], 0),
        (Outcome.OK, True, [1], 1),
        (Outcome.OK, False, [], 1),
        (Outcome.OK, False, [1], 0),
        (Outcome.INFO, None, [], 0),
        (Outcome.INFO, None, [1], 0),
        (Outcome.FAIL, None, [], 1),
        (Outcome.FAIL, None, [1], 0),
    ],
)
def test_the_outcome_of_a_delete_determines_the_correct_final_states(outcome, existed, final, forbidden):
    script = with_key()
    script.op("delete", KEY, at=200, outcome=outcome, value=existed, node="n1")
    script.final("n1", {KEY: final})
    assert losses(script.run()) == (0, forbidden)


@pytest.mark.parametrize("black_box", [False, True])
@pytest.mark.parametrize(
    "mode,holders,expected", [(Mode.ASYNC, ("n1",), (1, 0)), (Mode.QUORUM, ("n1", "n3"), (0, 1))]
)
def test_the_mode_decides_whether_a_failover_may_revive_a_key(mode, holders, expected, black_box):
    script = with_key(mode)
    delete(script, on=holders)
    fail_over(script)
    script.final("n2", {KEY: [1], "list-0": [9]})
    assert losses(script.run("n2"), black_box=black_box) == expected


def test_an_absent_key_is_not_a_surviving_later_write():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=50, entry=(1, 2))
    script.write(1, key=KEY, at=100, entry=(1, 3))
    delete(script, offset=4)
    fail_over(script, kept_offset=1)
    script.final("n2", {KEY: [], "list-0": [9]})
    run = script.run("n2")
    assert losses(run) == (1, 0)
    assert facts_of(run).next_surviving(KEY, 0) is None


@pytest.mark.parametrize("before_cut,status", [([1], "permitted"), ([], "unproved")])
def test_a_failover_does_not_explain_a_key_that_the_final_power_cut_revives(before_cut, status):
    script = with_key()
    delete(script)
    fail_over(script)
    script.final("n2", {KEY: before_cut, "list-0": [9]})
    script.injection("power-cut", *NODES, at=STOPPED + 200, until=STOPPED + 300)
    script.final("n2", {KEY: [1], "list-0": [9]}, at=STOPPED + 400)
    run = after_final_cut(script.run("n2"), at=STOPPED + 200)
    assert getattr(Durability({}).check(replace(run, events=(), reports=False)).losses, status) == 1


@pytest.mark.parametrize(
    "outcome,state,verdict",
    [
        (Outcome.OK, {}, Verdict.FAILED),
        (Outcome.OK, {"settled": False, "catching_up": {"n3": 2}}, Verdict.INCONCLUSIVE),
        (Outcome.INFO, {}, Verdict.INCONCLUSIVE),
    ],
)
def test_a_replica_that_has_caught_up_must_not_keep_a_deleted_key(outcome, state, verdict):
    script = with_key()
    script.op("delete", KEY, at=200, outcome=outcome, value=True)
    for node in NODES:
        script.final(node, {KEY: [1] if node == "n3" else []})
    result = Convergence({}).check(script.run(**state))
    assert result.verdict is verdict
    if verdict is Verdict.FAILED:
        assert f"n3 lacks the delete of {KEY}" in result.findings[0].diagnosis.sentence


def test_the_name_of_a_key_that_is_never_deleted_does_not_exempt_its_reads():
    script = with_key(Mode.QUORUM)
    script.op("get", KEY, at=200, value=[], node="n1")
    script.final("n1", {KEY: [1]})
    assert Linearizable({}).check(script.run()).verdict is Verdict.FAILED


@pytest.mark.parametrize(
    ("node", "final", "verdict"),
    [("n1", [1], Verdict.FAILED), ("n2", [1], Verdict.PASSED), ("n1", [], Verdict.PASSED)],
)
def test_a_delete_must_find_a_surviving_key_that_its_node_has_acknowledged(node, final, verdict):
    script = with_key(Mode.QUORUM)
    script.op("delete", KEY, at=200, value=False, node=node)
    script.final("n1", {KEY: final})
    assert Recency({}).check(script.run()).verdict is verdict
