"""A file on a disk that fills up, and a wait for the thread that writes to it."""

import errno
import time
from collections.abc import Callable


class SmallDisk:
    """An unbuffered file on a disk with room for so many bytes; takes at most `chunk` bytes a write."""

    def __init__(self, room: int, chunk: int = 7) -> None:
        self.room, self.chunk, self.data, self.closed = room, chunk, bytearray(), False

    def write(self, data: bytes | memoryview, /) -> int:
        taken = min(len(data), self.chunk, self.room - len(self.data))
        if taken == 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.data += data[:taken]
        return taken

    def close(self) -> None:
        self.closed = True


def wait_for(condition: Callable[[], bool], reason: str, deadline_s: float = 10.0) -> None:
    end = time.monotonic() + deadline_s
    while not condition():
        assert time.monotonic() < end, f"waited {deadline_s} s for: {reason}"
        time.sleep(0.005)
