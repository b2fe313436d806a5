"""A cluster that can recover must; one that can't, or need not, is not blamed."""

from itertools import combinations

import pytest
from msgspec.structs import replace
from recorded_runs import SHOWN, STOPPED, Script, effects

from checkers.runs.liveness import Liveness
from harness.api.contract import Failover, Mode
from harness.api.episode import Episode
from harness.api.events import Cause, Damaged, Elected, Started, SteppedDown, Waiting
from harness.api.machine import Death
from harness.verdict import Verdict

FIVE = ("n1", "n2", "n3", "n4", "n5")


WAITS = Waiting(node="n3", at_ns=10, epoch=1, reason="waits for a majority")
DAMAGED = Damaged(node="n3", at_ns=10, reason="entries are missing")


def episode(number: int, fault: str, *targets: str, healed: bool = True) -> Episode:
    return Episode(
        id=number,
        fault=fault,
        effects=effects(fault),
        targets=targets,
        from_ns=number,
        injected_ns=number,
        healing_ns=number + 1,
        until_ns=number + 1,
        injected=SHOWN,
        healed=SHOWN if healed else (),
    )


def judged(script, *, recovered, settled=False, survivor=None, expected=True, **fields):
    run = replace(
        script.run(survivor), recovered=recovered, settled=settled, recovery_expected=expected, **fields
    )
    return Liveness().check(run)


def after(*episodes, mode=Mode.QUORUM, nodes=("n1", "n2", "n3"), **settings):
    script = Script(mode, nodes, **settings)
    script.episodes.extend(episodes)
    return script


def test_a_cluster_that_came_back_is_alive():
    result = judged(after(episode(0, "kill", "n1")), recovered=True, settled=True, survivor="n2")
    assert result.verdict is Verdict.HOLDS


@pytest.mark.parametrize("mode", list(Mode))
def test_one_that_stays_down_after_a_kill_is_not(mode):
    result = judged(after(episode(0, "kill", "n1", "n2", "n3"), mode=mode), recovered=False)
    assert result.verdict is Verdict.VIOLATED
    assert result.summary == "no write was acknowledged within 20 s after the faults were healed"
    assert result.findings[0].lines == ("kill of n1, n2, n3: healed",)


def test_nodes_must_agree_in_the_end():
    script = after(episode(0, "partition", "n1"))
    assert judged(script, recovered=True, survivor="n1").verdict is Verdict.VIOLATED


def test_nobody_can_write_to_what_is_gone():
    result = judged(after(episode(0, "power-cut", "n1")), recovered=False, survivor="n1")
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "the table or key that clients write to is gone" in result.summary


def test_a_primary_that_was_followed_by_another_is_doubt_not_blame():
    script = after(episode(0, "partition", "n1"))
    assert judged(script, recovered=True).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("fault", ["bit-rot", "lost-write", "misdirected-write", "lying-flush"])
def test_a_node_may_refuse_a_damaged_disk_and_stay_behind(fault):
    script = after(episode(0, fault, "n2"))
    assert judged(script, recovered=True, survivor="n1").verdict is Verdict.HOLDS
    assert judged(script, recovered=False).verdict is Verdict.VIOLATED, "two of three are enough"


@pytest.mark.parametrize("mode", [Mode.SYNC, Mode.HYBRID])
def test_without_a_member_of_the_sync_set_nothing_is_acknowledged(mode):
    struck = after(episode(0, "lying-flush", "n1"), mode=mode, nodes=FIVE)
    assert judged(struck, recovered=False).verdict is Verdict.HOLDS
    struck = after(episode(0, "kill", "n1"), mode=mode, nodes=FIVE)
    assert judged(struck, recovered=False).verdict is Verdict.VIOLATED


def test_a_process_that_somebody_may_have_killed_is_doubt():
    run = replace(
        after().run(None),
        recovered=False,
        settled=False,
        deaths=(Death(node="n2", process="store", at_ns=5, status=-9),),
    )
    result = Liveness().check(run)
    assert result.verdict is Verdict.INCONCLUSIVE
    assert result.summary == "not all nodes recovered: store on n2 was killed by SIGKILL"


@pytest.mark.parametrize(
    ("status", "faults", "verdict"),
    [
        (1, (), Verdict.VIOLATED),
        (1, ("kill",), Verdict.VIOLATED),
        (-9, (), Verdict.INCONCLUSIVE),
        (74, ("flush-error",), Verdict.INCONCLUSIVE),
        (74, ("disk-full",), Verdict.INCONCLUSIVE),
    ],
)
def test_in_a_simulation_a_process_that_gave_up_has_only_itself_to_blame(status, faults, verdict):
    script = after(*(episode(number, fault, "n2") for number, fault in enumerate(faults)))
    death = Death(node="n2", process="store", at_ns=5, status=status, last_line="AssertionError")
    result = judged(script, recovered=True, survivor="n1", deaths=(death,), strangers=False)
    assert result.verdict is verdict
    assert "not all nodes recovered: store on n2" in result.summary
    assert judged(script, recovered=True, survivor="n1", deaths=(death,)).verdict is Verdict.INCONCLUSIVE


def test_a_process_that_gave_up_is_not_excused_by_what_the_cluster_could_not_do():
    death = Death(node="n2", process="store", at_ns=5, status=1, last_line="AssertionError")
    script = after(episode(0, "kill", "n2"), failover=Failover.MANUAL)
    assert judged(script, recovered=False, deaths=(death,), strangers=False).verdict is Verdict.VIOLATED
    excused = judged(script, recovered=False, deaths=(death,))
    assert excused.summary == "not expected to recover: only an operator makes a primary"


def test_what_was_not_tried_is_not_known():
    assert judged(after(), recovered=None).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize(
    "script",
    [
        after(failover=Failover.MANUAL),
        after(episode(0, "kill", "n1", healed=False)),
        after(episode(0, "disk-loss", "n1"), episode(1, "disk-loss", "n2")),
        after(episode(0, "disk-loss", "n1"), mode=Mode.SYNC, degrades=True),
        after(episode(0, "disk-loss", "n1", "n2"), mode=Mode.HYBRID, nodes=FIVE),
        after(episode(0, "disk-loss", "n1", "n2"), mode=Mode.SEMI_SYNC, nodes=FIVE),
    ],
)
def test_a_cluster_that_may_stay_down_is_excused(script):
    script.events.append(WAITS)
    result = judged(script, recovered=False)
    assert result.verdict is Verdict.HOLDS
    assert result.summary.startswith("not expected to recover: ")


def test_a_scenario_may_expect_it():
    assert judged(after(episode(0, "kill", "n1")), recovered=False, expected=False).verdict is Verdict.HOLDS


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.QUORUM])
def test_any_two_of_five_disks_may_be_lost_and_no_third(mode):
    for lost in combinations(FIVE, 2):
        script = after(episode(0, "disk-loss", *lost), mode=mode, nodes=FIVE)
        assert judged(script, recovered=False).verdict is Verdict.VIOLATED
    for lost in combinations(FIVE, 3):
        script = after(episode(0, "disk-loss", *lost), mode=mode, nodes=FIVE)
        script.events.append(WAITS)
        assert judged(script, recovered=False).verdict is Verdict.HOLDS


def test_semi_sync_may_lose_as_many_disks_as_replicas_confirm():
    script = after(episode(0, "disk-loss", "n1", "n2"), mode=Mode.SEMI_SYNC, nodes=FIVE, k=2)
    assert judged(script, recovered=False).verdict is Verdict.VIOLATED


@pytest.mark.parametrize(
    ("wiped", "powerless", "verdict"),
    [
        ((), ("n1", "n2", "n3"), Verdict.VIOLATED),
        (("n3",), ("n1", "n2"), Verdict.VIOLATED),
        (("n1",), (), Verdict.VIOLATED),
        (("n1",), ("n2",), Verdict.HOLDS),
        (("n1",), ("n1",), Verdict.VIOLATED),
    ],
)
def test_after_power_cuts_a_cluster_may_wait_for_a_last_primary_whose_disk_is_lost(wiped, powerless, verdict):
    script = after(mode=Mode.SEMI_SYNC_MEMORY)
    script.bootstrap("n1")
    script.stored("n1", (1, 1), at=0)
    for number, (fault, targets) in enumerate([("disk-loss", wiped), ("power-cut", powerless)]):
        if targets:
            script.episodes.append(episode(number, fault, *targets))
    script.events.append(WAITS)
    assert judged(script, recovered=False).verdict is verdict
    # Nobody need know of a primary that crashed before its first entry.
    script.elected("n3" if wiped == ("n1",) else "n1", 2, at=0)
    assert judged(script, recovered=False).verdict is verdict


def test_a_cluster_must_end_its_degrading():
    script = after(episode(0, "kill", "n2"), mode=Mode.SYNC, degrades=True)
    came_back = {"recovered": True, "settled": True, "survivor": "n1"}
    assert judged(script, **came_back, protected=True).verdict is Verdict.HOLDS
    assert judged(script, **came_back, protected=None).verdict is Verdict.HOLDS
    result = judged(script, **came_back, protected=False, recovery_s=7)
    assert result.verdict is Verdict.VIOLATED
    assert (
        result.summary
        == "the primary did not return to full protection within 7 s after the faults were healed"
    )


@pytest.mark.parametrize("fault", ["disk-loss", "bit-rot"])
def test_without_a_disk_it_may_stay_degraded(fault):
    script = after(episode(0, fault, "n2"), mode=Mode.SYNC, degrades=True)
    result = judged(script, recovered=True, settled=True, survivor="n1", protected=False)
    assert result.verdict is Verdict.HOLDS


def helped(*episodes, compared=("n1", "n2", "n3"), **settings):
    """A run in which an operator had to promote n3 after these faults."""
    script = after(*episodes, **settings)
    script.events.append(WAITS)
    script.rescue("n3", compared)
    script.elected("n3", 9, at=STOPPED + 11, cause=Cause.OPERATOR)
    return script


TWO_DISKS = (episode(0, "disk-loss", "n1"), episode(1, "disk-loss", "n2"))


@pytest.mark.parametrize("mode", list(Mode))
def test_an_operator_may_bring_back_what_cannot_elect_a_primary(mode):
    result = judged(helped(*TWO_DISKS, mode=mode), recovered=True, settled=True, survivor="n3")
    assert result.verdict is Verdict.HOLDS
    assert result.summary == (
        "too few members are sure to have kept their disks: faults struck those of n1, n2; "
        "so an operator promoted n3, and all nodes agreed again"
    )


def test_where_operators_make_the_primaries_one_may_always_help():
    script = helped(episode(0, "kill", "n1"), failover=Failover.MANUAL)
    result = judged(script, recovered=True, settled=True, survivor="n3")
    assert result.verdict is Verdict.HOLDS
    assert result.summary.startswith("only an operator makes a primary; so an operator promoted n3")


def test_an_operator_does_not_hide_that_nobody_was_elected():
    result = judged(helped(episode(0, "kill", "n1")), recovered=True, settled=True, survivor="n3")
    assert result.verdict is Verdict.VIOLATED
    assert "no write was acknowledged within 20 s" in result.summary


def test_nor_that_nobody_said_what_the_cluster_waited_for():
    script = helped(*TWO_DISKS)
    script.events.remove(WAITS)
    result = judged(script, recovered=True, settled=True, survivor="n3")
    assert result.verdict is Verdict.VIOLATED
    assert result.summary.startswith("no node says that it waits")


def test_what_does_not_come_back_with_an_operator_either_is_doubt():
    assert judged(helped(*TWO_DISKS), recovered=False).verdict is Verdict.INCONCLUSIVE
    assert judged(helped(*TWO_DISKS), recovered=True, survivor="n3").verdict is Verdict.INCONCLUSIVE


def test_a_node_that_has_caught_up_with_a_new_disk_counts_again_by_its_own_word():
    script = after(*TWO_DISKS)
    script.events.append(WAITS)
    assert judged(script, recovered=False, counted=("n3",)).verdict is Verdict.HOLDS
    result = judged(script, recovered=False, counted=("n1", "n3"))
    assert result.verdict is Verdict.VIOLATED
    assert "no write was acknowledged" in result.summary


def too_few_disks(*events):
    script = after(episode(0, "disk-loss", "n1"), episode(8, "disk-loss", "n2"))
    script.events.extend(events)
    return script


def test_a_cluster_that_cannot_have_a_primary_must_say_so():
    result = judged(too_few_disks(), recovered=False)
    assert result.verdict is Verdict.VIOLATED
    assert result.summary == (
        "no node says that it waits, though too few members are sure to have kept their disks: "
        "faults struck those of n1, n2"
    )
    early = replace(WAITS, at_ns=8)
    assert judged(too_few_disks(early), recovered=False).verdict is Verdict.VIOLATED, "before the last heal"


@pytest.mark.parametrize("event", [WAITS, DAMAGED])
def test_one_that_says_so_is_not_blamed(event):
    assert judged(too_few_disks(event), recovered=False).verdict is Verdict.HOLDS


def test_silence_is_only_blamed_where_it_is_known_and_where_somebody_could_speak():
    assert judged(too_few_disks(), recovered=True).verdict is Verdict.HOLDS
    assert judged(too_few_disks(), recovered=None).verdict is Verdict.HOLDS
    assert judged(too_few_disks(), recovered=False, recovery_s=2).verdict is Verdict.HOLDS
    assert judged(too_few_disks(), recovered=False, reports=False).verdict is Verdict.HOLDS
    nobody = after(episode(0, "disk-loss", "n1", "n2", "n3"))
    assert judged(nobody, recovered=False).verdict is Verdict.HOLDS


def test_a_cluster_with_a_primary_need_not_say_that_it_waits_for_one():
    elected = Elected(
        node="n3", at_ns=2, epoch=3, cause=Cause.ELECTION, heard=("n3",), log_epoch=1, log_offset=1
    )
    gone = SteppedDown(node="n3", at_ns=9, epoch=3, reason="a majority is out of reach")
    anew = Started(node="n3", at_ns=9, identity="n3", log_epoch=1, log_offset=1, applied=0)
    assert judged(too_few_disks(elected), recovered=False).verdict is Verdict.HOLDS
    assert judged(too_few_disks(elected, gone), recovered=False).verdict is Verdict.VIOLATED
    assert judged(too_few_disks(elected, anew), recovered=False).verdict is Verdict.VIOLATED


def timed(failover, *, reconnect_s=5.0, cut_ms=(0, 1), fault="partition"):
    """A run whose servers have timers, with one fault."""
    script = after(mode=Mode.SEMI_SYNC, failover=failover)
    script.contract = replace(script.contract, reconnect_s=reconnect_s)
    script.episode(fault, "n1", at=cut_ms[0], until=cut_ms[1])
    return script


STANDSTILLS = ({"recovered": False, "stalled_primary": "n1"}, {"recovered": True, "survivor": "n1"})


@pytest.mark.parametrize("standstill", STANDSTILLS)
@pytest.mark.parametrize("failover", [Failover.MANUAL, Failover.AUTOMATIC])
def test_a_standstill_under_a_living_primary_is_a_violation_once_the_timers_have_passed(failover, standstill):
    assert judged(timed(failover), **standstill).verdict is Verdict.VIOLATED
    waiting = judged(timed(failover, reconnect_s=60), **standstill, stopped_ns=0)
    assert waiting.verdict is Verdict.INCONCLUSIVE
    assert waiting.summary.startswith("the servers may need 63 s to reconnect")
    long_ago = judged(timed(failover, reconnect_s=60), **standstill, stopped_ns=50 * 10**9)
    assert long_ago.verdict is Verdict.VIOLATED


@pytest.mark.parametrize(
    ("fault", "verdict"), [("partition", Verdict.INCONCLUSIVE), ("kill", Verdict.VIOLATED)]
)
def test_tcp_may_pause_for_as_long_as_a_partition_lasted(fault, verdict):
    script = timed(Failover.MANUAL, cut_ms=(0, 30_000), fault=fault)
    assert judged(script, **STANDSTILLS[0], stopped_ns=0).verdict is verdict


def test_a_primary_whose_timers_are_unknown_is_not_accused():
    assert judged(timed(Failover.MANUAL, reconnect_s=None), **STANDSTILLS[0]).verdict is Verdict.HOLDS


@pytest.mark.parametrize("standstill", STANDSTILLS)
@pytest.mark.parametrize("failover", [Failover.MANUAL, Failover.AUTOMATIC])
def test_replicas_that_still_catch_up_are_doubt(failover, standstill):
    result = judged(timed(failover), **standstill, settled=None, catching_up={"n2": 5})
    assert result.verdict is Verdict.INCONCLUSIVE
    assert result.summary.startswith("n2 had not yet caught up")


def test_a_system_without_offsets_is_not_accused_of_lag():
    assert judged(after(), recovered=True, survivor="n1", settled=None).verdict is Verdict.HOLDS
