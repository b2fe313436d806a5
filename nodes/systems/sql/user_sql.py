"""Runs the user's own SQL on PostgreSQL or MySQL, for the adapters that implement `CustomSql`.

The user's transaction may contain BEGIN and COMMIT, and may therefore consist of several transactions of the
server. It has definitely failed only if the server reports a rollback, and nothing can have been committed before.
A procedure can commit by itself, so any CALL counts as a possible commit.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from decimal import Decimal

from msgspec.structs import replace

from harness.api import NodeError, OperationFailed, Reply, UsageError
from harness.api.sql import FIRST_NUMBER, PARAMETER, BrokenRows, SqlText, UserSql
from harness.tasks import polls
from nodes.systems.sql.connections import Rows, SqlClient
from nodes.systems.sql.statements import Dialect, Statement, split

_BEGIN = "START TRANSACTION READ WRITE"
_BEGINS = r"BEGIN|START\s+TRANSACTION"
_TEST_NUMBERS = range(1, FIRST_NUMBER)
_EXAMPLES = 5
_ROW_CHARACTERS = 200

Connect = Callable[[], Awaitable[SqlClient]]


class SqlProgram:
    """The user's statements. The constructor raises UsageError."""

    def __init__(self, sql: UserSql, dialect: Dialect) -> None:
        self._data_error = dialect.data_error
        self._schema = list(split(sql.schema, dialect)) if sql.schema else []
        self._transactions = list(_group(list(split(sql.transaction, dialect, with_parameter=True))))
        if not any(statement.parameters for statements in self._transactions for statement in statements):
            raise UsageError(f"{sql.transaction.where}: {PARAMETER} occurs only in quotes or in comments")
        self._read = _only_query(sql.read, dialect)
        self._invariants = {name: _only_query(query, dialect) for name, query in sql.invariants.items()}

    async def install(self, connect_owner: Connect, connect: Connect, timeout_s: float) -> None:
        """Create the schema on the primary, and test the other statements. Raises UsageError or NodeError."""
        async with _writable(connect_owner, timeout_s) as owner:
            for statement in self._schema:
                async with _testing(statement, timeout_s):
                    await self._execute(owner, statement)
        async with _writable(connect, timeout_s) as client:
            await self._test_queries(client, [], timeout_s)
            for number in _TEST_NUMBERS:
                async with _testing(self._transactions[0][0], timeout_s):
                    await self.add(client, number)
                await self._test_queries(client, list(range(1, number + 1)), timeout_s)

    async def add(self, client: SqlClient, number: int) -> Reply:
        """Run the transaction."""
        replies: list[Reply] = []
        has_called = False
        try:
            for statements in self._transactions:
                for statement in statements:
                    has_called |= statement.begins_with("CALL")
                    await self._execute(client, statement, number)
                with self._locating(statements[-1]):
                    replies.append(await client.commit())
        except OperationFailed as error:
            await client.close()  # this ends the transaction
            if replies or has_called:
                raise NodeError(f"{error}; a part may have been committed") from error
            raise
        return replace(replies[-1], degraded=any(reply.degraded for reply in replies))

    async def peek(self, client: SqlClient) -> Reply:
        """Read the numbers of the workload."""
        return Reply(
            value=[[number for number in await self._numbers(client) if number not in _TEST_NUMBERS]]
        )

    async def invariant(self, client: SqlClient, name: str) -> BrokenRows:
        """Evaluate an invariant."""
        rows = await self._execute(client, self._invariants[name])
        return BrokenRows(len(rows), tuple(map(_describe_row, rows[:_EXAMPLES])))

    async def _test_queries(self, client: SqlClient, stored: list[int], timeout_s: float) -> None:
        when = "before the first transaction"
        if stored:
            when = f"after the transaction with {PARAMETER} = {stored[-1]}"
        async with _testing(self._read, timeout_s):
            await self._execute(client, self._read._replace(text=_BEGIN))  # a proxy must choose the primary
            numbers = await self._numbers(client)
        if numbers != stored:
            raise UsageError(
                f"{self._read.where}: {when}, the query must return {stored or 'no rows'}, "
                f"but it returned {numbers[:_EXAMPLES] or 'no rows'}"
            )
        for name, query in self._invariants.items():
            async with _testing(query, timeout_s):
                rows = await self.invariant(client, name)
            if rows.count:
                raise UsageError(
                    f"{query.where}: the invariant '{name}' must return no rows, but without any fault it "
                    f"returned ({rows.examples[0]}) {when}"
                )
        async with _testing(self._read, timeout_s):
            await self._execute(client, self._read._replace(text="ROLLBACK"))

    async def _numbers(self, client: SqlClient) -> list[int]:
        numbers = []
        for row in await self._execute(client, self._read):
            values = list(row.values())
            if len(values) != 1 or not _is_whole(values[0]):
                raise NodeError(
                    f"{self._read.where}: the query must return one column of integers, "
                    f"but it returned ({_describe_row(row)})"
                )
            numbers.append(int(values[0]))
        return sorted(numbers)

    async def _execute(self, client: SqlClient, statement: Statement, number: int = 0) -> Rows:
        with self._locating(statement):
            return await client.execute(statement.text, *[number] * statement.parameters)

    @contextlib.contextmanager
    def _locating(self, statement: Statement) -> Iterator[None]:
        """Add the file and the line to an error, and keep what it says about the outcome."""
        try:
            yield
        except Exception as error:
            message = f"{statement.where}: {str(error).partition('\n')[0] or type(error).__name__}"
            if isinstance(error, OperationFailed):
                raise type(error)(message) from error
            # If a column has become too small, all writes fail, which must not look like a failed recovery.
            if isinstance(error, self._data_error):
                raise UsageError(message) from error
            raise NodeError(message) from error


class SqlProgramClient:
    """Runs the user's SQL on one node."""

    def __init__(self, node: str, client: SqlClient, program: SqlProgram) -> None:
        self._node = node
        self._client = client
        self._program = program

    async def add(self, key: str, number: int) -> Reply:
        return await self._program.add(self._client, number)

    async def peek(self, keys: Sequence[str]) -> Reply:
        return replace(await self._program.peek(self._client), node=self._node)

    async def invariant(self, name: str) -> Reply:
        return Reply(value=await self._program.invariant(self._client, name), node=self._node)

    async def close(self) -> None:
        await self._client.close()


def _group(statements: Sequence[Statement]) -> Iterator[list[Statement]]:
    """Yield the statements of each transaction, with the one that begins it, but without its COMMIT."""
    groups: list[list[Statement]] = [[]]
    for statement in statements:
        if statement.begins_with("COMMIT|END"):
            groups.append([])
        elif statement.begins_with(_BEGINS) and not all(other.begins_with("SET") for other in groups[-1]):
            groups.append([statement])
        else:
            groups[-1].append(statement)
    for group in filter(None, groups):
        if any(statement.begins_with(_BEGINS) for statement in group):
            yield group
        else:
            yield [Statement(_BEGIN, group[0].where), *group]


def _only_query(sql: SqlText, dialect: Dialect) -> Statement:
    """Any other statement would return no rows, and so would always pass as an invariant."""
    statements = list(split(sql, dialect))
    if len(statements) != 1 or not statements[0].begins_with("SELECT|WITH|TABLE|VALUES"):
        raise UsageError(
            f"{sql.where}: this must be one query, which begins with SELECT, WITH, TABLE or VALUES"
        )
    return statements[0]


@contextlib.asynccontextmanager
async def _writable(connect: Connect, timeout_s: float) -> AsyncIterator[SqlClient]:
    """Wait until `connect` leads to a server that accepts writes, and close the connection after the block."""
    async with contextlib.AsyncExitStack() as afterwards:
        async for deadline in polls(every_s=0.2, within_s=timeout_s):
            try:
                async with asyncio.timeout(timeout_s):
                    client = await connect()
                    afterwards.push_async_callback(client.close)
                    await client.execute(_BEGIN)
                    await client.execute("ROLLBACK")
                break
            except Exception as error:
                if deadline.passed:
                    raise NodeError(f"no server accepts writes: {str(error) or 'timeout'}") from error
        yield client


@contextlib.asynccontextmanager
async def _testing(statement: Statement, timeout_s: float) -> AsyncIterator[None]:
    """Treat every failure as the user's mistake, because no fault has been injected yet."""
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except TimeoutError:
        raise UsageError(f"{statement.where}: no result within {timeout_s:g} s (recovery_s)") from None
    except (NodeError, OperationFailed) as error:
        raise UsageError(str(error)) from error


def _is_whole(value: object) -> bool:
    if isinstance(value, Decimal):
        return value.is_finite() and value == value.to_integral_value() and abs(value) < 1 << 63
    return type(value) is int and abs(value) < 1 << 63


def _describe_row(row: dict[str, object]) -> str:
    columns = (f"{name} = {_describe_value(value)}" for name, value in row.items())
    return ", ".join(columns)[:_ROW_CHARACTERS]


def _describe_value(value: object) -> str:
    if value is None:
        return "NULL"
    return repr(value) if isinstance(value, str) else str(value)
