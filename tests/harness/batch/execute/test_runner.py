"""The runner, with processes that stand in for runs: what crashes, hangs, lies, is interrupted or is resumed."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.batch.execute import attempts
from harness.batch.execute.attempts import Attempts
from harness.batch.plan.concurrency import Concurrency
from harness.batch.plan.suite import PlannedRun, RecordingPolicy
from harness.batch.record import batch_directory
from harness.batch.record.records import JournalEntry
from harness.errors import DirectoryError
from harness.files import safe_io
from harness.run import signals
from harness.run.interrupts import Interrupts
from harness.scenario import plugin_facts
from harness.verdict import Verdict
from tests.support.fakes import batch
from tests.support.fakes.batch import Watched, planned, states, work
from tests.support.waiting import alive, wait_until

pytestmark = pytest.mark.slow


def errors(directory: Path, *names: str) -> list[str | None]:
    return [test_case.example.error for test_case in work(directory, *names).test_cases]


def journal(directory: Path) -> list[str]:
    return sorted(run.test_case.name for run in batch_directory.read(directory).runs)


def test_runs_start_and_are_reported_in_their_order(tmp_path: Path) -> None:
    watcher, names = Watched(), ["slow-passed", "passed", "failed"]
    result = work(tmp_path, *names, watcher=watcher)
    assert list(states(result).items()) == list(zip(names, ("passing", "passing", "failing"), strict=True))
    assert list(watcher.begun) == names
    assert sorted(watcher.done) == journal(tmp_path) == sorted(names)
    assert [test_case.example.directory for test_case in result.test_cases] == [
        f"test_cases/{name}" for name in names
    ]
    assert (result.verdict, result.interrupted, result.gaps) == (Verdict.FAILED, False, ())


def test_a_run_that_must_be_alone_overlaps_with_no_other(tmp_path: Path) -> None:
    watcher = Watched()
    work(tmp_path, "slow-passed", planned("passed", alone=True), "failed", "crash", jobs=4, watcher=watcher)
    assert watcher.begun == {"slow-passed": set(), "passed": set(), "failed": set(), "crash": {"failed"}}


def test_no_run_starts_during_the_retry_of_a_run_that_lacked_cpu_time(tmp_path: Path) -> None:
    watcher = Watched()
    result = work(
        tmp_path, "starved-beside-another", "passed-after-a-retry", "passed", jobs=2, watcher=watcher
    )
    assert states(result)["starved-beside-another"] == "flaky"
    assert watcher.begun["passed"] == set()


def test_a_run_that_crashes_is_an_error_with_its_last_output(tmp_path: Path) -> None:
    crashed, killed, passed = errors(tmp_path, "crash", "killed", "passed")
    assert crashed.startswith("exit status 1, no results: ")
    assert "RuntimeError: the worker fell over" in crashed
    assert (killed, passed) == ("killed by signal 9", None)


def test_a_run_that_hangs_is_killed_with_all_it_started_and_gets_no_retry(tmp_path: Path) -> None:
    (test_case,) = work(tmp_path, planned("hang", limit_s=2)).test_cases
    assert (test_case.state, test_case.headline) == ("error", "the run did not finish within 2 s")
    assert test_case.example.first_attempt is None
    grandchild = int((tmp_path / "test_cases" / "hang" / "grandchild").read_text())
    wait_until(lambda: not alive(grandchild), "the grandchild is gone", 10)


def test_a_result_that_the_exit_status_contradicts_is_an_error(tmp_path: Path) -> None:
    liar, garbage = errors(tmp_path, "liar", "garbage")
    assert liar == "exit status 3 does not match the recorded verdict, passed"
    assert garbage.startswith("exit status 0, unreadable results (")


def test_a_violation_is_kept_although_its_process_crashes_afterwards(tmp_path: Path) -> None:
    assert work(tmp_path, "failed-then-crash").verdict is Verdict.FAILED


def test_a_skipped_run_starts_no_process(tmp_path: Path) -> None:
    result = work(tmp_path, planned("passed", skipped="no disk"))
    assert (result.verdict, result.test_cases[0].headline) == (Verdict.INCONCLUSIVE, "no disk")
    assert not (tmp_path / "test_cases").exists()


def test_a_run_that_cannot_start_does_not_stop_the_other_runs(tmp_path: Path) -> None:
    (tmp_path / "test_cases" / "passed.stdout").mkdir(parents=True)
    passed, failed = work(tmp_path, "passed", "failed", jobs=1).test_cases
    assert "passed.stdout: cannot be written: Is a directory" in passed.example.first_attempt.why
    assert failed.state == "failing"


def test_runs_on_hosts_go_one_at_a_time_and_only_they_get_the_host_options(tmp_path: Path) -> None:
    def passing(scenario: Path, directory: Path) -> Sequence[str]:
        return str(batch.FAKE), "passed", str(directory)

    runs = [planned(f"{kind}-{number}", kind) for kind in ("ssh", "local") for number in (1, 2)]
    watcher, maker = Watched(), Attempts(Interrupts(), hosts=("--node", "a"), command=passing)
    assert work(tmp_path, *runs, jobs=3, watcher=watcher, maker=maker).verdict is Verdict.PASSED
    assert watcher.begun["local-2"] == {"ssh-1", "local-1"}
    assert "ssh-1" not in watcher.begun["ssh-2"]
    with_hosts = [
        path.stem for path in sorted(tmp_path.glob("test_cases/*.stdout")) if "--node a" in path.read_text()
    ]
    assert with_hosts == ["ssh-1", "ssh-2"]


def test_runs_on_a_users_database_go_one_at_a_time(tmp_path: Path) -> None:
    watcher = Watched()
    work(tmp_path, planned("passed", "external"), planned("slow-passed", "external"), watcher=watcher)
    assert watcher.begun == {"passed": set(), "slow-passed": set()}
    assert not plugin_facts.is_exclusive("compose")


# The budget, resuming, and a full disk


def test_a_run_that_the_budget_cuts_short_is_dropped_and_the_batch_is_inconclusive(tmp_path: Path) -> None:
    watcher = Watched()
    result = work(tmp_path, "hang", "passed", jobs=1, watcher=watcher, budget_s=1)
    assert (result.verdict, result.interrupted) == (Verdict.INCONCLUSIVE, False)
    assert states(result) == {"hang": "not run", "passed": "not run"}
    assert (list(watcher.begun), journal(tmp_path)) == (["hang"], [])


def test_a_resumed_batch_makes_only_the_missing_runs(tmp_path: Path) -> None:
    watcher = Watched()
    work(tmp_path, "failed")
    result = work(tmp_path, "failed", "passed", watcher=watcher, starts=2)
    assert (list(watcher.begun), result.runs, result.verdict) == (["passed"], 2, Verdict.FAILED)


@pytest.mark.parametrize(("budget_s", "state"), [(600, "not run"), (1200, "passing")])
def test_the_budget_includes_the_time_spent_before_a_resume(
    tmp_path: Path, budget_s: int, state: str
) -> None:
    assert states(work(tmp_path, "passed", starts=2, spent_s=600, budget_s=budget_s)) == {"passed": state}


@pytest.mark.parametrize(("name", "made_again"), [("failed", False), ("passed", True)])
def test_a_resume_does_not_repeat_a_failed_run_that_is_missing_from_the_journal(
    tmp_path: Path, name: str, made_again: bool
) -> None:
    watcher, first = Watched(), work(tmp_path, name)
    (tmp_path / "journal.jsonl").write_text('{"test_case": "vio')
    result = work(tmp_path, name, watcher=watcher, starts=2)
    assert (result.verdict, result.gaps, bool(watcher.begun)) == (first.verdict, (), made_again)


@pytest.mark.parametrize(("name", "verdict"), [("passed", Verdict.ERROR), ("failed", Verdict.FAILED)])
@pytest.mark.parametrize("writer", ["add_run", "save_record"])
def test_a_full_disk_ends_the_batch_and_loses_no_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, writer: str, name: str, verdict: Verdict
) -> None:
    def fail(*_: object) -> None:
        raise DirectoryError("No space left on device")

    monkeypatch.setattr(batch_directory, writer, fail)
    result = work(tmp_path, name, "slow-passed", jobs=1)
    assert (result.verdict, states(result)["slow-passed"]) == (verdict, "not run")
    assert "the remaining runs were cancelled: No space left on device" in result.gaps


# Interrupts: the batch runs in a process of its own, so that it can get a real signal.


@pytest.fixture
def start() -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """Return `start(directory, *names)`. The batch ends with the test, even if the test fails."""

    def started(directory: Path, *names: str) -> subprocess.Popen[str]:
        argv = [sys.executable, batch.__file__, str(directory), *names]
        driver = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, start_new_session=True)
        stack.enter_context(driver)
        stack.callback(driver.kill)
        wait_until(lambda: len(list(directory.glob("test_cases/*/pid"))) == 2, "two runs are in progress")
        return driver

    with ExitStack() as stack:
        yield started


def pids(directory: Path) -> list[int]:
    return [int(path.read_text()) for path in sorted(directory.glob("test_cases/*/pid"))]


@pytest.mark.parametrize("number", signals.SIGNALS)
def test_an_interrupt_asks_the_runs_to_end_and_starts_no_more(
    start, tmp_path: Path, number: signal.Signals
) -> None:
    driver = start(tmp_path, "polite", "polite-2", "passed")
    os.killpg(driver.pid, number)
    test_cases = {"polite": "passing", "polite-2": "passing", "passed": "not run"}
    assert json.loads(driver.communicate(timeout=20)[0]) == [True, "inconclusive", test_cases]
    assert (tmp_path / "test_cases" / "polite" / "signals").read_text() == "SIGTERM\n"
    assert not (tmp_path / "test_cases" / "passed").exists()


def test_a_second_interrupt_kills_the_runs_and_keeps_their_results(start, tmp_path: Path) -> None:
    driver = start(tmp_path, "stubborn", "done-but-stubborn")
    running = pids(tmp_path)
    driver.send_signal(signal.SIGINT)
    wait_until(lambda: len(list(tmp_path.glob("test_cases/*/signals"))) == 2, "both saw the first interrupt")
    driver.send_signal(signal.SIGINT)
    test_cases = {"stubborn": "not run", "done-but-stubborn": "passing"}
    assert json.loads(driver.communicate(timeout=20)[0]) == [True, "inconclusive", test_cases]
    assert not any(map(alive, running))


def test_an_interrupted_run_enters_the_journal_only_with_a_violation(start, tmp_path: Path) -> None:
    driver = start(tmp_path, "cut-inconclusive", "cut-failed")
    driver.send_signal(signal.SIGINT)
    test_cases = {"cut-inconclusive": "not run", "cut-failed": "failing"}
    assert json.loads(driver.communicate(timeout=20)[0]) == [True, "failed", test_cases]
    assert journal(tmp_path) == ["cut-failed"]


def test_runs_die_with_a_batch_that_is_killed(start, tmp_path: Path) -> None:
    driver = start(tmp_path, "polite", "polite-2")
    driver.kill()
    driver.communicate(timeout=20)
    wait_until(lambda: not any(map(alive, pids(tmp_path))), "the runs are gone")


def test_a_run_that_passes_only_on_retry_reduces_the_concurrency(tmp_path: Path) -> None:
    scenarios, jobs = [planned("passed").scenario], Concurrency(None)
    most = jobs.most(scenarios)
    for name in ("calm", "disturbed"):
        (tmp_path / name).mkdir()
    work(tmp_path / "calm", "passed", "doubtful", jobs=jobs)
    assert jobs.most(scenarios) == most
    work(tmp_path / "disturbed", "starved-once", jobs=jobs)
    assert jobs.most(scenarios) < most


@pytest.mark.parametrize(
    ("other", "state", "is_final"),
    [
        ("cut-inconclusive", "not run", False),
        ("cut-failed", "failing", True),
        ("inconclusive-at-the-signal", "inconclusive", True),
    ],
)
def test_fail_fast_interrupts_another_run_keeps_its_result_and_does_not_retry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, other: str, state: str, is_final: bool
) -> None:
    monkeypatch.setattr(attempts, "STOP_S", 600)
    result = work(tmp_path, planned(other, limit_s=86_400), "failed-beside-another", "passed", fail_fast=True)
    assert states(result) == {other: state, "failed-beside-another": "failing", "passed": "not run"}
    assert (result.verdict, result.interrupted) == (Verdict.FAILED, False)
    assert (tmp_path / "test_cases" / other / "signals").read_text() == "SIGTERM\n"
    assert not list(tmp_path.glob("test_cases/*-again*"))
    assert (other in journal(tmp_path)) == is_final


def test_fail_fast_kills_a_run_that_does_not_stop_and_keeps_its_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attempts, "STOP_S", 0.1)
    deaf = planned("deaf-with-history", limit_s=86_400)
    result = work(tmp_path, deaf, "failed-beside-another", fail_fast=True)
    assert states(result)[deaf.name] == "not run"
    assert (tmp_path / "test_cases" / deaf.name / "history.jsonl").exists()


def test_the_end_of_the_budget_does_not_delete_a_history_that_was_not_checked(tmp_path: Path) -> None:
    class Killing(Attempts):
        async def make(
            self, run: PlannedRun, directory: Path, left_s: float, *cues: asyncio.Event
        ) -> JournalEntry:
            safe_io.write(directory / "history.jsonl", b"{}\n")
            return batch.entry(run.name, Verdict.INCONCLUSIVE, interrupted=True)

    result = work(tmp_path, "killed", maker=Killing(Interrupts()))
    assert states(result) == {"killed": "not run"}
    assert (tmp_path / "test_cases/killed/history.jsonl").exists()


def test_fail_fast_interrupts_a_simulation_in_a_worker(tmp_path: Path) -> None:
    endless = planned("endless", "sim", recording=RecordingPolicy.COMPARE)
    endless = replace(endless, scenario=replace(endless.scenario, time_limit_s=86_400))
    result = work(tmp_path, endless, "failed", fail_fast=True)
    assert states(result) == {"endless": "not run", "failed": "failing"}
