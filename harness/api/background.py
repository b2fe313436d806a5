"""Describes the background work of a server, such as checkpoints and the removal of old log files.

With its default settings, a server does little of that work in a run of a few seconds. An adapter therefore
declares three things:

- `Traits.thresholds` has the settings that determine how often the server starts such work by itself.
- `Maintenance.background_operations` names the methods that start it on request.
- `System.background_work` says which kinds of work the server has, and how Acked can count each.

The scenario field `thresholds` selects a `Level`, which determines both the settings and how often Acked calls the
methods.
"""

import enum
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

THRESHOLD_ORIGIN = "Acked's threshold"
"""The `ServerSetting.origin` that Acked records for a setting that it took from `Thresholds`."""


class Level(enum.StrEnum):
    """How much a server must write before it starts background work."""

    LOW = "low"
    MIDDLE = "middle"
    HIGH = "high"


class Thresholds(Struct, frozen=True, kw_only=True):
    """A system's settings for each level. Acked merges them into the user's settings, and overrides none."""

    low: Mapping[str, Any] = {}
    """Causes a checkpoint or a snapshot at least every few hundred writes, and keeps little of the log."""

    middle: Mapping[str, Any] = {}
    """Causes one about every thousand writes. The log files are small, so the server soon needs new disk space."""

    high: Mapping[str, Any] = {}
    """Keeps 10,000 writes in the log, without a checkpoint or a snapshot. Most servers do that by default."""

    sends_snapshots: bool = False
    """Whether, with `low`, a node is certain to receive a snapshot if it has missed 500 writes and the other nodes
    have since restarted."""

    truncates_log: bool = False
    """Whether, with `high`, a former primary is certain to truncate its log if that differs from its successor's.
    It is false for a server that receives a snapshot instead, or that must be rebuilt."""

    def at(self, level: Level) -> Mapping[str, Any]:
        """Return the settings of a level."""
        return {Level.LOW: self.low, Level.MIDDLE: self.middle, Level.HIGH: self.high}[level]


class BackgroundWork(enum.StrEnum):
    """The kinds of background work. A value is the noun that reports use."""

    CHECKPOINT = "checkpoint"
    """The node has saved its state, so that a recovery needs less of the log. A local snapshot is one too."""
    LOG_REMOVAL = "removed log file"
    """The node has removed or recycled an old log file."""
    SNAPSHOT_TRANSFER = "snapshot transfer"
    """The node has received a copy of another node's state, instead of its log."""
    LOG_TRUNCATION = "truncated log"
    """The node has discarded the end of its log, because it differed from the primary's."""
    COMPACTION = "compaction"
    """The node has reclaimed the space of deleted or overwritten data, as by a vacuum."""
    DEFRAGMENTATION = "defragmentation"
    """The node has rewritten a data file."""


class Counted(enum.Enum):
    """How a kind of background work is counted if the server prints no message about it."""

    BY_ADAPTER = enum.auto()
    """The adapter calls `System.report_work`."""
    NEVER = enum.auto()
    """Reports say that Acked cannot count it."""
