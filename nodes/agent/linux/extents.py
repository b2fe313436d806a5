"""Locates the blocks of a file on its disk (FIEMAP), and flips bits in them to inject bit rot.

The blocks are accessed directly, bypassing the file system. After each flip, the file's clean pages are dropped
from the page cache, so that readers see the damage. Dirty pages stay and later overwrite the damage, as they would
on a real disk.
"""

import errno
import fcntl
import mmap
import os
import struct
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import NamedTuple

from nodes.agent import recent_records
from nodes.agent.linux import kernel

BLOCK = 4096
"""The block size of every file system that Acked creates, in bytes."""

_FIEMAP = 0xC020_660B
_HEAD = struct.Struct("=QQLLLL")
_EXTENT = struct.Struct("=QQQ16xL12x")
_MAX_EXTENTS = 256
_LAST = 0x1
_NOT_ON_DISK = 0x2 | 0x4 | 0x8 | 0x200 | 0x400
"""Flags of extents without a place on the disk: unknown, delayed, encoded, inline, tail."""
_UNWRITTEN = 0x800
_OWN_PREFIX = ".acked-"
"""The prefix of the names of files that Acked itself puts on a disk."""


class FileBlock(NamedTuple):
    """The byte offsets of a block in its file and on the disk."""

    logical: int
    physical: int


class BlockDevice:
    """Reads and writes raw blocks of a device or an image file. `direct` bypasses the page cache."""

    def __init__(self, path: Path, *, direct: bool = True) -> None:
        self._fd = os.open(path, os.O_RDWR | (os.O_DIRECT if direct else 0))
        self._buffer = mmap.mmap(-1, BLOCK)  # O_DIRECT needs an aligned buffer

    def read(self, physical: int) -> bytes:
        """Return the block at a byte offset."""
        try:
            os.preadv(self._fd, [self._buffer], physical)
        except OSError:  # the first read after a failed write-back may report that failure
            os.preadv(self._fd, [self._buffer], physical)
        return self._buffer[:]

    def write(self, physical: int, content: bytes) -> None:
        """Replace the block at a byte offset."""
        self._buffer[:] = content
        os.pwritev(self._fd, [self._buffer], physical)

    def close(self) -> None:
        """Close the device."""
        os.close(self._fd)
        self._buffer.close()


def files(directory: Path, *, changed_since_ns: int = 0) -> list[Path]:
    """Return the regular files below a directory, except Acked's own files and those on other file systems.

    Mount points are skipped without being accessed, because a paused FUSE server would never answer.
    `changed_since_ns` is a Unix time. It is compared with the time of the last change, which no program can set.
    """
    paths = []
    todo = [directory]
    while todo:
        with suppress(FileNotFoundError), os.scandir(todo.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    if not kernel.is_mount_point(Path(entry.path)):
                        todo.append(Path(entry.path))
                elif entry.is_file(follow_symlinks=False) and not entry.name.startswith(_OWN_PREFIX):
                    with suppress(FileNotFoundError):
                        if not changed_since_ns or entry.stat().st_ctime_ns >= changed_since_ns:
                            paths.append(Path(entry.path))
    return sorted(paths)


def sizes(directory: Path) -> dict[Path, int]:
    """Return the size in bytes of each of the `files` below a directory."""
    by_file = {}
    with suppress(OSError):  # the machine has lost power
        for path in files(directory):
            with suppress(FileNotFoundError):
                by_file[path] = path.stat().st_size
    return by_file


def blocks(path: Path) -> list[FileBlock]:
    """Return the blocks of a file that are on the disk now."""
    with path.open("rb", buffering=0) as file:
        size = os.fstat(file.fileno()).st_size
        return [
            FileBlock(logical + offset, physical + offset)
            for logical, physical, length in _extents(file.fileno(), _NOT_ON_DISK | _UNWRITTEN)
            for offset in range(0, length, BLOCK)
            if logical + offset < size
        ]


def written(path: Path) -> list[tuple[int, int]]:
    """Return the disk offset and length of each extent of a file that has been written before."""
    with kernel.opened(path) as fd:
        return [(physical, length) for _, physical, length in _extents(fd, _NOT_ON_DISK | _UNWRITTEN)]


def appended_blocks(path: Path) -> list[int]:
    """Return the file offsets of the blocks that have data, but have never been written to the disk."""
    offsets = []
    with kernel.opened(path) as fd:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)
        for start, _, length in set(_extents(fd, 0)) - set(_extents(fd, _NOT_ON_DISK | _UNWRITTEN)):
            for offset in range(start, start + length, BLOCK):
                if not any(os.pread(fd, BLOCK, offset)):
                    break  # the rest is preallocated space
                offsets.append(offset)
    return sorted(offsets)


def allocated(directory: Path) -> list[tuple[int, int, int]]:
    """Return the inode, disk offset and length of each allocated extent of the files below `directory`."""
    extents = []
    with suppress(OSError):  # the machine has lost power
        for path in files(directory):
            with suppress(FileNotFoundError), kernel.opened(path) as fd:
                extents += [(os.fstat(fd).st_ino, at, length) for _, at, length in _extents(fd, _NOT_ON_DISK)]
    return extents


def _extents(file: int, without: int) -> Iterator[tuple[int, int, int]]:
    """Yield the file offset, disk offset and length of each extent that has none of the flags `without`."""
    begin = 0
    finished = False
    while not finished:
        request = bytearray(_HEAD.pack(begin, (1 << 64) - 1 - begin, 0, 0, _MAX_EXTENTS, 0))
        request += bytes(_EXTENT.size * _MAX_EXTENTS)
        fcntl.ioctl(file, _FIEMAP, request)
        count = _HEAD.unpack_from(request)[3]
        finished = not count
        entries = request[_HEAD.size : _HEAD.size + count * _EXTENT.size]
        for logical, physical, length, flags in _EXTENT.iter_unpack(entries):
            if not flags & without:
                yield logical, physical, length
            begin = logical + length
            finished = bool(flags & _LAST)


_ATTEMPTS = 50


class _Piece(NamedTuple):
    """A block with durable data. `used` is its length without trailing zeros."""

    path: Path
    place: FileBlock
    used: int


def rot(directory: Path, disk: BlockDevice, bits: int, below: Callable[[int], int]) -> int:
    """Flip `bits` random bits in the files below `directory`, and return how many were flipped. This call blocks.

    `below(n)` must return a random number less than n. If readers cannot see a flip, for example because the file
    was just deleted, another bit is flipped instead. The result is 0 only if the files have no data on the disk.
    Raises OSError if the files change too fast.
    """
    flipped = 0
    for _ in range(_ATTEMPTS):
        pieces = [piece for path in files(directory) for piece in _pieces(path, disk)]
        if not pieces:
            return flipped
        while flipped < bits and _flip(pieces, disk, below):
            flipped += 1
        if flipped == bits:
            return flipped
    raise OSError(errno.EBUSY, f"the files changed during each of {_ATTEMPTS} attempts", str(directory))


def rot_record(directory: Path, disk: BlockDevice, keys: Collection[str]) -> str:
    """Flip a bit of one of the keys shortly before the end of the newest log. Return where, or "" if nowhere."""
    for path in _newest_logs_first(directory):
        pieces = {piece.place.logical: piece for piece in _pieces(path, disk)}
        content = bytearray(max(pieces, default=0) + BLOCK)
        for logical, piece in pieces.items():
            content[logical : logical + piece.used] = disk.read(piece.place.physical)[: piece.used]
        for offset in recent_records.offsets_to_damage(bytes(content), keys):
            if _flip_at(pieces[offset - offset % BLOCK], disk, offset % BLOCK, 1):
                return f"byte {offset} of {path.relative_to(directory)}"
    return ""


def _newest_logs_first(directory: Path) -> list[Path]:
    ranks = {}
    for path in files(directory):
        is_log = recent_records.is_named_like_a_log(str(path.relative_to(directory)))
        with suppress(FileNotFoundError):
            ranks[path] = (is_log, path.stat().st_mtime_ns, path)
    return sorted(ranks, key=ranks.__getitem__, reverse=True)


def _pieces(path: Path, disk: BlockDevice) -> list[_Piece]:
    try:
        size = path.stat().st_size
        places = blocks(path)
    except FileNotFoundError:
        return []
    pieces = []
    for place in places:
        if place.logical < size:
            content = disk.read(place.physical)[: size - place.logical]
            if used := len(content.rstrip(b"\0")):
                pieces.append(_Piece(path, place, used))
    return pieces


def _flip(pieces: list[_Piece], disk: BlockDevice, below: Callable[[int], int]) -> bool:
    """Flip a random bit, and return whether the flip is visible in a file. If not, the disk is left unchanged."""
    offset = below(sum(piece.used for piece in pieces))
    bit = 1 << below(8)
    for piece in pieces:
        if offset < piece.used:
            break
        offset -= piece.used
    return _flip_at(piece, disk, offset, bit)


def _flip_at(piece: _Piece, disk: BlockDevice, offset: int, bit: int) -> bool:
    try:
        # While the file is open, no other file can reuse its blocks.
        with piece.path.open("rb", buffering=0) as file:
            return piece.place in blocks(piece.path) and _flip_in_file(file, piece, disk, offset, bit)
    except FileNotFoundError:
        return False


def _flip_in_file(file: FileIO, piece: _Piece, disk: BlockDevice, offset: int, bit: int) -> bool:
    original = disk.read(piece.place.physical)
    rotten = bytearray(original)
    rotten[offset] ^= bit
    disk.write(piece.place.physical, bytes(rotten))
    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    read_back = os.pread(file.fileno(), 1, piece.place.logical + offset)
    if read_back == rotten[offset : offset + 1] and os.fstat(file.fileno()).st_nlink:
        return True
    if disk.read(piece.place.physical) == rotten:
        disk.write(piece.place.physical, original)
    return False
