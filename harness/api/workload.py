"""The base class of workloads, which generate operations and tell the checkers what each one wrote or read.

The author of a workload imports everything from this module.
"""

from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from harness.api import generator
from harness.api.generator import Context, Generator, lift
from harness.api.options import Options
from harness.errors import UsageError
from harness.history.operation import Invocation, Operation, Outcome
from harness.plugins import Plugin
lazy from harness.api.system import System

__all__ = ["COUNTER", "Element", "Invocation", "Operation", "Options", "Outcome", "Workload", "generator"]

Element = tuple[str, int]
"""The (key, value) of one write. It is unique within the run, so a read that returns it identifies the write."""

COUNTER = "counter-"
"""The prefix of counter keys. Their values are sums, not unique elements."""

TEMPORARY = "temporary-"
"""The prefix of the keys that may be deleted. Each is written once, and only the harness reads it."""

DELETED = -(1 << 63)
"""The value of the element that a delete writes. No read returns it: a delete is lost if its key has a value."""

WAITS = 3
"""The number of phases in which the harness itself writes to test the cluster: at the start, after the last fault
is healed, and while the replicas catch up."""

MOST_ATTEMPTS = 100
"""The maximum number of write attempts in each of these phases."""

RESERVED = WAITS * MOST_ATTEMPTS
"""The number of writes that the harness sets aside from the workload for these attempts."""


class Workload(Plugin):
    """The base class of workloads, which generate and interpret the clients' operations."""

    entry_point_group = "acked.workloads"

    operations: tuple[str, ...] = ()
    """The operations that the workload invokes. Acked rejects a system whose `client_class` lacks one of them."""

    least_clients: int = 0
    """The minimum number of clients, for a workload that assigns operations to particular clients."""

    needed_checker: str | None = None
    """The name of a checker that this workload requires. If that checker does not run, the run is inconclusive."""

    checkers: tuple[str, ...] | None = None
    """The checkers to use, if the built-in checkers do not understand the workload's operations."""

    invariant_reads: tuple[Invocation, ...] = ()
    """The operations that Acked performs on every node after the final reads, for the checker `integrity`."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        """Read the options from the scenario, or raise SettingError. By default there are no options."""
        Options.read(options)

    async def prepare_system(self, system: System, timeout_s: float) -> None:
        """Create what the workload needs before its first write. `timeout_s` is the limit for each request."""

    @abstractmethod
    def generator(self, nodes: tuple[str, ...], *, seed: int) -> Generator:
        """Return an endless generator. The scenario's time limit stops it."""

    @abstractmethod
    def writes(self, operation: Operation | Invocation) -> tuple[Element, ...]:
        """Return the elements that the operation writes if it takes effect. Return () for a read."""

    @abstractmethod
    def sees(self, operation: Operation) -> Iterable[Element]:
        """Return the elements that a successful operation, including a final read, returned to its client."""

    def sees_by_key(self, operation: Operation) -> Sequence[tuple[str, list[int]]]:
        """Return the result of `sees` as a list of values for each key. Override it only to save time.

        The lists may be those of the operation itself, and may be empty.
        """
        values: dict[str, list[int]] = {}
        for key, value in self.sees(operation):
            values.setdefault(key, []).append(value)
        return list(values.items())

    @abstractmethod
    def final_reads(self, keys: Iterable[str], node: str) -> Iterable[Invocation]:
        """Return the operations that read all `keys` from `node` at the end of a run."""

    def malformed(self, operation: Operation) -> str | None:
        """Return why a recorded operation is too malformed to be checked, or None if it is valid."""
        return None


class SetWorkload(Workload):
    """Adds elements to one set. An element survives if a final `get` through any node returns it."""

    key: str
    """The key of the set."""

    drains: bool
    """Whether `get` removes the elements that it returns, as from a queue."""

    peeks: bool
    """Whether the final reads also use `peek` to count the copies of each element."""


def reserve(workload: Workload, generator: Generator, count: int) -> tuple[tuple[Invocation, ...], Generator]:
    """Take `count` writes from a generator, and return them with the rest of the generator.

    Reads that the generator yields meanwhile are discarded. Raises UsageError if it yields no writes.
    """
    generator = lift(generator)
    context = Context(now_ns=0, worker=0, process=0, busy=0)
    writes: list[Invocation] = []
    for _ in range(100 * count):
        if len(writes) == count:
            break
        decision, generator = generator.next(context)
        if isinstance(decision, Invocation) and workload.writes(decision):
            writes.append(decision)
    if not writes:
        raise UsageError("the workload does not write: there is nothing that could be lost")
    return tuple(writes), generator


def is_final_read(operation: Operation, *, node: str | None, stopped_ns: int) -> bool:
    """Return whether the operation successfully read the state of `node` after the clients had stopped."""
    return (
        operation.f == "peek"
        and node is not None
        and operation.node == node
        and operation.call_ns >= stopped_ns
        and operation.outcome is Outcome.OK
        and isinstance(operation.value, list)
        and len(operation.value) == len(operation.args[0])
    )


def _is_key(value: Any) -> bool:
    return isinstance(value, str)


def _is_temporary_key(value: Any) -> bool:
    return _is_key(value) and value.startswith(TEMPORARY)


def _is_whole(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and abs(value) < 1 << 63


def _is_whole_or_none(value: Any) -> bool:
    return value is None or _is_whole(value)


def _are_keys(value: Any) -> bool:
    return isinstance(value, list | tuple) and all(map(_is_key, value))


def _is_micro_op(value: Any) -> bool:
    match value:
        case ["append" | "add" | "put" | "increment", key, written]:
            return _is_key(key) and _is_whole(written)
        case ["get", key, None]:
            return _is_key(key)
    return False


def _are_micro_ops(value: Any) -> bool:
    return isinstance(value, list | tuple) and all(map(_is_micro_op, value))


_WRITE = ("a key and a whole number", (_is_key, _is_whole))
ARGUMENTS: Mapping[str, tuple[str, tuple[Callable[[Any], bool], ...]]] = {
    "append": _WRITE,
    "add": _WRITE,
    "put": _WRITE,
    "increment": _WRITE,
    "cas": ("a key, a whole number or null, and a whole number", (_is_key, _is_whole_or_none, _is_whole)),
    "delete": (f"a key that starts with {TEMPORARY}", (_is_temporary_key,)),
    "get": ("a key", (_is_key,)),
    "get_within": ("a key and a whole number of milliseconds", (_is_key, _is_whole)),
    "peek": ("a list of keys", (_are_keys,)),
    "txn": ("a list of steps such as [append, k, 1] or [get, k, null]", (_are_micro_ops,)),
}
"""For each standard operation (see `Client`), a description of its arguments and one test for each argument."""


def takes(f: str, args: Sequence[Any]) -> bool:
    """Return whether `f` is a standard operation that accepts these arguments."""
    if f not in ARGUMENTS:
        return False
    _, tests = ARGUMENTS[f]
    return len(args) == len(tests) and all(test(value) for test, value in zip(tests, args, strict=True))
