"""Upgrades some of the nodes before the faults of a scenario, so that these happen while the versions are mixed.

An upgrade is the fault `stop`, whose heal restarts the server with the adapter's new release. Any other restart
keeps a node's release, so the versions stay mixed for the rest of the run.
"""

from collections.abc import Iterator

from harness.api.backups import Backups
from harness.api.conditions import ALL, Condition, ConditionKind
from harness.api.fault_scenario import FaultScenario, Group, ScenarioTiming, heal, writes_acknowledged
from harness.api.interfaces import Maintenance
from harness.api.steps import ANONYMOUS, Inject, Step, Steps, injections_in
from harness.api.system import System
from harness.randomness import Draws, derive

STOP = "stop"

_UPGRADE = f"{ANONYMOUS}upgrade"
"""With a public name, the upgraded nodes would be missing from the scenario's targets `others` and `next`."""


def can_mix(system: System) -> bool:
    """Return whether the nodes of a cluster can run different releases."""
    return isinstance(system, Maintenance) and system.upgrades() and len(system.contract().nodes) > 1


def before(steps: Steps, fault_scenario: FaultScenario, timing: ScenarioTiming) -> Iterator[Step]:
    """Yield the upgrades that precede the steps of a fault scenario. The seed chooses their nodes.

    The first node keeps the old release. It usually is the primary, which operators upgrade last.
    """
    if not _suits(steps, fault_scenario):
        return
    draws = Draws(derive(timing.seed, "upgrades"))
    candidates = draws.shuffled(timing.contract.nodes[1:])
    count = 1 + draws.below(len(candidates))
    for node in candidates[:count]:
        yield Inject(STOP, node, name=_UPGRADE)
        yield heal(_UPGRADE)
        yield timing.require(writes_acknowledged(), timing.bound_s + timing.start_s)
        yield timing.require(Condition(ConditionKind.CAUGHT_UP, (ALL,)), timing.bound_s + timing.start_s)


def _suits(steps: Steps, fault_scenario: FaultScenario) -> bool:
    if fault_scenario.group is Group.NONE:
        return False
    if any(step.fault == STOP for step in injections_in(steps)):  # the scenario upgrades nodes by itself
        return False
    if fault_scenario.unflushed_setup:  # a shutdown would flush the files of the setup
        return False
    # A replayed disk or a backup could be opened by another release than the one that wrote it.
    return not (fault_scenario.disk_log or fault_scenario.interface is Backups)
