"""The clock of a run: monotonic nanoseconds since an origin. The origin's UTC is only for display."""

import datetime
import time
from typing import Protocol

from msgspec import Struct


class Time(Protocol):
    """A source of time: the host or a simulation."""

    def monotonic_ns(self) -> int:
        """Return nanoseconds since an arbitrary start. The value never decreases."""

    def utc(self) -> datetime.datetime:
        """Return the current date and time."""


class HostTime:
    """The time of this host: CLOCK_MONOTONIC, on which all of its processes agree."""

    def monotonic_ns(self) -> int:
        """Return CLOCK_MONOTONIC."""
        return time.monotonic_ns()

    def utc(self) -> datetime.datetime:
        """Return the host's UTC."""
        return datetime.datetime.now(datetime.UTC)


HOST_TIME = HostTime()


class Origin(Struct, frozen=True, kw_only=True):
    """The moment from which a run's times count: as UTC (ISO 8601), and as monotonic time in ns."""

    utc: str
    monotonic_ns: int

    @classmethod
    def now(cls, source: Time = HOST_TIME) -> "Origin":
        """Return the start of the present millisecond, so that `utc` is exact."""
        # The scheduler may interrupt a reading of the two clocks, so the quickest of three counts.
        readings = [(source.monotonic_ns(), source.utc(), source.monotonic_ns()) for _ in range(3)]
        monotonic_ns, utc, _ = min(readings, key=lambda reading: reading[2] - reading[0])
        return cls(
            utc=utc.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            monotonic_ns=monotonic_ns - utc.microsecond % 1000 * 1000,
        )

    @property
    def unix_ms(self) -> int | None:
        """The origin in milliseconds since 1970, or None if no real clock was read.

        Simulations begin in the year 2000.
        """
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
