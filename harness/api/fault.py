"""The base class of faults.

Acked's engine injects a fault and later heals it. Both steps return evidence that they took effect, because a
fault that silently did nothing would let any system pass.

The author of a fault imports everything from this module.
"""

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Protocol

from harness.api import interfaces
from harness.api.capabilities import (
    Clocks,
    Cloggable,
    CountsDiskUse,
    CrashPoints,
    DiskProbe,
    FaultyDisk,
    Killable,
    NamedProcesses,
    PacketCounts,
    PacketFaults,
    Pausable,
    Point,
    PowerControl,
    ReleasesEarlierFlushes,
    RepairableDisk,
    ResetsConnections,
    RottingDisk,
    StallsFlushes,
    StopsAtTriggers,
    Switch,
    TracesFiles,
    TrafficShaper,
    Trigger,
    WipeableDisk,
    WriteCache,
)
from harness.api.contract import Failover, Permit
from harness.api.fault_scenario import FaultScenario
from harness.api.injection import Effect, Evidence, Injection, idle
from harness.api.machine import CLIENTS, Capability, Cluster, HasSimulatedTime, Link, Machine
from harness.api.options import Options
from harness.api.planning import FuzzSpec
from harness.api.replica_group import ReplicaGroup
from harness.api.system import Role, System, database_pids, status_of
from harness.disk_fault import DiskFault
from harness.errors import HarnessError, NodeError, OperationFailed, SettingError, UsageError
from harness.plugins import Plugin
from harness.randomness import Draws, derive
from harness.tasks import together

__all__ = [
    "CLIENTS",
    "Capability",
    "Clocks",
    "Cloggable",
    "CountsDiskUse",
    "CrashPoints",
    "DiskFault",
    "DiskProbe",
    "Draws",
    "Effect",
    "Evidence",
    "Failover",
    "Fault",
    "FaultyDisk",
    "HarnessError",
    "HasSimulatedTime",
    "Killable",
    "Link",
    "NamedProcesses",
    "NodeError",
    "OperationFailed",
    "Options",
    "PacketCounts",
    "PacketFaults",
    "Pausable",
    "Permit",
    "Pin",
    "Point",
    "PowerControl",
    "ReleasesEarlierFlushes",
    "RepairableDisk",
    "ReplicaGroup",
    "ResetsConnections",
    "Role",
    "RottingDisk",
    "SettingError",
    "StallsFlushes",
    "StopsAtTriggers",
    "Switch",
    "System",
    "TracesFiles",
    "TrafficShaper",
    "Trigger",
    "WipeableDisk",
    "World",
    "WriteCache",
    "database_pids",
    "derive",
    "idle",
    "interfaces",
    "status_of",
    "together",
]


@dataclass(eq=False)
class Pin:
    """Makes some clients send their writes to `node`, whatever its role. `writes` counts those writes."""

    node: str
    writes: int = 0


class World(Protocol):
    """Gives a fault access to the cluster and the system, and coordinates it with other faults."""

    @property
    def cluster(self) -> Cluster:
        """The cluster of this run."""

    @property
    def system(self) -> System:
        """The system under test."""

    @property
    def pins(self) -> list[Pin]:
        """The active pins. A fault that adds a pin removes it when the fault is healed."""

    @property
    def removed(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """The nodes that may have been removed, each with a function that adds it again and deletes its entry.

        `release` calls the function before it starts such a node. If that raises NodeError or OperationFailed,
        the node stays down, and Acked's operator tries again while no fault keeps another node down.
        """

    @property
    def written_keys(self) -> Sequence[str]:
        """The keys of recent acknowledged writes, oldest first. A simulation rarely records them."""

    def machine(self, name: str) -> Machine:
        """Return a machine by name."""

    async def hold(self, name: str) -> None:
        """Prevent restarts of the system on machine `name` until `release`. Call this before stopping the node."""

    async def release(self, name: str) -> bool:
        """Undo one `hold`. Unless another fault keeps the server down, make sure that it runs, and return True.

        The hold is removed even if the start fails. Raises NodeError if the machine has no power. The result
        is also False if the server stays down because of an earlier fault of its disk.
        """

    async def down(self) -> frozenset[str]:
        """Return the nodes that a fault keeps down and on which no database process runs."""

    def storage_fault(self, name: str) -> Injection | None:
        """Return the last fault after which the server may refuse the node's current disk, if there is one."""

    async def kill_process(self, name: str, process: str, by: object) -> Collection[int]:
        """Kill the processes called `process` on a `NamedProcesses` machine, and return their ids.

        No other fault restarts them until the caller, which `by` identifies, calls `restore_process`.
        """

    async def restore_process(self, name: str, by: object) -> bool:
        """Undo `kill_process`, and leave running processes alone. Return False if the server must stay down."""

    async def pause(self, name: str, by: object) -> None:
        """Pause a `Pausable` machine's processes. `by` identifies the caller. Call `resume` even after errors."""

    async def resume(self, name: str, by: object) -> bool:
        """Undo the pause that `by` requested. Calling this twice is safe.

        If no other pauses remain, resume the processes and return True.
        """

    def alone(self, name: str, part: str) -> AbstractAsyncContextManager[None]:
        """Lock a part of a machine, such as its clocks, so that no other fault disturbs a measurement."""


class Fault(Plugin):
    """The base class of faults. Each injection has its own instance.

    The engine calls `heal` even if `inject` failed or was canceled, and may call it more than once.
    """

    entry_point_group = "acked.faults"

    needs: tuple[Capability, ...] = ()
    """The capabilities that the fault requires. Each is a protocol that the machines or the network must
    implement, or one of the `interfaces` of an adapter."""

    may_use: tuple[Capability, ...] = ()
    """The capabilities that the fault uses if the backend has them. A backend provides some only on request."""

    effects: Collection[Effect] | None = None
    """What the fault does, which determines the losses that are permitted. `inject` may update this to match what
    happened. If it is None, a write that is lost after the fault makes the run inconclusive."""

    internal_options: Collection[str] = ("seed", "within_s")
    """The options that affect only how Acked injects the fault. Reports omit them when they describe the fault."""

    trigger: Trigger | None = None
    """If set, the engine waits until one of the targets reaches the trigger, and injects the fault on that node
    only. `needs` must then include `StopsAtTriggers`."""

    inject_s: float = 0.0
    """How long `inject` may take, if that is longer than the usual 30 seconds."""

    in_fuzzing: FuzzSpec | None = None
    """How `acked fuzz` generates the fault. Set this on the class."""

    in_matrix: Mapping[str, FaultScenario] | None = None
    """The scenarios that `acked verify --fault` runs, by label. See `single_faults`. Set this on the class."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        """Read the options from the scenario, or raise SettingError. By default there are no options."""
        Options.read(options)

    @abstractmethod
    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Inject the fault, and return evidence that it took effect. Do not just trust the injecting tool."""

    @abstractmethod
    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Undo the fault, and return evidence that it has ended."""

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Return evidence that is available only just before the heal, such as a count of dropped packets."""
        return ()

    def target(self) -> str | None:
        """Return the default target of the fault (normally the primary), or None if it needs no target."""
        return "primary"

    async def suits(self, world: World, name: str) -> bool:
        """Return whether the fault can affect node `name` now. The engine waits briefly for a suitable node.

        If a fault does not implement this method, the engine prefers nodes on which a process is running.
        """
        raise NotImplementedError

    def bind(self, system: System) -> None:
        """Raise SettingError if the options do not suit `system`. Called before any machine starts."""

    @cached_property
    def key(self) -> str:
        """A unique name that distinguishes this injection from overlapping injections."""
        return f"{type(self).__name__} {id(self)}"


def effects_of(fault: Fault) -> tuple[Effect, ...] | None:
    """Return the declared effects of a fault, or None. Raises UsageError for an unknown effect."""
    if fault.effects is None:
        return None
    try:
        return tuple(Effect(effect) for effect in fault.effects)
    except (TypeError, ValueError) as error:
        known = ", ".join(Effect)
        raise UsageError(
            f"the effects of the fault {type(fault).__name__} are {fault.effects!r}, allowed: {known}"
        ) from error
