"""Blocking TCP connections that carry the frames of `nodes.reference.wire`."""

import contextlib
import socket
import struct
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from nodes.reference.text import to_json
from nodes.reference.wire import FrameSplitter, ProtocolError, pack

Message = dict[str, Any]

BROKEN = (OSError, LookupError, TypeError, ValueError, OverflowError)
"""What a broken connection or a malformed message raises."""

MOST_CONNECTIONS = 256


def frame(header: Message, data: bytes = b"") -> bytes:
    """Return a message as bytes."""
    return pack(to_json(header), data)


def spawn(work: Callable[..., object], *arguments: object) -> threading.Thread:
    """Start a thread that does not keep the process alive."""
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


class Connection:
    """One thread may receive while others send. All methods raise OSError.

    `receive` fails after `silence_s` without a byte. `send` has no time-out, but `shut_down` ends it.
    """

    def __init__(self, connected: socket.socket, silence_s: float) -> None:
        self._socket = connected
        self._splitter = FrameSplitter()
        self._frames: deque[tuple[Message, bytes]] = deque()
        self._sending = threading.Lock()
        self.source: str = connected.getpeername()[0]
        connected.settimeout(None)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        timeval = struct.pack("ll", *divmod(round(silence_s * 1e6), 1_000_000))
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeval)

    @classmethod
    def open(cls, address: tuple[str, int], silence_s: float, *, source: str | None = None) -> "Connection":
        """Connect, within `silence_s`."""
        return cls(socket.create_connection(address, silence_s, (source, 0) if source else None), silence_s)

    def send(self, frames: bytes) -> None:
        """Send whole frames."""
        with self._sending:
            self._socket.sendall(frames)

    def receive(self) -> tuple[Message, bytes]:
        """Return the next message and its data."""
        while not self._frames:
            try:
                if not (data := self._socket.recv(1 << 18)):
                    raise ConnectionError("the other end closed the connection")
                self._frames.extend(self._splitter.feed(data))
            except BlockingIOError:
                raise TimeoutError("the other end is silent") from None
            except ProtocolError as error:
                raise ConnectionError(str(error)) from error
        return self._frames.popleft()

    def ask(self, request: Message) -> Message:
        """Send a request and return its answer. A refusal raises ConnectionRefusedError."""
        self.send(frame(request))
        answer, _ = self.receive()
        if "refused" in answer:
            raise ConnectionRefusedError(answer["refused"])
        return answer

    def shut_down(self) -> None:
        """Make every call fail, also those that wait now."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Release the socket. Only the thread that receives may call this."""
        self.shut_down()
        with self._sending:
            self._socket.close()


def listen(address: tuple[str, int]) -> socket.socket:
    """Return a socket that listens on one address only."""
    return socket.create_server(address, family=socket.AF_INET6 if ":" in address[0] else socket.AF_INET)


def serve(
    listener: socket.socket, answer: Callable[[Message, Connection], Message], silence_s: float
) -> None:
    """Answer requests for ever, with a thread for each connection. An answer repeats the request's `id`."""
    free = threading.Semaphore(MOST_CONNECTIONS)

    def converse(accepted: socket.socket) -> None:
        with (
            contextlib.suppress(*BROKEN),
            accepted,
            contextlib.closing(Connection(accepted, silence_s)) as connection,
        ):
            while True:
                request, _ = connection.receive()
                connection.send(frame({"id": request.get("id"), **answer(request, connection)}))
        free.release()

    while free.acquire():
        try:
            spawn(converse, listener.accept()[0])
        except OSError:  # no descriptor is left, or the caller has gone
            free.release()
            time.sleep(0.1)
