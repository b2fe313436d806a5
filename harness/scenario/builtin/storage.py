"""Defines the table of storage faults and situations, from which the matrix and the fuzzer draw.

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

The steps of an entry are numbered by *turns*, which only determine their order, because the scenario's clock stops
while a step waits. They refer to each other by these names:

- `lagging` keeps down the replicas that a write does not need.
- `failed` makes the disk of a running server fail.
- `affected` crashes the node whose disk is tested.
- `intact` keeps down the other nodes that have the latest writes.

In a system without a primary, any node can restore a write, so a lagging node does not expose a loss. The
situation `REPLICA` therefore erases the other copies, and in the situation `PRIMARY` they return last.

See Alagappan and others, "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018).
"""

import enum
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.api.contract import Contract, Failover
from harness.api.events import Medium
from harness.api.fault_scenario import (
    BRIEF_S,
    LAG_S,
    SOME_WRITES,
    STEP_GAP_S,
    TOOK_EFFECT,
    FaultScenario,
    Group,
    ScenarioTiming,
    destroy_primary,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.runbook import POWER_CUT
from harness.api.steps import NOTHING, Condition, FaultStep, Precondition, PreconditionKind, Repeat

FILLING_S = 20
"""How long to wait for the system to need more space after its disk has been filled."""

_FULL_LOAD_CLIENTS = 32
"""With this many clients, a server flushes its log in batches, and some batches span two log files."""

_FLUSHING_CLIENTS = 16
"""A failed flush loses data only if it completes a block. This many clients soon fill one, even on a slow host."""

_WARM_UP_WRITES = 1000
"""After this many writes, a server with small log files has started several new ones."""

_LONGEST_FLUSH_S = 0.4
"""The longest delay of a flush on the intact node. A restart needs many flushes."""

_LAGGED = Precondition(PreconditionKind.ACKNOWLEDGED, since="lagging", count=4 * SOME_WRITES)
"""The lagging replicas miss this many writes, so that they lack the recent record that is damaged."""

_DATABASE = {"keep_coordinator": True}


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

    @property
    def needs_second_copy(self) -> bool:
        """Whether a copy on the primary's disk is not enough for a write to survive."""
        return self.fault.destroys_copy or self.situation is Situation.REPLICA


TABLE = tuple(
    Entry(fault, situation, continues)
    for fault in StorageFault
    for situation in Situation
    for continues in ((False, True) if fault.fails_requests else (False,))
)
"""All entries. `why_not_covered` says which of them apply to a system."""


def why_not_covered(entry: Entry, contract: Contract) -> str:
    """Return why the guarantees do not cover an entry, or "" if they do."""
    copies = contract.copies
    if entry.fault is StorageFault.DAMAGED_RECORD and not contract.storage.tolerates_damage:
        return "the guarantees do not cover a damaged record"
    if entry.fault is StorageFault.ERASED_DISK and not contract.storage.tolerates_erasure:
        return "the guarantees do not cover an erased node that returns under its old identity"
    if entry.needs_second_copy and (copies.count < 2 or copies.replica_storage is Medium.MEMORY):
        return "the mode does not guarantee a copy on a second disk"
    is_manual = contract.failover.kind is Failover.MANUAL
    if not contract.has_primary:
        erases_too_much = entry.fault.destroys_copy or not contract.storage.tolerates_erasure
        if entry.situation is Situation.REPLICA and erases_too_much:
            return "the guarantees do not cover the erasure of the other copies"
    elif entry.needs_second_copy and not (is_manual or _has_elections(contract)):
        return "the nodes do not choose their primary by a fixed majority"
    if entry.situation is Situation.EVERY_NODE and entry.fault is not StorageFault.TORN_WRITES:
        leaves_no_copy = entry.fault.destroys_copy or copies.resync_invalidates_copy
        if leaves_no_copy or copies.quorum_shrinks:
            return "the guarantees do not cover this fault on all nodes at once"
    return ""


def plan(entries: Sequence[Entry], timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Yield the steps of the entries, one entry after another. The guarantees must cover all of them.

    Each recovery is followed by more writes and by another crash, because a bad repair often shows only then.
    """
    start_s = 0.0
    recovered = tuple[Precondition, ...]()
    for number, entry in enumerate(entries, 1):
        first, *rest = sorted(_steps(entry, timing), key=lambda step: step.at_s)
        steps = [_numbered(step, number) for step in (first, *rest)]
        steps[0] = _after_recovery(steps[0], recovered, timing)
        for step in steps:
            yield replace(step, at_s=start_s + step.at_s - first.at_s)
        start_s += max(map(_ends_at_s, steps)) - first.at_s + STEP_GAP_S
        recovered = _recovered(steps)
    # A virtual machine needs a minute to boot, and a cluster whose quorum shrinks needs an operator.
    fault = "kill" if timing.slow_backend else POWER_CUT
    target = "primary" if timing.contract.copies.quorum_shrinks else "all"
    crash = FaultStep(fault=fault, target=target, at_s=start_s, for_s=BRIEF_S, when=Condition.ACKNOWLEDGED)
    yield _after_recovery(crash, recovered, timing)


def _steps(entry: Entry, timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Yield the steps of one entry."""
    if entry.situation is Situation.EVERY_NODE:
        yield from _hit(entry, timing, "all")
    elif not timing.contract.has_primary:
        yield from _hit_peer(entry, timing)
    elif _has_elections(timing.contract):
        yield from _return_before_intact_nodes(entry, timing)
    elif entry.situation is Situation.PRIMARY:
        yield from _restart_as_primary(entry, timing)
    elif entry.fault.destroys_copy:
        yield from _rejoin_and_outlive_primary(entry, timing)
    else:
        yield from _outlive_primary(entry, timing)


def _hit(entry: Entry, timing: ScenarioTiming, target: str, *before: Precondition) -> Iterator[FaultStep]:
    """Yield the steps that inject the storage fault, and keep its nodes down from turn 3 until turn 7.

    The first step waits for `before`. Turn 4 is free for the caller to take down other nodes.
    """
    fault = entry.fault
    crash = _step(POWER_CUT, target, 3, 7, bind="affected", before=before, when=Condition.ACKNOWLEDGED)
    if fault is StorageFault.TORN_WRITES:
        yield replace(crash, options={"volatile_cache": True}, otherwise=POWER_CUT, during=TOOK_EFFECT)
    elif fault.destroys_copy:
        yield replace(crash, fault="kill", options=_DATABASE)
        options = {"record": True} if fault is StorageFault.DAMAGED_RECORD else {}
        yield _step(fault.value, "$affected", 5, 6, options=options, during=TOOK_EFFECT)
    else:
        failure = _step(fault.value, target, 1, 2 if entry.continues else 4, bind="failed", before=before)
        if fault is StorageFault.FULL_DISK:
            during = (writes_attempted(None, LAG_S),)
            yield replace(failure, options={"within_s": FILLING_S}, during=during, optional=True)
        else:
            # If a correct primary stops at its error, its replicas have nothing more to flush.
            yield replace(failure, during=TOOK_EFFECT, optional=entry.situation is Situation.EVERY_NODE)
        # The crash comes soon, because a snapshot could replace the damaged part of the log.
        crash = replace(crash, target="$failed", when=None)
        if not entry.continues:
            yield replace(crash, before=(writes_attempted("failed", LAG_S),))
        elif timing.real and not timing.failover_timeout_s:
            # A correct server may keep running after the error, and refuse all writes until it is restarted.
            refused_s = round(timing.bound_s + timing.start_s / 4, 3)
            wrote_or_refused = replace(_had_time_to_elect("failed", timing), seconds=refused_s)
            yield replace(crash, before=(wrote_or_refused,), wait_s=_recovery_s(timing))
        else:
            yield replace(crash, before=(writes_acknowledged(after="failed"),))


def _hit_up_to_date_node(entry: Entry, timing: ScenarioTiming, *, lagging_until: int) -> Iterator[FaultStep]:
    """Take down the replicas that a write does not need, and then inject the fault on an up-to-date node."""
    role = "primary" if entry.situation is Situation.PRIMARY else "holder"
    if _can_lag(entry, timing):
        yield _kill("spare", 0, lagging_until, bind="lagging")
        yield from _hit(entry, timing, f"{role} - $lagging", _LAGGED)
    else:
        yield from _hit(entry, timing, role)


def _can_lag(entry: Entry, timing: ScenarioTiming) -> bool:
    """Return whether there are spare replicas, and whether the entry can proceed while they are down."""
    contract = timing.contract
    if entry.continues and entry.situation is Situation.PRIMARY and not timing.real:
        # The store's primary exits at the error. No election ends while all copies of a write could be missing.
        return 0 < contract.spare < contract.copies.count
    return contract.spare > 0


def _return_before_intact_nodes(entry: Entry, timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Let the affected node and the lagging ones try to elect a primary, before the intact nodes return."""
    yield from _hit_up_to_date_node(entry, timing, lagging_until=8)
    lags = _can_lag(entry, timing)
    others = "all - $affected - $lagging" if lags else "all - $affected"
    had_time = _had_time_to_elect("lagging" if lags else "affected", timing)
    wait_s = _recovery_s(timing)
    yield _kill(others, 4, 11, bind="intact", during=(had_time,), wait_s=wait_s)
    if entry.fault.destroys_copy:
        # A node that has lost its state may wait for all other nodes, and only then try to become the primary.
        delay_s = min(_LONGEST_FLUSH_S, timing.shortest_timeout_s or _LONGEST_FLUSH_S)
        slow = _step("slow-disk", "$intact", 10, 12, otherwise=NOTHING, optional=True, wait_s=wait_s)
        during = (_had_time_to_elect("intact", timing),)
        yield replace(slow, options={"delay_ms": round(1000 * delay_s)}, during=during)


def _hit_peer(entry: Entry, timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Make a cluster without a primary depend on the affected node, while a minority lags.

    All entries of a plan destroy copies only on the same nodes, which are too few to permit a loss.
    """
    nodes = timing.shuffled_nodes
    copies = timing.contract.copies.count
    lagging = nodes[max(copies, len(nodes) // 2 + 1) :]
    affected = nodes[1] if entry.fault.destroys_copy else nodes[0]
    if lagging:
        yield _kill("+".join(lagging), 0, 8, bind="lagging")
        yield from _hit(entry, timing, affected, _LAGGED)
    else:
        yield from _hit(entry, timing, affected)
    intact = [node for node in nodes if node not in (affected, *lagging)]
    if entry.situation is Situation.REPLICA:
        yield _kill("+".join(nodes[1:copies]), 4, 9, bind="intact")
        yield _step("disk-loss", "$intact", 5, 6, during=TOOK_EFFECT)
    elif intact:
        during = (_had_time_to_elect("affected", timing),)
        yield _kill("+".join(intact), 4, 9, bind="intact", during=during, wait_s=_recovery_s(timing))


def _restart_as_primary(entry: Entry, timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Restart the affected primary without a failover. An erased one is replaced after it has run for a while."""
    yield from _hit(entry, timing, "primary")
    if entry.fault is StorageFault.ERASED_DISK:
        cut, *rest = destroy_primary(timing, 8 * STEP_GAP_S, primary="$affected")
        had_time = _had_time_to_elect("affected", timing)
        if not timing.real:
            # The store's primary resumes by an election. An erased one needs two, because it has lost its epoch.
            had_time = replace(had_time, seconds=2 * had_time.seconds)
        yield _after_recovery(cut, (had_time,), timing)
        yield from rest


def _outlive_primary(entry: Entry, timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Destroy the primary while the affected replica is down, and no other replica has the latest writes."""
    yield from _hit_up_to_date_node(entry, timing, lagging_until=7)
    yield from destroy_primary(timing, 4 * STEP_GAP_S)


def _rejoin_and_outlive_primary(entry: Entry, timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Let the affected replica rejoin, and destroy the primary when no other replica has the latest writes.

    The guarantees do not cover the loss of two copies, so the replica must first catch up.
    """
    spares = timing.contract.spare
    hit = list(_hit(entry, timing, "holder - spare" if spares else "holder"))
    yield from hit
    ready = _recovered(hit)
    if spares:
        yield _after_recovery(_kill("spare", 8, 12, bind="lagging"), ready, timing)
        ready = (_LAGGED,)
    cut, *rest = destroy_primary(timing, 9 * STEP_GAP_S)
    yield _after_recovery(cut, ready, timing)
    yield from rest


def _has_elections(contract: Contract) -> bool:
    """Return whether a fixed majority of the nodes replaces the primary with a node that has its writes."""
    replicates = contract.copies.count > 1 and not contract.copies.quorum_shrinks
    return replicates and contract.failover.kind is Failover.AUTOMATIC


def _had_time_to_elect(name: str, timing: ScenarioTiming) -> Precondition:
    """Return a precondition: since step `name` ended, writes have resumed, or its nodes outlasted all timeouts."""
    seconds = round(timing.beyond_s, 3)
    return Precondition(PreconditionKind.RAN, of=name, after=name, count=SOME_WRITES, seconds=seconds)


def _recovered(steps: Sequence[FaultStep]) -> tuple[Precondition, ...]:
    """Return the preconditions that, after the last of these steps, writes resume and their nodes catch up."""
    named = [step for step in steps if step.bind]
    last = max(named, key=_ends_at_s).bind
    crashes = [step for step in named if step.fault in ("kill", POWER_CUT)]
    caught_up = [Precondition(PreconditionKind.CAUGHT_UP, of=step.bind, after=last) for step in crashes]
    return writes_acknowledged(after=last), *caught_up


def _after_recovery(
    step: FaultStep, recovered: tuple[Precondition, ...], timing: ScenarioTiming
) -> FaultStep:
    if not recovered:
        return step
    return replace(step, before=(*recovered, *step.before), wait_s=_recovery_s(timing))


def _recovery_s(timing: ScenarioTiming) -> float:
    """Return how long to wait for nodes that restart, elect a primary, reconnect and perhaps copy their data."""
    start_s = timing.start_s if timing.real or timing.slow_backend else timing.start_s / 4
    # A power cut closes no connection, so a replica notices it only when its own timeout expires.
    reconnect_s = timing.contract.failover.reconnect_s or 0
    return round(start_s + timing.bound_s + reconnect_s, 3)


def _numbered(step: FaultStep, number: int) -> FaultStep:
    """Append a number to the name of a step, and to each name that the step refers to."""

    def number_name(name: str | None) -> str | None:
        return name and f"{name}-{number}"

    def number_names(preconditions: tuple[Precondition, ...]) -> tuple[Precondition, ...]:
        return tuple(
            replace(old, of=number_name(old.of), since=number_name(old.since), after=number_name(old.after))
            for old in preconditions
        )

    return replace(
        step,
        bind=number_name(step.bind),
        target=step.target and re.sub(r"\$\w+", rf"\g<0>-{number}", step.target),
        before=number_names(step.before),
        during=number_names(step.during),
    )


def _step(fault: str, target: str, turn: int, until_turn: int, **fields: Any) -> FaultStep:
    """Return a step that is injected in one turn and healed in another."""
    for_s = (until_turn - turn) * STEP_GAP_S
    return FaultStep(fault=fault, target=target, at_s=turn * STEP_GAP_S, for_s=for_s, **fields)


_kill = partial(_step, "kill", options=_DATABASE)


def _ends_at_s(step: FaultStep) -> float:
    return step.at_s + (step.for_s or 0)


def _all_lose_power(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Cut the power repeatedly. One cut tests only the last writes, because a flush also covers earlier ones."""
    warmed_up = replace(writes_attempted(None, 3 * timing.calm_s), count=_WARM_UP_WRITES)
    (cut,) = _hit(Entry(StorageFault.TORN_WRITES, Situation.EVERY_NODE), timing, "all", warmed_up)
    # A deployment gets one cut, because a second can leave it unable to start, which would hide the loss.
    repeat = None if timing.failover_timeout_s else Repeat(times=4, within_s=8, pause_s=BRIEF_S)
    yield replace(cut, at_s=0, for_s=BRIEF_S, repeat=repeat)


def _covered_steps(entries: Sequence[Entry], timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Yield the steps of the entries that the guarantees cover."""
    if timing.failover_timeout_s:  # the guarantees of a deployment are unknown
        steps = list(_hit(entries[0], timing, "primary"))
        yield from (replace(step, at_s=step.at_s - steps[0].at_s) for step in steps)
        return
    covered = [entry for entry in entries if not why_not_covered(entry, timing.contract)]
    if timing.slow_backend:
        covered = list(dict.fromkeys(covered))
    if covered:
        yield from plan(covered, timing)


def _disk_fills(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Fill disks. If the system never needs more space, the scenario is not applicable."""
    entries = [
        Entry(StorageFault.FULL_DISK, Situation.PRIMARY),
        Entry(StorageFault.FULL_DISK, Situation.EVERY_NODE, continues=True),
    ]
    if not timing.contract.has_primary:
        # Peers restore what one node has lost, and a server may store its failed writes once it has space again.
        entries.append(Entry(StorageFault.FULL_DISK, Situation.EVERY_NODE))
    needed_room = Precondition(PreconditionKind.NEEDED_ROOM, count=SOME_WRITES)
    for step in _covered_steps(entries, timing):
        fills = step.fault == StorageFault.FULL_DISK.value
        yield replace(step, during=(needed_room, *step.during)) if fills else step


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
    small_files=True,
)

STORAGE: Mapping[str, FaultScenario] = {
    "flush-fails": _scenario(
        Entry(StorageFault.FAILED_FLUSH, Situation.PRIMARY, continues=True),
        # The second attempt is for a system whose snapshot has just replaced the damaged part of its log.
        *[Entry(StorageFault.FAILED_FLUSH, Situation.EVERY_NODE)] * 2,
        what="a flush fails on one node, and later on all nodes, which then lose power",
        asks="is a write acknowledged although its flush failed?",
        least_clients=_FLUSHING_CLIENTS,
    ),
    "disk-fills": FaultScenario(
        group=Group.DISKS,
        what="the disk fills up on one node, and later on all nodes, which then lose power",
        asks="is a partial write acknowledged, or left in the log?",
        steps=_disk_fills,
        small_files=True,
    ),
    "replica-disk-fails": _only_copy(
        Entry(StorageFault.FAILED_FLUSH, Situation.REPLICA),
        Entry(StorageFault.TORN_WRITES, Situation.REPLICA),
        Entry(StorageFault.FULL_DISK, Situation.REPLICA),
        what="the only replica that has the latest writes gets a flush error, a power cut or a full disk, "
        "and the primary then fails",
        asks="does a replica confirm only what it has stored?",
        small_files=True,
    ),
    "record-damaged": _only_copy(
        Entry(StorageFault.DAMAGED_RECORD, Situation.PRIMARY),
        Entry(StorageFault.DAMAGED_RECORD, Situation.REPLICA),
        what="a record is damaged on an up-to-date node, on which the cluster must then rely",
        asks="does a damaged log replace an intact one?",
    ),
    "disk-erased": _only_copy(
        # The primary comes first, because the first primary often has its role from its configuration.
        Entry(StorageFault.ERASED_DISK, Situation.PRIMARY),
        Entry(StorageFault.ERASED_DISK, Situation.REPLICA),
        what="the disk of an up-to-date node is erased, and the node returns before the intact ones",
        asks="does an empty log replace an intact one?",
    ),
}
"""The scenarios that consist of entries of the table, by name."""
