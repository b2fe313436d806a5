"""The scenario: everything that determines a run. `scenario_file` reads it from YAML.

The system and the backends that Acked uses unless the user chooses. No other module names one.
"""

import enum
from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta, Struct

from harness.api.configuration import Configuration
from harness.api.contract import Guarantee, Mode
from harness.api.machine import LOG_LIMIT_MB
from harness.api.runbook import POWER_CUT
from harness.plugins import is_yaml

DEFAULT_SYSTEM = "reference"
DEFAULT_BACKEND = "local"
SIMULATOR = "sim"
HOSTS_BACKEND = "ssh"

ROLES = (
    "primary",
    "last-primary",
    "new-primary",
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
"""The roles that a fault can target. A role is resolved to nodes when the fault fires."""


MOST_NODES = 99

RATE = 200.0

NOTHING = "nothing"
"""As the fallback of a step: machines that can't do the fault leave the step out."""


def numbered_replicas(nodes: int) -> tuple[str, ...]:
    """Return a role for each replica among so many nodes. The members of a sync set get the lowest numbers."""
    return tuple(f"replica-{number}" for number in range(1, nodes))


class Condition(enum.StrEnum):
    """What a step can wait for. `docs/reference/scenarios.md` defines each condition."""

    ACKNOWLEDGED = "acknowledged"
    NEW_PRIMARY = "new-primary"
    CATCHING_UP = "catching-up"
    CAUGHT_UP = "caught-up"
    REPLICAS_RECOVERED = "replicas-recovered"
    OVERDUE = "overdue"


class PreconditionKind(enum.StrEnum):
    """What a precondition can claim. `docs/reference/scenarios.md` defines each claim."""

    ACKNOWLEDGED = "acknowledged"
    WRITING = "writing"
    TRIED = "tried"
    SUCCESSOR = "successor"
    RETURNED = "returned"
    RAN = "ran"
    CAUGHT_UP = "caught-up"
    REBUILDING = "rebuilding"
    STRUCK = "struck"
    NEEDED_ROOM = "needed-room"


class Precondition(Struct, frozen=True, omit_defaults=True):
    """What must have happened for a run to have asked its question.

    `of`, `since` and `after` name steps. The claim is about the targets `of` one, and about the time `since` one
    struck, or `after` one was healed. `count` and `seconds` say how much is enough.
    """

    that: PreconditionKind
    of: str | None = None
    since: str | None = None
    after: str | None = None
    count: int = 1
    seconds: float = 0.0

    @property
    def names(self) -> tuple[str, ...]:
        """The steps to which it refers."""
        return tuple(filter(None, (self.of, self.since, self.after)))

    @property
    def sampled(self) -> bool:
        """Whether only samples of a node's status can show it."""
        return self.that in (PreconditionKind.RAN, PreconditionKind.CAUGHT_UP, PreconditionKind.REBUILDING)

    @property
    def awaited(self) -> bool:
        """Whether a step can wait for it. The evidence of a fault is complete only at its heal."""
        return self.that not in (PreconditionKind.STRUCK, PreconditionKind.NEEDED_ROOM)


WAIT_S = 5.0
"""How long a step waits for a condition, unless it has a `wait_s`."""


class FaultStep(Struct, frozen=True, kw_only=True):
    """One entry of the fault plan. It becomes an injection during the run.

    `at_s` counts from the start of the clients. The fault is healed after `for_s`, or at the end of the run.
    `target` is a role, a node, `$name`, or several of these joined by "+". `$name` stands for the targets of the
    earlier step with that `bind` (`as` in YAML). `otherwise` (`or` in YAML) names a fallback for machines that do
    not support the fault. The fallback gets no options.

    The injection also waits for the condition `when`, and the heal for `until`, each for at most `wait_s`. The
    scenario's time stands still meanwhile. An `optional` step is left out if it waits in vain for `when`, or has
    nothing to act on. Before a `quiet` step the clients finish their calls, and rest until it has struck.
    """

    fault: str
    otherwise: str | None = None
    target: str | None = None
    at_s: float
    for_s: float | None = None
    when: Condition | None = None
    until: Condition | None = None
    before: tuple[Precondition, ...] = ()
    """The preconditions of the injection. The step waits for them first, and a run that misses one is inconclusive."""
    during: tuple[Precondition, ...] = ()
    """The same for the heal. Their time begins with the injection, unless they name another."""
    wait_s: float | None = None
    optional: bool = False
    quiet: bool = False
    bind: str | None = None
    options: Mapping[str, Any] = {}

    @property
    def longest_wait_s(self) -> float:
        """The longest time for which the step's conditions and preconditions can hold up the plan."""
        conditions_s = (bool(self.when) + bool(self.until)) * (self.wait_s or WAIT_S)
        return conditions_s + self.bound_s(self.before) + self.bound_s(self.during)

    def bound_s(self, preconditions: tuple[Precondition, ...]) -> float:
        """Return how long the step waits for these preconditions."""
        return max((each.seconds + (self.wait_s or WAIT_S) for each in preconditions), default=0.0)


FINAL_CUT = FaultStep(fault=POWER_CUT, target="all", at_s=0)
"""The step of a scenario's `final_power_cut`."""


class Asked(Struct, frozen=True, kw_only=True):
    """A checker that a scenario asks for, by its name or as `path/to/file.py:Name`, with its options."""

    name: str
    options: Mapping[str, Any] = {}


def files_named(scenario: "Scenario") -> tuple[str, ...]:
    """Return what the scenario may execute: plugins in files, paths in the settings, commands of faults."""
    faults = (name for step in scenario.faults for name in (step.fault, step.otherwise or ""))
    checkers = (asked.name for asked in scenario.checkers)
    names = (scenario.backend, scenario.system, scenario.workload, *faults, *checkers)
    paths = (str(value) for value in scenario.settings.values() if "/" in str(value))
    commands = (str(step.options["command"]) for step in scenario.faults if "command" in step.options)
    files = (name for name in names if ".py" in name or is_yaml(name))
    return tuple(dict.fromkeys((*files, *paths, *commands)))


class Scenario(Struct, frozen=True, kw_only=True):
    """The description of one run. `make reference` copies the docstrings of the fields into the documentation."""

    name: str
    """letters, digits, `.`, `_` and `-`; it names the run's directory"""
    description: str = ""
    """what the scenario shows; the report prints it"""
    system: str = DEFAULT_SYSTEM
    """a system's name, or `./mine.yaml` or `./mine.py:MySystem`, relative to the scenario file"""
    mode: Mode
    """when the system acknowledges a write; leave it out with `config`"""
    nodes: Annotated[int, Meta(ge=1, le=MOST_NODES)] = 3
    """how many nodes, called n1, n2, …"""
    backend: str = DEFAULT_BACKEND
    """`local`, `sim`, `ssh`, `vagrant` or `external`"""
    ip: int = 4
    """4 or 6: which addresses the nodes use"""
    disk_mb: int | None = None
    """the size of each machine's disk; without it the system's choice, or 256"""
    config: Configuration | None = None
    """your server's own configuration file, or a list of them"""
    settings: Mapping[str, Any] = {}
    """the settings of the system"""
    guarantee: Guarantee | None = None
    """`no acknowledged write is lost` forbids every loss, even one that the mode permits.
    `no acknowledged or read write is lost` also forbids the loss of whatever a read has shown"""
    workload: str = "append"
    """a workload's name, or a mapping with `name` and the next four fields"""
    workload_options: Mapping[str, Any] = {}
    """the workload's own options"""
    clients: int = 8
    """how many clients work at a time"""
    rate: float = RATE
    """operations a second over all clients; 0: as many as they can"""
    quiet_s: float = 0.0
    """clients work for this long, then pause for as long, and so on; 0: no pauses"""
    time_limit_s: float = 5.0
    """how long the clients work; longer if a step waits or strikes late"""
    operation_timeout_s: float = 1.0
    """how long a client waits for an answer; after that, the outcome is unknown"""
    keep_clients: bool = False
    """keep a client after an unknown outcome, as an application does, if the client allows that"""
    ready_s: float = 60.0
    """how long the system may take to come up"""
    recovery_s: float = 20.0
    """how long the system may take after the last heal to acknowledge writes again"""
    log_limit_mb: int = LOG_LIMIT_MB
    """how large each log, and the evidence of each node, may get"""
    seed: int = 0
    """the seed of all random choices"""
    faults: tuple[FaultStep, ...] = ()
    """the fault plan: a list of steps"""
    final_power_cut: bool = False
    """if the run passes after its recovery, cut the power of all nodes, and then recover, read and judge again"""
    does_not_apply: str = ""
    """why the contract rules out the preconditions of the faults; such a scenario does not run, and does not count"""
    generated: bool = False
    """a search chose the faults, so an idle fault does not make the run inconclusive"""
    checkers: tuple[Asked, ...] = ()
    """further checkers, with their options"""
    expect: Mapping[str, Any] = {}
    """what the run must show, beyond the guarantee of its mode"""

    @property
    def recovery_expected(self) -> bool:
        """Whether the system must acknowledge writes at the end. Only `expect` can waive that."""
        return self.expect.get("recovered") not in (False, "no")
