"""A client for MySQL and MariaDB that distinguishes definite failures from unknown outcomes.

Each statement is sent once, in autocommit mode unless `begin` was called. It has definitely failed if there was no
connection, or if the server rolled it back. After any other error the outcome is unknown. A reply is never marked
as degraded (under-replicated), because the servers do not tell the client when they stop waiting for replicas.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import aiomysql

from harness.api import DoesNotExist, OperationFailed, Reply
from harness.api.servers import cannot_connect
from nodes.systems.sql.connections import Conflict, Rows
from nodes.systems.sql.statements import Dialect

MYSQL_SYNTAX = Dialect(
    comment=r"(?:\#|--(?!\S))[^\n]*|/\*(?!M?!).*?\*/",
    quoted=r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|`[^`]*`""",
    placeholder="%s",
    data_error=aiomysql.DataError,
)

TABLE = "acked_lists"
CREATE_TABLE = (
    "CREATE TABLE {table} (name VARBINARY(3000) PRIMARY KEY, elements LONGTEXT NOT NULL) ENGINE=InnoDB"
)

APPEND = "INSERT INTO {table} VALUES (%s, %s) ON DUPLICATE KEY UPDATE elements = CONCAT(elements, ' ', %s)"
_INCREMENT = (
    "INSERT INTO {table} VALUES (%s, %s) ON DUPLICATE KEY UPDATE elements = CAST(elements AS SIGNED) + %s"
)
_DELETE = "DELETE FROM {table} WHERE name = %s"
_GET = "SELECT @@read_only AS read_only, (SELECT elements FROM {table} WHERE name = %s) AS elements"
_PEEK = "SELECT name, elements FROM {table} WHERE name IN ({marks})"

_NO_SUCH_TABLE = 1146
_CONFLICTS = (
    1020,  # MariaDB with innodb_snapshot_isolation: the row has changed since the snapshot
    1213,  # deadlock
)
_ROLLED_BACK = (
    1142,  # permission denied for the table
    1205,  # lock wait timeout
    1290,  # the server is read-only
)


class MySQLClient:
    """A client of one server. `parameters` are the keyword arguments for `aiomysql.connect`.

    `node` is recorded in each reply. `table` is inserted into statements unescaped, so it must be trusted.
    """

    def __init__(self, parameters: Mapping[str, Any], *, node: str | None = None, table: str = TABLE) -> None:
        self._parameters = parameters
        self._node = node
        self._table = table
        self._connection: aiomysql.Connection | None = None
        self._insert_id = 0
        self._row_count = 0

    async def append(self, key: str, element: int) -> Reply:
        await self.execute(APPEND.format(table=self._table), key, element, element)
        return Reply(node=self._node)

    async def delete(self, key: str) -> Reply:
        await self.execute(_DELETE.format(table=self._table), key)
        return Reply(value=self._row_count > 0, node=self._node)

    async def get(self, key: str) -> Reply:
        """Read one list from a primary; the read fails on a read-only server."""
        (row,) = await self.execute(_GET.format(table=self._table), key)
        if row["read_only"] not in (0, "OFF"):
            await self.close()
            raise OperationFailed("the server is read-only")
        return Reply(value=_elements(row["elements"]), node=self._node)

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists in one snapshot, from a primary or a replica."""
        marks = ", ".join("%s" for _ in keys) or "NULL"
        rows = await self.execute(_PEEK.format(table=self._table, marks=marks), *keys)
        lists = {row["name"].decode(): row["elements"] for row in rows}
        return Reply(value=[_elements(lists.get(key)) for key in keys], node=self._node)

    async def begin(self, level: str) -> None:
        """Begin a transaction. This fails on a read-only server."""
        await self.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
        await self.execute("START TRANSACTION READ WRITE")

    async def increment(self, key: str, by: int) -> None:
        await self.execute(_INCREMENT.format(table=self._table), key, by, by)

    async def commit(self) -> Reply:
        await self.execute("COMMIT")
        return Reply(node=self._node)

    async def execute(self, statement: str, *arguments: Any) -> Rows:
        """Send a statement and return its rows. Any error other than a `Conflict` closes the connection."""
        connection = self._connection or await self._connect()
        try:
            cursor = await connection.cursor(aiomysql.DictCursor)
            await cursor.execute(statement, arguments or None)
            self._insert_id = cursor.lastrowid  # the connection forgets it if the statement causes a warning
            self._row_count = cursor.rowcount
            return list(await cursor.fetchall())
        except BaseException as error:
            failure = definite_failure(error)
            if not isinstance(failure, Conflict):
                await self.close()
            if failure:
                raise failure from error
            raise

    async def close(self) -> None:
        """Close the connection without waiting for the server."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def _connect(self) -> aiomysql.Connection:
        try:
            self._connection = await aiomysql.connect(**self._parameters, autocommit=True)
        except (aiomysql.Error, OSError) as error:
            raise cannot_connect(self._node or "the server", error) from error
        return self._connection


class GaleraClient(MySQLClient):
    """A client for Galera. If a node loses its quorum, a commit can return a deadlock error yet take effect."""

    async def execute(self, statement: str, *arguments: Any) -> Rows:
        """Send a statement. After a conflict on COMMIT or in autocommit mode, report the outcome as unknown."""
        in_transaction = self._connection and self._connection.get_transaction_status()
        commits = statement == "COMMIT" or not in_transaction
        try:
            return await super().execute(statement, *arguments)
        except Conflict as error:
            if not commits:
                raise
            await self.close()
            raise ConnectionError(str(error)) from error


def definite_failure(error: BaseException) -> OperationFailed | None:
    """Return an OperationFailed if the error proves that the statement did not commit, and otherwise None."""
    code = error.args[0] if isinstance(error, aiomysql.Error) and error.args else None
    if code == _NO_SUCH_TABLE:
        return DoesNotExist(str(error))
    if code in _CONFLICTS:
        return Conflict(str(error))
    return OperationFailed(str(error)) if code in _ROLLED_BACK else None


def _elements(text: str | None) -> list[int]:
    return [int(element) for element in (text or "").split()]
