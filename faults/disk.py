"""Faults of a whole disk: it is destroyed, or its bits flip."""

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta

from faults.base import NodeFault, able, is_off
from faults.downtime import revive
from faults.faulty_disk import revive_or_replace
from harness.api import (
    Ability,
    Draws,
    Effect,
    NodeError,
    Options,
    Proof,
    RottingDisk,
    WipeableDisk,
    World,
    idle,
)
from harness.api.planning import ONE, Column, Drawn, Strike
from harness.text import plural


class DiskLoss(NodeFault):
    """Replaces the disks of all targets with blank ones at the same time. The heal starts the system again.

    The heal does not restore the data: the system must fetch it from the other nodes.
    """

    needs: tuple[Ability, ...] = (WipeableDisk,)
    effects = (Effect.KILLED, Effect.DISK_LOST)
    in_search = Drawn(place=4)
    in_matrix = Column(usual=True, place=4)

    async def suits(self, world: World, name: str) -> bool:
        """Return True: a disk can be lost whatever runs there."""
        return True

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        for name in targets:
            await self._downtime.begin(world, name)
        return await super().inject(world, targets)

    async def _heal_on(self, world: World, name: str) -> Proof:
        if name in self._touched:  # cut short: the machine may be without any disk
            await self._replace(world, name)
        return await self._downtime.end(world, name)

    async def _replace(self, world: World, name: str) -> None:
        target = able(world.machine(name), WipeableDisk)
        self._touched.add(name)
        await target.wipe()
        self._touched.discard(name)
        self._downtime.confirm(name)

    async def _inject_on(self, world: World, name: str) -> tuple[Proof, ...]:
        target = able(world.machine(name), WipeableDisk)
        async with world.alone(name, "disk"):
            before, ran = await target.disk_identity(), set(await world.machine(name).alive())
            await self._replace(world, name)
            after = await target.disk_identity()
        left = ran & set(await world.machine(name).alive())
        return (
            Proof(what=f"{name}: disk {before} is now {after}", shown=before != after),
            Proof(what=f"{name}: {len(ran)} processes ran, {len(left)} are left", shown=not left),
        )


def _draw_rot(draws: Draws, nodes: int) -> Strike:
    return Strike(target=draws.choice(ONE), options={"bits": draws.choice((1, 1, 1, 8))})


class _RotOptions(Options, frozen=True):
    bits: Annotated[int, Meta(ge=1, description="how many bits flip")] = 1


class BitRot(NodeFault):
    """Flips bits of durable data.

    The heal does not repair the data. A node may refuse to start on the damaged disk; it then gets a blank one.
    """

    needs: tuple[Ability, ...] = (RottingDisk,)
    in_search = Drawn(strike=_draw_rot, place=15, covered=False)
    in_matrix = Column()

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._bits = _RotOptions.read(options).bits
        self.effects = (Effect.BIT_FLIPPED if self._bits == 1 else Effect.DISK_DAMAGED,)

    async def _inject_on(self, world: World, name: str) -> Proof:
        target = able(world.machine(name), RottingDisk)
        self._touched.add(name)
        try:
            async with world.alone(name, "disk"):
                flipped = await target.rot(self._bits)
        except NodeError:
            if not await is_off(world, name):
                raise
            self._touched.discard(name)
            return idle(f"{name} is off, so its disk can't be read", name)
        if not flipped:
            self._touched.discard(name)
            return idle(f"{name} has nothing on its disk", name)
        return Proof(what=f"{name}: {plural(flipped, 'bit')} of its files flipped", shown=True)

    async def _heal_on(self, world: World, name: str) -> Proof:
        return await (revive_or_replace if name in self._touched else revive)(world, name)
