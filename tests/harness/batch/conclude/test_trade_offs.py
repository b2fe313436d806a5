"""The comparison of modes shows what its own test cases measured, and nothing else."""

import asyncio
import json
import re

import pytest
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.batch.conclude import trade_offs
from harness.batch.execute.attempts import entry_of
from harness.cli import batch_output
from harness.cli.display import Display
from harness.record.batch_result import KnownBadResult, TestCaseState
from harness.record.recording import Recording
from harness.record.result import Disturbance, Latency
from harness.record.summary import summarize
from harness.report import batch_report
from harness.run import lifecycle
from harness.scenario import overrides
from harness.scenario.builtin.fault_scenarios import UNSENT_S
from harness.scenario.builtin.matrix import Plan
from harness.verify.verification import Verification
from nodes.backends.sim.machine import SimulatedMachine
from tests.support.fakes.batch import batch, conclude_suite

pytestmark = pytest.mark.slow

MEASURED = ("latency", "primary-destroyed", "flush-pending")
VALUES = ("latency", "with_slow_replica", "with_dead_replica", "lost_with_primary", "lost_with_power")


def simulate(run, directory):
    summary = summarize(lifecycle.perform(Recording(directory, run.scenario)), directory=None)
    return entry_of(run, summary, directory, 1.0)


@pytest.fixture(scope="module")
def suite():
    """A simulated quick run, without the scenarios that have no column of their own."""
    suite = Verification(Plan(backends=("sim",), quick=True, rate=40.0))
    suite.keep_only([run.name for run in suite.runs if run.test_case.row in MEASURED])
    return suite


@pytest.fixture(scope="module")
def runs(suite, tmp_path_factory):
    return [simulate(run, tmp_path_factory.mktemp("run")) for run in suite.runs]


@pytest.fixture(scope="module")
def result(suite, runs):
    return conclude_suite(suite, batch(*runs))


def compare(runs, test_cases):
    names = {case.name for case in test_cases}
    by_mode = trade_offs.group_by_mode([run for run in runs if run.test_case.name in names])
    return tuple(trade_offs.compare(by_mode, test_cases))


def numbers(result, value):
    return [getattr(trade_off, value).number for trade_off in result.comparison.trade_offs]


def test_each_mode_that_waits_for_a_replica_pays_one_round_trip(result):
    assert [trade_off.mode for trade_off in result.comparison.trade_offs] == [
        "async",
        "semi_sync",
        "semi_sync_memory",
        "sync",
    ]
    round_trip_s = result.comparison.trade_offs[0].round_trip_ms / 1000
    assert [round(median_s / round_trip_s) for median_s in numbers(result, "latency")] == [0, 1, 1, 1]


def test_only_sync_suffers_from_a_slow_or_a_dead_replica(result):
    *others_s, sync_s = numbers(result, "with_slow_replica")
    assert sync_s > 1.3 * max(others_s)
    stopped = [
        trade_off.with_dead_replica.text == "writes stop" for trade_off in result.comparison.trade_offs
    ]
    assert stopped == [False, False, False, True]


def test_the_losses_are_those_of_the_two_scenarios(result):
    lost = {case.name: case.example.lost for case in result.test_cases}
    assert numbers(result, "lost_with_primary") == [lost["async-primary-destroyed"], 0, 0, 0]
    with_power = numbers(result, "lost_with_power")
    assert with_power == [lost["async-flush-pending"], 0, lost["semi_sync_memory-flush-pending"], 0]
    assert all(with_power[::2])


def test_the_rpo_of_async_is_about_the_time_for_which_its_primary_was_isolated(result):
    rpo = result.comparison.trade_offs[0].lost_with_primary.rpo
    assert rpo.lag.isolated and rpo.lag.seconds == pytest.approx(UNSENT_S, abs=0.05)
    assert 0 < rpo.seconds <= rpo.lag.seconds + 0.01
    assert not result.comparison.trade_offs[2].lost_with_power.rpo.lag.isolated
    rtos = [case.example.rto for case in result.test_cases if case.row == "primary-destroyed"]
    assert numbers(result, "rto") == rtos


def test_the_values_follow_the_runs_and_not_the_name_of_the_mode(result, runs):
    of_async = trade_offs.group_by_mode(runs)["async"]
    (trade_off,) = trade_offs.compare({"sync": of_async}, result.test_cases)
    assert replace(trade_off, mode="async") == result.comparison.trade_offs[0]


@pytest.mark.parametrize(
    ("state", "text"), [(TestCaseState.INCONCLUSIVE, "not measured"), (TestCaseState.NOT_RUN, "not run")]
)
def test_a_test_case_that_did_not_pass_shows_no_latency_and_no_safety(result, runs, state, text):
    *_, sync = compare(runs, [replace(case, state=state) for case in result.test_cases])
    assert {getattr(sync, value).text for value in VALUES} == {text}
    assert sync.worst_loss.text == "not measured"


def test_no_latency_is_taken_from_another_scenario(result, runs):
    others = tuple(case for case in result.test_cases if case.row != "latency")
    without = replace(
        result, test_cases=others, comparison=replace(result.comparison, trade_offs=compare(runs, others))
    )
    assert {trade_off.latency for trade_off in without.comparison.trade_offs} == {None}
    assert "Latency" not in batch_report.render(without, None, ())


def test_the_reports_open_with_the_trade_off(result):
    page = batch_report.render(result, None, ())
    assert page.index('id="modes"') < page.index('id="chart"') < page.index('id="matrix"')
    headings = [line for line in batch_report.summary(result).decode().splitlines() if line.startswith("###")]
    assert headings[1] == "### What does each mode cost, and how much can it lose?"


def test_a_quick_run_fits_40_lines(result, capsys):
    store = KnownBadResult(
        name="store",
        what="a store that acknowledges before it flushes",
        caught=True,
        outcome="caught",
        lost=1000,
        directory=None,
        has_defect=True,
    )
    with_store = replace(
        result, coverage=replace(result.coverage, known_bad=(store, *result.coverage.known_bad))
    )
    batch_output.show(with_store, Display(stderr=False), verbose=False)
    # The header, the progress, three further scenarios and the protocol simulation are missing here.
    assert len(capsys.readouterr().out.splitlines()) + 2 + 2 + 3 + 1 <= 40


def shown(result, capsys):
    batch_output.show(result, Display(stderr=False), verbose=False)
    return " ".join(capsys.readouterr().out.split())


def test_the_table_says_which_latencies_cannot_be_told_apart(result, capsys):
    by_mode = {trade_off.mode: trade_off for trade_off in result.comparison.trade_offs}
    assert by_mode["async"].latency.alike == ()
    assert by_mode["sync"].latency.alike == ("semi_sync", "semi_sync_memory")
    assert [trade_off.with_slow_replica.as_healthy for trade_off in by_mode.values()] == [
        True,
        True,
        True,
        False,
    ]
    text = shown(result, capsys)
    assert "Cannot be told apart: all but async (healthy" in text
    assert re.search(r" semi_sync 1\d\d \S+( measured)? same same ", text)
    assert "RTO: in primary-destroyed" in text
    assert "≈ semi_sync, semi_sync_memory" in batch_report.render(result, None, ())


def test_two_modes_are_not_alike_because_both_resemble_a_third(result, capsys):
    alike = {
        "semi_sync_memory": ("semi_sync",),
        "semi_sync": ("semi_sync_memory", "sync"),
        "sync": ("semi_sync",),
    }
    chain = tuple(
        replace(trade_off, latency=replace(trade_off.latency, alike=alike.get(trade_off.mode, ())))
        for trade_off in result.comparison.trade_offs
    )
    text = shown(replace(result, comparison=replace(result.comparison, trade_offs=chain)), capsys)
    assert "Cannot be told apart: semi_sync = semi_sync_memory, semi_sync = sync (healthy)" in text


def with_periods(result, name, **changes):
    """Return a test case of the result, with changes to each period of its run."""
    (test_case,) = (case for case in result.test_cases if case.name == name)
    timing = test_case.example.timing
    stretches = tuple(replace(period, **changes) for period in timing.stretches)
    return replace(test_case, example=replace(test_case.example, timing=replace(timing, stretches=stretches)))


@pytest.mark.parametrize("disturbance", Disturbance)
def test_a_disturbed_latency_is_marked_in_the_table(result, runs, capsys, disturbance):
    test_case = with_periods(result, "sync-latency", disturbances=(disturbance,))
    marked = replace(result, comparison=replace(result.comparison, trade_offs=compare(runs, [test_case])))
    text = shown(marked, capsys)
    assert re.search(r" sync 1\d\d† ", text)
    assert f"† {disturbance}" in text
    assert re.search(rf"\d ms†.*† {disturbance}", batch_report.render(marked, None, ()), re.DOTALL)
    assert "†" not in shown(result, capsys)


def test_the_99th_percentile_rests_on_a_thousand_writes_at_the_chosen_round_trip(tmp_path):
    plan = Plan(modes=(Mode.SYNC,), fault_scenarios=("latency",), backends=("sim",), round_trip_ms=20)
    suite = Verification(plan)
    (trade_off,) = conclude_suite(suite, batch(simulate(*suite.runs, tmp_path))).comparison.trade_offs
    assert trade_off.round_trip_ms == 20
    assert 0.02 < trade_off.latency.number < trade_off.p99.number < 0.06
    assert re.fullmatch(r"1,0\d\d writes", trade_off.p99.detail)


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"called": 300, "acknowledged": 300, "parts": (Latency(p50=0.1),) * 5}, "only 300 writes"),
        ({"called": 1100, "acknowledged": 1000}, "over 1% of the writes were not acknowledged"),
    ],
)
def test_a_99th_percentile_that_the_writes_do_not_support_is_not_shown(result, runs, changes, why):
    (trade_off,) = compare(runs, [with_periods(result, "sync-latency", **changes)])
    assert (trade_off.p99.number, trade_off.p99.detail) == (None, why)
    assert trade_off.latency.number


def test_a_mode_that_stops_waiting_for_a_dead_replica_is_shown_as_degraded(tmp_path):
    plan = Plan(modes=(Mode.SYNC,), fault_scenarios=("latency",), backends=("sim",), rate=20.0)
    suite = Verification(plan, [overrides.of_set("settings.degrade_after_ms=1500")])
    (run,) = suite.runs
    (trade_off,) = conclude_suite(suite, batch(simulate(run, tmp_path))).comparison.trade_offs
    assert trade_off.with_dead_replica.text.endswith(", degraded")
    assert "degraded" not in trade_off.latency.text


def measure_with_slow_machines(directory, monkeypatch, method, delay_s):
    """Return the trade-off of `sync` if a method of the machines takes as long as with emulated processors."""
    original = getattr(SimulatedMachine, method)

    async def delayed(machine):
        await asyncio.sleep(delay_s)
        return await original(machine)

    monkeypatch.setattr(SimulatedMachine, method, delayed)
    plan = Plan(
        modes=(Mode.SYNC,),
        fault_scenarios=("latency",),
        backends=("sim",),
        rate=20.0,
        time_limit_s=12,
        least_timeout_s=10,
    )
    suite = Verification(plan)
    (run,) = suite.runs
    (trade_off,) = conclude_suite(suite, batch(simulate(run, directory))).comparison.trade_offs
    return trade_off


def test_the_observation_of_a_pause_does_not_lengthen_it(tmp_path, monkeypatch):
    trade_off = measure_with_slow_machines(tmp_path, monkeypatch, "stopped", 0.15)
    assert trade_off.with_slow_replica.number is not None
    injections = json.loads((tmp_path / "results.json").read_text())["injections"]
    (slow,) = (injection for injection in injections if injection["fault"] == "slow")
    assert "for up to 0.20 s" in slow["injected"][0]["what"]


@pytest.mark.parametrize(("acknowledged", "text"), [(0, "none in time"), (1, "few in time")])
def test_writes_that_wait_too_long_for_a_slow_replica_are_not_said_to_stop(result, runs, acknowledged, text):
    (trade_off,) = compare(runs, [with_periods(result, "sync-latency", acknowledged=acknowledged)])
    assert trade_off.with_slow_replica.text == text


def test_a_longer_pause_is_followed_by_a_longer_time_to_run(tmp_path, monkeypatch):
    pauses_s = []
    pause = SimulatedMachine.pause

    async def recorded_pause(machine):
        pauses_s.append(asyncio.get_running_loop().time())
        await pause(machine)

    monkeypatch.setattr(SimulatedMachine, "pause", recorded_pause)
    measure_with_slow_machines(tmp_path, monkeypatch, "resume", 0.6)
    assert pauses_s[1] - pauses_s[0] == pytest.approx((0.2 + 0.6) / 0.8)
