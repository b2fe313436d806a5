"""Each fault scenario detects a known-bad configuration, and a missed detection is reported."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness import plugins
from harness.api import Mode, UsageError
from harness.api.steps import (
    Wait,
)
from harness.batch.conclude import conclusion
from harness.batch.conclude.history import NightlyHistory
from harness.batch.execute import attempts, retries
from harness.batch.record import batch_directory
from harness.batch.record.records import JournalEntry
from harness.batch.record.test_case import Kind
from harness.nightly.plan_file import load_plan
from harness.nightly.schedule import NightlySuite
from harness.record.batch_result import BatchResult
from harness.record.recording import Recording
from harness.report import tables
from harness.report.links import Links
from harness.run import lifecycle
from harness.scenario.builtin import fault_scenarios
from harness.scenario.builtin.matrix import Plan
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support import nightly_records
from tests.support.campaigns.known_bad import NOT_SIMULATED, KnownBadResult, KnownBadRuns
from tests.support.campaigns.known_bad_configurations import BY_SYSTEM, STORE, KnownBad
from tests.support.command import acked
from tests.support.effort import sample, size
from tests.support.fakes.batch import as_kind, batch, conclude_suite, entry, with_plan
from tests.support.fakes.fuzz_runs import outcome

PASSED, INCONCLUSIVE, ERROR, FAILED = Verdict
ROOT = Path(__file__).parents[3]


def test_every_scenario_of_every_system_has_a_known_bad_configuration_that_the_nightly_runs_run() -> None:
    offered = {
        name for system in plugins.installed("acked.systems") for name in fault_scenarios.of_system(system)
    }
    # The campaign cannot run Compose files, so a system test has the known-bad deployment for this scenario.
    system_tests = (ROOT / "tests/system/compose/test_backend.py").read_text()
    assert "containers-recreated" in offered and "containers-recreated" in system_tests
    offered.remove("containers-recreated")
    unfailing = {fault_scenarios.NONE, fault_scenarios.LATENCY}  # they do not try to find a violation
    known_bad_configurations = [each for system in BY_SYSTEM for each in BY_SYSTEM[system]]
    assert {each.fault_scenario for each in known_bad_configurations} == offered - unfailing
    assert {each.fault_scenario for each in STORE} == fault_scenarios.of_system("reference").keys() - {
        *unfailing
    }


@pytest.mark.parametrize("system", BY_SYSTEM)
def test_each_system_accepts_its_known_bad_configurations_and_their_scenarios_apply(system: str) -> None:
    assert {run.skipped for run in KnownBadRuns(Plan(system=system)).runs} == {None}


SIMULATED = [configuration for configuration in STORE if configuration.fault_scenario not in NOT_SIMULATED]
"""`make test-known-bad` runs the other configurations on real processes."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "configuration", sample(SIMULATED, SIMULATED[::5]), ids=lambda configuration: configuration.fault_scenario
)
def test_each_known_bad_configuration_of_the_store_is_caught_in_simulation(
    tmp_path: Path, configuration: KnownBad
) -> None:
    suite = KnownBadRuns(
        Plan(backends=("sim",), fault_scenarios=(configuration.fault_scenario,)), repeat=size(1, 3)
    )
    runs = [run for run in suite.runs if int(run.name[:2]) == STORE.index(configuration) + 1]
    missed = []
    for run in runs:
        (tmp_path / run.name).mkdir()
        result = lifecycle.perform(Recording(tmp_path / run.name, run.scenario))
        if not (result.verdict is FAILED and (result.lost or not configuration.loses)):
            missed.append(result.headline)
    assert runs and not missed, missed


def conclude(fault_scenario: str, *ends: tuple[Verdict, int | None], repeat: int = 2) -> KnownBadResult:
    suite = KnownBadRuns(Plan(fault_scenarios=(fault_scenario,)), repeat=repeat)
    assert len({run.scenario.seed for run in suite.runs}) == repeat
    runs = (entry(suite.runs[0].test_case.name, verdict, lost=lost) for verdict, lost in ends)
    return suite.conclude(with_plan(batch(*runs), suite.test_cases))


@pytest.mark.parametrize(
    ("fault_scenario", "second", "verdict", "counts"),
    [
        ("primary-destroyed", [(FAILED, 1)], PASSED, (2, 0, 0)),
        ("primary-destroyed", [(PASSED, 0)], FAILED, (1, 0, 1)),
        ("primary-destroyed", [(INCONCLUSIVE, None)], INCONCLUSIVE, (1, 1, 0)),
        ("primary-destroyed", [(FAILED, 0)], INCONCLUSIVE, (1, 1, 0)),
        ("primary-destroyed", [(ERROR, None)], ERROR, (1, 0, 0)),
        ("primary-destroyed", [], INCONCLUSIVE, (1, 0, 0)),
        ("logs-diverge", [(FAILED, 0)], PASSED, (2, 0, 0)),
        ("logs-diverge", [(PASSED, 9)], FAILED, (1, 0, 1)),
    ],
)
def test_a_known_bad_configuration_must_be_caught_in_every_run(
    fault_scenario: str, second: list[Any], verdict: Verdict, counts: tuple[int, ...]
) -> None:
    result = conclude(fault_scenario, (FAILED, 3), *second)
    (test_case,) = result.test_cases
    assert (result.verdict, (test_case.caught, test_case.inconclusive, test_case.missed)) == (verdict, counts)


@pytest.mark.parametrize("plan", [Plan(system="sqlite"), Plan(fault_scenarios=("none",))])
def test_a_choice_without_a_known_bad_configuration_is_refused(plan: Plan) -> None:
    with pytest.raises(UsageError, match="has no known-bad configuration"):
        KnownBadRuns(plan)


def verify(fault_scenario: str, verdict: Verdict, **fields: Any) -> BatchResult:
    """Conclude a matrix in which `async` ends as given on local machines. `quorum` is failed there."""
    modes = (Mode.ASYNC, Mode.SYNC, Mode.QUORUM)
    suite = Verification(
        Plan(modes=modes, fault_scenarios=(fault_scenario, "primary-restarts"), backends=("local", "sim"))
    )
    special = {
        f"async-{fault_scenario}-local": {"verdict": verdict, **fields},
        f"async-{fault_scenario}-sim": {"lost": 5, "permitted": 5},
        f"quorum-{fault_scenario}-local": {"verdict": FAILED},
    }
    return conclude_suite(suite, batch(*(outcome(run, **special.get(run.name, {})) for run in suite.runs)))


@pytest.mark.parametrize("fault_scenario", ["primary-destroyed", "primary-isolated"])
@pytest.mark.parametrize(("verdict", "lost"), [(PASSED, 0), (INCONCLUSIVE, None)])
def test_no_mode_passes_a_scenario_on_machines_where_async_lost_nothing(
    fault_scenario: str, verdict: Verdict, lost: int | None
) -> None:
    test_cases = {
        test_case.name: test_case
        for test_case in verify(fault_scenario, verdict, lost=lost).test_cases
        if test_case.state != "passing"
    }
    assert {name: test_case.state for name, test_case in test_cases.items()} == {
        f"async-{fault_scenario}-local": "inconclusive",
        f"sync-{fault_scenario}-local": "inconclusive",
        f"quorum-{fault_scenario}-local": "failing",
    }
    assert f"async must lose writes in {fault_scenario}" in test_cases[f"sync-{fault_scenario}-local"].why


@pytest.mark.parametrize("fault_scenario", ["primary-destroyed", "primary-isolated"])
@pytest.mark.parametrize(("lost", "state"), [(0, "inconclusive"), (1, "passing")])
def test_the_asynchronous_mirror_passes_only_if_its_isolated_primary_lost_a_write(
    fault_scenario: str, lost: int, state: str
) -> None:
    plan = Plan(system="mirror", modes=(Mode.ASYNC,), fault_scenarios=(fault_scenario,), backends=("local",))
    suite = Verification(plan)
    (planned,) = suite.runs
    run = replace(entry(planned.name, lost=lost, permitted=lost), known_bad_for=planned.known_bad_for)
    (test_case,) = conclude_suite(suite, batch(run)).test_cases
    assert test_case.state == state


WEAK_SCENARIO = """
from msgspec.structs import replace
from harness.api.contract import Mode
from harness.api.planning import KnownBadConfiguration
from nodes.systems.reference import ReferenceSystem

class Store(ReferenceSystem):
    traits = replace(
        ReferenceSystem.traits, known_bad_configurations=(KnownBadConfiguration("primary-restarts", Mode.ASYNC),)
    )
"""


@pytest.mark.slow
def test_check_gives_every_run_of_a_batch_its_recorded_verdict(tmp_path: Path) -> None:
    (tmp_path / "store.py").write_text(WEAK_SCENARIO)
    command = acked(
        *("verify", f"--system={tmp_path}/store.py:Store", "--backend=sim", "--scenario=primary-restarts"),
        *("--mode=async", "--mode=sync", "--set=workload.rate=30", f"--results={tmp_path}", "--json"),
    )
    directory = Path(command.json["directory"])
    journal = {run.test_case.name: run.summary.verdict for run in batch_directory.read(directory).runs}
    assert command.code == 2 and len(journal) == 2
    for test_case in command.json["test_cases"]:
        assert test_case["state"] == "inconclusive" and "known-bad" in test_case["headline"]
        run = directory / test_case["example"]["directory"]
        recorded = json.loads((run / "results.json").read_text())["verdict"]
        checked = acked("check", str(run), "--trust", "--json").json
        assert checked["verdict"] == recorded == journal[test_case["name"]] == test_case["example"]["verdict"]
        assert not any("differs" in warning for warning in checked["warnings"])
    assert acked("check", str(directory)).code == 2
    (directory / "batch.json").unlink()
    killed = acked("check", str(directory), "--json").json
    assert {test_case["state"] for test_case in killed["test_cases"]} == {"inconclusive"}


def test_an_ineffective_run_counts_toward_no_estimate_and_no_table_shows_it_as_passed() -> None:
    result = verify("primary-destroyed", PASSED, lost=0, looked_for=7, failovers=20)
    assert result.comparison.confidence["async on local"].failovers == 0
    side_by_side = tables.side_by_side(result, Links())
    (row,) = (row for row in side_by_side.rows if str(row[0]) == "sync-primary-destroyed")
    assert [str(entry).partition(" (")[0] for entry in row[1:]] == ["inconclusive", "passed"]


@pytest.mark.parametrize(("lost", "flaky"), [(0, False), (2, True)])
def test_a_retry_of_a_known_bad_configuration_passes_only_with_a_loss(lost: int, flaky: bool) -> None:
    missed = replace(entry("a", lost=0, backend="local"), known_bad_for="primary-destroyed")
    retry = replace(missed, summary=replace(missed.summary, lost=lost, permitted=lost))
    combined = retries.combine(missed, retry)
    (test_case,) = conclusion.conclude(batch(combined)).test_cases
    assert test_case.state == ("flaky" if flaky else "inconclusive")
    assert [run.summary.flaky for run in retries.combine_repeated([missed, retry])] == (
        [True] if flaky else [False] * 2
    )


@pytest.mark.parametrize(("lost", "stays_open"), [(0, True), (2, False)])
def test_an_ineffective_run_does_not_close_an_open_finding(lost: int, stays_open: bool) -> None:
    def planned(run: JournalEntry) -> JournalEntry:
        return as_kind(run, Kind.FAULT_SCENARIO, scenario="primary-destroyed")

    known_bad_run = replace(
        nightly_records.run("async", lost=lost, permitted=lost), known_bad_for="primary-destroyed"
    )
    history = nightly_records.past(
        nightly_records.nightly_run("1", planned(nightly_records.run("sync", "loss"))),
        nightly_records.nightly_run("2", planned(known_bad_run), planned(nightly_records.run("sync"))),
    )
    assert bool(history.open) is stays_open


def test_the_other_modes_pass_once_async_has_lost_a_write() -> None:
    assert {
        test_case.state for test_case in verify("primary-destroyed", PASSED, lost=1, permitted=1).test_cases
    } == {
        "passing",
        "failing",
    }


@pytest.mark.parametrize(("losses", "state"), [((0, 0), "inconclusive"), ((0, 3), "passing")])
def test_a_nightly_run_retries_a_missed_known_bad_configuration_and_applies_the_result(
    tmp_path: Path, losses: tuple[int, ...], state: str
) -> None:
    test_cases = (
        "{scenarios: primary-destroyed, modes: [async, sync], backend: local, seeds: {fixed: [0, 1], new: 0}}"
    )
    (tmp_path / "plan.yaml").write_text(f"budget: 1m\nmatrix: [{test_cases}]")
    plan = load_plan(tmp_path / "plan.yaml")
    record = replace(batch().record, test_cases=tuple(each.test_case for each in plan.test_cases))
    batch_directory.save_record(tmp_path, record)
    suite = NightlySuite(plan, batch_directory.read(tmp_path), NightlyHistory())
    while run := suite.next(1000, ()):
        assert (run.limit_s or 0) > sum(
            step.within_s for step in run.scenario.steps if isinstance(step, Wait)
        )
        weak = run.scenario.mode is Mode.ASYNC
        lost = losses[run.scenario.seed] * weak
        summary = replace(
            entry(run.test_case.name, lost=lost, permitted=lost).summary, seed=run.scenario.seed
        )
        made = attempts.entry_of(run, summary, tmp_path, 1)
        assert bool(retries.first_attempt(made)) is (weak and not lost)
        batch_directory.add_run(tmp_path, suite.take(run, made))
    states = {
        test_case.name: test_case.state
        for test_case in conclusion.conclude(batch_directory.read(tmp_path), NightlyHistory()).test_cases
    }
    assert states["primary-destroyed.reference.sync.local"] == state


def test_a_retry_may_show_that_a_scenario_does_not_apply(tmp_path: Path) -> None:
    missed = entry("full", INCONCLUSIVE, backend="local")
    roomy = entry("full", INCONCLUSIVE, skipped="it needed no new space", applies=False)
    first = retries.first_attempt(missed)
    assert first and not retries.combine(missed, roomy).summary.applies
