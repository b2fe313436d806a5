"""The short track record finds the documented losses, and reports no false positives for safe settings."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command import acked
from tests.support.effort import size
from tests.support.pages import track_record

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL", "mariadbd", "redis-server", "nats-server", "etcd")

ROOT = Path(__file__).parents[3]
TRACK_RECORD = (sys.executable, "-m", "tests.support.campaigns.track_record")
SAMPLE = ("02a-*", "07a-*", "10a-*", "20a-*")


@pytest.mark.long
def test_the_short_track_record_gives_the_documented_results_and_a_resume_repeats_nothing(
    tmp_path: Path,
) -> None:
    command = [*TRACK_RECORD, *size(SAMPLE, ["--short"]), "--jobs=1", "--json", f"--resume={tmp_path}/batch"]
    printed = [subprocess.check_output(command, cwd=ROOT) for _ in range(2)]
    first, resumed = (
        {test_case["name"]: test_case for test_case in json.loads(each)["test_cases"]} for each in printed
    )
    assert {int(name[:2]) for name in first} >= size({2, 7, 10, 20}, {1, 2, 7, 10, 13, 14, 20})
    assert resumed == first
    (tmp_path / "page.md").touch()
    track_record.write(tmp_path / "page.md", printed[1])
    assert all(f"/{name}.yaml)" in (tmp_path / "page.md").read_text() for name in first)


@pytest.mark.long
@pytest.mark.needs("MySQL")
def test_mysql_from_conda_forge_loses_writes_after_its_timeout_and_refuses_a_misspelt_option(
    tmp_path: Path,
) -> None:
    known_issue = [*TRACK_RECORD, "--install", "10c-*", "--json", f"--results={tmp_path}/runs"]
    (test_case,) = json.loads(subprocess.check_output(known_issue, cwd=ROOT))["test_cases"]
    assert (test_case["example"]["verdict"], test_case["table_row"]["version"]) == ("failed", "8.4.2")
    (tmp_path / "my.cnf").write_text("[mysqld]\nloose-of_a_plugin = a\ndatdir = /made-up")
    refused = acked("verify", "--system", "mysql", "--config", "my.cnf", cwd=tmp_path, separate=True)
    assert refused.err.startswith("acked: my.cnf:3: the server has no option 'datdir'. ")
    assert "Acked ran mysql 8.4.2." in refused.text
