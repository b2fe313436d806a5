"""Records a history as JSON Lines: a header, then one line for each call and one for each return.

The lines are in time order, so the history is correct up to its last line even if the harness crashes.
`harness.history.reading.read` reads the file.

Arguments and results must be JSON values. Tuples and sets are read back as lists.
"""

from typing import Any

import msgspec
from msgspec import Struct

from harness.errors import DamagedError, HarnessError
from harness.history.clock import Origin
from harness.history.json_lines import DAMAGE
from harness.history.operation import Invocation, Outcome, Reply, Whole
from harness.history.spool import LineFile

FORMAT = "acked-history"
VERSION = 1


class Header(Struct, frozen=True, kw_only=True):
    """The first line of a history file."""

    format: str
    version: int
    origin: Origin


def read_header(first: bytes, path: str) -> Header:
    """Parse the first line of a history. Raises DamagedError if it is not a supported header."""
    if not first.endswith(b"\n"):
        raise DamagedError(f"{path}:1: nothing was recorded: the header is missing or incomplete")
    try:
        header = msgspec.json.decode(first, type=Header)
    except DAMAGE as error:
        raise DamagedError(f"{path}:1: this is not a history: {error}") from error
    if (header.format, header.version) != (FORMAT, VERSION):
        raise DamagedError(
            f"{path}:1: format {header.format!r} version {header.version}; "
            f"expected {FORMAT!r} version {VERSION}"
        )
    return header


class Line(
    Struct, frozen=True, kw_only=True, omit_defaults=True, rename={"call_ns": "call", "return_ns": "return"}
):
    """A call, or the outcome of the call with the same id. Times are nanoseconds since the origin.

    A call has `process`, `f` and `call_ns`. An outcome has `return_ns` and `outcome`, and its `node` is the node
    that answered.
    """

    id: Whole
    process: Whole | None = None
    f: str | None = None
    args: tuple[Any, ...] = ()
    return_ns: Whole | None = None
    outcome: Outcome | None = None
    value: Any = None
    epoch: Whole | None = None
    offset: Whole | None = None
    degraded: bool = False
    node: str | None = None
    call_ns: Whole | None = None
    error: str | None = None


class Recorder:
    """Writes a history while the clients run.

    Every method raises FolderError if the file is no longer writable, and HarnessError if a value cannot be
    encoded as JSON.
    """

    def __init__(self, file: LineFile, origin: Origin) -> None:
        self._file = file
        self._encode = msgspec.json.Encoder().encode
        self._next_id = 0
        file.append(self._encode(Header(format=FORMAT, version=VERSION, origin=origin)))

    def call(self, invocation: Invocation, *, process: int, call_ns: int) -> int:
        """Record a call and return its id; ids count from 0, without gaps."""
        id_ = self._next_id
        f, args, node = invocation.f, invocation.args, invocation.node
        self._write(Line(id=id_, process=process, f=f, args=args, node=node, call_ns=call_ns))
        self._next_id += 1
        return id_

    def ok(self, id_: int, *, return_ns: int, reply: Reply, error: str | None = None) -> None:
        """Record a successful operation. For a read that found nothing, `error` is the system's message."""
        self._write(
            Line(
                id=id_,
                return_ns=return_ns,
                outcome=Outcome.OK,
                value=reply.value,
                epoch=reply.epoch,
                offset=reply.offset,
                degraded=reply.degraded,
                node=reply.node,
                error=None if error is None else _text(error),
            )
        )

    def failed(self, id_: int, *, return_ns: int, outcome: Outcome, error: str) -> None:
        """Record an operation whose outcome is FAIL or INFO, with the reason."""
        self._write(Line(id=id_, return_ns=return_ns, outcome=outcome, error=_text(error)))

    def _write(self, line: Line) -> None:
        try:
            encoded = self._encode(line)
        except (TypeError, ValueError, OverflowError) as error:
            raise HarnessError(f"operation {line.id} can't be recorded: {error}") from error
        self._file.append(encoded)


def _text(error: str) -> str:
    """Escape the characters that UTF-8 cannot encode."""
    return error.encode("utf-8", "backslashreplace").decode()
