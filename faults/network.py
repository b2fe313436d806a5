"""Partitions. Links are cut outside the machines; probes and counts of dropped packets are the evidence."""

import asyncio
import itertools
from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import replace

from faults import probes, topology
from faults.base import able
from faults.topology import Direction, Shape
from harness.api import (
    CLIENTS,
    Ability,
    Draws,
    Effect,
    Fault,
    Link,
    NodeError,
    Options,
    Proof,
    SettingError,
    Switch,
    World,
    idle,
)
from harness.api.planning import Column, Drawn, Strike, Variant
from harness.text import plural

_OPEN_S = 2.0
_BRIEF_S = 0.1


def _strike(draws: Draws, nodes: int) -> Strike:
    """Draw a shape; where two nodes can't take it, the primary is isolated."""
    shapes = (
        Shape.HALVES, Shape.ISOLATED, Shape.PRIMARY_ISOLATED, Shape.PRIMARY_ISOLATED, Shape.PRIMARY_CUT_OFF,
        Shape.CLIENTS_CUT_OFF, Shape.MAJORITY_RING, Shape.BRIDGE, Shape.ONE_WAY, Shape.ONE_WAY,
    )  # fmt: skip
    shape = draws.choice(shapes)
    if nodes < 3 and shape in topology.NEED_THREE:
        shape = Shape.PRIMARY_ISOLATED
    options: dict[str, Any] = {"shape": shape.value, "seed": draws.below(1000)}
    if shape is Shape.ONE_WAY:
        options["direction"] = draws.choice(list(Direction)).value
    return Strike(options=options)


def _between(draws: Draws) -> Mapping[str, Any]:
    return {"shape": Shape.BRIDGE.value, "seed": draws.below(1000)}


def _cut(shape: Shape, target: str | None = None, **options: str) -> Variant:
    label = "-".join(filter(None, (shape, target, *options.values())))
    return Variant(label=label, target=target, options={"shape": shape.value, **options})


class _Options(Options, frozen=True):
    shape: Annotated[Shape, Meta(description="who can still talk to whom")] = Shape.HALVES
    seed: Annotated[int, Meta(ge=0, description="draws what the shape leaves open")] = 0
    direction: Annotated[
        Direction,
        Meta(description="with the shape one-way: nobody hears a mute target, and a deaf one hears nobody"),
    ] = Direction.MUTE
    brief: Annotated[
        bool, Meta(description="prove the cut while it lasts, so that it can end after 0.1 s")
    ] = False


class Partition(Fault):
    """Cuts links of the network, so that some nodes or clients cannot reach each other."""

    needs: tuple[Ability, ...] = (Switch,)
    effects = (Effect.NETWORK_CUT,)
    untold = (*Fault.untold, "brief")
    in_search = Drawn(strike=_strike, place=5, between=_between, isolating={"shape": Shape.ISOLATED.value})
    in_matrix = Column(
        variants=(
            _cut(Shape.PRIMARY_ISOLATED),
            _cut(Shape.PRIMARY_CUT_OFF),
            _cut(Shape.ISOLATED, "replica"),
            _cut(Shape.HALVES),
            _cut(Shape.ONE_WAY, "primary", direction="mute"),
            _cut(Shape.ONE_WAY, "primary", direction="deaf"),
            _cut(Shape.ONE_WAY, "replica", direction="mute"),
            _cut(Shape.MAJORITY_RING),
            _cut(Shape.BRIDGE),
            _cut(Shape.CLIENTS_CUT_OFF, "primary"),
        ),
        usual=True,
        place=0,
        seeded=True,
    )

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _Options.read(options)
        self._shape, self._direction, self._seed = read.shape, read.direction, read.seed
        if "direction" in options and self._shape is not Shape.ONE_WAY:
            raise SettingError("direction", f"direction is for the shape one-way, not for {self._shape}")
        self._brief = read.brief
        self._proving: asyncio.Task[tuple[Proof, ...]] | None = None
        self._links: frozenset[Link] = frozenset()
        self._before: Mapping[Link, int] = {}

    def target(self) -> str | None:
        return topology.AIMS[self._shape]

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        nodes = tuple(world.cluster.machines)
        self._links = topology.cut_links(
            self._shape, nodes, targets, direction=self._direction, seed=self._seed
        )
        if not self._links:
            return (idle(f"{self._shape} of {', '.join(nodes)} cuts no link"),)
        switch = able(world.cluster, Switch)
        # Where another fault cuts the same link, its counter has been running.
        self._before = await switch.dropped()
        await switch.cut(self.key, self._links)
        if self._brief:
            self._proving = asyncio.create_task(self._prove_briefly(world))
            return ()
        others = probes.pairs(itertools.permutations((*nodes, CLIENTS), 2)) - probes.pairs(self._links)
        began_s = asyncio.get_running_loop().time()
        cut, heard = await asyncio.gather(
            probes.blocked(world, "cut", self._links, seed=self._seed),
            probes.probe_open(world, others, within_s=_OPEN_S, seed=self._seed),
        )
        return (
            replace(cut, observed_ms=int((asyncio.get_running_loop().time() - began_s) * 1000)),
            *([probes.proof("open", heard)] if heard else []),
        )

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        return (*(await self._proving if self._proving else ()), *await self._count_dropped(world))

    async def _prove_briefly(self, world: World) -> tuple[Proof, ...]:
        try:
            return (await probes.blocked(world, "cut", self._links, seed=self._seed, timeout_s=_BRIEF_S),)
        except NodeError:  # the next step may have cut a prober's power; the dropped packets then decide
            return (await probes.blocked(world, "cut", self._links, seed=self._seed, timeout_s=_BRIEF_S),)

    async def _count_dropped(self, world: World) -> tuple[Proof, ...]:
        now = await able(world.cluster, Switch).dropped()
        counts = {link: now.get(link, 0) - self._before.get(link, 0) for link in sorted(self._links)}
        if not counts:
            return ()
        total = sum(counts.values())
        listing = ", ".join(f"{source} -> {target} {count}" for (source, target), count in counts.items())
        what = f"{plural(total, 'packet')} dropped: {listing}"
        return (Proof(what=what, shown=True) if total else idle(what),)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Proof, ...]:
        if not self._links:
            return (Proof(what="no link had been cut", shown=True),)
        if self._proving:
            self._proving.cancel()
        await able(world.cluster, Switch).mend(self.key)
        return (await probes.reopened(world, self._links, seed=self._seed),)
