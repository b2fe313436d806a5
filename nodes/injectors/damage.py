"""Ends the fault `flush error` after one flush has failed."""

import errno
import threading
from contextlib import suppress
from pathlib import Path

from nodes.injectors import mapper, syscall_errors
from nodes.linux import kernel

_POLL_S = 0.01


class OneShotWatch:
    """Loads the `healthy` table as soon as a flush has failed. Create it before the fault, and start it after.

    The constructor flushes this one disk, so that the fault hits a new write of the system under test.
    """

    def __init__(self, healthy: str, folder: str) -> None:
        self._healthy = healthy
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="watch for a flush error", daemon=True)
        self.struck = 0
        with suppress(OSError), kernel.opened(Path(folder)) as fd:  # it may report an earlier fault's error
            kernel.flush_file_system(fd)
        syscall_errors.begin(errno.EIO)

    def start(self) -> None:
        """Start to watch."""
        self._thread.start()

    def end(self) -> None:
        """Stop watching."""
        self._over.set()
        if self._thread.ident is not None:
            self._thread.join()
        syscall_errors.end(errno.EIO)

    def _watch(self) -> None:
        while not syscall_errors.count(errno.EIO):
            if self._over.wait(_POLL_S):
                return
        mapper.exchange(self._healthy)
        self.struck = 1
