"""Partitions. Links are cut outside the machines; probes and counts of dropped packets are the evidence.

Who can talk to whom: the shapes of a partition as graphs, and the links to cut for them.

A graph has the nodes of the cluster and CLIENTS, and an edge for each direction in which packets pass. All
functions are pure. The shapes are those of Jepsen's nemesis (Kingsbury, 2013 on), with its names where it
has one; the shapes that cut off clients are ours.
"""

import asyncio
import enum
import itertools
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any, TypeAlias

import networkx as nx
from msgspec import Meta
from msgspec.structs import replace

from faults import probes
from faults.base import able
from harness.api import (
    CLIENTS,
    Capability,
    Draws,
    Effect,
    Evidence,
    Fault,
    Link,
    NodeError,
    Options,
    SettingError,
    Switch,
    World,
    idle,
)
from harness.api.planning import Column, FuzzSpec, InjectionSpec, Variant
from harness.text import plural

if TYPE_CHECKING:
    Graph: TypeAlias = nx.DiGraph[str]


class Shape(enum.StrEnum):
    """How a network falls apart."""

    HALVES = "halves"
    """The targets on one side, all other nodes on the other; clients reach both."""
    ISOLATED = "isolated"
    """Each target is cut from all other nodes; clients reach it."""
    PRIMARY_ISOLATED = "primary-isolated"
    """As isolated, of the primary: it keeps its clients and loses its replicas."""
    PRIMARY_CUT_OFF = "primary-cut-off"
    """The primary is cut from all other nodes and from the clients."""
    CLIENTS_CUT_OFF = "clients-cut-off"
    """Clients can't reach the targets (without targets: any node), while the nodes see each other."""
    MAJORITY_RING = "majority-ring"
    """Every node sees a majority, and no two see the same."""
    BRIDGE = "bridge"
    """Two halves that see each other only through the target, which sees both."""
    ONE_WAY = "one-way"
    """Packets between the targets and the other nodes pass in one direction only."""


class Direction(enum.StrEnum):
    """What a target of a one-way cut can't do."""

    MUTE = "mute"
    """It hears the others, but is not heard."""
    DEAF = "deaf"
    """It is heard, but does not hear."""


AIMS: dict[Shape, str | None] = {
    Shape.HALVES: "minority",
    Shape.ISOLATED: "replica",
    Shape.PRIMARY_ISOLATED: "primary",
    Shape.PRIMARY_CUT_OFF: "primary",
    Shape.CLIENTS_CUT_OFF: None,
    Shape.MAJORITY_RING: "primary",
    Shape.BRIDGE: "replica",
    Shape.ONE_WAY: "primary",
}
"""The role that each shape aims at where a scenario names none."""


NEED_THREE = (Shape.HALVES, Shape.ISOLATED, Shape.MAJORITY_RING, Shape.BRIDGE)
"""The shapes that need at least three nodes."""


def cut_links(
    shape: Shape,
    nodes: Sequence[str],
    targets: Collection[str],
    *,
    direction: Direction = Direction.MUTE,
    seed: int = 0,
) -> frozenset[Link]:
    """Return the links to cut, so that the network of `nodes` and clients takes a shape.

    `seed` draws what the shape leaves open (the order of the ring, who is on which side of the bridge).
    The result is empty if the shape is impossible, such as a majority ring of two nodes.
    """
    graph = shaped(shape, nodes, targets, direction=direction, seed=seed)
    places = (*nodes, CLIENTS)
    return frozenset(pair for pair in itertools.permutations(places, 2) if not graph.has_edge(*pair))


def shaped(
    shape: Shape,
    nodes: Sequence[str],
    targets: Collection[str],
    *,
    direction: Direction = Direction.MUTE,
    seed: int = 0,
) -> "Graph":
    """Return the graph of who can send to whom in a network of this shape."""
    order = Draws(seed).shuffled(nodes)
    others = [node for node in order if node not in targets]
    graph = _everyone(nodes)
    match shape:
        case Shape.HALVES:
            _part(graph, targets, others)
        case Shape.ISOLATED | Shape.PRIMARY_ISOLATED:
            for target in targets:
                _part(graph, [target], [node for node in nodes if node != target])
        case Shape.PRIMARY_CUT_OFF:
            _part(graph, targets, [*others, CLIENTS])
        case Shape.CLIENTS_CUT_OFF:
            _part(graph, targets or nodes, [CLIENTS])
        case Shape.MAJORITY_RING:
            _make_ring(graph, order, targets)
        case Shape.BRIDGE:
            _part(graph, others[: len(others) // 2], others[len(others) // 2 :])
        case Shape.ONE_WAY if direction is Direction.MUTE:
            graph.remove_edges_from(itertools.product(targets, others))
        case Shape.ONE_WAY:
            graph.remove_edges_from(itertools.product(others, targets))
    return graph


def _everyone(nodes: Iterable[str]) -> "Graph":
    return nx.DiGraph(itertools.permutations((*nodes, CLIENTS), 2))


def _part(graph: "Graph", one: Collection[str], other: Collection[str]) -> None:
    graph.remove_edges_from(itertools.product(one, other))
    graph.remove_edges_from(itertools.product(other, one))


def _make_ring(graph: "Graph", order: Sequence[str], targets: Collection[str]) -> None:
    """Leave each node only as many neighbours to either side of a ring as a majority takes.

    Three nodes have no such ring, since there everybody is a neighbour. They become a line, with a target at
    one end: its ends see a majority each, its middle sees all, and these three are different.
    """
    if len(order) == 3:
        line = sorted(order, key=lambda node: node not in targets)
        _part(graph, line[:1], line[2:])
        return
    each_side = (len(order) // 2 + 1) // 2
    ring = nx.circulant_graph(len(order), list(range(1, each_side + 1)))
    for one, other in itertools.combinations(range(len(order)), 2):
        if not ring.has_edge(one, other):
            _part(graph, [order[one]], [order[other]])


_OPEN_S = 2.0
_BRIEF_S = 0.1


def _draw_injection(draws: Draws, nodes: int) -> InjectionSpec:
    """Draw a shape; where two nodes can't take it, the primary is isolated."""
    shapes = (
        Shape.HALVES, Shape.ISOLATED, Shape.PRIMARY_ISOLATED, Shape.PRIMARY_ISOLATED, Shape.PRIMARY_CUT_OFF,
        Shape.CLIENTS_CUT_OFF, Shape.MAJORITY_RING, Shape.BRIDGE, Shape.ONE_WAY, Shape.ONE_WAY,
    )  # fmt: skip
    shape = draws.choice(shapes)
    if nodes < 3 and shape in NEED_THREE:
        shape = Shape.PRIMARY_ISOLATED
    options: dict[str, Any] = {"shape": shape.value, "seed": draws.below(1000)}
    if shape is Shape.ONE_WAY:
        options["direction"] = draws.choice(list(Direction)).value
    return InjectionSpec(options=options)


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

    needs: tuple[Capability, ...] = (Switch,)
    effects = (Effect.NETWORK_CUT,)
    untold = (*Fault.untold, "brief")
    in_fuzzing = FuzzSpec(
        injection=_draw_injection, between=_between, isolating={"shape": Shape.ISOLATED.value}
    )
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
        seeded=True,
    )

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _Options.read(options)
        self._shape, self._direction, self._seed = read.shape, read.direction, read.seed
        if "direction" in options and self._shape is not Shape.ONE_WAY:
            raise SettingError("direction", f"direction is for the shape one-way, not for {self._shape}")
        self._brief = read.brief
        self._proving: asyncio.Task[tuple[Evidence, ...]] | None = None
        self._links: frozenset[Link] = frozenset()
        self._before: Mapping[Link, int] = {}

    def target(self) -> str | None:
        return AIMS[self._shape]

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        nodes = tuple(world.cluster.machines)
        self._links = cut_links(self._shape, nodes, targets, direction=self._direction, seed=self._seed)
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
            *([probes.evidence("open", heard)] if heard else []),
        )

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return (*(await self._proving if self._proving else ()), *await self._count_dropped(world))

    async def _prove_briefly(self, world: World) -> tuple[Evidence, ...]:
        try:
            return (await probes.blocked(world, "cut", self._links, seed=self._seed, timeout_s=_BRIEF_S),)
        except NodeError:  # the next step may have cut a prober's power; the dropped packets then decide
            return (await probes.blocked(world, "cut", self._links, seed=self._seed, timeout_s=_BRIEF_S),)

    async def _count_dropped(self, world: World) -> tuple[Evidence, ...]:
        now = await able(world.cluster, Switch).dropped()
        counts = {link: now.get(link, 0) - self._before.get(link, 0) for link in sorted(self._links)}
        if not counts:
            return ()
        total = sum(counts.values())
        listing = ", ".join(f"{source} -> {target} {count}" for (source, target), count in counts.items())
        what = f"{plural(total, 'packet')} dropped: {listing}"
        return (Evidence(what=what, shown=True) if total else idle(what),)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        if not self._links:
            return (Evidence(what="no link had been cut", shown=True),)
        if self._proving:
            self._proving.cancel()
        await able(world.cluster, Switch).mend(self.key)
        return (await probes.reopened(world, self._links, seed=self._seed),)
