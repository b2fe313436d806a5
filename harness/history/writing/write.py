"""Exports a history. `harness.history.reading` can read every format that this module writes."""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from harness import files
from harness.history.clock import Origin
from harness.history.history import CHUNK, History
from harness.history.operation import Operation, Outcome
from harness.history.reading import edn
from harness.history.recorder import FORMAT, VERSION, CallLine, Header, ReturnLine
from harness.history.writing import jepsen

NO_ORIGIN = Origin(utc="1970-01-01T00:00:00.000Z", monotonic_ns=0)
"""The origin that is written for a history without one."""

CALL, RETURN = range(2)

_encode = msgspec.json.Encoder().encode


def export(history: History, path: Path, target: str) -> None:
    """Write a history as `edn`, `json` or `jsonl` (Acked's own format).

    Raises FolderError if the disk is full, and UsageError if the file cannot be written for another reason.
    """
    with files.explain_write_errors(path):
        lines = {
            "edn": map(_edn_line, _jepsen_maps(history)),
            "json": map(_encode, map(plain, _jepsen_maps(history))),
            "jsonl": map(_encode, _own_lines(history)),
        }[target]
        with path.open("wb") as file:
            while block := list(islice(lines, CHUNK)):
                file.write(b"\n".join(block) + b"\n")


def plain(value: Any) -> Any:
    """Convert a value to JSON's types. Keywords and keys become strings, sets lists, and tagged values pairs."""
    match value:
        case list() | tuple():
            return [plain(each) for each in value]
        case dict():
            return {key if type(key) is str else _key(key): plain(each) for key, each in value.items()}
        case int() if not -(2**63) <= value < 2**63:
            return msgspec.Raw(str(value).encode())
        case str():
            return str(value)
    return value


def _key(key: Any) -> str:
    return str(key) if isinstance(key, str) else msgspec.json.encode(plain(key)).decode()


def _jepsen_maps(history: History) -> Iterator[dict[str, Any]]:
    for index, (kind, operation) in enumerate(_events(history)):
        fields = jepsen.invocation(operation) if kind == CALL else jepsen.completion(operation)
        if history.timed:
            fields["time"] = operation.call_ns if kind == CALL else operation.return_ns
        fields["index"] = index
        yield fields


def _edn_line(fields: dict[str, Any]) -> bytes:
    pairs = ", ".join(f":{name} {edn.write(value)}" for name, value in fields.items())
    return f"{{{pairs}}}".encode()


def _own_lines(history: History) -> Iterator[Header | CallLine | ReturnLine]:
    yield Header(format=FORMAT, version=VERSION, origin=history.origin or NO_ORIGIN)
    for kind, op in _events(history):
        if kind == CALL:
            args = tuple(map(plain, op.args))
            yield CallLine(
                id=op.id, process=op.process, f=op.f, args=args, node=op.node, call=op.call_ns, final=op.final
            )
        else:
            yield ReturnLine(
                id=op.id,
                returned=op.return_ns or 0,
                outcome=op.outcome,
                value=plain(op.value),
                epoch=op.epoch,
                offset=op.offset,
                degraded=op.degraded,
                node=op.node if op.outcome is Outcome.OK else None,
                error=op.error,
            )


def _events(history: History) -> Iterator[tuple[int, Operation]]:
    """Yield (CALL or RETURN, operation) in time order. O(n log n).

    Events at the same instant are ordered by row, which keeps each process sequential. Only the open operations
    and one chunk of records are in memory at a time.
    """
    returned = np.flatnonzero(history.return_ns >= 0)
    rows = np.concatenate((np.arange(len(history)), returned))
    kinds = np.concatenate((np.full(len(history), CALL), np.full(len(returned), RETURN)))
    times = np.concatenate((history.call_ns, history.return_ns[returned]))
    order = np.lexsort((kinds, rows, times))
    rows, kinds = rows[order], kinds[order]
    open_: dict[int, Operation] = {}
    for first in range(0, len(order), CHUNK):
        part, what = rows[first : first + CHUNK], kinds[first : first + CHUNK]
        calls = part[what == CALL]
        open_.update(zip(calls.tolist(), history.at(calls), strict=True))
        for row, kind in zip(part.tolist(), what.tolist(), strict=True):
            operation = open_[row]
            if kind == RETURN or operation.return_ns is None:
                del open_[row]
            yield kind, operation
