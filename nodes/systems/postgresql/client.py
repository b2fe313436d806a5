"""A PostgreSQL client that distinguishes definite failures from unknown outcomes.

Each statement is sent once, in autocommit mode unless `begin` was called. It has definitely failed if there was no
connection, or if the server rolled it back. After any other error the outcome is unknown. That includes every
error that ends the session, whatever its SQLSTATE. For example, if the file system has become read-only, a commit
whose WAL is already written can end in a PANIC with the code for "insufficient privilege".

The client calls libpq directly instead of using psycopg's cursors. When the client times out, a cursor cancels
the statement on the server. A commit would then stop waiting for its standby, which changes the behavior under
test. Cursors also need several times as much CPU time.
"""

import asyncio
import functools
from collections.abc import Sequence
from typing import Any

import psycopg
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult

from harness.api import DoesNotExist, OperationFailed, Reply
from nodes.systems.sql.connections import Conflict, Rows
from nodes.systems.sql.statements import Dialect


class PostgresConnection:
    """Runs one statement at a time. If `execute` is interrupted before the server answers, call `close`."""

    def __init__(self, opened: psycopg.AsyncConnection[Any]) -> None:
        self._opened = opened
        self._libpq = opened.pgconn
        self._types = Transformer(opened)

    async def execute(self, statement: str, arguments: Sequence[Any], cancel_after_s: float | None) -> Rows:
        """Run a statement with `%s` placeholders, and return its rows. Raises psycopg.Error.

        After `cancel_after_s`, ask the server to cancel the statement, and continue to wait for its answer.
        """
        self._send(statement, arguments)
        while self._libpq.flush():  # the statement is larger than the socket's buffer
            await asyncio.sleep(0.001)
            self._libpq.consume_input()
        results: list[PGresult] = []
        try:
            async with asyncio.timeout(cancel_after_s):
                await self._collect(results)
        except TimeoutError:
            await self._opened.cancel_safe()
            await self._collect(results)
        self._raise_error_that_ended_session(results)
        if errors := self._errors(results):
            raise errors[0]
        return self._rows(results[0])

    def close(self) -> None:
        """Close the connection. The server continues to execute a running statement."""
        self._libpq.finish()

    def _send(self, statement: str, arguments: Sequence[Any]) -> None:
        types = self._types
        encoded = _encode(statement, len(arguments), self._types.encoding)
        if arguments:
            values = types.dump_sequence(arguments, [PyFormat.AUTO] * len(arguments))
            self._libpq.send_query_params(encoded, values, types.types, types.formats)
        else:
            self._libpq.send_query(encoded)  # unlike send_query_params, this accepts several statements

    async def _collect(self, results: list[PGresult]) -> None:
        """Collect results until the server is idle, because an error can follow a successful result."""
        while True:
            while self._libpq.is_busy():
                await _wait_for_input(self._libpq.socket)
                try:
                    self._libpq.consume_input()
                except psycopg.Error:
                    # The server may have sent a reason before it disconnected.
                    self._raise_error_that_ended_session(results)
                    raise
            if (result := self._libpq.get_result()) is None:
                return
            results.append(result)

    def _raise_error_that_ended_session(self, results: Sequence[PGresult]) -> None:
        """Such an error outranks an earlier one, because the rollback after that one may have failed."""
        for error in self._errors(results):
            if not _is_statement_error(error):
                raise error

    def _errors(self, results: Sequence[PGresult]) -> list[psycopg.Error]:
        failed = (result for result in results if result.status == ExecStatus.FATAL_ERROR)
        return [psycopg.errors.error_from_result(result, self._types.encoding) for result in failed]

    def _rows(self, result: PGresult) -> Rows:
        if not result.ntuples:
            return []
        names = [
            (result.fname(column) or b"").decode(self._types.encoding) for column in range(result.nfields)
        ]
        self._types.set_pgresult(result)
        return [dict(zip(names, row, strict=True)) for row in self._types.load_rows(0, result.ntuples, tuple)]


async def _wait_for_input(socket: int) -> None:
    # The reader is registered anew for each wait, because any libpq call may close the socket, and because uvloop
    # stops watching a socket after an error.
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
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


POSTGRESQL_SYNTAX = Dialect(
    comment=r"--[^\n]*|/\*(?:/\*.*?\*/|.)*?\*/",
    quoted=r"""E'(?:\\.|''|[^'\\])*'|'[^']*'|"[^"]*"|(?P<tag>\$(?!\d)\w*\$).*?(?-i:(?P=tag))""",
    placeholder="(%s::integer)",  # the driver would choose the smallest type that holds each number
    data_error=psycopg.DataError,
)

TABLE = "acked_lists"
CREATE_TABLE = "CREATE TABLE {table} (key text PRIMARY KEY, elements bigint[] NOT NULL)"

APPEND = (
    "INSERT INTO {table} AS list VALUES (%s, ARRAY[%s::bigint])"
    " ON CONFLICT (key) DO UPDATE SET elements = list.elements || EXCLUDED.elements"
)
_INCREMENT = (
    "INSERT INTO {table} AS counter VALUES (%s, ARRAY[%s::bigint])"
    " ON CONFLICT (key) DO UPDATE SET elements = ARRAY[counter.elements[1] + EXCLUDED.elements[1]]"
)
_DELETE = "DELETE FROM {table} WHERE key = %s RETURNING true AS deleted"
_GET = "SELECT pg_is_in_recovery() AS standby, (SELECT elements FROM {table} WHERE key = %s)"
_PEEK = "SELECT key, elements FROM {table} WHERE key = ANY(%s)"

_CONFLICTS = (psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)
_ROLLED_BACK = (
    psycopg.errors.ReadOnlySqlTransaction,
    psycopg.errors.LockNotAvailable,
    psycopg.errors.InsufficientPrivilege,
)


class PostgresClient:
    """A client of the server at `conninfo`, a libpq connection string. `node` is recorded in each reply.

    PostgreSQL sends a warning if a commit stopped waiting for its standby. The reply is then marked as degraded
    (under-replicated), unless `ignore_warnings` is set. With `cancel_after_s`, the client cancels a slow statement
    and waits for the answer, as JDBC's query timeout does. `table` is not escaped, so it must be trusted.
    """

    def __init__(
        self,
        conninfo: str,
        *,
        node: str | None = None,
        table: str = TABLE,
        ignore_warnings: bool = False,
        cancel_after_s: float | None = None,
    ) -> None:
        self._conninfo = conninfo
        self._node = node
        self._table = table
        self._ignore_warnings = ignore_warnings
        self._cancel_after_s = cancel_after_s
        self._connection: PostgresConnection | None = None
        self._warned = False

    async def append(self, key: str, element: int) -> Reply:
        await self.execute(APPEND.format(table=self._table), key, element)
        return Reply(node=self._node, degraded=self._warned and not self._ignore_warnings)

    async def delete(self, key: str) -> Reply:
        rows = await self.execute(_DELETE.format(table=self._table), key)
        return Reply(value=bool(rows), node=self._node, degraded=self._warned and not self._ignore_warnings)

    async def get(self, key: str) -> Reply:
        """Read one list from a primary; the read fails on a standby."""
        (row,) = await self.execute(_GET.format(table=self._table), key)
        if row["standby"]:
            await self.close()
            raise OperationFailed("the server is a standby")
        return Reply(value=row["elements"] or [], node=self._node)

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists in one snapshot, from a primary or a standby."""
        rows = await self.execute(_PEEK.format(table=self._table), list(keys))
        lists = {row["key"]: row["elements"] for row in rows}
        return Reply(value=[lists.get(key, []) for key in keys], node=self._node)

    async def begin(self, level: str) -> None:
        """Begin a transaction. This fails on a standby."""
        await self.execute(f"BEGIN ISOLATION LEVEL {level} READ WRITE")

    async def increment(self, key: str, by: int) -> None:
        await self.execute(_INCREMENT.format(table=self._table), key, by)

    async def commit(self) -> Reply:
        await self.execute("COMMIT")
        return Reply(node=self._node, degraded=self._warned and not self._ignore_warnings)

    async def execute(self, statement: str, *arguments: Any) -> Rows:
        """Send a statement and return its rows. Any error other than a `Conflict` closes the connection."""
        connection = self._connection or await self._connect()
        self._warned = False
        try:
            return await connection.execute(statement, arguments, self._cancel_after_s)
        except BaseException as error:
            failure = definite_failure(error)
            if not isinstance(failure, Conflict):
                await self.close()
            if failure:
                raise failure from error
            raise

    async def close(self) -> None:
        """Close the connection without canceling a running statement."""
        connection = self._connection
        self._connection = None
        if connection is not None:
            connection.close()

    async def _connect(self) -> PostgresConnection:
        try:
            # With the encoding SQL_ASCII, keys would come back as bytes, and every write would seem lost.
            opened = await psycopg.AsyncConnection.connect(
                self._conninfo, autocommit=True, client_encoding="UTF8"
            )
        except (psycopg.Error, OSError) as error:
            raise OperationFailed(str(error).partition("\n")[0]) from error
        opened.add_notice_handler(self._on_notice)
        self._connection = PostgresConnection(opened)
        return self._connection

    def _on_notice(self, notice: psycopg.errors.Diagnostic) -> None:
        self._warned |= notice.severity_nonlocalized == "WARNING"


def definite_failure(error: BaseException) -> OperationFailed | None:
    """Return an OperationFailed if the error proves that the statement did not commit, and otherwise None."""
    if not _is_statement_error(error):
        return None
    message = str(error).partition("\n")[0]
    if isinstance(error, psycopg.errors.UndefinedTable):
        return DoesNotExist(message)
    if isinstance(error, _CONFLICTS):
        return Conflict(message)
    return OperationFailed(message) if isinstance(error, _ROLLED_BACK) else None


def _is_statement_error(error: BaseException) -> bool:
    """Return whether the server reported the severity ERROR, which aborts the transaction but not the session."""
    if not isinstance(error, psycopg.Error):
        return False
    # `severity` may be translated, but a proxy may send only that field.
    return (error.diag.severity_nonlocalized or error.diag.severity) == "ERROR"
