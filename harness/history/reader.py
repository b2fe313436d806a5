"""Reads a history from the file that `harness.history.recorder` writes."""

import functools
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import msgspec

from harness.errors import DamagedError
from harness.files import safe_io
from harness.history.history import History, Operation, Origin, Outcome
from harness.history.json_lines import DAMAGE
from harness.history.recorder import Line, read_header
from harness.masking import Mask

_NO_RETURN = Line(id=0)


def read_recorded(path: Path) -> History:
    """Read the whole history of a run. Raises like `RecordedOperations`."""
    recorded = RecordedOperations(path)
    operations = list(recorded)
    return History.of(operations, origin=recorded.origin, truncated=recorded.truncated)


class RecordedOperations:
    """The operations in a history's file, with the secrets in their error messages masked.

    An iteration yields each operation when it has read its return, and finally those that never returned. It
    keeps only the pending calls in memory, and sets the attributes.

    A killed harness can leave the last line incomplete, so such a line is ignored. The iteration raises
    DamagedError if the file is missing or has any other damage.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.origin: Origin | None = None
        self.truncated = False
        """Whether the last line was incomplete."""

    def __iter__(self) -> Iterator[Operation]:
        try:
            with safe_io.open_to_read(self._path) as file:
                self.origin = read_header(file.readline(), str(self._path)).origin
                yield from self._operations(file)
        except OSError as error:
            raise DamagedError(f"{self._path}: cannot be read: {error.strerror or error}") from error

    def _operations(self, lines: Iterable[bytes]) -> Iterator[Operation]:
        decode = msgspec.json.Decoder(Line).decode
        mask = functools.lru_cache(maxsize=1000)(Mask().text)
        pending = dict[int, Line]()
        next_id = 0
        for number, text in enumerate(lines, 2):
            if not text.endswith(b"\n"):
                self.truncated = True
                break
            try:
                line = decode(text)
                if line.call_ns is not None and line.id == next_id:
                    _check_call(line, line.call_ns)
                    pending[next_id] = line
                    next_id += 1
                    continue
                call = pending.pop(line.id, None)
                if call is None or line.call_ns is not None:
                    raise ValueError("this is neither the next call nor the return of a pending call")
                _check_return(line, call)
            except (*DAMAGE, ValueError) as error:
                raise DamagedError(f"{self._path}:{number}: damaged line: {error}") from error
            yield _operation(call, line, mask)
        for call in pending.values():
            yield _operation(call, _NO_RETURN, mask)


def _check_call(call: Line, call_ns: int) -> None:
    if call.process is None or call.f is None:
        raise ValueError("a call needs the fields `process` and `f`")
    if call_ns < 0:
        raise ValueError("the time of a call is negative")


def _check_return(end: Line, call: Line) -> None:
    if end.return_ns is None or end.outcome is None:
        raise ValueError("a return needs the fields `return` and `outcome`")
    if end.return_ns < (call.call_ns or 0):
        raise ValueError("an operation returns before its call")


def _operation(call: Line, end: Line, mask: Callable[[str], str]) -> Operation:
    """Combine the checked lines of a call and its return. A negative epoch or offset stands for none."""
    assert call.process is not None and call.f is not None and call.call_ns is not None
    node = call.node if end.node is None else sys.intern(end.node)
    epoch = end.epoch
    offset = end.offset
    return Operation(
        id=call.id,
        process=call.process,
        f=sys.intern(call.f),
        args=call.args,
        node=node,
        forwarded_by=None if node == call.node else call.node,
        call_ns=call.call_ns,
        return_ns=end.return_ns,
        outcome=end.outcome or Outcome.INFO,
        value=end.value,
        epoch=None if epoch is None or epoch < 0 else epoch,
        offset=None if offset is None or offset < 0 else offset,
        degraded=end.degraded,
        error=None if end.error is None else mask(end.error),
    )
