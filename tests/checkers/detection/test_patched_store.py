"""A store that is patched by hand to acknowledge too early is found on real processes."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.effort import sample

ROOT = Path(__file__).parents[3]

pytestmark = pytest.mark.needs("machines")

SCENARIO = """
name: patched
mode: {mode}
nodes: 3
settings: {{code: {code}}}
workload: {{name: append, clients: 8, rate: 300}}
time_limit_s: 4
faults:
  - {{kill: {{}}, target: primary, at_s: 1.5, for_s: 0.5}}
"""


def patch_store(directory: Path, module: str, old: str, new: str) -> Path:
    """Copy the store and change it as one would by hand; `old` must be there once."""
    package = directory / "nodes" / "reference"
    shutil.copytree(ROOT / "nodes" / "reference", package, ignore=shutil.ignore_patterns("__pycache__"))
    (directory / "nodes" / "__init__.py").touch()
    path = package / module
    text = path.read_text()
    assert text.count(old) == 1, f"{module} has changed: {old!r} is not there once"
    path.write_text(text.replace(old, new))
    return directory


def run(directory: Path, mode: str, code: Path) -> tuple[int, dict[str, Any]]:
    scenario = directory / "patched.yaml"
    scenario.write_text(SCENARIO.format(mode=mode, code=code))
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "harness",
            "run",
            str(scenario),
            "--json",
            "--directory",
            str(directory / "run"),
        ],
        capture_output=True,
        timeout=180,
        check=False,
        env=os.environ | {"COLUMNS": "200"},
    )
    assert done.stdout, done.stderr.decode()
    return done.returncode, json.loads((directory / "run" / "results.json").read_text())


def verdicts(result: dict[str, Any]) -> dict[str, str]:
    return {check["checker"]: check["verdict"] for check in result["checks"]}


PATCHES = {
    "the primary acknowledges before its flush": (
        "async",
        "replication.py",
        "return protected_index(core.settings, core.name, core.flushed, confirmed)",
        "return protected_index(core.settings, core.name, core.written, confirmed)",
    ),
    "the primary acknowledges before its replica": (
        "semi_sync",
        "replication.py",
        "peer: feed.written if memory else feed.flushed",
        "peer: feed.sent",
    ),
    "the replica acknowledges before its flush": (
        "sync",
        "replica.py",
        "acknowledge(core.flushed, core.written,",
        "acknowledge(core.written, core.written,",
    ),
}


@pytest.mark.parametrize("name", sample(PATCHES, ["the replica acknowledges before its flush"]))
def test_a_store_patched_to_acknowledge_early_is_reported_as_failed(name: str, tmp_path: Path) -> None:
    mode, *patch = PATCHES[name]
    status, result = run(tmp_path, mode, patch_store(tmp_path / "code", *patch))
    assert status == 1
    assert result["verdict"] == "failed"
    assert verdicts(result)["copies"] == "failed"


@pytest.mark.parametrize("mode", sample(["async", "semi_sync", "sync"], ["semi_sync"]))
def test_the_unpatched_store_passes(mode: str, tmp_path: Path) -> None:
    unchanged = "peer: feed.written if memory else feed.flushed"
    code = patch_store(tmp_path / "code", "replication.py", unchanged, unchanged)
    status, result = run(tmp_path, mode, code)
    assert result["verdict"] == "passed", result
    assert status == 0
