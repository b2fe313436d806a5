import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support import nightly_records
from tests.support.command import ACKED, acked
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def _workplace(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


REPORTS = ("report.html", "junit.xml", "summary.md")
SCENARIO = """
{name: s, mode: async, backend: sim, time_limit_s: 0.3, workload: {rate: 30},
 settings: {bug: ack-before-local-flush}, faults: [{power-cut: {}, target: all, at_s: 0.2, for_s: 0.05}]}
"""


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """A batch with one run, which violates its guarantee."""
    place = tmp_path_factory.mktemp("check")
    (place / "s.yaml").write_text(SCENARIO)
    acked("run", "s.yaml", "--budget", "1h", "--directory", "batch", cwd=place, code=1)
    return place / "batch"


@pytest.fixture
def batch(original, tmp_path):
    return shutil.copytree(original, tmp_path / "batch")


@pytest.fixture
def run(batch):
    return batch / "test_cases" / "s"


def records(directory):
    """Return the content of every file except the reports and the manifests."""
    files = (path for path in directory.rglob("*") if path.is_file() and path.name not in REPORTS)
    return {path: path.read_bytes() for path in files if not path.name.endswith("acked-files.txt")}


@pytest.mark.parametrize("kind", ["run", "batch"])
def test_check_rewrites_the_reports_preserves_the_records_and_exits_with_the_verdict(request, kind):
    directory = request.getfixturevalue(kind)
    before = records(directory)
    for name in REPORTS:
        (directory / name).unlink()
    code, out, err = acked("check", str(directory))
    assert (code, err) == (1, "")
    assert "\nFAILED: " in out and f"{directory.name}/report.html\n1 failed" in out
    assert "warning" not in out.lower()
    assert all("failed" in (directory / name).read_text().lower() for name in REPORTS)
    assert records(directory) == before
    assert json.loads(acked("check", str(directory), "--json")[1])["verdict"] == "failed"


def test_a_result_that_differs_from_the_recorded_one_is_reported_everywhere(run):
    recorded = json.loads((run / "results.json").read_text())
    next(each for each in recorded["checks"] if each["checker"] == "copies")["verdict"] = "passed"
    (run / "results.json").write_text(json.dumps(recorded | {"verdict": "passed"}))
    before = records(run)
    code, out, _ = acked("check", str(run))
    assert code == 1
    for text in (out, *((run / name).read_text() for name in REPORTS)):
        assert "differs from results.json (changed checks: copies), which says passed: " in text
    assert "<title>failed: " in (run / "report.html").read_text()
    assert records(run) == before


@pytest.mark.parametrize("content,warning", [(None, "recorded no result"), ("{", "result is unreadable")])
def test_a_run_without_a_readable_result_gets_a_report(run, content, warning):
    for name in (*REPORTS, "results.json"):
        (run / name).unlink()
    if content:
        (run / "results.json").write_text(content)
    before = records(run)
    code, out, _ = acked("check", str(run))
    assert code == 1
    assert warning in out and warning in (run / "report.html").read_text()
    assert records(run) == before


@pytest.mark.parametrize("missing", [("history.jsonl",), ("history.jsonl", "results.json", "course.json")])
def test_check_preserves_the_reports_if_there_is_no_history(run, missing):
    for name in missing:
        (run / name).unlink()
    before = [(run / name).read_bytes() for name in REPORTS]
    code, out, _ = acked("check", str(run))
    assert code == 2 and "the reports were not rewritten, because there is no history" in out
    assert [(run / name).read_bytes() for name in REPORTS] == before


def test_a_history_that_lacks_an_operation_is_damaged_and_proves_no_violation(run):
    lines = (run / "history.jsonl").read_text().splitlines(keepends=True)
    (run / "history.jsonl").write_text("".join(line for line in lines if not line.startswith('{"id":2,')))
    code, _, err = acked("check", str(run))
    assert code == 3 and "damaged line: this is neither the next call" in err


def test_export_refuses_to_overwrite_a_record_of_the_run(run):
    before = records(run)
    code, _, err = acked("export", str(run), "--out", str(run / "results.json"))
    assert code == 64 and "already exists" in err
    assert records(run) == before


def test_a_log_pattern_adds_a_check_to_a_run_and_is_refused_for_a_batch(batch, run):
    (run / "logs").mkdir(exist_ok=True)
    (run / "logs" / "n1.log").write_text("panic: oh\n")
    assert "changed checks: log-patterns" in acked("check", str(run), "--log-pattern", "panic")[1]
    assert "n1.log:1: panic: oh" in (run / "report.html").read_text()
    code, _, err = acked("check", str(batch), "--log-pattern", "panic")
    assert code == 64 and f"apply only to a run; the runs of this batch are in {batch}/test_cases" in err


@pytest.mark.parametrize("kind", ["run", "batch"])
def test_a_read_only_directory_gets_its_verdict_and_a_warning(request, monkeypatch, kind):
    directory = request.getfixturevalue(kind)
    (directory / "report.html").unlink()
    monkeypatch.setattr(os, "access", lambda _, mode: mode != os.W_OK)  # root ignores the mode of a directory
    code, out, err = acked("check", str(directory))
    assert (code, err) == (1, "")
    assert "the reports were not rewritten, because the directory is read-only" in out
    assert not (directory / "report.html").exists()


def test_a_batch_that_passed_is_an_error_if_its_report_cannot_be_written(batch):
    recorded = json.loads((batch / "batch.json").read_text())
    (batch / "batch.json").write_text(json.dumps(recorded | {"verdict": "passed", "rules": ["some-passed"]}))
    assert acked("check", str(batch))[0] == 0
    (batch / "report.html").unlink()
    (batch / "report.html").mkdir()
    code, _, err = acked("check", str(batch))
    assert code == 3 and "report.html: cannot be written" in err


def test_a_killed_batch_keeps_its_violation_although_its_journal_is_torn(batch):
    for name in ("batch.json", *REPORTS):
        (batch / name).unlink()
    with (batch / "journal.jsonl").open("a") as journal:
        journal.write('{"test_case":')
    before = records(batch)
    code, out, _ = acked("check", str(batch))
    assert code == 1 and f"--resume {batch}" in out
    assert "<failure" in (batch / "junit.xml").read_text() and records(batch) == before


@pytest.mark.slow
def test_a_killed_batch_is_reported_from_its_journal_and_can_then_be_resumed(tmp_path):
    for name, seconds in (("short", 0.3), ("long", 80000)):
        Path(f"{name}.yaml").write_text(
            f"{{name: {name}, mode: async, backend: sim, time_limit_s: {seconds}}}"
        )
    argv = ["run", "short.yaml", "long.yaml", "--jobs", "1", "--seed", "1"]
    with subprocess.Popen([*ACKED, *argv, "--directory", "batch"], stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(Path("batch/test_cases/long.yaml").exists, "the second run starts")
            code, _, err = acked("check", "batch")
            assert code == 64 and "still running" in err
        finally:
            process.kill()
    code, out, _ = acked("check", "batch", "--json")
    passed, missing = json.loads(out)["test_cases"]
    assert (code, passed["state"], missing["name"], missing["runs"]) == (2, "passing", "long", 0)
    assert all("long" in Path("batch", name).read_text() for name in REPORTS)
    done = acked(*argv, "--resume", "batch", "--budget", "1s")
    assert json.loads(Path("batch/batch.json").read_text())["runs"] == 1, done


@pytest.mark.parametrize("finished", ["", "a", "ab"])
def test_a_killed_nightly_run_never_passes(tmp_path, finished):
    nightly_records.save(tmp_path, 1, *map(nightly_records.run, finished), test_cases="ab")
    (tmp_path / "n1/batch.json").unlink(missing_ok=True)
    code, out, _ = acked("check", "n1", "--json")
    assert code == 2
    assert [each["runs"] for each in json.loads(out)["test_cases"]] == [name in finished for name in "ab"]


HISTORY = """\
{"format":"acked-history","version":1,"origin":{"utc":"2000-01-01T00:00:00.000Z","monotonic_ns":0}}
{"id":0,"process":6,"f":"append","args":["k",403],"call":10}
{"id":0,"return":20,"outcome":"ok","epoch":1,"offset":4,"node":"n1"}
{"id":1,"proc"""


def test_export_writes_the_history_of_a_run_as_edn_and_notes_an_incomplete_line(tmp_path):
    Path("history.jsonl").write_text(HISTORY)
    code, out, _ = acked("export", ".")
    assert (code, out.splitlines()) == (0, [
        f"{tmp_path}/history.edn: 1 operation, as edn",
        "  note: the last line of the history is incomplete and was left out",
    ])  # fmt: skip
    assert Path("history.edn").read_text().splitlines() == [
        '{:type :invoke, :process 6, :f :append, :value ["k" 403], :node "n1", :time 10, :index 0}',
        '{:type :ok, :process 6, :f :append, :value ["k" 403], :node "n1", :time 20, :index 1}',
    ]
    code, out, _ = acked("export", "history.jsonl", "--to", "json", "--out", "h", "--json")
    assert (code, json.loads(out)["operations"]) == (0, 1)
    assert json.loads(Path("h").read_text().splitlines()[1])["type"] == "ok"


def test_export_refuses_to_overwrite_an_existing_file_or_its_input(tmp_path):
    Path("history.jsonl").write_text(HISTORY)
    Path("history.edn").write_text("mine")
    code, _, err = acked("export", ".")
    assert (code, err) == (
        64,
        f"acked: {tmp_path}/history.edn: already exists; name another file with --out\n",
    )
    code, _, err = acked("export", ".", "--out", "./history.jsonl")
    assert (code, err) == (64, "acked: history.jsonl: is the history itself; name another file with --out\n")
    assert (Path("history.edn").read_text(), Path("history.jsonl").read_text()) == ("mine", HISTORY)


@pytest.mark.parametrize("options", [(), ("--out", "history.edn")])
def test_export_leaves_no_partial_file_of_a_damaged_history(options):
    Path("history.jsonl").write_text(f"{HISTORY}\n")
    code, _, err = acked("export", ".", *options)
    assert code != 0
    assert "history.jsonl:4: damaged line" in err
    assert not Path("history.edn").exists()


def test_export_refuses_a_directory_without_a_history():
    code, _, err = acked("export", ".")
    assert (code, err) == (
        64,
        "acked: .: there is no history.jsonl; name a single run, such as one in test_cases/\n",
    )
