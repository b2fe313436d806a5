"""Defines the fault scenario that restores the cluster from a backup."""

from collections.abc import Iterator

from harness.api.background import Level
from harness.api.backups import Backups
from harness.api.conditions import Condition, ConditionKind
from harness.api.fault_scenario import (
    BRIEF_S,
    LAG_S,
    MOMENT_S,
    NEXT_WRITE,
    FaultScenario,
    Group,
    ScenarioTiming,
    heal,
    rejoin,
    restart,
    sleep,
    took_effect,
    writes_acknowledged,
)
from harness.api.runbook import PROMOTE
from harness.api.steps import SUCCESSOR, Block, Inject, Parallel, Step


def _steps(timing: ScenarioTiming) -> Iterator[Step]:
    """Take a backup, crash the primary during a second one, fail over, keep writing, and restore."""
    yield timing.require(NEXT_WRITE)
    yield Inject("backup", "primary", name="backup")
    yield heal("backup")
    yield took_effect("backup")
    yield timing.require(writes_acknowledged(after="backup"))
    crash = Block((sleep(MOMENT_S), Inject("kill", "last-primary", name="old")))
    yield Parallel((Inject("backup", "primary", name="interrupted", optional=True), crash))
    yield heal("interrupted")
    yield sleep(BRIEF_S)
    if timing.manual and len(timing.contract.nodes) > 1:
        yield Inject(PROMOTE, SUCCESSOR)
    elif len(timing.contract.nodes) > 1:
        yield timing.prefer(Condition(ConditionKind.NEW_PRIMARY))
    yield heal("old")
    yield from rejoin(timing, "old", within_s=timing.start_s)
    yield sleep(4 * LAG_S)
    yield from restart(Inject("restore", name="restore"), down_s=0)
    yield timing.require(writes_acknowledged(after="restore"), timing.start_s)


BACKUP_RESTORED = FaultScenario(
    group=Group.MAINTENANCE,
    what="the primary crashes during a backup and is replaced, and all nodes are later destroyed and restored",
    asks="does the restored data contain the backup and the archived log, without a hole?",
    steps=_steps,
    interface=Backups,
    thresholds=(Level.HIGH,),
)
