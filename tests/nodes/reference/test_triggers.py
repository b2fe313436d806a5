"""Tests of the names of the steps at which the simulators inject faults."""

import pytest

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.core import BecomeCandidate
from nodes.reference.triggers import TRIGGERS, transition_of


@pytest.mark.parametrize(
    ("subject", "transition"),
    [
        (ms.TakeOver(epoch=1), "receive-take-over"),
        (fx.Send("n2", ms.TakeOver(epoch=1)), "send-take-over"),
        (fx.FlushLog(1, 0), "flush-log"),
        (fx.Report({"event": "stepped_down"}), "report-stepped-down"),
        (BecomeCandidate(), "become-candidate"),
    ],
)
def test_each_step_has_one_trigger_before_it_and_one_after_it(subject: object, transition: str) -> None:
    assert transition_of(subject) == transition
    assert TRIGGERS.count(f"before-{transition}") == TRIGGERS.count(f"after-{transition}") == 1
