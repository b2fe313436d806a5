"""The faults of a disk. This module is outside `harness.api`, because the agent on a node cannot import that."""

import enum


class DiskFault(enum.StrEnum):
    """The faults that a disk can have. Some use the argument `amount` of `FaultyDisk.break_disk`."""

    LYING_FLUSH = "lying flush"
    """Flushes succeed but make nothing durable. The data becomes durable when the fault ends."""
    FLUSH_ERROR = "flush error"
    """The next flush fails with EIO, and its data is never written."""
    FULL = "full"
    """There is room for no more than `amount` bytes."""
    SLOW = "slow"
    """Each flush takes `amount` nanoseconds longer. The data is not durable until the flush has finished."""
    VOLATILE = "write cache"
    """A power cut also discards unflushed direct writes (O_DIRECT). This fault lasts until the next power cut."""
