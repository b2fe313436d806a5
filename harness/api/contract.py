"""What each mode promises, as data. Every verdict on durability rests on this table.

A run has one `Contract`, which the system derives from its mode and settings. `enough` decides whether an
acknowledged write had the promised copies. `permits` lists the events that excuse a loss. `elects` decides
whether a cluster must recover without an operator.
"""

import enum
from collections.abc import Collection, Iterable
from typing import Annotated, Literal

from msgspec import Meta, Struct
from msgspec.structs import replace

from harness.api.events import Medium
from harness.api.injection import Effect, Episode

IsolationLevel = Annotated[
    Literal["read-committed", "repeatable-read", "serializable"],
    Meta(description="the isolation level of transactions"),
]
"""The setting `isolation`. `Contract.isolation` says which model a system promises at that level."""


class Mode(enum.StrEnum):
    """How the system acknowledges writes."""

    ASYNC = "async"
    SEMI_SYNC = "semi_sync"
    SEMI_SYNC_MEMORY = "semi_sync_memory"
    SYNC = "sync"
    QUORUM = "quorum"
    HYBRID = "hybrid"


class Visibility(enum.StrEnum):
    """When a write becomes readable."""

    ON_ACK = "on_ack"
    """When the write has the copies that the contract requires (MySQL's AFTER_SYNC)."""
    ON_APPLY = "on_apply"
    """Before the write has its copies (MySQL's AFTER_COMMIT). A read may show a write that is later lost."""


class Failover(enum.StrEnum):
    """Who decides on a new primary."""

    AUTOMATIC = "automatic"
    MANUAL = "manual"
    WITNESS = "witness"


class Reads(enum.StrEnum):
    """What a read promises to show."""

    LINEARIZABLE = "linearizable"
    """Every write acknowledged before the read began, and no write that is later lost."""
    RECENT = "recent"
    """Every surviving write acknowledged before the read began, and possibly writes that are later lost."""
    BOUNDED = "bounded"
    """Like `RECENT`, but up to the read's maximum lag behind. A read without a maximum lag is `STALE`."""
    STALE = "stale"
    """Any earlier state."""


class Promise(enum.StrEnum):
    """What users believe of a system beyond its contract. A scenario can hold the system to it."""

    NO_LOSS = "no acknowledged write is lost"
    READS_LAST = "no acknowledged or read write is lost"
    """Also forbids every dirty read, on any node."""


class Permit(enum.StrEnum):
    """An event that excuses the loss of an acknowledged write. `TEXTS` describes each one."""

    FAILOVER_SUFFIX = "failover_suffix"
    PRIMARY_DISK_LOST = "primary_disk_lost"
    HOLDERS_DISKS_LOST = "holders_disks_lost"
    UNFLUSHED_COPIES_LOST = "unflushed_copies_lost"
    GAVE_UP_ON_PRIMARY = "gave_up_on_primary"
    OPERATOR_PROMOTED_NON_HOLDER = "operator_promoted_non_holder"
    SWITCHOVER_SUFFIX = "switchover_suffix"


TEXTS: dict[Permit, str] = {
    Permit.FAILOVER_SUFFIX: (
        "after a failover: a suffix of the old epoch's log that no member of the electing majority held"
    ),
    Permit.PRIMARY_DISK_LOST: "the primary's disk was lost: a suffix of its log that no other node held",
    Permit.HOLDERS_DISKS_LOST: "the disks of all nodes that held the write were lost",
    Permit.UNFLUSHED_COPIES_LOST: (
        "the primary's disk was lost, and every other holder lost its disk, or its power before the flush"
    ),
    Permit.GAVE_UP_ON_PRIMARY: (
        "every other holder had lost its disk, or its power before the flush, and the election had "
        "stopped waiting for the primary after the configured time"
    ),
    Permit.OPERATOR_PROMOTED_NON_HOLDER: "an operator promoted a node that did not hold the write",
    Permit.SWITCHOVER_SUFFIX: "at a switchover: the last writes of the old primary, which its successor lacked",
}


class Contract(Struct, frozen=True, kw_only=True):
    """The promise of one mode on one cluster.

    At least `copies` nodes, including the primary and all `members`, hold a write when it is acknowledged.
    Replicas hold their copies on `medium`, and the primary always holds its copy on disk. If the system
    `degrades`, it may acknowledge a write with fewer copies, but must mark that write as degraded.
    With `any_majority`, the copy of one more replica can replace the primary's, as Raft and Zab allow.
    If it is `witnessed`, it tells no client, and a witness records the degraded state beforehand.
    If it `shrinks`, only its current members count. A node that shuts down leaves the quorum, so the last member
    acknowledges alone, and its status is then `degraded`. A cluster that has lost its quorum needs an operator.
    With `volatile_replicas`, a replica's copy is in its process and not in the page cache, so a kill destroys it.
    With `stale_reads` the system never promises that a read is up to date. With `eager_replicas` a replica may
    show a write that still waits for its copies, whatever the `visibility` on the primary. With `eager_peek`,
    `peek` may show such a write on any node, even one that then fails. The other reads keep their promise.

    If the system is `supervised`, another process stops a former primary, and nothing does if that process fails.
    If it `repairs_in_place`, a node is no copy while it catches up, nor after a failed flush.
    If it `limits_lag`, it promotes no replica that is far behind a lost primary, and waits for an operator.
    `reconnect_s` is the sum of the servers' timers for replacing a broken connection, or None if unknown.
    Replicas may apply a write up to `apply_delay_s` late by design.
    `isolation` is the isolation level of transactions, a key of `checkers.consistency.transactions.FORBIDDEN`.
    With `snapshot_reads`, a transaction that only reads sees one state, whatever that model allows.
    """

    mode: Mode
    nodes: tuple[str, ...]
    copies: int
    members: tuple[str, ...] = ()
    medium: Medium = Medium.DISK
    any_majority: bool = False
    degrades: bool = False
    witnessed: bool = False
    shrinks: bool = False
    volatile_replicas: bool = False
    visibility: Visibility = Visibility.ON_ACK
    failover: Failover = Failover.AUTOMATIC
    stale_reads: bool = False
    supervised: bool = False
    eager_replicas: bool = False
    eager_peek: bool = False
    repairs_in_place: bool = False
    limits_lag: bool = False
    reconnect_s: float | None = 0.0
    apply_delay_s: float = 0.0
    isolation: str = "strict-serializable"
    snapshot_reads: bool = False
    permits: tuple[Permit, ...]
    promise: str

    def under(self, episodes: Iterable[Episode]) -> "Contract":
        """Return the contract that applies in a run with these faults."""
        hindering = (Effect.PARTLY_KILLED, Effect.PAUSED, Effect.SLOWED) if self.supervised else ()
        unfenced = any(each.has_effect(Effect.UNFENCED, *hindering) for each in episodes)
        return replace(self, stale_reads=True) if unfenced else self

    @property
    def fenced(self) -> bool:
        """Whether a primary stops answering before another one takes over, as with leases."""
        return not self.stale_reads and self.failover is not Failover.MANUAL

    @property
    def spare(self) -> int:
        """The number of replicas without which the primary still replicates and acknowledges writes.

        An elected primary may also need a majority to keep its lease.
        """
        elected = self.failover is Failover.AUTOMATIC and self.copies > 1
        return len(self.nodes) - max(self.copies, self._majority if elected else 0)

    @property
    def primary_reads(self) -> Reads:
        """The promise for reads from the primary.

        Manual failover has no leases, so a replaced primary may keep answering. In `async`, a failover may lose a
        write that a read has shown.
        """
        if not self.fenced:
            return Reads.STALE
        if self.visibility is Visibility.ON_APPLY or self.mode is Mode.ASYNC:
            return Reads.RECENT
        return Reads.LINEARIZABLE

    @property
    def replica_reads(self) -> Reads:
        """The promise for reads from a replica. Only a primary with a lease can bound the replica's lag."""
        return Reads.STALE if self.primary_reads is Reads.STALE else Reads.BOUNDED

    @property
    def election(self) -> str:
        """A description of what the cluster needs to elect a primary."""
        if self.failover is Failover.MANUAL:
            return "an operator: there are no automatic elections"
        if self.failover is Failover.WITNESS:
            needs = ["two votes among the pair and its witness"]
        else:
            needs = [f"a majority ({self._majority} of {len(self.nodes)} nodes)"]
        if self.mode is Mode.SEMI_SYNC:
            needs.append(f"{self._logs} logs, so that they include a holder of every write")
        if self.mode is Mode.SEMI_SYNC_MEMORY:
            needs.append(f"the last primary, or {self._logs} logs that no power cut has shortened")
        if self.mode in (Mode.SYNC, Mode.HYBRID):
            needs.append(f"a log of {' or '.join(self.members)}")
        if self.degrades:
            needs.append("after degraded acknowledgements a node that was in sync")
        return "; ".join(needs)

    def elects(
        self, members: Collection[str], *, doubtful: Collection[str] = (), last: str | None = None
    ) -> bool:
        """Return whether these members, whose disks are intact, can elect a primary.

        A member may be a witness. `doubtful` nodes may have lost unflushed entries in a power cut. `last` is the
        last primary, which holds every entry.
        """
        if len(members) < self._majority:
            return False
        logs = set(members).intersection(self.nodes)
        if self.mode in (Mode.SYNC, Mode.HYBRID):
            return not logs.isdisjoint(self.members)
        if self.mode is Mode.SEMI_SYNC_MEMORY:
            return last in members or len(logs.difference(doubtful)) >= self._logs
        return self.mode is not Mode.SEMI_SYNC or len(logs) >= self._logs

    def meets_holders(self, logs: Collection[str]) -> bool:
        """Return whether the whole logs of these replicas include every write that was promised a replica."""
        if self.members:
            return not set(logs).isdisjoint(self.members)
        return len(logs) >= (self._logs if self.copies > 1 else 1)

    @property
    def _majority(self) -> int:
        witnesses = 1 if self.failover is Failover.WITNESS else 0
        return (len(self.nodes) + witnesses) // 2 + 1

    @property
    def _logs(self) -> int:
        """The number of logs that is certain to include a holder of every acknowledged write."""
        return len(self.nodes) - self.copies + 1

    def enough(self, *, primary: str, on_disk: Collection[str], in_memory: Collection[str] = ()) -> bool:
        """Return whether these copies keep the promise for a write that is not degraded."""
        held = set(on_disk)
        if self.medium is Medium.MEMORY:
            held |= set(in_memory)
        own = self.any_majority or primary in on_disk
        return own and len(held) >= self.copies and held.issuperset(self.members)


def contract_for(
    mode: Mode,
    nodes: tuple[str, ...],
    *,
    k: int = 1,
    members: tuple[str, ...] = (),
    degrades: bool = False,
    gives_up: bool = False,
    any_majority: bool = False,
    lossy_switchover: bool = False,
    visibility: Visibility = Visibility.ON_ACK,
    failover: Failover = Failover.AUTOMATIC,
) -> Contract:
    """Return the contract of `mode` on the data nodes `nodes`.

    `k` replicas confirm each write in the semi-sync modes. `members` is the sync set of `sync` (default: all
    nodes) or the pair of `hybrid` (default: the first two). `gives_up` applies to `semi_sync_memory`: after a
    time-out, an election proceeds without the old primary, even if no other node is certain to hold every write.
    A switchover may lose no write, even in `async`. Set `lossy_switchover` if the system's manual says otherwise.
    `any_majority` applies to `quorum`: the leader may acknowledge a write before its own flush.
    """
    any_majority = any_majority and mode is Mode.QUORUM and len(nodes) > 2
    permits: tuple[Permit, ...]
    match mode:
        case Mode.ASYNC:
            copies, members, permits = 1, (), (Permit.FAILOVER_SUFFIX, Permit.PRIMARY_DISK_LOST)
            promise = "on the primary's own disk"
        case Mode.SEMI_SYNC:
            copies, members, permits = k + 1, (), (Permit.HOLDERS_DISKS_LOST,)
            promise = f"on the disks of the primary and any {k} of its replicas"
        case Mode.SEMI_SYNC_MEMORY:
            copies, members = k + 1, ()
            permits = (Permit.HOLDERS_DISKS_LOST, Permit.UNFLUSHED_COPIES_LOST)
            if gives_up:
                permits = (*permits, Permit.GAVE_UP_ON_PRIMARY)
            promise = f"on the primary's disk and in the page cache of any {k} of its replicas"
        case Mode.SYNC:
            members = members or nodes
            copies, permits = len(members), (Permit.HOLDERS_DISKS_LOST,)
            promise = f"on the disks of the primary and of the whole sync set ({', '.join(members)})"
        case Mode.QUORUM:
            copies, members, permits = len(nodes) // 2 + 1, (), (Permit.HOLDERS_DISKS_LOST,)
            promise = f"on the disks of a majority ({copies} of {len(nodes)})"
            promise += "" if any_majority else ", the primary's included"
        case Mode.HYBRID:
            members = members or nodes[:2]
            copies, permits = 2, (Permit.HOLDERS_DISKS_LOST,)
            promise = f"on both disks of the pair ({', '.join(members)})"
    if lossy_switchover:
        permits = (*permits, Permit.SWITCHOVER_SUFFIX)
    return Contract(
        mode=mode,
        nodes=nodes,
        copies=copies,
        members=members,
        medium=Medium.MEMORY if mode is Mode.SEMI_SYNC_MEMORY else Medium.DISK,
        any_majority=any_majority,
        degrades=degrades,
        visibility=visibility,
        failover=failover,
        permits=(*permits, Permit.OPERATOR_PROMOTED_NON_HOLDER),
        promise=promise,
    )
