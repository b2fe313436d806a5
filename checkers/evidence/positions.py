"""Computes the log position of a node at a given time from the events that the node reported.

This module must not import numpy, which would slow down the parsing of scenario files.
"""

from typing import NamedTuple

from harness.api.checker import Applied, Medium, RecordedRun, Started, Stored, Truncated


class Position(NamedTuple):
    """The last offsets that a node reported as stored in memory, flushed to disk, and applied."""

    memory: int
    disk: int
    applied: int


def position_at(run: RecordedRun, node: str, time_ns: int) -> Position:
    """Return a node's log position at `time_ns`, by replaying its events. O(events)."""
    memory = disk = applied = 0
    for event in (event for event in run.events if event.node == node and event.at_ns <= time_ns):
        match event:
            case Started():
                memory = event.log_offset
                disk = event.log_offset
                applied = event.applied
            case Stored():
                memory = max(memory, event.last)
                disk = max(disk, event.last) if event.medium is Medium.DISK else disk
            case Truncated():
                memory = min(memory, event.first - 1)
                disk = min(disk, event.first - 1)
            case Applied():
                applied = event.offset
    return Position(memory, disk, applied)
