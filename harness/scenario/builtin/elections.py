"""Defines the fault scenarios for systems whose nodes elect a primary by majority, as in Raft, Paxos or Zab.

The scenarios know nothing about the protocol. They decide who can vote for whom by keeping the other nodes down or
isolated, and each step waits for the election or the writes that it depends on. Election timeouts are random, so a
scenario that needs a particular order of events makes several attempts in one run.

The target `$name` means the nodes of the injection with that name. In a target, `+` adds nodes and ` - ` leaves
nodes out. `candidate` is the node that was collecting votes when the condition `VOTED` became true. With `quiet`,
the clients finish their calls and pause until the fault has been injected.
"""

from collections.abc import Iterator, Mapping
from functools import partial

from msgspec.structs import replace

from harness.api.background import BackgroundWork, Level
from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Contract, Mode
from harness.api.fault_scenario import (
    BRIEF_S,
    DELAY,
    MOMENT_S,
    NEXT_WRITE,
    FaultScenario,
    Group,
    ScenarioTiming,
    heal,
    rejoin,
    sleep,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.steps import (
    NOTHING,
    Check,
    Inject,
    Repeat,
    Step,
)

_ATTEMPTS_TIMEOUT_S = 8.0
"""A scenario makes at most as many attempts as the system's longest timeout fits into this time."""

_LONGEST_DELAY_S = 0.25
"""The longest delay of a packet. A write needs at least two delays, and its client should not time out."""

_SNAPSHOT_WRITES = 500
"""How many writes a node should miss, so that a system with a low snapshot threshold must send it a snapshot."""

_CLIENTS = 24
"""Each client adds one entry to an isolated primary's log. Many more would overload drivers that use threads."""

_RATE = 50.0
"""At this rate, a successor acknowledges far fewer writes than there are clients before Acked has killed it."""

_ISOLATED = {"shape": "isolated", "brief": True}


def _voter_crashes(timing: ScenarioTiming) -> Iterator[Step]:
    """Crash the voters between their vote and the winner's first entry, and let the old primary ask them next.

    A delay on all links makes that interval long enough to hit. The old primary was down during the election, so
    it asks for a vote in the same epoch. It crashed while the clients were paused, so its log is recent enough.
    It restarts a little before the voters, so that its election timeout expires before theirs. The
    second winner then crashes as the first one returns, so that the next election needs the first one.
    """
    # An election may need two round trips, and a candidate may give it up well before the shortest timeout.
    shortest_s = timing.shortest_timeout_s or _timeout_s(timing)
    delay_ms = round(1000 * min(_timeout_s(timing) / 12, shortest_s / 7, _LONGEST_DELAY_S))
    attempt = (
        timing.require(NEXT_WRITE),
        Inject(DELAY, "all", name="delay", options={"delay_ms": delay_ms}),
        sleep(MOMENT_S),
        Inject("kill", "primary", name="old", quiet=True),
        timing.require(Condition(ConditionKind.VOTED)),
        sleep(delay_ms / 2000),  # a voter may show the new epoch before it has flushed and sent its vote
        Inject("kill", "all - $old - candidate", name="voters"),
        sleep(2 * delay_ms / 1000),  # by then, the votes have reached the candidate
        heal("delay"),
        Inject("partition", "candidate", name="winner", options=_ISOLATED),
        # The kill alone keeps the voters down afterwards, so that a slow boot cannot delay their return.
        Inject("power-cut", "$voters", name="off", otherwise=NOTHING),
        heal("off"),
        heal("old"),
        sleep(0.3 * _timeout_s(timing)),
        heal("voters"),
        Check(Condition(ConditionKind.JUST_VOTED, ("voters",), since="old"), any_round=True),
        timing.require(writes_acknowledged(after="voters")),
        Inject("kill", "primary", name="last"),
        heal("winner"),
        timing.require(writes_acknowledged(since="last")),
        heal("last"),
        *rejoin(timing, "winner", "last"),
    )
    yield Repeat(attempt, _attempts(timing, 6))


def _majority_restarts(timing: ScenarioTiming) -> Iterator[Step]:
    """Raise the epoch by two elections before all nodes restart. Only kills are used, so no flush is tested."""
    failover = (
        Inject("kill", "primary", name="old"),
        timing.require(writes_acknowledged(since="old")),
        heal("old"),
        *rejoin(timing, "old"),
    )
    yield timing.require(NEXT_WRITE)
    yield Repeat(failover, 2)
    yield from _change_majorities(timing, Inject("kill"), 4)
    if BackgroundWork.SNAPSHOT_TRANSFER in timing.certain_work:
        yield timing.require(Condition(ConditionKind.SNAPSHOT_RECEIVED, since="absent-1"))


def _longer_log_returns(timing: ScenarioTiming) -> Iterator[Step]:
    """Kill the successor of an isolated primary at its first write, so that an election needs the old one."""
    longer = Condition(ConditionKind.LONGER_LOG, ("old",), seconds=round(_timeout_s(timing) / 2, 3))
    attempt = (
        Inject("partition", "primary", name="old", options=_ISOLATED),
        timing.require(writes_acknowledged(since="old", count=1)),
        Inject("kill", f"{_minority(timing, 'new-primary')} - $old", name="new", quiet=True),
        heal("old"),
        Check(longer, any_round=True),
        timing.require(writes_acknowledged(after="old")),
        heal("new"),
        *rejoin(timing, "new"),
    )
    yield timing.require(NEXT_WRITE)
    yield Repeat(attempt, _attempts(timing, 3))
    yield from _change_majorities(timing, Inject("power-cut", otherwise="kill"), 3)


def _change_majorities(timing: ScenarioTiming, crash: Inject, times: int) -> Iterator[Step]:
    """Crash all nodes several times. Each time, a minority with the primary stays down until the next time.

    Each majority includes the nodes that missed the last writes. They must not win with their old logs, and the
    next majority depends on what they store when they catch up. Once, they miss enough to need a snapshot.
    """
    still_down: tuple[str, ...] = ()
    for number in range(1, times + 1):
        absent = f"absent-{number}"
        yield Inject("kill", _minority(timing, "primary"), name=absent)
        yield replace(crash, target=" - $".join(("all", absent, *still_down)), name="rest")
        yield sleep(BRIEF_S)
        yield heal("rest", *still_down)
        yield timing.require(writes_acknowledged(after="rest"))
        if number == times - 2:
            needs_snapshot = BackgroundWork.SNAPSHOT_TRANSFER in timing.certain_work
            writing_s = timing.generous_s if needs_snapshot else 4 * timing.calm_s
            yield timing.require(writes_attempted(writing_s, after="rest", count=_SNAPSHOT_WRITES))
        still_down = (absent,)
    yield heal(*still_down)


def _timeout_s(timing: ScenarioTiming) -> float:
    """Return the longest time that a node is expected to wait before it starts an election."""
    return timing.longest_timeout_s or timing.calm_s


def _attempts(timing: ScenarioTiming, most: int) -> int:
    """Return the number of attempts. The reference store gets half as many, which keeps its matrix short."""
    fitting = _ATTEMPTS_TIMEOUT_S / _timeout_s(timing)
    if not timing.real_database:
        fitting /= 2
    return max(2, min(most, int(fitting)))


def _minority(timing: ScenarioTiming, primary: str) -> str:
    """Return a target for `primary` and as many replicas as the cluster can do without."""
    return "+".join((primary, *["replica"] * (timing.contract.spare - 1)))


def _without_quorum(contract: Contract) -> str:
    return "" if contract.mode is Mode.QUORUM else "elections are tested only in the mode quorum"


_election = partial(FaultScenario, group=Group.ELECTIONS, nodes=3, failover=True, ruled_out=_without_quorum)

ELECTIONS: Mapping[str, FaultScenario] = {
    "voter-crashes": _election(
        what="the voters lose power right after an election, and another candidate then asks for their votes",
        asks="does a vote survive a crash?",
        steps=_voter_crashes,
    ),
    "majority-restarts": _election(
        what="all servers are killed after several elections, a majority restarts and moves on, and the rest "
        "returns when its primary fails",
        asks="do epochs, and the data of a node that has caught up, survive a restart?",
        steps=_majority_restarts,
        thresholds=(Level.LOW,),
        tests_work=BackgroundWork.SNAPSHOT_TRANSFER,
    ),
    "longer-log-returns": _election(
        what="an isolated primary collects writes, and returns when its successor has crashed with a shorter log",
        asks="can a longer but older log win an election?",
        steps=_longer_log_returns,
        least_clients=_CLIENTS,
        most_rate=_RATE,
        thresholds=(Level.HIGH,),
    ),
}
"""The election scenarios, by name."""
