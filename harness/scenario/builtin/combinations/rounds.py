"""Turns a combination into the steps of a round.

A round has five phases: the target's past, the preparation of the moment, the fault, what follows it, and the
recovery. For example, take a kill of the last replica before a flush, followed by the loss of the other copies.
With manual failover and the primary n1, these are the steps:

1. n2 is killed. n1 and n3 acknowledge writes that n2 lacks.
2. n3 is killed just before it flushes its log.
3. n1 loses power. n2 and n3 restart, the disk of n1 is erased, and the most advanced replica is promoted.
4. n1 returns. The clients write again, and all nodes catch up.

Every injection is optional. If a step's situation does not arise, the rest of the phase is skipped, except for its
heals, because the later steps could exceed the guarantee. Only the recovery is a precondition of the run.

The injections have these names, and the target `$name` means their nodes:

- `past` restarts or erases a node before the fault, and `behind` lets a node fall behind before its catch-up.
- `lagging` keeps down the replicas that a write does not need, so that the cluster depends on the others.
- `fault` keeps the targets down or hinders them. `error` makes their disks fail first, and `damage` damages them.
- `old` keeps the former primary down, and `intact` keeps down the other nodes that have the latest writes.
- `upgrade` restarts a node with the new release, and `removed` keeps a replica out of the cluster.
- `backup` is taken before the fault and again during it, and `restore` restores the latest one that succeeded.
"""

from collections.abc import Iterable, Iterator
from functools import partial

from msgspec.structs import replace

from harness.api.capabilities import Point
from harness.api.conditions import ALL, Condition, ConditionKind
from harness.api.fault_scenario import (
    BRIEF_S,
    LAG_S,
    MOMENT_S,
    NEXT_WRITE,
    PIN,
    SOME_WRITES,
    ScenarioTiming,
    heal,
    sleep,
    without_successor,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.runbook import POWER_CUT, PROMOTE
from harness.api.steps import (
    MOST_ADVANCED,
    SUCCESSOR,
    Block,
    Inject,
    Parallel,
    Round,
    Step,
    Unmet,
    Wait,
)
from harness.randomness import Draws
from harness.scenario.builtin.combinations.table import (
    BACKUP,
    ERASE,
    KILL,
    REMOVE,
    RESTORE,
    TORN_WRITE,
    Combination,
    Duration,
    Harm,
    Moment,
    Past,
    Sequel,
    Table,
    Target,
)
from harness.scenario.builtin.mixed_versions import STOP
from harness.scenario.builtin.storage import StorageFault, recovery_s

_MISSED_WRITES = 20
"""A node that lags or must catch up has missed this many writes."""

_FILE_POINTS = (Point.CREATED, Point.RENAME, Point.RENAMED, Point.DELETED)
"""A running server performs these operations for its checkpoints, its snapshots and its log files."""

_CRASH_POINT_WAIT_S = 3.0

_inject = partial(Inject, optional=True)
_kill = partial(_inject, KILL, options={"keep_coordinator": True})


def duration_s(duration: Duration, timing: ScenarioTiming) -> float:
    """Return for how long a fault lasts."""
    if duration is Duration.LONG:
        # A real database may have timeouts that its adapter does not declare.
        return max(timing.beyond_s, 3 * timing.calm_s if timing.real_database else 0)
    return min(BRIEF_S, timing.shortest_timeout_s / 3)


def round_of(row: Combination, table: Table, timing: ScenarioTiming, draws: Draws) -> Round:
    """Return the round for one of the table's combinations. `draws` chooses among equivalent crash points."""
    choices = {name: str(value) for name, value in row._asdict().items() if name != "thresholds"}
    return Round(tuple(_Phases(row, table, timing, draws).all()), choices)


class _Phases:
    """Yields the steps of one round."""

    def __init__(self, row: Combination, table: Table, timing: ScenarioTiming, draws: Draws) -> None:
        self._row = row
        self._table = table
        self._timing = timing
        self._draws = draws
        self._harm = row.fault.harm
        self._active: list[str] = []
        """The names of the injections that the steps so far have not healed."""
        self._absent = ""
        """The part of a target that leaves out a removed member."""

    def all(self) -> Iterator[Step]:
        moment = self._row.moment
        if moment is Moment.MIXED_VERSIONS:
            node = self._draws.choice(self._table.contract.nodes[1:])
            yield self._block([self._begin(_inject(STOP, node, "upgrade"))])
            yield from self._recovery()
        if self._row.past is not Past.NOTHING:
            yield self._block(self._past())
            yield from self._recovery()
        if moment is Moment.BACKUP:
            yield from self._during_backup()
        elif moment is Moment.MEMBER_CHANGE:
            yield from self._during_member_change()
        else:
            yield self._block(self._prepare(), self._fault(), self._sequel())
        yield from self._recovery()

    def _during_backup(self) -> Iterator[Step]:
        """Inject the fault while the primary is backed up, let the cluster recover, and restore it.

        The fault may make that backup fail. Another one comes first, so that the round always has one to restore.
        """
        backup = _inject(BACKUP, "primary", "backup")
        yield backup
        yield heal("backup")
        yield self._timing.prefer(writes_acknowledged())
        backing_up = self._timing.prefer(
            Condition(ConditionKind.BACKING_UP, ("backup",)), self._timing.start_s
        )
        preparation = tuple(self._prepare())
        faults = self._block([backing_up], self._fault(), self._sequel())
        yield Block((*preparation, Parallel((backup, faults)), heal("backup")))
        yield from self._recovery()
        yield _inject(RESTORE, "all", "restore")
        yield heal("restore")

    def _during_member_change(self) -> Iterator[Step]:
        """Inject the fault right after a replica is removed, or right after it is added again."""
        replica = "replica - $past" if self._follows_node() else "replica"
        options = {"keep_running": self._draws.chance(0.5)}
        removal = _inject(REMOVE, replica, "removed", options)
        yield self._timing.prefer(NEXT_WRITE)
        yield removal
        if self._draws.chance(0.5):
            self._absent = " - $removed"
            yield self._block(self._fault(), self._sequel())
            # Only a cluster that works can add a member.
            yield self._timing.prefer(writes_acknowledged(), recovery_s(self._timing))
            yield heal("removed")
        else:
            yield self._timing.prefer(writes_acknowledged(since="removed", count=_MISSED_WRITES))
            yield heal("removed")
            yield self._block(self._fault(), self._sequel())

    def _past(self) -> Iterator[Step]:
        row = self._row
        if row.past is Past.FAILOVER:
            yield self._begin(_kill("primary", "past"))
            yield from self._replace_primary("past")
        elif row.past is Past.REBUILD:
            yield self._begin(_inject(ERASE, self._one_replica(), "past"))
        elif self._follows_node():
            yield self._begin(_kill(self._one_replica(), "past"))
        elif row.target is Target.REPLICAS and self._table.can_interrupt_replica_flush:
            # The pending writes then depend on what the replicas recover from logs that they never flushed.
            yield from self._crash_at(Point.FLUSH, _kill("replicas", "past"))
        else:
            # After an election or a restart of the primary, any node may have the target's role.
            keeps_roles = row.moment is not Moment.ELECTION and (
                self._table.is_manual or not row.affects_primary
            )
            yield self._begin(_kill(row.target.value if keeps_roles else "all", "past"))

    def _prepare(self) -> Iterator[Step]:
        """Make the cluster depend on the target, and bring about the moment."""
        row = self._row
        if row.moment is Moment.CATCH_UP:
            yield from self._let_lag(self._behind(), "behind")
            yield from self._heal("behind")
            yield self._expect(Condition(ConditionKind.CATCHING_UP))
        elif row.moment is Moment.ELECTION:
            yield self._begin(_kill("primary", "old"))
            if self._table.is_manual:
                yield from self._promote()
            else:
                yield self._expect(Condition(ConditionKind.VOTED))
        else:
            has_only_copy = row.target is Target.PRIMARY and row.follows is Sequel.OTHER_COPIES_LOST
            if row.target is Target.LAST_REPLICA or (has_only_copy and self._table.can_lag):
                yield from self._let_lag("spare", "lagging")
            yield self._expect(NEXT_WRITE)

    def _fault(self) -> Iterator[Step]:
        """Inject the fault, and let its duration pass. The injection `fault` is active afterwards."""
        row = self._row
        target = self._target()
        step = _inject(row.fault.name, target and target + self._absent, "fault", row.fault.options)
        if step.fault == STOP and Moment.MIXED_VERSIONS in self._table.moments:
            step = replace(step, options={"upgrade": False})  # or else all nodes would soon be upgraded
        lasts = sleep(duration_s(row.duration, self._timing))
        if self._harm is Harm.DISK_ERROR:
            yield self._begin(replace(step, name="error"))
            yield from self._heal("old")
            yield lasts
            if step.fault == StorageFault.FULL_DISK.value:
                # The round is not effective if the disk has refused only the preallocation of a file.
                yield self._timing.prefer(Condition(ConditionKind.OUT_OF_ROOM, ("error",), since="error"))
            if row.duration is Duration.SHORT:  # let the server append to its log after the error
                yield from self._heal("error")
                yield self._timing.prefer(writes_attempted(2 * LAG_S))
            yield self._begin(_inject(POWER_CUT, "$error", "fault"))
            yield from self._heal("error")
            return
        if self._harm is Harm.DESTRUCTION and step.fault != ERASE:
            yield self._begin(_kill(step.target, "fault"))
            yield replace(step, target="$fault", name="damage")
            yield heal("damage")
        elif point := self._crash_point():
            yield from self._crash_at(point, step)
        else:
            yield self._begin(step)
        if self._leaves_deposed_primary() and PIN in self._table.injectable:
            yield self._begin(_inject(PIN, "$fault", "pinned"))
        yield from self._heal("old")
        yield lasts

    def _sequel(self) -> Iterator[Step]:
        row = self._row
        keeps_down = self._harm in (Harm.CRASH, Harm.DISK_ERROR, Harm.DESTRUCTION)
        if row.follows is Sequel.HEAL and "lagging" in self._active:
            yield from self._resume_writes()
        elif row.follows is Sequel.POWER_CUT:
            if keeps_down:  # a bad recovery often shows only after more writes and another crash
                yield from self._resume_writes()
            yield self._begin(_inject(POWER_CUT, f"all{self._absent}", "cut"))
            yield from self._heal("fault")
        elif row.follows is Sequel.FAILOVER:
            is_primary_away = row.target is Target.PRIMARY and (keeps_down or self._leaves_deposed_primary())
            if not is_primary_away:
                yield from self._crash_primary()
            yield from self._replace_primary("fault" if is_primary_away else "old")
        elif row.follows is Sequel.OTHER_COPIES_LOST:
            yield from self._destroy_primary() if self._table.is_manual else self._return_intact_nodes_last()

    def _recovery(self) -> Iterator[Step]:
        within_s = recovery_s(self._timing)
        yield self._timing.require(writes_acknowledged(), within_s)
        yield self._timing.require(Condition(ConditionKind.CAUGHT_UP, (ALL,)), within_s)

    def _target(self) -> str | None:
        row = self._row
        if self._harm is Harm.OTHER:
            return row.fault.target
        if row.moment is Moment.ELECTION:
            winner = "$promotion" if self._table.is_manual else "candidate"
            return {
                Target.PRIMARY: winner,
                Target.REPLICA: f"minority - $old - {winner}",
                Target.REPLICAS: f"all - $old - {winner}",
                Target.ALL: "all - $old",
            }[row.target]
        if row.target is Target.REPLICA:
            return "$behind" if row.moment is Moment.CATCH_UP else self._chosen_replica()
        if row.target is Target.LAST_REPLICA:
            return f"{self._chosen_replica()} - $lagging"
        if row.target is Target.MINORITY and row.past is not Past.NOTHING:
            return "$past"
        return row.target.value

    def _behind(self) -> str:
        """Return a target for the replicas that must catch up."""
        contract = self._table.contract
        if self._row.target is Target.REPLICA:
            may_be_required = contract.copies.required_nodes and self._row.past is Past.FAILOVER
            return self._one_replica() if may_be_required else self._chosen_replica()
        # Even a primary that waits for no replica may need a majority to keep its role.
        return "replica" if contract.copies.count == 1 and not self._table.is_manual else "spare"

    def _one_replica(self) -> str:
        """Return a target for any replica that can be the target of the fault."""
        contract = self._table.contract
        if self._row.target is Target.LAST_REPLICA:
            return "holder - spare"
        must_be_spare = self._row.moment is Moment.CATCH_UP and contract.copies.required_nodes
        return "holder - needed" if must_be_spare else "holder"

    def _chosen_replica(self) -> str:
        """Return a target for the replica that has the round's past."""
        return "$past" if self._follows_node() else self._one_replica()

    def _follows_node(self) -> bool:
        """Return whether the fault must affect the same node as the injection `past`."""
        row = self._row
        if row.past is Past.NOTHING or row.moment is Moment.ELECTION:
            return False
        # The former primary may be one of the spare replicas, which are down.
        return row.target is Target.REPLICA or (
            row.target is Target.LAST_REPLICA and row.past is not Past.FAILOVER
        )

    def _crash_point(self) -> Point | None:
        if self._row.moment is Moment.BACKGROUND_WORK:
            return self._draws.choice(_FILE_POINTS)
        is_before_flush = self._row.moment is Moment.BEFORE_FLUSH
        return Point.FLUSH if is_before_flush and self._row.fault is not TORN_WRITE else None

    def _crash_at(self, point: Point, crash: Inject) -> Iterator[Step]:
        yield self._begin(replace(crash, options={"at": point.value, "within_s": _CRASH_POINT_WAIT_S}))
        yield self._expect(Condition(ConditionKind.TRIGGERED, (str(crash.name),)))

    def _leaves_deposed_primary(self) -> bool:
        """Return whether the primary stays alive, but is absent for long enough to be replaced."""
        row = self._row
        return self._harm is Harm.ABSENCE and row.target is Target.PRIMARY and row.duration is Duration.LONG

    def _let_lag(self, target: str, name: str) -> Iterator[Step]:
        yield self._begin(_kill(target, name))
        yield self._expect(writes_acknowledged(since=name, count=_MISSED_WRITES))

    def _resume_writes(self) -> Iterator[Step]:
        """Heal the fault, and wait for writes. A node is not rebuilt while other nodes are down."""
        yield from self._heal("fault")
        if self._harm is Harm.DESTRUCTION:
            yield from self._heal("lagging")
        yield self._expect(writes_acknowledged())

    def _crash_primary(self) -> Iterator[Step]:
        """Crash the primary under the name `old`, and then let all other nodes return."""
        # A process cannot exit while it waits for a stalled flush.
        may_hang = self._harm is Harm.HINDRANCE and POWER_CUT in self._table.injectable
        crash = partial(_inject, POWER_CUT) if may_hang else _kill
        yield self._begin(crash("$fault" if self._row.target is Target.PRIMARY else "last-primary", "old"))
        yield from self._heal("fault", "lagging")

    def _replace_primary(self, absent: str) -> Iterator[Step]:
        """Let another node take over from the primary, which the injection `absent` keeps away."""
        if not self._table.is_manual:
            yield self._expect(Condition(ConditionKind.NEW_PRIMARY))
        elif absent == "fault" and self._harm is Harm.ABSENCE:
            yield _inject(PROMOTE, SUCCESSOR)
        else:
            yield from self._promote()
        if not without_successor(self._table.contract):
            yield self._expect(Condition(ConditionKind.SUCCESSOR, (absent,), count=SOME_WRITES))

    def _promote(self) -> Iterator[Step]:
        yield self._expect(Condition(ConditionKind.REPLICAS_RECOVERED))
        yield _inject(PROMOTE, MOST_ADVANCED, "promotion")
        yield heal("promotion")

    def _destroy_primary(self) -> Iterator[Step]:
        """Cut the primary's power, and promote a replica. Erase the disk only if a successor has taken over."""
        yield self._begin(_inject(POWER_CUT, "last-primary", "old"))
        yield from self._heal("fault", "lagging")
        yield from self._replace_primary("old")
        yield self._begin(_inject(ERASE, "$old", "erased"))

    def _return_intact_nodes_last(self) -> Iterator[Step]:
        """Let the targets and the lagging nodes try to elect a primary while all other nodes are down."""
        returning = [name for name in ("fault", "lagging") if name in self._active]
        yield self._begin(_kill(" - $".join(("all", *returning)), "intact"))
        yield from self._heal(*returning)
        last = returning[-1]
        seconds = round(self._timing.beyond_s, 3)
        yield self._expect(
            Condition(ConditionKind.RAN, (last,), after=last, count=SOME_WRITES, seconds=seconds)
        )

    def _expect(self, condition: Condition) -> Wait:
        """Return a wait that skips the rest of the phase if its condition is not met."""
        timing = self._timing
        starts_slowly = timing.real_database or timing.slow_backend
        wait = timing.require(condition, timing.generous_s if starts_slowly else 1.5 * timing.bound_s)
        return replace(wait, otherwise=Unmet.SKIP)

    def _block(self, *parts: Iterable[Step]) -> Block:
        """Return the steps as a block that ends by healing everything."""
        steps = [step for part in parts for step in part]
        if isinstance(steps[-1], Inject):
            steps.append(sleep(MOMENT_S))
        # The pinned clients must be able to reach the former primary after it has returned.
        steps += self._heal(*(name for name in self._active if name != "pinned"))
        if self._active:
            steps += (sleep(BRIEF_S), *self._heal("pinned"))
        return Block(tuple(steps))

    def _begin(self, step: Inject) -> Inject:
        assert step.name, "only a named injection can be healed"
        self._active.append(step.name)
        return step

    def _heal(self, *names: str) -> Iterator[Step]:
        """Yield a step that heals those of these injections that are active, if there are any."""
        if active := [name for name in names if name in self._active]:
            self._active = [name for name in self._active if name not in active]
            yield heal(*active)
