"""Decides which runs log their disks to classify losses, and plans and checks the replays that this needs.

The checker `durability` suspects a lost write if the search has not found it on the required disks at its
acknowledgement. A replay of that instant decides: it confirms the search if it lacks the write too, or if the
servers cannot start from those disks. It refutes the search if it returns the write from a disk on which the
search had not found it.
"""

from collections.abc import Callable, Collection, Iterator, Sequence

from msgspec.structs import replace

from harness import plugins
from harness.api import Role, runbook
from harness.api.checker import Contract, Effect, Failover, Medium, Operation, Permit, RecordedRun
from harness.api.copies import DiskCopies, ReplayOutcome
from harness.api.fault import Fault, effects_of
from harness.api.injection import UNRELIABLE_DISK
from harness.api.server_failures import AbsenceKind
from harness.api.steps import Inject
from harness.features.disk_log.checking import ReplayCheck
from harness.features.disk_log.planning import (
    MOST_REPLAYS,
    Planner,
    acknowledged_ns,
    holders_at,
    required_disks,
)
from harness.features.disk_log.record import DiskLog, LossReplay, Replay, replay_directory
from harness.scenario import assembly
from harness.scenario.scenario import CheckerSpec

_SINGLE_NODES = ("primary", "replica", "holder")

_DESTRUCTIVE = (Effect.DISK_LOST, Effect.DISK_FAILED, *UNRELIABLE_DISK)
"""After a failed request, a node may refuse its disk. Acked then rebuilds it."""


def may_permit_loss(contract: Contract, faults: Collection[tuple[Inject, Fault]], *, repeats: bool) -> bool:
    """Return whether these faults may cause a loss that the contract permits. With `repeats`, any may recur."""
    effects = [effects_of(fault) for _, fault in faults]
    if None in effects:
        return True
    present = {effect for of_fault in effects for effect in of_fault or ()} - {Effect.PINNED}
    if present & {Effect.PROMOTED, Effect.FAILED_OVER}:
        return True
    if Effect.SWITCHED_OVER in present and Permit.SWITCHOVER_SUFFIX in contract.permits:
        return True
    may_fail_over = len(contract.nodes) > 1 and contract.failover.kind is not Failover.MANUAL
    if (
        present
        and may_fail_over
        and {Permit.FAILOVER_SUFFIX, Permit.GAVE_UP_ON_PRIMARY} & {*contract.permits}
    ):
        return True
    destroyed = sum(
        1 if step.target in (*_SINGLE_NODES, *contract.nodes) and not repeats else len(contract.nodes)
        for (step, _), of_fault in zip(faults, effects, strict=True)
        if set(_DESTRUCTIVE).intersection(of_fault or ()) and Effect.RESTORED not in (of_fault or ())
    )
    return destroyed >= _least_destroyed(contract, present)


def _least_destroyed(contract: Contract, effects: Collection[Effect]) -> int:
    """Return how many disks must be destroyed or damaged before the contract permits a loss."""
    copies = contract.copies
    is_memory_lost = Effect.MEMORY_LOST in effects or copies.kill_destroys_replica_copy
    may_degrade = copies.degrades or copies.degrades_silently or copies.quorum_shrinks
    if may_degrade or not contract.storage.tolerates_both:
        return 1
    return 1 if copies.replica_storage is Medium.MEMORY and is_memory_lost else copies.count


def has_only_unforbidden_losses(run: RecordedRun) -> bool:
    """Return whether a run has lost writes, and the other evidence does not show that its mode forbids that."""
    losses = assembly.checker(CheckerSpec(name="durability")).check(replace(run, guarantee=None)).losses
    return bool(losses and losses.lost and not losses.forbidden)


def plan_replays(run: RecordedRun, log: DiskLog, can_restore: Callable[[int], bool]) -> Iterator[LossReplay]:
    """Yield the replays that would test the suspect losses, beginning with the one that tests the most."""
    searched = replace(run, disk_copies=DiskCopies(copies=log.copies, until_ns=log.until_ns))
    suspects = run.history.with_ids(plugins.import_builtin("find-short-writes")(searched))
    planner = Planner(replace(run, guarantee=None), log)
    # A replay repeats the writes that test the recovery, so it would seem to return them.
    untested = sorted((write for write in suspects if write.call_ns < run.stopped_ns), key=acknowledged_ns)
    for _ in range(MOST_REPLAYS - 1):
        # A few instants are enough to choose from, even if a long run has lost every write.
        examples = untested[:: -(len(untested) // 50 + 1)]
        restorable = [write for write in examples if can_restore(acknowledged_ns(write))]
        # The contract permits a replay to lose a write if a fault had begun to destroy one of its disks.
        intact = [
            write
            for write in restorable
            if not planner.damaged(acknowledged_ns(write), stored_ns=write.call_ns)
        ]
        candidates = (_replay_of(write, untested, log, planner) for write in intact or restorable)
        best = max(filter(None, candidates), key=lambda candidate: len(candidate.writes), default=None)
        if best is None:
            return
        yield best
        tested = set(best.writes)
        untested = [write for write in untested if write.id not in tested]


def _replay_of(
    write: Operation, suspects: Sequence[Operation], log: DiskLog, planner: Planner
) -> LossReplay | None:
    """Return the replay of a suspect write's acknowledgement, or None if it could show nothing."""
    at_ns = acknowledged_ns(write)
    holders = holders_at(log.copies[write.id], at_ns)
    withheld = holders if planner.can_withhold(holders, at_ns) else ()
    if holders and not withheld and planner.acknowledger(write) in (None, *holders):
        return None
    writes = tuple(
        other.id
        for other in suspects
        if acknowledged_ns(other) <= at_ns and set(holders_at(log.copies[other.id], at_ns)) <= set(holders)
    )
    return LossReplay(replay=Replay(at_ns=at_ns, withheld=withheld), writes=writes)


def disk_copies(run: RecordedRun, log: DiskLog, last_replay: RecordedRun | None) -> DiskCopies:
    """Return the evidence for the checkers. `last_replay` is the record of the last of `log.loss_replays`."""
    outcome = ReplayOutcome.INCONCLUSIVE if log.losses_complete else ReplayOutcome.PENDING
    copies = DiskCopies(copies=log.copies, until_ns=log.until_ns, outcome=outcome)
    if last_replay is None:
        return copies
    planned = log.loss_replays[-1]
    number = len(log.all_replays)
    planner = Planner(replace(run, guarantee=None), log)
    check = ReplayCheck(run, log, planner, number, last_replay)
    is_unrecoverable = _is_unrecoverable(run, log, planner, last_replay)
    if decision := _decide(check, planned, log, is_unrecoverable=is_unrecoverable):
        directory = str(replay_directory(number))
        return replace(copies, outcome=decision, replayed_ns=planned.replay.at_ns, replay_directory=directory)
    return copies


def _is_unrecoverable(run: RecordedRun, log: DiskLog, planner: Planner, record: RecordedRun) -> bool:
    """Return whether servers that lacked a write could not start in its replay, and it needed their disks."""
    planned = log.loss_replays[-1]
    at_ns = planned.replay.at_ns
    write = max(run.history.with_ids(planned.writes), key=acknowledged_ns)
    primary = planner.acknowledger(write)
    crashing = {
        absence.node
        for absence in record.state.recovery.absences
        if absence.kind is AbsenceKind.EXITED and not absence.other_cause
    }
    crashing |= _rebuilt_without_starting(record)
    earlier_faults = [fault for fault in run.injections if fault.from_ns <= at_ns]
    crashing.difference_update(runbook.affected_nodes(earlier_faults, _DESTRUCTIVE))
    crashing.difference_update(holders_at(log.copies[write.id], at_ns))
    contract = run.contract
    if not crashing or primary is None:
        return False
    if write.degraded or required_disks(replace(run, guarantee=None)) == 1:
        return primary in crashing
    return not contract.enough(primary=primary, on_disk=set(contract.nodes) - crashing)


def _rebuilt_without_starting(record: RecordedRun) -> set[str]:
    """Return the nodes that kept exiting until an operator repaired them, which hides that they were absent."""
    incidents = record.state.incidents
    exits = [
        each for each in incidents.unexpected_exits if not (each.shortage or each.child or each.intended)
    ]
    serving = [sample for sample in record.statuses if sample.role in (Role.PRIMARY, Role.REPLICA)]
    nodes = set()
    for repair in incidents.repairs:
        exit_count = sum(each.node == repair.node and each.at_ns < repair.at_ns for each in exits)
        has_served = any(sample.node == repair.node and sample.at_ns < repair.at_ns for sample in serving)
        if exit_count > 1 and not has_served:
            nodes.add(repair.node)
    return nodes


def _decide(
    check: ReplayCheck, planned: LossReplay, log: DiskLog, *, is_unrecoverable: bool
) -> ReplayOutcome | None:
    if is_unrecoverable:
        return ReplayOutcome.LOST
    if check.other_primary or check.shows_later_writes():
        return None
    replay = planned.replay
    if any(write.id in planned.writes for write in check.forbidden):
        return ReplayOutcome.LOST
    returned = (write for write in planned.writes if write not in check.missing)
    from_unknown_copy = (
        set(holders_at(log.copies[write], replay.at_ns)) <= set(replay.withheld) for write in returned
    )
    if check.recovered and any(from_unknown_copy):
        return ReplayOutcome.RETURNED
    return ReplayOutcome.UNCONFIRMED if check.missing else None
