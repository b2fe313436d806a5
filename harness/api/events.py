"""The events that nodes report while they run. They are the evidence for copies and elections.

`System.report` converts the output of a system's processes to these events. The harness stores the
output off the machine, so wiping a disk destroys no evidence. A node must print each report *before* it acts on
it. Every acknowledged write has then been reported.

`at_ns` is the node's CLOCK_MONOTONIC, relative to the history's origin. On a machine with its own clock, it
includes the measured error of that clock.
"""

import enum

from msgspec import Struct

from harness.history.history import Whole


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
    """Base of all reports."""

    node: str
    at_ns: Whole


class Stored(NodeEvent, frozen=True, kw_only=True):
    """Entries `first` to `last` (offsets, inclusive) of `epoch` are now on this node's `medium`."""

    epoch: Whole
    first: Whole
    last: Whole
    medium: Medium


class Elected(NodeEvent, frozen=True, kw_only=True):
    """The node became primary of `epoch`.

    The election compared the logs of the nodes in `heard`, including this node. The node's log ended at
    (`log_epoch`, `log_offset`), so later entries of older epochs will be truncated. `gave_up_on` names the old
    primary if the election stopped waiting for it, although no other node was certain to hold every write.
    """

    epoch: Whole
    cause: Cause
    heard: tuple[str, ...]
    log_epoch: Whole
    log_offset: Whole
    gave_up_on: str | None = None


class SteppedDown(NodeEvent, frozen=True, kw_only=True):
    """The node ceased to be primary of `epoch`."""

    epoch: Whole
    reason: str


class Waiting(NodeEvent, frozen=True, kw_only=True):
    """The node knows no primary and may not become the primary yet. `reason` says what it waits for."""

    epoch: Whole
    reason: str


class Truncated(NodeEvent, frozen=True, kw_only=True):
    """The node removed entries `first` to `last` of `epoch` from its log, to follow a primary.

    `follows` is the epoch of that primary, if the system reports it. With `by_snapshot`, the node replaced its log
    by a snapshot that lacks these entries.
    """

    epoch: Whole
    first: Whole
    last: Whole
    follows: Whole | None = None
    by_snapshot: bool = False


class Started(NodeEvent, frozen=True, kw_only=True):
    """The node's process started and recovered its log up to (`log_epoch`, `log_offset`); 0, 0 is blank.

    `identity` changes when the disk was lost. `applied` is the offset of the state it started from.
    """

    identity: str
    log_epoch: Whole
    log_offset: Whole
    applied: Whole


class Applied(NodeEvent, frozen=True, kw_only=True):
    """The node's readable state now includes all entries up to `offset`."""

    offset: Whole


class Degraded(NodeEvent, frozen=True, kw_only=True):
    """The primary continues with fewer copies. Only the nodes `in_sync` hold the next acknowledged writes."""

    epoch: Whole
    in_sync: tuple[str, ...]


class Restored(NodeEvent, frozen=True, kw_only=True):
    """The primary is back to full protection."""

    epoch: Whole


class Damaged(NodeEvent, frozen=True, kw_only=True):
    """The node found damage on its disk and refused to continue."""

    reason: str
