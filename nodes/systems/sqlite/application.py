"""How Acked starts the server of `nodes.systems.sqlite.server`, talks to it, and checks its database."""

import math
from collections.abc import Sequence
from typing import Annotated, Any, Literal

from msgspec import Meta

from harness.api import Inspection, Machine, NodeError, OperationFailed, PortOptions, Reply
from harness.api.servers import cannot_connect, output_of
from nodes.loading import OWN_CODE
from nodes.reference.client import NodeConnection
from nodes.systems import own_code

PORT = 7600
CONNECT_S = 0.4

FILES = (
    *(f"nodes/reference/{name}.py" for name in ("__init__", "text", "wire")),
    *(f"nodes/systems/{name}.py" for name in ("__init__", "sqlite/__init__", "sqlite/server")),
    "nodes/mirror",
)
"""The code that the server and the mirror need on a machine."""


class SqliteOptions(PortOptions, frozen=True):
    """The settings of SQLite."""

    journal: Annotated[
        Literal["wal", "delete"], Meta(description="SQLite's journal_mode; delete is the rollback journal")
    ] = "wal"
    synchronous: Annotated[
        Literal["off", "normal", "full", "extra"], Meta(description="when SQLite flushes")
    ] = "extra"


class SqliteClient:
    """A client of one server. An operation has failed if there was no connection, or if the server refused it."""

    def __init__(self, machine: Machine, port: int) -> None:
        self._node, self._address = machine.name, (machine.address, port)
        self._connection: NodeConnection | None = None

    async def append(self, key: str, element: int) -> Reply:
        """Insert a row, in a transaction of its own."""
        await self.ask(op="append", key=key, element=element)
        return Reply(node=self._node)

    async def get(self, key: str) -> Reply:
        return Reply(value=(await self.peek([key])).value[0], node=self._node)

    async def peek(self, keys: Sequence[str]) -> Reply:
        return Reply(value=(await self.ask(op="read", keys=list(keys)))["lists"], node=self._node)

    async def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    async def ask(self, **request: Any) -> dict[str, Any]:
        """Return the server's answer."""
        if self._connection is None or self._connection.lost:
            try:
                self._connection = await NodeConnection.open(self._address, timeout_s=CONNECT_S)
            except OSError as error:
                raise cannot_connect(self._node, error) from error
        answer = await self._connection.ask(request, deadline=math.inf)
        if "refused" in answer:
            raise OperationFailed(answer["refused"])
        return answer


class Sqlite:
    """SQLite as a `nodes.systems.mirror.application.Application`. `code` holds the server's source."""

    def __init__(self, options: SqliteOptions, port: int, code: str = OWN_CODE) -> None:
        self._options, self._port, self._code = options, port, code

    async def home(self, machine: Machine) -> str:
        return machine.directory

    async def initialise(self, machine: Machine, folder: str) -> None:
        """Do nothing: the server creates its database."""

    def command(self, machine: Machine, folder: str) -> list[str]:
        pragmas = self._options.journal, self._options.synchronous
        return [*self._program(machine, folder), "serve", machine.address, str(self._port), *pragmas]

    def client(self, machine: Machine) -> SqliteClient:
        return SqliteClient(machine, self._port)

    async def version(self, machine: Machine) -> str:
        """Return the version of the library that the server uses."""
        client = self.client(machine)
        try:
            return str((await client.ask(op="read", keys=[]))["version"])
        except Exception as error:  # whatever leaves an operation without an answer
            raise NodeError(f"{machine.name}: {error}") from error
        finally:
            await client.close()

    async def inspect(self, machine: Machine, folder: str) -> Inspection:
        found = await output_of(machine, *self._program(machine, folder), "check")
        return Inspection(by="integrity_check", damage=tuple(found.decode(errors="replace").splitlines()))

    def _program(self, machine: Machine, folder: str) -> list[str]:
        argv, env = own_code.command(machine, self._code, "nodes.systems.sqlite.server")
        return ["env", f"--chdir={folder}", *map("=".join, env.items()), *argv]
