"""Who can talk to whom: the shapes of a partition, and the links to cut for them.

A link is one direction between two nodes, or between a node and CLIENTS. All functions are pure. The shapes are
those of Jepsen's nemesis (Kingsbury, 2013 on), with its names where it has one. The shapes that cut off clients
are ours.
"""

import enum
import itertools
from collections.abc import Collection, Iterator, Sequence

from harness.api import CLIENTS, Draws, Link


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
    order = Draws(seed).shuffled(nodes)
    others = [node for node in order if node not in targets]
    match shape:
        case Shape.HALVES:
            pairs = set(itertools.product(targets, others))
        case Shape.ISOLATED | Shape.PRIMARY_ISOLATED:
            pairs = set(itertools.product(targets, nodes))
        case Shape.PRIMARY_CUT_OFF:
            pairs = set(itertools.product(targets, [*others, CLIENTS]))
        case Shape.CLIENTS_CUT_OFF:
            pairs = set(itertools.product(targets or nodes, [CLIENTS]))
        case Shape.MAJORITY_RING:
            pairs = set(_apart_in_ring(order, targets))
        case Shape.BRIDGE:
            pairs = set(itertools.product(others[: len(others) // 2], others[len(others) // 2 :]))
        case Shape.ONE_WAY:
            senders, receivers = (targets, others) if direction is Direction.MUTE else (others, targets)
            pairs = set(itertools.product(senders, receivers))
    if shape is not Shape.ONE_WAY:
        pairs |= {(other, one) for one, other in pairs}
    return frozenset(link for link in itertools.permutations((*nodes, CLIENTS), 2) if link in pairs)


def _apart_in_ring(order: Sequence[str], targets: Collection[str]) -> Iterator[Link]:
    """Leave each node only as many neighbours to either side of a ring as a majority takes.

    Three nodes have no such ring, since there everybody is a neighbour. They become a line, with a target at
    one end: its ends see a majority each, its middle sees all, and these three are different.
    """
    if len(order) == 3:
        line = sorted(order, key=lambda node: node not in targets)
        yield line[0], line[2]
        return
    each_side = (len(order) // 2 + 1) // 2
    for one, other in itertools.combinations(range(len(order)), 2):
        if each_side < other - one < len(order) - each_side:
            yield order[one], order[other]
