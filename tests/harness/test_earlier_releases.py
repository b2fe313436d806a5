"""The files that users have from the releases since 0.7 keep working.

Each directory `release_*/` has a plan with its scenarios and accepted findings, and two scenarios that
`acked verify --print` wrote, with a relative path for the configuration. Its `results.tar.xz` has the following
results of that release, without pages:

nightly/               three nightly runs of plan.yaml, of which 2 and 3 were merged from two shards each
shards-3/              the bundles of the nightly run 3
recorded/              a run of accepted.yaml
recorded-with-config/  a run of printed-with-config.yaml, of which the archive of 0.7 has only the scenario

The archives since 0.8 also have these results. The largest runs of `verify/` and `fuzz/` were deleted.

verify/, fuzz/         batches of simulated runs
verify-shards/         the bundles of `acked verify` with accepted.yaml and healthy.yaml
verify-local/          a batch with one run of real processes and the disk log
nightly-local/         a nightly run of local.yaml, which has an open finding on real processes
nightly-postgresql/    a nightly run of databases.yaml, in which only 0.8 permitted the losses of postgresql.conf
recorded-restore/      since 0.9, a run of restore.yaml
"""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.batch.conclude.recurrence import Recurrence
from harness.batch.record import batch_directory
from harness.cli import batches
from harness.nightly import history_cache
from harness.nightly.plan_file import load_plan
from harness.record import formats
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.scenario import scenario_file
from tests.support.command import acked
from tests.support.releases import unpack
from tests.support.shards import Runs, code_and_result, states

KEY = "durability/forbidden-loss/primary-disk-lost"
OPEN_SEED = 1062083914
"""The new seed with which `failing.yaml` failed in the nightly run 1. The plan has no fixed seed for that file."""

since_0_8 = pytest.mark.parametrize("_release", ["release_0_8", "release_0_9"], indirect=True)


@pytest.fixture(autouse=True, params=["release_0_7", "release_0_8", "release_0_9"])
def _release(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    unpack(request.param)


@pytest.mark.parametrize("has_cache", [True, False])
def test_the_history_is_read_with_its_open_failure(has_cache):
    if not has_cache:
        Path("nightly", history_cache.FILE).unlink()
    history = history_cache.recall_combined(Path("nightly"), load_plan(Path("plan.yaml")))
    assert (history.nightly_runs, history.damaged) == (("1", "2", "3"), ())
    ((identity, finding),) = history.unresolved().items()
    assert (identity, finding.seed, finding.since) == (("failing.reference.async.sim", KEY), OPEN_SEED, "1")


def test_two_stored_results_can_be_compared():
    compared = acked("compare", "nightly/2", "nightly/3", "--json", code=0).json
    assert (compared["compared"], compared["changes"]) == (3, [])


@pytest.mark.slow
def test_the_history_continues_and_the_accepted_finding_still_matches():
    code, result = code_and_result("nightly", "plan.yaml", "--name", "4", "--no-shrink")
    assert (code, result["since_last_run"]["previous"], result["gaps"]) == (1, "3", [])
    assert states(result) == {"failing": "failing", "accepted": "known", "healthy": "passing"}
    assert {(finding["key"], finding["since"]) for finding in result["findings"]} == {(KEY, "1")}
    assert [entry["state"] for entry in result["known"]] == ["still occurs"]


@pytest.mark.slow
def test_a_shard_repeats_the_open_seed_and_the_merge_closes_the_finding(monkeypatch):
    runs = Runs()
    monkeypatch.setattr(batches, "Attempts", runs.executor)
    acked("nightly", "plan.yaml", "--name=4", "--shard=1/1", "--history=nightly", "--results=shard", code=0)
    assert f"failing.reference.async.sim-s{OPEN_SEED}" in runs.made
    code, result = code_and_result("merge", "shard")
    assert code == 0
    assert "finding gone" in [change["kind"] for change in result["since_last_run"]["changes"]]


def test_the_bundles_are_merged_again():
    before = batch_directory.read(Path("nightly/3"))
    code, result = code_and_result("merge", "shards-3")
    assert (code, result["since_last_run"]["previous"], result["gaps"]) == (1, "2", [])
    after = batch_directory.read(Path("nightly/3"))
    assert (after.runs, after.damaged) == (before.runs, ())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pattern", "code"),
    [
        ("printed.yaml", 0),
        ("recorded", 1),
        ("recorded/scenario.yaml", 1),
        ("nightly/3/failed/*.yaml", 1),
        ("nightly/1/shortest/*[0-9a-f].yaml", 1),
    ],
)
def test_a_scenario_runs_with_its_verdict(pattern, code):
    (path,) = Path().glob(pattern)
    acked("run", path, code=code)


def test_a_recorded_run_and_a_nightly_run_are_checked_again():
    assert "was lost" in acked("check", "recorded", code=1).text
    acked("check", "nightly/2", code=1)


def test_scenarios_with_a_configuration_are_read():
    printed = scenario_file.load(Path("printed-with-config.yaml"))
    recorded = Recording(Path("recorded-with-config"), trust=None).scenario
    for config in (printed.config, recorded.config):
        settings = [(line.name, line.value) for line in config.taken]
        assert settings == [("appendonly", "yes"), ("appendfsync", "always")]
    # Release 0.8 recorded the absolute path that the file had at the time.
    moved = replace(recorded.config, files=tuple(Path(name).name for name in recorded.config.files))
    assert scenario_file.describe_changes(moved, recorded.system, Path()) == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("_release", "name", "code", "runs"),
    [
        ("release_0_8", "verify", 0, 4),
        ("release_0_8", "verify-local", 0, 1),
        ("release_0_8", "fuzz", 1, 5),
        ("release_0_8", "nightly/1", 1, 3),
        ("release_0_8", "nightly/3", 1, 4),
        ("release_0_8", "nightly-local/1", 1, 1),
        ("release_0_8", "nightly-postgresql/1", 0, 1),
        ("release_0_9", "verify", 0, 4),
        ("release_0_9", "verify-local", 0, 1),
        ("release_0_9", "fuzz", 1, 24),
        ("release_0_9", "nightly/1", 1, 3),
        ("release_0_9", "nightly/3", 1, 4),
        ("release_0_9", "nightly-local/1", 1, 1),
        ("release_0_9", "nightly-postgresql/1", 1, 1),
    ],
    indirect=["_release"],
)
def test_a_batch_opens_whole_with_its_verdict(name, code, runs):
    batch = batch_directory.read(Path(name))
    assert (len(batch.runs), batch.damaged) == (runs, ())
    recorded = json.loads(Path(name, "batch.json").read_text())
    assert recorded["headline"] in acked("check", name, "--json", code=code).json["headline"]
    assert Path(name, "report.html").is_file()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("_release", "pattern", "verdict", "lost"),
    [
        ("release_0_8", "recorded-with-config", "passed", 0),
        ("release_0_8", "verify/test_cases/async-primary-destroyed", "passed", 24),
        ("release_0_8", "verify/test_cases/quorum-primary-destroyed", "passed", 0),
        ("release_0_8", "verify-local/test_cases/sync-all-lose-power", "passed", 0),
        ("release_0_8", "nightly-local/1/test_cases/*/", "failed", 1),
        ("release_0_8", "nightly-postgresql/1/test_cases/*/", "passed", 28),
        ("release_0_9", "recorded-with-config", "passed", 0),
        ("release_0_9", "verify/test_cases/async-primary-destroyed", "passed", 24),
        ("release_0_9", "verify/test_cases/quorum-primary-destroyed", "passed", 0),
        ("release_0_9", "verify-local/test_cases/sync-all-lose-power", "passed", 0),
        ("release_0_9", "nightly-local/1/test_cases/*/", "failed", 1),
        ("release_0_9", "nightly-postgresql/1/test_cases/*/", "failed", 28),
    ],
    indirect=["_release"],
)
def test_a_run_opens_whole_and_is_checked_again_with_its_verdict(pattern, verdict, lost):
    (directory,) = Path().glob(pattern)
    recorded = formats.read(directory / "results.json", RunResult)
    assert recorded.verdict == verdict
    checked = acked("check", directory, "--trust", "--json").json
    assert (checked["verdict"], checked["lost"]) == (verdict, lost)
    assert {check.checker for check in recorded.checks} <= {check["checker"] for check in checked["checks"]}
    assert (directory / "report.html").is_file()


@pytest.mark.parametrize("_release", ["release_0_9"], indirect=True)
def test_a_restore_keeps_its_rpo_when_it_is_checked_again():
    recorded = json.loads(Path("recorded-restore/results.json").read_text())
    checked = acked("check", "recorded-restore", "--json", code=0).json
    assert "the restore had an RPO of 0.20 s (5 later writes not restored)" in checked["headline"]
    assert len(checked["restores"]) == len(recorded["restores"]) == 1


@since_0_8
def test_the_bundles_of_verify_are_merged_with_their_accepted_finding():
    code, result = code_and_result("merge", "verify-shards")
    assert (code, result["gaps"]) == (0, [])
    assert sorted(states(result).values()) == ["known", "passing"]


@since_0_8
def test_the_history_of_real_processes_is_read_with_its_open_failure():
    history = history_cache.recall_combined(Path("nightly-local"), load_plan(Path("local.yaml")))
    assert (history.nightly_runs, history.damaged) == (("1",), ())
    ((identity, finding),) = history.unresolved().items()
    assert (identity, finding.seed) == (("failing.reference.async.local", KEY), 407661597)
    assert finding.recurrence == Recurrence(occurrences=1, runs=1)


@since_0_8
@pytest.mark.slow
def test_merged_shards_close_a_finding_on_real_processes_after_three_nightly_runs(monkeypatch):
    runs = Runs()
    monkeypatch.setattr(batches, "Attempts", runs.executor)
    for name, repeats, is_gone in (("2", 5, False), ("3", 5, False), ("4", 3, True)):
        runs.made.clear()
        shard = f"shard-{name}"
        acked(
            "nightly",
            "local.yaml",
            f"--name={name}",
            "--shard=1/1",
            "--history=nightly-local",
            "--results",
            shard,
        )
        assert sum("-s407661597" in made for made in runs.made) == repeats
        code, result = code_and_result("merge", shard, "--results=nightly-local")
        assert code == 0
        assert (
            "finding gone" in [change["kind"] for change in result["since_last_run"]["changes"]]
        ) == is_gone
        assert [finding["key"] for finding in result["still_open"]] == ([] if is_gone else [KEY])
        assert ("It is closed after 13" in Path("nightly-local/index.html").read_text()) != is_gone
