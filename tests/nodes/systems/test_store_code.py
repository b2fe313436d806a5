"""The nodes import the store from the directory that the setting `code` names."""

import re
from pathlib import Path

import pytest

from harness.api.contract import Mode
from harness.errors import SettingError
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from nodes.systems import planting


def test_a_relative_directory_is_made_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert planting.store_code({"code": "mine"}) == str(tmp_path / "mine")


def test_a_directory_that_the_nodes_would_not_import_is_refused(tmp_path: Path) -> None:
    (tmp_path / "nodes" / "reference").mkdir(parents=True)
    scenario = Scenario(name="mine", mode=Mode.ASYNC, settings={"code": str(tmp_path)})
    with pytest.raises(SettingError, match=re.escape("there is no nodes/__init__.py")):
        assembly.system(scenario)
