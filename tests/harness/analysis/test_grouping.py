"""Findings are grouped by cause only on evidence, and every result has a headline."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from harness.analysis import checking, run_analysis
from harness.analysis.grouping import group_findings
from harness.api import Evidence, Mode
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    ExplanationLine,
    inconclusive_finding,
    inconclusive_result,
    result_of,
    violation,
)
from harness.api.contract import Guarantee
from harness.history.operation import Outcome
from harness.record.result import RootCause, RunResult, format_ids, ranges
from harness.scenario import assembly
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, ms


def failover(mode=Mode.SEMI_SYNC, holders=("n1", "n2"), final=(0, 3), **options):
    """n3 takes over without the writes 1 and 2, which two reads had seen."""
    script = Script(mode, **options)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    script.write(1, at=200, entry=(1, 2), on=holders)
    script.write(2, at=220, entry=(1, 3), on=holders)
    script.op("get", "list-0", at=250, node="n1", value=[0, 1, 2])
    script.op("get", "list-0", at=270, node="n1", value=[0, 1, 2])
    script.injection("kill", "n1", at=300, until=900)
    script.elected("n3", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.truncated(holders[-1], 1, 2, 3, at=501, follows=2)
    script.write(3, at=600, entry=(2, 2), on=("n3", "n2"), by="n3")
    script.op("get", "list-0", at=700, node="n3", value=[0, 3])
    for node in NODES:
        script.final(node, {"list-0": list(final)})
    return script


def causes_of(script, **expect):
    run = script.run("n3")
    checks = checking.run_checkers(run, (), ())
    return group_findings([*checks, run_analysis.check_expectations(expect, run, checks)])[1]


def test_lost_writes_the_reads_that_saw_them_and_the_broken_list_are_one_cause():
    (cause,) = causes_of(failover())
    assert cause.title == "2 of 4 acknowledged writes were lost, and semi_sync forbids it"
    assert cause.sentence == (
        "At 0.500 s n3 was elected although its log was 2 entries shorter than that of n2, which voted for it. "
        "n2 then deleted the writes."
    )
    assert [(line.text, line.decisive) for line in cause.lines] == [
        ("list-0=1 is on the disks of n1 and n2; n1 acknowledges it", False),
        ("n1 is killed", False),
        ("n3 becomes primary with the votes of n2 and n3; its log lacks the write", True),
        ("n2 deletes the write", False),
    ]
    assert cause.consequences == ("2 reads had seen the lost writes", "1 list is therefore not linearizable")
    assert (cause.operation, cause.lost, cause.injections, cause.lines[2].at_ns) == (1, "1-2", (1,), ms(500))


def test_independent_defects_stay_apart():
    script = failover(final=(0, 3, 9))
    script.op("append", "list-0", 9, at=800, outcome=Outcome.FAIL)
    script.op("get", "list-0", at=150, node="n1", value=[])
    assert [cause.key for cause in causes_of(script)] == [
        "durability/forbidden-loss/voter-held-the-write",
        "durability/failed-writes",
        "recency/fresh-reads/same-primary",
    ]


def test_a_loss_of_writes_with_too_few_copies_follows_from_the_missing_copies():
    (cause,) = causes_of(failover(holders=("n1",)))
    assert (cause.key, cause.lost) == ("copies/ack/replica-copy-missing", "1-2")
    assert cause.consequences[0] == "2 acknowledged writes were lost"


def test_missing_copies_do_not_explain_the_loss_of_a_write_that_a_voter_held():
    keys = [cause.key for cause in causes_of(failover(Mode.SYNC))]
    assert keys == ["durability/forbidden-loss/voter-held-the-write", "copies/ack/replica-copy-missing"]


def test_without_reports_the_explanation_has_neither_holders_nor_votes():
    (cause,) = causes_of(failover(reports=False))
    assert [line.text for line in cause.lines] == [
        "n1 acknowledges list-0=1",
        "n1 is killed",
        "n3 acknowledges writes in place of n1",
        "the final read of n3 lacks the write",
    ]


@pytest.mark.parametrize(
    ("unreached", "shape"),
    [
        (("n2", "n3"), "acknowledged-while-cut-off"),
        (("n3",), "guaranteed-copy-not-destroyed"),
    ],
)
def test_a_primary_is_called_isolated_only_if_it_reached_no_replica(unreached, shape):
    script = failover(reports=False)
    evidence = Evidence(what="probes", shown=True, cut=tuple(("n1", node) for node in unreached))
    partition = script.injection("partition", "n1", at=150, until=900)
    script.injections[-1] = replace(partition, injected=(evidence,))
    (cause,) = causes_of(script)
    assert cause.key == f"durability/forbidden-loss/{shape}"
    times = {line.text: line.at_ns for line in cause.lines}
    assert f"n1 acknowledges list-0={cause.lost_write}" in times
    assert cause.lost_ns == times["n3 acknowledges writes in place of n1"]
    assert ("isolated from all replicas" in cause.sentence) is (len(unreached) == 2)
    assert ("2 writes were acknowledged while too few" in "".join(cause.consequences)) is (
        len(unreached) == 2
    )


@pytest.mark.parametrize("reports", [True, False])
def test_an_explanation_names_the_fault_that_destroyed_the_last_copy(reports):
    script = failover(reports=reports)
    script.injection("slow", "n3", at=150, until=900)
    script.injection("disk-loss", "n2", at=320, until=340)
    last = script.injection("disk-loss", "n1", at=400, until=900)
    script.injection("power-cut", "n2", at=800, until=900)
    (cause,) = (each for each in causes_of(script) if each.lost)
    assert "the fault 'disk-loss' on n1" in cause.sentence and cause.sentence.count("the fault '") == 1
    assert cause.injections[0] == last.id


def test_no_fault_is_said_to_have_destroyed_a_copy_that_a_node_deleted():
    script = failover()
    script.injection("disk-loss", "n1", at=400, until=900)
    assert "last copy" not in causes_of(script)[0].sentence


def test_a_permitted_loss_passes_and_shares_its_explanation_with_an_unmet_expectation():
    expected, permitted = causes_of(failover(Mode.ASYNC, holders=("n1",)), loss="none")
    assert (permitted.verdict, permitted.key) == (Verdict.PASSED, "durability/permitted-loss/failover-suffix")
    assert expected.title == "2 of 4 acknowledged writes were lost, and the scenario expects no loss"
    assert (expected.verdict, expected.lines) == (Verdict.FAILED, permitted.lines)
    assert len(causes_of(failover(), loss="none")) == 1


def check(name, **fields):
    return result_of(name, "", [violation("x", diagnosis=Diagnosis(clause="rule", title=name, **fields))])


@pytest.mark.parametrize(
    ("cause", "involved_ids", "count"),
    [("a", [(1,), (2, 9)], 1), ("a/rule", [], 1), ("a", [(1,), (9,)], 2), ("a/ru", [(1,)], 2)],
)
def test_a_finding_is_grouped_only_if_the_named_cause_explains_all_of_it(cause, involved_ids, count):
    checks, causes = group_findings(
        [check("b", possible_causes=(cause,), involved_ids=involved_ids), check("a", operations=(1, 2))]
    )
    assert len(causes) == count
    assert sorted(place for cause in causes for place in cause.findings) == [(0, 0), (1, 0)]
    assert b"diagnosis" not in msgspec.json.encode(checks)


def test_findings_that_follow_from_each_other_are_one_cause():
    checks = [check("a", possible_causes=("b",)), check("b", possible_causes=("a", "b"))]
    assert len(group_findings(checks)[1]) == 1


def test_causes_fall_back_to_title_or_summary_and_never_mix_verdicts():
    _, causes = group_findings(
        [
            inconclusive_result("a", "no final state"),
            inconclusive_result("b", "no final state"),
            result_of(
                "mine", "", [inconclusive_finding("unsure"), violation("one", "a line"), violation("two")]
            ),
            CheckResult(checker="terse", verdict=Verdict.FAILED, summary="wrong"),
        ]
    )
    summaries = [(cause.key, cause.title, len(cause.findings)) for cause in causes]
    assert summaries == [
        ("mine", "one", 2),
        ("terse", "wrong", 0),
        ("inconclusive/a/unexplained", "no final state", 2),
        ("inconclusive/mine/unexplained", "unsure", 1),
    ]
    assert causes[0].sentence == "The check 'mine' reports this, and 1 more finding: two."
    assert [line.text for line in causes[0].lines] == ["a line"]


LOST = "3 of 1,200 acknowledged writes were lost, and "


@pytest.mark.parametrize(
    ("verdict", "fields", "headline"),
    [
        ("passed", {"lost": 0}, "0 of 1,200 acknowledged writes were lost"),
        ("passed", {"lost": 3}, LOST + "async permits it"),
        ("passed", {}, "no check found a violation, but the run was not checked for lost writes"),
        (
            "failed",
            {"lost": 3, "forbidden": 3, "error": "x", "interrupted": True},
            LOST + "async forbids it",
        ),
        ("failed", {"lost": 3, "forbidden": 1}, LOST + "async forbids 1 of these losses"),
        (
            "failed",
            {"lost": 3, "forbidden": 3, "guarantee": Guarantee.NO_LOSS},
            LOST + "the scenario forbids it",
        ),
        ("error", {"error": "n1 did not start\nits log"}, "n1 did not start"),
        ("inconclusive", {"skipped": "no FUSE"}, "the run was skipped: no FUSE"),
        ("inconclusive", {"interrupted": True}, "the run was interrupted before it could be checked"),
    ],
)
def test_every_outcome_has_a_headline(verdict, fields, headline):
    result = RunResult(
        name="r", verdict=Verdict(verdict), mode="async", seed=0, acknowledged=1200, looked_for=1200
    )
    assert replace(result, **fields).headline == headline


@pytest.mark.parametrize(
    ("lost", "permitted", "lost_write", "start"),
    [
        (93, 93, None, "93 of 212 acknowledged writes were lost, and async permits it; in addition, "),
        (93, 90, None, "93 of 212 acknowledged writes were lost; in addition, "),
        (93, 0, 7, ""),
        (0, 0, None, ""),
    ],
)
def test_the_headline_of_an_inconclusive_run_begins_with_its_loss(lost, permitted, lost_write, start):
    verdict = Verdict.INCONCLUSIVE
    cause = RootCause(verdict=verdict, checker="c", key="k", title="a problem", lost_write=lost_write)
    checks = (CheckResult(checker="c", verdict=verdict, summary=""),)
    result = RunResult(name="r", verdict=verdict, mode="async", seed=0, checks=checks, causes=(cause,))
    assert replace(result, looked_for=212, lost=lost, permitted=permitted).headline == f"{start}a problem"


@given(st.sets(st.integers(0, 40)))
def test_packed_operation_ids_round_trip(ids):
    assert [each for part in ranges(format_ids(ids)) for each in part] == sorted(ids)


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [
        {"lines": ("a plain text",)},
        {"lines": (ExplanationLine(1.5, "a time in seconds"),)},
        {"operations": ["k"]},
        {"sentence": None},
        {"possible_causes": ("sound",), "involved_ids": [1]},
        {"possible_causes": ("sound",), "consequence": "2 reads"},
    ],
)
def test_a_malformed_diagnosis_of_a_plugin_costs_no_other_verdict(fields, monkeypatch):
    class Mine(Checker):
        def __init__(self, name, **more):
            self.name, self.diagnosis = name, Diagnosis(clause="rule", title=name, **more)

        def check(self, _):
            return result_of(self.name, "broken", [violation("broken", diagnosis=self.diagnosis)])

    mine, run = {"sound": Mine("sound"), "odd": Mine("odd", **fields)}, failover().run("n3")
    monkeypatch.setattr(assembly, "checker", lambda asked: mine[asked.name])
    monkeypatch.setattr(run.workload, "checkers", tuple(mine))
    assert [check.verdict for check in checking.run_checkers(run, (), ())] == [Verdict.FAILED, Verdict.ERROR]


@pytest.mark.parametrize("fields", [{"lost": "9" * 5000}, {"steps": [{"at_ns": 10**400, "text": ""}]}])
def test_a_saved_cause_with_an_impossible_number_is_damaged(fields):
    cause = {"verdict": "failed", "checker": "c", "key": "c", "title": "t"}
    msgspec.convert(cause, RootCause)
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(cause | fields, RootCause)
