"""A JetStream client. Each list is one subject of one stream, and each element is a message."""

import asyncio
import contextlib
import json
from collections.abc import Sequence
from typing import Any

from nats.aio.client import Client as Connection
from nats.errors import Error as NatsError
from nats.errors import NoRespondersError

from harness.api import DoesNotExist, Machine, NodeError, OperationFailed, Reply
from harness.api.servers import cannot_connect, endpoint

STREAM = "acked"
DIRECT_GET = f"$JS.API.DIRECT.GET.{STREAM}"

_STREAM_NOT_FOUND = 10059
_BATCH = 500
_NO_TIMEOUT_S = 3600.0
"""The driver demands a time-out, but the caller's own time-out should decide."""


class NatsClient:
    """A client of one server. The driver never reconnects, so no message is buffered or sent twice.

    A batched read during a write can deadlock NATS 2.12.1. So without `batch_reads` the client uses batches only
    to read several lists, which a run does after the writes have ended.
    """

    def __init__(
        self,
        machine: Machine,
        *,
        port: int,
        batch_reads: bool = False,
        user: str | None = None,
        password: str | None = None,
    ) -> None:
        self._machine = machine
        self._port = port
        self._batch_reads = batch_reads
        self._user = user
        self._password = password
        self._connection: Connection | None = None
        self._error: Exception | None = None

    async def append(self, key: str, element: int) -> Reply:
        """Publish a message and wait for the acknowledgement, which does not name the server that sent it."""
        try:
            answer = await self.request(_subject(key), element)
        except NoRespondersError as error:
            raise await self._failure("the stream has no leader") from error
        if not answer.get("seq"):
            raise NodeError(f"{self._machine.name}: not an acknowledgement: {answer}")
        return Reply()

    async def get(self, key: str) -> Reply:
        """Read a list from this server's replica."""
        return Reply(value=await self._read(key, batched=self._batch_reads), node=self._machine.name)

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists from this server's replica."""
        batched = self._batch_reads or len(keys) > 1
        return Reply(value=[await self._read(key, batched=batched) for key in keys], node=self._machine.name)

    async def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            with contextlib.suppress(NatsError, OSError, RuntimeError):
                await connection.close()

    async def request(self, subject: str, body: object) -> dict[str, Any]:
        """Send one JSON request. An error in the answer is no definite failure, unless the stream is unknown."""
        connection = await self._connected()
        message = await connection.request(subject, json.dumps(body).encode(), timeout=_NO_TIMEOUT_S)
        answer: dict[str, Any] = json.loads(message.data)
        if error := answer.get("error"):
            kind = DoesNotExist if error.get("err_code") == _STREAM_NOT_FOUND else NodeError
            raise kind(f"{self._machine.name}: {error.get('description')}")
        return answer

    async def _connected(self) -> Connection:
        if self._connection is None or not self._connection.is_connected:
            await self.close()
            self._connection, self._error = Connection(), None
            try:
                await self._connection.connect(
                    f"nats://{endpoint(self._machine, self._port)}",
                    user=self._user,
                    password=self._password,
                    allow_reconnect=False,
                    max_reconnect_attempts=1,
                    reconnect_time_wait=0,
                    error_cb=self._note,
                )
            except (NatsError, OSError) as error:
                raise cannot_connect(self._machine.name, self._error or error) from error
        return self._connection

    async def _note(self, error: Exception) -> None:
        """Keep the driver's error instead of logging it. After a failed connect it raises only "no servers"."""
        self._error = error

    async def _read(self, key: str, *, batched: bool) -> list[int]:
        """Read a subject by direct gets. A server before 2.11 ignores `batch`, and sends one message."""
        connection = await self._connected()
        inbox = await connection.subscribe(connection.new_inbox())
        elements: list[int] = []
        sequence, ask = 1, True
        try:
            while True:
                if ask:
                    request = {
                        "seq": sequence,
                        "next_by_subj": _subject(key),
                        "batch": _BATCH if batched else 0,
                    }
                    await connection.publish(DIRECT_GET, json.dumps(request).encode(), reply=inbox.subject)
                message = await inbox.next_msg(timeout=None)
                headers = message.headers or {}
                match headers.get("Status"):
                    case None:
                        elements.append(int(message.data))
                        sequence, ask = int(headers["Nats-Sequence"]) + 1, "Nats-Num-Pending" not in headers
                    case "204":  # the end of a batch
                        ask = True
                    case "404":  # no further message
                        return elements
                    case "503":
                        raise await self._failure("its replica does not serve reads")
                    case _:
                        raise NodeError(f"{self._machine.name} answered a read with {headers}")
        finally:
            with contextlib.suppress(NatsError):
                await inbox.unsubscribe()

    async def _failure(self, reason: str) -> OperationFailed:
        """Return the error for a request that had no recipient: DoesNotExist if the stream is gone."""
        with contextlib.suppress(NatsError, NodeError, OperationFailed, TimeoutError):
            try:
                await asyncio.wait_for(self.request(f"$JS.API.STREAM.INFO.{STREAM}", {}), 0.5)
            except DoesNotExist as error:
                return error
        return OperationFailed(f"{self._machine.name}: {reason}")


def _subject(key: str) -> str:
    """Return the subject of a list. Dots, spaces and wildcards have a meaning in subjects, so keys are in hex."""
    return f"{STREAM}.{key.encode().hex()}"
