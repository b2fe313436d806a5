"""Emulates a volatile write cache in front of a disk, so that a power cut loses all writes after the last flush.

While the cache is active, dm-snapshot diverts all writes to memory, and dm-log-writes logs them, also in memory.
After a power cut, the log is replayed on the disk up to the last flush. If a write completed before a flush began,
it precedes that flush in the log. The replay therefore keeps exactly the writes that a real disk must keep.

The log's format is defined in drivers/md/dm-log-writes.c. A superblock comes first. Each entry then takes one
sector, which is followed by the entry's data.
"""

import struct
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from nodes.agent.injectors import mapper
from nodes.agent.injectors.mapper import SECTOR, MemoryDevice
from nodes.agent.linux.extents import BLOCK, BlockDevice

BASE = "acked-base"
"""The name of the dm-snapshot device, on which the dm-log-writes device is stacked."""


class VolatileCache:
    """A write cache for the disk `device`. The cached data is kept in tmpfs mounts below `directory`."""

    def __init__(self, directory: Path, device: str) -> None:
        self._device = device
        self._writes = MemoryDevice(directory / "cached")
        self._log = MemoryDevice(directory / "log")

    @property
    def active(self) -> bool:
        """Whether the cache is in front of the disk."""
        return bool(self._log.device)

    def begin(self, sectors: int) -> None:
        """Atomically put the cache in front of the disk."""
        writes = self._writes.make()
        log = self._log.make()
        mapper.create(mapper.lying(self._device, sectors, writes), BASE)
        mapper.exchange(mapper.logged(str(mapper.path_of(BASE)), sectors, log))

    def lose(self, sectors: int) -> None:
        """Simulate a power cut: remove the cache, and keep only the flushed writes. The disk must be closed."""
        try:
            if mapper.status().split()[-1] == "logging_disabled":
                raise RuntimeError("the write log ran out of memory: make the fault shorter")
            mapper.exchange(mapper.linear(self._device, sectors))  # this ends the log
            mapper.remove(BASE)
            with closing(BlockDevice(Path(self._device))) as disk:
                replay(self._log.image, disk)
        finally:
            self.forget(sectors)

    def forget(self, sectors: int) -> None:
        """Remove the cache, if it exists, and drop all its writes."""
        if self.active:
            mapper.exchange(mapper.linear(self._device, sectors))
        mapper.remove(BASE)
        self._log.forget()
        self._writes.forget()


_SUPER = struct.Struct("<QQQL")
_ENTRY = struct.Struct("<QQQQ")
_MAGIC = 0x6A_7366_7773_6872
_VERSION = 1
_FLUSH = 0x1
_FUA = 0x2
_DISCARD = 0x4
_MARK = 0x8


class LoggedWrite(NamedTuple):
    """A log entry: a write of `data` at the byte offset `physical`, a flush, or both.

    `durable` means that this entry and all earlier entries are durable.
    """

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
    """Replay a log up to its last flush. The disk must be in the state that it had when the log began."""
    log_entries = list(entries(log))
    durable_count = max(
        (number for number, entry in enumerate(log_entries, start=1) if entry.durable), default=0
    )
    for entry in log_entries[:durable_count]:
        position = entry.physical
        data = memoryview(entry.data)
        while data:  # a direct write may cover only some sectors of a block
            offset = position % BLOCK
            part = data[: BLOCK - offset]
            data = data[BLOCK - offset :]
            block = disk.read(position - offset) if len(part) < BLOCK else b""
            disk.write(position - offset, block[:offset] + part + block[offset + len(part) :])
            position += len(part)
