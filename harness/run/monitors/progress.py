"""Records a run's throughput, latency, active faults, node roles and replication lag, for display to the user.

The module has two parts. `ProgressLog` writes the snapshots that progress displays show. The task `sample` polls
the status of the nodes in *rounds*, `EVERY_S` apart, and records a `StatusSample` for each answer. These samples
are not only for display: preconditions and checkers use them too.

The *lag* of a replica is the time since the primary was first seen with an offset that the replica still lacks.
"""

import asyncio
import bisect
import contextlib
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import override

from msgspec.structs import replace

from harness import features
from harness.api.events import Applied, Elected, Started, SteppedDown, Stored, Truncated
from harness.api.injection import Effect, Injection
from harness.api.interfaces import NodeEvents
from harness.api.progress import ProgressHooks, StatusSample
from harness.api.system import NodeStatus, Role, primary_of
from harness.errors import DirectoryError
from harness.history.history import Clock
from harness.history.operation import Operation, Outcome
from harness.history.recorder import LineFile, Spool
from harness.record import run_state
from harness.record.recording import Recording
from harness.record.result import P99_WRITES, Latency
from harness.record.run_state import RunProgress
from harness.run.context import RunContext
from harness.run.monitors.flushed_offsets import FlushedOffsets
from harness.run.monitors.status import applied_offset, ask, ask_when_free, listeners
from harness.tasks import cancel_and_wait, together
from harness.text import fault_of

_WINDOW_NS = 10**9
_MOST_LATENCIES = 2000


@contextlib.contextmanager
def record_progress(run: Recording, warn: Callable[[str], None]) -> Iterator[ProgressHooks]:
    """Yield hooks that record the run's progress and send warnings to `warn`. May raise DirectoryError."""
    with Spool() as spool:
        try:
            yield ProgressLog(run, spool.open(run.directory / run_state.PROGRESS_FILE), warn)
        finally:
            with contextlib.suppress(DirectoryError):  # a full disk is reported when the history is written
                spool.close()


class ProgressLog(ProgressHooks):
    """Appends a `RunProgress` to a file four times a second, and whenever a phase or a fault begins or ends."""

    def __init__(self, run: Recording, file: LineFile, warn: Callable[[str], None]) -> None:
        self._run = run
        self._file = file
        self._warn = warn
        self._phase = ""
        self._phase_ns = 0
        self._written_s = 0.0
        self._writes: Counter[Outcome] = Counter()
        self._done = 0
        self._done_at = deque([(0, 0)])
        """Pairs of a time and the number of operations that had succeeded by then."""
        self._latencies: deque[tuple[int, int]] = deque(maxlen=_MOST_LATENCIES)
        """Pairs of the time at which a write was acknowledged and its latency, in nanoseconds."""
        self._faults: dict[int, Injection] = {}
        self._nodes: dict[str, StatusSample] = {}
        self._reported: ReportedStatus | None = None

    @override
    def on_start(self, clock: Clock, *, simulated: bool) -> None:
        self._clock = clock
        system = self._run.system
        if simulated and isinstance(system, NodeEvents):
            self._reported = ReportedStatus(system, system.contract().nodes)

    @override
    def on_phase(self, name: str) -> None:
        self._phase = name
        self._phase_ns = self._clock.now_ns()
        if name == "check":  # the nodes are no longer sampled
            self._nodes.clear()
        self._write()

    @override
    def on_return(self, operation: Operation) -> None:
        elements = self._run.workload.writes(operation)
        if elements:
            self._writes[operation.outcome] += 1
        if operation.outcome is Outcome.OK and operation.return_ns is not None:
            self._done += 1
            if elements:
                self._latencies.append((operation.return_ns, operation.return_ns - operation.call_ns))
        self._write_if_due()

    @override
    def on_injection(self, injection: Injection) -> None:
        if injection.until_ns is None and injection.error is None and not injection.idle:
            self._faults[injection.id] = injection
        else:
            self._faults.pop(injection.id, None)
        self._write()

    @override
    def on_status(self, samples: tuple[StatusSample, ...]) -> None:
        self._nodes.update((sample.node, sample) for sample in samples)
        self._write_if_due()

    @override
    def on_report(self, node: str, line: bytes) -> None:
        if self._reported is not None:
            self._reported.take(node, line)
            if samples := self._reported.due(self._clock.now_ns(), self._faults.values()):
                self.on_status(samples)

    @override
    def on_warning(self, text: str) -> None:
        self._warn(text)

    def _write_if_due(self) -> None:
        if time.monotonic() - self._written_s >= EVERY_S:
            self._write()

    def _write(self) -> None:
        self._written_s = time.monotonic()
        now_ns = self._clock.now_ns()
        scenario = self._run.scenario
        planned_s = scenario.workload_s + features.overtime_s(scenario)
        left_s = max(0.0, planned_s - (now_ns - self._phase_ns) / 1e9)
        recent = sorted(took_ns / 1e9 for at_ns, took_ns in self._latencies if at_ns >= now_ns - _WINDOW_NS)
        p50, p99 = (recent[int(share * len(recent))] if recent else None for share in (0.5, 0.99))
        latency = Latency(p50=p50, p99=p99 if len(recent) >= P99_WRITES else None)
        active_faults = tuple(fault_of(fault.fault, fault.targets, "+") for fault in self._faults.values())
        nodes = sorted(self._nodes.values(), key=lambda sample: (len(sample.node), sample.node))
        line = RunProgress(
            name=scenario.name,
            phase=self._phase,
            left_s=round(left_s, 1) if self._phase == "run" else None,
            rate=self._rate(now_ns),
            acknowledged=self._writes[Outcome.OK],
            failed_operations=self._writes[Outcome.FAIL],
            unknown=self._writes[Outcome.INFO],
            latency=latency,
            faults=active_faults,
            nodes=tuple(nodes),
        )
        self._file.record(line)

    def _rate(self, now_ns: int) -> float:
        """Return the successful operations per second, over about the last second of the current phase."""
        self._done_at.append((now_ns, self._done))
        while self._done_at[1][0] <= max(now_ns - _WINDOW_NS, min(self._phase_ns, now_ns - 1)):
            self._done_at.popleft()
        since_ns, before = self._done_at[0]
        return round((self._done - before) / max(EVERY_S, (now_ns - since_ns) / 1e9), 1)


EVERY_S = 0.25
_ELECTION_EVERY_S = 0.05


class LagMeter:
    """Converts node statuses to samples. Lag is given in seconds, because each system has its own offset unit."""

    def __init__(self) -> None:
        self._term: tuple[str, int] | None = None
        """The primary and the epoch to which `_reached` belongs."""
        self._reached: list[tuple[int, int]] = []
        """Pairs of a log offset and the time at which the current primary first reported that offset."""

    def samples(self, at_ns: int, answers: Mapping[str, NodeStatus | None]) -> Iterator[StatusSample]:
        """Yield a sample for each answer in one round of polling. None means that the node did not answer."""
        statuses = {node: status for node, status in answers.items() if status is not None}
        primary = primary_of(statuses)
        head = None if primary is None else self._note(at_ns, primary, statuses[primary])
        for node, status in answers.items():
            if status is None:
                yield StatusSample(at_ns=at_ns, node=node, role=None)
                continue
            applied = applied_offset(status)
            known = head is not None and status.role in (Role.REPLICA, Role.UNKNOWN)
            lag_s = self._lag_s(at_ns, applied) if known and applied is not None else None
            yield StatusSample(
                at_ns=at_ns,
                node=node,
                role=status.role,
                epoch=status.epoch,
                offset=_offset(status),
                flushed=None if status.flushed == _offset(status) else status.flushed,
                lag_s=lag_s,
                degraded=status.degraded,
                needs_operator=status.needs_operator,
                counts=status.counts,
            )

    def _note(self, at_ns: int, primary: str, status: NodeStatus) -> int | None:
        """Record and return the primary's offset. Start over after a new primary or epoch, or a lower offset."""
        head = applied_offset(status)
        term = (primary, status.epoch)
        if head is not None:
            if term != self._term or head < self._reached[-1][0]:
                self._term = term
                self._reached = [(head, at_ns)]
            elif head > self._reached[-1][0]:
                self._reached.append((head, at_ns))
        return head

    def _lag_s(self, at_ns: int, offset: int) -> float:
        lacking = bisect.bisect_right(self._reached, offset, key=lambda reached: reached[0])
        return round((at_ns - self._reached[lacking][1]) / 1e9, 3) if lacking < len(self._reached) else 0.0


def _offset(status: NodeStatus) -> int | None:
    return max((offset for offset in (status.flushed, status.applied) if offset is not None), default=None)


class ReportedStatus:
    """Derives status samples from the events that nodes print. Simulations use this instead of polling."""

    def __init__(self, system: NodeEvents, data_nodes: Collection[str]) -> None:
        self._system = system
        self._data_nodes = data_nodes
        self._statuses: dict[str, NodeStatus] = {}
        self._meter = LagMeter()
        self._sampled_ns = 0

    def take(self, node: str, line: bytes) -> None:
        """Process a line of a node's output. Malformed lines are ignored here, and reported by the analysis."""
        statuses = self._statuses
        with contextlib.suppress(ValueError, KeyError):
            match self._system.report(node, line, 0):
                case Stored(last=last):
                    statuses[node] = replace(statuses[node], flushed=last)
                case Applied(offset=offset):
                    statuses[node] = replace(statuses[node], applied=offset)
                case Truncated(first=first):
                    statuses[node] = replace(statuses[node], flushed=first - 1)
                case Started(log_offset=offset):
                    role = Role.REPLICA if node in self._data_nodes else Role.WITNESS
                    statuses[node] = NodeStatus(role=role, flushed=offset)
                case Elected(epoch=epoch):
                    statuses[node] = replace(statuses[node], role=Role.PRIMARY, epoch=epoch)
                case SteppedDown():
                    statuses[node] = replace(statuses[node], role=Role.REPLICA)

    def due(self, now_ns: int, active: Iterable[Injection]) -> tuple[StatusSample, ...]:
        """Return new samples if they are due. A node that is killed or paused is shown as not answering."""
        if now_ns - self._sampled_ns < EVERY_S * 1e9:
            return ()
        self._sampled_ns = now_ns
        stopping = (injection for injection in active if injection.has_effect(Effect.KILLED, Effect.PAUSED))
        stopped = {node: None for injection in stopping for node in injection.targets}
        return tuple(self._meter.samples(now_ns, self._statuses | stopped))


async def sample(run: RunContext, file: LineFile, offsets: FlushedOffsets | None = None) -> None:
    """Poll each node's status and record it, from the time the clients start until this task is cancelled."""
    meter = LagMeter()
    # A request that is still pending at the end of a round carries over into the next one.
    asked = dict[str, asyncio.Task[NodeStatus | None]]()
    await run.started.wait()
    elections = _ElectionWatch(run, file)
    try:
        while True:
            began_ns = run.clock.now_ns()
            for node in run.cluster.machines:
                if node not in asked:
                    asked[node] = asyncio.create_task(_answer(run, node, elections, offsets))
            await asyncio.wait(asked.values(), timeout=EVERY_S)
            answers = {node: asked.pop(node).result() for node in run.cluster.machines if asked[node].done()}
            run.sampled |= answers
            samples = tuple(map(elections.put_in_order, meter.samples(began_ns, answers)))
            run.hooks.on_status(samples)
            for sample in samples:
                _record(run, file, sample)
            elections.follow(answers)
            await asyncio.sleep(max(0.0, EVERY_S - (run.clock.now_ns() - began_ns) / 1e9))
    finally:
        listeners.pop(id(run.system), None)
        await together(cancel_and_wait(task) for task in (*asked.values(), *elections.polling.values()))


def _record(run: RunContext, file: LineFile, sample: StatusSample) -> None:
    if sample.role and sample.node in run.traced:
        run.traced[sample.node].set_role(sample.role)
    if run.keeps_observations:
        bisect.insort(run.samples, sample, key=lambda recorded: recorded.at_ns)
    file.record(sample)


class _ElectionWatch:
    """Records the changes of role and epoch between two regular samples, because a term can be very short.

    It sees the answers that the nemesis gets. It also polls the nodes that do not follow the latest primary.

    A regular sample is dated at the start of its round, although its answer arrives later. It could thus appear to
    precede a change that was recorded before that answer. `note` and `put_in_order` correct its time.
    """

    def __init__(self, run: RunContext, file: LineFile) -> None:
        self._run = run
        self._file = file
        self._last_seen: dict[str, tuple[Role, int]] = {}
        """The role and the epoch that each node reported last."""
        self._changed_ns: dict[str, int] = {}
        """The time of the last change that was recorded for each node outside the regular samples."""
        self._bounds_ns: dict[str, tuple[int, int]] = {}
        """The earliest and the latest time that each node's next regular sample may have."""
        self._answered_ns: dict[str, int] = {}
        """When the answer for each node's latest regular sample arrived."""
        self._unsettled: set[str] = set()
        """The nodes to poll: all but the primary and the replicas in its epoch."""
        self.polling: dict[str, asyncio.Task[None]] = {}
        terms = run.contract.failover.election_terms
        self._enabled = terms and not isinstance(run.system, NodeEvents)

    def note(self, node: str, status: NodeStatus | None) -> NodeStatus | None:
        """Remember the answer for a regular sample at the moment when it arrives, and return it."""
        if status is not None:
            self._last_seen[node] = (status.role, status.epoch)
            self._answered_ns[node] = self._run.clock.now_ns()
        if node in self._changed_ns:
            self._bounds_ns[node] = (self._changed_ns[node] + 1, self._run.clock.now_ns())
        return status

    def put_in_order(self, sample: StatusSample) -> StatusSample:
        """Move a regular sample, which has the time of its round, between the node's earlier and later changes."""
        earliest_ns, latest_ns = self._bounds_ns.pop(sample.node, (sample.at_ns, sample.at_ns))
        answered_ns = self._answered_ns[sample.node] if sample.role is Role.PRIMARY else None
        return replace(sample, at_ns=min(max(sample.at_ns, earliest_ns), latest_ns), answered_ns=answered_ns)

    def follow(self, answers: Mapping[str, NodeStatus | None]) -> None:
        """Choose the nodes to poll until the next round, given the answers of this round."""
        statuses = {node: status for node, status in answers.items() if status is not None}
        if not self._enabled or not any(epoch for _, epoch in self._last_seen.values()):
            return
        listeners[id(self._run.system)] = self._record_change
        self._unsettled = set(self._run.nodes)
        if primary := primary_of(statuses):
            following = (Role.REPLICA, statuses[primary].epoch)
            self._unsettled -= {primary, *(node for node in statuses if self._last_seen[node] == following)}
        for node in self._unsettled:
            if node not in self.polling or self.polling[node].done():
                self.polling[node] = asyncio.create_task(self._poll(node))

    async def _poll(self, node: str) -> None:
        while node in self._unsettled:
            await asyncio.sleep(_ELECTION_EVERY_S)
            try:
                await ask(self._run.system, (node,))
            except Exception as error:  # the system's code may raise anything
                _fail_sampling(self._run, node, error)

    def _record_change(self, node: str, status: NodeStatus) -> None:
        if self._last_seen.get(node) != (status.role, status.epoch):
            (sample,) = LagMeter().samples(self._run.clock.now_ns(), {node: status})
            self._last_seen[node] = (status.role, status.epoch)
            self._changed_ns[node] = sample.at_ns
            answered_ns = sample.at_ns if sample.role is Role.PRIMARY else None
            _record(self._run, self._file, replace(sample, answered_ns=answered_ns))


async def _answer(
    run: RunContext, node: str, elections: _ElectionWatch, offsets: FlushedOffsets | None
) -> NodeStatus | None:
    """Return a node's status. The run continues after an adapter error, because it may find a violation."""
    asked_ns = run.clock.now_ns()
    try:
        status = await ask_when_free(run.system, node)
        if offsets and status:
            offsets.record(node, status, asked_ns)
        return elections.note(node, status)
    except Exception as error:  # the system's code may raise anything
        _fail_sampling(run, node, error)
        return None


def _fail_sampling(run: RunContext, node: str, error: Exception) -> None:
    run.incidents.fail_observer("status-sampling", f"the adapter's `status` failed for {node}", error)
