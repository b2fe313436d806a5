"""The history of a run: every operation that a client invoked, with its times and its outcome.

Times are nanoseconds on a monotonic clock, counted from a moment at the start of the run, called the `Origin`.
"""

import datetime
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace
lazy import numpy as np

from harness.history.operation import FAIL, INFO, Operation
lazy from harness.history.columns import Columns, Mask, Written, fields_of


class Time(Protocol):
    """A source of time: the host or a simulation."""

    def monotonic_ns(self) -> int:
        """Return nanoseconds since an arbitrary start. The value never decreases."""

    def utc(self) -> datetime.datetime:
        """Return the current date and time."""


class HostTime:
    """The host's clock, CLOCK_MONOTONIC, which is the same for all processes."""

    def monotonic_ns(self) -> int:
        """Return CLOCK_MONOTONIC."""
        return time.monotonic_ns()

    def utc(self) -> datetime.datetime:
        """Return the host's UTC."""
        return datetime.datetime.now(datetime.UTC)


HOST_TIME = HostTime()


class Origin(Struct, frozen=True, kw_only=True):
    """Time zero of a run, given both in UTC (ISO 8601, for display) and as a reading of the monotonic clock."""

    utc: str
    monotonic_ns: int

    @classmethod
    def now(cls, source: Time = HOST_TIME) -> Origin:
        """Return an origin at the current time, rounded down to a whole millisecond."""
        # The process may be preempted between reading the two clocks, so use the fastest of three attempts.
        readings = [(source.monotonic_ns(), source.utc(), source.monotonic_ns()) for _ in range(3)]
        monotonic_ns, utc, _ = min(readings, key=lambda reading: reading[2] - reading[0])
        return cls(
            utc=utc.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            monotonic_ns=monotonic_ns - utc.microsecond % 1000 * 1000,
        )

    @property
    def unix_ms(self) -> int | None:
        """The origin as Unix time in milliseconds. None for a simulated run, whose clock starts in 2000."""
        try:
            moment = datetime.datetime.fromisoformat(self.utc)
        except ValueError:
            return None
        return round(moment.timestamp() * 1000) if moment.tzinfo and 2000 < moment.year < 9000 else None


class Clock:
    """Measures time since an origin."""

    __slots__ = ("_monotonic_ns", "_origin_ns", "origin")

    def __init__(self, origin: Origin, source: Time = HOST_TIME) -> None:
        self.origin = origin
        self._origin_ns = origin.monotonic_ns
        self._monotonic_ns = source.monotonic_ns

    def now_ns(self) -> int:
        """Return nanoseconds since the origin."""
        return self._monotonic_ns() - self._origin_ns


Writes = Callable[[Operation], Iterable[tuple[str, int]]]
"""Returns the keys and values that an operation writes, as `Workload.writes` does."""


class History(Struct, frozen=True, kw_only=True, dict=True):
    """The operations of a run. All checkers share their arguments and values, and must not modify them.

    The operations that returned come first, ordered by return time. Those that never returned follow. Each
    iteration creates new `Operation` objects, so select from a long history with a mask over its `columns`.
    """

    columns: "Columns"  # noqa: UP037 - msgspec would evaluate the name, and thus import NumPy
    origin: Origin | None = None
    truncated: bool = False
    """True if the history file ended with an incomplete line, which was ignored."""

    @staticmethod
    def of(
        operations: Iterable[Operation], *, origin: Origin | None = None, truncated: bool = False
    ) -> History:
        """Build a history from operations in any order. Those that returned at the same time keep their order."""
        columns = Columns.of(fields_of(Operation, list(operations)))
        return History.of_columns(columns, origin=origin, truncated=truncated)

    @staticmethod
    def of_columns(columns: Columns, *, origin: Origin | None, truncated: bool) -> History:
        """Like `of`, for operations that are already stored as arrays."""
        order = np.lexsort((columns.end_ns, columns.return_ns < 0))
        is_sorted = (np.diff(order) == 1).all()  # a copy would need as much memory again
        return History(
            columns=columns if is_sorted else columns.take(order), origin=origin, truncated=truncated
        )

    def __len__(self) -> int:
        return len(self.columns)

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.columns)

    @property
    def operations(self) -> list[Operation]:
        """All operations."""
        return list(self)

    @cached_property
    def names(self) -> frozenset[str]:
        """The names of the operations that occur."""
        names, _ = self.columns.names
        return frozenset(names)

    def select(self, mask: Mask) -> Iterator[Operation]:
        """Yield the operations that a mask over the `columns` selects."""
        return self.columns.at(np.flatnonzero(mask))

    def called(self, *names: str) -> list[Operation]:
        """Return the operations that have one of these names."""
        return list(self.select(self.columns.named(*names)))

    def answered(self, *names: str) -> list[Operation]:
        """Return the OK operations that have one of these names."""
        return list(self.select(self.columns.named(*names) & self.columns.answered))

    def others(self, *names: str) -> Mapping[str, int]:
        """Count the OK and INFO operations by name, except those that have one of these names."""
        columns = self.columns
        return Counter(columns.f[~columns.named(*names) & (columns.outcome != FAIL)].tolist())

    def with_ids(self, ids: Iterable[int]) -> list[Operation]:
        """Return the operations with these ids, in the order of the history. Unknown ids are ignored."""
        return list(self.columns.at(self.columns.rows_of(ids)))

    def written(self, writes: Writes) -> Written:
        """Return what the operations write or try to write according to a workload. The result is cached."""
        if writes not in self._written:
            self._written[writes] = Written.of(map(writes, self))
        return self._written[writes]

    def until(self, time_ns: int) -> History:
        """Return the operations invoked before `time_ns`. An OK operation that returned later becomes INFO."""
        columns = self.columns.take(self.columns.call_ns < time_ns)
        late = columns.answered & (columns.return_ns >= time_ns)
        columns.outcome[late] = INFO
        columns.value[late] = None
        return replace(self, columns=columns)

    @cached_property
    def _written(self) -> dict[Writes, Written]:
        return {}


def without_positions(history: History) -> History:
    """Return the history without log positions (epochs and offsets)."""
    unknown = np.full(len(history), -1)
    return replace(history, columns=replace(history.columns, epoch=unknown, offset=unknown))
