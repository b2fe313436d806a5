"""Finds the transactions in a copy of a binary log of MySQL or MariaDB.

A log consists of four magic bytes and a series of events. One of its first events lists the GTIDs of all earlier
logs, and each transaction begins with an event for its own GTID. The format is described in
https://mariadb.com/kb/en/2-binlog-event-header/ and in `control_events.h` of MySQL's source.

A *position* is the number of transactions up to some point, as in `BinlogServer.position`.
"""

import struct
from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

_MAGIC = b"\xfebin"
_HEADER = struct.Struct("<4xB4xI6x")
"""An event's header, with its type and its size."""

_STOP = 3
_ROTATE = 4
_XID = 16
_MYSQL_GTID = 33
_MYSQL_PREVIOUS_GTIDS = 35
_MYSQL_COMPRESSED_TRANSACTION = 40
_MARIADB_GTID = 162
_MARIADB_GTID_LIST = 163

_BEGINS_TRANSACTION = (_MYSQL_GTID, _MARIADB_GTID)
_ENDS_TRANSACTION = (_XID, _MYSQL_COMPRESSED_TRANSACTION)
_FOLLOWS_TRANSACTION = (*_BEGINS_TRANSACTION, _STOP, _ROTATE)
"""A statement such as CREATE TABLE has no event for its commit, so only these events show that it is complete."""


class BinaryLog(Struct, frozen=True, kw_only=True):
    """A binary log, which may still have been growing when it was copied."""

    content: bytes
    start: int
    """The position before the first transaction."""
    sizes_bytes: tuple[int, ...]
    """For each complete transaction, the size of the log up to its end."""

    @property
    def end(self) -> int:
        """The position after the last complete transaction."""
        return self.start + len(self.sizes_bytes)

    def until(self, position: int) -> BinaryLog | None:
        """Return the log without the transactions after a position, or None if no transaction would remain."""
        sizes_bytes = self.sizes_bytes[: max(0, position - self.start)]
        if not sizes_bytes:
            return None
        return replace(self, content=self.content[: sizes_bytes[-1]], sizes_bytes=sizes_bytes)


def read(content: bytes, *, unlogged: int = 0) -> BinaryLog | None:
    """Parse a log. Return None if it is too short to show where it starts.

    `unlogged` is the number of earlier transactions that the log's own list of GTIDs omits.
    """
    start = None
    sizes_bytes = []
    in_transaction = False
    for kind, begin, end in _events(content):
        if in_transaction and kind in _FOLLOWS_TRANSACTION:
            sizes_bytes.append(begin)
            in_transaction = False
        if in_transaction and kind in _ENDS_TRANSACTION:
            sizes_bytes.append(end)
            in_transaction = False
        if kind in _BEGINS_TRANSACTION:
            in_transaction = True
        if start is None and kind in (_MYSQL_PREVIOUS_GTIDS, _MARIADB_GTID_LIST):
            count = _count_gtids if kind == _MYSQL_PREVIOUS_GTIDS else _last_sequence_number
            try:
                start = unlogged + count(content[begin + _HEADER.size : end])
            except struct.error:  # a fault has damaged the event
                return None
    if start is None:
        return None
    return BinaryLog(content=content, start=start, sizes_bytes=tuple(sizes_bytes))


def _events(content: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the type and the two offsets of each event, up to the first that is incomplete or has no size."""
    if not content.startswith(_MAGIC):
        return
    begin = len(_MAGIC)
    while begin + _HEADER.size <= len(content):
        kind, size_bytes = _HEADER.unpack_from(content, begin)
        end = begin + size_bytes
        if size_bytes < _HEADER.size or end > len(content):
            return
        yield kind, begin, end
        begin = end


def _count_gtids(body: bytes) -> int:
    """Return the size of a set of MySQL's GTIDs, which has some half-open intervals for each server's UUID."""
    (servers,) = struct.unpack_from("<Q", body)
    offset = 8
    count = 0
    for _ in range(servers):
        (intervals,) = struct.unpack_from("<16xQ", body, offset)
        offset += 24
        for _ in range(intervals):
            first, after_last = struct.unpack_from("<QQ", body, offset)
            offset += 16
            count += after_last - first
    return count


def _last_sequence_number(body: bytes) -> int:
    """Return the highest sequence number in a list of MariaDB's GTIDs."""
    (count_and_flags,) = struct.unpack_from("<I", body)
    count = count_and_flags % 2**28
    numbers = (struct.unpack_from("<8xQ", body, 4 + 16 * index)[0] for index in range(count))
    return max(numbers, default=0)
