"""What the built-in faults share: access to abilities, and the same steps on several nodes."""

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from functools import cached_property
from typing import TypeVar, cast

from faults.downtime import Downtime
from harness.api import Fault, HarnessError, PowerControl, Proof, World, together

T = TypeVar("T")
Proofs = Proof | tuple[Proof, ...]


def able(subject: object, ability: Callable[..., T]) -> T:
    """Return a machine or a cluster as the ability protocol that the fault lists in its `needs`."""
    if not isinstance(subject, cast(type, ability)):
        raise HarnessError(f"{type(subject).__name__} lacks the ability {ability.__name__}")
    return cast(T, subject)


async def is_off(world: World, name: str) -> bool:
    """Return whether a machine has no power."""
    target = world.machine(name)
    return isinstance(target, PowerControl) and not await target.powered()


class NodeFault(Fault):
    """A fault that takes each step on all of its targets at the same time."""

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        return await all_proofs(self._inject_on(world, name) for name in targets)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        return await all_proofs(self._heal_on(world, name) for name in targets)

    @abstractmethod
    async def _inject_on(self, world: World, name: str) -> Proofs: ...

    @abstractmethod
    async def _heal_on(self, world: World, name: str) -> Proofs: ...

    @cached_property
    def _touched(self) -> set[str]:
        """The nodes on which the heal has something to undo. Add a node before changing it."""
        return set()

    @cached_property
    def _downtime(self) -> Downtime:
        return Downtime()


async def all_proofs(steps: Iterable[Awaitable[Proofs]]) -> tuple[Proof, ...]:
    """Run the steps at the same time, and return their proofs in order."""
    found = await together(steps)
    return tuple(proof for each in found for proof in (each if isinstance(each, tuple) else (each,)))
