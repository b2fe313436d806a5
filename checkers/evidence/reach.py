"""Finds the nodes that a write may have reached, from the links and nodes that evidence proves cut or down.

A write can travel over any path of open links, also through a witness. It can't travel through a client. A cut in
one direction stops only that direction. The episodes divide the run into *stretches*, in which nothing changes.
"""

from bisect import bisect_right
from collections.abc import Iterable
from functools import cache
from itertools import permutations

from msgspec import Struct

from checkers.evidence.incidents import destructions, proved_during
from harness.api import CLIENTS, Effect, Link, Medium, RecordedRun

Nodes = frozenset[str]


class _Stretch(Struct, frozen=True, kw_only=True):
    """`closed` links are cut, or lead to a killed node. A paused node is `down`, but its sockets take data.

    A fault is destroying the disks of the `wiped` nodes, and the memory of the `powerless` nodes.
    """

    closed: frozenset[Link]
    down: Nodes
    wiped: Nodes
    powerless: Nodes


class Reach:
    """The paths between the nodes of one run over time. Use `run.derived(Reach)`.

    Stretch i ends at `changes_ns[i]`.
    """

    def __init__(self, run: RecordedRun) -> None:
        self._contract = run.contract
        proved = [(each, *during) for each in run.episodes if (during := proved_during(each))]
        destroyed = destructions(run.episodes, kills=run.contract.volatile_replicas)
        cuts = {each.id: {link for proof in each.injected for link in proof.cut} for each, _, _ in proved}
        self._machines = frozenset((*run.contract.nodes, *{sample.node for sample in run.statuses}))
        self._machines |= {end for links in cuts.values() for link in links for end in link} - {CLIENTS}
        times = {at_ns for _, *during in proved for at_ns in during}
        times.update(at_ns for gone in destroyed for at_ns in (gone.from_ns, gone.until_ns + 1))
        self.changes_ns = sorted(times)
        self._stretches = []
        for at_ns in (-1, *self.changes_ns):
            active = [each for each, from_ns, until_ns in proved if from_ns <= at_ns < until_ns]
            killed = {node for each in active if each.has_effect(Effect.KILLED) for node in each.targets}
            paused = {node for each in active if each.has_effect(Effect.PAUSED) for node in each.targets}
            closed = {link for each in active for link in cuts[each.id]}
            closed.update((source, node) for node in killed for source in self._machines)
            struck = [gone for gone in destroyed if gone.from_ns <= at_ns <= gone.until_ns]
            self._stretches.append(
                _Stretch(
                    closed=frozenset(closed),
                    down=frozenset(killed | paused),
                    wiped=frozenset(gone.node for gone in struck if gone.disk),
                    powerless=frozenset(gone.node for gone in struck),
                )
            )
        self._between = cache(self._reached)
        self._spread = cache(self._left)

    def reached(self, origin: str, since_ns: int, until_ns: int) -> Nodes:
        """Return the nodes that may have stored by `until_ns` what `origin` received at `since_ns`.

        The answer errs on the large side, so an accusation can rest on it: a link counts as open if it was open
        at any moment, and a node counts as up if it was up at any moment.
        """
        return self._between(origin, self._index(since_ns), self._index(until_ns))

    def confirmed(self, origin: str, since_ns: int, until_ns: int) -> Nodes:
        """Return the nodes of `reached` from which a confirmation could also get back to `origin`."""
        reached = self.reached(origin, since_ns, until_ns)
        return frozenset(node for node in reached if origin in self.reached(node, since_ns, until_ns))

    def left(
        self, origin: str | None, since_ns: int, until_ns: int, *, without: Nodes = frozenset()
    ) -> Nodes:
        """Return the nodes that may hold at `until_ns` what `origin` received at `since_ns`.

        Faults destroy copies, and nodes that are up pass theirs on. The nodes `without` never got a copy. None
        stands for any origin.
        """
        return self._spread(origin, self._index(since_ns), self._index(until_ns), without)

    def _index(self, at_ns: int) -> int:
        return bisect_right(self.changes_ns, at_ns)

    def _reached(self, origin: str, first: int, last: int) -> Nodes:
        stretches = self._stretches[first : last + 1]
        closed = frozenset.intersection(*(each.closed for each in stretches))
        down = frozenset.intersection(*(each.down for each in stretches))
        return _descendants(frozenset({origin}) - down, self._machines - down, closed) & frozenset(
            self._contract.nodes
        )

    def _left(self, origin: str | None, first: int, last: int, without: Nodes) -> Nodes:
        data = frozenset(self._contract.nodes) - without
        held = frozenset({origin}) if origin else data - self._stretches[first].down
        for each in self._stretches[first : last + 1]:
            gone = each.wiped
            if self._contract.medium is Medium.MEMORY and origin:  # only the primary has flushed for certain
                gone |= each.powerless - {origin}
            held |= _descendants(held - each.down - gone, self._machines - gone, each.closed) & data
            held -= gone
        return held


@cache
def _descendants(sources: Nodes, nodes: Nodes, closed: Iterable[Link]) -> Nodes:
    """Return the sources, and the nodes to which a path of open links leads from them."""
    links = [link for link in permutations(nodes | sources, 2) if link not in closed]
    near = sources.union(to for origin, to in links if origin in sources)
    if all(to in near for origin, to in links if origin in near):  # spares most runs a slow import
        return near
    import networkx

    graph = networkx.DiGraph(links)
    return sources.union(*(networkx.descendants(graph, each) for each in sources if each in graph))
