"""Clients of Redis. A command is sent once, because a retry would hide that its outcome is unknown."""

import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from msgspec import Struct
from redis.asyncio import Connection
from redis.exceptions import BusyLoadingError, RedisError, ResponseError

from harness.api import Machine, NodeError, OperationFailed, Reply
from nodes.systems.servers import asking


class ReplicaWait(Struct, frozen=True, kw_only=True):
    """The WAIT that follows each write. With `ignore_count` the client does not look at the answer."""

    replicas: int
    timeout_ms: int
    ignore_count: bool


class RedisClient:
    """A client that stays with the server that `locate` returns, until a command fails there."""

    def __init__(
        self,
        locate: Callable[[], Awaitable[Machine]],
        port: int,
        wait: ReplicaWait | None,
        password: str = "",
    ) -> None:
        self._password = password
        self._locate = locate
        self._port = port
        self._wait = wait
        self._node = ""
        self._connection: Connection | None = None

    async def append(self, key: str, element: int) -> Reply:
        """Push an element. The primary has it after that, so nothing that WAIT answers is a failure."""
        await self._execute("RPUSH", key, element)
        if wait := self._wait:
            assert self._connection is not None, "WAIT counts the writes of its own connection only"
            count = await _exchange(self._connection, "WAIT", wait.replicas, wait.timeout_ms)
            if count < wait.replicas and not wait.ignore_count:
                raise NodeError(f"{self._node}: {count} of {wait.replicas} replicas confirmed the write")
        return Reply(node=self._node)

    async def get(self, key: str) -> Reply:
        """Read one list."""
        elements = await self._execute("LRANGE", key, 0, -1)
        return Reply(value=[int(element) for element in elements], node=self._node)

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists."""
        return Reply(value=[(await self.get(key)).value for key in keys], node=self._node)

    async def close(self) -> None:
        """Drop the connection."""
        connection, self._connection = self._connection, None
        if connection is not None:
            with contextlib.suppress(RedisError):
                await connection.disconnect(nowait=True)

    async def _execute(self, *command: str | int) -> Any:
        if self._connection is None or not self._connection.is_connected:
            try:
                machine = await self._locate()
                self._node, self._connection = machine.name, _connection(machine, self._port, self._password)
                await _exchange(self._connection, "PING")
            except (NodeError, RedisError) as error:
                raise OperationFailed(f"can't connect: {error}") from error
        try:
            return await _exchange(self._connection, *command)
        except (ResponseError, BusyLoadingError) as error:
            await self.close()
            raise OperationFailed(f"{self._node}: {error}") from error


async def ask(machine: Machine, port: int, *command: str | int, password: str = "") -> Any:
    """Send a command of the operator over a connection of its own; raises NodeError."""
    connection = _connection(machine, port, password)
    try:
        async with asking(machine.name, RedisError):
            return await _exchange(connection, *command)
    finally:
        await connection.disconnect(nowait=True)


def _connection(machine: Machine, port: int, password: str) -> Connection:
    return Connection(
        host=machine.address,
        port=port,
        password=password or None,
        protocol=2,
        decode_responses=True,
        socket_timeout=None,
    )


async def _exchange(connection: Connection, *command: str | int) -> Any:
    await connection.send_command(*command)
    return await connection.read_response()
