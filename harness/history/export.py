"""Exports a history as Jepsen's operation maps, one per line, in EDN or JSON.

Acked's operations (left) are translated to the forms that Knossos, Elle and elle-cli expect (right):

    put k v                  :write [k v]
    get k                    :read [k nil], which returns [k v]
    cas k old new            :cas [k [old new]]; a mismatch becomes :fail
    add k v, append k v      :add [k v], :append [k v]
    increment k v            :add [k v]
    delete k                 :delete [k nil]; a delete that found no key becomes :fail
    txn [[append k v] …]     :txn [[:append k v] [:r k nil] …]

Keys follow the convention of `jepsen.independent`. Any other operation is exported under its own name.
"""

import functools
import heapq
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import msgspec
from msgspec import Struct

from harness.files import safe_io
from harness.history import edn
from harness.history.operation import Operation, Outcome

_NAMES: Mapping[str, str] = {"put": "write", "get": "read", "increment": "add"}
_KEYED = frozenset({"put", "get", "cas", "add", "append", "increment"})
_MICRO: Mapping[str, str] = {"get": "r", "put": "w"}
_TRANSACTION = "txn"
_NAME = re.compile(r"[\w.*+!?$%&=<>/-]+", re.ASCII)


class JepsenMap(Struct, omit_defaults=True, gc=False):
    """The invocation or the completion of an operation. `index` is set when its place is known."""

    type: str
    process: int
    f: str
    value: Any
    """As `Format.value` returns it."""
    node: str | None = None
    error: str | None = None
    time: int = -1
    index: int = -1


class Format(NamedTuple):
    """How to write a map. Its value is written beforehand, because both maps of a write have the same one."""

    value: Callable[[Any], Any]
    line: Callable[[JepsenMap], bytes]


def _edn_line(entry: JepsenMap) -> bytes:
    return (
        f"{{:type :{entry.type}, :process {entry.process}, :f {_edn_name(entry.f)}, :value {entry.value}"
        f"{_edn_origin(entry.node, entry.error)}, :time {entry.time}, :index {entry.index}}}"
    ).encode()


_edn_name = functools.lru_cache(maxsize=1000, typed=True)(edn.write)


@functools.lru_cache(maxsize=1000)
def _edn_origin(node: str | None, error: str | None) -> str:
    fields = {"node": node, "error": error}
    return "".join(f", :{name} {edn.write(text)}" for name, text in fields.items() if text is not None)


FORMATS: Mapping[str, Format] = {
    "edn": Format(edn.write, _edn_line),
    "json": Format(
        lambda value: value, msgspec.json.Encoder(enc_hook=str).encode
    ),  # a keyword becomes a string
}


def export(
    operations: Iterable[Operation],
    path: Path,
    target: str,
    open_file: Callable[[Path], BinaryIO] = safe_io.create,
) -> int:
    """Write the operations of a history in one of the `FORMATS`, and return their number.

    They must be in the order of their returns, as in a `History`. `open_file` opens `path` for writing.

    Raises DirectoryError if the disk is full, and UsageError if the file cannot be written for another reason.
    """
    write_value, write_line = FORMATS[target]
    count = 0
    with safe_io.explain_write_errors(path), open_file(path) as file:
        for index, entry in enumerate(_in_time_order(operations, write_value)):
            entry.index = index
            count += entry.type == "invoke"
            file.write(write_line(entry) + b"\n")
    return count


def _in_time_order(operations: Iterable[Operation], write_value: Callable[[Any], Any]) -> Iterator[JepsenMap]:
    """Yield the invocations and completions, ordered by time and then by operation id.

    An invocation names the node that answered, so it waits for its operation to return. Only the operations since
    the oldest pending call are in memory.
    """
    completions: list[tuple[int, int, JepsenMap]] = []
    for operation in _in_call_order(operations):
        while completions and completions[0][0] <= operation.call_ns:
            yield heapq.heappop(completions)[2]
        invocation, completion = _maps(operation, write_value)
        yield invocation
        if completion is not None:
            heapq.heappush(completions, (completion.time, operation.id, completion))
    for _, _, completion in sorted(completions):
        yield completion


def _in_call_order(operations: Iterable[Operation]) -> Iterator[Operation]:
    """Sort operations by their ids, which count the calls from 0 without gaps."""
    waiting: dict[int, Operation] = {}
    next_id = 0
    for operation in operations:
        waiting[operation.id] = operation
        while next_id in waiting:
            yield waiting.pop(next_id)
            next_id += 1
    assert not waiting, "the ids of a history have no gaps"


def _maps(operation: Operation, write_value: Callable[[Any], Any]) -> tuple[JepsenMap, JepsenMap | None]:
    """Return the invocation of an operation, and its completion if it has returned."""
    name = operation.f
    is_keyed = _is_keyed(operation)
    f = _keyword(_NAMES.get(name, name) if is_keyed else name)
    call_value = _call_value(operation, is_keyed=is_keyed)
    written = write_value(call_value)
    invocation = JepsenMap("invoke", operation.process, f, written, operation.node, None, operation.call_ns)
    if operation.return_ns is None:
        return invocation, None
    outcome = operation.outcome
    if outcome is Outcome.OK:
        if is_keyed and name in ("cas", "delete") and operation.value is not True:
            outcome = Outcome.FAIL
        elif (value := _return_value(operation, call_value, is_keyed=is_keyed)) is not call_value:
            written = write_value(value)
    completion = JepsenMap(
        outcome, operation.process, f, written, operation.node, operation.error, operation.return_ns
    )
    return invocation, completion


def _is_keyed(operation: Operation) -> bool:
    if operation.f == "delete":  # a custom workload may use this name with other arguments and results
        answered = operation.outcome is Outcome.OK
        return len(operation.args) == 1 and (isinstance(operation.value, bool) or not answered)
    return operation.f in _KEYED and (len(operation.args) > 1 or operation.f == "get")


def _call_value(operation: Operation, *, is_keyed: bool) -> Any:
    args = operation.args
    if not args:
        return None
    if operation.f == _TRANSACTION and len(args) == 1 and isinstance(args[0], list):
        return [_micro(micro_op) for micro_op in args[0]]
    if not is_keyed:
        return args[0] if len(args) == 1 else list(args)
    if len(args) == 1:
        return [args[0], None]
    return list(args) if len(args) == 2 else [args[0], list(args[1:])]


def _return_value(operation: Operation, call_value: Any, *, is_keyed: bool) -> Any:
    if operation.f == _TRANSACTION and isinstance(operation.value, list):
        return [_micro(micro_op) for micro_op in operation.value]
    if not is_keyed:
        return operation.value
    return [operation.args[0], operation.value] if operation.f == "get" else call_value


def _micro(operation: Any) -> Any:
    if not isinstance(operation, list) or not operation or not isinstance(operation[0], str):
        return operation
    return [_keyword(_MICRO.get(operation[0], operation[0])), *operation[1:]]


@functools.lru_cache(maxsize=1000)
def _keyword(name: str) -> str:
    return edn.Keyword(name) if _NAME.fullmatch(name) else name
