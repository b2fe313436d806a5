"""Defines the fault scenarios that only systems without a primary have. They choose nodes by count."""

import re
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Contract
from harness.api.fault_scenario import (
    LAG_S,
    NEXT_WRITE,
    FaultScenario,
    Group,
    ScenarioTiming,
    heal,
    restart,
    sleep,
    stored_alone,
    took_effect,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.runbook import POWER_CUT
from harness.api.steps import (
    Inject,
    Step,
    Wait,
)
from harness.scenario import assembly
from harness.scenario.builtin.storage import STORAGE

_ONE_BY_ROLE = re.compile(r"\b((last-|new-)?primary|replica|holder|slowest)\b")
"""Matches the roles with which single faults and generated plans choose one node."""

_ABOUT_ROLES = (
    ConditionKind.NEW_PRIMARY,
    ConditionKind.VOTED,
    ConditionKind.CATCHING_UP,
    ConditionKind.REPLICAS_RECOVERED,
)


def without_roles(text: str) -> str:
    """Return a target, or the label of a single fault, with a number of nodes in place of each role."""
    return _ONE_BY_ROLE.sub("minority", text).replace("replicas", "majority")


def by_count(step: Step) -> Step | None:
    """Return a step that was made for a system with a primary without its roles, or None if it waits for one."""
    if isinstance(step, Wait) and step.condition.kind in _ABOUT_ROLES:
        return None
    return injection_by_count(step) if isinstance(step, Inject) else step


def injection_by_count(step: Inject) -> Inject:
    """Return an injection that was made for a system with a primary, without its roles."""
    target = step.target or assembly.fault(step).target()
    options = dict(step.options)
    if _ONE_BY_ROLE.match(options.get("shape", "")):
        options["shape"] = "isolated"
    return replace(step, target=target and without_roles(target), options=options)


def _minority_destroyed(timing: ScenarioTiming) -> Iterator[Step]:
    """Destroy fewer nodes than a write has copies, if possible, so that no loss is permitted."""
    contract = timing.contract
    count = max(1, min(contract.copies.count - 1, (len(contract.nodes) - 1) // 2))
    minority = "+".join(timing.shuffled_nodes[:count])
    yield timing.require(NEXT_WRITE)
    yield Inject("partition", minority, name="alone", options={"shape": "halves"})
    yield sleep(timing.beyond_s)
    yield timing.require(stored_alone(timing, of="alone", since="alone"))
    yield timing.require(writes_attempted(timing.beyond_s, of="alone", since="alone"))
    yield Inject("disk-loss" if contract.storage.tolerates_erasure else POWER_CUT, minority, name="destroyed")
    yield sleep(LAG_S)
    yield heal("alone")
    yield heal("destroyed")
    yield took_effect("destroyed")


def _all_killed(timing: ScenarioTiming) -> Iterator[Step]:
    yield timing.require(NEXT_WRITE)
    yield from restart(Inject("kill", "all", name="crash"))


def _nodes_replaced(timing: ScenarioTiming) -> Iterator[Step]:
    """Erase the next node only after the last one has restored its data. Otherwise any loss would be permitted."""
    restored = Condition(
        ConditionKind.RESTORED, ("erased",), after="erased", seconds=round(timing.beyond_s, 3)
    )
    yield timing.require(NEXT_WRITE)
    for node in timing.shuffled_nodes:
        yield from restart(Inject("disk-loss", node, name="erased"), LAG_S)
        yield sleep(timing.beyond_s)
        yield timing.require(restored, timing.start_s)
        yield timing.require(replace(writes_acknowledged(after="erased"), of=("erased",)), timing.start_s)


def _without_erasure(contract: Contract) -> str:
    return "" if contract.storage.tolerates_erasure else "the guarantees do not cover an erased node"


LEADERLESS: Mapping[str, FaultScenario] = {
    "all-killed": FaultScenario(
        what="all servers are killed at once, and restart",
        asks="did every acknowledged write reach the operating system?",
        steps=_all_killed,
    ),
    "minority-destroyed": FaultScenario(
        group=Group.NETWORK,
        what="a minority is isolated for longer than its timeouts, then loses power, and its disks if the "
        "guarantees cover that",
        asks="does a node acknowledge writes that have too few copies?",
        steps=_minority_destroyed,
        patient_clients=True,
        nodes=2,
    ),
    "last-copy-fails": replace(
        STORAGE["replica-disk-fails"],
        what="a node gets a flush error, a power cut or a full disk, and the other copies are then erased",
        asks="does a node confirm only what it has stored?",
    ),
    "nodes-replaced": FaultScenario(
        group=Group.MAINTENANCE,
        what="each node in turn is erased, and rejoins",
        asks="does a new node receive the earlier writes?",
        steps=_nodes_replaced,
        ruled_out=_without_erasure,
        nodes=2,
    ),
}
