"""A running node is incomplete only if it keeps lacking what another node keeps showing."""

import asyncio
from unittest.mock import Mock

import pytest

from harness.features.crash_points import node_comparison
from harness.history.operation import Operation, Outcome
from harness.scenario.workloads.standard import append


@pytest.mark.parametrize(
    ("reads_of_n1", "reads_of_n2", "incomplete_nodes"),
    [
        pytest.param([[1, 2], [1, 2, 3]], [[2], [2, 3]], ["n2"], id="gap"),
        pytest.param([[1, 2], [1, 2, 3]], [[1], [1, 2]], [], id="lag"),
        pytest.param([[1, 2], [1, 3]], [[1], [1, 3]], [], id="rollback"),
        pytest.param([[1, 2]], [None], [], id="unreadable"),
    ],
)
def test_only_a_lasting_gap_makes_a_node_incomplete(monkeypatch, reads_of_n1, reads_of_n2, incomplete_nodes):
    reads = {"n1": iter(reads_of_n1), "n2": iter(reads_of_n2)}

    async def read_keys(run, keys, node):
        values = next(reads[node])
        read = Operation(
            id=0, process=-1, f="peek", args=(keys,), call_ns=0, outcome=Outcome.OK, value=[values]
        )
        return None if values is None else [read]

    monkeypatch.setattr(node_comparison, "read_keys", read_keys)
    run = Mock(written_keys=["list-0"], workload=append({}))
    assert asyncio.run(node_comparison.find_incomplete_nodes(run, ["n1", "n2"], 0)) == incomplete_nodes
