"""Finds strangers on the system's ports: sockets that listen there and belong to no process of the machine.

A remote machine shares its network with everything else on its host. A command that was meant for the run's
server would reach such a stranger, and could destroy its data. The address does not matter: a command on the
machine also reaches 127.0.0.1.
"""

import asyncio
import os
import socket
import struct
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from harness.errors import NodeError

_LOOK_EVERY_S = 0.05
_CPU_SHARE = 0.02
"""On a slow host the watch looks less often, so that it takes at most this part of a processor."""

# See sock_diag(7). /proc/net/tcp has the same facts, but the kernel walks all connections to write it.
_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST, _LISTENING = 4, 20, 0x301, 1 << 10
_REQUEST = struct.Struct("=IHH8xBB2xI48x")
_HEADER = struct.Struct("=IH10xi")
_SOCKET = struct.Struct("=20x2s2x16s40xII")


class _Listener(NamedTuple):
    """A listening TCP socket, and the user who opened it."""

    address: str
    port: int
    uid: int
    inode: int


class PortWatch:
    """Watches the `ports` of the machine `label`. `processes` returns the ids of the machine's processes."""

    def __init__(self, label: str, ports: Mapping[str, int], processes: Callable[[], Collection[int]]):
        self._label = label
        self._names = {port: name for name, port in ports.items()}
        self._processes = processes
        self._proved: set[int] = set()
        self._on_stranger: Callable[[str], None] = lambda _: None

    async def check(self) -> None:
        """Raise NodeError if a stranger listens on one of the ports."""
        if self._names and (stranger := await asyncio.to_thread(self._stranger)):
            self._on_stranger(stranger)
            raise NodeError(stranger)

    async def watch(self, on_stranger: Callable[[str], None]) -> None:
        """Check until a stranger appears. From now on, each check also passes its message to `on_stranger`."""
        self._on_stranger = on_stranger
        with suppress(NodeError):
            while self._names:
                begun_s = time.thread_time()
                unproved = self._has_unproved()
                took_s = time.thread_time() - begun_s
                if unproved:
                    await self.check()
                await asyncio.sleep(max(_LOOK_EVERY_S, took_s / _CPU_SHARE))

    def _has_unproved(self) -> bool:
        """Return whether a listener needs a closer look. This is quick, so it needs no thread."""
        with suppress(OSError):  # the closer look reports the error
            return any(each.port in self._names and each.inode not in self._proved for each in _listeners())
        return True

    def _stranger(self) -> str:
        # Two looks must agree, because a server may fork or die during one of them.
        try:
            first = dict(self._look())
            second = dict(self._look()) if first else {}
        except OSError as error:
            return f"{self._label}: can't list the ports in use (sock_diag): {error}"
        for listener, holder in second.items():
            if listener in first:
                return (
                    f"{self._label}: port {listener.port} is in use by {holder}, which listens on "
                    f"{listener.address} and is not part of this run: stop it, or choose another port with "
                    f"the setting ports.{self._names[listener.port]}"
                )
        return ""

    def _look(self) -> Iterator[tuple[_Listener, str]]:
        for listener in _listeners():
            if listener.port not in self._names or listener.inode in self._proved:
                continue
            own = self._processes()
            everyone = (int(path.name) for path in Path("/proc").iterdir() if path.name.isdecimal())
            if _holder(listener, own):
                self._proved.add(listener.inode)
            elif holder := _holder(listener, everyone):
                yield listener, holder
            # A dying server hides its descriptors, too. An ordinary user's servers all run as that user.
            elif not own or os.geteuid() not in (0, listener.uid):
                yield listener, f"a process of the user {listener.uid}"


def _listeners() -> Iterator[_Listener]:
    """Yield the listening TCP sockets of this network namespace; raises OSError."""
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        for message in _dump(family):
            port, address, uid, inode = _SOCKET.unpack_from(message)
            yield _Listener(socket.inet_ntop(family, address[:size]), int.from_bytes(port), uid, inode)


def _dump(family: int) -> Iterator[bytes]:
    fields = (_SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST, family, socket.IPPROTO_TCP, _LISTENING)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_REQUEST.pack(_REQUEST.size, *fields))
        data = b""
        while data := data or kernel.recv(1 << 16):
            length, kind, status = _HEADER.unpack_from(data)
            if kind != _SOCK_DIAG_BY_FAMILY:  # the end, or an error
                if status < 0:
                    raise OSError(-status, os.strerror(-status))
                return
            yield data[:length]
            data = data[length:]


def _holder(listener: _Listener, pids: Iterable[int]) -> str:
    """Return the name and the id of the first process that has the socket open, or an empty string."""
    for pid in pids:
        with suppress(OSError):  # the process has ended, or belongs to another user
            for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(FileNotFoundError):
                    if descriptor.readlink().name == f"socket:[{listener.inode}]":
                        name = Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
                        return f"{name} (process {pid})"
    return ""
