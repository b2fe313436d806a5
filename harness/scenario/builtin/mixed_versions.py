"""Upgrades some of the nodes before the faults of a scenario, so that these happen while the versions are mixed.

An upgrade is the fault `stop`, whose heal restarts the server with the adapter's new release. Any other restart
keeps a node's release, so the versions stay mixed for the rest of the run.
"""

from collections.abc import Iterator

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
    # A scenario that stops nodes upgrades them by itself, and a shutdown would flush the files of the setup.
    stops_nodes = any(step.fault == STOP for step in injections_in(steps))
    if stops_nodes or fault_scenario.unflushed_setup or fault_scenario.group is Group.NONE:
        return
    draws = Draws(derive(timing.seed, "upgrades"))
    candidates = draws.shuffled(timing.contract.nodes[1:])
    count = 1 + draws.below(len(candidates))
    for node in candidates[:count]:
        yield Inject(STOP, node, name=_UPGRADE)
        yield heal(_UPGRADE)
        yield timing.require(writes_acknowledged(), timing.bound_s + timing.start_s)
        yield timing.require(Condition(ConditionKind.CAUGHT_UP, (ALL,)), timing.bound_s + timing.start_s)
