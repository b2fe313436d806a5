"""Runs the steps of a `txn` between BEGIN and COMMIT, one statement each, and reports an honest outcome.

A transaction has failed after any error before its COMMIT, because the client then rolls it back or hangs up. An
error of the COMMIT leaves the outcome unknown, unless the server says that it has rolled the transaction back.

A counter is stored as a list with one element, so that one statement can read counters and lists together.
"""

import contextlib
from collections.abc import Sequence
from typing import Any, Protocol

from msgspec.structs import replace

from harness.api import COUNTER, IsolationLevel, OperationFailed, Reply

Rows = list[dict[str, Any]]


class Conflict(OperationFailed):
    """The server refused a statement because of another transaction. The connection is still usable."""


class SqlClient(Protocol):
    """A client of one server. It connects when it has to, and hangs up after any error but a `Conflict`."""

    async def execute(self, statement: str, *arguments: Any) -> Rows:
        """Send one statement once, and return its rows."""

    async def begin(self, level: str) -> None:
        """Begin a transaction at a level as SQL spells it. This fails on a server that takes no writes."""

    async def append(self, key: str, element: int) -> Reply:
        """Append an element to a list."""

    async def increment(self, key: str, by: int) -> None:
        """Add to a counter."""

    async def get(self, key: str) -> Reply:
        """Read one list from a primary."""

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists in one snapshot."""

    async def commit(self) -> Reply:
        """Commit the transaction."""

    async def close(self) -> None:
        """Drop the connection."""


async def transact(client: SqlClient, level: IsolationLevel, steps: Sequence[Sequence[Any]]) -> Reply:
    """Perform appends, increments and gets in one transaction. The reply has the steps with their answers."""
    try:
        answers = await _before_commit(client, level, steps)
        return replace(await client.commit(), value=answers)
    except Conflict:
        with contextlib.suppress(Exception):
            await client.execute("ROLLBACK")
        raise


def value_of(key: str, elements: list[int]) -> list[int] | int | None:
    """Return a stored list as the workloads expect it: the list itself, or a counter's number."""
    return next(iter(elements), None) if key.startswith(COUNTER) else elements


async def _before_commit(client: SqlClient, level: str, steps: Sequence[Sequence[Any]]) -> list[Any]:
    try:
        await client.begin(level.replace("-", " "))
        return [[f, key, await _perform(client, f, key, value)] for f, key, value in steps]
    except OperationFailed:
        raise
    except Exception as error:
        await client.close()
        raise OperationFailed("before COMMIT: " + str(error).partition("\n")[0]) from error


async def _perform(client: SqlClient, f: str, key: str, value: Any) -> Any:
    if f == "get":
        return value_of(key, (await client.peek([key])).value[0])
    await {"append": client.append, "increment": client.increment}[f](key, value)
    return None
