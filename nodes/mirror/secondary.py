"""The secondary of the file mirror. It replays the primary's stream of file changes and flush requests, in order.

A change is applied only after all earlier flushes have completed. The secondary's files are therefore always in a
state that a crash of the primary could have produced. The exception is resynchronization, during which the copy
is recorded as inconsistent.

The primary's heartbeats carry a *mark*, a counter that detects outdated copies. The secondary saves it to disk.

During resynchronization, the primary sends *repairs*, which are changes that make this copy equal to its own. The
message `repaired` follows the last one. The message `marker` then ends the resynchronization, and sets
`Stream.marked`. Flush requests before the marker are skipped, because the marker flushes all files.

Each message except a heartbeat has a sequence number, its *position*. Only the first, `begin`, carries that
number, and the secondary counts from there. A confirmation covers all messages up to its position.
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
"""The maximum number of hashes in one message."""


class Secondary:
    """Applies one stream from the primary. The caller must hold the lock `MirrorNode.role`."""

    def __init__(self, node: MirrorNode, stream: Stream, connection: Connection) -> None:
        self._node = node
        self._stream = stream
        self._connection = connection
        self._position = self._confirmed = -1
        self._repairing = False
        self._heard_s = self._busy_s = 0.0
        """`_heard_s` is the time at which a mark was last accepted. Marks are ignored until the time `_busy_s`."""

    def follow(self) -> NoReturn:
        """Send the file list and block hashes, and then apply the stream. Ends only by raising an exception."""
        node = self._node
        spawn(self._keep_confirming)
        try:
            self._send_file_list()
            while True:
                message, data = self._connection.receive()
                self._require_active()
                if message["op"] == "heartbeat":
                    if (now_s := time.monotonic()) >= self._busy_s:
                        self._heard_s = now_s
                        node.receive_mark(message["mark"])
                    self._confirm()
                else:
                    self._position = message.get("position", self._position + 1)
                    self._apply(message, data)
                    node.position = self._position if self._stream.marked else None
        finally:
            node.position = None

    def _send_file_list(self) -> None:
        for path, entry in self._node.directory.reload().items():
            hashes = self._hashes(path) if entry.size else iter(())
            while True:
                batch = list(islice(hashes, _HASHES))
                self._connection.send(frame({"op": "entry", "path": path, "entry": entry}, b"".join(batch)))
                if len(batch) < _HASHES:
                    break
        self._connection.send(frame({"op": "surveyed"}))

    def _hashes(self, path: str) -> Iterator[bytes]:
        """Yield a file's block hashes. An unreadable file is deleted, so that the primary sends it again."""
        try:
            yield from map(block_hash, self._node.directory.blocks(path))
        except OSError as error:
            if error.errno == errno.EIO:
                self._begin_repairs()
                self._node.directory.apply(Change("unlink", path))
            raise

    def _begin_repairs(self) -> None:
        """Mark the copy as inconsistent, and wait until that is on disk. No file may change before then."""
        with self._node.lock:
            self._require_active()
            self._node.side.begin_repairs()
            self._node.await_saved(self._is_active)
        self._repairing = True

    def _apply(self, message: Message, data: bytes) -> None:
        """Apply one message other than a heartbeat. The mode decides when a flush is confirmed."""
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
                node.directory.flush_all()  # Blocks that needed no repair may still be only in the page cache.
                with node.lock:
                    self._require_active()
                    node.side.end_repairs()
                    node.await_saved(self._is_active)
                self._confirm()

    def _flush(self, message: Message) -> None:
        """Perform a flush. Then briefly ignore marks, because saving a mark would delay the next flush."""
        began_s = time.monotonic()
        self._node.directory.flush_path(message["path"], data_only=message["data_only"])
        now_s = time.monotonic()
        # Marks are ignored only until ten times the duration of this flush has passed since the last accepted
        # mark, so that a steady series of flushes cannot block them forever.
        self._busy_s = min(now_s + MARK_S / 4, self._heard_s + 10 * (now_s - began_s))

    def _confirm(self) -> None:
        self._confirmed = self._position
        self._connection.send(self._confirmation())

    def _confirmation(self) -> bytes:
        return frame({"op": "confirm", "position": self._confirmed, "mark": self._node.side.saved_mark})

    def _keep_confirming(self) -> None:
        """Repeat the last confirmation periodically, so that a slow disk does not make the primary time out."""
        with contextlib.suppress(OSError):
            while self._is_active():
                time.sleep(self._node.settings.rules.lease_s / 2)
                self._connection.send(self._confirmation())

    def _is_active(self) -> bool:
        return self._node.side.stream is self._stream

    def _require_active(self) -> None:
        if not self._is_active():
            raise OSError("this server no longer replicates from that connection")
