"""Sends statements through libpq, below psycopg's cursors.

A cancelled call of a cursor cancels the statement on the server, and so ends a commit's wait for its standby: the
harness's time-out would become a fault. Cursors also take several times the CPU for each statement.
"""

import asyncio
import functools
from collections.abc import Sequence
from typing import Any

import psycopg
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult

from nodes.systems.sql.transactions import Rows


class PostgresConnection:
    """Runs one statement at a time. If a statement ends without the server's answer, call `close`."""

    def __init__(self, opened: psycopg.AsyncConnection[Any]) -> None:
        self._opened, self._libpq = opened, opened.pgconn
        self._types = Transformer(opened)

    async def execute(self, statement: str, arguments: Sequence[Any], cancel_after_s: float | None) -> Rows:
        """Return the rows of a statement, whose `%s` stand for the arguments. Raises psycopg.Error.

        Only `cancel_after_s` cancels the statement on the server. The call then still waits for the answer.
        """
        self._send(statement, arguments)
        while self._libpq.flush():  # the statement is larger than the socket's buffer
            await asyncio.sleep(0.001)
            self._libpq.consume_input()
        results: list[PGresult] = []
        if cancel_after_s is None:
            await self._collect(results)
        else:
            try:
                async with asyncio.timeout(cancel_after_s):
                    await self._collect(results)
            except TimeoutError:
                await self._opened.cancel_safe()
                await self._collect(results)
        self._raise_first_error(results)
        return self._rows(results[0])

    def close(self) -> None:
        """Hang up. The server goes on with a running statement."""
        self._libpq.finish()

    def _send(self, statement: str, arguments: Sequence[Any]) -> None:
        types, encoded = self._types, _encode(statement, len(arguments), self._types.encoding)
        if arguments:
            values = types.dump_sequence(arguments, [PyFormat.AUTO] * len(arguments))
            self._libpq.send_query_params(encoded, values, types.types, types.formats)
        else:
            self._libpq.send_query(encoded)  # only this form takes several statements

    async def _collect(self, results: list[PGresult]) -> None:
        """Add results until the server is ready again. A commit is certain only then."""
        while True:
            while self._libpq.is_busy():
                await _wait_for_input(self._libpq.socket)
                try:
                    self._libpq.consume_input()
                except psycopg.Error:
                    self._raise_first_error(results)  # the server may have said why it hangs up
                    raise
            if (result := self._libpq.get_result()) is None:
                return
            results.append(result)

    def _raise_first_error(self, results: Sequence[PGresult]) -> None:
        for result in results:
            if result.status == ExecStatus.FATAL_ERROR:
                raise psycopg.errors.error_from_result(result, self._types.encoding)

    def _rows(self, result: PGresult) -> Rows:
        if not result.ntuples:
            return []
        names = [
            (result.fname(column) or b"").decode(self._types.encoding) for column in range(result.nfields)
        ]
        self._types.set_pgresult(result)
        return [dict(zip(names, row, strict=True)) for row in self._types.load_rows(0, result.ntuples, tuple)]


async def _wait_for_input(socket: int) -> None:
    """Watch the socket only while waiting: libpq may close it in any call, and uvloop drops it after an error."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(socket, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(socket)


@functools.lru_cache(maxsize=256)
def _encode(statement: str, arguments: int, encoding: str) -> bytes:
    if arguments:
        statement %= tuple(f"${number}" for number in range(1, arguments + 1))
    return statement.encode(encoding)
