"""What a failure consists of, and the steps and preconditions that several failures share."""

import enum
from collections.abc import Callable, Iterator

from msgspec import Struct

from harness.api.contract import Contract, Failover
from harness.api.runbook import PROMOTE
from harness.api.system import MOST_ADVANCED
from harness.scenario.scenario import Condition, FaultStep, Precondition, PreconditionKind

BEAT_S = 0.05
"""The time between steps that only need an order."""

BRIEF_S = 0.3
"""How long a node is down if it restarts at once. That is shorter than any lease."""

LAG_S = 0.5
"""How long a replica misses writes, or the primary goes on after a disk error."""

SOME_WRITES = 5
"""So many acknowledgements show that a server goes on under a fault."""

STRUCK = (Precondition(PreconditionKind.STRUCK),)
"""The precondition that a fault has struck all its targets."""


class Group(enum.StrEnum):
    """The headings under which reports list the failures, in order."""

    NONE = "without a failure"
    CRASHES = "crashes"
    NETWORK = "network"
    DISKS = "disks"
    PLANNED_WORK = "planned work"


class Pace(Struct, frozen=True, kw_only=True):
    """What the steps of a failure depend on.

    Clients work undisturbed for `calm_s` before the first fault. `longest_timeout_s` is the system's longest
    timeout. A node may need `start_s` to start.
    """

    contract: Contract
    calm_s: float
    longest_timeout_s: float
    start_s: float
    real: bool
    """The system is a real database, which may have timeouts that nobody has declared."""
    shortest_timeout_s: float = 0.0
    operated: bool = False
    """Acked's operator does the planned work, because the system has no manager of its own."""

    @property
    def beyond_s(self) -> float:
        """A time after which all timeouts have fired."""
        return 1.2 * self.longest_timeout_s + self.calm_s

    @property
    def bound_s(self) -> float:
        """The longest wait for an event. It leaves room for a second round of an election."""
        return 2 * self.longest_timeout_s + self.calm_s

    @property
    def manual(self) -> bool:
        """Whether only an operator replaces the primary."""
        return self.contract.failover.kind is Failover.MANUAL


class FaultScenario(Struct, frozen=True, kw_only=True):
    """`what` happens, and it `asks` a question. The times of the `steps` count from the first fault.

    The cluster needs so many data `nodes`. A failure with a `failover` ends only when another node leads.
    """

    what: str
    asks: str
    steps: Callable[[Pace], Iterator[FaultStep]]
    group: Group = Group.CRASHES
    nodes: int = 1
    failover: bool = False
    may_wait: bool = False
    """In place of the failover, the system may wait for its old primary."""
    switchover: bool = False
    """The system needs a way to switch over."""
    operation_timeout_s: float = 0.0
    """Clients wait at least this long for an answer."""
    most_clients: int | None = None
    small_files: bool = False
    """The system runs with its `crash_settings` and `key_bytes`, so that it soon needs more room."""
    ruled_out: Callable[[Contract], str] = lambda contract: ""
    """Returns why a contract rules out the preconditions of the steps, if it does. The failure then does not apply."""


def without_successor(contract: Contract) -> str:
    """Return why no other node can acknowledge writes while the primary is away, or "" if one can."""
    others = contract.nodes[1:]
    if (
        contract.copies.required_nodes or contract.copies.count > len(others)
    ) and not contract.copies.degrades:
        return "a successor can't acknowledge without the old primary"
    if contract.failover.kind is Failover.AUTOMATIC and not contract.elects(others):
        return "too few nodes remain to elect a successor"
    return ""


def tried(since: str | None, seconds: float, of: str | None = None) -> Precondition:
    """Return the precondition that clients wrote `since` a step, for `seconds` if the server blocks."""
    return Precondition(
        PreconditionKind.TRIED, of=of, since=since, count=SOME_WRITES, seconds=round(seconds, 3)
    )


def pin(until_s: float, *preconditions: Precondition) -> FaultStep:
    """Return the step that keeps some clients with the primary, and names it `old`."""
    return FaultStep(
        fault="pin-clients",
        target="primary",
        at_s=-BEAT_S,
        for_s=until_s + BEAT_S,
        bind="old",
        during=preconditions,
    )


def lose_primary(
    pace: Pace, at_s: float, *preconditions: Precondition, primary: str = "last-primary"
) -> Iterator[FaultStep]:
    """Yield the loss of the primary. Its machine returns blank, once a successor acknowledges writes.

    Other faults should heal at `after_loss_s`. The operator comes after that.
    """
    yield FaultStep(
        fault="power-cut",
        otherwise="kill",
        target=primary,
        at_s=at_s,
        for_s=LAG_S,
        before=preconditions,
        bind="lost",
    )
    yield FaultStep(
        fault="disk-loss",
        target="$lost",
        at_s=at_s + BEAT_S,
        for_s=LAG_S - 2 * BEAT_S,
        until=Condition.ACKNOWLEDGED,
    )
    if pace.manual:
        yield FaultStep(
            fault=PROMOTE,
            target=MOST_ADVANCED,
            at_s=after_loss_s(at_s) + 2 * BEAT_S,
            when=Condition.REPLICAS_RECOVERED,
            wait_s=pace.start_s,
            optional=True,
        )


def after_loss_s(at_s: float) -> float:
    """Return when a primary whose loss begins at `at_s` is gone."""
    return at_s + 2 * BEAT_S
