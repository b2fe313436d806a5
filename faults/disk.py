"""Faults of a whole disk: it is lost or detached, its bits flip, or its write cache is lost."""

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta

from faults.base import NodeFault, able, is_off
from faults.downtime import revive
from faults.faulty_disk import revive_or_replace
from harness.api import (
    Ability,
    DetachableDisk,
    Draws,
    Effect,
    NodeError,
    Options,
    Proof,
    RottingDisk,
    WipeableDisk,
    World,
    WriteCache,
    idle,
    together,
)
from harness.api.planning import ONE, Column, Drawn, Strike, aimed_at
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


class DiskDetached(NodeFault):
    """Pulls out the disks of all targets. The heal puts them back and restarts the machines.

    A node may stop when its flushes fail. The restart loses unflushed data, because no file system can continue
    after its disk was gone.
    """

    needs: tuple[Ability, ...] = (DetachableDisk,)
    effects = (Effect.DISK_FAILED, Effect.RESTARTED)
    in_matrix = Column()

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        return await together(self._refusals(world, name) for name in targets)

    async def _inject_on(self, world: World, name: str) -> Proof:
        self._touched.add(name)
        said = await able(world.machine(name), DetachableDisk).detach_disk()
        return Proof(what=f"{name}: a test of the disk: {said or 'no error'}", shown=bool(said))

    async def _refusals(self, world: World, name: str) -> Proof:
        failed = await able(world.machine(name), DetachableDisk).disk_refusals()
        return Proof(what=f"{name}: {failed} failed flushes", shown=failed > 0)

    async def _heal_on(self, world: World, name: str) -> Proof:
        if name in self._touched:
            await self._downtime.begin(world, name)
            await able(world.machine(name), DetachableDisk).attach_disk()
            self._downtime.confirm(name)
            self._touched.discard(name)
        return await self._downtime.end(world, name)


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


class CacheLoss(NodeFault):
    """Gives the targets' disks a volatile write cache. The heal cuts the power, which empties the cache.

    Every write after the last flush is lost. A system that flushes before it acknowledges loses no acknowledged
    write.
    """

    needs: tuple[Ability, ...] = (WriteCache,)
    effects: tuple[Effect, ...] = (Effect.RESTARTED,)
    in_matrix = Column(variants=aimed_at("primary", "replica", "holder", "all"))
    _lost_flushes = 0

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        return await together(self._taken(world, name) for name in targets)

    async def _inject_on(self, world: World, name: str) -> tuple[Proof, ...]:
        self._touched.add(name)
        await able(world.machine(name), WriteCache).begin_caching(lost_flushes=self._lost_flushes)
        return ()

    async def _taken(self, world: World, name: str) -> Proof:
        taken = await able(world.machine(name), WriteCache).cached()
        return Proof(what=f"{name}: the cache has taken {taken} writes and flushes", shown=taken > 0)

    async def _heal_on(self, world: World, name: str) -> tuple[Proof, ...]:
        if name not in self._touched:
            return (await self._start(world, name),)
        await self._downtime.begin(world, name)
        lost = await able(world.machine(name), WriteCache).lose_cache()
        self._downtime.confirm(name)
        self._touched.discard(name)
        what = (
            f"{name}: {plural(lost.writes, 'write')} up to the last flush (number {lost.flushes}) stayed, and "
            f"{plural(lost.forgotten, 'write')} after it went with the power"
        )
        return Proof(what=what, shown=lost.flushes > 0), await self._start(world, name)

    async def _start(self, world: World, name: str) -> Proof:
        """Start the system, unless another fault keeps it down."""
        return await self._downtime.end(world, name)


class _LostFlushOptions(Options, frozen=True):
    flushes: Annotated[int, Meta(ge=1, description="how many flushes are lost")] = 1


class LostFlush(CacheLoss):
    """Gives the disks a write cache that lies. The heal cuts the power, which loses the last flushes.

    No contract covers such a disk. A node may refuse to start on it; the node then gets a blank one.
    """

    effects = (Effect.FLUSHES_LIED, Effect.RESTARTED)
    in_matrix = Column()

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._lost_flushes = _LostFlushOptions.read(options).flushes

    async def _start(self, world: World, name: str) -> Proof:
        await super()._start(world, name)
        return await revive_or_replace(world, name)
