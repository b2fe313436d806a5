"""Finds the most severe cycles in each strongly connected component, and keeps them short.

Like Elle (Kingsbury and Alvaro, 2020), the search computes components over growing sets of edge kinds. A
component of write dependencies alone contains a G0, and so on. This takes linear time, and only components that
may contain the wanted cycle are then searched breadth first.

Cycles without adjacent anti-dependencies are found in a *doubled* graph. Each transaction has a second node
there, which only anti-dependencies enter and only other edges leave.
"""

import functools
import operator
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.transactions.anomalies import CYCLES, ORDERS, Anomaly, TimeOrder, cycle, parts
from checkers.transactions.components import Core, Nodes, components
from checkers.transactions.dependencies import ANTI, IMPLIED, Edge, Graph
from checkers.transactions.lookup import ABSENT, search
from checkers.transactions.walks import Walk, Walks
from harness.history.columns.identity import by_code
from harness.history.columns.values import Ints, Mask

_DATA = {Anomaly.G0: Edge.WW, Anomaly.G1C: Edge.WW | Edge.WR}
_TIME = {
    TimeOrder.NONE: Edge.LINK,
    TimeOrder.PROCESS: Edge.LINK | Edge.PROCESS,
    TimeOrder.REALTIME: Edge.LINK | Edge.PROCESS | Edge.REALTIME,
}
_IMPLIED = {
    TimeOrder.NONE: Edge.IMPLIED,
    TimeOrder.PROCESS: Edge.IMPLIED | Edge.IMPLIED_PROCESS,
    TimeOrder.REALTIME: IMPLIED,
}
_ANTI = {TimeOrder.NONE: Edge.RW, TimeOrder.PROCESS: Edge.RW | Edge.RW_PROCESS, TimeOrder.REALTIME: ANTI}
_REALTIME = Edge.REALTIME | Edge.IMPLIED_REALTIME | Edge.RW_REALTIME
_PROCESS = Edge.PROCESS | Edge.IMPLIED_PROCESS | Edge.RW_PROCESS


class Cycle(Struct, frozen=True, kw_only=True):
    """A cycle of transactions. `kinds[i]` is the edge from `rows[i]` to the next row.

    If one edge is only assumed (`Edge.EITHER`), `otherwise` is the cycle that the opposite order creates.
    """

    anomaly: Anomaly
    rows: tuple[int, ...]
    kinds: tuple[Edge, ...]
    otherwise: "Cycle | None" = None


def cycles(
    edges: Graph, doubtful: Mask, writers: tuple[Ints, Ints], *, effort: int
) -> tuple[list[Cycle], bool]:
    """Return the cycles of a graph, and whether the search was complete.

    Each component yields one cycle for each anomaly, unless it has a more severe one. After `effort` edges,
    cycles may be longer than necessary and severe ones may be missed. Every reported cycle is real.

    A cycle of writes through a `doubtful` transaction counts as G1c instead of G0, because the transaction may
    have been rolled back and read uncommitted permits that. `writers` has the rows and the keys of the writes
    whose order may be unknown.
    """
    finder = _Search(Core(edges), doubtful, writers, effort)
    finder.run()
    return [finder.translated(each) for each in finder.found], not finder.walks.exhausted


class _Search:
    """The search of one graph. Until `translated`, the `rows` of its cycles are nodes of the core."""

    def __init__(self, graph: Core, doubtful: Mask, writers: tuple[Ints, Ints], effort: int) -> None:
        self._core = graph
        self._doubtful = np.zeros(len(graph), np.bool_)
        self._doubtful[graph.real] = doubtful[graph.origin[graph.real]]
        self._keys = _shared_keys(graph, *writers)
        self.walks = Walks(graph, effort)
        self.found: list[Cycle] = []

    def run(self) -> None:
        """Search for every anomaly, the most severe first."""
        if not len(self._core):
            return
        for order in ORDERS:
            for base in (Anomaly.G0, Anomaly.G1C):
                self._search_any(base, _DATA[base] | _TIME[order], order)
            if order is TimeOrder.NONE:
                self._search_any(
                    Anomaly.FRACTURED_READ, _DATA[Anomaly.G1C] | _IMPLIED[order] | _TIME[order], order
                )
            self._search_anti(order)

    def _search_any(self, base: Anomaly, allowed: Edge, order: TimeOrder) -> None:
        """Search for cycles that consist of the `allowed` edges in any arrangement."""
        label = self._label(allowed, self._doubtful if base is Anomaly.G0 else None)
        for members in self._unexplained(label, base, order):
            if walk := self.walks.shortest(members, label, first=allowed, then=allowed):
                self.found.append(self._named(walk))

    def _search_anti(self, order: TimeOrder) -> None:
        """Search for cycles with anti-dependencies or implied edges."""
        forward, anti = _DATA[Anomaly.G1C] | _IMPLIED[order] | _TIME[order], _ANTI[order]
        self._search_any(Anomaly.G_SINGLE, forward, order)
        label = self._doubled(forward, anti)
        for base, then in ((Anomaly.G_SINGLE, forward), (Anomaly.G_NONADJACENT, forward | anti)):
            for members in self._unexplained(label, base, order):
                if walk := self.walks.shortest(members, label, first=anti, then=then):
                    self.found.append(self._named(walk.simple() if then & anti else walk))
        self._search_either(order, forward, anti)
        self._search_any(Anomaly.G2_ITEM, forward | anti, order)

    def _search_either(self, order: TimeOrder, forward: Edge, anti: Edge) -> None:
        """Search for two writes to a key that form a cycle without adjacent anti-dependencies in both orders."""
        label = self._label(forward | anti)
        for members in self._unexplained(label, Anomaly.G_SINGLE, order):
            best: Cycle | None = None
            for one, other in self._writer_pairs(members):
                there = self.walks.between(one, other, label, forward, anti)
                back = self.walks.between(other, one, label, forward, anti) if there else None
                if there is None or back is None:
                    continue
                first, second = self._named(there), self._named(back)
                found = replace(first, anomaly=_milder(first, second), otherwise=second)
                if best is None or _rank(found) < _rank(best):
                    best = found
                if _rank(best)[0] == CYCLES.index(Anomaly.G_SINGLE) or self.walks.exhausted:
                    break
            if best is not None:
                self.found.append(best)

    def _writer_pairs(self, members: Nodes) -> Iterator[tuple[int, int]]:
        """Yield each pair of members that wrote the same key."""
        by_key: dict[int, list[int]] = {}
        for node in members.tolist():
            for key in self._keys.get(node, ()):
                by_key.setdefault(key, []).append(node)
        for nodes in by_key.values():
            yield from combinations(nodes, 2)

    def _label(self, allowed: Edge, without: Mask | None = None) -> Nodes:
        """Return the components of the subgraph that has the `allowed` edges and lacks the nodes in `without`."""
        graph = self._core
        kept = (graph.kind & allowed) != 0
        if without is not None:
            kept &= ~without[graph.src] & ~without[graph.dst]
        return components(len(graph), graph.src[kept], graph.dst[kept])

    def _doubled(self, forward: Edge, anti: Edge) -> Nodes:
        """Return the components of the doubled graph. Node i + n is node i entered by an anti-dependency."""
        graph, size = self._core, len(self._core)
        ahead = (graph.kind & (forward & ~Edge.LINK)) != 0
        link, back = graph.kind == Edge.LINK, (graph.kind & anti) != 0
        src, dst = graph.src, graph.dst
        return components(
            2 * size,
            np.concatenate((src[ahead], src[ahead] + size, src[back], src[link], src[link] + size)),
            np.concatenate((dst[ahead], dst[ahead], dst[back] + size, dst[link], dst[link] + size)),
        )

    def _unexplained(self, label: Nodes, base: Anomaly, order: TimeOrder) -> list[Nodes]:
        """Return the members of each component that has no equally severe cycle yet.

        For the doubled graph, only the first node of each transaction is returned. Every cycle has such a node.
        """
        wanted = np.bincount(label) > 1
        for each in self.found:
            known, needs = parts(each.anomaly)
            if CYCLES.index(known) <= CYCLES.index(base) and ORDERS.index(needs) <= ORDERS.index(order):
                wanted[label[list(each.rows)]] = False
        within = label[: len(self._core)]
        nodes = np.flatnonzero(wanted[within]).astype(np.int32)
        return [nodes[places] for _, places in by_code(within[nodes])]

    def _named(self, walk: Walk) -> Cycle:
        anomaly = _classify(walk, committed=not self._doubtful[list(walk.nodes)].any())
        return Cycle(anomaly=anomaly, rows=walk.nodes, kinds=walk.kinds)

    def translated(self, found: Cycle) -> Cycle:
        """Translate a cycle from nodes to rows, and start it at its lowest row."""
        first = found.rows.index(min(found.rows))
        nodes, kinds = found.rows[first:] + found.rows[:first], found.kinds[first:] + found.kinds[:first]
        rows = tuple(int(self._core.origin[node]) for node in nodes)
        otherwise = None if found.otherwise is None else self.translated(found.otherwise)
        return Cycle(anomaly=found.anomaly, rows=rows, kinds=kinds, otherwise=otherwise)


def _shared_keys(graph: Core, writers: Ints, key: Ints) -> Mapping[int, Sequence[int]]:
    """Return for each node the keys that it wrote and that another node of the core wrote too."""
    place = search(graph.origin, writers)
    inside = place != ABSENT
    found = np.unique(np.stack((key[inside], place[inside])), axis=1)
    several = np.bincount(found[0])[found[0]] > 1
    keys: dict[int, list[int]] = {}
    for shared, node in found[:, several].T.tolist():
        keys.setdefault(node, []).append(shared)
    return keys


def _rank(found: Cycle) -> tuple[int, int]:
    """Return a sort key that puts the more severe cycles first."""
    base, order = parts(found.anomaly)
    return CYCLES.index(base), ORDERS.index(order)


def _milder(one: Cycle, other: Cycle) -> Anomaly:
    """Return the most severe anomaly such that every model that forbids it forbids both cycles."""
    rank = [max(each) for each in zip(_rank(one), _rank(other), strict=True)]
    return cycle(CYCLES[max(rank[0], CYCLES.index(Anomaly.G_SINGLE))], ORDERS[rank[1]])


def _classify(walk: Walk, *, committed: bool) -> Anomaly:
    """Name a cycle. `committed` means that all of its transactions certainly committed."""
    kinds = functools.reduce(operator.or_, walk.kinds)
    order = (
        TimeOrder.REALTIME if kinds & _REALTIME else TimeOrder.PROCESS if kinds & _PROCESS else TimeOrder.NONE
    )
    anti = sum(1 for kind in walk.kinds if kind & ANTI)
    if anti > 1:
        return cycle(Anomaly.G2_ITEM if walk.adjacent() else Anomaly.G_NONADJACENT, order)
    if anti or (kinds & IMPLIED and order):
        return cycle(Anomaly.G_SINGLE, order)
    if kinds & IMPLIED:
        return Anomaly.FRACTURED_READ
    return cycle(Anomaly.G0 if committed and not kinds & Edge.WR else Anomaly.G1C, order)
