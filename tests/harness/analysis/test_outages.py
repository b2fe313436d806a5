"""An outage gets a warning if it began while no fault was active, and while the host had enough CPU time."""

import pytest
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.analysis.outages import find_warnings
from harness.record.recording import Recording
from harness.record.result import Outage
from harness.record.starvation import StarvationPeriod
from tests.support.checkers.recorded_runs import Script, ms
from tests.support.fakes.run import FakeRun

OUTAGE = Outage(from_ns=ms(3_000), seconds=2.0, faults=(), ended=True)


@pytest.mark.parametrize(
    ("at", "until", "warns"),
    [
        pytest.param(1_000, 2_000, True, id="healed earlier"),
        pytest.param(4_000, 4_500, True, id="injected during the outage"),
        pytest.param(6_000, 7_000, True, id="injected later"),
        pytest.param(2_000, 3_100, False, id="active at the start"),
        pytest.param(3_100, 3_200, False, id="injected just after the last acknowledgement"),
        pytest.param(1_000, None, False, id="never healed"),
    ],
)
def test_only_a_fault_at_the_start_explains_an_outage(at, until, warns):
    fault = Script().injection("pause", "n1", at=at, until=until)
    assert bool(find_warnings([OUTAGE], [fault], [])) == warns


@pytest.mark.parametrize(("until", "warns"), [(2_900, True), (3_400, True), (3_600, False)])
def test_a_starved_host_explains_an_outage(until, warns):
    starved = StarvationPeriod(from_ns=ms(2_000), until_ns=ms(until), late_s=1.0, waiting=1.0)
    assert bool(find_warnings([OUTAGE], [], [starved])) == warns


@pytest.mark.parametrize(("seconds", "warns"), [(0.7, False), (10.0, True)])
def test_slow_machines_may_pause_briefly(seconds, warns):
    outage = Outage(from_ns=ms(3_000), seconds=seconds, faults=(), ended=True)
    assert bool(find_warnings([outage], [], [], patience_s=240)) == warns


def test_several_outages_share_one_warning():
    brief = Outage(from_ns=ms(1_000), seconds=0.6, faults=(), ended=True)
    (warning,) = find_warnings([brief, OUTAGE], [], [])
    assert "2.00 s began at 3.000 s" in warning and "longest of 2" in warning


def test_the_result_of_a_run_has_the_warning(tmp_path, monkeypatch):
    monkeypatch.setattr(run_analysis.statistics, "_outages", lambda *_: [OUTAGE])
    monkeypatch.setattr(run_analysis.starvation, "read", lambda directory: [])
    (warning,) = FakeRun(tmp_path).execute().warnings
    assert "while no fault was active" in warning


@pytest.mark.parametrize(("crash_points_s", "warns"), [(0.0, True), (5.0, False)])
def test_a_search_for_crash_points_explains_its_outages(tmp_path, monkeypatch, crash_points_s, warns):
    monkeypatch.setattr(run_analysis.statistics, "_outages", lambda *_: [OUTAGE])
    monkeypatch.setattr(run_analysis.starvation, "read", lambda directory: [])
    run = FakeRun(tmp_path)
    run.execute()
    recording = Recording(tmp_path, replace(run.scenario, crash_points_s=crash_points_s))
    warnings = run_analysis.analyze(recording).warnings
    assert any("while no fault was active" in warning for warning in warnings) == warns
