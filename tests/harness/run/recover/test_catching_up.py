"""Replicas that advance get more time. Replicas that stand still do not."""

import asyncio
from collections.abc import Callable

import pytest

from harness.api import Contract, Mode, NodeError, NodeStatus, Role, contract_for
from harness.run.start import readiness
from harness.run.start.readiness import NodeProgress
from nodes.backends.sim.loop import VirtualLoop
from tests.support.fakes.store import StubSystem

NODES = ("n1", "n2", "n3")
HEAD = 1000


class Lagging(StubSystem):
    """The primary n1 and the replica n2 are at `HEAD`. The offset of n3 depends on the time; None is silence."""

    def __init__(self, offset: Callable[[int], int | None], joining=(), delay_s=0.0) -> None:
        super().__init__()
        self._offset, self._joining, self._delay_s = offset, joining, delay_s

    def contract(self) -> Contract:
        return contract_for(Mode.ASYNC, NODES).with_reads(apply_delay_s=self._delay_s)

    async def status(self, node: str) -> NodeStatus:
        if node == "n1":
            return NodeStatus(role=Role.PRIMARY, applied=HEAD, joining=self._joining)
        applied = HEAD if node == "n2" else self._offset(int(asyncio.get_running_loop().time()))
        if applied is None:
            raise NodeError("no answer")
        return NodeStatus(role=Role.REPLICA, applied=applied)


@pytest.mark.parametrize(
    ("system", "settled", "catching_up"),
    [
        pytest.param(Lagging(lambda s: min(HEAD, 20 * s)), True, [], id="arrives late"),
        pytest.param(Lagging(lambda s: s), None, ["n3"], id="too slow"),
        pytest.param(Lagging(lambda s: 5), False, [], id="stands still"),
        pytest.param(Lagging(lambda s: min(30, s)), False, [], id="stops on the way"),
        pytest.param(Lagging(lambda s: s % 3), False, [], id="starts again and again"),
        pytest.param(Lagging(lambda s: HEAD + 1), False, [], id="ahead"),
        pytest.param(Lagging(lambda s: None), False, [], id="silent"),
        pytest.param(Lagging(lambda s: HEAD if s > 40 else None, ("n3",)), True, [], id="cloned"),
        pytest.param(Lagging(lambda s: None, ("n3",)), None, ["n3"], id="still cloned"),
        pytest.param(Lagging(lambda s: 5, ("n3",)), False, [], id="cloned, then stands still"),
        pytest.param(Lagging(lambda s: HEAD if s > 30 else 5, delay_s=30), True, [], id="delayed"),
        pytest.param(Lagging(lambda s: 5, delay_s=30), False, [], id="later than its delay"),
        pytest.param(Lagging(lambda s: 5, delay_s=3600), None, ["n3"], id="delayed for too long"),
    ],
)
def test_the_wait_lasts_while_a_replica_advances(system, settled, catching_up, monkeypatch):
    monkeypatch.setattr(readiness, "PAUSE_S", 1)
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        settling = runner.run(readiness.settle(system, NODES, deadline_s=20))
    assert (settling.settled, list(settling.catching_up)) == (settled, catching_up)


@pytest.mark.parametrize(("epoch", "flushed", "settled"), [(1, 12, None), (1, 10, True), (2, 12, True)])
def test_an_equal_offset_in_a_divergent_log_does_not_settle(epoch, flushed, settled):
    async def status(node):
        if node == "n1":
            return NodeStatus(role=Role.REPLICA, epoch=epoch, applied=10, flushed=flushed)
        return NodeStatus(
            role=Role.PRIMARY if node == "n2" else Role.REPLICA, epoch=2, applied=10, flushed=10
        )

    system = StubSystem()
    system.status = status
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        assert runner.run(readiness.settle(system, NODES, deadline_s=1)).settled is settled


def watch_progress(mode: Mode, offsets: Callable[[int], dict[str, int]]) -> NodeProgress:
    """Return the progress after ten seconds. The primary is n1, and nodes without an offset are silent."""
    progress = NodeProgress(contract_for(mode, NODES))
    for second in range(11):
        statuses = {
            node: NodeStatus(role=Role.PRIMARY if node == "n1" else Role.REPLICA, applied=applied)
            for node, applied in offsets(second).items()
        }
        progress.take(statuses, second)
    return progress


def test_a_replica_that_keeps_up_with_a_growing_log_does_not_catch_up():
    progress = watch_progress(Mode.SYNC, lambda s: {"n1": HEAD + 2 * s, "n2": HEAD + 2 * s - 1, "n3": s})
    assert progress.catching_up() == {"n3": 10}


def test_a_node_that_was_recently_in_step_does_not_count_as_stalled():
    assert (
        watch_progress(Mode.ASYNC, lambda s: {"n1": HEAD + s // 10, "n2": HEAD, "n3": s}).standstill_s() == 1
    )


def test_a_replica_that_applies_its_log_before_a_promotion_catches_up():
    progress = NodeProgress(contract_for(Mode.ASYNC, NODES))
    for second in range(11):
        applied = {"n2": second, "n3": min(2, second)}
        progress.take(
            {n: NodeStatus(role=Role.REPLICA, flushed=HEAD, applied=applied[n]) for n in applied}, second
        )
    assert progress.catching_up() == {"n2": 10}


@pytest.mark.parametrize(
    ("mode", "offsets", "primary"),
    [
        (Mode.SEMI_SYNC, lambda s: {"n1": 1, "n2": 1}, "n1"),
        (Mode.SYNC, lambda s: {"n1": 1, "n2": 1}, None),
        (Mode.SEMI_SYNC, lambda s: {"n2": 1, "n3": 1}, None),
        (Mode.SEMI_SYNC, lambda s: {"n1": 1, "n2": 1} if s > 8 else {"n1": 1}, None),
    ],
)
def test_a_primary_can_write_only_with_the_replicas_that_its_mode_needs(mode, offsets, primary):
    assert watch_progress(mode, offsets).primary_with_quorum(5) == primary
