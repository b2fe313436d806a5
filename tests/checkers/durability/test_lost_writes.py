"""The classification of lost writes. Each clause is tested with a permitted and a forbidden loss."""

import pytest
from msgspec.structs import replace

from checkers.durability.lost_writes import EXPLANATIONS, Durability
from harness.api.contract import Failover, Guarantee, Mode
from harness.api.events import Cause, Medium
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.durability import check, classify_loss, report_text
from tests.support.checkers.recorded_runs import NODES, STOPPED, Script, mixed_script, result_text


def failover(
    mode, *, on=("n1",), memory=(), heard=("n2", "n3"), winner="n2", cause=Cause.ELECTION, **settings
):
    """A run whose write 1 is lost as n1 is killed and `winner` takes over, having heard `heard`."""
    script = Script(mode, **settings)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 2), on=NODES)
    script.write(1, at=200, entry=(1, 3), on=on, memory=memory)
    script.injection("kill", "n1", at=400, until=900)
    script.elected(winner, 2, at=500, log=(1, 2), heard=heard, cause=cause)
    script.write(2, at=600, entry=(2, 4), on=NODES, by=winner)
    script.final(winner, {"list-0": [0, 2]})
    return script


# Nothing lost


@pytest.mark.parametrize("mode", Mode)
def test_a_write_in_the_final_state_is_not_lost(mode):
    script = Script(mode)
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1), on=NODES)
    script.final("n1", {"list-0": [1]})
    result = check(script)
    assert result.verdict is Verdict.PASSED
    assert result.summary == "1 write acknowledged, 0 lost"
    assert result.losses.rpo.seconds == 0


def test_writes_of_unknown_outcome_are_not_lost():
    script = Script()
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1))
    script.op("append", "list-0", 2, at=110, outcome=Outcome.INFO)
    script.op("append", "list-0", 3, at=110, outcome=Outcome.INFO, returned=120)
    script.op("append", "list-0", 4, at=110, outcome=Outcome.FAIL)
    script.final("n1", {"list-0": [1]})
    assert check(script).verdict is Verdict.PASSED


def test_a_write_of_unknown_outcome_may_be_there():
    script = Script()
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1))
    script.op("append", "list-0", 2, at=110, outcome=Outcome.INFO)
    script.final("n1", {"list-0": [1, 2]})
    assert check(script).verdict is Verdict.PASSED


# A run that proves nothing


def test_nothing_acknowledged_is_inconclusive():
    script = Script()
    script.bootstrap()
    script.op("append", "list-0", 2, at=110, outcome=Outcome.INFO)
    script.final("n1", {"list-0": []})
    assert check(script).verdict is Verdict.INCONCLUSIVE


def test_no_final_primary_is_inconclusive():
    script = Script()
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1))
    script.final("n1", {"list-0": [1]})
    result = check(script, None)
    assert result.verdict is Verdict.INCONCLUSIVE
    assert result.summary == "1 write acknowledged, not checked for loss"
    assert result.losses is None


def test_no_final_primary_is_no_gap_when_no_recovery_is_expected():
    script = Script()
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1))
    result = check(script, None, recovered=False, recovery_expected=False)
    assert result.verdict is Verdict.PASSED
    assert "no recovery is expected" in result.summary
    guarantee = Guarantee("no acknowledged write is lost")
    guaranteed = check(script, None, recovered=False, recovery_expected=False, guarantee=guarantee)
    assert guaranteed.verdict is Verdict.INCONCLUSIVE
    assert check(script, None, recovered=None, recovery_expected=False).verdict is Verdict.INCONCLUSIVE


def test_keys_that_were_not_read_are_inconclusive_and_hide_no_loss():
    script = Script()
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1), key="list-0")
    script.write(2, at=110, entry=(1, 2), key="list-1")
    script.final("n1", {"list-0": [1]})
    result = check(script)
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "list-1" in result_text(result)
    lossy = Script()
    lossy.bootstrap()
    lossy.write(1, at=100, entry=(1, 1), key="list-0")
    lossy.write(2, at=110, entry=(1, 2), key="list-1")
    lossy.final("n1", {"list-0": []})
    assert check(lossy).verdict is Verdict.FAILED


@pytest.mark.parametrize("unread,more", [(1, ""), (10, ""), (11, " and 1 more"), (13, " and 3 more")])
def test_of_many_keys_that_were_not_read_the_first_ten_are_named(unread, more):
    script = Script()
    script.bootstrap()
    script.write(100, at=90, entry=(1, 1), key="list-00")
    for place in range(unread):
        script.write(place, at=100 + place, entry=(1, 2 + place), key=f"list-{place + 10}")
    script.op("append", "list-99", 99, at=200, outcome=Outcome.INFO)
    script.final("n1", {"list-00": [100]})
    (finding,) = check(script).findings
    writes = f"{unread} acknowledged write{'s' if unread > 1 else ''}"
    assert finding.title == f"the final reads of n1 left out the keys of {writes}"
    named = [f"list-{place + 10}" for place in range(min(unread, 10))]
    assert finding.lines == (f"keys {', '.join(named)}{more}",)


def test_a_failed_final_read_is_inconclusive():
    script = Script()
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1))
    script.op("peek", ("list-0",), at=20_000, node="n1", outcome=Outcome.INFO)
    assert check(script).verdict is Verdict.INCONCLUSIVE


# async


def test_async_may_lose_a_suffix_in_a_failover():
    loss = classify_loss(failover(Mode.ASYNC).run("n2"))
    assert loss.permit == "failover_suffix"
    assert loss.injections == (1,)


def test_async_may_not_lose_a_write_held_by_a_node_that_the_election_heard():
    loss = classify_loss(failover(Mode.ASYNC, on=("n1", "n3")).run("n2"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.nodes) == ("voter-held-write", {"n3"})


def test_async_may_lose_a_write_held_only_by_nodes_that_the_election_did_not_hear():
    assert classify_loss(failover(Mode.ASYNC, on=("n1", "n3"), heard=("n2",)).run("n2")).status == "permitted"


def test_async_may_not_lose_a_write_that_the_winner_had():
    loss = classify_loss(failover(Mode.ASYNC, on=("n1", "n2")).run("n2"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.election.node) == ("winner-held-write", "n2")


def test_a_copy_made_after_the_election_was_not_heard_of():
    script = failover(Mode.ASYNC)
    script.stored("n3", (1, 3), at=550)
    assert classify_loss(script.run("n2")).status == "permitted"


def test_async_may_not_leave_a_hole_in_the_log():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    for offset in (1, 2, 3):
        script.write(offset, at=100 + offset, entry=(1, offset), on=("n1", "n2"))
    script.elected("n2", 2, at=500, log=(1, 3), heard=("n2", "n3"))
    script.final("n2", {"list-0": [1, 3]})
    loss = classify_loss(script.run("n2"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.number) == ("hole-in-log", 3)


def test_an_entry_that_a_failover_left_out_is_no_hole_though_a_later_one_was_written_again():
    """A client sent the second request to both primaries, and only the old one's answer is recorded."""
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(1, at=100, entry=(1, 1), on=NODES)
    script.write(2, at=200, entry=(1, 2), on=("n1",))
    script.write(3, at=300, entry=(1, 3), on=("n1",))
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [1, 3]})
    loss = classify_loss(script.run("n2"))
    assert loss.permit == "failover_suffix"


@pytest.mark.parametrize("fault", ["kill", "power-cut", "pause"])
def test_async_may_not_lose_in_a_plain_restart(fault):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.write(1, at=200, entry=(1, 2))
    script.injection(fault, "n1", at=300, until=400)
    script.elected("n1", 2, at=500, log=(1, 1), heard=("n1", "n2"))
    script.write(2, at=600, entry=(2, 3))
    script.final("n1", {"list-0": [0, 2]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.election.node) == ("winner-held-write", "n1")


def test_async_may_not_forget_without_any_election():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.write(1, at=200, entry=(1, 2))
    script.final("n1", {"list-0": [0]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "forbidden"
    assert loss.rule == "missing-from-state"


def test_async_may_lose_with_the_primarys_disk():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.injection("disk-loss", "n1", at=300, until=400)
    script.elected("n1", 2, at=500, log=(0, 0), heard=("n1", "n2"))
    script.write(1, at=600, entry=(2, 1))
    script.final("n1", {"list-0": [1]})
    run = script.run("n1")
    loss = classify_loss(run)
    result = Durability().check(run)
    assert loss.permit == "primary_disk_lost"
    assert result.losses.rpo.seconds == pytest.approx(0.199)


def test_a_disk_lost_after_the_election_permits_no_loss():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.elected("n1", 2, at=500, log=(0, 0), heard=("n1", "n2"))
    script.injection("disk-loss", "n1", at=700, until=800)
    script.final("n1", {"list-0": []})
    assert classify_loss(script.run("n1")).status == "forbidden"


def test_a_stale_primary_may_not_accept_writes_after_its_successor_was_elected():
    for called, status in ((499, "permitted"), (501, "forbidden")):
        script = Script(Mode.ASYNC)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=("n1", "n2"))
        script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
        script.stored("n1", (1, 2), at=505)
        script.append(1, at=called, returned=510, entry=(1, 2))
        script.final("n2", {"list-0": [0]})
        assert classify_loss(script.run("n2")).status == status
    assert classify_with_manual_failover() == "permitted"


def classify_with_manual_failover():
    script = Script(Mode.ASYNC, failover=Failover.MANUAL)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=("n1", "n2"))
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.stored("n1", (1, 2), at=505)
    script.append(1, at=504, returned=510, entry=(1, 2))
    script.final("n2", {"list-0": [0]})
    return classify_loss(script.run("n2")).status


def test_a_forked_epoch_may_be_lost_as_a_whole():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.elected("n2", 2, at=200, log=(1, 1), heard=("n2", "n3"))
    script.write(1, at=210, entry=(2, 2), on=("n2",), by="n2")
    script.injection("kill", "n2", at=220, until=900)
    script.elected("n3", 3, at=300, log=(1, 1), heard=("n1", "n3"))
    script.write(2, at=310, entry=(3, 2), on=("n3",), by="n3")
    script.final("n3", {"list-0": [0, 2]})
    assert classify_loss(script.run("n3")).status == "permitted"


def test_an_acknowledgement_newer_than_the_surviving_epoch_is_lost_for_no_reason():
    script = Script(Mode.ASYNC)
    script.bootstrap("n1")
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.elected("n2", 2, at=200, log=(1, 1), heard=("n2", "n3"))
    script.write(1, at=210, entry=(2, 2), on=("n2",), by="n2")
    script.final("n1", {"list-0": [0]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.number) == ("older-epoch-survived", 1)


def test_a_loss_is_unproved_if_elections_were_not_reported():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1))
    script.elected("n2", 3, at=200, log=(2, 5), heard=("n2", "n3"))
    script.final("n2", {"list-0": []})
    assert classify_loss(script.run("n2")).status == "unproved"
    silent = Script(Mode.ASYNC)
    silent.bootstrap("n1")
    silent.write(0, at=100, entry=(1, 1))
    silent.final("n3", {"list-0": []})
    assert classify_loss(silent.run("n3")).status == "unproved"


# Modes with copies on several disks


@pytest.mark.parametrize(
    ("mode", "on"),
    [
        (Mode.SEMI_SYNC, ("n1", "n3")),
        (Mode.QUORUM, ("n1", "n3")),
        (Mode.SYNC, NODES),
        (Mode.HYBRID, ("n1", "n2")),
    ],
)
class TestCopiesOnDisks:
    def test_a_replicated_write_may_not_be_lost_while_one_holders_disk_is_left(self, mode, on):
        script = failover(mode, on=on, heard=("n2",), winner="n2" if "n2" not in on else "n3")
        if "n2" in on:
            script = failover(mode, on=on, heard=("n3",), winner="n3")
        final_primary = "n3" if "n2" in on else "n2"
        loss = classify_loss(script.run(final_primary))
        assert loss.status == "forbidden"
        assert loss.rule == ("winner-held-write" if final_primary in on else "holder-not-heard")

    def test_a_replicated_write_may_be_lost_with_the_disks_of_all_holders(self, mode, on):
        script = Script(mode)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=on)
        for moment, node in enumerate(on):
            script.injection("disk-loss", node, at=300 + 10 * moment, until=800)
        winner = next(node for node in (*NODES[::-1],) if node not in on or mode is Mode.SYNC)
        script.elected(winner, 2, at=500, log=(0, 0), heard=(winner,))
        script.final(winner, {"list-0": []})
        run = script.run(winner)
        loss = classify_loss(run)
        result = Durability().check(run)
        assert loss.permit == "holders_disks_lost"
        assert result.losses.rpo.seconds == pytest.approx(0.199), "it ends with the primary"

    def test_a_replicated_write_may_not_be_lost_with_all_holders_disks_but_one(self, mode, on):
        script = Script(mode)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=on)
        for node in on[:-1]:
            script.injection("disk-loss", node, at=300, until=800)
        winner = on[0]
        script.elected(winner, 2, at=500, log=(0, 0), heard=(winner,))
        script.final(winner, {"list-0": []})
        loss = classify_loss(script.run(winner))
        assert loss.status == "forbidden"
        assert (loss.rule, loss.match.nodes) == ("holder-not-heard", {on[-1]})

    def test_power_cuts_do_not_permit_losing_flushed_writes(self, mode, on):
        script = Script(mode)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=on)
        script.injection("power-cut", *NODES, at=300, until=400)
        script.elected("n1", 2, at=500, log=(0, 0), heard=("n1",))
        script.final("n1", {"list-0": []})
        assert classify_loss(script.run("n1")).status == "forbidden"

    def test_an_operator_may_promote_a_node_that_lacks_the_write(self, mode, on):
        winner = next((node for node in NODES[::-1] if node not in on), None)
        if winner is None:
            winner = "n3"
            script = failover(mode, on=on, winner=winner, cause=Cause.OPERATOR)
            script.events = [
                event for event in script.events if event.at_ns != 200_500_000 or event.node != "n3"
            ]
            assert classify_loss(script.run(winner)).status == "forbidden", (
                "a member of the sync set that lacks it means too few copies"
            )
            return
        loss = classify_loss(failover(mode, on=on, winner=winner, cause=Cause.OPERATOR).run(winner))
        assert loss.permit == "operator_promoted_non_holder"

    def test_an_operator_may_not_make_a_holder_forget(self, mode, on):
        winner = on[-1]
        loss = classify_loss(failover(mode, on=on, winner=winner, cause=Cause.OPERATOR).run(winner))
        assert loss.status == "forbidden"


def test_the_loss_of_a_write_with_too_few_copies_is_never_permitted():
    script = Script(Mode.QUORUM)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=("n1",))
    for node in NODES:
        script.stored(node, (1, 50), at=250)
    script.injection("disk-loss", "n1", at=300, until=800)
    script.elected("n2", 2, at=500, log=(0, 0), heard=("n2", "n3"))
    script.final("n2", {"list-0": []})
    loss = classify_loss(script.run("n2"))
    assert loss.status == "forbidden"
    assert loss.rule == "too-few-copies"


def test_a_copy_restored_after_a_wipe_must_survive_again():
    for again, status in ((None, "permitted"), (400, "forbidden")):
        script = Script(Mode.SEMI_SYNC)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=("n1", "n2"))
        script.injection("disk-loss", "n2", at=300, until=350)
        if again:
            script.stored("n2", (1, 1), at=again)
        script.injection("disk-loss", "n1", at=420, until=480)
        script.elected("n3", 2, at=500, log=(0, 0), heard=("n3",))
        script.final("n3", {"list-0": []})
        assert classify_loss(script.run("n3")).status == status


def test_a_copy_in_a_snapshot_of_a_later_epoch_counts():
    script = Script(Mode.SEMI_SYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=("n1", "n2"))
    script.elected("n2", 2, at=200, log=(1, 1), heard=("n1", "n2"))
    script.stored("n3", (2, 1), last=2, at=250)
    script.injection("disk-loss", "n1", "n2", at=300, until=480)
    script.elected("n1", 3, at=500, log=(0, 0), heard=("n1",))
    script.final("n1", {"list-0": []})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.nodes) == ("holder-not-heard", {"n3"})


def test_a_fault_that_took_a_while_may_have_acted_from_its_start():
    """The election came after the wipe began, and before it was proved."""
    script = Script(Mode.SEMI_SYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=("n1", "n2"))
    script.injection("disk-loss", "n1", "n2", at=300, until=480)
    script.elected("n3", 2, at=300.5, log=(0, 0), heard=("n3",))
    script.final("n3", {"list-0": []})
    assert classify_loss(script.run("n3")).status == "permitted"


# Cut logs


def test_a_copy_truncated_for_no_reason_permits_no_loss():
    script = failover(Mode.ASYNC, on=("n1", "n3"))
    script.truncated("n3", 1, 3, 3, at=450)
    loss = classify_loss(script.run("n2"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.others) == ("voter-held-write", {"n3"})


def test_a_copy_truncated_after_a_valid_election_counts_as_gone():
    script = Script(Mode.SEMI_SYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=110, entry=(1, 2), on=("n1", "n2"))
    script.elected("n3", 2, at=200, log=(1, 1), heard=("n3",), cause=Cause.OPERATOR)
    script.truncated("n1", 1, 2, 2, at=210)
    script.truncated("n2", 1, 2, 2, at=210)
    script.elected("n1", 3, at=300, log=(1, 1), heard=("n1", "n2"))
    script.final("n1", {"list-0": [0]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "permitted"
    assert (loss.rule, loss.election.node) == ("dropped-by-earlier-election", "n3")


def test_a_copy_truncated_after_a_wrong_election_permits_no_loss():
    script = Script(Mode.SEMI_SYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=110, entry=(1, 2), on=("n1", "n2"))
    script.elected("n3", 2, at=200, log=(1, 1), heard=("n2", "n3"))
    script.truncated("n1", 1, 2, 2, at=210)
    script.truncated("n2", 1, 2, 2, at=210)
    script.elected("n1", 3, at=300, log=(1, 1), heard=("n1", "n2"))
    script.final("n1", {"list-0": [0]})
    loss = classify_loss(script.run("n1"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.election.epoch, loss.match.nodes) == ("voter-held-write", 2, {"n2"})


# semi_sync_memory


def memory_run(
    *, cut=("n2",), heard=("n2", "n3"), flushed_at=None, wiped=(), gives_up=False, gave_up_on=None
):
    script = Script(Mode.SEMI_SYNC_MEMORY, gives_up=gives_up)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=200, entry=(1, 2), on=("n1",), memory=("n2",))
    if flushed_at:
        script.stored("n2", (1, 2), at=flushed_at)
    script.injection("kill", "n1", at=300, until=900)
    if cut:
        script.injection("power-cut", *cut, at=310, until=400)
    if wiped:
        script.injection("disk-loss", *wiped, at=310, until=400)
    winner = "n2" if "n2" in heard else "n3"
    script.elected(winner, 2, at=500, log=(1, 1), heard=heard, gave_up_on=gave_up_on)
    script.final("n2" if "n2" in heard else "n3", {"list-0": [0]})
    return script


def test_a_power_cut_of_replicas_permits_no_loss_while_the_primarys_disk_is_intact():
    loss = classify_loss(memory_run().run("n2"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.nodes) == ("holder-not-heard", {"n1"})


@pytest.mark.parametrize(
    ("gives_up", "gave_up_on", "cut", "expected"),
    [
        (True, "n1", ("n2",), "permitted"),
        (False, "n1", ("n2",), "forbidden"),
        (True, None, ("n2",), "forbidden"),
        (True, "n3", ("n2",), "forbidden"),
        (True, "n1", (), "forbidden"),
    ],
)
def test_an_election_that_gave_up_on_the_primary_may_lose_writes_that_only_it_had(
    gives_up, gave_up_on, cut, expected
):
    loss = classify_loss(memory_run(gives_up=gives_up, gave_up_on=gave_up_on, cut=cut).run("n2"))
    assert loss.status == expected
    assert (loss.permit == "gave_up_on_primary") is (expected == "permitted")


def test_a_write_in_replica_memory_may_be_lost_with_the_power_and_the_primarys_disk():
    run = memory_run(wiped=("n1",)).run("n2")
    loss = classify_loss(run)
    text = report_text(run)
    result = Durability().check(run)
    assert loss.permit == "unflushed_copies_lost"
    assert (
        "n2 may have lost its copy: the power failed before the node reported a flush (injection 2)" in text
    )
    assert result.losses.rpo.seconds == pytest.approx(0.099)


def test_a_copy_that_is_stored_and_lost_repeatedly_is_summarized_in_a_few_lines():
    script = Script(Mode.SEMI_SYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=200, entry=(1, 2), on=("n1", "n2"))
    script.injection("pause", "n1", at=300, until=900)
    script.elected("n3", 2, at=400, log=(1, 1), heard=("n2", "n3"))
    for at in range(500, 900, 20):
        script.truncated("n2", 1, 2, 2, at=at)
        script.stored("n2", (1, 2), at=at + 10)
    script.truncated("n2", 1, 2, 2, at=900)
    script.final("n3", {"list-0": [0]})
    run = script.run("n3")
    loss = classify_loss(run)
    text = report_text(run)
    assert loss.status == "forbidden"
    assert "n2 stored and lost the write again, 18 times" in text
    assert text.count("n2 held the write on disk") == 3
    assert text.count("n2 truncated the write from its log") == 3


@pytest.mark.parametrize(("again", "status"), [(True, "forbidden"), (False, "permitted")])
def test_an_election_that_gives_up_on_the_primary_must_hear_all_other_holders(again, status):
    script = Script(Mode.SEMI_SYNC_MEMORY, ("n1", "n2", "n3", "n4", "n5"), k=2, gives_up=True)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=script.contract.nodes)
    script.write(1, at=200, entry=(1, 2), on=("n1",), memory=("n2", "n3"))
    script.injection("power-cut", "n2", "n3", at=310, until=400)
    if again:
        script.stored("n2", (1, 2), at=410)
    script.elected("n5", 2, at=500, log=(1, 1), heard=("n3", "n4", "n5"), gave_up_on="n1")
    script.final("n5", {"list-0": [0]})
    assert classify_loss(script.run("n5")).status == status


def test_a_write_in_replica_memory_may_not_be_lost_if_the_primary_was_heard():
    assert classify_loss(memory_run(heard=("n1", "n2")).run("n2")).status == "forbidden"


def test_a_killed_replica_process_loses_nothing():
    assert classify_loss(memory_run(cut=()).run("n2")).status == "forbidden"


def test_a_write_flushed_before_the_power_cut_may_not_be_lost():
    assert classify_loss(memory_run(flushed_at=305).run("n2")).status == "forbidden"
    assert classify_loss(memory_run(flushed_at=420, cut=("n2",)).run("n2")).status == "forbidden", (
        "it has the write again"
    )


def test_a_write_in_replica_memory_may_be_lost_with_all_disks():
    loss = classify_loss(memory_run(cut=(), wiped=("n1", "n2"), heard=("n3",)).run("n3"))
    assert loss.permit == "holders_disks_lost"


def test_a_flushed_copy_on_a_lost_disk_does_not_free_a_primary_that_was_not_heard():
    script = memory_run(cut=(), wiped=("n2",), flushed_at=305, heard=("n3",))
    assert classify_loss(script.run("n3")).status == "forbidden"


# Degraded acknowledgements


def degraded_run(*, later=(), covered=False, wiped=("n1",), cause=Cause.ELECTION, heard=("n2", "n3")):
    script = Script(Mode.SEMI_SYNC, degrades=True)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=200, entry=(1, 2), on=("n1",), degraded=True)
    for node in later:
        script.stored(node, (1, 2), at=220)
    if covered:
        script.write(2, at=230, entry=(1, 3), on=("n1", *later))
    script.injection("disk-loss", *wiped, at=300, until=400)
    script.elected("n2", 2, at=500, log=(1, 1), heard=heard, cause=cause)
    script.final("n2", {"list-0": [0]})
    return script


def test_a_degraded_write_may_be_lost_with_the_copies_that_it_had():
    run = degraded_run().run("n2")
    loss = classify_loss(run)
    text = report_text(run)
    result = Durability().check(run)
    assert loss.status == "permitted"
    assert "marked as degraded" in text
    assert result.statistics["degraded"] == 1


def test_losing_an_unrelated_disk_does_not_permit_losing_a_degraded_write():
    assert classify_loss(degraded_run(wiped=("n3",)).run("n2")).status == "forbidden"


def test_later_copies_of_a_degraded_write_need_not_survive():
    assert classify_loss(degraded_run(later=("n3",), heard=("n2",)).run("n2")).status == "permitted"


@pytest.mark.parametrize("degrades,degraded", [(True, False), (False, True), (False, False)])
def test_later_copies_of_a_write_must_survive_unless_it_was_validly_degraded(degrades, degraded):
    script = Script(Mode.SEMI_SYNC, degrades=degrades)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=200, entry=(1, 2), on=("n1", "n2"), degraded=degraded)
    script.stored("n3", (1, 2), at=220)
    script.injection("disk-loss", "n1", "n2", at=300, until=400)
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2",))
    script.final("n2", {"list-0": [0]})
    loss = classify_loss(script.run("n2"))
    assert loss.status == "forbidden"
    assert (loss.rule, loss.match.nodes) == ("holder-not-heard", {"n3"})


def test_an_election_that_hears_a_later_copy_of_a_degraded_write_must_keep_it():
    assert classify_loss(degraded_run(later=("n3",)).run("n2")).status == "forbidden"


def test_a_later_full_acknowledgement_covers_a_degraded_one():
    result = check(degraded_run(later=("n3",), covered=True, heard=("n2",)), "n2")
    assert result.losses.forbidden == 2


def test_a_full_acknowledgement_in_the_next_epoch_covers_a_degraded_one():
    for log, status in (((1, 2), "forbidden"), ((1, 1), "permitted")):
        script = Script(Mode.SEMI_SYNC, degrades=True)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=NODES)
        script.write(1, at=200, entry=(1, 2), on=("n1",), degraded=True)
        script.stored("n3", (1, 2), at=220)
        script.elected("n1", 2, at=250, log=log, heard=("n1",))
        script.write(2, at=260, entry=(2, 3), on=("n1", "n2"), key="other")
        script.injection("disk-loss", "n1", at=300, until=400)
        script.elected("n2", 3, at=500, log=(1, 1), heard=("n2",))
        script.final("n2", {"list-0": [0]})
        assert getattr(check(script, "n2").losses, status) == 1


def test_an_operator_may_promote_a_node_that_missed_degraded_writes():
    loss = classify_loss(degraded_run(wiped=("n3",), cause=Cause.OPERATOR, heard=("n2",)).run("n2"))
    assert loss.status == "permitted"


# Splits, transactions, figures, explanations


def test_two_primaries_of_one_epoch_are_a_violation():
    script = Script(Mode.QUORUM)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.elected("n2", 2, at=200, log=(1, 1), heard=("n1", "n2"))
    script.elected("n3", 2, at=210, log=(1, 1), heard=("n1", "n3"))
    script.final("n2", {"list-0": [0]})
    result = check(script, "n2")
    assert result.verdict is Verdict.FAILED
    assert "epoch 2 had two primaries, n2 and n3" in result_text(result)


@pytest.mark.parametrize(
    "lie_at,cut_at,tolerance_s,verdict",
    [
        (100, 205, 0.0, Verdict.INCONCLUSIVE),  # between the two votes
        (100, 211, 0.0, Verdict.FAILED),  # after both
        (100, 211, 0.002, Verdict.INCONCLUSIVE),  # or perhaps not, by another clock
        (0, 0, 0.0, Verdict.INCONCLUSIVE),  # before the first write
        (None, 205, 0.0, Verdict.FAILED),
    ],
)
def test_two_primaries_are_inconclusive_if_a_lying_disk_may_have_lost_a_vote(
    lie_at, cut_at, tolerance_s, verdict
):
    script = Script(Mode.QUORUM)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    if lie_at is not None:
        script.injection("lying-flush", "n1", at=lie_at, until=300)
    script.injection("power-cut", "n1", at=cut_at, until=cut_at)
    script.elected("n2", 2, at=200, log=(1, 1), heard=("n1", "n2"))
    script.elected("n3", 2, at=210, log=(1, 1), heard=("n1", "n3"))
    script.final("n2", {"list-0": [0]})
    result = Durability().check(replace(script.run("n2"), clock_error_ns=round(tolerance_s * 1e9)))
    (finding,) = (finding for finding in result.findings if "had two primaries" in finding.title)
    assert finding.verdict is verdict
    forgot = "the disks of n1 may have lost a vote, because they lied about flushes"
    assert finding.lines == ((forgot,) if verdict is Verdict.INCONCLUSIVE else ())


@pytest.mark.parametrize("reports", [True, False])
def test_the_summary_reports_the_losses_and_their_evidence(reports):
    script = Script(Mode.ASYNC, reports=reports)
    if reports:
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=NODES)
        script.write(1, at=200, entry=(1, 2), on=("n1",))
        script.elected("n2", 2, at=300, log=(1, 1), heard=("n2", "n3"))
    else:
        script.append(0, at=100, by="n1")
        script.append(1, at=200, by="n1")
    script.final("n2", {"list-0": [0]})
    how = (
        "permitted"
        if reports
        else "consistent with the mode (neither node events nor a disk log show their copies)"
    )
    assert check(script, "n2").summary == f"2 writes acknowledged, 1 lost: 1 {how}"


def test_a_lost_transaction_is_one_lost_operation():
    script = mixed_script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.stored("n1", (1, 2), at=110)
    script.op("txn", (("append", "a", 1), ("append", "bb", 2)), at=110, epoch=1, offset=2, node="n1")
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [0], "a": [], "bb": []})
    result = check(script, "n2")
    assert result.losses.lost == result.losses.permitted == result.losses.rpo.operations == 1
    assert result.losses.rpo.bytes == len("a") + 8 + len("bb") + 8


def test_the_age_of_the_oldest_loss_counts_from_the_fault():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.injection("partition", "n1", at=150, until=900)
    script.write(1, at=200, entry=(1, 2))
    script.write(2, at=300, entry=(1, 3))
    script.injection("kill", "n1", at=400, until=900)
    script.injection("promote", "n2", at=490)
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2",), cause=Cause.OPERATOR)
    script.final("n2", {"list-0": [0]})
    result = check(script, "n2")
    assert result.losses.lost == 2
    assert result.losses.rpo.seconds == pytest.approx(0.4 - 0.201)


def test_the_rpo_of_writes_acknowledged_during_the_fault_counts_from_the_last_one():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.injection("partition", "n1", at=150, until=900)
    script.write(1, at=200, entry=(1, 2))
    script.write(2, at=330, entry=(1, 3))
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [0]})
    assert check(script, "n2").losses.rpo.seconds == pytest.approx(0.13)


def test_the_explanation_of_a_loss_is_in_time_order():
    text = report_text(failover(Mode.ASYNC).run("n2"))
    lines = text.splitlines()
    start = next(index for index, line in enumerate(lines) if "list-0=1 was acknowledged and is lost" in line)
    assert lines[start + 1 : start + 7] == [
        "0.200 s: invoked: list-0=1",
        "0.201 s: n1 held the write on disk",
        "0.201 s: acknowledged by n1 as offset 3 of epoch 1",
        "0.400 s: injection 1: kill of n1, until 0.900 s",
        "0.500 s: n2 became primary of epoch 2 (election) after comparing the logs of n2, n3; "
        "its log ended with offset 2 of epoch 1",
        "permitted: after a failover to n2: the election for epoch 2 found the write on none of n2, n3 "
        "(rule not-yet-replicated, clause failover_suffix)",
    ]


def test_the_most_severe_explanations_come_first_and_the_rest_is_counted():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    for offset in range(2, 30):
        script.write(offset, at=100 + offset, entry=(1, offset), on=("n1",))
    script.stored("n3", (1, 5), at=300)
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [0]})
    result = check(script, "n2")
    assert result.verdict is Verdict.FAILED
    assert result.findings[0].verdict is Verdict.FAILED
    assert "list-0=5" in result.findings[0].title
    assert len(result.findings) == EXPLANATIONS + 1
    assert result.findings[-1].title == "18 more: acknowledged and lost, permitted"
    assert result.findings[-1].lines == ("offsets of epoch 1: 12-29",)


def test_checking_a_run_twice_gives_the_same_result():
    script = failover(Mode.ASYNC, on=("n1", "n3"))
    run = script.run("n2")
    assert Durability().check(run) == Durability().check(run)


def test_clocks_of_the_machines_may_differ_by_the_tolerance():
    script = failover(Mode.ASYNC)
    script.stored("n3", (1, 3), at=499)
    run = script.run("n2")
    assert Durability().check(run).losses.forbidden == 1
    assert Durability().check(replace(run, clock_error_ns=round(0.002 * 1e9))).losses.permitted == 1


def test_memory_does_not_count_where_disks_are_guaranteed():
    script = failover(Mode.ASYNC)
    script.stored("n3", (1, 3), at=300, medium=Medium.MEMORY)
    assert classify_loss(script.run("n2")).status == "permitted"


def test_an_acknowledgement_that_names_no_node_is_attributed_to_the_epochs_primary():
    script = Script(Mode.ASYNC)
    script.bootstrap("n1")
    script.write(0, at=100, entry=(1, 1), on=("n1",), by=None)
    script.injection("disk-loss", "n1", at=300, until=400)
    script.elected("n2", 2, at=500, log=(0, 0), heard=("n2", "n3"))
    script.final("n2", {"list-0": []})
    run = script.run("n2")
    loss = classify_loss(run)
    text = report_text(run)
    assert loss.status == "permitted"
    assert "acknowledged by n1 as offset 1" in text
    assert loss.permit == "primary_disk_lost"


def test_a_lost_disk_plus_a_power_cut_is_permitted_as_a_loss_of_unflushed_copies():
    script = Script(Mode.SEMI_SYNC_MEMORY)
    script.bootstrap()
    script.write(0, at=200, entry=(1, 1), on=("n1",), memory=("n2",))
    script.injection("disk-loss", "n1", at=300, until=400)
    script.injection("power-cut", "n2", at=300, until=400)
    script.elected("n2", 2, at=500, log=(0, 0), heard=("n2", "n3"))
    script.final("n2", {"list-0": []})
    loss = classify_loss(script.run("n2"))
    assert loss.permit == "unflushed_copies_lost"


def test_a_disk_lost_within_the_clock_error_after_the_election_permits_the_loss():
    for tolerance_s, figure in ((0.0, "forbidden"), (0.02, "permitted")):
        script = Script(Mode.SEMI_SYNC)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1), on=("n1", "n2"))
        script.injection("disk-loss", "n1", "n2", at=510, until=600)
        script.elected("n3", 2, at=500, log=(0, 0), heard=("n3",))
        script.final("n3", {"list-0": []})
        run = replace(script.run("n3"), clock_error_ns=round(tolerance_s * 1e9))
        assert getattr(Durability().check(run).losses, figure) == 1


def test_the_final_primarys_error_about_a_missing_key_is_reported_with_the_loss():
    script = Script(reports=False)
    script.append(0, at=100)
    script.append(1, at=200, key="list-1")
    script.op("append", "list-2", 2, at=300, outcome=Outcome.FAIL)
    script.final("n1", {"list-1": [1]})
    script.op("peek", ("list-2",), at=STOPPED + 200, node="n1", value=[[]], error="no such key list-2")
    assert "no such key" not in result_text(check(script)), "nothing was lost with it"
    script.op("peek", ("list-0",), at=STOPPED + 300, node="n1", value=[[]], error="no such table")
    result = check(script)
    assert (result.verdict, result.losses.lost) == (Verdict.FAILED, 1)
    assert result.summary.endswith("; in the end n1 reports: no such table")
    assert "in the end n1 reports that list-0 does not exist: no such table" in result_text(result)
