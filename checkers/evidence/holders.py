"""Finds the nodes that held each write at its acknowledgement, and decides whether they were enough.

At that moment a node's copy is on disk, in memory, absent or unknown. Reports show the copies that certainly
existed. Reports, cut links, dead nodes and held flushes show those that did not. `checkers.runs.copies` gives the
rules. Rows with the same states on all nodes share a pattern, and the contract is consulted once per pattern. So a
million rows cost a few array operations per node.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import combinations

import numpy as np
from msgspec import Struct

from checkers.arrays import Ints, Mask
from checkers.evidence.facts import RunFacts
from checkers.evidence.incidents import perhaps_alone
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.reach import Nodes, Reach
from checkers.evidence.reports import NEVER
from checkers.evidence.terms import Terms
from harness.api import Contract, Medium, Mode, RecordedRun, Role

Demand = tuple[frozenset[str], ...]
"""For a degraded acknowledgement: sets of nodes, of which one set must hold the write besides the primary."""

_DISK, _MEMORY, _UNKNOWN, _UNFLUSHED = 1, 2, 4, 8


class Holders(Struct, frozen=True, kw_only=True):
    """The nodes that held a write at its acknowledgement. `demand` is empty unless the write was degraded.

    No flush of the `unflushed` nodes could finish in time, so they had the write at most in memory.
    """

    primary: str | None
    disk: frozenset[str]
    memory: frozenset[str]
    unknown: frozenset[str]
    unflushed: frozenset[str] = frozenset()
    demand: Demand = ()

    @property
    def perhaps_disk(self) -> frozenset[str]:
        """The nodes that may have had the write on disk."""
        return self.disk | (self.unknown - self.unflushed)

    def enough(self, contract: Contract) -> bool:
        """Return whether the known copies keep the promise."""
        return self.primary is not None and self._satisfies(contract, self.primary, frozenset())

    def perhaps_enough(self, contract: Contract) -> bool:
        """Return whether the promise is kept if every `unknown` node held the write."""
        primaries = contract.nodes if self.primary is None else (self.primary,)
        return any(self._satisfies(contract, primary, self.unknown) for primary in primaries)

    def _satisfies(self, contract: Contract, primary: str, assumed: frozenset[str]) -> bool:
        disk, memory = self.disk | (assumed - self.unflushed), self.memory | assumed
        if not self.demand:
            return contract.enough(primary=primary, on_disk=disk, in_memory=memory)
        held = disk | memory if contract.medium is Medium.MEMORY else disk
        return primary in disk and any(nodes <= held for nodes in self.demand)


class Copies(Struct, frozen=True, kw_only=True):
    """Masks over the ledger that say which writes were acknowledged with too few copies.

    `judged` rows are acknowledged and name their log entry. `untraced` rows are acknowledged and name none.
    `short` rows certainly had too few copies, and `unproved` rows are judged and may have had enough.
    """

    judged: Mask
    untraced: Mask
    short: Mask
    unproved: Mask
    pattern: Ints
    patterns: tuple[Holders, ...]

    def holders(self, row: int) -> Holders:
        """Return the holders of an acknowledged row."""
        holders: Holders = self.patterns[self.pattern[row]]
        return holders


def count_copies(facts: RunFacts) -> Copies:
    """Judge the copies of every acknowledged row of the ledger, once. O(n log n) in rows and reports."""
    return facts.run.derived(_copies)


def _copies(run: RecordedRun) -> Copies:
    facts = RunFacts(run)
    ledger, contract = facts.ledger, facts.contract
    acknowledged = ledger.acknowledged()
    judged = acknowledged & (ledger.epoch >= 0) & (ledger.offset >= 0)
    rows = np.flatnonzero(acknowledged)
    rows = rows[np.lexsort((ledger.offset[rows], ledger.epoch[rows]))]
    reached, reach = _reached(facts, rows)
    within = {node: np.array([node in nodes for nodes in reach], np.bool_) for node in contract.nodes}
    columns = {node: _state(facts, rows, node, judged[rows], within[node][reached]) for node in within}
    primary, primaries = _primaries(facts, rows)
    demand, demands = _demands(facts, rows)
    first, code = _distinct([*columns.values(), primary, demand], len(rows))
    patterns = tuple(_holders(columns, row, primaries[primary[row]], demands[demand[row]]) for row in first)
    proved = np.array([holders.enough(contract) for holders in patterns], np.bool_)
    possible = np.array([holders.perhaps_enough(contract) for holders in patterns], np.bool_)
    short, unproved = np.zeros_like(judged), np.zeros_like(judged)
    pattern = np.full(len(judged), -1, dtype=np.int64)
    pattern[rows] = code
    short[rows], unproved[rows] = ~possible[code], (possible & ~proved)[code] & judged[rows]
    return Copies(
        judged=judged,
        untraced=acknowledged & ~judged,
        short=short,
        unproved=unproved,
        pattern=pattern,
        patterns=patterns,
    )


def holder_sets(
    facts: RunFacts, node: str | None, call_ns: int, until_ns: int, *, degraded: bool
) -> tuple[tuple[str, Nodes], ...]:
    """Return the smallest sets of nodes that a write could reach in time, and that would keep the promise.

    Each set comes with its primary. That is `node`, unless it is unknown.
    """
    contract, reach = facts.contract, facts.run.derived(Reach)
    copies, members = (1, ()) if degraded else (contract.copies, contract.members)
    found = []
    for primary in _origins(facts, node, call_ns, until_ns):
        certain = frozenset(() if contract.any_majority and not degraded else (primary, *members))
        possible = reach.reached(primary, call_ns, until_ns)
        if certain <= possible:
            more = combinations(sorted(possible - certain), max(0, copies - len(certain)))
            found += [(primary, certain.union(others)) for others in more]
    return tuple(found)


def _origins(facts: RunFacts, node: str | None, call_ns: int, until_ns: int) -> Sequence[str]:
    """Return the nodes at which a write may have begun. A promoted node may answer for an inherited one."""
    promotions = facts.run.derived(Terms).promotions
    inherited = any(
        each.node == node and each.from_ns <= until_ns and each.until_ns >= call_ns for each in promotions
    )
    return facts.contract.nodes if inherited or node not in facts.contract.nodes else (str(node),)


def _reached(facts: RunFacts, rows: Ints) -> tuple[Ints, list[Nodes]]:
    """Return the nodes that each row could reach before its reply, as codes and a table of sets.

    Without reports a node counts only if it could also confirm its copy, because no primary may acknowledge a
    write on a guess. If the write may have begun at several nodes, the node that is best for the system counts.
    """
    ledger, reach = facts.ledger, facts.run.derived(Reach)
    changes_ns = sorted({*reach.changes_ns, *facts.run.derived(Terms).changes_ns})
    times = [np.searchsorted(changes_ns, each[rows], "right") for each in (ledger.call_ns, ledger.return_ns)]
    masks = ((node, _unflushed(facts, rows, node)) for node in facts.contract.nodes)
    held = {node: mask.astype(np.int64) for node, mask in masks if mask.any()}
    first, code = _distinct([*times, ledger.node[rows] + 1, *held.values()], len(rows))
    within, table = reach.reached if facts.run.reports else reach.confirmed, []
    for index in first:
        write = ledger.write(int(rows[index]))
        unflushed = frozenset(node for node in held if held[node][index])
        origins = _origins(facts, write.node, write.call_ns, write.end_ns)
        found = (within(origin, write.call_ns, write.end_ns) for origin in origins)
        own = {write.node} if write.node and len(origins) > 1 else set()
        table.append(max((nodes | own for nodes in found), key=partial(_rank, facts.contract, unflushed)))
    return code, table


def _rank(contract: Contract, unflushed: Nodes, nodes: Nodes) -> tuple[bool, bool, int]:
    """Rank the nodes that a write reached: they may keep the promise, or at least that of a degraded write."""
    disks = nodes - unflushed
    enough = any(contract.enough(primary=node, on_disk=disks, in_memory=nodes) for node in disks)
    return enough, bool(disks), len(nodes)


def _state(facts: RunFacts, rows: Ints, node: str, judged: Mask, reached: Mask) -> Ints:
    """Return the state of one node's copy of each row at its acknowledgement, as bits."""
    call, returned = facts.ledger.call_ns[rows], facts.ledger.return_ns[rows] + facts.tolerance_ns
    on_disk = _first_report(facts, rows, node, Medium.DISK) <= returned
    in_memory = _first_report(facts, rows, node, Medium.MEMORY) <= returned
    unflushed = _unflushed(facts, rows, node)
    in_memory |= on_disk
    on_disk &= ~unflushed
    for lie in facts.lying_disks:
        if lie.node == node:
            on_disk |= (call <= lie.until_ns) & (returned >= lie.from_ns)
    unknown = (facts.reports.silent_since(node, returned) | ~judged) & ~on_disk & reached
    state: Ints = _DISK * on_disk + _MEMORY * (in_memory | on_disk) + _UNKNOWN * unknown
    state += _UNFLUSHED * (unflushed & ~on_disk)
    return state


def _unflushed(facts: RunFacts, rows: Ints, node: str) -> Mask:
    """Return the rows whose call and reply lie within one hold of a node's flushes."""
    spans = sorted(span for each in facts.run.episodes if (span := each.flushes_held.get(node)))
    if not spans:
        return np.zeros(len(rows), np.bool_)
    from_ns, until_ns = np.array([(-1, -1), *spans]).T
    last = np.searchsorted(from_ns, facts.ledger.call_ns[rows], "right") - 1
    within: Mask = facts.ledger.return_ns[rows] < np.maximum.accumulate(until_ns)[last]
    return within & facts.changed[rows]


def _first_report(facts: RunFacts, rows: Ints, node: str, medium: Medium) -> Ints:
    """Return when `node` first reported the entries of `rows`, sorted by entry, on `medium`."""
    epochs, offsets = facts.ledger.epoch[rows], facts.ledger.offset[rows]
    first_ns = np.full(len(rows), NEVER, dtype=np.int64)
    for epoch in facts.reports.epochs(node, medium):
        begin, end = np.searchsorted(epochs, [epoch, epoch + 1]).tolist()
        first_ns[begin:end] = facts.reports.first_stored(node, medium, epoch, offsets[begin:end])
    return first_ns


def _primaries(facts: RunFacts, rows: Ints) -> tuple[Ints, tuple[str | None, ...]]:
    """Return the node that acknowledged each row, as codes and a table of names."""
    ledger, elections = facts.ledger, facts.lineage.elections
    primaries = (*ledger.nodes, *(each.node for each in elections.values()), _only_primary(facts), None)
    unnamed = ledger.node[rows] < 0
    codes = np.where(unnamed, len(primaries) - 1, ledger.node[rows])
    codes[unnamed & (ledger.return_ns[rows] < facts.disturbed_ns)] = len(primaries) - 2
    for index, epoch in enumerate(elections):
        codes[unnamed & (ledger.epoch[rows] == epoch)] = len(ledger.nodes) + index
    return codes, primaries


def _only_primary(facts: RunFacts) -> str | None:
    """Return the node that led throughout a run, by all samples. In a quorum, any node may answer a client."""
    leaders = {each.node for each in facts.run.statuses if each.role is Role.PRIMARY}
    return leaders.pop() if len(leaders) == 1 and facts.contract.mode is not Mode.QUORUM else None


def _demands(facts: RunFacts, rows: Ints) -> tuple[Ints, list[Demand]]:
    """Return the demand of each row, as codes and a table of demands."""
    codes = np.zeros(len(rows), dtype=np.int64)
    found: dict[Demand, int] = {(): 0}
    if facts.contract.witnessed:
        codes[facts.ledger.return_ns[rows] >= facts.disturbed_ns] = found.setdefault((frozenset(),), 1)
    for from_ns, until_ns in facts.run.derived(perhaps_alone):
        within = (facts.ledger.return_ns[rows] >= from_ns) & (facts.ledger.call_ns[rows] <= until_ns)
        codes[within] = found.setdefault((frozenset(),), 1)
    if facts.contract.degrades:
        for index in np.flatnonzero(facts.ledger.degraded[rows]).tolist():
            demand = _demand(facts, facts.ledger.write(int(rows[index])))
            codes[index] = found.setdefault(demand, len(found))
    return codes, list(found)


def _demand(facts: RunFacts, write: LedgerRow) -> Demand:
    """Return the in-sync set of each state that the primary was in between the call and the return."""
    states = facts.reports.degraded_states(
        facts.primary_of(write), write.epoch, from_ns=write.call_ns, until_ns=write.end_ns
    )
    return tuple(dict.fromkeys(frozenset(nodes) for nodes in states)) or (frozenset(),)


def _holders(states: Mapping[str, Ints], row: int, primary: str | None, demand: Demand) -> Holders:
    disk, memory, unknown, unflushed = (
        frozenset(node for node, state in states.items() if state[row] & bit)
        for bit in (_DISK, _MEMORY, _UNKNOWN, _UNFLUSHED)
    )
    return Holders(
        primary=primary, disk=disk, memory=memory, unknown=unknown, unflushed=unflushed, demand=demand
    )


def _distinct(columns: Sequence[Ints], length: int) -> tuple[list[int], Ints]:
    """Return the first index of each distinct row of a table, and the pattern number of every row."""
    first, code = np.zeros(min(length, 1), np.int64), np.zeros(length, np.int64)
    for column in columns if length else ():
        combined = code * (int(column.max()) + 1) + column
        _, first, code = np.unique(combined, return_index=True, return_inverse=True)
    return first.tolist(), code
