"""Defines the built-in fault scenarios, which are sequences of faults that try to lose an acknowledged write.

A fault scenario asks the same question of every mode and system, but its faults and their targets may depend on
the mode's guarantee, and its waits scale with the system's timeouts. If the system has no automatic failover,
Acked promotes a replica as an operator would. Some steps wait for *preconditions*, such as "clients wrote during
the partition". If one is not met, the run is inconclusive.

An *isolated* node cannot reach the other nodes, but clients can still reach it. A *destroyed* node loses both its
power and its disk. The scenario's other faults stay active until the node has been destroyed.

Each function that takes a `ScenarioTiming` and yields steps defines one scenario. The target `$name` means the
nodes of the injection with that name. The fault `PIN` keeps some clients connected to its targets.
`docs/reference/scenarios.md` defines the other targets and the conditions.

In a `ScenarioTiming`, `calm_s` is how long the clients work before the first fault, `beyond_s` outlasts all of the
system's timeouts, and `alone_s` is how long a primary must run without replicas. In the contract, `copies.count`
is the number of nodes that must have a write, including the primary, and `spare` is the number of replicas that
can fail without blocking writes.

The seed chooses the `thresholds` of most scenarios. Those that test the log itself exclude the lower levels,
because a snapshot would replace the part of the log that they have damaged.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from harness import plugins
from harness.api.background import BackgroundWork, Level
from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Contract, Mode
from harness.api.events import Medium
from harness.api.fault_scenario import (
    BRIEF_S,
    DELAY,
    LAG_S,
    MOMENT_S,
    NEXT_WRITE,
    PIN,
    SOME_WRITES,
    FaultScenario,
    Group,
    ScenarioTiming,
    destroy_primary,
    heal,
    rejoin,
    restart,
    sleep,
    stored_alone,
    took_effect,
    without_successor,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.runbook import PROMOTE
from harness.api.steps import (
    NOTHING,
    SUCCESSOR,
    Check,
    Inject,
    Repeat,
    Step,
)
from harness.api.system import System
from harness.scenario import plugin_facts
from harness.scenario.builtin import latency, probe
from harness.scenario.builtin.backup_restored import BACKUP_RESTORED
from harness.scenario.builtin.elections import ELECTIONS
from harness.scenario.builtin.latency import LATENCY
from harness.scenario.builtin.leaderless import LEADERLESS
from harness.scenario.builtin.maintenance import MAINTENANCE
from harness.scenario.builtin.member_replaced import MEMBER_REPLACED
from harness.scenario.builtin.probe import PROBE
from harness.scenario.builtin.storage import ALL_LOSE_POWER, STORAGE, recovery_s

NONE = "none"
"""The baseline, which has no fault."""

CRASH_POINTS = "crash-points"

DISK_LOG = "disk-log"

COMBINATIONS = "combinations"
"""The scenario whose steps the package `combinations` generates. `planning` adds them."""

PRIMARY_DESTROYED = "primary-destroyed"

FLUSH_PENDING = "flush-pending"

MEASUREMENTS = frozenset((PROBE, LATENCY, NONE))
"""The scenarios that make no attempt to lose a write. The *probe* measures which nodes store a write before it is
acknowledged."""

UNSENT_S = 0.15
"""How long the primary is isolated before it loses power, so that it has writes that it has not replicated."""

BLOCKED_S = 40.0
"""How long to wait when a real database blocks writes, in case it acknowledges them after a hidden timeout."""

PENDING_MS = 1000
"""How long a flush is stalled, so that the power fails while it is pending."""

PENDING_CLIENTS = 4
"""The number of clients during slow flushes. It is low because each client may wait for the others' flushes."""

WAITING_CLIENTS = 24
"""The number of clients during brief failovers. Each has at most one request in progress."""

BRIEF_FAILOVERS_S = 6.0
"""There are at most as many brief failovers as the system's longest timeout fits into this time."""

CHECKPOINT_CUTS = 5
CHECKPOINT_CUTS_S = 15.0
"""The number of power cuts during checkpoints, and the time after which no further one begins."""

CHECKPOINT_WAIT_S = 5.0
"""How long each of these cuts waits for a checkpoint."""

COMBINATIONS_RATE = 60.0
"""The runs of `combinations` are long, and at a higher rate they would need much more processor time."""

_ISOLATED = {"shape": "isolated"}
_PRIMARY_ISOLATED = {"shape": "primary-isolated", "brief": True}


def of_system(system: str) -> Mapping[str, FaultScenario]:
    """Return the built-in fault scenarios, followed by the system's own. Raises UsageError or PluginError."""
    declared = plugins.load(System, system).traits.fault_scenarios
    built_in = FAULT_SCENARIOS if plugin_facts.has_primary(system) else WITHOUT_PRIMARY
    own = {name: scenario for name, scenario in declared.items() if name not in built_in}
    return {**built_in, **own}


def _without_lag(contract: Contract) -> str:
    if contract.spare or contract.copies.degrades_by_itself:
        return ""
    return "no replica can lag, because each write waits for all replicas"


def _without_waiting_writes(contract: Contract) -> str:
    return without_successor(contract) if contract.copies.count > 1 else "writes do not wait for a replica"


def _needs_operator_after_power_cut(contract: Contract) -> str:
    if contract.copies.quorum_shrinks:
        return "an operator must restart the cluster after each power cut"
    return ""


def why_power_cut_is_not_covered(contract: Contract) -> str:
    """Return why a cluster need not recover its writes by itself after all nodes lose power, or "" if it must."""
    if not contract.has_primary and contract.copies.replica_storage is Medium.MEMORY:
        return "an acknowledged write need not be on any disk"
    return _needs_operator_after_power_cut(contract)


def _crash_point_search_s(timing: ScenarioTiming) -> float:
    return min(75.0, 40 + 5 * timing.longest_timeout_s) if timing.real_database else 25.0


def usual(offered: Iterable[str]) -> tuple[str, ...]:
    """Return the default fault scenarios. The baseline is omitted, because the probe already serves as one."""
    return tuple(name for name in offered if name != NONE)


def _write_alone(timing: ScenarioTiming, seconds: float, primary: str = "old") -> Iterator[Step]:
    """Wait until, since the injection `alone`, the primary has acknowledged a write or has had the opportunity.

    If the mode needs no replica to acknowledge a write, the primary should not block. In such a mode, a real
    database gets extra time to answer, and the reference store (Acked's test database) must acknowledge a write.
    """
    waits = timing.contract.copies.count > 1
    if not (waits or timing.real_database):
        yield timing.require(Condition(ConditionKind.ACKNOWLEDGED, (primary,), since="alone"))
        return
    stored = stored_alone(timing, of=primary, since="alone")
    yield timing.require(stored)
    attempts_s = seconds if waits else max(seconds, stored.seconds)
    yield timing.require(writes_attempted(attempts_s, of=primary, since="alone"))


def _blocked_s(timing: ScenarioTiming) -> float:
    return max(timing.beyond_s, BLOCKED_S if timing.real_database else 0)


def _successor_wrote(
    *, since: str | None = None, after: str | None = None, count: int = SOME_WRITES
) -> Condition:
    return Condition(ConditionKind.SUCCESSOR, ("old",), since, after, count)


def _pin_clients_to_primary(timing: ScenarioTiming) -> Iterator[Step]:
    """Name the primary `old`, and keep some clients connected to it."""
    yield Inject(PIN, "primary", name="old")
    yield sleep(MOMENT_S)
    yield timing.require(NEXT_WRITE)


def _write_to_old_primary(timing: ScenarioTiming, after: str) -> Iterator[Step]:
    """Let the pinned clients attempt writes on the old primary, which has returned, and then release them."""
    yield sleep(BRIEF_S)
    if timing.real_database and timing.longest_timeout_s:
        yield timing.require(writes_attempted(timing.beyond_s, of="old", after=after))
    yield timing.require(Condition(ConditionKind.RETURNED, ("old",), after=after, count=2))
    yield heal("old")


def _nothing(timing: ScenarioTiming) -> Iterator[Step]:
    yield from ()


def _primary_restarts(timing: ScenarioTiming) -> Iterator[Step]:
    yield timing.require(NEXT_WRITE)
    yield from restart(Inject("kill", "primary", name="crash"))


def _early_power_cut(timing: ScenarioTiming) -> Iterator[Step]:
    """Cut the power once, before the kernel has flushed the files of the first start by itself."""
    yield timing.require(NEXT_WRITE)
    yield from restart(
        Inject("power-cut", "all", name="crash", options={"volatile_cache": True}, otherwise="power-cut")
    )


def _restart_all(timing: ScenarioTiming) -> Iterator[Step]:
    """Restart all nodes, so that the traced file operations include those of a recovery and an election."""
    yield timing.require(NEXT_WRITE)
    yield from restart(Inject("power-cut", "all", name="crash"))
    if BackgroundWork.CHECKPOINT in timing.certain_work:
        # The checkpoint that ends a recovery does not count, because no client writes during it.
        yield timing.require(writes_acknowledged(after="crash"), timing.bound_s + timing.start_s)
        yield timing.require(Condition(ConditionKind.CHECKPOINTED), timing.bound_s + timing.start_s)
    if timing.real_database:
        yield _cuts_in_checkpoints(timing, "direct-write", otherwise=NOTHING)
    if timing.overwritten_files:
        yield _cuts_in_checkpoints(timing, "flush")


def _cuts_in_checkpoints(timing: ScenarioTiming, at: str, otherwise: str | None = None) -> Step:
    """Cut a node's power while a checkpoint has overwritten pages, but has not flushed them.

    The cuts are optional, because the user's settings may prevent the moment `at`. Only some cuts tear a page.
    """
    moment = {"at": at, "file": timing.overwritten_files or "*", "within_s": CHECKPOINT_WAIT_S}
    target = "primary" if timing.contract.has_primary else timing.shuffled_nodes[0]
    cut = Inject(
        "power-cut", target, name="in-checkpoint", options=moment, otherwise=otherwise, optional=True
    )
    recovered = timing.prefer(NEXT_WRITE, timing.generous_s)
    return Repeat((recovered, cut, heal("in-checkpoint")), CHECKPOINT_CUTS, CHECKPOINT_CUTS_S)


def _restarts_with_few_copies(timing: ScenarioTiming) -> Iterator[Step]:
    """Restart the nodes that have the only copies of some writes, and then the primary alone.

    A server is most likely to remove a copy when it recovers its log, or when it follows a new primary.
    """
    contract = timing.contract
    has_spares = contract.has_primary and contract.spare and contract.copies.count > 1
    if has_spares:
        yield timing.require(NEXT_WRITE)
        yield Inject("kill", "spare", name="lagging")
        yield sleep(LAG_S)
        yield timing.require(writes_acknowledged(since="lagging"))
    yield timing.require(NEXT_WRITE)
    yield from restart(Inject("kill", "all - $lagging" if has_spares else "all", name="holders"))
    if has_spares:
        yield timing.prefer(writes_acknowledged(after="holders"))
        yield heal("lagging")
    yield timing.require(writes_acknowledged(after="holders"), timing.bound_s + timing.start_s)
    if has_spares and not timing.manual:
        yield from rejoin(timing, "lagging")
        yield timing.require(NEXT_WRITE)
        yield Inject("kill", "primary", name="old")
        yield timing.prefer(writes_acknowledged(since="old"))
        yield heal("old")


def _primary_destroyed(timing: ScenarioTiming) -> Iterator[Step]:
    """Isolate the primary briefly, so that it has writes that no replica has, and then destroy it."""
    unsent_s = min(UNSENT_S, timing.shortest_timeout_s / 4) or UNSENT_S
    yield timing.require(NEXT_WRITE)
    yield Inject("partition", "primary", name="alone", options=_PRIMARY_ISOLATED)
    yield sleep(unsent_s)
    yield from _write_alone(timing, unsent_s, primary="alone")
    yield from destroy_primary(timing, heal("alone"), primary="$alone")


def _primary_isolated(timing: ScenarioTiming) -> Iterator[Step]:
    yield from _pin_clients_to_primary(timing)
    yield Inject("partition", "$old", name="alone", options=_PRIMARY_ISOLATED)
    yield sleep(timing.alone_s)
    yield from _write_alone(timing, _blocked_s(timing))
    yield from destroy_primary(timing, heal("old", "alone"), primary="$old")


def _replicas_down(timing: ScenarioTiming) -> Iterator[Step]:
    yield from _pin_clients_to_primary(timing)
    yield Inject("kill", "replicas", name="alone", options={"keep_coordinator": True})
    yield sleep(timing.alone_s)
    yield from _write_alone(timing, _blocked_s(timing))
    yield from destroy_primary(timing, heal("old", "alone"), primary="$old", replicas_down="alone")
    yield took_effect("alone", len(timing.contract.nodes) - 1)


def _replica_lags(timing: ScenarioTiming) -> Iterator[Step]:
    """Isolate replicas that a write does not need, or else any one replica, and then destroy the primary."""
    target = "spare" if timing.contract.spare and timing.contract.copies.count > 1 else "replica"
    yield timing.require(NEXT_WRITE)
    yield Inject("partition", target, name="lag", options=_ISOLATED)
    yield sleep(LAG_S)
    if timing.is_deployment:
        # A deployment may wait for this replica, or need some seconds to choose another synchronous replica.
        yield timing.require(writes_attempted(timing.beyond_s, since="lag", count=1000))
    else:
        yield timing.require(writes_acknowledged(since="lag"))
    yield from destroy_primary(timing, heal("lag"))


def _flush_pending(timing: ScenarioTiming) -> Iterator[Step]:
    """Slow down the replicas' flushes, cut their power after an acknowledgement, and destroy the primary.

    If writes wait for replicas, the spare ones are isolated first, so that only the slow replicas get the latest
    writes.
    """
    waits = timing.contract.copies.count > 1
    has_spares = waits and timing.contract.spare
    delay_s = _pending_delay_s(timing)
    write_s = 5 * PENDING_MS / 1000  # SQLite can need five flushes for each acknowledgment
    yield timing.require(NEXT_WRITE)
    if has_spares:
        yield Inject("partition", "spare", name="lag", options=_ISOLATED)
        yield sleep(BRIEF_S)
        yield timing.require(writes_acknowledged(since="lag"))
    # The delay is optional, because none is needed if the replica never flushes.
    delay = {"delay_ms": round(delay_s * 1000)}
    yield Inject("slow-disk", "needed" if waits else "replicas", name="slow", options=delay, optional=True)
    yield sleep(BRIEF_S)
    tried = writes_attempted(2 * delay_s, since="slow")
    yield timing.prefer(tried, write_s)
    # Cut the power right after a write is acknowledged, when any delayed flush of that write is still pending.
    yield timing.prefer(NEXT_WRITE, write_s)
    yield Check(tried)
    yield Inject("power-cut", "$slow", name="off")
    yield heal("slow")
    yield sleep(2 * MOMENT_S)
    yield from destroy_primary(timing, heal("lag", "off") if has_spares else heal("off"))
    yield took_effect("off")


def _pending_delay_s(timing: ScenarioTiming) -> float:
    """Return the delay of each flush in `flush-pending`.

    On ext4, even a write to the page cache can wait for several delayed flushes. On fast machines, the reference
    store has a short lease. If a replica waits for longer, the primary steps down and acknowledges nothing.
    """
    if timing.real_database:
        return PENDING_MS / 1000
    return BRIEF_S if timing.slow_backend else BRIEF_S / 2


def _primary_paused(timing: ScenarioTiming) -> Iterator[Step]:
    yield from _pin_clients_to_primary(timing)
    yield Inject("pause", "$old", name="paused")
    yield sleep(BRIEF_S)
    if timing.manual:
        yield Inject(PROMOTE, SUCCESSOR)
    yield timing.require(_successor_wrote(since="paused"))
    yield heal("paused")
    yield from _write_to_old_primary(timing, after="paused")


def _logs_diverge(timing: ScenarioTiming) -> Iterator[Step]:
    """Let clients write to an isolated primary and to its successor, restart the successor, and then heal."""
    yield from _pin_clients_to_primary(timing)
    yield Inject("partition", "$old", name="alone", options=_PRIMARY_ISOLATED)
    yield sleep(BRIEF_S)
    if timing.manual:
        yield Inject(PROMOTE, SUCCESSOR)
    yield from _write_alone(timing, BRIEF_S)
    yield timing.require(_successor_wrote(since="alone"))
    yield from restart(Inject("kill", "new-primary", name="restart"))
    yield timing.require(_successor_wrote(after="restart"))
    yield heal("alone")
    yield from _write_to_old_primary(timing, after="alone")
    if BackgroundWork.LOG_TRUNCATION in timing.certain_work:
        truncated = Condition(ConditionKind.LOG_TRUNCATED, ("alone",), since="alone")
        yield timing.require(truncated, recovery_s(timing))


def _brief_failovers(timing: ScenarioTiming) -> Iterator[Step]:
    """Remove the primary only until it has been replaced, so that its clients still wait when it returns."""
    elects = timing.contract.holds_elections and timing.contract.mode is Mode.QUORUM and not timing.operated
    return _brief_elections(timing) if elects else _brief_isolation(timing)


def _kept_waiting(timing: ScenarioTiming, name: str) -> Condition:
    return Condition(ConditionKind.KEPT_WAITING, (name,), seconds=timing.patient_s)


def _brief_isolation(timing: ScenarioTiming) -> Iterator[Step]:
    """Isolate the primary only once, because an operator may have to rebuild it when its clients are released."""
    yield from _pin_clients_to_primary(timing)
    yield Inject("partition", "$old", name="alone", options=_PRIMARY_ISOLATED)
    yield sleep(BRIEF_S)
    if timing.manual:
        yield Inject(PROMOTE, SUCCESSOR, name="promotion")
        yield sleep(MOMENT_S)
    else:
        yield timing.prefer(Condition(ConditionKind.NEW_PRIMARY), timing.generous_s)
    yield heal("alone")
    yield Check(_kept_waiting(timing, "alone"))
    yield sleep(LAG_S)
    if timing.manual:
        yield took_effect("promotion")
    else:
        yield timing.require(_successor_wrote(since="alone", count=1))
    yield heal("old")


def _brief_elections(timing: ScenarioTiming) -> Iterator[Step]:
    """Isolate and pause the primary by turns, while some clients write through the replicas.

    The replicas may forward and retry those writes. A packet delay leaves more of them replicated but not yet
    acknowledged when the primary fails, and lets their retries arrive before the successor's first commit.
    """
    attempts = max(1, int(BRIEF_FAILOVERS_S / (timing.longest_timeout_s or timing.calm_s)))
    isolate = Inject("partition", "primary", name="old", options={**_ISOLATED, "brief": True})
    pause = Inject("pause", "primary", name="old")
    delay_ms = max(1, round(min(20, 1000 * timing.shortest_timeout_s / 20)))
    yield Inject(DELAY, "all", name="delay", options={"delay_ms": delay_ms}, otherwise=NOTHING)
    for number, removal in enumerate([isolate, pause, isolate, pause][:attempts]):
        if number:
            yield from rejoin(timing, "old")
        yield Inject(PIN, "replicas", name="pinned")
        yield sleep(BRIEF_S)
        yield timing.require(NEXT_WRITE)
        yield removal
        yield timing.prefer(Condition(ConditionKind.NEW_PRIMARY), timing.generous_s)
        yield heal("old")
        yield Check(_kept_waiting(timing, "old"), any_round=True)
        yield sleep(BRIEF_S)
        yield timing.require(_successor_wrote(since="old", count=1))
        yield heal("pinned")
    yield heal("delay")


_failover = partial(FaultScenario, nodes=2, failover=True)

FAULT_SCENARIOS: Mapping[str, FaultScenario] = {
    PROBE: FaultScenario(
        group=Group.NONE,
        what="each copy of a write is briefly delayed while clients keep writing",
        asks="what does an acknowledgement wait for?",
        steps=probe.steps,
        operation_timeout_s=probe.TIMEOUT_S,
        most_clients=probe.CLIENTS,
        thresholds=(),
    ),
    LATENCY: latency.SCENARIO,
    NONE: FaultScenario(
        group=Group.NONE, what="nothing fails", asks="the baseline", steps=_nothing, thresholds=()
    ),
    "primary-restarts": FaultScenario(
        what="the primary is killed, and restarts",
        asks="does it recover every acknowledged write from its log?",
        steps=_primary_restarts,
        thresholds=(Level.LOW,),
    ),
    "all-lose-power": ALL_LOSE_POWER,
    "early-power-cut": FaultScenario(
        what="all nodes lose power just after their first start",
        asks="were the files of the setup and of the first start flushed?",
        steps=_early_power_cut,
        unflushed_setup=True,
        thresholds=(Level.HIGH,),
    ),
    PRIMARY_DESTROYED: _failover(
        what="the primary is destroyed before it has replicated its latest writes",
        asks="did a replica have every acknowledged write?",
        steps=_primary_destroyed,
    ),
    "primary-isolated": _failover(
        group=Group.NETWORK,
        what="the primary is isolated for longer than its timeouts, then destroyed",
        asks="does the primary stop waiting for its replicas?",
        steps=_primary_isolated,
    ),
    "replicas-down": _failover(
        what="all replicas are down for longer than the primary's timeouts, then the primary is destroyed and "
        "the replicas return",
        asks="does the primary stop waiting for replicas that have disconnected?",
        steps=_replicas_down,
    ),
    "replica-lags": _failover(
        group=Group.NETWORK,
        what="a replica lags, and the primary is destroyed",
        asks="is an up-to-date replica promoted?",
        steps=_replica_lags,
        ruled_out=_without_lag,
        thresholds=(Level.LOW,),
        nodes=3,
    ),
    FLUSH_PENDING: _failover(
        group=Group.DISKS,
        what="the replicas that have the latest writes lose power during a flush, "
        "the primary is destroyed, and the replicas return",
        asks="were the replicas' copies on disk, and do they survive a restart?",
        steps=_flush_pending,
        operation_timeout_s=(PENDING_CLIENTS + 1) * PENDING_MS / 1000,
        most_clients=PENDING_CLIENTS,
        thresholds=(Level.HIGH,),
    ),
    "primary-paused": _failover(
        what="the primary is paused until a new primary accepts writes, then resumes",
        asks="is the old primary fenced?",
        steps=_primary_paused,
        ruled_out=without_successor,
    ),
    "logs-diverge": _failover(
        group=Group.NETWORK,
        what="the primary is isolated, a new primary accepts writes and restarts, and the partition heals",
        asks="is a divergent log truncated correctly?",
        steps=_logs_diverge,
        thresholds=(Level.HIGH,),
        tests_work=BackgroundWork.LOG_TRUNCATION,
        ruled_out=without_successor,
    ),
    "brief-failovers": _failover(
        group=Group.NETWORK,
        what="the primary is isolated or paused only until it has been replaced, while clients wait for it",
        asks="do the requests that outlast a failover get correct answers?",
        steps=_brief_failovers,
        ruled_out=_without_waiting_writes,
        patient_clients=True,
        least_clients=WAITING_CLIENTS,
    ),
    **STORAGE,
    CRASH_POINTS: FaultScenario(
        group=Group.DISKS,
        what="the power fails just before or after each distinct file operation, the rarest first",
        asks="are votes, snapshots and log compaction safe against a crash at any moment?",
        steps=_restart_all,
        search_s=_crash_point_search_s,
        thresholds=(Level.LOW,),
        tests_work=BackgroundWork.CHECKPOINT,
        ruled_out=_needs_operator_after_power_cut,
    ),
    DISK_LOG: FaultScenario(
        group=Group.DISKS,
        what="nodes restart while their disks are logged, and power cuts are replayed at the riskiest instants",
        asks="was every acknowledged write on enough disks at every instant?",
        steps=_restarts_with_few_copies,
        disk_log=True,
        thresholds=(Level.LOW,),
        ruled_out=why_power_cut_is_not_covered,
    ),
    **ELECTIONS,
    **MAINTENANCE,
    "backup-restored": BACKUP_RESTORED,
    "member-replaced": MEMBER_REPLACED,
    COMBINATIONS: FaultScenario(
        group=Group.GENERATED,
        what="generated rounds combine each fault with different moments, targets, durations and further failures",
        asks="does the guarantee hold in situations that the other scenarios leave out?",
        steps=_nothing,
        most_rate=COMBINATIONS_RATE,
        thresholds=(),
    ),
}
"""The fault scenarios that are available for every system with a primary, by name."""

_WITHOUT_ROLES = (
    PROBE, NONE, "all-lose-power", "early-power-cut", "flush-fails", "disk-fills", "record-damaged", "disk-erased",
    "partial-writes", CRASH_POINTS, DISK_LOG, COMBINATIONS,
)  # fmt: skip

WITHOUT_PRIMARY: Mapping[str, FaultScenario] = {
    **{name: FAULT_SCENARIOS[name] for name in _WITHOUT_ROLES},
    **LEADERLESS,
}
"""The fault scenarios that are available for every system without a primary."""

BUILT_IN: Mapping[str, FaultScenario] = {**FAULT_SCENARIOS, **LEADERLESS}
