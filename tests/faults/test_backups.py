"""The faults `backup` and `restore` and the scenario `backup-restored`, on the simulated reference store."""

import asyncio
from pathlib import Path

import pytest

from harness.api import Mode, NodeError, OperationFailed, Reply
from harness.api.sql import INVARIANT
from harness.history.operation import Invocation
from harness.history.reader import read_recorded
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.scenario import Scenario
from harness.scenario.workloads.standard import append
from nodes.systems.reference import ReferenceClient, ReferenceSystem
from tests.support.planned import matrix_scenario

BACKUP = "{backup: {}}, {wait: {acknowledged: 30}}"
RESTORE = "{restore: {}, as: restore}, {heal: restore}, {sleep: 2}"


def run(tmp_path: Path, *steps: str, mode: str = "quorum", fields: str = "") -> RunResult:
    file = tmp_path / "x.yaml"
    all_steps = ", ".join(("{wait: {acknowledged: 30}}", *steps))
    file.write_text(f"name: x\nmode: {mode}\nbackend: sim\nseed: 1\n{fields}\nsteps: [{all_steps}]\n")
    (tmp_path / "run").mkdir()
    return lifecycle.perform(Recording(tmp_path / "run", scenario_file.load(file)))


def fail_restores(monkeypatch: pytest.MonkeyPatch, error: Exception) -> None:
    async def restore_cluster(self: ReferenceSystem, backup: bytes) -> None:
        raise error

    monkeypatch.setattr(ReferenceSystem, "restore_cluster", restore_cluster)


def test_a_restore_passes_a_scenario_that_expects_no_loss_and_reports_its_rpo(tmp_path: Path) -> None:
    result = run(tmp_path, BACKUP, RESTORE, fields="expect: {loss: none}")
    (restore,) = result.restores
    assert (result.verdict, result.lost, result.rpo.operations) == ("passed", 0, 0)
    assert restore.rpo.operations > 10
    assert result.headline.startswith(f"the restore had an RPO of {restore.rpo.seconds:.2f} s")
    assert "permits" not in result.headline


def test_a_restore_without_a_backup_destroys_nothing_and_does_not_pass(tmp_path: Path) -> None:
    result = run(tmp_path, RESTORE)
    assert (result.verdict, result.lost, result.restores) == ("inconclusive", 0, ())
    assert "there is no backup" in result.causes[0].lines[0].text


def test_a_backup_that_the_tool_rejects_is_a_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_restores(monkeypatch, OperationFailed("the checksum is wrong"))
    result = run(tmp_path, BACKUP, RESTORE)
    (cause,) = (cause for cause in result.causes if cause.key == "durability/unusable-backup")
    assert (result.verdict, result.headline) == ("failed", cause.title)
    assert cause.sentence.endswith("the checksum is wrong")


def test_any_other_error_of_a_restore_is_inconclusive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_restores(monkeypatch, NodeError("the upload was interrupted"))
    result = run(tmp_path, BACKUP, RESTORE, fields="expect: {loss: none}")
    assert result.verdict == "inconclusive"
    assert "inconclusive/durability/unfinished-restore" in [cause.key for cause in result.causes]


def test_a_restore_does_not_hide_what_an_earlier_failover_has_lost(tmp_path: Path) -> None:
    failover = "{partition: {}, target: primary, as: alone}, {sleep: 3}, {heal: alone}, {sleep: 1}"
    result = run(tmp_path, BACKUP, failover, RESTORE, mode="async")
    assert (result.verdict, result.failovers) == ("passed", 1)
    assert result.lost == result.permitted > 0
    assert [cause.key for cause in result.causes] == ["durability/permitted-loss/failover-suffix"]


def test_the_reads_before_a_restore_outlast_errors_and_the_timeout_of_the_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = ReferenceClient.peek
    refusals = iter([True, False] * 4)  # two reads precede the backup, and two the restore

    async def peek(self: ReferenceClient, keys: list[str]) -> Reply:
        is_refused = next(refusals, None)
        if is_refused:
            raise NodeError("the revision has been compacted")
        if is_refused is not None:
            await asyncio.sleep(1.2)
        return await original(self, keys)

    monkeypatch.setattr(ReferenceClient, "peek", peek)
    run(tmp_path, BACKUP, RESTORE, fields="workload: {reads: 0, rate: 30}")
    reads = read_recorded(tmp_path / "run/history.jsonl").called("peek")
    assert [read.outcome for read in reads[:8]] == ["info", "ok"] * 4


@pytest.mark.parametrize(("steps", "is_planned"), [(BACKUP, True), ("{kill: {}}", False)])
def test_the_adapter_learns_of_a_backup_before_its_setup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps: str, is_planned: bool
) -> None:
    seen = []
    original = ReferenceSystem.setup

    async def setup(self: ReferenceSystem, cluster: object) -> None:
        seen.append(self.backups_planned)
        await original(self, cluster)

    monkeypatch.setattr(ReferenceSystem, "setup", setup)
    run(tmp_path, steps)
    assert seen == [is_planned]


def test_an_invariant_that_is_violated_only_just_after_a_restore_fails_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    counts = iter([1, 1, 1])

    async def invariant(self: ReferenceClient, name: str) -> Reply:
        return Reply(value={"count": next(counts, 0), "examples": ["7"]})

    monkeypatch.setattr(ReferenceClient, INVARIANT, invariant, raising=False)
    monkeypatch.setattr(append, "checkers", ("durability", "integrity"))
    monkeypatch.setattr(append, "invariant_reads", (Invocation(f=INVARIANT, args=("balanced",)),))
    result = run(tmp_path, BACKUP, RESTORE)
    assert result.headline == "the invariant 'balanced' is violated on n1, n2, n3"
    assert result.causes[0].lines[-1].at_ns < result.state.workload.stopped_ns


@pytest.mark.slow
@pytest.mark.parametrize("backup_s", [0.02, 3])
@pytest.mark.parametrize("nodes", [1, 3])
def test_the_scenario_crashes_the_primary_during_a_backup_and_restores_it_if_it_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nodes: int, backup_s: float
) -> None:
    taken = []
    restored = []
    original_backup = ReferenceSystem.take_backup
    original_restore = ReferenceSystem.restore_cluster

    async def take_backup(self: ReferenceSystem, node: str) -> bytes:
        taken.append(await original_backup(self, node))
        await asyncio.sleep(backup_s)
        return taken[-1]

    async def restore_cluster(self: ReferenceSystem, backup: bytes) -> object:
        restored.append(backup)
        return await original_restore(self, backup)

    monkeypatch.setattr(ReferenceSystem, "take_backup", take_backup)
    monkeypatch.setattr(ReferenceSystem, "restore_cluster", restore_cluster)
    base_scenario = Scenario(name="x", mode=Mode.QUORUM, nodes=nodes, backend="sim", time_limit_s=4)
    scenario = matrix_scenario(base_scenario, FaultScenarioId("backup-restored"), 1)
    result = lifecycle.perform(Recording(tmp_path, scenario))
    (interrupted,) = (fact for fact in result.preconditions if fact.that == "interrupted")
    assert interrupted.met
    assert interrupted.text.endswith("which then reported success")
    assert restored == taken[1:]
    assert (result.verdict, result.failovers) == ("passed", int(nodes > 1))


def test_a_backup_that_no_step_heals_is_not_active_for_the_rest_of_the_run(tmp_path: Path) -> None:
    (backup,) = run(tmp_path, BACKUP, "{sleep: 2}").injections
    assert backup.until_ns - backup.injected_ns < 10**8
