"""What the probe measures and finds in simulation, with the nodes' reports hidden."""

import asyncio
import re
from pathlib import Path

import pytest

from checkers.durability.copies import CopiesAtAck
from checkers.durability.waits import measure
from harness.api import Mode, Verdict
from harness.history.record.recording import Recording
from harness.run import lifecycle
from harness.run.session import Session
from harness.scenario.builtin import matrix
from harness.scenario.scenario import Scenario
from nodes.backends.sim.backend import SimulatedCluster
from nodes.backends.sim.machine import SimulatedMachine
from nodes.reference.bugs import BUGS
from tests.support.campaigns.black_box import blinded, simulate
from tests.support.effort import sample

PAGE = (Path(__file__).parents[3] / "docs/explanation/probe.md").read_text().partition("## Planted bugs")[2]
FOUND, OTHERS = (
    [name for name in re.findall("`(.+?)`", part) if name in BUGS] for part in PAGE.split("| --- ", 1)
)


def probe(mode, nodes=3, **settings):
    cluster = Scenario(name="x", mode=Mode(mode), nodes=nodes, backend="sim", rate=30, settings=settings)
    return matrix.scenario(cluster, matrix.MatrixColumn("probe"), seed=1)


CLUSTERS = [
    ("async", 1, {}, [1]),
    ("semi_sync_memory", 3, {"failover": "witness"}, [1, 1, 0]),
    ("hybrid", 3, {}, [1, 1, 1]),
    ("async", 3, {}, [1, 0, 0]),
    ("sync", 2, {}, [1, 1, 1]),
    ("sync", 3, {"degrade_after_ms": 500}, [1, 2, 2]),
    ("sync", 5, {"sync_set": ["n1", "n3", "n5"]}, [1, 2, 2]),
    ("semi_sync", 5, {"k": 3}, [1, 3, 3]),
    ("quorum", 5, {}, [1, 2, 2]),
]


@pytest.mark.parametrize(("mode", "nodes", "settings", "copies"), sample(CLUSTERS, CLUSTERS[:3]))
def test_the_correct_store_measures_as_its_contract_says(mode, nodes, settings, copies):
    recorded = simulate(probe(mode, nodes, **settings))
    for run in (blinded(recorded, named=named) for named in (True, False)):
        found = measure(run)
        assert ([each.measured for each in found.copies], found.behaves_as) == (copies, mode)
        assert all(
            each.behaviour == f"waits for {each.guarantee}" for each in found.copies[1:] if each.guaranteed
        )
        assert CopiesAtAck().check(run).verdict is Verdict.PASSED


@pytest.mark.parametrize("name", sample(FOUND + OTHERS, ("ack-before-replica-flush", "count-the-async-site")))
def test_the_probe_alone_finds_the_planted_bugs_that_the_docs_list(name):
    where = BUGS[name].where
    scenario = probe((*where.modes, "async")[0], where.nodes or 3, bug=name, **where.settings)
    run = blinded(simulate(scenario), named=True)
    assert (CopiesAtAck().check(run).verdict is Verdict.FAILED) is (name in FOUND)
    assert bool(measure(run).broken) is (name in FOUND)


def test_slow_writes_and_slow_commands_are_not_taken_for_waiting(monkeypatch):
    def delay(owner, name, seconds):
        async def delayed(*args, method=getattr(owner, name), **options):  # noqa: B008
            await asyncio.sleep(seconds / 2)
            answer = await method(*args, **options)
            await asyncio.sleep(seconds / 2)
            return answer

        monkeypatch.setattr(owner, name, delayed)

    delay(Session, "call", 0.5)
    delay(SimulatedMachine, "stall_flushes", 2)
    delay(SimulatedCluster, "cut", 2)
    scenario = probe("semi_sync_memory", 2, heartbeat_ms=1_000, lease_ms=9_000, election_ms=12_000)
    run = blinded(simulate(scenario), named=True)
    assert [each.measured for each in measure(run).copies] == [1, 1, 0]


@pytest.mark.parametrize(
    ("lacking", "states"),
    [
        (["StallsFlushes"], ["impossible", "kept", "impossible"]),
        (["Switch"], ["kept", "impossible", "kept"]),
        (["StallsFlushes", "Switch"], ["impossible"] * 3),
    ],
)
def test_what_the_machines_cannot_measure_does_not_change_the_verdict(tmp_path, monkeypatch, lacking, states):
    monkeypatch.setattr(SimulatedCluster, "missing", dict.fromkeys(lacking, "it takes root"))
    result = lifecycle.perform(Recording(tmp_path, probe("sync", 2)))
    found = result.measurement
    assert (result.verdict, found.behaves_as) == (Verdict.PASSED, None)
    assert [each.state for each in found.copies] == states
    assert all("it takes root" in each.evidence for each in found.copies if each.measured is None)


def test_the_cost_grows_with_the_nodes_and_not_with_their_subsets():
    three, five, seven = (len(probe("sync", nodes).faults) for nodes in (3, 5, 7))
    assert seven - five == five - three
