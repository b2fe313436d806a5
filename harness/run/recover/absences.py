"""Restarts servers that exit during recovery, and records the servers that do not resume their work.

The record of such a server is an `Absence`. This module only collects the evidence, and
`harness.analysis.servers` decides whether it is a violation. There are three kinds of absence:

- `EXITED`: A server that exits is restarted, as a service manager would do, until it is in a *crash loop*. That
  means that it has exited `EXITS` times, the last time after half of `recovery_s` had passed. If each start
  takes long, Acked waits beyond `recovery_s` for those exits.
- `SILENT`: A server that does not answer status requests is watched until it is *stuck*. That means that it has
  made no progress for the longer of `recovery_s` and ten times the duration of its first start. A new line in its
  log and any access to its files count as progress.
- `NOT_REPLICATING`: A replica that answers must have reached the offset of the primary. If the system reports no
  offsets, the replica must show the write that Acked made after the faults.

While `recovery` waits for the cluster, it runs `restart_crashed_servers` and `RecoveryWatch.observe` in the
background. It then calls `RecoveryWatch.find_absences`, which may wait longer.

For example, `recovery_s` is 30 and the first start took 1 s. If n2 never answers and last makes progress 5 s into
the recovery, it is stuck at 35 s. If it still makes progress at 20 s, which is more than half of the 30 s, it
counts as slow instead. Acked then does not wait for it to become stuck.

An `Absence` can name two explanations besides a defect in the server: `shortage` is a measured shortage on the
host, and `other_cause` is anything else. Either one makes the finding inconclusive instead of a violation. Their
texts complete the sentence "The cause may be ...".
"""

import asyncio
import contextlib
from collections.abc import Collection, Mapping

from harness.api import Effect, NodeError, NodeStatus, Role, runbook, server_failures
from harness.api.capabilities import Activity, ShowsActivity
from harness.api.contract import Contract, Failover, Mode
from harness.api.interfaces import ColdStandby
from harness.api.server_failures import EXITS, FAILED_START, START_FACTOR, Absence, AbsenceKind
from harness.api.system import database_pids
from harness.record import starvation
from harness.run.context import RunContext
from harness.run.monitors.status import ask, why_not_started
from harness.run.start.readiness import crashed_nodes, looping_nodes, restarts_servers, why_unseen
from harness.tasks import polls

_LACK_OF_CPU = "a lack of CPU time"

_RESTART_S = 0.5
"""How long a server stays down before Acked restarts it. Its adapter may restart it in the meantime."""

_POLL_S = 0.5


def find_shortage(run: RunContext, waited_s: float) -> str:
    """Return the text for `Absence.shortage` if the host lacked CPU time for most of the last `waited_s`."""
    run.spool.drain()
    starved_s = starvation.total_s(run.directory, run.clock.now_ns() - int(waited_s * 1e9))
    return _LACK_OF_CPU if starved_s > waited_s / 2 else ""


async def restart_crashed_servers(run: RunContext) -> None:
    """Restart each server that has exited, until it is in a crash loop. Runs until it is canceled."""
    await run.process_exited.wait()
    while True:
        crashed_before_pause = await crashed_nodes(run)
        await asyncio.sleep(min(_RESTART_S, run.scenario.recovery_s / 40))
        for node in await crashed_nodes(run):
            if node in crashed_before_pause and restarts_servers(run) and node not in looping_nodes(run):
                await _restart(run, node)


async def _restart(run: RunContext, node: str) -> None:
    run.incidents.record_restart(node)
    await run.world.hold(node)
    with contextlib.suppress(NodeError):  # the start fails too if the machine is unreachable
        # Like systemd, end the daemons that the server has left behind.
        await database_pids(run.system, run.cluster.machines[node], kill=True)
    with contextlib.suppress(NodeError):  # an adapter may report that the server has exited again
        await run.world.release(node)


def _are_independent_majority(nodes: Collection[str], contract: Contract) -> bool:
    """Return whether these nodes could elect a primary without the others, which cannot do so without them.

    If such a majority keeps exiting, the activity of another server is no slow start: it calls elections in vain.
    """
    holds_elections = contract.mode is Mode.QUORUM and contract.failover.kind is Failover.AUTOMATIC
    return holds_elections and not contract.copies.quorum_shrinks and contract.elects(nodes)


class RecoveryWatch:
    """Tracks since when each server has been silent and inactive, from the start of the recovery phase."""

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._began_ns = run.clock.now_ns()
        self._activity: dict[str, Activity] = {}
        """The latest log lines and disk activity of each node. A node that was never measured has no entry."""
        self._seen_lines: dict[str, set[str]] = {node: set() for node in run.nodes}
        self._failed_starts_ns: dict[str, list[int]] = {node: [] for node in run.nodes}
        """The times at which each node's log showed a new `FAILED_START`."""
        # The last time at which each node answered a status request, logged a new line, and used its disk.
        self._answered_ns = dict.fromkeys(run.nodes, self._began_ns)
        self._logged_ns = dict.fromkeys(run.nodes, self._began_ns)
        self._used_disk_ns = dict.fromkeys(run.nodes, self._began_ns)

    async def observe(self) -> None:
        """Sample the activity of the servers until this task is canceled."""
        while True:
            for node in self._run.nodes:
                await self._sample(node)
            await asyncio.sleep(_POLL_S)

    async def find_absences(self) -> tuple[Absence, ...]:
        """Return the servers that have not resumed their work. Call this after the wait for recovery."""
        run = self._run
        if run.state.recovery.recovered and run.state.recovery.settled:
            return ()
        statuses = await self._ask(run.nodes)
        silent = await self._wait_for_silent([node for node in run.nodes if node not in statuses])
        looping = [self._describe_loop(node, statuses) for node in looping_nodes(run) if node not in statuses]
        if looping or silent:
            return (*looping, *(self._describe_silence(node, statuses) for node in silent))
        # A server has answered only during the wait above. The replicas may lag because they needed it.
        if len(statuses) < len(run.nodes):
            return ()
        lagging = await self._find_lagging_replicas(statuses)
        return tuple(self._describe_lagging_replica(node, statuses) for node in lagging)

    async def _ask(self, nodes: Collection[str]) -> Mapping[str, NodeStatus]:
        """Return the statuses, except those that an adapter reports between two failed starts of a server."""
        statuses = await ask(self._run.system, tuple(nodes))
        looping = looping_nodes(self._run)
        return {
            node: status
            for node, status in statuses.items()
            if status.role is not Role.UNKNOWN or not (node in looping or self._may_prove_loop(node))
        }

    async def _sample(self, node: str) -> None:
        """Update the times at which a node last answered, logged a new line and used its disk."""
        run = self._run
        now_ns = run.clock.now_ns()
        if run.sampled.get(node) is not None:
            self._answered_ns[node] = now_ns
        machine = run.cluster.machines[node]
        if not isinstance(machine, ShowsActivity):
            return
        try:
            activity = await machine.activity()
        except NodeError:  # without a measurement, the server is assumed to be active
            self._used_disk_ns[node] = now_ns
            return
        if node not in self._activity or activity.disk != self._activity[node].disk:
            self._used_disk_ns[node] = now_ns
        if new_lines := set(activity.lines) - self._seen_lines[node]:
            if node in self._activity and any(map(FAILED_START.search, new_lines)):
                self._failed_starts_ns[node].append(now_ns)
            self._seen_lines[node].update(new_lines)
            self._logged_ns[node] = now_ns
        self._activity[node] = activity

    @property
    def _stuck_after_s(self) -> float:
        """How long a server must make no progress to count as stuck."""
        return max(self._run.scenario.recovery_s, START_FACTOR * self._run.state.startup.first_start_s)

    def _seconds_since(self, at_ns: int) -> float:
        return (self._run.clock.now_ns() - at_ns) / 1e9

    def _last_progress_ns(self, node: str) -> int:
        return max(self._answered_ns[node], self._logged_ns[node], self._used_disk_ns[node])

    async def _wait_for_silent(self, nodes: Collection[str]) -> list[str]:
        """Wait as long as that could prove a server to be stuck or in a crash loop. Return the silent servers."""
        run = self._run
        while True:
            silent = [node for node in nodes if node not in looping_nodes(run)]
            if not any(self._may_prove_loop(node) or self._may_prove_stuck(node, nodes) for node in silent):
                return silent
            await asyncio.sleep(_POLL_S)
            statuses = await self._ask(nodes)
            nodes = [node for node in nodes if node not in statuses]

    def _may_prove_loop(self, node: str) -> bool:
        """Return whether the cluster is down, and this server has exited so recently that it may do so again."""
        state = self._run.state
        return not state.recovery.recovered and any(
            ending.node == node
            and not ending.child
            and ending.at_ns >= self._began_ns
            and self._seconds_since(ending.at_ns) < self._run.scenario.recovery_s
            for ending in state.incidents.unexpected_exits
        )

    def _may_prove_stuck(self, node: str, absent: Collection[str]) -> bool:
        """Return whether watching a silent server for longer could still show that it is stuck.

        That is not so if the guarantees do not cover the faults, if its activity cannot be measured, or if it is
        already known to be slow, stuck or in a crash loop.
        """
        run = self._run
        faults = server_failures.faults_before_recovery(
            run.injections.injections, run.state.workload.stopped_ns or 0
        )
        if server_failures.why_not_covered(node, AbsenceKind.SILENT, faults, run.contract, absent=absent):
            return False
        # A server that still made progress after this time is slow, and watching it could take forever.
        is_slow = (self._last_progress_ns(node) - self._began_ns) / 1e9 > self._stuck_after_s / 2
        is_stuck = self._seconds_since(self._last_progress_ns(node)) >= self._stuck_after_s
        return node in self._activity and not (is_slow or is_stuck or self._loops_under_manager(node))

    def _describe_loop(self, node: str, statuses: Mapping[str, NodeStatus]) -> Absence:
        last_exit = next(
            server_exit
            for server_exit in reversed(self._run.state.incidents.unexpected_exits)
            if server_exit.node == node
        )
        timed_out = not last_exit.crashed_by and server_failures.TIMED_OUT.search(last_exit.last_line)
        waited_s = self._seconds_since(self._began_ns)
        return Absence(
            node=node,
            kind=AbsenceKind.EXITED,
            waited_s=waited_s,
            shortage=find_shortage(self._run, waited_s) if timed_out else "",
            other_cause=self._explain_by_peers(node, statuses),
        )

    def _loops_under_manager(self, node: str) -> bool:
        """Return whether the server's own manager has restarted it in vain, as often as in a crash loop."""
        failures_ns = self._failed_starts_ns[node]
        halfway_ns = self._began_ns + self._run.scenario.recovery_s / 2 * 1e9
        return len(failures_ns) >= EXITS and failures_ns[-1] >= max(halfway_ns, self._answered_ns[node])

    def _describe_silence(self, node: str, statuses: Mapping[str, NodeStatus]) -> Absence:
        if self._loops_under_manager(node):
            waited_s = self._seconds_since(self._began_ns)
            return Absence(
                node=node, kind=AbsenceKind.EXITED, waited_s=waited_s, reason=self._last_error(node)
            )
        why_unstarted = self._run.mask.text(why_not_started(self._run.system, node))
        other_cause = self._explain_by_peers(node, statuses)
        waits_for_peer = False
        looping = looping_nodes(self._run)
        is_active = self._seconds_since(self._last_progress_ns(node)) < self._stuck_after_s
        if node not in self._activity:
            other_cause = "a slow start, which this backend cannot measure"
        elif is_active and not _are_independent_majority(looping, self._run.contract):
            other_cause = self._explain_activity(node)
        elif looping:
            other_cause = f"that {node} waits for {', '.join(looping)}"
            waits_for_peer = True
        waited_s = self._seconds_since(self._answered_ns[node])
        return Absence(
            node=node,
            kind=AbsenceKind.SILENT,
            waited_s=waited_s,
            reason=why_unstarted or self._last_error(node),
            started=not why_unstarted,
            shortage=find_shortage(self._run, waited_s),
            other_cause=other_cause,
            waits_for_peer=waits_for_peer,
        )

    def _explain_activity(self, node: str) -> str:
        """Return the `other_cause` for a silent server that was still making progress.

        A longer `recovery_s` is not suggested if the faults had been healed for longer than that when the recovery
        began.
        """
        healed_ns = [fault.until_ns for fault in self._run.injections.injections if fault.until_ns]
        healed_for_s = (self._began_ns - max(healed_ns, default=self._began_ns)) / 1e9
        if healed_for_s > self._run.scenario.recovery_s:
            return f"work that {node} has not finished, because it was still active"
        return f"a slow start, because {node} was still active; try a longer recovery_s"

    def _explain_by_peers(self, node: str, statuses: Mapping[str, NodeStatus]) -> str:
        """Return what the statuses of the nodes offer as an explanation for an absence, or ""."""
        if any(status.needs_operator for status in statuses.values()):
            return "that the cluster waits for an operator"
        is_looping = node in looping_nodes(self._run)
        if not is_looping and any(node in status.joining for status in statuses.values()):
            return f"that {node} is still fetching data; try a longer recovery_s"
        return ""

    async def _find_lagging_replicas(self, statuses: Mapping[str, NodeStatus]) -> list[str]:
        """Return the replicas that lack a write that the recovered primary has acknowledged."""
        run = self._run
        primary = run.state.recovery.primary
        if (
            not run.state.recovery.recovered
            or primary is None
            or primary not in statuses
            or run.state.recovery.catching_up
        ):
            return []
        replicas = [node for node in statuses if node != primary and statuses[node].role is not Role.PRIMARY]
        if run.state.recovery.settled is None:  # the wait for recovery has compared no offsets
            return await self._wait_for_write(replicas)
        primary_offset = statuses[primary].applied or 0
        # A working replica may have been sampled just before it applied an entry.
        await asyncio.sleep(_POLL_S)
        later_statuses = await ask(run.system, tuple(replicas))
        return [node for node, status in later_statuses.items() if (status.applied or 0) < primary_offset]

    async def _wait_for_write(self, replicas: list[str]) -> list[str]:
        """Return the replicas on which Acked's last write does not become visible within `recovery_s`."""
        run = self._run
        if run.last_own_write is None or isinstance(run.system, ColdStandby):
            return []
        element = run.workload.writes(run.last_own_write)[0]
        async for _ in polls(every_s=_POLL_S / 5, within_s=self._replication_limit_s):
            replicas = [node for node in replicas if await why_unseen(run, element, node)]
            if not replicas:
                break
        return replicas

    @property
    def _replication_limit_s(self) -> float:
        return self._run.scenario.recovery_s + self._run.contract.reads.apply_delay_s

    def _describe_lagging_replica(self, node: str, statuses: Mapping[str, NodeStatus]) -> Absence:
        run = self._run
        waited_s = self._seconds_since(self._began_ns)
        return Absence(
            node=node,
            kind=AbsenceKind.NOT_REPLICATING,
            waited_s=waited_s,
            reason=run.mask.text(statuses[node].note) or self._last_error(node),
            shortage=find_shortage(run, waited_s),
            other_cause=self._explain_lag(node, statuses),
        )

    def _explain_lag(self, node: str, statuses: Mapping[str, NodeStatus]) -> str:
        """Return why a correct replica might still lack the write, or "" if no reason is known."""
        run = self._run
        contract = run.contract
        injections = run.injections.injections
        waited_s = self._seconds_since(self._began_ns)
        reconnection_s = server_failures.reconnection_s(
            contract, injections, run.state.workload.stopped_ns or 0
        )
        if contract.failover.reconnect_s is None:
            return "a slow reconnection, for which the contract states no limit"
        if reconnection_s > min(waited_s, run.scenario.recovery_s):
            return f"that the servers need {reconnection_s:.0f} s to reconnect; try a longer recovery_s"
        is_active = node in self._activity and self._seconds_since(self._used_disk_ns[node]) < waited_s / 2
        if statuses[node].applied is None and is_active:
            return f"a slow replication, because {node} was still using its disk; try a longer recovery_s"
        automatic_contract = contract.with_failover(kind=Failover.AUTOMATIC)
        wiped_nodes = runbook.affected_nodes(injections, [Effect.DISK_LOST])
        if wiped_nodes and runbook.reason(
            automatic_contract, injections, (), counted=run.state.recovery.counted
        ):
            return f"that {', '.join(wiped_nodes)} lost data, so that an operator must rebuild the replicas"
        return self._explain_by_peers(node, statuses)

    def _last_error(self, node: str) -> str:
        return self._run.mask.text(self._activity[node].last_error) if node in self._activity else ""
