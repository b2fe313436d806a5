"""`acked nightly` with simulated machines."""

import json
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import jsonschema
import pytest
from msgspec.structs import replace

from harness.batch.execute.simulation import SimulationRequest, simulate
from harness.batch.record import batch_directory
from harness.errors import DirectoryError
from harness.nightly import expiry
from harness.scenario import scenario_file
from tests.support.command import ACKED, acked
from tests.support.nightly_records import day, nightly_run

pytestmark = pytest.mark.slow

NIGHTLY = ("nightly", "plan.yaml", "--json")
SCHEMA = json.loads((Path(__file__).parents[3] / "docs/schemas/nightly.json").read_text())
VALIDATOR = jsonschema.validators.validator_for(SCHEMA)(SCHEMA)

HANGING = """
import pathlib, time
from nodes.systems.reference import ReferenceSystem

class Hanging(ReferenceSystem):
    def routed_client(self, process):
        while pathlib.Path("hang").exists():
            pathlib.Path("hangs").touch()
            time.sleep(0.1)
        return super().routed_client(process)
"""


@pytest.fixture(autouse=True)
def _workplace(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("s.yaml").write_text(
        "{name: s, mode: semi_sync, backend: sim, time_limit_s: 1, workload: {rate: 20}}"
    )
    Path("hanging.py").write_text(HANGING)
    Path("hang").touch()


def plan(systems, **more):
    matrix = [{"scenarios": "s.yaml", "systems": systems}]
    fields = {"budget": "1h", "jobs": 1, "seeds": {"new": 0}, "matrix": matrix}
    Path("plan.yaml").write_text(json.dumps(fields | more))


def nightly(*options, code):
    result = acked(*NIGHTLY, *options, code=code).json
    VALIDATOR.validate(result)
    return result


def states(result):
    return [test_case["state"] for test_case in result["test_cases"]]


def links():
    return set(re.findall(r'href="([^#"][^"]*)"', Path("nightly/index.html").read_text()))


def shortest_of(result):
    (finding,) = result["findings"]
    return scenario_file.load(Path(result["directory"], finding["shortest"]["file"]))


def test_a_killed_nightly_run_resumes_and_the_next_nightly_run_finds_a_planted_bug():
    plan(["reference", "hanging.py:Hanging"])
    with subprocess.Popen([*ACKED, *NIGHTLY]) as first:
        try:
            while not Path("hangs").exists():
                assert first.poll() is None
                time.sleep(0.05)
            assert "already running" in nightly(code=2)["error"]
        finally:
            first.kill()
    (finished,) = batch_directory.read(Path("nightly/latest").resolve()).runs
    assert "INCONCLUSIVE" in Path("nightly/index.html").read_text()
    Path("hang").unlink()
    good = nightly(code=0)
    assert (good["runs"], states(good)) == (2, ["passing", "passing"])
    assert "resumed 1 time" in good["about"]
    report = Path("nightly/latest/report.html").read_text()
    assert "<dt>Command</dt>" in report and "(not finished)" not in report
    assert batch_directory.read(Path("nightly/latest").resolve()).runs[0] == finished

    planted = {"settings": {"bug": "ack-before-replica-flush"}}
    plan(planted, keep={"passed": "0s"})
    bad = nightly(code=1)
    assert bad["since_last_run"]["previous"] == good["nightly_run"]
    assert {each["kind"] for each in bad["since_last_run"]["changes"]} == {
        "new finding",
        "setting",
        "version",
        "worse",
        "test case removed",
    }
    assert list(Path("nightly", good["nightly_run"], "test_cases").iterdir()) == []
    assert Path("nightly/latest", bad["test_cases"][0]["example"]["directory"], "report.html").exists()
    (finding,) = bad["findings"]
    shortest = shortest_of(bad)
    assert len(shortest.workload_options["calls"]) < bad["test_cases"][0]["example"]["acknowledged"] / 2
    again = simulate(SimulationRequest(scenario=shortest, limit_s=600)).summary
    assert finding["key"] in [cause.key for cause in again.causes]
    page = Path("nightly/latest/report.html").read_text()
    assert f'href="{bad["test_cases"][0]["example"]["directory"]}/report.html' in page
    acked("run", *Path("nightly/latest", bad["failed_scenarios_directory"]).glob("*.yaml"), code=1)

    Path("known.yaml").write_text(f"known: [{{finding: {finding['key']}, issue: 1, reason: planted}}]")
    plan(planted, known="known.yaml")
    start_and_end = Path("nightly/latest/run.json").read_text()
    assert states(nightly("--name", bad["nightly_run"], code=0)) == ["known"]
    assert Path("nightly/latest/run.json").read_text() == start_and_end
    assert not Path("nightly/latest/failed").exists()


def test_a_hanging_run_is_an_error_of_its_test_case():
    plan(["hanging.py:Hanging", "reference"], run_limit="5s")
    result = nightly(code=3)
    assert states(result) == ["error", "passing"]
    assert "did not finish within 5 s" in result["test_cases"][0]["example"]["error"]


def test_the_budget_ends_the_nightly_run_without_a_pass():
    plan(["hanging.py:Hanging", "reference"], run_limit="4s")
    assert states(nightly("--budget", "3s", code=2)) == ["not run", "not run"]
    assert list(Path("nightly/latest").glob("test_cases/*")) == []


def test_a_test_case_that_can_never_fit_is_named_and_strange_nightly_runs_do_no_harm():
    for name, on in (("\udcff", -9_000), ("future", 90_000)):
        (home := Path("nightly", name, "test_cases/a-s1")).mkdir(parents=True)
        os.mkfifo(home / "run.json")
        batch_directory.save_record(home.parents[1], nightly_run(name, started=day(on)).record)
    plan("reference", budget="1s")
    done = acked(*NIGHTLY, code=2, timeout_s=600)  # reading one of the pipes would block forever
    assert "s.reference.semi_sync.sim cannot run" in done.err
    assert Path("nightly/latest").resolve().name != "future"


def test_the_saved_reports_show_an_error_that_comes_after_them(monkeypatch):
    def refuse(*_, **__):
        raise DirectoryError("the disk is full")

    plan(["reference"])
    monkeypatch.setattr("harness.nightly.history_page.write", refuse)
    assert nightly(code=3)["verdict"] == "error"
    assert json.loads(Path("nightly/latest/batch.json").read_text())["rules"][0] == "command-failed"
    assert "the disk is full" in Path("nightly/latest/report.html").read_text()


def test_a_violation_outlives_a_crash_and_a_full_disk_is_pruned(monkeypatch):
    plan("reference")
    passed = Path("nightly", nightly(code=0)["nightly_run"])
    plan({"settings": {"bug": "ack-before-replica-flush"}}, shrink=0)
    directory = Path("nightly", nightly(code=1)["nightly_run"])
    (history,), record = directory.glob("test_cases/*/history.jsonl"), batch_directory.read(directory).record
    written = history.stat().st_mtime_ns
    (directory / "journal.jsonl").unlink()  # the nightly run died before it could note the run
    batch_directory.save_record(directory, replace(record, finished=False, runs=0))
    assert nightly(code=1)["runs"] == 1
    assert history.stat().st_mtime_ns == written

    def full(*_):
        raise DirectoryError("No space left on device")

    monkeypatch.setattr(batch_directory, "save_record", full)
    plan("reference", keep={"size": "0M"})
    acked("nightly", "plan.yaml", code=3)
    assert list(Path("nightly").glob("[0-9]*/test_cases/*/")) == [history.parent]
    assert {path.resolve().name for path in Path("nightly").glob("[!.]*/")} == {passed.name, directory.name}
    failed_page = history.with_name("report.html").relative_to("nightly")
    assert links() == {f"{passed.name}/report.html", f"{directory.name}/report.html", str(failed_page)}


@pytest.mark.long
@pytest.mark.needs("machines", "redis-server")
def test_a_finding_of_a_real_database_is_shrunk_with_real_runs():
    Path("s.yaml").write_text(
        "{name: s, mode: async, nodes: 1, guarantee: no acknowledged write is lost, workload: {rate: 20},"
        " time_limit_s: 7, faults: [{kill: {}, target: primary, at_s: 1, for_s: 0.2}]}"
    )
    plan({"system": "redis", "settings": {"parameters": {"appendonly": "no"}}})
    shortest = shortest_of(nightly(code=1))
    assert (shortest.system, len(shortest.injections)) == ("redis", 1)
    assert shortest.time_limit_s in (2, 5)


def test_a_plan_does_not_prune_the_nightly_runs_of_another_plan():
    plan("reference")
    nightly("--name", "kept", code=0)
    plan("reference", name="other", keep={"passed": "0s", "nightly_runs": "0s"})
    nightly(code=0)
    assert list(Path("nightly/kept").rglob("report.html"))


def test_a_nightly_run_in_which_nothing_passed_never_passes():
    plan("hanging.py:Hanging", run_limit="1s")
    nightly("--fail-on", "failed", code=3)


def test_a_nightly_run_with_a_damaged_journal_line_never_passes():
    plan("reference", seeds={"fixed": [1, 2], "new": 0})
    nightly("--name", "7", code=0)
    journal = Path("nightly/7/journal.jsonl")
    journal.write_bytes(b"#" + journal.read_bytes())
    nightly("--name", "7", "--fail-on", "failed", code=2)


def test_a_known_finding_without_losses_does_not_permit_a_bug_that_loses_writes():
    Path("s.yaml").write_text(
        """
        name: s
        mode: sync
        backend: sim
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
    assert bad["totals"]["lost"] > 0 and bad["since_last_run"]["changes"][0]["kind"] == "first loss"
    Path("known.yaml").write_text(f"known: [{{{entry}, loses: true}}]")
    nightly("--name", bad["nightly_run"], code=0)


def search(entry, **seeds):
    short = {"workload.rate": 10, "time_limit_s": 4}
    matrix = [{"backend": "sim", "modes": "semi_sync", "set": short, **entry}]
    Path("plan.yaml").write_text(json.dumps({"budget": "1h", "shrink": 0, "seeds": seeds, "matrix": matrix}))


def test_a_generated_seed_that_failed_runs_again_beside_a_new_seed_with_new_faults():
    search({"generated": "pause", "systems": {"settings": {"bug": "log-never-flushed"}}}, fixed=[], new=1)
    first, second = (nightly("--name", name, code=1) for name in "12")
    (failed,) = batch_directory.read(Path("nightly/1")).runs
    # The journal has the runs in the order in which they ended.
    second_runs = batch_directory.read(Path("nightly/2")).runs
    repeated, new = sorted(second_runs, key=lambda run: run.summary.seed != failed.summary.seed)
    assert failed.summary.seed == repeated.summary.seed != new.summary.seed
    saved = [
        scenario_file.load(Path("nightly", nightly_run, "test_cases", f"{each.summary.name}.yaml"))
        for nightly_run, each in (("1", failed), ("2", repeated), ("2", new))
    ]
    generated = [scenario.steps or scenario.faults for scenario in saved]
    assert generated[0] == generated[1] != generated[2]
    assert second["findings"][0]["since"] == "1"
    for result in (first, second):
        assert Path(
            result["directory"], result["findings"][0]["example"]["directory"], "report.html"
        ).exists()
        assert any(Path(result["directory"], result["failed_scenarios_directory"]).iterdir())


def test_a_planted_bug_that_is_found_passes_and_ends_its_test_case():
    search({"bugs": "ack-before-local-flush"}, fixed=[], new=50)
    result = nightly("--name", "1", code=0)
    assert (states(result), result["findings"], result["failed_scenarios_directory"]) == (
        ["passing"],
        [],
        None,
    )
    assert result["test_cases"][0]["headline"].startswith("the planted bug was found") and result["runs"] < 50
    assert (result["comparison"]["modes"], [bug["outcome"] for bug in result["coverage"]["known_bad"]]) == (
        [],
        ["caught"],
    )


def test_the_options_replace_what_the_plan_says():
    matrix = [{"scenarios": "s.yaml", "systems": ["redis", "etcd"], "backend": ["local", "vagrant"]}]
    Path("plan.yaml").write_text(json.dumps({"budget": "1h", "seeds": {"new": 0}, "matrix": matrix}))
    options = ["--system", "reference", "--backend", "sim", "--set", "mode=async", "--max-size", "0M"]
    acked("nightly", "plan.yaml", *options, "--resume", "mine/7", code=64)
    assert not Path("mine").exists()
    result = nightly(*options, "--results", "mine", "--name", "7", code=0)
    options += ["--resume", "mine/7"]
    assert [test_case["name"] for test_case in result["test_cases"]] == ["s.reference.async.sim"]
    assert Path("mine/7/report.html").exists() and not any(Path("mine/7/test_cases").iterdir())
    (first,) = batch_directory.read(Path("mine/7")).runs
    nightly(*options, code=0)
    assert batch_directory.read(Path("mine/7")).runs == (first,)
    for other in (("--set", "mode=sync"), ("--name", "8")):
        acked("nightly", "plan.yaml", *options, *other, code=64)


def test_the_history_page_has_no_link_to_a_deleted_run(monkeypatch):
    monkeypatch.setattr(expiry, "LATEST_KEPT", 1)
    plan("reference")
    (test_case,) = nightly("--name", "1", code=0)["test_cases"]
    run = f"{test_case['example']['directory']}/report.html"
    assert links() == {"1/report.html", f"1/{run}"}
    plan("reference", keep={"passed": "0s"})
    nightly("--name", "2", code=0)
    assert links() == {"1/report.html", "2/report.html"}
    assert run not in Path("nightly/1/report.html").read_text()
    plan("reference", keep={"nightly_runs": "0s"})
    sections = {
        section["title"]: section["lines"] for section in nightly("--name", "3", code=0)["notes"]["sections"]
    }
    assert sections["Deleted"] == ["Deleted 1 expired nightly run: 1."]
    assert links() == {"2/report.html", "3/report.html", f"3/{run}"}


def test_the_history_page_is_written_after_an_interrupt():
    plan(["reference", "hanging.py:Hanging"])
    with subprocess.Popen([*ACKED, *NIGHTLY, "--name", "1"]) as process:
        try:
            while not Path("hangs").exists():
                assert process.poll() is None
                time.sleep(0.05)
            process.send_signal(signal.SIGINT)
            Path("hang").unlink()
            assert process.wait(600) == 130
        finally:
            process.kill()
    assert "1/test_cases/s.reference.semi_sync.sim-s1/report.html" in links()


def test_a_foreign_index_page_stops_the_command_before_it_runs_anything():
    plan("reference")
    Path("nightly").mkdir()
    Path("nightly/index.html").write_text("mine")
    assert "Acked did not write this file" in acked("nightly", "plan.yaml", code=64).err
    assert {path.name: path.read_text() for path in Path("nightly").glob("[!.]*")} == {"index.html": "mine"}


def test_the_report_of_fault_scenarios_has_the_matrix_and_summarizes_each_mode():
    scenarios = ["primary-isolated", "primary-restarts", "s.yaml"]
    plan([], matrix=[{"scenarios": scenarios, "modes": ["async", "sync"], "backend": "sim"}])
    result = nightly(code=0)
    assert [(case["row"], case["column"]) for case in result["test_cases"]] == [
        *((row, mode) for row in scenarios[:2] for mode in ("async", "sync")),
        *[("", "")] * 2,
    ]
    page = Path(result["directory"], "report.html").read_text()
    assert 'id="matrix"' in page
    modes = page.partition('id="modes"')[2].partition("</table>")[0]
    assert "own disk" in modes.partition("all nodes")[0]
    assert "all nodes" in modes
    assert " ms" not in modes, "no scenario of this plan measures a latency"
