"""A volatile write cache in front of a disk: a power cut loses all writes after the last flush.

While the cache is active, dm-snapshot diverts all writes to memory, and dm-log-writes logs them, also in memory.
After a power cut, the log is replayed on the disk up to its last flush.
"""

from contextlib import closing
from pathlib import Path

from nodes.injectors import mapper, write_log
from nodes.injectors.memory import MemoryDevice
from nodes.linux.extents import BlockDevice

BASE = "acked-base"
"""The snapshot device below the logging device."""


class VolatileCache:
    """The cache of the disk `device`. Its memory is mounted below `folder`."""

    def __init__(self, folder: Path, device: str) -> None:
        self._device = device
        self._writes = MemoryDevice(folder / "cached")
        self._log = MemoryDevice(folder / "log")

    @property
    def active(self) -> bool:
        """Whether the cache is in front of the disk."""
        return bool(self._log.device)

    def begin(self, sectors: int) -> None:
        """Put the cache in front of the disk, between two writes."""
        writes, log = self._writes.make(), self._log.make()
        mapper.create(mapper.lying(self._device, sectors, writes), BASE)
        mapper.exchange(mapper.logged(str(mapper.path_of(BASE)), sectors, log))

    def lose(self, sectors: int) -> None:
        """Remove the cache and keep the flushed writes. The disk must be closed."""
        try:
            if mapper.status().split()[-1] == "logging_disabled":
                raise RuntimeError("the write log ran out of memory: make the fault shorter")
            mapper.exchange(mapper.linear(self._device, sectors))  # this ends the log
            mapper.remove(BASE)
            with closing(BlockDevice(Path(self._device))) as disk:
                write_log.replay(self._log.image, disk)
        finally:
            self.forget(sectors)

    def forget(self, sectors: int) -> None:
        """Remove the cache, if it exists, and drop all its writes."""
        if self.active:
            mapper.exchange(mapper.linear(self._device, sectors))
        mapper.remove(BASE)
        self._log.forget()
        self._writes.forget()
