"""Authenticated, blocking TCP connections between the machines of the file mirror.

A connection begins with a handshake. The two ends exchange nonces, and then each proves with an HMAC that it knows
the shared secret. The client sends its proof first, so an unauthenticated client receives nothing that it could
use to guess the secret offline.
"""

import contextlib
import hmac
import math
import secrets
import socket
import struct
import threading
import time
from collections import deque
from collections.abc import Callable, Container
from typing import Any

from nodes.reference.wire import FrameSplitter, ProtocolError, pack, to_json

Message = dict[str, Any]

BROKEN = (OSError, LookupError, TypeError, ValueError, OverflowError)
"""The exceptions that a broken connection or a malformed message can raise."""

MAX_UNAUTHENTICATED = 128
"""The maximum number of unauthenticated connections that a server keeps open."""

_HANDSHAKE_BYTES = 512


def auth_proofs(secret: str, address: tuple[str, int], *nonces: object) -> list[str]:
    """Return the proofs (HMACs) that the client and the server must send. `address` is that of the server."""
    texts = (to_json([role, address, nonces]) for role in ("caller", "called"))
    return [hmac.digest(secret.encode(), text, "sha256").hex() for text in texts]


def require_proof(message: Message, expected: str) -> None:
    """Raise PermissionError unless the message has the expected proof."""
    if not hmac.compare_digest(to_json(message.get("evidence")), to_json(expected)):
        raise PermissionError("the other end uses a different secret")


def frame(header: Message, data: bytes = b"") -> bytes:
    """Return a message as bytes."""
    return pack(to_json(header), data)


def spawn(work: Callable[..., object], *arguments: object) -> threading.Thread:
    """Start a thread that does not keep the process alive."""
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


class Connection:
    """A connection on which one thread may receive while others send. All methods can raise OSError.

    `receive` fails if no data arrives for `silence_s`. `send` has no timeout, but `shut_down` interrupts it.
    """

    def __init__(self, connected: socket.socket, source: str, silence_s: float) -> None:
        self._socket = connected
        self._splitter = FrameSplitter()
        self._frames: deque[tuple[Message, bytes]] = deque()
        self._sending = threading.Lock()
        self._allowed_bytes = math.inf
        self.source = source
        connected.settimeout(None)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        timeval = struct.pack("ll", *divmod(round(silence_s * 1e6), 1_000_000))
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeval)

    @classmethod
    def open(
        cls, address: tuple[str, int], secret: str, silence_s: float, *, source: str | None = None
    ) -> "Connection":
        """Connect within `silence_s`, and perform the client's part of the handshake."""
        connected = socket.create_connection(address, silence_s, (source, 0) if source else None)
        self = cls(connected, address[0], silence_s)
        nonce = secrets.token_hex(16)
        try:
            ours, theirs = auth_proofs(secret, address, nonce, self.ask({"nonce": nonce}).get("nonce"))
            require_proof(self.ask({"evidence": ours}), theirs)
        except OSError:
            self.close()
            raise
        return self

    def admit(self, address: tuple[str, int], secret: str) -> None:
        """Perform the server's part of the handshake. `address` is the address on which the server listens."""
        self._allowed_bytes = _HANDSHAKE_BYTES
        request, _ = self.receive()
        nonce = secrets.token_hex(16)
        theirs, ours = auth_proofs(secret, address, request.get("nonce"), nonce)
        self.reply(request, {"nonce": nonce})
        request, _ = self.receive()
        try:
            require_proof(request, theirs)
        except PermissionError:
            self.reply(request, {"refused": "wrong secret"})
            raise
        self._allowed_bytes = math.inf
        self.reply(request, {"evidence": ours})

    def send(self, frames: bytes) -> None:
        """Send whole frames."""
        with self._sending:
            self._socket.sendall(frames)

    def receive(self) -> tuple[Message, bytes]:
        """Return the next message and its data."""
        while not self._frames:
            try:
                data = self._socket.recv(1 << 18)
                if not data:
                    raise ConnectionError("the other end closed the connection")
                self._allowed_bytes -= len(data)
                if self._allowed_bytes < 0:
                    raise ConnectionError("the other end sent too much data before authenticating")
                self._frames.extend(self._splitter.feed(data))
            except BlockingIOError:
                raise TimeoutError("timed out waiting for the other end") from None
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

    def reply(self, request: Message, answer: Message) -> None:
        """Send an answer, which repeats the request's `id`."""
        self.send(frame({"id": request.get("id"), **answer}))

    def shut_down(self) -> None:
        """Make all calls fail, including calls that are currently blocked."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Release the socket. Only the thread that calls `receive` may call this method."""
        self.shut_down()
        with self._sending:
            self._socket.close()


def serve(
    address: tuple[str, int],
    answer: Callable[[Message, Connection], Message],
    silence_s: float,
    *,
    secret: str | None,
    machines: Container[str] = (),
) -> None:
    """Answer requests forever, with one thread per connection. If `secret` is None, clients are not authenticated.

    When too many connections are unauthenticated, one is closed, preferably from an address outside `machines`.
    """
    listener = socket.create_server(address, family=socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
    unauthenticated: dict[Connection, None] = {}

    def converse(connection: Connection) -> None:
        with contextlib.suppress(*BROKEN), contextlib.closing(connection):
            try:
                if secret is not None:
                    connection.admit(address, secret)
            finally:
                unauthenticated.pop(connection, None)
            while True:
                request, _ = connection.receive()
                connection.reply(request, answer(request, connection))

    while True:
        try:
            accepted, (source, *_) = listener.accept()
        except OSError:  # no descriptor is left
            time.sleep(0.1)
            continue
        waiting = unauthenticated.copy()  # other threads change the original
        if len(waiting) >= MAX_UNAUTHENTICATED:
            oldest = min(waiting, key=lambda other: other.source in machines)
            unauthenticated.pop(oldest, None)
            oldest.shut_down()
        connection = Connection(accepted, source, silence_s)
        unauthenticated[connection] = None
        spawn(converse, connection)
