"""The interface of faults: inject, collect evidence, heal, collect evidence."""

from abc import abstractmethod
from collections.abc import Collection, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Protocol

from harness.api.injection import Effect, Evidence
from harness.api.machine import Capability, Cluster, Machine
from harness.api.options import Options
from harness.api.planning import Column, FuzzSpec
from harness.api.system import System
from harness.errors import UsageError
from harness.plugins import Plugin


@dataclass(eq=False)
class Pin:
    """Some clients send their writes to `node`. The engine counts those `writes`."""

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
        """The pins that the clients obey. A fault adds its own, and removes them at the heal."""

    def machine(self, name: str) -> Machine:
        """Return a machine by name."""

    async def hold(self, name: str) -> None:
        """Keep the system on `name` from restarting. Call this before taking the node down."""

    async def release(self, name: str) -> bool:
        """Withdraw one `hold`. If it was the last, start the system unless it is running, and return True.

        The hold is withdrawn even if the start fails. Raises NodeError if the machine has no power.
        """

    async def pause(self, name: str, by: object) -> None:
        """Stop the processes of a `Pausable` machine on behalf of `by`. Call `resume` even if this raises."""

    async def resume(self, name: str, by: object) -> bool:
        """Withdraw the pause of `by`. If no pause remains, resume and return True. Safe to call twice."""

    def alone(self, name: str, part: str) -> AbstractAsyncContextManager[None]:
        """Lock a part of a machine, such as its clocks, so that no other fault disturbs a measurement."""


class Fault(Plugin):
    """The base class of faults. Each injection has its own instance.

    The engine calls `heal` even if `inject` failed or was cancelled, and may call it more than once.
    """

    entry_point_group = "acked.faults"

    needs: tuple[Capability, ...] = ()
    """What the fault requires: protocols of the machines or the network, or optional methods of `System`."""

    effects: Collection[Effect] | None = None
    """What the fault does, and so which losses it excuses. With None, each loss after it is inconclusive.

    `inject` may change them to what has really happened.
    """

    untold: Collection[str] = ("seed", "within_s")
    """The options that only steer Acked. Explanations leave them out."""

    in_fuzzing: FuzzSpec | None = None
    """On the class: how `acked fuzz` draws the fault."""

    in_matrix: Column | None = None
    """On the class: the fault's test cases in `acked verify --fault`."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        """Take the options from the scenario, or raise SettingError. By default there are none."""
        Options.read(options)

    @abstractmethod
    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Inject the fault, and return observations made from outside the injector."""

    @abstractmethod
    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Undo the fault, and return observations that confirm the heal."""

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        """Return proofs that are available only just before the heal, such as a count of dropped packets."""
        return ()

    def target(self) -> str | None:
        """Return the target of a step that names none, or None if the fault needs none. By default the primary."""
        return "primary"

    async def suits(self, world: World, name: str) -> bool:
        """Return whether the fault can affect a node right now. The engine waits a few seconds for such a node.

        Without this, the engine prefers nodes on which a process runs.
        """
        raise NotImplementedError

    def bind(self, system: System) -> None:
        """Check the options against the system before any machine starts, or raise SettingError."""

    @cached_property
    def key(self) -> str:
        """The name by which an injector keeps this injection apart from overlapping ones."""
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
