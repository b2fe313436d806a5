"""The fault that removes a member from the cluster, and adds its machine again as a new member.

The checkers know a fixed set of nodes, and count a removed node as a destroyed one. That is right only while the
remaining members need as many copies of a write as before. The fault therefore refuses any other cluster, and has
no effect while another node is removed.

Only a working cluster can add a member, and other faults may prevent that at the heal. The node then stays in
`world.removed`, and Acked's operator adds and starts it as soon as the cluster accepts that. For example::

    1.0 s   The removal of n3 times out. n3 is erased, although it may still be a member.
    1.5 s   n2 is killed, so n1 loses its majority.
    2.0 s   The removal is healed. For 10 s, n1 refuses to change the members, so n3 stays down.
    13.0 s  n2 restarts. The operator repeats the removal, adds n3, and starts it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Annotated, Any, cast

from msgspec import Meta

from faults.base import Downtime, as_capability, confirmed
from harness.api.fault import (
    Effect,
    Evidence,
    Fault,
    NamedProcesses,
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
_REMOVE_S = 20.0
"""How long a removal is repeated while the cluster refuses it, as it does during an election."""
_ADD_S = 10.0
"""How long a heal tries to add the node before it leaves that to the operator."""


class _Options(Options, frozen=True):
    keep_running: Annotated[
        bool, Meta(description="the removed node keeps running with its old data until the heal")
    ] = False


class RemoveMember(Fault):
    """Removes the target from the cluster through the server's own interface, and erases it.

    Healing adds the machine as a new, empty member. If other faults prevent that, Acked adds it when they have
    ended. A removed node counts as a destroyed one, also if the outcome of the removal is unknown. The cluster
    must require as many copies without the node as with it, and only one node is removed at a time.
    """

    needs = (WipeableDisk, interfaces.Membership)
    inject_s = 120.0

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._keep_running = _Options.read(options).keep_running
        removed = (Effect.DISK_LOST, Effect.REMOVED)
        self.effects = removed if self._keep_running else (Effect.KILLED, *removed)
        self._downtime = Downtime()
        self._may_be_removed = False
        """Whether the node must still be added."""
        self._is_removed = False
        """Whether the cluster has confirmed the removal."""
        self._is_erased = False
        self._expected_exits: list[asyncio.Task[int]] = []
        self._members = ""
        """What the cluster said about its members when it added the node."""

    def target(self) -> str | None:
        return "replica"

    def bind(self, system: System) -> None:
        if isinstance(system, interfaces.Membership) and (reason := without_spare_member(system.contract())):
            raise SettingError("", f"no member can be removed, because {reason}")

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if len(targets) != 1:
            return (idle(f"a removal needs one target, not {len(targets)}: {', '.join(targets) or 'none'}"),)
        (name,) = targets
        if world.removed:
            return (
                idle(f"{name} was left alone, because {', '.join(world.removed)} is still removed", name),
            )
        world.removed[name] = partial(self._add, world, name)
        self._may_be_removed = True
        await self._downtime.begin(world, name)
        self._expect_exits(world, name)
        try:
            members = await _persist(world, partial(_membership(world).remove_member, name), _REMOVE_S)
        except OperationFailed as error:
            self._end_removal(world, name)
            self._downtime.spare(name)
            await self._downtime.end(world, name)
            return (idle(f"{name} was not removed: {error}", name),)
        except NodeError as error:
            what = f"the removal of {name} has an unknown outcome: {error}"
        else:
            self._is_removed = True
            what = f"{name} was removed: {members}"
        if not self._keep_running:
            await self._erase(world, name)
        return (Evidence(what=what, shown=self._is_removed),)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if self._may_be_removed:
            (name,) = targets
            await self._downtime.begin(world, name)
            await self._erase(world, name)
            try:
                await _persist(world, partial(self._add, world, name), _ADD_S)
            except (NodeError, OperationFailed) as error:
                started = await self._downtime.end(world, name)  # this makes one more attempt
                if self._may_be_removed:
                    return (confirmed(f"{name} stays down until the cluster can add it: {error}"),)
                return confirmed(self._members), started
        added = [confirmed(self._members)] if self._members else []
        return (*added, *[await self._downtime.end(world, name) for name in targets])

    async def _add(self, world: World, name: str) -> None:
        """Make one attempt to add the erased node. A removal of unknown outcome is completed first."""
        system = _membership(world)
        if not self._is_removed:
            await system.remove_member(name)
            self._is_removed = True
        self._members = f"{name} was added as a new member: {await system.add_member(name)}"
        self._end_removal(world, name)

    def _expect_exits(self, world: World, name: str) -> None:
        """Wait for the node's processes, so that it is not reported if a removed server exits, as etcd does."""
        machine = world.machine(name)
        if isinstance(machine, NamedProcesses):
            processes = machine.supervised().values()
            self._expected_exits = [asyncio.create_task(process.wait()) for process in processes]

    def _end_removal(self, world: World, name: str) -> None:
        for expected_exit in self._expected_exits:
            expected_exit.cancel()
        self._may_be_removed = False
        del world.removed[name]

    async def _erase(self, world: World, name: str) -> None:
        if not self._is_erased:
            async with world.alone(name, "disk"):
                await as_capability(world.machine(name), WipeableDisk).wipe()
            self._is_erased = True


def _membership(world: World) -> interfaces.Membership:
    return cast(interfaces.Membership, world.system)


async def _persist[T](world: World, change: Callable[[], Awaitable[T]], within_s: float) -> T:
    """Repeat a change of members until it succeeds. Raise OperationFailed only if every attempt was refused."""
    failure: Exception | None = None
    async for _ in polls(every_s=_RETRY_S, within_s=within_s + world.cluster.patience_s / 4):
        try:
            return await change()
        except NodeError as error:
            failure = error
        except OperationFailed as error:
            if not isinstance(failure, NodeError):
                failure = error
    assert failure is not None, "at least one attempt is made"
    raise failure
