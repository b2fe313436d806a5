"""The dependencies of the list-append workload.

An append that certainly happened but appears in no read follows everything in the longest read. A transaction
that read the longest list therefore precedes that append.
"""

from collections.abc import Iterator

import numpy as np

from checkers.transactions.analysis import Cases, EdgeProof, MicroOperation, read_from
from checkers.transactions.columns import Transactions
from checkers.transactions.dependencies import Edge, GraphBuilder
from checkers.transactions.list_cases import list_cases
from checkers.transactions.lists import Lists
from checkers.transactions.lookup import ABSENT, search
from harness.history.columns.values import Ints


class ListAnalysis:
    """The `Analysis` of transactions on lists."""

    def __init__(self, txns: Transactions) -> None:
        self.versions = lists = Lists(txns)
        self._reads = lists.trusted(lists.reads)
        self._last, self._next = lists.neighbours(self._reads, txns.size[self._reads])
        self._ends_key = np.diff(txns.key[lists.chain], append=-1) != 0

    def cases(self) -> Iterator[Cases]:
        """Yield the anomalies that need no cycle search."""
        return list_cases(self.versions)

    def unordered(self) -> Ints:
        """Return the appends that appear in no read."""
        return self.versions.unordered

    def add_edges(self, graph: GraphBuilder) -> None:
        """Connect each read and each append with the adjacent appends of its list."""
        lists, owner, key = self.versions, self.versions.owner, self.versions.txns.key
        writer, reader = owner[lists.chain], owner[self._reads]
        inner, nonempty, complete = np.flatnonzero(~self._ends_key), self._last >= 0, self._next < 0
        graph.add(Edge.WW, writer[inner], writer[inner + 1])
        graph.add(Edge.WR, writer[self._last[nonempty]], reader[nonempty])
        graph.add(Edge.RW, reader[~complete], writer[self._next[~complete]])
        appends, reads = lists.chain[self._ends_key], self._reads[complete]
        sources = (Edge.WW, owner[appends], key[appends]), (Edge.RW, owner[reads], key[reads])
        graph.fan(sources, key[lists.unseen], owner[lists.unseen], len(lists.txns.keys))

    def proof(self, kind: Edge, before: int, after: int) -> EdgeProof:
        """Explain an edge by searching the micro-operations of its two transactions."""
        lists, key = self.versions, self.versions.txns.key
        row, appender = (after, before) if kind is Edge.WR else (before, after)
        theirs = np.array(lists.txns.micro(appender))
        unseen = theirs[search(lists.unseen, theirs) != ABSENT]
        for micro, place in self._adjacent(kind, row):
            if place >= 0 and lists.owner[lists.chain[place]] == appender:
                return self._explain(kind, micro, lists.chain[place])
            if place < 0 and kind is not Edge.WR and len(same := unseen[key[unseen] == key[micro]]):
                return self._explain(kind, micro, same[0])
        raise AssertionError(f"no {kind.name} edge leads from row {before} to row {after}")

    def _adjacent(self, kind: Edge, row: int) -> Iterator[tuple[int, int]]:
        """Yield a row's appends (for WW) or reads, each with the `place` of the append at the edge's other end."""
        micros = self.versions.txns.micro(row)
        for micro, read in zip(micros, search(self._reads, np.array(micros)), strict=True):
            place = self.versions.place[micro]
            if kind is Edge.WW and place >= 0:
                yield micro, -1 if self._ends_key[place] else place + 1
            elif kind is not Edge.WW and read != ABSENT:
                yield micro, (self._last if kind is Edge.WR else self._next)[read]

    def _explain(self, kind: Edge, micro: int, write: int) -> EdgeProof:
        lists = self.versions
        op, append = MicroOperation(lists, micro), MicroOperation(lists, write)
        if kind is Edge.WR:
            return read_from(append, op)
        longest, seen = MicroOperation(lists, lists.longest[lists.txns.key[micro]]), lists.place[write] >= 0
        if kind is Edge.RW:
            missed = f"{op.read}, without {append.value}, which {append.txn} appended"
            if seen:
                return EdgeProof(op, append, f"{missed} next: {longest.excerpt(append)}")
            return EdgeProof(op, append, f"{missed} and no read shows")
        first = f"{op.txn} had appended {op.value}"
        second = f"{append.txn} appended {append.value} to {op.key}"
        if seen:
            return EdgeProof(op, append, f"{second} after {first}: {longest.excerpt(append)}")
        text = f"{second}, which no read shows, so after {first}: {longest.txn} read {longest.value}"
        return EdgeProof(op, append, text)
