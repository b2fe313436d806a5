"""Connections to SQL servers: those of the operator, and those of the workloads."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from harness.api import IsolationLevel, NodeError, OperationFailed, Reply, Role, System
from harness.api.servers import ANSWER_S, WAIT_S
from nodes.systems.sql.transactions import Rows, SqlClient, transact, value_of


class AdminPool:
    """The operator's connections to one node. `error` is the base class of the driver's exceptions."""

    def __init__(self, node: str, connect: Callable[[], SqlClient], error: type[Exception]) -> None:
        self._node = node
        self._connect = connect
        self._error = error
        self._idle: list[SqlClient] = []

    async def execute(self, statement: str, *arguments: Any, timeout_s: float = ANSWER_S) -> Rows:
        """Return the rows of a statement; raises NodeError."""
        client = self._idle.pop() if self._idle else self._connect()
        try:
            async with asyncio.timeout(timeout_s):
                rows = await client.execute(statement, *arguments)
        except (self._error, OperationFailed, OSError) as error:
            await self.close()  # the other connections are probably dead, too
            raise NodeError(f"{self._node}: {' '.join(str(error).split()) or 'no answer'}") from error
        self._idle.append(client)
        return rows

    async def value(self, statement: str, *arguments: Any, timeout_s: float = ANSWER_S) -> Any:
        """Return the first value of the first row, or None if there is no row."""
        rows = await self.execute(statement, *arguments, timeout_s=timeout_s)
        return next(iter(rows[0].values())) if rows else None

    async def wait_for(self, what: str, statement: str, *arguments: Any) -> None:
        """Repeat a statement until its value is true; raises NodeError."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                while True:
                    if await self.value(statement, *arguments):
                        return
                    await asyncio.sleep(0.05)
        raise NodeError(f"{self._node}: waited {WAIT_S:g} s for {what}")

    async def close(self) -> None:
        """Drop the idle connections."""
        while self._idle:
            await self._idle.pop().close()


class WorkloadClient:
    """The workloads' operations on one node. The `route` of the system must lead to its primary."""

    def __init__(self, node: str, client: SqlClient, system: System, isolation: IsolationLevel) -> None:
        self._node = node
        self._client = client
        self._system = system
        self._isolation = isolation

    async def append(self, key: str, element: int) -> Reply:
        return await self._client.append(key, element)

    async def get(self, key: str) -> Reply:
        return await self._client.get(key)

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists and counters in one snapshot."""
        reply = await self._client.peek(keys)
        return replace(reply, value=list(map(value_of, keys, reply.value)))

    async def txn(self, steps: Sequence[Sequence[Any]]) -> Reply:
        return await transact(self._client, self._isolation, steps)

    async def get_within(self, key: str, max_lag_ms: int) -> Reply:
        """Read a list if the node has applied the log up to the primary's position, which meets every bound."""
        try:
            primary = await self._system.status(await self._system.route(0, None))
            own = await self._system.status(self._node)
        except NodeError as error:
            raise OperationFailed(str(error)) from error
        if primary.role is not Role.PRIMARY or own.epoch != primary.epoch:
            raise OperationFailed(f"{self._node} does not follow a primary")
        if (own.applied or 0) < (primary.applied or 0):
            raise OperationFailed(f"{self._node} is behind the primary")
        reply = await self._client.peek([key])
        return Reply(value=reply.value[0], node=reply.node)

    async def close(self) -> None:
        await self._client.close()
