import pytest

from checkers.consistency.dirty_reads import DirtyReads
from checkers.durability.lost_writes import EXPLANATIONS
from harness.api.contract import Failover, Guarantee, Mode, Visibility
from harness.api.events import Cause
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, ms, permitted, result_text


def check(script, final_primary="n2"):
    return DirtyReads().check(script.run(final_primary))


def dirty_read_run(mode=Mode.QUORUM, *, outcome=Outcome.INFO, on=("n1",), cause=Cause.ELECTION, **settings):
    """Write 1 is read at 250 ms, and lost as n2 takes over at 500 ms."""
    script = Script(mode, **settings)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    if outcome is Outcome.OK:
        script.write(1, at=200, entry=(1, 2), on=on)
    else:
        script.op("append", "list-0", 1, at=200, outcome=outcome)
    script.op("get", "list-0", at=250, value=[0, 1], node="n1")
    if cause:
        script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"), cause=cause)
    script.final("n2" if cause else "n1", {"list-0": [0]})
    return script


def test_a_value_that_was_read_and_survived_is_no_dirty_read():
    script = Script()
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.op("append", "list-0", 1, at=200, outcome=Outcome.INFO)
    script.op("get", "list-0", at=150, value=[0])
    script.op("get", "list-0", at=250, value=[0, 1])
    script.final("n1", {"list-0": [0, 1]})
    result = check(script, "n1")
    assert result.verdict is Verdict.PASSED
    assert result.statistics["dirty_reads"] == 0
    assert result.summary == "every value that a read showed survived"


def test_a_write_of_unknown_outcome_that_shows_late_is_no_dirty_read():
    script = Script()
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.op("append", "list-0", 1, at=200, outcome=Outcome.INFO)
    script.op("get", "list-0", at=250, value=[0])
    script.final("n1", {"list-0": [0, 1]})
    assert check(script, "n1").verdict is Verdict.PASSED


def test_a_readable_value_may_not_vanish_if_its_loss_is_forbidden():
    for outcome in (Outcome.OK, Outcome.INFO):
        result = check(dirty_read_run(outcome=outcome, on=NODES))
        assert result.verdict is Verdict.FAILED
        assert result.summary == "reads showed 1 element that later disappeared: 1 forbidden"
        assert result.statistics["dirty_reads"] == result.statistics["forbidden"] == 1
        assert "list-0=1 was read and then lost: forbidden" in result_text(result)
        assert "0.251 s: read on n1 by process 0" in result_text(result)


def test_a_readable_value_may_vanish_if_its_loss_is_permitted():
    for outcome in (Outcome.OK, Outcome.INFO):
        result = check(dirty_read_run(Mode.ASYNC, outcome=outcome))
        assert result.verdict is Verdict.PASSED
        assert result.statistics["dirty_reads"] == result.statistics["permitted"] == 1


def test_async_may_not_take_back_what_it_showed_without_a_failover():
    assert check(dirty_read_run(Mode.ASYNC, cause=None), "n1").verdict is Verdict.FAILED


def test_an_operator_may_promote_a_node_that_lacks_an_unacknowledged_write():
    script = dirty_read_run(cause=Cause.OPERATOR)
    assert check(script).statistics["permitted"] == 1
    script.injection("kill", "n2", at=300, until=400)
    assert check(script).verdict is Verdict.INCONCLUSIVE


def test_a_promoted_node_may_show_a_write_that_only_it_holds():
    script = Script(Mode.SEMI_SYNC, failover=Failover.MANUAL)
    script.bootstrap()
    script.injection("kill", "n2", "n3", at=100, until=900)
    script.op("append", "list-0", 1, at=200, outcome=Outcome.INFO)
    script.op("get", "list-0", at=400, value=[1], node="n1")
    script.injection("disk-loss", "n1", at=500, until=900)
    script.elected("n2", 3, at=1000, cause=Cause.OPERATOR)
    script.final("n2", {"list-0": []})
    assert check(script).verdict is Verdict.FAILED
    script.elected("n1", 2, at=300, cause=Cause.OPERATOR)
    assert check(script).verdict is Verdict.PASSED


def after_promotion(mode, *, shown_by, failover=Failover.MANUAL, final_primary="n2", promotion="n2"):
    """Write 1 is called and read at 400 ms, after the operator promoted a node at 300 ms, and is lost."""
    script = Script(mode, failover=failover)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.elected(promotion, 2, at=300, log=(1, 1), cause=Cause.OPERATOR)
    script.op("append", "list-0", 1, at=400, outcome=Outcome.INFO)
    script.op("get", "list-0", at=420, value=[0, 1], node=shown_by)
    script.final(final_primary, {"list-0": [0]})
    return check(script, final_primary)


def test_a_primary_unaware_of_its_successor_may_show_a_write_that_is_lost():
    for shown_by in ("n1", "n3", None):
        assert after_promotion(Mode.ASYNC, shown_by=shown_by).statistics["permitted"] == 1
        assert after_promotion(Mode.SEMI_SYNC, shown_by=shown_by).statistics["permitted"] == 1
        assert after_promotion(Mode.SYNC, shown_by=shown_by).statistics["forbidden"] == 1


def test_a_former_primary_with_a_lease_may_not_show_a_write_that_is_lost():
    for mode in (Mode.ASYNC, Mode.SEMI_SYNC):
        result = after_promotion(mode, shown_by="n1", failover=Failover.AUTOMATIC)
        assert result.statistics["forbidden"] == 1


def test_a_node_may_not_lose_a_value_that_it_showed_after_its_promotion():
    for mode in (Mode.ASYNC, Mode.SEMI_SYNC):
        assert after_promotion(mode, shown_by="n2").statistics["forbidden"] == 1


def test_a_surviving_primary_may_not_lose_a_value_that_it_showed():
    for mode in (Mode.ASYNC, Mode.SEMI_SYNC):
        assert after_promotion(mode, shown_by="n1", final_primary="n1").statistics["forbidden"] == 1


def test_promoting_the_current_primary_permits_no_later_dirty_read():
    for shown_by in ("n3", None):
        result = after_promotion(Mode.ASYNC, shown_by=shown_by, promotion="n1", final_primary="n1")
        assert result.statistics["forbidden"] == 1


def test_dirty_reads_are_counted_but_allowed_if_writes_are_visible_on_apply():
    result = check(dirty_read_run(visibility=Visibility.ON_APPLY))
    assert result.verdict is Verdict.PASSED
    assert result.statistics["dirty_reads"] == 1
    assert permitted(result) == {"pending-write": 1}


def test_a_degraded_write_of_unknown_outcome_may_vanish_with_one_disk():
    for marked, verdict in ((True, Verdict.INCONCLUSIVE), (False, Verdict.FAILED)):
        script = dirty_read_run(degrades=True)
        if marked:
            from harness.api.events import Degraded

            script.events.append(Degraded(node="n1", at_ns=150_000_000, epoch=1, in_sync=("n1",)))
        script.injection("disk-loss", "n1", at=300, until=400)
        assert check(script).verdict is verdict


def test_reads_of_other_nodes_after_the_end_show_no_dirty_reads():
    script = Script(Mode.QUORUM)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.op("append", "list-0", 1, at=200, outcome=Outcome.INFO)
    script.final("n3", {"list-0": [0, 1]})
    script.final("n1", {"list-0": [0]})
    assert check(script, "n1").statistics["dirty_reads"] == 0


def test_a_refused_write_is_not_counted_as_a_dirty_read():
    assert check(dirty_read_run(outcome=Outcome.FAIL)).statistics["dirty_reads"] == 0


def test_dirty_reads_are_inconclusive_without_a_final_state_unless_none_is_expected():
    script = dirty_read_run()
    assert DirtyReads().check(script.run(None)).verdict is Verdict.INCONCLUSIVE
    left_down = script.run(None, recovered=False, recovery_expected=False)
    assert DirtyReads().check(left_down).verdict is Verdict.PASSED


def test_many_dirty_reads_are_counted():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    for offset in range(2, 20):
        script.write(offset, at=200, entry=(1, offset))
    script.op("get", "list-0", at=250, value=[0, *range(2, 20)], node="n1")
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [0]})
    result = check(script)
    assert len(result.findings) == EXPLANATIONS + 1
    assert result.findings[-1].title == "8 more: read and then lost, permitted"


def test_a_run_without_reads_is_not_checked():
    script = Script(Mode.ASYNC)
    script.append(1, at=100)
    script.final("n1", {"list-0": [1]})
    assert not DirtyReads().check(script.run()).applies


def shown_early(
    *reads, roles=(Role.REPLICA, Role.REPLICA), eager=True, peek=False, guarantee=None, others=(), **settings
):
    """Reads on n2 show write 1, which is never acknowledged and is lost. `roles` are n2's around the reads."""
    script = Script(Mode.SYNC, reports=False, **settings)
    script.contract = script.contract.with_reads(
        replicas_show_pending_writes=eager, peek_shows_pending_writes=peek
    )
    script.append(0, at=100)
    script.op("append", "list-0", 1, at=200, outcome=Outcome.INFO)
    for place, f in enumerate(reads):
        args, value = ((("list-0",),), [[0, 1]]) if f == "peek" else (("list-0",), [0, 1])
        script.op(f, *args, at=250 + 10 * place, value=value, node="n2")
    script.final("n3", {"list-0": [0]})
    samples = [StatusSample(at_ns=ms(200 + 250 * n), node="n2", role=role) for n, role in enumerate(roles)]
    return DirtyReads().check(script.run("n3", statuses=[*others, *samples], guarantee=guarantee))


def test_an_eager_replica_may_show_a_write_that_still_waits():
    result = shown_early("peek")
    assert result.verdict is Verdict.PASSED
    assert result.summary.startswith("only replicas showed 1 unacknowledged element that later disappeared")
    assert shown_early("peek", eager=False).verdict is Verdict.FAILED


def test_a_replaced_primary_may_show_a_waiting_write_only_to_a_read_that_names_it():
    roles, others = [Role.PRIMARY] * 2, [StatusSample(at_ns=ms(150), node="n3", role=Role.PRIMARY, epoch=2)]
    assert shown_early("peek", roles=roles).verdict is Verdict.FAILED
    assert shown_early("peek", roles=roles, others=others).verdict is Verdict.PASSED
    assert shown_early("get", roles=roles, others=others).verdict is Verdict.FAILED


def test_a_finding_does_not_advise_a_declaration_that_would_hide_it():
    assert "peek_shows" not in shown_early("peek", eager=False).findings[0].diagnosis.sentence


def test_an_eager_peek_exempts_only_peek():
    assert shown_early("peek", roles=[Role.PRIMARY] * 2, eager=False, peek=True).verdict is Verdict.PASSED
    for other in ("get", "get_within"):
        assert shown_early("peek", other, eager=False, peek=True).verdict is Verdict.FAILED


def test_a_primary_may_not_show_a_waiting_write_even_if_a_replica_did_first():
    result = shown_early("peek", "get")
    assert result.verdict is Verdict.FAILED
    assert "0.261 s: read on n2" in result_text(result)


@pytest.mark.parametrize(
    ("roles", "verdict"),
    [
        ((Role.PRIMARY, Role.PRIMARY), Verdict.FAILED),
        ((Role.PRIMARY, Role.REPLICA), Verdict.PASSED),
        ((Role.REPLICA, Role.PRIMARY), Verdict.PASSED),
        ((Role.PRIMARY,), Verdict.PASSED),
    ],
)
def test_a_named_node_is_the_primary_if_it_says_so_before_and_after_the_read(roles, verdict):
    assert shown_early("peek", roles=roles).verdict is verdict


@pytest.mark.parametrize("visibility", list(Visibility))
def test_a_scenario_may_guarantee_that_reads_last(visibility):
    assert shown_early("peek", visibility=visibility, guarantee=Guarantee.NO_LOSS).verdict is Verdict.PASSED
    assert (
        shown_early("peek", visibility=visibility, guarantee=Guarantee.READS_LAST).verdict is Verdict.FAILED
    )
