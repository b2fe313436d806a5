"""The disk log and its replays, on real processes."""

import re
import subprocess
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from checkers.evidence.copy_lifetimes import copy_lifetimes
from checkers.evidence.facts import facts_of
from harness.analysis.run_analysis import build_recorded_run
from harness.api.checker import Limits
from harness.features.disk_log.in_record import DiskLogRecord, replay_recording
from harness.record.recording import Recording
from tests.support.campaigns import skip_flush
from tests.support.command import Outcome, acked

pytestmark = pytest.mark.needs("disk faults")

MANUAL = Path(__file__).parents[4] / "docs/explanation/disk-log.md"
WRITES = {"wait": {"acknowledged": 200}, "within_s": 120}


def run(directory: Path, code: int, **fields: Any) -> Outcome:
    scenario = {"name": "disks", "disk_log": True, "time_limit_s": 1, "steps": [WRITES], **fields}
    (directory / "disks.yaml").write_text(yaml.safe_dump(scenario, sort_keys=False))
    return acked("run", "disks.yaml", "--directory=run", cwd=directory, code=code, separate=True)


def toy_system(directory: Path, old: str, new: str) -> str:
    """Create the adapter that `acked system new` writes, change its server, and return its name."""
    acked("system", "new", "toy", cwd=directory, code=0)
    server = directory / "toy/server.py"
    assert old in server.read_text()
    server.write_text(server.read_text().replace(old, new))
    return "./toy/system.py:ToySystem"


def test_the_copies_on_the_disks_agree_with_the_events_of_the_reference_store(tmp_path: Path) -> None:
    outcome = run(tmp_path, 0, mode="quorum")
    assert re.search(r"(\d+) of \1 writes were always on enough disks", outcome.text)
    assert not [path for path in tmp_path.rglob("*") if path.suffix in (".blocks", ".gz")]
    recording = Recording(tmp_path / "run")
    facts = facts_of(build_recorded_run(recording, recording.state, Limits()))
    compared = 0
    for write in recording.history.with_ids(DiskLogRecord(recording).log.copies):
        (reported,) = copy_lifetimes(facts, write.epoch, np.array([write.offset]))
        logged = {copy.node: copy for copy in DiskLogRecord(recording).log.copies[write.id]}
        assert logged.keys() <= {copy.node for copy in reported}
        for copy in reported:
            if copy.disk_ns:
                assert write.call_ns < logged[copy.node].disk_ns <= copy.disk_ns
                assert logged[copy.node].loss is None
                compared += 1
    assert compared >= 400


def test_a_missing_flush_fails_and_the_saved_disks_repeat_the_loss(tmp_path: Path) -> None:
    system = toy_system(tmp_path, "    os.fsync(directory)\n", "")
    outcome = run(tmp_path, 1, system=system, mode="async", nodes=1, workload={"clients": 1})
    assert "After a replayed power cut at" in outcome.text
    assert "The durable copies of the lost write" in (tmp_path / "run/report.html").read_text()
    result = acked("check", "run", "--trust", "--json", cwd=tmp_path, code=1).json
    assert result["lost"] == result["forbidden"] == 1
    (commands,) = re.findall(r"```console\n(\$ gunzip.*?)```", MANUAL.read_text(), re.DOTALL)
    script = re.sub(r"^\$ (sudo )?", "", commands, flags=re.MULTILINE) + "cat n1/log.json"
    replay = replay_recording(Recording(tmp_path / "run", trust=None), 1)
    saved = subprocess.check_output(["unshare", "-m", "sh", "-ec", script], cwd=replay.directory)
    acknowledged = [
        write
        for write in replay.history.answered("append")
        if write.call_ns < replay.state.workload.started_ns
    ]
    assert len(yaml.safe_load(saved)) == len(acknowledged) - 1


def test_a_system_that_truncates_large_values_is_skipped(tmp_path: Path) -> None:
    system = toy_system(tmp_path, "list(args)", "[args[0], args[1] % 2**31]")
    assert "stores integers of 48 bits" in run(tmp_path, 2, system=system, mode="async", nodes=1).text


def test_an_adapter_that_keeps_the_roles_itself_replays_only_its_current_ones(tmp_path: Path) -> None:
    steps = [WRITES, {"promote": {}, "target": "n2"}, {"wait": {"acknowledged": 20}, "within_s": 120}]
    run(tmp_path, 0, system=toy_system(tmp_path, "", ""), mode="async", nodes=2, steps=steps)
    recording = Recording(tmp_path / "run", trust=None)
    (promotion,) = recording.injections
    assert min(replay.at_ns for replay in DiskLogRecord(recording).log.replays) > promotion.injected_ns


def test_a_replay_that_starts_a_stale_primary_is_inconclusive(tmp_path: Path) -> None:
    system = toy_system(tmp_path, "", "")
    adapter = tmp_path / "toy/system.py"
    adapter.write_text(adapter.read_text().replace("        self.primary = node\n", ""))
    steps = [WRITES, {"promote": {}, "target": "n2"}, {"wait": {"acknowledged": 20}, "within_s": 120}]
    outcome = run(tmp_path, 2, system=system, mode="async", nodes=2, steps=steps)
    assert "started n1 as the primary, which it was not at that instant" in outcome.text


@pytest.mark.parametrize(("writes", "recovery_s", "code"), [(3, 60, 0), (200, 5, 2)])
def test_a_run_passes_only_if_replays_have_tested_all_suspect_writes(
    tmp_path: Path, writes: int, recovery_s: int, code: int
) -> None:
    """The server keeps its latest write in a form that the search misses, so each write needs its own replay."""
    hidden = "json.dumps(entries[:-1] + [[key, hex(value)] for key, value in entries[-1:]])"
    system = toy_system(tmp_path, "json.dumps(entries)", hidden)
    server = tmp_path / "toy/server.py"
    decode = "log = [[key, int(str(value), 0)] for key, value in log]\n\n\ndef save("
    server.write_text(server.read_text().replace("\n\ndef save(", decode))
    workload = {"clients": 1, "rate": 8 if code == 0 else 100}
    steps = [{"wait": {"acknowledged": writes}, "within_s": 120}]
    outcome = run(
        tmp_path,
        code,
        system=system,
        mode="async",
        nodes=1,
        workload=workload,
        steps=steps,
        recovery_s=recovery_s,
    )
    assert ("could not finish the replays" in outcome.text) == bool(code)
    if code == 0:
        assert len(DiskLogRecord(Recording(tmp_path / "run", trust=None)).log.replays) > 2
        assert "no replay confirmed or refuted" not in outcome.text


@pytest.mark.long
@pytest.mark.needs("PostgreSQL")
def test_remote_write_does_not_put_a_commit_on_two_disks(tmp_path: Path) -> None:
    (example,) = re.findall(r"```yaml\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    outcome = run(tmp_path, 1, **yaml.safe_load(example))
    assert "only on the disk of n1" in outcome.text
    assert "pg_wal" in outcome.text


@pytest.mark.long
@pytest.mark.needs("PostgreSQL")
def test_a_replica_group_returns_to_the_roles_before_a_failover(tmp_path: Path) -> None:
    steps = [WRITES, {"kill": {}, "target": "n1"}, {"promote": {}, "target": "most-advanced"}]
    run(tmp_path, 0, system="postgresql", mode="semi_sync", steps=steps)
    recording = Recording(tmp_path / "run")
    assert recording.state.recovery.primary != "n1"
    assert DiskLogRecord(recording).log.replays[-1].withheld == ("n1",)


def test_a_node_is_withheld_after_a_final_power_cut_too(tmp_path: Path) -> None:
    run(tmp_path, 0, mode="quorum", final_power_cut=True)
    assert DiskLogRecord(Recording(tmp_path / "run")).log.replays[-1].withheld


DESTROYED_PRIMARY = [
    {"wait": {"acknowledged": 60}, "within_s": 120},
    {"partition": {"shape": "primary-isolated"}, "target": "n1", "as": "alone"},
    {"wait": {"acknowledged": 3, "since": "alone"}, "within_s": 120},
    {"disk-loss": {}, "target": "n1"},
    {"heal": "alone"},
    {"promote": {}, "target": "most-advanced"},
]


def test_by_default_a_system_that_truncates_large_values_runs_without_the_disk_log(tmp_path: Path) -> None:
    system = toy_system(tmp_path, "list(args)", "[args[0], args[1] % 2**31]")
    outcome = run(tmp_path, 0, system=system, mode="async", nodes=2, steps=DESTROYED_PRIMARY, disk_log="auto")
    assert "Acked ran without the disk log" in outcome.text
    assert "which is consistent with async" in outcome.text
    acked("check", "run", "--trust", cwd=tmp_path, code=0)


@pytest.mark.needs("PostgreSQL")
def test_the_disk_log_shows_that_postgresql_had_flushed_the_writes_that_a_failover_lost(
    tmp_path: Path,
) -> None:
    fields = {"mode": "async", "steps": DESTROYED_PRIMARY, "disk_log": "auto", "final_power_cut": True}
    assert "and async permits it" in run(tmp_path, 0, system="postgresql", **fields).text
    assert Recording(tmp_path / "run").state.ending.cut_ns
    assert not (tmp_path / "run/replays").exists()


@pytest.mark.long
@pytest.mark.needs("PostgreSQL", "cc")
def test_a_failover_does_not_permit_the_loss_of_writes_that_postgresql_had_not_flushed(
    tmp_path: Path,
) -> None:
    outcome = run(
        tmp_path,
        1,
        system=f"{skip_flush.__file__}:Postgres",
        settings={"skip_flush": {"file": "/pg_wal/0[0-9A-F]*$"}},
        mode="async",
        steps=DESTROYED_PRIMARY,
        disk_log="auto",
        recovery_s=8,
    )
    assert "the disk log shows it on no disk; a replayed power cut" in outcome.text
    assert (tmp_path / "run/replays/1/n1.img.gz").exists()
    acked("check", "run", "--trust", cwd=tmp_path, code=1)
