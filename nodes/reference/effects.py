"""Effects: the I/O operations that a node's state machine requests and that the server performs in order.

Most effects complete before the next one begins, so a crash between two effects leaves only the first one done.
Slow effects run in the background, and their docstrings name the `Node` method that is called on completion.
"""

from typing import Any, Literal

from nodes.reference.log import Range
from nodes.reference.messages import Message
from nodes.reference.readonly import readonly, readonly_keywords
from nodes.reference.rules import Record

EventName = Literal[
    "started", "stored", "applied", "truncated", "waiting", "elected", "stepped_down", "degraded", "restored"
]
"""The node events that a `Report` can contain."""


@readonly_keywords
class Meta:
    """A node's durable state, apart from its log."""

    identity: str
    """A random name for the node's disk. A node that has lost its disk gets a new identity."""
    current_epoch: int = 0
    """The newest epoch in which the node has followed a primary, voted or been primary."""
    record: Record | None = None


@readonly
class Effect:
    """The base class of effects."""


@readonly
class SaveMeta(Effect):
    """Make `meta` durable."""

    meta: Meta


@readonly
class WriteLog(Effect):
    """Append frames to the log's file. They reach only the page cache."""

    frames: tuple[bytes, ...]


@readonly
class FlushLog(Effect):
    """Flush the log in the background, and then call `Node.flushed_to`."""

    upto: int
    generation: int


@readonly
class FlushNow(Effect):
    """Flush the log, which ends at entry `upto`, before any later effect."""

    upto: int


@readonly
class Vouch(Effect):
    """Record that this node has lost no acknowledged entry. The record survives a kill but not a power cut."""


@readonly
class TruncateLog(Effect):
    """Durably remove the entries after index `after`, and save their `frames` in a separate file."""

    after: int
    frames: tuple[bytes, ...]


@readonly
class Send(Effect):
    """Send a message to a member. The message may be lost."""

    to: str
    message: Message
    blob: bytes = b""


@readonly
class SendReply(Effect):
    """Answer a client's request with `body`. `until_ns` is the end of the primary's lease, or 0 for no limit.

    The process may be paused before it sends the answer. If the lease has ended by then, the client is told that
    the outcome is unknown, and does not receive `body`.
    """

    request: int
    body: dict[str, Any]
    until_ns: int = 0


@readonly
class Report(Effect):
    """Emit a JSON record of a state change for the harness."""

    event: dict[str, Any]


@readonly
class SnapshotBegin(Effect):
    """Start a snapshot of the state at `index`. `history` lists the index range of each epoch up to `index`."""

    index: int
    history: tuple[Range, ...]


@readonly
class SnapshotRows(Effect):
    """Add rows to the snapshot that is being written."""

    rows: tuple[list[Any], ...]


@readonly
class SnapshotEnd(Effect):
    """Flush the snapshot and switch to it, and then call `Node.snapshot_saved` or `Node.snapshot_failed`."""


@readonly
class Compact(Effect):
    """Remove the log's files that hold no entry after `upto`."""

    upto: int


@readonly
class ReadPart(Effect):
    """Read a part of the current snapshot, and then call `Node.part_read`."""

    to: str
    stream: int
    index: int
    offset: int


@readonly
class WritePart(Effect):
    """Store a part of the snapshot that the primary is sending. Offset 0 starts a new file."""

    offset: int
    data: bytes


@readonly
class InstallSnapshot(Effect):
    """Atomically switch to the snapshot that the primary has sent, and start a new log that contains `frames`.

    The old log is saved for inspection. On completion, `Node.installed` or `Node.install_failed` is called.
    """

    index: int
    frames: tuple[bytes, ...]


@readonly
class Reload(Effect):
    """Read the current snapshot again, and then call `Node.reloaded`."""


@readonly
class Stop(Effect):
    """Exit the process after all queued messages and replies have been sent."""
