"""An operator's `postgresql.conf` that loses writes gets the same verdict from every command."""

import json
from pathlib import Path

import pytest

from tests.support.command import acked

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL")

PLAN = """
budget: 5m
seeds: {fixed: [1], new: 0}
shrink: 0
matrix:
  - scenarios: [primary-destroyed]
    systems:
      - {name: unstated, system: postgresql, config: pg.conf}
      - {name: on-purpose, system: postgresql, config: pg.conf, mode: async}
      - {name: weakened, system: postgresql, config: pg.conf, mode: semi_sync}
"""


@pytest.fixture(autouse=True)
def _file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("pg.conf").write_text("synchronous_standby_names = 'ANY 1 (*)'\nsynchronous_commit = local\n")


@pytest.mark.long
def test_a_nightly_run_fails_unless_the_plan_states_async():
    Path("plan.yaml").write_text(PLAN)
    code, out, err = acked("nightly", "plan.yaml", "--json", separate=True)
    assert code == 1, err
    cases = {case["name"].split(".")[1]: case for case in json.loads(out)["test_cases"]}
    assert {name: case["state"] for name, case in cases.items()} == {
        "unstated": "failing",
        "on-purpose": "passing",
        "weakened": "failing",
    }
    assert all(case["example"]["lost"] for case in cases.values())
    assert "stated-mode/weaker" in [cause["key"] for cause in cases["weakened"]["example"]["causes"]]
    assert all(case["example"]["state"]["preparation"]["auto_da_alloc"] for case in cases.values())


@pytest.mark.long
def test_a_run_fails_and_passes_with_the_option_that_it_suggests():
    options = ("--system=postgresql", "--config=pg.conf", "--scenario=primary-destroyed", "--print")
    Path("scenario.yaml").write_text(acked("verify", *options, separate=True, code=0)[1])
    failed = acked("run", "scenario.yaml", separate=True, code=1)
    assert "add --mode async" in " ".join(failed.text.split())
    acked("run", "scenario.yaml", "--mode", "async", separate=True, code=0)


@pytest.mark.long
def test_each_mode_of_a_comparison_is_held_to_its_own_guarantee():
    options = ("--system=postgresql", "--config=pg.conf", "--scenario=primary-destroyed", "--json")
    result = acked("verify", *options, "--mode=async", "--mode=semi_sync", separate=True, code=0).json
    as_written, switched = result["comparison"]["trade_offs"]
    assert (as_written["mode_settings"], switched["mode_settings"]) == ("", "synchronous_commit = on")
    assert as_written["lost_with_primary"]["number"] > switched["lost_with_primary"]["number"] == 0
    assert not result["configuration"]["explanations"]
    assert "The mode is async" not in Path(result["directory"], "summary.md").read_text()
    settings = result["test_cases"][1]["example"]["state"]["startup"]["settings"]
    origins = {setting["name"]: setting["origin"] for setting in settings}
    assert origins["synchronous_commit"] == "Acked, to select semi_sync"
