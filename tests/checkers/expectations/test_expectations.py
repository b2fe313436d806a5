import subprocess
import sys

import pytest

from checkers.consistency.dirty_reads import DirtyReads
from checkers.durability.lost_writes import Durability
from harness.analysis import run_analysis
from harness.api.contract import Failover, Mode
from harness.api.events import Applied, Cause, Medium, Started, Waiting
from harness.errors import SettingError
from harness.history.operation import Outcome
from harness.scenario import assembly
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, result_text

PASSED, FAILED, INCONCLUSIVE = Verdict.PASSED, Verdict.FAILED, Verdict.INCONCLUSIVE


def check(script, expect, final_primary="n1", **fields):
    run = script.run(final_primary, **fields)
    return run_analysis.check_expectations(expect, run, [Durability().check(run), DirtyReads().check(run)])


def quiet(**settings):
    script = Script(Mode.ASYNC, **settings)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.final("n1", {"list-0": [0]})
    return script


def lossy(lost=(2,), kept=(1,)):
    """A run in which n2 takes over from n1 at 500 ms and lacks the offsets `lost`."""
    script = Script(Mode.ASYNC)
    script.bootstrap()
    for offset in (*kept, *lost):
        script.write(offset, at=100 + offset, entry=(1, offset), on=NODES if offset in kept else ("n1",))
    script.injection("kill", "n1", at=400, until=900)
    script.elected("n2", 2, at=500, log=(1, max(kept, default=0)) if kept else (0, 0), heard=("n2", "n3"))
    script.final("n2", {"list-0": list(kept)})
    return script


# Names and values


@pytest.mark.parametrize(
    ("expect", "field", "allowed"),
    [
        ({"los": "none"}, "los", "loss"),
        ({"loss": "some"}, "loss", "shown"),
        ({"loss": None}, "loss", "none"),
        ({"suffix": "none"}, "suffix", "shown"),
        ({"failover": True}, "failover", "none"),
        ({"recovered": "maybe"}, "recovered", "yes"),
        ({"blocked": 3}, "blocked.during", None),
        ({"blocked": ""}, "blocked.during", None),
        ({"flowing": {"while": "cut"}}, "flowing.while", "during"),
        ({"flowing": {"after_s": 1}}, "flowing.during", None),
        ({"flowing": {"during": "cut", "after_s": -1}}, "flowing.after_s", None),
        ({"latency": "slow"}, "latency", None),
        ({"latency": {"during": "slow"}}, "latency", None),
        ({"latency": {"during": "slow", "ratio_at_least": 2, "ratio_at_most": 3}}, "latency", None),
        ({"latency": {"during": "slow", "ratio": 2}}, "latency.ratio", "ratio_at_least"),
        ({"latency": {"during": "slow", "ratio_at_most": "much"}}, "latency.ratio_at_most", None),
        ({"latency": {"ratio_at_least": 2}}, "latency.during", None),
    ],
)
def test_unknown_expectation_names_and_values_are_refused(expect, field, allowed):
    with pytest.raises(SettingError) as caught:
        assembly.expectations(expect)
    assert caught.value.field == field
    assert allowed is None or allowed in caught.value.allowed


def test_valid_expectations_are_accepted():
    assembly.expectations(
        {
            "loss": "any",
            "suffix": "shown",
            "degraded": "none",
            "blocked": "cut",
            "flowing": {"during": "cut", "after_s": 1},
            "refused": "shown",
            "failover": "none",
            "truncated": "shown",
            "unapplied": "shown",
            "unflushed": "shown",
            "dirty_reads": "none",
            "latency": {"during": "slow", "ratio_at_least": 2.5},
            "fenced": "shown",
            "recovered": True,
        }
    )


def test_each_expectation_has_a_finding_and_the_worst_verdict_wins():
    result = check(lossy(), {"loss": "none", "suffix": "shown", "truncated": "shown"}, "n2")
    assert [finding.verdict for finding in result.findings] == [FAILED, PASSED, INCONCLUSIVE]
    assert result.verdict is FAILED
    assert result.summary == "1 of 3 expectations met"


def test_a_run_without_expectations_passes():
    assert check(quiet(), {}).verdict is PASSED


# Losses


@pytest.mark.parametrize(
    ("word", "with_loss", "without"),
    [("shown", PASSED, INCONCLUSIVE), ("none", FAILED, PASSED), ("any", PASSED, PASSED)],
)
def test_the_loss_expectation_is_compared_with_the_losses_of_the_run(word, with_loss, without):
    assert check(lossy(), {"loss": word}, "n2").verdict is with_loss
    assert check(quiet(), {"loss": word}).verdict is without


def test_a_forbidden_loss_leaves_loss_shown_inconclusive():
    script = quiet()
    script.write(1, at=110, entry=(1, 2), on=NODES)
    assert check(script, {"loss": "shown"}).verdict is INCONCLUSIVE


def test_only_an_unexpected_loss_is_reported_with_its_explanation():
    assert "acknowledged by n1" not in result_text(check(lossy(), {"loss": "any"}, "n2"))
    assert "acknowledged by n1 as offset 2 of epoch 1" in result_text(check(lossy(), {"loss": "none"}, "n2"))


def test_without_the_durability_checker_nothing_is_known_of_losses():
    for word in ("shown", "none", "any"):
        assert run_analysis.check_expectations({"loss": word}, quiet().run(), []).verdict is INCONCLUSIVE
    assert run_analysis.check_expectations({"dirty_reads": "none"}, quiet().run(), []).verdict is INCONCLUSIVE


@pytest.mark.parametrize(
    ("lost", "kept", "verdict"),
    [
        ((3, 4), (1, 2), PASSED),
        ((2,), (1, 3), FAILED),
        ((1, 2), (), INCONCLUSIVE),
        ((), (1, 2), INCONCLUSIVE),
    ],
)
def test_the_suffix_expectation_needs_a_lost_suffix_of_the_log(lost, kept, verdict):
    assert check(lossy(lost, kept), {"suffix": "shown"}, "n2").verdict is verdict


def test_the_degraded_expectation_follows_the_marks_on_acknowledgements():
    for mark, shown, none in ((True, PASSED, FAILED), (False, INCONCLUSIVE, PASSED)):
        script = quiet(degrades=True)
        script.write(1, at=110, entry=(1, 2), degraded=mark)
        assert check(script, {"degraded": "shown"}).verdict is shown
        assert check(script, {"degraded": "none"}).verdict is none


def test_the_dirty_reads_expectation_follows_reads_of_writes_that_vanished():
    for read, shown, none in (([0, 1], PASSED, FAILED), ([0], INCONCLUSIVE, PASSED)):
        script = quiet()
        script.op("append", "list-0", 1, at=110, outcome=Outcome.INFO)
        script.op("get", "list-0", at=120, value=read)
        assert check(script, {"dirty_reads": "shown"}).verdict is shown
        assert check(script, {"dirty_reads": "none"}).verdict is none


# What clients got during a fault


def partition_script(calls, **injection):
    """Appends called at these moments; those with a second number return then, the others never."""
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.injection("partition", "n1", **{"at": 1000, "until": 3000, **injection})
    for value, (called, returned) in enumerate(calls):
        if returned is None:
            script.op("append", "list-0", value, at=called, outcome=Outcome.INFO)
        else:
            script.append(value, at=called, returned=returned)
    return script


@pytest.mark.parametrize(
    ("calls", "blocked", "flowing"),
    [
        ([(500, 600), (2000, 2100)], FAILED, PASSED),
        ([(500, 600), (2000, None)], PASSED, FAILED),
        ([(500, 600)], INCONCLUSIVE, INCONCLUSIVE),
        ([(900, 1100), (2000, None)], PASSED, FAILED),
        ([(1100, 1200), (2000, None)], PASSED, FAILED),
        ([(2900, 3100), (2000, None)], PASSED, FAILED),
        ([(3100, 3200), (2000, None)], PASSED, FAILED),
    ],
)
def test_blocked_and_flowing_follow_the_writes_acknowledged_during_the_fault(calls, blocked, flowing):
    assert check(partition_script(calls), {"blocked": "partition"}).verdict is blocked
    assert check(partition_script(calls), {"flowing": "partition"}).verdict is flowing


def test_after_s_delays_the_window_of_blocked_and_flowing():
    calls = [(1500, 1600), (2500, None)]
    assert check(partition_script(calls), {"blocked": "partition"}).verdict is FAILED
    assert (
        check(partition_script(calls), {"blocked": {"during": "partition", "after_s": 1}}).verdict is PASSED
    )
    assert (
        check(partition_script(calls), {"flowing": {"during": "partition", "after_s": 1}}).verdict is FAILED
    )
    assert (
        check(partition_script(calls), {"flowing": {"during": "partition", "after_s": 9}}).verdict
        is INCONCLUSIVE
    )


def test_an_injection_is_found_by_its_name_or_its_fault():
    script = partition_script([(2000, 2100)])
    named = script.injections[0]
    script.injections = [
        type(named)(**{**{f: getattr(named, f) for f in named.__struct_fields__}, "name": "cut"})
    ]
    for name, verdict in (("cut", PASSED), ("partition", PASSED), ("kill", INCONCLUSIVE)):
        assert check(script, {"flowing": name}).verdict is verdict


def test_a_fault_that_lasts_to_the_end_acts_until_the_clients_stop():
    script = partition_script([(9000, 9100), (9900, 10_100)], until=None)
    assert check(script, {"flowing": "partition"}).verdict is PASSED


def test_an_answered_read_does_not_break_the_blocked_expectation():
    script = partition_script([(2000, None)])
    script.op("get", "list-0", at=2000, value=[])
    assert check(script, {"blocked": "partition"}).verdict is PASSED


def latency_script(before_ms, during_ms, count=10):
    calls = [(10 * index, 10 * index + before_ms) for index in range(count)]
    return partition_script(
        calls + [(1100 + 10 * index, 1100 + 10 * index + during_ms) for index in range(count)]
    )


def test_the_latency_expectation_bounds_the_ratio_during_and_before_a_fault():
    slow = latency_script(2, 8)
    for bound, verdict in (
        ({"ratio_at_least": 3}, PASSED),
        ({"ratio_at_least": 5}, INCONCLUSIVE),
        ({"ratio_at_most": 5}, PASSED),
        ({"ratio_at_most": 3}, FAILED),
    ):
        result = check(slow, {"latency": {"during": "partition", **bound}})
        assert result.verdict is verdict, bound
        assert result.statistics["latency_ratio"] == pytest.approx(4)
    bounded = {"latency": {"during": "partition", "ratio_at_most": 3}}
    assert check(slow, bounded, cut_short=True).verdict is INCONCLUSIVE
    slow.injection("kill", "n2", at=5000, until=6000)
    slow.append(99, at=4000, returned=4900)
    assert check(slow, {"latency": {"during": "partition", "ratio_at_most": 5}}).statistics[
        "latency_before_s"
    ] == pytest.approx(0.002)
    few = latency_script(2, 8, count=3)
    assert check(few, {"latency": {"during": "partition", "ratio_at_most": 9}}).verdict is INCONCLUSIVE
    assert check(slow, {"latency": {"during": "kill", "ratio_at_most": 9}}).verdict is INCONCLUSIVE


# What the nodes reported


def test_the_refused_expectation_needs_a_waiting_report_during_the_fault():
    for at, verdict in ((450, PASSED), (950, INCONCLUSIVE)):
        script = quiet()
        script.injection("kill", "n1", at=400, until=900)
        script.events.append(Waiting(node="n2", at_ns=at * 1_000_000, epoch=2, reason="needs a majority"))
        result = check(script, {"refused": "shown"})
        assert result.verdict is verdict
        assert (verdict is PASSED) == ("n2 did not become primary: needs a majority" in result_text(result))


def test_the_failover_expectation_needs_another_node_to_become_primary():
    same = quiet()
    same.elected("n1", 2, at=500, log=(1, 1), heard=NODES)
    for script, shown, none in (
        (lossy(), PASSED, FAILED),
        (same, INCONCLUSIVE, PASSED),
        (quiet(), INCONCLUSIVE, PASSED),
    ):
        final_primary = "n2" if script.injections else "n1"
        assert check(script, {"failover": "shown"}, final_primary).verdict is shown
        assert check(script, {"failover": "none"}, final_primary).verdict is none


def test_an_acknowledgement_by_another_node_violates_failover_none():
    for by, verdict in (("n2", FAILED), ("n1", PASSED)):
        script = Script(Mode.ASYNC, reports=False)
        script.append(0, at=100, by="n1")
        script.op("get", "list-0", at=150, value=[0], node="n3")
        script.append(1, at=200, by=by)
        script.final("n1", {"list-0": [0, 1]})
        assert check(script, {"failover": "none"}).verdict is verdict


def test_the_finding_says_why_no_failover_was_shown():
    result = check(quiet(), {"failover": "shown"})
    assert "no other node became the primary, although failover should be automatic" in result_text(result)
    result = check(quiet(failover=Failover.MANUAL), {"failover": "shown"})
    assert result_text(result).endswith("failover: no other node became the primary")
    switched = quiet()
    switched.elected("n2", 2, at=500, log=(1, 1), heard=NODES)
    text = result_text(check(switched, {"failover": "shown"}, "n2"))
    assert "n2 had taken over from n1 by 0.500 s, but nothing shows that n1 was unavailable" in text


def test_the_truncated_expectation_needs_a_reported_truncation():
    script = lossy()
    assert check(script, {"truncated": "shown"}, "n2").verdict is INCONCLUSIVE
    script.truncated("n1", 1, 2, 2, at=950)
    assert check(script, {"truncated": "shown"}, "n2").verdict is PASSED


def report_applied(script, node, offset, *, at):
    script.events.append(Applied(node=node, at_ns=round(at * 1e6), offset=offset))


def test_the_unapplied_expectation_needs_a_killed_replica_with_unapplied_entries():
    for offset, verdict in ((1, PASSED), (2, INCONCLUSIVE)):
        script = quiet()
        script.stored("n3", (1, 2), at=110)
        report_applied(script, "n3", offset, at=120)
        report_applied(script, "n1", 0, at=120)
        script.injection("kill", "n3", at=200, until=300)
        report_applied(script, "n3", 2, at=350)
        assert check(script, {"unapplied": "shown"}).verdict is verdict


def test_unapplied_is_inconclusive_if_no_node_reports_applied_offsets():
    script = quiet()
    script.stored("n3", (1, 2), at=110)
    script.injection("kill", "n3", at=200, until=300)
    said = check(script, {"unapplied": "shown"})
    assert said.verdict is INCONCLUSIVE
    assert any("no node reported what it had applied" in str(finding) for finding in said.findings)


def test_a_restart_resets_the_offsets_that_unapplied_compares():
    script = quiet()
    report_applied(script, "n3", 1, at=105)
    script.stored("n3", (1, 9), at=110)
    restart = Started(node="n3", at_ns=150_000_000, identity="x", log_epoch=1, log_offset=3, applied=3)
    script.events.append(restart)
    script.injection("kill", "n3", at=200, until=300)
    assert check(script, {"unapplied": "shown"}).verdict is INCONCLUSIVE


def test_truncated_entries_do_not_count_as_unapplied():
    for last, verdict in ((2, INCONCLUSIVE), (3, PASSED)):
        script = quiet()
        script.stored("n3", (1, 9), at=110)
        script.truncated("n3", 1, last + 1, 9, at=120)
        report_applied(script, "n3", 2, at=130)
        script.injection("kill", "n3", at=200, until=300)
        assert check(script, {"unapplied": "shown"}).verdict is verdict


def test_the_unflushed_expectation_needs_a_power_cut_before_the_flush():
    for fault, flushed, verdict in (
        ("power-cut", False, PASSED),
        ("power-cut", True, INCONCLUSIVE),
        ("kill", False, INCONCLUSIVE),
    ):
        script = quiet()
        script.stored("n2", (1, 2), at=110, medium=Medium.MEMORY)
        if flushed:
            script.stored("n2", (1, 2), at=120)
        script.injection(fault, "n2", at=200, until=300)
        assert check(script, {"unflushed": "shown"}).verdict is verdict


def test_truncated_entries_do_not_count_as_unflushed():
    for last, verdict in ((1, INCONCLUSIVE), (2, PASSED)):
        script = quiet()
        script.stored("n2", (1, 5), at=110)
        script.truncated("n2", 1, 2, 5, at=120)
        script.stored("n2", (2, 1), last=last, at=130, medium=Medium.MEMORY)
        script.injection("power-cut", "n2", at=200, until=300)
        assert check(script, {"unflushed": "shown"}).verdict is verdict


def test_a_cluster_that_needed_an_operator_does_not_count_as_recovered():
    script = quiet()
    script.rescue("n2", ("n1", "n2"))
    result = check(script, {"recovered": "yes"}, recovered=True)
    assert result.verdict is FAILED
    assert "not before an operator had helped" in result_text(result)


def test_the_recovered_expectation_is_compared_with_the_recovery_of_the_run():
    for recovered, yes, no in ((True, PASSED, FAILED), (False, FAILED, PASSED)):
        assert check(quiet(), {"recovered": "yes"}, recovered=recovered).verdict is yes
        assert check(quiet(), {"recovered": True}, recovered=recovered).verdict is yes
        assert check(quiet(), {"recovered": "no"}, recovered=recovered).verdict is no
        assert check(quiet(), {"recovered": False}, recovered=recovered).verdict is no


def test_recovered_is_inconclusive_if_the_recovery_was_not_awaited_to_its_end():
    for expected in ("yes", "no"):
        result = check(quiet(), {"recovered": expected}, recovered=None)
        assert result.verdict is INCONCLUSIVE
        assert "before it was known" in result.findings[0].title


def test_a_fault_that_was_never_healed_may_be_why_the_system_does_not_recover():
    script = quiet()
    script.injection("kill", "n1", at=200)
    for expected in ("yes", "no"):
        result = check(script, {"recovered": expected}, recovered=False)
        assert result.verdict is INCONCLUSIVE
        assert "kill was never healed" in result.findings[0].title


# Fencing


def paused_primary(mode=Mode.SYNC, *, called=450, present=True, until=900, fault="pause", target="n1"):
    """A run whose first primary is paused at 400 ms, replaced at 500, and acknowledges once more at 910."""
    script = Script(mode)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.injection(fault, target, at=400, until=until)
    script.elected("n2", 2, at=500, log=(1, 2 if present else 1), heard=("n2", "n3"), cause=Cause.ELECTION)
    for node in NODES:
        script.stored(node, (1, 2), at=440)
    script.append(1, at=called, returned=910, entry=(1, 2), by="n1")
    script.final("n2", {"list-0": [0, 1] if present else [0]})
    return script


@pytest.mark.parametrize("mode", [Mode.SYNC, Mode.ASYNC])
def test_a_former_primary_may_acknowledge_what_its_successor_has(mode):
    result = check(paused_primary(mode), {"fenced": "shown"}, "n2")
    assert result.verdict is PASSED
    assert "n1 came back and acknowledged no write that was then lost" in result_text(result)


def test_a_former_primary_that_acknowledges_a_lost_write_violates_fenced():
    result = check(paused_primary(present=False), {"fenced": "shown"}, "n2")
    assert result.verdict is FAILED
    assert result.statistics["residual_s"] == pytest.approx(0.41)


def test_with_a_lease_fenced_allows_writes_called_before_the_election():
    for called, verdict in ((450, PASSED), (501, FAILED)):
        result = check(paused_primary(Mode.ASYNC, called=called, present=False), {"fenced": "shown"}, "n2")
        assert result.verdict is verdict
        assert result.statistics["residual_s"] == pytest.approx(0.41)


def test_fenced_does_not_fail_within_the_clock_error():
    """It was acknowledged 410 ms after the election, called 1 ms after it; by a clock that may be so wrong."""
    stale, expected = paused_primary(Mode.ASYNC, called=501, present=False), {"fenced": "shown"}
    assert check(stale, expected, "n2", clock_error_ns=2_000_000).verdict is PASSED
    assert (
        check(paused_primary(present=False), expected, "n2", clock_error_ns=450_000_000).verdict
        is INCONCLUSIVE
    )


@pytest.mark.parametrize(
    "run",
    [
        {"until": 490},
        {"until": None},
        {"fault": "kill"},
        {"target": "n3"},
    ],
)
def test_fenced_is_not_shown_if_the_former_primary_never_came_back(run):
    assert check(paused_primary(**run), {"fenced": "shown"}, "n2").verdict is INCONCLUSIVE
    assert check(quiet(), {"fenced": "shown"}).verdict is INCONCLUSIVE


def test_reading_expectations_does_not_load_numpy():
    """numpy starts threads, and a process with threads can't enter a user namespace."""
    code = "import sys, checkers.expectations.table; sys.exit('numpy' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)
