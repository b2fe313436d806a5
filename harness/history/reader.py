"""Reads a history from the file that `harness.history.recorder` writes."""

import functools
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
from msgspec.structs import replace

from harness.errors import DamagedError
from harness.files import safe_io
from harness.history.history import History, Origin
from harness.history.json_lines import DAMAGE
from harness.history.operation import Operation
from harness.history.recorder import Line, read_header
from harness.masking import Mask
lazy from harness.history.columns import Columns, fields_of, objects

_NO_RETURN = Line(id=0)

_PART_BYTES = 200_000
"""The lines are read in parts of about this size, whose objects fit into the processor's cache."""


def read_recorded(path: Path) -> History:
    """Read the whole history of a run. Raises like `RecordedOperations`."""
    recorded = RecordedOperations(path)
    columns = Columns.joined(_compacted(recorded.parts()))
    return History.of_columns(columns, origin=recorded.origin, truncated=recorded.truncated)


class RecordedOperations:
    """The operations in a history's file, with the secrets in their error messages masked.

    An iteration yields the operations in the order of their returns in the file, and finally those that never
    returned. It keeps only one part of the file and the pending calls in memory, and sets the attributes.

    A killed harness can leave the last line incomplete, so such a line is ignored. The iteration raises
    DamagedError if the file is missing or has any other damage.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.origin: Origin | None = None
        self.truncated = False
        """Whether the last line was incomplete."""

    def __iter__(self) -> Iterator[Operation]:
        return chain.from_iterable(self.parts())

    def parts(self) -> Iterator[Columns]:
        """Yield the operations in one or more parts."""
        try:
            with safe_io.open_to_read(self._path) as file:
                self.origin = read_header(file.readline(), str(self._path)).origin
                yield from self._parts(file)
        except OSError as error:
            raise DamagedError(f"{self._path}: cannot be read: {error.strerror or error}") from error

    def _parts(self, file: BinaryIO) -> Iterator[Columns]:
        mask = functools.lru_cache(maxsize=1000)(Mask().text)
        pairing = _Pairing()
        while lines := file.readlines(_PART_BYTES):
            if not lines[-1].endswith(b"\n"):
                self.truncated = True
                del lines[-1]
            try:
                calls, returns = pairing.pair(lines)
            except (*DAMAGE, ValueError) as error:
                raise DamagedError(f"{self._path}:{pairing.line_number}: damaged line: {error}") from error
            yield _columns(calls, returns, mask)
            if self.truncated:  # a run that is still in progress may have written the rest of the line
                break
        pending = list(pairing.pending.values())
        yield _columns(pending, [_NO_RETURN] * len(pending), mask)


class _Pairing:
    """Checks the lines after the header, and finds the call of each return."""

    def __init__(self) -> None:
        self.pending: dict[int, Line] = {}
        self._calls = 0
        self._returns = 0

    @property
    def line_number(self) -> int:
        """The number of the first line that has not been accepted."""
        return 2 + self._calls + self._returns

    def pair(self, lines: Iterable[bytes]) -> tuple[list[Line], list[Line]]:
        """Return the returns among the next lines, after their calls. Raises ValueError, or one of `DAMAGE`."""
        calls = []
        returns = []
        for line in map(msgspec.json.Decoder(Line).decode, lines):
            if line.call_ns is not None and line.id == self._calls:
                if line.process is None or line.f is None:
                    raise ValueError("a call needs the fields `process` and `f`")
                if line.call_ns < 0:
                    raise ValueError("the time of a call is negative")
                self.pending[line.id] = line
                self._calls += 1
                continue
            call = self.pending.pop(line.id, None)
            if call is None or line.call_ns is not None:
                raise ValueError("this is neither the next call nor the return of a pending call")
            if line.return_ns is None or line.outcome is None:
                raise ValueError("a return needs the fields `return` and `outcome`")
            if line.return_ns < (call.call_ns or 0):
                raise ValueError("an operation returns before its call")
            calls.append(call)
            returns.append(line)
            self._returns += 1
        return calls, returns


def _columns(calls: Sequence[Line], returns: Sequence[Line], mask: Callable[[str], str]) -> Columns:
    called = fields_of(Line, calls)
    fields = dict(fields_of(Line, returns))
    fields |= {name: called[name] for name in ("id", "process", "f", "args", "call_ns")}
    nodes = list(zip(called["node"], fields["node"], strict=True))
    fields["node"] = [asked if node is None else node for asked, node in nodes]
    fields["forwarded_by"] = [None if node is None or node == asked else asked for asked, node in nodes]
    if any(fields["error"]):
        fields["error"] = [error and mask(error) for error in fields["error"]]
    return Columns.of(fields)


def _compacted(parts: Iterable[Columns]) -> Iterator[Columns]:
    """Let operations share equal keys, and the reads of a list its elements. That halves their memory."""
    keys: dict[str, str] = {}
    longest: dict[str, list[Any]] = {}
    for part in parts:
        arguments = [
            (keys.setdefault(args[0], args[0]), *args[1:]) if args and isinstance(args[0], str) else args
            for args in part.args.tolist()
        ]
        for args, value in zip(arguments, part.value.tolist(), strict=True):
            if args and isinstance(value, list):
                _share_elements(args[0], value, longest)
        yield replace(part, args=objects(arguments))


def _share_elements(key: Any, values: list[Any], longest: dict[str, list[Any]]) -> None:
    """Replace the values that a read has in common with the `longest` earlier one of its key, or its keys."""
    if isinstance(key, str):
        common = longest.get(key, [])[: len(values)]
        agrees = values[: len(common)] == common
        if agrees:
            values[: len(common)] = common
        if len(values) > len(common) or not agrees:
            longest[key] = values
    elif isinstance(key, list):
        for one_key, its_values in zip(key, values, strict=False):
            if isinstance(one_key, str) and isinstance(its_values, list):
                _share_elements(one_key, its_values, longest)
