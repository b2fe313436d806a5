"""Scenarios from the field on real databases. Acked once got each of these verdicts wrong."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from harness.record.recording import Recording

pytestmark = pytest.mark.needs("redis-server", "power cuts", "PostgreSQL", "mariadbd")

CASES = (
    ("earlier-promotion", "durability", ("failed",)),
    ("acknowledged-alone", "copies", ("failed",)),
    ("standstill-under-a-primary", "liveness", ("failed",)),
    ("isolated-standby-promoted", "durability", ("passed",)),
    ("standby-shows-a-waiting-commit", "dirty-read", ("passed",)),
    ("replicas-merely-behind", "liveness", ("passed", "inconclusive")),
    ("power-cut-in-a-handshake", "liveness", ("passed",)),
)


@pytest.mark.long
@pytest.mark.parametrize(("case", "checker", "right"), CASES)
def test_a_scenario_that_once_got_a_wrong_verdict_gets_the_right_one(
    tmp_path: Path, case: str, checker: str, right: tuple[str, ...]
) -> None:
    scenario = Path(__file__).with_name("field") / f"{case}.yaml"
    command = [
        sys.executable,
        "-m",
        "harness",
        "run",
        str(scenario),
        "--json",
        "--directory",
        str(tmp_path / "run"),
    ]
    result = json.loads(subprocess.run(command, capture_output=True, timeout=600, check=False).stdout)
    checks = {check["checker"]: check for check in result["checks"]}
    assert result["verdict"] in right and checks[checker]["verdict"] in right, result["causes"]
    if case == "isolated-standby-promoted":
        assert result["permitted"] > 0
        recording = Recording(tmp_path / "run")
        (promotion,) = (each for each in recording.injections if each.fault == "promote")
        read = next(
            each for each in recording.history if each.process < 0 and each.call_ns >= promotion.injected_ns
        )
        assert (read.f, read.node, read.call_ns < promotion.healing_ns) == ("peek", "n3", True)


def test_the_adapter_reports_that_it_deleted_an_empty_lock_file(tmp_path: Path) -> None:
    scenario = Path(__file__).with_name("field") / "empty-lock-file.yaml"
    command = [sys.executable, "-m", "harness", "run", str(scenario), "--json", "--results", str(tmp_path)]
    result = json.loads(subprocess.run(command, capture_output=True, timeout=600, check=False).stdout)
    assert result["verdict"] == "passed", result["causes"]
    assert any(
        "postmaster.pid" in repair["what"] and "empty" in repair["what"]
        for repair in result["state"]["incidents"]["repairs"]
    )
