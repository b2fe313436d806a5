"""Lets a step make the clients rest, and tells it when their writes are overdue.

A client that waits for an answer calls nothing new. A fault that strikes busy clients may therefore see no write
at all that was called while it lasted.
"""

import asyncio
import contextlib
import statistics
from collections import deque
from collections.abc import AsyncIterator

SETTLE_S = 0.05
"""After the last answer, the nodes get at least this long to finish their flushes."""

OVERDUE = 5
"""A write is overdue once it has taken this many times as long as usual."""


class Traffic:
    """The calls of a run's clients. A worker awaits `allowed`, and then reports `begin` and `end`."""

    def __init__(self) -> None:
        self.allowed, self._silent, self._wrote = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self.allowed.set()
        self._silent.set()
        self._calls = self._rests = 0
        self._latencies_ns: deque[int] = deque(maxlen=100)

    def begin(self, *, write: bool) -> None:
        """Note that a call begins."""
        self._calls += 1
        self._silent.clear()
        if write:
            self._wrote.set()

    def end(self) -> None:
        """Note that a call has ended, with any outcome."""
        self._calls -= 1
        if not self._calls:
            self._silent.set()

    def note_latency(self, latency_ns: int) -> None:
        """Note how long a write took that was called without a fault."""
        self._latencies_ns.append(latency_ns)

    @contextlib.asynccontextmanager
    async def rest(self, at_most_s: float) -> AsyncIterator[None]:
        """Enter once the calls in progress have ended, or hang for `at_most_s`. No call begins before the exit."""
        self._rests += 1
        self.allowed.clear()
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(at_most_s):
                    await self._silent.wait()
            await asyncio.sleep(SETTLE_S + self._usual_s)
            yield
        finally:
            self._rests -= 1
            if not self._rests:
                self._wrote.clear()
                self.allowed.set()

    async def wait_until_overdue(self, at_most_s: float) -> None:
        """Wait until the first write after the last rest is overdue, whether or not it has had its answer."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(at_most_s):
                await self._wrote.wait()
                for _ in range(OVERDUE):  # one stall of the host would use up a single sleep
                    await asyncio.sleep(self._usual_s)

    @property
    def _usual_s(self) -> float:
        return statistics.median(self._latencies_ns or (0,)) / 1e9
