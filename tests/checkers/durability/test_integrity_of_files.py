"""Corrupt files are a violation, unless a fault permits them."""

import pytest
from msgspec.structs import replace

from checkers.durability.integrity import Integrity
from harness.analysis import checking, grouping, servers
from harness.api import Inspection, Role
from harness.api.checker import Diagnosis, StatusSample, result_of, violation
from harness.api.interfaces import BY_THE_END, Corruption
from harness.api.machine import UnexpectedExit
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, ms, result_text

SOUND, DAMAGED = Inspection(by="fsck"), Inspection(by="fsck", damage=("page 7 is never used",))
REPORT = Corruption(node="n2", at_ns=ms(5000), lines=("PANIC: bad page",), place="logs/n2/server.log:7")


def after(fault, *targets, at=1000, **storage):
    script = Script(reports=False)
    script.contract = script.contract.with_storage(**storage)
    script.injection(fault, *targets, at=at, until=at + 100)
    return script


def verdict_of(script, report=REPORT, primaries=("n1",)):
    statuses = [
        StatusSample(at_ns=ms(2000 + index), node=node, role=Role.PRIMARY)
        for index, node in enumerate(primaries)
    ]
    return Integrity().check(script.run(logged_corruption=[report], statuses=statuses)).verdict


@pytest.mark.parametrize(
    "second,fault,verdict",
    [
        (SOUND, "bit-rot", Verdict.PASSED),
        (DAMAGED, "power-cut", Verdict.FAILED),
        (DAMAGED, "flush-error", Verdict.FAILED),
        (DAMAGED, "bit-rot", Verdict.PASSED),
        (DAMAGED, "lying-flush", Verdict.PASSED),
    ],
)
def test_damage_is_a_violation_unless_a_disk_caused_it(
    second: Inspection, fault: str, verdict: Verdict
) -> None:
    result = Integrity().check(after(fault, "n1").run(inspections={"n1": SOUND, "n2": second}))
    assert result.verdict is verdict
    assert ("fsck found corruption on n2: page 7" in result_text(result)) is (second is DAMAGED)


def test_a_run_without_inspections_is_not_checked() -> None:
    run = Script().run()
    assert not Integrity().fits(run)
    assert not Integrity().check(run).applies


@pytest.mark.parametrize(
    ("script", "verdict"),
    [
        (after("power-cut", "n2"), Verdict.FAILED),
        (after("power-cut", "n2", at=4950), Verdict.PASSED),
        (after("bit-rot", "n2"), Verdict.PASSED),
        (after("bit-rot", "n2", at=6000), Verdict.FAILED),
        (after("lying-flush", "n1"), Verdict.PASSED),
        (after("lying-flush", "n3"), Verdict.FAILED),
        (after("bit-rot", "n3"), Verdict.FAILED),
        (after("bit-rot", "n3", tolerates_damage=False), Verdict.PASSED),
        (after("disk-loss", "n3"), Verdict.FAILED),
        (after("disk-loss", "n3", tolerates_erasure=False), Verdict.PASSED),
        (after("flush-error", "n2"), Verdict.FAILED),
        (after("flush-error", "n2", intact_after_disk_errors=False), Verdict.PASSED),
        (after("flush-error", "n3", intact_after_disk_errors=False), Verdict.FAILED),
    ],
)
def test_which_faults_permit_a_report_of_the_replica_n2(script, verdict):
    assert verdict_of(script) is verdict


def test_damage_on_a_replica_may_spread_if_it_is_promoted_or_another_node_is_erased():
    script = after("lying-flush", "n3")
    assert verdict_of(script, primaries=("n3", "n1")) is Verdict.PASSED
    script.injection("disk-loss", "n2", at=3000, until=3100)
    assert verdict_of(script) is Verdict.PASSED


def test_damage_permits_nothing_once_the_node_has_been_erased():
    script = after("bit-rot", "n2")
    script.injection("disk-loss", "n2", at=3000, until=3100)
    assert verdict_of(script) is Verdict.FAILED
    assert verdict_of(script, replace(REPORT, at_ns=BY_THE_END)) is Verdict.PASSED


def test_an_unfinished_copy_is_no_violation():
    assert verdict_of(after("kill", "n2"), replace(REPORT, in_unfinished_copy=True)) is Verdict.PASSED


def test_permitted_corruption_is_shown_with_its_reason():
    check = Integrity().check(after("bit-rot", "n2").run(logged_corruption=[REPORT]))
    _, (cause,) = grouping.group_findings([check])
    assert cause.title == "n2 reported corruption: PANIC: bad page"
    assert cause.sentence == "Acked had injected bit-rot at 1.000 s on n2."


def test_corruption_is_the_first_cause():
    lost = Diagnosis(clause="forbidden-loss", title="lost", operations=[1], lost=True)
    durability = result_of("durability", "lost", [violation("lost", diagnosis=lost)])
    integrity = Integrity().check(after("power-cut", "n2").run(logged_corruption=[REPORT]))
    _, causes = grouping.group_findings([durability, integrity])
    assert [cause.key for cause in causes] == ["integrity", "durability/forbidden-loss"]


@pytest.mark.parametrize(
    ("last_line", "keys"),
    [
        ("PANIC: bad page", ["servers/crash/panic/bad-page"]),
        ("PANIC:  bad  page", ["servers/crash/panic/bad-page"]),
        ("PANIC: other bug", ["integrity", "servers/crash/panic/other-bug"]),
    ],
)
def test_a_crash_that_quotes_the_report_keeps_its_key_and_adds_none(last_line, keys):
    crash = UnexpectedExit(
        node="n2", process="server", at_ns=REPORT.at_ns, status=-6, crashed_by="panic", last_line=last_line
    )
    run = after("power-cut", "n2").run(logged_corruption=[REPORT], unexpected_exits=(crash,))
    _, causes = grouping.group_findings([Integrity().check(run), servers.check_servers(run, acknowledged=1)])
    assert [cause.key for cause in causes] == keys


def test_a_crash_that_quotes_the_report_precedes_a_loss():
    lost = Diagnosis(clause="forbidden-loss", title="lost", operations=[1], lost=True)
    durability = result_of("durability", "lost", [violation("lost", diagnosis=lost)])
    crash = UnexpectedExit(
        node="n2", process="server", at_ns=REPORT.at_ns, status=-6, crashed_by="panic", last_line="bad page"
    )
    run = after("power-cut", "n2").run(logged_corruption=[REPORT], unexpected_exits=(crash,))
    checks = [durability, Integrity().check(run), servers.check_servers(run, acknowledged=1)]
    _, causes = grouping.group_findings(checks)
    assert [(cause.checker, cause.wrong_data) for cause in causes] == [
        ("servers", True),
        ("durability", False),
    ]


@pytest.mark.parametrize("evidence", [{"logged_corruption": [REPORT]}, {"inspections": {"n2": DAMAGED}}])
def test_a_workload_that_chooses_its_checkers_does_not_hide_corruption(evidence):
    checks = checking.run_checkers(after("power-cut", "n2").run(**evidence), (), (), usual=["copies"])
    assert [check.checker for check in checks if check.verdict is Verdict.FAILED] == ["integrity"]
