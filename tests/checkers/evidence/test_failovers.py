"""Which failovers count: each condition on its own, for systems that report their elections and for others."""

import pytest
from msgspec.structs import replace

from checkers.evidence.failovers import Objection, failovers
from harness.api.contract import Mode
from harness.api.events import Cause
from harness.api.injection import Evidence
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.run_state import Incidents
from harness.api.system import Role
from harness.history.operation import Outcome
from tests.support.checkers.recorded_runs import NODES, Script, ms


def failover_pairs(run):
    return [
        (takeover.former, takeover.successor) for takeover in failovers(run) if takeover.objection is None
    ]


def objections(run):
    return [takeover.objection for takeover in failovers(run) if takeover.objection]


def reported_failover(
    *, acked=390, until=900, at=500, heard=("n2", "n3"), cause=Cause.ELECTION, fault="kill"
):
    """n1 acknowledges until `acked`, a fault targets it at 400 ms, and n2 becomes the primary."""
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=acked, entry=(1, 1), on=NODES)
    if fault:
        script.injection(fault, "n1", at=400, until=until)
    script.elected("n2", 2, at=at, log=(1, 1), heard=heard, cause=cause)
    script.write(1, at=at + 100, entry=(2, 2), by="n2", on=("n2",))
    script.final("n2", {"list-0": [0, 1]})
    return script


def unreported_run(*acks, fault="kill", until=None, **fields):
    """The first node that acknowledges gets a fault at 400 ms; acknowledgements are (time, node)."""
    script = Script(Mode.ASYNC, reports=False)
    for value, (at, node) in enumerate(acks):
        script.append(value, at=at, by=node)
    script.injection(fault, "n1", at=400, until=until)
    final_primary = fields.pop("final_primary", "n2")
    script.final(final_primary, {"list-0": list(range(len(acks)))})
    return script.run(final_primary, **fields)


@pytest.mark.parametrize("fault", ["kill", "power-cut", "pause", "disk-loss", "partition"])
def test_a_takeover_from_a_primary_that_a_fault_took_down_counts_as_a_failover(fault):
    assert failover_pairs(reported_failover(fault=fault).run("n2")) == [("n1", "n2")]


def test_a_promotion_while_the_primary_is_up_is_no_failover():
    for fields in ({"fault": None}, {"at": 950}, {"fault": "slow"}):
        run = reported_failover(cause=Cause.OPERATOR, heard=("n2",), **fields).run("n2")
        assert failover_pairs(run) == []
        assert objections(run) == [Objection.STILL_AVAILABLE]
    assert failover_pairs(reported_failover(cause=Cause.OPERATOR, heard=("n2",)).run("n2")) == [("n1", "n2")]


def test_a_switchover_is_no_failover():
    script = reported_failover(fault=None, heard=NODES)
    script.injection("switchover", "n2", at=400, until=600)
    assert objections(script.run("n2")) == [Objection.HANDED_OVER]


def test_an_election_that_heard_the_former_primary_is_no_failover():
    run = reported_failover(fault=None, heard=NODES).run("n2")
    assert failover_pairs(run) == [] and objections(run) == [Objection.STILL_AVAILABLE]


def test_a_failover_counts_only_if_writes_were_acknowledged_shortly_before_the_fault():
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=100, by="n1")
    script.injection("kill", "n1", at=1200)
    script.append(1, at=1500, by="n2")
    script.final("n2", {"list-0": [0, 1]})
    assert objections(script.run("n2")) == [Objection.NO_WRITE_BEFORE]


def test_a_partition_that_blocks_writes_before_the_kill_counts_as_part_of_the_fault():
    script = Script(Mode.SYNC)
    script.bootstrap()
    script.write(0, at=500, entry=(1, 1), on=NODES)
    script.injection("partition", "n1", at=600, until=3000)
    script.injection("kill", "n1", at=2000, until=3000)
    script.elected("n2", 2, at=2500, log=(1, 1), heard=("n2", "n3"))
    script.write(1, at=3100, entry=(2, 2), by="n2", on=NODES)
    script.final("n2", {"list-0": [0, 1]})
    assert failover_pairs(script.run("n2")) == [("n1", "n2")]


def test_a_failover_counts_if_the_election_ends_after_the_former_primary_is_back():
    script = Script(Mode.SEMI_SYNC)
    script.bootstrap()
    script.write(0, at=990, entry=(1, 1), on=NODES)
    script.injection("kill", "n1", at=1000, until=3000)
    script.elected("n2", 2, at=3500, log=(1, 1), heard=("n2", "n3"))
    script.write(1, at=3600, entry=(2, 2), by="n2", on=NODES)
    script.final("n2", {"list-0": [0, 1]})
    assert failover_pairs(script.run("n2")) == [("n1", "n2")]


def test_a_failover_counts_only_if_the_new_primary_acknowledges_a_write():
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=390, entry=(1, 1), on=NODES)
    script.injection("kill", "n1", at=400, until=900)
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [0]})
    assert objections(script.run("n2", recovered=None)) == [Objection.NO_WRITE_AFTER]
    assert failover_pairs(script.run("n2", recovered=True)) == [("n1", "n2")]


def test_a_failover_counts_only_if_the_final_reads_come_from_the_new_primarys_log():
    script = reported_failover()
    script.elected("n1", 3, at=950, log=(1, 1), heard=("n1", "n3"))
    assert failover_pairs(script.run("n1")) == [], "n1 goes on with its own log, without what n2 had taken"
    assert failover_pairs(reported_failover().run(None)) == []


def test_two_consecutive_failovers_both_count():
    script = reported_failover()
    script.injection("kill", "n2", at=1000, until=2000)
    script.elected("n3", 3, at=1200, log=(2, 2), heard=("n1", "n3"))
    assert failover_pairs(script.run("n3")) == [("n1", "n2"), ("n2", "n3")]


def test_without_node_events_a_change_of_the_acknowledging_node_shows_a_failover():
    assert failover_pairs(unreported_run((390, "n1"), (700, "n2"))) == [("n1", "n2")]
    assert failover_pairs(unreported_run((390, "n1"), (700, "n2"), until=600)) == [], (
        "n1 was back before that"
    )
    assert failover_pairs(unreported_run((390, "n1"), (700, "n2"), fault="slow")) == []
    assert failover_pairs(unreported_run((390, "n1"), (700, "n1"), final_primary="n1")) == []


def test_without_node_events_a_former_primary_that_leads_again_may_have_kept_its_own_log():
    run = unreported_run((390, "n1"), (700, "n2"), (950, "n1"), until=900, final_primary="n1")
    assert failover_pairs(run) == []


def test_a_late_answer_of_the_former_primary_is_no_second_failover():
    run = unreported_run((390, "n1"), (700, "n2"), (710, "n1"), (720, "n2"))
    assert failover_pairs(run) == [("n1", "n2")]


def test_if_writes_block_until_the_former_primary_returns_the_last_status_decides():
    for last_primary, expected in ((None, []), ("n2", [("n1", "n2")])):
        run = unreported_run((390, "n1"), until=11_000, first_primary="n1", last_primary=last_primary)
        assert failover_pairs(run) == expected


def test_the_status_shows_the_failover_if_replies_name_no_node():
    status = {"first_primary": "n1", "last_primary": "n2"}
    assert failover_pairs(unreported_run((390, None), (700, None), **status)) == [("n1", "n2")]
    assert failover_pairs(unreported_run((390, None), (700, None))) == []


def test_unknown_outcomes_are_no_acknowledgements():
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=390, by="n1", outcome=Outcome.INFO)
    script.injection("kill", "n1", at=400)
    script.append(1, at=700, by="n2")
    script.final("n2", {"list-0": [1]})
    assert failover_pairs(script.run("n2", first_primary="n1")) == []


def test_the_status_shows_the_failover_if_any_node_may_answer_clients():
    answers = [(100 + 50 * index, f"n{index % 3 + 1}") for index in range(6)]
    answers += [(700 + 50 * index, f"n{index % 2 + 2}") for index in range(6)]
    assert failover_pairs(unreported_run(*answers, first_primary="n1", last_primary="n2")) == [("n1", "n2")]
    assert failover_pairs(unreported_run(*answers, first_primary="n2", last_primary="n2")) == [], (
        "n1 only followed"
    )


def sampled_run(roles, *faults, quiet=(), cut=()):
    """Return a run with a round of samples every 500 ms, such as "Pr-": primary, replica, no answer.

    A fault is (name, node, from, until) in rounds. A write follows each round that is not `quiet`.
    `cut` has the links that the last fault blocks.
    """
    script, rounds = Script(Mode.ASYNC, reports=False), roles.split()
    written = [index for index in range(len(rounds)) if index not in quiet]
    for index in written:
        script.append(index, at=500 * index + 50, by=None)
    for fault, node, first, last in faults:
        script.injection(fault, node, at=500 * first - 100, until=500 * last + 100)
    if cut:
        script.injections[-1] = replace(
            script.injections[-1], injected=(Evidence(what="cut", shown=True, cut=cut),)
        )
    statuses = [
        StatusSample(
            at_ns=ms(500 * index), node=node, role={"P": Role.PRIMARY, "r": Role.REPLICA}.get(letter)
        )
        for index, letters in enumerate(rounds)
        for node, letter in zip(NODES, letters, strict=True)
    ]
    final_primary = NODES[rounds[-1].index("P")]
    script.final(final_primary, {"list-0": written})
    return " ".join(
        f"{old}>{new}"
        for old, new in failover_pairs(script.run(final_primary, first_primary="n1", statuses=statuses))
    )


def test_a_long_run_counts_each_failover_though_it_ends_where_it_began():
    faults = ("kill", "n1", 1, 2), ("partition", "n2", 4, 6), ("pause", "n3", 8, 9)
    assert sampled_run("Prr -rr -Pr rPr rPr rPP rPP rrP rr- Pr- PrP Prr", *faults) == "n1>n2 n2>n3 n3>n1"


def test_a_primary_that_restarts_before_the_election_is_over_has_still_lost_its_role():
    assert sampled_run("Prr -rr rrr rPr", ("kill", "n1", 1, 1)) == "n1>n2"
    assert sampled_run("Prr -rr Prr rPr", ("kill", "n1", 1, 1)) == "", "n1 led again, and then handed over"


def test_a_switchover_neither_counts_nor_cancels_an_earlier_failover():
    assert sampled_run("Prr -Pr rPr Prr", ("kill", "n1", 1, 1)) == "n1>n2"
    assert sampled_run("Prr Prr rPr", ("partition", "n3", 1, 2)) == ""


@pytest.mark.parametrize(
    ("roles", "cut", "expected"),
    [
        ("Prr Prr PPr rPr", [("n1", "n2")], "n1>n2"),
        ("Prr Prr Prr PPr rPr", [("n1", "n2")], "n1>n2"),
        ("Prr Prr Prr Prr Prr Prr rPr", [("n1", "n2")], ""),
        ("Prr -rr -Pr rPr", [("clients", "n1")], "n1>n2"),
        ("Prr Prr rPr", [("clients", "n1"), ("clients", "n2")], ""),
        ("Prr Prr rPr", [("n1", "n3"), ("n2", "n3")], ""),
    ],
)
def test_a_change_of_primary_after_a_partition_counts_though_the_old_one_lives(roles, cut, expected):
    assert sampled_run(roles, ("partition", "n1", 1, 2), cut=tuple(cut)) == expected


def test_a_primary_that_comes_back_and_prevails_cancels_only_its_own_failover():
    assert sampled_run("Prr -Pr rPr r-P rPP rPr", ("kill", "n1", 1, 1), ("kill", "n2", 3, 3)) == "n1>n2"


def test_of_many_failovers_only_those_with_writes_just_before_count():
    faults = ("kill", "n1", 1, 1), ("kill", "n2", 6, 6)
    assert sampled_run("Prr -Pr rPr rPr rPr rPr r-P rrP", *faults, quiet=(3, 4, 5)) == "n1>n2"


@pytest.mark.parametrize(("fault", "expected"), [("slow", []), ("partition", [("n1", "n2")])])
def test_a_fault_in_the_background_does_not_make_the_failovers_of_an_idle_cluster_count(fault, expected):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.injection(fault, "n3", at=200, until=9000)
    script.injection("kill", "n1", at=2000, until=3000)
    script.elected("n2", 2, at=2500, log=(1, 1), heard=("n2", "n3"))
    script.write(1, at=3100, entry=(2, 2), by="n2", on=NODES)
    script.injection("kill", "n2", at=6000, until=7000)
    script.elected("n1", 3, at=6500, log=(2, 2), heard=("n1", "n3"))
    script.final("n1", {"list-0": [0, 1]})
    assert failover_pairs(script.run("n1")) == expected


@pytest.mark.parametrize(
    ("fault", "rescued", "counts"),
    [("flush-error", True, True), ("disk-loss", False, True), ("kill", False, False), ("slow", True, False)],
)
def test_a_takeover_during_the_recovery_counts_if_a_fault_had_ousted_the_primary(fault, rescued, counts):
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=390)
    script.injection(fault, "n1", at=400, until=900)
    if rescued:
        script.rescue("n2", ("n2", "n3"))
    script.final("n2", {"list-0": [0]})
    assert failover_pairs(script.run("n2", first_primary="n1")) == [("n1", "n2")] * counts


@pytest.mark.parametrize(("partition_until", "counts"), [(5100, True), (4000, False)])
def test_a_delayed_disk_loss_does_not_hide_that_writes_were_blocked_until_the_crash(partition_until, counts):
    script = Script(Mode.QUORUM, reports=False)
    script.append(0, at=390)
    script.injection("partition", "n1", at=400, until=partition_until)
    script.injection("power-cut", "n1", at=5000, until=9500)
    script.injection("disk-loss", "n1", at=8980, until=9500)
    script.append(1, at=9000, by="n2")
    script.final("n2", {"list-0": [0, 1]})
    (takeover,) = failovers(script.run("n2"))
    assert takeover.objection is (None if counts else Objection.NO_WRITE_BEFORE)


@pytest.mark.parametrize(
    ("node", "at", "counts"), [("n1", 700, True), ("n1", 9500, False), ("n3", 700, False)]
)
def test_a_primary_that_crashes_at_its_restart_is_still_unavailable(node, at, counts):
    run = unreported_run((390, "n1"), (9000, "n2"), until=600)
    crash = UnexpectedExit(node=node, process="server", at_ns=ms(at), status=1, last_line="", log="")
    assert (
        failover_pairs(replace(run, state=replace(run.state, incidents=Incidents(unexpected_exits=(crash,)))))
        == [("n1", "n2")] * counts
    )
