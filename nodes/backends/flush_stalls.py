"""The times of the stalls of one disk's flushes, which every backend keeps on the harness's clock."""

from collections.abc import Callable


class StallTimes:
    """Stalls by key. They may overlap, and may end before their heal."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self.active: dict[str, int] = {}
        """When each stall began that has not ended."""
        self._lasted_ns: dict[str, int] = {}

    def begin(self, key: str) -> None:
        """Note that a stall begins."""
        self.active[key] = self._now_ns()

    def lasted_ns(self, key: str) -> int:
        """Return how long a stall has lasted, or 0 if it never began."""
        return self._now_ns() - self.active[key] if key in self.active else self._lasted_ns.get(key, 0)

    def interrupt(self) -> None:
        """End all stalls early, and remember how long they lasted."""
        self._lasted_ns |= {key: self.lasted_ns(key) for key in self.active}
        self.active.clear()

    def end(self, key: str) -> bool:
        """Forget a stall, and return whether no other is active."""
        self.active.pop(key, None)
        self._lasted_ns.pop(key, None)
        return not self.active
