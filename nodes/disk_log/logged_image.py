"""A disk image that logs each block that becomes durable, beginning with all blocks of the formatted image."""

import errno
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

from nodes.agent.linux.extents import BLOCK
from nodes.backends.local.fuse_image import FaultyImage
from nodes.disk_log.block_log import BlockLog


class LoggedImage(FaultyImage):
    """An image that logs each block when it becomes durable."""

    def __init__(self, log: Path) -> None:
        super().__init__()
        self._log = BlockLog(log)
        self.end_log = self._log.end

    def load(self, path: str, journal_start: int, journal_length: int) -> None:
        super().load(path, journal_start, journal_length)
        self.log_blocks(_allocated_offsets(self._image), formatted=True)

    def log_blocks(self, offsets: Iterable[int], *, formatted: bool = False) -> None:
        """Log that the current content of some blocks is durable."""
        if not self._log.ended_ns:
            self._log.append(
                {offset // BLOCK: self.read(BLOCK, offset) for offset in offsets}, formatted=formatted
            )

    def _make_durable(self) -> None:
        if self._old_blocks:  # its keys are the offsets of the blocks that are not durable yet
            self.log_blocks(self._old_blocks)
        super()._make_durable()


def _allocated_offsets(image: int) -> Iterator[int]:
    """Yield the offset of each block that is not in a hole of a sparse file, given the file's descriptor."""
    end = 0
    while True:
        try:
            start = os.lseek(image, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return
            raise
        end = os.lseek(image, start, os.SEEK_HOLE)
        yield from range(start - start % BLOCK, end, BLOCK)
