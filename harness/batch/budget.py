"""The time of a batch, and how much of it goes to shrinking."""

import contextlib
import math
import time
from collections.abc import Callable, Iterator

from harness.batch.records import BatchRecord


class Budget:
    """The time of a batch over all its starts. Shrinking may take the share `shrink` of it."""

    def __init__(
        self, record: BatchRecord, shrink: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._clock, self._origin_s = clock, clock() - record.spent_s
        self._total_s = record.budget_s or math.inf
        self._share_s = shrink and shrink * self._total_s
        self.shrinking_s = record.shrinking_s

    @property
    def spent_s(self) -> float:
        """The time that the batch has used."""
        return self._clock() - self._origin_s

    @property
    def left_s(self) -> float:
        """The rest of the time. It is infinite without a budget."""
        return self._total_s - self.spent_s

    def slice_s(self, findings: int, *, jobs: int, run_is_due: bool, more_runs: bool) -> float:
        """Return the time for shrinking the first of the waiting findings, or 0 if it is not their turn.

        A due run goes first, until shrinking needs all that is left. `more_runs` may show another finding, so they
        hold back one slice.
        """
        left_s = self.left_s
        allowed_s = min(left_s, self._share_s - self.shrinking_s)
        if not findings or allowed_s <= 1 or (run_is_due and allowed_s < left_s):
            return 0.0
        side_by_side = allowed_s == left_s and findings < jobs
        return allowed_s if side_by_side else allowed_s / (findings + more_runs)

    @contextlib.contextmanager
    def reserve(self, slice_s: float) -> Iterator[None]:
        """Set a slice aside while a finding is shrunk, and then charge only what it took."""
        began_s, reserved_s = self._clock(), slice_s if math.isfinite(slice_s) else 0.0
        self.shrinking_s += reserved_s
        try:
            yield
        finally:
            self.shrinking_s += self._clock() - began_s - reserved_s
