"""How `acked fuzz` and `acked verify` use a fault, a system and a backend.

Both class attributes of a fault are optional. Its `needs` alone decide on which machines a search draws it.

    class Crash(Fault):
        in_fuzzing = FuzzSpec()
        in_matrix = Column(variants=aimed_at("primary", "all"))

A fault without them is injected only if a scenario names it. A third-party fault is generated only with
`--fault`, so that installing a package does not change the scenario of a seed.

A planted bug is an edit of a system's source, together with the conditions that trigger it.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct

from harness.api.contract import Mode
from harness.api.injection import Effect
from harness.randomness import Draws

ONE = ("primary", "primary", "replica", "holder", "slowest")
"""The single-node roles that a search draws from. The primary has double weight."""

MANY = ("all", "replicas", "majority", "minority")
"""The multi-node roles that a search draws from."""

SOON_S = (0.02, 0.1, 0.3)
"""Crash durations that are shorter than a lease."""


class InjectionSpec(Struct, frozen=True, kw_only=True):
    """One injection. Without `for_s`, Acked chooses the duration."""

    target: str | None = None
    options: Mapping[str, Any] = {}
    for_s: float | None = None


def draw_one_target(draws: Draws, nodes: int) -> InjectionSpec:
    """Draw a strike of one node, without options."""
    return InjectionSpec(target=draws.choice(ONE))


class FuzzSpec(Struct, frozen=True, kw_only=True):
    """How a search draws a fault.

    `injection` takes the draws and the number of nodes.
    """

    injection: Callable[[Draws, int], InjectionSpec] = draw_one_target
    covered: bool = True
    """Contracts cover the fault. They do not cover lying disks, where only other copies can help."""
    crash: bool = False
    """The fault can strike at a crash point."""
    operated: bool = False
    """The fault is generated only with manual failover."""
    own_target: bool = False
    """A plan never aims the fault at the targets of another."""
    between: Callable[[Draws], Mapping[str, Any]] | None = None
    """Draws options with which only the target can reach all other nodes."""
    isolating: Mapping[str, Any] | None = None
    """The options with which the target reaches its clients, but no other node."""


class Setup(Struct, frozen=True, kw_only=True):
    """A generated scenario before its faults. It has a scenario's fields. `pace` multiplies the search's rate."""

    nodes: int
    settings: Mapping[str, Any]
    workload: str = "append"
    workload_options: Mapping[str, Any] = {}
    clients: int = 5
    pace: float = 1.0
    quiet_s: float = 0.0
    operation_timeout_s: float = 1.0


class Wanted(Struct, frozen=True, kw_only=True):
    """What the `Setup` of a seed must keep. None leaves the choice open.

    `faults` are the faults that the user named. They are empty if the search chooses.
    """

    seed: int
    mode: Mode
    nodes: int | None
    settings: Mapping[str, Any]
    workload: str | None
    faults: tuple[FuzzSpec, ...]
    effects: frozenset[Effect]
    """What the seed's faults may do. Prefer the settings and the load under which that matters."""


class Variant(Struct, frozen=True, kw_only=True):
    """One way to inject a fault: its options and its target (None: the fault's own default)."""

    label: str
    target: str | None = None
    options: Mapping[str, Any] = {}


def aimed_at(*targets: str) -> tuple[Variant, ...]:
    """Return a variant without options for each target."""
    return tuple(Variant(label=target, target=target) for target in targets)


class Column(Struct, frozen=True, kw_only=True):
    """How `acked verify --fault` injects a fault by itself. Each variant gets a test case."""

    variants: tuple[Variant, ...] = aimed_at("primary", "replica", "holder")
    seeded: bool = False
    """The fault has the option `seed`, and each test case draws a value for it."""


class OwnFaultScenario(Struct, frozen=True, kw_only=True):
    """A failure in which the primary is lost: `what` happens, and it `asks` a question.

    `before` and `after` are faults by name. The first begin while the clients still write, and last until the
    primary is lost. The others strike right after that loss, and heal before an operator promotes a replica.
    """

    what: str
    asks: str
    before: Mapping[str, InjectionSpec] = {}
    after: Mapping[str, InjectionSpec] = {}


class Control(Struct, frozen=True):
    """A mode that must lose acknowledged writes in the fault scenario `fault_scenario`, whatever its settings.

    If it loses none, the fault had too little effect, and no other mode passes that scenario.
    """

    fault_scenario: str
    mode: Mode


class DefaultMatrix(Struct, frozen=True, kw_only=True):
    """What `acked verify` runs unless the user chooses. Empty `fault_scenarios` or `modes` mean all of them.

    `why` tells the user why some are left out. If that only `saves_time`, a user's configuration meets them all.
    `server_timeout_s` is the least timeout that a real database's clients need there. Where a fault takes
    seconds to strike, a system's longest timeout must be at least `least_timeout_s`, and clients keep to a lower
    `rate`.
    """

    fault_scenarios: tuple[str, ...] = ()
    time_limit_s: float | None = None
    modes: tuple[Mode, ...] = ()
    why: str = ""
    saves_time: bool = False
    server_timeout_s: float = 0.0
    least_timeout_s: float = 0.0
    rate: float | None = None


BUG = "bug"
"""The setting that names the bug to plant."""


@dataclass(frozen=True, slots=True)
class Edit:
    """Replaces `before` with `after` in one module. `before` must occur exactly once."""

    module: str
    before: str
    after: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Where:
    """The scenarios in which a bug matters. An empty field allows any value."""

    modes: tuple[Mode, ...] = ()
    nodes: int | None = None
    settings: Mapping[str, Any] = field(default_factory=dict)
    workload: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """A defect to plant.

    `summary` says what the system does wrong. `needs` names the faults that trigger the bug.
    `report` is the URL of a report of the same bug in another system.
    """

    name: str
    summary: str
    edits: tuple[Edit, ...]
    where: Where = field(default_factory=Where)
    needs: tuple[str, ...] = ()
    report: str | None = None
