"""How the reference store's cluster is bootstrapped when the first node is slow."""

from pathlib import Path

import pytest

from harness.api.contract import Mode
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from nodes.backends.sim.process import SimulatedKernel
from nodes.systems.reference import ANSWER_S

SLOW_UNTIL_S = 8.0


def test_a_first_node_that_answers_late_has_bootstrapped_the_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usual, flush_ns, flushes = SimulatedKernel.sync_ns, int(0.8 * ANSWER_S * 1e9), []

    def slow(kernel: SimulatedKernel) -> int:
        if kernel.host.name != "n1" or kernel.loop.time() > SLOW_UNTIL_S:
            return usual(kernel)
        flushes.append(kernel.loop.time())
        return flush_ns

    monkeypatch.setattr(SimulatedKernel, "sync_ns", slow)
    scenario = Scenario(
        name="x", mode=Mode.QUORUM, backend="sim", clients=2, rate=40, time_limit_s=1, seed=1, ready_s=60
    )
    result = lifecycle.perform(Recording(tmp_path, scenario))
    assert flushes, "the disk was slow while the node was founding the cluster"
    assert result.error is None
    assert result.verdict is Verdict.PASSED, [check for check in result.checks if check.findings]
