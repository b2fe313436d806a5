"""Defines `Scenario`, which contains everything that determines a run, and the steps of its fault plan."""

import enum
import re
from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta, Struct

from harness.api.compose import Compose
from harness.api.configuration import Configuration
from harness.api.contract import Guarantee, Mode
from harness.api.machine import LOG_LIMIT_MB
from harness.api.runbook import POWER_CUT
from harness.api.system import SystemConfig
from harness.plugins import is_file

DEFAULT_SYSTEM = "reference"
DEFAULT_BACKEND = "local"
SIMULATOR = "sim"
HOSTS_BACKEND = "ssh"

ROLES = (
    "primary",
    "last-primary",
    "new-primary",
    "candidate",
    "replica",
    "replicas",
    "spare",
    "needed",
    "holder",
    "slowest",
    "most-advanced",
    "least-advanced",
    "successor",
    "next",
    "others",
    "minority",
    "majority",
    "all",
)
"""The roles that a fault can target. A role is resolved to nodes when the fault is injected."""


MOST_NODES = 99

RATE = 200.0

NOTHING = "nothing"
"""A value for `FaultStep.otherwise`: if the backend does not support the fault, the step is skipped."""


def numbered_replicas(nodes: int) -> tuple[str, ...]:
    """Return the roles `replica-1`, `replica-2` and so on. Synchronous replicas get the lowest numbers."""
    return tuple(f"replica-{number}" for number in range(1, nodes))


class Condition(enum.StrEnum):
    """What a step can wait for. `docs/reference/scenarios.md` defines each condition."""

    ACKNOWLEDGED = "acknowledged"
    NEW_PRIMARY = "new-primary"
    VOTED = "voted"
    CATCHING_UP = "catching-up"
    CAUGHT_UP = "caught-up"
    REPLICAS_RECOVERED = "replicas-recovered"
    OVERDUE = "overdue"


class PreconditionKind(enum.StrEnum):
    """What a precondition can require. `docs/reference/scenarios.md` defines each kind."""

    ACKNOWLEDGED = "acknowledged"
    WRITING = "writing"
    TRIED = "tried"
    SUCCESSOR = "successor"
    REPLACED = "replaced"
    RETURNED = "returned"
    RAN = "ran"
    CAUGHT_UP = "caught-up"
    REBUILDING = "rebuilding"
    TOOK_EFFECT = "took-effect"
    NEEDED_ROOM = "needed-room"
    JUST_VOTED = "just-voted"
    LONGER_LOG = "longer-log"


class Precondition(Struct, frozen=True, omit_defaults=True):
    """Something that must happen for a run to be a valid test. If it does not happen, the run is inconclusive."""

    that: PreconditionKind
    of: str | None = None
    """The name of a step. The precondition applies to the nodes that this step targets."""
    since: str | None = None
    """The name of a step. Only events after that step's fault was injected count."""
    after: str | None = None
    """The name of a step. Only events after that step's fault was healed count."""
    count: int = 1
    """How many events are required."""
    seconds: float = 0.0
    """How much time is required, for the kinds that involve a duration."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the steps to which the precondition refers."""
        return tuple(filter(None, (self.of, self.since, self.after)))

    @property
    def sampled(self) -> bool:
        """Whether the precondition is checked by sampling a node's status."""
        return self.that in (
            PreconditionKind.REPLACED,
            PreconditionKind.RAN,
            PreconditionKind.CAUGHT_UP,
            PreconditionKind.REBUILDING,
        )

    @property
    def by_chance(self) -> bool:
        """Whether the precondition depends on timing, so that a plan needs to meet it in only one of its steps."""
        return self.that in (PreconditionKind.JUST_VOTED, PreconditionKind.LONGER_LOG)

    @property
    def awaited(self) -> bool:
        """Whether a step can wait for the precondition. Some can be checked only after the fault is healed."""
        return not self.by_chance and self.that not in (
            PreconditionKind.REPLACED,
            PreconditionKind.TOOK_EFFECT,
            PreconditionKind.NEEDED_ROOM,
        )


WAIT_S = 5.0
"""How long a step waits for a condition, unless it has a `wait_s`."""


class Repeat(Struct, frozen=True, kw_only=True):
    """Injects a step's fault again after each heal. The scenario's clock is paused meanwhile."""

    times: int
    """The maximum number of repetitions."""
    within_s: float
    """No repetition begins later than this after the first injection."""
    pause_s: float = 0.0
    """How long the clients work before each repetition."""


class FaultStep(Struct, frozen=True, kw_only=True):
    """One entry of the fault plan: a fault, with its targets and its timing."""

    fault: str
    otherwise: str | None = None
    """The fault to inject if the backend does not support `fault` (`or` in YAML). It gets no options."""
    target: str | None = None
    """A role, a node, `$name` for the targets of an earlier step, or several of these joined by "+".
    Each target that follows " - " is left out."""
    at_s: float
    """The time of the injection, relative to the start of the clients."""
    for_s: float | None = None
    """How long the fault lasts. If it is None, the fault is healed at the end of the run."""
    when: Condition | None = None
    """A condition that the injection waits for."""
    until: Condition | None = None
    """A condition that must be true before the fault is healed."""
    before: tuple[Precondition, ...] = ()
    """The preconditions that the injection waits for, before it waits for `when`."""
    during: tuple[Precondition, ...] = ()
    """The preconditions to meet between injecting the fault and healing it."""
    wait_s: float | None = None
    """The maximum duration of each wait. The scenario's clock is paused while a step waits."""
    optional: bool = False
    """Whether to skip the step if `when` never becomes true, or if the fault has nothing to act on."""
    quiet: bool = False
    """Whether the clients finish their calls and pause until the fault has been injected."""
    repeat: Repeat | None = None
    bind: str | None = None
    """The name by which other steps refer to this step (`as` in YAML)."""
    options: Mapping[str, Any] = {}

    @property
    def target_parts(self) -> list[str]:
        """The roles, nodes and names of steps that `target` mentions."""
        return [part.strip() for part in re.split(r"\+| - ", self.target)] if self.target else []

    @property
    def longest_wait_s(self) -> float:
        """The longest time by which the step's conditions, preconditions and repetitions can delay the plan."""
        conditions_s = (bool(self.when) + bool(self.until)) * (self.wait_s or WAIT_S)
        repeats_s = self.repeat.within_s + (self.for_s or 0) if self.repeat else 0
        return conditions_s + repeats_s + self.bound_s(self.before) + self.bound_s(self.during)

    def bound_s(self, preconditions: tuple[Precondition, ...]) -> float:
        """Return how long the step waits for these preconditions."""
        return max((condition.seconds + (self.wait_s or WAIT_S) for condition in preconditions), default=0.0)


FINAL_CUT = FaultStep(fault=POWER_CUT, target="all", at_s=0)
"""The step that is injected if a scenario sets `final_power_cut`."""


class CheckerSpec(Struct, frozen=True, kw_only=True):
    """A checker that a scenario uses, given by its name or as `path/to/file.py:Name`, with its options."""

    name: str
    options: Mapping[str, Any] = {}


def plugin_files(scenario: "Scenario") -> tuple[str, ...]:
    """Return the names of the scenario's plugins that are files."""
    faults = (name for step in scenario.faults for name in (step.fault, step.otherwise or ""))
    checkers = (asked.name for asked in scenario.checkers)
    names = (scenario.backend, scenario.system, scenario.workload, *faults, *checkers)
    return tuple(filter(is_file, names))


def node_names(count: int) -> tuple[str, ...]:
    """Return the names of a cluster's machines: n1, n2 and so on."""
    return tuple(f"n{index}" for index in range(1, count + 1))


class Scenario(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The description of one run. `make -C docs reference` copies the fields' docstrings into the manual."""

    name: str
    """letters, digits, `.`, `_` and `-`; it names the run's directory"""
    description: str = ""
    """what the scenario shows; the report prints it"""
    system: str = DEFAULT_SYSTEM
    """a system's name, or `./mine.yaml` or `./mine.py:MySystem`, relative to the scenario file"""
    mode: Mode
    """when the system acknowledges a write; leave it out with `config` or `compose`"""
    nodes: Annotated[int, Meta(ge=1, le=MOST_NODES)] = 3
    """how many nodes, called n1, n2, …"""
    backend: str = DEFAULT_BACKEND
    """where the nodes run: `local`, `sim`, `ssh`, `vagrant` or `external`"""
    ip: int = 4
    """the IP version that the nodes use: 4 or 6"""
    disk_mb: int | None = None
    """the size of each machine's disk; the default is the system's choice, or 256"""
    config: Configuration | None = None
    """your server's own configuration file, or a list of them"""
    compose: Compose | None = None
    """your deployment, with the keys `files` and `url`; it replaces `system`, `mode`, `nodes` and `backend`"""
    settings: Mapping[str, Any] = {}
    """the settings of the system"""
    guarantee: Guarantee | None = None
    """a stricter guarantee than the mode's. `no acknowledged write is lost` forbids losses that the mode permits.
    `no acknowledged or read write is lost` also protects every write that a read has returned"""
    workload: str = "append"
    """a workload's name, or a mapping with `name`, `clients`, `rate`, `quiet_s` and the workload's own options"""
    workload_options: Mapping[str, Any] = {}
    """the workload's own options"""
    clients: int = 8
    """how many clients work at a time"""
    rate: float = RATE
    """operations per second across all clients; 0 means no limit"""
    quiet_s: float = 0.0
    """clients alternately work and pause for this long; 0 means no pauses"""
    time_limit_s: float = 5.0
    """how long the clients work; the run is extended if a step waits or is injected late"""
    operation_timeout_s: float = 1.0
    """how long a client waits for an answer; after that, the outcome is unknown"""
    keep_clients: bool = False
    """reuse a client after an operation with an unknown outcome, if the client supports that"""
    ready_s: float = 60.0
    """how long the system may take to start"""
    recovery_s: float = 20.0
    """how long the system may take to acknowledge writes again after the last fault is healed"""
    log_limit_mb: int = LOG_LIMIT_MB
    """the maximum size of each log file, and of the events that each node records"""
    seed: int = 0
    """the seed of all random choices"""
    faults: tuple[FaultStep, ...] = ()
    """the fault plan: a list of steps"""
    final_power_cut: bool = False
    """if the run passes, cut the power of all nodes, and then repeat the recovery, final reads and checks"""
    trace_files: bool = False
    """record the file operations of the servers as crash points; this needs the `local` backend"""
    crash_points_s: float = 0.0
    """after `time_limit_s`, keep cutting the power at untested crash points for at most this long"""
    does_not_apply: str = ""
    """why the scenario is not applicable to the mode; if set, the scenario is not run and does not count"""
    generated: bool = False
    """whether the fuzzer chose the faults; if so, a fault without effect does not make the run inconclusive"""
    checkers: tuple[CheckerSpec, ...] = ()
    """additional checkers, with their options"""
    expect: Mapping[str, Any] = {}
    """what the run must show, beyond the guarantee of its mode"""

    @property
    def mode_name(self) -> str:
        """The mode as results show it. Acked does not know the replication mode of a user's deployment."""
        return "as-deployed" if self.compose else self.mode.value

    @property
    def supplied(self) -> object | None:
        """The user's own configuration or deployment, which Acked must start once before it can test it."""
        return self.config or self.compose

    @property
    def machine_names(self) -> tuple[str, ...]:
        """The names of the machines. Those of a deployment are named after its containers, once they are known."""
        if self.compose and self.compose.others is not None:
            return (*self.compose.nodes, *self.compose.others)
        return node_names(self.nodes)

    def system_config(self, settings: Mapping[str, Any]) -> SystemConfig:
        """Return the parts of the scenario that an adapter receives."""
        return SystemConfig(
            mode=self.mode,
            nodes=self.machine_names,
            settings=settings,
            seed=self.seed,
            configuration=self.config,
            compose=self.compose,
            ready_s=self.ready_s,
        )

    @property
    def recovery_expected(self) -> bool:
        """Whether the system must acknowledge writes at the end of the run. `expect` can turn this off."""
        return self.expect.get("recovered") not in (False, "no")
