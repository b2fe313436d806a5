"""The workload `script`, which replays a list of operations at fixed times.

Acked uses it to shrink a failing scenario, because operations can be removed from the list one by one.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from harness.api.generator import BLOCKED, Context, Decision, Generator, Wait, in_order
from harness.api.options import HARMLESS, Options
from harness.api.workload import ARGUMENTS, RESERVED, Element, Workload, reserve, takes
from harness.errors import SettingError, UsageError
from harness.history.operation import Invocation
from harness.limits import MOST_CLIENTS
from harness.scenario.workloads.standard import StandardWorkload, append, bank, list_append, mixed

BASES: Mapping[str, Callable[[Mapping[str, Any]], Workload]] = {
    "append": append,
    "mixed": mixed,
    "list-append": list_append,
    "bank": bank,
}

LONGEST_S = 86_400


_OPERATIONS: Mapping[str, tuple[str, ...]] = {
    "append": ("append", "get", "get_within", "peek", "delete"),
    "mixed": tuple(f for f in ARGUMENTS if f != "delete"),
    **dict.fromkeys(("list-append", "bank"), ("txn", "get", "get_within", "peek")),
}
"""The operations of each base workload."""


class _Call(Struct, frozen=True, kw_only=True):
    """An operation that worker number `by` invokes, `at_ns` after the clients start."""

    at_ns: int
    by: int
    invocation: Invocation


class _Entry(Options, frozen=True):
    at: Annotated[float, Meta(ge=0, lt=LONGEST_S)]
    f: str
    by: Annotated[int, Meta(ge=0, lt=MOST_CLIENTS)] = 0
    args: tuple[Any, ...] = ()
    node: str | None = None


class _Options(Options, frozen=True):
    of: Literal["append", "mixed", "list-append", "bank"] = "append"
    base_options: Annotated[dict[str, Any], HARMLESS] = msgspec.field(name="with", default={})
    until: Annotated[float, Meta(gt=0, lt=LONGEST_S)] = 1.0
    calls: Annotated[Sequence[Any], HARMLESS] = ()


class script(StandardWorkload):  # noqa: N801 - named as in scenarios
    """Performs the listed operations.

    `calls` is a list of `{at: seconds, by: client, f: …, args: […], node: n1}`, where `node` is optional. The run
    lasts at least `until` seconds. `of` names a base workload such as `append`, and `with` gives its options. The
    base workload defines what the operations mean.
    """

    def __init__(self, options: Mapping[str, Any]) -> None:
        parsed = _Options.read(options)
        self._base: Workload = BASES[parsed.of](parsed.base_options)
        self._until_ns = round(parsed.until * 1e9)
        self._calls = tuple(
            _call(index, entry, _OPERATIONS[parsed.of]) for index, entry in enumerate(parsed.calls)
        )
        self._refuse_ambiguous()
        self._refuse_use_of_deleted_keys()
        for index, call in enumerate(self._calls):
            if call.invocation.f != "txn":
                continue
            if isinstance(self._base, bank):
                if not self._base.knows(call.invocation.args[0]):
                    raise SettingError("calls", f"calls.{index} is neither a transfer nor an audit")
            elif any(f == "increment" for f, _ in _written(call.invocation)):
                raise SettingError("calls", "a transaction can increment a counter only with `of: bank`")
        self.operations = tuple(dict.fromkeys(call.invocation.f for call in self._calls))
        self.least_clients = 1 + max((call.by for call in self._calls), default=0)

    def generator(self, nodes: tuple[str, ...], *, seed: int) -> Generator:
        """Return the writes that Acked uses to check that the system is up, and then the listed operations."""
        base = self._base.generator(nodes, seed=seed)
        # The harness takes the first `RESERVED` writes of any generator for itself, so these precede the script.
        generated, _ = reserve(self._base, base, RESERVED)
        written = {element for write in generated for element in self._base.writes(write)}
        for index, call in enumerate(self._calls):
            if collisions := written.intersection(self._base.writes(call.invocation)):
                key, value = next(iter(collisions))
                raise UsageError(f"calls.{index}: {key}={value} collides with one of Acked's own writes")
        calls_by_worker: dict[int, list[_Call]] = {}
        for call in sorted(self._calls, key=lambda call: call.at_ns):
            calls_by_worker.setdefault(call.by, []).append(call)
        listed = _Listed(calls_by_worker=calls_by_worker, left=len(self._calls), span_ns=self._until_ns)
        return in_order([*generated, listed])

    def final_reads(self, keys: Iterable[str], node: str) -> Iterator[Invocation]:
        """Yield the final reads of the base workload."""
        yield from self._base.final_reads(keys, node)

    def _refuse_use_of_deleted_keys(self) -> None:
        """Reject a script that reads a key which it deletes, or that appends to such a key twice."""
        invocations = [call.invocation for call in self._calls]
        deleted = {invocation.args[0] for invocation in invocations if invocation.f == "delete"}
        created = set[str]()
        for index, invocation in enumerate(invocations):
            keys = invocation.args[0] if invocation.f == "peek" else invocation.args[:1]
            for key in filter(deleted.__contains__, keys):
                if invocation.f == "append" and key not in created:
                    created.add(key)
                elif invocation.f != "delete":
                    rule = "a key that the script deletes can have one append and no reads"
                    raise SettingError("calls", f"calls.{index} uses {key}, but {rule}")

    def _refuse_ambiguous(self) -> None:
        """Reject a script if the final reads could not determine whether each of its writes survived."""
        seen: dict[Element, int] = {}
        kinds: dict[str, tuple[str, int]] = {}
        for index, call in enumerate(self._calls):
            for element in self._base.writes(call.invocation):
                if element in seen:
                    clash = f"calls.{index} writes {element[0]}={element[1]}, as calls.{seen[element]} does"
                    raise SettingError("calls", f"{clash}: each write needs a value of its own")
                seen[element] = index
            for f, key in _written(call.invocation):
                kind, before = kinds.setdefault(key, (_KINDS[f], index))
                if kind != _KINDS[f] or (kind == "register" and before != index):
                    clash = f"calls.{index} writes {key}, as calls.{before} does"
                    raise SettingError(
                        "calls", f"{clash}: only appends to a list or adds to a set may share a key"
                    )


_KINDS = {"append": "list", "add": "set", "put": "register", "cas": "register", "increment": "counter"}
"""The type of value that each writing operation stores under its key."""


def _written(invocation: Invocation) -> Iterator[tuple[str, str]]:
    if invocation.f == "txn":
        yield from ((f, key) for f, key, _ in invocation.args[0] if f in _KINDS)
    elif invocation.f in _KINDS:
        yield invocation.f, invocation.args[0]


class _Listed(Struct, frozen=True, kw_only=True):
    """The calls of each worker, and the index of each worker's next call.

    This is an immutable generator: `next` returns a decision and the generator's next state. `left` counts the
    calls that no worker has invoked yet. `start_ns` is the time of the first call of `next`, and all other times
    are relative to it. The generator is exhausted when `left` is 0 and `span_ns` has passed.
    """

    calls_by_worker: Mapping[int, Sequence[_Call]]
    next_indexes: Mapping[int, int] = {}
    left: int
    span_ns: int
    start_ns: int | None = None

    def next(self, context: Context) -> tuple[Decision, Generator]:
        start_ns = context.now_ns if self.start_ns is None else self.start_ns
        begun = self if self.start_ns is not None else replace(self, start_ns=start_ns)
        calls = self.calls_by_worker.get(context.worker, ())
        index = self.next_indexes.get(context.worker, 0)
        if index < len(calls):
            call = calls[index]
            if context.now_ns < start_ns + call.at_ns:
                return Wait(start_ns + call.at_ns), begun
            next_indexes = {**self.next_indexes, context.worker: index + 1}
            return call.invocation, replace(begun, next_indexes=next_indexes, left=self.left - 1)
        if context.now_ns < start_ns + self.span_ns:
            return Wait(start_ns + self.span_ns), begun
        # None would end the generator for all workers, so this worker waits while others have calls left.
        return (BLOCKED if self.left else None), begun


def _call(index: int, entry: Any, known: tuple[str, ...]) -> _Call:
    where = f"calls.{index}"
    if not isinstance(entry, Mapping):
        raise SettingError(
            "calls", f"{where} is not a mapping such as {{at: 1.5, by: 0, f: put, args: [k, 1]}}"
        )
    try:
        parsed = _Entry.read(entry)
    except SettingError as error:
        raise SettingError("calls", f"{where}: {error}", error.allowed) from error
    if parsed.f not in known:
        raise SettingError("calls", f"{where}.f cannot be {parsed.f!r}; allowed: {', '.join(known)}")
    if not takes(parsed.f, parsed.args):
        raise SettingError(
            "calls", f"{where}.args: {parsed.f} takes {ARGUMENTS[parsed.f][0]}, not {list(parsed.args)!r}"
        )
    invocation = Invocation(f=parsed.f, args=_tuples(parsed.args), node=parsed.node)
    return _Call(at_ns=round(parsed.at * 1e9), by=parsed.by, invocation=invocation)


def _tuples(value: Any) -> Any:
    return tuple(_tuples(part) for part in value) if isinstance(value, list | tuple) else value
