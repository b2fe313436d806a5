"""The format of a backup, which is one node's key-value state at one log index.

A node builds the whole backup in one step, so that it shows a single point in time, and keeps it in memory while
a client fetches it in parts. The text is a checksum, a newline and a JSON object. The module `restore` reads it.
"""

import hashlib
from dataclasses import dataclass
from typing import Any

from nodes.reference.log import Range
from nodes.reference.wire import from_json, to_json

CHECKSUM_CHARS = 64
"""The length of the checksum with which a backup begins. It also identifies the backup."""


class BadBackupError(Exception):
    """The backup is incomplete or damaged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """The content of a backup."""

    source: str
    """The ID of the disk of the node that was backed up."""
    index: int
    history: list[Range]
    """The index range of each epoch up to `index`."""
    rows: list[list[Any]]
    """The state after the entry `index`, as the rows of a snapshot."""

    def encode(self) -> str:
        """Return the backup as ASCII text."""
        body = to_json(
            {"source": self.source, "index": self.index, "history": self.history, "rows": self.rows}
        )
        return (_checksum(body) + b"\n" + body).decode()

    @classmethod
    def decode(cls, data: bytes) -> "Backup":
        """Read a result of `encode`. Raises BadBackupError."""
        checksum, _, body = data.partition(b"\n")
        if checksum != _checksum(body):
            raise BadBackupError("the backup is incomplete or damaged: its checksum is wrong")
        fields = from_json(body)
        history = [(epoch, first, last) for epoch, first, last in fields["history"]]
        return cls(source=fields["source"], index=fields["index"], history=history, rows=fields["rows"])


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(body).hexdigest().encode()
