"""The dependency graph of transactions."""

import enum
from collections.abc import Iterable

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.transactions.columns import NEVER, Transactions
from checkers.transactions.lookup import ABSENT, mask, previous, search
from harness.history.columns.values import Ints
from harness.history.history import OK


class Edge(enum.IntFlag):
    """The reason why transaction A precedes transaction B (Adya, 1999).

    An isolation level can imply an order of versions that no read shows, because the opposite order would form a
    cycle with at most one anti-dependency. A cycle that relies on such an order rules out only the models that
    forbid G-single, in the variant for the time order that was used.
    """

    WW = 1
    """B overwrote a version that A wrote."""
    WR = 2
    """B read a version that A wrote."""
    RW = 4
    """B overwrote a version that A read. This is an anti-dependency."""
    PROCESS = 8
    """The same client called A before B."""
    REALTIME = 16
    """A returned before B was called."""
    LINK = 32
    """An edge out of a helper node. It continues the edge that led to the helper."""
    IMPLIED = 64
    """A wrote an earlier version than B, or else there was read skew."""
    IMPLIED_PROCESS = 128
    IMPLIED_REALTIME = 256
    RW_PROCESS = 512
    """Like RW, where the order of one client's calls implies the order of the versions."""
    RW_REALTIME = 1024
    EITHER = 2048
    """A and B wrote a key in unknown order. This edge assumes one order, and a second cycle covers the other."""


ANTI = Edge.RW | Edge.RW_PROCESS | Edge.RW_REALTIME
IMPLIED = Edge.IMPLIED | Edge.IMPLIED_PROCESS | Edge.IMPLIED_REALTIME


class Graph(Struct, frozen=True, kw_only=True):
    """A graph whose first nodes are the transactions. The rest are helper nodes, which keep the edges few."""

    transactions: int
    nodes: int
    src: NDArray[np.int32]
    dst: NDArray[np.int32]
    kind: NDArray[np.uint16]


Bundle = tuple[Edge, Ints, Ints]
"""Edges of one kind: the kind, the sources and the targets."""


class GraphBuilder:
    """Collects edges between transactions, and allocates helper nodes."""

    def __init__(self, transactions: int) -> None:
        self._transactions = self._nodes = transactions
        self._bundles: list[tuple[NDArray[np.int32], NDArray[np.int32], NDArray[np.uint16]]] = []

    def add(self, kind: Edge, src: Ints, dst: Ints) -> None:
        """Add an edge from each source to its target, unless they are the same node."""
        distinct = src != dst
        kinds = np.full(np.count_nonzero(distinct), kind, np.uint16)
        self._bundles.append((src[distinct].astype(np.int32), dst[distinct].astype(np.int32), kinds))

    def fan(self, sources: Iterable[Bundle], group: Ints, target: Ints, groups: int) -> None:
        """Connect each source to every target in a group, except itself, with O(n) edges. O(n log n).

        The bundles of `sources` lead to groups instead of nodes. Groups are codes below `groups`. Each target gets
        two helper nodes: one reaches the target and all before it in its group, the other the target and all
        after it. A source that is also a target uses the helpers of its two neighbours, and so skips itself.
        """
        rows = self._transactions
        pairs = np.sort(group * rows + target)
        pairs = pairs[np.diff(pairs, prepend=-1) != 0]
        group, target = np.divmod(pairs, rows)
        count = np.bincount(group, minlength=groups)
        first = np.cumsum(count) - count
        prefix, suffix = self._helpers(len(target)), self._helpers(len(target))
        for kind, all_src, all_codes in sources:
            single, several = count[all_codes] == 1, count[all_codes] > 1
            self.add(kind, all_src[single], target[first[all_codes[single]]])
            src, code = all_src[several], all_codes[several]
            place, last = search(pairs, code * rows + src), first[code] + count[code] - 1
            inside = place != ABSENT
            before, after = inside & (place > first[code]), inside & (place < last)
            self.add(kind, src[~inside], prefix[last[~inside]])
            self.add(kind, src[before], prefix[place[before] - 1])
            self.add(kind, src[after], suffix[place[after] + 1])
        shared, inner = count[group] > 1, np.flatnonzero(np.arange(len(group)) > first[group])
        self.add(Edge.LINK, prefix[shared], target[shared])
        self.add(Edge.LINK, suffix[shared], target[shared])
        self.add(Edge.LINK, prefix[inner], prefix[inner - 1])
        self.add(Edge.LINK, suffix[inner - 1], suffix[inner])

    def add_time(self, txns: Transactions, rows: Ints) -> None:
        """Add the process order and the real-time order of the given transactions. O(n log n).

        Real time orders up to n² pairs, but a chain of helper nodes for instants needs only 3n edges. Each
        transaction leads to the first instant after its return, and the last instant before a call leads to the
        called transaction. Returns without a call between them share an instant. Intervals are closed, so a
        return and a call in the same nanosecond are concurrent.
        """
        before, after = successive(txns, rows, np.zeros_like(rows))
        self.add(Edge.PROCESS, rows[before], rows[after])
        returned = rows[txns.return_ns[rows] != NEVER]
        returned = returned[np.argsort(txns.return_ns[returned])]
        by_call = np.argsort(txns.call_ns[rows])  # sorted searches are kinder to the cache
        earlier = np.empty_like(rows)  # the number of returns before each call
        earlier[by_call] = np.searchsorted(txns.return_ns[returned], txns.call_ns[rows[by_call]])
        late = earlier > 0
        # The instants up to each number of returns.
        passed = np.cumsum(mask(len(returned) + 1, earlier[late]))
        instants = self._helpers(int(passed[-1]))
        leads = np.flatnonzero(passed[:-1] < len(instants))
        self.add(Edge.REALTIME, returned[leads], instants[passed[leads]])
        self.add(Edge.REALTIME, instants[:-1], instants[1:])
        self.add(Edge.REALTIME, instants[passed[earlier[late]] - 1], rows[late])

    def build(self) -> Graph:
        """Return the graph."""
        src, dst, kind = (np.concatenate(column) for column in zip(*self._bundles, strict=True))
        return Graph(transactions=self._transactions, nodes=self._nodes, src=src, dst=dst, kind=kind)

    def _helpers(self, count: int) -> Ints:
        self._nodes += count
        return np.arange(self._nodes - count, self._nodes)


def successive(txns: Transactions, rows: Ints, key: Ints) -> tuple[Ints, Ints]:
    """Pair each row with the previous acknowledged row of the same process and `key`, as positions in `rows`.

    A transaction with unknown outcome may take effect after its client's next call, so it never comes first.
    """
    order = np.lexsort((txns.call_ns[rows], key, txns.process[rows]))
    rows, key = rows[order], key[order]
    before, process = previous(txns.outcome[rows] == OK), txns.process[rows]
    same = (before != ABSENT) & (process[before] == process) & (key[before] == key)
    same &= txns.return_ns[rows[before]] <= txns.call_ns[rows]
    return order[before[same]], order[same]
