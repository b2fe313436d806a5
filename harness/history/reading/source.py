"""Reads a history file as pieces of text that can be parsed independently.

The first bytes of the file, not its name, select the decoding: gzip, xz, bzip2, Zstandard (with the extra
`zstd`), or UTF-16 with a byte order mark.
"""

import bz2
import codecs
import gzip
import lzma
import re
from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path
from typing import IO, Any

import numpy as np
from msgspec import Struct

from harness.errors import DamagedError, MissingError, UsageError
from harness.installation import pip_command

BLOCK_BYTES = 2**20
"""The approximate size of a piece."""


def _zstd(raw: IO[bytes]) -> Any:
    try:
        import zstandard
    except ImportError:
        raise MissingError(
            f"a file compressed with Zstandard needs zstandard: run `{pip_command('zstandard')}`"
        ) from None
    return zstandard.ZstdDecompressor().stream_reader(raw, read_across_frames=True)


_OPENERS: tuple[tuple[bytes | tuple[bytes, ...], Callable[[IO[bytes]], Any]], ...] = (
    (b"\x1f\x8b", lambda raw: gzip.GzipFile(fileobj=raw)),
    (b"\xfd7zXZ\x00", lzma.LZMAFile),
    (b"BZh", bz2.BZ2File),
    (b"\x28\xb5\x2f\xfd", _zstd),
    ((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE), lambda raw: codecs.EncodedFile(raw, "utf-8", "utf-16")),
)
_BOUNDARY = re.compile(rb"\}[\s,]*(?=[{#])")
_SEARCHED = 2**16
_HEAD_BYTES = 2**16

BOMB_BYTES = 64 << 20
BOMB_TIMES = 100
"""A compressed file may expand to this many times its size, or to BOMB_BYTES if that is more."""


class Piece(Struct, frozen=True, kw_only=True):
    """A part of the text. `line` is the number of its first line, counted from 1."""

    data: bytes
    line: int
    last: bool


class HistorySource:
    """An open history file. Raises UsageError if the file cannot be opened."""

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            self._raw = path.open("rb")
        except OSError as error:
            raise UsageError(f"{path}: can't be read: {error.strerror or error}") from error
        self.size_bytes = path.stat().st_size
        self.cut_short = False
        self._read_bytes = 0
        magic = self._raw.read(8)
        self._raw.seek(0)
        opener = next((opener for begins, opener in _OPENERS if magic.startswith(begins)), None)
        self._file: IO[bytes] = opener(self._raw) if opener else self._raw
        self._head = b""

    def close(self) -> None:
        """Close the file."""
        self._raw.close()

    @property
    def done_bytes(self) -> int:
        """The number of bytes read from the disk so far."""
        return self._raw.tell()

    @property
    def text_bytes(self) -> float:
        """The size of the whole text. For a compressed file this is an estimate."""
        return self._read_bytes * self.size_bytes / max(self.done_bytes, 1)

    def head(self) -> bytes:
        """Return the start of the text without consuming it."""
        if not self._head:
            while len(self._head) < _HEAD_BYTES and (more := self._read(_HEAD_BYTES)):
                self._head += more
            self._head = self._head.removeprefix(codecs.BOM_UTF8)
        return self._head

    def pieces(self, *, by_line: bool, skip: int) -> Iterator[Piece]:
        """Yield the text after the first `skip` bytes. Raises DamagedError if it cannot be decompressed.

        A compressed file that is still being written ends early. That is not an error, but it sets `cut_short`.
        """
        line = 1 + self.head().count(b"\n", 0, skip)
        kept = b""
        blocks = [self._head[at : at + BLOCK_BYTES] for at in range(skip, len(self._head), BLOCK_BYTES)]
        for block in chain(blocks, iter(lambda: self._read(BLOCK_BYTES), b"")):
            kept += block
            # A small file of lines stays in one piece, because each piece has a fixed cost.
            if (len(kept) >= BLOCK_BYTES or not by_line) and (at := last_boundary(kept, by_line=by_line)):
                data, kept = kept[:at], kept[at:]
                yield Piece(data=data, line=line, last=False)
                # `bytes.count` takes five times as long for short lines.
                line += int(np.count_nonzero(np.frombuffer(data, np.uint8) == ord("\n")))
        yield Piece(data=kept, line=line, last=True)

    def _read(self, size: int) -> bytes:
        try:
            block = self._file.read(size)
        except EOFError:
            self.cut_short = True
            return b""
        except (OSError, UnicodeError) as error:
            raise DamagedError(f"{self.path}: can't be read: {error}") from error
        except Exception as error:  # each decompressor has its own exception types
            raise DamagedError(f"{self.path}: can't be decompressed: {error}") from error
        self._read_bytes += len(block)
        if self._read_bytes > max(BOMB_BYTES, BOMB_TIMES * self.size_bytes):
            raise DamagedError(
                f"{self.path}: more than {BOMB_TIMES} times its size when decompressed; if that is right, "
                "decompress it yourself"
            )
        return block


def last_boundary(text: bytes, *, by_line: bool) -> int:
    """Return the last offset between two lines or between two maps, or 0 if there is none."""
    if by_line:
        return text.rfind(b"\n") + 1
    searched = _SEARCHED
    while True:
        found = [match.end() for match in _BOUNDARY.finditer(text, max(0, len(text) - searched))]
        if found or searched >= len(text):
            return found[-1] if found else 0
        searched *= 8
