"""The time and memory limits of a check. A check that exceeds a limit is inconclusive."""

import copy
import time
from collections.abc import Callable
from typing import Literal

from harness import memory

Limit = Literal["time", "memory", "stop"]


MEMORY_CHECK_EVERY = 1024
"""`Budget.spend` measures the free memory once in this many calls."""

RESERVE_MB = 4
"""A search stops with this much memory left, because a process without memory can't even report that."""


class OverBudget(Exception):
    """A search reached a `limit`. The message is for the user."""

    def __init__(self, reason: str, limit: Limit) -> None:
        super().__init__(reason)
        self.limit = limit


class Budget:
    """The limits of one check, measured with the clock `now_s`.

    Up to `searches` searches run at a time, each with an equal share of the memory. Any thread can end all
    searches by setting the byte `stop`.
    """

    def __init__(
        self,
        *,
        time_limit_s: float | None = None,
        memory_limit_mb: float | None = None,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self.time_limit_s = time_limit_s
        self.memory_limit_mb = memory_limit_mb
        self.searches = 1
        self.stop = bytearray(1)
        self._now_s = now_s
        self._spends = 0
        self._deadlines = {} if time_limit_s is None else {now_s: now_s() + time_limit_s}

    def left_s(self) -> float | None:
        """Return how many seconds are left, None when there is no limit."""
        return min((max(0.0, until_s - now_s()) for now_s, until_s in self._deadlines.items()), default=None)

    def held_bytes(self) -> int | None:
        """Return the memory limit of one search, or None without a limit."""
        return None if self.memory_limit_mb is None else int(self.memory_limit_mb * 1e6 / self.searches)

    def for_c(self) -> tuple[float, int, bytearray]:
        """Return the last three arguments of a compiled search: seconds, bytes and `stop`. -1 means no limit."""
        left_s, most = self.left_s(), self.held_bytes()
        return -1.0 if left_s is None else left_s, -1 if most is None else most, self.stop

    def within(self, limit_s: float | None) -> "Budget":
        """Return a copy of the budget that expires `limit_s` from now at the latest."""
        part = copy.copy(self)
        if limit_s is not None:
            until_s = self._now_s() + limit_s
            part._deadlines = self._deadlines | {
                self._now_s: min(until_s, self._deadlines.get(self._now_s, until_s))
            }
        return part

    def on_cpu(self) -> "Budget":
        """Return a copy whose further limits count this thread's CPU time, which a busy host does not use up."""
        part = copy.copy(self)
        part._now_s = time.thread_time
        return part

    def spend(self, held_bytes: int) -> None:
        """Raise OverBudget if the time is up, the search holds too much memory, or `stop` is set."""
        if self.stop[0]:
            raise self.over("stop")
        for now_s, until_s in self._deadlines.items():
            if now_s() >= until_s:
                raise self.over("time")
        most = self.held_bytes()
        self._spends += 1
        scarce = (
            self._spends % MEMORY_CHECK_EVERY == 0
            and (left_mb := memory.left_mb()) is not None
            and left_mb < RESERVE_MB
        )
        if scarce or (most is not None and held_bytes > most):
            raise self.over("memory")

    def over(self, limit: Limit) -> OverBudget:
        """Return the exception for a limit."""
        return OverBudget(self.reason(limit), limit)

    def reason(self, limit: Limit) -> str:
        """Return the message for a limit."""
        match limit:
            case "time":
                return f"no verdict within {round(self.time_limit_s or 0, 2):g} s"
            case "memory" if self.memory_limit_mb is None:
                return "no verdict within the memory of this machine"
            case "memory":
                return f"no verdict within {self.memory_limit_mb:g} MB"
        return "stopped before there was a verdict"
