"""An asyncio client for the reference store. It finds the primary automatically."""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Any, cast

from nodes.reference.wire import FrameSplitter, ProtocolError, pack_json, pack_login

Address = tuple[str, int]

SHORTEST_PAUSE_S = 0.02
LONGEST_PAUSE_S = 0.16
"""The longest pause between rounds of attempts to reach the primary. The pause doubles after each round."""


class RefusedError(Exception):
    """The operation certainly did not happen, and never will."""


class UnknownError(Exception):
    """The operation may have happened, may still happen, or may never happen."""


class NodeConnection(asyncio.Protocol):
    """A connection to one node. Several requests can be in progress at once."""

    def __init__(self) -> None:
        self._splitter = FrameSplitter()
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._last_number = 0
        self.lost = False

    @classmethod
    async def open(cls, address: Address, *, timeout_s: float, password: str = "") -> "NodeConnection":
        """Connect to a node. Raises OSError or TimeoutError."""
        async with asyncio.timeout(timeout_s):
            transport, connection = await asyncio.get_running_loop().create_connection(cls, *address)
        if password:
            transport.write(pack_login(password))
        return connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost = True
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(UnknownError("the connection was lost before the answer came"))
        self._waiting.clear()

    def data_received(self, data: bytes) -> None:
        try:
            frames = self._splitter.feed(data)
        except ProtocolError:
            self.close()
            return
        for header, _ in frames:
            future = self._waiting.pop(header.pop("id", None), None)
            if future is not None and not future.done():
                future.set_result(header)

    async def ask(self, body: dict[str, Any], *, deadline: float) -> dict[str, Any]:
        """Send a request and wait for the answer until `deadline`, which is a time of the event loop's clock.

        Raises TimeoutError at the deadline, and UnknownError if the connection is lost. Raises TypeError or
        ValueError, before anything is sent, if JSON cannot represent the request.
        """
        if self.lost:
            raise UnknownError("the connection is lost")
        self._last_number += 1
        number = self._last_number
        loop = asyncio.get_running_loop()
        future: asyncio.Future[dict[str, Any]] = loop.create_future()
        request = pack_json({"id": number, **body})
        self._waiting[number] = future
        self._transport.write(request)
        timer = loop.call_at(deadline, _expire, future)
        try:
            return await future
        finally:
            timer.cancel()
            self._waiting.pop(number, None)

    def close(self) -> None:
        """Drop the connection."""
        self._transport.abort()


class StoreClient:
    """A client of the store. Operations can raise `RefusedError` or `UnknownError`.

    The client starts with the node at index `first` in `nodes`. If `only` names a node, it contacts no other.

    `session` is a name that no other client uses. With a session, the client retries writes of unknown outcome
    until the timeout, and the store applies each write only once. A session can run only one write at a time.
    """

    def __init__(
        self,
        nodes: Mapping[str, Address],
        *,
        only: str | None = None,
        timeout_s: float = 5.0,
        session: str | None = None,
        first: int = 0,
        password: str = "",
    ) -> None:
        self._password = password
        self._nodes = {only: nodes[only]} if only else dict(nodes)
        self._only = only
        self._timeout_s = timeout_s
        self._connections: dict[str, NodeConnection] = {}
        names = list(self._nodes)
        self._order = names[first % len(names) :] + names[: first % len(names)]
        self._name = session
        self._generation = 0
        self._seq = 0

    async def close(self) -> None:
        """Drop all connections."""
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()

    async def get(
        self, key: str, *, replica: bool = False, max_lag_ms: float | None = None
    ) -> dict[str, Any]:
        """Read a key from the primary. With `replica`, any node that lags by at most `max_lag_ms` may answer."""
        return await self.ask({"op": "get", "key": key, "replica": replica, "max_lag_ms": max_lag_ms})

    async def peek(self, keys: list[str]) -> dict[str, Any]:
        """Read values from the node's local state, regardless of its role."""
        return await self.ask({"op": "peek", "keys": keys})

    async def status(self) -> dict[str, Any]:
        """Return the node's role and progress."""
        return await self.ask({"op": "status"})

    async def backup(self) -> bytes:
        """Return a backup of the node that `only` names. The timeout applies to each part."""
        answer = await self.ask({"op": "backup"})
        data = bytearray(answer["value"].encode())
        while not answer["end"]:
            answer = await self.ask({"op": "backup", "checksum": answer["checksum"], "offset": len(data)})
            data += answer["value"].encode()
        return bytes(data)

    async def write(self, body: dict[str, Any]) -> dict[str, Any]:
        """Execute a write command. The commands are defined in `nodes.reference.state`."""
        if self._name is None:
            return await self.ask(body)
        body = {**body, "session": f"{self._name}.{self._generation}", "seq": self._seq + 1}
        try:
            answer = await self.ask(body, retry=True)
        except (RefusedError, UnknownError, asyncio.CancelledError):
            # Start a new session: even a refused operation may have used up its sequence number.
            self._generation += 1
            self._seq = 0
            raise
        self._seq += 1
        return answer

    async def ask(self, body: dict[str, Any], *, retry: bool = False) -> dict[str, Any]:
        """Send a request to a node that can serve it, and return the answer.

        Raises RefusedError or UnknownError. With `retry`, the client repeats a request whose outcome is unknown.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + self._timeout_s
        unknown: UnknownError | None = None
        why = "no node could be reached"
        pause_s = SHORTEST_PAUSE_S
        while now() < deadline:
            for name in list(self._order):
                try:
                    answer = await self._ask_node(name, body, deadline)
                except (OSError, TimeoutError) as error:
                    why = f"{name}: {str(error) or 'the connection attempt timed out'}"
                    continue
                except UnknownError as error:
                    if not retry:
                        raise
                    unknown = error
                    continue
                if answer.get("ok"):
                    return answer
                why = f"{name}: {answer.get('error')}"
                if not answer.get("sure"):
                    if not retry:
                        raise UnknownError(why)
                    unknown = UnknownError(why)
                elif not self._redirect(name, answer):
                    raise unknown or RefusedError(why)
                else:
                    break
            if self._only:
                break
            await asyncio.sleep(min(pause_s, max(0.0, deadline - now())))
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
        raise unknown or RefusedError(why)

    def _redirect(self, name: str, answer: dict[str, Any]) -> bool:
        """Make the primary named in a refusal the next node to contact. Return False if retrying is pointless."""
        error = str(answer.get("error"))
        if self._only or not error.startswith(("not the primary", "not ready", "the disk is full")):
            return False
        primary = answer.get("primary")
        self._order.remove(name)
        self._order.append(name)
        if primary in self._nodes and primary != name:
            self._order.remove(primary)
            self._order.insert(0, primary)
        return True

    async def _ask_node(self, name: str, body: dict[str, Any], deadline: float) -> dict[str, Any]:
        connection = self._connections.get(name)
        if connection is None or connection.lost:
            remaining_s = deadline - asyncio.get_running_loop().time()
            timeout_s = min(remaining_s, 0.5) if len(self._nodes) > 1 else remaining_s
            connection = await NodeConnection.open(
                self._nodes[name], timeout_s=timeout_s, password=self._password
            )
            self._connections[name] = connection
        try:
            return await connection.ask(body, deadline=deadline)
        except TimeoutError as error:
            with contextlib.suppress(KeyError):
                self._connections.pop(name).close()
            raise UnknownError(f"{name} did not answer in time") from error


def _expire(future: "asyncio.Future[dict[str, Any]]") -> None:
    if not future.done():
        future.set_exception(TimeoutError())
