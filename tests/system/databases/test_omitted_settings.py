"""Settings that Acked applies or omits, on real servers."""

import json
import re
from pathlib import Path

import pytest

from tests.support.command import acked

pytestmark = pytest.mark.needs("power cuts", "redis-server")

SCENARIO = """
name: own
system: {}
config: my.conf
time_limit_s: 1
final_power_cut: auto
"""
DURABLE = "appendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n"


@pytest.fixture(autouse=True)
def _directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_run_is_inconclusive_and_passes_with_the_option_that_it_prints():
    Path("my.conf").write_text(f"{DURABLE}requirepass made-up-word\ninclude *.inc\n")
    Path("own.yaml").write_text(SCENARIO.format("redis"))
    printed = acked("run", "own.yaml", separate=True, code=2).text
    assert "my.conf:4: requirepass" in printed and "made-up-word" not in printed
    acked("check", "runs/latest", "--trust", code=2)
    change = re.search(r"--set\s+'(.*?)'", printed, re.DOTALL)[1]
    acked("run", "own.yaml", "--set", change, separate=True, code=0)


def test_an_omission_does_not_hide_what_the_final_power_cut_loses():
    Path("my.conf").write_text("appendonly no\ninclude *.inc\n")
    Path("own.yaml").write_text(SCENARIO.format("redis"))
    result = json.loads(acked("run", "own.yaml", "--set=nodes=1", "--json", separate=True, code=1)[1])
    assert result["lost"] and result["state"]["incidents"]["omitted_settings"]


@pytest.mark.long
@pytest.mark.needs("PostgreSQL")
def test_standbys_are_cloned_with_the_users_few_wal_senders_and_no_slots():
    limits = "max_wal_senders = 2\nmax_replication_slots = 0\n"
    Path("my.conf").write_text(f"{limits}synchronous_standby_names = 'ANY 1 (*)'\n")
    options = ("--system=postgresql", "--config=my.conf", "--scenario=primary-destroyed", "--json")
    result = json.loads(acked("verify", *options, separate=True, code=0)[1])
    settings = {setting["name"]: setting["value"] for setting in result["configuration"]["settings"]}
    assert settings["max_wal_senders"] == "2"
