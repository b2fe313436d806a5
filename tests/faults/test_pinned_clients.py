"""Clients that stay with an old primary, on the simulated store without a failover of its own."""

import pytest

from harness.api import Mode
from harness.history.operation import Outcome
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario.scenario import Scenario
from harness.scenario.timed_faults import TimedFault
from harness.verdict import Verdict

pytestmark = pytest.mark.slow

STEPS = (
    TimedFault(fault="pin-clients", target="n1", at_s=0.5, for_s=4),
    TimedFault(fault="partition", target="n1", at_s=0.6, for_s=5, options={"shape": "primary-isolated"}),
    TimedFault(fault="promote", target="successor", at_s=1.5),
)


@pytest.mark.parametrize(("mode", "clients"), [(Mode.ASYNC, 8), (Mode.ASYNC, 1), (Mode.SEMI_SYNC, 8)])
def test_the_old_primary_gets_writes_until_the_operator_stops_it(tmp_path, mode, clients):
    plan = {"faults": STEPS, "settings": {"failover": "manual"}, "rate": 40, "time_limit_s": 7}
    recording = Recording(tmp_path, Scenario(name="x", mode=mode, backend="sim", clients=clients, **plan))
    assert lifecycle.perform(recording).verdict is Verdict.PASSED
    pin, _, promotion = sorted(recording.injections, key=lambda injection: injection.id)
    assert promotion.candidates == ("n2", "n3")
    late = [
        op
        for op in recording.history
        if op.f == "append" and op.node == "n1" and promotion.injected_ns < op.call_ns < pin.healing_ns
    ]
    assert late and any(op.outcome is Outcome.OK for op in late) is (mode is Mode.ASYNC)
    assert "stopped the old primary n1" in pin.healed[0].what
