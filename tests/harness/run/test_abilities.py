"""What a scenario needs is told in words, not in the names of our classes."""

from types import SimpleNamespace

import pytest

from harness import plugins
from harness.api import controls, disks
from harness.run.abilities import feasible, lacking, needed
from harness.scenario.scenario import FaultStep


class Nobody:
    """Machines and a system that can do nothing."""

    kind = "paper"
    name = "idea"

    def __init__(self) -> None:
        self.machines = {"n1": object()}
        self.missing = {"PowerControl": "they have no plug"}


@pytest.mark.parametrize("name", plugins.installed("acked.faults"))
def test_what_a_fault_needs_is_told_in_words(name: str) -> None:
    required = {"operate": {"method": "drain"}, "failover-command": {"command": ["true"]}}
    fault = plugins.load("acked.faults", name)(required.get(name, {}))
    nobody = Nobody()
    why = lacking([(FaultStep(fault=name, at_s=0), fault)], cluster=nobody, system=nobody)
    if name == "operate":  # it needs only the method that the scenario names
        assert why is None
        return
    assert why is not None
    assert why.startswith((f"{name} needs machines ", f"{name} needs a network ", f"{name} needs a system "))
    assert "the ability" not in why
    what = "they have no plug" if controls.PowerControl in fault.needs else "neither the paper machines nor"
    assert f", but {what}" in why


def test_where_a_fault_can_not_be_had_the_other_one_of_its_step_takes_its_place() -> None:
    step = FaultStep(fault="power-cut", otherwise="kill", target="n1", at_s=1.5, bind="dead")
    wish = (step, plugins.load("acked.faults", "power-cut")({}))
    plain = (FaultStep(fault="power-cut", at_s=2), wish[1])
    nobody = Nobody()
    (changed, fault), untouched = feasible([wish, plain], cluster=nobody, system=nobody)
    assert changed == FaultStep(fault="kill", target="n1", at_s=1.5, bind="dead")
    assert type(fault) is plugins.load("acked.faults", "kill")
    assert untouched == plain
    able = Nobody()
    able.missing = {}
    able.machines = {"n1": SimpleNamespace(cut_power=str, restore_power=str, powered=str)}
    assert feasible([wish], cluster=able, system=able) == (wish,)


@pytest.mark.parametrize(
    ("advised", "simulated", "told"),
    [
        ("sim", True, ": use machines: sim"),
        ("sim", False, ""),
        ("sim or vagrant", False, ": use machines: vagrant"),
    ],
)
def test_only_machines_on_which_the_system_runs_are_advised(advised: str, simulated: bool, told: str) -> None:
    cluster = Nobody()
    cluster.missing = {"PowerControl": f"they have no plug: use machines: {advised}"}
    system = SimpleNamespace(name="idea", simulated_program="idea") if simulated else Nobody()
    plan = [(FaultStep(fault="power-cut", at_s=0), plugins.load("acked.faults", "power-cut")({}))]
    assert str(lacking(plan, cluster=cluster, system=system)).endswith(f"they have no plug{told}")


def test_a_plan_needs_the_abilities_of_its_fallbacks_too() -> None:
    step = FaultStep(fault="pause", otherwise="slow-disk", at_s=0)
    plan = [(step, plugins.load("acked.faults", "pause")({}))]
    assert needed(plan, Nobody()) == {controls.Pausable, disks.FaultyDisk}
