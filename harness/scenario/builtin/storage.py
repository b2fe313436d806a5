"""Defines the table of storage faults and situations, from which the matrix's scenarios for disks draw.

Healthy replicas hide the storage bugs of one node. If a node ignores a failed flush, another node takes over with
an intact log, and the damaged log is soon overwritten. Each *situation* therefore makes the cluster depend on the
affected disk. An `Entry` of the table combines one storage fault with one situation, and `plan` turns a sequence
of entries into steps. The module knows only the contract, and nothing about a particular server.

For example, a damaged record on a replica gives these steps in a cluster with elections whose primary is n1:

1. n3 is killed. n1 and n2 acknowledge writes that n3 lacks.
2. n2 and n1 are killed, and a record on the disk of n2 is damaged.
3. n2 and n3 return. A correct n2 refuses to start or to lead. If it silently drops the rest of its log instead,
   the two nodes elect a primary that lacks acknowledged writes.
4. n1 returns with the only intact copy. Its disk is slow, so that it does not win an election by speed alone.
5. Acked rebuilds n2 if it has refused to start. The clients write again, and then all nodes lose power.

The injections of an entry have these names:

- `lagging` keeps down the replicas that a write does not need.
- `failed` makes the disk of a running server fail.
- `affected` crashes the node whose disk is tested.
- `intact` keeps down the other nodes that have the latest writes.

In a system without a primary, any node can restore a write, so a lagging node does not expose a loss. The
situation `REPLICA` therefore erases the other copies, and in the situation `PRIMARY` they return last.

See Alagappan and others, "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018).
"""

import enum
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.api.background import Level
from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Contract, Failover
from harness.api.fault_scenario import (
    BRIEF_S,
    LAG_S,
    MOMENT_S,
    NEXT_WRITE,
    SOME_WRITES,
    FaultScenario,
    Group,
    ScenarioTiming,
    destroy_primary,
    heal,
    rejoin,
    restart,
    sleep,
    took_effect,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.runbook import POWER_CUT
from harness.api.steps import (
    NOTHING,
    Check,
    Inject,
    Repeat,
    Step,
    Unmet,
    Wait,
)

FILLING_S = 20
"""How long to wait for the system to need more space after its disk has been filled."""

_BLOCK_FILLING_S = 3
"""How long one client may need to fill the last block of a growing log file."""

_BLOCK_WRITES = 200
"""This many short records fill a block. A slow server gets up to `FILLING_S` more seconds to write them."""

_FULL_LOAD_CLIENTS = 32
"""With this many clients, a server flushes its log in batches, and some batches span two log files."""

_FLUSHING_CLIENTS = 16
"""A failed flush loses data only if it completes a block. This many clients soon fill one, even on a slow host."""

_WARM_UP_WRITES = 1000
"""After this many writes, a server with small log files has started several new ones."""

_LONGEST_FLUSH_S = 0.4
"""The longest delay of a flush on the intact node. A restart needs many flushes."""

_LAGGED = writes_acknowledged(since="lagging", count=4 * SOME_WRITES)
"""The lagging replicas miss this many writes, so that they lack the recent record that is damaged."""

_DOWN_S = 0.2
"""How long a crashed node stays down if nothing else happens meanwhile."""

_POWER_CUTS = 5
_POWER_CUTS_S = 8.0
"""All nodes lose power at most this often, and only within this time."""

_CUT_WITH_CACHE = Inject(
    POWER_CUT, "all", name="affected", options={"volatile_cache": True}, otherwise=POWER_CUT
)

_kill = partial(Inject, "kill", options={"keep_coordinator": True})


class StorageFault(enum.Enum):
    """The rows of the table. The value is the name of the fault that is injected."""

    TORN_WRITES = POWER_CUT
    FAILED_FLUSH = "flush-error"
    FULL_DISK = "disk-full"
    DAMAGED_RECORD = "bit-rot"
    ERASED_DISK = "disk-loss"

    @property
    def destroys_copy(self) -> bool:
        """Whether even a correct server loses acknowledged writes from the affected disk."""
        return self in (StorageFault.DAMAGED_RECORD, StorageFault.ERASED_DISK)

    @property
    def fails_requests(self) -> bool:
        """Whether a running server receives an error from its disk."""
        return self in (StorageFault.FAILED_FLUSH, StorageFault.FULL_DISK)


class Situation(enum.Enum):
    """The columns of the table."""

    EVERY_NODE = enum.auto()
    """The fault affects every node, and all nodes then lose power."""
    PRIMARY = enum.auto()
    """The primary's disk holds the only reachable copy. Without elections, it restarts without a failover."""
    REPLICA = enum.auto()
    """A replica's disk holds the only reachable copy. Without elections, the primary is destroyed."""


class Entry(Struct, frozen=True):
    """One storage fault in one situation."""

    fault: StorageFault
    situation: Situation
    continues: bool = False
    """Whether the disk works again before the crash, so that the server appends after the failed write. A server
    that has exited is restarted, and finds the unflushed data in the page cache."""
    must_fill: bool = False
    """Whether the scenario is applicable only if, in one such entry, the server needs space on its full disk."""
    filling_s: float = FILLING_S
    filling_writes: int = SOME_WRITES
    """A server is taken to need no space on its full disk once it has had this time and this many writes."""
    in_turn: bool = False
    """For torn writes on every node: whether the nodes lose power one by one, each in the middle of a write."""

    @property
    def needs_second_copy(self) -> bool:
        """Whether a copy on the primary's disk is not enough for a write to survive."""
        return self.fault.destroys_copy or self.situation is Situation.REPLICA


def why_not_covered(entry: Entry, contract: Contract) -> str:
    """Return why the guarantees do not cover an entry, or "" if they do."""
    copies = contract.copies
    if entry.fault is StorageFault.DAMAGED_RECORD and not contract.storage.tolerates_damage:
        return "the guarantees do not cover a damaged record"
    if entry.fault is StorageFault.ERASED_DISK and not contract.storage.tolerates_erasure:
        return "the guarantees do not cover an erased node that returns under its old identity"
    if entry.needs_second_copy and not copies.requires_second_disk:
        return "the mode does not guarantee a copy on a second disk"
    is_manual = contract.failover.kind is Failover.MANUAL
    if not contract.has_primary:
        erases_too_much = entry.fault.destroys_copy or not contract.storage.tolerates_erasure
        if entry.situation is Situation.REPLICA and erases_too_much:
            return "the guarantees do not cover the erasure of the other copies"
    elif entry.needs_second_copy and not (is_manual or elects_node_with_all_writes(contract)):
        return "the nodes do not choose their primary by a fixed majority"
    if entry.situation is Situation.EVERY_NODE and entry.fault is not StorageFault.TORN_WRITES:
        leaves_no_copy = entry.fault.destroys_copy or copies.resync_invalidates_copy
        if leaves_no_copy or copies.quorum_shrinks:
            return "the guarantees do not cover this fault on all nodes at once"
    return ""


def plan(entries: Sequence[Entry], timing: ScenarioTiming) -> Iterator[Step]:
    """Yield the steps of the entries, one entry after another. The guarantees must cover all of them.

    Each recovery is followed by more writes and by another crash, because a bad repair often shows only then.
    """
    yield timing.require(NEXT_WRITE)
    for entry in entries:
        yield from _steps(entry, timing)
    # A virtual machine needs a minute to boot, and a cluster whose quorum shrinks needs an operator.
    fault = "kill" if timing.slow_backend else POWER_CUT
    target = "primary" if timing.contract.copies.quorum_shrinks else "all"
    yield timing.prefer(NEXT_WRITE, recovery_s(timing))
    yield Inject(fault, target, name="last")
    yield sleep(BRIEF_S)
    yield heal("last")


def _steps(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Yield the steps of one entry. They end when the cluster has recovered."""
    if entry.in_turn:
        yield from _tear_every_log(timing)
    elif entry.situation is Situation.EVERY_NODE:
        yield from _crash_and_restart(entry, timing, "all")
        yield from _recover(timing, "affected")
    elif not timing.contract.has_primary:
        yield from _depend_on_peer(entry, timing)
    elif elects_node_with_all_writes(timing.contract):
        yield from _return_before_intact_nodes(entry, timing)
    elif entry.situation is Situation.PRIMARY:
        yield from _restart_as_primary(entry, timing)
    elif entry.fault.destroys_copy:
        yield from _rejoin_and_outlive_primary(entry, timing)
    else:
        yield from _outlive_primary(entry, timing)


def _tear_every_log(timing: ScenarioTiming) -> Iterator[Step]:
    """Tear a write on each node, and let the node append to its log again.

    A server that keeps the torn record cannot read the later ones at its next start. No node restarts twice here,
    because its peers would then repair its log before the crash of all nodes.
    """
    for node in timing.shuffled_nodes:
        yield from restart(Inject(POWER_CUT, node, name="affected", options={"tear": True}), _DOWN_S)
        yield from _recover(timing, "affected")


def _return_before_intact_nodes(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Let the affected node and the lagging ones try to elect a primary, before the intact nodes return."""
    returning = ("affected", "lagging") if _can_lag(entry, timing) else ("affected",)
    yield from _crash_up_to_date_node(entry, timing)
    yield _kill(" - $".join(("all", *returning)), name="intact")
    yield from _destroy_copy(entry)
    yield from map(heal, returning)
    if entry.fault.destroys_copy:
        # A node that has lost its state may wait for all other nodes, and only then try to become the primary.
        delay_s = min(_LONGEST_FLUSH_S, timing.shortest_timeout_s or _LONGEST_FLUSH_S)
        delay = {"delay_ms": round(1000 * delay_s)}
        yield Inject("slow-disk", "$intact", name="slow", options=delay, otherwise=NOTHING, optional=True)
    yield _await_election(timing, returning[-1])
    yield heal("intact")
    if entry.fault.destroys_copy:
        yield _await_election(timing, "intact")
        yield heal("slow")
    yield from _recover(timing, *returning, "intact")


def _depend_on_peer(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Make a cluster without a primary depend on the affected node, while a minority lags.

    All entries of a plan destroy copies only on the same nodes, which are too few to permit a loss.
    """
    nodes = timing.shuffled_nodes
    copies = timing.contract.copies.count
    erases_others = entry.situation is Situation.REPLICA
    lagging = nodes[max(copies, len(nodes) // 2 + 1) :]
    affected = nodes[1] if entry.fault.destroys_copy else nodes[0]
    intact = (
        nodes[1:copies] if erases_others else [node for node in nodes if node not in (affected, *lagging)]
    )
    returned = ["affected", "lagging"] if lagging else ["affected"]
    if lagging:
        yield _kill("+".join(lagging), name="lagging")
        yield timing.require(_LAGGED)
    yield from _crash(entry, timing, affected)
    if intact:
        yield _kill("+".join(intact), name="intact")
    yield from _destroy_copy(entry)
    if erases_others:
        yield from restart(Inject("disk-loss", "$intact", name="erased"), MOMENT_S)
    yield from map(heal, returned)
    if intact:
        if not erases_others:
            yield _await_election(timing, "affected")
        yield heal("intact")
        returned.append("intact")
    yield from _recover(timing, *returned)


def _restart_as_primary(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Restart the affected primary without a failover. An erased one is replaced after it has run for a while."""
    yield from _crash_and_restart(entry, timing, "primary")
    if entry.fault is StorageFault.ERASED_DISK:
        # The store's primary resumes by an election. An erased one needs two, because it has lost its epoch.
        elections = 1 if timing.real_database else 2
        yield _await_election(timing, "affected", elections * timing.beyond_s)
        yield from destroy_primary(timing, primary="$affected")
        yield from _recover(timing, "destroyed")
    else:
        yield from _recover(timing, "affected")


def _outlive_primary(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Destroy the primary while the affected replica is down, and no other replica has the latest writes."""
    returning = ("affected", "lagging") if _can_lag(entry, timing) else ("affected",)
    yield from _crash_up_to_date_node(entry, timing)
    yield from destroy_primary(timing, heal(*returning))
    yield from _recover(timing, *returning, "destroyed")


def _rejoin_and_outlive_primary(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Let the affected replica rejoin, and destroy the primary when no other replica has the latest writes.

    The guarantees do not cover the loss of two copies, so the replica must first catch up.
    """
    spares = timing.contract.spare
    yield from _crash_and_restart(entry, timing, "holder - spare" if spares else "holder")
    yield from _recover(timing, "affected")
    if spares:
        yield _kill("spare", name="lagging")
        yield timing.require(_LAGGED, recovery_s(timing))
        yield from destroy_primary(timing, heal("lagging"))
        yield from _recover(timing, "affected", "lagging", "destroyed")
    else:
        yield from destroy_primary(timing)
        yield from _recover(timing, "affected", "destroyed")


def _crash_up_to_date_node(entry: Entry, timing: ScenarioTiming) -> Iterator[Step]:
    """Take down the replicas that a write does not need, and then crash an up-to-date node."""
    target = "primary" if entry.situation is Situation.PRIMARY else "holder"
    if _can_lag(entry, timing):
        yield _kill("spare", name="lagging")
        yield timing.require(_LAGGED)
        target += " - $lagging"
    yield from _crash(entry, timing, target)


def _crash_and_restart(entry: Entry, timing: ScenarioTiming, target: str) -> Iterator[Step]:
    yield from _crash(entry, timing, target)
    yield from _destroy_copy(entry)
    yield sleep(_DOWN_S)
    yield heal("affected")


def _crash(entry: Entry, timing: ScenarioTiming, target: str) -> Iterator[Step]:
    """Crash `target` under the name `affected`. If the fault affects a running server, inject it first."""
    if entry.fault.fails_requests:
        yield from _fail_disk_and_crash(entry, timing, target)
        return
    yield timing.prefer(NEXT_WRITE)
    if entry.fault.destroys_copy:
        yield _kill(target, name="affected")
    else:
        yield replace(_CUT_WITH_CACHE, target=target)
        yield took_effect("affected")


def _fail_disk_and_crash(entry: Entry, timing: ScenarioTiming, target: str) -> Iterator[Step]:
    """Make a disk fail, and cut its power soon, because a snapshot could replace the damaged part of the log."""
    is_full = entry.fault is StorageFault.FULL_DISK
    options = {"within_s": entry.filling_s} if is_full else {}
    # If a correct primary stops at its flush error, its replicas have nothing more to flush.
    optional = is_full or entry.situation is Situation.EVERY_NODE
    cut = Inject(POWER_CUT, "$failed", name="affected")
    yield Inject(entry.fault.value, target, name="failed", options=options, optional=optional)
    yield sleep(2 * MOMENT_S)
    if is_full:
        # The first error may concern only the preallocation of a file, so the disk stays full until writes stop.
        stopped = Condition(
            ConditionKind.OUT_OF_ROOM, ("failed",), since="failed", count=entry.filling_writes
        )
        yield timing.prefer(stopped, FILLING_S)
        if entry.must_fill:
            yield Check(stopped, any_round=True)
    if is_full or not entry.continues:
        yield timing.require(writes_attempted(LAG_S, since="failed"))
    if entry.continues:
        yield heal("failed")
        yield from _await_further_writes(timing)
        yield cut
    else:
        yield cut
        yield heal("failed")
    if entry.must_fill:
        yield Check(Condition(ConditionKind.NEEDED_ROOM, ("failed",), count=SOME_WRITES), any_round=True)
    elif not is_full:
        yield took_effect("failed")


def _await_further_writes(timing: ScenarioTiming) -> Iterator[Step]:
    """Wait until the affected nodes have appended to their logs. If not, the power cut may still reveal a loss."""
    # A correct server may keep running after the error, and refuse all writes until it is restarted.
    may_refuse = timing.real_database and not timing.is_deployment
    seconds = round(timing.generous_s, 3)
    stored = Condition(
        ConditionKind.STORED_AGAIN, ("failed",), after="failed", count=SOME_WRITES, seconds=seconds
    )
    yield sleep(MOMENT_S)
    yield timing.prefer(stored, recovery_s(timing))
    yield Check(stored)
    if not may_refuse:
        yield timing.prefer(writes_acknowledged(after="failed"), timing.generous_s)
        yield Check(writes_acknowledged(after="failed"))


def _destroy_copy(entry: Entry) -> Iterator[Step]:
    """If the fault affects a disk at rest, inject it on the crashed node. Its heal does not undo the damage."""
    if entry.fault.destroys_copy:
        options = {"record": True} if entry.fault is StorageFault.DAMAGED_RECORD else {}
        yield Inject(entry.fault.value, "$affected", name="damage", options=options)
        yield heal("damage")
        yield took_effect("damage")


def _await_election(timing: ScenarioTiming, name: str, seconds: float | None = None) -> Wait:
    """Return a wait until, after the heal of `name`, writes resume or its nodes have outlasted all timeouts."""
    seconds = round(seconds or timing.beyond_s, 3)
    ran = Condition(ConditionKind.RAN, (name,), after=name, count=SOME_WRITES, seconds=seconds)
    return timing.require(ran, recovery_s(timing))


def _recover(timing: ScenarioTiming, *names: str) -> Iterator[Step]:
    return rejoin(timing, *names, within_s=recovery_s(timing))


def _can_lag(entry: Entry, timing: ScenarioTiming) -> bool:
    """Return whether there are spare replicas, and whether the entry can proceed while they are down."""
    contract = timing.contract
    if entry.continues and entry.situation is Situation.PRIMARY and not timing.real_database:
        # The store's primary exits at the error. No election ends while all copies of a write could be missing.
        return 0 < contract.spare < contract.copies.count
    return contract.spare > 0


def elects_node_with_all_writes(contract: Contract) -> bool:
    """Return whether a fixed majority of the nodes replaces the primary with a node that has its writes."""
    replicates = contract.copies.count > 1 and not contract.copies.quorum_shrinks
    return replicates and contract.holds_elections


def recovery_s(timing: ScenarioTiming) -> float:
    """Return how long to wait for nodes that restart, elect a primary, reconnect and perhaps copy their data."""
    start_s = timing.start_s if timing.real_database or timing.slow_backend else timing.start_s / 4
    # A power cut closes no connection, so a replica notices it only when its own timeout expires.
    reconnect_s = timing.contract.failover.reconnect_s or 0
    return round(start_s + timing.bound_s + reconnect_s, 3)


def _all_lose_power(timing: ScenarioTiming) -> Iterator[Step]:
    """Cut the power repeatedly. One cut tests only the last writes, because a flush also covers earlier ones."""
    yield timing.require(writes_attempted(2 * timing.calm_s, count=_WARM_UP_WRITES))
    yield timing.require(NEXT_WRITE)
    if timing.is_deployment:
        # A deployment gets one cut, because a second can leave it unable to start, which would hide the loss.
        yield from restart(_CUT_WITH_CACHE)
        return
    # If this wait is not met, the time for further cuts is up.
    recovered = Wait(NEXT_WRITE, _POWER_CUTS_S, Unmet.SKIP)
    yield Repeat(
        (*restart(_CUT_WITH_CACHE), recovered, sleep(BRIEF_S), recovered), _POWER_CUTS, _POWER_CUTS_S
    )


def _covered_steps(entries: Sequence[Entry], timing: ScenarioTiming) -> Iterator[Step]:
    """Yield the steps of the entries that the guarantees cover."""
    if timing.is_deployment:  # the guarantees of a deployment are unknown
        yield timing.require(NEXT_WRITE)
        yield from _crash_and_restart(entries[0], timing, "primary")
        return
    covered = [entry for entry in entries if not why_not_covered(entry, timing.contract)]
    if timing.slow_backend:
        covered = list(dict.fromkeys(covered))
    if covered:
        yield from plan(covered, timing)


def _disk_fills(timing: ScenarioTiming) -> Iterator[Step]:
    """Fill disks. If the system never needs more space, the scenario is not applicable."""
    entries = [
        Entry(StorageFault.FULL_DISK, Situation.PRIMARY),
        Entry(StorageFault.FULL_DISK, Situation.EVERY_NODE, continues=True),
    ]
    if not timing.contract.has_primary:
        # Peers restore what one node has lost, and a server may store its failed writes once it has space again.
        entries.append(Entry(StorageFault.FULL_DISK, Situation.EVERY_NODE))
    yield from _covered_steps([replace(entry, must_fill=True) for entry in entries], timing)


def _partial_writes(timing: ScenarioTiming) -> Iterator[Step]:
    """Shorten writes with full disks, and then tear one on each node."""
    filling = partial(Entry, StorageFault.FULL_DISK, filling_s=_BLOCK_FILLING_S, filling_writes=_BLOCK_WRITES)
    entries = [
        filling(Situation.REPLICA),
        filling(Situation.PRIMARY),
        filling(Situation.PRIMARY, continues=True),
        Entry(StorageFault.TORN_WRITES, Situation.EVERY_NODE, in_turn=True),
    ]
    yield from _covered_steps(entries, timing)
    yield Check(Condition(ConditionKind.SHORTENED))
    yield Check(Condition(ConditionKind.TORN))


def _why_none_is_covered(entries: Sequence[Entry], contract: Contract) -> str:
    reasons = [why_not_covered(entry, contract) for entry in entries]
    return reasons[0] if all(reasons) else ""


def _scenario(*entries: Entry, **fields: Any) -> FaultScenario:
    """Return a scenario that consists of those entries that the guarantees cover."""
    ruled_out = partial(_why_none_is_covered, entries)
    return FaultScenario(
        group=Group.DISKS, steps=partial(_covered_steps, entries), ruled_out=ruled_out, **fields
    )


_only_copy = partial(_scenario, nodes=2, failover=True, may_wait=True)

ALL_LOSE_POWER = FaultScenario(
    what="all nodes lose power at once under full load",
    asks="was every acknowledged write flushed to disk?",
    steps=_all_lose_power,
    least_clients=_FULL_LOAD_CLIENTS,
    full_load=True,
    long_keys=True,
    thresholds=(Level.MIDDLE,),
)

STORAGE: Mapping[str, FaultScenario] = {
    "flush-fails": _scenario(
        Entry(StorageFault.FAILED_FLUSH, Situation.PRIMARY, continues=True),
        # The second attempt is for a system whose snapshot has just replaced the damaged part of its log.
        *[Entry(StorageFault.FAILED_FLUSH, Situation.EVERY_NODE)] * 2,
        what="a flush fails on one node, and later on all nodes, which then lose power",
        asks="is a write acknowledged although its flush failed?",
        least_clients=_FLUSHING_CLIENTS,
        thresholds=(Level.HIGH,),
    ),
    "disk-fills": FaultScenario(
        group=Group.DISKS,
        what="the disk fills up on one node, and later on all nodes, which then lose power",
        asks="is a partial write acknowledged, or left in the log?",
        steps=_disk_fills,
        long_keys=True,
        thresholds=(Level.MIDDLE,),
    ),
    "replica-disk-fails": _only_copy(
        Entry(StorageFault.FAILED_FLUSH, Situation.REPLICA),
        Entry(StorageFault.TORN_WRITES, Situation.REPLICA),
        Entry(StorageFault.FULL_DISK, Situation.REPLICA),
        what="the only replica that has the latest writes gets a flush error, a power cut or a full disk, "
        "and the primary then fails",
        asks="does a replica confirm only what it has stored?",
        long_keys=True,
        thresholds=(Level.MIDDLE,),
    ),
    "partial-writes": FaultScenario(
        group=Group.DISKS,
        what="full disks and power cuts leave partial records in the logs, and more writes and crashes follow",
        asks="is a partial record acknowledged, or does it hide later records?",
        steps=_partial_writes,
        growing_log=True,
        # With more clients, the write after a short one would fail before the server acknowledges either.
        most_clients=1,
        long_keys=True,
        thresholds=(Level.HIGH,),
    ),
    "record-damaged": _only_copy(
        Entry(StorageFault.DAMAGED_RECORD, Situation.PRIMARY),
        Entry(StorageFault.DAMAGED_RECORD, Situation.REPLICA),
        what="a record is damaged on an up-to-date node, on which the cluster must then rely",
        asks="does a damaged log replace an intact one?",
        thresholds=(Level.HIGH,),
    ),
    "disk-erased": _only_copy(
        # The primary comes first, because the first primary often has its role from its configuration.
        Entry(StorageFault.ERASED_DISK, Situation.PRIMARY),
        Entry(StorageFault.ERASED_DISK, Situation.REPLICA),
        what="the disk of an up-to-date node is erased, and the node returns before the intact ones",
        asks="does an empty log replace an intact one?",
        # A node that has recently saved a snapshot may be unable to discard its log, which would hide the problem.
        thresholds=(Level.MIDDLE, Level.HIGH),
    ),
}
"""The scenarios that consist of entries of the table, by name."""
