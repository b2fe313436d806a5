"""Finds the nodes that had a copy of each write when it was acknowledged, and decides whether they were enough.

The problem
-----------

A guarantee such as "on the disks of the primary and one replica" is about the moment of the acknowledgement, and
nobody observes all nodes at that moment. Each node's copy is therefore inferred from two sources, as being on
disk, in memory, absent or unknown:

- The node events, which are the nodes' own reports of what they stored. Not every system has them.
- The injected faults. `Reachability` divides the run into intervals in which no fault begins or ends, and computes
  which nodes a write could reach. A flush stall shows that a node cannot have had the write on disk.

`count_copies` does this for all acknowledged writes. `holder_sets` answers the opposite question for one write:
which nodes must have had it, if the system is correct? A *degraded* acknowledgement is one that a primary sent
while it was running with fewer copies than usual. It needs only the primary and the replicas that were in sync.

Invariants
----------

- A copy is on disk if its node reported that before the acknowledgement, unless its flushes were stalled for the
  whole write. A disk that fakes its flushes counts as storing every write, because the node cannot tell.
- An unreported copy is absent only with evidence. Either the same process emitted an event after the
  acknowledgement, so that none is missing, or the write could not reach the node, or the node restarted without
  it (see `recovered_logs`). Otherwise the copy is unknown.
- `Reachability` may include too many nodes, but never too few. A node is excluded only by faults that evidently
  lasted from the write's invocation until its acknowledgement.
- A write had *too few* copies only if the guarantee fails even when all unknown copies are counted. If the result
  depends on the unknown copies, the write is *unproved*.

A run can have millions of writes, but few distinct combinations of copies. The functions therefore compute one
integer column for each property of the writes, and evaluate the guarantee once for each distinct row, or
*pattern*. In these functions, `rows` lists the acknowledged rows of `facts.ledger`, the table of all writes, and
each column has one item for each of them. A property that is not a number is stored as *codes*, which are indexes
into a list of its distinct values.

Example:
-------
Three nodes run in `semi_sync`, which guarantees a copy on the disks of the primary and of one replica::

    0.500 s   A partition isolates n3, which emits no more events.
    1.000 s   A client sends a write to the primary n1.
    1.002 s   n1 reports the entry on its disk.
    1.003 s   n2 reports the entry in its memory.
    1.005 s   n1 acknowledges the write.
    1.008 s   n2 reports the entry on its disk.

The copy of n1 is on disk. That of n2 is only in memory, because the event at 1.008 s shows that no earlier report
is missing. That of n3 is absent, because the write could not reach n3. So the write had too few copies. In
contrast:

- If n2 reports its flush at 1.004 s, the write has enough copies.
- If n2 emits no event after 1.003 s, the report of a flush may be missing. Its copy is unknown, and the write is
  unproved. If n2 then loses power and restarts without the write, the copy is absent again.
- Without node events, the copies of n1 and n2 are unknown, and the only holder set is {n1, n2}.

"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence, Set
from functools import cache, partial
from itertools import combinations, product

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import proven_interval, sole_member_intervals
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.node_events import NEVER
from checkers.evidence.primaries import Terms
from checkers.evidence.recovered_logs import missing_after_restart
from harness.api.checker import CLIENTS, Contract, Effect, Link, Medium, Mode, Role
from harness.history.columns import Ints, Mask

Nodes = frozenset[str]


class _Interval(Struct, frozen=True, kw_only=True):
    """The state of the network and the nodes during an interval in which no fault begins or ends."""

    closed: frozenset[Link]
    """The links that are blocked or lead to a killed node. Links to a paused node stay open and buffer data."""
    down: Nodes
    """The nodes that are killed or paused."""
    wiped: Nodes
    """The nodes whose disks a fault is destroying."""
    powerless: Nodes
    """The nodes whose memory contents a fault is destroying."""


class Reachability:
    """Computes which nodes could reach each other and when. Get an instance with `facts.derived(Reachability)`."""

    def __init__(self, facts: RunFacts) -> None:
        self._contract = facts.contract
        proven = []
        for fault in facts.injections:
            if interval := proven_interval(fault):
                proven.append((fault, *interval))
        destroyed = facts.destructions
        cuts = {
            fault.id: {link for evidence in fault.injected for link in evidence.cut} for fault, _, _ in proven
        }
        self._machines = frozenset((*facts.contract.nodes, *{sample.node for sample in facts.statuses}))
        self._machines |= {end for links in cuts.values() for link in links for end in link} - {CLIENTS}
        if facts.contract.copies.client_replicates:
            self._machines |= {CLIENTS}
        times = {at_ns for _, from_ns, until_ns in proven for at_ns in (from_ns, until_ns)}
        times.update(
            at_ns for destruction in destroyed for at_ns in (destruction.from_ns, destruction.until_ns + 1)
        )
        self.changes_ns = sorted(times)
        self._intervals = []
        for at_ns in (-1, *self.changes_ns):
            active = [injection for injection, from_ns, until_ns in proven if from_ns <= at_ns < until_ns]
            killed = {node for fault in active if fault.has_effect(Effect.KILLED) for node in fault.targets}
            paused = {node for fault in active if fault.has_effect(Effect.PAUSED) for node in fault.targets}
            closed = {link for injection in active for link in cuts[injection.id]}
            closed.update((source, node) for node in killed for source in self._machines)
            destroying = [
                destruction
                for destruction in destroyed
                if destruction.from_ns <= at_ns <= destruction.until_ns
            ]
            self._intervals.append(
                _Interval(
                    closed=frozenset(closed),
                    down=frozenset(killed | paused),
                    wiped=frozenset(destruction.node for destruction in destroying if destruction.disk),
                    powerless=frozenset(destruction.node for destruction in destroying),
                )
            )
        self._cached_reached = cache(self._reached)
        self._cached_remaining_holders = cache(self._remaining_holders)

    def reached(self, origin: str, since_ns: int, until_ns: int) -> Nodes:
        """Return the nodes that a write sent to `origin` at `since_ns` may have reached by `until_ns`.

        The result may include nodes that the write did not reach. A link counts as open if it was open at any
        moment, and a node counts as up if it was up at any moment. Any node can relay a write. Clients can
        do so only if the contract has `client_replicates`.
        """
        return self._cached_reached(origin, self._interval_index(since_ns), self._interval_index(until_ns))

    def confirmed(self, origin: str, since_ns: int, until_ns: int) -> Nodes:
        """Return the nodes that the write may have reached and that could also have replied to `origin`."""
        reached = self.reached(origin, since_ns, until_ns)
        return frozenset(node for node in reached if origin in self.reached(node, since_ns, until_ns))

    def remaining_holders(
        self, origin: str | None, since_ns: int, until_ns: int, *, without: Nodes = frozenset()
    ) -> Nodes:
        """Return the nodes that may, at `until_ns`, still have a write that was sent to `origin` at `since_ns`.

        This assumes that running nodes replicate the write until a fault destroys their copy. The nodes in
        `without` are assumed never to receive it. An `origin` of None means any node.
        """
        return self._cached_remaining_holders(
            origin, self._interval_index(since_ns), self._interval_index(until_ns), without
        )

    def _interval_index(self, at_ns: int) -> int:
        return bisect_right(self.changes_ns, at_ns)

    def _reached(self, origin: str, first: int, last: int) -> Nodes:
        intervals = self._intervals[first : last + 1]
        closed = frozenset.intersection(*(interval.closed for interval in intervals))
        down = frozenset.intersection(*(interval.down for interval in intervals))
        reached = _reachable_from(frozenset({origin}) - down, self._machines - down, closed)
        return reached & frozenset(self._contract.nodes)

    def _remaining_holders(self, origin: str | None, first: int, last: int, without: Nodes) -> Nodes:
        data_nodes = frozenset(self._contract.nodes) - without
        holders = frozenset({origin}) if origin else data_nodes - self._intervals[first].down
        for interval in self._intervals[first : last + 1]:
            destroyed = interval.wiped
            if self._contract.copies.replica_storage is Medium.MEMORY and origin:
                # In this mode replicas need not flush, so a power failure destroys every copy but the primary's.
                destroyed |= interval.powerless - {origin}
            holders |= (
                _reachable_from(
                    holders - interval.down - destroyed, self._machines - destroyed, interval.closed
                )
                & data_nodes
            )
            holders -= destroyed
        return holders


@cache
def _reachable_from(sources: Nodes, nodes: Nodes, closed: frozenset[Link]) -> Nodes:
    """Return `sources` and all nodes that they can reach over open links."""
    added = {target for source, target in product(sources, nodes - sources) if (source, target) not in closed}
    return _reachable_from(sources | added, nodes, closed) if added else sources


InSyncSets = tuple[frozenset[str], ...]
"""The successive sets of in-sync replicas during a degraded write.

The write must be on the primary and on every member of at least one of these sets.
"""

_PRIMARY_ALONE: InSyncSets = (frozenset(),)
"""No replica is in sync, so only the primary's own copy is required."""

# The bit flags for the state of one node's copy.
_DISK = 1
_MEMORY = 2
_UNKNOWN = 4
_UNFLUSHED = 8


class Holders(Struct, frozen=True, kw_only=True):
    """The nodes that had a copy of a write when it was acknowledged."""

    primary: str | None
    disk: frozenset[str]
    memory: frozenset[str]
    unknown: frozenset[str]
    """The nodes that may or may not have had a copy."""
    unflushed: frozenset[str] = frozenset()
    """The nodes whose flushes were stalled, so that they had the write at most in memory."""
    in_sync_sets: InSyncSets = ()
    """Empty unless the acknowledgement was degraded."""

    @property
    def perhaps_disk(self) -> frozenset[str]:
        """The nodes that may have had the write on disk."""
        return self.disk | (self.unknown - self.unflushed)

    def enough(self, contract: Contract) -> bool:
        """Return whether the known copies satisfy the guarantee."""
        return self.primary is not None and self._satisfies(contract, self.primary, frozenset())

    def perhaps_enough(self, contract: Contract) -> bool:
        """Return whether the guarantee is satisfied if every `unknown` node had the write."""
        primaries = contract.nodes if self.primary is None else (self.primary,)
        return any(self._satisfies(contract, primary, self.unknown) for primary in primaries)

    def only_among(self, nodes: Set[str]) -> Holders:
        """Return the holders on the assumption that no `unknown` node outside `nodes` had the write."""
        return replace(self, unknown=self.unknown.intersection(nodes))

    def _satisfies(self, contract: Contract, primary: str, assumed: frozenset[str]) -> bool:
        disk = self.disk | (assumed - self.unflushed)
        memory = self.memory | assumed
        if not self.in_sync_sets:
            return contract.enough(primary=primary, on_disk=disk, in_memory=memory)
        held = disk | memory if contract.copies.replica_storage is Medium.MEMORY else disk
        return primary in disk and any(nodes <= held for nodes in self.in_sync_sets)


class Copies(Struct, frozen=True, kw_only=True):
    """The copies of all acknowledged writes. Each array has an item for each row of `RunFacts.ledger`."""

    traced: Mask
    """The acknowledged rows whose reply gave an epoch and an offset."""
    untraced: Mask
    """The other acknowledged rows."""
    too_few: Mask
    """The rows that certainly had too few copies."""
    unproved: Mask
    """The rows with an epoch and an offset that may or may not have had enough copies."""
    pattern: Ints
    """An index into `patterns`. Rows with the same holders share a pattern, which is evaluated only once."""
    patterns: tuple[Holders, ...]

    def holders(self, row: int) -> Holders:
        """Return the nodes that had a copy of an acknowledged row."""
        holders: Holders = self.patterns[self.pattern[row]]
        return holders


def count_copies(facts: RunFacts) -> Copies:
    """Return the copies of every acknowledged write. The result is cached."""
    return facts.derived(_copies)


def _copies(facts: RunFacts) -> Copies:
    ledger = facts.ledger
    contract = facts.contract
    acknowledged = ledger.acknowledged()
    traced = acknowledged & (ledger.epoch >= 0) & (ledger.offset >= 0)
    rows = np.flatnonzero(acknowledged)
    rows = rows[np.lexsort((ledger.offset[rows], ledger.epoch[rows]))]
    # Compute the columns: the state of each node's copy, the primary, and the required in-sync sets.
    reach_codes, reachable_sets = _reachable_nodes(facts, rows)
    states = {}
    for node in contract.nodes:
        is_member = np.array([node in nodes for nodes in reachable_sets], np.bool_)
        states[node] = _copy_states(facts, rows, node, traced[rows], is_member[reach_codes])
    primary_codes, primaries = _primaries(facts, rows)
    requirement_codes, requirements = _in_sync_requirements(facts, rows)
    # Evaluate the guarantee once for each pattern.
    example_indexes, pattern_codes = _distinct_rows(
        [*states.values(), primary_codes, requirement_codes], len(rows)
    )
    patterns = tuple(
        _holders(states, index, primaries[primary_codes[index]], requirements[requirement_codes[index]])
        for index in example_indexes
    )
    enough = np.array([holders.enough(contract) for holders in patterns], np.bool_)
    perhaps_enough = np.array([holders.perhaps_enough(contract) for holders in patterns], np.bool_)
    # Give each row of the ledger the result of its pattern.
    too_few = np.zeros_like(traced)
    too_few[rows] = ~perhaps_enough[pattern_codes]
    unproved = np.zeros_like(traced)
    unproved[rows] = (perhaps_enough & ~enough)[pattern_codes] & traced[rows]
    pattern = np.full(len(traced), -1, dtype=np.int64)
    pattern[rows] = pattern_codes
    return Copies(
        traced=traced,
        untraced=acknowledged & ~traced,
        too_few=too_few,
        unproved=unproved,
        pattern=pattern,
        patterns=patterns,
    )


def holder_sets(
    facts: RunFacts, node: str | None, call_ns: int, until_ns: int, *, degraded: bool
) -> tuple[tuple[str, Nodes], ...]:
    """Return the smallest sets of nodes that satisfy the guarantee and that a write could reach by `until_ns`.

    Each set is paired with the node that may have received the write as primary. This is normally `node`.
    """
    contract = facts.contract
    reach = facts.derived(Reachability)
    count, required_nodes = (1, ()) if degraded else (contract.copies.count, contract.copies.required_nodes)
    sets = []
    for primary in _possible_origins(facts, node, call_ns, until_ns):
        mandatory = frozenset(
            () if contract.copies.any_majority and not degraded else (primary, *required_nodes)
        )
        reachable = reach.reached(primary, call_ns, until_ns)
        if mandatory <= reachable:
            completions = combinations(sorted(reachable - mandatory), max(0, count - len(mandatory)))
            sets += [(primary, mandatory.union(others)) for others in completions]
    return tuple(sets)


def _possible_origins(facts: RunFacts, node: str | None, call_ns: int, until_ns: int) -> Sequence[str]:
    """Return the nodes that may have received a write first.

    If `node` was promoted during the write, a former primary may have received the write and sent it to `node`.
    """
    if facts.contract.copies.client_replicates and not facts.contract.has_primary:
        return facts.contract.nodes
    promotions = facts.derived(Terms).promotions
    inherited = any(
        promotion.node == node and promotion.from_ns <= until_ns and promotion.until_ns >= call_ns
        for promotion in promotions
    )
    return facts.contract.nodes if inherited or node not in facts.contract.nodes else (str(node),)


def _reachable_nodes(facts: RunFacts, rows: Ints) -> tuple[Ints, list[Nodes]]:
    """Return the nodes that each write could reach before its reply, as indexes into a list of node sets.

    If the system has no node events, a node counts only if it could also reply to the primary. If several nodes
    may have received the write first, assume the one whose reachable nodes come closest to the guarantee.
    """
    ledger = facts.ledger
    reach = facts.derived(Reachability)
    changes_ns = sorted({*reach.changes_ns, *facts.derived(Terms).changes_ns})
    interval_codes = [
        np.searchsorted(changes_ns, ns[rows], "right") for ns in (ledger.call_ns, ledger.return_ns)
    ]
    masks = ((node, _within_flush_stall(facts, rows, node)) for node in facts.contract.nodes)
    stalled_writes = {node: mask.astype(np.int64) for node, mask in masks if mask.any()}
    example_indexes, codes = _distinct_rows(
        [*interval_codes, ledger.node[rows] + 1, *stalled_writes.values()], len(rows)
    )
    reach_from = reach.reached if facts.reports else reach.confirmed
    reachable_sets = []
    for index in example_indexes:
        write = ledger.write(int(rows[index]))
        unflushed = frozenset(node for node in stalled_writes if stalled_writes[node][index])
        origins = _possible_origins(facts, write.node, write.call_ns, write.end_ns)
        sets = (reach_from(origin, write.call_ns, write.end_ns) for origin in origins)
        acknowledging_node = (
            {write.node} if write.node and len(origins) > 1 and facts.contract.has_primary else set()
        )
        reachable_sets.append(
            max(
                (nodes | acknowledging_node for nodes in sets),
                key=partial(_closeness_to_guarantee, facts.contract, unflushed),
            )
        )
    return codes, reachable_sets


def _closeness_to_guarantee(contract: Contract, unflushed: Nodes, nodes: Nodes) -> tuple[bool, bool, int]:
    """Return a sort key that ranks a set of nodes higher the closer it comes to satisfying the guarantee."""
    disks = nodes - unflushed
    enough = any(contract.enough(primary=node, on_disk=disks, in_memory=nodes) for node in disks)
    return enough, bool(disks), len(nodes)


def _copy_states(facts: RunFacts, rows: Ints, node: str, traced: Mask, reached: Mask) -> Ints:
    """Return bit flags for the state of `node`'s copy of each write when the write was acknowledged."""
    call_ns = facts.ledger.call_ns[rows]
    return_ns = facts.ledger.return_ns[rows] + facts.clock_error_ns
    on_disk = _first_report(facts, rows, node, Medium.DISK) <= return_ns
    in_memory = _first_report(facts, rows, node, Medium.MEMORY) <= return_ns
    unflushed = _within_flush_stall(facts, rows, node)
    in_memory |= on_disk
    on_disk &= ~unflushed
    for lying_disk in facts.lying_disks:
        if lying_disk.node == node:
            on_disk |= (call_ns <= lying_disk.until_ns) & (return_ns >= lying_disk.from_ns)
    unknown = (facts.event_index.silent_since(node, return_ns) | ~traced) & ~on_disk & reached
    unreported = unknown & traced
    unknown[unreported] = ~missing_after_restart(facts, rows[unreported], node)
    state: Ints = _DISK * on_disk + _MEMORY * (in_memory | on_disk) + _UNKNOWN * unknown
    state += _UNFLUSHED * (unflushed & ~on_disk)
    return state


def _within_flush_stall(facts: RunFacts, rows: Ints, node: str) -> Mask:
    """Return the writes that were invoked and acknowledged within one stall of a node's flushes."""
    stalls = sorted(
        stalled[node]
        for injection in facts.injections
        for stalled in (injection.flushes_stalled, injection.later_flushes_stalled)
        if node in stalled
    )
    if not stalls:
        return np.zeros(len(rows), np.bool_)
    from_ns, until_ns = np.array([(-1, -1), *stalls]).T
    last_begun = np.searchsorted(from_ns, facts.ledger.call_ns[rows], "right") - 1
    within: Mask = facts.ledger.return_ns[rows] < np.maximum.accumulate(until_ns)[last_begun]
    return within & facts.changes_data[rows]


def _first_report(facts: RunFacts, rows: Ints, node: str, medium: Medium) -> Ints:
    """Return when `node` first reported each row's entry on `medium`. `rows` must be in log order."""
    epochs = facts.ledger.epoch[rows]
    offsets = facts.ledger.offset[rows]
    first_ns = np.full(len(rows), NEVER, dtype=np.int64)
    for epoch in facts.event_index.epochs(node, medium):
        begin, end = np.searchsorted(epochs, [epoch, epoch + 1]).tolist()
        first_ns[begin:end] = facts.event_index.first_stored(node, medium, epoch, offsets[begin:end])
    return first_ns


def _primaries(facts: RunFacts, rows: Ints) -> tuple[Ints, tuple[str | None, ...]]:
    """Return the node that acknowledged each write, as indexes into a tuple of names.

    If a reply names no node, use the winner of its epoch's election. Failing that, use `_only_primary` (the last
    name but one) for a write before the first disruption, and otherwise None (the last name).
    """
    ledger = facts.ledger
    elections = facts.lineage.elections
    elected = (election.node for election in elections.values())
    primaries = (*ledger.nodes, *elected, _only_primary(facts), None)
    unnamed = ledger.node[rows] < 0
    codes = np.where(unnamed, len(primaries) - 1, ledger.node[rows])
    codes[unnamed & (ledger.return_ns[rows] < facts.first_disruption_ns)] = len(primaries) - 2
    for index, epoch in enumerate(elections):
        codes[unnamed & (ledger.epoch[rows] == epoch)] = len(ledger.nodes) + index
    return codes, primaries


def _only_primary(facts: RunFacts) -> str | None:
    """Return the only node ever seen as primary. Return None in quorum mode, where any node may answer."""
    primaries = {status.node for status in facts.statuses if status.role is Role.PRIMARY}
    return primaries.pop() if len(primaries) == 1 and facts.contract.mode is not Mode.QUORUM else None


def _in_sync_requirements(facts: RunFacts, rows: Ints) -> tuple[Ints, list[InSyncSets]]:
    """Return the in-sync sets that each write requires, as indexes into a list of `InSyncSets`."""
    codes = np.zeros(len(rows), dtype=np.int64)
    code_of: dict[InSyncSets, int] = {(): 0, _PRIMARY_ALONE: 1}
    if facts.contract.copies.degrades_silently:
        codes[facts.ledger.return_ns[rows] >= facts.first_disruption_ns] = code_of[_PRIMARY_ALONE]
    for from_ns, until_ns in facts.derived(sole_member_intervals):
        within = (facts.ledger.return_ns[rows] >= from_ns) & (facts.ledger.call_ns[rows] <= until_ns)
        codes[within] = code_of[_PRIMARY_ALONE]
    if facts.contract.copies.degrades:
        for index in np.flatnonzero(facts.ledger.degraded[rows]).tolist():
            in_sync_sets = _in_sync_sets_during(facts, facts.ledger.write(int(rows[index])))
            codes[index] = code_of.setdefault(in_sync_sets, len(code_of))
    return codes, list(code_of)


def _in_sync_sets_during(facts: RunFacts, write: LedgerRow) -> InSyncSets:
    states = facts.event_index.degraded_states(
        facts.primary_of(write), write.epoch, from_ns=write.call_ns, until_ns=write.end_ns
    )
    return tuple(dict.fromkeys(frozenset(nodes) for nodes in states)) or _PRIMARY_ALONE


def _holders(
    states: Mapping[str, Ints], index: int, primary: str | None, in_sync_sets: InSyncSets
) -> Holders:
    disk, memory, unknown, unflushed = (
        frozenset(node for node, state in states.items() if state[index] & bit)
        for bit in (_DISK, _MEMORY, _UNKNOWN, _UNFLUSHED)
    )
    return Holders(
        primary=primary,
        disk=disk,
        memory=memory,
        unknown=unknown,
        unflushed=unflushed,
        in_sync_sets=in_sync_sets,
    )


def _distinct_rows(columns: Sequence[Ints], length: int) -> tuple[list[int], Ints]:
    """Deduplicate a table. Return the first index of each distinct row, and each row's index into that list."""
    first_indexes = np.zeros(1, np.int64)
    codes = np.zeros(length, np.int64)
    if not length:
        return [], codes
    for column in columns:
        if column.min() < column.max():
            combined = codes * (int(column.max()) + 1) + column
            _, first_indexes, codes = np.unique(combined, return_index=True, return_inverse=True)
    return first_indexes.tolist(), codes
