"""Performs one worker's database calls with a timeout, and records them in the history.

This is the only module that decides the outcome of an operation. A reply is OK, `OperationFailed` is FAIL, and a
timeout or any other exception is INFO. After INFO, the request may still be in flight. As in Jepsen, the session
therefore closes its connections and continues under a new process id. A scenario can set `keep_clients` to keep
the connections instead, as an application might.

The history has two kinds of process. The workload's clients have ids from 0 upward. The harness has negative ids,
under which it makes its own calls, such as the writes that test recovery and the final reads.

A session also updates three members of `RunContext`, which other tasks read while the run is in progress:

- `writes` has the clients' writes, including pending ones. The preconditions of faults are evaluated on them.
- `written_keys` has the keys of recent acknowledged writes, which are read back after a promotion.
- `writing` is set when a client's write is acknowledged. A task that waits for the next such write clears it.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.api.clients import Client, find_operation
from harness.api.system import routed_client
from harness.errors import DoesNotExist, HarnessError, OperationFailed, UsageError
from harness.history.operation import Invocation, Operation, Outcome, Reply
from harness.run.context import RunContext
from harness.tasks import is_being_cancelled

CLOSE_S = 1.0
"""The timeout for closing a client."""


ABSENT_CONFIRMATIONS = 3
"""How many consecutive times the system must reply that data does not exist before the harness accepts that."""


class CallResult(Struct, frozen=True, kw_only=True):
    """The result of a call. `reply` is set if the outcome is OK. `absent` means that DoesNotExist was raised."""

    outcome: Outcome
    reply: Reply | None
    error: str | None
    operation: Operation
    """The call as it is recorded in the history."""
    absent: bool = False

    @property
    def latency_ns(self) -> int:
        """How long the call took."""
        assert self.operation.return_ns is not None, "a call with a result has returned"
        return self.operation.return_ns - self.operation.call_ns


class Session:
    """Performs one call at a time. It takes a process id from `processes` at the start and after each INFO."""

    def __init__(self, run: RunContext, processes: Iterator[int], timeout_s: float) -> None:
        self.process = next(processes)
        self._run = run
        self._processes = processes
        self._timer = CallTimer(timeout_s, reuse=not run.simulated)
        self._clients: dict[str | None, Client] = {}
        """The open client for each node. The client under None serves the calls that name no node."""
        self._closing: dict[asyncio.Future[None], asyncio.TimerHandle] = {}
        """The clients' `close` calls in progress, each with the timer that cancels it."""
        self._abandoned = False
        self._calling: str | None = None
        """The name of the operation that `perform` is waiting for, if any."""

    async def perform(self, invocation: Invocation, *, if_absent: Reply | None = None) -> CallResult:
        """Make a call, record it, and return the result.

        The argument `if_absent`, if set, is used as a successful reply when the client raises DoesNotExist. If
        the caller is cancelled or the session is abandoned, the call stays in the history without a return.
        Raises UsageError if the client class has a bug, and DirectoryError if the history cannot be written.
        """
        run = self._run
        reply = None
        error = None
        absent = False
        call_ns = run.clock.now_ns()
        id_ = run.recorder.call(invocation, process=self.process, call_ns=call_ns)
        if run.keeps_observations and self.process >= 0 and run.workload.writes(invocation):
            run.writes[id_] = Operation(
                id=id_, process=self.process, f=invocation.f, node=invocation.node, call_ns=call_ns
            )
        self._calling = invocation.f
        try:
            reply = await self.call(invocation)
            outcome = Outcome.OK
        except OperationFailed as failure:
            outcome = Outcome.FAIL
            error = run.mask.text(str(failure))
            absent = isinstance(failure, DoesNotExist)
            if absent and if_absent is not None:
                outcome = Outcome.OK
                reply = if_absent
        except UsageError, HarnessError:
            raise
        except asyncio.CancelledError:
            if is_being_cancelled():
                raise
            outcome = Outcome.INFO
            error = "CancelledError: the client cancelled its own call"
        except Exception as failure:
            outcome = Outcome.INFO
            error = (
                "timeout" if self._timer.expired else run.mask.text(f"{type(failure).__name__}: {failure}")
            )
        self._calling = None
        if self._abandoned:
            raise asyncio.CancelledError
        return_ns = run.clock.now_ns()
        details = reply or Reply()
        run.recorder.returned(id_, outcome, return_ns=return_ns, reply=details, error=error)
        node = details.node or invocation.node
        operation = Operation(
            id=id_,
            process=self.process,
            f=invocation.f,
            args=invocation.args,
            node=node,
            forwarded_by=None if node == invocation.node else invocation.node,
            call_ns=call_ns,
            return_ns=return_ns,
            outcome=outcome,
            value=details.value,
            epoch=details.epoch,
            offset=details.offset,
            degraded=details.degraded,
            error=error,
        )
        run.hooks.on_return(operation)
        # Replace the pending write with the finished operation, unless the workload no longer counts it as a
        # write.
        is_tracked = run.writes.pop(id_, None)
        if is_tracked and run.workload.writes(operation):
            run.writes[id_] = operation
        if run.records_keys and outcome is Outcome.OK:
            for key, _ in run.workload.writes(operation):
                run.written_keys.append(key)
        awaited = not run.writing.is_set() and self.process >= 0
        if awaited and outcome is Outcome.OK and run.workload.writes(operation):
            run.writing.set()
        if outcome is Outcome.INFO:
            self._retire()
        return CallResult(outcome=outcome, reply=reply, error=error, operation=operation, absent=absent)

    async def call(self, invocation: Invocation) -> Reply:
        """Make a call without recording it. Raises what the client raises, or TimeoutError."""
        node = invocation.node
        system = self._run.system
        encoding = self._run.encoding
        if encoding:
            invocation = encoding.encode(invocation)
        with self._timer:
            if node not in self._clients:
                self._clients[node] = (
                    routed_client(system, self.process) if node is None else system.client(node)
                )
            method = find_operation(self._clients[node], invocation.f)
            # Only the harness's own calls, which have negative process ids, are checked for hangs here.
            if self.process < 0 and not self._run.simulated:
                method = partial(self._run.watchdog.call, invocation.f, method)
            reply = await method(*invocation.args)
        if not isinstance(reply, Reply):
            raise UsageError(
                f"the client's operation {invocation.f!r} returned {type(reply).__name__}, not Reply"
            )
        return replace(reply, value=encoding.decode(reply.value)) if encoding else reply

    async def read_unrecorded(self, invocation: Invocation) -> Operation | None:
        """Perform a read that the history does not show. Return None if it fails, and raise like `perform`."""
        call_ns = self._run.clock.now_ns()
        try:
            reply = await self.call(invocation)
        except UsageError, HarnessError:
            raise
        except Exception, asyncio.CancelledError:
            if is_being_cancelled():
                raise
            self._drop_clients()
            return None
        return Operation(
            id=-1,
            process=self.process,
            f=invocation.f,
            args=invocation.args,
            node=reply.node or invocation.node,
            call_ns=call_ns,
            outcome=Outcome.OK,
            value=reply.value,
        )

    def abandon(self, worker: asyncio.Task[None]) -> None:
        """Discard the result of the call in progress, and cancel `worker` if no timeout has cancelled it yet.

        If a call is in progress, the run's watchdog later reports the adapter as hung unless `worker` has ended.
        """
        self._abandoned = True
        if not (self._calling and self._timer.expired) or self._run.simulated:
            worker.cancel()
        if self._calling:
            self._run.watchdog.expect_end(self._calling, worker)

    async def aclose(self) -> None:
        """Close all clients, within about `CLOSE_S`."""
        self._timer.close()
        self._drop_clients()
        if self._closing:
            await asyncio.wait(self._closing, timeout=CLOSE_S)

    def _retire(self) -> None:
        """Continue under a new process id. `keep_clients` does not apply to the harness's own calls."""
        self.process = next(self._processes)
        scenario = self._run.scenario
        if scenario.keep_clients and self.process >= 0:
            if self._run.system.traits.reusable_clients:
                return
            if not scenario.generated:
                self._run.incidents.warn(
                    f"keep_clients has no effect: {self._run.system.name} does not set `reusable_clients`"
                )
        self._drop_clients()

    def _drop_clients(self) -> None:
        """Close all clients in the background. The next call creates a new client."""
        for node in tuple(self._clients):
            closing = asyncio.ensure_future(self._clients.pop(node).close())
            self._closing[closing] = asyncio.get_running_loop().call_later(CLOSE_S, closing.cancel)
            closing.add_done_callback(self._closed)

    def _closed(self, closing: asyncio.Future[None]) -> None:
        self._closing.pop(closing).cancel()
        if not closing.cancelled():
            closing.exception()  # ignored: the connection is no longer needed


def harness_session(run: RunContext, *, least_timeout_s: float = 0.0) -> contextlib.aclosing[Session]:
    """Open a session for the calls that the harness makes itself."""
    timeout_s = max(least_timeout_s, run.scenario.operation_timeout_s)
    return contextlib.aclosing(Session(run, run.own_processes, timeout_s))


class CallTimer:
    """A cheaper `asyncio.timeout` for consecutive calls. After a timeout, `expired` is true until the next call.

    Creating a timer for each call would take a sixth of the CPU time of a write to Redis. With `reuse`, one timer
    serves many calls: if it fires before the current call's deadline, it is rescheduled. Simulations cannot use
    `reuse`, because they need calls with the same deadline to time out in the order in which they started.
    """

    def __init__(self, timeout_s: float, *, reuse: bool) -> None:
        self.expired = False
        self._timeout_s = timeout_s
        self._reuse = reuse
        self._task: asyncio.Task[Any] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._until_s = 0.0
        self._cancelling = 0
        """The task's number of pending cancellations when the call began. Any further one, apart from the timer's
        own, came from elsewhere and must not become a TimeoutError."""

    def __enter__(self) -> None:
        task = self._task = asyncio.current_task()
        assert task is not None, "only a task can be cancelled"
        self.expired = False
        self._cancelling = task.cancelling()
        self._until_s = task.get_loop().time() + self._timeout_s
        if self._timer is None:
            self._set()

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        task, self._task = self._task, None
        if not self._reuse:
            self.close()
        if self.expired and task is not None:
            cancelled_by_others = task.uncancel() > self._cancelling
            if isinstance(error, asyncio.CancelledError) and not cancelled_by_others:
                raise TimeoutError from error

    def close(self) -> None:
        """Remove the timer from the event loop."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set(self) -> None:
        self._timer = asyncio.get_running_loop().call_at(self._until_s, self._on_timer, self._until_s)

    def _on_timer(self, set_for_s: float) -> None:
        self._timer = None
        if self._task is None:
            return
        if set_for_s < self._until_s:
            self._set()
        else:
            self.expired = True
            self._task.cancel()
