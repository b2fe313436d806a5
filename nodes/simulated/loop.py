"""An asyncio event loop with virtual time, built on the `scheduler`.

A simulated cluster and the harness's own coroutines all run on one such loop, in one thread.
"""

import asyncio
import math
from asyncio import events
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import Context
from typing import Any, Protocol, TypeVar

from msgspec import Struct

from harness.errors import HarnessError
from nodes.simulated.scheduler import CALLBACK, OWNER, Event, Owner, ProcessDied, Scheduler

T = TypeVar("T")


class Internet(Protocol):
    """The network that makes the loop's connections. `source` is None for the harness's clients."""

    async def connect(
        self, source: Owner | None, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        """Connect to an address; raises OSError."""

    def listen(self, owner: Owner, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int) -> Any:
        """Listen at an address, and return an object with `close`. Raises OSError."""


class Handle(Struct):
    """The loop's counterpart of `asyncio.TimerHandle`. A callback that has run counts as cancelled."""

    event: Event

    def cancel(self) -> None:
        self.event[CALLBACK] = None
        self.event[CALLBACK + 1] = ()

    def cancelled(self) -> bool:
        return self.event[CALLBACK] is None


class VirtualLoop(asyncio.AbstractEventLoop):
    """The event loop. A callback or task belongs to the owner in its `context`, or else to the running process."""

    def __init__(self) -> None:
        self.scheduler = Scheduler(self.call_exception_handler)
        self.time_ns = self.scheduler.time_ns
        self.internet: Internet | None = None
        self._running = self._closed = False
        self._handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None

    def time(self) -> float:
        return self.time_ns() / 1e9

    # Callbacks

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        owner = self.scheduler.owner if context is None else context.get(OWNER)
        event = [self.scheduler.now_ns, callback, args, context, owner]
        self.scheduler.ready.append(event)
        return Handle(event)

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        """Schedule a callback from a signal handler. It joins the queue between two events."""
        event = [self.scheduler.now_ns, callback, args, context, None]
        self.scheduler.signalled.append(event)
        return Handle(event)

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        return Handle(self.scheduler.after(math.ceil(delay * 1e9), callback, args, context))

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        return Handle(self.scheduler.after(_ns_at(when) - self.time_ns(), callback, args, context))

    # Running

    def run_forever(self) -> None:
        self._running = True
        events._set_running_loop(self)
        try:
            self.scheduler.run()
        finally:
            self.scheduler.stopping = False
            self._running = False
            events._set_running_loop(None)

    def run_until_complete(self, future: Generator[Any, None, T] | Awaitable[T]) -> T:
        task = asyncio.ensure_future(future, loop=self)  # type: ignore[arg-type]
        task.add_done_callback(self._done)
        try:
            self.run_forever()
        finally:
            task.remove_done_callback(self._done)
        if not task.done():
            raise RuntimeError("the loop was stopped before its task was done")
        return task.result()

    def _done(self, _: "asyncio.Future[Any]") -> None:
        self.stop()

    def stop(self) -> None:
        self.scheduler.stopping = True

    def is_running(self) -> bool:
        return self._running

    def is_closed(self) -> bool:
        return self._closed

    def close(self) -> None:
        self._closed = True
        self.scheduler.clear()

    async def shutdown_asyncgens(self) -> None:
        """Do nothing: this loop does not track asynchronous generators."""

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Do nothing: this loop has no executor."""

    # Tasks

    def create_future(self) -> "asyncio.Future[Any]":
        return asyncio.Future(loop=self)

    def create_task(  # type: ignore[override, unused-ignore]
        self, coro: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
    ) -> "asyncio.Task[T]":
        task: asyncio.Task[T] = asyncio.Task(coro, loop=self, name=name, context=context)
        owner = self.scheduler.owner if context is None else context.get(OWNER)
        if owner is not None:
            owner.tasks[task] = None
        return task

    # Errors

    def get_debug(self) -> bool:
        return False

    def set_debug(self, enabled: bool) -> None:
        """Do nothing: this loop has no debug mode."""

    def set_exception_handler(
        self, handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None
    ) -> None:
        self._handler = handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """End the simulation, because an uncaught exception is a defect."""
        error = context.get("exception")
        if isinstance(error, ProcessDied):
            return
        raise HarnessError(f"{context.get('message')}: {error!r}") from error

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self._handler is not None:
            self._handler(self, context)
        else:
            self.default_exception_handler(context)

    # Connections

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Callable[[], asyncio.BaseProtocol], host: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        assert self.internet is not None, "a cluster is up"
        return await self.internet.connect(OWNER.get(), protocol_factory, host, port)

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        backlog: int = 100,
    ) -> Any:
        owner = OWNER.get()
        assert self.internet is not None and owner is not None, "only simulated processes listen"
        return self.internet.listen(owner, protocol_factory, host, port)


def _ns_at(when: float) -> int:
    """Convert seconds to nanoseconds, rounding up so that a timer never fires before `time()` reaches `when`."""
    when_ns = math.ceil(when * 1e9)
    return when_ns if when_ns / 1e9 >= when else when_ns + 1
