"""Records how long the flushes of a disk have been stalled, measured by the harness's clock."""

from collections.abc import Callable


class StallTimes:
    """The flush stalls of one disk. Each stall is identified by a key, so that stalls can overlap."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self.active: dict[str, int] = {}
        """The start time of each active stall, in nanoseconds."""
        self._lasted_ns: dict[str, int] = {}

    def begin(self, key: str) -> None:
        self.active[key] = self._now_ns()

    def lasted_ns(self, key: str) -> int:
        """Return how long a stall has lasted, or 0 if it never began."""
        return self._now_ns() - self.active[key] if key in self.active else self._lasted_ns.get(key, 0)

    def interrupt(self) -> None:
        """End all stalls early, and remember how long they lasted."""
        self._lasted_ns |= {key: self.lasted_ns(key) for key in self.active}
        self.active.clear()

    def end(self, key: str) -> bool:
        """Forget a stall, and return True if no other stall is active."""
        self.active.pop(key, None)
        self._lasted_ns.pop(key, None)
        return not self.active
