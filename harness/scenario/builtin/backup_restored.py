"""Defines the fault scenario that restores the cluster from a backup."""

from collections.abc import Iterator

from harness.api.background import Level
from harness.api.backups import Backups
from harness.api.conditions import Condition, ConditionKind
from harness.api.fault_scenario import (
    BRIEF_S,
    LAG_S,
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
from harness.api.steps import NOTHING, SUCCESSOR, Block, Check, Inject, Parallel, Step

_ARCHIVE_S = 4 * LAG_S
"""How long the clients write between the failover and the restore, so that the new primary archives some log."""


def _steps(timing: ScenarioTiming) -> Iterator[Step]:
    """Take a backup, crash the primary during a second one, fail over, keep writing, and restore."""
    yield timing.require(NEXT_WRITE)
    yield Inject("backup", "primary", name="backup")
    yield heal("backup")
    yield took_effect("backup")
    yield timing.require(writes_acknowledged(after="backup"))
    backing_up = timing.prefer(Condition(ConditionKind.BACKING_UP, ("interrupted",)), timing.start_s)
    crash = Block((backing_up, Inject("kill", "$interrupted", name="old"), *_fail_over(timing), heal("old")))
    # A backup may wait for its server to return, so the failover and the restart do not wait for the backup.
    yield Parallel((Inject("backup", "primary", name="interrupted", optional=True), crash))
    yield heal("interrupted")
    yield took_effect("old")
    yield Check(Condition(ConditionKind.INTERRUPTED, ("interrupted",)))
    yield from rejoin(timing, "old", within_s=timing.start_s)
    yield sleep(_ARCHIVE_S if timing.real_database else LAG_S)
    yield from restart(Inject("restore", name="restore"), down_s=0)
    yield timing.require(writes_acknowledged(after="restore"), timing.start_s)


def _fail_over(timing: ScenarioTiming) -> Iterator[Step]:
    """Replace the crashed primary. If no other node can take over, it only restarts."""
    yield sleep(BRIEF_S)
    if len(timing.contract.nodes) == 1:
        return
    if timing.manual:
        yield Inject(PROMOTE, SUCCESSOR, otherwise=NOTHING, optional=True)
    else:
        yield timing.prefer(Condition(ConditionKind.REPLACED, ("old",), since="old"))


BACKUP_RESTORED = FaultScenario(
    group=Group.MAINTENANCE,
    what="the primary crashes during a backup and is replaced, and all nodes are later destroyed and restored",
    asks="does the restored data contain the backup and the archived log, without a hole?",
    steps=_steps,
    interface=Backups,
    thresholds=(Level.HIGH,),
)
