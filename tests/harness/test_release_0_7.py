"""The files that users have from release 0.7 keep working.

`release_0_7/` has a plan with its scenarios and accepted findings, and two scenarios that `acked verify --print`
wrote. `results.tar.xz` has the following results of that release, without pages and logs:

nightly/               three nightly runs of the plan, of which 2 and 3 were merged from two shards each
shards-3/              the bundles of the nightly run 3
recorded/              a run of accepted.yaml
recorded-with-config/  the scenario of a run of printed-with-config.yaml
"""

import shutil
import tarfile
from pathlib import Path

import pytest

from harness.cli import batches
from harness.nightly import history_cache
from harness.nightly.plan import load_plan
from harness.record.recording import Recording
from harness.scenario import scenario_file
from tests.support.command import acked
from tests.support.shards import Runs, code_and_result, states

FILES = Path(__file__).with_name("release_0_7")
KEY = "durability/forbidden-loss/primary-disk-lost"
OPEN_SEED = 1062083914
"""The new seed with which `failing.yaml` failed in the nightly run 1. The plan has no fixed seed for that file."""


@pytest.fixture(autouse=True)
def _files_of_release(tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(FILES, tmp_path, dirs_exist_ok=True))
    with tarfile.open("results.tar.xz") as archive:
        for member in archive:
            if member.isfile():
                Path(member.name).parent.mkdir(parents=True, exist_ok=True)
                Path(member.name).write_bytes(archive.extractfile(member).read())


@pytest.mark.parametrize("has_cache", [True, False])
def test_the_history_is_read_with_its_open_failure(has_cache):
    if not has_cache:
        Path("nightly", history_cache.FILE).unlink()
    history = history_cache.recall_combined(Path("nightly"), load_plan(Path("plan.yaml")))
    assert (history.nightly_runs, history.damaged) == (("1", "2", "3"), ())
    ((identity, finding),) = history.unresolved().items()
    assert (identity, finding.seed, finding.since) == (("failing.reference.async.sim", KEY), OPEN_SEED, "1")


@pytest.mark.slow
def test_the_history_continues_and_the_accepted_finding_still_matches():
    code, result = code_and_result("nightly", "plan.yaml", "--name", "4", "--no-shrink")
    assert (code, result["previous"], result["gaps"]) == (1, "3", [])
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
    assert "finding gone" in [change["kind"] for change in result["changes"]]


def test_the_bundles_are_merged_again():
    code, result = code_and_result("merge", "shards-3")
    assert (code, result["previous"], result["gaps"]) == (1, "2", [])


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
    assert printed.config.taken == recorded.config.taken
    assert scenario_file.describe_changes(recorded.config, recorded.system, Path()) == ""
