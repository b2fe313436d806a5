"""The primary of the file mirror. It streams file changes to the secondary server, which is called its *peer*.

On each new connection, the peer sends a hash of every block in its copy. `Repairs` then resynchronizes that copy
while the application keeps running. First, the names, sizes and owners of all files are made equal, so that the
peer can apply the application's new changes. Then each block whose hash differs is sent.

The messages on a connection are, in order:

1. The peer sends `entry` messages with the metadata and block hashes of each file, and then `surveyed`.
2. The primary sends `begin`, then the repairs mixed with the application's changes and flushes, then `repaired`.
3. When the peer has confirmed `repaired`, the primary sends `marker`. Once the peer has flushed its files and
   confirmed the marker, it counts as a copy. `PrimaryTerm` decides when to send the marker and when a flush may
   return.

Each message that the primary sends in steps 2 and 3, and each later change or flush, has a sequence number, its
*position*. Only `begin` carries that number. The peer counts from there, and sends positions back in `confirm`
messages. Heartbeats have no position. Heartbeats and confirmations carry a *mark*, a counter that detects outdated
copies (see `side`). It is unrelated to the marker.

A thread that needs both `_order` and `node.lock` takes `_order` first.
"""

import contextlib
import errno
import stat
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice

from nodes.mirror.files import BLOCK, HASH_BYTES, Change, Entry, MirroredDirectory, block_hash
from nodes.mirror.flush_rules import MirrorMode, PrimaryTerm
from nodes.mirror.network import BROKEN, Connection, Message, frame, spawn
from nodes.mirror.node import MirrorNode
from nodes.mirror.side import MARK_S

QUEUE_BYTES = 2 << 20
"""The application is blocked while this many bytes are waiting to be sent."""

BATCH_BYTES = 1 << 18
"""Queued changes are sent at the next flush or heartbeat, or as soon as they reach this size."""

_GIVE_WAY_S = 1e-4
"""A pause between batches. Without it, repairs could starve the application, as Python's locks are unfair."""


class _Link:
    """A connection to the peer and its send queue. Changes are queued only after `repairs` is set."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.queue = bytearray()
        self.urgent = False
        self.repairs: Repairs | None = None


class MirrorPrimary:
    """Acts as the primary until its lease is lost. After that, every file operation fails with EIO."""

    def __init__(self, node: MirrorNode, term: PrimaryTerm) -> None:
        self.directory = node.directory
        self._node = node
        self._term = term
        self._rules = node.settings.rules
        self._order = threading.Lock()
        """Held while a change is applied and queued, so that both servers see changes in the same order."""
        self._filled = threading.Condition(node.lock)
        """Notified when the queue must be sent at once."""
        self._drained = threading.Condition(node.lock)
        """Notified when the queue has been emptied."""
        self._confirmed = threading.Condition(node.lock)
        """Notified when the peer has sent a confirmation."""
        self._link: _Link | None = None
        self._position = node.position = 0

    def is_active(self) -> bool:
        """Return whether this server is still the primary."""
        with self._node.lock:
            return self._term.is_active(time.monotonic())

    def require_active(self) -> None:
        """Raise OSError unless this server is still the primary."""
        if not self.is_active():
            raise OSError(errno.EIO, "this side is no longer the primary")

    @contextlib.contextmanager
    def changing(self) -> Iterator[Callable[[Change], None]]:
        """Block other changes, and yield a function that the caller must call with each change that it makes."""
        with self._order:
            with self._node.lock:
                self._await_room()
                self.require_active()
            yield self._add_change

    def flush(self, path: str, file: int, *, data_only: bool) -> None:
        """Flush a file on both servers, and wait for the peer if the mode requires it. Raises OSError."""
        node = self._node
        term = self._term
        with self._order, node.lock:
            position = self._add({"op": "flush", "path": path, "data_only": data_only}, urgent=True)
            term.begin_flush(position, time.monotonic())
        try:
            self.directory.flush(file, data_only=data_only)
        finally:
            self.require_active()
        with node.lock:
            while not term.end_flush(position, time.monotonic()):
                self.require_active()
                self._confirmed.wait(self._rules.heartbeat_s)
            if term.alone:
                node.alone_s = time.monotonic()

    def keep_streaming(self) -> None:
        """Send changes to the peer for as long as this server is the primary."""
        self._keep_connected("stream", self._stream)

    def keep_renewing(self) -> None:
        """Keep asking the peer to renew the lease, on a separate connection that file changes cannot delay."""
        self._keep_connected("lease", self._renew)

    def close(self) -> None:
        """Step down, and wait until any file change that is in progress has finished."""
        with self._node.lock:
            self._term.end()
            self._break(self._link)
        with self._order:
            self._node.position = None

    def _keep_connected(self, subject: str, use: Callable[[Connection], None]) -> None:
        node = self._node
        while self.is_active():
            try:
                with node.connect(
                    node.settings.peer_of(node.side.name), self._rules.takeover_s
                ) as connection:
                    use(connection)
            except BROKEN as error:
                node.log.write(subject, error)
            time.sleep(self._rules.heartbeat_s)

    def _renew(self, connection: Connection) -> None:
        request = {"op": "renew", "generation": self._term.generation}
        while self.is_active():
            asked_s = time.monotonic()
            if connection.ask(request)["renewed"]:
                with self._node.lock:
                    self._term.renew(asked_s, time.monotonic())
            time.sleep(self._rules.heartbeat_s)

    def _stream(self, connection: Connection) -> None:
        """Read the peer's file list, block hashes and confirmations until the connection breaks."""
        node = self._node
        with node.lock:
            self.require_active()  # If this term has ended, the state read below may belong to a later term.
            request = {"op": "stream", "record": node.side.desired.acted, "mark": node.side.saved_mark}
        answer = connection.ask(request | {"rules": self._rules})
        if "ahead" in answer:
            node.receive_mark(answer["ahead"])
            raise OSError(
                "the peer's copy is newer, so this side overwrites nothing. Was it restored from a snapshot?"
            )
        node.log.write("stream", "connected")
        link = _Link(connection)
        self._link = link
        spawn(self._send, link)
        entries = dict[str, Entry]()
        hashes = dict[str, list[bytes]]()
        try:
            while self.is_active():
                message, data = connection.receive()
                if message["op"] == "confirm":
                    self._take_confirmation(link, message)
                elif message["op"] == "entry":
                    entries[message["path"]] = Entry(*message["entry"])
                    hashes.setdefault(message["path"], []).append(data)
                else:  # the peer's list is complete
                    joined_hashes = {path: b"".join(hashes.pop(path)) for path in entries}
                    spawn(self._repair, link, entries, joined_hashes)
        finally:
            with node.lock:
                self._break(link)

    def _take_confirmation(self, link: _Link, message: Message) -> None:
        term = self._term
        with self._node.lock:
            if self._link is link:
                self._node.receive_mark(message["mark"])
                term.confirm(message["position"])
                self._confirmed.notify_all()
                if term.wants_marker:
                    term.mark(self._add({"op": "marker"}, urgent=True))

    def _send(self, link: _Link) -> None:
        """Send the queue whenever it is urgent or a heartbeat is due, until `link` is dropped."""
        due_s = 0.0
        with contextlib.suppress(OSError):  # the receiving thread handles a broken connection
            while self._link is link:
                with self._node.lock:
                    self._filled.wait_for(lambda: link.urgent, due_s - time.monotonic())
                    now_s = time.monotonic()
                    if now_s >= due_s:
                        link.queue += frame({"op": "heartbeat", "mark": self._node.side.saved_mark})
                        due_s = now_s + min(self._rules.heartbeat_s, MARK_S / 4)
                    batch = bytes(link.queue)
                    link.queue = bytearray()
                    link.urgent = False
                    self._drained.notify_all()
                link.connection.send(batch)

    def _repair(self, link: _Link, entries: dict[str, Entry], hashes: dict[str, bytes]) -> None:
        """Queue `begin`, the repairs and `repaired`. The application can make changes between the batches."""
        lock = self._node.lock
        try:
            with self._order:
                repairs = Repairs(self.directory, entries, hashes)
                with lock:
                    if self._link is not link:
                        return
                    link.repairs = repairs
                    self._add({"op": "begin", "position": self._position + 1})
                    self._add_repairs(link, repairs.first)
            while self._link is link:
                with lock:  # Leave half of the queue for the application's changes.
                    self._drained.wait_for(lambda: len(link.queue) < QUEUE_BYTES // 2)
                with self._order:
                    if repairs.done:
                        break
                    self._add_repairs(link, repairs.next_batch())
                time.sleep(_GIVE_WAY_S)
            with lock:
                if self._link is link:
                    self._term.repaired(self._add({"op": "repaired"}, urgent=True))
        except OSError as error:
            self._node.log.write("repairs", error)
            link.connection.shut_down()

    def _add_repairs(self, link: _Link, changes: list[Change]) -> None:
        with self._node.lock:
            if self._link is link:
                for change in changes:
                    self._add({"op": "change", "change": change[:3]}, change.data)

    def _add_change(self, change: Change) -> None:
        with self._node.lock:
            if self._link and self._link.repairs:
                self._link.repairs.follow(change)
            self._add({"op": "change", "change": change[:3]}, change.data)

    def _add(self, message: Message, data: bytes = b"", *, urgent: bool = False) -> int:
        """Queue a message if the peer is ready, and return its sequence number. The caller holds `node.lock`."""
        self._position += 1
        self._node.position = self._position
        link = self._link
        if link and link.repairs:
            link.queue += frame(message, data)
            if urgent or len(link.queue) >= BATCH_BYTES:
                link.urgent = True
                self._filled.notify()
        return self._position

    def _await_room(self) -> None:
        """Wait while the queue is full. After a timeout, disconnect the peer if the primary may run without it."""
        needs_peer = self._rules.mode is not MirrorMode.ASYNC and self._rules.alone_after_s is None
        limit_s = None if needs_peer else self._rules.takeover_s
        link = self._link
        if link and not self._drained.wait_for(lambda: len(link.queue) < QUEUE_BYTES, limit_s):
            self._break(link)

    def _break(self, link: _Link | None) -> None:
        """Drop a connection and its queue. The next resynchronization sends what the peer has missed."""
        if link is not None and link is self._link:
            self._link = None
            self._term.disconnect()
            link.connection.shut_down()
            link.queue.clear()
            self._drained.notify_all()


_BATCH_BLOCKS = 16
"""The number of blocks that are compared in one batch, during which the application is blocked."""


@dataclass
class _Pending:
    """A file whose blocks from `block` up to `end` have not been compared yet."""

    hashes: bytes
    end: int
    block: int = 0


class Repairs:
    """Computes the changes that resynchronize a peer, given the peer's `entries` and block `hashes`.

    The caller must block the application's changes during each method call, and must send the repairs and the
    application's changes in the order in which they were produced.
    """

    def __init__(
        self, directory: MirroredDirectory, entries: Mapping[str, Entry], hashes: Mapping[str, bytes]
    ) -> None:
        self._directory = directory
        ours = directory.entries()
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

    def next_batch(self) -> list[Change]:
        """Compare the next few blocks, and return a write for each block that differs."""
        path, file = next(iter(self._pending.items()))
        writes = []
        for number, block in enumerate(
            islice(self._directory.blocks(path, file.block), _BATCH_BLOCKS), file.block
        ):
            theirs = file.hashes[number * HASH_BYTES : (number + 1) * HASH_BYTES]
            # If the peer sent no hash, its file was too short, and `self.first` has padded the file with zeros.
            differs = block_hash(block) != theirs if theirs else block.strip(b"\0")
            if differs:
                writes.append(Change("write", path, (number * BLOCK,), block))
        file.block += _BATCH_BLOCKS
        if file.block >= file.end:
            del self._pending[path]
        return writes

    def follow(self, change: Change) -> None:
        """Note a change made by the application, which may rename or remove a file that is not yet compared."""
        if change.call == "unlink":
            self._pending.pop(change.path, None)
        elif change.call == "rename" and change.arguments != (change.path,):
            old = change.path
            (new,) = change.arguments
            self._pending.pop(new, None)
            for path in [path for path in self._pending if path == old or path.startswith(f"{old}/")]:
                self._pending[new + path.removeprefix(old)] = self._pending.pop(path)


def _structure(ours: Mapping[str, Entry], theirs: Mapping[str, Entry]) -> Iterator[Change]:
    """Yield the changes that give the peer's files the same names, types, sizes, owners and modes as ours."""
    common = {
        path: entry
        for path, entry in theirs.items()
        if path in ours and stat.S_IFMT(entry.mode) == stat.S_IFMT(ours[path].mode)
    }
    for path in reversed(list(theirs)):
        if path not in common:
            yield Change("rmdir" if stat.S_ISDIR(theirs[path].mode) else "unlink", path)
    for path, entry in ours.items():
        old = common.get(path, entry._replace(size=0))
        if path not in common:
            yield Change("create", path, (entry.mode, entry.uid, entry.gid))
        if old.size != entry.size:
            yield Change("truncate", path, (entry.size,))
        if old._replace(size=entry.size) != entry:
            yield Change("chown", path, (entry.uid, entry.gid))
            yield Change("chmod", path, (entry.mode,))
