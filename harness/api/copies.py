"""The lifetime of a copy of a write, according to node events or to a disk log."""

import enum
from collections.abc import Mapping

from msgspec import Struct

from harness.api.events import Medium
from harness.history.operation import Int64


class CopyLoss(enum.StrEnum):
    """What destroyed a copy."""

    WIPED = "wiped"
    DAMAGED = "damaged"
    """A fault damaged the disk in a way that no system has to tolerate."""
    UNFLUSHED = "unflushed"
    """The node lost power while the copy was only in memory."""
    TRUNCATED = "truncated"


class Copy(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One node's copy of a write."""

    node: str
    memory_ns: int
    disk_ns: Int64 | None
    """When the copy reached the disk, or None if it never did."""
    loss: CopyLoss | None = None
    lost_ns: Int64 | None = None
    """The earliest time at which the copy may have been destroyed."""
    injection: int | None = None
    """The id of the injection that destroyed the copy."""
    file: str = ""
    """The file in which the copy first became durable. Only a disk log shows this."""

    def since_ns(self, medium: Medium) -> int | None:
        """Return when the copy reached `medium`. A copy on disk also counts as a copy in memory."""
        return self.memory_ns if medium is Medium.MEMORY else self.disk_ns

    def is_durable_by(self, time_ns: int) -> bool:
        """Return whether the copy had reached the disk by this time."""
        return self.disk_ns is not None and self.disk_ns <= time_ns

    def lost_by(self, time_ns: int) -> bool:
        """Return whether the copy may have been destroyed by this time."""
        return self.lost_ns is not None and self.lost_ns <= time_ns


class ReplayOutcome(enum.StrEnum):
    """What a replayed power cut has shown about the lost writes that were not found on the required disks."""

    PENDING = "pending"
    """The run ended before these replays."""
    INCONCLUSIVE = "inconclusive"
    """No replay was needed or possible, or none was decisive."""
    UNCONFIRMED = "unconfirmed"
    """The last replay lacked the writes too, but the mode permits that, as after a failover in the replay."""
    LOST = "lost"
    RETURNED = "returned"


class DiskCopies(Struct, frozen=True, kw_only=True):
    """The durable copies of a run's writes, according to its disk log."""

    copies: Mapping[int, tuple[Copy, ...]]
    """The copies of each write that was searched for, by the id of its operation."""
    until_ns: int
    """The logs of all nodes are complete up to this time."""
    outcome: ReplayOutcome = ReplayOutcome.PENDING
    replayed_ns: int = 0
    replay_directory: str = ""
    """The instant and the directory of the decisive replay."""
