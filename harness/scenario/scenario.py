"""Defines `Scenario`, which contains everything that determines a run.

The annotation of each field says which values a scenario file may give it. See `fields.readers_of`.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from msgspec import Meta, Struct, field

from harness.api.background import Level
from harness.api.compose import Compose
from harness.api.configuration import Configuration, Fix
from harness.api.contract import Guarantee, Mode
from harness.api.machine import LOG_LIMIT_MB
from harness.api.options import Range
from harness.api.runbook import POWER_CUT
from harness.api.steps import Block, Inject, Steps, injections_in, least_s
from harness.api.system import SystemConfig
from harness.limits import LARGEST_SEED, MOST_CLIENTS, MOST_NODES
from harness.plugins import is_file
from harness.scenario import fields
from harness.scenario.timed_faults import TimedFault
from harness.units import truth

AS_DEPLOYED = "as-deployed"
DEFAULT_SYSTEM = "reference"
DEFAULT_BACKEND = "local"
DEFAULT_WORKLOAD = "append"
SIMULATOR = "sim"
HOSTS_BACKEND = "ssh"

MOST_COMBINATIONS_S = 3600
"""A scenario's file lists every round that might begin in this time, and the size of a file is limited."""

CRASH_POINT_SHARES = 4
"""The number of runs among which `acked verify --scenario crash-points` divides the crash points."""

RATE = 200.0
RECOVERY_S = 20.0

WORKLOAD_FIELDS = ("clients", "rate", "quiet_s")
"""The fields of `Scenario` that a file has below `workload`, next to the workload's name and its own options."""


FINAL_CUT = Inject(POWER_CUT, "all")
"""The step that is injected if a scenario sets `final_power_cut`."""

NO_LOSS: Mapping[str, Any] = {"loss": "none"}
"""The entry of `expect` that forbids every loss."""

AUTO: Final = "auto"
BoolOrAuto = bool | Literal["auto"]


class CheckerSpec(Struct, frozen=True, kw_only=True):
    """A checker that a scenario uses, given by its name or as `path/to/file.py:Name`, with its options."""

    name: str
    options: Mapping[str, Any] = {}


def plugin_files(scenario: Scenario) -> tuple[str, ...]:
    """Return the names of the scenario's plugins that are files."""
    faults = (name for step in scenario.injections for name in (step.fault, step.otherwise or ""))
    checkers = (checker.name for checker in scenario.checkers)
    names = (scenario.backend, scenario.system, scenario.workload, *faults, *checkers)
    return tuple(filter(is_file, names))


def node_names(count: int) -> tuple[str, ...]:
    """Return the names of a cluster's machines: n1, n2 and so on."""
    return tuple(f"n{index}" for index in range(1, count + 1))


class Scenario(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The description of one run. `make -C docs reference` copies the fields' docstrings into the manual."""

    name: Annotated[str, fields.name]
    """letters, digits, `.`, `_` and `-`; it names the run's directory"""
    description: str = ""
    """what the scenario shows; the report prints it"""
    system: str = DEFAULT_SYSTEM
    """a system's name, or `./mine.yaml` or `./mine.py:MySystem`, relative to the scenario file"""
    mode: Mode
    """when the system acknowledges a write. With `config`, it is optional, and permits the losses of that mode.
    Leave it out with `compose`"""
    stated_mode: Mode | None = None
    """With `config`, the value that the user has given to `mode`, which then holds the mode of the files."""
    select_mode: bool = False
    """with `config` and `mode`, change those of your settings that select the mode, instead of requiring that
    they already select it. Acked sets this if you list several modes"""
    mode_settings: Fix = {}
    """With `select_mode`, the changes that Acked makes on top of `config` and `settings`."""
    nodes: Annotated[int, Meta(ge=1, le=MOST_NODES)] = 3
    """how many nodes, called n1, n2, …"""
    backend: str = DEFAULT_BACKEND
    """where the nodes run: `local`, `sim`, `ssh`, `vagrant` or `external`"""
    ip: Annotated[int, fields.choice(4, 6)] = 4
    """the IP version that the nodes use: 4 or 6"""
    disk_mb: Annotated[int | None, Range(least=32, most=8192)] = None
    """the size of each machine's disk; the default is the system's choice, or 256"""
    auto_da_alloc: bool | None = None
    """whether ext4 writes a replaced or truncated file early, as it does by default. If you leave this out, it is
    true only with `config` or `compose`"""
    config: Configuration | None = None
    """your server's own configuration file, or a list of them"""
    accept_omitted: tuple[str, ...] = ()
    """the names of the settings in `config` or `compose` that Acked may leave out or change without making the
    run inconclusive"""
    compose: Compose | None = None
    """your deployment, with the keys `files` and `url`; it replaces `system`, `mode`, `nodes` and `backend`"""
    settings: Mapping[str, Any] = {}
    """the settings of the system"""
    level: Level | None = field(default=None, name="thresholds")
    """`low`, `middle` or `high`: how much the servers write before they do background work, such as a checkpoint.
    By default, Acked leaves that to the system's settings"""
    guarantee: Guarantee | None = None
    """a stricter guarantee than the mode's. `no acknowledged write is lost` forbids losses that the mode permits.
    `no acknowledged or read write is lost` also protects every write that a read has returned"""
    workload: str = DEFAULT_WORKLOAD
    """a workload's name, or `./mine.yaml` with your own SQL, or a mapping with `name`, `clients`, `rate`,
    `quiet_s` and the workload's own options"""
    workload_options: Mapping[str, Any] = {}
    """the workload's own options"""
    clients: Annotated[int, Range(least=1, most=MOST_CLIENTS)] = 8
    """how many clients work at a time"""
    rate: Annotated[float, Range(least=0)] = RATE
    """operations per second across all clients; 0 means no limit"""
    quiet_s: Annotated[float, Range(least=0)] = 0.0
    """clients alternately work and pause for this long; 0 means no pauses"""
    time_limit_s: Annotated[float, Range(above=0)] = 5.0
    """how long the clients work at least; they stop only when all steps have ended"""
    operation_timeout_s: Annotated[float, Range(above=0, most=3600)] = 1.0
    """how long a client waits for an answer; after that, the outcome is unknown"""
    keep_clients: bool = False
    """reuse a client after an operation with an unknown outcome, if the client supports that"""
    ready_s: Annotated[float, Range(above=0, most=3600)] = 60.0
    """how long the system may take to start"""
    recovery_s: Annotated[float, Range(above=0, most=3600)] = RECOVERY_S
    """how long the system may take to acknowledge writes again after the last fault is healed"""
    log_limit_mb: Annotated[int, Range(least=1, most=1 << 20)] = LOG_LIMIT_MB
    """the maximum size of each log and of each node's events; a run that reaches it cannot pass"""
    seed: Annotated[int, Range(least=0, most=LARGEST_SEED)] = 0
    """the seed of all random choices"""
    steps: Steps = ()
    """what Acked does while the clients work, in order"""
    faults: tuple[TimedFault, ...] = ()
    """the short form of `steps`: a list of faults with times"""
    final_power_cut: Annotated[BoolOrAuto, fields.of_type(BoolOrAuto, "true, false, auto")] = False
    """if the run passes, cut the power of all nodes, and then repeat the recovery, final reads and checks. If that
    is impossible, `true` skips the run, and `auto` omits only the cut"""
    unflushed_setup: bool = False
    """let setup tools flush as they do by default, and flush only the files that Acked wrote"""
    disk_log: Annotated[BoolOrAuto, fields.of_type(BoolOrAuto, "true, false, auto")] = AUTO
    """`true` checks which disks had each write, and replays power cuts at a few instants. It needs `local` and
    root. `auto` uses the disk log only to classify lost writes, and only where it is available"""
    trace_files: bool = False
    """record the file operations of the servers as crash points; this needs the `local` backend"""
    crash_points_s: Annotated[float, Range(least=0, most=3600)] = 0.0
    """after `time_limit_s`, keep cutting the power at untested crash points for at most this long"""
    crash_point_share: Annotated[int, Range(least=0, most=CRASH_POINT_SHARES)] = 0
    """1 to 4 selects the quarter of the crash points that this run tests within `crash_points_s`"""
    combinations_s: Annotated[float, Range(least=0, most=MOST_COMBINATIONS_S)] = 0.0
    """no `round` begins later than this after the first; 0 means no limit. In the matrix, this sets the time limit
    of `combinations`"""
    does_not_apply: str = ""
    """why the scenario is not applicable to the mode; if set, it does not run and does not affect the verdict"""
    generated: bool = False
    """whether the fuzzer chose the faults; if so, a fault without effect does not make the run inconclusive"""
    checkers: tuple[CheckerSpec, ...] = ()
    """additional checkers, with their options"""
    expect: Mapping[str, Any] = {}
    """what the run must show, beyond the guarantee of its mode"""

    @property
    def injections(self) -> tuple[Inject, ...]:
        """The steps that inject a fault, in either form. The index of each is the id of its first `Injection`."""
        return (*injections_in(self.steps), *(fault.step for fault in self.faults))

    @property
    def workload_s(self) -> float:
        """The least time for which the clients work."""
        return max(self.time_limit_s, least_s(Block(self.steps)))

    @property
    def mode_name(self) -> str:
        """The mode as results show it. Acked does not know the replication mode of a user's deployment."""
        return AS_DEPLOYED if self.compose else (self.stated_mode or self.mode).value

    @property
    def forbids_losses_of_config(self) -> bool:
        """Whether the scenario tests a configuration whose operator has not stated a mode that permits losses."""
        return self.config is not None and self.stated_mode is None

    @property
    def uses_auto_da_alloc(self) -> bool:
        """Whether ext4 disks get that mount option. An operator's servers run with ext4's defaults."""
        return bool(self.supplied) if self.auto_da_alloc is None else self.auto_da_alloc

    @property
    def closing_steps(self) -> tuple[Inject, ...]:
        """The faults that follow the first reading of the final state, if the run has passed until then."""
        return (FINAL_CUT,) if self.final_power_cut else ()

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
            unflushed_setup=self.unflushed_setup,
            thresholds=self.level,
        )

    @property
    def recovery_expected(self) -> bool:
        """Whether the system must acknowledge writes at the end of the run. `expect` can turn this off."""
        return truth(self.expect.get("recovered")) is not False
