"""The actions that a node asks for. The server carries them out in order.

Each effect must complete before the next begins, unless its docstring says that it ends in a later event. If the
machine crashes between two effects, the first has happened and the second has not.
"""

from typing import Any

from nodes.reference.log import Range
from nodes.reference.messages import Message
from nodes.reference.readonly import readonly, readonly_keywords
from nodes.reference.rules import Record


@readonly_keywords
class Meta:
    """A node's durable state besides its log. `current_epoch` is the newest epoch that it followed, voted in or led."""

    identity: str
    current_epoch: int = 0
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
    """Flush the log in the background. Ends in `Node.flushed_to`."""

    upto: int
    generation: int


@readonly
class FlushNow(Effect):
    """Flush the log, which ends at entry `upto`, before any later effect."""

    upto: int


@readonly
class Vouch(Effect):
    """Set a marker, which a power cut removes, that this node's log vouches (see `rules`)."""


@readonly
class TruncateLog(Effect):
    """Durably remove the entries after `after`, and keep their `frames` aside."""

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
    """Answer a client's request. `until_ns` is the end of the primary's lease, or 0 for no limit.

    The process may be paused between its decision and the answer. If the clock has passed `until_ns` by then, the
    client gets an unknown outcome instead of `body`.
    """

    request: int
    body: dict[str, Any]
    until_ns: int = 0


@readonly
class Report(Effect):
    """Report an event to the node's observer, before any effect that results from the event."""

    event: dict[str, Any]


@readonly
class SnapshotBegin(Effect):
    """Start a snapshot of the state at `index`. `history` holds the log's ranges up to there."""

    index: int
    history: tuple[Range, ...]


@readonly
class SnapshotRows(Effect):
    """Add rows to the snapshot that is being written."""

    rows: tuple[list[Any], ...]


@readonly
class SnapshotEnd(Effect):
    """Make the snapshot durable and current. Ends in `Node.snapshot_saved` or `Node.snapshot_failed`."""


@readonly
class Compact(Effect):
    """Remove the log's files that hold no entry after `upto`."""

    upto: int


@readonly
class ReadPart(Effect):
    """Read a part of the current snapshot. Ends in `Node.part_read`."""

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
    """Atomically make the received snapshot current and restart the log after it, with `frames`.

    The old log is kept aside. Ends in `Node.installed` or `Node.install_failed`.
    """

    index: int
    frames: tuple[bytes, ...]


@readonly
class Reload(Effect):
    """Read the current snapshot again. Ends in `Node.reloaded`."""


@readonly
class Stop(Effect):
    """End the process, once the messages and answers of this batch have left."""
