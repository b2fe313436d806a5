"""Attaches the disk log to a run: has the clients store recognizable values, searches for them, and replays.

With `disk_log: true`, the run replays the instants that `planning` chooses. With `auto`, it searches only if it
has lost writes, and makes only the replays that `losses` chooses.
"""

import asyncio
import contextlib
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from operator import itemgetter

from msgspec.structs import replace

from harness.analysis.run_analysis import build_recorded_run
from harness.api import NodeError, ReplicaGroup
from harness.api.builtin_interfaces import UnknownReplication
from harness.api.capabilities import LoggedDisk
from harness.api.checker import Effect, Limits, RecordedRun, Verdict
from harness.api.copies import ReplayOutcome
from harness.api.machine import Capability, Machine
from harness.api.replica_group import GroupRoles
from harness.api.run_state import Skip
from harness.api.steps import Repeat, walk
from harness.api.workload import Element, SetWorkload
from harness.features.disk_log import losses, planning
from harness.features.disk_log.in_record import check_replays, load_disk_copies
from harness.features.disk_log.record import DISK_LOG_FILE, DiskLog, Replay
from harness.features.disk_log.replays import Replayer, disks_of
from harness.features.disk_log.stored_values import StoredValues
from harness.history.operation import Invocation
from harness.randomness import Draws, derive
from harness.record import formats, run_state
from harness.run import lifecycle
from harness.run.context import RunContext, RunPart, Work
from harness.run.start import capabilities
from harness.run.start.readiness import PAUSE_S
from harness.run.workload.session import harness_session
from harness.scenario.builtin.fault_scenarios import why_power_cut_is_not_covered
from harness.tasks import Deadline, together
lazy from harness.features.disk_log import search  # it imports numpy, which is slow and starts threads

_TEST_WRITES = 20
"""The most writes that test whether the system returns a stored value unchanged."""
_ROLES_EVERY_S = 0.02


class DiskLogRun(RunPart):
    """Has the clients store recognizable values, and replays instants after the final reads."""

    def __init__(self, run: RunContext) -> None:
        super().__init__(run)
        self._is_required = run.scenario.disk_log is True
        if self._is_required:
            self.why_not_steered = "disk_log needs a scenario that lists its faults"
        self._role_samples: list[tuple[int, object]] = []
        """Regular samples of the time and of the roles that the adapter knew."""
        self._elements: Mapping[int, Element] = {}
        """The element that each stored value stands for."""

    def wanted_capabilities(self) -> Sequence[Capability]:
        """Ask for logged disks if they can help to classify a loss."""
        return (LoggedDisk,) if self._helps_to_classify else ()

    @cached_property
    def _helps_to_classify(self) -> bool:
        run = self.run
        if run.steering or isinstance(run.system, UnknownReplication) or not self._can_store_values:
            return False
        if why_power_cut_is_not_covered(run.contract):  # no replay could confirm a suspicion
            return False
        repeats = any(isinstance(step, Repeat) for _, step in walk(run.scenario.steps))
        return losses.may_permit_loss(run.contract, run.plan.values(), repeats=repeats)

    @property
    def _can_store_values(self) -> bool:
        """A queue keeps its small values, because the test of a stored value would remove elements from it."""
        workload = self.run.workload
        is_queue = isinstance(workload, SetWorkload) and workload.drains
        return "get" in workload.operations and not is_queue

    @cached_property
    def _is_logged(self) -> bool:
        is_wanted = self._is_required or self._helps_to_classify
        return is_wanted and capabilities.is_supported(LoggedDisk, self.run.cluster, None)

    def background_work(self) -> Mapping[str, Work]:
        """Sample the adapter's roles, if a replay may need them."""
        return {"role-sampling": self._sample_roles()} if self._is_logged else {}

    async def before_clients(self) -> Skip | None:
        """Have the clients store recognizable values, and skip the run unless the system returns one unchanged.

        A system that rounds or truncates such values would seem to lose every write. The test has then left a
        wrong value in it, so a run that does not require the disk log begins again on new machines.
        """
        run = self.run
        if not (self._is_logged and self._can_store_values):
            return None
        stored_values = StoredValues()
        writes = [write for write in run.first_writes if stored_values.encode(write) != write]
        if not writes:
            return None
        run.encoding = stored_values
        self._elements = stored_values.elements
        async with harness_session(run) as session:
            for write in writes[:_TEST_WRITES]:
                run.first_writes.remove(write)
                write_result = await session.perform(write)
                await asyncio.sleep(PAUSE_S)
                for key, element in set(run.workload.writes(write)) & set(self._elements.values()):
                    reply = (await session.perform(Invocation(f="get", args=(key,)))).reply
                    if reply and element in (reply.value or ()):
                        return None
        problem = write_result.error or "a read did not return the value"
        reason = f"disk_log needs a system that stores integers of 48 bits: {problem}"
        if not self._is_required:
            self.substitute = replace(run.scenario, disk_log=False)
            reason = "Acked ran without the disk log, because the system did not store an integer of 48 bits"
        return Skip(reason=reason, unsupported=write_result.error != "timeout")

    async def finish(self) -> None:
        """Execute the phase `replay`, if the run has reached its end with a working cluster and adapter."""
        state = self.run.state
        if state.termination.error or state.termination.interrupted or self.run.aborted.is_set():
            return
        if not (self._is_logged and state.recovery.recovered) or state.recovery.has_failed:
            return
        original = build_recorded_run(self.run.recording, state, Limits())
        examines_losses = bool(self._elements) and await asyncio.to_thread(
            losses.has_only_unforbidden_losses, original
        )
        if not (self._is_required or examines_losses):
            return
        with self.run.phase("replay"):
            log = await self._search(original, examines_losses=examines_losses)
            if self._is_required:
                log = await self._replay_suspect_instants(original, log)
            if examines_losses and not self._must_stop:
                await self._replay_losses(original, log)

    async def _sample_roles(self) -> None:
        await self.run.started.wait()
        while self._is_required or ReplicaGroup.of(self.run.system):
            self._role_samples.append((self.run.clock.now_ns(), _adapter_roles(self.run)))
            await asyncio.sleep(_ROLES_EVERY_S)

    def _roles_at(self, at_ns: int) -> object:
        """Return the adapter's roles at an instant, or None if they changed between the samples around it."""
        index = bisect_right(self._role_samples, at_ns, key=itemgetter(0))
        if not 0 < index < len(self._role_samples):
            return None
        _, before = self._role_samples[index - 1]
        _, after = self._role_samples[index]
        return before if before == after else None

    def _can_restore(self, at_ns: int) -> bool:
        """Return whether the adapter can start the nodes in the roles that they had at an instant."""
        roles = self._roles_at(at_ns)
        return roles is not None and (isinstance(roles, GroupRoles) or roles == _adapter_roles(self.run))

    def _choose_replays(
        self, planner: planning.Planner, done: Sequence[Replay]
    ) -> Iterator[tuple[Replay, float]]:
        """Yield each replay, and how long its nodes may take to recover without the withheld ones.

        The caller adds each replay to `done` as it has taken place. Suspect writes that the first replays have
        not tested get at least one more replay, and as many as fit into the time that the run's limit reserves.
        """
        recovery_s = self.run.scenario.recovery_s
        deadline = Deadline((planning.MOST_REPLAYS - 1) * recovery_s)
        for replay in planner.worst_replays(self._can_restore):
            yield replay, recovery_s
        while further := planner.further_replay(done, self._can_restore):
            yield further, 2 * recovery_s
            if deadline.passed:
                break
        draws = Draws(derive(self.run.scenario.seed, "replays"))
        for replay in planner.random_replays(draws, self._can_restore):
            yield replay, recovery_s

    async def _search(self, original: RecordedRun, *, examines_losses: bool) -> DiskLog:
        """End the disk logs, and find the durable copies of the writes in them."""
        run = self.run
        if not self._is_required:
            await together(map(_flush, run.cluster.machines.values()))
        origin_ns = run.clock.origin.monotonic_ns
        ends_ns = await together(disk.end_disk_log() for disk in disks_of(run).values())
        changes = {node: disks_of(run)[node].disk_changes() for node in run.nodes}
        copies_by_value = await run.with_grace(
            asyncio.to_thread(search.find_copies, changes, self._elements, origin_ns)
        )
        by_element = {self._elements[value]: tuple(copies) for value, copies in copies_by_value.items()}
        writes = (
            planning.acknowledged_writes(original) if examines_losses else planning.protected_writes(original)
        )
        first_elements = {write.id: run.workload.writes(write)[0] for write in writes.values()}
        log = DiskLog(
            until_ns=min(ends_ns) - origin_ns,
            must_cover_run=not run.scenario.combinations_s,
            copies={
                id_: by_element[element] for id_, element in first_elements.items() if element in by_element
            },
            examines_losses=examines_losses,
        )
        return self._save(log)

    async def _replay_suspect_instants(self, original: RecordedRun, log: DiskLog) -> DiskLog:
        """Replay the chosen instants until one does not pass. Save each result."""
        run = self.run
        planner = planning.Planner(original, log)
        replayable = {shortage.write for shortage in planner.replayable(self._can_restore)}
        log = self._save(replace(log, replayable=tuple(sorted(replayable))))
        done: list[Replay] = []
        for number, (replay, wait_s) in enumerate(self._choose_replays(planner, done), 1):
            primary = planner.primary_at(replay.at_ns)
            replayer = Replayer(
                run, original, replay, number, writes=planner.writes.values(), primary=primary
            )
            await self._perform(replayer, wait_s)
            if self._must_stop:
                return log
            done.append(replayer.replay)
            log = replace(log, replays=tuple(done))
            so_far = replace(log, replayable=(), must_cover_run=False, complete=True)
            result = await asyncio.to_thread(check_replays, original, run.recording, so_far)
            self._save(log)
            if result.verdict is not Verdict.PASSED:
                await replayer.save_disks()
                break
            if replayer.has_promoted and not ReplicaGroup.of(run.system):  # earlier roles cannot be restored
                break
        return self._save(replace(log, complete=True))

    async def _replay_losses(self, original: RecordedRun, log: DiskLog) -> None:
        """Replay the acknowledgements of lost writes that lacked a copy, until one replay is decisive.

        An adapter without a `ReplicaGroup` may start other roles. The check of the replay notices that.
        """
        run = self.run
        is_group = bool(ReplicaGroup.of(run.system))
        planner = planning.Planner(original, log)
        plan = losses.plan_replays(original, log, lambda at_ns: not is_group or self._can_restore(at_ns))
        for number, planned in enumerate(await asyncio.to_thread(list, plan), len(log.all_replays) + 1):
            writes = original.history.with_ids(planned.writes)
            primary = planner.acknowledger(max(writes, key=planning.acknowledged_ns))
            replayer = Replayer(run, original, planned.replay, number, writes=writes, primary=primary)
            await self._perform(replayer, run.scenario.recovery_s)
            if self._must_stop:
                return
            performed = replace(planned, replay=replayer.replay)
            log = self._save(replace(log, loss_replays=(*log.loss_replays, performed)))
            outcome = (await asyncio.to_thread(load_disk_copies, original, run.recording, log)).outcome
            if outcome is ReplayOutcome.LOST:
                await replayer.save_disks()
            if outcome in (ReplayOutcome.LOST, ReplayOutcome.RETURNED):
                break
        self._save(replace(log, losses_complete=True))

    async def _perform(self, replayer: Replayer, wait_s: float) -> None:
        context = replayer.context
        with context.incidents.continue_after_errors():
            execute = partial(replayer.perform, self._roles_at(replayer.replay.at_ns), wait_s)
            await lifecycle.record(context, execute)
        formats.write(context.directory / run_state.STATE_FILE, context.state)
        self.run.incidents.adopt_error(context.incidents)
        if self.run.interrupts.stop.is_set():
            self.run.incidents.record_interrupt()

    @property
    def _must_stop(self) -> bool:
        run = self.run
        return bool(run.state.termination.error) or run.aborted.is_set() or run.interrupts.stop.is_set()

    def _save(self, log: DiskLog) -> DiskLog:
        formats.write(self.run.directory / DISK_LOG_FILE, log)
        return log


async def _flush(machine: Machine) -> None:
    """Make a node's files durable, so that the search can recognize the writes of a server that never flushes."""
    with contextlib.suppress(NodeError):  # the search then recognizes fewer writes
        await machine.flush(machine.directory, file_system=True)


def _adapter_roles(run: RunContext) -> object:
    """Return a value that changes when the adapter's view of the roles does, or None during such a change.

    Without a `ReplicaGroup`, it consists of Acked's promotions, and of the adapter's attributes that name a node.
    """
    if group := ReplicaGroup.of(run.system):
        return group.roles()
    injections = run.injections.injections
    promotions = [fault for fault in injections if fault.has_effect(Effect.PROMOTED, Effect.SWITCHED_OVER)]
    if any(fault.injected_ns is None and fault.error is None for fault in promotions):
        return None
    machines = run.cluster.machines.values()
    node_references = (*run.nodes, *machines, *(machine.address for machine in machines))
    return len(promotions), {
        name: value for name, value in vars(run.system).items() if value in node_references
    }
