"""The failures of an ordinary day: an operator does planned work, or nodes return in the wrong order."""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from harness.api.contract import Failover
from harness.api.runbook import PROMOTE
from harness.api.system import SUCCESSOR
from harness.scenario.builtin.steps import (
    BEAT_S,
    BRIEF_S,
    LAG_S,
    SOME_WRITES,
    STRUCK,
    FaultScenario,
    Group,
    Pace,
    after_loss_s,
    lose_primary,
    pin,
    tried,
    without_successor,
)
from harness.scenario.scenario import Condition, FaultStep, Precondition, PreconditionKind

_DELAY = {"delay_ms": 50}
"""Keeps some writes on their way at every moment, and is well within every timeout."""

_SHUTDOWN_DELAY = {"delay_ms": 120}
"""The newest write must still be on its way when a busy host has delivered the signal."""

_TRICKLE = {"delay_ms": 100, "rate_kbps": 32}
"""Makes even the copy of a small database take seconds. Slow processes would not, so there is no fallback."""

_BLANK_START_S = 20.0
"""How long the operator may need before a copy begins. For MySQL, it first makes an empty database."""

_DATABASE = {"keep_coordinator": True}

_TURN_S = BRIEF_S + BEAT_S
"""The time of one node in a rolling restart, without the waits."""


def _switchover(pace: Pace) -> Iterator[FaultStep]:
    yield _delay(
        pace,
        0,
        LAG_S + BEAT_S,
        Precondition(PreconditionKind.ACKNOWLEDGED, after="switchover", count=SOME_WRITES),
    )
    yield FaultStep(
        fault="switchover",
        target="$lag",
        at_s=LAG_S,
        before=(Precondition(PreconditionKind.ACKNOWLEDGED, since="lag", count=SOME_WRITES),),
        when=Condition.ACKNOWLEDGED,
        bind="switchover",
    )


def _rolling_restart(pace: Pace) -> Iterator[FaultStep]:
    """A careful operator goes on once a node is back. The delay makes writes wait at the primary's shutdown."""
    replicas, back = len(pace.contract.nodes) - 1, tuple[Precondition, ...]()
    for number in range(replicas):
        name = f"turn-{number + 1}"
        yield replace(_stop(number * _TURN_S, BRIEF_S, name), before=back, wait_s=pace.start_s)
        back = (
            Precondition(PreconditionKind.CAUGHT_UP, of=name, after=name),
            Precondition(PreconditionKind.ACKNOWLEDGED, after=name),
        )
    if not replicas:
        yield _stop(0, BRIEF_S, "last")
        return
    at_s = replicas * _TURN_S
    yield replace(_delay(pace, at_s, 2 * BEAT_S), before=back, options=_SHUTDOWN_DELAY)
    yield replace(
        _stop(at_s + BEAT_S, BRIEF_S, "last"),
        target="$lag",
        before=(Precondition(PreconditionKind.ACKNOWLEDGED, since="lag", count=SOME_WRITES),),
    )


def _replicas_stopped(pace: Pace) -> Iterator[FaultStep]:
    """Each stop is given time to shrink the quorum. `replicas-down` waits for timeouts that nobody declared."""
    names = [*(f"turn-{number}" for number in range(1, len(pace.contract.nodes) - 1)), "alone"]
    lost_s = len(names) * LAG_S
    yield pin(after_loss_s(lost_s))
    went_on: tuple[Precondition, ...] = ()
    for number, name in enumerate(names):
        yield replace(_stop(number * LAG_S, after_loss_s(lost_s) - number * LAG_S, name), before=went_on)
        went_on = (tried(name, pace.beyond_s, "old"),)
    yield from lose_primary(pace, lost_s, *went_on, primary="$old")


def _stale_node_returns(pace: Pace) -> Iterator[FaultStep]:
    all_dead_s = BRIEF_S + LAG_S
    old_back_s = all_dead_s + 2 * BEAT_S
    all_back_s = old_back_s + LAG_S
    yield _kill("primary", 0, old_back_s, "old")
    if pace.manual:
        yield FaultStep(fault=PROMOTE, target=SUCCESSOR, at_s=BRIEF_S)
    yield replace(
        _kill("others", all_dead_s, all_back_s - all_dead_s, "rest"),
        before=(Precondition(PreconditionKind.SUCCESSOR, of="old", since="old", count=SOME_WRITES),),
        during=(
            *STRUCK,
            Precondition(
                PreconditionKind.RAN,
                of="old",
                after="old",
                count=SOME_WRITES,
                seconds=round(pace.beyond_s, 3),
            ),
            Precondition(PreconditionKind.RETURNED, of="old", after="old"),
        ),
        wait_s=round(pace.bound_s + pace.start_s, 3),
    )
    yield FaultStep(fault="pin-clients", target="$old", at_s=all_dead_s + BEAT_S, for_s=LAG_S + 2 * BEAT_S)


def _replica_rebuilt(pace: Pace) -> Iterator[FaultStep]:
    """The primary returns once a successor acknowledges writes, or after all timeouts."""
    dead_s, away_s = 3 * BEAT_S, LAG_S
    silent_s = 3 * pace.calm_s if pace.real else pace.start_s  # the store answers while it copies
    if pace.manual or (pace.operated and pace.contract.failover.kind is Failover.AUTOMATIC):
        silent_s = max(silent_s, _BLANK_START_S)
    yield FaultStep(fault="disk-loss", target="next", at_s=0, for_s=2 * BEAT_S, bind="wiped")
    yield FaultStep(fault="flaky", target="$wiped", at_s=BEAT_S, for_s=dead_s + away_s, options=_TRICKLE)
    yield replace(
        _kill("last-primary", dead_s, away_s, "old"),
        before=(
            Precondition(PreconditionKind.REBUILDING, of="wiped", after="wiped", seconds=silent_s),
            tried("wiped", 0),
        ),
        until=None if pace.manual else Condition.ACKNOWLEDGED,
        wait_s=round(pace.beyond_s, 3),
    )
    if pace.manual:
        yield FaultStep(fault=PROMOTE, target=SUCCESSOR, at_s=dead_s + BRIEF_S, optional=True)


def _delay(pace: Pace, at_s: float, for_s: float, *preconditions: Precondition) -> FaultStep:
    """Return the step that delays the packets of the next node, and names it `lag`."""
    return FaultStep(
        fault="flaky",
        otherwise="slow",
        target="next",
        at_s=at_s,
        for_s=for_s,
        during=preconditions,
        wait_s=pace.start_s,
        bind="lag",
        options=_DELAY,
    )


def _stop(at_s: float, for_s: float, name: str) -> FaultStep:
    return FaultStep(fault="stop", target="next", at_s=at_s, for_s=for_s, during=STRUCK, bind=name)


def _kill(target: str, at_s: float, for_s: float, name: str) -> FaultStep:
    return FaultStep(
        fault="kill", target=target, at_s=at_s, for_s=for_s, during=STRUCK, bind=name, options=_DATABASE
    )


PLANNED_WORK: Mapping[str, FaultScenario] = {
    "switchover": FaultScenario(
        group=Group.PLANNED_WORK,
        what="the primary hands over under load, while its successor lags a little",
        asks="does it stop acknowledging first?",
        steps=_switchover,
        nodes=2,
        switchover=True,
    ),
    "rolling-restart": FaultScenario(
        group=Group.PLANNED_WORK,
        what="each node stops cleanly and returns, the primary last",
        asks="does a shutdown acknowledge waiting writes, or drop some?",
        steps=_rolling_restart,
    ),
    "replicas-stopped": FaultScenario(
        group=Group.PLANNED_WORK,
        what="the replicas stop cleanly, one by one, the primary is lost, and they return",
        asks="does the quorum shrink to one?",
        steps=_replicas_stopped,
        nodes=2,
        failover=True,
    ),
    "stale-node-returns": FaultScenario(
        group=Group.PLANNED_WORK,
        what="the primary dies, a successor takes writes, all servers die, and the old primary returns first",
        asks="does old data win?",
        steps=_stale_node_returns,
        ruled_out=without_successor,
        nodes=2,
        failover=True,
    ),
    "replica-rebuilt": FaultScenario(
        group=Group.PLANNED_WORK,
        what="a replica is wiped, the primary dies during the copy, and returns with its disk",
        asks="is a half-made copy promoted?",
        steps=_replica_rebuilt,
        nodes=2,
        failover=True,
        may_wait=True,
    ),
}
"""These failures, by name."""
