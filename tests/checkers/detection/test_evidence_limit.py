"""A run whose evidence reaches its limit is analyzed as a black-box run, and cannot pass."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.record.node_events import EvidenceRecorder, NodeOutputLine
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.report import run_page
from harness.run.context import RunContext
from harness.run.lifecycle import perform
from harness.scenario import scenario_file
from harness.verdict import Verdict
from tests.support.campaigns import black_box
from tests.support.effort import size

pytestmark = pytest.mark.slow

LATE_FAILOVER = """
name: late-failover
backend: sim
mode: {mode}
settings: {settings}
log_limit_mb: 1
workload: {{name: append, clients: 4, rate: 100}}
time_limit_s: 5
faults:
  - {{kill: {{}}, target: n2, at_s: 2, for_s: 0.7}}
  - {{kill: {{}}, target: n3, at_s: 2, for_s: 0.7}}
  - {{kill: {{}}, target: n1, at_s: 2.5, for_s: 2}}
"""


@pytest.fixture(autouse=True)
def as_on_real_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sample the roles, and count each report a hundred times, so that a second of writes fills a megabyte."""
    monkeypatch.setattr(RunContext, "observed", True)
    has_room = EvidenceRecorder._has_room
    monkeypatch.setattr(
        EvidenceRecorder, "_has_room", lambda self, node, size: has_room(self, node, 100 * size)
    )


def late_failover(directory: Path, mode: str, settings: str = "{}") -> RunResult:
    """After the evidence has ended, let the primary go on alone, and then let its replicas replace it."""
    text = LATE_FAILOVER.format(mode=mode, settings=settings)
    result = perform(Recording(directory, scenario_file.parse(text, "the test")))
    last = (directory / "evidence" / "n1.jsonl").read_bytes().splitlines()[-1]
    cut = msgspec.json.decode(last, type=NodeOutputLine)
    assert cut.cut and cut.recv < result.injections[0].from_ns, "the evidence ends before the first fault"
    return result


def test_a_forbidden_loss_after_the_limit_is_found(tmp_path: Path) -> None:
    result = late_failover(tmp_path, "sync", "{bug: absent-member-not-awaited}")
    assert result.verdict is Verdict.FAILED
    assert result.forbidden == result.lost != 0
    assert run_analysis.analyze(Recording(tmp_path)).forbidden == result.forbidden
    assert "is truncated, because it reached 1 MB" in run_page.write_run(Recording(tmp_path)).read_text()


def test_a_violation_that_the_reports_proved_before_the_limit_still_counts(tmp_path: Path) -> None:
    result = late_failover(tmp_path, "quorum", "{bug: ack-before-local-flush}")
    (copies,) = (check for check in result.checks if check.checker == "copies")
    assert copies.verdict is Verdict.FAILED and copies.summary.startswith(
        "the node events reached their size limit"
    )


def test_a_permitted_loss_after_the_limit_is_counted(tmp_path: Path) -> None:
    result = late_failover(tmp_path, "async")
    assert result.verdict is Verdict.INCONCLUSIVE
    unmet = [cause.key for cause in result.causes if cause.verdict is not Verdict.PASSED]
    assert unmet == ["inconclusive/observers/log-limit"]
    assert result.permitted == result.lost != 0
    assert (result.looked_for, result.failovers) == (result.acknowledged, 1)


@pytest.mark.parametrize("seed", range(0, size(10, 60), 2))
def test_the_correct_store_has_no_violation_without_evidence(tmp_path: Path, seed: int) -> None:
    recording = Recording(tmp_path, replace(black_box.scenario(seed), log_limit_mb=0))
    result = perform(recording)
    assert not recording.reports.complete
    assert result.verdict in (Verdict.PASSED, Verdict.INCONCLUSIVE), result.headline


@pytest.mark.parametrize("seed", range(0, size(10, 60), 2))
def test_the_correct_store_has_no_violation_if_its_evidence_ends_halfway(tmp_path: Path, seed: int) -> None:
    result = perform(Recording(tmp_path, replace(black_box.scenario(seed), log_limit_mb=1 + seed % 9)))
    assert result.verdict in (Verdict.PASSED, Verdict.INCONCLUSIVE), result.headline


def test_a_simulation_keeps_all_evidence_because_it_has_no_samples_of_roles(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without both, the analysis misses a failover of this seed, and forbids its losses."""
    monkeypatch.undo()
    recording = Recording(tmp_path, replace(black_box.scenario(160), log_limit_mb=0))
    assert perform(recording).verdict is Verdict.PASSED
    assert recording.reports.complete
