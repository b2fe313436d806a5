"""Gives each file of a data directory a *salt*, a number that is mixed into all of its checksums.

If the first write to a newly allocated block fails, the file system can show what the block contained before. That
may be part of a deleted or truncated file of the same store, with records that are intact. Their checksums have
another salt, so recovery treats them like any other garbage.

The salts are derived and not random, so that a simulation is reproducible.
"""

import hashlib
from typing import NamedTuple


class Salts(NamedTuple):
    """The source of the salts for one start of a node."""

    identity: str = ""
    """The disk's unique ID."""
    start: int = 0
    """A number that differs for each start on this disk. After a crash, a file's name may be used again."""

    def of_new_file(self, name: str) -> int:
        """Return the salt for a file, which must store it. `name` must be unique within this start."""
        return _derive(f"{self.identity}/{self.start}/{name}")

    def of_disk(self) -> int:
        """Return the salt for a file that is created only once on a disk."""
        return _derive(self.identity)


def _derive(text: str) -> int:
    digest = hashlib.sha256(text.encode()).digest()
    return int.from_bytes(digest[:4], "big") or 1  # 0 would leave the checksums as they are on the network
