"""Defines the fault scenario that removes members from the cluster, and adds them again."""

from collections.abc import Iterator

from harness.api.fault_scenario import (
    LAG_S,
    NEXT_WRITE,
    FaultScenario,
    Group,
    ScenarioTiming,
    heal,
    rejoin,
    sleep,
    took_effect,
    without_spare_member,
    writes_acknowledged,
)
from harness.api.interfaces import Membership
from harness.api.steps import Inject, Step


def _steps(timing: ScenarioTiming) -> Iterator[Step]:
    """Replace a replica, and then the primary, which keeps running with its old data for a while."""
    for target, keep_running in (("replica", False), ("primary", True)):
        name = f"{target}-removed"
        yield timing.require(NEXT_WRITE)
        yield Inject("remove-member", target, name=name, options={"keep_running": keep_running})
        yield sleep(LAG_S)
        yield timing.require(writes_acknowledged(since=name), timing.start_s)
        yield heal(name)
        yield took_effect(name)
        yield from rejoin(timing, name, within_s=timing.start_s)


MEMBER_REPLACED = FaultScenario(
    group=Group.MAINTENANCE,
    what="a replica and later the primary are removed from the cluster, and added again as empty members",
    asks="does a change of members keep every write, and does a removed primary stop acknowledging?",
    steps=_steps,
    nodes=2,
    interface=Membership,
    ruled_out=without_spare_member,
)
