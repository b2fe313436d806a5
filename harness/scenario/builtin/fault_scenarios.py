"""The *failures*: sequences of faults that each attack one thing on which an acknowledgement rests.

A failure has the same steps for every mode, system and backend. Only its waits follow the system's
timeouts, and Acked acts as the operator of a system that can't replace its own primary. The *preconditions* of the
steps say what must have happened for the failure to have asked its question.

*Cut off* means from the other nodes: the clients still write. *Lost* means that the power and the disk
are gone before any other fault heals.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from msgspec.structs import replace

from harness import plugins
from harness.api.contract import Contract
from harness.api.planning import OwnFaultScenario
from harness.api.runbook import PROMOTE
from harness.api.system import SUCCESSOR, System
from harness.scenario.builtin import probe
from harness.scenario.builtin.maintenance import PLANNED_WORK
from harness.scenario.builtin.probe import PROBE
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

NONE = "none"
"""The baseline, which has no fault."""

WITHOUT_FAULTS = frozenset((PROBE, NONE))
"""The test cases in which nothing fails. They never count as failures that a system has passed."""


UNSENT_S = 0.15
"""How long the links of a machine fail before its power does."""

BLOCKED_S = 40.0
"""How long a real database that blocks is left alone at least. It may give up at a time that nobody declared."""


FILLING_S = 20
"""How long the clients write to a full disk at most, until the system needs room."""

PENDING_MS = 1000
"""How long a flush is stalled, so that the power fails while it is pending."""

PENDING_CLIENTS = 4
"""So many clients write meanwhile. A server may flush for each in turn, and the last must get its answer."""

_ISOLATED = {"shape": "isolated"}


def of_system(system: str) -> Mapping[str, FaultScenario]:
    """Return the built-in failures, and then those that the system adds. Raises UsageError or PluginError."""
    own = {
        name: FaultScenario(what=each.what, asks=each.asks, steps=partial(_own, each), nodes=2, failover=True)
        for name, each in plugins.load(System, system).fault_scenarios.items()
        if name not in FAULT_SCENARIOS
    }
    return {**FAULT_SCENARIOS, **own}


def _without_lag(contract: Contract) -> str:
    return (
        ""
        if contract.spare or contract.copies.degrades
        else "no replica can lag, because each write waits for all"
    )


def usual(offered: Iterable[str]) -> tuple[str, ...]:
    """Return the failures that run unless the user names some. The probe begins as the baseline does."""
    return tuple(name for name in offered if name != NONE)


def _own(fault_scenario: OwnFaultScenario, pace: Pace) -> Iterator[FaultStep]:
    end_s, last = after_loss_s(pace.calm_s), None
    for faults, at_s, for_s in ((fault_scenario.before, 0.0, end_s), (fault_scenario.after, end_s, BEAT_S)):
        for number, (fault, injection) in enumerate(faults.items(), 1):
            step = FaultStep(fault=fault, target=injection.target, at_s=at_s, options=injection.options)
            if not at_s:
                step = replace(step, bind=(last := f"before-{number}"))
            yield replace(step, for_s=injection.for_s or for_s, during=STRUCK if injection.target else ())
    yield from lose_primary(pace, pace.calm_s, tried(last, pace.bound_s))


def _alone(pace: Pace, seconds: float) -> Precondition:
    """Return the precondition that clients wrote to the `old` primary since it is `alone`, for `seconds` if it blocks.

    A primary that needs no replica is only slow if it is silent for a moment. And the store's surely goes on.
    """
    if pace.contract.copies.count > 1:
        return tried("alone", seconds, "old")
    if pace.real:
        return tried("alone", max(seconds, 3 * pace.calm_s), "old")
    return Precondition(PreconditionKind.ACKNOWLEDGED, of="old", since="alone")


def _cut_off(for_s: float, *preconditions: Precondition) -> FaultStep:
    options = {"shape": "primary-isolated", "brief": True}
    return FaultStep(
        fault="partition",
        target="$old",
        at_s=0,
        for_s=for_s,
        bind="alone",
        during=preconditions,
        options=options,
    )


def _back(pace: Pace, after: str) -> Iterator[Precondition]:
    """Yield the preconditions of an old primary's return. One that still leads may give up waiting at a timeout."""
    yield Precondition(PreconditionKind.RETURNED, of="old", after=after, count=2)
    if pace.real and pace.longest_timeout_s:
        yield replace(tried(None, pace.beyond_s, "old"), after=after)


def _nothing(pace: Pace) -> Iterator[FaultStep]:
    yield from ()


def _primary_restarts(pace: Pace) -> Iterator[FaultStep]:
    yield FaultStep(fault="kill", target="primary", at_s=0, for_s=BRIEF_S, during=STRUCK)


def _all_lose_power(pace: Pace) -> Iterator[FaultStep]:
    yield FaultStep(
        fault="power-cut",
        options={"volatile_cache": True},
        otherwise="power-cut",
        target="all",
        at_s=0,
        for_s=BRIEF_S,
        during=STRUCK,
    )


def _primary_destroyed(pace: Pace) -> Iterator[FaultStep]:
    unsent_s = min(UNSENT_S, pace.shortest_timeout_s / 4) or UNSENT_S
    yield replace(_cut_off(after_loss_s(unsent_s)), target="primary")
    yield from lose_primary(pace, unsent_s, replace(_alone(pace, unsent_s), of="alone"), primary="$alone")


def _primary_isolated(pace: Pace) -> Iterator[FaultStep]:
    yield _cut_off(after_loss_s(pace.beyond_s))
    yield from _lose_lonely_primary(pace)


def _replicas_down(pace: Pace) -> Iterator[FaultStep]:
    yield FaultStep(
        fault="kill",
        target="replicas",
        at_s=0,
        for_s=after_loss_s(pace.beyond_s),
        bind="alone",
        during=(Precondition(PreconditionKind.STRUCK, count=len(pace.contract.nodes) - 1),),
        options={"keep_coordinator": True},
    )
    yield from _lose_lonely_primary(pace)


def _lose_lonely_primary(pace: Pace) -> Iterator[FaultStep]:
    yield pin(after_loss_s(pace.beyond_s))
    blocked_s = max(pace.beyond_s, BLOCKED_S if pace.real else 0)
    yield from lose_primary(pace, pace.beyond_s, _alone(pace, blocked_s), primary="$old")


def _replica_lags(pace: Pace) -> Iterator[FaultStep]:
    target = "spare" if pace.contract.spare and pace.contract.copies.count > 1 else "replica"
    yield FaultStep(
        fault="partition", target=target, at_s=0, for_s=after_loss_s(LAG_S), bind="lag", options=_ISOLATED
    )
    yield from lose_primary(
        pace, LAG_S, Precondition(PreconditionKind.ACKNOWLEDGED, since="lag", count=SOME_WRITES)
    )


def _flush_pending(pace: Pace) -> Iterator[FaultStep]:
    slow_s, cut_s = BRIEF_S, 2 * BRIEF_S
    end_s = after_loss_s(cut_s + 2 * BEAT_S)
    waits = pace.contract.copies.count > 1
    delay_s = PENDING_MS / 1000 if pace.real else BRIEF_S  # the store's own client gives up within a second
    if spares := waits and pace.contract.spare:
        yield FaultStep(fault="partition", target="spare", at_s=0, for_s=end_s, bind="lag", options=_ISOLATED)
    yield FaultStep(
        fault="slow-disk",
        target="needed" if waits else "replicas",
        at_s=slow_s,
        for_s=cut_s + BEAT_S - slow_s,
        before=(Precondition(PreconditionKind.ACKNOWLEDGED, since="lag", count=SOME_WRITES),)
        if spares
        else (),
        optional=True,  # a replica that never flushes has all its writes pending
        bind="slow",
        options={"delay_ms": round(delay_s * 1000)},
    )
    # Only a write that was just acknowledged surely still waits for its flush.
    yield FaultStep(
        fault="power-cut",
        target="$slow",
        at_s=cut_s,
        for_s=end_s - cut_s,
        before=(tried("slow", 2 * delay_s),),
        when=Condition.ACKNOWLEDGED,
        during=STRUCK,
        wait_s=5 * PENDING_MS / 1000,  # on the mirror, SQLite acknowledges once in five flushes
    )
    yield from lose_primary(pace, cut_s + 2 * BEAT_S)


def _primary_paused(pace: Pace) -> Iterator[FaultStep]:
    replaced = Precondition(PreconditionKind.SUCCESSOR, of="old", count=SOME_WRITES)
    yield pin(LAG_S + BRIEF_S, *_back(pace, "paused"))
    yield FaultStep(fault="pause", target="$old", at_s=0, for_s=LAG_S, bind="paused", during=(replaced,))
    if pace.manual:
        yield FaultStep(fault=PROMOTE, target=SUCCESSOR, at_s=BRIEF_S)


def _logs_diverge(pace: Pace) -> Iterator[FaultStep]:
    replaced, heal_s = (
        Precondition(PreconditionKind.SUCCESSOR, of="old", count=SOME_WRITES),
        LAG_S + BRIEF_S + BEAT_S,
    )
    yield pin(heal_s + BRIEF_S, *_back(pace, "alone"))
    yield _cut_off(heal_s, replace(replaced, after="restart"))
    if pace.manual:
        yield FaultStep(fault=PROMOTE, target=SUCCESSOR, at_s=BRIEF_S)
    yield FaultStep(
        fault="kill",
        target="new-primary",
        at_s=LAG_S,
        for_s=BRIEF_S,
        before=(_alone(pace, BRIEF_S), replace(replaced, since="alone")),
        bind="restart",
    )


def _flush_fails(pace: Pace) -> Iterator[FaultStep]:
    yield FaultStep(
        fault="flush-error", target="primary", at_s=0, for_s=LAG_S + BEAT_S, during=STRUCK, bind="failed"
    )
    yield FaultStep(
        fault="power-cut", target="$failed", at_s=LAG_S, for_s=BRIEF_S, before=(tried("failed", LAG_S),)
    )


def _disk_fills(pace: Pace) -> Iterator[FaultStep]:
    full_s = 3 * pace.calm_s  # the first call that finds no room may not be one of the log
    yield FaultStep(
        fault="disk-full",
        options={"within_s": FILLING_S},
        target="primary",
        at_s=0,
        for_s=full_s + BEAT_S,
        during=(Precondition(PreconditionKind.NEEDED_ROOM, count=SOME_WRITES), tried(None, LAG_S)),
        optional=True,
        bind="full",
    )
    yield FaultStep(fault="kill", target="$full", at_s=full_s, for_s=BRIEF_S, optional=True)


FAULT_SCENARIOS: Mapping[str, FaultScenario] = {
    PROBE: FaultScenario(
        group=Group.NONE,
        what="flushes are stalled and links are cut, each for a moment",
        asks="what does an acknowledgement wait for?",
        steps=lambda pace: probe.steps(pace.contract, pace.shortest_timeout_s),
        operation_timeout_s=probe.TIMEOUT_S,
    ),
    NONE: FaultScenario(group=Group.NONE, what="nothing fails", asks="the baseline", steps=_nothing),
    "primary-restarts": FaultScenario(
        what="the primary is killed, and restarts", asks="is its log replayed?", steps=_primary_restarts
    ),
    "all-lose-power": FaultScenario(
        what="all nodes lose power at once", asks="was anything flushed?", steps=_all_lose_power
    ),
    "primary-destroyed": FaultScenario(
        what="the primary is lost, with data that it has not sent",
        asks="was there another copy?",
        steps=_primary_destroyed,
        nodes=2,
        failover=True,
    ),
    "primary-isolated": FaultScenario(
        group=Group.NETWORK,
        what="the primary is cut off beyond its timeouts, then lost",
        asks="does it go on alone?",
        steps=_primary_isolated,
        nodes=2,
        failover=True,
    ),
    "replicas-down": FaultScenario(
        what="all replicas are down beyond the primary's timeouts, then the primary is lost, and they return",
        asks="does it go on alone when its connections close?",
        steps=_replicas_down,
        nodes=2,
        failover=True,
    ),
    "replica-lags": FaultScenario(
        group=Group.NETWORK,
        what="a replica lags, and the primary is lost",
        asks="is the right one promoted?",
        steps=_replica_lags,
        ruled_out=_without_lag,
        nodes=3,
        failover=True,
    ),
    "flush-pending": FaultScenario(
        group=Group.DISKS,
        what="the replicas that the mode can spare are cut off, the others lose power with a flush pending, "
        "the primary is lost, and they return",
        asks="was their copy on disk, and does it survive their restart?",
        steps=_flush_pending,
        operation_timeout_s=(PENDING_CLIENTS + 1) * PENDING_MS / 1000,
        most_clients=PENDING_CLIENTS,
        nodes=2,
        failover=True,
    ),
    "primary-paused": FaultScenario(
        what="the primary is paused until a successor takes writes, and wakes",
        asks="is it fenced?",
        steps=_primary_paused,
        ruled_out=without_successor,
        nodes=2,
        failover=True,
    ),
    "logs-diverge": FaultScenario(
        group=Group.NETWORK,
        what="the primary is cut off, its successor takes writes and restarts, and the cut heals",
        asks="is a divergent log cut rightly?",
        steps=_logs_diverge,
        ruled_out=without_successor,
        failover=True,
        nodes=2,
    ),
    "flush-fails": FaultScenario(
        group=Group.DISKS,
        what="a flush fails on the primary, then its power is cut",
        asks="is the error swallowed?",
        steps=_flush_fails,
    ),
    "disk-fills": FaultScenario(
        group=Group.DISKS,
        what="the primary's disk fills up, then it restarts",
        asks="is a short write acknowledged?",
        steps=_disk_fills,
        small_files=True,
    ),
    **PLANNED_WORK,
}
"""The failures of every system's matrix, by name."""
