"""The history: every operation of every client. `harness.history.reading.read` reads one from a file."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from harness.history.clock import Origin
from harness.history.operation import Operation, Outcome

OUTCOMES: tuple[Outcome, ...] = (Outcome.OK, Outcome.FAIL, Outcome.INFO)
"""The outcome that each of the codes OK, FAIL and INFO stands for in an array."""

OK, FAIL, INFO = range(3)


class History(Struct, frozen=True, kw_only=True, dict=True):
    """The operations of a run. All checkers share the records, so they must not change arguments or results."""

    operations: Sequence[Operation]
    """In the order of their returns, followed by the operations that never returned."""
    origin: Origin | None = None
    truncated: bool = False
    """True if the file ended in the middle of a line, which was left out."""

    @staticmethod
    def of(
        operations: Iterable[Operation], *, origin: Origin | None = None, truncated: bool = False
    ) -> "History":
        """Build a history from records in any order. Returns at the same instant keep the given order."""
        given = list(operations)
        returned = sorted((op for op in given if op.return_ns is not None), key=attrgetter("return_ns"))
        pending = sorted((op for op in given if op.return_ns is None), key=attrgetter("call_ns"))
        return History(operations=returned + pending, origin=origin, truncated=truncated)

    def __len__(self) -> int:
        return len(self.operations)

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.operations)

    @cached_property
    def names(self) -> frozenset[str]:
        """The names of the operations that occur."""
        return frozenset(op.f for op in self)

    def called(self, *names: str) -> list[Operation]:
        """Return the operations that have one of these names."""
        return [op for op in self if op.f in names]

    def answered(self, *names: str) -> list[Operation]:
        """Return the OK operations that have one of these names."""
        return [op for op in self if op.f in names and op.outcome is Outcome.OK]

    def others(self, *names: str) -> Mapping[str, int]:
        """Count, by name, the operations that may have happened and have none of these names."""
        return Counter(op.f for op in self if op.f not in names and op.outcome is not Outcome.FAIL)

    def with_ids(self, ids: Iterable[int]) -> list[Operation]:
        """Return the operations with these ids, in the order of the history. Unknown ids are ignored."""
        rows = {self._rows[id_] for id_ in ids if id_ in self._rows}
        return [self.operations[row] for row in sorted(rows)]

    def until(self, time_ns: int) -> "History":
        """Return the calls before `time_ns`. An operation that succeeded only then or later becomes INFO."""

        def as_known_then(op: Operation) -> Operation:
            late = op.outcome is Outcome.OK and op.return_ns is not None and op.return_ns >= time_ns
            return replace(op, outcome=Outcome.INFO, value=None) if late else op

        return replace(self, operations=[as_known_then(op) for op in self if op.call_ns < time_ns])

    @cached_property
    def _rows(self) -> Mapping[int, int]:
        return {op.id: row for row, op in enumerate(self)}


def without_positions(history: History) -> History:
    """Return the history without epochs and offsets. Degraded acknowledgements keep their mark."""
    return replace(history, operations=[replace(op, epoch=None, offset=None) for op in history])
