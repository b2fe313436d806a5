"""The format of a snapshot: a header, batches of rows and a row count, each as JSON with a length and a checksum.

A snapshot is written under a temporary name, flushed and then renamed, so a crash never leaves a partial one.
"""

import contextlib
import struct
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from nodes.reference.files import Files, read_whole, rename_durably
from nodes.reference.log import Range
from nodes.reference.state import KeyValueState
from nodes.reference.text import from_json, own_json

_HEAD = struct.Struct(">II")


class BadSnapshotError(Exception):
    """The snapshot is incomplete or damaged."""


class SnapshotWriter:
    """Writes one snapshot."""

    def __init__(self, folder: Path, index: int, history: Sequence[Range], *, files: Files) -> None:
        self._files = files
        self._path = folder / "snapshot"
        self._temporary = folder / "snapshot.new"
        self._count = 0
        self._offset = 0
        self._descriptor = files.open(self._temporary, create=True, truncate=True)
        self._write({"index": index, "history": list(history)})

    def rows(self, rows: Sequence[list[Any]]) -> None:
        """Add rows."""
        self._write(list(rows))
        self._count += len(rows)

    def finish(self) -> None:
        """Make the snapshot durable and current."""
        self._write({"rows": self._count})
        self._files.sync(self._descriptor)
        self._files.close(self._descriptor)
        rename_durably(self._files, self._temporary, self._path)

    def abandon(self) -> None:
        """Remove the partial file."""
        with contextlib.suppress(OSError):  # a late write error no longer matters
            self._files.close(self._descriptor)
        with contextlib.suppress(FileNotFoundError):
            self._files.unlink(self._temporary)

    def _write(self, value: Any) -> None:
        body = own_json(value)
        data = _HEAD.pack(len(body), zlib.crc32(body)) + body
        self._files.write(self._descriptor, data, self._offset)
        self._offset += len(data)


def read(path: Path, state: KeyValueState, *, files: Files) -> tuple[int, list[Range]]:
    """Load a snapshot into an empty state, and return its index and the log's ranges. Raises BadSnapshotError."""
    chunks = _chunks(path.name, read_whole(files, path))
    head = next(chunks, None)
    if not isinstance(head, dict) or "history" not in head:
        raise BadSnapshotError(f"{path.name} has no head")
    count = 0
    for rows in chunks:
        if isinstance(rows, dict):
            if rows != {"rows": count} or next(chunks, None) is not None:
                raise BadSnapshotError(f"{path.name} does not end where it should")
            return int(head["index"]), [(epoch, first, last) for epoch, first, last in head["history"]]
        for row in rows:
            state.load(row)
        count += len(rows)
    raise BadSnapshotError(f"{path.name} is cut short")


def _chunks(name: str, data: bytes) -> Iterator[Any]:
    offset = 0
    while offset < len(data):
        if offset + _HEAD.size > len(data):
            raise BadSnapshotError(f"{name} is cut short")
        length, crc = _HEAD.unpack_from(data, offset)
        offset += _HEAD.size
        body = data[offset : offset + length]
        if not length or len(body) != length or zlib.crc32(body) != crc:  # all zeros would pass the CRC
            raise BadSnapshotError(f"{name} is damaged {offset} bytes from its start")
        yield from_json(body)
        offset += length
