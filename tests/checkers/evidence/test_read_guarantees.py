"""What reads must still show where they need not be linearizable. Times are in milliseconds."""

import pytest
from msgspec.structs import replace

from checkers.consistency.sessions import Sessions
from checkers.consistency.stale_reads import Recency
from checkers.durability.lost_writes import Durability
from harness.analysis.grouping import group_findings
from harness.api.checker import Failover, History, Mode, Role, Verdict
from harness.api.machine import UnexpectedExit
from tests.support.checkers.recorded_runs import Script, mixed_script, ms, samples

ONE_PRIMARY = samples((0, "n1", 1))
FAILOVER = samples((0, "n1", 1), (1500, "n2", 2))
TWO_FAILOVERS = samples((0, "n1", 1), (1500, "n2", 2), (6000, "n3", 3))


def with_hole(*faults, shown=(1, 3), mode=Mode.ASYNC, **settings):
    """Three writes a second apart. n3 restarts after the last, and then returns `shown`."""
    script = Script(mode, reports=False, **settings)
    for value in (1, 2, 3):
        script.append(value, at=1000 * value - 900)
    script.injection("kill", "n3", at=3000, until=3500)
    for fault, node, at, until in faults:
        script.injection(fault, node, at=at, until=until)
    script.op("peek", ("list-0",), at=4000, node="n3", value=[list(shown)])
    return script


def outcome(script, checkers=(Durability, Sessions), primary="n1", statuses=ONE_PRIMARY, **fields):
    """Return "failed" or the rule that permits the anomaly, on which all checkers must agree."""
    script.final(primary, {"list-0": [1, 2, 3]})
    run = script.run(primary, statuses=statuses, **fields)
    outcomes = set()
    for checker in checkers:
        result = checker().check(run)
        rules = {exemption.rule for exemption in result.exemptions if "own write" not in exemption.anomaly}
        outcomes.add("failed" if result.verdict is Verdict.FAILED else ", ".join(rules))
    (agreed,) = outcomes
    return agreed


@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
@pytest.mark.parametrize("faults", [[], [("disk-loss", "n2", 50, 500)], [("promote", "n1", 7000, 7010)]])
def test_a_hole_in_a_list_is_a_violation_even_if_it_is_repaired_later(mode, failover, faults):
    assert outcome(with_hole(*faults, mode=mode, failover=failover)) == "failed"


def test_a_replica_may_lack_the_end_of_a_list():
    assert outcome(with_hole(shown=[1])) == ""


def test_a_replica_must_not_reorder_a_list():
    assert outcome(with_hole(shown=[1, 3, 2]), [Durability]) == "failed"


def test_a_hole_has_one_cause_which_names_the_node():
    script = with_hole()
    script.final("n1", {"list-0": [1, 2, 3]})
    run = script.run(statuses=ONE_PRIMARY)
    _, (cause,) = group_findings([Durability().check(run), Sessions().check(run)])
    assert (cause.key, cause.wrong_data, cause.site.nodes) == ("durability/list-order", True, ("n3",))


def test_a_hole_at_a_failover_is_a_violation_if_the_new_primary_remains():
    assert outcome(with_hole(), primary="n2", statuses=FAILOVER) == "failed"


def test_a_write_may_be_lost_in_one_failover_and_return_in_the_next():
    assert outcome(with_hole(), primary="n3", statuses=TWO_FAILOVERS) == "changed-primary"


@pytest.mark.parametrize(("node", "expected"), [("n2", "failed"), (None, "changed-primary")])
def test_a_new_primary_keeps_its_first_write_even_if_no_sample_showed_its_role_before(node, expected):
    script = Script(Mode.ASYNC, reports=False)
    script.append(1, at=100)
    script.injection("kill", "n1", at=1000, until=3000)
    script.append(2, at=1510, by=node)
    script.append(3, at=1600, by=node)
    script.op("peek", ("list-0",), at=4000, node="n1", value=[[1, 3]])
    answered = [
        sample for sample in TWO_FAILOVERS if sample.node != "n1" or not ms(1000) < sample.at_ns < ms(3000)
    ]
    assert outcome(script, primary="n3", statuses=answered) == expected


@pytest.mark.parametrize(("is_down", "expected"), [(True, "failed"), (False, "changed-primary")])
def test_a_write_may_have_been_retried_on_a_former_primary_unless_that_was_down(is_down, expected):
    script = with_hole(("kill" if is_down else "pause", "n1", 1200, 5000))
    silent = [sample for sample in FAILOVER if sample.node != "n1" or not ms(1200) < sample.at_ns < ms(5000)]
    assert outcome(script, primary="n2", statuses=silent) == expected


@pytest.mark.parametrize(("role", "expected"), [(Role.REPLICA, "failed"), (Role.PRIMARY, "changed-primary")])
def test_the_role_of_a_restarted_primary_is_that_of_its_next_answer(role, expected):
    script = with_hole(("disk-loss", "n1", 1200, 1600))
    statuses = [
        replace(sample, role=role) if sample.node == "n1" and sample.at_ns == ms(5000) else sample
        for sample in FAILOVER
        if sample.node != "n1" or not ms(1200) < sample.at_ns < ms(5000)
    ]
    assert outcome(script, primary="n2", statuses=statuses) == expected


def test_a_primary_may_lose_a_write_in_a_restart_that_a_promoted_replica_has_kept():
    late_failover = samples((0, "n1", 1), (6000, "n2", 2))
    assert outcome(with_hole(), primary="n2", statuses=late_failover) == "failed"
    restarted = with_hole(("power-cut", "n1", 1300, 1400))
    assert outcome(restarted, primary="n2", statuses=late_failover) == "changed-primary"
    exits = (UnexpectedExit(node="n1", process="server", at_ns=ms(1300), status=1),)
    assert (
        outcome(with_hole(), primary="n2", statuses=late_failover, unexpected_exits=exits)
        == "changed-primary"
    )


@pytest.mark.parametrize(
    ("several_writers", "writers", "primary", "statuses", "expected"),
    [
        (True, ("n2", "n1"), "n1", ONE_PRIMARY, "several-writers"),
        (True, ("n1", "n2"), "n1", ONE_PRIMARY, "several-writers"),
        (True, ("n2", "n2"), "n1", ONE_PRIMARY, "failed"),
        (True, ("n1", "n2"), "n2", FAILOVER, "failed"),
        (False, ("n2", "n1"), "n1", ONE_PRIMARY, "failed"),
    ],
)
def test_nodes_that_accept_writes_at_the_same_time_may_order_them_differently(
    several_writers, writers, primary, statuses, expected
):
    script = Script(Mode.ASYNC, reports=False)
    script.contract = script.contract.with_reads(several_writers=several_writers)
    script.append(1, at=100, by="n1")
    script.append(2, at=1100, by=writers[0])
    script.append(3, at=2100, by=writers[1])
    script.op("peek", ("list-0",), at=4000, node="n3", value=[[1, 3]])
    assert outcome(script, primary=primary, statuses=statuses) == expected


@pytest.mark.parametrize(("shown", "expected"), [([2, 1, 3], "several-writers"), ([2, 3], "failed")])
def test_a_permitted_order_does_not_hide_a_hole_among_the_writes_of_one_node(shown, expected):
    script = Script(Mode.ASYNC, reports=False)
    script.contract = script.contract.with_reads(several_writers=True)
    for value, node in enumerate(("n1", "n2", "n1"), 1):
        script.append(value, at=1000 * value - 900, by=node)
    script.op("peek", ("list-0",), at=4000, node="n3", value=[shown])
    assert outcome(script, [Durability]) == expected


@pytest.mark.parametrize(("shown", "expected"), [([2, 3], "several-writers"), ([3], "failed")])
def test_a_permitted_order_does_not_hide_a_hole_among_the_writes_of_successive_primaries(shown, expected):
    script = Script(Mode.ASYNC, reports=False)
    script.contract = script.contract.with_reads(several_writers=True)
    for value, node in enumerate(("n3", "n1", "n2"), 1):
        script.append(value, at=1000 * value - 900, by=node)
    script.op("peek", ("list-0",), at=4000, node="n3", value=[shown])
    assert outcome(script, [Durability], primary="n2", statuses=FAILOVER) == expected


def test_nothing_is_concluded_without_the_roles_of_the_nodes():
    assert outcome(with_hole(), statuses=()) == "changed-primary"


@pytest.mark.parametrize(
    ("change", "expected"), [({"role": Role.UNKNOWN}, "rebuilding"), ({"counts": False}, "failed")]
)
def test_a_node_may_show_a_hole_while_it_loads_its_data_but_not_while_it_catches_up(change, expected):
    loading = [replace(sample, **change) if sample.node == "n3" else sample for sample in ONE_PRIMARY]
    assert outcome(with_hole(), statuses=loading) == expected


def test_a_node_may_show_a_part_of_its_data_while_it_is_rebuilt():
    assert outcome(with_hole(("disk-loss", "n3", 3600, 4500))) == "rebuilding"
    in_place = with_hole()
    in_place.contract = in_place.contract.with_copies(resync_invalidates_copy=True)
    assert outcome(in_place) == "rebuilding"


def test_a_disk_that_fakes_flushes_permits_a_hole_only_after_a_power_cut():
    lie = ("lying-flush", "n3", 50, 3800)
    assert outcome(with_hole(lie)) == "failed"
    assert outcome(with_hole(lie, ("power-cut", "n3", 3600, 3700))) == "unreliable-disk"


@pytest.mark.parametrize(("tolerated", "expected"), [(True, "failed"), (False, "unreliable-disk")])
def test_damage_permits_a_hole_only_if_the_contract_does_not_tolerate_it(tolerated, expected):
    script = with_hole(("bit-rot", "n3", 50, 60))
    script.contract = script.contract.with_storage(tolerates_damage=tolerated)
    assert outcome(script) == expected


@pytest.mark.parametrize(("f", "keys"), [("append", ("list-0", "list-1")), ("add", ("set-0", "set-0"))])
def test_separate_lists_and_the_elements_of_a_set_have_no_order(f, keys):
    script = mixed_script(Mode.ASYNC, reports=False)
    script.op(f, keys[0], 1, at=100, node="n1")
    script.op(f, keys[1], 2, at=200, node="n1")
    shown = {keys[0]: [], keys[1]: [2]}
    script.op("peek", tuple(shown), at=300, node="n3", value=list(shown.values()))
    script.final("n1", {key: [value for value in (1, 2) if keys[value - 1] == key] for key in keys})
    result = Sessions().check(script.run(statuses=ONE_PRIMARY))
    assert result.verdict is Verdict.PASSED
    assert {exemption.rule for exemption in result.exemptions} == {"no-shared-order", "replica-lag"}


def test_a_later_write_to_another_list_does_not_hide_a_hole():
    script = Script(Mode.ASYNC, reports=False)
    script.op("append", "list-0", 1, at=100, node="n1")
    script.op("append", "list-0", 2, at=200, returned=700, node="n1")
    script.op("append", "list-1", 3, at=300, node="n1")
    script.op("peek", ("list-0", "list-1"), at=400, node="n3", value=[[2], [3]])
    script.final("n1", {"list-0": [1, 2], "list-1": [3]})
    run = script.run(statuses=ONE_PRIMARY)
    history = History.of(replace(op, process=op.id) if op.f == "append" else op for op in run.history)
    assert Sessions().check(replace(run, history=history)).verdict is Verdict.FAILED


@pytest.mark.parametrize(
    ("node", "statuses", "expected"),
    [
        ("n1", ONE_PRIMARY, "failed"),
        ("n2", ONE_PRIMARY, "replica-lag"),
        ("n2", samples((0, "n1", 1), (4000, "n2", 2)), "changed-primary"),
    ],
)
def test_without_leases_only_the_sole_primary_must_show_its_writes(node, statuses, expected):
    script = with_hole(shown=[], failover=Failover.MANUAL)
    script.op("get", "list-0", at=5000, node=node, value=[1, 2])
    assert outcome(script, [Recency], statuses=statuses) == expected


def test_node_events_show_the_sole_primary():
    script = Script(Mode.ASYNC, failover=Failover.MANUAL)
    script.bootstrap()
    script.append(3, at=100)
    script.op("get", "list-0", at=200, node="n1", value=[])
    assert outcome(script, [Recency], statuses=()) == "failed"
    script.elected("n2", 2, at=150)
    assert outcome(script, [Recency], statuses=()) == "changed-primary"
