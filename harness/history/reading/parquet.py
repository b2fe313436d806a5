"""Reads Parquet, the fastest format to read and the one that pandas, DuckDB and Polars understand.

A file has one row for each operation, in the order of the calls. It needs pyarrow, from the extra `parquet`.
"""

from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from harness.clock import Origin
from harness.errors import DamagedError, MissingError, UsageError
from harness.extras import pip_command
from harness.history.columns.building import Concatenation, ValuesBuilder
from harness.history.columns.values import NONE, Ints, Kind, Values
from harness.history.history import OUTCOMES, History, LogPositions
from harness.history.reading import scanned

ORIGIN = b"acked.origin"
"""The metadata key for the origin of the times, which is stored as JSON."""

COLUMNS = {
    "id": "int", "process": "int", "f": "text", "call_ns": "int", "return_ns": "int", "outcome": "text",
    "args": "json", "value": "json", "node": "text", "error": "text", "epoch": "int", "offset": "int",
    "degraded": "bool", "final": "bool",
}  # fmt: skip
"""The columns of a file, and their types. A file may lack `final`."""

CHUNK = 1 << 16
"""How many rows of JSON are decoded at a time."""

_DAMAGE = (ValueError, TypeError, LookupError, ArithmeticError, RecursionError)


def pyarrow() -> Any:
    """Import and return pyarrow. Raises MissingError, which explains how to install it."""
    try:
        import pyarrow.parquet
    except ImportError:
        raise MissingError(f"Parquet needs pyarrow: run `{pip_command('pyarrow')}`") from None
    return pyarrow


def read(path: Path) -> History:
    """Read an exported history. Raises UsageError for other Parquet files, and DamagedError for damage."""
    arrow = pyarrow()
    try:
        found = arrow.parquet.read_table(path)
        missing = [name for name in COLUMNS if name not in (*found.column_names, "final")]
    except (arrow.ArrowException, OSError, *_DAMAGE) as error:
        raise DamagedError(f"{path}: can't be read: {' '.join(str(error).split())}") from error
    if missing:
        raise UsageError(f"{path}: not a history: columns are missing: {', '.join(missing)}")
    try:
        return _history(found)
    except (arrow.ArrowException, *_DAMAGE) as error:
        raise DamagedError(f"{path}: damaged: {' '.join(str(error).split())}") from error


def _history(table: Any) -> History:
    cells, values = ValuesBuilder(), Concatenation()

    def integers(name: str) -> Ints:
        return np.asarray(table[name].fill_null(NONE).to_numpy(), np.int64)

    def coded(name: str) -> tuple[Ints, list[str]]:
        column = table[name].combine_chunks().dictionary_encode()
        codes = column.indices.fill_null(NONE).to_numpy(zero_copy_only=False).astype(np.int64)
        return codes, column.dictionary.to_pylist()

    def texts(name: str) -> NDArray[np.int32]:
        codes, distinct = coded(name)
        return cells.texts([*distinct, None])[codes]

    f, names = coded("f")
    outcome, outcomes = coded("outcome")
    node, error = texts("node"), texts("error")
    values.add(cells.build())  # first, so that the indices in `node` and `error` stay valid
    args, arity, value = decode_json(table, values)
    degraded = np.asarray(table["degraded"].to_numpy(), np.bool_)
    final = np.asarray(table["final"].to_numpy() if "final" in table.column_names else (), np.bool_)
    origin = (table.schema.metadata or {}).get(ORIGIN)
    return History(
        id=integers("id"),
        process=integers("process"),
        f=f.astype(np.uint16),
        names=tuple(names),
        call_ns=integers("call_ns"),
        return_ns=integers("return_ns"),
        outcome=np.array([OUTCOMES.index(name) for name in outcomes], np.uint8)[outcome],
        args=args,
        arity=arity.astype(np.uint16),
        value=value,
        node=node,
        error=error,
        values=values.build(),
        logged=LogPositions(integers("epoch"), integers("offset"), degraded).or_none(),
        final=final if final.any() else None,
        origin=None if origin is None else msgspec.json.decode(origin, type=Origin),
    )


def decode_json(table: Any, values: Concatenation) -> list[Ints]:
    """Decode a table's JSON columns into `values`, and return the history's `args`, `arity` and `value`.

    Raises msgspec.DecodeError for malformed JSON, and TypeError if arguments are not a list.
    """
    parts = [(np.zeros(0, np.int64),) * 3]
    for batch in table.select(["args", "value"]).to_batches(max_chunksize=CHUNK):
        args, arity, value, cells = _scan(*batch.columns) or _parse(*batch.columns)
        parts.append((args + len(values), arity, np.where(value < 0, NONE, value + len(values))))
        values.add(cells)
    return [np.concatenate(column) for column in zip(*parts, strict=True)]


def _scan(args: Any, value: Any) -> tuple[Ints, Ints, Ints, Values] | None:
    """Turn each row into a line with a JSON object, and give the lines to the compiled scanner."""
    from pyarrow import compute

    text = compute.binary_join_element_wise(
        '{"args":', args.fill_null("null"), ',"value":', value.fill_null("null"), "}\n", ""
    )
    _, offsets, data = text.buffers()
    ends = np.frombuffer(offsets, np.int32)
    begin, end = int(ends[text.offset]), int(ends[text.offset + len(text)])
    found = scanned.maps(memoryview(data)[begin:end].tobytes(), ("args", "value"))
    if found is None or found.count != len(args):
        return None
    listed = found.fields["args"]
    if not ((listed.kind == Kind.LIST) | (listed.kind == Kind.NIL)).all():
        return None
    arity = listed.size.astype(np.int64)
    return np.where(arity > 0, listed.payload, 0), arity, found.fields["value"].payload, found.values


def _parse(args: Any, value: Any) -> tuple[Ints, Ints, Ints, Values]:
    def decode(column: Any, default: str) -> list[Any]:
        return msgspec.json.Decoder().decode_lines("\n".join(text or default for text in column.to_pylist()))

    cells = ValuesBuilder()
    return *cells.add_spans(decode(args, "[]")), cells.add_optional(decode(value, "null")), cells.build()
