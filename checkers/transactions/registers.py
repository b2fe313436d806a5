"""The versions of registers, and the anomalies that need no version order (Kingsbury and Alvaro, 2020).

A read of a register identifies the write that it saw, but not the writes before that one. `version_order`
infers as much of their order as possible.
"""

from collections.abc import Iterator
from functools import cached_property

import numpy as np
from msgspec import Struct

from checkers.transactions.analysis import Cases, lost_updates, rows
from checkers.transactions.anomalies import Anomaly
from checkers.transactions.columns import NIL, Transactions
from checkers.transactions.groups import Groups
from checkers.transactions.lookup import ABSENT, first_of_each, mask
from checkers.transactions.versions import INITIAL, Versions
from harness.history.columns.values import Ints
from harness.history.history import OK


class Accesses(Struct, frozen=True):
    """One entry for each transaction that happened and each trusted key that it used."""

    row: Ints
    key: Ints
    read: Ints
    """The transaction's first micro-operation on the key."""
    shown: Ints
    """The version that `read` returned. -1 if `read` is a write, or if no other transaction installed it."""
    write: Ints
    """The transaction's last write to the key, or -1."""


class Registers(Versions):
    """The versions of every register.

    A version has the index of the micro-operation that wrote it. The initial version of key k has the number of
    micro-operations plus k.
    """

    def __init__(self, txns: Transactions) -> None:
        super().__init__(txns, lists=False)
        self.groups = Groups(txns)
        self.ambiguous = np.union1d(self.ambiguous, self.writes[txns.value[self.writes] == NIL])
        key, value = txns.key[self.reads], txns.value[self.reads]
        writer, empty = self.written(key, value), value == NIL
        if txns.held is not None:
            empty &= txns.held[1][key] == 0
        self.shown = np.full(len(txns.f), ABSENT, np.int64)
        """The version that each acknowledged read returned."""
        self.shown[self.reads] = np.where(empty | (writer == INITIAL), len(txns.f) + key, writer)
        self.is_last = mask(len(txns.f), self.groups.last_writes())
        self.happened = self._happened(self.shown[self.reads])
        self.distrusted = mask(len(txns.keys), txns.key[self.ambiguous])

    @cached_property
    def reads_of_others(self) -> Ints:
        """The reads of trusted keys that returned a version which another transaction installed.

        Each makes its transaction depend on the writer, even if the transaction had used the key before.
        """
        reads = self.trusted(self.reads[self.is_write(self.shown[self.reads])])
        writer = self.shown[reads]
        installed = self.is_last[writer] & ~self.failed(writer) & (self.owner[writer] != self.owner[reads])
        found: Ints = reads[installed]
        return found

    @cached_property
    def access(self) -> Accesses:
        """The externally visible reads and writes."""
        groups = self.groups
        heads = np.flatnonzero(groups.first == np.arange(len(groups.first)))
        micro, write = groups.micro[heads], groups.last_write[heads]
        row, key, shown = self.owner[micro], self.txns.key[micro], self.shown[micro]
        shown[self.is_write(shown) & ~mask(len(self.owner), self.reads_of_others)[micro]] = -1
        kept = self.happened[row] & ~self.distrusted[key] & ((shown >= 0) | (write >= 0))
        return Accesses(row[kept], key[kept], micro[kept], shown[kept], write[kept])

    @cached_property
    def partly_seen(self) -> Ints:
        """The `fracture_candidates` in which the second read returned a version other than the write."""
        access = self.access
        saw = access.read[self.is_write(access.shown)]
        reads, writes = access.read[access.shown >= 0], access.write[access.write >= 0]
        found = self.fracture_candidates(saw, self.owner[self.shown[saw]], reads, writes)
        return found[:, self.shown[found[1]] != found[2]]


def register_cases(registers: Registers) -> Iterator[Cases]:
    """Yield the instances of each anomaly that needs no version order."""
    txns, owner, reads, shown = registers.txns, registers.owner, registers.reads, registers.shown
    yield Cases(Anomaly.GARBAGE, rows(reads[shown[reads] == ABSENT]), "{0.read}, which nobody wrote")
    wrong = reads[registers.failed(shown[reads])]
    yield Cases(Anomaly.G1A, rows(wrong, shown[wrong]), "{0.read} of {1.txn}, which failed")

    reads = reads[registers.is_write(shown[reads]) & ~np.isin(shown[reads], registers.ambiguous)]
    writer = shown[reads]
    own = owner[writer] == owner[reads]
    wrong = reads[~registers.is_last[writer] & ~own & ~registers.failed(writer)]
    yield Cases(Anomaly.G1B, rows(wrong, shown[wrong]), "{0.read} of {1.txn}, which overwrote it itself")

    future = reads[own & (writer > reads)]
    yield from _inconsistent_reads(registers, future)
    reads = np.setdiff1d(registers.trusted(registers.groups.external_reads()), future, assume_unique=True)
    reads = reads[shown[reads] != ABSENT]
    updates = lost_updates(registers, reads, shown[reads])
    yield Cases(Anomaly.LOST_UPDATE, updates, "{0.read}, and {1.txn}, too; both overwrote it")

    # A read of the initial version certainly missed the write. For other versions only a cycle proves that.
    saw, other, write = registers.partly_seen
    missed = np.flatnonzero(shown[other] >= len(txns.f))
    missed = missed[first_of_each(owner[saw[missed]] * len(txns) + owner[write[missed]])]
    text = "{0.read}, which {2.txn} wrote, and {1.key} as {1.value}, before {2.txn} wrote {2.value}"
    yield Cases(Anomaly.FRACTURED_READ, rows(saw[missed], other[missed], write[missed]), text)


def _inconsistent_reads(registers: Registers, future: Ints) -> Iterator[Cases]:
    """Find reads that contradict their own transaction. The `future` reads returned a later write of it.

    Two different reads before any write are an unrepeatable read. That is read skew in either version order: the
    writer of the later version precedes the reader, and the other read missed that version.
    """
    groups, value, owner = registers.groups, registers.txns.value, registers.owner
    micro = groups.micro
    judged = groups.is_read & (groups.first < np.arange(len(micro))) & (registers.outcome[micro] == OK)
    place = np.flatnonzero(judged)
    place = place[value[micro[place]] != value[micro[place - 1]]]
    reads = micro[place]
    unrepeatable = (groups.write_before[place] < 0) & ~np.isin(owner[reads], owner[future])
    internal = np.union1d(reads[~unrepeatable], future[np.isin(future, groups.external_reads())])
    yield Cases(Anomaly.INTERNAL, rows(internal), "{0.read}, {0.context}")
    yield Cases(Anomaly.UNREPEATABLE_READ, rows(np.sort(reads[unrepeatable])), "{0.read}, {0.context}")
