"""The recovery phase: after all faults are healed, wait until the system accepts writes and its nodes converge.

If the system does not guarantee to elect a primary by itself, the harness promotes a node (see `promotion`).
`harness.api.runbook` decides when that is needed. The harness also restarts servers that exit (see `absences`).

The phase has three waits, which give these fields of its result:

1. A primary must acknowledge a write. This gives `primary`. If the wait fails, `recovered` is false and the
   other waits are skipped. Otherwise `recovered` becomes true after the last wait.
2. If the system may *degrade*, which means to acknowledge writes with fewer copies than usual, it must acknowledge
   a write with the usual number again. This gives `protected`.
3. All nodes must report the same applied offset. This gives `settled`.

In `recovered`, `protected` and `settled`, None means unknown or not tested. `_wait` chooses the path.
`_recover_replicated` performs these three waits. A system whose replication Acked does not know takes
`_recover_unknown_replication` instead, and a system without a primary takes `_recover_peers`. If the host was
short of CPU time, a wait that fails may be extended once (`_grant_extra_time`).

The writes come from three queues that were reserved from the workload: `first_writes`, `recovery_writes` and
`last_writes`. Each write is used only once, and a wait that fails may empty its queue, so most later waits take
another queue.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Mapping, Sequence
from functools import partial
from typing import cast

from harness.api import Effect, NodeError, NodeStatus, Role, runbook
from harness.api.builtin_interfaces import UnknownReplication
from harness.api.injection import Injection
from harness.api.interfaces import LogComparison, ManualFailover
from harness.api.run_state import Recovery
from harness.api.system import primary_of
from harness.history.operation import Invocation
from harness.record import node_events, starvation
from harness.run.context import RunContext
from harness.run.monitors.status import ask, describe_status_errors
from harness.run.phase import Phase
from harness.run.recover.absences import RecoveryWatch, restart_crashed_servers
from harness.run.recover.promotion import REACH_S, promote_most_advanced
from harness.run.recover.rebuilds import record_missing_members
from harness.run.start.readiness import (
    STILL_S,
    DataMissingError,
    NodeProgress,
    Settling,
    dead_nodes,
    looping_nodes,
    settle,
    write_through_all,
    write_until_acknowledged,
)
from harness.run.workload.session import Session, harness_session
from harness.tasks import Deadline, polls

_STARVED_S = 10.0
"""If the host was short of CPU time for this long during a wait, the wait is extended by twice that time."""

PAUSE_S = 0.2
"""The interval at which the waits of this module poll."""


class RecoveryPhase(Phase[Recovery]):
    """Waits once for the system to recover. A feature may override `_wait`."""

    def __init__(self, run: RunContext) -> None:
        super().__init__(Recovery())
        self._run = run

    async def execute(self) -> Recovery:
        """Wait for the system to recover, and return how far it got."""
        run = self._run
        run.history_file.check()
        with run.phase("recover"):
            if run.supervises_servers:
                await self._recover_and_watch()
            else:
                await run.with_grace(self._recover())
        record_missing_members(run)
        return self.result

    async def _recover_and_watch(self) -> None:
        """Wait for recovery while restarting servers that exit, and then record the servers that are absent."""
        run = self._run
        watch = RecoveryWatch(run)
        async with run.observe(
            {"server-restarts": restart_crashed_servers(run), "server-activity": watch.observe()}
        ):
            await run.with_grace(self._recover())
            self._establish(absences=await run.with_grace(watch.find_absences()))

    async def _recover(self) -> None:
        """Wait, and record a failure to recover."""
        run = self._run
        async with harness_session(run) as session:
            try:
                await self._wait(session)
            except NodeError as error:
                primary = error.node if isinstance(error, DataMissingError) else None
                self._establish(recovered=False, primary=primary)
                self._record_problem(str(error))
        if self.result.problems and not run.simulated:  # an extra request would change a simulation's history
            status_errors = await describe_status_errors(run.system, run.nodes)
            self._record_problem("; ".join(status_errors))

    async def _wait(self, session: Session) -> None:
        """Wait in the way that suits the system. Raises NodeError if it does not recover."""
        if isinstance(self._run.system, UnknownReplication):
            await self._recover_unknown_replication(session)
        elif self._run.contract.has_primary:
            await self._recover_replicated(session)
        else:
            await self._recover_peers(session)

    async def _recover_replicated(self, session: Session) -> None:
        """Perform the three waits that the module's docstring lists. Raises NodeError if the first one fails."""
        run = self._run
        began_ns = run.clock.now_ns()
        was_rebuilding = is_rebuilding(run.sampled, run.injections.injections)
        primary, deadline = await self._wait_for_first_write(session)
        self._establish(primary=primary)
        if run.contract.copies.degrades:
            protected = await self._regains_protection(session, run.last_writes, deadline.left_s)
            extra_s = 0 if protected else _grant_extra_time(run, began_ns)
            if extra_s:
                protected = await self._regains_protection(session, run.first_writes, extra_s)
            self._establish(protected=protected)
        settling = await self._settle(session, max(STILL_S, deadline.left_s), was_rebuilding=was_rebuilding)
        # `recovered` is set last, so that an interrupted wait leaves it unknown. A failed promotion is now moot.
        self._establish(
            recovered=True, settled=settling.settled, catching_up=settling.catching_up, problems=()
        )
        self._record_problem(settling.complaint or "")

    async def _recover_peers(self, session: Session) -> None:
        """Wait until every node acknowledges a write. Raises NodeError if none does."""
        run = self._run
        began_ns = run.clock.now_ns()
        errors = await write_through_all(run, session, run.recovery_writes, run.scenario.recovery_s)
        extra_s = _grant_extra_time(run, began_ns) if len(errors) == len(run.nodes) else 0
        if extra_s:
            errors = await write_through_all(run, session, run.last_writes, extra_s)
        complaint = "; ".join(errors.values())
        if len(errors) == len(run.nodes):
            raise NodeError(complaint)
        self._establish(recovered=True, settled=False if errors else None)
        self._record_problem(complaint)

    async def _recover_unknown_replication(self, session: Session) -> None:
        """For a system whose replicas need not recover, wait until it has one primary, which acknowledges a write.

        A returning node may take over or overwrite the primary, so first wait for every node.
        """
        run = self._run
        wait_s = await self._wait_for_primary(run.scenario.recovery_s, run.nodes)
        primary = await write_until_acknowledged(run, session, run.recovery_writes, wait_s)
        self._establish(primary=primary)
        await self._wait_for_catch_up(primary, wait_s)

    async def _wait_for_primary(self, within_s: float, awaited: Sequence[str] = ()) -> float:
        """Wait until there is one primary and the nodes `awaited` answer. Return the seconds for each later wait.

        With two primaries, the run cannot pass, because the system may yet discard the writes of either.
        """
        run = self._run
        deadline = Deadline(within_s)
        async for _ in polls(every_s=PAUSE_S, within_s=within_s):
            statuses = await ask(run.system, run.nodes)
            primaries = [node for node, status in statuses.items() if status.role is Role.PRIMARY]
            silent = [node for node in awaited if node not in statuses]
            if len(primaries) == 1 and not silent:
                break
        self._establish(primaries=tuple(primaries))
        if silent:
            run.incidents.warn(f"{', '.join(silent)} did not rejoin within {run.scenario.recovery_s:g} s")
        return max(REACH_S, deadline.left_s)

    async def _wait_for_catch_up(self, primary: str, wait_s: float) -> None:
        """For a system whose replicas need not recover, wait until its primary does not lag."""
        run = self._run
        began_ns = run.clock.now_ns()
        catches_up = partial(_catches_up, cast(UnknownReplication, run.system), primary)
        caught_up = await catches_up(wait_s)
        extra_s = 0 if caught_up else _grant_extra_time(run, began_ns)
        if extra_s:
            await catches_up(extra_s)  # the writes that have not arrived by then are lost
        self._establish(recovered=True, settled=None)

    async def _wait_for_first_write(
        self, session: Session, *, after_promotion: bool = False, extra_s: float = 0
    ) -> tuple[str, Deadline]:
        """Return the primary that acknowledged a write, and the deadline for the rest of the recovery.

        If the wait fails, the method calls itself at most twice: with `after_promotion` if the runbook called for
        a promotion, and with `extra_s` if the host was short of CPU time. Raises NodeError if no write succeeds.
        """
        run = self._run
        wait_s = extra_s or run.scenario.recovery_s
        began_ns = run.clock.now_ns()
        deadline = Deadline(wait_s)
        progress = NodeProgress(run.contract)
        # The earlier waits may have emptied `recovery_writes`.
        writes = run.last_writes if extra_s else run.recovery_writes
        try:
            return await write_until_acknowledged(run, session, writes, wait_s, progress=progress), deadline
        except NodeError as error:
            has_data = not isinstance(error, DataMissingError)
            if has_data and not extra_s:
                if not after_promotion and await self._promote_if_needed():
                    return await self._wait_for_first_write(session, after_promotion=True)
                if extra_s := _grant_extra_time(run, began_ns):
                    return await self._wait_for_first_write(session, extra_s=extra_s)
            stalled_primary = progress.primary_with_quorum(min(STILL_S, wait_s / 2))
            self._establish(stalled_primary=stalled_primary, catching_up=progress.catching_up())
            raise

    async def _regains_protection(self, session: Session, writes: deque[Invocation], wait_s: float) -> bool:
        """Return whether the system acknowledges a write with its usual number of copies within `wait_s`."""
        try:
            primary = await write_until_acknowledged(self._run, session, writes, wait_s, degraded=False)
        except NodeError:
            return False
        self._establish(primary=primary)
        return True

    async def _settle(self, session: Session, wait_s: float, *, was_rebuilding: bool) -> Settling:
        """Wait until all nodes have applied the same offset. If a node stays down, the result is not `settled`.

        If a node rejoined after the clients had stopped, make one more write. PostgreSQL needs it: if a replica
        is rebuilt while a commit is waiting for a standby, that commit is invisible there until the next commit.
        """
        run = self._run
        dead = await dead_nodes(run)
        alive = tuple(node for node in run.nodes if node not in dead)
        began_ns = run.clock.now_ns()
        wait = partial(settle, run.system, alive, given_up=partial(looping_nodes, run))
        settling = await wait(deadline_s=wait_s)
        extra_s = _grant_extra_time(run, began_ns) if settling.settled is False else 0
        if extra_s:
            settling = await wait(deadline_s=extra_s)
        dead = dead or looping_nodes(run)
        if dead:
            return Settling(complaint=settling.complaint or f"{', '.join(dead)} stayed down", settled=False)
        rejoined_late = was_rebuilding or _has_rejoined_late(run)
        if not rejoined_late or settling.complaint is not None:
            return settling
        # An earlier wait may have emptied one of the queues.
        writes = run.last_writes or run.recovery_writes or run.first_writes
        try:
            await write_until_acknowledged(run, session, writes, wait_s)
        except NodeError as error:
            return Settling(complaint=str(error), settled=False)
        return await settle(run.system, run.nodes, deadline_s=wait_s)

    async def _promote_if_needed(self) -> bool:
        """Promote a node if the cluster cannot recover without help. Return whether a promotion was attempted."""
        run = self._run
        system = run.system
        machines = tuple(run.cluster.machines)
        statuses = await ask(system, machines)
        counted = tuple(node for node, status in statuses.items() if status.counts)
        self._establish(counted=counted)
        can_promote = isinstance(system, ManualFailover) and isinstance(system, LogComparison)
        if primary_of(statuses) is not None or not can_promote or not run.scenario.recovery_expected:
            return False
        run.spool.drain()
        events = node_events.read(run.directory, machines, system, run.clock.origin).events
        if runbook.reason(run.contract, run.injections.injections, events, counted=counted) is None:
            return False
        try:
            nodes = tuple(node for node in run.nodes if node not in looping_nodes(run))
            await promote_most_advanced(run, nodes, "by the runbook", is_last_resort=True)
        except Exception as error:  # the system's code may raise anything
            if not isinstance(error, NodeError):
                run.incidents.save_traceback(error)
            self._record_problem(f"the operator could not promote a node: {error}")
            return False
        return True

    def _record_problem(self, problem: str) -> None:
        if problem:
            self._establish(problems=(*self.result.problems, self._run.mask.text(problem)))


def is_rebuilding(sampled: Mapping[str, NodeStatus | None], injections: Sequence[Injection]) -> bool:
    """Return whether a node whose disk was erased does not answer yet, or is still receiving its data."""
    joining = {node for status in sampled.values() if status for node in status.joining}
    silent = {node for node, status in sampled.items() if status is None}
    return not (joining | silent).isdisjoint(runbook.affected_nodes(injections, [Effect.DISK_LOST]))


def _has_rejoined_late(run: RunContext) -> bool:
    """Return whether a node was down when the clients stopped or before a second ending, or was rebuilt."""
    state = run.state
    was_rebuilt = any(injection.rebuilt for injection in run.injections.injections)
    return bool(state.workload.nodes_down or len(state.endings) > 1 or was_rebuilt)


async def _catches_up(system: UnknownReplication, primary: str, wait_s: float) -> bool:
    """Return whether the adapter reports within `wait_s` that the primary no longer lags."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(wait_s):
            async for _ in polls(every_s=PAUSE_S):
                if not await system.primary_lags(primary):
                    return True
    return False


def _grant_extra_time(run: RunContext, since_ns: int) -> float:
    """Return the seconds by which to extend a wait that began at `since_ns`, because the host was overloaded."""
    if run.simulated:
        return 0
    run.spool.drain()
    if (starved_s := starvation.total_s(run.directory, since_ns)) < _STARVED_S:
        return 0
    extra_s = round(2 * starved_s)
    run.incidents.warn(
        f"the host was short of CPU time, so the system was given {extra_s:g} s more to recover"
    )
    return extra_s
