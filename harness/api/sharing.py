"""Values that the runs of one command make once and then share, such as an initialized database.

Each run has a process of its own. So the values are files in a temporary directory, which only this user can read,
and which ends with the command. A full disk only ends the sharing: each run can make the values itself.
"""

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness.files import Scratch

_DIRECTORY = "ACKED_SHARED_DIRECTORY"


@contextlib.contextmanager
def share() -> Iterator[None]:
    """Share values among the processes that start before the block ends. An inner block changes nothing."""
    if is_on():
        yield
        return
    with Scratch() as directory:
        os.environ[_DIRECTORY] = str(directory)
        try:
            yield
        finally:
            del os.environ[_DIRECTORY]


def is_on() -> bool:
    """Return whether another run may use what this one keeps."""
    return _DIRECTORY in os.environ


def recall(key: str) -> bytes | None:
    """Return the value that a run has kept under `key`, if any."""
    with contextlib.suppress(OSError):
        return _file(key).read_bytes() if is_on() else None
    return None


def keep(key: str, value: bytes) -> bytes:
    """Offer a value to the other runs, and return the one that counts. The first offer wins."""
    if is_on():
        with contextlib.suppress(OSError), tempfile.NamedTemporaryFile(dir=_file(key).parent) as draft:
            draft.write(value)
            draft.flush()
            os.link(draft.name, _file(key))
    return recall(key) or value


def _file(key: str) -> Path:
    return Path(os.environ[_DIRECTORY], hashlib.sha256(key.encode()).hexdigest())
