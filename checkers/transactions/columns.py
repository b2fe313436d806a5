"""The input of the isolation checker: transactions as numpy columns, independent of the history's format."""

from array import array
from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Any

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from harness.history.columns.values import Ints
from harness.history.history import OUTCOMES
from harness.history.operation import Outcome

READ, WRITE = range(2)
"""The codes of micro-operations: a write is an append to a list, or sets a register."""

NIL = -(2**63)
"""The code of the value of a register that was never written."""

NEVER = 2**63 - 1
"""The return time of a transaction with unknown outcome, which may take effect at any later time."""

READS, WRITES = ("r", "read", "get"), ("w", "write", "put")
"""The names of micro-operations, besides `append`."""

_CODES = dict.fromkeys(READS, READ) | dict.fromkeys((*WRITES, "append"), WRITE)


class Transactions(Struct, frozen=True, kw_only=True, dict=True):
    """Transactions in any order, one per row, followed by columns with one entry per micro-operation.

    The results of reads count only in transactions whose outcome is OK. Memory use is about 45 bytes per
    transaction, 33 per micro-operation and 8 per list element.
    """

    id: Ints
    process: Ints
    call_ns: Ints
    return_ns: Ints
    """NEVER if the outcome is unknown."""
    outcome: NDArray[np.uint8]
    bounds: Ints
    """Transaction i has the micro-operations from `bounds[i]` up to `bounds[i + 1]`."""
    f: NDArray[np.uint8]
    key: Ints
    """An index into `keys`."""
    value: Ints
    """The code of the value that was written, or that was read from a register."""
    start: Ints
    """A list read returned `size` codes of `elements`, starting here. The spans of reads may overlap."""
    size: Ints
    elements: Ints
    keys: Sequence[Any]
    values: Sequence[Any] | None = None
    """The value of each code. With None, the codes are the values."""
    held: tuple[Ints, Ints] | None = None
    """The initial contents of each key, as start and size in `elements`. A register has at most one element."""

    def __len__(self) -> int:
        return len(self.id)

    @cached_property
    def owner(self) -> Ints:
        """The row of each micro-operation's transaction."""
        return np.repeat(np.arange(len(self)), np.diff(self.bounds))

    def micro(self, row: int) -> range:
        """Return the micro-operations of a transaction."""
        return range(self.bounds[row], self.bounds[row + 1])

    def shown(self, read: int) -> Ints:
        """Return the codes of the list that a read returned."""
        return self.elements[self.start[read] :][: self.size[read]]

    def name(self, code: int) -> Any:
        """Return the value that a code stands for."""
        if code == NIL:
            return None
        return code if self.values is None else self.values[code]


class Builder:
    """Builds `Transactions` one transaction at a time. Each micro-operation takes a few microseconds."""

    def __init__(self) -> None:
        self._rows = array("q")  # five numbers for each transaction
        self._micro = array("q")  # five numbers for each micro-operation
        self._elements = array("q")
        self._bounds = array("q", [0])
        self._keys: dict[Hashable, int] = {}
        self._values: dict[Hashable, int] = {}

    def add(
        self,
        micro: Iterable[tuple[str, Hashable, Any]],
        *,
        id: int,
        process: int = 0,
        call_ns: int,
        return_ns: int | None = None,
        outcome: Outcome = Outcome.OK,
    ) -> None:
        """Add a transaction of (name, key, value) micro-operations. Without a return, its outcome is unknown.

        Reads are named `r`, `read` or `get`, and writes `w`, `write`, `put` or `append`. Other names raise
        KeyError. A read of None means an empty list or register.
        """
        if outcome is Outcome.OK and return_ns is None:
            outcome = Outcome.INFO
        returned = NEVER if outcome is Outcome.INFO or return_ns is None else return_ns
        self._rows.extend((id, process, call_ns, returned, OUTCOMES.index(outcome)))
        for name, key, value in micro:
            shown = list(value) if isinstance(value, list | tuple) else []
            start = len(self._elements)
            self._elements.extend(self._code(each) for each in shown)
            scalar = NIL if value is None or isinstance(value, list | tuple) else self._code(value)
            row = (_CODES[name], self._keys.setdefault(key, len(self._keys)), scalar, start, len(shown))
            self._micro.extend(row)
        self._bounds.append(len(self._micro) // 5)

    def build(self) -> Transactions:
        """Return the transactions."""
        rows = np.asarray(self._rows).reshape(-1, 5).T.copy()
        f, key, value, start, size = np.asarray(self._micro).reshape(-1, 5).T.copy()
        return Transactions(
            id=rows[0],
            process=rows[1],
            call_ns=rows[2],
            return_ns=rows[3],
            outcome=rows[4].astype(np.uint8),
            bounds=np.array(self._bounds, np.int64),
            f=f.astype(np.uint8),
            key=key,
            value=value,
            start=start,
            size=size,
            elements=np.array(self._elements, np.int64),
            keys=tuple(self._keys),
            values=tuple(self._values),
        )

    def _code(self, value: Hashable) -> int:
        return self._values.setdefault(value, len(self._values))
