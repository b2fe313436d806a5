"""A write that the final reads miss is lost; a final read that fails is inconclusive."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from harness.api.workload import RESERVED
from harness.errors import DoesNotExist, OperationFailed
from harness.history.operation import Operation, Outcome, Reply
from harness.history.reader import read_recorded
from harness.record import run_state
from harness.record.result import RunResult
from harness.report import summary_text
from harness.run.read import final_reads
from harness.run.workload.session import ABSENT_CONFIRMATIONS
from harness.verdict import Verdict
from tests.support.effort import sample
from tests.support.fakes.run import KILL, FakeRun
from tests.support.fakes.store import FakeClient, FakeSystem

pytestmark = pytest.mark.slow


class KeyLosingSystem(FakeSystem):
    """A store that says of some keys, after a fault, that they do not exist; `says` is how it says so."""

    def __init__(self, *, says: type[Exception] = DoesNotExist, table: bool = False) -> None:
        super().__init__()
        self.says, self.table = says, table
        self.gone: set[str] = set()
        self.denials = 10**6
        self.node = "n1"

    @property
    def injected(self) -> bool:
        return len(self.starts) > len(self.nodes)

    async def append(self, client: FakeClient, key: str, value: int) -> Reply:
        if self.table and self.injected:
            raise self.says("there is no table lists")
        return await super().append(client, key, value)

    async def peek(self, client: FakeClient, node: str, keys: Sequence[str]) -> Reply:
        reply = await super().peek(client, node, keys)
        missing = self.table or not self.gone.isdisjoint(keys)
        if self.injected and node == self.node and missing and self.denials > 0:
            self.denials -= 1
            raise self.says(f"there is no {'table lists' if self.table else 'such key'}")
        return reply


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(final_reads, "PAUSE_S", 0.0)


def run_with_kill(directory: Path, system: KeyLosingSystem) -> tuple[FakeRun, RunResult]:
    fake = FakeRun(directory, KILL)
    fake.system = system
    return fake, fake.execute()


def final(directory: Path, node: str) -> list[Operation]:
    return [op for op in read_recorded(directory / "history.jsonl") if op.f == "peek" and op.node == node]


def test_a_table_that_is_gone_loses_every_write(tmp_path: Path) -> None:
    _, result = run_with_kill(tmp_path, KeyLosingSystem(table=True))
    went = run_state.read(tmp_path)
    assert went is not None
    assert (went.recovery.recovered, went.recovery.primary) == (False, "n1")
    assert result.verdict is Verdict.FAILED
    assert result.lost == result.acknowledged == result.looked_for > 0
    answered = [op for op in final(tmp_path, "n1") if op.outcome is Outcome.OK]
    assert {op.error for op in answered} == {"there is no table lists"}


@pytest.mark.parametrize("says", sample([OperationFailed, PermissionError, TimeoutError], [OperationFailed]))
def test_a_final_read_that_fails_is_inconclusive_and_not_a_loss(
    tmp_path: Path, says: type[Exception]
) -> None:
    _, result = run_with_kill(tmp_path, KeyLosingSystem(says=says, table=True))
    assert result.verdict is Verdict.INCONCLUSIVE
    assert not result.lost


def test_of_a_batch_only_the_keys_that_do_not_exist_are_lost(tmp_path: Path) -> None:
    system = KeyLosingSystem()
    key = f"k{RESERVED // 10}"
    system.gone = {key}
    fake, result = run_with_kill(tmp_path, system)
    assert result.verdict is Verdict.FAILED
    written = [
        op
        for op in read_recorded(tmp_path / "history.jsonl")
        if op.f == "append" and op.args[0] == key and op.outcome is Outcome.OK
    ]
    assert result.lost == len(written) > 0, fake.found(result)


def test_a_key_that_a_repeated_read_finds_is_not_lost(tmp_path: Path) -> None:
    system = KeyLosingSystem()
    system.gone, system.denials = {f"k{RESERVED // 10}"}, ABSENT_CONFIRMATIONS - 1
    fake, result = run_with_kill(tmp_path, system)
    assert (result.verdict, result.lost) == (Verdict.PASSED, 0), fake.found(result)


def test_a_run_in_which_no_read_finds_anything_is_inconclusive(tmp_path: Path) -> None:
    class Lost(KeyLosingSystem):
        async def peek(self, client: FakeClient, node: str, keys: Sequence[str]) -> Reply:
            raise DoesNotExist("there is no table list")

    _, result = run_with_kill(tmp_path, Lost())
    assert result.verdict is Verdict.INCONCLUSIVE
    went = run_state.read(tmp_path)
    assert went is not None
    assert "no read has ever found anything: there is no table list" in "; ".join(went.ending.unsettled)


def test_zero_lost_is_reported_only_for_writes_that_were_looked_for() -> None:
    def loss_texts(**fields: Any) -> tuple[str, str]:
        result = RunResult(name="x", verdict=Verdict.PASSED, mode="sync", seed=1, acknowledged=9, **fields)
        return summary_text.losses(result), summary_text.lost(result)

    assert loss_texts() == ("losses not checked", "not checked")
    assert loss_texts(looked_for=9, lost=0) == ("0 lost", "0")
    assert loss_texts(looked_for=4, lost=0) == ("0 lost of 4 that were checked", "0 of 4")
