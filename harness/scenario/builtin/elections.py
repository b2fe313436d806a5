"""Defines the fault scenarios for systems whose nodes elect a primary by majority, as in Raft, Paxos or Zab.

The scenarios know nothing about the protocol. They decide who can vote for whom by keeping the other nodes down or
isolated, and each step waits for the election or the writes that it depends on. Election timeouts are random, so a
scenario that needs a particular order of events makes several attempts in one run.

A step's `bind` names it, and the target `$name` means the nodes of that step. In a target, `+` adds nodes and ` -
` leaves nodes out. `candidate` is the node that was collecting votes when the condition `VOTED` became true. A
step waits for its preconditions in `before`, and those in `during` must be met before it is healed. With `quiet`,
the clients finish their calls and pause until the fault has been injected. The scenario's clock stops while a step
waits, so the times below mostly determine the order of the actions.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from harness.api.contract import Contract, Mode
from harness.api.fault_scenario import (
    BRIEF_S,
    DELAY,
    STEP_GAP_S,
    FaultScenario,
    Group,
    ScenarioTiming,
    writes_acknowledged,
    writes_attempted,
)
from harness.api.steps import NOTHING, Condition, FaultStep, Precondition, PreconditionKind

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


def _voter_crashes(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Crash the voters between their vote and the winner's first entry, and let the old primary ask them next.

    A delay on all links makes that interval long enough to hit. The old primary was down during the election, so
    it asks for a vote in the same epoch. It crashed while the clients were paused, so its log is recent enough.
    It restarts a little before the voters, so that its election timeout expires before theirs.
    """
    # A real server may give up an election in which several round trips exceed its shortest timeout.
    shortest_s = (timing.real and timing.shortest_timeout_s) or _timeout_s(timing)
    delay_ms = round(1000 * min(_timeout_s(timing) / 12, shortest_s / 6, _LONGEST_DELAY_S))
    counted_s = 2 * (STEP_GAP_S + delay_ms / 1000)  # by then, the votes have reached the candidate
    old_back_s = counted_s + 3 * STEP_GAP_S
    voters_back_s = old_back_s + 0.3 * _timeout_s(timing)
    end_s = voters_back_s + STEP_GAP_S
    rejoined = tuple[Precondition, ...]()
    for number in range(_attempts(timing, 6)):
        old = f"old-{number + 1}"
        voters = f"voters-{number + 1}"
        winner = f"winner-{number + 1}"
        steps = (
            _step(DELAY, "all", 0, counted_s, before=rejoined, options={"delay_ms": delay_ms}),
            _step("kill", "primary", STEP_GAP_S, old_back_s, bind=old, quiet=True),
            _step(
                "kill",
                f"all - ${old} - candidate",
                2 * STEP_GAP_S,
                voters_back_s,
                bind=voters,
                when=Condition.VOTED,
                during=(Precondition(PreconditionKind.JUST_VOTED, since=old),),
            ),
            _isolate("candidate", counted_s, end_s, bind=winner, during=(writes_acknowledged(after=voters),)),
            # The kill alone keeps the voters down afterwards, so that a slow boot cannot delay their return.
            _step(
                "power-cut", f"${voters}", counted_s + STEP_GAP_S, old_back_s - STEP_GAP_S, otherwise=NOTHING
            ),
        )
        yield from (replace(step, at_s=step.at_s + number * (end_s + STEP_GAP_S)) for step in steps)
        rejoined = _rejoined(winner)


def _majority_restarts(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Raise the epoch by two elections before all nodes restart. Only kills are used, so no flush is tested."""
    turn_s = 2 * STEP_GAP_S
    rejoined = tuple[Precondition, ...]()
    for number, name in enumerate(("old-1", "old-2")):
        replaced = writes_acknowledged(since=name)
        at_s = number * turn_s
        yield _step(
            "kill", "primary", at_s, at_s + STEP_GAP_S, bind=name, before=rejoined, during=(replaced,)
        )
        rejoined = _rejoined(name)
    yield from _change_majorities(timing, "kill", 4, 2 * turn_s, rejoined)


def _longer_log_returns(timing: ScenarioTiming) -> Iterator[FaultStep]:
    """Kill the successor of an isolated primary at its first write, so that an election needs the old one."""
    healed_s = 2 * STEP_GAP_S
    end_s = healed_s + STEP_GAP_S
    attempts = _attempts(timing, 3)
    rejoined = tuple[Precondition, ...]()
    for number in range(attempts):
        old = f"old-{number + 1}"
        new = f"new-{number + 1}"
        at_s = number * (end_s + STEP_GAP_S)
        longer = Precondition(PreconditionKind.LONGER_LOG, seconds=round(_timeout_s(timing) / 2, 3))
        yield _isolate("primary", at_s, at_s + healed_s, bind=old, before=rejoined, during=(longer,))
        yield _step(
            "kill",
            f"{_minority(timing, 'new-primary')} - ${old}",
            at_s + STEP_GAP_S,
            at_s + end_s,
            bind=new,
            before=(Precondition(PreconditionKind.ACKNOWLEDGED, since=old),),
            quiet=True,
            during=(writes_acknowledged(after=old),),
        )
        rejoined = _rejoined(new)
    yield from _change_majorities(timing, "power-cut", 3, attempts * (end_s + STEP_GAP_S), rejoined)


def _change_majorities(
    timing: ScenarioTiming, fault: str, times: int, at_s: float, before: tuple[Precondition, ...]
) -> Iterator[FaultStep]:
    """Crash all nodes several times. Each time, a minority with the primary stays down until the next time.

    Each majority includes the nodes that missed the last writes. They must not win with their old logs, and the
    next majority depends on what they store when they catch up. Once, they miss enough to need a snapshot.
    """
    turn_s = BRIEF_S + STEP_GAP_S
    still_down = ""
    crash = partial(_step, fault, otherwise=None if fault == "kill" else "kill")
    for number in range(1, times + 1):
        absent = f"absent-{number}"
        majority = f"majority-{number}"
        last = number == times
        written = writes_acknowledged(after=majority)
        yield _step(
            "kill",
            _minority(timing, "primary"),
            at_s,
            at_s + turn_s if last else at_s + turn_s + BRIEF_S,
            bind=absent,
            before=before,
            during=(written,) if last else (),
        )
        yield crash(f"all - ${absent}{still_down}", at_s + STEP_GAP_S, at_s + BRIEF_S, bind=majority)
        many = replace(writes_attempted(None, 4 * timing.calm_s), after=majority, count=_SNAPSHOT_WRITES)
        # `before` delays the next turn, so it keeps this turn's `absent` nodes down while the clients write.
        before = (written, many) if number == times - 2 else (written,)
        at_s += turn_s
        still_down = f" - ${absent}"


def _step(fault: str, target: str, at_s: float, until_s: float, **fields: Any) -> FaultStep:
    """Return a step that is injected at `at_s` and healed at `until_s`."""
    return FaultStep(fault=fault, target=target, at_s=at_s, for_s=until_s - at_s, **fields)


_isolate = partial(_step, "partition", options={"shape": "isolated", "brief": True})


def _timeout_s(timing: ScenarioTiming) -> float:
    """Return the longest time that a node is expected to wait before it starts an election."""
    return timing.longest_timeout_s or timing.calm_s


def _attempts(timing: ScenarioTiming, most: int) -> int:
    """Return the number of attempts. The reference store gets half as many, which keeps its matrix short."""
    fitting = _ATTEMPTS_TIMEOUT_S / _timeout_s(timing)
    if not timing.real:
        fitting /= 2
    return max(2, min(most, int(fitting)))


def _minority(timing: ScenarioTiming, primary: str) -> str:
    """Return a target for `primary` and as many replicas as the cluster can do without."""
    return "+".join((primary, *["replica"] * (timing.contract.spare - 1)))


def _rejoined(name: str) -> tuple[Precondition, ...]:
    """Return the preconditions that, after step `name` is healed, its nodes catch up and writes resume."""
    return Precondition(PreconditionKind.CAUGHT_UP, of=name, after=name), writes_acknowledged(after=name)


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
    ),
    "longer-log-returns": _election(
        what="an isolated primary collects writes, and returns when its successor has crashed with a shorter log",
        asks="can a longer but older log win an election?",
        steps=_longer_log_returns,
        least_clients=_CLIENTS,
        most_rate=_RATE,
    ),
}
"""The election scenarios, by name."""
