"""A driver that hangs is the adapter's error. A server that hangs is not."""

import asyncio
import itertools
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api import Effect, NodeError, NodeStatus
from harness.record import run_state
from harness.run.monitors import hangs
from harness.run.read import final_reads
from harness.run.recover import recovery
from harness.run.workload import clients
from harness.scenario.timed_faults import TimedFault
from harness.verdict import Verdict
from tests.support.fakes.run import FakeRun
from tests.support.fakes.store import FakeClient, FakeSystem, KillFault

pytestmark = pytest.mark.slow


@pytest.fixture
def fake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeRun:
    waits = {
        hangs: "YIELD_S HANG_S",
        clients: "GRACE_S",
        recovery: "STILL_S",
        final_reads: "PATIENCE_S PAUSE_S",
    }
    for module, names in waits.items():
        for name in names.split():
            monkeypatch.setattr(module, name, 0.05)
    return FakeRun(tmp_path, ready_s=30, operation_timeout_s=0.2)


async def ignore_a_cancellation() -> None:
    try:
        await asyncio.Event().wait()
    finally:
        await asyncio.Event().wait()


@pytest.mark.parametrize("hanging", [{0}, {1, 2, 3}], ids=["the first write", "all workers"])
def test_a_write_that_ignores_its_time_out_is_named_with_its_line(fake: FakeRun, hanging: set[int]) -> None:
    calls = itertools.count()

    async def hang(client: FakeClient, value: int) -> None:
        if next(calls) in hanging:
            await ignore_a_cancellation()

    fake.system.before_append = hang
    result = fake.execute()
    assert (result.verdict, fake.cluster.downs) == (Verdict.ERROR, 1)
    assert f"hangs: `append` has ignored its cancellation, and waits at {__file__}:" in str(result.error)


class SilentReplica(FakeSystem):
    """The status of n2 times out once the clients have written."""

    readable = until_killed = False

    async def status(self, node: str) -> NodeStatus:
        if node == "n2" and self.offset > 1 and (await self.machines[node].alive() or not self.until_killed):
            self.refuse_reads_of = set() if self.readable else {node}
            raise NodeError("n2: no answer") from TimeoutError()
        return await super().status(node)


@pytest.mark.parametrize(
    ("how", "evidence"),
    [
        ({"readable": True, "until_killed": True}, "a new client can read that node"),
        ({}, "Acked has killed the server"),
        ({"until_killed": True}, None),
    ],
)
def test_a_silence_counts_against_the_system_only_if_the_server_causes_it(
    fake: FakeRun, how: dict[str, Any], evidence: str | None
) -> None:
    fake.system = SilentReplica()
    vars(fake.system).update(how)
    error, state = fake.execute().error, run_state.read(fake.directory)
    assert state is not None
    assert (False in (state.recovery.recovered, state.recovery.settled)) is (evidence is None)
    assert evidence in str(error) if evidence else error is None


def test_a_server_whose_disk_has_failed_may_answer_reads_but_not_its_status(fake: FakeRun) -> None:
    fake.scenario = replace(
        fake.scenario, faults=(TimedFault(fault="kill", target="n2", at_s=0.05, for_s=0.01),)
    )
    fake.faults = [KillFault()]
    fake.faults[0].effects = (Effect.KILLED, Effect.DISK_FAILED)
    fake.system = SilentReplica()
    vars(fake.system).update(readable=True, until_killed=True)
    result = fake.execute()
    assert result.error is None
    assert result.verdict is not Verdict.PASSED
