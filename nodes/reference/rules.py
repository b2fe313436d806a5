"""The quorum rules of each replication mode: when a write may be acknowledged, and when an election is won.

The primary acknowledges a write once a sufficient set of nodes has it (see `protected_index`). A candidate wins
once it has a vote from at least one node of every such set (see `obstacle`). A node votes only for a candidate
whose log is at least as recent as its own. The winner therefore has every acknowledged write, unless the mode is
`async` or the nodes with the write have lost their disks. This is Raft's leader completeness with other quorums.

In the mode `semi_sync_memory`, a power cut can destroy entries that a replica acknowledged from its page cache.
Each node therefore has a flag, `vouches`, which is true while its log is known to contain every entry that it has
acknowledged. The flag survives a process crash, but a power cut clears it. The node sets it again after it has
caught up with the current primary and flushed its log. An election relies only on the logs of nodes with this flag
and on the last primary's log, which is complete because a primary flushes every entry before acknowledging it.

A primary is *degraded* while it acknowledges writes with fewer copies than its mode requires.

The *data nodes* (`settings.data`) are all members except the witness, which only votes. Each vote carries a
`Ballot` with the voter's copy of the *protection record* (`Record`), which lists the members. An election uses the
newest record among its ballots.

For example, take `semi_sync` with three data nodes and k = 1. The primary has flushed its log up to index 9, and
the replicas up to 7 and 4, so writes up to 7 are acknowledged. Each of them is on at least two nodes. A candidate
needs 3 - 1 = 2 votes, so one of its voters has all of these writes.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import assert_never

from nodes.reference.settings import Mode, NodeSettings

REMOVED = "removed"
"""In `Record.members`, this replaces the disk of a node that an operator has removed (see `membership`)."""
AWAITED = "awaited"
"""In `Record.members`, this replaces the disk of a node that was added again, but has not been admitted yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The protection record: the replicated metadata that lists the members and the nodes that are in sync."""

    epoch: int
    seq: int
    members: Mapping[str, str]
    """Maps each member to the ID of its disk. A node with any other disk cannot vote or count as a copy."""
    in_sync: tuple[str, ...] | None = None
    """In degraded mode, the nodes that have every acknowledged write. A candidate needs one of their votes."""
    joining: str | None = None
    """The member that was just admitted with a new disk. It may vote once a later record clears this field."""
    need: int
    """How many members must vote for a candidate or store this record: a majority, not counting a new member."""
    gave_up: tuple[int, str] | None = None
    """Set if an election stopped waiting for a former primary: the election's epoch and that primary's name."""

    @property
    def version(self) -> tuple[int, int]:
        """The key by which records are ordered."""
        return (self.epoch, self.seq)

    def is_removed(self, name: str) -> bool:
        """Return whether an operator has removed the node `name`, and has not added it again."""
        return self.members.get(name) == REMOVED


@dataclass(frozen=True, slots=True, kw_only=True)
class Ballot:
    """The data sent with a vote: the voter's disk identity, its `vouches` flag and its protection record."""

    identity: str
    vouches: bool
    record: Record | None


def majority(count: int) -> int:
    """Return the smallest number that is more than half of `count`."""
    return count // 2 + 1


def protected_index(settings: NodeSettings, me: str, own: int, confirmed: Mapping[str, int]) -> int:
    """Return the last log index that is stored on enough nodes for the replication mode.

    The primary `me` has flushed its own log up to `own`. `confirmed` gives the last index that each replica has
    flushed (or written, in `semi_sync_memory`). It omits the replicas that do not count as copies.
    """
    # The indexes of the replicas, highest first. At least n replicas have reached the nth of them.
    others = sorted([confirmed.get(name, 0) for name in settings.data if name != me], reverse=True)
    match settings.mode:
        case Mode.ASYNC:
            return own
        case Mode.SEMI_SYNC | Mode.SEMI_SYNC_MEMORY:
            return min(own, others[settings.k - 1])
        case Mode.QUORUM:
            # A majority consists of the primary and this many replicas.
            more = majority(len(settings.data)) - 1
            return min(own, others[more - 1]) if more else own
        case Mode.SYNC | Mode.HYBRID:
            return min([own, *(confirmed.get(name, 0) for name in settings.sync_set if name != me)])
        case _:
            assert_never(settings.mode)


def degraded_index(in_sync: tuple[str, ...], me: str, own: int, confirmed: Mapping[str, int]) -> int:
    """Return the last index that every node in `in_sync` holds."""
    return min([own, *(confirmed.get(name, 0) for name in in_sync if name != me)])


def newest_record(ballots: Mapping[str, Ballot]) -> Record | None:
    """Return the newest record that any voter holds."""
    records = [ballot.record for ballot in ballots.values() if ballot.record is not None]
    return max(records, key=lambda record: record.version, default=None)


def obstacle(settings: NodeSettings, granted: Mapping[str, Ballot], *, gave_up: bool = False) -> str | None:
    """Return why an election is not won yet, or None if it is. `granted` includes the candidate's own vote.

    Every election needs a majority of the members. `sync` and `hybrid` also need a vote from a synchronous node.
    The semi-sync modes, in which `k` replicas confirm each write, need votes from all but `k` data nodes, and
    those voters must have `vouches` set. `semi_sync_memory` waives that rule if the last primary votes, or if the
    candidate has stopped waiting for that primary (`gave_up`) and all other data nodes vote.
    """
    record = newest_record(granted)
    if record is None:
        return "waits for a vote from a node that belongs to a bootstrapped cluster"
    voters = {
        name
        for name, ballot in granted.items()
        if record.members.get(name) == ballot.identity and name != record.joining
    }
    if len(voters) < record.need:
        return (
            f"waits for a majority: has votes from {_list(voters)}, "
            f"needs {record.need} of {len(record.members)}"
        )
    data = set(settings.data) & set(record.members)
    # The voters whose logs are known to contain every entry that they have acknowledged.
    logs = {name for name in voters & data if granted[name].vouches}
    last_primary = settings.primary_of(record.epoch)
    match settings.mode:
        case Mode.ASYNC | Mode.QUORUM:
            pass
        case Mode.SEMI_SYNC_MEMORY if last_primary in voters or (gave_up and data - {last_primary} <= voters):
            return None
        case Mode.SEMI_SYNC | Mode.SEMI_SYNC_MEMORY:
            if len(logs) < len(data) - settings.k:
                return _too_few_logs(settings, last_primary, data=data, voters=voters, logs=logs)
        case Mode.SYNC | Mode.HYBRID:
            pair = set(settings.sync_set) & set(record.members)
            if pair and not logs & pair:
                return f"waits for a vote from a synchronous node: needs one of {_list(pair)}"
        case _:
            assert_never(settings.mode)
    if record.in_sync is not None and not logs.intersection(record.in_sync):
        return f"waits for a vote from a node that stayed in sync in degraded mode: {_list(record.in_sync)}"
    return None


def _too_few_logs(
    settings: NodeSettings, last_primary: str, *, data: set[str], voters: set[str], logs: set[str]
) -> str:
    """Explain why a semi-sync election still waits. `logs` names the voters with `vouches` set."""
    awaited = (
        "more voters"
        if settings.mode is Mode.SEMI_SYNC
        else f"{last_primary}, the last primary, or more voters"
    )
    incomplete = (voters & data) - logs
    power_cut_note = f"; {_list(incomplete)} may have lost entries in a power cut" if incomplete else ""
    return (
        f"waits for {awaited}: has intact logs on {_list(logs)}, "
        f"needs {len(data) - settings.k} of {len(data)}, "
        f"because an acknowledged write may be on only {settings.k + 1} nodes{power_cut_note}"
    )


def _list(names: set[str] | tuple[str, ...]) -> str:
    return ", ".join(sorted(names)) or "none"
