"""The campaign skips only the chosen flushes, and counts a bug only if its control run passes."""

import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.record.batch_result import BatchResult
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS
from harness.verdict import Verdict
from tests.support.campaigns import skip_flush
from tests.support.campaigns.missing_flush_bugs import BUGS
from tests.support.campaigns.missing_flushes import MissingFlushRuns
from tests.support.fakes.batch import batch, entry

pytestmark = pytest.mark.slow


def perform(
    directory: Path, bugs: list[str], failing: list[str], log: bytes = skip_flush.MESSAGE
) -> tuple[list[str], BatchResult]:
    """Return the names of the runs that a campaign starts, and its result, if only the `failing` runs fail."""
    (directory / "run/logs/n1").mkdir(parents=True)
    (directory / "run/logs/n1/server.log").write_bytes(log)
    suite = MissingFlushRuns({name: BUGS[name] for name in bugs}, seed=1)
    started = []
    while run := suite.next(60, ()):
        started.append(run.name)
        ended = entry(run.name, Verdict.FAILED if run.name in failing else Verdict.PASSED)
        suite.take(run, replace(ended, summary=replace(ended.summary, directory="run")))
    return started, suite.conclude(replace(batch(), directory=directory))


def test_the_likeliest_scenarios_exist() -> None:
    assert {name for bug in BUGS.values() for name in bug.likeliest} <= FAULT_SCENARIOS.keys()


@pytest.mark.parametrize(
    ("log", "verdict"), [(skip_flush.MESSAGE, Verdict.PASSED), (b"", Verdict.INCONCLUSIVE)]
)
def test_bugs_share_a_control_run_and_must_have_skipped_a_flush(
    tmp_path: Path, log: bytes, verdict: Verdict
) -> None:
    failing = ["redis-incremental.early-power-cut", "redis-manifest.early-power-cut"]
    started, result = perform(tmp_path, ["redis-incremental", "redis-manifest"], failing, log)
    assert sorted(started) == [*failing, "unmodified-redis.early-power-cut"]
    assert result.verdict is verdict


@pytest.mark.parametrize(
    ("bug", "verdict"), [("mariadb-binlog", Verdict.FAILED), ("etcd-snapshot", Verdict.PASSED)]
)
def test_a_failure_that_also_occurs_without_the_bug_is_a_miss(
    tmp_path: Path, bug: str, verdict: Verdict
) -> None:
    control = f"unmodified-{BUGS[bug].server.adapter.lower()}.all-lose-power"
    started, result = perform(tmp_path, [bug], [f"{bug}.all-lose-power", control])
    assert f"{bug}.switchover" in started
    assert (result.verdict, result.headline) == (verdict, "0 of 1 bug detected")


@pytest.mark.needs("cc")
def test_the_library_skips_a_flush_only_if_all_conditions_are_met(tmp_path: Path) -> None:
    def is_skipped(**conditions: str) -> bool:
        variables = skip_flush.environment(conditions, tmp_path)
        # The kernel refuses to flush this device.
        flush = subprocess.run(["sync", "/dev/null"], env=variables, capture_output=True, check=False)
        assert (skip_flush.MESSAGE in flush.stderr) == (flush.returncode == 0)
        return flush.returncode == 0

    assert is_skipped(file="null$", title="^sync", if_exists="/", unless_exists="missing")
    assert not is_skipped(file="zero$")
    assert not is_skipped(title="postgres")
    assert not is_skipped(if_exists="missing")
    assert not is_skipped(unless_exists="/")
