"""What the built-in faults share: defaults for the `Fault` protocol, and access to abilities."""

from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any, TypeVar, cast

from harness.api import HarnessError, Options, Proof, World, together

T = TypeVar("T")


class BaseFault:
    """A fault that takes no options, aims at the primary, and has all its evidence when it strikes."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        Options.read(options)

    def target(self) -> str | None:
        return "primary"

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        return ()

    @property
    def key(self) -> str:
        """The name by which an injector keeps this episode apart from overlapping ones."""
        return f"{type(self).__name__} {id(self)}"


def able(subject: object, ability: Callable[..., T]) -> T:
    """Return a machine, cluster or system as the ability protocol that the fault lists in its `needs`."""
    if not isinstance(subject, cast(type, ability)):
        raise HarnessError(f"{type(subject).__name__} lacks the ability {ability.__name__}")
    return cast(T, subject)


async def all_proofs(steps: Iterable[Coroutine[Any, Any, tuple[Proof, ...]]]) -> tuple[Proof, ...]:
    """Run the steps at the same time, and return their proofs in order."""
    return tuple(proof for proofs in await together(steps) for proof in proofs)
