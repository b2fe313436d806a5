"""What partitions, samples of roles, replies and reads prove about the writes of a system that reports nothing."""

import pytest
from msgspec.structs import replace

from checkers.consistency.dirty_reads import DirtyReads
from checkers.durability.black_box import PROMOTIONS
from checkers.durability.copies import CopiesAtAck
from harness.api import Evidence, Failover, Mode, Role
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.durability import classify_loss
from tests.support.checkers.recorded_runs import NODES, Script, apart, ms, result_text, samples

FIVE = (*NODES, "n4", "n5")


class TestTooFewCopies:
    def short(self, script, **fields):
        script.append(1, **{"at": 1_000, **fields})
        return CopiesAtAck().check(script.run()).verdict is Verdict.FAILED

    def test_a_primary_that_acknowledges_while_cut_off_fails_without_any_loss(self):
        script = Script(Mode.SEMI_SYNC, reports=False)
        script.partition(apart("n1", ("n2", "n3")))
        script.append(1, at=1_000)
        script.append(2, at=6_000)
        result = CopiesAtAck().check(script.run())
        assert result.summary == "of 2 acknowledged writes, 1 could reach too few nodes"
        assert "only n1 could store and confirm the write" in result_text(result)

    @pytest.mark.parametrize(
        ("mode", "links", "short"),
        [
            (Mode.ASYNC, apart("n1", ("n2", "n3")), False),
            (Mode.SEMI_SYNC, apart("n1", ("n2",)), False),
            (Mode.SYNC, apart("n1", ("n2",)), False),  # n3 may pass the write on
            (Mode.SYNC, apart("n2", ("n1", "n3")), True),
            (Mode.HYBRID, apart("n2", ("n1", "n3")), True),
            (Mode.HYBRID, apart("n3", ("n1", "n2")), False),
            (Mode.QUORUM, [("n1", "n2"), ("n1", "n3")], True),
            (Mode.QUORUM, [("n2", "n1"), ("n3", "n1")], True),
            (Mode.SYNC, [("n2", "n1"), ("n1", "n3")], False),
        ],
    )
    def test_a_copy_needs_an_open_link_to_its_node_and_back(self, mode, links, short):
        script = Script(mode, reports=False)
        script.partition(links)
        assert self.short(script) is short

    @pytest.mark.parametrize(
        ("at", "returned", "short"), [(50, 900, False), (900, 5_100, False), (200, 4_000, True)]
    )
    def test_a_partition_proves_a_missing_copy_only_if_it_lasts_from_call_to_reply(self, at, returned, short):
        script = Script(Mode.QUORUM, reports=False)
        script.partition(apart("n1", ("n2", "n3")))
        assert self.short(script, at=at, returned=returned) is short

    def test_dead_nodes_and_several_faults_add_up(self):
        script = Script(Mode.QUORUM, FIVE, reports=False)
        script.partition(apart("n2", ("n1", "n3", "n4", "n5")), until=1_200)
        script.injection("kill", "n2", at=1_100, until=3_000)
        script.injection("pause", "n3", "n4", at=500, until=3_000)
        assert self.short(script, returned=2_000)

    def test_a_fault_without_evidence_proves_nothing(self):
        script = Script(Mode.QUORUM, reports=False)
        kill = script.injection("kill", "n2", "n3", at=500, until=3_000)
        script.injections[-1] = replace(kill, injected=(Evidence(what="they run", shown=False),))
        assert not self.short(script)

    def test_a_write_that_names_no_node_may_have_gone_to_the_majority(self):
        script = Script(Mode.QUORUM, reports=False)
        script.partition(apart("n1", ("n2", "n3")))
        assert not self.short(script, by=None)
        script.injection("kill", "n2", at=500, until=3_000)
        assert self.short(script, by=None)

    @pytest.mark.parametrize(
        ("allows", "marked", "short"),
        [
            ({}, True, True),
            ({"degrades": True}, False, True),
            ({"degrades": True}, True, False),
            ({"degrades_silently": True}, False, False),
        ],
    )
    def test_acknowledging_alone_needs_a_contract_that_allows_it_and_a_mark_or_a_witness(
        self, allows, marked, short
    ):
        script = Script(Mode.SEMI_SYNC, reports=False)
        script.contract = script.contract.with_copies(**allows)
        script.partition(apart("n1", ("n2", "n3")))
        assert self.short(script, degraded=marked) is short

    def test_nothing_permits_the_loss_of_a_write_acknowledged_by_an_isolated_primary(self):
        script = Script(Mode.SEMI_SYNC, reports=False)
        script.partition(apart("n1", ("n2", "n3")))
        script.append(1, at=1_000)
        script.injection("disk-loss", *NODES, at=2_000, until=3_000)
        script.final("n2", {"list-0": []})
        assert classify_loss(script.run("n2")).status == "forbidden"


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
@pytest.mark.parametrize("by", ["n2", "n3", None])
def test_a_promotion_that_every_node_has_heard_of_permits_no_later_loss(mode, by):
    script = Script(mode, reports=False)
    script.injection("promote", "n2", at=500)
    script.append(1, at=5_000, by=by)
    script.injection("power-cut", *NODES, at=6_000, until=7_000)
    script.final(by or "n2", {"list-0": []})
    terms = [(0, "n1", 1), (600, "n2", 2), *[(3_000, "n3", 3)] * (by == "n3")]
    assert classify_loss(script.run(by or "n2", statuses=samples(*terms))).status == "forbidden"


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
@pytest.mark.parametrize("later", [("promote", "n2"), ("disk-loss", *NODES)])
def test_nothing_permits_a_loss_that_a_later_write_to_the_key_had_shown_before(mode, later):
    script = Script(mode, reports=False, failover=Failover.MANUAL)
    script.append(1, at=200)
    script.injection("power-cut", *NODES, at=300, until=400)
    script.append(2, at=900)
    script.injection(*later, at=2_000, until=2_100)
    script.final("n2", {"list-0": [2]})
    assert classify_loss(script.run("n2")).status == "forbidden"


@pytest.mark.parametrize(("offset", "expected"), [(None, "permitted"), (7, "forbidden")])
def test_a_later_write_to_another_key_dates_the_loss_if_the_system_has_one_log(offset, expected):
    script = Script(Mode.ASYNC, reports=False, failover=Failover.MANUAL)
    script.append(1, at=200)
    script.injection("power-cut", *NODES, at=300, until=400)
    script.append(2, at=900, key="list-1")
    script.injection("promote", "n2", at=2_000)
    script.final("n2", {"list-0": [], "list-1": [2]})
    statuses = [replace(sample, offset=offset) for sample in samples((0, "n1", 1), (2_100, "n2", 2))]
    assert classify_loss(script.run("n2", statuses=statuses)).status == expected


@pytest.mark.parametrize("later_fault", ["disk-loss", "bit-rot"])
@pytest.mark.parametrize(
    ("shown_by_n3", "is_forbidden"), [([[], [2]], True), ([[], []], False), ([[1], [2]], False)]
)
def test_no_fault_explains_a_loss_after_every_node_has_shown_a_later_write_without_it(
    later_fault, shown_by_n3, is_forbidden
):
    script = Script(Mode.QUORUM, reports=False)
    script.append(1, at=200)
    script.injection("kill", "n1", at=300, until=400)
    script.append(2, at=900, key="list-1")
    for node, shown in zip(NODES, ([[], [2]], [[], [2]], shown_by_n3), strict=True):
        script.op("peek", ("list-0", "list-1"), at=1_000, node=node, value=shown)
    script.injection(later_fault, "n2", at=2_000, until=2_100)
    script.injection(later_fault, "n1", at=3_000, until=3_100)
    script.final("n1", {"list-0": [], "list-1": [2]})
    assert (classify_loss(script.run()).status == "forbidden") is is_forbidden


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SYNC])
@pytest.mark.parametrize(("shown", "expected"), [([1], "permitted"), ([], "unproved")])
def test_a_loss_is_not_permitted_if_the_primary_lacked_the_write_before_the_permitted_cause(
    mode, shown, expected
):
    script = Script(mode, reports=False)
    script.append(1, at=200)
    script.injection("power-cut", *NODES, at=300, until=400)
    script.op("get", "list-0", at=1_000, value=shown, node="n1")
    script.injection("disk-loss", *NODES, at=2_000, until=2_100)
    script.final("n1", {"list-0": []})
    assert classify_loss(script.run("n1", statuses=samples((0, "n1", 1)))).status == expected


def test_a_node_that_the_write_could_not_reach_need_not_show_anything():
    script = Script(Mode.SEMI_SYNC, reports=False, failover=Failover.MANUAL)
    script.append(1, at=200)
    script.injection("promote", "n3", at=1_000)
    script.final("n2", {"list-0": []})
    assert classify_loss(script.run("n2")).status == "unproved"
    script.partition(apart("n3", ("n1", "n2")))
    assert classify_loss(script.run("n2")).status == "permitted"


@pytest.mark.parametrize(("count", "expected"), [(PROMOTIONS, "forbidden"), (PROMOTIONS + 1, "unproved")])
def test_promotions_that_were_not_examined_leave_a_loss_open(count, expected):
    script = Script(Mode.SYNC, reports=False, failover=Failover.MANUAL)
    script.append(1, at=200)
    for number in range(count):
        script.injection("promote", "n2", at=1_000 + 10 * number)
    script.final("n2", {"list-0": []})
    assert classify_loss(script.run("n2")).status == expected


def test_a_fault_without_declared_effects_never_proves_that_a_node_was_down():
    script = Script(Mode.SYNC, reports=False)
    script.injections = [replace(script.injection("kill", *NODES, at=100, until=5_000), effects=None)]
    script.append(1, at=200)
    script.final("n1", {"list-0": []})
    assert classify_loss(script.run("n1")).status == "unproved"


def test_a_loss_is_unproved_if_the_disks_were_lost_one_after_the_other():
    script = Script(Mode.SYNC, reports=False)
    script.append(1, at=200)
    for number, node in enumerate(NODES, 1):
        script.injection("disk-loss", node, at=1_000 * number, until=1_000 * number + 100)
    script.final("n1", {"list-0": []})
    assert classify_loss(script.run("n1")).status == "unproved"


def test_promoting_an_isolated_node_permits_the_loss_whatever_follows():
    script = Script(Mode.SEMI_SYNC, reports=False, failover=Failover.MANUAL)
    script.partition(apart("n3", ("n1", "n2")), until=4_000)
    script.append(1, at=200)
    script.injection("kill", "n1", "n2", at=3_000, until=9_000)
    script.injection("promote", "n3", at=5_000, aim="most-advanced")
    script.injection("power-cut", "n3", at=6_000, until=7_000)
    script.final("n3", {"list-0": []})
    assert classify_loss(script.run("n3")).status == "permitted"


@pytest.mark.parametrize(("shown", "expected"), [(None, "unproved"), ([], "permitted"), ([1], "forbidden")])
def test_a_read_of_the_promoted_node_decides_whether_its_loss_is_permitted(shown, expected):
    script = Script(Mode.SEMI_SYNC, reports=False, failover=Failover.MANUAL)
    script.append(1, at=200)
    script.injection("promote", "n2", at=1_000)
    if shown is not None:
        script.final("n2", {"list-0": shown}, at=1_010)
    script.injection("power-cut", "n2", at=3_000, until=4_000)
    script.final("n2", {"list-0": []})
    assert (
        classify_loss(script.run("n2", statuses=samples((0, "n1", 1), (1_100, "n2", 2)))).status == expected
    )


@pytest.mark.parametrize(("shown", "expected"), [([], "permitted"), ([1], "forbidden")])
def test_a_blank_primary_may_not_wipe_out_what_its_replicas_hold(shown, expected):
    script = Script(Mode.ASYNC, reports=False)
    script.append(1, at=200)
    script.final("n2", {"list-0": shown}, at=500)
    script.injection("disk-loss", "n1", at=1_000, until=1_100)
    script.final("n1", {"list-0": []})
    assert classify_loss(script.run("n1", statuses=samples((0, "n1", 1)))).status == expected


@pytest.mark.parametrize("steps_down", [True, False])
def test_a_later_write_does_not_date_the_loss_if_its_primary_was_unaware_of_a_promotion(steps_down):
    script = Script(Mode.SEMI_SYNC, reports=False, failover=Failover.MANUAL)
    script.partition(apart("n3", ("n1", "n2")))
    script.append(1, at=1_000)
    script.injection("promote", "n3", at=2_010)
    script.injection("kill", "n3", at=2_100, until=6_000)
    script.append(2, at=2_050)
    script.final("n3", {"list-0": [2]})
    statuses = samples((0, "n1", 1), (6_000, "n3" if steps_down else None, 2))
    assert classify_loss(script.run("n3", statuses=statuses)).status == "permitted"


def test_a_later_write_does_not_date_the_loss_if_it_may_have_gone_to_a_second_primary():
    script = Script(Mode.ASYNC, reports=False, failover=Failover.MANUAL)
    script.injection("promote", "n2", at=100)
    script.append(1, at=1_000, by="n2")
    script.append(2, at=2_000, by="n2")
    script.injection("promote", "n3", at=3_000)
    script.final("n3", {"list-0": [2]})
    alone = samples((0, "n1", 1), (200, "n2", 2), (3_100, "n3", 3))
    rivals = [
        replace(sample, role=Role.PRIMARY, epoch=1) if sample.node == "n1" else sample for sample in alone
    ]
    assert classify_loss(script.run("n3", statuses=alone)).status == "forbidden"
    assert classify_loss(script.run("n3", statuses=rivals)).status == "permitted"


class TestAsynchronousFailover:
    def lost(self, *, at=1_000, by="n1", final_primary="n1"):
        script = Script(Mode.ASYNC, reports=False)
        script.append(1, at=at, by=by)
        script.injection("power-cut", "n1", at=2_000, until=3_000)
        script.final(final_primary, {"list-0": []})
        return script

    @pytest.mark.parametrize("by", ["n1", None])
    @pytest.mark.parametrize(
        ("terms", "expected"),
        [
            ([(3_000, "n1", 1)], "forbidden"),
            ([(3_000, "n1", 2)], "forbidden"),
            ([(3_000, "n1", 3)], "unproved"),
            ([(3_000, "n2", 2), (4_000, "n1", 3)], "permitted"),
        ],
    )
    def test_a_loss_to_a_rival_primary_is_permitted_only_if_role_samples_show_the_rival(
        self, by, terms, expected
    ):
        statuses = samples((0, "n1", 1), (2_000, None, 0), *terms)
        assert classify_loss(self.lost(by=by).run("n1", statuses=statuses)).status == expected

    def test_an_unfenced_primary_may_lose_its_writes_to_a_rival_and_lead_again(self):
        script = self.lost(at=1_500)
        script.contract = script.contract.with_reads(stale_reads=True)
        statuses = [
            replace(sample, role=Role.PRIMARY) if sample.node == "n1" and sample.at_ns < ms(2_000) else sample
            for sample in samples((0, "n1", 0), (500, "n2", 0), (6_000, "n1", 0))
        ]
        assert classify_loss(script.run("n1", statuses=statuses)).status == "permitted"

    def test_the_winning_primary_may_not_lose_a_write_that_it_has_shown(self):
        script = self.lost(final_primary="n2")
        statuses = samples((0, "n1", 1), (2_500, "n2", 2))
        assert classify_loss(script.run("n2", statuses=statuses)).status == "permitted"
        script.op("peek", ("list-0",), at=1_500, node="n2", value=[[1]], outcome=Outcome.OK)
        assert classify_loss(script.run("n2", statuses=statuses)).status == "forbidden"

    @pytest.mark.parametrize(("stale_reads", "expected"), [(False, "forbidden"), (True, "permitted")])
    def test_a_former_primary_may_go_on_only_if_nothing_fences_it(self, stale_reads, expected):
        script = self.lost(at=1_500, final_primary="n2")
        script.contract = script.contract.with_reads(stale_reads=stale_reads)
        assert (
            classify_loss(script.run("n2", statuses=samples((0, "n1", 1), (500, "n2", 2)))).status == expected
        )


@pytest.mark.parametrize(
    ("later", "failed"),
    [({}, True), ({"degraded": True}, False), ({"role": None}, False)],
)
def test_a_primary_may_show_an_unanswered_write_alone_only_if_it_may_have_degraded(later, failed):
    script = Script(Mode.SEMI_SYNC, reports=False, degrades=True)
    script.partition(apart("n1", ("n2", "n3")))
    script.op("append", "list-0", 1, at=200, outcome=Outcome.INFO)
    script.op("get", "list-0", at=900, value=[1], node="n1")
    script.injection("disk-loss", "n1", at=2_000, until=3_000)
    script.final("n2", {"list-0": []})
    statuses = [
        replace(sample, **later) if sample.node == "n1" and sample.at_ns >= ms(1_000) else sample
        for sample in samples((0, "n1", 1), (2_500, "n2", 2))
    ]
    result = DirtyReads().check(script.run("n2", statuses=statuses))
    assert (result.verdict is Verdict.FAILED) is failed
