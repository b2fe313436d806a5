"""With `ship_every_ms`, asynchronous replicas lag by design, and a failover loses more."""

from pathlib import Path

import pytest

from harness.api.contract import Mode
from harness.api.system import SystemConfig
from harness.errors import SettingError
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.scenario import overrides, scenario_file
from harness.verdict import Verdict
from nodes.systems.reference import ReferenceSystem


def simulate(directory: Path, example: str, *changes: str) -> RunResult:
    given = [overrides.of_set(each) for each in ("backend=sim", "workload.rate=50", *changes)]
    directory.mkdir()
    return lifecycle.perform(
        Recording(directory, scenario_file.load(ReferenceSystem.traits.examples / f"{example}.yaml", given))
    )


@pytest.mark.slow
def test_the_rpo_grows_with_the_time_between_batches(tmp_path: Path) -> None:
    short, long = (simulate(tmp_path / each, f"11-async-{each}-batches") for each in ("short", "long"))
    assert short.verdict is long.verdict is Verdict.PASSED
    assert 0.1 < short.rpo.seconds <= 0.5 < long.rpo.seconds <= 2


@pytest.mark.slow
def test_replicas_that_get_rare_batches_are_awaited(tmp_path: Path) -> None:
    result = simulate(tmp_path / "run", "08-hybrid-failover", "settings.ship_every_ms=60000")
    assert result.verdict is Verdict.PASSED
    assert result.acknowledged > 50, "the pair does not wait for batches"


@pytest.mark.parametrize(("mode", "nodes"), [(Mode.SEMI_SYNC, 3), (Mode.SYNC, 3), (Mode.HYBRID, 2)])
def test_batches_need_a_replica_for_which_no_write_waits(mode: Mode, nodes: int) -> None:
    names = ("n1", "n2", "n3")[:nodes]
    with pytest.raises(SettingError, match="batching"):
        ReferenceSystem(SystemConfig(mode=mode, nodes=names, settings={"ship_every_ms": 100}, seed=1))
