"""Defines the fault scenario that removes members from the cluster, and adds them again."""

from collections.abc import Iterator

from harness.api.fault_scenario import (
    MOMENT_S,
    NEXT_WRITE,
    PIN,
    FaultScenario,
    Group,
    ScenarioTiming,
    heal,
    rejoin,
    restart,
    sleep,
    took_effect,
    without_spare_member,
    writes_acknowledged,
)
from harness.api.interfaces import Membership
from harness.api.steps import Block, Inject, Parallel, Step
from harness.randomness import Draws

_CRASH_DELAYS_S = (0.0, 0.003, 0.01, MOMENT_S)
"""The times from the start of a removal to the crash. The seed chooses one, because servers differ in speed."""


def _steps(timing: ScenarioTiming) -> Iterator[Step]:
    yield from _replace_replica(timing)
    yield from _replace_primary(timing)


def _replace_replica(timing: ScenarioTiming) -> Iterator[Step]:
    """Remove a replica while the primary crashes and restarts. Add it again once the others accept writes."""
    removal = Inject("remove-member", "replica", name="replica-removed")
    yield timing.require(NEXT_WRITE)
    if len(timing.contract.nodes) > 2:
        delay_s = Draws(timing.seed).choice(_CRASH_DELAYS_S)
        crash = Inject("kill", "last-primary", name="crash", options={"keep_coordinator": True})
        yield Parallel((removal, Block((sleep(delay_s), *restart(crash)))))
        yield timing.require(writes_acknowledged(after="crash"), timing.start_s)
    else:  # a primary that restarts alone may have to wait for an operator
        yield removal
    yield timing.require(writes_acknowledged(since="replica-removed"), timing.start_s)
    yield heal("replica-removed")
    yield took_effect("replica-removed")
    yield from rejoin(timing, "replica-removed", within_s=timing.start_s)


def _replace_primary(timing: ScenarioTiming) -> Iterator[Step]:
    """Remove the primary, which keeps its data and some clients until all of its timeouts have expired."""
    yield timing.require(NEXT_WRITE)
    yield Inject("remove-member", "primary", name="primary-removed", options={"keep_running": True})
    yield Inject(PIN, "$primary-removed", name="pinned")
    yield sleep(timing.beyond_s)
    yield timing.require(writes_acknowledged(since="primary-removed"), timing.start_s)
    yield heal("primary-removed")
    yield heal("pinned")
    yield took_effect("primary-removed")
    yield took_effect("pinned")
    yield from rejoin(timing, "primary-removed", within_s=timing.start_s)


MEMBER_REPLACED = FaultScenario(
    group=Group.MAINTENANCE,
    what="a replica is removed while the primary crashes, then the primary is removed, and both return empty",
    asks="does a change of members keep every write, and does a removed primary stop acknowledging?",
    steps=_steps,
    nodes=2,
    interface=Membership,
    ruled_out=without_spare_member,
)
