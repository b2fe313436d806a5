"""A restore must contain its backup and its archived log, and neither hides nor causes other losses."""

import pytest
from msgspec.structs import replace

from checkers.consistency.dirty_reads import DirtyReads
from checkers.consistency.linearizability import Linearizable
from checkers.consistency.liveness import Liveness
from checkers.consistency.stale_reads import Recency
from checkers.consistency.transactions import RunTransactions
from checkers.durability.lost_writes import Durability
from checkers.evidence.failovers import count_failovers
from checkers.evidence.text import fault_line
from harness.analysis.grouping import group_findings
from harness.analysis.run_analysis import check_expectations
from harness.analysis.servers import check_servers
from harness.api import Effect, Evidence, Failover, LogPosition, Mode, Restore
from harness.api.contract import Guarantee, contract_for
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import Absence, AbsenceKind
from harness.scenario.workloads.standard import add_to_set
from tests.support.checkers.recorded_runs import (
    NODES,
    STOPPED,
    Script,
    ms,
    permitted,
    result_text,
    samples,
)

ONE_PRIMARY = ((0, "n1", 1), (6_000, None, 0), (6_500, "n1", 2))
FAILOVER = ((0, "n1", 1), (2_500, None, 0), (3_000, "n2", 2), (6_000, None, 0), (6_500, "n2", 3))


def back_up(script, node="n1", *, at=1_500):
    injection = script.injection("backup", node, at=at, until=at + 100)
    evidence = Evidence(what="success", shown=True, node=node, backed_up=True)
    script.injections[-1] = replace(injection, injected=(evidence,))


def restore(script, *, at=6_000, **fields):
    injection = script.injection("restore", *script.contract.nodes, at=at, until=at + 400)
    evidence = Evidence(what="restored", shown=True, restore=Restore(by="tool", **fields))
    script.injections[-1] = replace(injection, injected=(evidence,))


def peek(script, node, values, *, at, key="list-0"):
    script.op("peek", (key,), at=at, node=node, value=[list(values)])


def statuses(terms):
    """Return samples in which the offset of each node is the time in milliseconds."""
    return tuple(replace(sample, offset=sample.at_ns // ms(1)) for sample in samples(*terms))


def steady(mode=Mode.SYNC, **fields):
    """Return a script in which n1 acknowledges the value N after N seconds, and is backed up after the first."""
    script = Script(mode, reports=False)
    for value in (1, 2, 3, 4, 5, 7):
        script.append(value, at=1_000 * value)
    back_up(script)
    restore(script, **fields)
    return script


def ending_with(script, values, primary="n1", terms=ONE_PRIMARY, **fields):
    script.final(primary, {"list-0": list(values)})
    return script.run(primary, statuses=statuses(terms), **fields)


def keys_of(result):
    return [cause.key for cause in group_findings([result])[1]]


def failed_over(mode, *, held=(1, 4, 5), **fields):
    """As `steady`, but n2 takes over after the value 2, and shows the values `held` before the restore."""
    script = Script(mode, reports=False)
    script.append(1, at=1_000)
    back_up(script)
    script.append(2, at=2_000)
    script.injection("kill", "n1", at=2_400, until=3_500)
    for value in (4, 5, 7):
        script.append(value, at=1_000 * value, by="n2")
    if held:
        peek(script, "n2", held, at=5_900)
    restore(script, **fields)
    return script


@pytest.mark.parametrize("guarantee", [None, *Guarantee])
def test_later_writes_are_the_rpo_of_the_restore_and_no_loss_of_the_mode(guarantee):
    script = steady()
    script.op("get", "list-0", at=5_500, node="n1", value=[1, 2, 3, 4, 5])
    run = ending_with(script, [1, 7], guarantee=guarantee)
    result = Durability().check(run)
    assert (result.verdict, result.findings, result.losses.lost, result.losses.permitted) == (
        "passed",
        (),
        0,
        0,
    )
    (losses,) = result.losses.restores
    assert (losses.missing, losses.rpo.operations, losses.rpo.seconds) == (0, 4, 3.0)
    assert check_expectations({"loss": "none"}, run, [result]).verdict == "passed"
    dirty_reads = DirtyReads().check(run)
    assert (dirty_reads.verdict, permitted(dirty_reads)) == ("passed", {"rolled-back": 4})


def test_a_write_that_the_source_had_acknowledged_must_be_restored():
    result = Durability().check(ending_with(steady(), [7]))
    assert keys_of(result) == ["durability/incomplete-restore/not-in-backup"]
    assert "n1 had applied it before its backup began at 1.500 s" in result_text(result)
    assert (result.losses.lost, result.losses.restores[0].missing) == (0, 1)


@pytest.mark.parametrize(("restored", "verdict"), [([1], "passed"), ([], "failed")])
def test_the_backup_of_a_replica_must_contain_only_what_that_replica_had_shown(restored, verdict):
    script = Script(Mode.ASYNC, reports=False)
    for value in (1, 2, 7):
        script.append(value, at=1_000 * value)
    peek(script, "n3", [1], at=2_400)
    back_up(script, "n3", at=2_500)
    restore(script)
    assert Durability().check(ending_with(script, [*restored, 7])).verdict == verdict


def test_only_the_latest_backup_that_reported_success_counts():
    script = steady()
    back_up(script, at=3_500)
    failed = script.injection("backup", at=4_500, until=4_600)
    script.injections[-1] = replace(failed, injected=(Evidence(what="failed", shown=False, idle=True),))
    assert Durability().check(ending_with(script, [1, 2, 7])).losses.restores[0].missing == 1


@pytest.mark.parametrize(("restored", "missing"), [([1, 2, 3], 0), ([1, 2], 1), ([1], 2)])
def test_status_samples_show_which_writes_the_archive_contains(restored, missing):
    result = Durability().check(
        ending_with(steady(archived=LogPosition(epoch=1, offset=4_100)), [*restored, 7])
    )
    assert result.losses.restores[0].missing == missing
    assert keys_of(result) == ["durability/incomplete-restore/not-replayed"] * bool(missing)


def test_a_late_answer_does_not_extend_the_archive():
    run = ending_with(steady(archived=LogPosition(epoch=1, offset=2_900)), [1, 2, 7])
    # The request of 2.75 s is answered two rounds later, with the offset of that earlier time.
    late = [
        replace(sample, offset=2_750) if sample.at_ns == ms(3_250) else sample
        for sample in run.statuses
        if sample.at_ns not in (ms(2_750), ms(3_000))
    ]
    assert Durability().check(replace(run, statuses=late)).verdict == "passed"


@pytest.mark.parametrize(("archived", "verdict"), [(2, "passed"), (3, "failed")])
def test_the_positions_in_replies_show_which_writes_the_archive_contains(archived, verdict):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    for value in (1, 2, 3):
        script.write(value, at=1_000 * value, entry=(1, value))
    back_up(script)
    restore(script, archived=LogPosition(epoch=1, offset=archived))
    script.elected("n1", 9, at=6_500, log=(1, 2))
    script.final("n1", {"list-0": [1, 2]})
    assert Durability().check(script.run()).verdict == verdict


def test_a_hole_is_a_violation_even_beyond_the_archive():
    result = Durability().check(ending_with(steady(), [1, 2, 4, 7]))
    assert keys_of(result) == ["durability/incomplete-restore/hole"]
    (losses,) = result.losses.restores
    assert (losses.missing, losses.rpo.operations) == (1, 1)


def test_a_restored_value_that_nobody_wrote_is_a_violation():
    assert keys_of(Durability().check(ending_with(steady(), [1, 99, 7]))) == [
        "durability/only-written-values"
    ]


@pytest.mark.parametrize(("deleted_at", "verdict"), [(1_200, "failed"), (2_200, "passed")])
def test_a_deleted_key_may_return_only_if_the_delete_followed_the_backup(deleted_at, verdict):
    script = steady()
    script.append(10, at=500, key="temporary-10")
    script.op("delete", "temporary-10", at=deleted_at, node="n1", value=True)
    script.final("n1", {"temporary-10": [10]})
    assert Durability().check(ending_with(script, [1, 7])).verdict == verdict


@pytest.mark.parametrize(("restored", "verdict"), [([1], "passed"), ([1, 3], "failed"), ([], "failed")])
def test_a_set_is_checked_like_a_list(restored, verdict):
    script = Script(Mode.SYNC, workload=add_to_set({}), reports=False)
    for value in (1, 2, 3):
        script.op("add", "set-0", value, at=1_000 * value, node="n1")
    back_up(script)
    restore(script)
    script.op("get", "set-0", at=STOPPED + 100, node="n1", value=restored)
    run = script.run(statuses=statuses(ONE_PRIMARY), read_through=("n1",))
    assert Durability().check(run).verdict == verdict


@pytest.mark.parametrize(("restored", "held"), [([1], (1, 4, 5)), ([1, 4], (1, 4, 5)), ([1, 4], ())])
@pytest.mark.parametrize(("mode", "status"), [(Mode.ASYNC, "permitted"), (Mode.QUORUM, "forbidden")])
def test_a_write_that_a_failover_had_dropped_keeps_that_classification(mode, status, restored, held):
    run = ending_with(failed_over(mode, held=held), [*restored, 7], "n2", FAILOVER)
    result = Durability().check(run)
    assert result.losses.lost == getattr(result.losses, status) == 1
    (losses,) = result.losses.restores
    assert (losses.missing, losses.rpo.operations) == (0, 3 - len(restored))
    (finding,) = result.findings
    assert "restore" not in f"{finding.lines} {finding.diagnosis.sentence} {finding.diagnosis.lines}"
    assert count_failovers(run).count == 1


@pytest.mark.parametrize(("mode", "verdict"), [(Mode.ASYNC, "passed"), (Mode.QUORUM, "inconclusive")])
def test_a_restore_that_may_hide_a_forbidden_loss_in_a_failover_does_not_pass(mode, verdict):
    run = ending_with(failed_over(mode, held=()), [1, 7], "n2", FAILOVER)
    assert Durability().check(run).verdict == verdict


@pytest.mark.parametrize("fault", ["kill", "power-cut"])
def test_a_restarted_node_may_lag_behind_what_it_showed_while_the_fault_was_being_injected(fault):
    script = steady()
    slow = script.injection(fault, "n1", at=5_200, until=5_700)
    script.injections[-1] = replace(slow, injected_ns=ms(5_600))
    peek(script, "n1", [1, 2, 3, 4, 5], at=5_300)
    peek(script, "n1", [], at=5_900)
    result = Durability().check(ending_with(script, [1, 7]))
    assert (result.verdict, result.losses.lost) == ("passed", 0)


def test_a_write_that_had_survived_the_failover_must_not_be_missing_between_restored_ones():
    run = ending_with(failed_over(Mode.ASYNC, held=(1, 2, 4, 5)), [1, 4, 7], "n2", FAILOVER)
    assert keys_of(Durability().check(run)) == ["durability/incomplete-restore/hole"]


def test_the_archive_of_a_new_timeline_does_not_require_what_the_failover_dropped():
    script = failed_over(Mode.ASYNC, archived=LogPosition(epoch=2, offset=4_600))
    result = Durability().check(ending_with(script, [1, 7], "n2", FAILOVER))
    assert (result.losses.permitted, result.losses.restores[0].missing) == (1, 1)
    assert "missing: list-0=4" in result_text(result)


@pytest.mark.parametrize(("holders", "status"), [(("n1",), "permitted"), (("n1", "n3"), "forbidden")])
def test_reported_elections_show_what_was_dropped_before_the_restore(holders, status):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(1, at=1_000, entry=(1, 1), on=NODES)
    back_up(script)
    script.write(2, at=2_000, entry=(1, 2), on=holders)
    script.injection("kill", "n1", at=2_400, until=3_500)
    script.elected("n2", 2, at=3_000, log=(1, 1), heard=("n2", "n3"))
    script.write(4, at=4_000, entry=(2, 2), on=NODES, by="n2")
    restore(script)
    script.elected("n1", 9, at=6_500, log=(1, 1))
    script.final("n1", {"list-0": [1]})
    losses = Durability().check(script.run()).losses
    assert losses.lost == getattr(losses, status) == losses.restores[0].rpo.operations == 1


def test_a_read_may_miss_a_dropped_write_that_the_restore_brings_back():
    script = failed_over(Mode.ASYNC)
    script.op("get", "list-0", at=4_500, node="n2", value=[1, 4])
    run = ending_with(script, [1, 2, 7], "n2", FAILOVER)
    assert Durability().check(run).verdict == "passed"
    assert permitted(Recency().check(run)) == {"restored-write": 1}


def test_a_stale_primary_may_miss_a_restored_write_of_a_promoted_node_that_no_sample_showed():
    script = steady(Mode.QUORUM)
    script.contract = script.contract.with_failover(kind=Failover.MANUAL)
    script.injection("promote", "n3", at=1_050, until=1_060)
    script.append(10, at=1_100, by="n3")
    script.op("get", "list-0", at=1_400, node="n1", value=[1])
    assert permitted(Recency().check(ending_with(script, [1, 10, 7]))) == {"changed-primary": 1}


def test_a_write_after_the_restore_is_checked_as_usual():
    script = steady()
    script.append(8, at=8_000)
    losses = Durability().check(ending_with(script, [1, 8])).losses
    assert losses.lost == losses.forbidden == 1


def test_a_restored_write_that_disappears_later_is_a_loss_of_the_mode():
    script = steady()
    script.op("get", "list-0", at=7_500, node="n1", value=[1, 2, 7])
    script.injection("power-cut", *NODES, at=8_000, until=8_500)
    losses = Durability().check(ending_with(script, [1, 7])).losses
    assert (losses.forbidden, losses.restores[0].missing, losses.restores[0].rpo.operations) == (1, 0, 3)


def test_a_later_destruction_of_all_disks_is_no_violation():
    script = steady()
    script.injection("disk-loss", *NODES, at=8_000, until=8_500)
    result = Durability().check(ending_with(script, []))
    assert (result.verdict, result.losses.permitted, result.losses.restores[0].missing) == ("passed", 2, 0)


def test_restored_data_that_is_destroyed_before_the_next_write_is_no_violation():
    script = steady()
    script.injection("disk-loss", *NODES, at=6_500, until=6_800)
    losses = Durability().check(ending_with(script, [7])).losses
    assert (losses.lost, losses.forbidden, losses.restores[0].missing) == (1, 0, 0)


@pytest.mark.parametrize(("final", "missing"), [([1, 7], [0, 0]), ([1], [0, 1])])
def test_each_of_several_restores_is_checked_against_its_own_backup(final, missing):
    script = steady()
    back_up(script, at=7_500)
    script.append(8, at=8_000)
    restore(script, at=8_500)
    restores = Durability().check(ending_with(script, final)).losses.restores
    assert [losses.missing for losses in restores] == missing
    assert [losses.rpo.operations for losses in restores] == [4, 1]


def test_a_rejected_backup_is_a_violation():
    result = Durability().check(ending_with(steady(rejection="checksum mismatch"), [7]))
    assert keys_of(result) == ["durability/unusable-backup"]
    assert "checksum mismatch" in result.findings[0].diagnosis.sentence
    assert (result.losses.lost, result.losses.restores[0].missing) == (0, 5)


def test_a_gap_in_the_archive_is_a_violation_and_explains_the_writes_behind_it():
    script = steady(archived=LogPosition(epoch=1, offset=4_100), gap="segment 3 was never archived")
    assert keys_of(Durability().check(ending_with(script, [1, 2, 7]))) == ["durability/archive-gap"]


def test_a_restore_that_ends_in_an_error_is_inconclusive_and_loses_nothing():
    script = steady()
    script.injections[-1] = replace(script.injections[-1], injected=(), injected_ns=None, error="no space")
    result = Durability().check(ending_with(script, [7], guarantee=Guarantee.NO_LOSS))
    assert keys_of(result) == ["inconclusive/durability/unfinished-restore"]
    assert (result.losses.lost, result.losses.looked_for, result.losses.restores) == (0, 1, ())


@pytest.mark.parametrize("backup_at", [None, 500])
def test_a_restore_that_had_to_contain_nothing_does_not_pass(backup_at):
    script = steady()
    del script.injections[0]
    if backup_at:
        back_up(script, at=backup_at)
    assert Durability().check(ending_with(script, [7])).verdict == "inconclusive"


def test_the_checker_goes_by_the_evidence_of_a_restore_and_not_by_its_effects():
    script = steady()
    script.injections[-1] = replace(script.injections[-1], fault="operate", effects=(Effect.DISK_LOST,))
    assert Durability().check(ending_with(script, [1, 7])).losses.restores[0].rpo.operations == 4


def test_a_system_that_does_not_tolerate_erasure_must_still_be_restored_correctly():
    script = steady()
    script.contract = script.contract.with_storage(tolerates_erasure=False)
    assert Durability().check(ending_with(script, [7])).verdict == "failed"


@pytest.mark.parametrize(
    ("before", "after", "verdict"),
    [
        ([1, 2, 3, 4, 5], [1, 7], "passed"),
        ([1, 2, 3, 4], [1, 7], "failed"),
        ([1, 2, 3, 4, 5], [1], "failed"),
        ([1, 2, 3, 4, 5], [7, 1], "failed"),
    ],
)
def test_linearizability_is_checked_before_and_after_a_restore(before, after, verdict):
    script = steady(Mode.QUORUM)
    script.op("get", "list-0", at=5_500, node="n1", value=before)
    script.op("get", "list-0", at=7_500, node="n1", value=after)
    assert Linearizable().check(ending_with(script, [1, 7])).verdict == verdict


@pytest.mark.parametrize(("after", "verdict"), [([1, 7], "passed"), ([7, 1], "failed")])
def test_transactions_are_checked_without_those_that_a_restore_rolled_back(after, verdict):
    script = steady(Mode.QUORUM)
    for at, values in ((5_500, [1, 2, 3, 4, 5]), (7_500, [1, 7]), (7_600, after)):
        script.op("txn", [["get", "list-0", None]], at=at, node="n1", value=[["get", "list-0", values]])
    assert RunTransactions().check(ending_with(script, [1, 7])).verdict == verdict


def test_a_restored_cluster_must_accept_writes_without_an_operator():
    script = Script(contract=contract_for(Mode.QUORUM, NODES), reports=False)
    script.append(1, at=1_000)
    back_up(script)
    restore(script)
    assert keys_of(Liveness().check(script.run(None, recovered=False))) == ["liveness/writes-resume"]


def test_a_server_that_cannot_start_from_the_restored_data_is_a_violation():
    script = steady()
    script.injections[0] = replace(script.injections[0], until_ns=ms(STOPPED))  # no step heals the backup
    script.injection("promote", "n2", at=3_000, until=3_100)
    exits = tuple(
        UnexpectedExit(
            node="n1", process="server", at_ns=ms(at), status=1, last_line="invalid checkpoint record"
        )
        for at in (6_500, 11_000)
    )
    absences = (Absence(node="n1", kind=AbsenceKind.EXITED, waited_s=20),)
    run = script.run(None, recovered=False, unexpected_exits=exits, absences=absences, first_primary="n1")
    (finding,) = check_servers(run, acknowledged=5).findings
    assert (finding.verdict, finding.diagnosis.clause) == ("failed", "failed-recovery")
    assert "restored from a backup that had reported success" in finding.diagnosis.sentence


def test_explanations_describe_a_backup_and_a_restore():
    assert [fault_line(injection).text for injection in steady().injections] == [
        "a backup of n1 begins",
        "n1, n2 and n3 lose their data, and are restored from a backup",
    ]
