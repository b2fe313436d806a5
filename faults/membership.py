"""The fault that removes a member from the cluster, and adds its machine again as a new member.

The checkers know a fixed set of nodes, and count a removed node as a destroyed one. That is right only while the
remaining members need as many copies of a write as before, so the fault refuses any other cluster.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Annotated, Any, cast

from msgspec import Meta

from faults.base import Downtime, as_capability, confirmed
from harness.api.fault import (
    Effect,
    Evidence,
    Fault,
    NodeError,
    OperationFailed,
    Options,
    SettingError,
    System,
    WipeableDisk,
    World,
    idle,
    interfaces,
)
from harness.api.fault_scenario import without_spare_member
from harness.tasks import polls

_RETRY_S = 0.25
_CHANGE_S = 10.0
"""How long a change of members is repeated while the cluster refuses it, as it does during an election."""


class _Options(Options, frozen=True):
    keep_running: Annotated[
        bool, Meta(description="the removed node keeps running with its old data until the heal")
    ] = False


class RemoveMember(Fault):
    """Removes the target from the cluster through the server's own interface, and erases it.

    Healing adds the machine as a new, empty member. A removed node counts as a destroyed one, also if the outcome
    of the removal is unknown. The cluster must require as many copies without the node as with it.
    """

    needs = (WipeableDisk, interfaces.Membership)
    inject_s = 60.0

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._keep_running = _Options.read(options).keep_running
        removed = (Effect.DISK_LOST, Effect.REMOVED)
        self.effects = removed if self._keep_running else (Effect.KILLED, *removed)
        self._downtime = Downtime()
        self._may_be_removed = False
        """Whether the heal must still add the node."""
        self._is_removed = False
        """Whether the cluster has confirmed the removal."""

    def target(self) -> str | None:
        return "replica"

    def bind(self, system: System) -> None:
        if isinstance(system, interfaces.Membership) and (reason := without_spare_member(system.contract())):
            raise SettingError("", f"no member can be removed: {reason}")

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if len(targets) != 1:
            raise NodeError(f"a removal needs one target, not {len(targets)}: {', '.join(targets) or 'none'}")
        (name,) = targets
        system = cast(interfaces.Membership, world.system)
        self._may_be_removed = True
        await self._downtime.begin(world, name)
        try:
            members = await _persist(world, system.remove_member, name)
        except OperationFailed as error:
            self._may_be_removed = False
            self._downtime.spare(name)
            return (idle(f"{name} was not removed: {error}", name),)
        except NodeError as error:
            evidence = Evidence(what=f"the removal of {name} has an unknown outcome: {error}", shown=False)
        else:
            self._is_removed = True
            evidence = confirmed(f"{name} was removed: {members}")
        if not self._keep_running:
            await _erase(world, name)
        return (evidence,)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        added = [await self._add(world, targets[0])] if self._may_be_removed else []
        started = [await self._downtime.end(world, name) for name in targets]
        return (*added, *started)

    async def _add(self, world: World, name: str) -> Evidence:
        system = cast(interfaces.Membership, world.system)
        if not self._is_removed:
            await _persist(world, system.remove_member, name)
            self._is_removed = True
        await _erase(world, name)
        members = await _persist(world, system.add_member, name)
        self._may_be_removed = False
        return confirmed(f"{name} was added as a new member: {members}")


async def _erase(world: World, name: str) -> None:
    async with world.alone(name, "disk"):
        await as_capability(world.machine(name), WipeableDisk).wipe()


async def _persist(world: World, change: Callable[[str], Awaitable[str]], name: str) -> str:
    """Repeat a change of members until it succeeds. Raise OperationFailed only if every attempt was refused."""
    failure: Exception = OperationFailed("it was not tried")
    async for _ in polls(every_s=_RETRY_S, within_s=_CHANGE_S + world.cluster.patience_s / 4):
        try:
            return await change(name)
        except NodeError as error:
            failure = error
        except OperationFailed as error:
            if not isinstance(failure, NodeError):
                failure = error
    raise failure
