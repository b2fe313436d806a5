"""The scenario: everything that determines a run. `scenario_file` reads it from YAML."""

import enum
from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta, Struct

from harness import defaults
from harness.api.configuration import Configuration
from harness.api.contract import Mode, Promise
from harness.api.machine import LOG_LIMIT_MB

ROLES = (
    "primary",
    "last-primary",
    "replica",
    "replicas",
    "spare",
    "needed",
    "holder",
    "slowest",
    "most-advanced",
    "least-advanced",
    "minority",
    "majority",
    "all",
)
"""The roles that a fault can target. A role is resolved to nodes when the fault fires."""


MOST_NODES = 99


class Condition(enum.StrEnum):
    """What a step can wait for. `docs/scenarios.md` defines each condition."""

    ACKNOWLEDGED = "acknowledged"
    NEW_PRIMARY = "new-primary"
    CATCHING_UP = "catching-up"
    CAUGHT_UP = "caught-up"
    REPLICAS_RECOVERED = "replicas-recovered"


WAIT_S = 5.0
"""How long a step waits for a condition, unless it has a `wait_s`."""


class FaultStep(Struct, frozen=True, kw_only=True):
    """One entry of the fault plan. It becomes an episode during the run.

    `at_s` counts from the start of the clients. The fault is healed after `for_s`, or at the end of the run.
    `target` is a role, a node, `$name`, or several of these joined by "+". `$name` stands for the targets of the
    earlier step with that `bind` (`as` in YAML). `otherwise` (`or` in YAML) names a fallback for machines that do
    not support the fault. The fallback gets no options.

    The injection also waits for the condition `when`, and the heal for `until`, each for at most `wait_s`. The
    scenario's time stands still meanwhile. An `optional` step is left out if it waits in vain for `when`, or has
    nothing to act on.
    """

    fault: str
    otherwise: str | None = None
    target: str | None = None
    at_s: float
    for_s: float | None = None
    when: Condition | None = None
    until: Condition | None = None
    wait_s: float | None = None
    optional: bool = False
    bind: str | None = None
    options: Mapping[str, Any] = {}

    @property
    def longest_wait_s(self) -> float:
        """The longest time for which the step's conditions can hold up the plan."""
        return (bool(self.when) + bool(self.until)) * (self.wait_s or WAIT_S)


class Asked(Struct, frozen=True, kw_only=True):
    """A checker that a scenario asks for, by its name or as `path/to/file.py:Name`, with its options."""

    name: str
    options: Mapping[str, Any] = {}


def files_named(scenario: "Scenario") -> tuple[str, ...]:
    """Return what the scenario may execute: `file.py:Name` plug-ins, paths in the settings, commands of faults."""
    faults = (name for step in scenario.faults for name in (step.fault, step.otherwise or ""))
    checkers = (asked.name for asked in scenario.checkers)
    names = (scenario.machines, scenario.system, scenario.workload, *faults, *checkers)
    paths = (str(value) for value in scenario.settings.values() if "/" in str(value))
    commands = (str(step.options["command"]) for step in scenario.faults if "command" in step.options)
    return tuple(dict.fromkeys((*(name for name in names if ".py" in name), *paths, *commands)))


class Scenario(Struct, frozen=True, kw_only=True):
    """The description of one run. `docs/scenarios.md` explains every field.

    `rate` is operations per second over all clients, and 0 means unlimited. `drawn` means that a search chose the
    faults, so an idle fault does not make the run inconclusive.
    """

    name: str
    description: str = ""
    system: str = defaults.SYSTEM
    mode: Mode
    nodes: Annotated[int, Meta(ge=1, le=MOST_NODES)] = 3
    machines: str = defaults.MACHINES
    ip: int = 4
    disk_mb: int | None = None
    config: Configuration | None = None
    settings: Mapping[str, Any] = {}
    promise: Promise | None = None
    workload: str = "append"
    workload_options: Mapping[str, Any] = {}
    clients: int = 8
    rate: float = 200.0
    quiet_s: float = 0.0
    time_limit_s: float = 5.0
    operation_timeout_s: float = 1.0
    keep_clients: bool = False
    ready_s: float = 60.0
    recovery_s: float = 20.0
    log_limit_mb: int = LOG_LIMIT_MB
    seed: int = 0
    faults: tuple[FaultStep, ...] = ()
    drawn: bool = False
    checkers: tuple[Asked, ...] = ()
    expect: Mapping[str, Any] = {}

    @property
    def recovery_expected(self) -> bool:
        """Whether the system must acknowledge writes at the end. Only `expect` can waive that."""
        return self.expect.get("recovered") not in (False, "no")
