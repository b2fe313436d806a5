"""Acts as the operator who rebuilds a node that refuses to work after a storage fault.

A server that finds a damaged record may refuse to start, because it cannot know what it has lost. So may a server
whose flush failed or whose disk was full. An operator then erases the node, and the adapter's `System.start` lets
it rejoin. A power cut is not such a fault, so a server that does not start after one is never rebuilt.

Invariants
----------

- A rebuild must not cause a loss. It waits until no node is down or isolated, and until the other nodes
  have a primary and have caught up with it. With manual failover, the operator first promotes one of them.
  If they cannot have a primary without a damaged node, that node is rebuilt after a wait.
  In a system without a primary, all other nodes must work, and the guarantees must cover an erased node.
- A node is rebuilt at most once for each fault, and only after another start has failed too.
- A rebuild must not destroy evidence, so the node's log files are saved and its files are checked first.
- The rebuild is recorded as the end of the fault's heal. Checkers therefore consider the node's copies destroyed
  from the injection until the rebuild. It is also recorded as a repair, which reports show.

A timeline
----------

Three nodes run in `quorum`, and n3 lags::

    2.0 s   n1 and n2 are killed, and a bit flips in the log of n2.
    3.0 s   n2 restarts, and exits. If it were erased now, n2 and n3 could elect n3, which lacks writes.
    5.0 s   n1 restarts, and is elected at 5.5 s.
    5.7 s   n3 has caught up. n2 exits after one more start, so it is erased, and copies the log of n1.

"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from harness.api import Effect, NodeError, NodeStatus, Role, runbook
from harness.api.capabilities import WipeableDisk
from harness.api.contract import Failover
from harness.api.fault import effects_of
from harness.api.injection import DAMAGE, UNRELIABLE_DISK, Evidence, Injection
from harness.api.interfaces import LogComparison, ManualFailover
from harness.api.system import primary_of
from harness.run.context import RunContext
from harness.run.monitors.status import ask
from harness.run.read.inspections import examine_before_rebuild
from harness.run.recover.promotion import promote_most_advanced
from harness.tasks import together

_POLL_S = 0.1

_WAIT_S = 10.0
"""How long a damaged server may run without a role, and how long the other nodes get to catch up."""

_OUTAGES = (Effect.KILLED, Effect.PARTLY_KILLED, Effect.PAUSED, Effect.NETWORK_CUT)


def is_needed(run: RunContext) -> bool:
    """Return whether the run needs the operator. In a simulation, an idle task would change the history."""
    effects = {effect for _, fault in run.plan.values() for effect in effects_of(fault) or ()}
    return not run.simulated or not effects.isdisjoint((*UNRELIABLE_DISK, Effect.REMOVED))


async def operate(run: RunContext) -> None:
    """Rebuild nodes, and start the erased nodes that had to wait for their peers. Runs until it is canceled."""
    await run.started.wait()
    await together(_Caretaker(run, node).watch() for node in run.cluster.machines)


def record_missing_members(run: RunContext) -> None:
    """Mark the heal of each removal as unproven if the node could not be added before the recovery ended.

    The cluster or the adapter may be the cause, so the node's absence is inconclusive and no violation.
    """
    for node in run.world.removed:
        removals = (fault for fault in run.injections.injections if fault.has_effect(Effect.REMOVED))
        *_, removal = (fault for fault in removals if node in fault.targets)
        evidence = Evidence(what=f"{node} could not be added to the cluster again", shown=False)
        run.injections.record(replace(removal, healed=(*removal.healed, evidence)))


class _Caretaker:
    """Watches one node."""

    def __init__(self, run: RunContext, node: str) -> None:
        self._run = run
        self._node = node
        self._restarted_after: set[int] = set()
        """The ids of the storage faults after which the server has had its second start."""
        self._late_exits: set[int] = set()
        """The ids of the faults for which `_restart_after_late_exit` has started the server."""
        self._calm_since_ns = 0
        """The last time at which the node had a role, or at which the operator had to wait for a fault."""

    async def watch(self) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            try:
                await self._attend()
            except NodeError as error:
                if not self._must_wait():  # otherwise a new fault has interrupted the operator
                    self._run.incidents.warn(f"the operator could not bring {self._node} back: {error}")

    async def _attend(self) -> None:
        run = self._run
        cause = run.world.storage_fault(self._node)
        if self._must_wait():
            self._calm_since_ns = run.clock.now_ns()
            if cause:
                await self._restart_after_late_exit(cause)
        elif self._node in run.world.postponed:
            await self._start()
        elif cause and await self._refuses(cause):
            await self._rebuild_if_safe(cause)

    async def _restart_after_late_exit(self, cause: Injection) -> None:
        """Start a server that exited after its failed disk was healed, even while other nodes are down.

        The heal restarts only a server that has already exited. MongoDB keeps answering for several seconds while
        it prints a stack trace, and the scenario may need it for a majority.
        """
        run = self._run
        if not cause.has_effect(Effect.DISK_FAILED) or cause.id in self._late_exits:
            return
        faults = [fault for fault in run.injections.injections if self._node in fault.targets]
        was_last = faults[-1].id == cause.id and all(fault.until_ns for fault in faults)
        if was_last and run.state.recovery.recovered is None and not await run.world.runs(self._node):
            self._late_exits.add(cause.id)
            await self._start()

    def _must_wait(self) -> bool:
        """Return whether a fault affects the cluster or the node's disk, or whether recovery has ended."""
        injections = self._run.injections.injections
        active = (injection for injection in injections if injection.until_ns is None)
        return self._run.state.recovery.recovered is not None or any(map(self._is_obstacle, active))

    def _is_obstacle(self, injection: Injection) -> bool:
        if self._node in injection.targets:
            return injection.has_effect(*_OUTAGES, *UNRELIABLE_DISK, Effect.DISK_FAILED)
        # A destroyed node has no data that is worth waiting for.
        return injection.has_effect(*_OUTAGES) and not injection.has_effect(Effect.DISK_LOST)

    def _has_waited(self) -> bool:
        return (self._run.clock.now_ns() - self._calm_since_ns) / 1e9 >= _WAIT_S + self._run.patience_s / 4

    async def _refuses(self, cause: Injection) -> bool:
        """Return whether the server has exited again after a restart, or is damaged and takes no role."""
        run = self._run
        if await run.world.runs(self._node):
            status = (await ask(run.system, (self._node,))).get(self._node)
            if not cause.has_effect(*UNRELIABLE_DISK) or (status and await self._works(status)):
                self._calm_since_ns = run.clock.now_ns()
            return self._has_waited() and await self._is_left_out()
        if cause.id in self._restarted_after:
            return True
        if not self._must_wait():
            self._restarted_after.add(cause.id)
            await self._start()
        return False

    async def _works(self, status: NodeStatus) -> bool:
        """Return whether the node has a role. A damaged primary may declare itself a replica, and wait for one."""
        is_manual = self._run.contract.failover.kind is Failover.MANUAL
        if is_manual and status.role is Role.REPLICA and not status.counts:
            return primary_of(await self._ask_others()) is not None
        return status.role is not Role.UNKNOWN or self._node in status.joining

    async def _is_left_out(self) -> bool:
        """Return whether the node's lack of a role is not just due to an election or a transfer of data."""
        statuses = await self._ask_others()
        if any(self._node in status.joining for status in statuses.values()):
            return False
        is_manual = self._run.contract.failover.kind is Failover.MANUAL
        return is_manual or primary_of(statuses) is not None or self._can_rebuild_from_peers(statuses)

    def _can_rebuild_from_peers(self, statuses: Mapping[str, NodeStatus]) -> bool:
        contract = self._run.contract
        peers = sum(status.role is Role.PEER and status.counts is not False for status in statuses.values())
        return (
            peers == len(contract.nodes) - 1
            and contract.copies.count > 1
            and contract.storage.tolerates_erasure
        )

    async def _ask_others(self) -> Mapping[str, NodeStatus]:
        return await ask(self._run.system, tuple(node for node in self._run.nodes if node != self._node))

    async def _rebuild_if_safe(self, cause: Injection) -> None:
        """Rebuild the node if the other nodes are ready for that. Otherwise promote one of them, if necessary."""
        run = self._run
        statuses = await self._ask_others()
        if await self._awaits_intact_node(statuses):
            return
        primary = primary_of(statuses)
        may_vote_when_blank = cause.has_effect(*UNRELIABLE_DISK) and run.contract.storage.tolerates_erasure
        is_manual = run.contract.failover.kind is Failover.MANUAL
        if not run.contract.has_primary:
            if self._can_rebuild_from_peers(statuses):
                await self._rebuild(cause, "let it rejoin")
        elif primary is not None:
            if self._has_waited() or await self._have_caught_up(statuses[primary]):
                await self._rebuild(cause, f"rebuilt it from {primary}")
        elif statuses and is_manual and not self._successor_is_stuck(cause, statuses):
            if self._has_waited() or all(status.role is Role.REPLICA for status in statuses.values()):
                await self._fail_over(cause, tuple(statuses))
        elif statuses and may_vote_when_blank and self._has_waited():
            # The others may need this node for a majority, or as a synchronous replica.
            await self._rebuild(cause, "started it, although no other node was the primary")

    async def _awaits_intact_node(self, statuses: Mapping[str, NodeStatus]) -> bool:
        """Return whether a node that may have data does not answer yet."""
        world = self._run.world
        down = await world.down()
        for node in self._run.nodes:
            if node in (self._node, *statuses, *down):
                continue
            if not world.storage_fault(node) or not self._has_waited():
                return True
        return False

    async def _have_caught_up(self, primary: NodeStatus) -> bool:
        """Return whether the other nodes reach the primary's offset, so that it does not have the only copy."""
        await asyncio.sleep(_POLL_S)
        statuses = await self._ask_others()
        return all((status.applied or 0) >= (primary.applied or 0) for status in statuses.values())

    async def _fail_over(self, cause: Injection, candidates: Sequence[str]) -> None:
        """Promote the most advanced candidate, once. While a node is destroyed, the scenario does the failover."""
        run = self._run
        can_promote = isinstance(run.system, ManualFailover) and isinstance(run.system, LogComparison)
        promoted = bool(self._promotions_since(cause))
        if can_promote and not promoted and not await run.world.down() and not self._must_wait():
            # The logs cannot be compared until the replicas have started.
            with contextlib.suppress(NodeError):
                await promote_most_advanced(run, tuple(candidates), f"because {self._node} refused to work")

    def _successor_is_stuck(self, cause: Injection, statuses: Mapping[str, NodeStatus]) -> bool:
        """Return whether a promoted node has all acknowledged writes, and has had time to become the primary."""
        run = self._run
        promotions = self._promotions_since(cause)
        if not promotions or not promotions[-1].injection_proven:
            return False
        promotion = promotions[-1]
        damaged = runbook.affected_nodes(run.injections.injections, runbook.DESTROYS_DATA)
        intact = {node for node in promotion.compared if node in statuses and node not in damaged}
        has_all_writes = promotion.targets[0] in intact and run.contract.cover_all_writes(intact)
        waited_s = (run.clock.now_ns() - promotion.from_ns) / 1e9
        return has_all_writes and waited_s >= _WAIT_S

    def _promotions_since(self, cause: Injection) -> list[Injection]:
        """Return the attempts to promote the most advanced node that began after the storage fault."""
        return [
            injection
            for injection in self._run.injections.injections
            if injection.compared and injection.from_ns > cause.from_ns
        ]

    async def _rebuild(self, cause: Injection, outcome: str) -> None:
        run = self._run
        machine = run.cluster.machines[self._node]
        if not isinstance(machine, WipeableDisk) or self._must_wait():
            return
        await examine_before_rebuild(run, self._node, refused=True)
        if self._must_wait():
            return
        await run.world.hold(self._node)
        try:
            async with run.world.alone(self._node, "disk"):
                await machine.wipe()
            self._record_wipe(cause.id)
            what = f"erased its disk and {outcome}, because it refused to work after {cause.fault}"
            run.incidents.record_repair(self._node, what, expected=cause.has_effect(*DAMAGE))
        finally:
            await run.world.release(self._node)

    def _record_wipe(self, id_: int) -> None:
        """Extend the heal of an injection. Another caretaker may have changed its record in the meantime."""
        run = self._run
        (cause,) = (injection for injection in run.injections.injections if injection.id == id_)
        what = f"{self._node} refused to work, and was started on a blank disk"
        evidence = Evidence(what=what, shown=True, node=self._node, rebuilt=True)
        run.injections.record(replace(cause, healed=(*cause.healed, evidence), until_ns=run.clock.now_ns()))

    async def _start(self) -> None:
        await self._run.world.hold(self._node)
        await self._run.world.release(self._node)
