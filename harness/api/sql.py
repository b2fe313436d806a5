"""The user's own SQL, and the optional interface of an adapter that can run it."""

from abc import abstractmethod
from collections.abc import Mapping

from msgspec import Struct

from harness.plugins import Interface

PARAMETER = ":number"
"""Stands for the unique number in the user's transaction."""

FIRST_NUMBER = 3
"""The first number of the workload. An adapter may use the positive numbers below it to test the statements."""

INVARIANT = "invariant"
"""The name of the operation that evaluates an invariant."""


class SqlText(Struct, frozen=True):
    """One or more statements, which begin on this line of the file."""

    text: str
    file: str
    line: int

    @property
    def where(self) -> str:
        """The file and the line, for messages."""
        return f"{self.file}:{self.line}"


class UserSql(Struct, frozen=True, kw_only=True):
    """The content of a workload's YAML file."""

    schema: SqlText | None
    transaction: SqlText
    """Stores the number for which `PARAMETER` stands."""
    read: SqlText
    """A query that returns each stored number once."""
    invariants: Mapping[str, SqlText]
    """The queries that must return no rows, by name."""


class BrokenRows(Struct, frozen=True):
    """The result of an invariant: how many rows it returned, and the first of them as text."""

    count: int
    examples: tuple[str, ...]


class CustomSql(Interface):
    """The system can run a workload that consists of the user's own SQL."""

    @abstractmethod
    async def install_sql(self, sql: UserSql, timeout_s: float) -> None:
        """Create the schema and test all statements, each within `timeout_s`. Called once, after `System.form`.

        Raise UsageError with the file and the line for a mistake. Afterward, clients must have these operations:

        - `add(key, number)` runs the transaction. There is only one key.
        - `peek([key])` returns this node's numbers, sorted, and without those below `FIRST_NUMBER`.
        - `invariant(name)` evaluates an invariant on this node, and returns `BrokenRows`.
        """
