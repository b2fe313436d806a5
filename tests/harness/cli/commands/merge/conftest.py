"""Gives each test of `acked merge` a directory with a nightly plan, and control over the results of its runs."""

import json
from pathlib import Path

import pytest

from harness.cli import batches
from tests.support.shards import (
    NAMES,
    Runs,
    write_plan,
)


@pytest.fixture(autouse=True)
def _workplace(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in NAMES:
        scenario = {
            "name": name,
            "mode": "sync",
            "backend": "sim",
            "time_limit_s": 1,
            "workload": {"rate": 20},
        }
        Path(f"{name}.yaml").write_text(json.dumps(scenario))
    write_plan()


@pytest.fixture
def runs(monkeypatch):
    runs = Runs()
    monkeypatch.setattr(batches, "Attempts", runs.executor)
    return runs
