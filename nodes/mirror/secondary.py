"""The secondary's end of the stream: it repeats the primary's calls and flushes, one after the other.

No change is made before every earlier flush has ended. So the copy is always a state that a power cut could have
left on the primary's disk. That holds from the marker on. Before it, the copy is marked as inconsistent.
"""

import contextlib
import errno
import time
from collections.abc import Iterator
from itertools import islice
from typing import NoReturn

from nodes.mirror.files import Change, block_hash
from nodes.mirror.flush_rules import MirrorMode
from nodes.mirror.network import Connection, Message, frame, spawn
from nodes.mirror.node import MirrorNode
from nodes.mirror.side import MARK_S, Stream

_HASHES = 1 << 16
"""The most hashes in one message."""


class Secondary:
    """Follows one stream. The caller holds the node's `role`."""

    def __init__(self, node: MirrorNode, stream: Stream, connection: Connection) -> None:
        self._node, self._stream, self._connection = node, stream, connection
        self._position = self._confirmed = -1
        self._repairing = False
        self._heard_s = self._busy_s = 0.0
        """When the side last heard a mark, and until when the next one gives way to flushes."""

    def follow(self) -> NoReturn:
        """Send the survey, and then repeat what comes. Ends with one of `network.BROKEN`."""
        node = self._node
        spawn(self._keep_confirming)
        try:
            self._survey()
            while True:
                message, data = self._connection.receive()
                self._require()
                if message["op"] == "heartbeat":
                    if (now_s := time.monotonic()) >= self._busy_s:
                        self._heard_s = now_s
                        node.hear_mark(message["mark"])
                    self._confirm()
                else:
                    self._position = message.get("position", self._position + 1)
                    self._repeat(message, data)
                    node.position = self._position if self._stream.marked else None
        finally:
            node.position = None

    def _survey(self) -> None:
        for path, entry in self._node.directory.reload().items():
            hashes = self._hashes(path) if entry.size else iter(())
            while True:
                some = list(islice(hashes, _HASHES))
                self._connection.send(frame({"op": "entry", "path": path, "entry": entry}, b"".join(some)))
                if len(some) < _HASHES:
                    break
        self._connection.send(frame({"op": "surveyed"}))

    def _hashes(self, path: str) -> Iterator[bytes]:
        """Yield the hashes of a file. A file that the disk can't read is removed, so the next stream sends it."""
        try:
            yield from map(block_hash, self._node.directory.blocks(path))
        except OSError as error:
            if error.errno == errno.EIO:
                self._begin_repairs()
                self._node.directory.apply(Change("unlink", path))
            raise

    def _begin_repairs(self) -> None:
        with self._node.lock:
            self._require()
            self._node.side.begin_repairs()
            self._node.await_saved(self._lasts)
        self._repairing = True

    def _repeat(self, message: Message, data: bytes) -> None:
        node = self._node
        match message["op"]:
            case "change":
                if not (self._stream.marked or self._repairing):
                    self._begin_repairs()
                call, path, arguments = message["change"]
                node.directory.apply(Change(call, path, arguments, data))
            case "flush" if self._stream.marked:
                if node.settings.rules.mode is MirrorMode.SEMI_SYNC_MEMORY:
                    self._confirm()
                self._flush(message)
                if node.settings.rules.mode is MirrorMode.SYNC:
                    self._confirm()
            case "repaired":
                self._confirm()
            case "marker":
                node.directory.flush_all()  # an equal hash may have come from the page cache
                with node.lock:
                    self._require()
                    node.side.end_repairs()
                    node.await_saved(self._lasts)
                self._confirm()

    def _flush(self, message: Message) -> None:
        """Repeat a flush. While flushes keep a slow disk busy, marks get only a tenth of its time."""
        began_s = time.monotonic()
        self._node.directory.flush_path(message["path"], data_only=message["data_only"])
        now_s = time.monotonic()
        self._busy_s = min(now_s + MARK_S / 4, self._heard_s + 10 * (now_s - began_s))

    def _confirm(self) -> None:
        self._confirmed = self._position
        self._connection.send(self._confirmation())

    def _confirmation(self) -> bytes:
        return frame({"op": "confirm", "position": self._confirmed, "mark": self._node.side.saved_mark})

    def _keep_confirming(self) -> None:
        """Show that this side lives while its disk keeps it busy."""
        with contextlib.suppress(OSError):
            while self._lasts():
                time.sleep(self._node.settings.rules.lease_s / 2)
                self._connection.send(self._confirmation())

    def _lasts(self) -> bool:
        return self._node.side.stream is self._stream

    def _require(self) -> None:
        if not self._lasts():
            raise OSError("this side no longer follows that stream")
