"""Finds the nodes that held each write at its acknowledgement, and decides whether they were enough.

At that moment a node's copy is on disk, in memory, absent or unknown. Reports show the copies that certainly
existed. Reports, cut links, dead nodes and stalled flushes show those that did not. `checkers.durability.copies`
gives the rules. Rows with the same states on all nodes share a pattern, and the contract is consulted once per
pattern. So a million rows cost a few array operations per node.

Finds the nodes that a write may have reached, from the links and nodes that evidence proves cut or down.

A write can travel over any path of open links, also through a witness. It can't travel through a client. A cut in
one direction stops only that direction. The injections divide the run into *stretches*, in which nothing changes.
"""

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from itertools import combinations, permutations

import numpy as np
from msgspec import Struct

from checkers.evidence.arrays import Ints, Mask
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import destructions, perhaps_alone, proved_during
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.node_events import NEVER
from checkers.evidence.primaries import Terms
from harness.api import CLIENTS, Contract, Effect, Link, Medium, Mode, RecordedRun, Role

Nodes = frozenset[str]


class _Stretch(Struct, frozen=True, kw_only=True):
    """`closed` links are cut, or lead to a killed node. A paused node is `down`, but its sockets take data.

    A fault is destroying the disks of the `wiped` nodes, and the memory of the `powerless` nodes.
    """

    closed: frozenset[Link]
    down: Nodes
    wiped: Nodes
    powerless: Nodes


class Reach:
    """The paths between the nodes of one run over time. Use `run.derived(Reach)`.

    Stretch i ends at `changes_ns[i]`.
    """

    def __init__(self, run: RecordedRun) -> None:
        self._contract = run.contract
        proved = [(each, *during) for each in run.injections if (during := proved_during(each))]
        destroyed = destructions(run.injections, kills=run.contract.copies.kill_destroys_replica_copy)
        cuts = {
            each.id: {link for evidence in each.injected for link in evidence.cut} for each, _, _ in proved
        }
        self._machines = frozenset((*run.contract.nodes, *{sample.node for sample in run.statuses}))
        self._machines |= {end for links in cuts.values() for link in links for end in link} - {CLIENTS}
        times = {at_ns for _, *during in proved for at_ns in during}
        times.update(at_ns for gone in destroyed for at_ns in (gone.from_ns, gone.until_ns + 1))
        self.changes_ns = sorted(times)
        self._stretches = []
        for at_ns in (-1, *self.changes_ns):
            active = [each for each, from_ns, until_ns in proved if from_ns <= at_ns < until_ns]
            killed = {node for each in active if each.has_effect(Effect.KILLED) for node in each.targets}
            paused = {node for each in active if each.has_effect(Effect.PAUSED) for node in each.targets}
            closed = {link for each in active for link in cuts[each.id]}
            closed.update((source, node) for node in killed for source in self._machines)
            struck = [gone for gone in destroyed if gone.from_ns <= at_ns <= gone.until_ns]
            self._stretches.append(
                _Stretch(
                    closed=frozenset(closed),
                    down=frozenset(killed | paused),
                    wiped=frozenset(gone.node for gone in struck if gone.disk),
                    powerless=frozenset(gone.node for gone in struck),
                )
            )
        self._between = cache(self._reached)
        self._spread = cache(self._left)

    def reached(self, origin: str, since_ns: int, until_ns: int) -> Nodes:
        """Return the nodes that may have stored by `until_ns` what `origin` received at `since_ns`.

        The answer errs on the large side, so an accusation can rest on it: a link counts as open if it was open
        at any moment, and a node counts as up if it was up at any moment.
        """
        return self._between(origin, self._index(since_ns), self._index(until_ns))

    def confirmed(self, origin: str, since_ns: int, until_ns: int) -> Nodes:
        """Return the nodes of `reached` from which a confirmation could also get back to `origin`."""
        reached = self.reached(origin, since_ns, until_ns)
        return frozenset(node for node in reached if origin in self.reached(node, since_ns, until_ns))

    def left(
        self, origin: str | None, since_ns: int, until_ns: int, *, without: Nodes = frozenset()
    ) -> Nodes:
        """Return the nodes that may hold at `until_ns` what `origin` received at `since_ns`.

        Faults destroy copies, and nodes that are up pass theirs on. The nodes `without` never got a copy. None
        stands for any origin.
        """
        return self._spread(origin, self._index(since_ns), self._index(until_ns), without)

    def _index(self, at_ns: int) -> int:
        return bisect_right(self.changes_ns, at_ns)

    def _reached(self, origin: str, first: int, last: int) -> Nodes:
        stretches = self._stretches[first : last + 1]
        closed = frozenset.intersection(*(each.closed for each in stretches))
        down = frozenset.intersection(*(each.down for each in stretches))
        return _descendants(frozenset({origin}) - down, self._machines - down, closed) & frozenset(
            self._contract.nodes
        )

    def _left(self, origin: str | None, first: int, last: int, without: Nodes) -> Nodes:
        data = frozenset(self._contract.nodes) - without
        held = frozenset({origin}) if origin else data - self._stretches[first].down
        for each in self._stretches[first : last + 1]:
            gone = each.wiped
            if self._contract.copies.replica_storage is Medium.MEMORY and origin:
                # Only the primary is certain to have flushed.
                gone |= each.powerless - {origin}
            held |= _descendants(held - each.down - gone, self._machines - gone, each.closed) & data
            held -= gone
        return held


@cache
def _descendants(sources: Nodes, nodes: Nodes, closed: Iterable[Link]) -> Nodes:
    """Return the sources, and the nodes to which a path of open links leads from them."""
    links = [link for link in permutations(nodes | sources, 2) if link not in closed]
    near = sources.union(to for origin, to in links if origin in sources)
    if all(to in near for origin, to in links if origin in near):  # spares most runs a slow import
        return near
    import networkx

    graph = networkx.DiGraph(links)
    return sources.union(*(networkx.descendants(graph, each) for each in sources if each in graph))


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
        """Return whether the known copies keep the guarantee."""
        return self.primary is not None and self._satisfies(contract, self.primary, frozenset())

    def perhaps_enough(self, contract: Contract) -> bool:
        """Return whether the guarantee is kept if every `unknown` node held the write."""
        primaries = contract.nodes if self.primary is None else (self.primary,)
        return any(self._satisfies(contract, primary, self.unknown) for primary in primaries)

    def _satisfies(self, contract: Contract, primary: str, assumed: frozenset[str]) -> bool:
        disk, memory = self.disk | (assumed - self.unflushed), self.memory | assumed
        if not self.demand:
            return contract.enough(primary=primary, on_disk=disk, in_memory=memory)
        held = disk | memory if contract.copies.replica_storage is Medium.MEMORY else disk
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
    """Return the smallest sets of nodes that a write could reach in time, and that would keep the guarantee.

    Each set comes with its primary. That is `node`, unless it is unknown.
    """
    contract, reach = facts.contract, facts.run.derived(Reach)
    copies, members = (1, ()) if degraded else (contract.copies.count, contract.copies.required_nodes)
    found = []
    for primary in _origins(facts, node, call_ns, until_ns):
        certain = frozenset(() if contract.copies.any_majority and not degraded else (primary, *members))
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
    """Rank the nodes that a write reached: they may keep the guarantee, or at least that of a degraded write."""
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
    """Return the rows whose call and reply lie within one stall of a node's flushes."""
    spans = sorted(span for each in facts.run.injections if (span := each.flushes_stalled.get(node)))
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
    if facts.contract.copies.degrades_silently:
        codes[facts.ledger.return_ns[rows] >= facts.disturbed_ns] = found.setdefault((frozenset(),), 1)
    for from_ns, until_ns in facts.run.derived(perhaps_alone):
        within = (facts.ledger.return_ns[rows] >= from_ns) & (facts.ledger.call_ns[rows] <= until_ns)
        codes[within] = found.setdefault((frozenset(),), 1)
    if facts.contract.copies.degrades:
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
