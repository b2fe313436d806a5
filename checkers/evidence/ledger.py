"""Builds the ledger, a table of all writes of a run that shows which of them survived.

At the end of a run, the *final reads* fetch the *final state* from the primary. An *element* is one value written
to one key. The ledger has a row for each element, with the client that wrote it, the outcome of the write, and
whether the final state contains it. The columns are numpy arrays, and a row takes about 80 bytes.

A delete has a row with the value `DELETED`, and is lost if its key is in the final state. If the key is absent,
the rows of the delete and of the key's write are `erased`. They are not lost. They are not `present` either,
because the key would also be absent if both had been lost, so they never show that a part of a log survived.

With the workload `set`, the final state is the combined result of the final reads through all nodes.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.evidence.final_index import FinalIndex, index_final_state
from harness.api.checker import Element, Operation, RecordedRun, is_final_read
from harness.api.workload import DELETED, SetWorkload
from harness.history.columns import Ints, Mask, Objects, Written, coded
from harness.history.history import History
from harness.history.operation import FAIL, OK


class LedgerRow(Struct, frozen=True, kw_only=True):
    """One row of the ledger: an element and its operation. A field is None if the system did not report it."""

    row: int
    id: int
    key: str
    value: int
    call_ns: int
    return_ns: int | None
    epoch: int | None
    offset: int | None
    node: str | None
    degraded: bool

    @property
    def is_delete(self) -> bool:
        """Whether the write deletes its key."""
        return self.value == DELETED

    @property
    def element(self) -> str:
        """The element in the form `key=value`, or a phrase for a delete."""
        return f"the delete of {self.key}" if self.is_delete else f"{self.key}={self.value}"

    @property
    def end_ns(self) -> int:
        """When the operation returned, or when it was invoked if it never returned."""
        return self.call_ns if self.return_ns is None else self.return_ns

    @property
    def size_bytes(self) -> int:
        """The size of the key, plus eight bytes for the value."""
        return len(self.key) + 8


class Ledger(Struct, frozen=True, kw_only=True):
    """One row for each element that a client wrote or tried to write, in the order of the history.

    The rows of one operation are adjacent. The columns `key` and `node` are indexes into `keys` and `nodes`. A
    missing value is stored as -1.
    """

    keys: tuple[str, ...]
    nodes: tuple[str, ...]
    id: Ints
    process: Ints
    key: Ints
    value: Ints
    call_ns: Ints
    return_ns: Ints
    outcome: NDArray[np.int8]
    epoch: Ints
    replied_epoch: Ints
    """The epoch given in the reply. It can exceed `epoch` if the client retried the write on a new primary."""
    offset: Ints
    node: Ints
    degraded: Mask
    """Whether the reply said that the write had fewer copies than usual."""
    present: Mask
    """Whether the final state contains the element."""
    erased: Mask
    """Whether the element's key is absent from the final state, and a delete may have removed it."""
    covered: Mask
    """Whether the final reads include the element's key."""
    final_reads: tuple[Operation, ...]
    final: Mapping[str, tuple[int, ...]]
    index: FinalIndex
    """Where `final` has the element of each row."""
    key_errors: Mapping[str, str]
    """The final primary's error message for each key that no longer exists."""
    lists: frozenset[str]
    """The keys that hold lists, in which the order of the values matters."""

    def acknowledged(self) -> Mask:
        """Return the mask of rows whose operation was acknowledged."""
        acknowledged: Mask = self.outcome == OK
        return acknowledged

    def operations(self, mask: Mask) -> int:
        """Return how many operations have a row in `mask`."""
        ids = self.id[mask]
        return int(np.count_nonzero(ids[1:] != ids[:-1])) + 1 if len(ids) else 0

    def by_return(self, mask: Mask) -> Ints:
        """Return the rows in `mask`, in the order in which their operations returned."""
        rows = np.flatnonzero(mask)
        return rows[np.argsort(self.return_ns[rows], kind="stable")]

    def absent(self) -> dict[Element, LedgerRow]:
        """Return the writes that the final state does not show, by element."""
        return {(write.key, write.value): write for write in self.writes(self.missing())}

    def missing(self) -> Mask:
        """Return the mask of rows whose effect the final state lacks, although no delete explains that."""
        return ~(self.present | self.erased)

    def keys_of(self, mask: Mask) -> set[str]:
        """Return the keys of the rows in `mask`."""
        return {self.keys[code] for code in self.key[mask].tolist()}

    def lost(self) -> Mask:
        """Return the mask of acknowledged rows that the final reads should have shown, but did not."""
        return self.acknowledged() & self.covered & self.missing()

    def unread(self) -> int:
        """Return the number of acknowledged operations that wrote a key which the final reads left out."""
        return self.operations(self.acknowledged() & ~self.covered)

    def last_reads(self, keys: set[str]) -> dict[str, Operation]:
        """Return the last of the final reads of each key."""
        return {key: read for read in self.final_reads for key in keys.intersection(keys_read(read))}

    def offset_ranges(self, mask: Mask) -> dict[int, tuple[int, int]]:
        """Return the first and the last offset among the rows in `mask`, by epoch."""
        epochs, ranks = np.unique(self.epoch[mask], return_inverse=True)
        first = np.full(len(epochs), np.iinfo(np.int64).max)
        last = np.full(len(epochs), -1)
        np.minimum.at(first, ranks, self.offset[mask])
        np.maximum.at(last, ranks, self.offset[mask])
        return {epoch: (int(first[rank]), int(last[rank])) for rank, epoch in enumerate(epochs.tolist())}

    def write(self, row: int) -> LedgerRow:
        """Return one row as a record."""
        node = int(self.node[row])
        return LedgerRow(
            row=row,
            id=int(self.id[row]),
            key=self.keys[self.key[row]],
            value=int(self.value[row]),
            call_ns=int(self.call_ns[row]),
            return_ns=_or_none(int(self.return_ns[row])),
            epoch=_or_none(int(self.epoch[row])),
            offset=_or_none(int(self.offset[row])),
            node=None if node < 0 else self.nodes[node],
            degraded=bool(self.degraded[row]),
        )

    def writes(self, mask: Mask) -> Iterator[LedgerRow]:
        """Yield the rows in `mask` as records."""
        return map(self.write, np.flatnonzero(mask).tolist())


def read_ledger(run: RecordedRun) -> Ledger:
    """Build the ledger from the history. Values must fit into 64 bits."""
    history = run.history
    columns = history.columns
    written = history.written(run.workload.writes)
    reads, final = _final_state(run)
    index = index_final_state(final, written.keys, written.key, written.value)
    present = index.place >= 0
    outcome = columns.outcome[written.row]
    epoch = columns.epoch[written.row]
    nodes, node = _nodes(columns.node[written.row])
    key_was_read = np.array([key in final for key in written.keys], np.bool_)
    key_is_absent = np.array([final.get(key) == () for key in written.keys], np.bool_)
    deleted_keys = written.key[_possible_deletes(written.value, outcome, present)]
    key_errors = {key: read.error for read in reads if read.error is not None for key in keys_read(read)}
    return Ledger(
        keys=written.keys,
        nodes=nodes,
        id=columns.id[written.row],
        process=columns.process[written.row],
        key=written.key,
        value=written.value,
        call_ns=columns.call_ns[written.row],
        return_ns=columns.return_ns[written.row],
        outcome=outcome,
        epoch=epoch,
        replied_epoch=epoch,
        offset=columns.offset[written.row],
        node=node,
        degraded=columns.degraded[written.row],
        present=present,
        erased=key_is_absent[written.key] & np.isin(written.key, deleted_keys),
        covered=key_was_read[written.key],
        final_reads=tuple(reads),
        final=final,
        index=index,
        key_errors=key_errors,
        lists=_lists(history, written),
    )


def _final_state(run: RecordedRun) -> tuple[list[Operation], dict[str, tuple[int, ...]]]:
    """Return the final reads, and the values that they show for each key."""
    if isinstance(run.workload, SetWorkload):
        return _combine_set_reads(run, run.workload)
    peeks = run.history.select(run.history.columns.call_ns >= run.final_reads_ns)
    reads = [
        peek for peek in peeks if is_final_read(peek, node=run.final_primary, stopped_ns=run.final_reads_ns)
    ]
    return reads, {key: tuple(values) for read in reads for key, values in _shown(run, read).items()}


def _nodes(named: Objects) -> tuple[tuple[str, ...], Ints]:
    """Return the nodes that the writes name, and the index of each write's node, or -1."""
    names, codes = coded([None, *named.tolist()])
    return tuple(name for name in names if name is not None), codes[1:] - 1


def _lists(history: History, written: Written) -> frozenset[str]:
    """Return the keys that the operations append to."""
    is_appended = np.zeros(len(written.keys), np.bool_)
    is_appended[written.key[history.columns.named("append")[written.row]]] = True
    steps = (step for transaction in history.called("txn") for step in transaction.args[0])
    return frozenset((*compress(written.keys, is_appended), *(key for f, key, _ in steps if f == "append")))


def _possible_deletes(value: Ints, outcome: NDArray[np.int8], present: Mask) -> Mask:
    """Return the deletes that may have taken effect.

    They include the failed deletes only if another failed write took effect, which is a violation of its own.
    """
    deletes: Mask = value == DELETED
    failed: Mask = outcome == FAIL
    return deletes if (failed & present).any() else deletes & ~failed


def _combine_set_reads(
    run: RecordedRun, workload: SetWorkload
) -> tuple[list[Operation], dict[str, tuple[int, ...]]]:
    """Return the final reads of a set, and its final state. An element occurs as often as the system had it."""
    if not run.state.reading.read_through:
        return [], {}
    reads = [op for op in run.history.answered("get") if op.call_ns >= run.stopped_ns]
    counts = Counter[int]()
    for read in reads:
        returned = Counter(value for _, value in workload.sees(read))
        if workload.drains:
            counts.update(returned)
        else:
            counts |= returned
    return reads, {workload.key: tuple(counts.elements())}


def keys_read(read: Operation) -> Sequence[str]:
    """Return the keys that a read requests."""
    keys: Sequence[str] = read.args[0] if read.f == "peek" else read.args[:1]
    return keys


def _shown(run: RecordedRun, read: Operation) -> dict[str, list[int]]:
    values: dict[str, list[int]] = {str(key): [] for key in read.args[0]}
    for key, shown in run.workload.sees_by_key(read):
        values.setdefault(key, []).extend(shown)
    return values


def _or_none(number: int) -> int | None:
    return None if number < 0 else number
