"""Waits until the system is ready, both before the clients start and after the faults are healed.

The system is ready when a primary has acknowledged a write. The harness takes these writes from the workload, so
they are recorded and checked like all other writes.

After the faults, the nodes must also *settle*, which means that all of them answer and report the same applied
offset (the position in the log up to which writes are visible to reads). A write is *degraded* if the system
acknowledged it with fewer copies than usual.

A server that has exited is *crashed* until something restarts it, and *looping* if it keeps exiting although Acked
restarts it. A *dead* server is one that is not worth waiting for: a looping one if Acked restarts servers, and
otherwise a crashed one.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from harness.api import Contract, server_failures
from harness.api.capabilities import NamedProcesses
from harness.api.contract import Failover
from harness.api.interfaces import ColdStandby
from harness.api.system import STATUS_S, NodeStatus, Role, System, primary_of
from harness.api.workload import Element
from harness.errors import HarnessError, NodeError, UsageError
from harness.history.operation import Invocation, Operation, Outcome
from harness.run.context import RunContext
from harness.run.monitors.status import ask, describe
from harness.run.workload.session import ABSENT_CONFIRMATIONS, CallResult, Session, harness_session
from harness.tasks import Deadline, polls

STILL_S = 5.0
"""A node counts as stuck once it has applied nothing for this long."""


class NodeProgress:
    """Tracks when each node last applied log entries. Loading a snapshot also counts as progress."""

    def __init__(self, contract: Contract) -> None:
        self._contract = contract
        self._now_s = 0.0
        self._statuses: Mapping[str, NodeStatus] = {}
        self._joining: set[str] = set()
        """The nodes that are still fetching or loading data, and report no offset yet."""
        self._goal = 0
        """The primary's offset in the previous round of polling, or the highest offset if there was no primary."""
        self._highest: dict[str, int] = {}
        """The highest applied offset that each node has reported."""
        self._advanced_s: dict[str, float] = {}
        """The last time at which each node exceeded its highest offset, or was joining."""
        self._in_sync_s: dict[str, float] = {}
        """The last time at which each node was not `out_of_sync`, or else the time of the first round."""
        self._quorum_since: tuple[str | None, float] = (None, 0.0)
        """The primary, if it has enough replicas to acknowledge a write, and the time when that became true."""

    def take(self, statuses: Mapping[str, NodeStatus], now_s: float) -> None:
        """Record the statuses from one round of polling."""
        longest = max((status.flushed or 0 for status in self._statuses.values()), default=0)
        self._goal = self._applied(primary_of(self._statuses)) or longest
        self._statuses = statuses
        self._now_s = now_s
        named = (node for status in statuses.values() for node in status.joining)
        self._joining = {node for node in named if self._applied(node) is None}
        self._advanced_s |= dict.fromkeys(sorted(self._joining), now_s)
        for node in statuses:
            applied = self._applied(node)
            if applied is not None and applied > self._highest.setdefault(node, applied):
                self._highest[node] = applied
                self._advanced_s[node] = now_s
        apart = self.out_of_sync()
        for node in self._contract.nodes:
            if node not in apart or node not in self._in_sync_s:
                self._in_sync_s[node] = now_s
        primary = primary_of(statuses)
        present = statuses.keys() & self._contract.nodes
        if primary is not None and not self._contract.enough(primary=primary, on_disk=present):
            primary = None
        if primary != self._quorum_since[0]:
            self._quorum_since = (primary, now_s)

    def primary_with_quorum(self, for_s: float) -> str | None:
        """Return the primary if it has had a write quorum of responsive nodes for the last `for_s` seconds."""
        primary, since_s = self._quorum_since
        return primary if self._now_s - since_s >= for_s else None

    def catching_up(self) -> dict[str, int | None]:
        """Return the offsets of the nodes that are behind but are making progress."""
        recent = (node for node, at_s in self._advanced_s.items() if self._now_s - at_s < STILL_S)
        behind = (node for node in recent if node in self._joining or (self._applied(node) or 0) < self._goal)
        return {node: self._applied(node) for node in sorted(behind)}

    def out_of_sync(self) -> dict[str, int | None]:
        """Return the offsets of the nodes that do not answer, or whose applied offset is not the primary's."""
        applied = {node: self._applied(node) for node in self._contract.nodes}
        head = applied.get(primary_of(self._statuses) or "", max(filter(None, applied.values()), default=0))
        return {node: end for node, end in applied.items() if node not in self._statuses or end != head}

    def standstill_s(self) -> float:
        """Return the longest time for which any node has differed from the primary without making progress."""
        since = (max(at_s, self._advanced_s.get(node, at_s)) for node, at_s in self._in_sync_s.items())
        return self._now_s - min(since)

    def _applied(self, node: str | None) -> int | None:
        return self._statuses[node].applied if node and node in self._statuses else None


PAUSE_S = 0.1
"""The minimum pause between two attempts."""

CATCH_UP_S = 60.0
"""How much longer to wait for replicas that are still catching up at the deadline."""


class DataMissingError(NodeError):
    """The primary `node` answers, but repeatedly reports that the clients' table or bucket does not exist."""

    def __init__(self, message: str, node: str) -> None:
        super().__init__(message)
        self.node = node


async def write_until_acknowledged(
    run: RunContext,
    session: Session,
    writes: deque[Invocation],
    deadline_s: float,
    *,
    degraded: bool = True,
    progress: NodeProgress | None = None,
    nodes: tuple[str, ...] = (),
) -> str:
    """Pop and perform `writes` until the primary acknowledges one, and return that primary.

    With `degraded=False`, a write counts only if the system was keeping its usual number of copies. If
    `nodes` are given, only they are asked for their status.
    Raises NodeError or DataMissingError after `deadline_s`.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + deadline_s
    # The number of writes is limited, so spread them over the whole wait.
    pause_s = max(PAUSE_S, deadline_s / max(1, len(writes)))
    statuses: dict[str, NodeStatus] = {}
    complaint = "no write was attempted, because no node was primary"
    # The primary at each of the latest consecutive replies that the data does not exist.
    absent_replies: list[str] = []
    while (left_s := end - loop.time()) > 0:
        began = loop.time()
        try:
            async with asyncio.timeout(left_s):
                statuses = await ask(run.system, nodes or run.nodes)
                if progress is not None:
                    progress.take(statuses, loop.time())
                if await _cannot_recover(run, statuses):
                    deadline_s = round(deadline_s - left_s, 1)  # the message gives the time actually waited
                    break
                primary = primary_of(statuses)
                if primary is not None and writes:
                    write = writes.popleft()
                    answer = await session.perform(write)
                    reason = _rejection_reason(answer, primary, statuses[primary], degraded=degraded)
                    if reason is None:
                        run.last_own_write = write
                        return primary
                    complaint = reason
                    absent_replies = [*absent_replies, primary] if answer.absent else []
        except TimeoutError:
            break
        await asyncio.sleep(max(0.0, min(began + pause_s, end) - loop.time()))
    silent = ", ".join(node for node in run.nodes if node not in statuses)
    message = (
        f"no write was acknowledged within {deadline_s:g} s: {describe(statuses)}"
        + (f"; no answer from {silent}" if silent and statuses else "")
        + f"; {complaint}"
    )
    if len(absent_replies) >= ABSENT_CONFIRMATIONS and len(set(absent_replies[-ABSENT_CONFIRMATIONS:])) == 1:
        raise DataMissingError(message, absent_replies[-1])
    raise NodeError(message)


async def write_through_all(
    run: RunContext, session: Session, writes: deque[Invocation], deadline_s: float
) -> dict[str, str]:
    """Pop and perform `writes` until every node of a system without a primary has acknowledged one.

    Return a sentence for each node that has acknowledged none after `deadline_s`.
    """
    pause_s = deadline_s / max(1, len(writes))
    errors = dict.fromkeys(run.nodes, "it is not ready")
    async for deadline in polls(every_s=PAUSE_S, within_s=deadline_s):
        if deadline.passed or not errors.keys() - looping_nodes(run):
            break
        for node, status in (await ask(run.system, tuple(errors))).items():
            if status.role is Role.UNKNOWN or not writes:
                continue
            answer = await session.perform(replace(writes.popleft(), node=node))
            if answer.outcome is Outcome.OK:
                del errors[node]
            else:
                errors[node] = str(answer.error)
                await asyncio.sleep(pause_s)
    return {
        node: f"{node} acknowledged no write in {deadline_s:.0f} s: {why}" for node, why in errors.items()
    }


async def wait_for_copies(run: RunContext, primary: str, deadline_s: float) -> None:
    """Wait until Acked's last write is visible on every replica, so that no fault starts before they join.

    Replicas are skipped if they cannot be read, or if they are configured to apply writes late. Missing the
    deadline causes only a warning, because it is up to the checkers to report a write that never arrives.
    """
    if isinstance(run.system, ColdStandby) or run.contract.reads.apply_delay_s:
        return
    assert run.last_own_write, "the primary has acknowledged a write"
    element = run.workload.writes(run.last_own_write)[0]
    replicas = [node for node in run.nodes if node != primary]
    deadline = Deadline(deadline_s)
    for node in replicas:
        async for _ in polls(every_s=PAUSE_S, within_s=deadline.left_s):
            why = await why_unseen(run, element, node)
            if not why:
                break
        else:
            run.incidents.warn(f"the clients started before the first write was visible on {node}: {why}")


async def why_unseen(run: RunContext, element: Element, node: str) -> str:
    """Return why a written element is not visible on a node, or "" if it is. These reads are not recorded."""
    reads = [read for read in run.workload.final_reads([element[0]], node) if read.f == "peek"]
    async with harness_session(run, least_timeout_s=STATUS_S) as session:
        for read in reads:
            try:
                value = (await session.call(read)).value
            except UsageError, HarnessError:
                raise
            except Exception as error:  # the system's code may raise anything
                return str(error) or type(error).__name__
            call = Operation(id=0, process=0, f=read.f, args=read.args, call_ns=0)
            if element in run.workload.sees(replace(call, return_ns=0, outcome=Outcome.OK, value=value)):
                return ""
    return "`peek` did not return it" if reads else ""


async def dead_nodes(run: RunContext) -> tuple[str, ...]:
    """Return the nodes whose server has crashed and will stay down, so that callers need not wait for them."""
    return looping_nodes(run) if restarts_servers(run) else await crashed_nodes(run)


def restarts_servers(run: RunContext) -> bool:
    """Return whether Acked restarts the servers that have exited, to find out whether they keep exiting."""
    return run.supervises_servers and bool(run.state.incidents.unexpected_exits)


def looping_nodes(run: RunContext) -> tuple[str, ...]:
    """Return the nodes whose server is in a crash loop."""
    if not restarts_servers(run):
        return ()
    stopped_ns = run.state.ending_ns or 0
    faults = server_failures.faults_before_recovery(run.injections.injections, stopped_ns)
    healed_ns = max((stopped_ns, *(fault.until_ns or 0 for fault in faults)))
    exits = run.state.incidents.unexpected_exits
    return server_failures.crash_loops(exits, since_ns=healed_ns, recovery_s=run.scenario.recovery_s)


async def crashed_nodes(run: RunContext) -> tuple[str, ...]:
    """Return the nodes whose server has exited, and that have no process left that could restart it.

    The result is empty in a simulation, where time is virtual.
    """
    if run.simulated:
        return ()
    exited = {ending.node for ending in run.state.incidents.unexpected_exits}
    dead = []
    for node in run.nodes:
        if node not in exited:
            continue
        with contextlib.suppress(NodeError):  # an unreachable machine may still be alive
            if not await run.cluster.machines[node].alive() or await _has_only_daemons(run, node):
                dead.append(node)
    return tuple(dead)


async def _has_only_daemons(run: RunContext, node: str) -> bool:
    """Return whether the processes that the adapter started have failed, and what they left does not answer."""
    machine = run.cluster.machines[node]
    if not isinstance(machine, NamedProcesses):
        return False
    statuses = {name: process.returncode for name, process in machine.supervised().items()}
    servers = run.system.traits.database_processes or statuses
    if any(status is None for name, status in statuses.items() if name in servers):
        return False
    # After an exit with status 0, the server itself may be starting as a daemon.
    has_failed = any(status for name, status in statuses.items() if name in servers)
    return has_failed and not await ask(run.system, (node,))


async def _cannot_recover(run: RunContext, statuses: Mapping[str, NodeStatus]) -> bool:
    """Return whether crashes have left too few nodes, or only replicas that need a manual promotion."""
    too_few = len(statuses) < run.contract.copies.count
    if too_few and {*statuses, *looping_nodes(run)}.issuperset(run.nodes):
        return True
    others = {node for node in run.nodes if node not in statuses or statuses[node].role is not Role.REPLICA}
    if not others or run.contract.failover.kind is not Failover.MANUAL:
        return False
    return others.issubset(await dead_nodes(run))


def _rejection_reason(answer: CallResult, primary: str, status: NodeStatus, *, degraded: bool) -> str | None:
    """Return why a write does not show that the system is ready, or None if it does."""
    reply = answer.reply
    if answer.outcome is not Outcome.OK or reply is None:
        return f"the last write failed: {answer.error}"
    if reply.node not in (None, primary):
        return f"the last write was acknowledged by {reply.node}, while {primary} was the primary"
    if reply.degraded and not degraded:
        return "the last write was acknowledged as degraded"
    if status.degraded and not degraded:
        return f"{primary} reported that it is running with fewer copies"
    return None


class Settling(NamedTuple):
    """The result of `settle`. See `Recovery` for the meaning of `settled` and `catching_up`."""

    complaint: str | None
    """A description of how the nodes disagree, or None if they agree."""
    settled: bool | None
    catching_up: Mapping[str, int | None] = {}


async def settle(
    system: System,
    nodes: tuple[str, ...],
    *,
    deadline_s: float,
    given_up: Callable[[], Collection[str]] = tuple,
) -> Settling:
    """Wait until all nodes have applied the same offset, or until a node has made no progress for `deadline_s`.

    If the nodes keep making progress without converging, give up after `deadline_s` plus `CATCH_UP_S`. If the
    system reports no offsets, the wait ends as soon as every node answers. The nodes that `given_up` returns
    are ignored.
    """
    loop = asyncio.get_running_loop()
    contract = system.contract()
    progress = NodeProgress(contract)
    began_s = loop.time()
    async for _ in polls(every_s=PAUSE_S, within_s=deadline_s + CATCH_UP_S):
        nodes = tuple(node for node in nodes if node not in given_up())
        statuses = await ask(system, nodes)
        complaint = _unsettled(statuses, nodes)
        if complaint is None:
            known = all(status.applied is not None for status in statuses.values())
            return Settling(complaint=None, settled=True if known else None)
        now_s = loop.time()
        progress.take(statuses, now_s)
        complaint = f"after {now_s - began_s:.0f} s {complaint}"
        if progress.standstill_s() >= deadline_s + contract.reads.apply_delay_s:
            return Settling(complaint, settled=False)
    return Settling(complaint, settled=None, catching_up=progress.out_of_sync())


def _find_divergent_log(statuses: dict[str, NodeStatus]) -> str | None:
    """Name a node of an older epoch whose log is longer than the primary's. Its offset is equal only by chance."""
    primaries = [status for status in statuses.values() if status.role is Role.PRIMARY]
    primary = max(primaries, key=lambda status: status.epoch, default=None)
    if primary is None or primary.applied is None:
        return None
    end = max(primary.applied, primary.flushed or 0)
    for node, status in statuses.items():
        if 0 < status.epoch < primary.epoch and (status.flushed or 0) > end:
            return f"{node} still had entries of epoch {status.epoch} that the primary lacks"
    return None


def _unsettled(statuses: dict[str, NodeStatus], nodes: tuple[str, ...]) -> str | None:
    silent = [node for node in nodes if node not in statuses]
    if silent:
        return f"{', '.join(silent)} did not answer"
    applied = {node: status.applied for node, status in statuses.items()}
    if len(set(applied.values())) <= 1:
        return _find_divergent_log(statuses)
    return "the applied offsets differed: " + ", ".join(
        f"{node}: {'unknown' if offset is None else offset}" for node, offset in applied.items()
    )
