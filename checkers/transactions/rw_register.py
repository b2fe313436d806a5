"""The dependencies of the rw-register workload."""

from collections.abc import Iterator
from functools import cached_property

import numpy as np

from checkers.transactions.analysis import Cases, EdgeProof, MicroOperation, read_from
from checkers.transactions.anomalies import Anomaly
from checkers.transactions.columns import Transactions
from checkers.transactions.dependencies import ANTI, Edge, GraphBuilder
from checkers.transactions.registers import Registers, register_cases
from checkers.transactions.version_order import Inferences, VersionOrder, version_order
from harness.history.columns.values import Ints

_FROM_READER = {
    Edge.WW: Edge.RW,
    Edge.IMPLIED: Edge.RW,
    Edge.IMPLIED_PROCESS: Edge.RW_PROCESS,
    Edge.IMPLIED_REALTIME: Edge.RW_REALTIME,
}
"""The kind of edge from the reader of an earlier version, by the kind of edge from its writer."""


class RegisterAnalysis:
    """The `Analysis` of transactions on registers."""

    def __init__(self, txns: Transactions, infer: Inferences) -> None:
        self.versions = Registers(txns)
        self._infer = infer

    def cases(self) -> Iterator[Cases]:
        """Yield the anomalies that need no cycle search. Cyclic versions come last, because they need scipy."""
        yield from register_cases(self.versions)
        count, cycles = len(self.versions.owner), self._order.cycles
        with_initial = {cycle[0] for cycle in cycles if cycle[-1] >= count}

        def describe(*writes: MicroOperation) -> str:
            values = ", ".join(write.value for write in writes)
            initial = ", nil" if writes[0].index in with_initial else ""
            return f"the versions {values}{initial} of {writes[0].key} come before each other"

        yield Cases(Anomaly.CYCLIC_VERSIONS, [[v for v in cycle if v < count] for cycle in cycles], describe)

    def unordered(self) -> Ints:
        """Return each transaction's last write to each key."""
        return self.versions.access.write[self.versions.access.write >= 0]

    def add_edges(self, graph: GraphBuilder) -> None:
        """Connect the writer of each version to its readers, and both to the writers of later versions."""
        registers, owner, access = self.versions, self.versions.owner, self.versions.access
        readers, shown = access.row[access.shown >= 0], access.shown[access.shown >= 0]
        writes, reads = self.unordered(), registers.reads_of_others
        graph.add(Edge.WR, owner[registers.shown[reads]], owner[reads])
        for kind, (earlier, later, _, _) in self._order.pairs.items():
            sources = (kind, owner[writes], writes), (_FROM_READER[kind], readers, shown)
            graph.fan(sources, earlier, owner[later], len(owner) + len(registers.txns.keys))

    def proof(self, kind: Edge, before: int, after: int) -> EdgeProof:
        """Explain an edge by searching all accesses and all pairs of versions."""
        registers, owner, access = self.versions, self.versions.owner, self.versions.access
        if kind is Edge.WR:
            reads = registers.reads_of_others[owner[registers.reads_of_others] == after]
            index = reads[owner[registers.shown[reads]] == before][0]
            return read_from(self._op(registers.shown[index]), self._op(index))
        own = access.row == before
        versions = access.shown[own] if kind in ANTI else access.write[own]
        earlier, later, first, second = next(
            pair
            for source, pairs in self._order.pairs.items()
            if kind in (source, _FROM_READER[source])
            for pair in pairs[:, np.isin(pairs[0], versions[versions >= 0])].T.tolist()
            if owner[pair[1]] == after
        )
        write = self._op(later)
        why = self._why_earlier(earlier, write, first, second)
        if kind not in ANTI:
            return EdgeProof(self._op(earlier), write, why)
        read = self._op(access.read[own & (access.shown == earlier)][0])
        return EdgeProof(read, write, f"{read.read}, before {write.txn} wrote {write.value}: {why}")

    def _why_earlier(self, version: int, later: MicroOperation, *proof: int) -> str:
        if version >= len(self.versions.owner):
            initial = later.initial
            return "nil came first" if initial == "nil" else f"{initial}, which was there before, came first"
        earlier, first, second = map(self._op, (version, *proof))
        claim = f"{earlier.value} came before {later.value}, since {first.txn}"
        if first.row != second.row:
            return f"{claim} used the first before {second.txn} used the second"
        if second.is_read:
            return f"{claim} saw {earlier.txn}, and read {later.value}"
        return f"{claim} read the first and wrote the second"

    def _op(self, index: int) -> MicroOperation:
        return MicroOperation(self.versions, index)

    @cached_property
    def _order(self) -> VersionOrder:
        return version_order(self.versions, self._infer)
