"""The wire format and exactly-once delivery between the harness and its agent on a remote host.

A frame consists of a header, a JSON object and raw bytes. The header holds the lengths of the other two parts.
JSON cannot represent `bytes` values, so they are moved from the object to the raw part.

Each side numbers its messages and keeps them until the other side acknowledges them. After a reconnect, it resends
the unacknowledged messages. Every message therefore arrives once and in order, unless one side crashes.
"""

import io
import json
import struct
from collections import deque
from typing import Any

MAX_JSON_BYTES = 1 << 20
MAX_RAW_BYTES = 1 << 22

_LENGTHS = struct.Struct("!II")
_RAW = "\0raw"
"""In the JSON, {_RAW: n} stands for the next n raw bytes."""
_ACKNOWLEDGE_EVERY = 64

Frame = dict[str, Any]


class FrameError(Exception):
    """A frame is malformed, too long or out of order."""


def encode(frame: Frame) -> bytes:
    """Serialize a frame; raises FrameError if it is too long."""
    raw = io.BytesIO()
    text = json.dumps(frame, separators=(",", ":"), default=lambda data: {_RAW: raw.write(data)}).encode()
    _check_lengths(len(text), raw.tell())
    return _LENGTHS.pack(len(text), raw.tell()) + text + raw.getvalue()


class FrameDecoder:
    """Reassembles frames from a stream of bytes."""

    def __init__(self) -> None:
        self._data = bytearray()

    def feed(self, chunk: bytes) -> list[Frame]:
        """Return the frames that `chunk` completes; raises FrameError."""
        self._data += chunk
        frames = []
        while len(self._data) >= _LENGTHS.size:
            json_bytes, raw_bytes = _LENGTHS.unpack_from(self._data)
            _check_lengths(json_bytes, raw_bytes)
            json_end = _LENGTHS.size + json_bytes
            end = json_end + raw_bytes
            if len(self._data) < end:
                break
            frames.append(_decode(self._data[_LENGTHS.size : json_end], io.BytesIO(self._data[json_end:end])))
            del self._data[:end]
        return frames


class ReliableStream:
    """One end of the message stream. `received` counts the messages that have arrived from the other end."""

    def __init__(self) -> None:
        self.received = 0
        self._acknowledged = 0
        self._sent = 0
        self._unacknowledged: deque[tuple[int, bytes]] = deque()

    def post(self, message: Frame) -> bytes:
        """Keep a message for resending, and return its encoded frame for the caller to send. Raises FrameError."""
        data = encode({"received": self.received, "number": self._sent + 1, "message": message})
        self._sent += 1
        self._acknowledged = self.received
        self._unacknowledged.append((self._sent, data))
        return data

    def resend(self, received: int) -> bytes:
        """Return all messages that the other side lacks, given how many it has received."""
        self._forget(received)
        return b"".join(data for _, data in self._unacknowledged)

    def take(self, frame: Frame) -> Frame | None:
        """Return the message in a frame, or None for a duplicate or an acknowledgement; raises FrameError."""
        self._forget(frame["received"])
        number = frame.get("number", 0)
        if number <= self.received:
            return None
        if number != self.received + 1:
            raise FrameError(f"message {number} came after message {self.received}")
        self.received = number
        message: Frame = frame["message"]
        return message

    def acknowledgement(self) -> bytes:
        """Return an acknowledgement frame if many received messages are unacknowledged, and b"" otherwise."""
        if self.received - self._acknowledged < _ACKNOWLEDGE_EVERY:
            return b""
        self._acknowledged = self.received
        return encode({"received": self.received})

    def _forget(self, received: int) -> None:
        while self._unacknowledged and self._unacknowledged[0][0] <= received:
            self._unacknowledged.popleft()


def _check_lengths(json_bytes: int, raw_bytes: int) -> None:
    for size, limit in ((json_bytes, MAX_JSON_BYTES), (raw_bytes, MAX_RAW_BYTES)):
        if size > limit:
            raise FrameError(f"a message of {size} bytes is too long; the limit is {limit}")


def _decode(text: bytearray, raw: io.BytesIO) -> Frame:
    try:
        frame = json.loads(text, object_hook=lambda value: raw.read(value[_RAW]) if _RAW in value else value)
    except (ValueError, TypeError, OverflowError, RecursionError) as error:
        raise FrameError(f"a message is malformed: {error}") from error
    if not isinstance(frame, dict):
        raise FrameError("a message is not a JSON object")
    return frame
