"""Node events: what a node reports about its log and its role. They are the evidence for copies and elections.

Node events are optional. A node prints them to standard output, and `NodeEvents.report` converts each line to
one of the records below. The harness stores the output outside the node, so wiping a disk destroys no evidence.
A node must print each event *before* acting on it. For example, it must print `Stored` before it acknowledges a
write.

`at_ns` is the node's CLOCK_MONOTONIC, relative to the start of the run. An epoch is what Raft calls a term.
"""

import enum

from msgspec import Struct

from harness.history.operation import Int64


class Medium(enum.StrEnum):
    """Where a copy is stored. `memory` is the page cache, which a power cut erases."""

    MEMORY = "memory"
    DISK = "disk"


class Cause(enum.StrEnum):
    """How a node became primary."""

    BOOTSTRAP = "bootstrap"
    ELECTION = "election"
    OPERATOR = "operator"


class NodeEvent(Struct, frozen=True, kw_only=True, gc=False, tag=True, tag_field="event"):
    """The base class of all node events."""

    node: str
    at_ns: Int64


class Stored(NodeEvent, frozen=True, kw_only=True):
    """Entries `first` to `last` (offsets, inclusive) of `epoch` are now on this node's `medium`."""

    epoch: Int64
    first: Int64
    last: Int64
    medium: Medium


class Elected(NodeEvent, frozen=True, kw_only=True):
    """The node became primary of `epoch`."""

    epoch: Int64
    cause: Cause
    heard: tuple[str, ...]
    """The nodes whose logs the election compared, including this node."""
    log_epoch: Int64
    log_offset: Int64
    """The node's log ended at (`log_epoch`, `log_offset`) when it was elected. Other nodes must truncate any
    entries of older epochs beyond this point."""
    gave_up_on: str | None = None
    """The old primary, if the election stopped waiting for it despite the risk of losing writes."""


class SteppedDown(NodeEvent, frozen=True, kw_only=True):
    """The node ceased to be primary of `epoch`."""

    epoch: Int64
    reason: str


class Waiting(NodeEvent, frozen=True, kw_only=True):
    """The node knows of no primary, and cannot become primary yet. `reason` describes what it is waiting for."""

    epoch: Int64
    reason: str


class Truncated(NodeEvent, frozen=True, kw_only=True):
    """The node removed entries `first` to `last` of `epoch` from its log, to match the log of a primary.

    `follows` is the epoch of that primary, if the system reports it. If `by_snapshot` is true, the node replaced
    its log with a snapshot that lacks these entries.
    """

    epoch: Int64
    first: Int64
    last: Int64
    follows: Int64 | None = None
    by_snapshot: bool = False


class Started(NodeEvent, frozen=True, kw_only=True):
    """The node's process started and recovered its log up to (`log_epoch`, `log_offset`). An empty log is (0, 0).

    `identity` changes when the disk is replaced. `applied` is the last offset included in the recovered state.
    """

    identity: str
    log_epoch: Int64
    log_offset: Int64
    applied: Int64


class Applied(NodeEvent, frozen=True, kw_only=True):
    """The node's readable state now includes all entries up to `offset`."""

    offset: Int64


class Degraded(NodeEvent, frozen=True, kw_only=True):
    """The primary now requires fewer copies. It acknowledges writes that are only on the nodes in `in_sync`."""

    epoch: Int64
    in_sync: tuple[str, ...]


class Restored(NodeEvent, frozen=True, kw_only=True):
    """The primary is no longer degraded, and requires the full number of copies again."""

    epoch: Int64


class Damaged(NodeEvent, frozen=True, kw_only=True):
    """The node found damage on its disk and refused to continue."""

    reason: str
