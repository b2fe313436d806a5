"""Describes what each replication mode guarantees. Every verdict on durability is based on this data.

Each test run has one `Contract`, which lists the guarantees. The adapter of the system under test derives it from
the replication mode and the settings. A witness is a node that votes in elections but stores no data.

`contract_for` builds the contract of a `Mode`, and the `with_*` methods adjust it to a particular system. A
contract has four groups of rules (`CopyRules`, `FailoverRules`, `ReadRules` and `StorageRules`), and a list of
`Permit`s, which are the only events after which an acknowledged write may be lost.

For example, `contract_for(Mode.SEMI_SYNC, ("n1", "n2", "n3"))` requires two copies: one on the primary's disk and
one on the disk of any replica. A write may be lost only if the disks of all nodes that had it were destroyed, or
if an operator promoted a node without it. An election must compare two logs, because any two include a copy.
"""

import enum
from collections.abc import Collection, Iterable
from typing import Annotated, Literal, assert_never

from msgspec import Meta, Struct
from msgspec.structs import replace

from harness.api.events import Medium
from harness.api.injection import DAMAGE, Effect, Injection
from harness.text import plural

IsolationLevel = Annotated[
    Literal["read-committed", "repeatable-read", "serializable"],
    Meta(description="the isolation level of transactions"),
]
"""The type of the setting `isolation`, which selects the level that clients request."""


class Mode(enum.StrEnum):
    """The replication mode, which determines the copies that a write must have before it is acknowledged."""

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
    NONE = "none"
    """The system has no primary. Only a `LeaderlessSystem` has such a contract."""


class Reads(enum.StrEnum):
    """What a read guarantees to show."""

    LINEARIZABLE = "linearizable"
    """Every write acknowledged before the read began, and no write that is later lost."""
    RECENT = "recent"
    """Every write acknowledged before the read began, except lost ones. The read may also show a write that is
    later lost."""
    BOUNDED = "bounded"
    """Like `RECENT`, but the result may be out of date by up to the maximum lag that the client requests. If the
    client requests no maximum, this is the same as `STALE`."""
    STALE = "stale"
    """Any earlier state."""


class Guarantee(enum.StrEnum):
    """A guarantee that a scenario can require in addition to the contract, because users expect it."""

    NO_LOSS = "no acknowledged write is lost"
    READS_LAST = "no acknowledged or read write is lost"
    """A write is never lost once it has been acknowledged, or returned by a read from any node."""


SCENARIO_GUARANTEE = "scenario-guarantee"
"""The name of the rule that forbids a loss only because of the scenario's `Guarantee`."""


class Permit(enum.StrEnum):
    """An event that permits the loss of an acknowledged write. `TEXTS` describes each event."""

    FAILOVER_SUFFIX = "failover_suffix"
    PRIMARY_DISK_LOST = "primary_disk_lost"
    HOLDERS_DISKS_LOST = "holders_disks_lost"
    UNFLUSHED_COPIES_LOST = "unflushed_copies_lost"
    GAVE_UP_ON_PRIMARY = "gave_up_on_primary"
    OPERATOR_PROMOTED_NON_HOLDER = "operator_promoted_non_holder"
    SWITCHOVER_SUFFIX = "switchover_suffix"
    STORAGE_FAULT = "storage_fault"
    COPIES_LOST = "copies_lost"


TEXTS: dict[Permit, str] = {
    Permit.FAILOVER_SUFFIX: (
        "a failover dropped a suffix of the old epoch's log that no member of the electing majority had"
    ),
    Permit.PRIMARY_DISK_LOST: "the primary's disk was destroyed before any other node had the write",
    Permit.HOLDERS_DISKS_LOST: "the disks of all nodes that had the write were destroyed",
    Permit.UNFLUSHED_COPIES_LOST: (
        "the primary's disk was destroyed, and every other node with the write lost its disk, or lost power "
        "before it flushed the write"
    ),
    Permit.GAVE_UP_ON_PRIMARY: (
        "every other node with the write lost its disk, or lost power before it flushed the write, and the "
        "election stopped waiting for the primary after the configured time"
    ),
    Permit.OPERATOR_PROMOTED_NON_HOLDER: "an operator promoted a node that did not have the write",
    Permit.SWITCHOVER_SUFFIX: "a switchover dropped the old primary's last writes, which its successor lacked",
    Permit.STORAGE_FAULT: "a node forgot the write in a storage fault that the system does not tolerate",
    Permit.COPIES_LOST: "at least as many nodes as had to store the write lost their copies afterwards",
}


class CopyRules(Struct, frozen=True, kw_only=True):
    """The copies of a write that must exist when the write is acknowledged."""

    count: int
    """The minimum number of nodes that have the write, including the primary."""
    required_nodes: tuple[str, ...] = ()
    """The nodes that must have the write, such as fixed synchronous replicas. If empty, any replicas count."""
    replica_storage: Medium = Medium.DISK
    """Whether a replica's copy must be on disk or may be in memory. The primary's copy counts only on disk."""
    any_majority: bool = False
    """The primary may acknowledge a write before flushing it, if an additional replica has flushed it instead.
    Raft and Zab allow this."""
    client_replicates: bool = False
    """The client sends each write to the replicas itself, so a partition between nodes does not stop the write."""
    degrades: bool = False
    """The system may acknowledge a write with fewer copies, for example when no replica answers. It must then
    mark the write as degraded in its reply to the client."""
    degrades_only_if_canceled: bool = False
    """With `degrades`: a write keeps waiting for its copies until someone cancels that wait, as in PostgreSQL."""
    degrades_silently: bool = False
    """After a fault, the system may acknowledge writes with fewer copies without telling the client. It must
    first record the degraded state externally, as Patroni does in etcd."""
    quorum_shrinks: bool = False
    """The quorum is a majority of the current members, as in Galera. A node that shuts down cleanly is no longer
    a member, so the last remaining member may acknowledge writes alone, provided that it reports itself as
    `degraded`. A cluster that has lost its quorum needs an operator."""
    kill_destroys_replica_copy: bool = False
    """A replica keeps its copy in process memory instead of the page cache, so a kill destroys the copy."""
    resync_invalidates_copy: bool = False
    """A node resynchronizes by overwriting its data in place. Its copy is therefore unusable until it has caught
    up. A failed flush also makes the copy unusable."""

    @property
    def degrades_by_itself(self) -> bool:
        """Whether writes resume without any intervention while too few replicas answer."""
        return self.degrades_silently or (self.degrades and not self.degrades_only_if_canceled)

    @property
    def requires_second_disk(self) -> bool:
        """Whether a write must be on at least two disks, so that it can survive the destruction of one."""
        return self.count > 1 and self.replica_storage is Medium.DISK


class FailoverRules(Struct, frozen=True, kw_only=True):
    """How the system replaces a failed primary, and how long it takes to reconnect its nodes."""

    kind: Failover = Failover.AUTOMATIC
    """Who chooses the new primary: the nodes, an operator, or a pair of nodes together with a witness."""
    fenced_by_supervisor: bool = False
    """A former primary keeps answering until a separate process, such as Patroni, stops it. If a fault kills,
    pauses or slows down that process, stale reads are permitted."""
    refuses_lagging_replicas: bool = False
    """The system does not promote a replica that is far behind the failed primary, and waits for an operator
    instead. An example is Patroni's `maximum_lag_on_failover`."""
    election_terms: bool = False
    """`NodeStatus.epoch` is an election term, as in Raft: an epoch has at most one primary, and a node's epoch
    never decreases. `contract_for` sets this for `quorum` with automatic failover. Clear it if the epoch is
    anything else, such as the term of the last log entry."""
    epochs_survive_restart: bool = True
    """Clear this if a node's epoch may decrease, as when a restarted node learns it from a peer. With
    `election_terms`, Acked then still checks that an epoch has at most one primary."""
    reconnect_s: float | None = 0.0
    """How many seconds the servers may need to detect and replace a broken connection. This is the sum of the
    timeouts involved, or None if they are unknown."""


class ReadRules(Struct, frozen=True, kw_only=True):
    """What reads and transactions may return. A pending write is one that is still waiting for its copies."""

    visibility: Visibility = Visibility.ON_ACK
    """Whether a write is readable on the primary while it is pending, or only once it has its copies."""
    stale_reads: bool = False
    """Any read may return outdated data, even a read from the primary. Set this if a former primary may keep
    answering after a failover."""
    replicas_show_pending_writes: bool = False
    """A read from a replica may return a pending write, regardless of `visibility`."""
    peek_shows_pending_writes: bool = False
    """The operation `peek`, which reads one node's local state, may return a pending write, even one that later
    fails. Other read operations are not affected."""
    several_writers: bool = False
    """Nodes other than the primary may accept writes without forwarding them, as in circular replication. The
    writes that different nodes acknowledged may then have a different order on each node."""
    apply_delay_s: float = 0.0
    """How many seconds a replica may deliberately wait before it applies a write, as with PostgreSQL's
    `recovery_min_apply_delay`."""
    isolation: str = "strict-serializable"
    """The isolation level that transactions are checked against: `strict-serializable`, `serializable`,
    `snapshot-isolation`, `repeatable-read` or `read-committed`."""
    snapshot_reads: bool = False
    """A read-only transaction sees one consistent snapshot, even if `isolation` does not require that."""
    forbids_duplicates: bool = False
    """An element of the workload `set` must be returned only once. Otherwise duplicates are only counted."""
    partial_reads: bool = False
    """In a system without a primary, a node need not ever return all elements of the set, for example because
    it returns only those that it stores. Otherwise every node must return them within `recovery_s`."""


class StorageRules(Struct, frozen=True, kw_only=True):
    """The storage faults that the guarantee covers, and what survives a restart."""

    tolerates_damage: bool = True
    """Whether the guarantee covers a damaged record. The node may refuse to work until it is rebuilt."""
    tolerates_erasure: bool = True
    """Whether the guarantee covers an erased node that the adapter restarts under its old identity."""
    intact_after_disk_errors: bool = True
    """Whether a node's files must stay free of corruption after a failed flush or a full disk. Clear this if the
    node may have to be rebuilt. That permits no lost write."""
    flushed_survives_restart: bool = False
    """Whether `NodeStatus.flushed` survives a crash within an epoch. Report the role `unknown` while loading."""

    @property
    def tolerates_both(self) -> bool:
        """Whether the guarantee covers both damage and erasure."""
        return self.tolerates_damage and self.tolerates_erasure

    def untolerated(self, injections: Iterable[Injection]) -> list[Injection]:
        """Return the injections that the guarantee does not cover."""
        return [injection for injection in injections if not self._tolerates(injection)]

    def _tolerates(self, injection: Injection) -> bool:
        if injection.has_effect(*DAMAGE) and not self.tolerates_damage:
            return False
        # After a restore or a removal, no erased node returns under its old identity.
        keeps_identity = not (injection.is_restore or injection.has_effect(Effect.REMOVED))
        return self.tolerates_erasure or not (injection.has_effect(Effect.DISK_LOST) and keeps_identity)

    def describe(self, *, replicated: bool) -> str:
        """Return a sentence for reports. It mentions erasure only if other nodes have copies."""
        tolerated_by_fault = {"corrupted data on a disk": self.tolerates_damage}
        if replicated:
            tolerated_by_fault["an erased disk"] = self.tolerates_erasure
        covered = " and ".join(fault for fault, tolerated in tolerated_by_fault.items() if tolerated)
        uncovered = " or ".join(fault for fault, tolerated in tolerated_by_fault.items() if not tolerated)
        if not covered:
            return f"The guarantee does not cover {uncovered}."
        if not uncovered:
            return f"The guarantee covers {covered}."
        return f"The guarantee covers {covered}, but not {uncovered}."


class Contract(Struct, frozen=True, kw_only=True):
    """The guarantees of one replication mode on one cluster. Create a contract with `contract_for`."""

    mode: Mode
    """The replication mode, which determines when a write is acknowledged."""
    nodes: tuple[str, ...]
    """The names of the nodes that store data. A witness is not one of them."""
    copies: CopyRules
    """The copies that an acknowledged write must have."""
    failover: FailoverRules
    """How a failed primary is replaced."""
    reads: ReadRules
    """What reads and transactions may return."""
    permits: tuple[Permit, ...]
    """The events after which the loss of an acknowledged write is permitted."""
    guarantee: str
    """The text that completes the sentence "An acknowledged write is ..." in reports."""
    storage: StorageRules = StorageRules()
    """The storage faults that the guarantee covers."""

    def with_copies(self, **changes: object) -> Contract:
        """Return a contract in which the given fields of `CopyRules` are changed."""
        return replace(self, copies=replace(self.copies, **changes))

    def with_failover(self, **changes: object) -> Contract:
        """Return a contract in which the given fields of `FailoverRules` are changed."""
        return replace(self, failover=replace(self.failover, **changes))

    def with_reads(self, **changes: object) -> Contract:
        """Return a contract in which the given fields of `ReadRules` are changed."""
        return replace(self, reads=replace(self.reads, **changes))

    def with_storage(self, **changes: object) -> Contract:
        """Return a contract in which the given fields of `StorageRules` are changed."""
        storage = replace(self.storage, **changes)
        permits: tuple[Permit, ...] = tuple(
            permit for permit in self.permits if permit != Permit.STORAGE_FAULT
        )
        if not storage.tolerates_both:
            permits = (*permits, Permit.STORAGE_FAULT)
        return replace(self, storage=storage, permits=permits)

    def under(self, injections: Iterable[Injection]) -> Contract:
        """Return the contract for a run with these faults. A fault that defeats fencing permits stale reads."""
        unfencing_effects = [Effect.UNFENCED]
        if self.failover.fenced_by_supervisor:
            unfencing_effects += (Effect.PARTLY_KILLED, Effect.PAUSED, Effect.SLOWED)
        unfenced = any(injection.has_effect(*unfencing_effects) for injection in injections)
        return self.with_reads(stale_reads=True) if unfenced else self

    @property
    def has_primary(self) -> bool:
        """Whether one node at a time accepts the writes."""
        return self.failover.kind is not Failover.NONE

    @property
    def holds_elections(self) -> bool:
        """Whether a majority of the data nodes elects the primary, without an operator or a witness."""
        return self.failover.kind is Failover.AUTOMATIC

    @property
    def fenced(self) -> bool:
        """Whether a primary stops answering before another one takes over, as with leases."""
        return not self.reads.stale_reads and self.failover.kind is not Failover.MANUAL

    @property
    def spare(self) -> int:
        """The number of replicas that can fail while the primary still replicates and acknowledges writes.

        A primary that was elected automatically may also need a majority of the nodes to keep its lease.
        """
        elected = self.holds_elections and self.copies.count > 1
        return len(self.nodes) - max(self.copies.count, self._majority if elected else 0)

    @property
    def primary_reads(self) -> Reads:
        """The guarantee for reads from the primary.

        Without fencing, a replaced primary may keep answering with stale data. In `async`, a failover may lose a
        write that a read has already returned.
        """
        if not self.fenced:
            return Reads.STALE
        if self.reads.visibility is Visibility.ON_APPLY or self.mode is Mode.ASYNC:
            return Reads.RECENT
        return Reads.LINEARIZABLE

    @property
    def replica_reads(self) -> Reads:
        """The guarantee for reads from a replica. Staleness is bounded only if primary reads are never stale."""
        return Reads.STALE if self.primary_reads is Reads.STALE else Reads.BOUNDED

    @property
    def election(self) -> str:
        """A description of what the cluster needs to elect a primary."""
        match self.failover.kind:
            case Failover.NONE:
                return "nothing: there is no primary"
            case Failover.MANUAL:
                return "an operator: there are no automatic elections"
            case Failover.WITNESS:
                needs = ["two votes among the pair and its witness"]
            case Failover.AUTOMATIC:
                needs = [f"a majority ({self._majority} of {len(self.nodes)} nodes)"]
            case _:
                assert_never(self.failover.kind)
        match self.mode:
            case Mode.ASYNC | Mode.QUORUM:
                pass
            case Mode.SEMI_SYNC:
                needs.append(f"{self._logs_to_compare} logs, so that every write is in at least one of them")
            case Mode.SEMI_SYNC_MEMORY:
                needs.append(
                    f"the last primary, or {self._logs_to_compare} logs that no power cut has shortened"
                )
            case Mode.SYNC | Mode.HYBRID:
                needs.append(f"a log of {' or '.join(self.copies.required_nodes)}")
            case _:
                assert_never(self.mode)
        if self.copies.degrades:
            needs.append("after degraded acknowledgements, a node that was in sync")
        return "; ".join(needs)

    def elects(
        self, members: Collection[str], *, after_power_cut: Collection[str] = (), last: str | None = None
    ) -> bool:
        """Return whether these members, whose disks are intact, can elect a primary.

        A member may be a witness. The nodes in `after_power_cut` may have lost unflushed entries in a power cut.
        `last` names the most recent primary, whose log has every entry.
        """
        if len(members) < self._majority:
            return False
        data_members = set(members).intersection(self.nodes)
        match self.mode:
            case Mode.ASYNC | Mode.QUORUM:
                return True
            case Mode.SEMI_SYNC:
                return len(data_members) >= self._logs_to_compare
            case Mode.SEMI_SYNC_MEMORY:
                return (
                    last in members or len(data_members.difference(after_power_cut)) >= self._logs_to_compare
                )
            case Mode.SYNC | Mode.HYBRID:
                return not data_members.isdisjoint(self.copies.required_nodes)
            case _:
                assert_never(self.mode)

    def cover_all_writes(self, logs: Collection[str]) -> bool:
        """Return whether the replicas in `logs` together have every write that had to be replicated."""
        if self.copies.required_nodes:
            return not set(logs).isdisjoint(self.copies.required_nodes)
        return len(logs) >= (self._logs_to_compare if self.copies.count > 1 else 1)

    @property
    def _majority(self) -> int:
        witnesses = 1 if self.failover.kind is Failover.WITNESS else 0
        return (len(self.nodes) + witnesses) // 2 + 1

    @property
    def _logs_to_compare(self) -> int:
        """The number of logs that an election must compare to be certain to find every acknowledged write."""
        return len(self.nodes) - self.copies.count + 1

    def enough(self, *, primary: str, on_disk: Collection[str], in_memory: Collection[str] = ()) -> bool:
        """Return whether these copies are enough to acknowledge a write that is not marked as degraded."""
        holders = set(on_disk)
        if self.copies.replica_storage is Medium.MEMORY:
            holders |= set(in_memory)
        primary_has_required_copy = self.copies.any_majority or primary in on_disk
        return (
            primary_has_required_copy
            and len(holders) >= self.copies.count
            and holders.issuperset(self.copies.required_nodes)
        )


def contract_for(
    mode: Mode,
    nodes: tuple[str, ...],
    *,
    k: int = 1,
    required_nodes: tuple[str, ...] = (),
    degrades: bool = False,
    gives_up: bool = False,
    any_majority: bool = False,
    lossy_switchover: bool = False,
    visibility: Visibility = Visibility.ON_ACK,
    failover: Failover = Failover.AUTOMATIC,
) -> Contract:
    """Return the contract of `mode` on the data nodes `nodes`.

    - `k` is the number of replicas that must confirm each write in the semi-synchronous modes.
    - `required_nodes` are the nodes that must have each write in the modes `sync` (by default, all nodes) and
      `hybrid` (by default, the first two).
    - `gives_up` applies to `semi_sync_memory`. It means that an election stops waiting for the old primary after
      a timeout, even if no other node is certain to have every write.
    - `lossy_switchover` permits a planned switchover to lose the last writes. By default no mode permits that.
    - `degrades` and `any_majority` are described in `CopyRules`. `any_majority` applies only to `quorum` with at
      least three nodes.
    """
    any_majority = any_majority and mode is Mode.QUORUM and len(nodes) > 2
    permits: tuple[Permit, ...]
    match mode:
        case Mode.ASYNC:
            copies = 1
            required_nodes = ()
            permits = (Permit.FAILOVER_SUFFIX, Permit.PRIMARY_DISK_LOST)
            guarantee = "on the primary's own disk"
        case Mode.SEMI_SYNC:
            copies = k + 1
            required_nodes = ()
            permits = (Permit.HOLDERS_DISKS_LOST,)
            guarantee = f"on the disks of the primary and any {k} of its replicas"
        case Mode.SEMI_SYNC_MEMORY:
            copies = k + 1
            required_nodes = ()
            permits = (Permit.HOLDERS_DISKS_LOST, Permit.UNFLUSHED_COPIES_LOST)
            if gives_up:
                permits = (*permits, Permit.GAVE_UP_ON_PRIMARY)
            guarantee = f"on the primary's disk and in the memory of any {plural(k, 'replica')}"
        case Mode.SYNC:
            required_nodes = required_nodes or nodes
            copies = len(required_nodes)
            permits = (Permit.HOLDERS_DISKS_LOST,)
            guarantee = f"on the disks of the primary and of each of {', '.join(required_nodes)}"
            if set(required_nodes) == set(nodes):
                guarantee = f"on the disks of all nodes ({', '.join(nodes)})"
        case Mode.QUORUM:
            copies = len(nodes) // 2 + 1
            required_nodes = ()
            permits = (Permit.HOLDERS_DISKS_LOST,)
            guarantee = f"on the disks of a majority ({copies} of {len(nodes)})"
            if not any_majority:
                guarantee += ", the primary's included"
        case Mode.HYBRID:
            required_nodes = required_nodes or nodes[:2]
            copies = 2
            permits = (Permit.HOLDERS_DISKS_LOST,)
            guarantee = f"on both disks of the pair ({', '.join(required_nodes)})"
        case _:
            assert_never(mode)
    if lossy_switchover:
        permits = (*permits, Permit.SWITCHOVER_SUFFIX)
    copy_rules = CopyRules(
        count=copies,
        required_nodes=required_nodes,
        replica_storage=Medium.MEMORY if mode is Mode.SEMI_SYNC_MEMORY else Medium.DISK,
        any_majority=any_majority,
        degrades=degrades,
    )
    has_terms = mode is Mode.QUORUM and failover is Failover.AUTOMATIC
    return Contract(
        mode=mode,
        nodes=nodes,
        copies=copy_rules,
        failover=FailoverRules(kind=failover, election_terms=has_terms),
        reads=ReadRules(visibility=visibility),
        permits=(*permits, Permit.OPERATOR_PROMOTED_NON_HOLDER),
        guarantee=guarantee,
    )
