"""Tests what a power cut of all nodes would have left at an earlier instant of a run.

The *disk log* records when each block of a node's disk became durable, so the disk can be rebuilt as it was at any
instant. A *replay* rebuilds all disks for one instant, restarts the servers, and reads the data. It may *withhold*
some nodes, so that the others must recover without them. `harness.features.disk_log` explains the whole method.

A replay is a short run of its own, with its own `RunContext` and directory. It has the machines and the adapter of
the original run, so the accounts are the same and no setup is repeated. Its history begins with the original one
up to the instant. It cuts the power of all nodes, rebuilds their disks, and then recovers and reads as usual.

The adapter must start each node in the role that the node had at the instant. Otherwise it could make a stale node
the primary, and cause a loss itself. A `ReplicaGroup` can return to earlier roles. Any other adapter cannot, so an
instant is replayed only if the roles that the adapter knew then are still the current ones. An adapter
may keep its roles where Acked cannot see them, so `roles` also compares those of each replay with the record.
"""

import asyncio
import contextlib
import itertools
from collections import deque
from collections.abc import Collection, Mapping
from operator import attrgetter
from typing import cast

from msgspec.structs import replace

from harness.api import Cluster, NodeError, ReplicaGroup, Role, runbook
from harness.api.capabilities import LoggedDisk
from harness.api.checker import Effect, Failover, Operation, Outcome, RecordedRun
from harness.api.injection import DAMAGE
from harness.api.interfaces import ManualFailover
from harness.api.machine import ClusterConfig
from harness.api.progress import ProgressHooks
from harness.api.replica_group import GroupRoles
from harness.api.run_state import Startup, WorkloadResult
from harness.api.steps import MOST_ADVANCED, Inject
from harness.api.system import primary_of, receive_repairs
from harness.api.workload import Element
from harness.features.disk_log import planning
from harness.features.disk_log.in_record import replay_recording
from harness.features.disk_log.record import Replay
from harness.history.operation import Invocation, Reply
from harness.run.context import RunContext
from harness.run.ending import EndingPhase
from harness.run.interrupts import unless
from harness.run.monitors.status import ask, extremes
from harness.run.phase import Phase
from harness.run.postmortem import fetch_logs
from harness.run.read import inspections
from harness.run.start.preparation import reserve_writes
from harness.run.start.readiness import PAUSE_S, write_until_acknowledged
from harness.run.steps import healing
from harness.run.steps.nemesis import ActiveFault
from harness.run.workload.session import harness_session
from harness.scenario import assembly
from harness.tasks import polls, together
from harness.text import listed

_FIRST_PROCESS_ID = -1_000_000
"""Acked's own calls in a replay count down from this process id, which the original run has not used."""


class Replayer(Phase[WorkloadResult]):
    """Performs one replay, in which the restart on earlier disks takes the place of the workload.

    `context` is the `RunContext` of the replay, whereas `_run` and `_original` are the context and the record of
    the original run. The replay must return those of `writes` that were acknowledged by its instant, at which
    `primary` was the primary. `has_promoted` says whether the replay has promoted a replica. If the other nodes
    do not recover without the withheld ones, and none was promoted, `replay` is changed to withhold no node.
    """

    def __init__(
        self,
        run: RunContext,
        original: RecordedRun,
        replay: Replay,
        number: int,
        *,
        writes: Collection[Operation],
        primary: str | None,
    ) -> None:
        super().__init__(WorkloadResult())
        self._run = run
        self._original = original
        self._writes = writes
        self.replay = replay
        self.has_promoted = False
        recording = replay_recording(run.recording, number)
        self.context = RunContext(recording, self._adopt_cluster, (), run.interrupts, ProgressHooks())
        self.context.clock = run.clock
        self.context.aborted = run.aborted
        self.context.encoding = run.encoding
        self.context.own_processes = itertools.count(_FIRST_PROCESS_ID, -1)
        reserve_writes(self.context)
        startup = Startup(
            first_primary=primary,
            first_start_s=run.state.startup.first_start_s,
            settings=run.state.startup.settings,
        )
        self.context.course.startup = Phase(startup)
        self.context.course.workload = self
        receive_repairs(run.system, self.context.incidents.record_repair)
        inspections.watch_clones(self.context)

    async def perform(self, roles: object, wait_s: float) -> None:
        """Execute the phases of the replay. `roles` are those that the adapter knew at its instant."""
        context = self.context
        self._copy_history()
        self._copy_storage_faults()
        context.nemesis = healing.new_nemesis(context)
        self._establish(started_ns=context.clock.now_ns())
        try:
            await unless(context.interrupts.stop.wait(), self._restart_on_earlier_disks(roles, wait_s))
        finally:
            self._establish(stopped_ns=context.clock.now_ns())
            await healing.heal(context)
        ending = EndingPhase(context)
        context.course.endings.append(ending)
        await ending.recover()
        await ending.read()
        await fetch_logs(context)

    async def save_disks(self) -> None:
        """Keep the disks of the instant as evidence."""
        at_ns = self.context.clock.origin.monotonic_ns + self.replay.at_ns
        for node, disk in disks_of(self._run).items():
            await disk.save_disk(at_ns, self.context.directory / f"{node}.img.gz")

    def _adopt_cluster(self, config: ClusterConfig) -> Cluster:
        for disk in disks_of(self._run).values():
            disk.report_to(config)
        return self._run.cluster

    def _copy_history(self) -> None:
        """Copy the invocations up to the instant, and the acknowledgements of the tested writes up to it."""
        recorder = self.context.recorder
        at_ns = self.replay.at_ns
        written = set[Element]()
        for op in sorted(self._original.history, key=attrgetter("id")):
            if op.call_ns <= at_ns:
                recorder.call(Invocation(f=op.f, args=op.args), process=op.process, call_ns=op.call_ns)
                written.update(self.context.workload.writes(op))
        # The replay's own test writes must not repeat an element of the copied history.
        unused_writes = (
            write
            for write in self.context.first_writes
            if written.isdisjoint(self.context.workload.writes(write))
        )
        self.context.first_writes = deque(unused_writes)
        for write in self._writes:
            return_ns = planning.acknowledged_ns(write)
            if return_ns <= at_ns:
                reply = Reply(value=write.value, node=write.node, degraded=write.degraded)
                recorder.returned(write.id, Outcome.OK, return_ns=return_ns, reply=reply)

    def _copy_storage_faults(self) -> None:
        """Record the faults after which a server may refuse its disk, so that it is rebuilt as in any run."""
        for fault in self._original.injections:
            if fault.from_ns <= self.replay.at_ns and fault.has_effect(Effect.DISK_FAILED, *DAMAGE):
                self.context.injections.record(replace(fault, id=self.context.next_injection_id(), healed=()))

    async def _restart_on_earlier_disks(self, roles: object, wait_s: float) -> None:
        """Cut all power, restore the disks and the roles of the instant, and start the nodes not withheld."""
        context = self.context
        withheld = self.replay.withheld
        machines = tuple(context.cluster.machines)
        cuts = await together(self._inject(runbook.POWER_CUT, name) for name in machines)
        at_ns = context.clock.origin.monotonic_ns + self.replay.at_ns
        await together(disk.restore_disk(at_ns) for disk in disks_of(context).values())
        if group := ReplicaGroup.of(context.system):
            await group.restore(cast(GroupRoles, roles))
        context.started.set()
        await together(cut.heal() for name, cut in zip(machines, cuts, strict=True) if name not in withheld)
        if not withheld:
            return
        if not context.system.contract().has_primary:  # such nodes would repair the others when they return
            await together(self._inject("disk-loss", name) for name in withheld)
            return
        try:
            async with asyncio.timeout(wait_s):
                await self._recover_without_withheld(wait_s)
        except NodeError, TimeoutError:
            self._run.incidents.warn(
                f"in a replay, the other nodes did not recover until {listed(withheld)} returned"
            )
            if not self.has_promoted:
                self.replay = replace(self.replay, withheld=())

    async def _recover_without_withheld(self, wait_s: float) -> None:
        """Wait until the other nodes have a primary and, if they are enough for that, acknowledge a write."""
        context = self.context
        contract = context.system.contract()
        nodes = tuple(node for node in context.nodes if node not in self.replay.withheld)
        is_manual = contract.failover.kind is Failover.MANUAL and isinstance(context.system, ManualFailover)
        must_promote = is_manual and context.state.startup.first_primary in self.replay.withheld
        async for _ in polls(every_s=PAUSE_S):
            if self.has_promoted:
                break
            statuses = await ask(context.system, nodes)
            if primary_of(statuses):
                break
            replicas = {node: status for node, status in statuses.items() if status.role is Role.REPLICA}
            if must_promote and len(replicas) == len(nodes):
                with contextlib.suppress(NodeError):  # a replica may not know the end of its log yet
                    most_advanced, *_ = await extremes(MOST_ADVANCED, context.system, replicas)
                    promotion = (await self._inject(runbook.PROMOTE, most_advanced)).injection
                    self.has_promoted = promotion is not None and not promotion.idle
        if planning.can_acknowledge(contract, self.replay.withheld):
            async with harness_session(context) as session:
                await write_until_acknowledged(context, session, context.first_writes, wait_s, nodes=nodes)

    async def _inject(self, fault: str, node: str) -> ActiveFault:
        assert self.context.nemesis, "the replay has begun"
        step = Inject(fault, node)
        active = self.context.nemesis.begin(step, assembly.fault(step))
        await active.wait()
        return active


def disks_of(run: RunContext) -> Mapping[str, LoggedDisk]:
    """Return the machines of a run that has a disk log."""
    return cast(Mapping[str, LoggedDisk], run.cluster.machines)
