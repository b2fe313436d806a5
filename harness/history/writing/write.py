"""Exports a history as Jepsen's operation maps, one on each line."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from harness import files
from harness.history.history import History
from harness.history.writing import edn, jepsen

_CALL, _RETURN = range(2)


def _edn_line(fields: Mapping[str, Any]) -> bytes:
    return edn.write({edn.Keyword(name): value for name, value in fields.items()}).encode()


FORMATS: Mapping[str, Callable[[Mapping[str, Any]], bytes]] = {
    "edn": _edn_line,
    "json": msgspec.json.Encoder(enc_hook=str).encode,  # a keyword becomes a string
}
"""The function that formats one map, by the name of the format."""


def export(history: History, path: Path, target: str) -> None:
    """Write a history in one of the `FORMATS`.

    Raises FolderError if the disk is full, and UsageError if the file cannot be written for another reason.
    """
    with files.explain_write_errors(path), path.open("wb") as file:
        file.writelines(FORMATS[target](fields) + b"\n" for fields in _jepsen_maps(history))


def _jepsen_maps(history: History) -> Iterator[Mapping[str, Any]]:
    """Yield the calls and returns by time. At one instant they go by id, which keeps each process sequential."""
    events = [(op.call_ns, op.id, _CALL, op) for op in history]
    events += [(op.return_ns, op.id, _RETURN, op) for op in history if op.return_ns is not None]
    for index, (time_ns, _, kind, operation) in enumerate(sorted(events)):
        fields = jepsen.invocation(operation) if kind == _CALL else jepsen.completion(operation)
        yield {**fields, "time": time_ns, "index": index}
