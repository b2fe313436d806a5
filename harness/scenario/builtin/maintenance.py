"""Defines the fault scenarios for routine maintenance, such as a switchover, a rolling restart or a rebuild.

A step's `bind` names it, and the target `$name` means the nodes of that step. The target `others` means the data
nodes that no named step has targeted. `next` is the first of them, with synchronous replicas first and the primary
last. `pin` returns a step named `old`, which keeps some clients connected to the current primary.

`harness.api.fault_scenario.ScenarioTiming` describes the durations, such as `beyond_s`, which outlasts all of the
system's timeouts. If `timing.manual` is true, the system has no automatic failover, so a step promotes a replica.
"""

from collections.abc import Iterator, Mapping
from functools import partial

from msgspec.structs import replace

from harness.api.contract import Failover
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
    destroyed_at_s,
    pin,
    without_successor,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.runbook import PROMOTE
from harness.api.steps import SUCCESSOR, Condition, FaultStep, Precondition, PreconditionKind

_DELAY = {"delay_ms": 50}
"""A network delay that keeps some writes in flight at all times, but is well below every timeout."""

_SHUTDOWN_DELAY = {"delay_ms": 120}
"""A network delay that is long enough to keep a write in flight while the primary is told to shut down."""

_TRICKLE = {"delay_ms": 100, "rate_kbps": 32}
"""A network link so slow that copying even a small database takes seconds."""

_BLANK_START_S = 20.0
"""How long a wiped replica may take to start copying data. MySQL must first initialize an empty database."""

_DATABASE = {"keep_coordinator": True}
"""The options with which `kill` spares a coordinator on the same machine, such as Patroni's etcd."""

_TURN_S = BRIEF_S + STEP_GAP_S
"""The planned time for restarting one node, excluding the wait for it to catch up."""


def _switchover(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Delay one replica's packets, and make that replica the primary right after a write is acknowledged."""
    yield _delay(timing, 0, LAG_S + STEP_GAP_S, writes_acknowledged(after="switchover"))
    yield FaultStep(
        fault="switchover",
        target="$lag",
        at_s=LAG_S,
        before=(writes_acknowledged(since="lag"),),
        when=Condition.ACKNOWLEDGED,
        bind="switchover",
    )


def _rolling_restart(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Restart the nodes one by one, waiting for each to catch up. Stop the primary last, with writes in flight."""
    replicas = len(timing.contract.nodes) - 1
    rejoined = tuple[Precondition, ...]()
    for number in range(replicas):
        name = f"turn-{number + 1}"
        yield replace(_stop(number * _TURN_S, BRIEF_S, name), before=rejoined, wait_s=timing.start_s)
        rejoined = (
            Precondition(PreconditionKind.CAUGHT_UP, of=name, after=name),
            Precondition(PreconditionKind.ACKNOWLEDGED, after=name),
        )
    if not replicas:
        yield _stop(0, BRIEF_S, "last")
        return
    at_s = replicas * _TURN_S
    delay = replace(_delay(timing, at_s, 2 * STEP_GAP_S), before=rejoined, options=_SHUTDOWN_DELAY)
    if timing.failover_timeout_s:  # Acked cannot delay the packets of a deployment
        delay = replace(delay, fault="slow", otherwise=None, options={})
    yield delay
    yield replace(
        _stop(at_s + STEP_GAP_S, BRIEF_S, "last"),
        target="$lag",
        before=(writes_acknowledged(since="lag"),),
    )


def _replicas_stopped(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Stop the replicas one by one, giving the system time to shrink its quorum, and then destroy the primary."""
    # `destroy_primary` expects the step that takes down the last replica to be named `alone`.
    names = [*(f"turn-{number}" for number in range(1, len(timing.contract.nodes) - 1)), "alone"]
    lost_s = len(names) * LAG_S
    yield pin(destroyed_at_s(lost_s))
    kept_writing: tuple[Precondition, ...] = ()
    for number, name in enumerate(names):
        yield replace(
            _stop(number * LAG_S, destroyed_at_s(lost_s) - number * LAG_S, name), before=kept_writing
        )
        kept_writing = (writes_attempted(name, timing.beyond_s, "old"),)
    yield from destroy_primary(timing, lost_s, *kept_writing, primary="$old", replicas_down=True)


def _stale_node_returns(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Kill the primary, and then all other nodes once a successor has acknowledged writes.

    The old primary restarts first, with stale data. The other nodes stay down until it has run for a while and
    clients have attempted writes on it.
    """
    all_dead_s = BRIEF_S + LAG_S
    old_back_s = all_dead_s + 2 * STEP_GAP_S
    all_back_s = old_back_s + LAG_S
    yield _kill("primary", 0, old_back_s, "old")
    if timing.manual:
        yield FaultStep(fault=PROMOTE, target=SUCCESSOR, at_s=BRIEF_S)
    yield replace(
        _kill("others", all_dead_s, all_back_s - all_dead_s, "rest"),
        before=(Precondition(PreconditionKind.SUCCESSOR, of="old", since="old", count=SOME_WRITES),),
        during=(
            *TOOK_EFFECT,
            Precondition(
                PreconditionKind.RAN,
                of="old",
                after="old",
                count=SOME_WRITES,
                seconds=round(timing.beyond_s, 3),
            ),
            Precondition(PreconditionKind.RETURNED, of="old", after="old"),
        ),
        wait_s=round(timing.bound_s + timing.start_s, 3),
    )
    yield FaultStep(
        fault="pin-clients", target="$old", at_s=all_dead_s + STEP_GAP_S, for_s=LAG_S + 2 * STEP_GAP_S
    )


def _replica_rebuilt(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Kill the primary during a replica's rebuild. Restart it after a failover, or once all timeouts expire."""
    dead_s = 3 * STEP_GAP_S
    away_s = LAG_S
    # How long a replica may be unresponsive before it is assumed to be copying data.
    silent_s = 3 * timing.calm_s if timing.real else timing.start_s
    if timing.manual or (timing.operated and timing.contract.failover.kind is Failover.AUTOMATIC):
        silent_s = max(silent_s, _BLANK_START_S)
    yield FaultStep(fault="disk-loss", target="next", at_s=0, for_s=2 * STEP_GAP_S, bind="wiped")
    yield FaultStep(fault="flaky", target="$wiped", at_s=STEP_GAP_S, for_s=dead_s + away_s, options=_TRICKLE)
    yield replace(
        _kill("last-primary", dead_s, away_s, "old"),
        before=(
            Precondition(PreconditionKind.REBUILDING, of="wiped", after="wiped", seconds=silent_s),
            writes_attempted("wiped", 0),
        ),
        until=None if timing.manual else Condition.ACKNOWLEDGED,
        wait_s=round(timing.beyond_s, 3),
    )
    if timing.manual:
        yield FaultStep(fault=PROMOTE, target=SUCCESSOR, at_s=dead_s + BRIEF_S, optional=True)


def _delay(timing: ScenarioTiming, at_s: float, for_s: float, *preconditions: Precondition) -> FaultStep:
    """Return a step named `lag` that delays the packets of one node."""
    return FaultStep(
        fault="flaky",
        otherwise="slow",
        target="next",
        at_s=at_s,
        for_s=for_s,
        during=preconditions,
        wait_s=timing.start_s,
        bind="lag",
        options=_DELAY,
    )


def _stop(at_s: float, for_s: float, name: str) -> FaultStep:
    return FaultStep(fault="stop", target="next", at_s=at_s, for_s=for_s, during=TOOK_EFFECT, bind=name)


def _kill(target: str, at_s: float, for_s: float, name: str) -> FaultStep:
    return FaultStep(
        fault="kill", target=target, at_s=at_s, for_s=for_s, during=TOOK_EFFECT, bind=name, options=_DATABASE
    )


_maintenance = partial(FaultScenario, group=Group.MAINTENANCE)

MAINTENANCE: Mapping[str, FaultScenario] = {
    "switchover": _maintenance(
        what="the primary hands over its role under load, while the new primary lags slightly",
        asks="does the old primary stop acknowledging writes first?",
        steps=_switchover,
        nodes=2,
        switchover=True,
    ),
    "rolling-restart": _maintenance(
        what="the nodes are restarted cleanly one at a time, ending with the primary",
        asks="does a shutdown acknowledge pending writes too early, or drop writes?",
        steps=_rolling_restart,
    ),
    "replicas-stopped": _maintenance(
        what="the replicas stop cleanly one by one, the primary is destroyed, and the replicas return",
        asks="does the primary end up acknowledging writes without any replica?",
        steps=_replicas_stopped,
        nodes=2,
        failover=True,
    ),
    "stale-node-returns": _maintenance(
        what="the primary crashes, a new primary accepts writes, all servers crash, and the old primary returns "
        "first",
        asks="does stale data overwrite newer data?",
        steps=_stale_node_returns,
        ruled_out=without_successor,
        nodes=2,
        failover=True,
    ),
    "replica-rebuilt": _maintenance(
        what="a replica is wiped, and the primary crashes during the rebuild and returns with its disk",
        asks="is the incomplete replica promoted?",
        steps=_replica_rebuilt,
        nodes=2,
        failover=True,
        may_wait=True,
    ),
}
"""The maintenance scenarios, by name."""
