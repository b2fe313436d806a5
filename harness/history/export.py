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
from typing import Any, BinaryIO

import msgspec
from msgspec import Struct

from harness.files import safe_io
from harness.history import edn
from harness.history.history import Operation, Outcome

_NAMES: Mapping[str, str] = {"put": "write", "get": "read", "increment": "add"}
_KEYED = frozenset({"put", "get", "cas", "add", "append", "increment"})
_MICRO: Mapping[str, str] = {"get": "r", "put": "w"}
_TRANSACTION = "txn"
_NAME = re.compile(r"[\w.*+!?$%&=<>/-]+", re.ASCII)


class JepsenMap(Struct, kw_only=True, omit_defaults=True):
    """The invocation or the completion of an operation. `index` is set when its place is known."""

    type: str
    process: int
    f: str
    value: Any
    node: str | None = None
    error: str | None = None
    time: int
    index: int = -1


def _edn_line(entry: JepsenMap) -> bytes:
    node = "" if entry.node is None else f", :node {edn.write(entry.node)}"
    error = "" if entry.error is None else f", :error {edn.write(entry.error)}"
    return (
        f"{{:type :{entry.type}, :process {entry.process}, :f {edn.write(entry.f)}, "
        f":value {edn.write(entry.value)}{node}{error}, :time {entry.time}, :index {entry.index}}}"
    ).encode()


FORMATS: Mapping[str, Callable[[JepsenMap], bytes]] = {
    "edn": _edn_line,
    "json": msgspec.json.Encoder(enc_hook=str).encode,  # a keyword becomes a string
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
    encode = FORMATS[target]
    count = 0
    with safe_io.explain_write_errors(path), open_file(path) as file:
        for index, entry in enumerate(_in_time_order(operations)):
            entry.index = index
            count += entry.type == "invoke"
            file.write(encode(entry) + b"\n")
    return count


def _in_time_order(operations: Iterable[Operation]) -> Iterator[JepsenMap]:
    """Yield the invocations and completions, ordered by time and then by operation id.

    An invocation names the node that answered, so it waits for its operation to return. Only the operations since
    the oldest pending call are in memory.
    """
    completions: list[tuple[int, int, JepsenMap]] = []
    for operation in _in_call_order(operations):
        while completions and completions[0][0] <= operation.call_ns:
            yield heapq.heappop(completions)[2]
        invocation, completion = _maps(operation)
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


def _maps(operation: Operation) -> tuple[JepsenMap, JepsenMap | None]:
    """Return the invocation of an operation, and its completion if it has returned."""
    is_keyed = _is_keyed(operation)
    f = _keyword(_NAMES.get(operation.f, operation.f) if is_keyed else operation.f)
    value = _call_value(operation, is_keyed=is_keyed)
    process = operation.process
    node = operation.node
    invocation = JepsenMap(
        type="invoke", process=process, f=f, value=value, node=node, time=operation.call_ns
    )
    if operation.return_ns is None:
        return invocation, None
    outcome = operation.outcome
    if outcome is Outcome.OK:
        is_refused = is_keyed and operation.f in ("cas", "delete") and operation.value is not True
        if is_refused:
            outcome = Outcome.FAIL
        else:
            value = _return_value(operation, value, is_keyed=is_keyed)
    completion = JepsenMap(
        type=str(outcome),
        process=process,
        f=f,
        value=value,
        node=node,
        error=operation.error,
        time=operation.return_ns,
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
