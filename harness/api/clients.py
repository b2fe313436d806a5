"""The interface `Client`, and ready-made clients for use by an adapter.

`ClientProgram` lets you write the client in any language, as a program that reads requests and writes answers
with one JSON object per line (see `docs/how-to/write-a-yaml-adapter.md`). One process serves all clients of a
run, so a slow runtime such as a JVM starts only once. If the program fails, the outcome of its operations is
unknown.

`RoutedClient` sends each operation to the node that accepts writes, like a proxy in front of the cluster.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Literal, Protocol

import msgspec

from harness.errors import DoesNotExist, MissingError, NodeError, OperationFailed, UsageError
from harness.files.scratch import Scratch
from harness.history.operation import Reply

HELLO_S = 30.0
"""How long a client program may take to answer its first request."""

_LONGEST_LINE_BYTES = 1 << 28
_MALFORMED = (msgspec.DecodeError, ValueError, RecursionError)
_WITH_VALUE = ("get", "get_within", "peek", "txn", "cas", "increment", "delete")

Server = Callable[[], Mapping[str, Any]]
"""Returns the details, such as the address, that the program needs to connect to a client's current server."""


class Client(Protocol):
    """The connection of one client process to one node. A client needs no base class.

    The client needs a coroutine method for each operation that the workload uses. A method returns a `Reply`, or
    raises OperationFailed for a definite failure. Any other exception leaves the outcome unknown.

    - `append(key, element)` appends to a list, `add(key, element)` adds to a set, and `put(key, value)` writes a
      register.
    - `get(key)` reads as an application would. It must fail on a node that cannot serve the primary's data.
    - `cas(key, old, new)` returns whether it changed the value.
    - `delete(key)` removes a list, and returns whether it existed. It must wait for the same copies as `append`.
    - `increment(key, by)` returns the new value.
    - `txn([(f, key, value), ...])` runs the list as a transaction, and returns it with the values read filled in.
    - `peek(keys)` returns this node's values, even if they are stale. If the client implements `txn`, the values
      must come from a single snapshot.
    - `get_within(key, max_lag_ms)` reads from this node, and fails if the node may lag by more than `max_lag_ms`.
    """

    async def close(self) -> None:
        """Close the connection. This method must not raise."""


class _Answer(Reply, frozen=True, kw_only=True, forbid_unknown_fields=True):
    id: int
    outcome: Literal["ok", "fail", "absent", "info", "unsupported"]
    error: str = ""
    value: Any = msgspec.UNSET


class _Addressed(msgspec.Struct):
    """The part of a malformed answer that identifies its request."""

    id: int


class ClientProgram:
    """Runs a client program on the harness's host. Start it in `System.setup`, and stop it in `disconnect`.

    The program's environment consists of PATH, LANG, PYTHONDONTWRITEBYTECODE, an empty HOME, and `env`.
    """

    def __init__(self, argv: Sequence[str], *, env: Mapping[str, str] | None = None) -> None:
        self._argv = tuple(argv)
        self._env = env or {}
        self._home: Scratch | None = None
        self._ids = itertools.count(1)
        self._starting = asyncio.Lock()
        self._running: _RunningProgram | None = None

    async def start(self) -> None:
        """Start the program and wait until it answers. Raises MissingError, NodeError or UsageError."""
        try:
            async with asyncio.timeout(HELLO_S):
                await self.request({"f": "hello"})
        except TimeoutError as error:
            raise NodeError(f"{self._argv[0]} does not answer `hello`: does it flush each line?") from error

    async def stop(self) -> None:
        """Kill the program and its children."""
        if self._running is not None:
            await self._running.stop()
        if self._home is not None:
            self._home.close()
            self._home = None

    def client(self, server: Server) -> ProgramClient:
        """Return a client for `System.client`."""
        return ProgramClient(self, next(self._ids), server)

    async def request(self, fields: Mapping[str, Any]) -> Reply:
        """Send a request and return the answer. A program that has exited is started again."""
        async with self._starting:
            if self._running is None or self._running.exited:
                self._running = _RunningProgram(self._argv[0], await self._spawn())
        answer = await self._running.ask(next(self._ids), fields)
        match answer.outcome:
            case "ok" if answer.error:
                raise NodeError(f"{self._argv[0]} answered `ok` with the error {answer.error!r}")
            case "ok" if answer.value is msgspec.UNSET and fields["f"] in _WITH_VALUE:
                raise NodeError(f"{self._argv[0]} answered `{fields['f']}` without a value")
            case "ok":
                pairs = ((name, getattr(answer, name)) for name in Reply.__struct_fields__)
                return Reply(**{name: value for name, value in pairs if value is not msgspec.UNSET})
            case "fail":
                raise OperationFailed(answer.error)
            case "absent":
                raise DoesNotExist(answer.error)
            case "unsupported":
                raise UsageError(f"{self._argv[0]} does not have the operation {fields['f']!r}")
        raise NodeError(answer.error)

    def notify(self, fields: Mapping[str, Any]) -> None:
        """Send a request without waiting for the answer. Do nothing if the program is not running."""
        if self._running is not None:
            self._running.send(next(self._ids), fields)

    async def _spawn(self) -> asyncio.subprocess.Process:
        pipe = asyncio.subprocess.PIPE
        self._home = self._home or Scratch()
        env = {"PATH": os.environ.get("PATH", os.defpath), "HOME": str(self._home.path), "LANG": "C.UTF-8"}
        env["PYTHONDONTWRITEBYTECODE"] = "1"  # the client may be a script in the user's directory
        try:  # a separate session protects the program from Ctrl-C, so it can still serve the run's final reads
            return await asyncio.create_subprocess_exec(
                *self._argv,
                stdin=pipe,
                stdout=pipe,
                stderr=pipe,
                env={**env, **self._env},
                limit=_LONGEST_LINE_BYTES,
                start_new_session=True,
            )
        except OSError as error:
            raise MissingError(f"the client program {self._argv[0]} cannot be started: {error}") from error
        except NotImplementedError as error:  # the simulator's event loop
            raise UsageError(f"a simulation cannot run {self._argv[0]}: use backend: local") from error


class ProgramClient:
    """A `Client` that passes every operation to a `ClientProgram`."""

    def __init__(self, program: ClientProgram, number: int, server: Server) -> None:
        self._program = program
        self._number = number
        self._server = server

    def __getattr__(self, f: str) -> Callable[..., Awaitable[Reply]]:
        if f.startswith("_"):
            raise AttributeError(f)
        return partial(self._call, f)

    async def close(self) -> None:
        """Ask the program to drop this client's connections."""
        self._program.notify({"client": self._number, "f": "close"})

    async def _call(self, f: str, *args: Any) -> Reply:
        body = {"client": self._number, "server": self._server(), "f": f, "args": args}
        return await self._program.request(body)


class _RunningProgram:
    """One process of a client program, and the requests that wait for its answers."""

    def __init__(self, name: str, process: asyncio.subprocess.Process) -> None:
        self.exited = False
        self._name = name
        self._process = process
        self._waiting: dict[int, asyncio.Future[_Answer]] = {}
        self._reader = asyncio.create_task(self._read())
        self._errors = asyncio.create_task(self._forward_errors())

    def send(self, id_: int, fields: Mapping[str, Any]) -> None:
        if self._process.stdin is not None and not self._process.stdin.is_closing():
            self._process.stdin.write(msgspec.json.encode({"id": id_, **fields}) + b"\n")

    async def ask(self, id_: int, fields: Mapping[str, Any]) -> _Answer:
        self._waiting[id_] = asyncio.get_running_loop().create_future()
        try:
            self.send(id_, fields)
            return await self._waiting[id_]
        finally:
            del self._waiting[id_]

    async def stop(self) -> None:
        if not self.exited:  # otherwise the process id may have been reused
            self._kill()
        await self._reader
        await self._errors

    def _kill(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)  # a wrapper such as `go run` has children

    def _answers(self, line: bytes) -> list[_Answer]:
        """Parse a line of output.

        A malformed line gives its request the outcome `info` (unknown). If the line has no readable request id,
        all pending requests get that outcome.
        """
        try:
            return [msgspec.json.decode(line, type=_Answer)]
        except _MALFORMED as error:
            why = f"{self._name} wrote {line[:100]!r}, which is not an answer: {error}"
        try:
            ids = [msgspec.json.decode(line, type=_Addressed).id]
        except _MALFORMED:
            ids = list(self._waiting)
        return [_Answer(id=id_, outcome="info", error=why) for id_ in ids]

    async def _forward_errors(self) -> None:
        """Copy the program's standard error to Acked's, which removes the known secrets from whole lines."""
        assert self._process.stderr is not None, "the program was started with a pipe"
        while not self._process.stderr.at_eof():
            with contextlib.suppress(ValueError):  # the line is too long
                line = await self._process.stderr.readline()
                sys.stderr.write(line.decode(errors="replace"))

    async def _read(self) -> None:
        assert self._process.stdout is not None, "the program was started with a pipe"
        failure = NodeError(f"{self._name} exited")
        try:
            while True:
                line = await self._process.stdout.readline()
                if not line.endswith(b"\n"):
                    break
                for answer in self._answers(line):
                    waiting = self._waiting.get(answer.id)  # None if the request has timed out
                    if waiting is not None and not waiting.done():
                        waiting.set_result(answer)
        except ValueError:
            failure = NodeError(f"{self._name} wrote a line of more than {_LONGEST_LINE_BYTES >> 20} MiB")
        self.exited = True
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(failure)
        self._kill()
        await self._process.wait()


class RoutedClient:
    """A client that forwards each operation to the node that `route` selects (see `System.route`).

    `connect` creates the client for one node. `turn` is a counter that lets `route` try another node after a
    definite failure. The failed operation itself is never retried.
    """

    def __init__(
        self, connect: Callable[[str], Any], route: Callable[[int, str | None], Awaitable[str]], turn: int
    ) -> None:
        self._connect = connect
        self._route = route
        self._turn = turn
        self._node: str | None = None
        self._client: Any = None
        self._answered = False

    def __getattr__(self, f: str) -> Callable[..., Awaitable[Reply]]:
        if f.startswith("_"):
            raise AttributeError(f)
        return partial(self._call, f)

    async def close(self) -> None:
        """Drop the connection."""
        client = self._client
        self._client = None
        self._node = None
        if client is not None:
            await client.close()

    async def _call(self, f: str, *args: Any) -> Reply:
        # `route` is told the current node only if that node answered the previous operation.
        current = self._node if self._answered else None
        self._answered = False
        try:
            node = await self._route(self._turn, current)
        except (NodeError, OSError, OperationFailed) as error:
            self._turn += 1
            raise OperationFailed(f"nothing was sent: {error}") from error
        if node != self._node:
            await self.close()
            self._client = self._connect(node)
            self._node = node
        try:
            reply = await find_operation(self._client, f)(*args)
        except DoesNotExist:
            self._answered = True  # the node did answer, so a repeated read should go to the same node
            raise
        except OperationFailed:
            self._turn += 1
            raise
        self._answered = True
        return reply


def find_operation(client: object, f: str) -> Callable[..., Awaitable[Reply]]:
    """Return a client's method for an operation. Raises UsageError if it has none."""
    method: Callable[..., Awaitable[Reply]] | None = getattr(client, f, None)
    if method is None:
        raise UsageError(
            f"the workload asks for the operation {f!r}, "
            f"which the system's client ({type(client).__name__}) does not have"
        )
    return method
