"""What clients may expect to see from one read to the next."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from checkers.consistency.sessions import EXPLANATIONS, Sessions
from harness.api.contract import Failover, Mode, Visibility
from harness.api.events import Cause
from harness.history.operation import Operation, Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, permitted, result_text


class Clients(Script):
    """A script in which operations are of several clients."""

    def client(self, process, f, *args, at, **fields):
        operation = self.op(f, *args, at=at, **fields)
        self.operations[-1] = Operation(
            **{name: getattr(operation, name) for name in operation.__struct_fields__ if name != "process"},
            process=process,
        )

    def wrote(self, process, value, *, at, key="list-0", **fields):
        self.client(process, "append", key, value, at=at, node="n1", **fields)

    def got(self, process, *shown, at, key="list-0", node="n1"):
        self.client(process, "get", key, at=at, value=list(shown), node=node)

    def peeked(self, process, node, shown, *, at):
        self.client(process, "peek", tuple(shown), at=at, value=list(shown.values()), node=node)


def clients(mode=Mode.QUORUM, **settings):
    return Clients(mode, **settings)


def run_checker(script, final_primary="n1", **fields):
    return Sessions().check(script.run(final_primary, **fields))


def figure(script, name):
    return run_checker(script).statistics.get(name, 0)


def test_a_client_finds_its_own_write_on_the_primary():
    script = clients()
    script.wrote(1, 1, at=1)
    script.got(1, 1, at=3)
    script.got(2, at=1.5)
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is Verdict.PASSED


def test_a_client_that_misses_its_own_write_on_the_primary_is_a_violation():
    script = clients()
    script.wrote(1, 1, at=1)
    script.got(1, at=3)
    script.final("n1", {"list-0": [1]})
    result = run_checker(script)
    assert result.verdict is Verdict.FAILED
    assert result.statistics["primary_read_your_writes"] == 1
    assert "a read of the primary missed its client's own write: list-0=1" in result_text(result)


def test_only_five_violations_of_one_guarantee_get_an_explanation():
    script = clients()
    script.wrote(1, 1, at=1)
    for at in range(3, 10):
        script.got(1, at=at)
    script.final("n1", {"list-0": [1]})
    result = run_checker(script)
    assert result.statistics["primary_read_your_writes"] == 7
    assert len(result.findings) == EXPLANATIONS == 5


def test_an_explanation_names_the_operation_that_had_shown_or_written_the_missed_value():
    script = clients()
    script.wrote(1, 1, at=1)
    script.got(2, 1, at=3)  # operation 1
    script.got(2, at=5)
    script.got(1, at=7)
    script.final("n1", {"list-0": [1]})
    again, own = run_checker(script).findings
    assert "missed a value that its client had read before: list-0=1" in again.title
    assert "operation 1 had shown list-0=1" in again.lines
    assert "missed its client's own write: list-0=1" in own.title
    assert not any("had shown it" in line for line in own.lines)
    assert any("list-0=1 was acknowledged to process 1" in line for line in own.lines)


def test_missing_an_own_write_on_a_replica_is_counted_but_no_violation():
    script = clients()
    script.wrote(1, 1, at=1)
    script.peeked(1, "n2", {"list-0": []}, at=3)
    script.final("n1", {"list-0": [1]})
    result = run_checker(script)
    assert result.verdict is Verdict.PASSED
    assert result.statistics["replica_read_your_writes"] == 1


@pytest.mark.parametrize("again,verdict", [((1,), Verdict.PASSED), ((), Verdict.FAILED)])
def test_a_client_may_not_lose_sight_of_a_value_that_it_read_on_the_primary(again, verdict):
    script = clients()
    script.wrote(1, 1, at=1, outcome=Outcome.INFO)
    script.got(2, 1, at=3)
    script.got(2, *again, at=5)
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is verdict
    assert figure(script, "primary_monotonic_reads") == (verdict is Verdict.FAILED)


def test_reads_that_overlap_have_no_order():
    script = clients()
    script.wrote(1, 1, at=1, outcome=Outcome.INFO)
    script.got(2, 1, at=3)
    script.got(2, at=3.5)
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is Verdict.PASSED


def test_monotonic_reads_on_replicas_are_counted():
    script = clients()
    script.wrote(1, 1, at=1)
    script.peeked(2, "n2", {"list-0": [1]}, at=3)
    script.peeked(2, "n3", {"list-0": []}, at=5)
    script.final("n1", {"list-0": [1]})
    assert figure(script, "replica_monotonic_reads") == 1


def prefix(shown, second="list-1", by=2):
    """One client writes to list-0, then one to another list; a replica shows the second write."""
    script = clients()
    script.wrote(1, 1, at=1)
    script.wrote(by, 2, at=3, key=second)
    script.peeked(3, "n2", {"list-0": shown, second: [2]}, at=5)
    script.final("n1", {"list-0": [1], second: [2]})
    return script


def test_no_node_shows_a_write_without_those_before_it():
    assert run_checker(prefix([1])).verdict is Verdict.PASSED
    result = run_checker(prefix([]))
    assert result.verdict is Verdict.FAILED
    assert result.statistics["replica_prefix"] == 1
    assert "replica_monotonic_writes" not in result.statistics
    assert "process 2 wrote list-1=2" in result_text(result)


def test_showing_a_clients_second_write_without_its_first_is_counted():
    assert figure(prefix([], by=1), "replica_monotonic_writes") == 1


def test_writes_that_overlap_have_no_order():
    script = clients()
    script.wrote(1, 1, at=1, returned=4)
    script.wrote(2, 2, at=3, key="list-1")
    script.peeked(3, "n2", {"list-0": [], "list-1": [2]}, at=5)
    script.final("n1", {"list-0": [1], "list-1": [2]})
    assert run_checker(script).verdict is Verdict.PASSED


def test_a_write_is_ordered_after_the_values_that_its_client_had_read():
    script = clients()
    script.wrote(1, 1, at=1, outcome=Outcome.INFO)
    script.got(2, 1, at=3)
    script.wrote(2, 2, at=5, key="list-1")
    script.peeked(3, "n2", {"list-0": [], "list-1": [2]}, at=7)
    script.final("n1", {"list-0": [1], "list-1": [2]})
    assert figure(script, "replica_writes_follow_reads") == 1
    assert run_checker(script).verdict is Verdict.FAILED


def test_a_lost_write_does_not_count_as_missed_by_reads():
    script = clients()
    script.wrote(1, 1, at=1)
    script.got(1, at=3)
    script.final("n1", {"list-0": []})
    assert run_checker(script).verdict is Verdict.PASSED


def missed_own_write(mode=Mode.QUORUM, **settings):
    script = clients(mode, **settings)
    script.wrote(1, 1, at=1)
    script.got(1, at=3)
    script.final("n1", {"list-0": [1]})
    return script


@pytest.mark.parametrize("visibility", list(Visibility))
@pytest.mark.parametrize("mode", list(Mode))
def test_a_primary_with_a_lease_shows_a_clients_own_write_in_every_mode(mode, visibility):
    assert run_checker(missed_own_write(mode, visibility=visibility)).verdict is Verdict.FAILED


def rules(script):
    """Return the rules that let a script pass, with their counts."""
    result = run_checker(script)
    assert result.verdict is Verdict.PASSED
    return permitted(result)


def test_a_stale_read_that_is_permitted_is_counted_under_its_rule():
    assert rules(missed_own_write(failover=Failover.MANUAL)) == {"changed-primary": 1}
    script = missed_own_write()
    script.contract = script.contract.with_reads(stale_reads=True)
    assert rules(script) == {"stale-reads": 1}


@pytest.mark.parametrize("fault", ["disk-loss", "bit-rot", "promote"])
def test_a_fault_that_permits_losses_does_not_permit_missing_a_write_that_survived(fault):
    script = missed_own_write()
    script.injection(fault, "n2", at=0.5, until=2)
    assert run_checker(script).verdict is Verdict.FAILED


def unordered_lists(event, at):
    """A replica shows a write without an earlier one to another list, at 5 ms."""
    script = prefix([])
    match event:
        case "degraded":
            script.wrote(1, 3, at=at, key="list-2", degraded=True)
            script.final("n1", {"list-2": [3]})
        case "gave-up":
            script.elected("n2", 9, at=at, gave_up_on="n1")
        case "operator":
            script.elected("n2", 2, at=at, cause=Cause.OPERATOR)
        case _:
            script.injection(event, "n2", at=at, until=at + 2)
    return script


@pytest.mark.parametrize("event", ["disk-loss", "bit-rot", "promote", "degraded", "gave-up", "operator"])
def test_an_event_that_ends_linearizability_permits_only_later_anomalies(event):
    assert rules(unordered_lists(event, at=2)) == {"no-shared-order": 1}
    assert run_checker(unordered_lists(event, at=50)).verdict is Verdict.FAILED


def test_a_power_cut_does_not_end_linearizability():
    assert run_checker(unordered_lists("power-cut", at=2)).verdict is Verdict.FAILED


def test_a_pending_write_may_disappear_for_a_while_unless_reads_are_linearizable():
    script = clients(Mode.ASYNC)
    script.wrote(0, 1, at=100, returned=400)
    script.peeked(1, "n2", {"list-0": [1]}, at=200)
    script.got(1, at=300)
    script.final("n1", {"list-0": [1]})
    assert rules(script) == {"pending-write": 1}


def test_the_lag_of_each_replica_is_measured():
    script = clients()
    for value in range(4):
        script.wrote(1, value, at=10 * value, returned=10 * value + 1)
    script.peeked(2, "n2", {"list-0": [0, 1]}, at=51)
    script.peeked(2, "n2", {"list-0": [0, 1, 2, 3]}, at=60)
    script.peeked(2, "n3", {"list-0": [0, 1, 2, 3]}, at=60)
    script.final("n1", {"list-0": [0, 1, 2, 3]})
    statistics = run_checker(script).statistics
    assert (statistics["n2_reads"], statistics["n2_stale"]) == (2, 1)
    assert statistics["n2_lag_max_s"] == pytest.approx(0.03)
    assert statistics["n2_lag_p50_s"] == pytest.approx(0.015)
    assert (statistics["n3_reads"], statistics["n3_stale"], statistics["n3_lag_max_s"]) == (1, 0, 0)
    assert "replicas up to 0.030 s behind" in run_checker(script).summary


def epochs(*, called, answered=None, final=(2,), script=None, **fields):
    """A write of epoch 1, and one of epoch 2 that is acknowledged at 11 ms."""
    script = script or clients()
    script.wrote(2, 2, at=10, epoch=2, offset=5)
    script.wrote(1, 1, at=called, returned=answered, epoch=1, offset=5, **fields)
    script.final("n2", {"list-0": list(final)})
    return run_checker(script, "n2")


def test_an_acknowledgement_by_an_old_epoch_after_a_newer_one_is_a_violation():
    result = epochs(called=12)
    assert result.verdict is Verdict.FAILED
    assert result.statistics["late_acknowledgements"] == 1
    assert "epoch 1 acknowledged list-0=1 after epoch 2 had taken over" in result_text(result)


def test_an_old_epoch_may_acknowledge_late_only_without_fencing():
    assert epochs(called=12, script=clients(Mode.ASYNC)).verdict is Verdict.FAILED
    promoted = clients()
    promoted.injection("promote", "n2", at=5, until=8)
    for script in (promoted, clients(failover=Failover.MANUAL)):
        result = epochs(called=12, script=script)
        assert result.verdict is Verdict.PASSED
        assert permitted(result) == {"no-fencing": 1}


def test_an_old_epoch_may_acknowledge_a_write_that_the_newer_one_passes():
    assert epochs(called=12, final=(1, 2)).verdict is Verdict.PASSED


def test_an_old_epoch_may_answer_late_a_write_that_was_called_in_time():
    result = epochs(called=10.5, answered=30)
    assert result.verdict is Verdict.PASSED
    assert result.statistics["epoch_window_s"] == pytest.approx(0.019)


def test_a_late_degraded_acknowledgement_is_no_violation():
    assert epochs(called=12, degraded=True).verdict is Verdict.PASSED


def test_sessions_are_inconclusive_without_a_final_primary():
    assert run_checker(missed_own_write(), final_primary=None).verdict is Verdict.INCONCLUSIVE


def test_a_system_that_is_not_to_recover_is_not_checked():
    result = run_checker(missed_own_write(), recovered=False, recovery_expected=False)
    assert result.verdict is Verdict.PASSED


@given(st.data())
def test_clients_of_one_log_that_all_nodes_apply_in_order_are_satisfied(data):
    """Whatever clients do: reads of the primary show the log, those of replicas any former state."""
    script, log, lists = clients(), [], {}
    applied = {"n2": 0, "n3": 0}
    for step in range(data.draw(st.integers(1, 25))):
        at, process = 10 * step, data.draw(st.integers(1, 3))
        match data.draw(st.sampled_from(("write", "get", "peek"))):
            case "write":
                key = f"list-{data.draw(st.integers(0, 1))}"
                outcome = data.draw(st.sampled_from((Outcome.OK, Outcome.OK, Outcome.INFO)))
                script.wrote(process, step, at=at, key=key, outcome=outcome)
                log.append((key, step))
                lists.setdefault(key, []).append(step)
            case "get":
                script.got(process, *lists.get("list-0", ()), at=at)
            case _:
                node = data.draw(st.sampled_from(("n2", "n3")))
                applied[node] = data.draw(st.integers(applied[node], len(log)))
                state = {
                    key: [v for k, v in log[: applied[node]] if k == key] for key in ("list-0", "list-1")
                }
                script.peeked(process, node, state, at=at)
    script.final("n1", {key: lists.get(key, []) for key in ("list-0", "list-1")})
    result = run_checker(script)
    assert result.verdict is Verdict.PASSED, result_text(result)
    assert not {name for name in result.statistics if name.startswith("primary_") and name != "primary_reads"}
    assert not result.statistics.get("replica_prefix")


@pytest.mark.parametrize(("eager", "verdict"), [(True, Verdict.PASSED), (False, Verdict.FAILED)])
@pytest.mark.parametrize("field", ["replicas_show_pending_writes", "peek_shows_pending_writes"])
def test_an_eager_replica_may_show_a_write_before_the_primary_does(field, eager, verdict):
    script = clients()
    script.contract = script.contract.with_reads(**{field: eager})
    script.wrote(0, 1, at=100, returned=400)
    script.peeked(1, "n2", {"list-0": [1]}, at=200)
    script.got(1, at=300)
    script.final("n1", {"list-0": [1]})
    assert run_checker(script).verdict is verdict
