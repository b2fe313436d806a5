"""Checks the isolation of transactions that append to lists and read them.

The method is Elle's (Kingsbury and Alvaro, 2020). Each value is appended to a list only once, so the longest read
of a list shows the order of its appends. That order yields three kinds of dependency between transactions:

- `ww`: the second transaction appended after the first.
- `wr`: the second transaction read what the first had appended.
- `rw`: the second transaction appended what the first had not read. This is an anti-dependency.

A cycle of dependencies is an anomaly. Anomalies are named as in Adya (Weak Consistency, 1999). Snapshot isolation
permits a cycle only if it has two adjacent anti-dependencies (Cerone and Gotsman, 2016).

networkx is slow to import, so the functions import it only when they need it.
"""

import enum
import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import combinations, pairwise
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.structs import replace
lazy import networkx as nx
lazy from networkx import DiGraph

from checkers.evidence.branches import LostBranches, lost_branches
from checkers.evidence.exemptions import Rule
from checkers.evidence.facts import facts_of
from checkers.evidence.keys import (
    STRICTEST,
    link_to_causes,
    ordered_until,
    parts,
    unanswered_transactions,
    unknown_operations,
)
from checkers.evidence.surviving_writes import without_final_state
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    ExplanationLine,
    Finding,
    Options,
    Outcome,
    RecordedRun,
    SettingError,
    Verdict,
    in_order,
    inconclusive_finding,
    not_applicable,
    result_of,
    violation,
)
from harness.api.options import HARMLESS
from harness.text import plural

ANOMALIES = (
    "read-lost-write", "duplicate-elements", "garbage-read", "incompatible-order", "G1a", "G1b", "G0", "G1c",
    "internal", "lost-update", "G-single", "G-nonadjacent", "G2-item",
    "G0-realtime", "G1c-realtime", "G-single-realtime", "G-nonadjacent-realtime", "G2-item-realtime",
)  # fmt: skip
"""The names of all anomalies, the most severe first."""

FORBIDDEN: Mapping[str, Sequence[str]] = {
    level: ANOMALIES[: ANOMALIES.index(last) + 1]
    for level, last in (
        ("read-committed", "G1c"),
        ("snapshot-isolation", "G-nonadjacent"),
        ("repeatable-read", "G2-item"),
        ("serializable", "G2-item"),
        (STRICTEST, "G2-item-realtime"),
    )
}
"""The anomalies that each isolation level forbids.

Repeatable read and serializable forbid the same ones, because these transactions have no predicate reads.
"""

_SHOWN = 10
"""The maximum number of list elements, anomalies or transactions that a finding shows."""

_TRIES = 10
"""The search for a short cycle tries this many starting edges in each strongly connected component."""


class MicroOp(Struct, frozen=True):
    """An append of `value` to the list `key`, or a read that returned `value`, which is a tuple."""

    is_append: bool
    key: str
    value: Any

    def __str__(self) -> str:
        if self.is_append:
            return f"append {self.key} {self.value!r}"
        return f"read {self.key} {_format_list(self.value)}"


class Transaction(Struct, frozen=True, kw_only=True):
    """The appends and reads of one operation. Reads are included only if the operation was acknowledged."""

    id: int
    process: int
    call_ns: int
    return_ns: int
    outcome: Outcome
    micro_ops: tuple[MicroOp, ...]

    def __str__(self) -> str:
        return f"T{self.id} ({self.outcome}, process {self.process}): {', '.join(map(str, self.micro_ops))}"


class Anomaly(Struct, frozen=True):
    """One occurrence of an anomaly among the transactions `ids`. For a cycle, `reasons` explains each edge."""

    name: str
    ids: tuple[int, ...]
    sentence: str
    reasons: tuple[str, ...] = ()


class ModelOptions(Options, frozen=True):
    """The options of a checker that compares a run's transactions with an isolation level."""

    consistency: Annotated[
        str | None,
        HARMLESS,
        Meta(description="the isolation level to check (default: the level that the system guarantees)"),
    ] = None

    def __post_init__(self) -> None:
        if self.consistency is not None:
            _require_level("consistency", self.consistency)

    def model(self, run: RecordedRun) -> str:
        """Return the isolation level to check, which by default is the level that the system guarantees.

        If that level is strict serializability but this run allows stale reads, the default is `serializable`.
        """
        if self.consistency:
            return self.consistency
        level = run.contract.reads.isolation
        _require_level("isolation", level)
        _, why_not_linearizable = facts_of(run).linearizability_end
        return "serializable" if level == STRICTEST and why_not_linearizable else level


class RunTransactions(Checker):
    """Checks that a run's transactions on lists have the isolation level that the system guarantees.

    Keys that are not lists are ignored. If the system does not guarantee linearizability in this run, a failover
    may discard committed transactions. The checker ignores the results of those transactions.
    """

    name = "transactions"

    def __init__(self, options: Mapping[str, Any] = {}) -> None:
        self._options = ModelOptions.read(options)

    def fits(self, run: RecordedRun) -> bool:
        return "txn" in run.history.names

    def check(self, run: RecordedRun) -> CheckResult:
        """Return one finding per kind of anomaly. Only the kinds that the level forbids are violations."""
        level = self._options.model(run)
        lost = LostBranches()
        if why := unknown_operations(run):
            return not_applicable(self.name, why)
        # If this run need not be linearizable, a failover may have discarded committed transactions. So may a
        # restore. `lost.ids` are the operations that wrote or read discarded data, and get an unknown outcome.
        # `lost.orphans` pairs each transaction that survived although it had read a lost write with that write.
        _, why_not_ordered = ordered_until(run)
        if why_not_ordered or facts_of(run).restores:
            if result := without_final_state(self.name, run):
                return result
            lost = lost_branches(facts_of(run))
        transactions = _list_transactions(run, lost.ids)
        unanswered = list(unanswered_transactions(run))
        has_reads = any(not micro_op.is_append for txn in transactions.values() for micro_op in txn.micro_ops)
        if not (has_reads or lost.orphans or unanswered):
            why = "no list was read in the surviving history" if lost.ids else "no list was read"
            return not_applicable(self.name, why)
        anomalies, unchecked = find_anomalies(
            transactions, realtime=level == STRICTEST, time_limit_s=run.limits.time_limit_s
        )
        for reader, write in lost.orphans:
            sentence = f"T{reader.id} survived, but had read {write.element}, which was lost"
            anomalies.append(Anomaly("read-lost-write", (reader.id, write.id), sentence))
        by_name: dict[str, list[Anomaly]] = defaultdict(list)
        for anomaly in sorted(anomalies, key=lambda case: (ANOMALIES.index(case.name), len(case.ids))):
            by_name[anomaly.name].append(anomaly)
        counts = {name: len(cases) for name, cases in by_name.items()}
        tally = ", ".join(f"{name} ({count:,})" for name, count in counts.items()) or "no anomaly"
        summary = f"checked for {level}: {plural(len(transactions), 'transaction')}: {tally}"
        if lost.ids:
            summary += f"; ignored the results of {len(lost.ids)} of them, which were discarded"
        findings = [
            *(_finding(cases, level, transactions) for cases in by_name.values()),
            *map(inconclusive_finding, unchecked),
            *unanswered,
        ]
        statistics = {
            "transactions": len(transactions),
            "anomalies": counts,
            "consistency": level,
            "left_out": len(lost.ids),
        }
        summary = "; ".join((summary, *unchecked))
        exemptions = Rule.DISCARDED_BRANCH.permits("the result of a transaction was ignored", len(lost.ids))
        for name, count in counts.items():
            if name not in FORBIDDEN[level]:
                exemptions += Rule.ISOLATION_LEVEL.permits(name, count)
        result = result_of(
            self.name, summary, findings, statistics=statistics, anomalies=(*counts,), exemptions=exemptions
        )
        return link_to_causes(run, result)


def find_anomalies(
    transactions: Mapping[int, Transaction], *, realtime: bool, time_limit_s: float
) -> tuple[list[Anomaly], list[str]]:
    """Return the anomalies, and a message for each part of the check that could not be completed.

    `transactions` is keyed by id. With `realtime`, a transaction also precedes those that were invoked after it
    had returned. An incomplete check can miss anomalies, but never reports false ones.
    """
    deadline = _Deadline(time.monotonic() + time_limit_s)
    lists = _index_lists(transactions.values())
    anomalies = [anomaly for txn in transactions.values() for anomaly in _internal_anomalies(txn)]
    unchecked = [key_list.problem for key_list in lists if key_list.problem][:1]
    lists = [key_list for key_list in lists if not key_list.problem]
    # A transaction with an unknown outcome has committed if one of its appends was read.
    committed = {txn.id for txn in transactions.values() if txn.outcome is Outcome.OK}
    ordered = []
    for key_list in lists:
        if contradictions := list(key_list.contradictions()):
            anomalies += contradictions
        else:
            anomalies += (*key_list.intermediate_reads(), *key_list.lost_updates())
            committed.update(key_list.writer[value].id for value in key_list.longest)
            ordered.append(key_list)
    try:
        graph = _dependency_graph(ordered, [transactions[id_] for id_ in sorted(committed)], deadline)
        for anomaly in _CycleSearch(graph, transactions, deadline).run(realtime=realtime):
            anomalies.append(anomaly)
    except TimeoutError:
        unchecked.append(f"the search for cycles did not finish within {time_limit_s:g} s")
    return anomalies, unchecked


def _require_level(setting: str, level: str) -> None:
    if level not in FORBIDDEN:
        raise SettingError(setting, f"there is no isolation level {level!r}", tuple(FORBIDDEN))


def _list_transactions(run: RecordedRun, unanswered: Collection[int]) -> dict[int, Transaction]:
    """Return the operations on lists, keyed by id. Those in `unanswered` get an unknown outcome."""
    other_keys = {key for op in run.history for key, part in parts(op) if part.f not in ("read", "append")}
    transactions = {}
    for operation in run.history:
        outcome = Outcome.INFO if operation.id in unanswered else operation.outcome
        actions = [(key, part) for key, part in parts(operation) if key not in other_keys]
        micro_ops = []
        for key, part in actions:
            if part.f == "append":
                micro_ops.append(MicroOp(True, key, part.args[0]))
            elif outcome is Outcome.OK:
                micro_ops.append(MicroOp(False, key, _elements(part.answer)))
        if actions:
            transactions[operation.id] = Transaction(
                id=operation.id,
                process=operation.process,
                call_ns=operation.call_ns,
                return_ns=operation.end_ns,
                outcome=outcome,
                micro_ops=tuple(micro_ops),
            )
    return transactions


def _elements(answer: Any) -> tuple[Any, ...]:
    """Return the elements that a read showed. Turn a result that is not a list into one invalid element."""
    if isinstance(answer, list | tuple):
        return tuple(answer)
    return (f"{answer!r} instead of a list",) if answer else ()


def _internal_anomalies(transaction: Transaction) -> Iterator[Anomaly]:
    """Yield the reads that contradict an earlier part of their transaction, or show one of its later appends."""
    last_read: dict[str, tuple[Any, ...]] = {}
    appended: dict[str, tuple[Any, ...]] = {}
    for index, micro_op in enumerate(transaction.micro_ops):
        key = micro_op.key
        own_appends = appended.pop(micro_op.key, ())
        if micro_op.is_append:
            appended[key] = (*own_appends, micro_op.value)
            continue
        before = last_read.get(key, micro_op.value[: len(micro_op.value) - len(own_appends)])
        later = (
            after.value for after in transaction.micro_ops[index:] if after.is_append and after.key == key
        )
        if micro_op.value != before + own_appends or any(value in micro_op.value for value in later):
            sentence = (
                f"{_format_read(transaction.id, key, micro_op.value)}, which contradicts its other steps"
            )
            yield Anomaly("internal", (transaction.id,), sentence)
        last_read[key] = micro_op.value


class _List:
    """The appends and reads of one list."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.writer: dict[Any, Transaction] = {}
        """The transaction that appended each value."""
        self.appends: dict[int, list[Any]] = defaultdict(list)
        """The values that each transaction appended, in order. Failed transactions are left out."""
        self.reads: list[tuple[int, tuple[Any, ...]]] = []
        self.longest: tuple[Any, ...] = ()
        self.longest_reader = 0
        self.updates: dict[int, list[int]] = defaultdict(list)
        """Maps a length to the transactions that read the list at that length and then appended to it."""
        self.problem = ""
        """The reason why the list cannot be checked, if there is one."""

    def add(self, transaction: Transaction, micro_op: MicroOp) -> None:
        """Add a micro-operation. The micro-operations of one transaction must be added together, in order."""
        if not micro_op.is_append:
            self.reads.append((transaction.id, micro_op.value))
            if len(micro_op.value) > len(self.longest):
                self.longest_reader = transaction.id
                self.longest = micro_op.value
        elif transaction.outcome is Outcome.FAIL:
            self.writer.setdefault(micro_op.value, transaction)
        else:
            if micro_op.value in self.writer and self.writer[micro_op.value].outcome is not Outcome.FAIL:
                self.problem = (
                    f"{micro_op.value!r} was appended to {self.key} twice, so that list cannot be checked"
                )
            if transaction.id not in self.appends and self.reads and self.reads[-1][0] == transaction.id:
                self.updates[len(self.reads[-1][1])].append(transaction.id)
            self.writer[micro_op.value] = transaction
            self.appends[transaction.id].append(micro_op.value)

    def contradictions(self) -> Iterator[Anomaly]:
        """Yield the anomalies that make it impossible to order the appends. All isolation levels forbid them."""
        longest = _format_read(self.longest_reader, self.key, self.longest)
        yield from self._impossible_elements(self.longest_reader, self.longest)
        for reader, shown in self.reads:
            if shown != self.longest[: len(shown)]:
                read = _format_read(reader, self.key, shown)
                sentence = f"{read}, and {longest}, but neither is a prefix of the other"
                yield Anomaly("incompatible-order", (reader, self.longest_reader), sentence)
                yield from self._impossible_elements(reader, shown, known=self.longest)
                break
        position = {value: index for index, value in enumerate(self.longest)}
        for writer, values in self.appends.items():
            for first, second in pairwise(values):
                if second in position and position.get(first, len(self.longest)) > position[second]:
                    sentence = f"{longest}, although T{writer} appended {first!r} before {second!r}"
                    yield Anomaly("incompatible-order", (self.longest_reader, writer), sentence)

    def intermediate_reads(self) -> Iterator[Anomaly]:
        """Yield the reads that end in the middle of another transaction's appends."""
        for reader, shown in self.reads:
            if not shown:
                continue
            writer = self.writer[shown[-1]].id
            if writer != reader and self.appends[writer][-1] != shown[-1]:
                read = _format_read(reader, self.key, shown)
                sentence = f"{read}, but T{writer} appended more after {shown[-1]!r}"
                yield Anomaly("G1b", (reader, writer), sentence)

    def lost_updates(self) -> Iterator[Anomaly]:
        """Yield the pairs of transactions that read the same elements and then appended."""
        for length, writers in self.updates.items():
            for first, second in pairwise(writers):
                shown = _format_list(self.longest[:length])
                sentence = f"T{first} and T{second} both read {self.key} as {shown}, and then appended to it"
                yield Anomaly("lost-update", (first, second), sentence)

    def _impossible_elements(
        self, reader: int, shown: tuple[Any, ...], known: Collection[Any] = ()
    ) -> Iterator[Anomaly]:
        """Yield the anomalies of single elements. For elements in `known`, check only for duplicates."""
        read = _format_read(reader, self.key, shown)
        for value, count in Counter(shown).items():
            writer = self.writer.get(value)
            if count > 1:
                yield Anomaly("duplicate-elements", (reader,), f"{read}, which has {value!r} more than once")
            elif writer is None and value not in known:
                yield Anomaly("garbage-read", (reader,), f"{read}, but no transaction appended {value!r}")
            elif writer is not None and writer.outcome is Outcome.FAIL and value not in known:
                sentence = f"{read}, but T{writer.id}, which appended {value!r}, failed"
                yield Anomaly("G1a", (reader, writer.id), sentence)


def _index_lists(transactions: Iterable[Transaction]) -> list[_List]:
    lists: dict[str, _List] = {}
    for transaction in transactions:
        for micro_op in transaction.micro_ops:
            if micro_op.key not in lists:
                lists[micro_op.key] = _List(micro_op.key)
            lists[micro_op.key].add(transaction, micro_op)
    return list(lists.values())


class _Edge(enum.Enum):
    """The kinds of edge. Each value is the sentence that explains an edge from `first` to `second`."""

    WW = "T{second} appended {value!r} to {key} after T{first} had appended to it"
    WR = "T{second} read {value!r} in {key}, which T{first} appended"
    RW = "T{first} read {key} without {value!r}, which T{second} appended"
    REALTIME = "T{second} was invoked after T{first} had returned"


class _Deadline(Struct, frozen=True):
    at_s: float

    def check(self) -> None:
        if time.monotonic() > self.at_s:
            raise TimeoutError


def _dependency_graph(
    lists: Iterable[_List], committed: Iterable[Transaction], deadline: _Deadline
) -> DiGraph[int]:
    """Return the graph of the committed transactions, whose nodes are their ids.

    An append that was never read comes after all elements of the longest read. The order among such appends is
    unknown. Each node's attribute `unread` maps list keys to the values of its unread appends.
    """
    graph: DiGraph[int] = nx.DiGraph()
    graph.add_nodes_from((txn.id, {"unread": {}}) for txn in committed)

    def add(kind: _Edge, first: int, second: int, key: str, value: Any) -> None:
        """Add an edge. If the two transactions already have one, prefer `ww` to `wr`, and `wr` to `rw`."""
        parallel = graph.get_edge_data(first, second)
        if first != second and (not parallel or parallel["kind"] is _Edge.RW or kind is _Edge.WW):
            graph.add_edge(first, second, kind=kind, key=key, value=value)

    for key_list in lists:
        key = key_list.key
        shown = set(key_list.longest)
        order = [(key_list.writer[value].id, value) for value in key_list.longest]
        unread = [
            (id_, new[-1]) for id_, new in key_list.appends.items() if id_ in graph and new[-1] not in shown
        ]
        for writer, value in unread:
            graph.nodes[writer]["unread"][key] = value
        # What follows a prefix of the list is its next element or, after the longest read, every unread append.
        for length, (previous, _) in enumerate(order, 1):
            for writer, value in order[length : length + 1] or unread:
                add(_Edge.WW, previous, writer, key, value)
        for reader, read in key_list.reads:
            deadline.check()
            if read:
                add(_Edge.WR, order[len(read) - 1][0], reader, key, read[-1])
            for writer, value in order[len(read) : len(read) + 1] or unread:
                add(_Edge.RW, reader, writer, key, value)
    return graph


class _CycleSearch:
    """Finds the most severe cycles of each strongly connected component. A cycle is a list of transaction ids."""

    def __init__(
        self, graph: DiGraph[int], transactions: Mapping[int, Transaction], deadline: _Deadline
    ) -> None:
        self._graph = graph
        self._transactions = transactions
        self._deadline = deadline
        self._reported: set[int] = set()

    def run(self, *, realtime: bool) -> Iterator[Anomaly]:
        """Yield the cycles. Raises TimeoutError after the deadline.

        Each component is searched for cycles of `ww` edges (G0), of `ww` and `wr` edges (G1c), without adjacent
        anti-dependencies (G-single, G-nonadjacent), and of any edges (G2-item), in that order. Real-time edges are
        added last. A part of the graph is skipped if one of its transactions is in a reported cycle.
        """
        for component in self._components(self._graph):
            for kinds in ((_Edge.WW,), (_Edge.WW, _Edge.WR)):
                for part in self._components(_subgraph(component, component, kinds)):
                    if self._reported.isdisjoint(part):
                        yield self._report(self._short_cycle(part))
            doubled = _without_adjacent_anti_dependencies(component)
            for part in self._components(doubled):
                if self._reported.isdisjoint(id_ for id_, _ in part):
                    yield self._report(self._nonadjacent_cycle(component, part))
            if self._reported.isdisjoint(component):
                conflict = self._write_conflict(component, doubled)
                yield conflict or self._report(self._short_cycle(component))
                self._reported.update(component)
        if realtime:
            self._add_real_time()
            for component in self._components(self._graph):
                if self._reported.isdisjoint(component):
                    yield self._report(self._short_cycle(component))

    def _components(self, graph: DiGraph[Any]) -> Iterator[DiGraph[Any]]:
        for nodes in nx.strongly_connected_components(graph):
            self._deadline.check()
            if len(nodes) > 1:
                yield _subgraph(graph, nodes, tuple(_Edge))

    def _path(self, graph: DiGraph[Any], source: Any, target: Any) -> list[Any]:
        self._deadline.check()
        try:
            return nx.bidirectional_shortest_path(graph, source, target)
        except nx.NetworkXNoPath:
            return []

    def _short_cycle(self, component: DiGraph[int]) -> list[int]:
        """Return a short cycle in a strongly connected component."""
        edges = [edge for edge in component.edges if min(edge) >= 0]
        edges.sort(key=lambda edge: self._transactions[edge[1]].call_ns - self._transactions[edge[0]].call_ns)
        cycles = []
        for first, second in edges[:_TRIES]:
            self._deadline.check()
            # Negative nodes represent points in time (see `_add_real_time`) and add nothing to the length.
            _, path = nx.bidirectional_dijkstra(component, second, first, lambda _, node, __: int(node >= 0))
            cycles.append([node for node in path if node >= 0])
        return min(cycles, key=len)

    def _nonadjacent_cycle(self, component: DiGraph[int], part: DiGraph[tuple[int, bool]]) -> list[int]:
        """Return a cycle with one anti-dependency, or else one whose anti-dependencies are not adjacent."""
        anti_dependencies = [(first, second) for (first, _), (second, is_anti) in part.edges if is_anti]
        others = _subgraph(component, {id_ for id_, _ in part}, (_Edge.WW, _Edge.WR))
        for first, second in anti_dependencies:
            if cycle := self._path(others, second, first):
                return cycle
        first, second = anti_dependencies[0]
        cycle = []
        for id_, _ in self._path(part, (second, True), (first, False)):
            # If the path returns to a transaction, the part in between is already a suitable cycle.
            if id_ in cycle:
                return cycle[cycle.index(id_) :]
            cycle.append(id_)
        return cycle

    def _write_conflict(self, component: DiGraph[int], doubled: DiGraph[tuple[int, bool]]) -> Anomaly | None:
        """Find two appends to one list that no read shows, and that violate snapshot isolation in either order."""

        def cycle_if(first: int, second: int, key: str) -> Anomaly | None:
            for is_anti in (False, True):
                if path := self._path(doubled, (second, False), (first, is_anti)):
                    edge = {"kind": _Edge.WW, "key": key, "value": self._graph.nodes[second]["unread"][key]}
                    return self._describe([id_ for id_, _ in path], closing_edge=edge)
            return None

        writers = defaultdict(list)
        for id_ in component:
            for key in self._graph.nodes[id_]["unread"]:
                writers[key].append(id_)
        for key, ids in writers.items():
            for first, second in combinations(ids, 2):
                one = cycle_if(first, second, key)
                if not one:
                    continue
                if other := cycle_if(second, first, key):
                    return Anomaly(
                        max(one.name, other.name, key=ANOMALIES.index),
                        tuple(dict.fromkeys(one.ids + other.ids)),
                        f"T{first} and T{second} both appended to {key}, and either order creates a cycle",
                        (f"If T{first} appended first:", *one.reasons, "Otherwise:", *other.reasons),
                    )
        return None

    def _add_real_time(self) -> None:
        """Add the real-time order with O(n) edges, using a chain of extra nodes, one for each return time.

        If one transaction returns in the nanosecond in which another is invoked, the two count as concurrent,
        unless they belong to the same client.

        The node -k stands for the k-th earliest return time. Each `ok` transaction has an edge to its return time,
        and each transaction has an edge from the last return time before its invocation.
        """
        committed = sorted((self._transactions[id_] for id_ in self._graph), key=lambda txn: txn.call_ns)
        instants = sorted({txn.return_ns for txn in committed if txn.outcome is Outcome.OK})
        edges = [(-count, -count - 1) for count in range(1, len(instants))]
        latest: dict[int, Transaction] = {}
        has_edge = self._graph.has_edge
        for txn in committed:
            if count := bisect_left(instants, txn.call_ns):
                edges.append((-count, txn.id))
            previous = latest.get(txn.process)
            if previous and previous.return_ns == txn.call_ns and not has_edge(previous.id, txn.id):
                edges.append((previous.id, txn.id))
            if txn.outcome is Outcome.OK:
                edges.append((txn.id, -bisect_left(instants, txn.return_ns) - 1))
                latest[txn.process] = txn
        self._graph.add_edges_from(edges, kind=_Edge.REALTIME)

    def _report(self, cycle: list[int]) -> Anomaly:
        self._reported.update(cycle)
        start = cycle.index(min(cycle))
        return self._describe(cycle[start:] + cycle[:start])

    def _describe(self, cycle: list[int], closing_edge: Mapping[str, Any] | None = None) -> Anomaly:
        """Name and explain a cycle. `closing_edge` is an assumed edge from its last transaction to its first."""
        pairs = list(pairwise((*cycle, cycle[0])))
        edges = [self._graph.get_edge_data(*pair) or {"kind": _Edge.REALTIME} for pair in pairs]
        if closing_edge:
            edges[-1] = dict(closing_edge)
        kinds = [edge["kind"] for edge in edges]
        if (_Edge.RW, _Edge.RW) in pairwise((*kinds, kinds[0])):
            name = "G2-item"
        elif _Edge.RW in kinds:
            name = "G-single" if kinds.count(_Edge.RW) == 1 else "G-nonadjacent"
        else:
            name = "G1c" if _Edge.WR in kinds else "G0"
        if _Edge.REALTIME in kinds:
            name += "-realtime"
        reasons = tuple(
            f"T{first} comes before T{second} ({kind.name.lower()}): "
            + kind.value.format(first=first, second=second, **edge)
            for (first, second), kind, edge in zip(pairs, kinds, edges, strict=True)
        )
        order = " < ".join(f"T{id_}" for id_ in cycle[:_SHOWN])
        if len(cycle) > _SHOWN:
            order += " < …"
        sentence = f"The transactions depend on each other in a cycle: {order} < T{cycle[0]}"
        return Anomaly(name, tuple(cycle), sentence, reasons)


def _subgraph(graph: DiGraph[Any], nodes: Collection[Any], kinds: Collection[_Edge]) -> DiGraph[Any]:
    """Return a subgraph with only these nodes and kinds of edge. It is a copy, because networkx views are slow."""
    copy: DiGraph[Any] = nx.DiGraph()
    copy.add_nodes_from(sorted(nodes))
    edges = graph.edges(sorted(nodes), data=True)
    copy.add_edges_from(edge for edge in edges if edge[1] in nodes and edge[2]["kind"] in kinds)
    return copy


def _without_adjacent_anti_dependencies(graph: DiGraph[int]) -> DiGraph[tuple[int, bool]]:
    """Return a graph whose paths are those of `graph` that have no two adjacent anti-dependencies.

    Each transaction has two nodes. Anti-dependencies always enter `(id, True)` and never leave it.
    """
    doubled: DiGraph[tuple[int, bool]] = nx.DiGraph()
    doubled.add_nodes_from((id_, is_anti) for id_ in graph for is_anti in (False, True))
    for first, second, edge in graph.edges(data=True):
        doubled.add_edge((first, False), (second, edge["kind"] is _Edge.RW), kind=edge["kind"])
        if edge["kind"] is not _Edge.RW:
            doubled.add_edge((first, True), (second, False), kind=edge["kind"])
    return doubled


def _finding(cases: Sequence[Anomaly], level: str, transactions: Mapping[int, Transaction]) -> Finding:
    name = cases[0].name
    count = plural(len(cases), "case")
    involved = [[transactions[id_] for id_ in case.ids if id_ in transactions] for case in cases[:2]]
    lines = [
        line
        for case, members in zip(cases, involved, strict=False)
        for line in (case.sentence, *map(str, members), *case.reasons)
    ]
    if name not in FORBIDDEN[level]:
        return Finding(
            verdict=Verdict.PASSED, title=f"{name}: {count}, which {level} allows", lines=tuple(lines)
        )
    *earlier, last = in_order(ExplanationLine(txn.call_ns, str(txn)) for txn in involved[0][:_SHOWN])
    more_severe = ANOMALIES[: ANOMALIES.index(name)]
    involved_ids = [case.ids for case in cases[:_SHOWN]]
    diagnosis = Diagnosis(
        clause=name,
        title=f"the transactions are not {level}: {count} of {name}",
        sentence=f"{cases[0].sentence}.",
        lines=(*earlier, replace(last, decisive=True)),
        operations=[id_ for ids in involved_ids for id_ in ids],
        possible_causes=tuple(f"{RunTransactions.name}/{kind}" for kind in more_severe),
        involved_ids=involved_ids,
        consequence=(
            len(cases),
            "isolation anomaly follows from that",
            "isolation anomalies follow from that",
        ),
    )
    return violation(f"{name}: {count}", *lines, diagnosis=diagnosis)


def _format_read(reader: int, key: str, shown: Sequence[Any]) -> str:
    return f"T{reader} read {key} as {_format_list(shown)}"


def _format_list(values: Sequence[Any]) -> str:
    omitted = "… " if len(values) > _SHOWN else ""
    return f"[{omitted}{', '.join(map(repr, values[-_SHOWN:]))}]"
