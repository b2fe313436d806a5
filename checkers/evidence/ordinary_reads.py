"""Finds the reads that cannot be anomalous, so that the checkers examine only the few others one by one.

Nearly every read of a correct system shows the beginning of a key's final list. Such a read is described by one
number, its length, so all of them can be compared with the ledger at once.

- A read is *regular* if it shows such a prefix of each of its keys, without a repeated element or one whose write
  failed. It cannot contradict the final state.
- A write is *known* once it has been acknowledged, or once a read that may have shown it has returned.
- A regular read is *current* if it lacks no write that was known when the read, or any write that it shows, was
  invoked. It can be neither stale nor out of order.

For example, the final list is [1, 2, 3], and 3 is invoked at 5 s and acknowledged at 8 s. A read of [1, 2] that is
invoked at 7 s is current, unless another read has returned [1, 2, 3] by then. A read of [1, 3] is not regular.

This module decides nothing. A read that is not regular or not current may well be correct.
"""

from array import array
from collections.abc import Iterable, Mapping
from functools import cached_property
from itertools import pairwise

import numpy as np

from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.ledger import Ledger, keys_read
from harness.history.columns import Ints, Mask
from harness.history.operation import FAIL

KEYED_READS = ("get", "get_within", "peek")
"""The operations that name the keys that they read."""

_BLIND_WRITES = ("append", "add", "put")
"""If one of these operations returns nothing, it has shown no element."""


class OrdinaryReads:
    """Masks over the operations of a run's history. Get an instance with `facts.derived(OrdinaryReads)`.

    The private arrays have one element for each key of each answered read, which is a *view*.
    """

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        ledger = facts.ledger
        self._codes = {key: code for code, key in enumerate(dict.fromkeys((*ledger.final, *ledger.keys)))}
        """The keys of the final state come first. All keys that no client wrote have the code `len(_codes)`."""
        regular = _regular_parts(ledger)
        columns = facts.history.columns
        has_result = np.array([value is not None for value in columns.value.tolist()], np.bool_)
        rows = np.flatnonzero(columns.answered & (has_result | ~columns.named(*_BLIND_WRITES)))
        views = array("q")
        for index, operation in enumerate(columns.at(rows)):
            shown = facts.workload.sees_by_key(operation)
            if operation.f in KEYED_READS and len(shown) != len(keys_read(operation)):
                shown = list(({key: [] for key in keys_read(operation)} | dict(shown)).items())
            for key, values in shown:
                is_prefix = tuple(values) == regular.get(key, ())[: len(values)]
                views.fromlist([index, self._codes.get(key, len(self._codes)), len(values), is_prefix])
        indexes, self._key, self._length, prefixes = np.asarray(views).reshape(-1, 4).T
        self._row = rows[indexes]
        self._is_prefix: Mask = prefixes.astype(np.bool_)

    @property
    def has_key(self) -> Mask:
        """The answered operations that read at least one key."""
        return self._operations_with(self._length >= 0)

    @property
    def shows_anything(self) -> Mask:
        """The answered operations that returned an element."""
        return self._operations_with(self._length > 0)

    @property
    def irregular(self) -> Mask:
        """The answered operations that returned something other than a regular prefix."""
        return self._operations_with(~self._is_prefix)

    @cached_property
    def possibly_stale(self) -> Mask:
        """The answered reads that are not current."""
        last_shown_ns, first_missing_ns = self._bounds_ns()
        needed_ns = self._facts.history.columns.call_ns.copy()
        np.maximum.at(needed_ns, self._row, last_shown_ns)
        return self._operations_with(~self._is_prefix | (first_missing_ns <= needed_ns[self._row]))

    def of_keys(self, keys: Iterable[str]) -> Mask:
        """Return the answered reads of any of these keys, which must be in the ledger."""
        is_wanted = np.zeros(len(self._codes) + 1, np.bool_)
        is_wanted[[self._codes[key] for key in keys]] = True
        return self._operations_with(is_wanted[self._key])

    def ahead_of(self, reads: Mask) -> Mask:
        """Return the reads that precede one of `reads`, and may have shown something that it lacks."""
        given = reads[self._row]
        shortest = np.full(len(self._codes) + 1, np.iinfo(np.int64).max)
        np.minimum.at(shortest, self._key[given], np.where(self._is_prefix, self._length, 0)[given])
        last_row = np.full(len(self._codes) + 1, -1)
        np.maximum.at(last_row, self._key[given], self._row[given])
        may_show_more = ~self._is_prefix | (self._length > shortest[self._key])
        return self._operations_with(may_show_more & (self._row < last_row[self._key]))

    def _bounds_ns(self) -> tuple[Ints, Ints]:
        """Return when the last write of each view was invoked, and when the first one that it lacks was known."""
        ledger = self._facts.ledger
        starts = ledger.index.starts
        start = starts.take(self._key, mode="clip")  # a key that the final state lacks has no places
        stop = starts.take(self._key + 1, mode="clip")
        end = np.where(self._is_prefix, start + self._length, stop)
        present = ledger.index.place >= 0
        acknowledged = present & ledger.acknowledged() & (ledger.return_ns >= 0)
        invoked_ns = np.full(starts[-1], -FOREVER)
        np.maximum.at(invoked_ns, ledger.index.place[present], ledger.call_ns[present])
        known_ns = np.full(starts[-1], FOREVER)
        np.minimum.at(known_ns, ledger.index.place[acknowledged], ledger.return_ns[acknowledged])
        # It is enough to note a view at its last place, because whoever lacks an earlier one also lacks that one.
        end_ns = self._facts.history.columns.end_ns[self._row]
        np.minimum.at(known_ns, end[end > start] - 1, end_ns[end > start])
        for first, after in pairwise(starts.tolist()):
            if after - first > 1:
                invoked_ns[first:after] = np.maximum.accumulate(invoked_ns[first:after])
                known_ns[first:after] = np.minimum.accumulate(known_ns[first:after][::-1])[::-1]
        last_shown_ns = np.append(invoked_ns, -FOREVER)[np.where(end > start, end - 1, -1)]
        return last_shown_ns, np.append(known_ns, FOREVER)[np.where(end < stop, end, -1)]

    def _operations_with(self, views: Mask) -> Mask:
        operations = np.zeros(len(self._facts.history), np.bool_)
        operations[self._row[views]] = True
        return operations


def _regular_parts(ledger: Ledger) -> Mapping[str, tuple[int, ...]]:
    """Return the final values of each key, up to the first one that is repeated or whose write failed."""
    index = ledger.index
    is_irregular = index.is_repeat.copy()
    is_irregular[index.place[(index.place >= 0) & (ledger.outcome == FAIL)]] = True
    irregular = np.append(np.flatnonzero(is_irregular), index.starts[-1])
    lengths = irregular[np.searchsorted(irregular, index.starts[:-1])] - index.starts[:-1]
    limits = zip(ledger.final.items(), lengths.tolist(), strict=True)
    return {key: values[:length] for (key, values), length in limits}
