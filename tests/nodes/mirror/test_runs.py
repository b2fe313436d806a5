"""The file mirror as a system under test, on local machines."""

import json
import sqlite3
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from nodes.mirror.adapter.system import source_with_bug
from nodes.mirror.bugs import BUGS
from tests.support.command import acked
from tests.support.effort import sample

pytestmark = pytest.mark.needs("power cuts", "FUSE")


def make_test_case(directory: Path, mode: str, fault_scenario: str, **settings: object) -> dict[str, Any]:
    changes = (f"--set=settings.{name}={value}" for name, value in settings.items())
    options = f"--mode={mode}", f"--scenario={fault_scenario}", "--no-shrink"
    (found,) = acked(
        "verify", "--system=mirror", *options, *changes, "--json", cwd=directory, separate=True
    ).json["test_cases"]
    return dict(found["example"])


def test_a_synchronous_mirror_keeps_every_commit(tmp_path: Path) -> None:
    run = make_test_case(tmp_path, "sync", "flush-pending", application="sqlite")
    assert (run["verdict"], run["lost"]) == ("passed", 0), run
    assert "integrity" in {check["checker"] for check in run["checks"]}


@pytest.mark.long
def test_commits_that_the_mirror_acknowledges_alone_count_as_degraded(tmp_path: Path) -> None:
    run = make_test_case(tmp_path, "sync", "replicas-down", alone_after_ms=200)
    assert (run["verdict"], run["lost"] > 0) == ("passed", True), run
    (results,) = tmp_path.glob("runs/2*/test_cases/sync-replicas-down/results.json")
    (check,) = (each for each in json.loads(results.read_text())["checks"] if each["checker"] == "durability")
    statistics = check["statistics"]
    assert check["losses"]["lost"] <= statistics["degraded"] < statistics["acknowledged"]


BY_THE_MATRIX = {
    "flush-returns-before-the-other-disk": "flush-pending",
    "alone-without-the-witness": "logs-diverge",
}


@pytest.mark.parametrize("bug", sample(BY_THE_MATRIX, ["flush-returns-before-the-other-disk"]))
def test_the_matrix_finds_a_planted_bug(tmp_path: Path, bug: str) -> None:
    run = make_test_case(tmp_path, "sync", BY_THE_MATRIX[bug], bug=bug, **BUGS[bug].where.settings)
    assert (run["verdict"], run["forbidden"] > 0) == ("failed", True), run


MISSED_BY_FUZZING = "inconsistent-side-promoted"
"""This bug needs a crash of the primary within one round trip of a failed flush on the secondary."""

FAILOVER_BEFORE_THE_REPAIR = """
name: failover-before-the-repair
system: mirror
mode: semi_sync_memory
steps:
  - wait: {acknowledged: 50}
  # Only one write is at risk, and the primary may be killed before it acknowledges that write.
  - repeat: {times: 5}
    steps:
      # Without a delay, the secondary is resynchronized before the next fault.
      - {flaky: {delay_ms: 60}, target: all, as: delay}
      - {flush-error: {}, target: replica, as: failed}
      - {wait: next-write, within_s: 0.1, else: continue}
      - {kill: {}, target: primary, as: old}
      - {power-cut: {}, target: $failed, as: cut}
      - heal: delay
      - heal: failed
      - heal: cut
      - {wait: {successor: old}, within_s: 5, else: continue}
      - heal: old
      - wait: {acknowledged: 20, after: old}
      - wait: {caught-up: all}
"""


@pytest.mark.long
@pytest.mark.parametrize("bug", [None, MISSED_BY_FUZZING])
def test_a_secondary_must_not_take_over_after_a_failed_flush(tmp_path: Path, bug: str | None) -> None:
    (tmp_path / "scenario.yaml").write_text(FAILOVER_BEFORE_THE_REPAIR)
    options = [f"--set=settings.bug={bug}"] if bug else []
    result = acked("run", "scenario.yaml", *options, "--json", cwd=tmp_path, separate=True).json
    assert (result["verdict"], result["lost"] > 0) == (("failed", True) if bug else ("passed", False))


@pytest.mark.long
@pytest.mark.parametrize("bug", [bug for bug in BUGS if bug not in (*BY_THE_MATRIX, MISSED_BY_FUZZING)])
def test_fuzzing_finds_a_planted_bug(tmp_path: Path, bug: str) -> None:
    options = ("--system=mirror", f"--bug={bug}", "--no-shrink", "--seeds=3", "--time=1800", "--json")
    argv = [
        sys.executable,
        "-m",
        "tests.support.campaigns.planted_bugs",
        *options,
        f"--results={tmp_path}/runs",
    ]
    result = json.loads(subprocess.check_output(argv, cwd=Path(__file__).parents[3]))
    assert (result["found"], result["false_positives"]) == (1, 0)


@pytest.mark.parametrize("name", BUGS)
def test_the_edit_of_each_planted_mirror_bug_applies_to_the_source(name: str) -> None:
    (edit,) = BUGS[name].edits
    assert edit.after in Path(source_with_bug(name), "nodes", "mirror", edit.module).read_text()


def test_sqlite_loses_its_last_commit_without_any_mirror(tmp_path: Path) -> None:
    result = acked("run", "24a-sqlite-rollback-journal-full", "--json", cwd=tmp_path, separate=True).json
    assert (result["verdict"], result["lost"] > 0) == ("failed", True)


def test_the_check_of_sqlite_finds_an_index_that_lacks_rows(tmp_path: Path) -> None:
    database = sqlite3.connect(tmp_path / "acked.db", isolation_level=None)
    database.execute("CREATE TABLE t (a PRIMARY KEY)")
    before = (tmp_path / "acked.db").read_bytes()
    database.execute("INSERT INTO t VALUES ('x')")
    database.close()
    argv = [sys.executable, "-m", "nodes.systems.sqlite.server", "check"]
    assert subprocess.check_output(argv, cwd=tmp_path) == b""
    (tmp_path / "acked.db").write_bytes((tmp_path / "acked.db").read_bytes()[:-4096] + before[-4096:])
    assert b"missing from index" in subprocess.check_output(argv, cwd=tmp_path)
