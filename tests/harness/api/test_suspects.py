"""Which faults an explanation names."""

from harness.api.suspects import find_suspects
from tests.support.checkers.recorded_runs import Script, ms


def suspects_of_n1(*faults):
    """Each fault is its name, its node and its start. The problem arose at 1,000 ms, and showed at 2,000 ms."""
    script = Script()
    for name, node, at_ms in faults:
        script.injection(name, node, at=at_ms, until=at_ms + 50)
    return [fault.fault for fault in find_suspects(script.injections, ["n1"], [ms(1000)], ms(2000)).likeliest]


def test_many_power_cuts_do_not_displace_an_early_failed_flush():
    cuts = [("power-cut", "n1", at_ms) for at_ms in range(700, 1400, 100)]
    assert "flush-error" in suspects_of_n1(("flush-error", "n1", 10), *cuts)


def test_a_fault_on_another_node_must_be_concurrent_or_affect_data():
    others = [("kill", "n2", 500), ("pause", "n2", 990), ("flush-error", "n3", 500)]
    assert suspects_of_n1(("power-cut", "n1", 10), *others) == ["power-cut", "pause", "flush-error"]


def test_without_an_earlier_fault_on_the_node_the_others_are_named():
    assert suspects_of_n1(("kill", "n2", 500), ("pause", "n1", 2001)) == ["kill"]
