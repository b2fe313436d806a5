"""Data classes that tell `acked fuzz` and `acked verify` how to use a fault, a system or a backend.

A fault opts in to these commands through two class attributes:

    class Crash(Fault):
        in_fuzzing = FuzzSpec()
        in_matrix = single_faults("primary", "all")

A fault without these attributes is injected only if a scenario names it. The fuzzer generates a third-party fault
only if `--fault` names it, so that installing a package does not change which scenario a seed generates.

The matrix is the set of test cases that `acked verify` runs. `harness.api.fault_scenario` defines its entries.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct

from harness.api.contract import Mode
from harness.api.injection import Effect
from harness.randomness import Draws

ONE = ("primary", "primary", "replica", "holder", "slowest")
"""The single-node targets for fuzzing. `holder` is the replica that has confirmed the most writes."""

MANY = ("all", "replicas", "majority", "minority")

SOON_S = (0.02, 0.1, 0.3)
"""Downtimes that are short enough for a crashed primary to return before its lease expires."""


class InjectionSpec(Struct, frozen=True, kw_only=True):
    """The target, options and duration of one injection. If `for_s` is None, Acked chooses the duration."""

    target: str | None = None
    options: Mapping[str, Any] = {}
    for_s: float | None = None


def draw_one_target(draws: Draws, nodes: int) -> InjectionSpec:
    """Generate an injection that targets one random node and has no options."""
    return InjectionSpec(target=draws.choice(ONE))


class FuzzSpec(Struct, frozen=True, kw_only=True):
    """Describes how fuzzing generates injections of a fault."""

    injection: Callable[[Draws, int], InjectionSpec] = draw_one_target
    """Generates one injection from a random source and the number of nodes."""
    covered: bool = True
    """Whether a system's guarantees should hold under this fault."""
    crash: bool = False
    """The fault can be injected at an exact point in a write, such as just before a flush."""
    triggered: bool = False
    """The fault accepts one of `Simulated.triggers` as its option `at`."""
    extra: float = 0.0
    """The fraction of simulated plans that get this fault in addition to their other faults."""
    operated: bool = False
    """The fuzzer generates the fault only in scenarios with manual failover."""
    own_target: bool = False
    """The fault always gets its own target, and never reuses the targets of another fault."""
    between: Callable[[Draws], Mapping[str, Any]] | None = None
    """Generates options that make the target a bridge: the only node that can reach all other nodes."""
    isolating: Mapping[str, Any] | None = None
    """The options that isolate the target from the other nodes, but not from its clients."""


class Setup(Struct, frozen=True, kw_only=True):
    """The fields of a generated scenario, except its faults. `pace` scales the default rate of operations."""

    nodes: int
    settings: Mapping[str, Any]
    workload: str = "append"
    workload_options: Mapping[str, Any] = {}
    clients: int = 5
    pace: float = 1.0
    quiet_s: float = 0.0
    operation_timeout_s: float = 1.0


class SetupConstraints(Struct, frozen=True, kw_only=True):
    """The constraints that the `Setup` for one seed must satisfy. A field that is None may be chosen freely."""

    seed: int
    mode: Mode
    nodes: int | None
    settings: Mapping[str, Any]
    workload: str | None
    faults: tuple[FuzzSpec, ...]
    """The faults that the user named with `--fault`. Empty if the fuzzer chooses them."""
    effects: frozenset[Effect]
    """The possible effects of the scenario's faults. Prefer settings and workloads that are sensitive to them."""


class KnownBadConfiguration(Struct, frozen=True):
    """A configuration that is known to lose acknowledged writes in `fault_scenario`.

    Without a `bug` or `settings`, the mode must lose them with any settings. If no write is lost, the faults were
    too weak, and the scenario cannot pass in any other mode.
    """

    fault_scenario: str
    mode: Mode
    bug: str = ""
    """The name of a planted bug. The matrix then includes a run with it, which must fail."""
    defect: str = ""
    """With `bug` or `settings`, a noun phrase that describes the system to the reader of a report."""
    settings: Mapping[str, Any] = {}
    """Unsafe settings, which replace the user's settings of the same names. The matrix then includes a run with
    them, which must fail. It has a single node, a flushed setup, and none of the user's configuration files."""

    @property
    def title(self) -> str:
        """The name of its run, if it has a `bug` or `settings`."""
        return f"known-bad-{self.bug or self.fault_scenario}"


class DefaultMatrix(Struct, frozen=True, kw_only=True):
    """How `acked verify` adapts the matrix to a backend."""

    time_limit_s: float | None = None
    too_slow: str = ""
    """If set, a sentence that says why the complete matrix takes too long. The default is then a quick run."""
    server_timeout_s: float = 0.0
    """The minimum timeout that the clients of a real database need on this backend."""
    least_timeout_s: float = 0.0
    """Acked increases the system's longest timeout to at least this value. Set this if faults act slowly."""
    rate: float | None = None
    """A reduced rate of operations per second, for a slow backend."""


BUG = "bug"
"""The name of the setting that selects a planted bug, which is a deliberate bug for Acked to find."""


@dataclass(frozen=True, slots=True)
class Edit:
    """Replaces the text `before` with `after` in a module's source code. `before` must occur exactly once."""

    module: str
    before: str
    after: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Where:
    """The scenarios in which a planted bug can be triggered. An empty field allows any value."""

    modes: tuple[Mode, ...] = ()
    nodes: int | None = None
    settings: Mapping[str, Any] = field(default_factory=dict)
    workload: str | None = None
    fault_scenario: str | None = None
    """For a bug whose faults fuzzing does not generate, the scenario of the matrix whose steps it uses instead."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """A bug that can be planted in a system, to test that Acked finds it."""

    name: str
    summary: str
    edits: tuple[Edit, ...]
    where: Where = field(default_factory=Where)
    needs: tuple[str, ...] = ()
    """The faults that trigger the bug."""
    report: str | None = None
    """The URL of a report of the same bug in another system."""
