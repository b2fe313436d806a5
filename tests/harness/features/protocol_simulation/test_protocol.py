"""`fuzz` and `verify` include the protocol simulator in their verdicts and reports, and `run` replays it."""

import asyncio
import json
import math
import re
import shlex
import shutil
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.batch.execute.attempts import Attempts, entry_of
from harness.batch.execute.simulation import unchecked_result
from harness.batch.plan.suite import PlannedRun
from harness.batch.record.records import JournalEntry
from harness.batch.record.test_case import Kind
from harness.features.protocol_simulation import protocol
from harness.record.batch_result import PROTOCOL
from harness.record.summary import summarize
from harness.scenario.builtin.matrix import Plan
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support.command import acked
from tests.support.fakes.batch import batch, conclude_suite
from tests.support.fakes.fuzz_runs import outcome

VERIFY = ("verify", "--backend=sim", "--mode=quorum")
FUZZ = ("fuzz", "--seed=1", "--seeds=10", "--mode=quorum")
BUG = "--set=settings.bug=vote-forgotten-by-a-restart"


@pytest.fixture(autouse=True)
def _passing_scenarios(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Let every scenario pass at once, so that only the protocol simulator does any work."""
    real = Attempts.make

    async def make(
        self: Attempts, planned: PlannedRun, directory: Path, left_s: float, *cues: asyncio.Event
    ) -> JournalEntry:
        if planned.protocol or planned.is_ruled_out:
            return await real(self, planned, directory, left_s, *cues)
        summary = summarize(unchecked_result(planned.scenario), directory=None)
        if planned.test_case.kind is Kind.KNOWN_BAD:
            return entry_of(planned, replace(summary, verdict=Verdict.FAILED, lost=1), directory, 0.0)
        return entry_of(planned, replace(summary, verdict=Verdict.PASSED), directory, 0.0)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Attempts, "make", make)
    monkeypatch.setattr(protocol, "SCHEDULES", 4)
    monkeypatch.setattr(protocol, "QUICK_SCHEDULES", 4)


def saved(directory: str = "runs/latest") -> dict[str, Any]:
    return json.loads(Path(directory, "batch.json").read_text())


@pytest.mark.slow
@pytest.mark.parametrize("command", [VERIFY, (*FUZZ, "--no-shrink")])
def test_a_violation_fails_the_command_and_the_printed_command_replays_it(command: tuple[str, ...]) -> None:
    code, out, _ = acked(*command, BUG)
    (finding,) = saved()["findings"]
    assert code == 1 and out.splitlines()[-1].startswith("1 failed")
    name = f"quorum-{PROTOCOL}" if command is VERIFY else PROTOCOL
    failure = ET.parse("runs/latest/junit.xml").find(f".//testcase[@name='{name}']/failure")
    assert failure is not None
    for text in (out, failure.text or "", Path("runs/latest/report.html").read_text()):
        assert finding["title"] in text and "n1 becomes the primary of epoch 101" in text
    replay = shlex.split(re.findall(r"repeat +\S*acked (.*)", out)[0])
    assert acked(*replay)[0] == 1
    assert saved()["findings"][0]["example"]["causes"] == finding["example"]["causes"]
    assert acked(*replay, "--set=settings.bug=null")[0] == 0


def test_with_fail_fast_a_violation_in_the_simulator_prevents_all_other_runs() -> None:
    code, out, _ = acked(*VERIFY, BUG, "--fail-fast", "--no-shrink")
    assert code == 1 and "All runs used simulated machines" not in out
    ran = [case["name"] for case in saved()["test_cases"] if case["state"] != "not run"]
    assert ran == [f"quorum-{PROTOCOL}"]


def test_the_searches_wait_until_every_scenario_has_ended_or_was_canceled() -> None:
    plan = Plan(modes=(Mode.SYNC,), fault_scenarios=("primary-destroyed", "primary-restarts"))
    suite = Verification(replace(plan, with_protocol=True))
    first = suite.next(math.inf, ())
    second = suite.next(math.inf, ())
    suite.take(first, outcome(first))
    assert suite.next(math.inf, ()) is None
    suite.cancel(second)
    assert suite.next(math.inf, ()).protocol.mode is Mode.SYNC
    assert {scenario.backend for scenario in suite.scenarios} == {"local"}


@pytest.mark.parametrize("fail_fast", [False, True])
def test_the_searches_of_a_quick_run_take_turns_beside_the_scenarios(fail_fast: bool) -> None:
    suite = Verification(Plan(quick=True, with_protocol=True), fail_fast=fail_fast)
    started = list(iter(lambda: suite.next(1.0, ()), None))
    search = started.pop(0 if fail_fast else -1)
    assert len(started) == 24 and not any(run.protocol for run in started)
    for mode in (Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY, Mode.SYNC):
        suite.take(search, outcome(search))
        search = suite.next(1.0, ())
        assert (search.protocol.mode, search.protocol.schedules) == (mode, protocol.QUICK_SCHEDULES)
        assert suite.next(1.0, ()) is None


def test_a_violation_in_the_simulator_fails_a_quick_run() -> None:
    assert acked(*VERIFY, "--quick", BUG, "--no-shrink").code == 1
    assert [case["name"] for case in saved()["test_cases"] if case["state"] == "failing"] == [
        f"quorum-{PROTOCOL}"
    ]


def test_simulated_elections_are_not_failovers_of_the_matrix() -> None:
    plan = Plan(modes=(Mode.SYNC,), fault_scenarios=("primary-destroyed",), expect_no_loss=True)
    suite = Verification(replace(plan, with_protocol=True))
    result = conclude_suite(
        suite, batch(*(outcome(run, failovers=9 if run.protocol else 0) for run in suite.runs))
    )
    assert (result.verdict, result.totals.failovers, result.totals.runs) == (Verdict.INCONCLUSIVE, 0, 1)
    assert list(result.comparison.without_failover) == ["sync"]


def test_with_fail_fast_the_matrix_follows_a_simulation_that_passed() -> None:
    assert acked(*VERIFY, "--fail-fast")[0] == 0


@pytest.mark.slow
@pytest.mark.parametrize("command", [VERIFY, FUZZ])
def test_a_pass_has_one_line_and_survives_a_resume(command: tuple[str, ...]) -> None:
    code, out, _ = acked(*command, "--resume=batch")
    first, page = saved("batch"), Path("batch/report.html").read_text()
    assert code == 0 and "simulated election" in first["coverage"]["protocol"]
    assert [line for line in out.splitlines() if "rotocol" in line] == [first["coverage"]["protocol"]]
    assert first["coverage"]["protocol"] in page and "A node receives log entries: as a primary" in page
    assert acked(*command, "--resume=batch")[0] == 0
    assert all(saved("batch")[field] == first[field] for field in ("coverage", "notes"))


@pytest.mark.parametrize(
    "command", [(*VERIFY, "--probe"), (*VERIFY, "--scenario=switchover"), (*FUZZ, "--fault=kill")]
)
def test_a_selection_leaves_the_simulator_out(command: tuple[str, ...]) -> None:
    acked(*command, BUG)
    assert not saved()["coverage"]["protocol"] and not saved()["findings"]


@pytest.mark.slow
@pytest.mark.parametrize("command", [(*VERIFY, "--mode=hybrid", "--exclude=combinations"), FUZZ])
def test_the_progress_the_summary_and_the_reports_have_one_count(command: tuple[str, ...]) -> None:
    """The last line counts test cases, so each of them must have one run here."""
    _, out, progress = acked(*command)
    result = saved()
    reports = (Path("runs/latest", name).read_text() for name in ("report.html", "summary.md"))
    counts = [
        *map(int, re.findall(r"Starting (\d+) runs", progress)),
        *(int(re.findall(r"(\d+) runs in \d", report)[0]) for report in reports),
        int(re.findall(r"(\d+) passed", out.splitlines()[-1])[0]),
    ]
    assert counts == [result["runs"]] * 4
    if command is not FUZZ:
        junit = ET.parse("runs/latest/junit.xml").getroot()
        assert len(result["test_cases"]) == int(junit.attrib["tests"])
        assert int(junit.attrib["tests"]) - int(junit.attrib["skipped"]) == result["runs"]


def test_a_search_without_acknowledged_writes_is_inconclusive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol, "SCHEDULES", 0)
    code, out, _ = acked(*VERIFY)
    assert code == 2 and "no write was acknowledged" in out


@pytest.mark.parametrize("text", ['{"system": 1}', '{"system": "reference", "mode": "quorum"}'])
def test_a_damaged_schedule_is_a_usage_error(text: str) -> None:
    Path("x.schedule.json").write_text(text)
    assert "is not a valid schedule" in json.loads(acked("run", "x.schedule.json", "--json")[1])["error"]


def test_check_lists_what_a_killed_verify_did_not_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Verification, "next", lambda *_: None)
    acked(*VERIFY)
    shutil.copytree("runs/latest", "killed", ignore=shutil.ignore_patterns("batch.json"))
    code, out, _ = acked("check", "killed", "--json")
    states = {each["name"]: each["state"] for each in json.loads(out)["test_cases"]}
    assert code == 2 and f"quorum-{PROTOCOL}" in states
    assert states == {each["name"]: each["state"] for each in saved()["test_cases"]}


@pytest.mark.slow
@pytest.mark.parametrize(
    "change,verdict,message",
    [
        ({}, "passed", ""),
        ({"target": "primry"}, "error", "unknown target 'primry'"),
        ({"on": "n4"}, "error", "unknown node 'n4'"),
        ({"trigger": "after-send-apend"}, "error", "did you mean 'after-send-append'?"),
        ({"trigger": "after-send-take-over"}, "inconclusive", "after-send-take-over at 300 ms was never"),
        ({"trigger": "before-disk-renam"}, "inconclusive", "never injected"),
        ({"trigger": "", "at_ms": 500_000}, "inconclusive", "never injected"),
    ],
)
def test_a_replay_passes_only_if_its_faults_were_injected(
    change: dict[str, Any], verdict: str, message: str
) -> None:
    fault = {"at_ms": 300, "action": "kill", "target": "self", "for_ms": 50, "trigger": "after-send-append"}
    schedule = {"seed": 1, "nodes": 3, "settings": {"segment_kb": 4}, "interval_ms": 50, "end_ms": 900}
    search = {"system": "reference", "mode": "quorum", "replay": schedule | {"faults": [fault | change]}}
    Path("x.schedule.json").write_text(json.dumps(search))
    out = acked("run", "x.schedule.json").out
    assert saved()["verdict"] == verdict and message in " ".join(out.split())


def test_a_replay_refuses_a_misspelled_setting() -> None:
    schedule = {"seed": 1, "nodes": 3, "settings": {"segmnt_kb": 4}, "interval_ms": 50, "end_ms": 900}
    search = {"system": "reference", "mode": "quorum", "replay": schedule | {"faults": []}}
    Path("x.schedule.json").write_text(json.dumps(search))
    out = acked("run", "x.schedule.json").out
    assert saved()["verdict"] == "error" and "did you mean 'segment_kb'?" in " ".join(out.split())


@pytest.mark.slow
def test_expect_no_loss_applies_to_the_search_and_to_its_replay() -> None:
    command = ("verify", "--backend=sim", "--mode=async", "--no-shrink")
    assert "Protocol simulation: passed" in acked(*command)[1]
    code, out, _ = acked(*command, "--expect-no-loss")
    assert code == 1 and [each["key"] for each in saved()["findings"]] == [f"{PROTOCOL}/lost-write"]
    assert "broke its guarantee" not in " ".join(out.split())
    assert acked(*shlex.split(re.findall(r"repeat +\S*acked (.*)", out)[0]))[0] == 1
