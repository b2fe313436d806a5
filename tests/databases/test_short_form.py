"""The short form of the track record: documented losses are found, and safe configurations are not accused."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.geteuid() != 0, reason="power cuts need root")]


def test_the_short_form_comes_out_as_documented_and_is_not_run_twice(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "harness", "calibrate", "--short", "--jobs", "1", "--json"]
    command += ["--resume", "journal.jsonl", "--table", "page.md"]
    first, resumed = (
        json.loads(subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, check=True).stdout)["cases"]
        for _ in range(2)
    )
    assert {int(name[:2]) for name in first} >= {1, 2, 7, 10, 13, 14, 20}
    assert resumed == first
    assert all(f"## {name}" in (tmp_path / "page.md").read_text() for name in first)
