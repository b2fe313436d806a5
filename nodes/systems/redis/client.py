"""Clients of Redis. A command is sent once, because a retry would hide that its outcome is unknown."""

import contextlib
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from harness.api import Machine, NodeError, OperationFailed, Reply
from harness.api.servers import asking
from nodes.systems.redis.connection import ErrorReply, RedisConnection


class ReplicaWait(Struct, frozen=True, kw_only=True):
    """The WAIT that follows each write. With `ignore_count` the client does not look at the answer."""

    replicas: int
    timeout_ms: int
    ignore_count: bool


class RedisClient:
    """A client of one server. It connects on first use, and again after an error."""

    def __init__(self, machine: Machine, port: int, wait: ReplicaWait | None, password: str = "") -> None:
        self._password = password
        self._address = machine.address
        self._port = port
        self._wait = wait
        self._node = machine.name
        self._connection: RedisConnection | None = None

    async def append(self, key: str, element: int) -> Reply:
        """Push an element. The primary has it after that, so nothing that WAIT answers is a failure."""
        await self._execute("RPUSH", key, element)
        if wait := self._wait:
            assert self._connection is not None, "WAIT counts the writes of its own connection only"
            count = await self._connection.exchange("WAIT", wait.replicas, wait.timeout_ms)
            if count < wait.replicas and not wait.ignore_count:
                raise NodeError(f"{self._node}: {count} of {wait.replicas} replicas confirmed the write")
        return Reply(node=self._node)

    async def get(self, key: str) -> Reply:
        elements = await self._execute("LRANGE", key, 0, -1)
        return Reply(value=[int(element) for element in elements], node=self._node)

    async def peek(self, keys: Sequence[str]) -> Reply:
        return Reply(value=[(await self.get(key)).value for key in keys], node=self._node)

    async def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    async def _execute(self, *command: str | int) -> Any:
        if self._connection is None or self._connection.closed:
            try:
                self._connection = await RedisConnection.open(self._address, self._port, self._password)
                await self._connection.exchange("PING")
            except (NodeError, OSError, ErrorReply) as error:
                await self.close()
                raise OperationFailed(f"can't connect: {error}") from error
        try:
            return await self._connection.exchange(*command)
        except ErrorReply as error:
            await self.close()
            raise OperationFailed(f"{self._node}: {error}") from error


async def ask(machine: Machine, port: int, *command: str | int, password: str = "") -> Any:
    """Send a command of the operator over a connection of its own; raises NodeError."""
    async with asking(machine.name, ErrorReply):
        with contextlib.closing(await RedisConnection.open(machine.address, port, password)) as connection:
            return await connection.exchange(*command)
