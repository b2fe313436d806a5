"""Which fault patterns Acked finds in hand-made records."""

import pytest

from harness.analysis import fault_patterns
from harness.api.configuration import FaultPattern
from harness.api.interfaces import Corruption
from harness.record.result import RootCause
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, ms

CORRUPT = (Corruption(node="n1", at_ns=ms(300), lines=("Database page corruption on disk",)),)
FAILURE = RootCause(verdict=Verdict.FAILED, checker="integrity", key="integrity", title="corrupt")


@pytest.mark.parametrize(
    ("faults", "logged", "is_torn"),
    [
        (["power-cut"], CORRUPT, True),
        (["power-cut"], (), False),
        (["kill"], CORRUPT, False),
        (["power-cut", "bit-rot"], CORRUPT, False),
    ],
)
def test_only_corruption_after_a_mere_power_cut_is_a_torn_page(faults, logged, is_torn):
    script = Script()
    for fault in faults:
        script.injection(fault, "n1", at=100, until=200)
    patterns = fault_patterns.find(script.run(logged_corruption=logged), [FAILURE])
    assert (FaultPattern.TORN_PAGE in patterns) == is_torn


@pytest.mark.parametrize("promoted", ["n1", "n2"])
def test_restarting_a_cluster_from_its_primary_is_no_failover(promoted):
    script = Script()
    script.append(1, at=10)
    script.injection("power-cut", *NODES, at=100, until=200)
    script.injection("promote", promoted, at=300)
    patterns = fault_patterns.find(script.run(promoted), ())
    assert (FaultPattern.REPLICA_CRASH in patterns) == (promoted != "n1")
