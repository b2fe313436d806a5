"""`acked nightly` as a process, with simulated machines."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import jsonschema
import pytest
from msgspec.structs import replace
from night_records import day, night

from harness.cli.command_line import main
from harness.errors import FolderError
from harness.nights import night_folder
from harness.scenario import scenario_file
from harness.search.attempts import Try, attempt

pytestmark = pytest.mark.slow

NIGHTLY = (sys.executable, "-m", "harness", "nightly", "plan.yaml", "--json")
SCHEMA = json.loads((Path(__file__).parents[3] / "docs/schemas/nightly.json").read_text())

HANGING = """
import pathlib, time
from nodes.systems.reference import ReferenceSystem

class Hanging(ReferenceSystem):
    def client(self, **options):
        while pathlib.Path("hang").exists():
            pathlib.Path("hangs").touch()
            time.sleep(0.1)
        return super().client(**options)
"""


@pytest.fixture(autouse=True)
def _workplace(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("s.yaml").write_text(
        "{name: s, mode: semi_sync, machines: sim, time_limit_s: 1, workload: {rate: 20}}"
    )
    Path("hanging.py").write_text(HANGING)
    Path("hang").touch()


def plan(systems, **more):
    matrix = [{"scenarios": "s.yaml", "systems": systems}]
    Path("plan.yaml").write_text(json.dumps({"budget": "1h", "seeds": {"new": 0}, "matrix": matrix, **more}))


def nightly(*options, code):
    done = subprocess.run([*NIGHTLY, *options], capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == code, done.stderr
    jsonschema.validate(result := json.loads(done.stdout), SCHEMA)
    return result


def test_a_killed_night_resumes_and_the_next_night_finds_a_planted_bug():
    plan(["reference", "hanging.py:Hanging"])
    with subprocess.Popen(NIGHTLY) as first:
        try:
            while not Path("hangs").exists():
                assert first.poll() is None
                time.sleep(0.05)
            assert "already running" in nightly(code=2)["error"]
        finally:
            first.kill()
    (finished,) = night_folder.read(Path("nights/latest")).runs
    Path("hang").unlink()
    good = nightly(code=0)
    assert (good["resumed"], good["runs"], good["headline"]) == (1, 2, "2 cells: 2 passing")
    assert night_folder.read(Path("nights/latest")).runs[0] == finished

    planted = {"settings": {"bug": "ack-before-replica-flush"}}
    plan(planted, keep={"passed": "0s"})
    bad = nightly(code=1)
    assert bad["previous"] == good["night"]
    assert {each["kind"] for each in bad["changes"]} == {"new finding", "version", "worse", "cell removed"}
    assert list(Path("nights", good["night"], "cells").iterdir()) == []
    assert Path("nights/latest", bad["cells"][0]["example"]["folder"], "report.html").exists()
    (finding,) = bad["findings"]
    shortest = scenario_file.load(Path("nights", finding["shortest"]))
    assert len(shortest.workload_options["calls"]) < bad["cells"][0]["example"]["acknowledged"] / 2
    assert finding["key"] in dict(attempt(Try(seed=shortest.seed, scenario=shortest)).violations)

    Path("known.yaml").write_text(f"known: [{{finding: {finding['key']}, issue: 1, reason: planted}}]")
    plan(planted, known="known.yaml")
    assert nightly("--night", bad["night"], code=0)["headline"] == "1 cell: 1 with a known finding"


def test_shards_merge_and_a_hanging_run_is_an_error_of_its_cell():
    plan(["hanging.py:Hanging", "reference"])
    assert nightly("--night", "7", "--shard", "2/2", "--results", "b", code=0)["runs"] == 1
    assert json.loads(Path("b/7/night.json").read_text())["gaps"] == ["shard 1 of 2 is missing"]
    plan(["hanging.py:Hanging", "reference"], run_limit="3s", seeds={})
    assert nightly("--night", "7", "--shard", "1/2", "--results", "a", code=3)["runs"] == 1
    merged = nightly("--night", "7", "--merge", "a", "--merge", "b", code=3)
    assert merged["headline"] == "2 cells: 1 with an error, 1 passing"
    assert "had not ended after 3 s" in merged["cells"][0]["example"]["error"]


def test_the_budget_ends_the_night_and_leaves_no_pass():
    plan(["hanging.py:Hanging", "reference"], run_limit="4s")
    assert nightly("--budget", "3s", code=2)["headline"] == "2 cells: 2 not reached"
    assert list(Path("nights/latest").glob("cells/*")) == []


def test_a_cell_that_can_never_fit_is_named_and_strange_nights_do_no_harm():
    for name, on in (("\udcff", -9_000), ("future", 90_000)):
        (home := Path("nights", name, "cells/a-s1")).mkdir(parents=True)
        os.mkfifo(home / "run.json")
        night_folder.save_shard(home.parents[1], night(name, started=day(on)).shards[0])
    plan("reference", budget="1s")
    done = subprocess.run(NIGHTLY, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 2 and "s.reference.semi_sync.sim can't run" in done.stderr
    assert "future has a later start time" in done.stderr


def test_a_violation_outlives_a_crash_and_a_full_disk_is_pruned(monkeypatch):
    plan({"settings": {"bug": "ack-before-replica-flush"}}, shrink=0)
    folder = Path("nights", nightly(code=1)["night"])
    (history,), (shard,) = folder.glob("cells/*/history.jsonl"), night_folder.shards_in(folder)
    written = history.stat().st_mtime_ns
    (folder / "shard-1-of-1.jsonl").unlink()  # the night died before it could note the run
    night_folder.save_shard(folder, replace(shard, finished=False, runs=0))
    assert nightly(code=1)["runs"] == 1
    assert history.stat().st_mtime_ns == written

    def full(*_):
        raise FolderError("No space left on device")

    monkeypatch.setattr(night_folder, "save_shard", full)
    plan("reference", keep={"size": "0M"})
    assert main(["nightly", "plan.yaml"]) == 3
    assert not history.exists()
    assert {path.resolve() for path in Path("nights").glob("[!.]*")} == {folder.resolve()}


@pytest.mark.cluster
@pytest.mark.redis
def test_a_finding_of_a_real_database_is_shrunk_with_real_runs():
    Path("s.yaml").write_text(
        "{name: s, mode: async, nodes: 1, promise: no acknowledged write is lost, workload: {rate: 20},"
        " time_limit_s: 7, faults: [{kill: {}, target: primary, at_s: 1, for_s: 0.2}]}"
    )
    plan({"system": "redis", "settings": {"parameters": {"appendonly": "no"}}})
    (finding,) = nightly(code=1)["findings"]
    shortest = scenario_file.load(Path("nights", finding["shortest"]))
    assert (shortest.system, len(shortest.faults)) == ("redis", 1)
    assert shortest.time_limit_s in (2, 5)


def test_a_plan_does_not_prune_the_nights_of_another_plan():
    plan("reference")
    nightly("--night", "kept", code=0)
    plan("reference", name="other", keep={"passed": "0s", "nights": "0s"})
    nightly(code=0)
    assert list(Path("nights/kept").rglob("report.html"))


def test_a_night_in_which_nothing_held_never_passes():
    plan("hanging.py:Hanging", run_limit="1s")
    nightly("--fail-on", "violated", code=3)


def test_a_damaged_line_is_never_forgiven():
    plan("reference", seeds={"fixed": [1, 2], "new": 0})
    nightly("--night", "7", code=0)
    journal = Path("nights/7/shard-1-of-1.jsonl")
    journal.write_bytes(b"#" + journal.read_bytes())
    nightly("--night", "7", "--fail-on", "violated", code=2)


def test_a_known_finding_without_losses_does_not_excuse_a_bug_that_loses_writes():
    Path("s.yaml").write_text(
        """
        name: s
        mode: sync
        machines: sim
        time_limit_s: 6
        workload: {name: append, clients: 4, rate: 100}
        settings: {failover: manual}
        faults:
          - {partition: {shape: isolated}, target: n3, at_s: 1, for_s: 2.1}
          - {kill: {}, target: n1, at_s: 3, for_s: 2.5}
          - {kill: {}, target: n2, at_s: 3, for_s: 2.5}
          - {promote: {force: true}, target: n3, at_s: 3.5}
        """
    )
    entry = "finding: copies/ack/replica-copy-missing, issue: 1, reason: planted"
    Path("known.yaml").write_text(f"known: [{{{entry}}}]")
    plan({"settings": {"bug": "ack-before-replica-flush"}}, shrink=0, known="known.yaml")
    nightly(code=0)
    plan({"settings": {"bug": "sync-set-is-any-one"}}, shrink=0, known="known.yaml")
    bad = nightly(code=1)
    assert bad["lost"] > 0 and bad["changes"][0]["kind"] == "first loss"
    Path("known.yaml").write_text(f"known: [{{{entry}, loses: true}}]")
    nightly("--night", bad["night"], code=0)
