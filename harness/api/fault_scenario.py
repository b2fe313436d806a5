"""Defines `FaultScenario`, the only kind of entry in the matrix, and steps from which entries can be built.

The *matrix* is the set of test cases that `acked verify` runs: every fault scenario in every replication mode.
Acked defines its own scenarios in `harness.scenario.builtin`. An adapter adds some in `Traits.fault_scenarios`,
and a fault declares those that `acked verify --fault` runs in `Fault.in_matrix`. For example:

    def slow_replicas(timing):
        yield timing.require(NEXT_WRITE)
        yield Inject("slow-disk", "replicas", name="slow")
        yield timing.require(writes_attempted(timing.bound_s, since="slow"))
        yield from destroy_primary(timing, heal("slow"))

    SLOW_REPLICAS = FaultScenario(
        what="the replicas' disks are slow, and the primary is destroyed",
        asks="did a replica have every acknowledged write?",
        steps=slow_replicas,
        nodes=2,
        failover=True,
    )

`harness.api.steps` defines the steps. A *contract* describes the guarantees of a system's replication mode.

The argument `timing` is a `ScenarioTiming`. It derives durations from the system's timeouts, so that one scenario
suits fast and slow systems. It also builds the two kinds of wait: if the condition of `require` is not met, the
scenario stops, whereas after `prefer` it continues. The functions at the end of this module build common steps
(`sleep`, `heal`), conditions (`writes_attempted`, `writes_acknowledged`) and sequences (`restart`, `rejoin`,
`destroy_primary`). They refer to an earlier injection by its `name`, and the target "$NAME" means its nodes.
"""

import enum
import random
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.api.background import BackgroundWork, Level
from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Contract, Failover, Mode
from harness.api.runbook import PROMOTE
from harness.api.steps import (
    MOST_ADVANCED,
    Block,
    Check,
    Heal,
    Inject,
    Sleep,
    Step,
    Unmet,
    Wait,
)
from harness.randomness import Draws

THIS_FAULT = "this fault"
"""In a scenario of `Fault.in_matrix`, a step with this `fault` injects the fault that declares the scenario."""

DELAY = "flaky"
"""The fault that delays packets."""

PIN = "pin-clients"
"""The fault that makes some clients write to its targets, whatever their roles."""

MOMENT_S = 0.05
"""A time in which the messages and requests that are under way arrive."""

BRIEF_S = 0.3
"""The downtime of a node that restarts immediately. It is shorter than any leader lease."""

LAG_S = 0.5
"""The duration of a short fault, such as one that makes a replica lag."""

SOME_WRITES = 5
"""The number of writes that is enough to show that a server keeps working during a fault."""

NEXT_WRITE = Condition(ConditionKind.NEXT_WRITE)
"""A scenario requires this before its first fault, so that the fault meets writes that are in progress."""


class Group(enum.StrEnum):
    """The headings under which reports list the fault scenarios, in order."""

    NONE = "measurements"
    CRASHES = "crashes"
    NETWORK = "network"
    DISKS = "disks"
    ELECTIONS = "elections"
    MAINTENANCE = "maintenance"
    GENERATED = "generated"


class ScenarioTiming(Struct, frozen=True, kw_only=True):
    """The properties of a system that determine the steps of a fault scenario and their timing."""

    contract: Contract
    seed: int
    """The seed of the test case. It is the same in every mode."""
    time_limit_s: float
    """How long the clients would work in a run without faults."""
    longest_timeout_s: float
    start_s: float
    """How long a node may take to start."""
    real_database: bool
    """Whether the system may have timeouts that its adapter does not declare. This is false for the reference
    store and other systems that can be simulated, even on real machines."""
    shortest_timeout_s: float = 0.0
    slow_backend: bool = False
    """Whether injecting a fault takes long, as on virtual machines."""
    operated: bool = False
    """Whether Acked performs maintenance as an operator would, because the system has no cluster manager."""
    deployment_failover_s: float = 0.0
    """The time within which a user's deployment fails over, or 0 for any other system."""
    certain_work: frozenset[BackgroundWork] = frozenset()
    """The background work that Acked can both cause and count in this run, so that a step may require it."""
    overwritten_files: str = ""
    """See `Traits.overwritten_files`."""
    round_trip_ms: float | None = None
    """The round trip between the nodes at which the user wants the latency to be measured, if any."""

    @property
    def is_deployment(self) -> bool:
        """Whether the system is a user's deployment, whose timeouts and guarantees are unknown."""
        return self.deployment_failover_s > 0

    @property
    def calm_s(self) -> float:
        """How long the clients work before the first fault."""
        return self.time_limit_s / 4

    @property
    def beyond_s(self) -> float:
        """A duration after which all of the system's timeouts have expired."""
        return self.deployment_failover_s or 1.2 * self.longest_timeout_s + self.calm_s

    @property
    def alone_s(self) -> float:
        """The minimum time for which a primary must run without replicas. A wait may extend it."""
        return self.calm_s if self.is_deployment else self.beyond_s

    @property
    def bound_s(self) -> float:
        """The longest time that a step waits for an event. It is long enough for two election rounds."""
        return self.deployment_failover_s or 2 * self.longest_timeout_s + self.calm_s

    @property
    def patient_s(self) -> float:
        """A timeout with which a request outlasts a failover, even if the system declares no timeouts."""
        return round(max(self.bound_s, 4 * self.calm_s), 3)

    @property
    def shuffled_nodes(self) -> list[str]:
        """The data nodes, in an order that depends only on the seed."""
        return list(Draws(self.seed).shuffled(self.contract.nodes))

    @property
    def manual(self) -> bool:
        """Whether only an operator replaces the primary."""
        return self.contract.failover.kind is Failover.MANUAL

    @property
    def generous_s(self) -> float:
        """The longest time that a step waits for a condition without which the run is inconclusive."""
        return self.bound_s if self.is_deployment else self.bound_s + self.start_s / 4

    def require(self, condition: Condition, within_s: float | None = None) -> Wait:
        """Return a wait that stops the scenario if it is not met.

        Its limit is the time that the condition itself requires, plus `within_s` or by default `generous_s`.
        """
        return Wait(condition, round(condition.seconds + (within_s or self.generous_s), 3))

    def prefer(self, condition: Condition, within_s: float | None = None) -> Wait:
        """Return a wait after which the scenario continues in any case. `within_s` defaults to `bound_s`."""
        return replace(self.require(condition, within_s or self.bound_s), otherwise=Unmet.CONTINUE)


class FaultScenario(Struct, frozen=True, kw_only=True):
    """A sequence of faults that `acked verify` runs against each replication mode.

    Acked lets the clients work without faults before and after the steps. It also shortens the system's timeouts
    if they are too long to wait for.
    """

    what: str
    """A description of what happens."""
    asks: str
    """The question about the system that the scenario answers."""
    steps: Callable[[ScenarioTiming], Iterator[Step]]
    """Yields the steps in the order in which they are executed."""
    verbatim: bool = False
    """If true, Acked adds no steps, does not adjust the cluster, and ignores the fields below."""
    group: Group = Group.CRASHES
    nodes: int = 1
    """The minimum number of nodes that store data."""
    failover: bool = False
    """Whether the scenario requires a failover."""
    may_wait: bool = False
    """Whether the system may wait for its old primary instead of failing over."""
    switchover: bool = False
    """Whether the scenario requires a switchover."""
    interface: type | None = None
    """An optional interface that the adapter must implement, such as `Backups`."""
    operation_timeout_s: float = 0.0
    """The minimum time for which clients wait for a reply."""
    round_trip_s: float = 0.0
    """The delay that the steps add to a round trip between nodes while writes must be acknowledged. Clients then
    wait long enough for a server that replicates one write at a time."""
    patient_clients: bool = False
    """Whether clients wait at least `ScenarioTiming.patient_s` for a reply."""
    least_clients: int = 0
    most_clients: int | None = None
    most_rate: float = 0.0
    """The maximum number of operations per second, or 0 for no limit."""
    full_load: bool = False
    """Whether the clients work as fast as they can, unless the user or a slow backend has set their rate."""
    thresholds: tuple[Level, ...] = tuple(Level)
    """The levels of `Traits.thresholds` among which the seed chooses. If it is empty, Acked sets none."""
    long_keys: bool = False
    """Whether to use long keys, so that records cross block boundaries and the system soon needs more space."""
    growing_log: bool = False
    """Whether to add `Traits.growing_log_settings`, so that a full disk can shorten a write to the log."""
    tests_work: BackgroundWork | None = None
    """The background work that `asks` is about. The steps must require it if it is in `timing.certain_work`.
    Otherwise the report says that the scenario may not have tested it."""
    unflushed_setup: bool = False
    """Whether the adapter must not flush the disks after setup."""
    disk_log: bool = False
    """Whether to log the disks, and to replay power cuts at a few instants."""
    search_s: Callable[[ScenarioTiming], float] = lambda timing: 0.0
    """Returns how long to cut the power at crash points after the steps."""
    ruled_out: Callable[[Contract], str] = lambda contract: ""
    """Returns why the scenario is not applicable to a contract, or an empty string if it is applicable."""


def single_fault(
    target: str | None, options: Mapping[str, Any] = {}, *, seeded: bool = False
) -> FaultScenario:
    """Return a scenario for `Fault.in_matrix` that injects the fault once, for 40% of the run.

    If `target` is None, the fault's default target is used. With `seeded`, the fault also gets the option `seed`.
    """

    def steps(timing: ScenarioTiming) -> Iterator[Step]:
        start_share = 0.25 + random.Random(timing.seed ^ 1).uniform(0.0, 0.1)
        all_options = {**options, "seed": timing.seed % 2**31} if seeded else options
        yield sleep(start_share * timing.time_limit_s)
        yield Inject(THIS_FAULT, target, name="fault", options=all_options)
        yield sleep(0.4 * timing.time_limit_s)
        yield heal("fault")
        yield sleep((0.6 - start_share) * timing.time_limit_s)

    return FaultScenario(
        what="one fault is injected and healed", asks="does the guarantee hold?", steps=steps, verbatim=True
    )


def single_faults(*targets: str) -> Mapping[str, FaultScenario]:
    """Return a `single_fault` without options for each target, labeled with that target."""
    return {target: single_fault(target) for target in targets}


def without_successor(contract: Contract) -> str:
    """Return why the other nodes cannot accept writes while the primary is down, or "" if they can."""
    others = contract.nodes[1:]
    needs_old_primary = contract.copies.required_nodes or contract.copies.count > len(others)
    if needs_old_primary and not contract.copies.degrades_by_itself:
        return "a new primary cannot acknowledge writes while the old primary is down"
    if contract.holds_elections and not contract.elects(others):
        return "too few nodes remain to elect a new primary"
    return ""


def without_spare_member(contract: Contract) -> str:
    """Return why the removal of a member would change the copies that a write requires, or "" if it would not."""
    remaining = contract.nodes[1:]
    copies = contract.copies
    if copies.required_nodes:
        return f"every write needs a copy on each of {', '.join(copies.required_nodes)}"
    if copies.count > len(remaining):
        return "every write needs a copy on each node"
    if copies.quorum_shrinks or (contract.mode is Mode.QUORUM and len(remaining) // 2 + 1 < copies.count):
        return "the remaining members would acknowledge writes with fewer copies"
    if contract.failover.kind is Failover.WITNESS:
        return "a witness needs a pair of data nodes"
    if contract.holds_elections and not contract.elects(remaining):
        return "too few members would remain for an election"
    return ""


def sleep(seconds: float) -> Sleep:
    """Return a step that sleeps for this time, rounded to milliseconds."""
    return Sleep(round(seconds, 3))


def heal(*names: str) -> Heal:
    """Return a step that heals the named injections concurrently."""
    return Heal(names)


def took_effect(name: str, count: int = 1) -> Check:
    """Return a check that a healed injection took effect on at least `count` nodes."""
    return Check(Condition(ConditionKind.TOOK_EFFECT, (name,), count=count))


def writes_attempted(
    seconds: float,
    *,
    of: str | None = None,
    since: str | None = None,
    after: str | None = None,
    count: int = SOME_WRITES,
) -> Condition:
    """Return the condition that `count` writes were acknowledged, or that writes were blocked for `seconds`.

    `since` and `after` name an injection, as in `writes_acknowledged`.
    """
    subjects = (of,) if of else ()
    return Condition(ConditionKind.TRIED, subjects, since, after, count, round(seconds, 3))


def stored_alone(timing: ScenarioTiming, *, of: str, since: str) -> Condition:
    """Return the condition that a node without peers has had the opportunity to acknowledge a write."""
    return Condition(ConditionKind.STORED_ALONE, (of,), since, seconds=round(3 * timing.calm_s, 3))


def writes_acknowledged(
    *, since: str | None = None, after: str | None = None, count: int = SOME_WRITES
) -> Condition:
    """Return the condition that writes were acknowledged `since` an injection began, or `after` it ended."""
    return Condition(ConditionKind.ACKNOWLEDGED, since=since, after=after, count=count)


def restart(crash: Inject, down_s: float = BRIEF_S) -> Iterator[Step]:
    """Yield steps that inject a named fault, heal it after `down_s`, and check that it took effect."""
    assert crash.name, "only a named injection can be healed"
    yield crash
    yield sleep(down_s)
    yield heal(crash.name)
    yield took_effect(crash.name)


def rejoin(timing: ScenarioTiming, *names: str, within_s: float | None = None) -> Iterator[Step]:
    """Wait until writes resume after the last of the injections `names` is healed, and their nodes catch up."""
    yield timing.require(writes_acknowledged(after=names[-1]), within_s)
    yield timing.require(Condition(ConditionKind.CAUGHT_UP, names, after=names[-1]), within_s)


def destroy_primary(
    timing: ScenarioTiming, *meanwhile: Step, primary: str = "last-primary", replicas_down: str | None = None
) -> Iterator[Step]:
    """Yield steps that cut the primary's power, erase its disk, and restart it once a new primary accepts writes.

    The steps `meanwhile` come before the failover, and usually heal the other faults. If failover is manual, a
    replica is then promoted. The power cut is named `destroyed`.

    A user's deployment keeps the disk unless it fails over, because an empty primary would always lose writes. Its
    manager may refuse to promote a replica that the injection named by `replicas_down` took down.
    """
    erase = Inject("disk-loss", "$destroyed", name="erased")
    # The sleep keeps a late reply of the old primary from ending the wait.
    await_next_write = (sleep(BRIEF_S), timing.prefer(NEXT_WRITE), heal("erased"))
    if timing.is_deployment:
        replaced = Condition(ConditionKind.REPLACED, ("destroyed",), since="destroyed")
        if replicas_down and not timing.manual:
            replaced = Condition(ConditionKind.REPLACED_IF_SAFE, ("destroyed",), since=replicas_down)
        await_new_primary = Wait(Condition(ConditionKind.NEW_PRIMARY), timing.bound_s, Unmet.SKIP)
        yield Inject("power-cut", primary, name="destroyed")
        yield from meanwhile
        yield from _promote_most_advanced(timing)
        yield Block((await_new_primary, replace(erase, optional=True), *await_next_write))
        yield sleep(LAG_S)  # the check needs a sample of the new primary's status
        yield Check(replaced)
    else:
        yield Inject("power-cut", primary, name="destroyed", otherwise="kill")
        yield erase
        yield from meanwhile
        yield from _promote_most_advanced(timing)
        yield from await_next_write
    yield heal("destroyed")


def _promote_most_advanced(timing: ScenarioTiming) -> Iterator[Step]:
    if timing.manual:
        recovered = Wait(Condition(ConditionKind.REPLICAS_RECOVERED), timing.start_s, Unmet.SKIP)
        yield sleep(2 * MOMENT_S)
        yield Block((recovered, Inject(PROMOTE, MOST_ADVANCED, optional=True)))
