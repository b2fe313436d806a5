"""The history: every operation of every client, stored as columns and readable as records.

`harness.history.reading.read` reads a history from a file, and `History.of` builds one from records.

Importing this module does not load numpy. numpy starts threads, and a process with threads can no longer enter
the user namespace that local machines need.
"""

from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from harness.history.clock import Origin
from harness.history.operation import Operation, Outcome

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    from harness.history.columns.values import Ints, Mask, Values

OUTCOMES: tuple[Outcome, ...] = (Outcome.OK, Outcome.FAIL, Outcome.INFO)
"""The outcome that each code in `History.outcome` stands for."""

OK, FAIL, INFO = range(3)

CHUNK = 8192
"""How many records are built at a time. Each element of a result counts as one more record."""

CACHED_OPERATIONS = 2**15
CACHED_CELLS = 2**20
"""A history within both limits keeps its records, because the checkers of a run iterate over it many times."""

_CALL_COLUMNS = ("id", "process", "f", "call_ns", "args", "arity")
_COLUMNS = (*_CALL_COLUMNS, "return_ns", "outcome", "value", "node", "error")


class LogPositions(Struct, frozen=True):
    """The log entry that the system reported for each operation. -1 means that it reported none."""

    epoch: "Ints"
    offset: "Ints"
    degraded: "Mask"

    def or_none(self) -> "LogPositions | None":
        """Return these positions, or None if the system reported nothing for any operation."""
        return self if (self.epoch >= 0).any() or (self.offset >= 0).any() or self.degraded.any() else None

    def take(self, rows: "Ints") -> "LogPositions":
        """Return the positions of the given rows."""
        return LogPositions(self.epoch[rows], self.offset[rows], self.degraded[rows])


class NemesisEvent(Struct, frozen=True):
    """An entry of a Jepsen history that does not come from a client. `order` client events precede it."""

    order: int
    time_ns: int
    f: str
    value: Any


class History(Struct, frozen=True, kw_only=True, dict=True):
    """Operations as numpy columns, in which row i is the i-th call. A row takes about 100 bytes.

    Iterating yields `Operation` records in the order of their returns, followed by the operations that never
    returned. `by_call` yields them in the order of the rows. In a column, -1 stands for None.
    """

    id: "Ints"
    process: "Ints"
    f: "NDArray[np.uint16]"
    """An index into `names`."""
    names: tuple[str, ...]
    call_ns: "Ints"
    return_ns: "Ints"
    outcome: "NDArray[np.uint8]"
    """OK, FAIL or INFO."""
    args: "Ints"
    """The arguments of a row are `arity` consecutive cells of `values`, starting at this one."""
    arity: "NDArray[np.uint16]"
    value: "Ints"
    """A cell of `values`."""
    node: "NDArray[np.int32]"
    """An index into `values.texts`, like `error`."""
    error: "NDArray[np.int32]"
    values: "Values"
    logged: LogPositions | None = None
    final: "Mask | None" = None
    """The rows that are marked as final, or None without such marks. A part of a marked history keeps the mask."""
    return_order: "Ints | None" = None
    """The rows that returned, in the order in which they were recorded. Without it, `return_ns` decides."""
    timed: bool = True
    """False if the file has no usable times. The times are then the positions of the events in the file."""
    origin: Origin | None = None
    fault_ns: int | None = None
    """The time of the first client event after the first fault, if the file records faults."""
    nemesis: tuple[NemesisEvent, ...] = ()
    """What the nemesis did, in file order. An entry without a time has the time of the next client event."""
    truncated: bool = False
    """True if the file ended in the middle of an event, which was left out."""

    @staticmethod
    def of(operations: Iterable[Operation]) -> "History":
        """Build a history from records in any order. Raises TypeError for a value that EDN cannot express."""
        import numpy as np

        from harness.history.columns.building import ValuesBuilder, integers

        given = list(operations)
        order = np.argsort(integers([op.call_ns for op in given]), kind="stable")
        ops: list[Operation] = [given[index] for index in order.tolist()]
        cells, names = ValuesBuilder(), dict[str, int]()
        args, arity = cells.add_spans([op.args for op in ops])
        return_ns = integers([op.return_ns for op in ops])
        by_return = np.lexsort((order, return_ns))
        final = np.array([op.final for op in ops], np.bool_)
        return History(
            id=integers([op.id for op in ops]),
            process=integers([op.process for op in ops]),
            f=np.array([names.setdefault(op.f, len(names)) for op in ops], np.uint16),
            names=tuple(names),
            call_ns=integers([op.call_ns for op in ops]),
            return_ns=return_ns,
            outcome=np.array([OUTCOMES.index(op.outcome) for op in ops], np.uint8),
            args=args,
            arity=arity.astype(np.uint16),
            value=cells.add_optional([op.value for op in ops]),
            node=cells.texts([op.node for op in ops]),
            error=cells.texts([op.error for op in ops]),
            values=cells.build(),
            logged=LogPositions(
                integers([op.epoch for op in ops]),
                integers([op.offset for op in ops]),
                np.array([op.degraded for op in ops], np.bool_),
            ).or_none(),
            final=final if final.any() else None,
            return_order=by_return[return_ns[by_return] >= 0],
        )

    def __len__(self) -> int:
        return len(self.id)

    def __iter__(self) -> Iterator[Operation]:
        small = len(self) <= CACHED_OPERATIONS and len(self.values) <= CACHED_CELLS
        return iter(self._cached) if small else self._by_return()

    def answered(self, *names: str) -> Iterator[Operation]:
        """Yield the OK operations that have one of these names, in the order of their returns."""
        returned = self._returned()
        return self._records(returned[(self.called(*names) & (self.outcome == OK))[returned]])

    def by_call(self) -> Iterator[Operation]:
        """Yield every operation as a record, in the order of the calls."""
        import numpy as np

        return self._records(np.arange(len(self)))

    def at(self, rows: "Ints") -> list[Operation]:
        """Return the given rows as records. Each takes a few microseconds."""
        names, texts, logged = self.names, self.values.texts, self.logged

        def numbers(column: "Ints") -> list[int | None]:
            return [None if number < 0 else number for number in column[rows].tolist()]

        def strings(column: "NDArray[np.int32]") -> list[str | None]:
            return [None if index < 0 else texts[index] for index in column[rows].tolist()]

        fields = (
            self.id[rows].tolist(),
            self.process[rows].tolist(),
            [names[code] for code in self.f[rows].tolist()],
            map(tuple, self.values.lists(self.args[rows], self.arity[rows])),
            strings(self.node),
            self.call_ns[rows].tolist(),
            numbers(self.return_ns),
            [OUTCOMES[code] for code in self.outcome[rows].tolist()],
            self.values.objects(self.value[rows]),
            numbers(logged.epoch) if logged else [None] * len(rows),
            numbers(logged.offset) if logged else [None] * len(rows),
            logged.degraded[rows].tolist() if logged else [False] * len(rows),
            strings(self.error),
            [False] * len(rows) if self.final is None else self.final[rows].tolist(),
        )
        return [
            Operation(
                id=id_, process=process, f=f, args=args, node=node, call_ns=call, return_ns=end, outcome=outcome,
                value=value, epoch=epoch, offset=offset, degraded=degraded, error=error, final=final,
            )
            for id_, process, f, args, node, call, end, outcome, value, epoch, offset, degraded, error, final
            in zip(*fields, strict=True)
        ]  # fmt: skip

    def called(self, *names: str) -> "Mask":
        """Return for each row whether the operation has one of these names."""
        import numpy as np

        return np.array([name in names for name in self.names], np.bool_)[self.f]

    def rows(self, *names: str) -> "Ints":
        """Return the rows of the operations that have one of these names, in the order of their calls."""
        return self.called(*names).nonzero()[0]

    def others(self, *names: str) -> dict[str, int]:
        """Count, by name, the operations that may have happened and have none of these names."""
        import numpy as np

        others = (self.outcome != FAIL) & ~self.called(*names)
        counts = np.bincount(self.f[others], minlength=len(self.names)).tolist()
        return {name: count for name, count in zip(self.names, counts, strict=True) if count}

    def take(self, rows: "Ints") -> "History":
        """Return a history of the given rows, in the given order. It shares `names` and `values`."""
        columns = {name: getattr(self, name)[rows] for name in _COLUMNS}
        logged = self.logged and self.logged.take(rows)
        final = None if self.final is None else self.final[rows]
        return replace(self, **columns, logged=logged, final=final, return_order=None)

    def until(self, time_ns: int) -> "History":
        """Return the calls before `time_ns`. An operation that succeeded only then or later becomes INFO."""
        part = self.take((self.call_ns < time_ns).nonzero()[0])
        late = (part.return_ns >= time_ns) & (part.outcome == OK)
        part.outcome[late], part.value[late] = INFO, -1
        return part

    def doubted(self) -> "History":
        """Return the history with every FAIL replaced by INFO."""
        outcome = self.outcome.copy()
        outcome[outcome == FAIL] = INFO
        return replace(self, outcome=outcome)

    @cached_property
    def _cached(self) -> tuple[Operation, ...]:
        return tuple(self._by_return())

    def _by_return(self) -> Iterator[Operation]:
        return chain(self._records(self._returned()), self._records((self.return_ns < 0).nonzero()[0]))

    def _returned(self) -> "Ints":
        if self.return_order is not None:
            return self.return_order
        return self.return_ns.argsort(kind="stable")[(self.return_ns < 0).sum() :]

    def _records(self, rows: "Ints") -> Iterator[Operation]:
        import numpy as np

        weights, results = np.ones(len(rows), np.int64), self.value[rows]
        weights[results >= 0] += self.values.size[results[results >= 0]]
        firsts = np.diff(weights.cumsum() // CHUNK, prepend=-1).nonzero()[0]
        return chain.from_iterable(map(self.at, np.split(rows, firsts)[1:]))


def without_positions(history: History) -> History:
    """Return the history without epochs and offsets. Degraded acknowledgements keep their mark."""
    import numpy as np

    if history.logged is None:
        return history
    unknown = np.full(len(history), -1)
    return replace(history, logged=LogPositions(unknown, unknown, history.logged.degraded).or_none())


def joined(first: History, second: History) -> History:
    """Return the rows of `first` followed by the rows of `second`, without log positions. O(n).

    Only the rows of `second` keep their marks as final.
    """
    import numpy as np

    from harness.history.columns.building import Concatenation

    cells = Concatenation()
    names = tuple(dict.fromkeys((*first.names, *second.names)))

    def reindexed(part: History) -> History:
        base = len(cells)
        texts = np.append(cells.add(part.values), -1).astype(np.int32)  # index -1 maps to -1
        return replace(
            part,
            f=np.array([names.index(name) for name in part.names], np.uint16)[part.f],
            args=part.args + base,
            value=np.where(part.value < 0, -1, part.value + base),
            node=texts[part.node],
            error=texts[part.error],
        )

    parts = reindexed(first), reindexed(second)
    columns: dict[str, Any] = {
        name: np.concatenate([getattr(part, name) for part in parts]) for name in _COLUMNS
    }
    columns["final"] = None if second.final is None else np.pad(second.final, (len(first), 0))
    return replace(second, **columns, names=names, values=cells.build(), logged=None, return_order=None)
