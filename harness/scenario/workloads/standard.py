"""The standard workloads: `append`, `set`, `mixed`, `list_append` and `bank`.

Every write stores a value that is unique within the run. The *final reads*, which Acked performs after healing all
faults, therefore show whether each write survived. Increments are the only exception: a checker can only verify
that each counter is within bounds.
"""

from abc import abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from harness.api.generator import Context, Decision, Generator, stateful
from harness.api.options import Options
from harness.api.workload import ARGUMENTS, COUNTER, DELETED, Element, SetWorkload, Workload, takes
from harness.errors import SettingError
from harness.history.operation import Int64, Invocation, Operation, Outcome
from harness.limits import LARGEST_NUMBER, LONGEST_KEY_BYTES
from harness.randomness import Draws
from harness.scenario.workloads.deletes import WithDeletes

BATCH = 200
"""How many keys one final read asks for."""

_REMEMBERED = 8

_Values = Int64 | list[Int64] | None

_REPLY_TYPES: Mapping[str, Any] = {
    "cas": bool,
    "delete": bool,
    "txn": list[tuple[str, str, _Values]],
    "get": _Values,
    "get_within": _Values,
    "peek": list[_Values],
}
"""The type of each reply that checkers inspect."""


class WriteState(Struct, frozen=True, kw_only=True):
    """The next unused value, and the most recently written keys, newest first."""

    value: int = 0
    recent: tuple[str, ...] = ()

    def after(self, *keys: str) -> WriteState:
        """Return the state after one value has been written to each of `keys`."""
        fresh = dict.fromkeys((*keys, *self.recent))
        return WriteState(value=self.value + len(keys), recent=tuple(fresh)[:_REMEMBERED])


class StandardWorkload(Workload):
    """The base class that interprets the standard operations for all workloads in this module."""

    def writes(self, operation: Operation | Invocation) -> tuple[Element, ...]:
        """Return the (key, value) elements that the operation writes if it takes effect."""
        args = operation.args
        match operation.f:
            case "append" | "add" | "put":
                return ((args[0], args[1]),)
            case "cas":
                return () if _refused(operation) else ((args[0], args[2]),)
            case "delete":
                return () if _refused(operation) else ((args[0], DELETED),)
            case "txn":
                return tuple((key, value) for f, key, value in args[0] if f in ("append", "add", "put"))
        return ()

    def sees(self, operation: Operation) -> Sequence[Element]:
        """Return the elements that an `ok` read returned. Lists and sets are expanded in order."""
        return [(key, value) for key, values in self.sees_by_key(operation) for value in values]

    def sees_by_key(self, operation: Operation) -> Sequence[tuple[str, list[int]]]:
        """Return the values that an `ok` read returned for each key.

        If a transaction reads a key several times, the last read counts.
        """
        shown: Iterable[tuple[str, Any]]
        match operation.f:
            case "get" | "get_within":
                key = operation.args[0]
                return ((key, _values(key, operation.value)),)
            case "peek":
                shown = zip(operation.args[0], operation.value or (), strict=False)
            case "txn":
                shown = {key: value for f, key, value in operation.value or () if f == "get"}.items()
            case _:
                return ()
        return [(key, _values(key, value)) for key, value in shown]

    def malformed(self, operation: Operation) -> str | None:
        """Return a message if the operation's arguments or result have the wrong form, and otherwise None."""
        f = operation.f
        args = operation.args
        if f in ARGUMENTS and not takes(f, args):
            return f"{f} takes {ARGUMENTS[f][0]}, not {args!r:.100}"
        reply_type = _REPLY_TYPES.get(f) if operation.outcome is Outcome.OK else None
        try:
            msgspec.convert(operation.value, reply_type or Any)
        except msgspec.ValidationError as error:
            return f"{f}: {error}"
        return None

    def final_reads(self, keys: Iterable[str], node: str) -> Iterator[Invocation]:
        """Yield reads of all `keys` on `node`, with up to `BATCH` keys per read."""
        ordered = tuple(dict.fromkeys(keys))
        for first in range(0, len(ordered), BATCH):
            yield Invocation(f="peek", args=(ordered[first : first + BATCH],), node=node)


class StandardOptions(Options, frozen=True):
    """The options of every standard workload."""

    reads: Annotated[float, Meta(ge=0, lt=1)] = 0.2
    """The fraction of operations that are reads."""
    replica_reads: Annotated[float, Meta(ge=0, lt=1)] = 0.25
    """The fraction of reads that go to a randomly chosen node."""
    bounded: Annotated[float, Meta(ge=0, lt=1)] = 0.0
    """The fraction of replica reads that the node must refuse if it lags by more than `max_lag_ms`."""
    max_lag_ms: Annotated[int, Meta(ge=0, le=LARGEST_NUMBER)] = 200
    length: Annotated[int, Meta(ge=1, le=LARGEST_NUMBER)] = 100
    key_bytes: Annotated[int, Meta(ge=0, le=LONGEST_KEY_BYTES)] = 0

    @property
    def read_operations(self) -> tuple[str, ...]:
        """The operations that `draw_read` and the final reads use."""
        return ("get", "peek", "get_within") if self.bounded else ("get", "peek")

    def draw_read(self, key: str, draws: Draws, nodes: tuple[str, ...]) -> Invocation:
        """Return a read of a key."""
        if not draws.chance(self.replica_reads):
            return Invocation(f="get", args=(key,))
        node = draws.choice(nodes)
        if self.bounded and draws.chance(self.bounded):
            return Invocation(f="get_within", args=(key, self.max_lag_ms), node=node)
        return Invocation(f="peek", args=((key,),), node=node)


class _RandomWorkload[OptionsT: StandardOptions](StandardWorkload):
    """Mixes the operations that `_draw` returns with reads of the most recently written keys."""

    _options: OptionsT

    def generator(self, nodes: tuple[str, ...], *, seed: int) -> Generator:
        def advance(_: Context, state: WriteState, draws: Draws) -> tuple[Decision, WriteState]:
            if state.recent and draws.chance(self._options.reads):
                return self._options.draw_read(draws.choice(state.recent), draws, nodes), state
            return self._draw(state, draws)

        return stateful(advance, WriteState(), seed=seed)

    @abstractmethod
    def _draw(self, state: WriteState, draws: Draws) -> tuple[Invocation, WriteState]:
        """Return the next write or transaction, and the state after it."""


class _AppendOptions(StandardOptions, frozen=True):
    lists: Annotated[int, Meta(ge=1, le=LARGEST_NUMBER)] = 4
    deletes: bool | None = None


class append(_RandomWorkload[_AppendOptions]):  # noqa: N801 - named as in scenarios
    """Appends unique integers to lists, and reads the most recent lists.

    The option `lists` is the number of lists in use at a time. After `length` appends, a new list takes over.
    With `deletes`, every fifth write creates or deletes a separate key. By default, the adapter decides that.
    """

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = _AppendOptions.read(options)
        self.operations = ("append", *self._options.read_operations)
        self.deletes = self._options.deletes
        if self.deletes:
            self.operations += ("delete",)

    def with_deletes(self, generator: Generator) -> Generator:
        """Return a generator of this workload in which some writes create or delete a temporary key."""
        return WithDeletes(generator, self._options.key_bytes)

    def _draw(self, state: WriteState, draws: Draws) -> tuple[Invocation, WriteState]:
        lists = self._options.lists
        generation = state.value // (self._options.length * lists)
        key = padded(f"list-{generation * lists + state.value % lists}", self._options.key_bytes)
        return Invocation(f="append", args=(key, state.value)), state.after(key)


class _SetOptions(Options, frozen=True):
    reads: Annotated[float, Meta(ge=0, lt=1)] = 0.0
    drain: bool = False
    peek: bool = False
    key_bytes: Annotated[int, Meta(ge=0, le=LONGEST_KEY_BYTES)] = 0


class add_to_set(StandardWorkload, SetWorkload):  # noqa: N801 - named like the other workloads
    """Adds unique integers to one set, and reads the set through all nodes at the end."""

    checkers = ("durability", "copies", "convergence", "liveness", "integrity")

    def __init__(self, options: Mapping[str, Any]) -> None:
        given = _SetOptions.read(options)
        if given.drain and (given.reads or given.peek):
            raise SettingError("drain", "a queue is read only by its final drain: remove `reads` and `peek`")
        self._reads = given.reads
        self.key = padded("set-0", given.key_bytes)
        self.drains = given.drain
        self.peeks = given.peek
        self.operations = ("add", "get", "peek") if given.peek else ("add", "get")

    def generator(self, nodes: tuple[str, ...], *, seed: int) -> Generator:
        """Return a generator that adds 0, 1, 2 and so on."""

        def advance(_: Context, element: int, draws: Draws) -> tuple[Decision, int]:
            if draws.chance(self._reads):
                return Invocation(f="get", args=(self.key,)), element
            return Invocation(f="add", args=(self.key, element)), element + 1

        return stateful(advance, 0, seed=seed)

    def final_reads(self, keys: Iterable[str], node: str) -> Iterator[Invocation]:
        """Yield nothing, because `harness.run.read.set_reads` chooses the reads as their results arrive."""
        yield from ()


class _MixedOptions(StandardOptions, frozen=True):
    counters: Annotated[int, Meta(ge=0, le=100_000)] = 4


class mixed(_RandomWorkload[_MixedOptions]):  # noqa: N801 - named as in scenarios
    """Performs a mix of operations: put, compare-and-set, add to a set, append, transaction, increment and read.

    Each put and compare-and-set uses a new key, so nothing is overwritten. New sets and lists are started every
    `length` writes. A transaction writes two or three keys, and may read one. `counters: 0` disables increments.
    """

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = _MixedOptions.read(options)
        increments = ("increment",) if self._options.counters else ()
        self._kinds = ("put", "cas", "add", "append", "txn", *increments)
        self.operations = (*self._kinds, *self._options.read_operations)

    def final_reads(self, keys: Iterable[str], node: str) -> Iterator[Invocation]:
        """Yield reads of all `keys` and of the counters."""
        return super().final_reads((*keys, *(f"{COUNTER}{i}" for i in range(self._options.counters))), node)

    def _draw(self, state: WriteState, draws: Draws) -> tuple[Invocation, WriteState]:
        value = state.value
        generation = state.value // self._options.length
        key_bytes = self._options.key_bytes
        match draws.choice(self._kinds):
            case "put":
                key = padded(f"put-{value}", key_bytes)
                return Invocation(f="put", args=(key, value)), state.after(key)
            case "cas":
                key = padded(f"cas-{value}", key_bytes)
                return Invocation(f="cas", args=(key, None, value)), state.after(key)
            case "add":
                key = padded(f"set-{generation}", key_bytes)
                return Invocation(f="add", args=(key, value)), state.after(key)
            case "append":
                key = padded(f"list-{generation}-{draws.below(3)}", key_bytes)
                return Invocation(f="append", args=(key, value)), state.after(key)
            case "increment":
                key = f"{COUNTER}{draws.below(self._options.counters)}"
                return Invocation(f="increment", args=(key, 1 + draws.below(3))), state
            case _:
                return _transaction(state, generation, draws, key_bytes)


def padded(key: str, key_bytes: int) -> str:
    """Pad a key to `key_bytes`. Long log entries fill log files quickly, and can be torn by a power cut."""
    return key.ljust(key_bytes, ".")


def _transaction(
    state: WriteState, generation: int, draws: Draws, key_bytes: int
) -> tuple[Invocation, WriteState]:
    first = draws.below(3)
    lists = [padded(f"list-{generation}-{(first + place) % 3}", key_bytes) for place in range(3)]
    micro_ops: list[tuple[str, str, int | None]] = [
        ("append", lists[0], state.value),
        ("append", lists[1], state.value + 1),
    ]
    if draws.chance(0.5):
        third = (("append", lists[2]), ("add", padded(f"set-{generation}", key_bytes)))
        f, key = draws.choice((*third, ("put", padded(f"put-{state.value + 2}", key_bytes))))
        micro_ops.append((f, key, state.value + 2))
    written = tuple(key for _, key, _ in micro_ops)
    if state.recent and draws.chance(0.3):
        micro_ops.append(("get", draws.choice(state.recent), None))
    return Invocation(f="txn", args=(tuple(micro_ops),)), state.after(*written)


def _refused(operation: Operation | Invocation) -> bool:
    """Return whether a compare-and-set or a delete has completed without writing."""
    return (
        isinstance(operation, Operation) and operation.outcome is Outcome.OK and operation.value is not True
    )


def _values(key: str, value: Any) -> list[int]:
    if value is None or key.startswith(COUNTER):
        return []
    if isinstance(value, list):
        return value
    return [value] if isinstance(value, int) else list(value)


MOST_AMOUNT = 9


class _ListAppendOptions(StandardOptions, frozen=True):
    length: Annotated[int, Meta(ge=1, le=LARGEST_NUMBER)] = 32
    lists: Annotated[int, Meta(ge=1, le=LARGEST_NUMBER)] = 10
    steps: Annotated[int, Meta(ge=1, le=100)] = 4


class list_append(_RandomWorkload[_ListAppendOptions]):  # noqa: N801 - named as in scenarios
    """Performs transactions that append to lists and read them, as Jepsen's workload of this name does.

    A transaction has up to `steps` reads and appends. `lists` lists are in use at a time, and each is retired
    after about `length` appends.
    """

    needed_checker = "transactions"

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = _ListAppendOptions.read(options)
        self.operations = ("txn", *self._options.read_operations)

    def _draw(self, state: WriteState, draws: Draws) -> tuple[Invocation, WriteState]:
        options = self._options
        micro_ops: list[tuple[str, str, int | None]] = []
        for _ in range(1 + draws.below(options.steps)):
            number = state.value // options.length + draws.below(options.lists)
            key = padded(f"list-{number}", options.key_bytes)
            if draws.chance(0.5):
                micro_ops.append(("get", key, None))
            else:
                micro_ops.append(("append", key, state.value))
                state = state.after(key)
        return Invocation(f="txn", args=(tuple(micro_ops),)), state


class _BankOptions(StandardOptions, frozen=True):
    length: Annotated[int, Meta(ge=1, le=LARGEST_NUMBER)] = 500
    accounts: Annotated[int, Meta(ge=2, le=BATCH // 2)] = 8
    audits: Annotated[float, Meta(gt=0, lt=1)] = 0.25


class bank(_RandomWorkload[_BankOptions]):  # noqa: N801 - named as in scenarios
    """Transfers money between accounts, and reads all balances.

    The accounts start at 0 and may be overdrawn, so their total is always 0. A transfer also appends its id to a
    list that belongs to the paying account. An *audit* reads all balances, and `audits` is the fraction of
    transactions that are audits. After `length` transfers, a new set of accounts (a new bank) is used.
    """

    needed_checker = "transfers"

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = _BankOptions.read(options)
        self.operations = ("txn", *self._options.read_operations)

    def _draw(self, state: WriteState, draws: Draws) -> tuple[Invocation, WriteState]:
        accounts, ids = self._keys(state.value // self._options.length)
        if draws.chance(self._options.audits):
            return Invocation(f="txn", args=(tuple(("get", key, None) for key in accounts),)), state
        payer, payee = draws.shuffled(range(self._options.accounts))[:2]
        amount = 1 + draws.below(MOST_AMOUNT)
        # All transactions lock the accounts in the same order, which avoids deadlocks.
        transfer = sorted(((payer, -amount), (payee, amount)))
        changes = (("increment", accounts[at], by) for at, by in transfer)
        micro_ops = (*changes, ("append", ids[payer], state.value))
        return Invocation(f="txn", args=(micro_ops,)), state.after(ids[payer])

    def final_reads(self, keys: Iterable[str], node: str) -> Iterator[Invocation]:
        """Yield one read for each bank, which returns its balances and its transfer ids atomically."""
        for number in dict.fromkeys(key.split("-")[1] for key in keys):
            accounts, ids = self._keys(number)
            yield Invocation(f="peek", args=((*accounts, *ids),), node=node)

    def knows(self, micro_ops: Sequence[Sequence[Any]]) -> bool:
        """Return whether a transaction is an audit or a transfer, the only kinds that the checker supports."""
        accounts, ids = self._keys(
            micro_ops[0][1].removeprefix(COUNTER).partition("-")[0] if micro_ops else 0
        )
        match micro_ops:
            case [["increment", one, paid], ["increment", other, received], ["append", key, _]]:
                return paid == -received and {one, other} <= set(accounts) and key in ids
        return [(f, key) for f, key, _ in micro_ops] == [("get", key) for key in accounts]

    def _keys(self, bank: int | str) -> tuple[list[str], list[str]]:
        """Return the keys of a bank's balances, and the keys of its lists of transfer ids."""
        names = [f"{bank}-{account}" for account in range(self._options.accounts)]
        ids = [padded(f"transfers-{name}", self._options.key_bytes) for name in names]
        return [f"{COUNTER}{name}" for name in names], ids
