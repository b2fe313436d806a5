"""Reads and replays a log of the kernel's dm-log-writes.

In the log, each flush follows all writes that had completed when it began. So the log up to its last flush is
what a disk with a write cache must keep. The format is that of drivers/md/dm-log-writes.c: a superblock, and then
one sector for each entry, followed by the entry's data.
"""

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from nodes.injectors.mapper import SECTOR
from nodes.linux.extents import BLOCK, BlockDevice

_SUPER = struct.Struct("<QQQL")
_ENTRY = struct.Struct("<QQQQ")
_MAGIC = 0x6A_7366_7773_6872
_VERSION = 1
_FLUSH, _FUA, _DISCARD, _MARK = 0x1, 0x2, 0x4, 0x8


class LoggedWrite(NamedTuple):
    """A write of `data` at `physical`, a flush, or both. `durable` means that all entries so far are durable."""

    physical: int
    data: bytes
    durable: bool


def entries(log: Path) -> Iterator[LoggedWrite]:
    """Yield the entries of a closed log; raises RuntimeError if the file is not such a log."""
    with log.open("rb") as file:
        head = file.read(SECTOR)
        magic, version, count, sector = _SUPER.unpack_from(head.ljust(_SUPER.size, b"\0"))
        if (magic, version, sector) != (_MAGIC, _VERSION, SECTOR):
            raise RuntimeError(f"{log} is not a write log: {head[: _SUPER.size].hex()}")
        for _ in range(count):
            start, sectors, flags, _ = _ENTRY.unpack_from(file.read(SECTOR))
            if flags & _MARK:
                continue
            data = b"" if flags & _DISCARD else file.read(sectors * SECTOR)
            yield LoggedWrite(start * SECTOR, data, bool(flags & (_FLUSH | _FUA)))


def replay(log: Path, disk: BlockDevice) -> None:
    """Replay a log up to its last flush.

    The disk must be in the state that it had when the log began.
    """
    done = list(entries(log))
    last = max((number for number, entry in enumerate(done, start=1) if entry.durable), default=0)
    for entry in done[:last]:
        at, data = entry.physical, memoryview(entry.data)
        while data:  # a direct write may cover only some sectors of a block
            skip = at % BLOCK
            part, data = data[: BLOCK - skip], data[BLOCK - skip :]
            old = disk.read(at - skip) if len(part) < BLOCK else b""
            disk.write(at - skip, old[:skip] + part + old[skip + len(part) :])
            at += len(part)
