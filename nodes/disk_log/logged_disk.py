"""A local disk that keeps a disk log, and can return to any instant of it."""

import gzip
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing
from functools import lru_cache, partial
from pathlib import Path

from harness.api.capabilities import DiskChange
from harness.files import safe_io
from nodes.agent.linux.extents import BLOCK, BlockDevice
from nodes.backends.local.fuse_disk import FuseDisk
from nodes.disk_log import block_log, ext4_reader

_BLOCKS_PER_MB = (1 << 20) // BLOCK


class LoggedFuseDisk(FuseDisk):
    """A `FuseDisk` whose server writes a `block_log`. The log is deleted together with the disk."""

    _server_module = "nodes.disk_log.logged_server"

    @property
    def log_path(self) -> Path:
        return self.image.with_suffix(".blocks")

    def raw(self) -> AbstractContextManager[BlockDevice]:
        return closing(_LoggedDevice(self.image, partial(self._ask, "log_blocks")))

    def changes(self) -> Iterator[DiskChange]:
        """Implement `LoggedDisk.disk_changes`."""
        return ext4_reader.follow(block_log.read(self.log_path))

    def restore(self, at_ns: int) -> None:
        """Give the disk the content that was durable at an instant. It must not be mounted."""
        with safe_io.explain_write_errors(self.image), self.image.open("wb") as image:
            image.truncate(self._size_bytes)
            for number, block in block_log.blocks_at(self.log_path, at_ns).items():
                image.seek(number * BLOCK)
                image.write(block)

    def save(self, at_ns: int, path: Path) -> None:
        """Write the content that was durable at an instant to a compressed image."""
        blocks = block_log.blocks_at(self.log_path, at_ns)
        # A gzip file may have many members, so the blank parts of the disk need to be compressed only once.
        compress = lru_cache(2)(partial(gzip.compress, compresslevel=4))
        with safe_io.explain_write_errors(path), safe_io.create(path, mode=0o600) as file:
            for first in range(0, self._size_bytes // BLOCK, _BLOCKS_PER_MB):
                numbers = range(first, first + _BLOCKS_PER_MB)
                file.write(compress(b"".join(blocks.get(number, block_log.ZEROS) for number in numbers)))


class _LoggedDevice(BlockDevice):
    """Logs torn writes and flipped bits, which bypass the FUSE server."""

    def __init__(self, image: Path, log_blocks: Callable[[list[int]], object]) -> None:
        super().__init__(image, direct=False)
        self._log_blocks = log_blocks

    def write(self, physical: int, content: bytes) -> None:
        super().write(physical, content)
        self._log_blocks([physical])
