"""The quorum rules of each replication mode: when a write may be acknowledged, and when an election is won.

The two rules depend on each other. `protected_index` lets the primary acknowledge a write once a sufficient set of
nodes has it. `obstacle` lets a candidate win once it has a vote from at least one node of every such set. A node
votes only for a log that is at least as recent as its own. The winner therefore has every acknowledged write,
unless the mode is `async` or the nodes with the write have lost their disks. This is Raft's leader completeness
(Ongaro and Ousterhout 2014) with different quorums.

In `semi_sync_memory`, a power cut can destroy entries that a replica acknowledged from its page cache. Each node
therefore has a flag, `vouches`, which is true while its log is known to contain every entry that the node has
acknowledged. The flag survives a kill, but a power cut clears it. It is set again once the node has flushed up to
a commit index received from a current primary. An election trusts only the logs with this flag. It also trusts the
last primary's log, because a primary flushes every entry before acknowledging it.

A primary is *degraded* while it acknowledges writes with fewer copies than its mode requires.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from nodes.reference.settings import Mode, NodeSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The protection record: the replicated metadata that lists the members and the nodes that are in sync."""

    epoch: int
    seq: int
    members: Mapping[str, str]
    """The identity of each member's disk. A disk that is not listed has no vote and does not count as a copy."""
    in_sync: tuple[str, ...] | None = None
    """While degraded, the nodes that have every acknowledged write. An election needs a vote from one of them."""
    joining: str | None = None
    """The member that was just admitted with a new disk. It may vote once a later record clears this field."""
    need: int
    """The quorum for elections and for storing this record: a majority, not counting a joining new member."""
    gave_up: tuple[int, str] | None = None
    """The last epoch whose election stopped waiting for the previous primary's vote, and that primary's name."""

    @property
    def version(self) -> tuple[int, int]:
        """The key by which records are ordered."""
        return (self.epoch, self.seq)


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
    """Return the last index that has every copy that the mode requires.

    The primary `me` has flushed its own log up to `own`. `confirmed` gives the last index that each replica has
    flushed (or written, in `semi_sync_memory`). It omits the replicas that do not count as copies.
    """
    others = sorted([confirmed.get(name, 0) for name in settings.data if name != me], reverse=True)
    match settings.mode:
        case Mode.ASYNC:
            return own
        case Mode.SEMI_SYNC | Mode.SEMI_SYNC_MEMORY:
            return min(own, others[settings.k - 1])
        case Mode.QUORUM:
            more = majority(len(settings.data)) - 1
            return min(own, others[more - 1]) if more else own
        case Mode.SYNC | Mode.HYBRID:
            return min([own, *(confirmed.get(name, 0) for name in settings.sync_set if name != me)])


def degraded_index(in_sync: tuple[str, ...], me: str, own: int, confirmed: Mapping[str, int]) -> int:
    """Return the last index that every node in `in_sync` holds."""
    return min([own, *(confirmed.get(name, 0) for name in in_sync if name != me)])


def newest_record(ballots: Mapping[str, Ballot]) -> Record | None:
    """Return the newest record that any voter holds."""
    records = [ballot.record for ballot in ballots.values() if ballot.record is not None]
    return max(records, key=lambda record: record.version, default=None)


def obstacle(settings: NodeSettings, granted: Mapping[str, Ballot], *, gave_up: bool = False) -> str | None:
    """Return why an election is not won yet, or None if it is. `granted` includes the candidate's own vote.

    Every election needs a majority of the members. The semi-sync modes also need votes from all but `k` data
    nodes. In `semi_sync_memory`, those voters must have `vouches` set, unless the last primary votes. If the
    candidate has stopped waiting for that primary (`gave_up`), the votes of all other nodes are sufficient.
    `sync` and `hybrid` need a vote from a synchronous node.
    """
    record = newest_record(granted)
    if record is None:
        return "no voter knows of a cluster"
    voters = {
        name
        for name, ballot in granted.items()
        if record.members.get(name) == ballot.identity and name != record.joining
    }
    if len(voters) < record.need:
        return f"waits for a majority: has {_list(voters)}, needs {record.need} of {len(record.members)}"
    data = set(settings.data) & set(record.members)
    logs = {name for name in voters & data if granted[name].vouches}
    last = settings.primary_of(record.epoch)
    if settings.mode is Mode.SEMI_SYNC_MEMORY and (last in voters or (gave_up and data - {last} <= voters)):
        return None
    if settings.mode in (Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY) and len(logs) < len(data) - settings.k:
        wanted = "more logs" if settings.mode is Mode.SEMI_SYNC else f"{last}, the last primary, or more logs"
        incomplete = (voters & data) - logs
        lost = f"; {_list(incomplete)} may have lost entries in a power cut" if incomplete else ""
        return (
            f"waits for {wanted}: has {_list(logs)}, needs {len(data) - settings.k} of {len(data)}, "
            f"because any {settings.k + 1} may hold an acknowledged write{lost}"
        )
    pair = set(settings.sync_set) & set(record.members)
    if settings.mode in (Mode.SYNC, Mode.HYBRID) and pair and not logs & pair:
        return f"waits for a log of the sync set: needs one of {_list(pair)}"
    if record.in_sync is not None and not logs.intersection(record.in_sync):
        return f"waits for a node that was in sync when writes were degraded: {_list(record.in_sync)}"
    return None


def _list(names: set[str] | tuple[str, ...]) -> str:
    return ", ".join(sorted(names)) or "none"
