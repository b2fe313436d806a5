"""The changes that make the peer's copy equal to the primary's, while the application goes on.

First the names, sizes and owners are made equal, in one step. From then on the peer can repeat each change of the
application. Then each block is compared with the hash that the peer took at the start. A later change has reached
both copies, so a block is equal on both if the rest of it is, and an equal hash shows that.

The caller must hold the application's changes back during each method, and keep the order of all changes.
"""

import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import islice

from nodes.mirror.folder import BLOCK, HASH_BYTES, Change, Entry, MirroredFolder, block_hash

_STEP = 16
"""The number of blocks for which the application waits at a time."""


@dataclass
class _Pending:
    """A file that is compared up to `block`. Its blocks from `end` on are newer than the comparison."""

    hashes: bytes
    end: int
    block: int = 0


class Repairs:
    """One comparison with a peer that has these `entries`, and these `hashes` of each file's blocks."""

    def __init__(
        self, folder: MirroredFolder, entries: Mapping[str, Entry], hashes: Mapping[str, bytes]
    ) -> None:
        self._folder = folder
        ours = folder.entries()
        self.first = list(_structure(ours, entries))
        """The changes to send before any other."""
        self._pending = {
            path: _Pending(hashes.get(path, b""), -(-entry.size // BLOCK))
            for path, entry in ours.items()
            if entry.size
        }

    @property
    def done(self) -> bool:
        """Whether all blocks are compared."""
        return not self._pending

    def step(self) -> list[Change]:
        """Compare some blocks, and return the writes of those that differ."""
        path, file = next(iter(self._pending.items()))
        writes = []
        for number, block in enumerate(islice(self._folder.blocks(path, file.block), _STEP), file.block):
            theirs = file.hashes[number * HASH_BYTES : (number + 1) * HASH_BYTES]
            # Where the peer had no block, it has zeros now.
            if block_hash(block) != theirs if theirs else block.strip(b"\0"):
                writes.append(Change("write", path, (number * BLOCK,), block))
        file.block += _STEP
        if file.block >= file.end:
            del self._pending[path]
        return writes

    def follow(self, change: Change) -> None:
        """Note a change of the application, which may move or remove a file that is not yet compared."""
        if change.call == "unlink":
            self._pending.pop(change.path, None)
        elif change.call == "rename" and change.arguments != (change.path,):
            old, (new,) = change.path, change.arguments
            self._pending.pop(new, None)
            for path in [path for path in self._pending if path == old or path.startswith(f"{old}/")]:
                self._pending[new + path.removeprefix(old)] = self._pending.pop(path)


def _structure(ours: Mapping[str, Entry], theirs: Mapping[str, Entry]) -> Iterator[Change]:
    kept = {
        path: entry
        for path, entry in theirs.items()
        if path in ours and stat.S_IFMT(entry.mode) == stat.S_IFMT(ours[path].mode)
    }
    for path in reversed(list(theirs)):
        if path not in kept:
            yield Change("rmdir" if stat.S_ISDIR(theirs[path].mode) else "unlink", path)
    for path, entry in ours.items():
        old = kept.get(path, entry._replace(size=0))
        if path not in kept:
            yield Change("create", path, (entry.mode, entry.uid, entry.gid))
        if old.size != entry.size:
            yield Change("truncate", path, (entry.size,))
        if old._replace(size=entry.size) != entry:
            yield Change("chown", path, (entry.uid, entry.gid))
            yield Change("chmod", path, (entry.mode,))
