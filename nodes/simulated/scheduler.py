"""The discrete-event scheduler under the simulator's event loop. Its time jumps from one event to the next.

A callback takes no time unless its process accounts for some. Events of one instant run in the order in which they
were scheduled, so a run depends only on its inputs.

Each callback has an owner: the simulated process that scheduled it, or None for the harness and the network. The
callbacks of a dead process never run. Those of a stopped or busy process run later, in their original order.
"""

import asyncio
import contextvars
import weakref
from collections import deque
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

from harness.errors import HarnessError

STANDSTILL = 100_000
"""This many callbacks at one instant mean a busy loop, which ends the simulation."""


class ProcessDied(BaseException):
    """The running process has died in the middle of a callback."""


class Owner:
    """The scheduler's view of a simulated process. Its tasks inherit `context`, where OWNER names the process."""

    def __init__(self) -> None:
        self.dead = False
        self.stopped = False
        self.waiting: deque[Event] = deque()
        self.busy_until_ns = 0
        self.spent_ns = 0
        self.tasks: weakref.WeakKeyDictionary[asyncio.Task[Any], None] = weakref.WeakKeyDictionary()
        self.context = contextvars.copy_context()
        self.context.run(OWNER.set, self)

    def about_to_send(self, *, to_client: bool) -> None:
        """Called before the process sends data. May raise ProcessDied."""

    def true_ns(self, delay_ns: int) -> int:
        """Return the true time that the machine's clock needs to advance by `delay_ns`."""
        return delay_ns


OWNER: contextvars.ContextVar[Owner | None] = contextvars.ContextVar("owner", default=None)


Event = list[Any]
"""[time in ns, callback, args, context, owner]. A list is faster to create and unpack than an object."""

CALLBACK = 1


class Scheduler:
    """The queues of events, and the time, which begins at 0. `on_error` gets the exceptions of callbacks."""

    def __init__(self, on_error: Callable[[dict[str, Any]], None]) -> None:
        self._on_error = on_error
        self.now_ns = 0
        self.owner: Owner | None = None
        """The process whose callback is running."""
        self.ready: deque[Event] = deque()
        self.signalled: deque[Event] = deque()
        self.stopping = False
        self._times: list[int] = []
        """A heap of the keys of `_due`."""
        self._due: dict[int, list[Event]] = {}

    def clear(self) -> None:
        """Drop all events."""
        self.ready.clear()
        self._times.clear()
        self._due.clear()

    def time_ns(self) -> int:
        """Return `now_ns` plus the time that the running process has spent in its callback."""
        return self.now_ns if self.owner is None else self.now_ns + self.owner.spent_ns

    def at_ns(
        self, when_ns: int, callback: Callable[..., Any], *args: Any, owner: Owner | None = None
    ) -> None:
        """Schedule a callback at a true time. The callback can't be cancelled."""
        due_ns = when_ns if when_ns > self.now_ns else self.now_ns
        self._put([due_ns, callback, args, None, owner])

    def run_as(self, owner: Owner | None, callback: Callable[..., Any], *args: Any) -> None:
        """Schedule a callback of `owner` after all events that are already due."""
        self.ready.append([self.now_ns, callback, args, None, owner])

    def release(self, owner: Owner) -> None:
        """Resume a stopped process."""
        owner.stopped = False
        self._resume(owner)

    def end(self, owner: Owner) -> None:
        """Drop the events of a dead process, and close its coroutines."""
        owner.dead = True
        owner.waiting.clear()
        current, self.owner = self.owner, owner
        for task in list(owner.tasks):
            if not task.done():
                _close(task)
        self.owner = current

    def after(
        self,
        delay_ns: int,
        callback: Callable[..., Any],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
    ) -> Event:
        """Schedule a callback after a delay, measured by the clock of its owner's machine."""
        owner = self.owner if context is None else context.get(OWNER)
        if owner is not None:
            delay_ns = owner.true_ns(delay_ns)
        event = [self.time_ns() + max(0, delay_ns), callback, args, context, owner]
        self._put(event)
        return event

    def _put(self, event: Event) -> None:
        due_ns = event[0]
        if (others := self._due.get(due_ns)) is not None:
            others.append(event)
        else:
            self._due[due_ns] = [event]
            heappush(self._times, due_ns)

    def _resume(self, owner: Owner) -> None:
        """Move a process's postponed events to the front of the queue, if the process can run."""
        if owner.waiting and not owner.stopped and owner.busy_until_ns <= self.now_ns:
            self.ready.extendleft(reversed(owner.waiting))
            owner.waiting.clear()

    def run(self) -> None:
        """Run events, and advance the time whenever none is ready, until `stopping` is set."""
        ready, times, due, signalled = self.ready, self._times, self._due, self.signalled
        left = STANDSTILL
        while not self.stopping:
            if signalled:
                ready.append(signalled.popleft())
            if not ready:
                if not times:
                    raise HarnessError("the simulation has come to a standstill: no event is scheduled")
                due_ns = heappop(times)
                ready.extend(due.pop(due_ns))
                if due_ns > self.now_ns:
                    self.now_ns = due_ns
                    left = STANDSTILL
            event = ready.popleft()
            _, callback, args, context, owner = event
            if callback is None:
                continue
            if owner is not None:
                if owner.dead:
                    continue
                if owner.stopped or owner.waiting or owner.busy_until_ns > self.now_ns:
                    owner.waiting.append(event)
                    continue
                context = context or owner.context
            left -= 1
            if not left:
                raise HarnessError(f"the simulation stands still at {self.now_ns / 1e9:.3f} s: {callback}")
            event[CALLBACK] = None
            self.owner = owner
            try:
                if context is None:
                    callback(*args)
                else:
                    context.run(callback, *args)
            except (KeyboardInterrupt, SystemExit):
                raise
            except ProcessDied:
                pass
            except BaseException as error:
                self._on_error({"message": f"in {callback}", "exception": error})
            finally:
                self.owner = None
                if owner is not None and owner.spent_ns:
                    owner.busy_until_ns = self.now_ns + owner.spent_ns
                    owner.spent_ns = 0
                    self.at_ns(owner.busy_until_ns, self._resume, owner)


def _close(task: "asyncio.Task[Any]") -> None:
    """Close a task's coroutine, repeatedly if it awaits during its cleanup."""
    task._log_destroy_pending = False  # type: ignore[attr-defined]
    asyncio._unregister_task(task)
    coroutine = task.get_coro()
    assert coroutine is not None, "only an eager task lacks a coroutine"
    for _ in range(100):
        try:
            coroutine.close()
        except RuntimeError:  # the coroutine awaits in a `finally`
            continue
        except BaseException:
            return
        return
