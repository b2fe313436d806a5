"""The losses that a switchover and a clean shutdown permit in a black-box run."""

import pytest

from checkers.durability.lost_writes import Durability
from harness.api import Failover, Mode
from tests.support.checkers.recorded_runs import Script

SWITCHOVER = ("switchover", "n2", 300)


def classify_loss(mode, *faults, written=200, by="n1", **contract):
    """Return the diagnosis of a run that loses one write, and in which n2 leads in the end."""
    script = Script(mode, reports=False, **contract)
    script.append(0, at=100, by="n1")
    script.append(1, at=written, by=by)
    for fault, target, at in faults:
        script.injection(fault, target, at=at, until=at + 100)
    script.append(2, at=900, by="n2")
    script.final("n2", {"list-0": [0, 2]})
    return next(each.diagnosis for each in Durability().check(script.run("n2")).findings if each.diagnosis)


@pytest.mark.parametrize("written", [200, 350])
@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
def test_only_the_contract_permits_a_loss_at_a_switchover(mode, failover, written):
    faults = (("flaky", "n2", 250), SWITCHOVER)
    found = classify_loss(mode, *faults, failover=failover, written=written)
    assert found.clause == "forbidden-loss"
    assert "the switchover to n2 began at 0.300 s" in found.sentence
    found = classify_loss(mode, *faults, failover=failover, written=written, lossy_switchover=True)
    assert found.title.endswith("permits it, although no machine failed")


def test_a_lossy_switchover_permits_no_loss_by_the_successor():
    assert (
        classify_loss(Mode.ASYNC, SWITCHOVER, written=600, by="n2", lossy_switchover=True).clause
        == "forbidden-loss"
    )


def test_a_primary_that_dies_during_its_switchover_has_failed_over():
    assert classify_loss(Mode.ASYNC, SWITCHOVER, ("kill", "n1", 310)).title.endswith("async permits it")


def test_a_clean_shutdown_permits_only_what_the_failover_after_it_does():
    found = classify_loss(Mode.ASYNC, ("stop", "n1", 300))
    assert found.title.endswith("async permits it, although no machine failed")
    assert "n1 shuts down cleanly" in [step.text for step in found.steps]
    assert classify_loss(Mode.SEMI_SYNC, ("stop", "n1", 300)).clause == "forbidden-loss"
