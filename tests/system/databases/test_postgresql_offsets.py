"""The `flushed` offsets of real PostgreSQL servers tell a correct promotion from one that discards WAL."""

from pathlib import Path

import pytest

from tests.support.command import acked

pytestmark = pytest.mark.needs("machines", "power cuts", "PostgreSQL")

FIELD = Path(__file__).with_name("field")


def run(directory, system, code):
    options = (
        f"--system={FIELD}/unreplayed_wal.py:{system}",
        "--no-shrink",
        "--json",
        "--results",
        directory,
    )
    return acked("run", FIELD / "unreplayed-wal.yaml", *options, code=code, timeout_s=600).json


@pytest.mark.long
def test_a_correct_standby_keeps_its_offset_and_its_unreplayed_writes(tmp_path):
    result = run(tmp_path, "PausingSystem", code=0)
    (retention,) = (check for check in result["checks"] if check["checker"] == "retention")
    assert (retention["applies"], result["failovers"]) == (True, 1)


@pytest.mark.long
def test_a_promotion_that_discards_flushed_wal_fails_in_async(tmp_path):
    result = run(tmp_path, "DiscardingSystem", code=1)
    (violation,) = (cause for cause in result["causes"] if cause["verdict"] == "failed")
    assert list(violation["rules"]) == ["successor-had-flushed-write"]
