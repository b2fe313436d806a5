"""Which faults an explanation names."""

import pytest
from msgspec.structs import replace

from harness.api import Evidence
from harness.api.suspects import find_suspects, lead_for_exit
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


def test_a_backup_is_a_less_likely_cause_than_a_crash():
    script = Script()
    cut = script.injection("power-cut", "n1", at=1200, until=1250)
    pause = script.injection("pause", "n1", at=990, until=1040)
    taken = Evidence(what="a backup", shown=True, node="n1", backed_up=True)
    backup = replace(pause, fault="backup", effects=(), injected=(taken,))
    assert list(find_suspects([cut, backup], ["n1"], [ms(1000)], ms(2000)).likeliest) == [cut, backup]


def explanation(*faults):
    """Each fault is its name, its node, its start and its end. The times are those of `suspects_of_n1`."""
    script = Script()
    for name, node, at_ms, until_ms in faults:
        script.injection(name, node, at=at_ms, until=until_ms)
    return find_suspects(script.injections, ["n1"], [ms(1000)], ms(2000)).explain("It broke.")


def test_the_only_fault_before_the_first_evidence_begins_the_explanation():
    assert explanation(("kill", "n1", 10, 50), ("pause", "n1", 1500, 1600), ("kill", "n1", 2500, 2600)) == (
        "The likeliest cause is 'pause' on n1 at 1.500 s. No other fault acted on n1 from 1.000 s until the first "
        "evidence, at 2.000 s. It broke. Other faults may have contributed: 'kill' on n1 at 0.010 s."
    )


@pytest.mark.parametrize("rival", [("kill", "n1", 1200, 1300), ("flush-error", "n1", 10, 50)])
def test_no_fault_is_singled_out_if_it_has_a_rival(rival):
    sentence = explanation(rival, ("pause", "n1", 1500, 1600))
    assert sentence.startswith("It broke. The evidence does not single out one fault. The possible causes")


@pytest.mark.parametrize(
    ("other", "is_lead"),
    [(("partition", "n1", 900), True), (("kill", "n1", 10), True), (("kill", "n1", 1700), False)],
)
def test_an_exit_points_to_the_only_crash_since_the_last_answer(other, is_lead):
    script = Script()
    cut = script.injection("power-cut", "n1", at=1500, until=1600)
    name, node, at_ms = other
    script.injection(name, node, at=at_ms, until=at_ms + 200)
    lead = lead_for_exit(script.injections, "n1", ms(1000), ms(2000))
    assert (lead and lead.fault) == (cut if is_lead else None)
