"""Checks that no two readers see two writes in opposite orders.

Each key is written once, in a transaction of its own. Read-only transactions read groups of keys. If the writes
have one order, then of any two reads of a group, one shows everything that the other shows. Two reads that each
show a write which the other misses are a long fork. Parallel snapshot isolation allows that, but snapshot
isolation does not.

The checker sorts the reads of a group by the number of writes that they show, and compares only neighbours. It
does not compare reads of different groups.
"""

import numpy as np

from checkers.arrays import Ints, Mask
from checkers.histories.micro import READ, WRITE
from checkers.histories.text import Case, describe, with_story
from checkers.histories.transactions import MicroOps, has_micro_ops, micro_ops
from harness.api import BareHistory, Checker, CheckResult, doubt, result_of
from harness.history.columns.identity import Ranked, paired, ranked
from harness.history.history import FAIL, OK, History
from harness.text import plural


class LongFork(Checker[BareHistory]):
    """Checks that all readers see the writes in one order. O(n log n)."""

    name = "long-fork"
    accepts = (BareHistory,)

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        if not has_micro_ops(history, READ):
            return False
        micro = micro_ops(history)
        if not micro.called <= {READ, WRITE} or micro.unknown:
            return False
        writes = np.bincount(micro.of[micro.f == WRITE], minlength=len(micro.rows))
        sizes = np.diff(micro.bounds)
        pure = ((writes == 0) & (sizes > 1)) | ((writes == 1) & (sizes == 1))
        return bool(pure.all() and (writes == 0).any() and _written_once(history, micro))

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        micro = micro_ops(history)
        reads = _reads(history, micro)
        once = _written_once(history, micro)
        forks = _forks(micro, reads) if once else []
        groups = f"{plural(len(forks), 'group')} of keys"
        title = f"{groups} with two reads that saw writes in opposite orders"
        headline = f"reads saw writes in opposite orders in {groups}"
        cases, rows = (_case(history, *fork) for fork in forks), [row for fork in forks for row in fork]
        findings = with_story(history, "one-order", title, cases, len(forks), headline=headline, wrong=rows)
        if not once:
            findings = [doubt("a key is written more than once: reads can't be ordered")]
        elif not len(reads):
            findings = [doubt("nothing was read")]
        return result_of(
            self.name,
            f"{plural(len(reads), 'read')}: {plural(len(forks), 'fork')}",
            findings,
            figures={"reads": len(reads), "forks": len(forks)},
            anomalies=("long-fork",) if forks else (),
        )


def _case(history: History, one: int, other: int) -> Case:
    what = f"saw a write that operation {history.id[one]} missed, and missed a write that it saw"
    return f"{describe(history, one)}; {describe(history, other)}", what, (one, other)


def _written_once(history: History, micro: MicroOps) -> bool:
    of = micro.rows[micro.of]
    written = micro.key[(micro.f == WRITE) & (history.outcome[of] != FAIL)]
    return len(np.unique(written)) == len(written)


def _reads(history: History, micro: MicroOps) -> Ints:
    """Return the places in `micro.rows` of answered transactions that only read."""
    other = np.bincount(micro.of[micro.f != READ], minlength=len(micro.rows)) > 0
    return np.flatnonzero(~other & (history.outcome[micro.rows] == OK))


def _forks(micro: MicroOps, reads: Ints) -> list[tuple[int, int]]:
    """Return the rows of one pair of contradicting reads for each group of keys that has such a pair."""
    sizes = np.diff(micro.bounds)[reads]
    distinct = np.unique(sizes[sizes > 0]).tolist()
    return sorted(fork for size in distinct for fork in _forks_of(micro, reads[sizes == size], size))


def _forks_of(micro: MicroOps, reads: Ints, size: int) -> list[tuple[int, int]]:
    """Return the forks among reads of `size` keys."""
    cells = micro.bounds[reads][:, None] + np.arange(size)
    keys, present = micro.key[cells], micro.value[cells] >= 0
    order = np.argsort(keys, axis=1, kind="stable")
    keys, present = np.take_along_axis(keys, order, axis=1), np.take_along_axis(present, order, axis=1)
    _spread(keys, present)
    groups = _coded(keys)
    kinds = paired(groups.codes, _coded(present.astype(np.int64)).codes)
    line = np.lexsort((kinds.first, present[kinds.first].sum(axis=1), groups.codes[kinds.first]))
    place = kinds.first[line]
    same = groups.codes[place[1:]] == groups.codes[place[:-1]]
    forked = np.flatnonzero(same & (present[place[:-1]] & ~present[place[1:]]).any(axis=1))
    _, first = np.unique(groups.codes[place[forked]], return_index=True)
    rows = micro.rows[reads[place]].tolist()
    return [(rows[at], rows[at + 1]) for at in forked[first].tolist()]


def _spread(keys: Ints, present: Mask) -> None:
    """If a read names a key twice and shows it once, mark both as present. The keys must be sorted."""
    twice = keys[:, 1:] == keys[:, :-1]
    if twice.any():
        for place in range(1, keys.shape[1]):
            present[:, place] |= twice[:, place - 1] & present[:, place - 1]
        for place in range(keys.shape[1] - 1, 0, -1):
            present[:, place - 1] |= twice[:, place - 1] & present[:, place]


def _coded(columns: Ints) -> Ranked:
    """Return a code for each row of a matrix. Equal rows get equal codes."""
    found = ranked(columns[:, 0])
    for place in range(1, columns.shape[1]):
        found = paired(found.codes, ranked(columns[:, place]).codes)
    return found
