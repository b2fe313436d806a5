"""Runs the clients. Each client is an asyncio task (a *worker*) that performs operations from a generator.

All clients share one thread, so the harness itself can become the bottleneck. `watch` detects this saturation
and records it, so that the measured throughput is not attributed to the system under test.

A worker asks the shared generator for its next decision, which is an invocation, a time to wait for, `Blocked`, or
None at the end. A *blocked* worker has nothing to do until another worker starts or finishes a call, or otherwise
changes the generator. Each of these events wakes all blocked workers, which then ask again.
"""

import asyncio
import itertools
import time
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from harness.api.conditions import ConditionKind
from harness.api.generator import Blocked, Context, Generator, Source, lift
from harness.api.injection import Effect
from harness.api.interfaces import ClientRouting
from harness.api.run_state import Saturation
from harness.api.system import primary_of
from harness.history.operation import Invocation, Operation, Outcome
from harness.run.context import RunContext
from harness.run.workload.session import CallResult, Session

QUICK_NS = 1_000_000
"""A call that fails faster than this is assumed not to have reached a working node."""

FIRST_BACKOFF_S = 0.002
LONGEST_BACKOFF_S = 0.05

ASK_AGAIN_S = 0.001
"""When a worker makes progress, blocked workers poll the generator again after this delay."""

PINNED_EVERY = 4
"""A fault can pin clients to a node, so that they keep writing to it after a failover.

In each group of this many workers, one worker writes to that node, and another writes to the new primary.
"""

GRACE_S = 1.0
"""A call that has not returned this long after its timeout is abandoned, and no result is recorded for it."""


class ClientRunner:
    """Runs `workers` workers until the generator is exhausted or `stop` is called.

    Worker w starts with the process id w, and adds `workers` to it after each unknown outcome. A worker backs off
    if its calls fail immediately, so that a system that is down does not flood the history with failures.
    """

    def __init__(self, source: Source, *, run: RunContext, workers: int) -> None:
        self.calls = 0
        """How many calls the workers have started."""
        self._generator: Generator = lift(source)
        self._run = run
        self._workers = workers
        assigns_nodes = not (run.contract.has_primary or isinstance(run.system, ClientRouting))
        self._direct = self._assign_node if assigns_nodes else self._pin
        self._busy = 0
        """A bit mask of the workers that have a call in progress."""
        self._stopped = False
        self._idle: dict[int, asyncio.Future[None]] = {}
        """Maps each sleeping worker to the future that wakes it."""
        self._blocked: set[int] = set()
        """The sleeping workers that wait for another worker's progress."""
        self._wake_scheduled = False
        self._give_up_timer: asyncio.TimerHandle | None = None
        self._finished: asyncio.Future[None] | None = None
        """Completes when all workers have ended, when one has failed, or when `stop` has waited long enough."""
        self._running: set[asyncio.Task[None]] = set()

    def stop(self) -> None:
        """Start no new calls. Calls in progress may continue until their timeout."""
        if self._stopped:
            return
        self._stopped = True
        for future in self._idle.values():
            _wake(future)
        if self._finished is not None and not self._finished.done():
            wait_s = self._run.scenario.operation_timeout_s + GRACE_S
            self._give_up_timer = asyncio.get_running_loop().call_later(wait_s, _wake, self._finished)

    async def run(self) -> None:
        """Run all workers until they finish. If one raises an exception, stop the others and re-raise it."""
        loop = asyncio.get_running_loop()
        self._finished = loop.create_future()
        sessions = {}
        timeout_s = self._run.scenario.operation_timeout_s
        for worker in range(self._workers):
            session = Session(self._run, itertools.count(worker, self._workers), timeout_s)
            sessions[asyncio.create_task(self._work(worker, session))] = session
        self._running = set(sessions)
        for task in sessions:
            task.add_done_callback(self._ended)
        try:
            if sessions:
                await self._finished
        finally:
            self.stop()
            for task in self._running:
                sessions[task].abandon(task)
            if self._running:
                await asyncio.wait(self._running, timeout=GRACE_S)
            if self._give_up_timer is not None:
                self._give_up_timer.cancel()
            await asyncio.gather(*(session.aclose() for session in sessions.values()))
        for task in sessions:
            if task.done() and not task.cancelled():
                task.result()

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        failed = not task.cancelled() and task.exception() is not None
        if self._finished is not None and (failed or not self._running):
            _wake(self._finished)

    async def _work(self, worker: int, session: Session) -> None:
        """Perform one worker's calls until the runner stops."""
        backoff_s = 0.0
        # `Traffic` must see every call if a step pauses the clients or waits for a write to become overdue.
        pauses = any(step.quiet for step, _ in self._run.plan.values())
        for_feature = any(feature.uses_traffic for feature in self._run.features)
        watched = pauses or for_feature or ConditionKind.OVERDUE in self._run.condition_kinds
        perform = partial(self._perform_watched, session) if watched else session.perform
        previous = None
        while (invocation := await self._next(worker, session.process, previous)) is not None:
            try:
                result = await perform(self._direct(worker, invocation))
            finally:
                self._busy &= ~(1 << worker)
                self._schedule_wake()
            previous = result.operation
            backoff_s = _backoff(result, backoff_s)
            if backoff_s:
                await self._sleep(worker, backoff_s)
            else:
                # Yield, because a call that completes without blocking would otherwise starve the event loop.
                await asyncio.sleep(0)

    async def _perform_watched(self, session: Session, invocation: Invocation) -> CallResult:
        """Make a call once `Traffic` admits it.

        The latency of an acknowledged write is noted if no other call and no fault was active when it began.
        """
        run = self._run
        traffic = run.traffic
        write = bool(run.workload.writes(invocation))
        is_only_call = await traffic.begin(write=write)
        is_undisturbed = is_only_call and all(
            fault.healing_ns or not fault.injected_ns for fault in run.injections.injections
        )
        try:
            async with traffic.turn():
                result = await session.perform(invocation)
        finally:
            traffic.end()
        if write and is_undisturbed and result.outcome is Outcome.OK:
            traffic.note_latency(result.latency_ns)
        return result

    def _assign_node(self, worker: int, invocation: Invocation) -> Invocation:
        """Keep each worker on one node, even while it is isolated. If the workers are too few, they take turns."""
        nodes = self._run.nodes
        turn = worker if self._workers >= len(nodes) else self.calls
        return replace(invocation, node=nodes[turn % len(nodes)])

    def _pin(self, worker: int, invocation: Invocation) -> Invocation:
        """Choose the node for a write while clients are pinned. Reads are never pinned, as they could be stale."""
        pins = self._run.world.pins
        turn = worker if self._workers > 1 else self.calls  # a single worker alternates between the nodes
        # Of each `PINNED_EVERY` turns, turn 0 writes to a pinned node, and turn 1 to the new primary.
        steered = pins and turn % PINNED_EVERY <= 1
        if not steered or invocation.node or not self._run.workload.writes(invocation):
            return invocation
        # Send some writes to the new primary, because clients might keep using the old primary while it answers.
        if turn % PINNED_EVERY:
            return replace(invocation, node=self._successor({pin.node for pin in pins}))
        pin = min(pins, key=lambda pin: pin.writes)
        pin.writes += 1
        return replace(invocation, node=pin.node)

    def _successor(self, pinned: Collection[str]) -> str | None:
        """Return a primary to which no clients are pinned, if one is known."""
        run = self._run
        if run.observed:
            unpinned = {node: status for node, status in run.sampled.items() if status and node not in pinned}
            return primary_of(unpinned)
        promotions = [fault for fault in run.injections.injections if fault.has_effect(Effect.PROMOTED)]
        return promotions[-1].targets[0] if promotions and promotions[-1].injection_proven else None

    async def _next(self, worker: int, process: int, previous: Operation | None) -> Invocation | None:
        """Wait until the generator has an invocation for this worker. Return None if the worker must stop."""
        now_ns = self._run.clock.now_ns
        while not (self._stopped or self._run.loop_watchdog.error):
            context = Context(
                now_ns=now_ns(), worker=worker, process=process, busy=self._busy, previous=previous
            )
            decision, following = self._generator.next(context)
            if isinstance(decision, Invocation):
                self._generator = following
                self._busy |= 1 << worker
                self.calls += 1
                self._schedule_wake()
                return decision
            if decision is None:
                self.stop()
                break
            if self._blocked and following != self._generator:
                self._schedule_wake()
            self._generator = following
            until_ns = decision.until_ns
            if isinstance(decision, Blocked):
                self._blocked.add(worker)
            await self._sleep(worker, None if until_ns is None else max(0, until_ns - now_ns()) / 1e9)
        return None

    async def _sleep(self, worker: int, seconds: float | None) -> None:
        """Sleep until `seconds` have passed or the worker is woken. With None, there is no time limit."""
        if self._stopped:
            return
        loop = asyncio.get_running_loop()
        future = self._idle[worker] = loop.create_future()
        timer = None if seconds is None else loop.call_later(seconds, _wake, future)
        try:
            await future
        finally:
            if timer is not None:
                timer.cancel()
            del self._idle[worker]
            self._blocked.discard(worker)

    def _schedule_wake(self) -> None:
        if self._blocked and not self._wake_scheduled:
            self._wake_scheduled = True
            asyncio.get_running_loop().call_later(ASK_AGAIN_S, self._wake_blocked)

    def _wake_blocked(self) -> None:
        self._wake_scheduled = False
        for worker in sorted(self._blocked):
            _wake(self._idle[worker])


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def _backoff(result: CallResult, former_s: float) -> float:
    if result.outcome is Outcome.OK or result.latency_ns >= QUICK_NS:
        return 0.0
    return min(max(FIRST_BACKOFF_S, 2 * former_s), LONGEST_BACKOFF_S)


WINDOW_S = 0.5

BUSY = 0.9
"""The clients' thread is saturated if it is running or runnable for this fraction of a measurement window."""

REACHED = 0.9
"""The clients count as keeping up if they reach this fraction of the requested rate."""

LEAST_WINDOWS = 3
"""Saturation is reported only after this many saturated windows, so that a brief load spike is ignored."""

_SCHEDULER = Path("/proc/thread-self/schedstat")


class Usage(Struct, frozen=True, kw_only=True):
    """The number of calls in an interval, the CPU time of the clients' thread, and its time waiting for a CPU."""

    seconds: float
    calls: int
    cpu_s: float
    queued_s: float

    def since(self, earlier: Usage) -> Usage:
        """Return the usage between two readings."""
        used = {name: getattr(self, name) - getattr(earlier, name) for name in self.__struct_fields__}
        return Usage(**used)

    def is_saturated(self, rate: float) -> bool:
        """Return whether the thread was too busy to make `rate` calls per second. A rate of 0 means unlimited."""
        behind = not rate or self.calls < REACHED * rate * self.seconds
        return behind and self.cpu_s + self.queued_s >= BUSY * self.seconds


async def watch(runner: ClientRunner, rate: float, report: Callable[[Saturation], None]) -> None:
    """Report the saturation so far whenever it has grown, until cancelled."""
    windows = 0
    seconds = 0.0
    calls = 0
    cpu_s = 0.0
    now = _measure_usage(runner)
    while True:
        await asyncio.sleep(WINDOW_S)
        earlier = now
        now = _measure_usage(runner)
        window = now.since(earlier)
        if window.is_saturated(rate):
            windows += 1
            seconds += window.seconds
            calls += window.calls
            cpu_s += window.cpu_s
            if windows >= LEAST_WINDOWS:
                saturation = Saturation(
                    seconds=round(seconds, 1), rate=round(calls / seconds), cpu=round(cpu_s / seconds, 2)
                )
                report(saturation)


def _measure_usage(runner: ClientRunner) -> Usage:
    try:
        queued_s = int(_SCHEDULER.read_text().split()[1]) / 1e9
    except OSError:  # not every kernel provides scheduler statistics
        queued_s = 0.0
    return Usage(seconds=time.monotonic(), calls=runner.calls, cpu_s=time.thread_time(), queued_s=queued_s)
